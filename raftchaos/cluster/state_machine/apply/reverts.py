"""The records of runs that have ended without a confirmed revert (`ClusterState.unreverted_runs`).

A record is deleted only when the run's node confirms the revert, by a report or by registering after a restart. An
operator can dismiss a record. It is then kept, so that its faults are never taken for reverted.
"""

from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import results
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.runs import Run, UnrevertedRun
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.hints import InspectWith
from raftchaos.common.runs import RunStatus
from raftchaos.common.text import clip

MAX_OLD_DISMISSALS: Final = 20
"""The number of dismissed records that are kept after their tasks have left the history."""
_UNKNOWN_CALLER: Final = "unknown"


def record_failed_revert(transaction: Transaction, run: Run) -> None:
    """Record that a run has ended because its node could not revert it."""
    transaction.unreverted_runs.put(run.id, UnrevertedRun(run, transaction.base.fault_types_of(run.id)))


def record_lost_run(transaction: Transaction, live_run: Run) -> None:
    """Record that the cluster has just ended a live run without a report from its node."""
    run_id = live_run.id
    if transaction.tasks[run_id.task].orchestration.stored_step_of(run_id).one_shot:
        return  # There is nothing to revert.
    run = replace(transaction.runs[run_id], targets=live_run.targets)
    transaction.unreverted_runs.put(run_id, UnrevertedRun(run, transaction.base.fault_types_of(run_id)))


def record_late_failure(transaction: Transaction, record: UnrevertedRun, problem: str) -> CommandResult:
    """Record that a lost node has returned, and cannot revert a run that the cluster had ended in its absence.

    The run keeps its status within its task, which may have finished by now. A repeated report changes nothing.
    """
    if record.run.status is RunStatus.REVERT_FAILED:
        return results.ok(existing=True)
    run = replace(
        record.run, status=RunStatus.REVERT_FAILED, reason=admission.fit_run_reason(transaction.base, problem)
    )
    transaction.unreverted_runs.put(run.id, replace(record, run=run, is_late_failure=True))
    transaction.emit_run_status(run, str(record.run.status))
    return results.ok(late=True)


def drop_records_of(transaction: Transaction, node: str) -> None:
    """Delete the records of a node, but not those of a removed node that had the same name."""
    for record in _records_of(transaction, node):
        transaction.unreverted_runs.drop(record.id)


def mark_node_removed(transaction: Transaction, node: str) -> None:
    """Detach the records of a node from its name, so that a new peer with that name cannot confirm them."""
    for record in _records_of(transaction, node):
        transaction.unreverted_runs.put(record.id, replace(record, is_node_removed=True))


def dismiss_fault(transaction: Transaction, command: commands.DismissFault) -> CommandResult:
    """Record that an operator has taken over the responsibility for the faults of an ended run."""
    record = next((record for record in transaction.unreverted_runs.values() if str(record.id) == command.run), None)
    if record is None:
        return results.refuse(
            results.NOT_FOUND,
            f"found {results.quoted(command.run)}, expected the ID of a run that has ended without a confirmed revert",
            hint=InspectWith("raftchaos fault list", "those runs"),
        )
    if record.is_dismissed:
        return results.ok(existing=True)
    _evict_old_dismissals(transaction)
    caller = transaction.context.caller
    name = _UNKNOWN_CALLER if caller is None else clip(caller.name, limits.MAX_NAME_LENGTH)
    transaction.unreverted_runs.put(record.id, replace(record, dismissed_by=name))
    return results.ok()


def _evict_old_dismissals(transaction: Transaction) -> None:
    """Bound the number of dismissed records. One whose task can still be shown is never evicted."""
    old_records = [
        record
        for record in transaction.unreverted_runs.values()
        if record.is_dismissed
        and record.id.task not in transaction.tasks
        and record.id.task not in transaction.finished_tasks
    ]
    old_records.sort(key=lambda record: (record.run.ended_ms, record.id))
    for record in old_records[:-MAX_OLD_DISMISSALS]:
        transaction.unreverted_runs.drop(record.id)


def _records_of(transaction: Transaction, node: str) -> list[UnrevertedRun]:
    return [record for record in transaction.unreverted_runs.values() if record.can_be_confirmed_by(node)]
