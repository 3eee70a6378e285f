"""Whether a promise is kept in a stretch of time: before the faults, under one of them, or afterwards.

A promise is a share of answers that may be wrong, and how long an outage may last. It *broke*, it *held*, or nobody can
tell. `broken` takes what was seen in the service's favour, `doubt` against it.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil
from typing import Final, NamedTuple

from raftchaos.core.judging.evidence import FULL, RISK, Breach, chance
from raftchaos.core.judging.requests import TrafficProbe
from raftchaos.core.judging.stretch import ALWAYS, HEALTHY, Answer, Outage, Stretch
from raftchaos.model.probes.base import ERROR_SHARE
from raftchaos.model.reasons.observations import (
    AnswersMissing,
    ErrorCount,
    FailedRequests,
    LowThroughput,
    NoAnswerInTime,
    NoGoodAnswer,
    Observation,
    OutageMaybeTooLong,
    OutageTooLong,
    SeenTooBriefly,
    SlowRequests,
    TooFewGoodAnswers,
    TooManyErrors,
    WrongAnswers,
)
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.records.record import INTEGER

_ENDED: Final = 2  # good answers in a row after a burst of bad ones, which has ended then
_LAG: Final = 3_000  # ms until an answer has arrived
_JITTER: Final = 1_000  # ms by which an answer may be slower than usual, though the service never stood still
_HANDOVER: Final = 5_000  # ms of answers that may be missing, beyond a hiccup, when another node takes over
_CHANCE: Final = 0.001  # that a service whose last answers were good has not recovered
_LUCKY: Final = 0.1  # a service whose good answers are less likely than that by chance may have recovered
_HALF: Final = 0.05  # chance that a service looks healthy though half of it is dead
_BESIDE: Final = 3  # beside the worst burst so few answers are bad by chance that the risk may be this much higher
_ALIKE: Final = 0.05  # chance that a service that always failed so often failed as seldom as before the faults
_TELLING: Final = 100  # answers tell whether a service that failed now and then does not any more
_STEADY: Final = 7_000  # ms without a bad answer until a service counts as healthy: half of it may be dead
_ROOM: Final = 0.1  # how far above its bound a throughput still counts, and so makes up for a slow second
_TOGETHER: Final = 5  # seconds of which the throughput is summed up: few requests come unevenly
_SPEAKS: Final = 10_000  # ms for which a second with requests speaks at most, if none come after it
_MOSTLY: Final = 0.5  # part of the time in which somebody must have seen a service answer well


class Standing(NamedTuple):
    """Whether a service keeps a promise now."""

    holds: bool | None
    """None: not decided yet."""
    observation: Observation | None = None
    """Why it does not hold, or is not decided yet; None if it holds."""
    known: bool = True
    """False if it does not hold because it could not be asked."""
    since_ms: int = 0
    """Since when it is known to hold."""
    ill_ms: int = 0
    """When it was last seen not to; 0: never."""
    broke: tuple[int, int] = (0, 0)
    """If it does not hold: from when until when that was decided."""
    few: bool = False
    """Whether more answers may still tell something else."""


class Promise:
    """Takes in one answer after another. Made anew for each stretch of time."""

    _in_a_row = 2  # answers that end a step early
    _clearly_ms = 1  # by which an outage is longer than tolerated, for certain
    _lately_ms = INTEGER  # after which the last answer says nothing about now
    _stood_ms = _usual_ms = 0  # by which an answer took longer at most than any before the faults; and that

    def __init__(
        self, probe: ResolvedProbe, share: float, speaks_ms: int, risk: float = RISK, timeout_ms: int = 0
    ) -> None:
        """`share` is the part of the answers that may be wrong, `risk` the chance that it is called broken though it is
        kept."""
        self._name, self.share, self._risk = probe.name, share, risk
        self.hiccup_ms, self._healthy = 1000 * probe.hiccup_seconds, max(HEALTHY, probe.success_threshold)
        self.seen = Stretch(share, speaks_ms + timeout_ms, self.hiccup_ms, timeout_ms)
        self._past, self._faults = (0.0, 0.0), False

    def compare(self, before: Sequence[Answer]) -> None:
        """The faults have begun, and so the service was before them."""
        self._faults = True
        self._past = sum(one.asked for one in before if not one.open), sum(one.bad for one in before if not one.open)

    def take(self, one: Answer, window: tuple[int, int] = ALWAYS) -> None:
        """The next answer, asked in this window of time."""
        self.seen.take(one, window)

    def take_late(self, one: Answer) -> None:
        """Requests of which only a part lies in this stretch. If they went wrong, its last good answer speaks for no
        time."""
        self.seen.count(one)
        self.seen.last_ms *= not one.bad

    def _error_count(self) -> ErrorCount:
        """Return the counts on which a violation or a doubt rests."""
        return WrongAnswers(self._name, self.seen.asked, self.seen.bad, self.seen.last_failure)

    def _too_many_errors(self) -> TooManyErrors:
        within_limit = self.seen.bad <= self.share * self.seen.asked
        return TooManyErrors(self._error_count(), self.share, too_close_to_tell=within_limit)

    def broken(self, until_ms: int, *, over: bool) -> Observation | None:
        """Return what is certainly wrong, or None. `over`: the stretch has ended, so that it may be
        judged as a whole."""
        return self.away(until_ms, over=over) or (self._too_many_errors() if self._too_many(over=over) else None)

    def away(self, until_ms: int, *, over: bool = True) -> Observation | None:
        """The same of outages alone."""
        outage = self.seen.outage(until_ms)
        return OutageTooLong(self._error_count(), outage.about_ms) if self._too_long(outage, over=over) else None

    def broke(self, until_ms: int) -> tuple[int, int]:
        """When it broke, from and to: until the outage was longer than tolerated; if there is none, all the time."""
        outage = self.seen.outage(until_ms)
        if outage.least_ms <= self.hiccup_ms:
            return 0, until_ms
        return 0 if self.seen.first_ms is None else outage.since_ms, outage.first_ms + self.hiccup_ms

    def doubt(self, until_ms: int, whole_ms: int, *, once: bool) -> Observation | None:
        """Return why it is not certain to have held, or None. The stretch is `whole_ms` long. `once`: it
        follows a one-shot fault, after which a service may be unseen for as long as it may be away."""
        seen_ms = self.seen.seen_ms(until_ms)
        if self.seen.first_ms is None:
            return NoGoodAnswer(self._error_count()) if self.seen.answers else NoAnswerInTime(self._name)
        wrong = self.seen.bad / max(self.seen.asked, 1)
        needed = _MOSTLY * (1 - wrong if wrong <= self.share else 1)  # the time of errors that may be is not asked for
        if seen_ms < needed * whole_ms and whole_ms - seen_ms >= self.hiccup_ms * once:
            return self.maybe_away(until_ms, once=False) or SeenTooBriefly(self._name, seen_ms, whole_ms)
        lost = not self._past[0]  # with the node that had asked; nobody knows how often answers used to come
        gap_ms = self.seen.gap_ms or self.seen.unasked_ms * (lost and self.seen.unasked_ms > _LAG)
        if gap_ms and (self.seen.bad or (lost and gap_ms > self.hiccup_ms + _HANDOVER)):
            return AnswersMissing(self._name, gap_ms, self._error_count() if self.seen.bad else None)
        ended = whole_ms > self.hiccup_ms or self.seen.good >= _ENDED  # else nobody saw how long this burst is
        return self.maybe_away(until_ms, once=once) or self.maybe_too_many(ended=ended)

    def maybe_too_many(self, *, ended: bool = True) -> Observation | None:
        """The same of the share alone. The worst burst is tolerated if it has `ended`, among several good answers."""
        asked, bad = self.seen.asked, self.seen.bad
        asked, bad = self._beside(self.seen.burst) if ended and asked - bad > _ENDED else (asked, bad)
        return None if self._kept(asked, bad) else self._too_many_errors()

    def maybe_away(self, until_ms: int, *, once: bool = True) -> Observation | None:
        """The same of outages alone. After a one-shot fault nothing else tells, so all the time between two good
        answers counts."""
        outage = self.seen.outage(until_ms)
        most_ms = max(self.seen.most_ms(until_ms), self.seen.failing_ms, self._stood_ms)
        if (most_ms if once else max(outage.about_ms, self.seen.failing_ms)) <= self.hiccup_ms:
            return None
        return OutageMaybeTooLong(self._name, outage.least_ms, most_ms, self.hiccup_ms)

    @property
    def really_seen(self) -> Stretch:
        """The answers that are reported."""
        return self.seen

    @property
    def down(self) -> bool:
        """Whether its last answer was bad."""
        return self.seen.present(0).answers > 0

    def troubled(self, now_ms: int) -> bool:
        """Whether it looks as if it had been broken. That proves nothing yet."""
        seen = self.seen
        return seen.outage(now_ms).about_ms > self.hiccup_ms or seen.bad > max(1, self.share * seen.asked)

    def standing(self, now_ms: int) -> Standing:
        """Whether the service is healthy now."""
        seen = self.seen
        lately = now_ms - seen.last_ms <= self._lately_ms and not seen.present(now_ms).answers
        kept = self._kept(seen.asked, seen.bad) if self._faults else seen.bad <= self.share * seen.asked
        whole = seen.good >= self._healthy and now_ms - seen.good_ms >= _STEADY and seen.by_chance(0.5) < _HALF
        few = seen.answers < _TELLING
        if lately and whole and (kept or (seen.luck < _CHANCE and seen.as_promised)):
            if chance(self.share, *seen.others) < self._risk or seen.outage(now_ms).least_ms > self.hiccup_ms:
                return Standing(True, since_ms=max(seen.good_ms, seen.back_ms), ill_ms=seen.ill_ms)
            return Standing(True, since_ms=seen.back_ms)
        if seen.luck > _LUCKY and (violation := self.broken(now_ms, over=True)):
            return Standing(False, violation, ill_ms=seen.ill_ms, broke=self.broke(now_ms), few=few)
        if seen.bad > 1 or (seen.bad and whole):
            return Standing(None, self._too_many_errors(), few=few)
        return Standing(None, TooFewGoodAnswers(self._name, seen.good), few=few)

    def _kept(self, asked: float, bad: float) -> bool:
        """Whether none of these answers was bad, or so few that one more would be allowed, too."""
        return bad <= 0 or bad + 1 <= self.share * asked

    def _too_long(self, outage: Outage, *, over: bool) -> bool:
        """Whether the service was certainly away for longer than it may be, and not by chance. An outage may begin with
        any answer, so each has a part of the risk; before the end, the sum of 1 / asked² is finite."""
        if outage.answers < (2 if over else self._in_a_row) or outage.least_ms < self.hiccup_ms + self._clearly_ms:
            return False
        part = _BESIDE * outage.answers / self.seen.answers if over else (1 + self.seen.asked) ** -2
        usual = (self._past[1] + 0.5) / (self._past[0] + 1)  # after Krichevsky and Trofimov
        return chance(min(self.share, usual), outage.asked, outage.bad) < self._risk * part

    def _too_many(self, *, over: bool) -> bool:
        """Whether certainly more answers were wrong than may be, beside one burst, and than were before."""
        (asked, bad), (past, ill) = self._beside(self.seen.widest), self._past
        if not over or chance(self.share, asked, bad) >= _BESIDE * self._risk:
            return False
        return not ill or chance(1 - bad / asked, past, past - ill) < _ALIKE

    def _beside(self, burst: tuple[float, float]) -> tuple[float, float]:
        """How many answers there were beside the worst burst, which is tolerated, and how many of them were bad."""
        return self.seen.asked - burst[1], self.seen.bad - burst[0]


class OfAnswers(Promise):
    """That of a probe which is asked one answer at a time."""

    def __init__(self, probe: ResolvedProbe, share: float) -> None:
        # The next question follows within its interval, or once the last one has had its time.
        super().__init__(probe, share, int(2000 * probe.interval_seconds), timeout_ms=int(1000 * probe.timeout_seconds))
        self._in_a_row = probe.failure_threshold
        self._lately_ms = int(2000 * probe.interval_seconds) + _LAG

    def compare(self, before: Sequence[Answer]) -> None:
        super().compare(before)
        self._usual_ms = max((one.end_ms - one.begin_ms for one in before), default=0)

    def take(self, one: Answer, window: tuple[int, int] = ALWAYS) -> None:
        super().take(one, window)
        took_ms = one.end_ms - one.begin_ms
        self._stood_ms = max(self._stood_ms, took_ms - self._usual_ms - _JITTER)
        self._lately_ms = max(self._lately_ms, 2 * took_ms * (not one.bad) + _LAG)


class OfRequests(Promise):
    """That of a probe of traffic: all requests of a second count together, and errors come by chance, too. So
    `evidence` says what is certain."""

    _clearly_ms = 2_000

    def __init__(self, probe: ResolvedProbe, share: float, risk: float, below_ms: float = 0) -> None:
        """Requests that take `below_ms` or longer are bad, too; 0: only failed ones are."""
        super().__init__(probe, share, _SPEAKS // 2, risk)
        self._below_ms, self.seen.grain_ms = below_ms, 1000
        self._breach = Breach(share, risk, max(1, probe.hiccup_seconds))

    def compare(self, before: Sequence[Answer]) -> None:
        super().compare(before)
        busy = [one.begin_ms for one in before if one.asked]
        if len(busy) > 1:
            self.seen.rate = 1000 * self._past[0] / (busy[-1] + 1000 - busy[0])
            due_ms = int(1000 + 2000 / self.seen.rate) if self.seen.rate else _SPEAKS  # two more were due
            self.seen.speaks_ms = min(_SPEAKS, 2 * (busy[-1] - busy[0]) // (len(busy) - 1), due_ms)

    def take(self, one: Answer, window: tuple[int, int] = ALWAYS) -> None:
        self._breach.see(one.asked, one.bad)
        if one.asked:  # else the last answers speak for this second, too
            super().take(one, window)

    def _too_many(self, *, over: bool) -> bool:
        return super()._too_many(over=over or self._breach.refuted)

    def _error_count(self) -> ErrorCount:
        mostly_slow = self.seen.failed * 2 < self.seen.bad
        if self._below_ms and mostly_slow:
            return SlowRequests(self._name, self.seen.asked, self.seen.bad, self._below_ms)
        return FailedRequests(self._name, self.seen.asked, self.seen.bad)


class OfThroughput(OfRequests):
    """More than `bound` requests a second succeed. What is missing is a share with a promise of its own. Seconds
    are summed up for that, so outages and numbers of requests are taken from the seconds themselves."""

    def __init__(self, probe: ResolvedProbe, bound: float, risk: float) -> None:
        super().__init__(probe, _ROOM / (1 + _ROOM), risk)
        self._breach = Breach(self.share, risk, ceil(max(1, probe.hiccup_seconds) / _TOGETHER))
        self._bound, self._succeeded, self._seconds = bound, 0.0, 0
        self._last: list[float] = []
        self._real = OfRequests(probe, self.share, risk)

    @property
    def really_seen(self) -> Stretch:
        return self._real.seen

    def compare(self, before: Sequence[Answer]) -> None:
        Promise.compare(self, before)
        self._real.compare(before)

    def away(self, until_ms: int, *, over: bool = True) -> Observation | None:
        return self._real.away(until_ms, over=over) or super().away(until_ms, over=over)

    def maybe_away(self, until_ms: int, *, once: bool = True) -> Observation | None:
        return self._real.maybe_away(until_ms, once=once) or super().maybe_away(until_ms, once=once)

    def take(self, one: Answer, window: tuple[int, int] = ALWAYS) -> None:
        self._real.take(one, window)
        self._last.append(one.asked - one.bad)
        if len(self._last) < _TOGETHER:
            return
        succeeded, self._last = sum(self._last), []
        self._succeeded += succeeded
        missing = max(0.0, 1 - succeeded / (self._bound * (1 + _ROOM) * _TOGETHER))
        bad = min(missing, 0.5) if succeeded else 1.0  # whoever succeeds is served
        begin_ms = one.end_ms - 1000 * _TOGETHER
        Promise.take(self, Answer(begin_ms, one.end_ms, FULL, FULL * bad), window)
        self._breach.see(FULL, FULL * missing)
        self._seconds += _TOGETHER

    def take_late(self, one: Answer) -> None:
        self._real.take_late(one)  # of the throughput they were missing already

    def _error_count(self) -> ErrorCount:
        return LowThroughput(self._name, self._succeeded / max(self._seconds, 1), self._bound)

    def _kept(self, asked: float, bad: float) -> bool:
        return bad <= self.share * asked  # these are shares of a bound that has its room already


def promises(probe: ResolvedProbe, share: float | None, risk: float) -> list[Promise]:
    """The promises of a probe, in the order of its counts (`requests`). They share the risk that one is called broken
    though it is kept. `share` is what an assertion allows, which takes the place of the default."""
    if probe.type != "traffic":
        own = probe.expect.get("errorShareBelow", ERROR_SHARE)
        return [OfAnswers(probe, share if share is not None and own == ERROR_SHARE else own)]
    expect = TrafficProbe.of(probe).expect
    errors, latency, bound = expect.error_share_below, expect.latency, expect.requests_per_second_above
    risk /= sum(promise is not None for promise in (errors, latency, bound))
    found: list[Promise] = []
    if errors is not None:
        found.append(OfRequests(probe, errors, risk))
    if latency is not None:
        found.append(OfRequests(probe, 1 - latency.for_share, risk, latency.below_ms))
    if bound is not None:
        found.append(OfThroughput(probe, bound, risk))
    return found
