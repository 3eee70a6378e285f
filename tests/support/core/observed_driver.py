"""A cluster of one node whose `service` probes get the records that a test describes."""

from collections.abc import Callable
from itertools import pairwise
from typing import Any

from msgspec.structs import replace

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.probes.results.service_activity import LinkRole, ServiceActivity
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe, SourcePolicy
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from tests.support.core.state_machine_driver import (
    StateMachineDriver,
    orchestration,
    step,
)
from tests.support.service_records import CALLS, RECONNECTING, activity, link

AROUND_FAULTS = (ProbePhase.BEFORE, ProbePhase.AFTER)
WATCHED = {"service": "shop", "dependency": "redis"}
SERVICE_PROBE = ResolvedProbe("shop", "service", WATCHED, {}, AROUND_FAULTS, SourcePolicy.TARGETS)
Behavior = Callable[["ObservedDriver"], ServiceActivity]


class ObservedDriver(StateMachineDriver):
    """A cluster of one node, which runs one task and observes a service that behaves as a function says."""

    def __init__(self, behavior: Behavior, *steps: ResolvedStep, **changes: Any) -> None:
        super().__init__(nodes=1, check_all=False)
        self.behavior = behavior
        self.samples: list[TaskSample] = []
        self.begin("t", *steps, **changes)

    def begin(self, task: str, *steps: ResolvedStep, **changes: Any) -> None:
        """Submit the task that gets the samples from now on."""
        self.observed_task = task
        fields = {"steady_state": (SERVICE_PROBE,), "recovery_timeout_seconds": 90, **changes}
        self.accept(task, orchestration("parallel", *steps, **fields))

    def observe(self) -> None:
        if self.now_ms % 1000 == 0:
            sample = ProbeSample(self.now_ms, ((0, 0),), service_activity=self.behavior(self))
            self.samples.append(TaskSample(self.observed_task, ProbeSource(0), sample))
            self.services.on_samples(self.now_ms, self.state, "n1", self.samples[-1:])


def fault_seconds(driver: StateMachineDriver) -> float | None:
    """Return for how long the current fault has been active, or None if there is none."""
    runs = driver.state.runs_of("t")
    return next(((driver.now_ms - run.active_ms) / 1000 for run in runs if run.status is RunStatus.ACTIVE), None)


def behaves(before: ServiceActivity, during: ServiceActivity, after: ServiceActivity) -> Behavior:
    return lambda driver: during if fault_seconds(driver) else after if driver.activated_runs else before


def outcome(task: FinishedTask) -> tuple[str, ServiceCause | None]:
    finding = task.evaluation.service_finding
    return task.verdict, finding.cause if finding else None


class ChainDriver(ObservedDriver):
    """Like its base class, with a chain of callers in front of the service, the nearest first."""

    def __init__(self, behavior: Behavior, **callers: Behavior) -> None:
        self.callers = callers
        probes = [
            replace(SERVICE_PROBE, name=name, parameters={"service": name, "dependency": called, "role": "caller"})
            for called, name in pairwise(("shop", *callers))
        ]
        super().__init__(behavior, step("down", 3), steady_state=(SERVICE_PROBE, *probes))

    def observe(self) -> None:
        super().observe()
        for index, behavior in enumerate(self.callers.values() if self.now_ms % 1000 == 0 else (), 1):
            sample = ProbeSample(self.now_ms, ((0, 0),), service_activity=behavior(self))
            self.services.on_samples(self.now_ms, self.state, "n1", [TaskSample("t", ProbeSource(index), sample)])


ENCRYPTED = activity(CALLS, link((900,), (300,), role=LinkRole.CLIENTS, port=6432))
POOL = behaves(ENCRYPTED, RECONNECTING, ENCRYPTED)
