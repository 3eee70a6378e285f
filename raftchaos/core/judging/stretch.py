"""What was seen of a service in a stretch of time: for how long, how many answers were bad, and the longest outage.

An answer speaks for the time from its question until the next one. So each moment is served, not served, or unseen.
"""

from __future__ import annotations

from collections import deque
from math import sqrt
from typing import Final, NamedTuple

from raftchaos.core.judging.evidence import chance
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.records.record import INTEGER

_RARE: Final = 0.1  # chance of so many bad answers, if no more are than may be, that ends a row of good ones
_LITTLE: Final = 1_000  # ms by which an outage may look longer than it is
_UNEVEN: Final = 2  # seconds' worth of requests by which a burst may have more than is usual
CALM: Final = 20_000
"""Milliseconds of good answers in a row after which any leader has seen that a service has recovered."""
HEALTHY: Final = 5
"""Good answers in a row until a service looks healthy: half of it may be dead."""
ALWAYS: Final = (0, INTEGER)
"""A window without an end."""


class Answer(NamedTuple):
    """What somebody saw: the answer to one question, or those to all requests of a second. Times are in ms."""

    begin_ms: int
    end_ms: int
    asked: float = 1.0
    """0: nobody could ask."""
    bad: float = 0.0
    failure: ProbeFailure | None = None
    """How the service failed the probe, if it did."""
    failed: float = 0.0
    """Requests that failed; the others that are bad were too slow."""
    took_ms: int = 0
    """Of all requests of a second: how long the slowest answer took. It tells of the time in which it was asked for."""
    waited: int = 0
    """At most so many of these requests had been open at the begin of the second."""
    open: bool = False
    """A second in which requests only waited. It tells of the time; they count in the second in which they end."""

    @property
    def served(self) -> bool:
        """Whether at least half of those who asked got what they expected."""
        return self.bad * 2 <= self.asked


class Outage(NamedTuple):
    """Answers in a row that served nobody."""

    least_ms: int = 0
    """From the first of these questions until the last one had hung for some time: nobody was served for this long."""
    most_ms: int = 0
    """Between the good answers around them."""
    answers: int = 0
    asked: float = 0.0
    bad: float = 0.0
    since_ms: int = 0
    """The last good answer before them."""
    first_ms: int = 0
    """The first of these questions."""
    hung_ms: int = 0
    """How long the last answer took."""

    @property
    def about_ms(self) -> int:
        """The likely length. One bad answer alone tells only of the time that it took."""
        return (self.least_ms + self.most_ms) // 2 if self.answers > 1 else self.hung_ms


