"""Collects samples on this node while tasks run, and delivers them reliably to the leader.

`SampleReporter` starts the probes and loads that are assigned to this node, and samples the traffic of its proxies,
which arrives in *traffic buckets* of one second. `AssertionSampler` adds the samples that assertions need: the requests
that arrive at proxies, and the anomalies that the analyst finds. The leader evaluates them all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import Final

from raftchaos.core.foretold import AnalystReport
from raftchaos.core.judging.readings import (
    AssertionSource,
    Reading,
    Sent,
)
from raftchaos.core.measures.cell_times import OF_PROXIES, CellTimes
from raftchaos.core.measures.cells import Arrived
from raftchaos.model.probe_failures import UnexplainedAnomaly
from raftchaos.model.resolved import Claim
from raftchaos.model.tasks import Task

_MINUTE: Final = 60


class Asserting:
    """Produces samples for the assertions of unfinished tasks."""

    def __init__(self, report: Callable[[], AnalystReport]) -> None:
        """Create the sampler. `report` returns the analyst's latest periodic report."""
        self._report = report
        self._times = CellTimes(OF_PROXIES)
        self._proxies: dict[tuple[str, int], str] = {}
        self._tasks: dict[tuple[str, int], Task] = {}  # Only assertions about anomalies.
        self._examined = 0.0

    def look(self, tasks: Iterable[Task], recent: Iterable[tuple[int, bytes]]) -> Iterator[Sent]:
        """Set the unfinished tasks, and return the samples of the last minute for assertions that are new.

        Args:
            tasks: All unfinished tasks.
            recent: The traffic buckets of the last minute, each with its time in milliseconds.
        """
        previous = self._proxies
        self._proxies = {}
        self._tasks = {}
        for task in tasks:
            for index, assertion in enumerate(task.orchestration.assertions):
                if assertion.claim in (Claim.AMPLIFICATION, Claim.BREAKER):
                    self._proxies[task.id, index] = assertion.of
                elif assertion.claim is Claim.ANOMALIES:
                    self._tasks[task.id, index] = task
        added = {key: proxy for key, proxy in self._proxies.items() if key not in previous}
        if not added:
            return iter(())
        return chain.from_iterable(self._arrived(now_ms, bucket, added) for now_ms, bucket in recent)

    def take(self, now_ms: int, bucket: bytes) -> Iterator[Sent]:
        """Yield the samples for a traffic bucket and any new analyst report. Raises `UsageError` for a bad bucket."""
        if self._proxies or self._tasks:
            yield from self._arrived(now_ms, bucket, self._proxies)
        if self._tasks:
            yield from self._found()

    def _arrived(self, now_ms: int, bucket: bytes, proxy_by_assertion: Mapping[tuple[str, int], str]) -> Iterator[Sent]:
        traffic = Arrived.of(bucket)
        started_ms = self._times.began(now_ms, traffic.at)
        for (task_id, index), proxy in proxy_by_assertion.items():
            if proxy in traffic.arrivals:
                yield Sent(task_id, AssertionSource(index), Reading(started_ms, (traffic.arrivals[proxy],)))

    def _found(self) -> Iterator[Sent]:
        """Yield a sample per anomaly assertion, once for each minute that the analyst has examined."""
        report = self._report()
        if report.examined == self._examined:
            return
        self._examined = report.examined
        at_ms = int(1000 * report.examined) + self._times.ahead_ms
        for (task_id, index), task in self._tasks.items():
            start_minute = (task.started_ms - self._times.ahead_ms) / 1000 // _MINUTE * _MINUTE
            anomalies = [text for opened, text in report.unexplained if task.started_ms and opened >= start_minute]
            failure = UnexplainedAnomaly(anomalies[0]) if anomalies else None
            yield Sent(task_id, AssertionSource(index), Reading(at_ms, ((1, len(anomalies)),), failure))
