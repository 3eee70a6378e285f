"""A transaction on the replicated state, which collects the changes and events of one command.

The previous state is never modified. Each of its dicts is copied when the command first changes that dict.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.cluster.admission import admission
from raftchaos.cluster.state.cells import CellKey, StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state.damage import DamageKey, Dismissal, DismissalKey, StoredDamage
from raftchaos.cluster.state.host_settings import HostSettings
from raftchaos.cluster.state.notices import Notice
from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.cluster.state.open_warnings import OpenWarning
from raftchaos.cluster.state.problems import BrokenService, ServiceKey, Suspension
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.runs import Run, UnrevertedRun
from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.cluster.state.suite_runs import SuiteRun
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine.apply import transitions
from raftchaos.common import limits
from raftchaos.common.events import Event, EventType
from raftchaos.common.identity.callers import Caller
from raftchaos.common.records.record import to_plain
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.schedules import Freeze, Schedule
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import SavedSuite


class EntryContext(Struct, frozen=True):
    """The metadata of the log entry that carries a command."""

    index: int
    wall_ms: int
    """The time at which the leader appended the entry."""
    term: int
    """The term of that leader."""
    caller: Caller | None = None
    """The API caller that sent the command, or None if raftchaos issued the command itself."""
    is_before_0_6: bool = False
    """Whether a release before 0.6.0 has written the entry. It must have the effect that it had then."""


class CopyOnWriteDict[K, V](Mapping[K, V]):
    """A view of a dict in the previous state, which is copied on the first change."""

    __slots__ = ("_items", "_original", "_written_keys")

    def __init__(self, items: dict[K, V]) -> None:
        self._original = items
        self._items = items
        self._written_keys: list[K] = []

    def __getitem__(self, key: K) -> V:
        return self._items[key]

    def __iter__(self) -> Iterator[K]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def put(self, key: K, value: V) -> None:
        """Set an item. A new key is added at the end."""
        self._writable(key)[key] = value

    def drop(self, key: K) -> None:
        """Remove an item, if it exists."""
        if key in self._items:
            del self._writable(key)[key]

    def to_dict(self) -> dict[K, V]:
        """Return the dict for the new state, which is the original if nothing was changed."""
        return self._items

    def changed_keys(self) -> list[K]:
        """Return the keys of the items that were added, removed or given another value. A key may occur twice."""
        return [key for key in self._written_keys if self._items.get(key) != self._original.get(key)]

    def _writable(self, key: K) -> dict[K, V]:
        if not self._written_keys:
            self._items = dict(self._original)
        self._written_keys.append(key)
        return self._items


class _Table[K, V]:
    """A table of a transaction. It is created on first use, since most commands need only one or two."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, transaction: Transaction, owner: type) -> CopyOnWriteDict[K, V]:
        table: CopyOnWriteDict[K, V] = CopyOnWriteDict(getattr(transaction.base, self._name))
        transaction._tables[self._name] = table
        setattr(transaction, self._name, table)  # From now on, this attribute hides the descriptor.
        return table


