"""Tests the documented upgrades, of a cluster peer by peer and from 0.3.0 with a restore, and the rollback.

The previous release is built from its commit. It has an earlier protocol, so the two releases refuse each other. The
upgraded peers are first a minority that waits, and then a majority that takes over from the old leader.
"""

import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from raftchaos._version import VERSION
from raftchaos.analytics.recording import storage
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import (
    Cluster,
    ReadSession,
    injection_counts,
    orchestration,
    outage,
    wait_until,
)
from tests.support.processes.http_traffic import Sampler, Upstream, probe
from tests.support.processes.installed_peer import InstalledPeer
from tests.support.processes.kept_alive import KeptAliveHttp, Outcome, SteadyTraffic
from tests.support.processes.release_wheels import (
    PREVIOUS_VERSION,
    Wheels,
    build_wheel,
    build_wheels,
    export_commit,
    run,
)

COMMIT_OF_0_3_0: Final = "ebe5307d8"
LONG_FAULT_SECONDS: Final = 90
"""The duration of a fault that must outlast the upgrade of one peer, also on a busy machine."""
TASK_TIMEOUT_SECONDS: Final = LONG_FAULT_SECONDS + 50.0

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def wheels(tmp_path_factory: pytest.TempPathFactory) -> Wheels:
    return build_wheels(tmp_path_factory.mktemp("wheels"))


class UpgradedCluster:
    """Three peers with two proxies each. Tasks inject faults into `web`, and no request through `api` may fail."""

    def __init__(self, cluster: Cluster, wheel: Path, stack: contextlib.ExitStack) -> None:
        self.cluster = cluster
        self.upstream = stack.enter_context(contextlib.closing(Upstream()))
        self.peers: list[InstalledPeer] = []
        self.clients: dict[str, Callable[[], Outcome]] = {}
        """The clients of the proxies `api`, with and without a connection that they keep."""
        self.web_clients: dict[str, KeptAliveHttp] = {}
        """An idle connection through `web` on each node, which stays in the proxy process of the previous release."""
        self.ended_tasks: dict[str, dict[str, Any]] = {}
        """The result of each task, as it was first reported."""
        for name in ("node-1", "node-2", "node-3"):
            self._start_peer(name, wheel, stack)
        cluster.wait_ready()

    def _start_peer(self, name: str, wheel: Path, stack: contextlib.ExitStack) -> None:
        ports = {"web": free_port(), "api": free_port()}
        proxies = [
            {"name": proxy, "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{self.upstream.port}"}
            for proxy, port in ports.items()
        ]
        peer = InstalledPeer(name, self.cluster.root, proxies)
        self.cluster.peers[name] = peer
        peer.install(wheel)
        peer.start(self.peers[0].api if self.peers else None)
        self.peers.append(peer)
        wait_until(peer.ready, 120, f"{name} is ready")
        stack.enter_context(contextlib.closing(Sampler(ports["web"], f"/{name}")))
        self.web_clients[name] = stack.enter_context(contextlib.closing(KeptAliveHttp(ports["web"])))
        self.clients[f"{name} kept alive"] = stack.enter_context(contextlib.closing(KeptAliveHttp(ports["api"]))).ask
        self.clients[f"{name} new connections"] = lambda: probe(ports["api"], timeout=20)[2]

    def document(self) -> dict[str, Any]:
        """Return an experiment with a short outage of `web`, and a probe that the outage does not affect."""
        url = f"http://127.0.0.1:{self.upstream.port}/"
        steady_state = [{"name": "upstream", "type": "http", "parameters": {"url": url}}]
        return orchestration("parallel", [outage("outage", 3)], steadyState=steady_state)

    def write(self, document: dict[str, Any]) -> str:
        """Write a document for the command line, and return its path."""
        file = self.cluster.root / "experiment.json"
        file.write_text(json.dumps(document))
        return str(file)

    def run_task(self, peer: InstalledPeer, *, command_line: InstalledPeer) -> set[str]:
        """Run a task at `peer` with the command line of any peer, and return the nodes that have run it."""
        file = self.write(orchestration("parallel", [outage("outage", 2)]))
        output = command_line.type("run", file, "--wait", "--output", "json", to=peer)
        return self.wait_task(json.loads(output)["tasks"][0]["id"], peer)

    def wait_task(self, task: str, peer: InstalledPeer) -> set[str]:
        """Wait until a task has completed, remember its result, and return the nodes that have run it."""
        view = self.cluster.wait_task(task, TASK_TIMEOUT_SECONDS, peer)
        assert view["status"] == "completed", view
        self.ended_tasks[task] = result_of(view)
        return {run["node"] for step in view["steps"] for run in step["runs"] if run["status"] == "succeeded"}


