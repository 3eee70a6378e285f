"""The next state while a command builds it: the command's changes and events."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.answers import clip
from raftchaos.core.applying import transitions
from raftchaos.core.callers import Caller
from raftchaos.core.notices import Notice
from raftchaos.core.state import ClusterState, HaltRecord
from raftchaos.model.events import Event, EventType
from raftchaos.model.nodes import Node
from raftchaos.model.reasons.sentences import describe_explanation
from raftchaos.model.runs import Run, RunId, RunStatus
from raftchaos.model.schedules import Freeze, Schedule
from raftchaos.model.statuses import TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.records.record import to_plain

K = TypeVar("K")
V = TypeVar("V")


class Context(Struct, frozen=True):
    """Where a command stands in the log."""

    index: int
    wall_ms: int
    """Read by the leader that appended it."""
    term: int
    """Of that leader."""
    caller: Caller | None = None
    """Who asked for it; None if a peer did by itself."""


class Table(Mapping[K, V], Generic[K, V]):
    """A dict of a published state that is copied on its first change."""

    __slots__ = ("_changed", "_items")

    def __init__(self, items: dict[K, V]) -> None:
        self._items = items
        self._changed = False

    def __getitem__(self, key: K) -> V:
        return self._items[key]

    def __iter__(self) -> Iterator[K]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def put(self, key: K, value: V) -> None:
        """Set an item; a new one comes last."""
        self._own()[key] = value

    def drop(self, key: K) -> None:
        """Remove an item, if it exists."""
        if key in self._items:
            del self._own()[key]

    def items_now(self) -> dict[K, V]:
        """The dict to publish."""
        return self._items

    def _own(self) -> dict[K, V]:
        if not self._changed:
            self._items = dict(self._items)
            self._changed = True
        return self._items


class Draft:
    """One command's changes. `base` is the state before it; `freeze` gives the one after it."""

    nodes: Table[str, Node]
    tasks: Table[str, Task]
    runs: Table[RunId, Run]
    finished: Table[str, bytes]
    forgotten: Table[bytes, None]
    unreverted: Table[RunId, Run]
    halts: Table[str, HaltRecord]
    lifted: Table[str, None]
    completed: Table[str, int]
    notices: Table[str, Notice]
    schedules: Table[str, Schedule]
    freezes: Table[str, Freeze]

    def __init__(self, base: ClusterState, context: Context) -> None:
        self.base = base
        self.context = context
        self.access = base.access
        self.notices_dropped = base.notices_dropped
        self.leadership = (base.term, base.leader, base.leader_ms)
        self.events: list[Event] = []
        self._tables: dict[str, Table[Any, Any]] = {}

    if not TYPE_CHECKING:  # a type checker would accept any name

        def __getattr__(self, name):
            """Tables are made on first use: most commands need one or two."""
            if name not in TABLES:
                raise AttributeError(name)
            table = self._tables[name] = Table(getattr(self.base, name))
            setattr(self, name, table)
            return table

    def tell(self, kind: EventType, data: dict[str, Any], *, task: str = "", run: str = "", node: str = "") -> None:
        """Record an event of this command, with who asked for it."""
        place = len(self.events)
        if self.context.caller is not None:
            data = {**data, "by": to_plain(self.context.caller)}
        self.events.append(Event(self.context.index, place, kind, self.context.wall_ms, task, run, node, data))

    def runs_of(self, task: str) -> list[Run]:
        """The runs of a task as they are now, sorted by id."""
        return [self.runs[key] for key in sorted(key for key in self.runs if key.task == task)]

    def plan_run(self, run: Run) -> None:
        """Add a new run."""
        transitions.check_run(None, transitions.PLAN, run.status)
        self.runs.put(run.id, run)
        self._tell_run(run, "")

    def move_run(self, run: Run, cause: str, after: RunStatus, **changes: Any) -> Run:
        """Move a run along the table. Raises `IllegalMove` if the table has no such move."""
        transitions.check_run(run.status, cause, after)
        if "reason" in changes:
            changes["reason"] = clip(changes["reason"], limits.RUN_REASON)
        moved = replace(run, status=after, **changes)
        if moved.ended:
            # Its targets matter only while the run counts; without them a finished run is small.
            targets = moved.targets if after is RunStatus.REVERT_FAILED else ()
            moved = replace(moved, ended_ms=self.context.wall_ms, targets=targets)
        self.runs.put(run.id, moved)
        if after is RunStatus.REVERT_FAILED:
            self.unreverted.put(run.id, moved)
        self._tell_run(moved, str(run.status))
        return moved

    def move_task(self, task: Task, cause: str, after: TaskStatus, **changes: Any) -> Task:
        """Move a task along the table. Raises `IllegalMove` if the table has no such move."""
        transitions.check_task(task.status, cause, after)
        moved = replace(task, status=after, **changes)
        self.tasks.put(task.id, moved)
        reason = clip(describe_explanation(moved.explanation), limits.REASON)
        data = {"from": str(task.status), "to": str(after), "reason": reason}
        self.tell(EventType.TASK_STATUS, data, task=task.id)
        return moved

    def freeze(self) -> ClusterState:
        """The state after the command."""
        term, leader, leader_ms = self.leadership
        return replace(
            self.base,
            **{name: table.items_now() for name, table in self._tables.items()},
            term=term,
            leader=leader,
            leader_ms=leader_ms,
            access=self.access,
            notices_dropped=self.notices_dropped,
        )

    def _tell_run(self, run: Run, before: str) -> None:
        data: dict[str, Any] = {"from": before, "to": str(run.status), "step": run.id.step, "reason": run.reason}
        if run.effects:
            data["effects"] = [dict(effect) for effect in run.effects]
        self.tell(EventType.RUN_STATUS, data, task=run.id.task, run=str(run.id), node=run.node)


TABLES: Final = frozenset(name for name, kind in Draft.__annotations__.items() if kind.startswith("Table["))
