"""The series of samples of one probe, and their assignment to fault windows.

A `ProbeSeries` converts samples into measurements, one for each objective of the probe, and feeds them to two kinds of
objectives: those of each fault window that the measurement falls in, and those that track the *current health* since
the start of the task's present phase.

Measurements are kept apart by *vantage point*. That is the name of the node if several nodes run the probe
independently, and otherwise an empty string.
"""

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

_SILENCE: Final = limits.FAILURE_AFTER + 2 * limits.PING_INTERVAL
"""The time until another node takes over the probe of a lost node."""
_RECENT: Final = 300_000
"""How long measurements are kept for replay. A phase may begin well before the previous one has been evaluated."""
_LAG: Final = 2_000
"""The wait for all nodes to report a second of traffic. Samples that arrive later are added to the next second."""
_LATE: Final = 12_000
"""The time after a fault within which some of its stalled requests are answered, if any ever are."""
_NEVER: Final = 35_000
"""The time after a fault by which all of its requests have ended. Clients rarely wait for more than 30 seconds."""
_QUIET: Final = 60.0
"""The time without any request after which the service counts as unobservable."""
_PAST: Final = 100
"""The number of measurements before the first fault that form the baseline."""
_TIMES: Final = 10_000
"""The number of response times that are kept."""

_FAILED_REQUEST: Final = Answer(0, 0, asked=1, bad=1)
_NO_REQUEST: Final = Answer(0, 0, asked=0)

Make = Callable[[], list[Promise]]
"""Creates the objectives of a probe for a new window."""
_Parts = dict[tuple[Place, str], list[Promise]]
"""The objectives of a probe for each combination of window and vantage point."""


