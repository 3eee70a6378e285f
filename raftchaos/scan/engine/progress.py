"""Tells the user what the loop does: which trial runs, how much time is still needed, and each new finding."""

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from raftchaos.scan.engine.agenda import Agenda
from raftchaos.scan.model.cases import AnyTrial
from raftchaos.scan.planning.pace import Pace
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.results.progress import FindingConfirmed, ScanEvent, TrialStarted
from raftchaos.scan.results.scan_result import Finding
from raftchaos.scan.workloads.base import Planner

_ESTIMATE_INTERVAL_SECONDS: Final = 5.0
"""An estimate of the remaining time is reused for this long, because it goes through all pending trials."""


class TrialProgress:
    """Measures the pace of a workload's trials, and reports the start of each.

    Args:
        is_skipped: Returns whether a trial would be left out by now.
    """

    def __init__(
        self,
        planner: Planner[Any, Any],
        agenda: Agenda,
        is_skipped: Callable[[AnyTrial], bool],
        on_event: Callable[[ScanEvent], None],
    ) -> None:
        self._planner = planner
        self._agenda = agenda
        self._on_event = on_event
        self._pace = Pace[AnyTrial](lambda trial: planner.traits_of(trial).cost, is_skipped)
        self._needed_seconds = 0.0
        self._estimated_at = -math.inf
        self.running: Sequence[AnyTrial] = ()
        """The trials that have started last."""
        self._counted_until = now()
        self._unsettled: tuple[Sequence[AnyTrial], float] | None = None
        """The trials that have ended last, and their time so far. The health check after a batch adds to it."""

    def begin_batch(self) -> None:
        """Start the clock, so that the confirmations between two batches do not count as the time of any trial."""
        self._counted_until = now()

    def note_start(self, trials: Sequence[AnyTrial], available_seconds: float, *, is_first_round: bool) -> None:
        """Report that trials begin, or a run that they need first."""
        self.running = trials
        if not is_first_round and now() - self._estimated_at >= _ESTIMATE_INTERVAL_SECONDS:
            self._needed_seconds = self.missing_seconds()
            self._estimated_at = now()
        rounds = [self._planner.traits_of(trial).round_number for trial in trials]
        round_number = min(filter(None, rounds), default=None)
        event = TrialStarted(
            site=trials[0].site,
            checks=self._agenda.planners_of(trials[0]),
            round_number=1 if is_first_round else round_number,
            finished_trials=self._agenda.finished_count,
            planned_trials=self._agenda.planned_count,
            needed_seconds=None if is_first_round else self._needed_seconds,
            available_seconds=available_seconds,
        )
        self._on_event(event)

    def note_run(self, trial: AnyTrial, *, is_reused: bool) -> None:
        """Count the time since the previous run for the trials that are running, including that of their set-up."""
        if is_reused:
            self._pace.note([trial], 0.0)
        elif self.running and (self._unsettled is None or self._unsettled[0] is not self.running):
            self._settle(0.0)
            self._unsettled = (self.running, now() - self._counted_until)
            self._counted_until = now()

    def end_batch(self) -> None:
        """Count the rest of a batch, which is mainly its health check, for its last trials."""
        self._settle(now() - self._counted_until)

    def _settle(self, further_seconds: float) -> None:
        if self._unsettled is not None:
            trials, seconds = self._unsettled
            self._pace.note(trials, seconds + further_seconds)
            self._unsettled = None

    def missing_seconds(self) -> float:
        """Return the time that the pending and the postponed trials are expected to take."""
        return self.seconds_for((self._agenda.pending | self._agenda.postponed).values())

    def seconds_for(self, trials: Iterable[AnyTrial]) -> float:
        """Return the time that some trials are expected to take."""
        return self._pace.seconds_for(trials)


class FindingAnnouncer:
    """Reports each cause once, and again under the same number if it turns out worse."""

    def __init__(self, on_event: Callable[[ScanEvent], None]) -> None:
        self._on_event = on_event
        self.unannounced: dict[str, None] = {}
        """The fingerprints of the weaknesses that have been confirmed since the last announcement, in order."""
        self._latest: dict[int, Finding] = {}
        """The finding that was last announced under each number."""

    @property
    def announced(self) -> tuple[str, ...]:
        """The fingerprints of the findings so far. The position of each gives its number."""
        return tuple(finding.fingerprint for finding in self._latest.values())

    def announce(self, findings: Iterable[Finding]) -> None:
        """Report those of the present findings that have changed."""
        for finding in findings:
            number = self._number_of(finding)
            latest = self._latest.get(number)
            # A symptom is not among the findings, but may make its cause more severe.
            has_changed = latest is None or latest.severity is not finding.severity
            if has_changed or finding.fingerprint in self.unannounced or finding.fingerprint not in self.announced:
                self._latest[number] = finding
                self._on_event(FindingConfirmed(finding, number))
        self.unannounced.clear()

    def _number_of(self, finding: Finding) -> int:
        """Return the number that a finding has, or else that of the first one which it includes, or else a new one."""
        numbers = {latest.fingerprint: number for number, latest in self._latest.items()}
        if finding.fingerprint in numbers:
            return numbers[finding.fingerprint]
        included = [numbers[variant.fingerprint] for variant in finding.joined if variant.fingerprint in numbers]
        return min(included, default=len(numbers) + 1)