class Transaction:
    """The changes of one command. `base` is the state before the command, and `commit` returns the new state.

    Each *table* is a `CopyOnWriteDict` that wraps the dict of the same name in `ClusterState`.
    """

    nodes = _Table[str, Node]()
    tasks = _Table[str, Task]()
    runs = _Table[RunId, Run]()
    task_revisions = _Table[str, int]()
    """For each unfinished task, the log index of its last change."""
    finished_tasks = _Table[str, bytes]()
    """The encoded summaries of finished tasks."""
    retired_task_hashes = _Table[bytes, None]()
    """The hashed IDs of the tasks that were evicted from `finished_tasks`."""
    unreverted_runs = _Table[RunId, UnrevertedRun]()
    """The runs that have ended without a confirmed revert."""
    halts = _Table[str, HaltRecord]()
    """The emergency stops that are in effect."""
    lifted_halts = _Table[str, None]()
    """The IDs of recently lifted halts."""
    outcome_counts = _Table[str, int]()
    """The number of finished tasks for each combination of outcome and coordination mode."""
    notices = _Table[str, Notice]()
    """The notifications that have yet to be delivered."""
    open_warnings = _Table[str, OpenWarning]()
    suspensions = _Table[str, Suspension]()
    broken_services = _Table[ServiceKey, BrokenService]()
    announced_problems = _Table[str, None]()
    schedules = _Table[str, Schedule]()
    freezes = _Table[str, Freeze]()
    """The periods during which no task is accepted."""
    objectives = _Table[str, StoredObjective]()
    catalogs = _Table[str, Catalog]()
    cells = _Table[CellKey, StoredCell]()
    judged_cells = _Table[str, bytes]()
    damage = _Table[DamageKey, StoredDamage]()
    dismissals = _Table[DismissalKey, Dismissal]()
    suites = _Table[str, SavedSuite]()
    suite_runs = _Table[str, SuiteRun]()
    finished_suite_runs = _Table[str, SuiteRun]()
    seen_services = _Table[str, SeenService]()
    host_settings = _Table[str, HostSettings]()

    def __init__(self, base: ClusterState, context: EntryContext) -> None:
        self.base = base
        self.context = context
        self.access = base.access
        self.autopilot = base.autopilot
        self.notices_dropped = base.notices_dropped
        self.leadership = (base.term, base.leader, base.leader_ms)
        """The term, the name of its leader, and the time at which that leader announced itself."""
        self.events: list[Event] = []
        self._tables: dict[str, CopyOnWriteDict[Any, Any]] = {}

    def emit(self, kind: EventType, data: dict[str, Any], *, task: str = "", run: str = "", node: str = "") -> None:
        """Record an event of this command. If the command has a caller, it is added to the event's data as `by`."""
        number = len(self.events)
        if self.context.caller is not None:
            data = {**data, "by": to_plain(self.context.caller)}
        self.events.append(
            Event(
                index=self.context.index,
                number=number,
                type=kind,
                wall_ms=self.context.wall_ms,
                task=task,
                run=run,
                node=node,
                data=data,
            )
        )

    def runs_of(self, task: str) -> list[Run]:
        """Return the current runs of a task's steps and redirects, sorted by ID."""
        return [self.runs[key] for key in sorted(key for key in self.runs if key.task == task)]

    def plan_run(self, run: Run) -> None:
        """Add a new run."""
        transitions.check_run(None, transitions.PLAN, run.status)
        self.runs.put(run.id, run)
        self.emit_run_status(run, "")

    def transition_run(self, run: Run, cause: str, status: RunStatus, **changes: Any) -> Run:
        """Change a run's status and other fields, and emit the event.

        Raises:
            IllegalTransitionError: If the transition table does not allow the change.
        """
        transitions.check_run(run.status, cause, status)
        if "reason" in changes:
            changes["reason"] = self._reserve_reason(run, changes["reason"])
        updated = replace(run, status=status, obstacle=None, **changes)
        if updated.ended:
            # The targets of a run's faults matter only while the faults may be active. Dropping the targets keeps an
            # ended run small.
            targets = updated.targets if status is RunStatus.REVERT_FAILED else ()
            updated = replace(updated, ended_ms=self.context.wall_ms, targets=targets)
        self.runs.put(run.id, updated)
        self.emit_run_status(updated, str(run.status))
        return updated

    def _reserve_reason(self, run: Run, reason: str) -> str:
        """Return a run's new reason as it can be stored, and add the space for a long one to the run's task."""
        if len(reason.encode(errors="replace")) > limits.RESERVED_RUN_REASON_BYTES:
            reason = admission.fit_run_reason(self.commit(), reason)
        growth_bytes = admission.extra_reason_bytes(reason) - admission.extra_reason_bytes(run.reason)
        if growth_bytes:
            task = self.tasks[run.id.task]
            self.tasks.put(task.id, replace(task, reserved_bytes=task.reserved_bytes + growth_bytes))
        return reason

    def transition_task(self, task: Task, cause: str, status: TaskStatus, **changes: Any) -> Task:
        """Change a task's status and other fields, and emit the event.

        Raises:
            IllegalTransitionError: If the transition table does not allow the change.
        """
        transitions.check_task(task.status, cause, status)
        updated = replace(task, status=status, **changes)
        self.tasks.put(task.id, updated)
        data = {"from": str(task.status), "to": str(status), "reason": updated.explanation}
        self.emit(EventType.TASK_STATUS, data, task=task.id)
        return updated

    def update_task_revisions(self) -> None:
        """Give a new revision to each unfinished task that this command has changed, or whose runs it has changed."""
        changed_runs = (*self.runs.changed_keys(), *self.unreverted_runs.changed_keys())
        for task_id in (*self.tasks.changed_keys(), *(run.task for run in changed_runs)):
            if task_id in self.tasks:
                self.task_revisions.put(task_id, self.context.index)

    def commit(self) -> ClusterState:
        """Return the state after the command."""
        term, leader, leader_ms = self.leadership
        return replace(
            self.base,
            **{name: table.to_dict() for name, table in self._tables.items()},
            term=term,
            leader=leader,
            leader_ms=leader_ms,
            access=self.access,
            autopilot=self.autopilot,
            notices_dropped=self.notices_dropped,
        )

    def emit_run_status(self, run: Run, previous_status: str) -> None:
        """Emit the event of a change in a run's status."""
        data: dict[str, Any] = {
            "from": previous_status,
            "to": str(run.status),
            "step": run.id.step,
            "reason": run.reason,
        }
        if run.effects:
            data["effects"] = [dict(effect) for effect in run.effects]
        self.emit(EventType.RUN_STATUS, data, task=run.id.task, run=str(run.id), node=run.node)
