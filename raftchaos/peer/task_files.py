"""Stores what this node observed during each task, for the task's report.

Traffic and probe samples are collected in memory while a task runs. When it ends, they are summarized in one file. The
oldest files are deleted to limit their number and total size.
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
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.core.callers import caller_share
from raftchaos.core.judging.readings import Sent
from raftchaos.core.measures.cell_times import OF_LOADS, OF_PROXIES, CellTimes
from raftchaos.core.measures.cells import endpoint_of_load, operations_of, second_of
from raftchaos.core.measures.operations import Operation
from raftchaos.core.state import ClusterState
from raftchaos.core.task_operations import SeenOperation, TaskOperations
from raftchaos.core.task_records import BEFORE, LONGEST, SO_FAR, AskedFor, Second, TaskRecord, record
from raftchaos.errors import RaftchaosError
from raftchaos.http_server.shares import ASIDE
from raftchaos.model.events import Event, EventType
from raftchaos.model.runs import RunId, RunStatus
from raftchaos.model.statuses import FINAL
from raftchaos.records import formats
from raftchaos.records.files import read_record, write_record

_REPORTS_BYTES: Final = 64 * 1024 * 1024  # A file typically has 50 KiB.
LOGGER = logging.getLogger(__name__)


Targets = dict[RunId, tuple[str, ...]]
"""The targets of each run, which the replicated state forgets when the run ends."""


class _Seen(NamedTuple):
    """The raw data for a task's report. Tasks that end together share their `samples` and `seconds`."""

    task: str
    ended_ms: int
    state: ClusterState
    """The last cluster state that contains the task."""
    targets: Targets
    readings: tuple[Sent, ...]
    seconds: tuple[Second, ...]
    operations: tuple[SeenOperation, ...]


