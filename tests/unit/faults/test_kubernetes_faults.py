"""Faults that Kubernetes carries out, with an API server within the test."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from raftchaos.clock import SystemClock
from raftchaos.errors import ApiServerFailed
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.journal.plan import UndoPass
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.kubernetes import node_cordon, node_drain, pod_kill, remote_journal
from raftchaos.kubernetes import Json, Kubernetes
from raftchaos.model.state.resolved import Pod
from raftchaos.proxy.control.supervisor import ProxySupervisor

PODS = [{"metadata": {"name": f"web-{one}", "namespace": "shop", "uid": f"uid-{one}"}} for one in range(3)]
ENABLED = {"raftchaos.io/chaos": "enabled"}
NODE = {"metadata": {"name": "worker", "uid": "uid-node", "annotations": ENABLED}, "spec": {}}
SHOP = {"metadata": {"name": "shop", "annotations": ENABLED}}


class Server:
    """Knows one node and its pods. `before` is called with the method and the path of each request."""

    def __init__(self) -> None:
        self.asked: Counter[str] = Counter()
        self.before: Callable[[str, str], None] = lambda method, path: None

    def ask(self, method: str, path: str, body: object = None, content_type: str = "") -> Json:
        what = f"{method} {path.rpartition('/')[2].partition('?')[0]}"
        self.asked[what] += 1
        self.before(method, path)
        known = {"GET worker": NODE, "GET pods": {"items": PODS}, "GET web-0": PODS[0], "GET shop": SHOP}
        return known.get(what, {})


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Server:
    made = Server()
    (tmp_path / "namespace").write_text("raftchaos-nodes")
    monkeypatch.setattr(remote_journal, "SERVICE_ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "request", lambda _, *said: made.ask(*said))
    return made


@pytest.fixture
def host(data_dir: Path) -> Host:
    return Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir, kubernetes_node="worker")


async def test_a_drain_that_is_reverted_evicts_no_more_pods(server: Server, host: Host) -> None:
    fault, evicting, reverted = node_drain.make(host), threading.Event(), threading.Event()
    (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", ()))
    fault.undo_steps("run#0", target)
    await fault.inject("run#0", target, fault.decode({}), 1, 0.0)

    def hold(method: str, path: str) -> None:
        if path.endswith("/eviction"):
            evicting.set()
            assert reverted.wait(30)

    server.before = hold
    looking = asyncio.create_task(fault.ended_early())
    assert await asyncio.to_thread(evicting.wait, 30)
    await fault.revert("run#0", target)
    reverted.set()
    assert await looking == {}
    assert server.asked["POST eviction"] == 1


def test_the_note_for_other_peers_stays_as_long_as_the_change(server: Server, host: Host) -> None:
    fault = node_cordon.make(host)
    (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", ()))
    record = UndoRecord("run", 1, "continuous", tuple(fault.undo_steps("run#0", target)))

    def busy(method: str, _: str) -> None:
        if method == "PATCH":
            raise ApiServerFailed("no answer in time")

    server.before = busy
    with UndoPass() as undoing:
        _, problem = undoing.undo(record)
        assert "no answer in time" in problem
        assert not [what for what in server.asked if what.startswith("DELETE")]
        server.before = lambda *_: None
        assert undoing.undo(record) == (({"touched": 1, "changed": 1},), "")
    assert [what for what in server.asked if what.startswith("DELETE")]


async def test_each_deleted_pod_counts_once(server: Server, host: Host) -> None:
    fault = pod_kill.make(host)
    parameters = fault.decode({"every": {"seconds": 1}})
    (target,) = fault.resolve(
        parameters, NodeContext("node-1", (), pods=(Pod("shop", "web-0", "uid-0", "app", "node-1"),))
    )
    deleted = []
    for _ in range(3):
        await fault.inject("run#0", target, parameters, 1, 0.0)
        deleted.append((await fault.revert("run#0", target))["deleted"])
    assert deleted == [1, 1, 1]
