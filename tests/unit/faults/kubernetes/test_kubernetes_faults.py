"""Tests of the faults that Kubernetes carries out, against a fake API server."""

import asyncio
import json
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from raftchaos.common.errors import ApiServerFailed, RevertFailed
from raftchaos.common.network.kubernetes import Json, Kubernetes, error_from_response
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host, NodeContext, TargetGone
from raftchaos.faults.journal.plan import UndoPass
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.kubernetes import node_cordon, node_drain, patch_fault, pod_failure, pod_kill, remote_journal
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause

PODS = [{"metadata": {"name": f"web-{number}", "namespace": "shop", "uid": f"uid-{number}"}} for number in range(3)]
ENABLED = {"raftchaos.io/chaos": "enabled"}
NODE = {"metadata": {"name": "worker", "uid": "uid-node", "annotations": ENABLED}, "spec": {}}
SHOP = {"metadata": {"name": "shop", "annotations": ENABLED}}


class FakeApiServer:
    """A fake API server with one node and its pods. `before` is called with each request's method and path."""

    def __init__(self) -> None:
        self.requests: Counter[str] = Counter()
        self.responses: dict[str, Json] = {
            "GET worker": NODE,
            "GET pods": {"items": PODS},
            "GET web-0": PODS[0],
            "GET shop": SHOP,
        }
        self.before: Callable[[str, str], None] = lambda method, path: None

    def request(self, method: str, path: str, body: object = None, content_type: str = "") -> Json:
        request = f"{method} {path.rpartition('/')[2].partition('?')[0]}"
        self.requests[request] += 1
        self.before(method, path)
        return self.responses.get(request, {})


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


async def drain_once(host: Host, node: NodeContext) -> tuple[Coverage, Sequence[str]]:
    """Make one attempt to drain the node, and return the coverage and the sources of the misses."""
    fault = node_drain.make(host)
    (target,) = fault.resolve(fault.decode({}), node)
    fault.undo_steps("run#0", target)
    await fault.inject("run#0", target, fault.decode({}), 1, 0.0)
    await fault.ended_early()
    return Coverage.from_effect(await fault.revert("run#0", target)), fault.miss_sources("run#0", target)


async def test_a_drain_reports_the_pods_that_stayed_and_names_their_budget(server: FakeApiServer, host: Host) -> None:
    cause = {
        "reason": "DisruptionBudget",
        "message": "The disruption budget web needs 1 healthy pods and has 1 currently",
    }
    refusal = {
        "message": "Cannot evict pod as it would violate the pod's disruption budget.",
        "details": {"causes": [cause]},
    }

    def refuse(_: str, path: str) -> None:
        if path.endswith("/web-0/eviction"):
            raise error_from_response(429, json.dumps(refusal).encode())
        if path.endswith("/web-1/eviction"):
            raise error_from_response(403, b"")

    server.before = refuse
    coverage, sources = await drain_once(host, NodeContext("node-1", ()))
    assert coverage == Coverage(1, 0, (Miss(MissCause.DISRUPTION_BUDGET, 1), Miss(MissCause.EVICTION_FAILED, 1)))
    assert "shop/web" in sources[0]


@pytest.mark.parametrize(("consent", "protected_namespaces"), [("disabled", ()), ("enabled", ("late",))])
async def test_a_drain_spares_a_late_pod_whose_namespace_opts_out_or_is_protected(
    server: FakeApiServer, host: Host, consent: str, protected_namespaces: tuple[str, ...]
) -> None:
    late_pod = {"metadata": {"name": "db", "namespace": "late", "uid": "uid-late"}}
    server.responses["GET pods"] = {"items": [late_pod, *PODS]}
    server.responses["GET late"] = {"metadata": {"name": "late", "annotations": {"raftchaos.io/chaos": consent}}}
    coverage, _ = await drain_once(host, NodeContext("node-1", (), protected_namespaces=protected_namespaces))
    assert coverage == Coverage(len(PODS), 1, ())
    assert server.requests["POST eviction"] == len(PODS)