class TaskFiles:
    """Collects and stores the data for task reports.

    Client traffic is taken from a task's loads or, if it has none, from this peer's proxies. The public methods must be
    called on the event loop's thread; a worker thread summarizes and writes.
    """

    def __init__(self, folder: Path, peer: ThisPeer, samples: Callable[[], tuple[Sent, ...]]) -> None:
        """Create the store. `samples` returns this node's samples for all unfinished tasks."""
        self._folder = folder
        self._peer = peer
        self._readings = samples
        self._seconds: deque[Second] = deque(maxlen=LONGEST)
        self._copy: tuple[Second, ...] = ()
        self._loads: dict[str, deque[Second]] = {}  # By task.
        self._times = CellTimes(OF_PROXIES)
        self._times_of_loads = CellTimes(OF_LOADS)
        self._before: deque[list[Operation]] = deque(maxlen=BEFORE)  # From the last seconds without a task.
        self._operations: dict[str, TaskOperations] = {}  # By task.
        self._busy: frozenset[str] = frozenset()  # The tasks that existed at the previous bucket.
        self._targets: dict[str, Targets] = {}  # By task.
        self._ended: deque[_Seen] = deque()
        self._wake = asyncio.Event()
        self._lock = threading.Lock()  # Allows one writer at a time.

    def take(self, bucket: bytes) -> None:
        """Record one second of proxy traffic. Raises `UsageError` if the bucket is invalid."""
        tasks = self._peer.machine.state.tasks
        previous_tasks = self._busy
        self._busy = frozenset(tasks)
        if previous_tasks and previous_tasks.isdisjoint(
            tasks
        ):  # All previous tasks have ended, though a new one may have begun.
            self._seconds.clear()  # Traffic under faults is no baseline for the next task.
        if not tasks:
            self._loads.clear()
            self._targets.clear()
        self._seconds.append(Second.of(self._times.began(self._now_ms(), second_of(bucket)), bucket))
        self._copy = ()
        while not self._busy and len(self._seconds) > BEFORE:
            self._seconds.popleft()
        self._take_operations(operations_of(bucket))

    def _take_operations(self, operations: list[Operation]) -> None:
        state = self._peer.machine.state
        previous = self._operations
        self._operations = {task: previous.get(task) or TaskOperations(self._before) for task in state.tasks}
        if not state.tasks:
            self._before.append(operations)
            return
        self._before.clear()
        if operations:
            for task, totals in self._operations.items():
                totals.add(operations, self._seconds[-1].at_ms, state.runs_of(task))

    def _operations_of(self, task: str) -> tuple[SeenOperation, ...]:
        return self._operations[task].seen() if task in self._operations else ()

    def take_load(self, key: str, bucket: bytes) -> None:
        """Record one second of a load. `key` has the form `TASK/INDEX`. Raises `UsageError` for a bad bucket."""
        task, _, load_index = key.rpartition("/")
        tasks = self._peer.machine.state.tasks
        if task in tasks:
            name = tasks[task].orchestration.load[int(load_index)].name
            started_ms = self._times_of_loads.began(self._now_ms(), second_of(bucket))
            seconds = self._loads.setdefault(task, deque(maxlen=LONGEST))
            seconds.append(Second.of(started_ms, bucket, endpoint_of_load(name)))

    def _now_ms(self) -> int:
        return int(self._peer.clock.wall() * 1000)

    def on_event(self, event: Event) -> None:
        """Remember the targets of granted runs, and queue the data of a task for writing when it ends."""
        previous_state = self._peer.machine.before
        if event.type is EventType.RUN_STATUS and event.data["to"] == RunStatus.GRANTED:
            run = RunId.parse(event.run)
            self._targets.setdefault(run.task, {})[run] = self._peer.machine.state.runs[run].targets
        elif event.type is EventType.TASK_STATUS and event.data["to"] in FINAL and event.task in previous_state.tasks:
            self._copy = self._copy or tuple(self._seconds)
            orchestration = previous_state.tasks[event.task].orchestration
            seconds = tuple(self._loads.pop(event.task, ())) if orchestration.load else self._copy
            targets = self._targets.pop(event.task, {})
            if not orchestration.reported:
                return
            operations = self._operations_of(event.task)
            self._ended.append(
                _Seen(event.task, event.wall_ms, previous_state, targets, self._readings(), seconds, operations)
            )
            self._wake.set()

    async def run(self) -> None:
        """Write the files of ended tasks until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            await asyncio.to_thread(self._write)

    async def read(self, task: str) -> TaskRecord | None:
        """Return the stored record of an ended task, or None if it is missing or unreadable."""
        return await ASIDE.aside(caller_share(), self._read, task)

    async def so_far(self, task: str, until_ms: int) -> TaskRecord | None:
        """Return a provisional record of an unfinished task, or None if there is no such task."""
        state = self._peer.machine.state
        if task not in state.tasks:
            return None
        seconds = self._loads.get(task, ()) if state.tasks[task].orchestration.load else self._seconds
        targets = dict(self._targets.get(task, {}))
        observations = _Seen(
            task, until_ms, state, targets, self._readings(), tuple(seconds), self._operations_of(task)
        )
        return await ASIDE.aside(caller_share(), self._record, observations, SO_FAR)

    def close(self) -> None:
        """Write the files that are still queued."""
        self._write()

    # ---- In the worker thread

    def _read(self, task: str) -> TaskRecord | None:
        self._write()
        try:
            return read_record(self._path(task), formats.TASK_REPORT, TaskRecord)
        except RaftchaosError as error:
            LOGGER.warning("a report lacks what this node has seen: %s", error)
            return None

    def _write(self) -> None:
        with self._lock:
            while self._ended:
                observations = self._ended.popleft()
                task = observations.task
                try:
                    self._folder.mkdir(mode=0o700, exist_ok=True)
                    write_record(self._path(task), formats.TASK_REPORT, self._record(observations, LONGEST))
                    self._forget_oldest()
                except Exception as error:  # noqa: BLE001 - one task's data could otherwise crash every peer
                    LOGGER.error("what this node has seen of the task %s is lost for its report: %r", task, error)

    def _record(self, observations: _Seen, longest: int) -> TaskRecord:
        runs = (
            replace(run, targets=observations.targets.get(run.id, ()))
            for run in observations.state.runs_of(observations.task)
        )
        task_with_runs = AskedFor(observations.state.tasks[observations.task], tuple(runs))
        summary = record(
            self._peer.name,
            VERSION,
            task_with_runs,
            observations.ended_ms,
            observations.readings,
            observations.seconds,
            longest,
        )
        return replace(summary, operations=observations.operations)

    def _path(self, task: str) -> Path:
        return self._folder / f"{task}.msgpack"

    def _forget_oldest(self) -> None:
        files = sorted(
            ((path.stat(), path) for path in self._folder.iterdir()), key=lambda entry: -entry[0].st_mtime_ns
        )
        total_bytes = 0
        for index, (stat, path) in enumerate(files):
            total_bytes += stat.st_size
            if index and (index >= limits.TASKS_FINISHED or total_bytes > _REPORTS_BYTES):
                path.unlink(missing_ok=True)
