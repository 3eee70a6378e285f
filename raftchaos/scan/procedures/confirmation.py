"""The runs that confirm a weakness in the trial of a request: a control without the faults, and a repetition."""

from dataclasses import replace
from typing import NamedTuple

from raftchaos.scan.history.deviations import Deviations
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.procedures.events import Control
from raftchaos.scan.procedures.health_check import LATE_EXIT_SECONDS, HealthCheck
from raftchaos.scan.procedures.procedure import MAX_ATTEMPTS
from raftchaos.scan.procedures.runner import TrialRunner
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now


class _AwaitedWork(NamedTuple):
    """The background work that has not come in its usual time."""

    stopped: Deviations = Deviations()
    late: Deviations = Deviations()


def has_stopped_work(history: History) -> bool:
    """Return whether background work has stopped after a trial that does not wait for such work by itself."""
    recovery = history.recovery
    return recovery.is_complete and bool(recovery.deviations) and history.trial.procedure is not ProcedureName.IDLE


def _has_needed_restart_for_work(history: History) -> bool:
    """Return whether background work has stopped after a trial, and a restart has brought it back.

    Only the checks of the recovery judge such a history.
    """
    return has_stopped_work(history) and bool(history.recovery.deviations.is_cured_by_restart)


def does_the_same(control: History, history: History, profile: RequestProfile) -> bool:
    """Return whether a send without faults has had the same status as a trial, and has lacked the same writes."""
    lacks_same_writes = Effects.of(history).missing(profile) <= Effects.of(control).missing(profile)
    return control.outcome.status == history.outcome.status and lacks_same_writes


class ConfirmationRuns:
    """Runs a trial alone, with or without its faults, and then looks for the damage that it has shown before."""

    def __init__(self, service: ScannedService, runner: TrialRunner, health_check: HealthCheck) -> None:
        self._service = service
        self._runner = runner
        self._health_check = health_check
        self._health = service.health
        self._knowledge = service.knowledge
        self._controlled_trials: set[bytes] = set()
        """The trials whose control has gone well after their latest run, and need not be run again."""

    async def run_control_in_advance(self, history: History) -> None:
        """Run the control of a trial before its history is judged."""
        if (await self.run_control(history)).has_passed:
            self._controlled_trials.add(history.trial.key)

    async def run_control(self, history: History) -> Control:
        """Run a trial without its faults, and compare that with its history."""
        trial = history.trial
        if trial.key in self._controlled_trials:
            self._controlled_trials.remove(trial.key)
            return Control(has_passed=True)
        procedure = self._runner.procedure_of(trial)
        profile = self._knowledge.profiles[trial.request]
        has_passed = True
        is_same = True
        for control_trial in procedure.controls(trial):
            control = await self._runner.run_control(control_trial)
            is_same &= does_the_same(control, history, profile)
            if await self._shows_same_damage(history):
                return Control(has_passed=False, does_the_same=is_same)
            has_passed &= await procedure.note_control(control, history)
        return Control(has_passed=has_passed, does_the_same=is_same)

    async def repeat(self, history: History, grace_seconds: float) -> History:
        """Run a trial again, and leave the service alone for some time after the faults."""
        if history.recovery.is_late:
            grace_seconds = max(grace_seconds, LATE_EXIT_SECONDS)
        awaits_work = _has_needed_restart_for_work(history)
        program_count = await self._health.count_programs() if awaits_work else 0
        may_resend = history.recovery == Recovery()  # The weakness does not lie in the recovery.
        for _ in range(MAX_ATTEMPTS):
            (repetition,) = await self._runner.run_alone(
                [history.trial], 0.0 if awaits_work else grace_seconds, may_resend=may_resend
            )
            if repetition.took_effect or not repetition.recovery.is_complete:
                break
        if repetition.took_effect or self._service.tracer.has_any_effect:
            recovery = await self._probe_damaged_request(history) or repetition.recovery
            if awaits_work and recovery.is_complete:
                work = await self._probe_stopped_work(history, grace_seconds, program_count)
                recovery = replace(recovery, deviations=work.stopped, late_work=work.late)
            repetition = replace(repetition, recovery=recovery)
            self._health_check.note_trials([repetition])
        else:
            repetition = replace(repetition, recovery=Recovery())
        if history.verification is None or not history.verification.after.is_good:
            return repetition
        # Without this, the next trial would get the blame for what the repetition has done to the data.
        verification = await self._service.verify(history.trial.request, needs_later_work=False)
        return replace(repetition, verification=verification)

    async def _shows_same_damage(self, history: History) -> bool:
        if await self._probe_damaged_request(history) is not None:
            return True
        return bool((await self._probe_stopped_work(history)).stopped)

    async def _probe_damaged_request(self, history: History) -> Recovery | None:
        """Send the request that was found broken after a trial, and return how it fares if it is broken again."""
        name = history.recovery.damaged_request
        damage = await self._health.find_damage([name]) if name else None
        return None if damage is None else replace(damage[1], damaged_request=name)

    async def _probe_stopped_work(
        self, history: History, grace_seconds: float = 0.0, program_count: int = 0
    ) -> _AwaitedWork:
        """Wait for the work that had stopped after a trial. If it stays away again, see whether a restart helps.

        The grace period is meant for a backoff. It is not given if fewer than `program_count` programs are left, since
        a worker has then exited.
        """
        if not _has_needed_restart_for_work(history) or self._health.is_broken:
            return _AwaitedWork()
        deadline = now() + self._knowledge.settings.recovery_seconds + grace_seconds
        overdue = await self._health.await_work(history.recovery.deviations, self._health.work_seconds)
        missing = overdue
        if overdue and now() < deadline and await self._health.count_programs() >= program_count:
            missing = await self._health.await_work(history.recovery.deviations, deadline - now())
        await self._service.finish_flows()
        if self._health.exit_code() is not None:
            return _AwaitedWork()
        if not missing:
            return _AwaitedWork(late=overdue)
        return _AwaitedWork(stopped=await self._health.try_restart(missing))