class ProbeWatch(ABC):
    """The measurements of one probe in one task, and the objectives that evaluate them."""

    def __init__(self, probe: ResolvedProbe, new_objectives: Make) -> None:
        self.probe = probe
        self._make = new_objectives
        self._parts: _Parts = {}
        self._health: dict[str, list[Promise]] = {}
        self._past: dict[str, deque[tuple[Answer, ...]]] = {}
        self._first_ms = 0
        self._since_ms = 0
        self._recent: deque[tuple[str, tuple[Answer, ...]]] = deque()
        self.asked = 0
        self.bad = 0
        self.unknown = 0
        """The number of times that the probe could not be run."""
        self.found: float | None = None
        """The numeric value of the latest response that had one."""
        self.took: deque[tuple[int, int]] = deque(maxlen=_TIMES)
        """The start time and the duration of the latest requests, in milliseconds."""

    @abstractmethod
    def hear(self, now_ms: int, node: str, sample: Reading) -> None:
        """Buffer the next sample of a node."""

    @abstractmethod
    def look(self, now_ms: int, windows: Sequence[Part], until_ms: int) -> None:
        """Assign the buffered samples to the windows. All samples from before `until_ms` are known to have arrived."""

    @abstractmethod
    def blind(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        """Return why the service cannot be observed now by the nodes that are to probe it, or None if it can."""

    def waits(self, now_ms: int, window: Part) -> bool:
        """Return whether a request that began before the end of the window may still be pending."""
        last_request_ms = min((objectives[0].seen.last_ms for objectives in self._health.values()), default=0)
        return last_request_ms < window.off_ms and now_ms - window.off_ms < 1000 * self.probe.timeout_seconds + _LAG

    def enter(self, phase_start_ms: int, first_fault_ms: int) -> None:
        """Base the current health on the time since `phase_start_ms`, and end the baseline at the first fault."""
        self._first_ms = first_fault_ms
        if phase_start_ms != self._since_ms:
            self._since_ms = phase_start_ms
            self._health = {}
            for vantage, measurements in self._recent:
                self._look_after(vantage, measurements)

    def standing(self, now_ms: int) -> Standing:
        """Return the current health, which is the worst status of any objective at any vantage point."""
        statuses = [objective.standing(now_ms) for objective in self.health]
        if not statuses:
            return Standing(None, NotProbedYet(self.probe.name))
        unmet = [status for status in statuses if not status.holds]
        if unmet:
            return next((status for status in unmet if status.holds is False), unmet[0])
        return Standing(
            True,
            since_ms=max(status.since_ms for status in statuses),
            ill_ms=max(status.ill_ms for status in statuses),
        )

    @property
    def health(self) -> list[Promise]:
        """The objectives of all vantage points that track the health in the present phase."""
        return [objective for objectives in self._health.values() for objective in objectives]

    def rhythm(self, off_ms: int) -> Rhythm | None:
        """Return the periodic pattern of the outages, given that the last fault ended at `off_ms`.

        The result is None if there is no pattern, or if the history no longer reaches back to the baseline.
        """
        history = [measurements[0] for vantage, measurements in self._recent if vantage == self._recent[-1][0]]
        return rhythm(history, off_ms) if history and history[0].begin_ms < self._first_ms else None

    def of(self, window: Part) -> list[Promise]:
        """Return the objectives of all vantage points in a window, or empty objectives if it has no measurements."""
        matching = (objectives for (key, _), objectives in self._parts.items() if key == window.place)
        return [objective for objectives in matching for objective in objectives] or self._make()

    def again(self, window: Part) -> list[Promise]:
        """Return new objectives that have evaluated the recent history against a window that was not tracked."""
        by_window: _Parts = {}
        for vantage, measurements in self._recent:
            self._sort(by_window, window, vantage, measurements)
        return [objective for objectives in by_window.values() for objective in objectives] or self._make()

    def keep(self, windows: Iterable[Part]) -> None:
        """Discard the objectives of all other windows, which have been evaluated."""
        keys = {window.place for window in windows}
        self._parts = {(key, vantage): objectives for (key, vantage), objectives in self._parts.items() if key in keys}

    def _take(self, vantage: str, measurements: tuple[Answer, ...], windows: Iterable[Part]) -> None:
        """Record the measurements of one sample, of which there is one for each objective."""
        begin_ms = measurements[0].begin_ms
        self._recent.append((vantage, measurements))
        if begin_ms < self._first_ms:
            self._past.setdefault(vantage, deque(maxlen=_PAST)).append(measurements)
        while self._oldest_begin_ms() < begin_ms - _RECENT:
            self._recent.popleft()
        for window in windows:
            self._sort(self._parts, window, vantage, measurements)
        self._look_after(vantage, measurements)

    def _oldest_begin_ms(self) -> int:
        _, measurements = self._recent[0]
        return measurements[0].begin_ms

    def _sort(self, by_window: _Parts, window: Part, vantage: str, measurements: tuple[Answer, ...]) -> None:
        """Pass each measurement to its objective in a window, if it counts for that window."""
        for index, measurement in enumerate(measurements):
            interval = window.window(measurement.begin_ms, measurement.end_ms, good=not measurement.bad)
            # A good response proves nothing if its request was sent before the fault. A slow response may have
            # arrived at the very beginning of its second.
            answered_ms = measurement.begin_ms if measurement.took_ms > 1000 else measurement.end_ms
            sent_ms = answered_ms - measurement.took_ms
            if interval and (measurement.bad or sent_ms >= interval[0]):
                self._in(by_window, window, vantage)[index].take(measurement, interval)
            elif measurement.bad:
                # Errors in the second in which the fault began count for the fault, with a prorated total.
                second_end_ms = measurement.begin_ms + 1000
                if interval := window.window(min(measurement.end_ms, second_end_ms) - 1, 0, good=False):
                    prorated_total = round(measurement.asked * (second_end_ms - interval[0]) / 1000)
                    prorated = measurement._replace(asked=max(measurement.bad, prorated_total), waited=0)
                    self._in(by_window, window, vantage)[index].take_late(prorated)

    def _in(self, by_window: _Parts, window: Part, vantage: str) -> list[Promise]:
        key = (window.place, vantage)
        return by_window.get(key) or by_window.setdefault(key, self._made(vantage))

    def _look_after(self, vantage: str, measurements: tuple[Answer, ...]) -> None:
        if measurements[0].begin_ms >= self._since_ms:
            if vantage not in self._health:
                self._health[vantage] = self._made(vantage)
            for objective, measurement in zip(self._health[vantage], measurements, strict=True):
                objective.take(measurement)

    def _made(self, vantage: str) -> list[Promise]:
        """Return new objectives. Once the first fault has begun, they are given the baseline."""
        objectives = self._make()
        if self._first_ms < INTEGER:
            candidates = self._past.get(vantage, ())
            baseline = [measurements for measurements in candidates if measurements[0].begin_ms < self._first_ms]
            for index, objective in enumerate(objectives):
                objective.compare([measurements[index] for measurements in baseline])
        return objectives


class AskedWatch(ProbeWatch):
    """The series of a probe that nodes run periodically, one request at a time."""

    def __init__(self, probe: ResolvedProbe, new_objectives: Make) -> None:
        super().__init__(probe, new_objectives)
        self._heard: list[tuple[str, Answer]] = []
        self._found_ms = 0
        """The time of the sample with `last_value`. A new leader may receive older samples after newer ones."""
        self._heard_ms: dict[str, int] = {}
        self._unknown: dict[str, tuple[int, ProbeFailure | None]] = {}
        """For each node, how many times in a row the probe could not be run, and the latest cause."""
        self._there_ms = 0
        """The last time at which any node was assigned to the probe."""
        self._late_ms = int(probe.expect.get("belowMs") or 1000 * probe.timeout_seconds)

    def hear(self, now_ms: int, node: str, sample: Reading) -> None:
        total, bad = sample.counts[0]
        self.asked += total
        self.bad += bad
        if total:
            self._unknown[node] = (0, None)
        else:
            self.unknown += 1
            streak, _ = self._unknown.get(node, (0, None))
            self._unknown[node] = (streak + 1, sample.failure)
        if sample.found is not None and sample.at_ms >= self._found_ms:
            self.found = sample.found
            self._found_ms = sample.at_ms
        self._heard_ms[node] = now_ms
        # An immediate error must not count as a fast response.
        if total and (not bad or sample.took_ms >= self._late_ms):
            self.took.append((sample.at_ms, sample.took_ms))
        failure = sample.failure if bad else None
        vantage = "" if self.probe.asked_by is Askers.ONE else node
        self._heard.append((vantage, Answer(sample.at_ms, sample.at_ms + sample.took_ms, total, bad, failure)))

    def look(self, now_ms: int, windows: Sequence[Part], until_ms: int) -> None:
        buffered = self._heard
        self._heard = []
        for vantage, measurement in buffered:
            self._take(vantage, (measurement,), windows)

    def blind(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        probe = self.probe
        timeout_seconds = _SILENCE + probe.failure_threshold * probe.interval_seconds + probe.timeout_seconds
        if nodes or not self._there_ms:
            self._there_ms = now_ms
        if now_ms - self._there_ms > 1000 * timeout_seconds:
            return NoNodeCanProbe(probe.name)
        # The timeout of a node that is newly assigned, or assigned again, starts now.
        self._heard_ms = {node: self._heard_ms.get(node, now_ms) for node in nodes}
        for node in nodes:
            streak, failure = self._unknown.get(node, (0, None))
            if streak >= probe.failure_threshold:
                return ProbeCouldNotRun(probe.name, node, streak, failure)
            silent_seconds = (now_ms - max(self._heard_ms[node], self._since_ms)) / 1000
            if silent_seconds > timeout_seconds:
                return ProbeNotReported(probe.name, node, silent_seconds)
        return None


class TrafficWatch(ProbeWatch):
    """The series of a traffic probe. The samples of all nodes are summed per second and processed in order.

    A request is counted once, when it ends. If it was sent under a fault and fails afterward, it counts for that fault.

    A second is *stalled* if requests only waited or piled up in it. The responses that follow decide whether it was an
    outage: if the clients eventually gave up, they were not served from the first stalled second on.
    """

    def __init__(self, probe: ResolvedProbe, new_objectives: Make) -> None:
        super().__init__(probe, new_objectives)
        self._open: dict[int, Reading] = {}
        """The sum of the samples of all nodes, for each second that is not processed yet."""
        self._hung: list[int] = []
        self._judged = 0
        self._asked_ms = 0
        self._began_ms = 0
        self._stragglers = Stragglers()
        self._usual_ms = 0

    def hear(self, now_ms: int, node: str, sample: Reading) -> None:
        self._began_ms = self._began_ms or now_ms
        second = max(sample.at_ms // 1000, self._judged + 1)
        earlier = self._open.get(second)
        self._open[second] = sample if earlier is None else _together(earlier, sample)
        total, bad = max(sample.counts)
        self.asked += total
        self.bad += bad

    def look(self, now_ms: int, windows: Sequence[Part], until_ms: int) -> None:
        if now_ms - self._began_ms < _LAG:
            # Otherwise the backlog of the first node to report would be processed without that of the others.
            return
        complete_until_ms = max(now_ms - _LAG, until_ms + 999)
        for second in sorted(second for second in self._open if 1000 * second <= complete_until_ms):
            self._judge(second, self._open.pop(second), windows)
        if not until_ms:
            return
        # A stall counts as an outage once it is longer than both the tolerated outage and any response so far.
        stall_limit_ms = max(self._usual_ms, 1000 * self.probe.hiccup_seconds)
        if now_ms - until_ms >= _LATE and len(self._hung) * 1000 > stall_limit_ms:
            self._resolve((_FAILED_REQUEST,) * len(self._make()), windows)
        if now_ms - until_ms >= _NEVER:
            for window in windows:
                if window.off_ms == until_ms and (abandoned := self._stragglers.give_up(window)):
                    failures = Answer(until_ms, now_ms, abandoned, abandoned, failed=abandoned, waited=abandoned)
                    for objective in self._in(self._parts, window, ""):
                        objective.take_late(failures)

    def blind(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        if (now_ms - max(self._asked_ms, self._began_ms, self._since_ms)) / 1000 < _QUIET or not self._began_ms:
            return None
        return NoTrafficToObserve(self.probe.name, _QUIET, from_load=bool(self.probe.parameters.get("load")))

    def waits(self, now_ms: int, window: Part) -> bool:
        return self._stragglers.wait(window) or (bool(self._hung) and now_ms - window.off_ms < _LATE)

    def standing(self, now_ms: int) -> Standing:
        status = super().standing(now_ms)
        if self._hung and status.holds is not False:
            return Standing(None, RequestsHanging(self.probe.name, len(self._hung)))
        if status.holds and self._has_unprocessed_errors():
            return Standing(None, LatestRequestsFailed(self.probe.name))
        return status

    def _has_unprocessed_errors(self) -> bool:
        """Return whether a second that is not processed yet already exceeds the share that an objective allows."""
        return any(
            bad > objective.share * total
            for sample in self._open.values()
            for objective, (total, bad) in zip(self.health, sample.counts, strict=False)
        )

    def _judge(self, second: int, sample: Reading, windows: Sequence[Part]) -> None:
        """Convert the sample of one second into measurements, or postpone it if the second is stalled."""
        self._judged = second
        carried_over = self._stragglers.waiting.requests
        begin_ms = 1000 * (second - 1)
        end_ms = 1000 * second
        for window, ended, max_bad in self._stragglers.see(end_ms, sample, windows):
            failed = min(sample.failed, max_bad)
            for objective, (_, bad) in zip(self._in(self._parts, window, ""), sample.counts, strict=True):
                objective.take_late(Answer(begin_ms, end_ms, ended, min(bad, max_bad), failed=failed, waited=ended))

        completed, _ = sample.counts[0]
        has_errors = any(bad for _, bad in sample.counts)
        is_piling_up = sample.waiting.requests > 2 * carried_over + completed and not has_errors
        if sample.hung or is_piling_up:
            self._hung.append(second)
            self._asked_ms = end_ms
            return

        measurements = tuple(
            Answer(begin_ms, end_ms, total, bad, failed=sample.failed, took_ms=sample.took_ms, waited=carried_over)
            for total, bad in sample.counts
        )
        if completed:
            self._asked_ms = end_ms
            outcomes = measurements
            stall_ms = 1000 * len(self._hung)
            if sample.took_ms < stall_ms / 2:
                # Responses this fast belong to new requests. The stalled ones have failed or are still waiting.
                stalled_outcome = _FAILED_REQUEST if sample.failed else _NO_REQUEST
                outcomes = tuple(stalled_outcome if outcome.served else outcome for outcome in measurements)
            self._resolve(outcomes, windows)
            self._usual_ms = max(self._usual_ms, sample.took_ms)
        self._take("", measurements, windows)

    def _resolve(self, outcomes: tuple[Answer, ...], windows: Sequence[Part]) -> None:
        """Record the stalled seconds as served or not, according to how their requests ended for each objective."""
        stalled_seconds = self._hung
        self._hung = []
        first = outcomes[0]
        for second in stalled_seconds:
            begin_ms = 1000 * (second - 1)
            end_ms = 1000 * second
            bad = Answer(begin_ms, end_ms, asked=1, bad=1, open=True)
            good = Answer(begin_ms, max(end_ms, first.end_ms), min(1, first.asked), took_ms=first.took_ms, open=True)
            self._take("", tuple(good if outcome.served else bad for outcome in outcomes), windows)


def _together(first: Reading, second: Reading) -> Reading:
    """Return the sum of two samples that different nodes took at the same time."""
    pairs = zip(first.counts, second.counts, strict=False)
    return Reading(
        first.at_ms,
        tuple((total + other_total, bad + other_bad) for (total, bad), (other_total, other_bad) in pairs),
        took_ms=max(first.took_ms, second.took_ms),
        waiting=first.waiting.plus(second.waiting),
        failed=first.failed + second.failed,
    )


def watch_of(probe: ResolvedProbe, new_objectives: Make) -> ProbeWatch:
    """Return an empty series of the kind that the probe needs."""
    if probe.type == traffic.PROBE.type:
        return TrafficWatch(probe, new_objectives)
    return AskedWatch(probe, new_objectives)
