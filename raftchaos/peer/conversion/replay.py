"""Applies the log of a release before 0.4.0, so that each command has the effect that it had in that release.

Today's handlers do the work. Each method of `_Replay` that names a release makes up for one rule that has changed since
then. A log does not say which of its commands were refused, but the commands that follow often show it.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgpack
from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary, encode_summary
from raftchaos.cluster.state_machine import commands, snapshot
from raftchaos.cluster.state_machine.apply import outbox, reverts
from raftchaos.cluster.state_machine.apply.dispatch import ApplyOutcome, apply
from raftchaos.cluster.state_machine.apply.tasks import finish
from raftchaos.cluster.state_machine.apply.transaction import EntryContext, Transaction
from raftchaos.common.errors import UnsupportedFormat, UsageError
from raftchaos.common.identity.callers import Caller
from raftchaos.common.records.formats import EARLIER_BUILD_HINT
from raftchaos.common.records.migrations import is_scan_in_16
from raftchaos.common.records.record import from_plain
from raftchaos.common.text import clip
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.leader.planning.ending import summarize
from raftchaos.peer.conversion.scans import ScanHistory, ScanRecord, scans_in_snapshot
from raftchaos.peer.conversion.verdicts import conclude_as_0_2_0
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.verdicts.assembly.summarizing import fit_summary
from raftchaos.verdicts.evaluation import verdict

# The versions of the commands of each release. A log can hold several, because these releases continued each other's.
_VERSION_0_1_0: Final = 14
_VERSION_0_2_0: Final = 15
_VERSION_0_3_0: Final = 16
_VERSION_0_4_0: Final = 17
"""The first version that `commands.decode` reads. Apart from `finishTask`, it has the fields of the earlier ones."""

# Release 0.2.0 stored only the beginning of these texts.
_RUN_REASON_BYTES_0_2_0: Final = 96
_DEGRADED_REASON_BYTES_0_2_0: Final = 120

_MAX_ACTIVE_STATE_BYTES_0_3_0: Final = 2 * 1024 * 1024
_FINISHABLE_STATUSES: Final = (TaskStatus.RUNNING, TaskStatus.REVERTING, TaskStatus.RECOVERING)
_KINDS_WITH_OTHER_IDS: Final = frozenset(
    {"halt", "dropFreeze", "createToken", "createJoinToken", "revokeToken", "spendJoinToken"}
)
"""The kinds of commands whose field `id` is not the ID of a task."""


@dataclass(frozen=True, slots=True)
class ConvertedState:
    """The state at the end of a log."""

    state: bytes
    """The encoded snapshot. It has no leader and no term, so that a new log can follow it."""
    index: int
    """The index of the last entry that the snapshot includes."""
    wall_ms: int
    """The time of that entry."""
    scans: list[ScanRecord]


@dataclass(frozen=True, slots=True)
class _FormerCommand:
    """A command as plain data, and its place in the log."""

    entry: CommittedEntry
    version: int
    kind: str
    fields: dict[str, Any]
    caller: Any

    @property
    def caller_name(self) -> str:
        """The name of the API caller that has sent the command, or "" if there is none."""
        return "" if self.caller is None else from_plain(self.caller, Caller).name

    @property
    def task_id(self) -> str | None:
        """The ID of the task that the command is about, if any."""
        if "run" in self.fields:
            return str(self.fields["run"]).partition("/")[0]
        return None if self.kind in _KINDS_WITH_OTHER_IDS else self.fields.get("task", self.fields.get("id"))


def convert_log(state: bytes | None, entries: Sequence[CommittedEntry]) -> ConvertedState:
    """Return the state after an encoded snapshot, if there is one, and the entries that follow it.

    Raises:
        ValueError: If the snapshot is damaged.
        UnsupportedFormat: If the snapshot or a command is not that of a release from 0.1.0 to 0.3.0.
    """
    log = [command for entry in entries if (command := _parse(entry)) is not None]
    replay = _Replay(state, log)
    for command in log:
        replay.apply(command)
    return replay.result()


def _parse(entry: CommittedEntry) -> _FormerCommand | None:
    """Return the command of an entry, or None if it is malformed. Every release has skipped those."""
    try:
        envelope = msgpack.unpackb(entry.command, strict_map_key=False)
    except ValueError:
        return None
    match envelope:
        case [int(version), str(kind), dict(fields), *caller]:
            if not _VERSION_0_1_0 <= version <= _VERSION_0_3_0:
                message = f"entry {entry.index} of the log has a command of version {version}, which no release wrote"
                raise UnsupportedFormat(message, hint=EARLIER_BUILD_HINT)
            return _FormerCommand(entry, version, kind, fields, caller[0] if caller else None)
        case _:
            return None


def _in_version_of_0_4_0(former: _FormerCommand) -> bytes:
    """Encode a command in the first version that today's migrations read."""
    kind = former.kind
    fields = dict(former.fields)
    if former.version <= _VERSION_0_2_0:
        if kind in ("runFinished", "skipRun") and "reason" in fields:
            fields["reason"] = clip(fields["reason"], _RUN_REASON_BYTES_0_2_0)
        if kind == "nodeDegraded" and "reasons" in fields:
            fields["reasons"] = [clip(reason, _DEGRADED_REASON_BYTES_0_2_0) for reason in fields["reasons"]]
    if kind == "finishTask":
        kind = "watchRecovery"  # This kind still has the same fields: a term, a task and its evaluation.
    return bytes(msgpack.packb([_VERSION_0_4_0, kind, fields, former.caller]))


