"""Notices that a circuit breaker is open: requests go to a fallback although no fault of their own sent them there."""

from __future__ import annotations

from typing import Final

from raftchaos.core.exploring.baseline import LOOK, Baseline
from raftchaos.core.exploring.sets import Field
from raftchaos.core.exploring.table import Dealt

_PAUSE: Final = 3  # detours in a row
_CERTAIN: Final = 8  # so many are no chance, as they might be where a few requests always go another way
_GENTLY: Final = 0.25  # of the requests; most breakers open at half of them, or at some failures in a row
_LONGEST_MS: Final = 65_000  # breakers stay open for up to a minute; what lasts longer is the service's new way


class Detours:
    """Of one endpoint. While they last, a fault of the fallback alone would seem to be a weak spot."""

    def __init__(self, field: Field, baseline: Baseline) -> None:
        self._field, self._baseline = field, baseline
        self._row = 0
        self.certain = False
        """Whether it has a breaker that the search can open."""
        self.until_ms = 0.0
        """Until when it is to get no faults, unless a request takes the usual way before."""

    @property
    def most_share(self) -> float:
        """Of its requests that may take part: the others keep a breaker closed."""
        return _GENTLY if self.certain else 1.0

    def spoil(self, dealt: Dealt) -> bool:
        """Note the way of a request that has ended; returns whether it met an open breaker, and so shows nothing."""
        field, usual = self._field, self._baseline.untouched
        if all(proxy in dealt.calls for proxy, users in usual.items() if users == LOOK):
            self._row, self.until_ms = 0, 0.0
            return False
        if usual.keys() >= dealt.calls.keys() or any(
            fault in field.everybody or field.proxy[fault] in usual for fault in dealt.touched
        ):
            return False
        self._row += 1
        if not self.until_ms and (self.certain or self._row >= _PAUSE):
            self.until_ms = dealt.ended_ms + _LONGEST_MS
        paused = dealt.ended_ms < self.until_ms
        self.certain = paused and (self.certain or self._row >= _CERTAIN)
        return paused
