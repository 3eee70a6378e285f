"""Screening: every check judges every run, and the judgments go into the log. Nothing is run here."""

from collections import Counter
from collections.abc import Callable
from typing import Any

from raftchaos.scan.checks.framework.check import BaseCheck, CheckErrors, Judgment, Weakness
from raftchaos.scan.engine.agenda import Agenda
from raftchaos.scan.engine.suspects import possible_causes
from raftchaos.scan.engine.trial_log import (
    Cleared,
    Confirmed,
    Judged,
    NeedsOwnRun,
    Refutation,
    Seen,
    Suspected,
    TrialLog,
    fingerprint,
    is_suspicion,
)
from raftchaos.scan.model.accepted_entries import Acceptance, is_accepted_for
from raftchaos.scan.model.cases import AnyHistory, AnyTrial, Exemption, Gap, NotTested
from raftchaos.scan.procedures.events import Malfunction, NoticedLater, Ran
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.workloads.base import Workload


class Screening:
    """Turns what a workload reports into entries of the log.

    Args:
        on_history: Receives each history before it is judged, in order to record it.
        on_finding: Receives each confirmed weakness that its finding is to show from now on, and its history.
    """

    def __init__(
        self,
        workload: Workload[Any, Any, Any],
        agenda: Agenda,
        log: TrialLog,
        errors: CheckErrors,
        acceptance: Acceptance,
        on_history: Callable[[AnyHistory, Occasion], None],
        on_finding: Callable[[Confirmed, AnyHistory], None],
    ) -> None:
        self._workload = workload
        self._agenda = agenda
        self._log = log
        self._errors = errors
        self._acceptance = acceptance
        self._on_history = on_history
        self._on_finding = on_finding
        self.attempts: Counter[bytes] = Counter()
        """How often each trial has run, without its controls and its repetitions."""
        self.dependencies_with_faults: set[str] = set()
        self._passes_before_recovery: dict[bytes, list[Judged]] = {}
        """The passes of the recovery checks, by trial key. Each is logged once the trial's request has worked again."""

    # ---- Events

    def note_run(self, run: Ran) -> None:
        """Let the checks judge a history. Its trial stays pending if another attempt may decide it."""
        history = run.history
        trial = history.trial
        checks = self._agenda.judges_of(trial)
        is_pending = trial.key in self._agenda.pending
        # A trial that is not pending has run as the prerequisite of another. If it is planned later, it is decided.
        self._on_history(history, Occasion.TRIAL if is_pending else Occasion.PRELIMINARY)
        if not (checks or is_pending):
            return
        if not run.is_reused:
            self.attempts[trial.key] += 1
        if history.took_effect:
            self.dependencies_with_faults.add(trial.site.dependency)
        self._passes_before_recovery.pop(trial.key, None)
        may_run_again = not history.took_effect
        has_damaged_data = False
        for check in checks:
            judgment = self.judge(check, history) if history.took_effect or check.judges_recovery else None
            if run.awaits_recovery and check.judges_recovery and judgment is None and history.gap is None:
                self._passes_before_recovery.setdefault(trial.key, []).append(Judged(check, trial))
            else:
                self.record(check, history, judgment)
            may_run_again |= isinstance(judgment, NotTested) and judgment.may_be_chance
            has_damaged_data |= isinstance(judgment, Weakness) and not check.needs_reproduction
        has_attempts_left = self.attempts[trial.key] < self._workload.planner.traits_of(trial).max_attempts
        if run.is_reused or has_damaged_data or not (may_run_again and has_attempts_left):
            self._agenda.finish(trial)

    def note_recovery(self, trial: AnyTrial) -> None:
        """Let the checks of the recovery pass a trial whose request has worked again."""
        for entry in self._passes_before_recovery.pop(trial.key, ()):
            self._log.append(entry)

    def note_malfunction(self, malfunction: Malfunction) -> None:
        """Log a malfunction. No trial that may have caused it counts as recovered before it has run alone."""
        self._log.append(malfunction)
        for trial in possible_causes(malfunction):
            if self._passes_before_recovery.pop(trial.key, None):
                self._log.append(NeedsOwnRun(trial))

    def end_batch(self) -> None:
        """Log which trials of a batch must run alone, because their request was not seen to work after them."""
        for entries in self._passes_before_recovery.values():
            self._log.append(NeedsOwnRun(entries[0].trial))
        self._passes_before_recovery.clear()

    def note_later_facts(self, event: NoticedLater) -> None:
        """Let the checks of the recovery judge what has come to light after a trial."""
        history = event.history
        trial = history.trial
        self._on_history(history, Occasion.NOTICED_LATER)
        for check in self._agenda.judges_of(trial):
            if not check.judges_recovery or check.judges_verification:
                continue
            judgment = self.judge(check, history)
            if check.judges_latest_counts:
                self._clear_delayed_work(check, trial, judgment)
            if isinstance(judgment, Weakness) and not event.can_be_repeated:
                self.confirm(check, history, judgment)
            elif judgment is not None or check.judges_latest_counts:
                self.record(check, history, judgment, is_noticed_later=True)

    def _clear_delayed_work(self, check: BaseCheck, trial: AnyTrial, judgment: Judgment) -> None:
        """Clear the findings of a trial that a later count of the same work no longer shows."""
        remaining = fingerprint(check, trial, judgment) if isinstance(judgment, Weakness) else None
        for name in self._log.confirmed_in(check, trial) - {remaining}:
            self._log.append(Cleared(check, trial, name, Refutation.DELAY))

    def look_for_problems(self, history: AnyHistory) -> None:
        """Log the new weaknesses and the suspicions in a run that decides no trial, such as a repetition."""
        if not history.took_effect:
            return
        trial = history.trial
        for check in self._agenda.judges_of(trial):
            judgment = self.judge(check, history)
            if isinstance(judgment, NotTested) and is_suspicion(judgment):
                if not self._log.has_suspected(trial, judgment):
                    self._log.append(Suspected(check, trial, judgment))
            elif isinstance(judgment, Weakness):
                occurrence = Seen(check, trial, judgment, history)
                if not (self._log.is_known(occurrence) or self._log.has_seen(occurrence)):
                    self.record(check, history, judgment)

    def skip(self, trial: AnyTrial, reason: Exemption) -> None:
        """Finish a trial without running it."""
        for check in self._agenda.judges_of(trial):
            self._log.append(Judged(check, trial, reason))
        self._agenda.finish(trial)
        if reason is Gap.POSTPONED:
            self._agenda.postponed[trial.key] = trial

    # ---- Single judgments

    def judge(self, check: BaseCheck, history: AnyHistory) -> Judgment:
        """Return a check's judgment of a history, without logging it."""
        return self._errors.call(check, lambda: self._workload.judge(check, history), Gap.CHECK_FAILED)

    def record(
        self, check: BaseCheck, history: AnyHistory, judgment: Judgment, *, is_noticed_later: bool = False
    ) -> None:
        """Log a judgment. A weakness is a finding at once only if it is known, or needs no reproduction."""
        trial = history.trial
        if isinstance(judgment, Weakness):
            occurrence = Seen(check, trial, judgment, history, is_noticed_later)
            if check.needs_reproduction and not self._log.is_known(occurrence):
                self._log.append(occurrence)
            else:
                self.confirm(check, history, judgment)
            return
        if isinstance(judgment, NotTested) and is_suspicion(judgment):
            self._log.append(Suspected(check, trial, judgment, history if judgment.has_control else None))
        self._log.append(Judged(check, trial, judgment or history.gap))

    def confirm(self, check: BaseCheck, history: AnyHistory, weakness: Weakness) -> None:
        """Log a weakness as a finding."""
        trial = history.trial
        name = fingerprint(check, trial, weakness)
        entry = Confirmed(
            check,
            trial,
            weakness,
            explains_damage=check.judges_recovery and history.has_damage,
            scope=self._acceptance.scope_of(name, trial.site.request),
            is_accepted=is_accepted_for(name, trial.site.request, self._acceptance.entries),
        )
        is_new = self._log.takes_precedence(entry)
        self._log.append(entry)
        self._workload.note_finding(check, history, entry.scope)
        if is_new:
            self._on_finding(entry, history)
