"""Confirmation: a weakness becomes a finding if a control without the faults goes well, and it then shows again."""

import functools
from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from raftchaos.scan.checks.framework.check import CheckErrors, Judgment, Weakness
from raftchaos.scan.engine.screening import Screening
from raftchaos.scan.engine.trial_log import Cleared, Examined, Refutation, Seen, Suspected, TrialLog, fingerprint
from raftchaos.scan.model.cases import AnyHistory, Gap, RequestDropped
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.workloads.base import Workload

_QUICK_TRIAL_SECONDS: Final = 0.5
"""A repetition that takes less than this is made twice, which rules out most coincidences at little cost."""
_MAX_FAILED_REPRODUCTIONS: Final = 2
"""How often a weakness that does not reproduce is tried in one kind of trial of a request, before it is given up."""
_REPLAY_REPRODUCTIONS: Final = 6
_REPLAY_REPRODUCTION_SECONDS: Final = 20.0
"""A scan has many trials in which to confirm a weakness. A replay has one, so it tries again within these limits."""


class _Reproduction(Enum):
    """The result of an attempt to reproduce a weakness."""

    CONFIRMED = auto()
    DELAYED = auto()
    """The target has done what was missing, because it had more time."""
    FAILED = auto()
    """The control failed, the faults did not take effect, or the check saw no weakness or another one."""


class _Repetition(NamedTuple):
    history: AnyHistory
    seconds: float


