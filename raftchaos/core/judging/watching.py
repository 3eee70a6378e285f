"""All that was seen of one probe: for each part under faults, and for the health of the service since a moment."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from raftchaos import limits
from raftchaos.core.judging.parts import Part, Place
from raftchaos.core.judging.promises import Promise, Standing
from raftchaos.core.judging.readings import Reading
from raftchaos.core.judging.rhythm import Rhythm, rhythm
from raftchaos.core.judging.stragglers import Stragglers
from raftchaos.core.judging.stretch import Answer
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.model.probes import traffic
from raftchaos.model.reasons.observations import (
    LatestRequestsFailed,
    NoNodeCanProbe,
    NotProbedYet,
    NoTrafficToObserve,
    Observation,
    ProbeCouldNotRun,
    ProbeNotReported,
    RequestsHanging,
)
from raftchaos.model.resolved import Askers, ResolvedProbe
from raftchaos.records.record import INTEGER

_SILENCE: Final = limits.FAILURE_AFTER + 2 * limits.PING_INTERVAL  # seconds until a lost node has a successor
_RECENT: Final = 300_000  # ms; a new phase begins some time before the leader has judged the last one
_LAG: Final = 2_000  # ms until a second has arrived from all nodes; later ones count for the next
_LATE: Final = 12_000  # ms after a fault in which some of its clients are answered, if they ever are
_NEVER: Final = 35_000  # ms after a fault until all are: clients seldom wait for more than half a minute
_QUIET: Final = 60.0  # seconds without any request, after which nobody can tell how the service does
_PAST: Final = 100  # answers that say how a service was before the faults
_TIMES: Final = 10_000  # answers whose response times are kept

Make = Callable[[], list[Promise]]
"""The promises of a probe for another stretch of time."""
_Parts = dict[tuple[Place, str], list[Promise]]


class ProbeWatch(ABC):
    """Sorts the answers to one probe into the parts of its task."""

    def __init__(self, probe: ResolvedProbe, make: Make) -> None:
        self.probe, self._make = probe, make
        self._parts: _Parts = {}
        self._health: dict[str, list[Promise]] = {}
        self._past: dict[str, deque[tuple[Answer, ...]]] = {}  # before the first fault
        self._first_ms = 0
        self._since_ms = 0
        self._recent: deque[tuple[str, tuple[Answer, ...]]] = deque()
        self.asked = self.bad = self.unknown = 0
        """How often it was asked, how often the answer was bad, and how often it could not be asked."""
        self.found: float | None = None
        """The last number that an answer had."""
        self.took: deque[tuple[int, int]] = deque(maxlen=_TIMES)
        """When the last answers were asked for, and how many milliseconds each took."""

    @abstractmethod
    def hear(self, now_ms: int, node: str, reading: Reading) -> None:
        """The next reading of a node."""

    @abstractmethod
    def look(self, now_ms: int, parts: Sequence[Part], until_ms: int) -> None:
        """Sort what was heard into these parts; all that was asked before `until_ms` has arrived."""

    @abstractmethod
    def blind(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        """Return why the service cannot be observed now by the nodes that are to probe it, or None if it can."""

    def waits(self, now_ms: int, part: Part) -> bool:
        """Whether somebody who asked before the fault was off may still wait for the answer."""
        asked_ms = min((some[0].seen.last_ms for some in self._health.values()), default=0)
        return asked_ms < part.off_ms and now_ms - part.off_ms < 1000 * self.probe.timeout_seconds + _LAG

    def enter(self, since_ms: int, first_ms: int) -> None:
        """Only what was asked since then says how healthy the service is. The first fault began at `first_ms`."""
        self._first_ms = first_ms
        if since_ms != self._since_ms:
            self._since_ms, self._health = since_ms, {}
            for asker, answers in self._recent:
                self._look_after(asker, answers)

    def standing(self, now_ms: int) -> Standing:
        """How healthy the service is now: as it is for the asker that finds it worst."""
        found = [one.standing(now_ms) for one in self.health]
        if not found:
            return Standing(None, NotProbedYet(self.probe.name))
        worst = min(found, key=lambda one: (one.holds is not False, one.holds is True))
        if not worst.holds:
            return worst
        since_ms, ill_ms = (max(getattr(one, of) for one in found) for of in ("since_ms", "ill_ms"))
        return Standing(True, since_ms=since_ms, ill_ms=ill_ms)

    @property
    def health(self) -> list[Promise]:
        """Its promises since that moment, of each asker."""
        return [one for some in self._health.values() for one in some]

    def rhythm(self, off_ms: int) -> Rhythm | None:
        """That of its outages, if the last fault ended then and all its answers are still known."""
        answers = [some[0] for asker, some in self._recent if asker == self._recent[-1][0]]
        return rhythm(answers, off_ms) if answers and answers[0].begin_ms < self._first_ms else None

    def of(self, part: Part) -> list[Promise]:
        """Its promises in a part, of each asker. Without any answer they have seen nothing."""
        return [one for (place, _), some in self._parts.items() if place == part.place for one in some] or self._make()

    def again(self, part: Part) -> list[Promise]:
        """The same of what was asked lately, if the part had been like this."""
        found: _Parts = {}
        for asker, answers in self._recent:
            self._sort(found, part, asker, answers)
        return [one for some in found.values() for one in some] or self._make()

    def keep(self, parts: Iterable[Part]) -> None:
        """All others are judged."""
        places = {part.place for part in parts}
        self._parts = {key: some for key, some in self._parts.items() if key[0] in places}

    def _take(self, asker: str, answers: tuple[Answer, ...], parts: Iterable[Part]) -> None:
        """The next answer, one for each promise."""
        self._recent.append((asker, answers))
        if answers[0].begin_ms < self._first_ms:
            self._past.setdefault(asker, deque(maxlen=_PAST)).append(answers)
        while self._recent[0][1][0].begin_ms < answers[0].begin_ms - _RECENT:
            self._recent.popleft()
        for part in parts:
            self._sort(self._parts, part, asker, answers)
        self._look_after(asker, answers)

    def _sort(self, found: _Parts, part: Part, asker: str, answers: tuple[Answer, ...]) -> None:
        for place, one in enumerate(answers):
            window = part.window(one.begin_ms, one.end_ms, good=not one.bad)
            sent_ms = (one.begin_ms if one.took_ms > 1000 else one.end_ms) - one.took_ms  # who is slow may be early
            if window and (one.bad or sent_ms >= window[0]):
                self._in(found, part, asker)[place].take(one, window)
            elif one.bad and (window := part.window(min(one.end_ms, one.begin_ms + 1000) - 1, 0, good=False)):
                within = round(one.asked * (one.begin_ms + 1000 - window[0]) / 1000)  # the fault began in this second
                self._in(found, part, asker)[place].take_late(one._replace(asked=max(one.bad, within), waited=0))

    def _in(self, found: _Parts, part: Part, asker: str) -> list[Promise]:
        key = part.place, asker
        return found.get(key) or found.setdefault(key, self._made(asker))

    def _look_after(self, asker: str, answers: tuple[Answer, ...]) -> None:
        if answers[0].begin_ms >= self._since_ms:
            if asker not in self._health:
                self._health[asker] = self._made(asker)
            for promise, one in zip(self._health[asker], answers, strict=True):
                promise.take(one)

    def _made(self, asker: str) -> list[Promise]:
        """Promises that know how the service was before."""
        made = self._make()
        past = [some for some in self._past.get(asker, ()) if some[0].begin_ms < self._first_ms]
        for place, one in enumerate(made if self._first_ms < INTEGER else ()):
            one.compare([some[place] for some in past])
        return made


class AskedWatch(ProbeWatch):
    """Of a probe that nodes ask, one answer at a time."""

    def __init__(self, probe: ResolvedProbe, make: Make) -> None:
        super().__init__(probe, make)
        self._heard: list[tuple[str, Answer]] = []
        self._found_ms = 0  # when `found` was asked: a new leader hears an earlier asker after the present one
        self._heard_ms: dict[str, int] = {}
        self._unknown: dict[str, tuple[int, ProbeFailure | None]] = {}  # inconclusive results in a row, and the last
        self._there_ms = 0  # when there last was a node to ask
        self._late_ms = int(probe.expect.get("belowMs") or 1000 * probe.timeout_seconds)

    def hear(self, now_ms: int, node: str, reading: Reading) -> None:
        asked, bad = reading.counts[0]
        self.asked, self.bad, self.unknown = self.asked + asked, self.bad + bad, self.unknown + (not asked)
        if reading.found is not None and reading.at_ms >= self._found_ms:
            self.found, self._found_ms = reading.found, reading.at_ms
        self._heard_ms[node] = now_ms
        self._unknown[node] = (0, None) if asked else (self._unknown.get(node, (0, None))[0] + 1, reading.failure)
        failure = reading.failure if bad else None
        if asked and (not bad or reading.took_ms >= self._late_ms):  # an error that comes at once is no fast answer
            self.took.append((reading.at_ms, reading.took_ms))
        answer = Answer(reading.at_ms, reading.at_ms + reading.took_ms, asked, bad, failure)
        self._heard.append((node if self.probe.asked_by is not Askers.ONE else "", answer))

    def look(self, now_ms: int, parts: Sequence[Part], until_ms: int) -> None:
        heard, self._heard = self._heard, []
        for asker, answer in heard:
            self._take(asker, (answer,), parts)

    def blind(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        probe = self.probe
        patience = _SILENCE + probe.failure_threshold * probe.interval_seconds + probe.timeout_seconds
        self._there_ms = now_ms if nodes else self._there_ms or now_ms
        if now_ms - self._there_ms > 1000 * patience:
            return NoNodeCanProbe(probe.name)
        # whoever is to ask again, after others did, has its time from now on
        self._heard_ms = {node: self._heard_ms.get(node, now_ms) for node in nodes}
        for node in nodes:
            count, failure = self._unknown.get(node, (0, None))
            if count >= probe.failure_threshold:
                return ProbeCouldNotRun(probe.name, node, count, failure)
            silent = (now_ms - max(self._heard_ms[node], self._since_ms)) / 1000
            if silent > patience:
                return ProbeNotReported(probe.name, node, silent)
        return None


class TrafficWatch(ProbeWatch):
    """Of a probe of traffic: the seconds of all nodes are added up and judged in their order.

    A request counts once, when it has ended. If that is after a fault under which it was sent, and it went wrong, it
    counts for that fault. If requests piled up in a second, or only waited, the next answers say how it was:
    clients that give up were not served from the first second on.
    """

    def __init__(self, probe: ResolvedProbe, make: Make) -> None:
        super().__init__(probe, make)
        self._open: dict[int, Reading] = {}  # sums of the seconds that are not judged yet
        self._hung: list[int] = []
        self._judged = self._asked_ms = self._began_ms = 0
        self._stragglers = Stragglers()
        self._usual_ms = 0  # the longest that an answer ever took

    def hear(self, now_ms: int, node: str, reading: Reading) -> None:
        self._began_ms = self._began_ms or now_ms
        second = max(reading.at_ms // 1000, self._judged + 1)
        known = self._open.get(second)
        self._open[second] = reading if known is None else _together(known, reading)
        asked, bad = max(reading.counts)
        self.asked, self.bad = self.asked + asked, self.bad + bad

    def look(self, now_ms: int, parts: Sequence[Part], until_ms: int) -> None:
        if now_ms - self._began_ms < _LAG:
            return  # else the past of the first node that tells would be judged alone
        for second in sorted(second for second in self._open if 1000 * second <= max(now_ms - _LAG, until_ms + 999)):
            self._judge(second, self._open.pop(second), parts)
        waited = until_ms and now_ms - until_ms >= _LATE
        if waited and len(self._hung) * 1000 > max(self._usual_ms, 1000 * self.probe.hiccup_seconds):
            self._resolve((Answer(0, 0, 1, 1),) * len(self._make()), parts)  # longer than anybody ever waited
        for part in parts if until_ms and now_ms - until_ms >= _NEVER else ():
            if part.off_ms == until_ms and (lost := self._stragglers.give_up(part)):
                for promise in self._in(self._parts, part, ""):
                    promise.take_late(Answer(until_ms, now_ms, lost, lost, failed=lost, waited=lost))

    def blind(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        if (now_ms - max(self._asked_ms, self._began_ms, self._since_ms)) / 1000 < _QUIET or not self._began_ms:
            return None
        return NoTrafficToObserve(self.probe.name, _QUIET, from_load=bool(self.probe.parameters.get("load")))

    def waits(self, now_ms: int, part: Part) -> bool:
        return self._stragglers.wait(part) or (bool(self._hung) and now_ms - part.off_ms < _LATE)

    def standing(self, now_ms: int) -> Standing:
        found = super().standing(now_ms)
        if self._hung and found.holds is not False:
            return Standing(None, RequestsHanging(self.probe.name, len(self._hung)))
        lately = (zip(self.health, one.counts, strict=False) for one in self._open.values())
        if found.holds and any(bad > one.share * asked for some in lately for one, (asked, bad) in some):
            return Standing(None, LatestRequestsFailed(self.probe.name))
        return found

    def _judge(self, second: int, one: Reading, parts: Sequence[Part]) -> None:
        self._judged, waited = second, self._stragglers.waiting.requests
        span = 1000 * (second - 1), 1000 * second
        for part, ended, most in self._stragglers.see(span[1], one, parts):
            for promise, (_, bad) in zip(self._in(self._parts, part, ""), one.counts, strict=True):
                promise.take_late(Answer(*span, ended, min(bad, most), failed=min(one.failed, most), waited=ended))
        piled_up = one.waiting.requests > 2 * waited + one.counts[0][0] and not any(bad for _, bad in one.counts)
        if one.hung or piled_up:
            self._hung.append(second)
            self._asked_ms = 1000 * second
            return
        answers = tuple(Answer(*span, asked, bad, None, one.failed, one.took_ms, waited) for asked, bad in one.counts)
        if one.counts[0][0]:
            self._asked_ms = 1000 * second
            # quick answers come from others than those who had waited: these have failed, or still wait
            others = Answer(0, 0, 1, 1) if one.failed else Answer(0, 0, 0)
            quick = one.took_ms < 500 * len(self._hung)
            self._resolve(tuple(others if quick and like.served else like for like in answers), parts)
            self._usual_ms = max(self._usual_ms, one.took_ms)
        self._take("", answers, parts)

    def _resolve(self, like: tuple[Answer, ...], parts: Sequence[Part]) -> None:
        """The seconds in which nobody was answered were like these answers."""
        hung, self._hung = self._hung, []
        for second in hung:
            begin_ms, end_ms = 1000 * (second - 1), 1000 * second
            bad = Answer(begin_ms, end_ms, 1, 1, open=True)
            good = Answer(
                begin_ms, max(end_ms, like[0].end_ms), min(1, like[0].asked), took_ms=like[0].took_ms, open=True
            )
            self._take("", tuple(good if one.served else bad for one in like), parts)


def _together(one: Reading, other: Reading) -> Reading:
    """The same second of two nodes."""
    counts = zip(one.counts, other.counts, strict=False)
    return Reading(
        one.at_ms,
        tuple((asked + more, bad + worse) for (asked, bad), (more, worse) in counts),
        took_ms=max(one.took_ms, other.took_ms),
        waiting=one.waiting.plus(other.waiting),
        failed=one.failed + other.failed,
    )


def watch_of(probe: ResolvedProbe, make: Make) -> ProbeWatch:
    """The watch for a probe."""
    return (TrafficWatch if probe.type == traffic.PROBE.type else AskedWatch)(probe, make)
