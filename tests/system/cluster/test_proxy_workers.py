"""A peer whose proxies are served by two processes: what holds for one holds for both."""

from __future__ import annotations

import psutil
import pytest

from raftchaos import limits
from raftchaos.subprocesses.launch import free_port
from tests.system.harness import Cluster, PeerProcess, orchestration, outage, wait_until, words_of
from tests.system.traffic import Upstream, probe

BOUND = 3 * (limits.LEASE + limits.REVERT)


class Node:
    """A peer with the proxies `a` and `b`, both in both processes."""

    def __init__(self, cluster: Cluster, upstream: Upstream) -> None:
        self.cluster = cluster
        self.ports = {name: free_port() for name in ("a", "b")}
        cluster.config = {"proxy-workers": 2}
        service = f"127.0.0.1:{upstream.port}"
        cluster.start(
            1, lambda _: [{"name": n, "listen": f"127.0.0.1:{p}", "upstream": service} for n, p in self.ports.items()]
        )
        self.peer: PeerProcess = cluster["node-1"]
        self.both = list(self.processes().values())

    def answers(self) -> dict[str, int | str]:
        """What a request through each proxy gets, if that is the same from both processes."""
        got = []
        for process in self.both:
            process.suspend()  # so the other one accepts
            try:
                got.append({name: probe(port)[2] for name, port in self.ports.items()})
            finally:
                process.resume()
        return got[0] if got[0] == got[1] else {}

    def processes(self) -> dict[str, psutil.Process]:
        """The proxy processes, by the names of their sockets."""
        found = {}
        for child in self.peer.children():
            words = words_of(child)
            if "raftchaos.proxy" in words:
                found[words[words.index("--socket") + 1].rpartition("/")[2]] = child
        return found

    def break_both(self, seconds: float) -> str:
        """A task with a fault on both proxies, which is on."""
        parameters = {"proxy": ["a", "b"], "statusCode": 503}
        task = self.cluster.submit(orchestration("parallel", [outage("one", seconds, parameters=parameters)]))
        wait_until(lambda: self.answers() == {"a": 503, "b": 503}, 15, "the fault is on at both")
        return task


@pytest.fixture
def node(cluster: Cluster, upstream: Upstream) -> Node:
    return Node(cluster, upstream)


def test_a_killed_main_is_cleaned_up_after_in_both_and_the_next_adopts_both(node: Node) -> None:
    node.break_both(60)
    pids = {name: process.pid for name, process in node.processes().items()}
    assert set(pids) == {"proxy", "proxy-2"}
    node.peer.kill()
    wait_until(lambda: node.answers() == {"a": 200, "b": 200}, BOUND, "the reaper has reverted both")
    node.peer.start()
    node.cluster.wait_ready()
    assert {name: process.pid for name, process in node.processes().items()} == pids
    task = node.break_both(3)
    assert node.cluster.wait_task(task, 30)["verdict"] == "observed"
    wait_until(lambda: node.answers() == {"a": 200, "b": 200}, 10, "both relay again")
    assert node.peer.stop() == 0
    node.peer.wait_childless()


def test_a_killed_process_takes_only_its_own_connections_along(node: Node) -> None:
    task = node.break_both(600)
    killed = node.processes()["proxy-2"]
    killed.kill()
    wait_until(lambda: node.processes().get("proxy-2", killed).pid != killed.pid, 20, "another is started")
    node.both = list(node.processes().values())
    wait_until(lambda: 'restarts_total{component="proxy-2"} 1.0' in node.peer.get("/metrics"), 30, "it is ready")
    assert node.answers() == {"a": 503, "b": 503}, "it has the proxies and their fault"
    assert node.peer.get(f"/api/v1/tasks/{task}")["status"] == "running"
    restarts = [line for line in node.peer.get("/metrics").splitlines() if "process_restarts_total{" in line]
    assert 'raftchaos_process_restarts_total{component="proxy-2"} 1.0' in restarts
    assert 'raftchaos_process_restarts_total{component="proxy"} 0.0' in restarts
    stats = {proxy["name"]: proxy["stats"]["requests"] for proxy in node.peer.get("/api/v1/proxies")["proxies"]}
    assert all(stats[name] for name in "ab")