async def test_a_change_that_another_program_undoes_has_ended(
    server: FakeApiServer, host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patch_fault, "_CHECK_INTERVAL_SECONDS", 0.0)
    fault = node_cordon.make(host)
    (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", ()))
    fault.undo_steps("run#0", target)
    await fault.inject("run#0", target, fault.decode({}), 1, 0.0)
    server.responses["GET worker"] = {**NODE, "spec": {"unschedulable": True}}
    assert await fault.ended_early() == {}
    server.responses["GET worker"] = NODE
    gone = TargetGone("node:worker was deleted, or changed by another program")
    assert await fault.ended_early() == {("run#0", target): gone}


def test_the_remote_undo_record_is_kept_until_the_change_is_reverted(server: FakeApiServer, host: Host) -> None:
    fault = node_cordon.make(host)
    (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", ()))
    record = UndoRecord("run", 1, "continuous", tuple(fault.undo_steps("run#0", target)))

    def fail_patches(method: str, _: str) -> None:
        if method == "PATCH":
            raise ApiServerFailed("no answer in time")

    server.before = fail_patches
    server.responses["GET worker"] = {**NODE, "spec": {"unschedulable": True}}
    with UndoPass() as undo_pass:
        _, problem = undo_pass.undo(record)
        assert "no answer in time" in problem
        assert not [request for request in server.requests if request.startswith("DELETE")]
        server.before = lambda *_: server.responses.update({"GET worker": NODE})
        assert undo_pass.undo(record) == (({"affected": 1, "changed": 1},), "")
    assert [request for request in server.requests if request.startswith("DELETE")]


@pytest.mark.parametrize("status", [200, 403, 422])
def test_a_revert_fails_while_the_resource_has_the_values_of_the_fault(
    server: FakeApiServer, host: Host, status: int
) -> None:
    fault = node_cordon.make(host)
    (target,) = fault.resolve(fault.decode({}), NodeContext("node-1", ()))
    (step,) = fault.undo_steps("run#0", target)

    def answer_patches(method: str, _: str) -> None:
        if method == "PATCH" and status != 200:
            raise error_from_response(status, b"")

    server.before = answer_patches
    server.responses["GET worker"] = {**NODE, "spec": {"unschedulable": True}}
    with pytest.raises(RevertFailed, match="cannot be restored"):
        remote_journal.revert(step)
    assert not server.requests[f"DELETE {step['note']}"]

    server.responses["GET worker"] = NODE  # Somebody uncordons the node by hand.
    remote_journal.revert(step)
    assert server.requests[f"DELETE {step['note']}"] == 1


def test_only_the_images_that_are_still_invalid_are_restored(server: FakeApiServer, host: Host) -> None:
    containers = [{"image": "app:1"}, {"image": "logs:1"}]
    init_containers = [{"image": "migrate:1"}, {"image": "mesh:1", "restartPolicy": "Always"}]
    server.responses["GET web-0"] = {**PODS[0], "spec": {"containers": containers, "initContainers": init_containers}}
    fault = pod_failure.make(host)
    node = NodeContext("node-1", (), pods=(Pod("shop", "web-0", "uid-0", "app", "node-1"),))
    (target,) = fault.resolve(fault.decode({}), node)
    (step,) = fault.undo_steps("run#0", target)
    containers[0]["image"] = "app:2"
    containers[1]["image"] = f"mirror.example/{remote_journal.INVALID_IMAGE}"
    init_containers[1]["image"] = remote_journal.INVALID_IMAGE

    patch = remote_journal.read_remaining_patch(Kubernetes(""), step)

    assert {operation["path"]: operation["value"] for operation in patch if operation["op"] == "add"} == {
        "/spec/containers/1/image": "logs:1",
        "/spec/initContainers/1/image": "mesh:1",
    }
    assert remote_journal.parse_undo_step({"data": {"step": json.dumps(step)}})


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
