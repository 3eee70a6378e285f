"""Handlers for the commands that halt the cluster and lift halts.

A *halt* is an emergency stop: every fault is reverted, and no new one starts until all halts have been lifted.
"""

from __future__ import annotations

from raftchaos import limits
from raftchaos.core.apply.tasks import wind_down
from raftchaos.core.apply.transaction import Transaction
from raftchaos.core.fsm import commands, results, run_reasons
from raftchaos.core.fsm.results import CommandResult
from raftchaos.core.fsm.state import HaltRecord
from raftchaos.model.reasons.execution import HaltRequested
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.state.events import EventType
from raftchaos.model.state.statuses import TaskStatus

_MAX_LISTED_HALTS = 20  # This bounds the result, which is cached in the replicated state.


def halt(transaction: Transaction, command: commands.Halt) -> CommandResult:
    """Halt the cluster and wind down all tasks. Repeating an active or lifted halt's ID changes nothing."""
    if not 0 < len(command.id.encode()) <= limits.MAX_TASK_ID_LENGTH:
        return results.refuse(results.USAGE, f"invalid halt id, expected 1 to {limits.MAX_TASK_ID_LENGTH} bytes")
    if command.id in transaction.lifted_halts:
        return results.ok(id=command.id, lifted=True)
    if command.id in transaction.halts:
        return results.ok(id=command.id, existing=True)
    if len(transaction.halts) >= limits.MAX_ACTIVE_HALTS:
        return results.refuse(
            results.REFUSED, f"{len(transaction.halts)} halts are already in effect, which is the maximum"
        )
    reason = results.clip(command.reason, limits.MAX_REASON_LENGTH)
    origin = results.clip(command.origin, limits.MAX_NAME_LENGTH)
    transaction.halts.put(command.id, HaltRecord(command.id, reason, origin, transaction.context.wall_ms))
    transaction.emit(EventType.HALTED, {"id": command.id, "reason": reason}, node=origin)
    explanation = Explanation.of(None, HaltRequested(reason))
    for key in sorted(transaction.tasks):
        task = transaction.tasks[key]
        if task.status is not TaskStatus.REVERTING:
            wind_down(transaction, task, command.kind, TaskStatus.HALTED, explanation, run_reasons.HALTED)
    return results.ok(id=command.id)


def resume(transaction: Transaction, command: commands.Resume) -> CommandResult:
    """Lift the named halts and keep the others. Halted tasks are not resumed."""
    lifted = sorted({name for name in command.halts if name in transaction.halts})
    for name in lifted:
        transaction.halts.drop(name)
        transaction.lifted_halts.put(name, None)
    while len(transaction.lifted_halts) > limits.MAX_LIFTED_HALTS:
        transaction.lifted_halts.drop(next(iter(transaction.lifted_halts)))
    if lifted:
        transaction.emit(EventType.RESUMED, {"halts": lifted, "remaining": len(transaction.halts)})
    return results.ok(lifted=lifted[:_MAX_LISTED_HALTS], remaining=sorted(transaction.halts)[:_MAX_LISTED_HALTS])
