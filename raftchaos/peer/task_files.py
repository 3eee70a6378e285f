"""What this peer keeps of ended tasks for their reports: a file for each in its folder, bounded in number and size."""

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

_REPORTS_BYTES: Final = 64 * 1024 * 1024  # of what a node keeps of ended tasks for their reports, 50 KiB each
LOGGER = logging.getLogger(__name__)


Targets = dict[RunId, tuple[str, ...]]
"""What each run was done to; the state forgets it when the run has ended."""


class _Seen(NamedTuple):
    """A task with what is known of it. Those that end at the same time share readings and seconds."""

    task: str
    ended_ms: int
    state: ClusterState
    """The last one that has it."""
    targets: Targets
    readings: tuple[Sent, ...]
    seconds: tuple[Second, ...]
    operations: tuple[SeenOperation, ...]


class TaskFiles:
    """Implements `core.services.TaskRecords`. All methods are called from the loop's thread; another one sums up and
    writes.

    What clients saw is what the loads of a task saw, or if it has none, the clients of this peer's proxies."""

    def __init__(self, folder: Path, peer: ThisPeer, readings: Callable[[], tuple[Sent, ...]]) -> None:
        """`readings` gives what this node has seen of the probes of all unfinished tasks."""
        self._folder, self._peer, self._readings = folder, peer, readings
        self._seconds: deque[Second] = deque(maxlen=LONGEST)
        self._copy: tuple[Second, ...] = ()
        self._loads: dict[str, deque[Second]] = {}  # what those of each task saw
        self._times, self._times_of_loads = CellTimes(OF_PROXIES), CellTimes(OF_LOADS)
        self._before: deque[list[Operation]] = deque(maxlen=BEFORE)  # of the last seconds without a task
        self._operations: dict[str, TaskOperations] = {}  # by task
        self._busy: frozenset[str] = frozenset()  # the tasks at the last second
        self._targets: dict[str, Targets] = {}  # by task
        self._ended: deque[_Seen] = deque()
        self._wake = asyncio.Event()
        self._lock = threading.Lock()  # one writer at a time

    def take(self, cell: bytes) -> None:
        """One second of the proxies' traffic. Raises UsageError."""
        tasks = self._peer.machine.state.tasks
        busy, self._busy = self._busy, frozenset(tasks)
        if busy and busy.isdisjoint(tasks):  # also if the next one has begun within the same second
            self._seconds.clear()  # what clients saw under faults says nothing about the time before the next one
        if not tasks:
            self._loads.clear()
            self._targets.clear()
        self._seconds.append(Second.of(self._times.began(self._now_ms(), second_of(cell)), cell))
        self._copy = ()
        while not self._busy and len(self._seconds) > BEFORE:
            self._seconds.popleft()
        self._take_operations(operations_of(cell))

    def _take_operations(self, operations: list[Operation]) -> None:
        state, known = self._peer.machine.state, self._operations
        self._operations = {task: known.get(task) or TaskOperations(self._before) for task in state.tasks}
        if not state.tasks:
            self._before.append(operations)
            return
        self._before.clear()
        for task, sums in self._operations.items() if operations else ():
            sums.add(operations, self._seconds[-1].at_ms, state.runs_of(task))

    def _operations_of(self, task: str) -> tuple[SeenOperation, ...]:
        return self._operations[task].seen() if task in self._operations else ()

    def take_load(self, key: str, cell: bytes) -> None:
        """One second of a load, whose key begins with its task. Raises UsageError."""
        task, _, place = key.rpartition("/")
        tasks = self._peer.machine.state.tasks
        if task in tasks:
            name = tasks[task].orchestration.load[int(place)].name
            began_ms = self._times_of_loads.began(self._now_ms(), second_of(cell))
            seconds = self._loads.setdefault(task, deque(maxlen=LONGEST))
            seconds.append(Second.of(began_ms, cell, endpoint_of_load(name)))

    def _now_ms(self) -> int:
        return int(self._peer.clock.wall() * 1000)

    def on_event(self, event: Event) -> None:
        """An event in the cluster; the end of a task is kept."""
        before = self._peer.machine.before
        if event.type is EventType.RUN_STATUS and event.data["to"] == RunStatus.GRANTED:
            run = RunId.parse(event.run)
            self._targets.setdefault(run.task, {})[run] = self._peer.machine.state.runs[run].targets
        elif event.type is EventType.TASK_STATUS and event.data["to"] in FINAL and event.task in before.tasks:
            self._copy = self._copy or tuple(self._seconds)
            wanted = before.tasks[event.task].orchestration
            seconds = tuple(self._loads.pop(event.task, ())) if wanted.load else self._copy
            targets = self._targets.pop(event.task, {})
            if not wanted.reported:
                return
            operations = self._operations_of(event.task)
            self._ended.append(_Seen(event.task, event.wall_ms, before, targets, self._readings(), seconds, operations))
            self._wake.set()

    async def run(self) -> None:
        """Write what has ended, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            await asyncio.to_thread(self._write)

    async def read(self, task: str) -> TaskRecord | None:
        """See TaskRecords."""
        return await ASIDE.aside(caller_share(), self._read, task)

    async def so_far(self, task: str, until_ms: int) -> TaskRecord | None:
        """See TaskRecords."""
        state = self._peer.machine.state
        if task not in state.tasks:
            return None
        seconds = self._loads.get(task, ()) if state.tasks[task].orchestration.load else self._seconds
        targets = dict(self._targets.get(task, {}))
        seen = _Seen(task, until_ms, state, targets, self._readings(), tuple(seconds), self._operations_of(task))
        return await ASIDE.aside(caller_share(), self._record, seen, SO_FAR)

    def close(self) -> None:
        """Write the rest."""
        self._write()

    # ---- in the worker thread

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
                task = (seen := self._ended.popleft()).task
                try:
                    self._folder.mkdir(mode=0o700, exist_ok=True)
                    write_record(self._path(task), formats.TASK_REPORT, self._record(seen, LONGEST))
                    self._forget_oldest()
                except Exception as error:  # noqa: BLE001 - what one task has in it would end the peers of all nodes
                    LOGGER.error("what this node has seen of the task %s is lost for its report: %r", task, error)

    def _record(self, seen: _Seen, longest: int) -> TaskRecord:
        runs = (replace(run, targets=seen.targets.get(run.id, ())) for run in seen.state.runs_of(seen.task))
        asked = AskedFor(seen.state.tasks[seen.task], tuple(runs))
        made = record(self._peer.name, VERSION, asked, seen.ended_ms, seen.readings, seen.seconds, longest)
        return replace(made, operations=seen.operations)

    def _path(self, task: str) -> Path:
        return self._folder / f"{task}.msgpack"

    def _forget_oldest(self) -> None:
        files = sorted(((path.stat(), path) for path in self._folder.iterdir()), key=lambda one: -one[0].st_mtime_ns)
        size = 0
        for number, (found, path) in enumerate(files):
            size += found.st_size
            if number and (number >= limits.TASKS_FINISHED or size > _REPORTS_BYTES):
                path.unlink(missing_ok=True)
