"""What reaches a proxy, second by second, and what that says about its clients: do they retry, does their circuit
breaker open?"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import dropwhile
from math import ceil
from statistics import mean, median
from typing import Final, NamedTuple

from raftchaos.core.judging.promises import Standing
from raftchaos.core.judging.readings import Reading
from raftchaos.model.reasons.assertions import (
    AssertionReason,
    BaselineRateTooLow,
    FaultsTooShortForBreaker,
    NoBaselineRate,
    NoRateDuringFaults,
    RequestsContinued,
    RequestsNotCountable,
    RequestsStopped,
    RetryAmplification,
)
from raftchaos.model.reasons.observations import TooFewBaselineRequests

_KEPT: Final = 6 * 3600  # seconds; a longer task is judged by its first ones
_ENOUGH: Final = 20  # requests before the faults that say what is usual
_BEFORE: Final = 5  # and in as many seconds
_PATIENCE: Final = 60_000  # ms for them to come
_SECONDS: Final = 3  # without any request, or under faults, that say anything
_MISSED: Final = 5  # requests that would have come in a pause; less than one pause in a hundred is chance, then
PAUSE: Final = 5
"""Seconds without any request that a breaker needs to be recognised, at most."""


class Found(NamedTuple):
    """What became of an assertion."""

    reason: AssertionReason
    held: bool | None = None
    """None: unknown."""


class Active(NamedTuple):
    """The time in which faults were active."""

    windows: tuple[tuple[int, int], ...]
    """Begin and end of each, in ms and in their order; at least one."""

    @property
    def on_ms(self) -> int:
        """When the first fault began."""
        return self.windows[0][0]

    @property
    def off_ms(self) -> int:
        """When the last one ended."""
        return self.windows[-1][1]

    @property
    def seconds(self) -> float:
        """From the one to the other."""
        return (self.off_ms - self.on_ms) / 1000


class Arrivals:
    """The requests that reached one proxy, on all nodes together."""

    def __init__(self, proxy: str) -> None:
        self._proxy = proxy
        self._seconds: dict[int, tuple[int, int]] = {}

    def hear(self, reading: Reading) -> None:
        """A second of one node, see `core.measures.cells.Arrivals`; `at_ms` is when it began."""
        second, (requests, connections) = reading.at_ms // 1000, reading.counts[0]
        if second in self._seconds or len(self._seconds) < _KEPT:
            known = self._seconds.get(second, (0, 0))
            self._seconds[second] = known[0] + requests, known[1] + connections

    def standing(self, now_ms: int, since_ms: int) -> Standing:
        """Whether the first fault may begin; else nobody would know what is usual. It has waited since `since_ms`."""
        few = self._few(self._before(Active(((now_ms, now_ms),))))
        if few and now_ms - since_ms > _PATIENCE:
            return Standing(False, few, known=False)
        return Standing(None, few) if few else Standing(True)

    def amplification(self, active: Active, below: float) -> Found:
        """Whether less than this many times as many requests came under faults as before them."""
        before, under = self._before(active), self._under(active)
        if unknown := self._unknown(before, under):
            return Found(unknown)
        if not any(requests for requests, _ in self._seconds.values()):
            return Found(RequestsNotCountable(self._proxy))
        usual, now = mean(before), mean(under)
        factor = now / usual
        return Found(RetryAmplification(self._proxy, factor, usual, now, below), factor < below)

    def breaker(self, active: Active, within: float) -> Found:
        """Whether no request came any more, soon enough after the first fault had begun."""
        before, under = self._before(active), self._under(active)
        if unknown := self._unknown(before, under):
            return Found(unknown)
        usual, now = mean(before), mean(under)
        pause = max(_SECONDS, ceil(_MISSED / usual))
        if pause > PAUSE:
            return Found(BaselineRateTooLow(self._proxy, usual))
        first, last = active.on_ms // 1000, active.off_ms // 1000
        quiet = {second for second, counts in self._seconds.items() if not any(counts)}
        begins = next((at for at in range(first, last - pause + 1) if quiet.issuperset(range(at, at + pause))), None)
        if begins is not None:
            took = begins - first
            return Found(RequestsStopped(self._proxy, took, within), took <= within)
        if active.seconds < within + pause:
            return Found(FaultsTooShortForBreaker(self._proxy, now, active.seconds))
        return Found(RequestsContinued(self._proxy, now, within), False)

    # ---- requests a second; where connections break before their request is seen, each counts as one

    def _before(self, active: Active) -> Sequence[int]:
        """Those before the first fault, once the demand was there: a load takes some seconds to begin. The outer ones
        may be incomplete."""
        last = active.on_ms // 1000 - 1
        known = [max(counts) for second, counts in sorted(self._seconds.items()) if second < last]
        busy = [*dropwhile(lambda count: not count, known)]
        usual = median(busy) if busy else 0
        return [*dropwhile(lambda count: count < usual / 2, busy)][1:]

    def _under(self, active: Active) -> Sequence[int]:
        """Those while faults were active, without the outer ones."""
        span = (second for on_ms, off_ms in active.windows for second in range(on_ms // 1000 + 1, off_ms // 1000))
        return [max(self._seconds[second]) for second in span if second in self._seconds]

    def _few(self, before: Sequence[int]) -> TooFewBaselineRequests | None:
        """Return the shortage if these seconds do not establish the usual rate, and None if they do."""
        requests = sum(before)
        if len(before) >= _BEFORE and requests >= _ENOUGH:
            return None
        return TooFewBaselineRequests(self._proxy, requests, len(before), _ENOUGH, _BEFORE)

    def _unknown(self, before: Sequence[int], under: Sequence[int]) -> NoBaselineRate | NoRateDuringFaults | None:
        """Return why the rates before and under the faults cannot be compared, or None if they can."""
        if shortage := self._few(before):
            return NoBaselineRate(shortage)
        if len(under) < _SECONDS:
            return NoRateDuringFaults(self._proxy)
        return None
