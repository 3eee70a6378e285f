"""Collects samples on this node while tasks run, and delivers them reliably to the leader.

`SampleReporter` starts the probes and loads that are assigned to this node, and samples the traffic of its proxies,
which arrives in *traffic buckets* of one second. `AssertionSampler` adds the samples that assertions need: the requests
that arrive at proxies, and the anomalies that the analyst finds. The leader evaluates them all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import Final

from raftchaos.core.evaluation.samples import AssertionSource, ProbeSample, TaskSample
from raftchaos.core.ports.analyst_report import AnalystReport
from raftchaos.core.stats.traffic_bucket import PROXY_BUCKET_LAG_MS, BucketArrivals, BucketClock
from raftchaos.model.probes.failures import UnexplainedAnomaly
from raftchaos.model.state.resolved import AssertionKind
from raftchaos.model.state.tasks import Task

_SECONDS_PER_MINUTE: Final = 60


class AssertionSampler:
    """Produces samples for the assertions of unfinished tasks."""

    def __init__(self, report: Callable[[], AnalystReport]) -> None:
        """Create the sampler. `report` returns the analyst's latest periodic report."""
        self._latest_report = report
        self._bucket_times = BucketClock(PROXY_BUCKET_LAG_MS)
        self._proxy_by_assertion: dict[tuple[str, int], str] = {}
        self._task_by_assertion: dict[tuple[str, int], Task] = {}  # Only assertions about anomalies.
        self._last_examined = 0.0

    def update_tasks(self, tasks: Iterable[Task], recent: Iterable[tuple[int, bytes]]) -> Iterator[TaskSample]:
        """Set the unfinished tasks, and return the samples of the last minute for assertions that are new.

        Args:
            tasks: All unfinished tasks.
            recent: The traffic buckets of the last minute, each with its time in milliseconds.
        """
        previous = self._proxy_by_assertion
        self._proxy_by_assertion = {}
        self._task_by_assertion = {}
        for task in tasks:
            for index, assertion in enumerate(task.orchestration.assertions):
                if assertion.claim in (AssertionKind.AMPLIFICATION, AssertionKind.BREAKER):
                    self._proxy_by_assertion[task.id, index] = assertion.of
                elif assertion.claim is AssertionKind.ANOMALIES:
                    self._task_by_assertion[task.id, index] = task
        added = {key: proxy for key, proxy in self._proxy_by_assertion.items() if key not in previous}
        if not added:
            return iter(())
        return chain.from_iterable(self._arrival_samples(now_ms, bucket, added) for now_ms, bucket in recent)

    def on_bucket(self, now_ms: int, bucket: bytes) -> Iterator[TaskSample]:
        """Yield the samples for a traffic bucket and any new analyst report. Raises `UsageError` for a bad bucket."""
        if self._proxy_by_assertion or self._task_by_assertion:
            yield from self._arrival_samples(now_ms, bucket, self._proxy_by_assertion)
        if self._task_by_assertion:
            yield from self._anomaly_samples()

    def _arrival_samples(
        self, now_ms: int, bucket: bytes, proxy_by_assertion: Mapping[tuple[str, int], str]
    ) -> Iterator[TaskSample]:
        traffic = BucketArrivals.decode(bucket)
        started_ms = self._bucket_times.start_ms(now_ms, traffic.at)
        for (task_id, index), proxy in proxy_by_assertion.items():
            if proxy in traffic.arrivals:
                yield TaskSample(task_id, AssertionSource(index), ProbeSample(started_ms, (traffic.arrivals[proxy],)))

    def _anomaly_samples(self) -> Iterator[TaskSample]:
        """Yield a sample per anomaly assertion, once for each minute that the analyst has examined."""
        report = self._latest_report()
        if report.analyzed_until == self._last_examined:
            return
        self._last_examined = report.analyzed_until
        at_ms = int(1000 * report.analyzed_until) + self._bucket_times.offset_ms
        for (task_id, index), task in self._task_by_assertion.items():
            start_minute = (
                (task.started_ms - self._bucket_times.offset_ms) / 1000 // _SECONDS_PER_MINUTE * _SECONDS_PER_MINUTE
            )
            anomalies = [
                text for opened, text in report.unexplained_incidents if task.started_ms and opened >= start_minute
            ]
            failure = UnexplainedAnomaly(anomalies[0]) if anomalies else None
            yield TaskSample(task_id, AssertionSource(index), ProbeSample(at_ms, ((1, len(anomalies)),), failure))
