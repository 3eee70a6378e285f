"""The loop of every scan: screen a batch of trials, then confirm its suspects.

    while the workload learns a further flow:       # the first round goes wide
        run that flow's most promising trials
    while the checks plan further trials:           # the other rounds go deep
        run them
    run the slow trials that were postponed         # as far as the time allows
    check the target's health for the last time

To run trials always means the same:

    for batch in schedule:                          # a trial alone is a batch of one
        log += judgments of run(batch)              # `screening`; the batch ends with a health check
        while suspect := choose_suspect(log):       # `suspects`
            log += judgments of its own runs        # `confirmation`

The loop names no check and no kind of workload. It knows them only through `BaseCheck` and `Workload`.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final, assert_never

from raftchaos.common.errors import FaultRefused, UsageError
from raftchaos.scan.checks.framework.check import BaseCheck
from raftchaos.scan.engine.agenda import Agenda, ReplayAgenda
from raftchaos.scan.engine.confirmation import Confirmation
from raftchaos.scan.engine.context import ScanContext
from raftchaos.scan.engine.findings import findings_of
from raftchaos.scan.engine.progress import TrialProgress
from raftchaos.scan.engine.screening import Screening
from raftchaos.scan.engine.suspects import (
    PossibleCause,
    Suspect,
    UnconfirmedWeaknesses,
    UnexplainedSuspicion,
    choose_suspect,
)
from raftchaos.scan.engine.trial_log import Confirmed, FollowUpEntry, NeedsOwnRun, RanAlone, TrialLog, conclude
from raftchaos.scan.model.cases import AnyHistory, AnyTrial, Exemption, Gap, RequestDropped, ScanStopped
from raftchaos.scan.procedures import events
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import Finding
from raftchaos.scan.results.sites import SiteKind
from raftchaos.scan.workloads.base import Workload

logger = logging.getLogger(__name__)

_FINAL_BUDGET_SHARE: Final = 0.2
"""The last part of the budget, in which no confirmation is postponed, so that the time limit loses no finding."""
SPARE_TIME_MARGIN: Final = 2.0
"""The multiple of their expected time that a postponed trial and a later workload must have left.

A pass needs no postponed trial, so none may cost the scan its orderly end.
"""
_MAX_BATCHES_PER_SUSPECT: Final = 5
"""The number of batches that are tried in order to run one suspect, before it is left to the normal schedule.

