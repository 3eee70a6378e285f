"""Stores what this peer observed during each task, for the task's report.

A *peer* is a running raftchaos server. A *task* is an accepted experiment, and a *run* is one step of a task on one
peer. A *load* is a stream of requests that raftchaos itself sends. Traffic statistics arrive in *buckets* of one
second. A *sample* holds the results of a probe (a repeated check of a service) during a short interval. The *baseline*
is the period just before a task.

Traffic statistics and samples are collected in memory while a task runs. When the task ends, they are summarized in one
file. The oldest files are deleted to limit the number and total size of the files.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos import limits
from raftchaos._version import VERSION
from raftchaos.agent.context import PeerContext
from raftchaos.core.evaluation.samples import TaskSample
from raftchaos.core.fsm.callers import caller_queue_class
from raftchaos.core.fsm.state import ClusterState
from raftchaos.core.fsm.task_history import (
    BASELINE_SECONDS,
    MAX_LIVE_SECONDS,
    MAX_RECORDED_SECONDS,
    RecordedOperation,
    TaskOperations,
    TaskRecord,
    TaskWithRuns,
    TrafficSecond,
    build_record,
)
from raftchaos.core.stats.operations import Operation
from raftchaos.core.stats.traffic_bucket import (
    LOAD_BUCKET_LAG_MS,
    PROXY_BUCKET_LAG_MS,
    BucketClock,
    decode_operations,
    decode_start_time,
    endpoint_of_load,
)
from raftchaos.errors import RaftchaosError
from raftchaos.http_server.fair_queue import WORKER_THREAD_BUDGET
from raftchaos.model.state.events import Event, EventType
from raftchaos.model.state.runs import RunId, RunStatus
from raftchaos.model.state.statuses import FINAL_TASK_STATUSES
from raftchaos.records import formats
from raftchaos.records.files import read_record, write_record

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
    traffic_seconds: tuple[TrafficSecond, ...]
    operations: tuple[RecordedOperation, ...]


class ReportStore:
    """Collects and stores the data for task reports.

    The traffic statistics in a report come from the task's loads or, if the task has no loads, from this peer's
    proxies. The public methods must be called on the event loop's thread. A worker thread summarizes the data and
    writes the files.
    """

    def __init__(self, folder: Path, peer: PeerContext, samples: Callable[[], tuple[TaskSample, ...]]) -> None:
        """Create the store. `samples` returns this peer's samples for all unfinished tasks."""
        self._folder = folder
        self._peer = peer
        self._samples = samples
        self._proxy_seconds: deque[TrafficSecond] = deque(maxlen=MAX_RECORDED_SECONDS)
        # A copy of `_proxy_seconds` that is shared by the tasks that end before the next bucket arrives.
        self._cached_proxy_seconds: tuple[TrafficSecond, ...] = ()
        self._load_seconds: dict[str, deque[TrafficSecond]] = {}  # By task.
        self._proxy_times = BucketClock(PROXY_BUCKET_LAG_MS)
        self._load_times = BucketClock(LOAD_BUCKET_LAG_MS)
        # The protocol operations (such as queries) of each recent second in which no task existed.
        self._baseline_operations: deque[list[Operation]] = deque(maxlen=BASELINE_SECONDS)
        self._operations: dict[str, TaskOperations] = {}  # By task.
        # The tasks that existed when the latest bucket arrived.
        self._previous_tasks: frozenset[str] = frozenset()
        self._targets: dict[str, TargetsByRun] = {}  # By task.
        self._pending_writes: deque[_TaskObservations] = deque()
        self._wake = asyncio.Event()
        self._lock = threading.Lock()  # Allows one writer at a time.

    def on_bucket(self, bucket: bytes) -> None:
        """Record one second of proxy traffic. Raises `UsageError` if the bucket is invalid."""
        tasks = self._peer.machine.state.tasks
        previous_tasks = self._previous_tasks
        self._previous_tasks = frozenset(tasks)
        if previous_tasks and previous_tasks.isdisjoint(tasks):
            # All previous tasks have ended, though a new one may have begun.
            self._proxy_seconds.clear()  # Traffic under faults must not become the next task's baseline.
        if not tasks:
            self._load_seconds.clear()
            self._targets.clear()
        self._proxy_seconds.append(
            TrafficSecond.from_bucket(self._proxy_times.start_ms(self._now_ms(), decode_start_time(bucket)), bucket)
        )
        self._cached_proxy_seconds = ()
        # While no task exists, keep only enough traffic for a baseline.
        while not self._previous_tasks and len(self._proxy_seconds) > BASELINE_SECONDS:
            self._proxy_seconds.popleft()
        self._add_operations(decode_operations(bucket))

    def _add_operations(self, operations: list[Operation]) -> None:
        state = self._peer.machine.state
        previous_operations = self._operations
        self._operations = {
            task: previous_operations.get(task) or TaskOperations(self._baseline_operations) for task in state.tasks
        }
        if not state.tasks:
            self._baseline_operations.append(operations)
            return
        self._baseline_operations.clear()
        if operations:
            for task, totals in self._operations.items():
                totals.add(operations, self._proxy_seconds[-1].at_ms, state.runs_of(task))

    def _operations_of(self, task: str) -> tuple[RecordedOperation, ...]:
        return self._operations[task].to_records() if task in self._operations else ()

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
            traffic_seconds = self._load_seconds.setdefault(task, deque(maxlen=MAX_RECORDED_SECONDS))
            traffic_seconds.append(TrafficSecond.from_bucket(started_ms, bucket, endpoint_of_load(name)))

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
            self._cached_proxy_seconds = self._cached_proxy_seconds or tuple(self._proxy_seconds)
            orchestration = previous_state.tasks[event.task].orchestration
            traffic_seconds = (
                tuple(self._load_seconds.pop(event.task, ())) if orchestration.load else self._cached_proxy_seconds
            )
            targets = self._targets.pop(event.task, {})
            if not orchestration.reporting_enabled:
                return
            operations = self._operations_of(event.task)
            self._pending_writes.append(
                _TaskObservations(
                    event.task, event.wall_ms, previous_state, targets, self._samples(), traffic_seconds, operations
                )
            )
            self._wake.set()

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
        traffic_seconds = (
            self._load_seconds.get(task, ()) if state.tasks[task].orchestration.load else self._proxy_seconds
        )
        targets = dict(self._targets.get(task, {}))
        observations = _TaskObservations(
            task, until_ms, state, targets, self._samples(), tuple(traffic_seconds), self._operations_of(task)
        )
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
                    self._delete_oldest()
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
        )
        return replace(summary, operations=observations.operations)

    def _path(self, task: str) -> Path:
        return self._folder / f"{task}.msgpack"

    def _delete_oldest(self) -> None:
        stats = {path: path.stat() for path in self._folder.iterdir()}
        newest_first = sorted(stats, key=lambda path: -stats[path].st_mtime_ns)
        total_bytes = 0
        for index, path in enumerate(newest_first):
            total_bytes += stats[path].st_size
            is_over_limit = index >= limits.MAX_FINISHED_TASKS or total_bytes > _MAX_TOTAL_BYTES
            if index > 0 and is_over_limit:  # The newest file is always kept.
                path.unlink(missing_ok=True)
