"""The workload of a deployment, which follows that of the requests: readiness, starts and stops."""

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from raftchaos.scan.checks.framework.check import DeploymentCheck, Judgment, Weakness
from raftchaos.scan.evidence.timeline import normal_timeline
from raftchaos.scan.history.deployments import (
    DeploymentEvent,
    DeploymentHistory,
    DeploymentTrial,
    RestartHistory,
    StopHistory,
)
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotTested, Site
from raftchaos.scan.planning.deployments import plan_trials
from raftchaos.scan.planning.pace import Cost
from raftchaos.scan.planning.shards import ShardAssignment
from raftchaos.scan.procedures.deployment.readiness import ask_during_outage
from raftchaos.scan.procedures.deployment.start import StartProcedure
from raftchaos.scan.procedures.deployment.stop import StopProcedure
from raftchaos.scan.procedures.events import Control, Ran, Started
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.results.finding_details import TimelineEvent
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.targets.base import ServiceTarget, Target
from raftchaos.scan.workloads.base import EvidenceSource, Planner, TrialTraits, Workload
from raftchaos.scan.workloads.judging import judge_deployment, why_not_applicable

_NOT_STARTED: Final = NotTested(
    "not_started",
    "the scan did not start the service",
    GapKind.OUT_OF_SCOPE,
    remedy="Put its command after `--`",
)
_WATCH_SECONDS: Final = 2.0
"""A guess of the time for which a trial watches the service."""
_STARTS_PER_TRIAL: Final = 2
"""The start that a trial tests or needs, and the normal one after it."""


class _DeploymentPlanner(Planner[DeploymentCheck, DeploymentTrial]):
    """Each event of a deployment is a site."""

    def __init__(self, service: ScannedService, assignment: Callable[[], ShardAssignment], *, can_stop: bool) -> None:
        self._service = service
        self._assignment = assignment
        self._can_stop = can_stop

    @cached_property
    def _plans(self) -> dict[Site, DeploymentTrial | Exemption]:
        """The trial of each site. The plans depend on the trials of the requests, so use this only after those."""
        tracer = self._service.tracer
        plans = dict(plan_trials(self._service.knowledge, sorted(tracer.clients.keys() - tracer.sqlite_dependencies)))
        if not self._can_stop:
            plans |= {site: _NOT_STARTED for site in plans if site.event != DeploymentEvent.READINESS}
        return plans

    def sites(self) -> Iterable[Site]:
        return self._plans

    def plan(self, check: DeploymentCheck, site: Site) -> Iterable[DeploymentTrial | Exemption] | None:
        if not self._assignment().owns_event(site):
            return None
        return [why_not_applicable(check, site, self._service.knowledge) or self._plans[site]]

    def guess_seconds(self) -> float:
        """Return the time for a start without each dependency, and for the stop."""
        if not self._can_stop:
            return 0.0
        return (len(self._service.tracer.clients) + 1) * self._trial_seconds

    @property
    def _trial_seconds(self) -> float:
        return _WATCH_SECONDS + _STARTS_PER_TRIAL * self._service.warm_up.seconds

    def traits_of(self, trial: DeploymentTrial) -> TrialTraits:
        """Allow a second attempt. By then the values that every start changes are known, and the timing may differ."""
        return TrialTraits(kind=trial.key, cost=Cost(None, self._trial_seconds), max_attempts=2)

    def reason_to_skip(self, trial: DeploymentTrial, *, has_similar_finding: bool) -> Exemption | None:
        is_refused = any(map(self._service.health.is_dropped, (trial.request, trial.site.request)))
        return Gap.REQUEST_REJECTED if is_refused else None


class _DeploymentEvidence(EvidenceSource[DeploymentHistory]):
    def __init__(self, service: ScannedService) -> None:
        super().__init__(service.tracer)
        self._knowledge = service.knowledge
        self.recorded_timelines: dict[bytes, Sequence[TimelineEvent]] = {}

    def timelines(
        self, history: DeploymentHistory, weakness: Weakness
    ) -> tuple[Sequence[TimelineEvent], Sequence[TimelineEvent]]:
        trial = history.trial
        if trial.site.event == DeploymentEvent.START:  # Its timeline ends with a normal start.
            return self.recorded_timelines[trial.key], ()
        return self.recorded_timelines[trial.key], normal_timeline(self._knowledge.profiles[trial.request])


class DeploymentWorkload(Workload[DeploymentCheck, DeploymentTrial, DeploymentHistory]):
    """The events of a deployment.

    Args:
        assignment: Returns the cases of this shard, which are known only once the requests have been learned.
    """

    evidence: _DeploymentEvidence

    def __init__(
        self, service: ScannedService, target: Target | None, assignment: Callable[[], ShardAssignment]
    ) -> None:
        self.tracer = service.tracer
        self.planner = _DeploymentPlanner(service, assignment, can_stop=isinstance(target, ServiceTarget))
        self.evidence = _DeploymentEvidence(service)
        self._service = service
        if isinstance(target, ServiceTarget):
            self._start = StartProcedure(service, target)
            self._stop = StopProcedure(service, target)

    async def learn(self) -> bool:
        """Return False, since the workload of the requests has learned everything."""
        return False

    async def run(self, batch: Sequence[DeploymentTrial], *, is_suspect: bool = False) -> None:
        (trial,) = batch
        if self._service.verifier is not None:
            await self._service.verifier.require_invariant()
        if trial.site.event == DeploymentEvent.START:
            await self._start.prepare()
        await self.listener.report(Started((trial,)))
        history = await self._run(trial, 0.0)
        self.evidence.recorded_timelines[trial.key] = self.tracer.timeline()
        await self.listener.report(Ran(replace(history, verification=await self._service.verify(trial.request))))

    async def _run(self, trial: DeploymentTrial, grace_seconds: float) -> DeploymentHistory:
        match DeploymentEvent(trial.site.event):
            case DeploymentEvent.READINESS:
                return await ask_during_outage(self._service, trial)
            case DeploymentEvent.START:
                return await self._start.run(trial, grace_seconds)
            case DeploymentEvent.RESTART:
                return await self._stop.restart_during_work(trial, grace_seconds)
            case DeploymentEvent.STOP:
                return await self._stop.stop_during_request(trial)

    def judge(self, check: DeploymentCheck, history: DeploymentHistory) -> Judgment:
        return judge_deployment(check, history, self._service.knowledge)

    async def run_control(self, history: DeploymentHistory) -> Control:
        if isinstance(history, StopHistory):
            return Control(has_passed=await self._stop.survives_held_call(history.trial))
        if isinstance(history, RestartHistory):
            return Control(has_passed=await self._stop.finishes_work(history))
        await self._service.ensure_working(history.trial.request)
        return Control(has_passed=True)

    async def repeat(self, history: DeploymentHistory, grace_seconds: float) -> DeploymentHistory:
        repetition = await self._run(history.trial, grace_seconds)
        return replace(repetition, verification=await self._service.verify(history.trial.request))

    def shows_delay(self, check: DeploymentCheck, first: DeploymentHistory, repetition: DeploymentHistory) -> bool:
        if not isinstance(first, RestartHistory) or not isinstance(repetition, RestartHistory):
            return False
        return repetition.waited_seconds >= first.waited_seconds / 2  # The time of a sweep varies.

    def complete(self, result: ScanResult) -> ScanResult:
        """Add the restarts and the refusals of the whole scan."""
        health = self._service.health
        return replace(result, restarts=tuple(health.needed_restarts), refusals=tuple(health.refusals.entries))