One may not suffice, because a batch may run only a prerequisite, or end at its health check.
"""


class TrialLoop:
    """Runs the trials that checks plan for one workload. It is also that workload's `BatchListener`.

    Args:
        checks: Checks of the kind that the workload takes.
        replay: The only trial to run. Its check must be among `checks`.
    """

    def __init__(
        self,
        workload: Workload[Any, Any, Any],
        checks: Sequence[BaseCheck],
        replay: Replay | None,
        context: ScanContext,
    ) -> None:
        self.workload = workload
        self._context = context
        self.log = TrialLog()
        planner = workload.planner
        if replay is None:
            self.agenda = Agenda(planner, checks, context.errors)
        else:
            self.agenda = ReplayAgenda(planner, checks, context.errors, replay, self.log)
        self.screening = Screening(
            workload, self.agenda, self.log, context.errors, context.acceptance, context.on_history, self._note_finding
        )
        self.progress = TrialProgress(planner, self.agenda, self._is_left_out, context.on_event)
        self._confirmation = Confirmation(workload, self.screening, self.log, context.errors, self._note_repetition)
        self._is_first_round = True
        self._has_resumed_postponed = False
        self._first_round_histories: list[AnyHistory] = []
        self._postpones_minor_weaknesses = False
        self._batch: Sequence[AnyTrial] = ()
        self._follow_up_count_before_batch = 0
        workload.listener = self

    # ---- The rounds

    async def run(self) -> None:
        """Run all trials. Raises `ScanStopped` with the reason if that is impossible."""
        await self._go_wide()
        await self._go_deep()

    async def _go_wide(self) -> None:
        """Learn one flow after the other, and give each its first round."""
        known_requests: set[str] = set()
        early_trials: list[AnyTrial] = []
        while await self._learn():
            requests = {site.request for site in self.workload.planner.sites()}
            if requests - known_requests:
                early_trials = [history.trial for history in self._first_round_histories]
            known_requests = requests
            await self._run_first_round()
        self._is_first_round = False
        while self._first_round_histories:  # A flow that was learned later may show what their writes mean.
            self.screening.look_for_problems(self._first_round_histories.pop())
        await self._examine_suspects()
        # The early trials run again: they may break something that only a later flow needs, and the restart before that
        # flow has hidden the damage.
        self.agenda.allow_again(trial for trial in early_trials if not self.log.has_any_weakness(trial))

    async def _go_deep(self) -> None:
        """Run whatever the checks plan, until they plan nothing more and the target is healthy."""
        while True:
            await self.agenda.plan()
            if self.agenda.pending:
                await self._run_pending_trials()
                continue
            if self.agenda.is_decided():
                return
            if self.agenda.postponed and not self._has_resumed_postponed:
                self._has_resumed_postponed = True
                self.workload.planner.has_spare_time = True
                self.agenda.resume_postponed()
                continue
            await self.workload.check_health(is_final=True)
            if not await self._examine_suspects():
                return

    async def _run_first_round(self) -> None:
        """Run the most promising trials of what has just been learned. Minor weaknesses are confirmed after them."""
        self._postpones_minor_weaknesses = True
        while await self.agenda.plan_first_round():
            await self._run_pending_trials()
        self._postpones_minor_weaknesses = False
        await self._examine_suspects()

    async def _learn(self) -> bool:
        started_at = now()
        # Discard the output since the last trial, which counts neither as that trial's nor as normal output.
        self._context.collector.note_output(())
        has_learned = await self.workload.learn()
        self._context.collector.note_normal_output()
        self._context.learning_seconds += now() - started_at
        return has_learned

    async def _run_pending_trials(self) -> None:
        """Run batches until no trial is pending, or until their results may call for further trials."""
        planner = self.workload.planner
        previous_kind = None
        while self.agenda.pending:
            await asyncio.sleep(0)  # Thousands of trials in a row may need no run, and the lease must still be renewed.
            batch = planner.next_batch(self.agenda.pending)
            kind = min((planner.traits_of(trial).site_kind for trial in batch), key=list(SiteKind).index)
            if previous_kind in (SiteKind.DEPENDENCY, SiteKind.PAIR) and kind is not previous_kind:
                return
            previous_kind = kind
            planner.has_spare_time = planner.has_spare_time and self._can_spare_time_for(batch)
            if self._must_leave_remaining_time(batch):
                await self.workload.check_health(is_final=True)
                await self._examine_suspects()
                raise ScanStopped(Gap.OUT_OF_TIME)
            await self._run_batch(batch)
            await self._examine_suspects()

    def _can_spare_time_for(self, batch: Sequence[AnyTrial]) -> bool:
        context = self._context
        reserved_seconds = max(context.reserved_seconds(), SPARE_TIME_MARGIN * context.later_seconds())
        return context.remaining_seconds > reserved_seconds + SPARE_TIME_MARGIN * self.progress.seconds_for(batch)

    def _must_leave_remaining_time(self, batch: Sequence[AnyTrial]) -> bool:
        """Return whether only calls are left, and a later workload needs the time. A pass needs only some of them."""
        if self._is_first_round or self._context.remaining_seconds >= self._context.reserved_seconds():
            return False
        if self._has_resumed_postponed and all(self._reason_to_skip(trial) is not None for trial in batch):
            return False
        trials = (*batch, *self.agenda.pending.values())
        return all(self.workload.planner.traits_of(trial).site_kind is SiteKind.CALL for trial in trials)

    # ---- Screening

    async def _run_batch(self, batch: Sequence[AnyTrial], suspect: PossibleCause | None = None) -> None:
        self._batch = batch
        self.progress.begin_batch()
        self._follow_up_count_before_batch = len(self.log.follow_up_entries)
        async with self._skipping_refused_faults():
            if any(map(self.needs_run, batch)):
                with contextlib.suppress(RequestDropped):  # The trials stay pending, and `needs_run` sorts them out.
                    await self.workload.run(batch, is_suspect=suspect is not None)
        self.screening.end_batch()
        await self.workload.check_health(None if suspect is None else suspect.malfunction)
        self.progress.end_batch()

    @contextlib.asynccontextmanager
    async def _skipping_refused_faults(self) -> AsyncIterator[None]:
        """Leave out a trial whose faults the proxies cannot inject. Among several, it is found by separating them."""
        self.progress.running = ()
        try:
            yield
        except (UsageError, FaultRefused) as error:
            await self.workload.tracer.revert_all()
            trials = self.progress.running or self._batch
            if len(trials) > 1:
                self.agenda.separate(trials)
                return
            for trial in trials:
                logger.warning("The trial %s was skipped: %s", trial.name, error.message)
                self.screening.skip(trial, Gap.FAULT_REFUSED)

    async def report(self, event: events.BatchEvent) -> None:
        """Take note of what has happened in the workload."""
        if isinstance(event, events.Ran | events.Discarded | events.NoticedLater):
            await self.workload.tracer.verify()
        match event:
            case events.Started(trials):
                self._context.collector.note_output(())
                self.progress.note_start(trials, self._context.remaining_seconds, is_first_round=self._is_first_round)
            case events.Ran():
                self._note_run(event)
            case events.Discarded(history):
                self._context.on_history(history, Occasion.PRELIMINARY)
                self.screening.look_for_problems(history)
            case events.Recovered(trials):
                for trial in trials:
                    self.screening.note_recovery(trial)
            case events.NoticedLater():
                self.screening.note_later_facts(event)
            case events.Malfunction():
                self.screening.note_malfunction(event)
            case events.Interfered(trials):
                self.agenda.separate(trials)
            case events.FollowUp(trial, source):
                self.log.append(NeedsOwnRun(trial, is_minor=self.log.has_any_weakness(source)))
            case _:
                assert_never(event)

    def _note_run(self, run: events.Ran) -> None:
        trial = run.history.trial
        if not run.is_reused:
            is_only_trial = len(self.progress.running) == 1
            self._context.collector.note_output([trial] if is_only_trial else ())
        self.progress.note_run(trial, is_reused=run.is_reused)
        self.screening.note_run(run)
        if self._is_first_round:
            self._first_round_histories.append(run.history)

    def needs_run(self, trial: AnyTrial) -> bool:
        """Return whether a trial is still pending. One that is not worth its time is finished here."""
        if trial.key in self.agenda.pending and (reason := self._reason_to_skip(trial)) is not None:
            self.screening.skip(trial, reason)
        return trial.key in self.agenda.pending

    def _is_left_out(self, trial: AnyTrial) -> bool:
        """Return whether a trial would be skipped however much time the scan had."""
        return self._reason_to_skip(trial) not in (None, Gap.POSTPONED)

    def _reason_to_skip(self, trial: AnyTrial) -> Exemption | None:
        planners = self.agenda.planners_of(trial)
        have_findings = bool(planners) and all(self.log.has_finding(name, trial.site) for name in planners)
        return self.workload.planner.reason_to_skip(trial, has_similar_finding=have_findings)

    def should_end_batch(self) -> bool:
        """Return whether a suspect is waiting, or the remaining time is needed elsewhere."""
        has_new_entries = len(self.log.follow_up_entries) > self._follow_up_count_before_batch
        return (has_new_entries and self._next_suspect() is not None) or self._must_leave_remaining_time(self._batch)

    # ---- Confirming

    def open_entries(self) -> list[FollowUpEntry]:
        """Return the log's follow-up entries, without the malfunctions whose cause no further run can show."""
        return [
            entry
            for entry in self.log.follow_up_entries
            if not (isinstance(entry, events.Malfunction) and self.workload.has_dropped(entry.subject))
        ]

    def _next_suspect(self) -> Suspect | None:
        is_time_short = self._context.remaining_seconds < _FINAL_BUDGET_SHARE * self._context.budget_seconds
        includes_minor = not self._postpones_minor_weaknesses or is_time_short or self.workload.has_verification
        return choose_suspect(self.open_entries(), includes_minor=includes_minor)

    async def _examine_suspects(self) -> bool:
        """Give each suspect its runs, and announce the new findings. Return whether there was any suspect."""
        has_examined = False
        await self._show_new_findings()
        while (suspect := self._next_suspect()) is not None:
            has_examined = True
            await self._examine(suspect)
            await self._show_new_findings()
        self.agenda.finish_needless_trials()
        return has_examined

    async def _examine(self, suspect: Suspect) -> None:
        match suspect:
            case UnconfirmedWeaknesses(occurrences):
                self._batch = [occurrences[0].trial]
                async with self._skipping_refused_faults():
                    await self._confirmation.confirm(occurrences)
                if not self.agenda.is_decided():
                    await self.workload.check_health()
            case UnexplainedSuspicion(entry):
                await self._confirmation.explain(entry)
            case PossibleCause(trial, malfunction):
                self.agenda.reopen(trial)
                for _ in range(_MAX_BATCHES_PER_SUSPECT):
                    if trial.key in self.agenda.pending:
                        await self._run_batch([trial], suspect)
                self.log.append(RanAlone(trial, None if malfunction is None else malfunction.subject))
            case _:
                assert_never(suspect)

    def _note_repetition(self, history: AnyHistory) -> None:
        self._context.collector.note_output([history.trial])
        self._context.on_history(history, Occasion.REPRODUCTION)

    # ---- Findings

    def findings(self) -> tuple[Finding, ...]:
        """Return the findings so far, with their details."""
        dependencies = self.workload.evidence.dependencies()
        return findings_of(conclude(self.log), dependencies, self._context.errors, self._context.collector.details())

    def _note_finding(self, entry: Confirmed, history: AnyHistory) -> None:
        self._context.collector.note_finding(entry.fingerprint, history, entry.weakness, self.workload.evidence)
        self._context.announcer.unannounced[entry.fingerprint] = None

    async def _show_new_findings(self) -> None:
        """Announce findings with the source locations that are cheap. The others wait until all cases are decided."""
        context = self._context
        if not context.announcer.unannounced:
            return
        for fingerprint in list(context.announcer.unannounced):
            if context.collector.can_locate_between_trials(fingerprint):
                await context.collector.locate([fingerprint])
                await self.workload.tracer.revert_all()
        context.announcer.announce(self.findings())