def _tasks_with_rules_of_0_2_0(state: bytes) -> set[str]:
    """Return the IDs of a snapshot's unfinished tasks that 0.2.0 or an earlier release has accepted."""
    _magic, version, _index, _term, _leader, _leader_ms, _nodes, tasks, *_ = msgpack.unpackb(
        state, strict_map_key=False
    )
    return {task["id"] for task in tasks if version <= _VERSION_0_2_0 or task.get("hasFormerRules")}


def _confirmed_grants(log: Sequence[_FormerCommand]) -> set[int]:
    """Return the log indexes of the requests to start a run after which the node has reported on that run."""
    latest_requests: dict[tuple[Any, Any], int] = {}
    indexes = set()
    for command in log:
        run_on_node = (command.fields.get("run"), command.fields.get("node"))
        if command.kind == "startRun":
            latest_requests[run_on_node] = command.entry.index
        elif command.kind in ("runActive", "runFinished") and run_on_node in latest_requests:
            indexes.add(latest_requests.pop(run_on_node))
    return indexes


def _all_runs(state: ClusterState, task_id: str) -> list[Run]:
    return [*state.redirects_of(task_id), *state.runs_of(task_id)]


class _Replay:
    """The state of a cluster while its log is applied."""

    def __init__(self, state: bytes | None, log: Sequence[_FormerCommand]) -> None:
        start = snapshot.Snapshot(0, ClusterState(), ResultCache()) if state is None else snapshot.unpack(state)
        self._state = start.state
        self._requests = start.requests
        self._index = start.applied_index
        self._last_audited_index = start.last_audited_index
        self._wall_ms = start.wall_ms
        self._scans = ScanHistory([] if state is None else scans_in_snapshot(state))
        self._tasks_of_0_2_0 = set() if state is None else _tasks_with_rules_of_0_2_0(state)
        self._confirmed_grants = _confirmed_grants(log)
        self._continued_tasks = {command.task_id for command in log if command.kind != "submitTask"}
        """The IDs of the tasks that any command but their submission names."""

    def apply(self, former: _FormerCommand) -> None:
        """Apply the next command of the log."""
        entry = former.entry
        self._index = entry.index
        has_tasks = bool(self._state.tasks) or self._scans.has_unfinished_scan
        self._wall_ms = max(entry.wall_ms, self._wall_ms) if has_tasks else entry.wall_ms
        if self._requests.contains(entry.request_id):
            return
        result: dict[str, Any] = {"ok": True}
        if not self._apply_to_scan(former):
            result = self._apply_to_state(former)
        is_repeated_halt = former.kind == "halt" and bool(result.get("existing") or result.get("lifted"))
        if former.kind == "halt" and not is_repeated_halt:
            self._scans.halt()
        if former.kind in ("nodeFailed", "registerNode") and result["ok"] and not result.get("existing"):
            self._scans.lose_node(former.fields["name"])
        if former.caller is not None and not is_repeated_halt:
            self._last_audited_index = entry.index
        self._requests.remember(entry.request_id, result)

    def result(self) -> ConvertedState:
        """Return the state after the last command, with the sizes that this release expects."""
        # The summary of an earlier release may be larger in this release's encoding.
        finished_tasks = {
            task_id: encode_summary(fit_summary(decode_summary(summary)))
            for task_id, summary in self._state.finished_tasks.items()
        }
        tasks = {
            task.id: replace(
                task,
                reserved_bytes=max(
                    task.reserved_bytes, admission.max_task_bytes(task, self._state.nodes, is_before_0_6=True)
                ),
            )
            for task in self._state.tasks.values()
        }
        state = replace(self._state, tasks=tasks, finished_tasks=finished_tasks, term=0, leader="", leader_ms=0)
        converted = snapshot.Snapshot(self._index, state, self._requests, self._last_audited_index, self._wall_ms)
        return ConvertedState(snapshot.pack(converted), self._index, self._wall_ms, self._scans.records)

    def _apply_to_scan(self, former: _FormerCommand) -> bool:
        """Apply a command if it is about a scan, and return whether it is."""
        task_id = former.task_id
        if task_id is None:
            return False
        if task_id in self._scans:
            self._scans.apply(task_id, former.kind, former.fields, former.caller_name, self._wall_ms)
            return True
        if former.kind == "submitTask" and is_scan_in_16(former.fields["orchestration"]):
            is_new_id = task_id not in self._state.tasks and task_id not in self._state.finished_tasks
            if is_new_id and task_id in self._continued_tasks:
                self._scans.add(task_id, former.fields["orchestration"], former.caller_name, self._wall_ms)
            return True
        return former.kind in ("finishScan", "abandonScan")

    def _apply_to_state(self, former: _FormerCommand) -> dict[str, Any]:
        """Apply a command that is not about a scan, and return its result."""
        entry = former.entry
        try:
            command, caller = commands.decode_with_caller(_in_version_of_0_4_0(former))
        except UsageError:
            return {"ok": False}
        except commands.UnknownCommandError as error:
            raise UnsupportedFormat(f"entry {entry.index} of the log has an {error.message}") from None
        context = EntryContext(entry.index, self._wall_ms, entry.term, caller, is_before_0_6=True)
        match command:
            case commands.WatchRecovery() if former.kind == "finishTask":
                outcome = self._finish_as_0_3_0(command, context)
            case commands.SubmitTask() | commands.FireSchedule():
                outcome = self._submit_as_0_3_0(command, context, former.version)
            case commands.StartRun() if command.targets and self._has_waited_for_scan(entry):
                return {"ok": False}
            case commands.RemoveNode() | commands.NodeFailed():
                outcome = self._lose_node_as_0_3_0(command, context, former.version)
            case commands.SaveSchedule() | commands.SaveObjectives():
                outcome = self._within_space_of_0_3_0(apply(self._state, command, context))
            case _:
                outcome = apply(self._state, command, context)
        self._state = outcome.state
        return outcome.result

    def _has_waited_for_scan(self, request: CommittedEntry) -> bool:
        """Return whether a request to start a run was refused, because a scan had its targets or used up a limit."""
        return self._scans.has_unfinished_scan and request.index not in self._confirmed_grants

    def _summarize(self, state: ClusterState, task_id: str, evaluation: Evaluation) -> FinishedTask:
        progress = Progress(state.tasks[task_id], _all_runs(state, task_id))
        conclude = conclude_as_0_2_0 if task_id in self._tasks_of_0_2_0 else verdict.conclude
        return summarize(progress, evaluation, self._wall_ms, conclude)

    def _finish_as_0_3_0(self, command: commands.WatchRecovery, context: EntryContext) -> ApplyOutcome:
        """End a task with the verdict that follows from the command's evaluation, at this place in the log."""
        state = self._state
        task = state.tasks.get(command.id)
        is_over = task is not None and task.status in _FINISHABLE_STATUSES
        if not is_over or not all(run.ended for run in _all_runs(state, command.id)):
            return ApplyOutcome(state, {"ok": False}, ())
        summary = self._summarize(state, command.id, command.evaluation)
        finish_task = commands.FinishTask(command.term, command.id, state.revision_of(command.id), summary)
        return apply(state, finish_task, context)

    def _submit_as_0_3_0(
        self, command: commands.SubmitTask | commands.FireSchedule, context: EntryContext, version: int
    ) -> ApplyOutcome:
        """Submit a task. One without targets ended at once, and a schedule that could not start one was skipped."""
        outcome = apply(self._state, command, context)
        if isinstance(command, commands.FireSchedule) and outcome.result.get("cannotStart"):
            return apply(self._state, replace(command, orchestration=None, reason=outcome.result["error"]), context)
        new_task_ids = outcome.state.tasks.keys() - self._state.tasks.keys()
        if not new_task_ids:
            return outcome
        (task_id,) = new_task_ids
        if version <= _VERSION_0_2_0:
            self._tasks_of_0_2_0.add(task_id)
        if not outcome.state.tasks[task_id].targets:
            transaction = Transaction(outcome.state, context)
            transaction.events += outcome.events  # The ID of a notice has the number of its event.
            finish(transaction, self._summarize(outcome.state, task_id, Evaluation()))
            outbox.enqueue_notices(transaction)
            return outcome._replace(state=transaction.commit())
        return outcome if task_id in self._continued_tasks else self._within_space_of_0_3_0(outcome)

    def _within_space_of_0_3_0(self, outcome: ApplyOutcome) -> ApplyOutcome:
        """Undo a command that was refused for lack of space, which is larger today. It must not start a task now."""
        used_bytes = admission.used_bytes(outcome.state)
        if used_bytes > _MAX_ACTIVE_STATE_BYTES_0_3_0 and used_bytes > admission.used_bytes(self._state):
            return ApplyOutcome(self._state, {"ok": False}, ())
        return outcome

    def _lose_node_as_0_3_0(
        self, command: commands.RemoveNode | commands.NodeFailed, context: EntryContext, version: int
    ) -> ApplyOutcome:
        """Remove a node or mark it as failed. A new node with the same name took its place in unfinished tasks."""
        outcome = apply(self._state, command, context)
        tasks = {task.id: replace(task, removed_targets={}) for task in outcome.state.tasks.values()}
        state = replace(outcome.state, tasks=tasks)
        if version == _VERSION_0_1_0:
            # That release took the faults of a failed or removed node for reverted, so they kept no other run waiting.
            transaction = Transaction(replace(state, unreverted_runs=self._state.unreverted_runs), context)
            if command.name not in state.nodes:
                reverts.drop_records_of(transaction, command.name)
            state = transaction.commit()
        return outcome._replace(state=state)