def result_of(task: dict[str, Any]) -> dict[str, Any]:
    """Return the parts of an ended task that an upgrade must not change."""
    runs = [(run["id"], run["status"]) for step in task["steps"] for run in step["runs"]]
    return {"status": task["status"], "verdict": task["verdict"], "runs": runs}


@pytest.fixture
def system(wheels: Wheels, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[UpgradedCluster]:
    """A cluster of the previous release."""
    monkeypatch.delenv("PYTHONPATH", raising=False)
    with contextlib.ExitStack() as stack:
        yield UpgradedCluster(cluster, wheels.previous, stack)


def upgrade(peer: InstalledPeer, wheel: Path) -> str:
    """Install a wheel, reload the peer, and return the output of the reload."""
    peer.install(wheel)
    return peer.type("reload")


def freeze(peer: InstalledPeer) -> str:
    """Keep new tasks from starting, as the first step of an upgrade does, and return the ID of that freeze."""
    end = time.strftime("%Y-%m-%dT%H:%M", time.localtime(time.time() + 7200))
    (added,) = json.loads(peer.type("freeze", "add", "--to", end, "--output", "json"))["freezes"]
    return str(added["id"])


def drained_nodes(peer: InstalledPeer) -> set[str]:
    return {node["name"] for node in peer.get("/api/v1/nodes")["nodes"] if node["drained"]}


def assert_refused(result: subprocess.CompletedProcess[str], fragment: str) -> None:
    """Assert that a command has failed with a message that contains the fragment."""
    output = " ".join((result.stdout + result.stderr).split())
    assert result.returncode != 0, output
    assert fragment in output
    assert "Traceback" not in output


def assert_old_majority_works(system: UpgradedCluster, upgraded: InstalledPeer, old: list[InstalledPeer]) -> None:
    """Assert that two old peers run tasks for both command lines."""
    assert system.cluster.leader(among=[*old]).status()["version"] == PREVIOUS_VERSION
    wait_until(lambda: old[0].get(f"/api/v1/nodes/{upgraded.name}")["status"] == "failed", 60, "the voter is missed")
    for command_line in (old[0], upgraded):
        assert system.run_task(old[0], command_line=command_line) == {peer.name for peer in old}
    assert_refused(upgraded.try_to_type("node", "uncordon", upgraded.name), "no quorum")


def assert_new_majority_works(system: UpgradedCluster, upgraded: list[InstalledPeer], old: InstalledPeer) -> None:
    """Assert that two upgraded peers run tasks for both command lines, and that the old one gets none of their log."""
    leader = system.cluster.leader(among=[*upgraded])
    assert leader.status()["version"] == VERSION
    for peer in upgraded:
        wait_until(peer.ready, 60, f"{peer.name} is ready")
    wait_until(lambda: upgraded[0].get(f"/api/v1/nodes/{old.name}")["status"] == "failed", 60, "the voter is missed")
    for command_line in (upgraded[0], old):
        assert system.run_task(upgraded[0], command_line=command_line) == {peer.name for peer in upgraded}
    upgraded[0].type("objective", "list")
    upgraded[0].type("discover")
    assert_refused(old.try_to_type("node", "uncordon", old.name), "no quorum")
    # The old peer would exit at the first command of the new release.
    assert old.status()["lastTerm"] < leader.status()["lastTerm"]


def assert_history_is_intact(system: UpgradedCluster) -> None:
    """Assert that all peers have the same state and every result, and that no fault was injected twice."""
    assert set(injection_counts(system.cluster).values()) == {1}
    wait_until(lambda: len({peer.status()["stateHash"] for peer in system.peers}) == 1, 30, "the states are equal")
    for peer in system.peers:
        results = {task: result_of(peer.get(f"/api/v1/tasks/{task}")) for task in system.ended_tasks}
        assert results == system.ended_tasks
        assert not peer.get("/api/v1/tasks/before/report", timeout=60).get("missingNodes")


@pytest.mark.parametrize("leader_position", [0, 2], ids=["leader first", "leader last"])
def test_an_upgrade_peer_by_peer_loses_no_request_and_no_task(
    system: UpgradedCluster, wheels: Wheels, leader_position: int
) -> None:
    cluster = system.cluster
    leader = cluster.leader()
    assert isinstance(leader, InstalledPeer)
    order = [peer for peer in system.peers if peer is not leader]
    order.insert(leader_position, leader)
    first, second, last = order
    assert {peer.status()["version"] for peer in order} == {PREVIOUS_VERSION}

    with SteadyTraffic(system.clients) as traffic:
        assert system.wait_task(cluster.submit(system.document(), first, id="before"), first) == set(cluster.peers)
        # This task is running while the first peer is upgraded, and is paused while the leadership changes releases.
        cluster.submit(
            orchestration("parallel", [outage("long", LONG_FAULT_SECONDS)], {"names": [last.name]}), last, id="across"
        )
        wait_until(last.injected_faults, 30, "the long task's fault is active")

        assert "It rejoins the cluster when most voters have its protocol" in upgrade(first, wheels.current)
        last.type("task", "pause", "across")
        assert_old_majority_works(system, first, [second, last])

        assert f"is ready again, with release {VERSION}" in upgrade(second, wheels.current)
        assert_new_majority_works(system, [first, second], last)

        assert f"is ready again, with release {VERSION}" in upgrade(last, wheels.current)
        cluster.wait_ready()
        last.type("task", "resume", "across")
        old_connection = system.web_clients[last.name]
        wait_until(lambda: old_connection.ask() == 503, 30, "the fault reaches a connection from before the upgrade")
        assert system.wait_task("across", last) == {last.name}
        assert old_connection.ask() == 200
        assert system.run_task(last, command_line=last) == set(cluster.peers)

    traffic.assert_none_failed()
    print(f"{sum(outcomes.total() for outcomes in traffic.outcomes.values())} requests, none failed")
    # A client that did not get its answer repeats the submission, which must neither fail nor start the task again.
    assert cluster.submit(system.document(), last, id="before") == "before"
    assert_history_is_intact(system)
    for peer in order:
        assert " ERROR " not in peer.output()
        assert "Traceback" not in peer.output()


def roll_back(peer: InstalledPeer, wheel: Path) -> dict[str, Any]:
    """Stop a peer, roll back its data, install the wheel, and start it. Return the output of the rollback."""
    assert peer.stop() == 0
    result: dict[str, Any] = json.loads(
        run(peer.programs / "raftchaos", "rollback", "--data-dir", peer.data, "-o", "json")
    )
    peer.install(wheel)
    peer.session = ReadSession()  # The indexes of the later log are gone.
    peer.start()
    return result


def add_proxy(system: UpgradedCluster, peer: InstalledPeer, name: str) -> int:
    port = free_port()
    peer.type("proxy", "add", name, f"127.0.0.1:{port}", f"127.0.0.1:{system.upstream.port}")
    return port


def audit_lines(peer: InstalledPeer) -> list[dict[str, Any]]:
    return list(peer.get("/api/v1/audit?limit=200")["lines"])


def test_a_rollback_keeps_the_proxies_drains_metrics_reports_and_audit_trail(
    system: UpgradedCluster, wheels: Wheels
) -> None:
    cluster = system.cluster
    first, second, protected = system.peers
    system.wait_task(cluster.submit(system.document(), first, id="before"), first)
    ports = [add_proxy(system, peer, "earlier") for peer in system.peers]
    first.type("node", "drain", protected.name)
    token = json.loads(first.type("token", "create", "ci", "--role", "viewer", "--output", "json"))["id"]
    cluster_id = first.status()["cluster"]
    assert probe(ports[0])[2] == 200

    # An upgrade is given up after its first host, which returns to the others.
    upgrade(first, wheels.current)
    assert not roll_back(first, wheels.previous)["isHalted"]
    cluster.wait_ready(120)
    assert system.run_task(first, command_line=first) == {first.name, second.name}

    freeze_id = freeze(first)
    trail = audit_lines(first)
    for peer in system.peers:
        upgrade(peer, wheels.current)
    cluster.wait_ready(120)
    first.type("freeze", "remove", freeze_id)
    assert drained_nodes(first) == {protected.name}
    cluster.wait_task(cluster.submit(system.document(), first, id="later"), TASK_TIMEOUT_SECONDS, first)
    ports.append(add_proxy(system, first, "later"))
    first.type("node", "drain", second.name)
    first.type("token", "revoke", "ci")
    wait_until(lambda: len({peer.status()["stateHash"] for peer in system.peers}) == 1, 30, "the states are equal")

    for peer in system.peers:
        result = roll_back(peer, wheels.previous)
        lost = result["lostSafeguards"]
        assert (result["release"], lost["drainedNodes"], lost["revokedTokens"]) == (
            PREVIOUS_VERSION,
            [second.name],
            [token],
        )
        later_data = peer.data / result["laterData"]
        assert any('"later"' in file.read_text() for file in later_data.glob("audit/*.jsonl"))
        assert not list(later_data.rglob("*.key"))
    cluster.wait_ready(120)

    assert {(peer.status()["version"], peer.status()["cluster"]) for peer in system.peers} == {
        (PREVIOUS_VERSION, cluster_id)
    }
    assert [probe(port)[2] for port in ports] == [200] * len(ports)
    assert drained_nodes(first) == {protected.name}
    assert_history_is_intact(system)
    assert audit_lines(first)[: len(trail)] == trail
    first.type("freeze", "remove", freeze_id)
    assert_refused(first.try_to_type("run", system.write(system.document())), "the rollback")
    first.type("resume")
    assert system.run_task(first, command_line=first) == {first.name, second.name}
    assert "resume" in [line.get("kind") for line in audit_lines(first)[len(trail) :]]
    assert first.stop() == 0
    assert not list(first.data.glob("recording.unreadable-*"))
    assert "web" in storage.load(first.data).proxies()


def test_a_peer_that_has_stayed_stops_instead_of_diverging_when_the_others_return(
    system: UpgradedCluster, wheels: Wheels
) -> None:
    cluster = system.cluster
    first, second, stayed = system.peers

    def restart_upgraded(*peers: InstalledPeer) -> None:
        # A reload would wait for a majority, which the first peer to return loses when the one that has stayed exits.
        for peer in peers:
            assert peer.stop() == 0
            peer.install(wheels.current)
        for peer in peers:
            peer.start()

    restart_upgraded(*system.peers)
    cluster.wait_ready(120)
    stayed.type("node", "drain", stayed.name)

    for peer in (first, second):
        roll_back(peer, wheels.previous)
    for peer in (first, second):
        wait_until(peer.ready, 120, f"{peer.name} is ready with the previous release")
    restart_upgraded(first, second)

    assert stayed.wait_exit(120) == 5
    assert "the histories have diverged" in " ".join(stayed.output().split())
    wait_until(first.ready, 120, "the others continue")


def test_a_cluster_of_0_3_0_refuses_a_reload_and_continues_from_its_directories(
    wheels: Wheels, cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONPATH", raising=False)
    with contextlib.ExitStack() as stack:
        system = UpgradedCluster(cluster, build_wheel(export_commit(COMMIT_OF_0_3_0, tmp_path / "old")), stack)
        first, *others = system.peers
        system.wait_task(cluster.submit(system.document(), first, id="before"), first)
        for peer in system.peers:
            peer.type("proxy", "add", "added", f"127.0.0.1:{free_port()}", "127.0.0.1:1")
        first.install(wheels.current)
        assert_refused(first.try_to_type("reload"), "has to be converted first")
        assert first.status()["version"] == "0.3.0"

        for peer in system.peers:
            assert peer.stop() == 0
            peer.install(wheels.current)
        assert first.start().wait_exit() == 5
        run(first.programs / "raftchaos", "restore", first.data, "--data-dir", first.data)
        wait_until(first.start().ready, 120, "the restored peer is ready")
        for peer in others:
            wait_until(peer.start(first.api).ready, 120, f"{peer.name} has joined")
        cluster.wait_ready()

        assert first.get("/api/v1/tasks/before")["verdict"] == system.ended_tasks["before"]["verdict"]
        for peer in system.peers:
            assert peer.get("/api/v1/tasks/before/report", timeout=60)["missingNodes"] == []
            assert "added" in [proxy["name"] for proxy in peer.get("/api/v1/proxies")["proxies"]]
        assert system.run_task(first, command_line=first) == set(cluster.peers)
