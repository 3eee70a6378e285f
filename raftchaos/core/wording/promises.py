"""What a probe has seen in a stretch of time, in words."""

from __future__ import annotations

from typing import NamedTuple

from raftchaos.core.answers import quoted
from raftchaos.core.wording.numbers import many, number, percent, seconds
from raftchaos.model.probe_failure_messages import describe_failure
from raftchaos.model.probe_failures import ProbeFailure


class Counted(NamedTuple):
    """The facts about one promise of a probe. Each method says them as one finding."""

    probe: str
    share: float
    """Of the answers that may be wrong."""
    hiccup_ms: int
    asked: float
    bad: float
    last_failure: ProbeFailure | None
    traffic: bool = False
    """Whether these are requests of clients."""
    slower_ms: float = 0
    """If most bad requests were too slow: the limit."""
    throughput: tuple[float, float] | None = None
    """How many requests succeeded a second, and how many were promised."""

    def too_many(self) -> str:
        """More answers were wrong than may be, or almost."""
        if self.throughput:
            return f"{self._wrong(named=True)}, promised: more than {number(self.throughput[1])}"
        close = ", too close to tell" * (self.bad <= self.share * self.asked)
        return f"{self._wrong(named=True)}, the limit is {percent(self.share)}{close}"

    def outage(self, about_ms: int) -> str:
        """An outage was too long."""
        return f"{quoted(self.probe)} had no good answer for {seconds(about_ms)}: {self._wrong(named=False)}"

    def uncertain_outage(self, least_ms: int, most_ms: float) -> str:
        """An outage may have been too long."""
        between = f"{seconds(least_ms)} to {seconds(most_ms)}"
        return f"{quoted(self.probe)} had no good answer for {between}, the limit is {self.hiccup_ms / 1000:g} s"

    def unanswered(self) -> str:
        """There was no answer, good or bad."""
        return f"{quoted(self.probe)} had no answer in time"

    def never_good(self) -> str:
        """No answer was good, but they are too few to be sure."""
        return f"{self._wrong(named=True)}; a longer step would show whether that lasts"

    def hardly_seen(self, seen_ms: int, whole_ms: int) -> str:
        """Good answers speak for too little of the time."""
        return f"{quoted(self.probe)} was seen to be healthy for only {seconds(seen_ms)} of {seconds(whole_ms)}"

    def incomplete(self, gap_ms: int) -> str:
        """Answers are missing, which may have been wrong."""
        if not self.bad:
            return f"the answers of {quoted(self.probe)} are missing for {seconds(gap_ms)}"
        return f"{self._wrong(named=True)}, and others are missing for {seconds(gap_ms)}"

    def too_few(self, good: int) -> str:
        """So many good answers in a row are not enough."""
        count = f"only {good}" if good else "no"
        return f"{quoted(self.probe)} has had {count} good answer{'s' * (good > 1)} in a row so far"

    def _wrong(self, *, named: bool) -> str:
        of = f" of {quoted(self.probe)}" * named
        example = f" ({describe_failure(self.last_failure)})" if self.last_failure else ""
        if self.throughput:
            return f"{number(self.throughput[0])} requests{of} succeeded a second"
        if not self.traffic:
            return f"{self.bad:.0f} of {many(self.asked)} answers{of} were wrong{example}"
        if not self.bad:
            return f"the requests{of} were not answered"
        did = f"took longer than {number(self.slower_ms)} ms" if self.slower_ms else "failed"
        return f"{many(self.bad)} of {many(self.asked)} requests{of} {did}"