class Stretch:
    """Takes in one answer after another, in the order of their questions."""

    def __init__(self, share: float, speaks_ms: int, burst_ms: int, timeout_ms: int = 0) -> None:
        """This `share` of the answers may be bad. One speaks for `speaks_ms` at most, which include its `timeout_ms`. A
        burst of bad ones lasts for `burst_ms` at most."""
        self._share, self.speaks_ms, self._burst_ms, self._timeout_ms = share, speaks_ms, burst_ms, timeout_ms
        self._recent: deque[Answer] = deque()
        self._window = ALWAYS
        self.last_ms = self._ended_ms = self._served_ms = self._most_ms = 0
        self._seen_ms, self._open = [0, 0], False  # by answers, and by seconds in which their requests waited
        self._longest = self._outage = Outage()
        self.asked = self.bad = self.failed = 0.0
        self.answers = self._ill = self._good_ill = 0  # those of which more were bad than may be, and in the last row
        self._rows = 1  # of good answers
        self.burst = self.widest = 0.0, 0.0
        """How many answers were bad in the worst burst, and how many it had: for certain, and at most."""
        self.grain_ms = 0
        """Answers of so much time are counted together. A burst may begin within it, and end within another."""
        self.first_ms: int | None = None
        """How long after the begin of its window the first good answer was asked; None: there was none."""
        self.good = 0
        """The last answers in a row of which no more were bad than may be, and no more one after the other."""
        self.good_ms = self.ill_ms = 0
        """When the first of them was asked, and when the last one that was not as it may be."""
        self.calm_ms = 0
        """When the first such row began that lasted for `CALM`; 0: none has."""
        self.bad_ms = 0
        """When the last bad answer was asked."""
        self.back_ms = 0
        """When the first good answer came after the last sign that the service was not healthy yet."""
        self._good_asked = self._good_bad = 0.0
        self.rate = self.failing_ms = self._failing_ms = 0.0
        """Requests a second before the faults; and the longest time in which most of those that were sent waited, and
        went wrong in the end. They may end among good ones, so that no second looks like an outage."""
        self.gap_ms = 0
        """The longest time of which answers are missing."""
        self.unasked_ms = INTEGER
        """From the begin of a window until its first question, at least."""
        self.last_failure: ProbeFailure | None = None

    def take(self, one: Answer, window: tuple[int, int] = ALWAYS) -> None:
        """The next answer, asked in this window (begin and end, ms). Nothing is known of the time between windows."""
        if window[0] != self._window[0]:  # else only its end is known better now
            self._seen_ms, self.last_ms = self._spoken(INTEGER), 0
            self._close(min(self._window[1], one.begin_ms))
            self._served_ms = window[0]
        self._window = window
        self.gap_ms *= one.begin_ms >= self.last_ms  # else a new leader hears an earlier asker, who fills the gap
        gap_ms = one.begin_ms - (max(self._ended_ms, window[0]) or one.begin_ms)
        self.unasked_ms = min(self.unasked_ms, one.begin_ms - window[0])
        late_ms = _LITTLE if self._outage.answers else 2 * _LITTLE  # an outage may have gone on meanwhile
        if gap_ms > late_ms + (self.speaks_ms - self._timeout_ms) * bool(one.asked):
            self.gap_ms = max(self.gap_ms, gap_ms)
            self._most_ms = max(self._most_ms, one.begin_ms - (self._served_ms or one.begin_ms))
        if self._served(one):
            self._seen_ms = self._spoken(one.begin_ms)
        self.last_ms, self._open = one.begin_ms if one.asked else 0, one.open
        counted = one._replace(asked=0, bad=0) if one.open else one
        self.last_failure = one.failure or self.last_failure
        if one.asked:
            self._ended_ms = max(self._ended_ms, one.end_ms)
            self.count(counted)
            self._see_outage(one)
        self._see_good(one, counted)
        self._see_back(one)

    def _served(self, one: Answer) -> bool:
        return one.served or one.bad < self._share * one.asked  # whoever allows most to fail

    def _see_back(self, one: Answer) -> None:
        """A bad answer is taken for chance only among as many good ones as were promised."""
        ill = one.bad and not self.as_promised and self.bad > self._share * self.asked
        if ill or self._outage.about_ms > _LITTLE:
            self.back_ms = 0
        if one.asked and self._served(one) and not self.back_ms:  # a first answer that is slow is no sign of illness
            self.back_ms = max(one.begin_ms, one.end_ms - _LITTLE) if self._ill else one.begin_ms

    def _see_outage(self, one: Answer) -> None:
        if self._served(one):
            self.first_ms = one.begin_ms - self._window[0] if self.first_ms is None else self.first_ms
            self._close(one.begin_ms)
            self._served_ms = one.end_ms
            return
        before = self._outage
        first_ms = before.first_ms or one.begin_ms
        since_ms = before.since_ms or self._served_ms or one.begin_ms
        counts = before.answers + 1, before.asked + one.asked, before.bad + one.bad
        took = one.end_ms - one.begin_ms
        least_ms = one.begin_ms - first_ms + max(0, took - _LITTLE) // 2
        self._outage = Outage(least_ms, one.end_ms - since_ms, *counts, since_ms, first_ms, took)

    @property
    def as_promised(self) -> bool:
        """Whether the last good answers in a row are enough, and no more of them were bad than may be."""
        return self.good >= HEALTHY and self._good_bad <= self._share * self._good_asked

    @property
    def others(self) -> tuple[float, float]:
        """How many answers there were before the last good ones in a row, and how many of them were bad."""
        return self.asked - self._good_asked, self.bad - self._good_bad

    @property
    def luck(self) -> float:
        """About so likely are the last good answers in a row, if the service fails as often as it did before them (by
        Laplace's rule of succession, one deviation lower), at any time."""
        answers, ill = self.answers - self.good, self._ill - self._good_ill
        return self.by_chance((ill - sqrt(ill) + 1) / (answers + 2)) * self._rows if answers else 1.0

    def by_chance(self, share: float) -> float:
        """At most so likely are the last good answers in a row, if this share of all fails."""
        return chance(1 - share, self.good, self.good - self._good_ill)

    def seen_ms(self, until_ms: int) -> int:
        """For how long somebody saw the service answer well until then. A slow request tells of one moment, so either
        the seconds in which it waited count, or that in which it was answered."""
        return max(self._spoken(until_ms))

    def _spoken(self, until_ms: int) -> list[int]:
        spoken = min(until_ms, self._window[1]) - self.last_ms if self.last_ms and not self._outage.answers else 0
        found = self._seen_ms.copy()
        found[self._open] += max(0, min(spoken, self.speaks_ms))
        return found

    def most_ms(self, until_ms: int) -> int:
        """How long an outage lasted at most until then, also one of which answers are missing."""
        return max(self._most_ms, self.present(until_ms).most_ms)

    def outage(self, until_ms: int) -> Outage:
        """The longest one until then."""
        return max(self._longest, self.present(until_ms), key=lambda one: one.about_ms)

    def present(self, until_ms: int) -> Outage:
        """The one that continues; without answers if the last one was good."""
        one = self._outage
        until_ms = min(until_ms, self._window[1])
        return one._replace(most_ms=max(one.most_ms, until_ms - one.since_ms)) if one.answers else one

    def _see_good(self, one: Answer, counted: Answer) -> None:
        still = bool(one.bad and self.ill_ms and self.luck > _RARE)
        self.answers += one.asked > 0
        ill = one.bad > self._share * one.asked
        self._ill, self._good_ill = self._ill + ill, self._good_ill + ill
        self._good_asked, self._good_bad = self._good_asked + counted.asked, self._good_bad + counted.bad
        short = self._outage.about_ms <= self._burst_ms + _LITTLE
        likely = chance(self._share, self._good_asked, self._good_bad) > _RARE
        if one.asked and short and likely and not still and (self.good or self._served(one)):
            self.good, self.good_ms = self.good + 1, self.good_ms if self.good else one.begin_ms
            self.calm_ms = self.calm_ms or self.good_ms * (self.as_promised and one.begin_ms - self.good_ms >= CALM)
        else:
            self._rows += self.good > 0
            self.good, self._good_ill, self._good_asked, self._good_bad = 0, 0, 0.0, 0.0
            self.ill_ms = one.begin_ms if one.bad else self.ill_ms

    def count(self, one: Answer) -> None:
        """Count an answer, whatever time it tells of. Requests that hung may all end in the same second: no more of
        them are part of a burst than usually come in its time."""
        self.asked, self.bad, self.failed = self.asked + one.asked, self.bad + one.bad, self.failed + one.failed
        late = min(one.bad, one.waited)
        if not one.open:
            most = 0 < self.rate <= 2 * late
            self._failing_ms = self._failing_ms + 1000 * min(late, max(1, self.rate)) / self.rate if most else 0
            self.failing_ms = max(self.failing_ms, self._failing_ms)
        beyond = max(0.0, late - (self._burst_ms / 1000 + _UNEVEN) * self.asked / (self.answers + 1))
        while self._recent and self._recent[-1].begin_ms > one.begin_ms:  # a new leader hears an earlier asker later
            self._recent.pop()
        if self._burst_ms:
            self._recent.append(one._replace(asked=one.asked - beyond, bad=one.bad - beyond))
        while self._recent and self._recent[0].begin_ms <= one.begin_ms - self._burst_ms - self.grain_ms:
            self._recent.popleft()
        self.bad_ms = one.begin_ms if one.bad else self.bad_ms
        if any(recent.bad for recent in self._recent):
            self._see_burst(one)

    def _see_burst(self, last: Answer) -> None:
        within = [one for one in self._recent if one.begin_ms > last.begin_ms - self._burst_ms]
        bad, asked = sum(one.bad for one in within), sum(one.asked for one in within)
        self.burst = max(self.burst, (bad, asked))
        if last.bad:  # its first and its last second together have no more requests than a whole one
            room = max(one.asked for one in self._recent) - self._recent[-1].bad
            first = min(room, sum(one.bad for one in self._recent) - bad)
            self.widest = max(self.widest, (bad + first, asked + first))

    def _close(self, at_ms: int) -> None:
        self._most_ms, self._longest, self._outage = self.most_ms(at_ms), self.outage(at_ms), Outage()
