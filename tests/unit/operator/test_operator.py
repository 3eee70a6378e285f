"""Tests of the operator against a fake Kubernetes API server."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.client.api_client import Client
from raftchaos.client.messages.schedules import FiringView, FreezeView, ScheduleView
from raftchaos.common.errors import Conflict, HostEnvironmentError, NoQuorum, Refused
from raftchaos.common.network.kubernetes import Json
from raftchaos.common.system.clock import Clock, SystemClock
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import ConcurrencyPolicy
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.controller import ExperimentController
from raftchaos.operator.informer import Informer
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import FINALIZER, TASK_ANNOTATION, ExperimentResource
from raftchaos.operator.schedules import ScheduleReconciler
from raftchaos.verdicts.assembly.task_views import find_task
from raftchaos.verdicts.results.tasks import Tasks
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration
from tests.support.core_tasks import pod_step
from tests.support.waiting import until

UID = "0d3b0f3a-6b0e-4f5e-9f5e-3a8d3f1c2b4a"


class FakeApiServer(ApiServerClient):
    """An API server that has one resource and stores the changes to it."""

    def __init__(self, resource: Json) -> None:
        super().__init__("http://unused")
        self.resource = resource
        self.events: list[tuple[str, str, bool]] = []

    async def list(self, kind: str, namespace: str = "") -> Json:
        return {"items": [self.resource], "metadata": {"resourceVersion": "1"}}

    async def watch(self, kind: str, namespace: str, version: str) -> AsyncGenerator[tuple[str, Json]]:
        await asyncio.Event().wait()
        yield "", {}

    async def patch_resource(self, resource: Json, change: Json, *, status: bool = False) -> Json:
        self.resource = {**resource, **change}
        return self.resource

    async def create_event(self, resource: Json, reason: str, message: str, *, warning: bool, now: str) -> None:
        self.events.append((reason, message, warning))


METADATA: Json = {
    **{"name": "slow-web", "namespace": "shop", "uid": UID, "finalizers": [FINALIZER], "generation": 1},
    **{"creationTimestamp": "2027-01-15T08:00:00Z", "resourceVersion": "1"},
}
DELETED = {**METADATA, "resourceVersion": "2", "deletionTimestamp": "2027-01-15T09:00:00Z"}


@asynccontextmanager
async def running_operator(server: FakeApiServer, clock: Clock) -> AsyncIterator[Informer[ExperimentResource]]:
    """Run an operator that reconciles the resource of this server."""
    metrics = OperatorMetrics()
    experiments = Informer(ExperimentResource, server, (), DeduplicatingErrorLog(), metrics.record_watch_event)
    operator = ExperimentController(server, Client(["127.0.0.1:1"]), clock, experiments, metrics)
    running = asyncio.gather(experiments.run(), operator.run())
    yield experiments
    running.cancel()


@pytest.fixture
async def deleted() -> AsyncIterator[FakeApiServer]:
    """A server whose running experiment is being deleted, with an operator that reconciles it."""
    status = {"phase": "Running", "taskId": f"slow-web-{UID}"}
    server = FakeApiServer({"metadata": DELETED, "spec": {"steps": []}, "status": status})
    async with running_operator(server, SystemClock()):
        yield server


SCHEDULE = ScheduleView(
    name="slow-web",
    description="",
    when="0 2 * * *",
    time_zone="UTC",
    policy=ConcurrencyPolicy.FORBID,
    suspended=True,
    upcoming_ms=(),
    firings=(),
    digest="",
    saved_by="",
)


def stub_client(monkeypatch: pytest.MonkeyPatch, **answers: Any) -> None:
    """Make each named method of `Client` return the given value, or raise it if it is an exception."""
    for method, answer in answers.items():

        async def stub(*_: Any, answer: Any = answer, **__: Any) -> Any:
            if isinstance(answer, Exception):
                raise answer
            return answer

        monkeypatch.setattr(Client, method, stub)


async def test_deleting_without_a_cluster_explains_how_to_remove_the_finalizer(
    monkeypatch: pytest.MonkeyPatch, deleted: FakeApiServer
) -> None:
    stub_client(monkeypatch, status=NoQuorum("nobody"))
    await until(lambda: "message" in deleted.resource["status"], 60.0)
    assert deleted.resource["status"]["phase"] == "Running"
    assert "kubectl -n shop patch chaos slow-web --type=merge" in deleted.resource["status"]["message"]


async def test_an_experiment_whose_task_ended_long_ago_can_be_deleted(
    monkeypatch: pytest.MonkeyPatch, deleted: FakeApiServer
) -> None:
    stub_client(monkeypatch, status=None, tasks=Tasks((), ""), cancel=Conflict("it is no longer in the history"))
    await until(lambda: deleted.resource["metadata"]["finalizers"] == [], 60.0)


class FrozenClock(SystemClock):
    """A clock whose wall time stands still."""

    def wall(self) -> float:
        return 1_800_000_000.0


async def test_a_schedule_is_deleted_without_waiting_for_its_next_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    stub_client(monkeypatch, status=None, tasks=Tasks((), ""), schedule=SCHEDULE, remove_schedule=None)
    status = {"phase": "Scheduled", "observedGeneration": 1}
    server = FakeApiServer({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}, "status": status})
    async with running_operator(server, FrozenClock()) as experiments:
        await until(lambda: "message" in server.resource["status"], 60.0)
        experiments.update(ExperimentResource({**server.resource, "metadata": DELETED}))
        await until(lambda: server.resource["metadata"]["finalizers"] == [], 60.0)


async def test_a_schedule_reports_the_verdict_of_its_last_task(monkeypatch: pytest.MonkeyPatch) -> None:
    firings = FiringView(1000, "slow-web-1", outcome="failed"), FiringView(9000, "slow-web-2", outcome="running")
    stub_client(monkeypatch, status=None, tasks=Tasks((), ""), schedule=replace(SCHEDULE, firings=firings))
    status = {"phase": "Scheduled", "observedGeneration": 1}
    server = FakeApiServer({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}, "status": status})
    async with running_operator(server, FrozenClock()):
        await until(lambda: server.events, 60.0)
    assert server.events == [("Failed", "task slow-web-1: failed", True)]
    assert (server.resource["status"]["verdict"], server.resource["status"]["taskId"]) == ("failed", "slow-web-1")


@pytest.mark.parametrize(
    ("owner", "suspended", "is_resumed"), [("alice", False, True), ("alice", True, False), ("operator", False, False)]
)
async def test_the_operator_takes_over_a_schedule_that_would_end_with_a_token(
    monkeypatch: pytest.MonkeyPatch, owner: str, suspended: bool, is_resumed: bool
) -> None:
    stub_client(
        monkeypatch,
        session=SimpleNamespace(name="operator"),
        schedule=replace(SCHEDULE, saved_by=owner, suspended=suspended),
        resume_schedule=replace(SCHEDULE, upcoming_ms=(1000,)),
    )
    status = {"phase": "Scheduled", "observedGeneration": 1}
    resource = ExperimentResource({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}, "status": status})
    schedules = ScheduleReconciler(FakeApiServer({}), Client(["127.0.0.1:1"]), OperatorPolicy())
    assert (await schedules.sync(resource, 0)).message.startswith("next at") == is_resumed


async def test_deleting_a_schedule_waits_for_the_task_that_it_has_just_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    due = replace(SCHEDULE, suspended=False, firings=(FiringView(1, "slow-web-1"),))
    stub_client(monkeypatch, schedule=due, suspend_schedule=SCHEDULE, remove_schedule=None)
    resource = ExperimentResource({"metadata": DELETED, "spec": {"schedule": "0 2 * * *"}})
    schedules = ScheduleReconciler(FakeApiServer({}), Client(["127.0.0.1:1"]), OperatorPolicy())
    assert not await schedules.delete(resource, {}), "these tasks were read before it was suspended"


async def test_a_change_that_is_refused_leaves_the_schedule_as_it_was(monkeypatch: pytest.MonkeyPatch) -> None:
    stub_client(monkeypatch, save_schedule=Refused("no room"))
    status = {"phase": "Scheduled", "observedGeneration": 0}
    resource = ExperimentResource({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}, "status": status})
    new_status = await ScheduleReconciler(FakeApiServer({}), Client(["127.0.0.1:1"]), OperatorPolicy()).sync(
        resource, 0.0
    )
    assert (new_status.phase, new_status.message) == ("Refused", "no room; the existing schedule continues unchanged")


async def test_a_resource_shows_the_same_hint_as_the_command_line(monkeypatch: pytest.MonkeyPatch) -> None:
    hint = "`raftchaos freeze list` says until when"
    stub_client(monkeypatch, save_schedule=Refused("no experiment may start now", hint=hint))
    resource = ExperimentResource({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}})
    new_status = await ScheduleReconciler(FakeApiServer({}), Client(["127.0.0.1:1"]), OperatorPolicy()).sync(
        resource, 0.0
    )
    assert new_status.message == f"no experiment may start now; {hint}"


@pytest.mark.parametrize("is_frozen", [True, False])
async def test_an_experiment_waits_for_the_end_of_a_freeze_or_of_an_overlapping_cell(
    monkeypatch: pytest.MonkeyPatch, is_frozen: bool
) -> None:
    now_ms = int(FrozenClock().wall() * 1000)
    refusal = Refused("no experiment may start now: a release", details={} if is_frozen else {"overlappingTask": "t"})
    freezes = (FreezeView("f", now_ms - 1, now_ms + 60_000, "a release"),) if is_frozen else ()
    stub_client(monkeypatch, status=None, tasks=Tasks((), ""), submit=refusal, freezes=freezes)
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "spec": {"steps": []}}
    server = FakeApiServer(
        {**document, "metadata": {**METADATA, "annotations": {TASK_ANNOTATION: f"slow-web-{UID}"}}, "status": {}}
    )
    async with running_operator(server, FrozenClock()):
        await until(lambda: bool(server.resource["status"].get("message")), 60.0)
    assert server.resource["status"]["message"] == "no experiment may start now: a release"
    assert server.resource["status"]["phase"] == "Submitting"


async def test_https_is_verified_however_it_is_spelled(tmp_path: Path) -> None:
    with pytest.raises(HostEnvironmentError, match="cannot be used"):
        async with ApiServerClient("HTTPS://kubernetes:6443", tmp_path):
            pass


@pytest.mark.parametrize(("verdict", "is_warning"), [(Verdict.FAILED, True), (Verdict.PASSED, False)])
async def test_a_failed_verdict_is_a_warning_although_the_task_has_completed(
    monkeypatch: pytest.MonkeyPatch, verdict: Verdict, is_warning: bool
) -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", pod_step("a", "n1")))
    driver.finish("t")
    task = replace(find_task(driver.state, "t", driver.now_ms), verdict=verdict)
    stub_client(monkeypatch, status=None, tasks=Tasks((), ""), task=task)
    metadata = {**METADATA, "annotations": {TASK_ANNOTATION: f"slow-web-{UID}"}}
    status = {"phase": "Running", "taskId": f"slow-web-{UID}"}
    server = FakeApiServer({"metadata": metadata, "spec": {"steps": []}, "status": status})
    async with running_operator(server, FrozenClock()):
        await until(lambda: server.events, 60.0)
    assert [(reason, warning) for reason, _, warning in server.events] == [("Completed", is_warning)]
    assert server.resource["status"]["affectedPods"] == ["shop/web-n1"]
