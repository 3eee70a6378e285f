"""Tests of tracking the readiness and restarts of pods during faults."""

import asyncio
from pathlib import Path

import pytest

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, Json, Kubernetes
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.faults.base import Host
from raftchaos.faults.kubernetes.pod_kill import make as pod_kill
from raftchaos.faults.runtime import pod_watcher
from raftchaos.faults.runtime.injection import Injection
from raftchaos.faults.runtime.pod_watcher import PodWatcher, fetch_pod_health
from raftchaos.faults.spec.resolved import Pod
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.waiting import until

WEB = Pod("shop", "web", "uid", "web", "a")


def pod_json(*, ready: bool = True, restarts: int = 0, uid: str = "uid", **metadata: str) -> Json:
    status = {
        "conditions": [{"type": "Ready", "status": str(ready)}],
        "containerStatuses": [{"restartCount": restarts}, {"restartCount": 0}],
    }
    return {"metadata": {"uid": uid, **metadata}, "status": status}


def test_a_pod_that_is_terminating_replaced_or_deleted_has_no_health(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    for response, expected in (
        (pod_json(restarts=2), (True, 2)),
        (pod_json(ready=False), (False, 0)),
        (pod_json(uid="another"), None),
        (pod_json(deletionTimestamp="2027-01-01T00:00:00Z"), None),
        (ApiServerFailed("gone", HTTP_NOT_FOUND, resource_name="web"), None),
    ):

        def request(_: object, *arguments: object, response: Json | ApiServerFailed = response) -> Json:
            if isinstance(response, ApiServerFailed):
                raise response
            return response

        monkeypatch.setattr(Kubernetes, "request", request)
        assert fetch_pod_health(WEB) == expected


async def test_unready_time_and_restarts_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = FakeClock()
    health_results: list[tuple[bool, int] | None] = [(True, 4), None, (False, 4), (False, 5), (True, 5)]

    def fetch_health(_: Pod) -> tuple[bool, int]:
        clock.now += 2.0
        if (state := health_results.pop(0)) is None:
            raise ApiServerFailed("no answer", 0)
        return state

    monkeypatch.setattr(pod_watcher, "_POLL_SECONDS", 0.0)
    monkeypatch.setattr(pod_watcher, "fetch_pod_health", fetch_health)
    deleted: list[tuple[str, Pod]] = []
    watcher = PodWatcher(clock, lambda run, pod: deleted.append((run, pod)))
    watcher.begin("run", (), [WEB])
    in_use = asyncio.Event()
    in_use.set()
    watching = asyncio.create_task(watcher.watch(in_use))
    await until(lambda: not health_results)
    watching.cancel()
    assert watcher.end("run") == {"not_ready_ms": 6000, "restarts": 1}
    assert watcher.end("run") == {}
    assert deleted == [], "a request that fails does not show that the pod is gone"


async def test_pods_that_the_fault_kills_are_not_watched(tmp_path: Path) -> None:
    clock = FakeClock()
    fault = pod_kill(Host(proxy=FakeDataPlane(clock), data_dir=tmp_path))
    watcher = PodWatcher(clock, lambda run, pod: None)
    watcher.begin("run", [Injection(0, fault, "pod:shop/web", Parameters(), "key", 1)], [WEB])
    assert not watcher._runs
