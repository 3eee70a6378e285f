"""The one way to run the trials of requests: in a batch, which ends when its requests have worked again.

Several trials share a run of their flow (`shared_run`), and the nearest one always goes next. A trial that is alone in
its batch begins on a service that is known to work, and has the recovery of its request in its own history. So any
damage that follows can be attributed to it. Held calls run like a trial that is alone, but overlap with each other.
"""

from collections import defaultdict, deque
from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.trials import Impact, Preparation, Trial
from raftchaos.scan.planning.known_results import KnownResults
from raftchaos.scan.planning.paths import can_share_run
from raftchaos.scan.procedures.confirmation import ConfirmationRuns
from raftchaos.scan.procedures.events import Discarded, Interfered, Ran, Started
from raftchaos.scan.procedures.health_check import HealthCheck
from raftchaos.scan.procedures.runner import TrialRunner
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.procedures.shared_run import SharedRun
from raftchaos.scan.proxies.tracer import now

_REPLAYED_OUTAGES: Final = 5
_REPLAYED_OUTAGES_SECONDS: Final = 10.0
"""The time limit for repeating an outage in a replay.

A scan has an outage for each request, but a replay has only one. If later requests fail, the replay repeats it up to
`_REPLAYED_OUTAGES` times.
"""


class BatchRunner:
    """Runs batches, and reports what happens to the service's listener."""

    def __init__(
        self,
        service: ScannedService,
        runner: TrialRunner,
        health_check: HealthCheck,
        confirmation: ConfirmationRuns,
        known_results: KnownResults,
    ) -> None:
        self._service = service
        self._runner = runner
        self._health_check = health_check
        self._confirmation = confirmation
        self._known_results = known_results
        self._health = service.health
        self._knowledge = service.knowledge
        self._shared_run = SharedRun(service, runner, health_check)
        self._was_last_trial_alone = False
        self._earlier_malfunction_count = 0

    async def run(self, batch: Sequence[Trial], *, may_reuse: bool) -> list[History]:
        """Run the trials of a batch until something is unusual or more urgent, and return the new histories.

        Args:
            may_reuse: Whether a trial may take the history of an earlier one that was the same experiment.
        """
        overlaps = batch[0].impact is Impact.HELD_CALL
        is_alone = len(batch) == 1 or overlaps
        if not may_reuse:
            self._known_results.forget(batch[0])
        if not is_alone:
            batch = await self._without_unsteady_requests(batch)
        queues = _queues_of(batch)
        histories: list[History] = []
        is_first = True
        self._earlier_malfunction_count = self._health_check.malfunction_count
        try:
            while (trial := await self._next_trial(queues, may_reuse=may_reuse)) is not None:
                trials = list(filter(self._service.listener.needs_run, batch)) if overlaps else [trial]
                if is_first:
                    await self._check_health_before(trials, is_alone=is_alone)
                elif not await self._may_continue_with(trial):
                    break
                if self._is_disturbed:
                    break
                histories += await self._run(trials, is_alone=is_alone)
                is_first = False
                if is_alone:
                    break
            await self._shared_run.verify_all()
        finally:
            self._shared_run.reset()
        return histories

    # ---- Between two trials

    @property
    def _is_disturbed(self) -> bool:
        """Whether a malfunction was reported since the batch began.

        Its suspects must then run before any further trial.
        """
        return self._health_check.malfunction_count > self._earlier_malfunction_count

    async def _without_unsteady_requests(self, batch: Sequence[Trial]) -> list[Trial]:
        """Return the trials that can share a run. The others are reported as `Interfered`, and run alone later."""
        accepted = []
        for trial in batch:
            if self._shared_run.accepts(trial):
                accepted.append(trial)
            else:
                await self._service.listener.report(Interfered((trial,)))
        return accepted

    async def _next_trial(self, queues: Sequence[deque[Trial]], *, may_reuse: bool) -> Trial | None:
        """Return the trial that takes the least work to reach, among the first of each queue that must run."""
        candidates = []
        for queue in queues:
            while queue and not await self._must_run(queue[0], may_reuse=may_reuse):
                queue.popleft()
            if queue:
                candidates.append(queue[0])
        return min(candidates, key=self._shared_run.distance, default=None)

    async def _must_run(self, trial: Trial, *, may_reuse: bool) -> bool:
        """Return whether a trial needs a run. Report its history instead if an earlier one was the same experiment."""
        listener = self._service.listener
        if not listener.needs_run(trial):
            return False
        usual_calls = self._knowledge.profiles[trial.request].last_calls
        history = self._known_results.history_of(trial, usual_calls) if may_reuse else None
        if history is None:
            return True
        self._knowledge.observe(history)
        self._shared_run.note_reuse(trial)
        await listener.report(Ran(history, awaits_recovery=self._shared_run.is_unverified(trial), is_reused=True))
        return False

    async def _check_health_before(self, trials: Sequence[Trial], *, is_alone: bool) -> None:
        """Look for the damage of earlier batches, so that it is not taken for that of this one.

        Between two batches of attempts, no check is needed: an attempt that follows its path shows that the service
        works.
        """
        trial = trials[0]
        if is_alone or self._was_last_trial_alone or trial.pair is not None:
            await self._health_check.check(dict.fromkeys(name for other in trials for name in other.requests))
        if trial.preparation is Preparation.RESTART or self._runner.procedure_of(trial).may_restart_service:
            await self._health_check.check_background_calls()
        if not is_alone and self._health.is_restart_due and not self._is_disturbed:
            await self._health.ensure([trial.request])

    async def _may_continue_with(self, trial: Trial) -> bool:
        if self._is_disturbed or self._health.is_restart_due:
            return False
        if self._shared_run.is_between_runs(trial) and self._service.listener.should_end_batch():
            return False
        await self._shared_run.verify_before(trial)
        await self._service.tracer.wait_for_later_work()
        return not (self._health.is_restart_due or self._health.has_overdue_work)

    # ---- One trial

    async def _run(self, trials: Sequence[Trial], *, is_alone: bool) -> list[History]:
        """Run a trial or, if it still needs a prerequisite, only that. Return the histories that have been reported."""
        listener = self._service.listener
        planned = trials[0]
        prerequisite = self._runner.procedure_of(planned).prerequisite(planned)
        await listener.report(Started(tuple(trials)))
        self._was_last_trial_alone = is_alone
        to_run = [prerequisite] if prerequisite is not None else [self._with_short_wait(trial) for trial in trials]
        if is_alone:
            histories = await self._run_alone(to_run)
        else:
            attempt = await self._shared_run.attempt(to_run[0])
            histories = [] if attempt is None else [attempt]
        counted = []
        for history in histories:
            counts = await self._runner.procedure_of(history.trial).note_run(history)
            if not counts and history.trial.faults:
                await listener.report(Discarded(history))
            # A serial run that is only a prerequisite serves as the trial's baseline, and is not judged itself.
            if counts and (prerequisite is None or prerequisite.faults):
                counted.append(history)
        if counted:
            await self._report(counted)
        return counted

    async def _run_alone(self, trials: Sequence[Trial]) -> list[History]:
        trial = trials[0]
        started_at = now()
        histories = await self._runner.run_alone(trials, may_resend=trial.preparation is Preparation.RESTART)
        if len(trials) > 1 or not histories:
            return histories
        (history,) = histories
        if not trial.is_repetition:
            history = await self._repeat_if_in_doubt(trial, history, started_at)
        if can_share_run(trial, self._knowledge.profiles[trial.request]):
            self._health_check.note_attempt(history)
        return [history]

    async def _repeat_if_in_doubt(self, trial: Trial, history: History, started_at: float) -> History:
        """Return the history of a send, or that of a further run if its recovery may be misleading."""
        is_excused = self._health.has_excused_slow_recovery(trial.request, history.recovery)
        if is_excused and trial.impact is Impact.SINGLE_FAILURE and self._health.can_restart:
            await self._health.restart()  # Only earlier trials can have opened a circuit breaker.
            await self._health.wait_for_start([trial.request])
            (history,) = await self._runner.run_alone([trial])
        if self._knowledge.is_replay and trial.impact is Impact.OUTAGE and history.recovery.failed_requests:
            history = await self._worst_recovery(history, started_at + _REPLAYED_OUTAGES_SECONDS)
        return history

    async def _worst_recovery(self, first: History, deadline: float) -> History:
        """Repeat an outage, and return the history with the worst recovery.

        The number of failed requests varies, because background work uses up some of the broken connections by chance.
        """
        histories = [first]
        while len(histories) < _REPLAYED_OUTAGES and histories[-1].recovery.is_complete and now() < deadline:
            histories += await self._runner.run_alone([first.trial])
        return max(histories, key=lambda history: (not history.recovery.is_complete, history.recovery.failed_requests))

    def _with_short_wait(self, trial: Trial) -> Trial:
        """Return an outage that does not wait for the response, if an earlier one of its dependency got none."""
        if trial.impact is Impact.OUTAGE:
            for past in self._knowledge.past_at_call(trial.dependency, ""):
                if past.trial.impact is Impact.OUTAGE and past.outcome.kind is OutcomeKind.NO_RESPONSE:
                    return replace(trial, needs_outcome=False)
        return trial

    async def _report(self, histories: list[History]) -> None:
        """Complete the histories of a run, and report them."""
        has_had_effect = self._service.tracer.has_any_effect or any(history.took_effect for history in histories)
        if has_had_effect:
            self._health_check.note_trials(histories)
        else:  # No fault has had an effect, so any damage comes from an earlier trial.
            for history in histories:
                if not history.recovery.is_complete:
                    await self._health_check.report_late_damage(history.trial.request, history.recovery)
            histories = [replace(history, recovery=Recovery()) for history in histories]
        requests = [history.trial.request for history in histories]
        verification = await self._service.verify(*requests, needs_later_work=False)
        for history in histories:
            await self._report_one(replace(history, verification=verification))

    async def _report_one(self, history: History) -> None:
        trial = history.trial
        if self._runner.procedure_of(trial).needs_control(history):
            await self._confirmation.run_control_in_advance(history)
        self._known_results.remember(history)
        await self._service.listener.report(Ran(history, awaits_recovery=self._shared_run.is_unverified(trial)))
        is_excused = self._health.has_excused_slow_recovery(trial.request, history.recovery)
        if is_excused and not self._was_last_trial_alone:
            await self._health_check.report_deviation(trial.request, among=[trial])


def _queues_of(batch: Sequence[Trial]) -> list[deque[Trial]]:
    """Return the trials of each request and dependency, and of each pair, in their order."""
    queues: defaultdict[Hashable, deque[Trial]] = defaultdict(deque)
    for trial in batch:
        queues[trial.request, trial.dependency, trial.pair].append(trial)
    return list(queues.values())