class Confirmation:
    """Runs the controls and the repetitions for what screening has seen.

    Args:
        on_repetition: Receives the history of each repetition before it is judged.
    """

    def __init__(
        self,
        workload: Workload[Any, Any, Any],
        screening: Screening,
        log: TrialLog,
        errors: CheckErrors,
        on_repetition: Callable[[AnyHistory], None],
    ) -> None:
        self._workload = workload
        self._screening = screening
        self._log = log
        self._errors = errors
        self._on_repetition = on_repetition
        self._failed_reproductions: Counter[tuple[str, str, Hashable]] = Counter()
        self._shared_repetitions: dict[float, list[_Repetition]] = {}
        """The repetitions since the latest good control, by the grace that they had."""
        self._unscreened: list[AnyHistory] = []
        """The repetitions that only the checks which asked for them have judged so far."""

    async def explain(self, entry: Suspected) -> None:
        """Clear a suspicion if a run without faults does the same."""
        self._log.append(Examined(entry))
        try:
            control = await self._workload.run_control(entry.history)
        except RequestDropped:
            return
        if control.does_the_same:
            self._log.append(Cleared(entry.check, entry.trial, entry.reason.code, Refutation.SAME_WITHOUT_FAULTS))

    async def confirm(self, occurrences: Sequence[Seen]) -> None:
        """Decide the weaknesses of one history. Each ends as a finding, as cleared by evidence, or as flaky."""
        self._shared_repetitions.clear()
        try:
            for occurrence in occurrences:
                self._log.append(Examined(occurrence))
                await self._decide(occurrence)
        finally:  # Not even the end of the scan may lose what a repetition has shown to another check.
            while self._unscreened:
                self._screening.look_for_problems(self._unscreened.pop(0))

    async def _decide(self, occurrence: Seen) -> None:
        check = occurrence.check
        history = occurrence.history
        if self._log.is_known(occurrence):  # Another trial has confirmed it meanwhile.
            self._screening.confirm(check, history, occurrence.weakness)
            return
        if self._is_refuted_by_normal_runs(occurrence):
            return
        try:
            reproduction = await self._reproduce_within_limits(occurrence)
        except RequestDropped:
            reproduction = _Reproduction.FAILED
        match reproduction:
            case _Reproduction.CONFIRMED:
                self._screening.confirm(check, history, occurrence.weakness)
            case _Reproduction.DELAYED:
                self._log.append(Cleared(check, occurrence.trial, occurrence.fingerprint, Refutation.DELAY))
                self._screening.record(check, history, None)
            case _Reproduction.FAILED:
                if not self._is_refuted_by_normal_runs(occurrence):
                    self._screening.record(check, history, Gap.NOT_REPRODUCED)

    def _is_refuted_by_normal_runs(self, occurrence: Seen) -> bool:
        """Judge a history again, given the later normal runs. If the weakness is gone, clear it and return True."""
        check = occurrence.check
        judgment = self._screening.judge(check, occurrence.history)
        is_same = (
            isinstance(judgment, Weakness) and fingerprint(check, occurrence.trial, judgment) == occurrence.fingerprint
        )
        if is_same or judgment is Gap.CHECK_FAILED:
            return False
        self._log.append(Cleared(check, occurrence.trial, occurrence.fingerprint, Refutation.SAME_WITHOUT_FAULTS))
        self._screening.record(check, occurrence.history, judgment, is_noticed_later=occurrence.is_noticed_later)
        return True

    async def _reproduce_within_limits(self, occurrence: Seen) -> _Reproduction:
        planner = self._workload.planner
        # Requests may have pools and backoffs of their own, so a failed reproduction in one says nothing of another.
        similar_trials = (
            occurrence.fingerprint,
            occurrence.trial.site.request,
            planner.traits_of(occurrence.trial).kind,
        )
        if self._failed_reproductions[similar_trials] >= _MAX_FAILED_REPRODUCTIONS:
            return _Reproduction.FAILED
        deadline = now() + _REPLAY_REPRODUCTION_SECONDS
        for _ in range(_REPLAY_REPRODUCTIONS if planner.is_replay else 1):
            reproduction = await self._reproduce(occurrence)
            await self._workload.tracer.verify()
            if reproduction is _Reproduction.CONFIRMED:
                break
            self._shared_repetitions.clear()  # A further attempt needs runs of its own.
            if now() >= deadline:
                break
        if reproduction is _Reproduction.FAILED:
            self._failed_reproductions[similar_trials] += 1
        return reproduction

    async def _reproduce(self, occurrence: Seen) -> _Reproduction:
        weakness = occurrence.weakness
        if weakness.grace_seconds not in self._shared_repetitions:
            if not (await self._workload.run_control(occurrence.history)).has_passed:
                return _Reproduction.FAILED
            self._shared_repetitions[weakness.grace_seconds] = []
        if weakness.is_reproduced:
            return _Reproduction.CONFIRMED
        first = await self._repetition(occurrence, index=0)
        result = self._compare(occurrence, first.history)
        is_slow = first.seconds >= _QUICK_TRIAL_SECONDS
        if result is _Reproduction.FAILED or (result is _Reproduction.CONFIRMED and is_slow):
            return result
        if result is _Reproduction.DELAYED and weakness.may_end_with_time:
            return result
        # The first run is over, so late work must come twice to suggest that the target always does it.
        second = await self._repetition(occurrence, index=1)
        return result if self._compare(occurrence, second.history) is result else _Reproduction.FAILED

    async def _repetition(self, occurrence: Seen, index: int) -> _Repetition:
        """Return the repetition with this index since the control. Run it unless another check has done so."""
        repetitions = self._shared_repetitions[occurrence.weakness.grace_seconds]
        if index == len(repetitions):
            started_at = now()
            history = await self._workload.repeat(occurrence.history, occurrence.weakness.grace_seconds)
            repetitions.append(_Repetition(history, now() - started_at))
            self._on_repetition(history)
            self._unscreened.append(history)
        return repetitions[index]

    def _compare(self, occurrence: Seen, repetition: AnyHistory) -> _Reproduction:
        judgment = self._screening.judge(occurrence.check, repetition)
        if judgment is None and repetition.gap is None:
            return _Reproduction.DELAYED if self._is_delay(occurrence, repetition) else _Reproduction.FAILED
        return _Reproduction.CONFIRMED if _is_same_weakness(judgment, occurrence.weakness) else _Reproduction.FAILED

    def _is_delay(self, occurrence: Seen, repetition: AnyHistory) -> bool:
        """Return whether a repetition that has passed is evidence that the target had only needed more time."""
        if not occurrence.weakness.grace_seconds:
            return False
        shows_delay = functools.partial(self._workload.shows_delay, occurrence.check, occurrence.history, repetition)
        return occurrence.weakness.may_end_with_time or self._errors.call(occurrence.check, shows_delay, False)


def _is_same_weakness(judgment: Judgment, weakness: Weakness) -> bool:
    if not isinstance(judgment, Weakness) or judgment.cause != weakness.cause:
        return False
    return judgment.severity is Severity.HIGH or weakness.severity is not Severity.HIGH
