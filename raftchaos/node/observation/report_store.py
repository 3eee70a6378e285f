"""Stores what this peer observed during each task, for the task's report.

Traffic statistics and samples are collected in memory while a task runs. When the task ends, they are summarized in one
file. The oldest files are deleted to limit the number and total size of the files.
"""

import asyncio
import logging
import threading
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos._version import VERSION
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.events import Event, EventType
from raftchaos.common.http_server.fair_queue import WORKER_THREAD_BUDGET
from raftchaos.common.identity.callers import caller_queue_class
from raftchaos.common.records import formats
from raftchaos.common.records.files import read_record, write_record
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.measurements.operations import Operation
from raftchaos.measurements.traffic_bucket import (
    LOAD_BUCKET_LAG_MS,
    PROXY_BUCKET_LAG_MS,
    BucketClock,
    decode_operations,
    decode_proxy_calls,
    decode_start_time,
)
from raftchaos.node.context import PeerContext
from raftchaos.proxy.results.effects import proxies_among
from raftchaos.verdicts.evaluation.samples import TaskSample
from raftchaos.verdicts.task_records.client_traffic import (
    FaultTimes,
    TrafficBySelector,
    TrafficSecond,
    TrafficSelector,
    observed_selector,
)
from raftchaos.verdicts.task_records.spans import BASELINE_SECONDS, MAX_LIVE_SECONDS, MAX_RECORDED_SECONDS
from raftchaos.verdicts.task_records.task_history import (
    RecordedOperation,
    TaskOperations,
    TaskRecord,
    TaskWithRuns,
    build_record,
)

_MAX_TOTAL_BYTES: Final = 64 * 1024 * 1024  # The limit for all files together. A typical file is 50 KiB.
LOGGER = logging.getLogger(__name__)


TargetsByRun = dict[RunId, tuple[str, ...]]
"""The targets of each run. They are kept here because the replicated state drops them when the run ends."""


class _TaskObservations(NamedTuple):
    """The raw data for a task's report. Tasks that end together share their `samples` and `traffic_seconds`."""

    task: str
    ended_ms: int
    state: ClusterState
    """The last cluster state that contains the task."""
    targets: TargetsByRun
    samples: tuple[TaskSample, ...]
    traffic_seconds: TrafficBySelector
    operations: tuple[RecordedOperation, ...]
    proxy_calls: tuple[RecordedOperation, ...]
    listen_addresses: Mapping[str, str]


def _copy_seconds(seconds_by_selector: TrafficBySelector) -> TrafficBySelector:
    return {selector: tuple(seconds) for selector, seconds in seconds_by_selector.items()}


def _visible_to_readers(
    totals: tuple[RecordedOperation, ...], observations: _TaskObservations
) -> tuple[RecordedOperation, ...]:
    """Return the totals that a task's record may have.

    Every reader of a namespace sees the reports of its tasks, whereas this node's proxies also relay the calls of other
    namespaces. So a namespace's task on pods keeps only the totals of the proxies that it has targeted.
    """
    experiment = observations.state.tasks[observations.task].orchestration
    if not (experiment.namespace and experiment.targets_pods):
        return totals
    own_proxies = set(proxies_among(chain.from_iterable(observations.targets.values())))
    return tuple(total for total in totals if total.proxy in own_proxies)


class _OperationTotals:
    """The running totals of operations, such as queries, for each unfinished task."""

    def __init__(self) -> None:
        # The operations of each recent second in which no task existed.
        self._baseline: deque[list[Operation]] = deque(maxlen=BASELINE_SECONDS)
        self._by_task: dict[str, TaskOperations] = {}

    def add(self, state: ClusterState, at_ms: int, operations: list[Operation]) -> None:
        """Add the operations of the second that began at `at_ms`."""
        self._by_task = {task: self._by_task.get(task) or TaskOperations(self._baseline) for task in state.tasks}
        if not state.tasks:
            self._baseline.append(operations)
            return
        self._baseline.clear()
        if operations:
            for task, totals in self._by_task.items():
                totals.add(operations, at_ms, FaultTimes.of(state.tasks[task], state.runs_of(task)))

    def of(self, task: str) -> tuple[RecordedOperation, ...]:
        """Return the totals of a task."""
        return self._by_task[task].to_records() if task in self._by_task else ()


class _FileQuota:
    """Limits the number and the total size of the files in a folder, which is listed only once."""

    def __init__(self, folder: Path) -> None:
        stats = {path: path.stat() for path in folder.iterdir()}
        oldest_first = sorted(stats, key=lambda path: stats[path].st_mtime_ns)
        self._sizes = {path: stats[path].st_size for path in oldest_first}
        self._total_bytes = sum(self._sizes.values())

    def add(self, path: Path) -> None:
        """Count a file that was just written, and delete the oldest others until the limits are kept."""
        size = path.stat().st_size
        self._total_bytes += size - self._sizes.pop(path, 0)
        self._sizes[path] = size
        while len(self._sizes) > limits.MAX_FINISHED_TASKS or self._total_bytes > _MAX_TOTAL_BYTES:
            oldest = next(iter(self._sizes))
            if oldest == path:
                return
            oldest.unlink(missing_ok=True)
            self._total_bytes -= self._sizes.pop(oldest)


