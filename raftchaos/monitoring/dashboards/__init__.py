"""The Grafana dashboards, their provisioning files and the Prometheus rules that ship with the package.

The folders beside this file come from the repository's `grafana/` and `deploy/prometheus/`. They are symbolic links in
a checkout, and copies in a wheel. The module `export` writes their contents to a folder of the user's choice, and
`prometheus_job` adds the configuration with which Prometheus scrapes one particular cluster.
"""
