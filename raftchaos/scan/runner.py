"""The main loop of a scan: learn, then run one batch of trials after the other and reproduce what they show."""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from enum import Enum, auto
from typing import Final

import msgspec

from raftchaos.core.ports.scan import ScanSession
from raftchaos.core.scan.checks import CHECKS, recovery
from raftchaos.core.scan.checks.base import Check, Weakness
from raftchaos.core.scan.findings import Conclusions, describe_dependencies, describe_requests, fingerprint
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.schedule import MAX_ATTEMPTS, PlannedTrial, Schedule
from raftchaos.core.scan.settings import ScanSettings
from raftchaos.core.scan.trials import Observation, Procedure, Stage, Trial
from raftchaos.errors import FaultRefused, RaftchaosError, ScanEnded, UsageError
from raftchaos.model.scan.progress import FindingConfirmed, LearningFinished, ScanEvent, TrialStarted
from raftchaos.model.scan.results import CheckName, NotReached, NotReachedReason, ScanResult
from raftchaos.scan.budget import run_within_budget
from raftchaos.scan.health import Health, ServiceDown
from raftchaos.scan.learner import learn
from raftchaos.scan.ports import ScanRequest, ServiceProcess
from raftchaos.scan.tracer import Tracer, now
from raftchaos.scan.trial_runner import TrialRunner

log = logging.getLogger(__name__)

_QUICK_TRIAL_SECONDS: Final = 0.5
"""A reproduction that takes less than this is made twice, which rules out most coincidences at little cost."""
_MAX_FAILED_REPRODUCTIONS: Final = 2
"""How often a weakness that does not reproduce is tried in one stage, before its further sightings are ignored."""
_LATE_EXIT_SECONDS: Final = 1.5
"""How long a reproduction waits for an exit that was noticed only after the service had seemed to recover."""


class _Reproduction(Enum):
    """The result of an attempt to reproduce a weakness."""

    CONFIRMED = auto()
    REFUTED = auto()
    """The faults took effect again, and the check saw no weakness."""
    INCONCLUSIVE = auto()
    """The control failed, the faults did not take effect, or the check saw another weakness."""


