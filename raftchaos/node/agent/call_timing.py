"""Collects the timing data from which the leader learns which dependencies the probes and loads of a task use.

`raftchaos.measurements.call_log` defines the data, and `raftchaos.verdicts.evaluation.reach` uses it.

Collection begins with the last idle seconds before a task, which show the service's background traffic. It stops when a
fixed budget is spent, and resumes with a new budget when the last fault has ended.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from raftchaos.cluster.state.tasks import Task
from raftchaos.common.system.clock import Clock
from raftchaos.measurements.call_log import CallLog, RequestPeriod
from raftchaos.measurements.traffic_bucket import BucketTimings
from raftchaos.verdicts.evaluation.reach import timed_sources
from raftchaos.verdicts.evaluation.samples import CallTimings, CallTimingSource, ProbeSample, TaskSample

_IDLE_SECONDS: Final = 20
"""The number of seconds before a task that are sent, if no other task ran in them."""
_DRAIN_MS: Final = 1_000
"""The time after the end of a task in which its last requests may still cause calls."""
_SEND_INTERVAL_MS: Final = 1_000
"""Requests are sent in batches this far apart, because the buffer of samples is limited by their number."""

# These budgets limit the memory of a node, the size of its messages, and the time that the leader's analysis takes.
_MAX_SAMPLES: Final = 1_200
_MAX_CALL_SLOTS: Final = 30_000
_MAX_REQUEST_PERIODS: Final = 2_000


class _TaskTimings:
    """The state of the collection for one task."""

    def __init__(self, task: Task, clock: Clock) -> None:
        self._task_id = task.id
        self._clock = clock
        # The offset is fixed, so that the node's calls and requests stay comparable if its wall clock is adjusted.
        self._offset_ms = round(1000 * (clock.wall() - clock.boot()))
        self._unsent_requests: dict[int, list[RequestPeriod]] = {}
        self._sent_ms = 0
        self._sources = timed_sources(task.orchestration)
        self.probe_count = len(task.orchestration.steady_state)
        self.is_recovering = bool(task.recovering_since_ms)
        self.renew_budget()

    def renew_budget(self) -> None:
        """Allow a full budget of further data."""
        self._free_samples = _MAX_SAMPLES
        self._free_slots = _MAX_CALL_SLOTS
        self._free_periods = _MAX_REQUEST_PERIODS

    @property
    def has_budget(self) -> bool:
        """Whether more data may be collected."""
        return min(self._free_samples, self._free_slots, self._free_periods) > 0

    def on_requests(self, source: int, periods: Iterable[RequestPeriod]) -> Iterator[TaskSample]:
        """Buffer the requests of a probe or load, and yield a sample if one is due."""
        if not self.has_budget or source not in self._sources:
            return
        for period in periods:
            self._free_periods -= 1
            self._unsent_requests.setdefault(source, []).append(
                period._replace(start_ms=period.start_ms + self._offset_ms, end_ms=period.end_ms + self._offset_ms)
            )
        if self._unsent_requests and (self._now_ms() - self._sent_ms >= _SEND_INTERVAL_MS or not self.has_budget):
            yield self._take_sample(None)

    def on_call_log(self, log: CallLog) -> Iterator[TaskSample]:
        """Yield a sample with the calls and the buffered requests, unless the budget is spent."""
        if self.has_budget:
            self._free_slots -= log.slot_count
            yield self._take_sample(
                log._replace(start_ms=log.start_ms + self._offset_ms, end_ms=log.end_ms + self._offset_ms)
            )

    def _take_sample(self, log: CallLog | None) -> TaskSample:
        timings = CallTimings(log, self._unsent_requests)
        self._unsent_requests = {}
        self._sent_ms = self._now_ms()
        self._free_samples -= 1
        return TaskSample(self._task_id, CallTimingSource(), ProbeSample(self._sent_ms, (), call_timings=timings))

    def _now_ms(self) -> int:
        return int(1000 * self._clock.boot()) + self._offset_ms


class CallTimingSampler:
    """Produces the samples with timing data for all unfinished tasks. It is given times on the boot clock."""

    def __init__(self, clock: Clock) -> None:
        """Create the sampler. The wall clock must be that of the replicated log."""
        self._clock = clock
        self._timings_by_task: dict[str, _TaskTimings] = {}
        self._idle_buckets: deque[bytes] = deque(maxlen=_IDLE_SECONDS)
        self._has_tasks = False
        self._idle_since_ms = 0  # Earlier calls may have been caused by a task that has ended.

    def update_tasks(self, tasks: Mapping[str, Task]) -> list[TaskSample]:
        """Set the unfinished tasks, and return the samples of the preceding idle seconds for those that are new."""
        samples: list[TaskSample] = []
        previous_timings = self._timings_by_task
        self._timings_by_task = {}
        for task in tasks.values():
            timings = previous_timings.get(task.id)
            if timings is None:
                if not timed_sources(task.orchestration):
                    continue
                timings = _TaskTimings(task, self._clock)
                for log in self._call_logs(self._idle_buckets):
                    samples += timings.on_call_log(log)
                timings.renew_budget()
            if task.recovering_since_ms and not timings.is_recovering:
                timings.is_recovering = True
                timings.renew_budget()
            self._timings_by_task[task.id] = timings
        if tasks:
            self._idle_buckets.clear()
        elif self._has_tasks:
            self._idle_since_ms = int(1000 * self._clock.boot()) + _DRAIN_MS
        self._has_tasks = bool(tasks)
        return samples

    def on_bucket(self, bucket: bytes) -> Iterator[TaskSample]:
        """Yield the samples for one second of proxy traffic. Raises `UsageError` if the bucket is invalid."""
        if not self._has_tasks:
            self._idle_buckets.append(bucket)
        elif any(timings.has_budget for timings in self._timings_by_task.values()):
            for log in self._call_logs([bucket]):
                for timings in self._timings_by_task.values():
                    yield from timings.on_call_log(log)

    def on_probe_request(self, task_id: str, probe_index: int, period: RequestPeriod) -> Iterator[TaskSample]:
        """Record one check of a probe, and yield a sample if one is due."""
        if timings := self._timings_by_task.get(task_id):
            yield from timings.on_requests(probe_index, [period])

    def on_load_bucket(self, task_id: str, load_index: int, bucket: bytes) -> Iterator[TaskSample]:
        """Record one second of a load's requests, and yield a sample if one is due."""
        if timings := self._timings_by_task.get(task_id):
            periods = BucketTimings.decode(bucket).request_periods
            yield from timings.on_requests(timings.probe_count + load_index, periods)

    def _call_logs(self, buckets: Iterable[bytes]) -> Iterator[CallLog]:
        for bucket in buckets:
            log = BucketTimings.decode(bucket).call_log
            if log is not None and log.start_ms >= self._idle_since_ms:
                yield log