class ReportStore:
    """Collects and stores the data for task reports.

    The public methods must be called on the event loop's thread. A worker thread summarizes the data and writes the
    files.
    """

    def __init__(
        self,
        folder: Path,
        peer: PeerContext,
        samples: Callable[[], tuple[TaskSample, ...]],
        listen_addresses: Callable[[], Mapping[str, str]],
    ) -> None:
        """Create the store.

        Args:
            samples: Returns this peer's samples for all unfinished tasks.
            listen_addresses: Returns the `HOST:PORT` of each of this peer's proxies, by name.
        """
        self._folder = folder
        self._peer = peer
        self._samples = samples
        self._listen_addresses = listen_addresses
        # The latest buckets with their start times, from which a new selector gets its baseline.
        self._recent_buckets: deque[tuple[int, bytes]] = deque(maxlen=BASELINE_SECONDS)
        # All proxy traffic, and each part of it that a traffic probe observes.
        self._proxy_seconds: dict[TrafficSelector, deque[TrafficSecond]] = {}
        # A copy of `_proxy_seconds` that is shared by the tasks that end before the next bucket arrives.
        self._cached_proxy_seconds: TrafficBySelector = {}
        self._load_seconds: dict[str, dict[TrafficSelector, deque[TrafficSecond]]] = {}  # By task.
        self._proxy_times = BucketClock(PROXY_BUCKET_LAG_MS)
        self._load_times = BucketClock(LOAD_BUCKET_LAG_MS)
        self._operations = _OperationTotals()
        self._proxy_calls = _OperationTotals()
        # The tasks that existed when the latest bucket arrived.
        self._previous_tasks: frozenset[str] = frozenset()
        self._targets: dict[str, TargetsByRun] = {}  # By task.
        self._pending_writes: deque[_TaskObservations] = deque()
        self._wake = asyncio.Event()
        self._lock = threading.Lock()  # Allows one writer at a time.
        self._quota: _FileQuota | None = None  # It is created at the first write.

    def on_bucket(self, bucket: bytes, public_bucket: bytes) -> None:
        """Record one second of proxy traffic. Raises `UsageError` if the bucket is invalid.

        Probes select their endpoints in `bucket`. The names that a report shows come from `public_bucket`.
        """
        tasks = self._peer.machine.state.tasks
        previous_tasks = self._previous_tasks
        self._previous_tasks = frozenset(tasks)
        if previous_tasks and previous_tasks.isdisjoint(tasks):
            # All previous tasks have ended, though a new one may have begun.
            # Traffic under faults must not become the next task's baseline.
            self._proxy_seconds.clear()
            self._recent_buckets.clear()
        if not tasks:
            self._load_seconds.clear()
            self._targets.clear()
        at_ms = self._proxy_times.start_ms(self._now_ms(), decode_start_time(bucket))
        self._select_proxy_traffic(tasks.values())
        for selector, seconds in self._proxy_seconds.items():
            seconds.append(TrafficSecond.from_bucket(at_ms, bucket, selector))
        self._recent_buckets.append((at_ms, bucket))
        self._cached_proxy_seconds = {}
        state = self._peer.machine.state
        self._operations.add(state, at_ms, decode_operations(public_bucket))
        self._proxy_calls.add(state, at_ms, decode_proxy_calls(bucket))

    def _select_proxy_traffic(self, tasks: Iterable[Task]) -> None:
        """Keep the series of proxy traffic that the tasks need, and start each new one from the recent buckets."""
        selectors = set()
        for task in tasks:
            selectors.add(TrafficSelector())
            selectors.update(filter(None, map(observed_selector, task.orchestration.steady_state)))
        for selector in self._proxy_seconds.keys() - selectors:
            del self._proxy_seconds[selector]
        for selector in selectors - self._proxy_seconds.keys():
            baseline = (TrafficSecond.from_bucket(at_ms, bucket, selector) for at_ms, bucket in self._recent_buckets)
            self._proxy_seconds[selector] = deque(baseline, maxlen=MAX_RECORDED_SECONDS)

    def on_load_bucket(self, key: str, bucket: bytes) -> None:
        """Record one second of a load's traffic. Raises `UsageError` if the bucket is invalid.

        Args:
            key: The load's key in the form `TASK/INDEX`, where `INDEX` is the load's position in the experiment.
        """
        task, _, load_index = key.rpartition("/")
        tasks = self._peer.machine.state.tasks
        if task in tasks:
            name = tasks[task].orchestration.load[int(load_index)].name
            started_ms = self._load_times.start_ms(self._now_ms(), decode_start_time(bucket))
            selector = TrafficSelector.of_load(name)
            seconds = self._load_seconds.setdefault(task, {}).setdefault(selector, deque(maxlen=MAX_RECORDED_SECONDS))
            seconds.append(TrafficSecond.from_bucket(started_ms, bucket, selector))

    def _now_ms(self) -> int:
        return int(self._peer.clock.wall() * 1000)

    def on_event(self, event: Event) -> None:
        """Remember a run's targets when it is allowed to start, and queue a task's data for writing when it ends."""
        previous_state = self._peer.machine.previous_state
        if event.type is EventType.RUN_STATUS and event.data["to"] == RunStatus.GRANTED:
            run = RunId.parse(event.run)
            self._targets.setdefault(run.task, {})[run] = self._peer.machine.state.runs[run].targets
        elif (
            event.type is EventType.TASK_STATUS
            and event.data["to"] in FINAL_TASK_STATUSES
            and event.task in previous_state.tasks
        ):
            if previous_state.tasks[event.task].orchestration.reporting_enabled:
                self._pending_writes.append(self._observations_of(event.task, event.wall_ms, previous_state))
                self._wake.set()
            self._load_seconds.pop(event.task, None)
            self._targets.pop(event.task, None)

    def _observations_of(self, task: str, until_ms: int, state: ClusterState) -> _TaskObservations:
        """Return a copy of a task's raw data, which the worker thread can read while more data arrives."""
        self._cached_proxy_seconds = self._cached_proxy_seconds or _copy_seconds(self._proxy_seconds)
        return _TaskObservations(
            task,
            until_ms,
            state,
            targets=dict(self._targets.get(task, {})),
            samples=self._samples(),
            traffic_seconds={**self._cached_proxy_seconds, **_copy_seconds(self._load_seconds.get(task, {}))},
            operations=self._operations.of(task),
            proxy_calls=self._proxy_calls.of(task),
            listen_addresses=self._listen_addresses(),
        )

    async def run(self) -> None:
        """Write the files of ended tasks until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            await asyncio.to_thread(self._flush)

    async def read(self, task: str) -> TaskRecord | None:
        """Return the stored record of an ended task, or None if it is missing or unreadable."""
        return await WORKER_THREAD_BUDGET.run_in_thread(caller_queue_class(), self._read, task)

    async def read_unfinished(self, task: str, until_ms: int) -> TaskRecord | None:
        """Return a provisional record of an unfinished task, or None if there is no such task."""
        state = self._peer.machine.state
        if task not in state.tasks:
            return None
        observations = self._observations_of(task, until_ms, state)
        return await WORKER_THREAD_BUDGET.run_in_thread(
            caller_queue_class(), self._summarize, observations, MAX_LIVE_SECONDS
        )

    def close(self) -> None:
        """Write the files that are still queued."""
        self._flush()

    # ---- In the worker thread

    def _read(self, task: str) -> TaskRecord | None:
        self._flush()
        try:
            return read_record(self._path(task), formats.TASK_REPORT, TaskRecord)
        except RaftchaosError as error:
            LOGGER.warning("cannot read this node's data for a report: %s", error)
            return None

    def _flush(self) -> None:
        with self._lock:
            while self._pending_writes:
                observations = self._pending_writes.popleft()
                task = observations.task
                try:
                    self._folder.mkdir(mode=0o700, exist_ok=True)
                    write_record(
                        self._path(task), formats.TASK_REPORT, self._summarize(observations, MAX_RECORDED_SECONDS)
                    )
                    self._quota = self._quota or _FileQuota(self._folder)
                    self._quota.add(self._path(task))
                except Exception as error:  # noqa: BLE001 - one task's bad data must not crash every peer
                    LOGGER.error("cannot store this node's report data for the task %s: %r", task, error)

    def _summarize(self, observations: _TaskObservations, max_seconds: int) -> TaskRecord:
        runs = (
            replace(run, targets=observations.targets.get(run.id, ()))
            for run in observations.state.runs_of(observations.task)
        )
        task_with_runs = TaskWithRuns(observations.state.tasks[observations.task], tuple(runs))
        summary = build_record(
            self._peer.name,
            VERSION,
            task_with_runs,
            observations.ended_ms,
            observations.samples,
            observations.traffic_seconds,
            max_seconds,
            observations.listen_addresses,
            observations.state.redirects_of(observations.task),
        )
        return replace(
            summary,
            operations=_visible_to_readers(observations.operations, observations),
            proxy_calls=_visible_to_readers(observations.proxy_calls, observations),
        )

    def _path(self, task: str) -> Path:
        return self._folder / f"{task}.msgpack"
