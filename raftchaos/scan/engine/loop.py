"""The main loop of every scan: learn, plan, run, judge, confirm, conclude.

The engine names no check and no kind of workload. It knows them only through `BaseCheck` and `Workload`. It appends
every judgment to the log of trials, and derives its result from that log at the end.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import logging
import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Coroutine, Iterable, Sequence
from enum import Enum, auto
from typing import Any, Final

from raftchaos.common.errors import FaultRefused, ScanEnded, UsageError
from raftchaos.experiments.results.scan_report import CaseStatus, Severity
from raftchaos.scan.checks.framework.check import BaseCheck, CheckErrors, Judgment, Weakness
from raftchaos.scan.engine.agenda import Agenda, ReplayAgenda
from raftchaos.scan.engine.coverage import Coverage
from raftchaos.scan.engine.finding_details import DetailCollector
from raftchaos.scan.engine.findings import findings_of, suspicions_of
from raftchaos.scan.engine.trial_log import (
    Cleared,
    Confirmed,
    Judged,
    Refutation,
    Reopened,
    Seen,
    Suspected,
    TrialLog,
    conclude,
    fingerprint,
    is_suspicion,
)
from raftchaos.scan.model.cases import AnyTrial, Case, Exemption, Gap, GapKind, NotTested, ScanStopped
from raftchaos.scan.model.trials import Phase
from raftchaos.scan.planning.pace import Pace
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.progress import FindingConfirmed, ScanEvent, TrialStarted
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.same_cause import with_joined_fingerprints
from raftchaos.scan.results.scan_result import Finding, ScanResult, main_ending
from raftchaos.scan.workloads.base import AnyHistory, Workload

log = logging.getLogger(__name__)

_QUICK_TRIAL_SECONDS: Final = 0.5
"""A reproduction that takes less than this is made twice, which rules out most coincidences at little cost."""
_MAX_FAILED_REPRODUCTIONS: Final = 2
"""How often a weakness that does not reproduce is tried in one kind of trial of a request, before it is given up."""
_REPLAY_REPRODUCTIONS: Final = 6
_REPLAY_REPRODUCTION_SECONDS: Final = 20.0
"""A scan has many trials in which to confirm a weakness. A replay has one, so it tries again within these limits."""
_FINAL_BUDGET_SHARE: Final = 0.2
"""The last part of the budget, in which no confirmation is postponed, so that the time limit loses no finding."""
_ESTIMATE_INTERVAL_SECONDS: Final = 2.0
"""An estimate of the remaining time is reused for this long, because it goes through all pending trials."""
_LOCATING_SECONDS: Final = 30.0
"""The time for all source locations, in addition to the budget. Each takes about half a second."""


class _Reproduction(Enum):
    """The result of an attempt to reproduce a weakness."""

    CONFIRMED = auto()
    DELAYED = auto()
    """The service has done what was missing, because it had more time."""
    FAILED = auto()
    """The control failed, the faults did not take effect, or the check saw no weakness or another one."""


class Engine:
    """Runs the trials that checks plan for a workload.

    Args:
        checks: Checks of the kind that the workload takes.
        budget_seconds: The time after which the remaining cases are not tested.
        on_event: Receives the progress.
        replay: The only trial to run. Its check must be among `checks`.
        collector: Gathers the logs and the source locations of findings.
        on_history: Receives each history before it is judged, in order to record it.
        announced: The `announced` of an earlier engine of the same scan, whose numbers this one continues.
    """

    def __init__(
        self,
        workload: Workload[Any, Any, Any],
        checks: Sequence[BaseCheck],
        budget_seconds: float,
        on_event: Callable[[ScanEvent], None] = lambda event: None,
        replay: Replay | None = None,
        collector: DetailCollector | None = None,
        on_history: Callable[[AnyHistory, Occasion], None] = lambda history, occasion: None,
        announced: Sequence[str] = (),
    ) -> None:
        self._collector = collector or DetailCollector(workload)
        self._workload = workload
        self._aftermath_checks = {
            check.name: check
            for check in checks
            if check.judges_aftermath and (replay is None or replay.check == check.name)
        }
        self.remaining_seconds = budget_seconds
        """The part of the budget that the trials have not used, once `run` has ended."""
        self._on_event = on_event
        self._on_history = on_history
        self._log = TrialLog()
        self._errors = CheckErrors()
        if replay is None:
            self._agenda = Agenda(workload, checks, self._errors)
        else:
            self._agenda = ReplayAgenda(workload, checks, self._errors, replay, self._log)
        self._unjudged: deque[AnyHistory] = deque()
        """The histories that some check has yet to judge. The end of the scan must not lose what they show."""
        self._reproductions: deque[AnyHistory] = deque()
        """The same for the repetitions of trials."""
        self._suspected: set[tuple[str, str]] = set()
        """The suspicious reasons that a run without faults has not explained, each with its request."""
        self._max_reproductions = 1 if replay is None else _REPLAY_REPRODUCTIONS
        self._cancelled = asyncio.Event()
        self._attempts: Counter[bytes] = Counter()
        self._pace = Pace(workload.cost_of, lambda trial: self._reason_to_skip(trial) is not None)
        self._needed_seconds = 0.0
        self._estimated_at = -math.inf
        self._trials_by_phase: defaultdict[Phase | None, set[bytes]] = defaultdict(set)
        self._deadline = math.inf
        self._unfinished_phase: Phase | None = None
        """The phase of the latest trial, if its trials may call for further ones that no plan has asked for yet."""
        self._is_verified = workload.has_verification and any(check.judges_verification for check in checks)
        self._disturbed_dependencies: set[str] = set()
        self._failed_reproductions: Counter[tuple[str, str, object]] = Counter()
        self._repetitions: dict[float, list[tuple[AnyHistory, float]]] = {}
        """For the history that is being judged, the repetitions after a good control, by the grace that they had.

        Each comes with its duration in seconds. All checks that see a weakness in that history share them.
        """
        self._postponed: dict[tuple[str, bytes], tuple[BaseCheck, AnyHistory, Weakness]] = {}
        """The weaknesses of low severity that wait for the end of the first phase, by their checks and trials."""
        self._final_seconds = math.inf if replay or workload.has_verification else _FINAL_BUDGET_SHARE * budget_seconds
        self._unannounced: dict[str, AnyTrial] = {}
        """The trial of each finding that has no event yet, by its fingerprint."""
        self._announced: dict[str, Severity | None] = dict.fromkeys(announced)
        """The severity with which each finding was last announced. The position of its fingerprint gives its number."""

    def cancel(self) -> None:
        """Make `run` stop, and return what it has found so far."""
        self._cancelled.set()

    async def run(self, reserve: Callable[[float], float] = lambda _: 0.0) -> ScanResult:
        """Scan, revert all faults, and return the result. It is partial after a cancellation, a halt or a timeout.

        Args:
            reserve: Returns the seconds that the last phase must leave to another engine, given those of learning.
        """
        started_at = now()
        self._deadline = started_at + self.remaining_seconds
        stopped_by = await self._run_within(self.remaining_seconds, self._scan(reserve))
        try:
            await self._workload.tracer.verify()
            self._judge_last_revisions()
        except ScanStopped as stop:
            stopped_by = stop.reason
        for history in (*self._unjudged, *self._reproductions):
            self._screen(history)
        self._screen_preliminary_histories()
        self._announce_findings()
        self._withdraw_recoveries([*self._workload.take_suspects(), *self._workload.unverified_trials()])
        if stopped_by is not None:  # The trials that would have followed must count as not tested.
            await self._agenda.plan()
        conclusions = conclude(self._log)
        unfinished = stopped_by or Gap.CANCELLED
        coverage = Coverage(self._agenda.plans, conclusions, unfinished)
        cases = coverage.cases()
        sites = coverage.sites(self._workload, is_verified=self._is_verified)
        dependencies = self._workload.dependencies()
        findings = self._findings()
        suspicions = suspicions_of(conclusions, dependencies, self._errors, unfinished)
        missing_seconds = self._pace.seconds_for(self._agenda.pending.values())
        if self._errors.failed_checks:
            stopped_by = main_ending(stopped_by, Gap.CHECK_FAILED)
        is_explained = any(case.fingerprints for case in cases if case.check in self._aftermath_checks)
        if self._aftermath_checks and self._workload.has_seen_damage() and not is_explained:
            stopped_by = main_ending(stopped_by, Gap.UNEXPLAINED_DAMAGE)
        self.remaining_seconds = max(0.0, self._deadline - now())
        if findings and stopped_by not in (Gap.CANCELLED, Gap.SIDECAR_FAILED):
            await self._run_within(_LOCATING_SECONDS, self._locate([each.fingerprint for each in findings]))
        result = ScanResult(
            dependencies=dependencies,
            findings=findings_of(conclusions, dependencies, self._errors, self._collector.details()),
            announced=tuple(self._announced),
            cases=with_joined_fingerprints(cases, findings),
            suspicions=suspicions,
            sites=sites,
            decided_trials=coverage.decided_trials(),
            disturbed_dependencies=tuple(sorted(self._disturbed_dependencies)),
            undisturbed_dependencies=tuple(sorted(_dependencies_in_use(cases) - self._disturbed_dependencies)),
            trials=len(self._attempts),
            duration_seconds=now() - started_at,
            missing_seconds=missing_seconds,
            stopped_by=stopped_by,
        )
        return self._workload.complete(self._agenda.complete(result))

    async def _run_within(self, seconds: float, work: Coroutine[None, None, Gap | None]) -> Gap | None:
        scanning = asyncio.create_task(work)
        cancellation = asyncio.create_task(self._cancelled.wait())
        try:
            await asyncio.wait([scanning, cancellation], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        finally:
            scanning.cancel()
            cancellation.cancel()
            await asyncio.wait([scanning, cancellation])
            with contextlib.suppress(ScanEnded):  # The peer has reverted the faults in that case.
                await self._workload.tracer.revert_all()
        if not scanning.cancelled():
            return scanning.result()
        return Gap.CANCELLED if self._cancelled.is_set() else Gap.OUT_OF_TIME

    async def _scan(self, reserve: Callable[[float], float]) -> Gap | None:
        """Run all trials, and return None, or the reason why that is impossible."""
        try:
            started_at = now()
            await self._workload.learn()
            reserved_seconds = reserve(now() - started_at)
            self._collector.note_normal_output()
            while batch := await self._next_batch():
                if batch := [trial for trial in batch if self._needs_run(trial)]:
                    is_late = self._deadline - now() < reserved_seconds
                    if is_late and self._phases_of(self._agenda.pending.values()) == {Phase.CALLS}:
                        await self._judge_late_damage(())
                        return Gap.OUT_OF_TIME
                    await self._run_batch(batch)
                    await self._show_new_findings()
        except ScanStopped as stop:
            return stop.reason
        except ScanEnded:
            return Gap.CANCELLED
        return None

    # ---- Showing findings

    def _findings(self) -> tuple[Finding, ...]:
        return findings_of(conclude(self._log), self._workload.dependencies(), self._errors, self._collector.details())

    async def _show_new_findings(self) -> None:
        """Announce findings with the source locations that are cheap. The others wait until all cases are decided."""
        for key, trial in list(self._unannounced.items()):
            if not (self._collector.can_locate and self._workload.can_locate_between_trials(trial)):
                continue
            await self._judge_late_damage([trial])  # Locating would repair such damage without blaming a trial.
            if self._workload.can_locate_between_trials(trial):
                await self._locate([key])
                await self._workload.tracer.revert_all()
        self._announce_findings()

    def _announce_findings(self) -> None:
        if not self._unannounced:
            return
        for finding in self._findings():
            key = finding.fingerprint
            # A symptom is not among the findings, but may make its cause more severe.
            if key in self._unannounced or self._announced.get(key) is not finding.severity:
                self._announced[key] = finding.severity
                self._on_event(FindingConfirmed(finding, number=list(self._announced).index(key) + 1))
        self._unannounced.clear()

    async def _locate(self, fingerprints: Sequence[str]) -> None:
        try:
            await self._collector.locate(fingerprints)
        except Exception as error:  # noqa: BLE001 - No failure here is worth the loss of the findings.
            log.warning("Some findings have no source location: %r", error)

    # ---- Running

    async def _next_batch(self) -> Sequence[AnyTrial]:
        await asyncio.sleep(0)  # Thousands of trials in a row may need no run, and the lease must still be renewed.
        self._reopen_suspects()
        if not self._agenda.pending or self._unfinished_phase not in (None, self._first_phase(self._upcoming())):
            self._unfinished_phase = None
            await self._agenda.plan()
        if self._postponed and not any(map(self._may_postpone_for, self._upcoming())):
            await self._confirm_postponed()
        if not self._agenda.pending and not self._agenda.is_decided():
            await self._judge_late_damage(())
            self._reopen_suspects()
        return self._upcoming()

    def _upcoming(self) -> Sequence[AnyTrial]:
        return self._workload.next_batch(self._agenda.pending) if self._agenda.pending else ()

    def _phases_of(self, trials: Iterable[AnyTrial]) -> set[Phase | None]:
        return set(map(self._workload.phase_of, trials))

    def _first_phase(self, trials: Iterable[AnyTrial]) -> Phase | None:
        return min(filter(None, self._phases_of(trials)), default=None)

    def _reopen_suspects(self) -> None:
        suspects = self._workload.take_suspects()
        self._withdraw_recoveries(suspects)
        for trial in suspects:
            self._agenda.reopen(trial)

    def _withdraw_recoveries(self, trials: Iterable[AnyTrial]) -> None:
        """Keep trials from counting as passed by the checks of the aftermath, until they have been judged again."""
        for trial, check in itertools.product(trials, self._aftermath_checks.values()):
            self._log.append(Reopened(check, trial))

    def _needs_run(self, trial: AnyTrial) -> bool:
        if self._conclude_if_known(trial):
            self._pace.note([trial], 0.0)
        elif (reason := self._reason_to_skip(trial)) is not None:
            self._skip(trial, reason)
        return trial.key in self._agenda.pending

    def _conclude_if_known(self, trial: AnyTrial) -> bool:
        """Judge a trial without running it, if its history is known and shows nothing new. Return whether it was."""
        history = self._workload.known_history(trial)
        if history is None:
            return False
        self._on_history(history, Occasion.TRIAL)
        judgments = [(check, self._judge(check, history)) for check in self._agenda.judges_of(trial)]
        weaknesses = [(check, judgment) for check, judgment in judgments if isinstance(judgment, Weakness)]
        if not all(self._log.is_known(Seen(check, trial, each)) for check, each in weaknesses):
            return False
        if any(is_suspicion(judgment) for _, judgment in judgments):  # It needs a control of its own.
            return False
        for check, judgment in judgments:
            self._record(check, history, judgment)
        self._agenda.finish(trial)
        return True

    def _reason_to_skip(self, trial: AnyTrial) -> Exemption | None:
        planners = self._agenda.planners_of(trial)
        have_findings = all(self._log.has_finding(check, trial.site.dependency) for check in planners)
        return self._workload.reason_to_skip(trial, has_similar_finding=bool(planners) and have_findings)

    def _skip(self, trial: AnyTrial, reason: Exemption) -> None:
        for check in self._agenda.judges_of(trial):
            self._log.append(Judged(check, trial, reason))
        self._agenda.finish(trial)

    def _report_progress(self, trial: AnyTrial) -> None:
        pending = self._agenda.pending
        for key in pending.keys() - set().union(*self._trials_by_phase.values()):
            self._trials_by_phase[self._workload.phase_of(pending[key])].add(key)
        if now() - self._estimated_at >= _ESTIMATE_INTERVAL_SECONDS:
            self._needed_seconds = self._pace.seconds_for(pending.values())
            self._estimated_at = now()
        phase = self._workload.phase_of(trial)
        event = TrialStarted(
            site=trial.site,
            checks=self._agenda.planners_of(trial),
            phase=phase,
            finished_trials=len(self._trials_by_phase[phase] - pending.keys()),
            planned_trials=len(self._trials_by_phase[phase]),
            needed_seconds=self._needed_seconds,
            available_seconds=self._deadline - now(),
        )
        self._on_event(event)

    async def _run_batch(self, batch: Sequence[AnyTrial]) -> None:
        started_at = now()
        await self._judge_late_damage(batch)
        self._report_progress(min(batch, key=lambda trial: self._workload.phase_of(trial) or 0))
        if (phase := self._first_phase(batch)) in (Phase.DEPENDENCIES, Phase.PAIRS):
            self._unfinished_phase = phase
        try:
            await self._workload.prepare_batch(batch)
            self._collector.note_output(())
            histories = await self._workload.run(batch)
            await self._workload.tracer.verify()
            self._unjudged.extend(histories)
            self._screen_preliminary_histories()
            self._pace.note(batch, now() - started_at)
            self._collector.note_output(batch)
            for history in histories:
                await self._conclude(history)
                self._unjudged.popleft()
        except (UsageError, FaultRefused) as error:
            await self._workload.tracer.revert_all()
            while self._unjudged:
                self._screen(self._unjudged.popleft())
            for trial in batch:
                if trial.key in self._agenda.pending:
                    log.warning("The trial %s was skipped: %s", trial.name, error.message)
                    self._skip(trial, Gap.FAULT_REFUSED)

    # ---- Judging

    async def _conclude(self, history: AnyHistory) -> None:
        """Let the checks judge a history. Its trial stays pending if it must run again."""
        self._on_history(history, Occasion.TRIAL)
        trial = history.trial
        self._attempts[trial.key] += 1
        if history.took_effect:
            self._disturbed_dependencies.add(trial.site.dependency)
        is_decided = history.took_effect
        has_only_evidence = False
        self._repetitions.clear()
        for check in self._agenda.judges_of(trial):
            judgment = self._judge(check, history) if history.took_effect or check.judges_aftermath else None
            self._postponed.pop((check.name, trial.key), None)
            may_wait = check.needs_reproduction and not check.judges_aftermath and self._may_postpone_for(trial)
            if may_wait and isinstance(judgment, Weakness) and judgment.severity is Severity.LOW:
                self._postponed[check.name, trial.key] = (check, history, judgment)
                self._log.append(Seen(check, trial, judgment))
            else:
                await self._examine(check, history, judgment)
            if isinstance(judgment, NotTested) and judgment.may_be_chance:
                is_decided = False
            if isinstance(judgment, Weakness) and not check.needs_reproduction:
                has_only_evidence = True  # Another attempt would run on the damaged data.
        if is_decided or has_only_evidence or self._attempts[trial.key] >= self._workload.attempts_allowed(trial):
            self._agenda.finish(trial)
        self._screen_repetitions()

    async def _judge_late_damage(self, upcoming: Sequence[AnyTrial]) -> None:
        await self._workload.look_for_late_damage(upcoming)
        await self._workload.tracer.verify()
        judgments = [(check, history, self._judge(check, history)) for check, history in self._revisions()]
        for check, history, judgment in judgments:  # The time may end during the first reproduction.
            self._revise(check, history, judgment)
        for check, history, judgment in judgments:
            if isinstance(judgment, Weakness) and check.needs_reproduction:
                self._repetitions.clear()
                self._record(check, history, await self._confirmed(check, history, judgment))
                self._screen_repetitions()

    def _judge_last_revisions(self) -> None:
        """Judge what can no longer be reproduced, such as the fault that has left the target down for good."""
        for check, history in self._revisions():
            judgment = self._judge(check, history)
            self._revise(check, history, judgment)
            if isinstance(judgment, Weakness) and check.needs_reproduction:
                self._record(check, history, judgment)

    def _revisions(self) -> list[tuple[BaseCheck, AnyHistory]]:
        histories = self._workload.take_revisions()
        for history in histories:
            self._on_history(history, Occasion.REVISION)
        return [
            (check, history)
            for history in histories
            for check in self._agenda.judges_of(history.trial)
            if check.judges_aftermath
        ]

    def _revise(self, check: BaseCheck, history: AnyHistory, judgment: Judgment) -> None:
        """Record the judgment of a history that later events have changed. A weakness still needs its reproduction."""
        trial = history.trial
        if check.judges_latest_counts:
            current = fingerprint(check, trial, judgment) if isinstance(judgment, Weakness) else None
            for name in self._log.confirmed_in(check, trial) - {current}:
                self._log.append(Cleared(check, trial, name, Refutation.DELAY))
        if isinstance(judgment, Weakness) and check.needs_reproduction:
            self._log.append(Seen(check, trial, judgment, is_noticed_later=True))
        elif judgment is not None or not check.needs_reproduction:
            self._record(check, history, judgment)

    def _judge(self, check: BaseCheck, history: AnyHistory) -> Judgment:
        return self._errors.call(check, lambda: self._workload.judge(check, history), Gap.CHECK_FAILED)

    def _record(self, check: BaseCheck, history: AnyHistory, judgment: Judgment) -> None:
        """Append the final judgment of a run to the log. A weakness must have been confirmed."""
        trial = history.trial
        if judgment is Gap.NOT_REPRODUCED:
            self._workload.note_unconfirmed_weakness(trial)
        if not isinstance(judgment, Weakness):
            self._log.append(Judged(check, trial, judgment or history.gap))
            return
        entry = Confirmed(check, trial, judgment)
        is_new = not self._log.is_known(entry)
        self._log.append(entry)
        self._workload.note_finding(check, history, judgment)
        if is_new:
            self._collector.note_finding(entry.fingerprint, history, judgment)
            self._unannounced[entry.fingerprint] = trial

    # ---- Runs that decide nothing

    def _screen_preliminary_histories(self) -> None:
        for history in self._workload.take_preliminary_histories():
            self._on_history(history, Occasion.PRELIMINARY)
            self._screen(history)

    def _screen_repetitions(self) -> None:
        """Look for further weaknesses in the reproductions, which only the checks that asked for them have judged."""
        while self._reproductions:
            self._screen(self._reproductions.popleft())

    def _screen(self, history: AnyHistory) -> None:
        """Log what a run shows against the target, and have its trial run once more for each new weakness."""
        trial = history.trial
        for check in self._agenda.judges_of(trial) if history.took_effect else ():
            judgment = self._judge(check, history)
            if isinstance(judgment, NotTested) and is_suspicion(judgment):
                self._log.append(Suspected(check, trial, judgment))
            if not isinstance(judgment, Weakness):
                continue
            sighting = Seen(check, trial, judgment)
            if self._log.is_known(sighting) or self._log.has_seen(sighting):
                continue
            self._log.append(sighting)
            self._workload.note_unconfirmed_weakness(trial)
            self._agenda.reopen(trial)

    # ---- Confirming

    def _may_postpone_for(self, trial: AnyTrial) -> bool:
        """Return whether a trial may reveal much worse than a weakness of low severity, and there is time for both."""
        return self._workload.phase_of(trial) is Phase.COMMIT_POINTS and self._deadline - now() > self._final_seconds

    async def _confirm_postponed(self) -> None:
        await self._judge_late_damage([history.trial for _, history, _ in self._postponed.values()][:1])
        for key, (check, history, weakness) in list(self._postponed.items()):
            self._repetitions.clear()
            await self._examine(check, history, self._judge_again(check, history, weakness))
            del self._postponed[key]
            self._screen_repetitions()
            await self._show_new_findings()
        self._reopen_suspects()

    def _judge_again(self, check: BaseCheck, history: AnyHistory, weakness: Weakness) -> Judgment:
        """Return the judgment of a history in the light of the runs without faults since it has shown a weakness."""
        name = fingerprint(check, history.trial, weakness)
        judgment = self._judge(check, history)
        is_same = isinstance(judgment, Weakness) and fingerprint(check, history.trial, judgment) == name
        if not is_same and judgment is not Gap.CHECK_FAILED:
            self._log.append(Cleared(check, history.trial, name, Refutation.SAME_WITHOUT_FAULTS))
        return judgment

    async def _examine(self, check: BaseCheck, history: AnyHistory, judgment: Judgment) -> None:
        """Record a check's judgment, after the runs that a new weakness or a suspicion needs."""
        if isinstance(judgment, Weakness) and check.needs_reproduction:
            self._log.append(Seen(check, history.trial, judgment))
            judgment = await self._confirmed(check, history, judgment)
        if isinstance(judgment, NotTested) and is_suspicion(judgment):
            await self._examine_suspicion(check, history, judgment)
        self._record(check, history, judgment)

    async def _examine_suspicion(self, check: BaseCheck, history: AnyHistory, reason: NotTested) -> None:
        trial = history.trial
        self._log.append(Suspected(check, trial, reason))
        if not reason.has_control or (reason.code, trial.site.request) in self._suspected:
            return
        if await self._workload.does_the_same_without_faults(history):
            self._log.append(Cleared(check, trial, reason.code, Refutation.SAME_WITHOUT_FAULTS))
        else:
            self._suspected.add((reason.code, trial.site.request))

    async def _confirmed(self, check: BaseCheck, history: AnyHistory, weakness: Weakness) -> Judgment:
        """Return a weakness that is in the log if it is known or can be reproduced, and else what replaces it."""
        key = fingerprint(check, history.trial, weakness)
        if self._log.is_known(Seen(check, history.trial, weakness)):
            return weakness
        # Requests may have pools and backoffs of their own, so a failed reproduction in one says nothing of another.
        similar_trials = (key, history.trial.site.request, self._workload.kind_of(history.trial))
        if self._failed_reproductions[similar_trials] >= _MAX_FAILED_REPRODUCTIONS:
            return Gap.NOT_REPRODUCED
        deadline = now() + _REPLAY_REPRODUCTION_SECONDS
        for _ in range(self._max_reproductions):
            reproduction = await self._reproduce(check, history, weakness)
            await self._workload.tracer.verify()
            if reproduction is _Reproduction.CONFIRMED:
                return weakness
            self._repetitions.clear()  # A further attempt needs runs of its own.
            if now() >= deadline:
                break
        if reproduction is _Reproduction.DELAYED:
            self._log.append(Cleared(check, history.trial, key, Refutation.DELAY))
            return None
        self._failed_reproductions[similar_trials] += 1
        judgment = self._judge_again(check, history, weakness)
        if isinstance(judgment, Weakness):
            self._log.append(Seen(check, history.trial, judgment))
            return Gap.NOT_REPRODUCED
        return judgment

    async def _reproduce(self, check: BaseCheck, history: AnyHistory, weakness: Weakness) -> _Reproduction:
        """Confirm a weakness if a control without the faults goes well, and the same weakness then shows again."""
        if weakness.grace_seconds not in self._repetitions and not await self._workload.passes_control(history):
            return _Reproduction.FAILED
        repetitions = self._repetitions.setdefault(weakness.grace_seconds, [])
        is_delayed = False
        for index in range(0 if weakness.is_reproduced else 2):
            if index == len(repetitions):
                started_at = now()
                repetition = await self._workload.repeat(history, weakness.grace_seconds)
                self._collector.note_output([history.trial])
                self._on_history(repetition, Occasion.REPRODUCTION)
                repetitions.append((repetition, now() - started_at))
                self._reproductions.append(repetition)
            repetition, seconds = repetitions[index]
            judgment = self._judge(check, repetition)
            if judgment is None and repetition.gap is None:
                # A weakness that any repetition shows despite its grace is no delay.
                is_delayed = (index == 0 or is_delayed) and self._is_delay(check, history, repetition, weakness)
                if not is_delayed:
                    return _Reproduction.FAILED
                # The first run is over, so late work must come twice to suggest that the service always does it.
                if index > 0 or weakness.may_end_with_time:
                    return _Reproduction.DELAYED
                continue
            if is_delayed:
                return _Reproduction.FAILED
            if not isinstance(judgment, Weakness) or judgment.cause != weakness.cause:
                return _Reproduction.FAILED
            if weakness.severity is Severity.HIGH and judgment.severity is not Severity.HIGH:
                return _Reproduction.FAILED
            if seconds >= _QUICK_TRIAL_SECONDS:
                break
        return _Reproduction.CONFIRMED

    def _is_delay(self, check: BaseCheck, first: AnyHistory, repetition: AnyHistory, weakness: Weakness) -> bool:
        """Return whether a repetition that has passed is evidence that the service had only needed more time."""
        if not weakness.grace_seconds:
            return False
        shows_delay = functools.partial(self._workload.shows_delay, check, first, repetition)
        return weakness.may_end_with_time or self._errors.call(check, shows_delay, False)


def _dependencies_in_use(cases: Iterable[Case]) -> set[str]:
    """Return the dependencies that have a call or an event to which a check applies."""
    possible = (case for case in cases if case.gap_kind is not GapKind.OUT_OF_SCOPE or case.reason == Gap.COLD_CALL)
    sites = (case.site for case in possible if case.status is not CaseStatus.NOT_APPLICABLE)
    return {site.dependency for site in sites if site.dependency and (site.call or site.event)}
