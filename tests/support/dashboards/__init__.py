"""Checks of the Grafana dashboards."""
