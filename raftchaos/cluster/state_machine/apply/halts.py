"""Handlers for the commands that halt the cluster and lift halts.

No fault starts until all halts have been lifted.
"""

from raftchaos.cluster.state import results, run_reasons
from raftchaos.cluster.state.cluster_state import HaltRecord
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import suite_runs
from raftchaos.cluster.state_machine.apply.tasks import stop_redirects, wind_down
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.events import EventType
from raftchaos.common.text import clip
from raftchaos.experiments.reasons.execution import HaltRequested
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.experiments.suites import StopReason

_MAX_LISTED_HALTS = 20  # Command results are cached in the replicated state, so they must stay small.


def halt(transaction: Transaction, command: commands.Halt) -> CommandResult:
    """Halt the cluster and begin to end all tasks and suite runs.

    The command changes nothing if a halt with the same ID is in effect or has already been lifted.
    """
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
    reason = clip(command.reason, limits.MAX_REASON_LENGTH)
    origin = clip(command.origin, limits.MAX_NAME_LENGTH)
    transaction.halts.put(command.id, HaltRecord(command.id, reason, origin, transaction.context.wall_ms))
    transaction.emit(EventType.HALTED, {"id": command.id, "reason": reason}, node=origin)
    explanation = Explanation.of(None, HaltRequested(reason))
    for task_id in sorted(transaction.tasks):
        task = transaction.tasks[task_id]
        if task.status is not TaskStatus.REVERTING:
            wind_down(transaction, task, command.kind, TaskStatus.HALTED, explanation, run_reasons.HALTED)
        stop_redirects(transaction, task_id, command.kind)  # An aborted task still has them.
    suite_runs.stop_all(transaction, StopReason.HALTED)
    return results.ok(id=command.id)


def resume(transaction: Transaction, command: commands.Resume) -> CommandResult:
    """Lift the halts that the command lists. Other halts stay in effect, and halted tasks are not resumed."""
    lifted_ids = sorted({halt_id for halt_id in command.halts if halt_id in transaction.halts})
    for halt_id in lifted_ids:
        transaction.halts.drop(halt_id)
        transaction.lifted_halts.put(halt_id, None)
    while len(transaction.lifted_halts) > limits.MAX_LIFTED_HALTS:
        transaction.lifted_halts.drop(next(iter(transaction.lifted_halts)))
    if lifted_ids:
        transaction.emit(EventType.RESUMED, {"halts": lifted_ids, "remaining": len(transaction.halts)})
    return results.ok(lifted=lifted_ids[:_MAX_LISTED_HALTS], remaining=sorted(transaction.halts)[:_MAX_LISTED_HALTS])
