"""The operator with a server of Kubernetes within the test."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.client import Client
from raftchaos.clock import Clock, SystemClock
from raftchaos.errors import Conflict, HostEnvironmentError, NoQuorum, Refused
from raftchaos.kubernetes import Json
from raftchaos.model.api.schedules import FiringView, FreezeView, ScheduleView
from raftchaos.model.api.tasks import Tasks
from raftchaos.model.state.statuses import ConcurrencyPolicy
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.controller import ExperimentController
from raftchaos.operator.informer import ExperimentInformer
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.metrics import OperatorMetrics
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.reconcile import FINALIZER, TASK_ANNOTATION, ExperimentResource
from raftchaos.operator.schedules import ScheduleReconciler
from tests.support.waiting import until

UID = "0d3b0f3a-6b0e-4f5e-9f5e-3a8d3f1c2b4a"


class Server(ApiServerClient):
    """Has one resource, and keeps what is written into it."""

    def __init__(self, resource: Json) -> None:
        super().__init__("http://unused")
        self.resource = resource
        self.events: list[tuple[str, str, bool]] = []

    async def list(self, kind: str, namespace: str = "") -> Json:
        return {"items": [self.resource], "metadata": {"resourceVersion": "1"}}

    async def watch(self, kind: str, namespace: str, version: str) -> AsyncGenerator[tuple[str, Json], None]:
        await asyncio.Event().wait()
        yield "", {}

    async def patch_experiment(self, resource: Json, change: Json, *, status: bool = False) -> Json:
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
async def operated(server: Server, clock: Clock) -> AsyncIterator[ExperimentInformer]:
    """An operator that looks at the resource of this server."""
    metrics = OperatorMetrics()
    experiments = ExperimentInformer(server, (), DeduplicatingErrorLog(), metrics.record_watch_event)
    operator = ExperimentController(server, Client(["127.0.0.1:1"]), clock, experiments, metrics)
    running = asyncio.gather(experiments.run(), operator.run())
    yield experiments
    running.cancel()


@pytest.fixture
async def deleted() -> AsyncIterator[Server]:
    """A server on which a running experiment is to be deleted, and an operator that looks at it."""
    status = {"phase": "Running", "taskId": f"slow-web-{UID}"}
    server = Server({"metadata": DELETED, "spec": {"steps": []}, "status": status})
    async with operated(server, SystemClock()):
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


def answering(monkeypatch: pytest.MonkeyPatch, **answers: Any) -> None:
    """Lets the cluster answer each call so; an error is raised."""
    for call, answer in answers.items():

        async def said(*_: Any, answer: Any = answer, **__: Any) -> Any:
            if isinstance(answer, Exception):
                raise answer
            return answer

        monkeypatch.setattr(Client, call, said)


async def test_who_deletes_without_a_cluster_is_told_the_way_out(
    monkeypatch: pytest.MonkeyPatch, deleted: Server
) -> None:
    answering(monkeypatch, status=NoQuorum("nobody"))
    await until(lambda: "message" in deleted.resource["status"], 60.0)
    assert deleted.resource["status"]["phase"] == "Running"
    assert "kubectl -n shop patch chaos slow-web --type=merge" in deleted.resource["status"]["message"]


async def test_an_experiment_whose_task_ended_long_ago_can_be_deleted(
    monkeypatch: pytest.MonkeyPatch, deleted: Server
) -> None:
    answering(monkeypatch, status=None, tasks=Tasks((), ""), cancel=Conflict("it is no longer in the history"))
    await until(lambda: deleted.resource["metadata"]["finalizers"] == [], 60.0)


class Still(SystemClock):
    """Its time does not pass."""

    def wall(self) -> float:
        return 1_800_000_000.0


async def test_a_schedule_is_deleted_at_once_and_not_when_it_is_looked_at_next(monkeypatch: pytest.MonkeyPatch) -> None:
    answering(monkeypatch, status=None, tasks=Tasks((), ""), schedule=SCHEDULE, delete_schedule=None)
    status = {"phase": "Scheduled", "observedGeneration": 1}
    server = Server({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}, "status": status})
    async with operated(server, Still()) as experiments:
        await until(lambda: "message" in server.resource["status"], 60.0)
        experiments.update(ExperimentResource({**server.resource, "metadata": DELETED}))
        await until(lambda: server.resource["metadata"]["finalizers"] == [], 60.0)


async def test_a_schedule_tells_what_its_last_task_proved(monkeypatch: pytest.MonkeyPatch) -> None:
    firings = FiringView(1000, "slow-web-1", outcome="failed"), FiringView(9000, "slow-web-2", outcome="running")
    answering(monkeypatch, status=None, tasks=Tasks((), ""), schedule=replace(SCHEDULE, firings=firings))
    status = {"phase": "Scheduled", "observedGeneration": 1}
    server = Server({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}, "status": status})
    async with operated(server, Still()):
        await until(lambda: server.events, 60.0)
    assert server.events == [("Failed", "task slow-web-1: failed", True)]
    assert (server.resource["status"]["verdict"], server.resource["status"]["taskId"]) == ("failed", "slow-web-1")


async def test_a_deleted_schedule_takes_the_task_along_that_it_has_just_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    due = replace(SCHEDULE, suspended=False, firings=(FiringView(1, "slow-web-1"),))
    answering(monkeypatch, schedule=due, suspend_schedule=SCHEDULE, delete_schedule=None)
    resource = ExperimentResource({"metadata": DELETED, "spec": {"schedule": "0 2 * * *"}})
    schedules = ScheduleReconciler(Server({}), Client(["127.0.0.1:1"]), OperatorPolicy())
    assert not await schedules.delete(resource, {}), "these tasks were read before it was suspended"


async def test_a_change_that_is_refused_leaves_the_schedule_as_it_was(monkeypatch: pytest.MonkeyPatch) -> None:
    answering(monkeypatch, save_schedule=Refused("no room"))
    status = {"phase": "Scheduled", "observedGeneration": 0}
    resource = ExperimentResource({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}, "status": status})
    told = await ScheduleReconciler(Server({}), Client(["127.0.0.1:1"]), OperatorPolicy()).sync(resource, 0.0)
    assert (told.phase, told.message) == ("Refused", "no room; the existing schedule continues unchanged")


async def test_a_resource_says_what_to_do_next_as_the_command_line_does(monkeypatch: pytest.MonkeyPatch) -> None:
    hint = "`raftchaos freeze list` says until when"
    answering(monkeypatch, save_schedule=Refused("no experiment may start now", hint=hint))
    resource = ExperimentResource({"metadata": METADATA, "spec": {"schedule": "0 2 * * *"}})
    told = await ScheduleReconciler(Server({}), Client(["127.0.0.1:1"]), OperatorPolicy()).sync(resource, 0.0)
    assert told.message == f"no experiment may start now; {hint}"


async def test_an_experiment_that_is_applied_in_a_freeze_waits_for_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    now_ms = int(Still().wall() * 1000)
    frozen = Refused("no experiment may start now: a release")
    freezes = (FreezeView("f", now_ms - 1, now_ms + 60_000, "a release"),)
    answering(monkeypatch, status=None, tasks=Tasks((), ""), submit=frozen, freezes=freezes)
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "spec": {"steps": []}}
    server = Server(
        {**document, "metadata": {**METADATA, "annotations": {TASK_ANNOTATION: f"slow-web-{UID}"}}, "status": {}}
    )
    async with operated(server, Still()):
        await until(lambda: bool(server.resource["status"].get("message")), 60.0)
    assert server.resource["status"]["message"] == "no experiment may start now: a release"
    assert server.resource["status"]["phase"] == "Submitting"


async def test_https_is_verified_however_it_is_spelled(tmp_path: Path) -> None:
    with pytest.raises(HostEnvironmentError, match="cannot be used"):
        async with ApiServerClient("HTTPS://kubernetes:6443", tmp_path):
            pass
