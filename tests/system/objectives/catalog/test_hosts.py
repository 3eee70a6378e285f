"""Tests that a kernel refuses where the catalog's series, from the real node_exporter, reach the capacity."""

from pathlib import Path

import pytest

from tests.support.analytics.resources import exporter_program, wait_for_value
from tests.support.requirements import require
from tests.support.services.prometheus_server import PrometheusServer, SeriesFunction
from tests.system.power.virtual_machine import DISK, VirtualMachine, make_disk, missing

pytestmark = [pytest.mark.release, pytest.mark.servers, pytest.mark.root, pytest.mark.timeout(1200)]

RANGES_AT_REFUSAL = {
    "disks": (0.99, 1.0),
    "inodes": (1.0, 1.0),
    "host-files": (0.95, 1.05),  # The kernel sums up its counters only now and then.
    "conntrack": (0.99, 1.0),
    "host-memory": (0.95, 1.0),
}


def as_series(metrics: str) -> dict[str, SeriesFunction]:
    """Return the lines of an exporter's response as constant series."""
    samples = (line.rpartition(" ") for line in metrics.splitlines())
    return {name: lambda _, value=float(value): value for name, _, value in samples}


def test_the_resources_of_a_host(tmp_path: Path) -> None:
    require(not missing(), missing())
    disk = make_disk(tmp_path / "disk", 32)
    module = "tests.system.objectives.catalog.guest"
    with VirtualMachine(tmp_path / "machine", disk, module, str(exporter_program("node")), megabytes=384) as machine:
        idle = machine.wait(300, idle=...).what["idle"]
        exhausted = {name: machine.wait(300, exhausted=name).what["metrics"] for name in RANGES_AT_REFUSAL}
    # The guest has no network, so its metrics are scraped afterward.
    with PrometheusServer(tmp_path, {}, history_seconds=0) as prometheus:
        for name, (low, high) in RANGES_AT_REFUSAL.items():
            labels = {"mountpoint": str(DISK)} if name in ("disks", "inodes") else {}
            prometheus.series = as_series(idle)
            wait_for_value(prometheus.url, name, 0, 0.5, **labels)
            prometheus.series = as_series(exhausted[name])
            wait_for_value(prometheus.url, name, low, high, **labels)
