"""The interface of a procedure, which is the way to carry out one kind of trial."""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import replace
from typing import ClassVar, Final, NamedTuple

from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Exemption, Gap
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.trials import Preparation, Trial
from raftchaos.scan.planning.observations import ControlSend
from raftchaos.scan.procedures import late_effects
from raftchaos.scan.procedures.request import FlowStep
from raftchaos.scan.procedures.service import ScannedService

MAX_ATTEMPTS: Final = 3
"""How often a trial is run if its faults do not take effect, for example because a background call takes them."""


class TrialLimit(NamedTuple):
    """The number of trials of one kind that a scan runs, and the gap of the others."""

    trial_count: int
    gap: Gap


class TimeShare(NamedTuple):
    """The time after which the remaining trials of one kind wait until all others have run.

    So time decides only the order. Which trials are due must not depend on it, or a busy machine would find less.
    """

    kind: Hashable
    seconds: float
    limit: TrialLimit | None = None


class Procedure(ABC):
    """Carries out the trials that have its name. A subclass must implement `run`; everything else has a default.

    Each subclass in the package `kinds` that sets a `name` is registered automatically. A scan has one instance of it.
    The asynchronous methods raise `ScanStopped` if the service no longer works.
    """

    name: ClassVar[ProcedureName]
    max_attempts: ClassVar[int] = MAX_ATTEMPTS
    may_restart_service: ClassVar[bool] = False
    """Whether a trial may restart the service, which would hide the damage of earlier trials."""

    def __init__(self, service: ScannedService) -> None:
        self._service = service
        self._tracer = service.tracer
        self._health = service.health
        self._knowledge = service.knowledge

    # ---- Planning

    def plan(self, profile: RequestProfile) -> Iterable[Trial]:
        """Return trials of a request that run although no check asks for them. Every check judges them."""
        return ()

    def waiting_seconds(self, trial: Trial) -> float:
        """Return a guess of how long a trial waits, in addition to the time of its sends."""
        return self._knowledge.expected_hold_seconds(trial.dependency) if trial.has_fault("blackhole") else 0.0

    def time_share(self, trial: Trial) -> TimeShare | None:
        """Return the share of a trial and the others of its kind, or None if none of them may be postponed."""
        return None

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        """Return why a trial is impossible or can show nothing new, or None."""
        return None

    def prerequisite(self, trial: Trial) -> Trial | None:
        """Return a run that must come before a trial, such as one to compare it with, or None if there is none."""
        return None

    # ---- Running

    async def prepare(self, trials: Sequence[Trial], grace_seconds: float) -> None:
        """Make sure that the service works, and begin a new run of the flow. Only trials that run alone need this."""
        first = trials[0]
        if first.preparation is Preparation.RESTART:
            await self._health.restart()
            await self._tracer.watch(self._service.warm_up.boot_seconds)
            await self._service.requests[first.request].prepare()
        else:
            await self._health.ensure(dict.fromkeys(name for trial in trials for name in trial.requests))
        await self._service.finish_flows()
        await self._service.set_up_trial(first)
        self._tracer.forget()
        for trial in trials:
            if trial.dependencies:
                self._health.note_faults(trial)

    @abstractmethod
    async def run(self, trial: Trial, grace_seconds: float) -> History:
        """Inject a trial's faults, send its request, revert the faults, and return what has happened.

        The earlier steps of the request's flow have run, and the flow stays paused afterward. A trial without faults
        is a control.

        Args:
            grace_seconds: How long to leave the service alone after the faults, so that late work can come.
        """

    async def run_together(self, trials: Sequence[Trial], grace_seconds: float) -> list[History]:
        """Carry out trials at the same time, and return the histories of those that the others have not disturbed.

        The schedule only lets held calls overlap, so other procedures get a single trial.
        """
        (trial,) = trials
        return [await self.run(trial, grace_seconds)]

    async def finish(self, history: History, *, may_resend: bool = False) -> History:
        """Let the flow of a trial end, and return its history with the recovery of its request.

        Args:
            may_resend: Whether a step that has failed, and has stored nothing, may show its recovery in the same run.
        """
        request = self._service.requests[history.trial.request]
        may_have_stored = Effects.of(history).may_have_stored
        if may_resend and isinstance(request, FlowStep) and history.has_failed and not may_have_stored:
            request.take_back()
        else:
            # The user's verification must see the data as the fault has left it, and not after a repetition of the
            # step.
            may_repeat = not (self._knowledge.has_invariant and may_have_stored)
            self._health.recovery_watch.limit_polling(request.name, history.sent_at, history.responded_at)
            if failure := await self._service.finish_flow_of(history, may_repeat=may_repeat):
                history = replace(history, outcome=history.outcome.with_client_failure(failure))
        history = replace(history, recovery=await self._recover(history))
        timeout = self._knowledge.settings.timeout_seconds
        history = await late_effects.with_later_calls(history, self._tracer, request, timeout)
        await self._service.finish_flows()
        return history

    async def _recover(self, history: History) -> Recovery:
        trial = history.trial
        is_batch_job = self._knowledge.profiles[trial.request].is_batch_job
        if history.outcome.is_good and (is_batch_job or not trial.dependencies):
            self._health.note_success(trial.request)
            return Recovery()
        return await self._health.recover(trial.request)

    # ---- Controls

    def controls(self, trial: Trial) -> list[Trial]:
        """Return the runs that show how a trial goes without its faults."""
        return [replace(trial, faults=())]

    def needs_control(self, history: History) -> bool:
        """Return whether the checks can only judge a history once the controls of its trial have run."""
        return False

    async def note_control(self, control: History, history: History) -> bool:
        """Add what a control has shown to the knowledge, and return whether it lacks the symptoms of `history`."""
        trial = history.trial
        profile = self._knowledge.profiles[trial.request]
        if control.trace and not trial.context:
            self._knowledge.observe(ControlSend(profile.name, control.trace))
        if history.trace and history.outcome.is_good:
            # The context, or the scan's own writes, may change what a normal run does, as when they fill a quota.
            missing_writes = Effects.of(history).missing(profile)
            if missing_writes and missing_writes <= Effects.of(control).missing(profile):
                return False
        # The scan's own writes may have removed a value that was always there during learning.
        is_cold_success = trial.preparation is Preparation.RESTART and history.outcome.is_good
        if is_cold_success and profile.content.missing_from(control.outcome.content):
            return False
        return control.outcome.is_good and all(response.outcome.is_good for response in control.bystanders)

    # ---- Learning from trials

    async def note_run(self, history: History) -> bool:
        """Add what a run has shown to the knowledge of the scan, and return whether the run counts for its trial."""
        if history.took_effect:
            self._knowledge.observe(history)
        return True

    def note_finding(self, trial: Trial) -> None:
        """Take into account that the check which has planned a trial has a finding in it."""
