"""Tests that faults based on netem and cgroup v2 are cleaned up, whichever of a peer's processes is killed.

If this kernel lacks those features, `tests/system/debian` runs these tests on one that has them.
"""

import statistics
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.common import limits
from tests.support.host.disk_writer import DiskWriter
from tests.support.host.network_namespaces import PORT, TwoHosts, missing_namespace_requirement
from tests.support.processes.cluster_driver import Cluster, PeerProcess, command_line_of, orchestration, wait_until
from tests.support.processes.peer_failures import HELPER_MODULES, PEER_FAILURES, idle_proxy, unreverted_runs
from tests.support.requirements import require

pytestmark = pytest.mark.root

REVERT_BOUND_SECONDS = limits.LEASE_SECONDS + limits.REVERT_BUDGET
SERVER_IPV4 = TwoHosts.THERE[0]
DELAY_MS = 80
MEBI = 1024 * 1024


class KernelTargets:
    """A network link and a writing process, with helpers to inject faults into them and to observe the effects."""

    def __init__(self, hosts: TwoHosts, disk: Path, group: Path, writer: DiskWriter) -> None:
        self.hosts = hosts
        self.disk = disk
        self.group = group
        self.writer = writer
        self.before = self.snapshot()

    def snapshot(self) -> tuple[str, str]:
        """Return the state of nftables and traffic control, and the cgroup's limits."""
        return self.hosts.look(), (self.group / "io.max").read_text()

    def start_faults(self, cluster: Cluster, seconds: float) -> list[str]:
        """Submit one task for each fault, and return their IDs once both have an effect."""
        files = {"commandLine": f"*{self.group} {self.disk}/theirs", "path": str(self.disk)}
        parameters = {
            "network_delay": {
                "namespace": {"name": self.hosts.here},
                "interface": "wire",
                "hosts": SERVER_IPV4,
                "delayMs": DELAY_MS,
            },
            "disk_throttle": {**files, "writeBytesPerSecond": MEBI},
        }
        tasks = []
        for name, fault_parameters in parameters.items():
            step = {"name": name, "scenario": name, "durationSeconds": seconds, "parameters": fault_parameters}
            document = orchestration("parallel", [step])
            document["metadata"] = {"name": name.replace("_", "-")}
            tasks.append(cluster.submit(document))
        wait_until(lambda: self.is_delayed() and self.is_throttled(), 60, "both faults are on", 0.2)
        return tasks

    def is_delayed(self) -> bool:
        """Return whether a client's round trips take at least the configured delay."""
        round_trips = self.hosts.measure("round_trips", host=SERVER_IPV4, port=PORT, count=5)
        return statistics.median(round_trips) * 1000 >= DELAY_MS

    def is_throttled(self) -> bool:
        """Return whether writing 4 MiB takes seconds."""
        return self.writer.seconds() > 2.0

    def assert_clean(self) -> None:
        """Assert that the original state returns shortly, and that no fault has an effect any longer."""
        wait_until(lambda: self.snapshot() == self.before, REVERT_BOUND_SECONDS * 3, "the host is as it was", 0.2)
        self.writer.seconds()  # Finish the write that was throttled.
        assert not self.is_delayed()
        assert not self.is_throttled()


@pytest.fixture
def stage(small_disk: Path, writer: tuple[Path, DiskWriter]) -> Iterator[KernelTargets]:
    """The network link and the writer."""
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    hosts = TwoHosts()
    try:
        yield KernelTargets(hosts, small_disk, *writer)
    finally:
        hosts.close()


@pytest.mark.parametrize("harm", PEER_FAILURES)
def test_whatever_is_killed_the_host_is_as_before(
    harm: Callable[[PeerProcess], None], cluster: Cluster, stage: KernelTargets
) -> None:
    cluster.start(1)
    peer = cluster["node-1"]
    stage.start_faults(cluster, 120)
    harm(peer)
    stage.assert_clean()
    wait_until(lambda: not unreverted_runs(peer), REVERT_BOUND_SECONDS, "no undo record is left open")


def test_faults_outlive_the_proxy_and_the_reaper_and_end_with_their_steps(
    cluster: Cluster, stage: KernelTargets
) -> None:
    cluster.start(1, idle_proxy)
    tasks = stage.start_faults(cluster, 25)
    victims = [child for child in cluster["node-1"].children() if {*HELPER_MODULES} & {*command_line_of(child)}]
    assert len(victims) == 2
    for victim in victims:
        victim.kill()
    assert stage.is_delayed()
    assert stage.is_throttled()
    for task in tasks:
        view = cluster.wait_task(task, 60)
        assert (view["status"], view["verdict"]) == ("completed", "observed"), view
    stage.assert_clean()
