"""Samples are numbered, kept until no task is left, and resent until acknowledged; a new leader gets them all."""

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

_KEPT: Final = 20_000  # The oldest are dropped, so a new leader evaluates only the last hours.
_SENT_AT_ONCE: Final = 1_000
_HEARD_WITHIN: Final = 1.0  # Unacknowledged samples are sent again after this time.
_RECENT: Final = 60  # Traffic buckets that are kept between tasks, as the baseline of the next one.

_FAILED: Final = traffic.TrafficExpected(error_share_below=0.01)
_ALL: Final = TrafficProbe(traffic.TrafficParameters(), _FAILED)


class Observer:
    """Collects this node's samples and sends them to the leader. Use it only on the event loop's thread."""

    def __init__(
        self,
        peer: ThisPeer,
        *,
        set_probes: Callable[[Mapping[str, ResolvedProbe]], None],
        set_loads: Callable[[Mapping[str, ResolvedLoad]], None],
        latest_health: Callable[[], HealthReading],
        latest_analysis: Callable[[], AnalystReport],
        set_write_audits: Callable[[Mapping[str, Kept]], None] = lambda audits: None,
    ) -> None:
        """Create the reporter.

        Args:
            peer: The context of this peer.
            set_probes: Replaces the set of running probes. Their results must be passed to `on_probe_result`.
            set_loads: Replaces the set of running loads. Their traffic must be passed to `on_load_bucket`.
            latest_health: Returns the latest sample of the node's health.
            latest_analysis: Returns the analyst's latest report.
            set_write_audits: Replaces the set of write audits, before `set_loads` is called. Their results must be
                passed to `on_write_audit`.
        """
        self._peer = peer
        self._keep = set_write_audits
        self._ask = set_probes
        self._load = set_loads
        self._reading = latest_health
        self._readings: deque[Sent] = deque(maxlen=_KEPT)
        self._copy: tuple[Sent, ...] = ()
        self._last = 0  # Samples are numbered from 1.
        self._leader: tuple[str | None, int] = None, 0  # The recipient of the samples, and its term.
        self._heard = 0
        self._sent = 0
        self._sent_at = float("-inf")
        self._asking = Asking()
        self._asserting = Asserting(latest_analysis)
        self._seen: tuple[object, object] = None, None  # The tasks and nodes at the last refresh.
        self._tasks: dict[str, Task] = {}  # Excludes tasks that await approval, which may take days.
        self._asked: dict[str, tuple[str, ProbeSource]] = {}
        self._traffic: dict[tuple[str, int], TrafficProbe] = {}
        self._health: dict[tuple[str, int], float] = {}
        self._health_number = 0
        self._recent: deque[tuple[int, bytes]] = deque(maxlen=_RECENT)
        self._wake = asyncio.Event()
        peer.mailbox.register(Heard, self._on_heard)
        peer.log.on_applied(self._look)
        peer.log.on_change(self._wake.set)

    # ---- Collecting samples

    def take(self, bucket: bytes) -> None:
        """Sample one second of proxy traffic, and the node's health if it has been updated."""
        now_ms = self._now_ms()
        if not self._tasks:
            self._recent.append((now_ms, bucket))
            return
        self._recent.clear()  # Traffic under faults is no baseline for the next task.
        client_sample = reading_of(now_ms, bucket, _ALL)
        self._add(
            "",
            ClientTrafficSource(),
            replace(client_sample, counts=(*client_sample.counts, (Arrived.of(bucket).kept, 0))),
        )
        for (task_id, index), probe in self._traffic.items():
            if probe.parameters.load is None:
                self._add(task_id, ProbeSource(index), reading_of(now_ms, bucket, probe))
        for sample in self._asserting.take(now_ms, bucket):
            self._put(sample)
        health_sample = self._reading()
        if health_sample.number != self._health_number:
            self._health_number = health_sample.number
            for (task_id, index), threshold in self._health.items():
                self._add(task_id, ProbeSource(index), _of_health(now_ms, health_sample, threshold))

    def loaded(self, key: str, bucket: bytes) -> None:
        """Sample one second of a load's traffic. `key` has the form `TASK/INDEX`."""
        owner_id, _, load_index = key.rpartition("/")
        owner = self._peer.state.tasks.get(owner_id)
        if owner is None:
            return  # These are the last requests of a task that has ended.
        now_ms = self._now_ms()
        name = owner.orchestration.load[int(load_index)].name
        whole_load = TrafficProbe(traffic.TrafficParameters(load=name), _FAILED)
        self._add(owner_id, ClientTrafficSource(), reading_of(now_ms, bucket, whole_load))
        for (task_id, index), probe in self._traffic.items():
            if task_id == owner_id and probe.parameters.load == name:
                self._add(task_id, ProbeSource(index), reading_of(now_ms, bucket, probe))

    def tallied(self, key: str, tally: Tally) -> None:
        """Record the progress of a load's write audit. `key` has the form `TASK/INDEX`."""
        task_id, _, load_index = key.rpartition("/")
        if (task := self._peer.state.tasks.get(task_id)) is not None:
            claims = [(assertion.claim, assertion.of) for assertion in task.orchestration.assertions]
            assertion_index = claims.index((Claim.LEDGER, task.orchestration.load[int(load_index)].name))
            self._add(task_id, AssertionSource(assertion_index), Reading(self._now_ms(), ((0, 0),), tally=tally))

    def answered(self, key: str, failure: ProbeFailure | None, took_ms: float, value: float | None = None) -> None:
        """Record the result of a probe. `value` is the number that it read, if its type reads one."""
        if key in self._asked:
            started_ms = self._now_ms() - int(took_ms)
            self._add(*self._asked[key], Reading(started_ms, _counts_of(failure), failure, value, int(took_ms)))

    def readings(self) -> tuple[Sent, ...]:
        """Return all buffered samples. The same tuple is returned until a sample is added."""
        self._copy = self._copy or tuple(self._readings)
        return self._copy

    def _add(self, task_id: str, source: ReadingSource, sample: Reading) -> None:
        self._put(Sent(task_id, source, sample))

    def _put(self, sample: Sent) -> None:
        self._readings.append(sample)
        self._copy = ()
        self._last += 1
        self._wake.set()

    def _now_ms(self) -> int:
        return int(self._peer.clock.wall() * 1000)

    # ---- Assigning probes and loads

    def _look(self) -> None:
        """Recompute this node's probes, loads and write audits if the tasks or nodes have changed."""
        state = self._peer.state
        if self._seen[0] is state.tasks and self._seen[1] is state.nodes:
            return
        self._seen = state.tasks, state.nodes
        probes: dict[str, ResolvedProbe] = {}
        loads: dict[str, ResolvedLoad] = {}
        write_audits: dict[str, Kept] = {}
        previous = self._traffic
        self._traffic = {}
        self._health = {}
        self._asked = {}
        self._tasks = {
            task_id: task for task_id, task in state.tasks.items() if task.status is not TaskStatus.AWAITING_APPROVAL
        }
        for task_id, task in self._tasks.items():
            for index, (probe, nodes) in enumerate(
                zip(task.orchestration.steady_state, self._asking.of(task, state.nodes), strict=True)
            ):
                if probe.type == traffic.PROBE.type:
                    self._traffic[task_id, index] = previous.get((task_id, index)) or self._begin(task_id, index, probe)
                elif self._peer.name not in nodes:
                    continue
                elif probe.type == health.PROBE.type:
                    self._health[task_id, index] = from_plain(probe.expect, health.HealthExpected).above
                else:
                    probes[f"{task_id}/{index}"] = probe
                    self._asked[f"{task_id}/{index}"] = task_id, ProbeSource(index)
            for index, load in enumerate(task.orchestration.load):
                senders = askers(load.sent_by, task, state.nodes)
                if self._peer.name in senders and load.sends.ledger is not None:
                    read_back_due = task.status is TaskStatus.RECOVERING
                    write_audits[f"{task_id}/{index}"] = Kept(
                        load.sends, len(senders), read_back_due, patience(task.orchestration)
                    )
                if self._peer.name in senders and task.status is not TaskStatus.PAUSED:
                    rate = load.sends.requests_per_second / len(senders)
                    loads[f"{task_id}/{index}"] = replace(load, sends=replace(load.sends, requests_per_second=rate))
        for sample in self._asserting.look(self._tasks.values(), self._recent):
            self._put(sample)
        self._ask(probes)
        self._keep(write_audits)
        self._load(loads)
        if not self._tasks:
            self._readings.clear()
            self._copy = ()

    def _begin(self, task_id: str, index: int, probe: ResolvedProbe) -> TrafficProbe:
        """Create a traffic probe. If it watches proxies, sample the preceding minute as its baseline."""
        traffic_probe = TrafficProbe.of(probe)
        if traffic_probe.parameters.load is None:
            for at_ms, bucket in self._recent:
                self._add(task_id, ProbeSource(index), reading_of(at_ms, bucket, traffic_probe))
        return traffic_probe

    # ---- Sending samples to the leader

    async def run(self) -> None:
        """Send new samples to the leader, and resend unacknowledged ones, until cancelled."""
        while True:
            self._send()
            await woken(self._wake, _HEARD_WITHIN if self._heard < self._last and self._readings else None)
            self._wake.clear()

    def _send(self) -> None:
        status = self._peer.log.status()
        now = self._peer.clock.boot()
        if (status.leader, status.term) != self._leader:
            self._leader = status.leader, status.term
            self._heard = self._sent = 0
        if status.leader is None or (self._heard < self._sent and now - self._sent_at < _HEARD_WITHIN):
            return  # Newer samples must not overtake a batch that may have been lost.
        oldest = self._last - len(self._readings) + 1
        first = max(self._heard + 1, oldest)
        batch = tuple(islice(self._readings, first - oldest, first - oldest + _SENT_AT_ONCE))
        if batch and self._peer.mailbox.send(status.leader, Readings(self._peer.incarnation, first, batch)):
            self._sent = first + len(batch) - 1
            self._sent_at = now

    def _on_heard(self, sender: str, message: Heard) -> None:
        if (sender, message.term) == self._leader and message.incarnation == self._peer.incarnation:
            self._heard = max(self._heard, min(message.last, self._last))
            self._wake.set()


def _counts_of(failure: ProbeFailure | None) -> tuple[tuple[int, int]]:
    """Return the counts of a sample that holds a single probe result."""
    if failure is None:
        return ((1, 0),)
    if isinstance(failure, MeasurementFailure):
        return ((0, 0),)
    return ((1, 1),)


def _of_health(now_ms: int, health_sample: HealthReading, threshold: float) -> Reading:
    failure: ProbeFailure | None = None
    if health_sample.score is None:
        failure = HealthScoreUnavailable(health_sample.told)
    elif health_sample.score < threshold:
        failure = HealthScoreTooLow(health_sample.score, threshold, health_sample.told)
    return Reading(now_ms, _counts_of(failure), failure)
