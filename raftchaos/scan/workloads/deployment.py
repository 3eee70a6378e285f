"""The workload of a deployment, which follows that of the requests: readiness, starts and stops."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.experiments.results.finding_details import TimelineEvent
from raftchaos.scan.checks.framework.check import DeploymentCheck, Judgment, Weakness
from raftchaos.scan.evidence.timeline import normal_timeline
from raftchaos.scan.history.deployments import (
    DeploymentEvent,
    DeploymentHistory,
    DeploymentTrial,
    RestartHistory,
    StopHistory,
)
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotTested, ScanStopped, Site
from raftchaos.scan.planning.deployments import plan_trials
from raftchaos.scan.planning.shards import ShardAssignment
from raftchaos.scan.procedures.deployment.readiness import ask_during_outage
from raftchaos.scan.procedures.deployment.start import StartProcedure
from raftchaos.scan.procedures.deployment.stop import StopProcedure
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.targets.base import ServiceTarget, Target
from raftchaos.scan.workloads.base import Workload
from raftchaos.scan.workloads.judging import judge_deployment, why_not_applicable

_NOT_STARTED: Final = NotTested(
    "not_started", "the scan did not start the service. Put its command after `--`", GapKind.OUT_OF_SCOPE
)


class DeploymentWorkload(Workload[DeploymentCheck, DeploymentTrial, DeploymentHistory]):
    """The events of a deployment. Each is a site.

    Args:
        stopped_by: The reason why no trial can run any more, if the scan has already ended.
    """

    def __init__(
        self, service: ScannedService, target: Target | None, stopped_by: Gap | None, assignment: ShardAssignment
    ) -> None:
        self.tracer = service.tracer
        self._service = service
        self._stopped_by = stopped_by
        self._assignment = assignment
        self._revisions: list[DeploymentHistory] = []
        self._timelines: dict[bytes, Sequence[TimelineEvent]] = {}
        self._plans = plan_trials(service.knowledge, sorted(self.tracer.clients))
        if isinstance(target, ServiceTarget):
            self._start = StartProcedure(service, target)
            self._stop = StopProcedure(service, target)
        else:
            self._plans |= {site: _NOT_STARTED for site in self._plans if site.event != DeploymentEvent.READINESS}

    async def learn(self) -> None:
        if self._stopped_by is not None:
            raise ScanStopped(self._stopped_by)

    def sites(self) -> Iterable[Site]:
        return self._plans

    def owns_case(self, check: DeploymentCheck, site: Site) -> bool:
        return self._assignment.owns_event(site)

    def plan(self, check: DeploymentCheck, site: Site) -> Iterable[DeploymentTrial | Exemption]:
        return [why_not_applicable(check, site, self._service.knowledge) or self._plans[site]]

    def attempts_allowed(self, trial: DeploymentTrial) -> int:
        """Allow a second attempt, which knows the values that any start changes, or may have more luck in timing."""
        return 2

    async def prepare_batch(self, batch: Sequence[DeploymentTrial]) -> None:
        if self._service.verifier is not None:
            await self._service.verifier.require_invariant()
        if batch[0].site.event == DeploymentEvent.START:
            await self._start.prepare()

    async def run(self, batch: Sequence[DeploymentTrial]) -> Sequence[DeploymentHistory]:
        (trial,) = batch
        history = await self._run(trial, 0.0)
        self._timelines[trial.key] = self.tracer.timeline()
        return [replace(history, verification=await self._service.verify(trial.request))]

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

    async def passes_control(self, history: DeploymentHistory) -> bool:
        if isinstance(history, StopHistory):
            return await self._stop.survives_held_call(history.trial)
        if isinstance(history, RestartHistory):
            return await self._stop.finishes_work(history)
        await self._service.ensure_working(history.trial.request)
        return True

    async def repeat(self, history: DeploymentHistory, grace_seconds: float) -> DeploymentHistory:
        repetition = await self._run(history.trial, grace_seconds)
        verification = await self._service.verify(history.trial.request)
        if verification is not None and verification.before.is_good and not verification.after.is_good:
            self._revisions.append(replace(repetition, verification=verification))
        return repetition

    def shows_delay(self, check: DeploymentCheck, first: DeploymentHistory, repetition: DeploymentHistory) -> bool:
        if not isinstance(first, RestartHistory) or not isinstance(repetition, RestartHistory):
            return False
        return repetition.waited_seconds >= first.waited_seconds / 2  # The time of a sweep varies.

    def take_revisions(self) -> Sequence[DeploymentHistory]:
        revisions = self._revisions
        self._revisions = []
        return revisions

    def complete(self, result: ScanResult) -> ScanResult:
        """Add the restarts of both phases."""
        return replace(result, restarts=tuple(self._service.health.needed_restarts))

    def timelines(
        self, history: DeploymentHistory, weakness: Weakness
    ) -> tuple[Sequence[TimelineEvent], Sequence[TimelineEvent]]:
        trial = history.trial
        if trial.site.event == DeploymentEvent.START:  # Its timeline ends with a normal start.
            return self._timelines[trial.key], ()
        return self._timelines[trial.key], normal_timeline(self._service.knowledge.profiles[trial.request])
