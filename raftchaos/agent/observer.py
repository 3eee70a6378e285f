"""What this node sees of the services while tasks run, and how the leader hears of it.

It asks the probes and sends the loads that fall to it, and counts the requests that its proxies relay. Readings are
numbered and kept until no task is left. A leader acknowledges what it has heard; a new one has heard nothing, so it
gets all again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from itertools import islice
from typing import Final

from msgspec.structs import replace

from raftchaos.agent.asserting import Asserting
from raftchaos.agent.pauses import woken
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.asking import Asking, askers
from raftchaos.core.foretold import AnalystReport
from raftchaos.core.judging.ledger import patience
from raftchaos.core.judging.readings import (
    AssertionSource,
    ClientTrafficSource,
    Heard,
    ProbeSource,
    Reading,
    Readings,
    ReadingSource,
    Sent,
)
from raftchaos.core.judging.requests import TrafficProbe, reading_of
from raftchaos.core.measures.cells import Arrived
from raftchaos.core.measures.health_spans import HealthReading
from raftchaos.core.measures.ledger import Kept, Tally
from raftchaos.model.probe_failures import HealthScoreTooLow, HealthScoreUnavailable, MeasurementFailure, ProbeFailure
from raftchaos.model.probes import health, traffic
from raftchaos.model.resolved import Claim, ResolvedLoad, ResolvedProbe
from raftchaos.model.statuses import TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.records.record import from_plain

_KEPT: Final = 20_000  # readings; the oldest go first: a new leader then judges from the last hours
_SENT_AT_ONCE: Final = 1_000
_HEARD_WITHIN: Final = 1.0  # seconds; what a leader has not acknowledged by then is sent again
_RECENT: Final = 60  # cells of a second that are kept while there is no task, to judge the time before the next one

_FAILED: Final = traffic.TrafficExpected(error_share_below=0.01)
_ALL: Final = TrafficProbe(traffic.TrafficParameters(), _FAILED)


class Observer:
    """Made for one start of a peer. All but `run` may be called from the loop's thread at any time."""

    def __init__(
        self,
        peer: ThisPeer,
        *,
        ask: Callable[[Mapping[str, ResolvedProbe]], None],
        load: Callable[[Mapping[str, ResolvedLoad]], None],
        reading: Callable[[], HealthReading],
        analysis: Callable[[], AnalystReport],
        keep: Callable[[Mapping[str, Kept]], None] = lambda ledgers: None,
    ) -> None:
        """`ask` has these probes asked from now on, and no others; each answer goes to
        `answered` with the key of its probe. `load` does the same with loads and `loaded`. `reading` is the newest one
        of the node's health, `analysis` what the analyst said last. `keep` has the ledgers of these loads kept, for
        `tallied`; it is called before `load`."""
        self._peer, self._keep = peer, keep
        self._ask, self._load, self._reading = ask, load, reading
        self._readings: deque[Sent] = deque(maxlen=_KEPT)
        self._copy: tuple[Sent, ...] = ()
        self._last = 0  # number of the newest reading, from 1
        self._leader: tuple[str | None, int] = None, 0  # whom the readings go to, and its term
        self._heard = self._sent = 0  # numbers of the last readings that it has acknowledged, and was sent
        self._sent_at = float("-inf")
        self._asking, self._asserting = Asking(), Asserting(analysis)
        self._seen: tuple[object, object] = None, None  # tasks and nodes that the questions below were made for
        self._tasks: dict[str, Task] = {}  # without those that wait for approval, maybe for days
        self._asked: dict[str, tuple[str, ProbeSource]] = {}
        self._traffic: dict[tuple[str, int], TrafficProbe] = {}
        self._health: dict[tuple[str, int], float] = {}
        self._health_number = 0
        self._recent: deque[tuple[int, bytes]] = deque(maxlen=_RECENT)
        self._wake = asyncio.Event()
        peer.mailbox.register(Heard, self._on_heard)
        peer.log.on_applied(self._look)
        peer.log.on_change(self._wake.set)

    # ---- what is seen

    def take(self, cell: bytes) -> None:
        """One second of the proxies' traffic, and the moment to look at the node's health."""
        now_ms = self._now_ms()
        if not self._tasks:
            self._recent.append((now_ms, cell))
            return
        self._recent.clear()  # what clients see under faults says nothing about the next task
        seen = reading_of(now_ms, cell, _ALL)
        self._add("", ClientTrafficSource(), replace(seen, counts=(*seen.counts, (Arrived.of(cell).kept, 0))))
        for (task, probe), question in self._traffic.items():
            if question.parameters.load is None:
                self._add(task, ProbeSource(probe), reading_of(now_ms, cell, question))
        for sent in self._asserting.take(now_ms, cell):
            self._put(sent)
        reading = self._reading()
        if reading.number != self._health_number:
            self._health_number = reading.number
            for (task, probe), above in self._health.items():
                self._add(task, ProbeSource(probe), _of_health(now_ms, reading, above))

    def loaded(self, key: str, cell: bytes) -> None:
        """One second of a load."""
        owner, _, place = key.rpartition("/")
        found = self._peer.state.tasks.get(owner)
        if found is None:
            return  # it has ended, and these are its last requests
        now_ms, name = self._now_ms(), found.orchestration.load[int(place)].name
        all_of_it = TrafficProbe(traffic.TrafficParameters(load=name), _FAILED)
        self._add(owner, ClientTrafficSource(), reading_of(now_ms, cell, all_of_it))
        for (task, probe), question in self._traffic.items():
            if task == owner and question.parameters.load == name:
                self._add(task, ProbeSource(probe), reading_of(now_ms, cell, question))

    def tallied(self, key: str, tally: Tally) -> None:
        """News of the ledger of a load."""
        owner, _, place = key.rpartition("/")
        if (found := self._peer.state.tasks.get(owner)) is not None:
            claims = [(one.claim, one.of) for one in found.orchestration.assertions]
            asserted = claims.index((Claim.LEDGER, found.orchestration.load[int(place)].name))
            self._add(owner, AssertionSource(asserted), Reading(self._now_ms(), ((0, 0),), tally=tally))

    def answered(self, key: str, failure: ProbeFailure | None, took_ms: float, value: float | None = None) -> None:
        """Record the result of a probe. `value` is the number that it read, if its type reads one."""
        if key in self._asked:
            started_ms = self._now_ms() - int(took_ms)
            self._add(*self._asked[key], Reading(started_ms, _counts_of(failure), failure, value, int(took_ms)))

    def readings(self) -> tuple[Sent, ...]:
        """All that are kept. It is the same tuple until there is a new one."""
        self._copy = self._copy or tuple(self._readings)
        return self._copy

    def _add(self, task: str, source: ReadingSource, reading: Reading) -> None:
        self._put(Sent(task, source, reading))

    def _put(self, sent: Sent) -> None:
        self._readings.append(sent)
        self._copy = ()
        self._last += 1
        self._wake.set()

    def _now_ms(self) -> int:
        return int(self._peer.clock.wall() * 1000)

    # ---- what is asked

    def _look(self) -> None:
        """Tasks or nodes may have changed, and with them what falls to this node."""
        state = self._peer.state
        if self._seen[0] is state.tasks and self._seen[1] is state.nodes:
            return
        self._seen = state.tasks, state.nodes
        asked: dict[str, ResolvedProbe] = {}
        loads: dict[str, ResolvedLoad] = {}
        ledgers: dict[str, Kept] = {}
        traffic_before, self._traffic, self._health, self._asked = self._traffic, {}, {}, {}
        self._tasks = {
            key: task for key, task in state.tasks.items() if task.status is not TaskStatus.AWAITING_APPROVAL
        }
        for key, task in self._tasks.items():
            for place, (probe, nodes) in enumerate(
                zip(task.orchestration.steady_state, self._asking.of(task, state.nodes), strict=True)
            ):
                if probe.type == traffic.PROBE.type:
                    self._traffic[key, place] = traffic_before.get((key, place)) or self._begin(key, place, probe)
                elif self._peer.name not in nodes:
                    continue
                elif probe.type == health.PROBE.type:
                    self._health[key, place] = from_plain(probe.expect, health.HealthExpected).above
                else:
                    asked[f"{key}/{place}"] = probe
                    self._asked[f"{key}/{place}"] = key, ProbeSource(place)
            for place, load in enumerate(task.orchestration.load):
                senders = askers(load.sent_by, task, state.nodes)
                if self._peer.name in senders and load.sends.ledger is not None:
                    due = task.status is TaskStatus.RECOVERING
                    ledgers[f"{key}/{place}"] = Kept(load.sends, len(senders), due, patience(task.orchestration))
                if self._peer.name in senders and task.status is not TaskStatus.PAUSED:
                    rate = load.sends.requests_per_second / len(senders)
                    loads[f"{key}/{place}"] = replace(load, sends=replace(load.sends, requests_per_second=rate))
        for sent in self._asserting.look(self._tasks.values(), self._recent):
            self._put(sent)
        self._ask(asked)
        self._keep(ledgers)
        self._load(loads)
        if not self._tasks:
            self._readings.clear()
            self._copy = ()

    def _begin(self, task: str, place: int, probe: ResolvedProbe) -> TrafficProbe:
        """Begin to count for a probe, with the minute before."""
        question = TrafficProbe.of(probe)
        for at_ms, cell in self._recent if question.parameters.load is None else ():
            self._add(task, ProbeSource(place), reading_of(at_ms, cell, question))
        return question

    # ---- how the leader hears of it

    async def run(self) -> None:
        """Send new readings to the leader at once, and again what it has not acknowledged, until cancelled."""
        while True:
            self._send()
            await woken(self._wake, _HEARD_WITHIN if self._heard < self._last and self._readings else None)
            self._wake.clear()

    def _send(self) -> None:
        status, now = self._peer.log.status(), self._peer.clock.boot()
        if (status.leader, status.term) != self._leader:
            self._leader = status.leader, status.term
            self._heard = self._sent = 0
        if status.leader is None or (self._heard < self._sent and now - self._sent_at < _HEARD_WITHIN):
            return  # what comes later must not overtake what may be lost on the way
        oldest = self._last - len(self._readings) + 1
        first = max(self._heard + 1, oldest)
        some = tuple(islice(self._readings, first - oldest, first - oldest + _SENT_AT_ONCE))
        if some and self._peer.mailbox.send(status.leader, Readings(self._peer.incarnation, first, some)):
            self._sent, self._sent_at = first + len(some) - 1, now

    def _on_heard(self, sender: str, message: Heard) -> None:
        if (sender, message.term) == self._leader and message.incarnation == self._peer.incarnation:
            self._heard = max(self._heard, min(message.last, self._last))
            self._wake.set()


def _counts_of(failure: ProbeFailure | None) -> tuple[tuple[int, int]]:
    """Return the `Reading.counts` of a single probe result."""
    if failure is None:
        return ((1, 0),)
    if isinstance(failure, MeasurementFailure):
        return ((0, 0),)
    return ((1, 1),)


def _of_health(now_ms: int, reading: HealthReading, above: float) -> Reading:
    failure: ProbeFailure | None = None
    if reading.score is None:
        failure = HealthScoreUnavailable(reading.told)
    elif reading.score < above:
        failure = HealthScoreTooLow(reading.score, above, reading.told)
    return Reading(now_ms, _counts_of(failure), failure)