class Scanner:
    """A scan of a service.

    Args:
        session: The task on the peer that injects the faults. The caller finishes it.
        requests: The requests to scan. The service must already be listening.
        service: The service's process, if the scan has started it and may restart it.
        on_event: Receives the progress.
    """

    def __init__(
        self,
        session: ScanSession,
        requests: Sequence[ScanRequest],
        service: ServiceProcess | None = None,
        settings: ScanSettings = ScanSettings(),  # noqa: B008 - it is immutable
        on_event: Callable[[ScanEvent], None] = lambda event: None,
    ) -> None:
        self._requests = {request.name: request for request in requests}
        self._on_event = on_event
        self._knowledge = Knowledge(settings)
        self._tracer = Tracer(session)
        self._health = Health(self._requests, service, self._tracer, self._knowledge, on_event)
        self._trial_runner = TrialRunner(self._requests, self._tracer, self._health, self._knowledge)
        self._schedule = Schedule(self._knowledge)
        self._conclusions = Conclusions()
        self._canceled = asyncio.Event()
        self._finished_trials = 0
        self._last_observation: Observation | None = None
        self._failed_reproductions: dict[tuple[str, Stage], list[_Reproduction]] = defaultdict(list)

    def cancel(self) -> None:
        """Make `run` stop, and return what it has found so far."""
        self._canceled.set()

    async def run(self) -> ScanResult:
        """Scan the service, and return the result. It is partial if the scan is canceled, halted or out of time."""
        started_at = now()
        budget_seconds = self._knowledge.settings.budget_seconds
        stopped_by = await run_within_budget(self._scan(), self._canceled, budget_seconds, self._tracer)
        return self._result(stopped_by, now() - started_at)

    async def _scan(self) -> NotReachedReason | None:
        """Run all trials, and return None, or the reason why that is impossible."""
        try:
            await learn(list(self._requests.values()), self._tracer, self._knowledge, self._on_event)
            dependencies = describe_dependencies(self._knowledge, self._tracer.clients.values())
            self._on_event(LearningFinished(dependencies, describe_requests(self._knowledge, dependencies)))
            while batch := self._schedule.next_batch():
                if batch := [planned for planned in batch if not self._skip_if_redundant(planned)]:
                    try:
                        await self._run_batch(batch)
                    except (UsageError, FaultRefused) as error:
                        await self._skip_refused(batch, error)
        except ServiceDown:
            self._report_final_damage()
            return NotReachedReason.SERVICE_DOWN
        except ScanEnded:
            return NotReachedReason.CANCELED
        return None

    def _result(self, stopped_by: NotReachedReason | None, seconds: float) -> ScanResult:
        impossible = list(self._schedule.impossible)
        if stopped_by is not None:
            for planned in self._schedule.pending:
                self._conclusions.add_not_reached(stopped_by, planned.checks, planned.trial)
            unlearned = [name for name in self._requests if name not in self._knowledge.profiles]
            impossible += [NotReached(stopped_by, request=name) for name in unlearned]
        result = self._conclusions.result(self._knowledge, self._tracer.clients.values(), impossible)
        return msgspec.structs.replace(
            result, trials=self._finished_trials, duration_seconds=seconds, stopped_by=stopped_by
        )

    def _skip_if_redundant(self, planned: PlannedTrial) -> bool:
        """Skip a trial that would spend seconds on waiting, if its check has a finding for the dependency already."""
        trial = planned.trial
        if not trial.has_fault("blackhole") or not planned.checks:
            return False
        if not all(self._conclusions.has_finding(check, trial.dependency) for check in planned.checks):
            return False
        self._conclusions.add_not_reached(NotReachedReason.SIMILAR_FINDING, planned.checks, trial)
        self._finish(planned)
        return True

    async def _skip_refused(self, batch: Sequence[PlannedTrial], error: RaftchaosError) -> None:
        """Go on without a trial whose fault the peer has refused. Overlapping trials are first run apart."""
        await self._tracer.revert_all()
        unfinished = [planned for planned in batch if planned in self._schedule.pending]
        if len(unfinished) > 1:
            self._schedule.separate(unfinished)
            return
        for planned in unfinished:
            log.warning("A trial of %s was skipped: %s", planned.trial.request, error.message)
            self._conclusions.add_not_reached(NotReachedReason.FAULT_REFUSED, planned.checks, planned.trial)
            self._finish(planned)

    async def _run_batch(self, batch: Sequence[PlannedTrial]) -> None:
        trial = batch[0].trial
        await self._judge_late_damage([name for planned in batch for name in planned.trial.requests])
        check = next(iter(batch[0].checks), None)
        planned_count = self._schedule.planned_count
        self._on_event(
            TrialStarted(check, trial.request, trial.dependency, trial.call, self._finished_trials, planned_count)
        )
        dropped_calls = self._tracer.dropped_calls
        if trial.procedure is Procedure.HOLD:
            held_calls = await self._trial_runner.run_overlapping([planned.trial for planned in batch])
            observations = held_calls.observations
            self._schedule.separate([planned for planned in batch if planned.trial in held_calls.disturbed])
        else:
            if trial.stage is Stage.OUTAGE and self._conclusions.has_finding(CheckName.TIMEOUT, trial.dependency):
                trial = replace(trial, needs_outcome=False)
            observations = {trial.key: await self._trial_runner.run(trial)}
        is_trace_complete = self._tracer.dropped_calls == dropped_calls
        for planned in batch:
            if planned.trial.key in observations:
                await self._conclude(planned, observations[planned.trial.key], is_trace_complete)

    async def _conclude(self, planned: PlannedTrial, observation: Observation, is_trace_complete: bool) -> None:
        """Judge the observation of a planned trial, or leave the trial pending if it must run again."""
        self._last_observation = observation
        planned.attempts += 1
        if not observation.took_effect:
            await self._judge(recovery.CHECK, observation)
            if planned.attempts >= MAX_ATTEMPTS:
                self._conclusions.add_not_reached(NotReachedReason.CALL_NOT_HIT, planned.checks, planned.trial)
                self._finish(planned)
            return
        self._knowledge.remember(observation)
        for check in CHECKS:
            has_passed = await self._judge(check, observation)
            if has_passed and check.name in planned.checks:
                if is_trace_complete:
                    self._conclusions.add_pass(check.name, planned.trial)
                else:
                    self._conclusions.add_not_reached(NotReachedReason.TOO_MANY_CALLS, [check.name], planned.trial)
        self._finish(planned)

    def _finish(self, planned: PlannedTrial) -> None:
        self._schedule.finish(planned)
        self._finished_trials += 1

    async def _judge(self, check: Check, observation: Observation, grace_seconds: float = 0.0) -> bool:
        """Let a check judge an observation, and reproduce any new weakness. Return whether the check has passed."""
        weakness = self._weakness(check, observation)
        if weakness is None:
            return True
        trial = observation.trial
        key = fingerprint(check.name, trial, weakness)
        is_confirmed = key in self._conclusions.findings
        failures = self._failed_reproductions[key, trial.stage]
        if not is_confirmed and len(failures) < _MAX_FAILED_REPRODUCTIONS:
            reproduction = await self._reproduce(check, observation, key, max(grace_seconds, weakness.grace_seconds))
            is_confirmed = reproduction is _Reproduction.CONFIRMED
            if not is_confirmed:
                failures.append(reproduction)
        if is_confirmed:
            self._report(check, observation, weakness)
            return False
        # A weakness that disappears when the service is given more time was only a delay.
        if weakness.grace_seconds and failures[-1] is _Reproduction.REFUTED:
            return True
        self._conclusions.add_not_reached(NotReachedReason.NOT_REPRODUCED, [check.name], trial)
        return False

    def _weakness(self, check: Check, observation: Observation) -> Weakness | None:
        return check.judge(observation, self._knowledge.profiles[observation.trial.request], self._knowledge)

    async def _reproduce(self, check: Check, observation: Observation, key: str, grace_seconds: float) -> _Reproduction:
        """Confirm a weakness if a control without the faults goes well, and the same weakness then shows again."""
        trial = observation.trial
        control = await self._trial_runner.run(replace(trial, faults=()))
        if not (control.outcome.is_good and all(response.outcome.is_good for response in control.bystanders)):
            return _Reproduction.INCONCLUSIVE
        if check.name is CheckName.TIMEOUT and observation.was_repeated:
            return _Reproduction.CONFIRMED
        for _ in range(2):
            started_at = now()
            repetition = await self._run_until_effective(trial, grace_seconds)
            weakness = self._weakness(check, repetition)
            if weakness is None and repetition.took_effect:
                return _Reproduction.REFUTED
            if weakness is None or fingerprint(check.name, trial, weakness) != key:
                return _Reproduction.INCONCLUSIVE
            if now() - started_at >= _QUICK_TRIAL_SECONDS:
                break
        return _Reproduction.CONFIRMED

    async def _run_until_effective(self, trial: Trial, grace_seconds: float) -> Observation:
        for _ in range(MAX_ATTEMPTS):
            observation = await self._trial_runner.run(trial, grace_seconds)
            if observation.took_effect or not observation.recovery.is_complete:
                break
        return observation

    def _report(self, check: Check, observation: Observation, weakness: Weakness) -> None:
        trial = observation.trial
        is_new = fingerprint(check.name, trial, weakness) not in self._conclusions.findings
        finding = self._conclusions.add_finding(check.name, trial, weakness)
        if check is recovery.CHECK and not observation.recovery.is_complete:
            self._schedule.postpone_similar(trial)
            if observation.recovery.exit_code is None:
                self._health.fatal_dependencies.add(trial.dependency)
        if is_new:
            self._on_event(FindingConfirmed(finding))

    async def _judge_late_damage(self, names: Sequence[str]) -> None:
        """Check the requests of the next trials, and blame any damage on the last trial, which had seemed harmless."""
        damage = await self._health.find_damage(names)
        if damage is None or self._last_observation is None:
            return
        name, late_recovery = damage
        trial = self._last_observation.trial
        if late_recovery.exit_code is not None:
            self._last_observation = replace(self._last_observation, recovery=late_recovery)
            await self._judge(recovery.CHECK, self._last_observation, _LATE_EXIT_SECONDS)
        elif self._knowledge.profiles[name].may_use(trial.dependency):
            # The request's own trials are in a better position to show this, if the service can be restarted for them.
            trial = replace(trial, request=name)
            self._last_observation = replace(self._last_observation, trial=trial, recovery=late_recovery)

    def _report_final_damage(self) -> None:
        """Report the fault that has left the service down. It cannot be reproduced without a restart."""
        observation = self._last_observation
        if observation is not None and not observation.recovery.is_complete:
            weakness = self._weakness(recovery.CHECK, observation)
            if weakness is not None:
                self._report(recovery.CHECK, observation, weakness)
