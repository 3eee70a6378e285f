"""Tests of `pod_evict` and `pod_rollout`: what they ask of the API server, what they refuse, and when they end."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import ApiServerFailed, Refused
from raftchaos.common.identity.impersonation import Confinement, Impersonation
from raftchaos.common.network.kubernetes import Json, Kubernetes
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.kubernetes import pod_evict, pod_rollout, replacement
from raftchaos.faults.spec.resolved import Pod, ResolvedFault
from raftchaos.faults.spec.traffic_access import Consent, check_access
from raftchaos.node.kubernetes.confinement import confine
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from tests.support.core.state_machine_driver import orchestration, step

KEY = "run#0"
NODE = NodeContext("n1", (), pods=(Pod("shop", "web-0", "uid-0", "web", "n1"),))
DEPLOYMENT = ("ReplicaSet", "web-abc", "pod-template-hash")
ARGO = ("ReplicaSet", "web-abc", "rollouts-pod-template-hash")
STATEFUL_SET = ("StatefulSet", "web", "controller-revision-hash")
DAEMON_SET = ("DaemonSet", "web", "controller-revision-hash")


def pod(number: int, owner: tuple[str, str, str] = DEPLOYMENT, *, is_ready: bool = True) -> Json:
    kind, name, label = owner
    metadata = {
        "name": f"web-{number}",
        "namespace": "shop",
        "uid": f"uid-{number}",
        "labels": {label: name.rpartition("-")[2]},
        "ownerReferences": [{"kind": kind, "name": name, "controller": True}],
    }
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
    return {"metadata": metadata, "spec": {"containers": [{"name": "web", "readinessProbe": {}}]}, "status": status}


class FakeApiServer:
    """One workload in a namespace that allows faults."""

    def __init__(self) -> None:
        self.pods = [pod(0), pod(1)]
        self.workload: Json = {"metadata": {}, "spec": {}}
        self.writes: list[tuple[str, Any]] = []
        self.budget: str | None = None

    def request(self, method: str, path: str, body: object = None, content_type: str = "") -> Json:
        path = path.partition("?")[0]
        if method != "GET":
            if self.budget is not None:
                raise ApiServerFailed("no", 429, causes=(f"The disruption budget {self.budget} needs 2 healthy pods",))
            self.writes.append((path.partition("/shop/")[2], body))
            return {}
        responses = {
            "pods": {"items": self.pods, "metadata": {}},
            "web-0": self.pods[0],
            "web": self.workload,
            "shop": {"metadata": {"annotations": {"raftchaos.io/chaos": "enabled"}}},
        }
        return responses[path.rpartition("/")[2]]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> FakeApiServer:
    api_server = FakeApiServer()
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setattr(Kubernetes, "request", lambda _, *arguments: api_server.request(*arguments))
    monkeypatch.setattr(replacement, "_POLL_SECONDS", 0.0)
    return api_server


@pytest.fixture
def host(data_dir: Path) -> Host:
    return Host(proxy=ProxySupervisor(data_dir / "proxy", SystemClock()), data_dir=data_dir, kubernetes_node="worker")


async def inject(fault: replacement.PodReplacement[Any]) -> str:
    parameters = fault.decode({"service": "shop/web"})
    (target,) = fault.resolve(parameters, NODE)
    await fault.inject(KEY, target, parameters, 1, 0.0)
    return target


async def test_an_eviction_lasts_until_the_pod_is_gone_and_replaced(server: FakeApiServer, host: Host) -> None:
    fault = pod_evict.make(host)
    target = await inject(fault)
    ((path, eviction),) = server.writes
    assert (path, eviction["deleteOptions"]) == ("pods/web-0/eviction", {"preconditions": {"uid": "uid-0"}})
    ending = pod(0)
    ending["metadata"]["deletionTimestamp"] = "now"
    for server.pods in ([ending, pod(1), pod(2)], [pod(1), pod(2, is_ready=False)]):
        assert await fault.has_targets_down(KEY)
    server.pods = [pod(1), pod(2)]
    assert not await fault.has_targets_down(KEY)
    effect = await fault.revert(KEY, target)
    assert effect == {"affected": 1, "no_pre_stop": 1}
    assert not Coverage.from_effect(effect).could_not_be_affected


async def test_a_budget_that_stays_closed_is_named(
    server: FakeApiServer, host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pod_evict, "_BUDGET_WAIT_SECONDS", 0.0)
    server.budget = "web"
    fault = pod_evict.make(host)
    target = await inject(fault)
    assert not await fault.has_targets_down(KEY)
    coverage = Coverage.from_effect(await fault.revert(KEY, target))
    assert (coverage.affected, coverage.could_not_be_affected) == (0, (Miss(MissCause.DISRUPTION_BUDGET, 1),))
    assert fault.miss_sources(KEY, target) == ["blocked by the disruption budget shop/web"]


async def test_an_eviction_is_repeated_once_the_budget_has_room(
    server: FakeApiServer, host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pod_evict.eviction, "RETRY_SECONDS", 0.0)
    server.budget = "web"
    fault = pod_evict.make(host)
    target = await inject(fault)
    assert await fault.has_targets_down(KEY)
    server.budget = None
    assert await fault.has_targets_down(KEY)
    assert (await fault.effects(KEY, target))["affected"] == len(server.writes) == 1


def test_pods_with_volumes_need_both_consents(server: FakeApiServer, host: Host) -> None:
    server.pods[1]["spec"] = {
        "containers": [{"volumeMounts": [{"name": "data"}]}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {}}],
    }
    fault = pod_evict.make(host)
    parameters = fault.decode({"service": "shop/web"})
    (target,) = fault.resolve(parameters, NODE)
    access = fault.traffic_access(parameters, target)
    needed = {Consent.REPLACE_PODS, Consent.RESTART_DEPENDENCY}
    check_access(access, needed, allows_link_local=False)
    for missing in needed:
        with pytest.raises(Refused):
            check_access(access, set(Consent) - {missing}, allows_link_local=False)


@pytest.mark.parametrize(
    ("owner", "paths"),
    [
        (DEPLOYMENT, ["replicasets/web-abc"]),
        (STATEFUL_SET, ["pods/web-10", "pods/web-0"]),
        (DAEMON_SET, ["pods/web-10", "pods/web-0"]),
        (ARGO, ["rollouts/web"]),
    ],
)
async def test_a_rollout_leaves_the_template_of_the_workload_alone(
    server: FakeApiServer, host: Host, owner: tuple[str, str, str], paths: list[str]
) -> None:
    server.pods = [pod(0, owner), pod(10, owner)]
    await inject(pod_rollout.make(host))
    assert [path for path, _ in server.writes] == paths
    if owner is ARGO:
        assert list(server.writes[0][1]["spec"]) == ["restartAt"]


@pytest.mark.parametrize(
    ("strategy", "stops_first"),
    [
        ({"rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}}, False),
        ({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "25%"}}, True),
        ({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}}, True),
        ({"type": "Recreate"}, True),
    ],
)
async def test_a_single_replica_is_missed_in_a_rollout_only_if_the_strategy_says_so(
    server: FakeApiServer, host: Host, strategy: Json, stops_first: bool
) -> None:
    server.pods = [pod(0)]
    server.workload["spec"] = {"strategy": strategy}
    fault = pod_rollout.make(host)
    effect = await fault.effects(KEY, await inject(fault))
    assert ("stops_first" in effect, "one_replica" in effect) == (stops_first, False)


OPTED_OUT = pod(1)
OPTED_OUT["metadata"]["annotations"] = {"raftchaos.io/chaos": "disabled"}
APPLIED_RESTART = {"managedFields": [{"operation": "Apply", "fieldsV1": {"f:spec": {"f:restartAt": {}}}}]}


@pytest.mark.parametrize(
    ("pods", "workload", "message"),
    [
        ([pod(0), pod(1, is_ready=False)], {}, "only 1 of the 2"),
        ([pod(0), OPTED_OUT], {}, "web-1"),
        ([pod(0), pod(1, ("ReplicaSet", "web-new", "pod-template-hash"))], {}, "under way"),
        ([pod(0)], {"spec": {"paused": True}}, "paused"),
        ([pod(0, DAEMON_SET)], {"spec": {"updateStrategy": {"type": "OnDelete"}}}, "OnDelete"),
        ([pod(0, STATEFUL_SET)], {"spec": {"updateStrategy": {"rollingUpdate": {"partition": 1}}}}, "partition"),
        ([pod(0, STATEFUL_SET)], {"status": {"currentRevision": "a", "updateRevision": "b"}}, "under way"),
        ([pod(0, ARGO)], {"metadata": APPLIED_RESTART}, "restartAt"),
        ([pod(0, ("Cluster", "web", "role"))], {}, "is no Deployment"),
        ([pod(0, ("Job", "web", "job"))], {}, "no controller"),
    ],
)
async def test_a_rollout_is_refused_before_any_change(
    server: FakeApiServer, host: Host, pods: list[Json], workload: Json, message: str
) -> None:
    server.pods = pods
    server.workload |= workload
    with pytest.raises(Refused, match=message):
        await inject(pod_rollout.make(host))
    assert not server.writes


@pytest.mark.parametrize(
    ("owner", "spec", "unavailable"),
    [
        (DEPLOYMENT, {"strategy": {"rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}}}, 2),
        (DEPLOYMENT, {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "1%"}}}, 1),
        (DEPLOYMENT, {"strategy": {"type": "Recreate"}}, 10),
        (STATEFUL_SET, {"updateStrategy": {"type": "RollingUpdate"}}, 1),
        (DAEMON_SET, {"updateStrategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "25%"}}}, 3),
        (ARGO, {"strategy": {"canary": {"maxUnavailable": 4}}}, 4),
        (ARGO, {"strategy": {"blueGreen": {"activeService": "web"}}}, 2),
    ],
)
def test_max_pods_limits_how_many_pods_a_rollout_takes_down_at_once(
    server: FakeApiServer, host: Host, owner: tuple[str, str, str], spec: Json, unavailable: int
) -> None:
    server.pods = [pod(number, owner) for number in range(10)]
    server.workload["spec"] = spec
    fault = pod_rollout.make(host)
    parameters = fault.decode({"service": "shop/web"})
    assert fault.resolve(parameters, NODE) == fault.resolve(parameters, replace(NODE, max_pods=unavailable))
    with pytest.raises(Refused, match=f"take down {unavailable} of its pods at once.*maxPods"):
        fault.resolve(parameters, replace(NODE, max_pods=unavailable - 1))


@pytest.mark.parametrize(("in_parallel", "room"), [(False, 3), (True, 2)])
def test_a_node_is_told_what_the_operators_limit_leaves_for_a_rollout(in_parallel: bool, room: int) -> None:
    rollout = ResolvedFault("pod_rollout", {"service": "shop/web"}, one_shot=True)
    experiment = orchestration(
        "parallel",
        step("rollout", faults=(rollout,), pods=NODE.pods),
        step("other", pods=(Pod("shop", "db-0", "uid-db", "db", "n1"),)),
        steps_in_parallel=in_parallel,
        impersonation=Impersonation(confinement=Confinement(("",), max_pods=3)),
    )
    assert [each.max_pods for each in confine(experiment).steps_for_nodes] == [room, None]
