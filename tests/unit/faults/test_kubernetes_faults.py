"""Tests of the faults that Kubernetes carries out, against a fake API server."""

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

PODS = [{"metadata": {"name": f"web-{number}", "namespace": "shop", "uid": f"uid-{number}"}} for number in range(3)]
ENABLED = {"raftchaos.io/chaos": "enabled"}
NODE = {"metadata": {"name": "worker", "uid": "uid-node", "annotations": ENABLED}, "spec": {}}
SHOP = {"metadata": {"name": "shop", "annotations": ENABLED}}


class FakeApiServer:
    """A fake API server with one node and its pods. `before` is called with each request's method and path."""

    def __init__(self) -> None:
        self.requests: Counter[str] = Counter()
        self.before: Callable[[str, str], None] = lambda method, path: None

    def request(self, method: str, path: str, body: object = None, content_type: str = "") -> Json:
        request = f"{method} {path.rpartition('/')[2].partition('?')[0]}"
        self.requests[request] += 1
        self.before(method, path)
        responses = {"GET worker": NODE, "GET pods": {"items": PODS}, "GET web-0": PODS[0], "GET shop": SHOP}
        return responses.get(request, {})


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> FakeApiServer:
    api_server = FakeApiServer()
    (tmp_path / "namespace").write_text("raftchaos-nodes")
    monkeypatch.setattr(remote_journal, "SERVICE_ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "request", lambda _, *arguments: api_server.request(*arguments))
    return api_server


@pytest.fixture
def host(data_dir: Path) -> Host:
    return Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir, kubernetes_node="worker")


async def test_a_drain_that_is_reverted_evicts_no_more_pods(server: FakeApiServer, host: Host) -> None:
    fault = node_drain.make(host)
    evicting = threading.Event()
    reverted = threading.Event()
    (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", ()))
    fault.undo_steps("run#0", target)
    await fault.inject("run#0", target, fault.decode({}), 1, 0.0)

    def hold(method: str, path: str) -> None:
        if path.endswith("/eviction"):
            evicting.set()
            assert reverted.wait(30)

    server.before = hold
    checking = asyncio.create_task(fault.ended_early())
    assert await asyncio.to_thread(evicting.wait, 30)
    await fault.revert("run#0", target)
    reverted.set()
    assert await checking == {}
    assert server.requests["POST eviction"] == 1


def test_the_remote_undo_record_is_kept_until_the_change_is_reverted(server: FakeApiServer, host: Host) -> None:
    fault = node_cordon.make(host)
    (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", ()))
    record = UndoRecord("run", 1, "continuous", tuple(fault.undo_steps("run#0", target)))

    def fail_patches(method: str, _: str) -> None:
        if method == "PATCH":
            raise ApiServerFailed("no answer in time")

    server.before = fail_patches
    with UndoPass() as undo_pass:
        _, problem = undo_pass.undo(record)
        assert "no answer in time" in problem
        assert not [request for request in server.requests if request.startswith("DELETE")]
        server.before = lambda *_: None
        assert undo_pass.undo(record) == (({"touched": 1, "changed": 1},), "")
    assert [request for request in server.requests if request.startswith("DELETE")]


async def test_each_deleted_pod_counts_once(server: FakeApiServer, host: Host) -> None:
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
