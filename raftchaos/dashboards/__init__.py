"""The Grafana dashboards, their provisioning files and the Prometheus rules that ship with the package.

The folders beside this file come from `grafana/` and `deploy/prometheus/`. They are symbolic links in a checkout, and
copies in a wheel. `export` writes them to a folder of the user's choice.
"""
