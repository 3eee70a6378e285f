"""Runs one trial: inject its faults, send its request, revert the faults, and measure the recovery."""

from collections.abc import Sequence
from dataclasses import replace

from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import RequestDropped
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.trials import Pair, Preparation, Trial
from raftchaos.scan.planning.paths import follows_path, path_shows_health
from raftchaos.scan.procedures.in_flight import wait_for_rate_limit
from raftchaos.scan.procedures.kinds import create_procedures
from raftchaos.scan.procedures.procedure import Procedure
from raftchaos.scan.procedures.service import ScannedService


class TrialRunner:
    """Carries out trials by their procedures. Its methods raise `ScanStopped` if the service no longer works."""

    def __init__(self, service: ScannedService) -> None:
        self._service = service
        self._tracer = service.tracer
        self._health = service.health
        self._knowledge = service.knowledge
        self.procedures = create_procedures(service)
        self._refusing_requests: set[str | Pair] = set()
        """The requests and the pairs that react to a trial with status 429, even after a wait."""

    def procedure_of(self, trial: Trial) -> Procedure:
        """Return the procedure that carries out a trial."""
        return self.procedures[trial.procedure]

    async def run_alone(
        self, trials: Sequence[Trial], grace_seconds: float = 0.0, *, may_resend: bool = False
    ) -> list[History]:
        """Run a trial, or several that overlap, on a service that is known to work, and measure the recovery.

        Args:
            grace_seconds: How long the service is left alone between the faults and the recovery.
            may_resend: See `Procedure.finish`.
        """
        if any(map(self._knowledge.needs_dropped_request, trials)):
            raise RequestDropped
        procedure = self.procedure_of(trials[0])
        await procedure.prepare(trials, grace_seconds)
        histories = await self.attempt(trials, grace_seconds)
        return [await procedure.finish(history, may_resend=may_resend) for history in histories]

    async def run_control(self, control: Trial) -> History:
        """Run a trial without faults alone. For a step, a control that follows its path is the health check too."""
        profile = self._knowledge.profiles[control.request]
        is_plain = control.preparation is Preparation.NONE and not control.context and control.pair is None
        if is_plain and path_shows_health(profile) and self._health.note_success(control.request):
            (history,) = await self.run_alone([control])
            if follows_path(history, profile, self._knowledge.background):
                return history
            self._health.require_proof(control.request, control.dependency)
        (history,) = await self.run_alone([control])
        return history

    async def attempt(self, trials: Sequence[Trial], grace_seconds: float = 0.0) -> list[History]:
        """Carry out a trial whose earlier steps have run, and revert its faults. Its flow stays paused.

        A run that a rate limit has refused does not count, and is made again after a wait. If status 429 may also be
        the service's reaction to the trial, as in a second copy, it counts once it has come again after a wait.
        """
        trial = trials[0]
        has_waited_in_doubt = False
        while True:
            dropped_calls = self._tracer.dropped_calls
            histories = await self.procedure_of(trial).run_together(trials, grace_seconds)
            has_all_calls = self._tracer.dropped_calls == dropped_calls
            histories = [replace(history, has_all_calls=has_all_calls) for history in histories]
            if not (trial.traces_one_send or trial.is_repetition):
                return histories
            (history,) = histories
            request = self._service.requests[trial.request]
            if not await wait_for_rate_limit(request, history.outcome, history.sent_at, self._tracer):
                refusal = self._doubtful_refusal(history)
                if refusal is None:
                    return histories
                if has_waited_in_doubt:
                    self._refusing_requests.add(trial.pair or trial.request)
                    return histories
                if not await self._tracer.rate_limit.wait(trial.request, refusal):
                    return histories
                has_waited_in_doubt = True
            await self._service.set_up_trial(trial)
            self._tracer.forget()

    def _doubtful_refusal(self, history: History) -> Outcome | None:
        """Return an outcome with status 429 that may be the service's reaction to the trial, or None.

        Such an outcome is that of a later copy, or of a send that has left its usual path before its fault.
        """
        profile = self._knowledge.profiles[history.trial.request]
        outcomes = [copy.outcome for copy in history.copies[1:]]
        if history.outcome.is_rate_limited and not follows_path(history, profile, self._knowledge.background):
            outcomes.append(history.outcome)
        refusals = (outcome for outcome in outcomes if outcome.is_rate_limited)
        return None if (history.trial.pair or profile.name) in self._refusing_requests else next(refusals, None)
