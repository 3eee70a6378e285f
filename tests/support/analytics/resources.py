"""Helpers for the tests that discover resources in a real Prometheus, and use them up."""

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path

from raftchaos.analytics.resources.catalog import Catalog, built_in_entries
from raftchaos.analytics.resources.discovery import Group, discover
from raftchaos.analytics.results.resources import DiscoveredResource, Discovery, SeriesValue
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.cli.series.prometheus_server import present_values
from raftchaos.common.subprocesses.ports import free_port
from tests.applications.installation import unpack_from_debian
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.real_servers import running_server

_EXPORTERS = ("blackbox", "mysqld", "node", "postgres", "redis")
_TIMEOUT_SECONDS = 240
"""The kubelet measures a volume only every one to two minutes."""


def exporter_program(name: str) -> Path:
    """Return Debian's build of an exporter such as `redis`. It is only unpacked, so that no service starts."""
    root = unpack_from_debian("exporters", [f"prometheus-{exporter}-exporter" for exporter in _EXPORTERS])
    return root / "usr" / "bin" / f"prometheus-{name}-exporter"


@contextlib.contextmanager
def running_exporter(folder: Path, name: str, *options: str, data_source: str = "") -> Iterator[str]:
    """Run an exporter, and yield its address. Those of SQL servers find their server in `data_source`."""
    port = free_port()
    command = [str(exporter_program(name)), f"--web.listen-address=127.0.0.1:{port}", *options]
    with running_server(folder, port, "env", f"DATA_SOURCE_NAME={data_source}", *command) as address:
        yield address


def discover_at(url: str, catalog: Catalog | None = None, group: Group | None = None) -> Discovery:
    """Run a discovery without a peer."""
    return asyncio.run(discover(PrometheusSource(url, "up"), catalog or Catalog(), group or Group(), present_values))


def find_resource(url: str, name: str) -> DiscoveredResource:
    """Return what a discovery finds for one built-in entry."""
    others = [entry.name for entry in built_in_entries() if entry.name != name]
    (resource,) = discover_at(url, Catalog(skip=others)).resources
    return resource


def wait_for_value(url: str, name: str, low: float, high: float, **labels: str) -> SeriesValue:
    """Wait until the only series of a resource that has these labels is from `low` to `high`, and return it."""

    def series_in_range() -> SeriesValue:
        found = [series for series in find_resource(url, name).series if labels.items() <= series.labels.items()]
        if len(found) != 1 or not low <= found[0].value <= high:
            raise LookupError(f"found {found}")
        return found[0]

    series: SeriesValue = wait_until(series_in_range, _TIMEOUT_SECONDS, f"{name} is from {low} to {high}", 1)
    print(f"{name}: {series}")
    return series


def wait_until_left_out(url: str, name: str) -> None:
    """Wait until a resource is counted as having no limit."""
    wait_until(lambda: find_resource(url, name).count_without_limit, _TIMEOUT_SECONDS, f"{name} has no limit", 1)
