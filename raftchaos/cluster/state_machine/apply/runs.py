"""Handlers for the life cycle of a run.

The leader's planner creates the run with the status *planned*, and a node then asks to start it. The run is granted if
it stays within the blast radius. The node then reports the run as active, and finally as *finished*. The final report
includes the run's effects. A planned run that cannot take place is *skipped*.

`Task.targets` holds the names of nodes. The `targets` of a run are what its faults affect there, such as proxies.
"""

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.cluster.admission import admission, blast_radius, capability
from raftchaos.cluster.state import results, run_reasons
from raftchaos.cluster.state.progress import ASSIGNED_MODES, Progress, slot_of, slots
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.runs import ANY_NODE, Effect, Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import reverts, transitions
from raftchaos.cluster.state_machine.apply.tasks import stop_runs
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.events import EventType
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.common.text import clip, join_names, shorten_message
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.proxy.results.coverage import MissCause, miss_cause
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, PROXY_TARGET_PREFIX

_MAX_TARGET_LENGTH: Final = 256  # A target can be a path, a network or a command.
# Error messages truncate the IDs and names that they quote from a command.
_MAX_QUOTED_ID_BYTES: Final = 120
_MAX_QUOTED_NODE_BYTES: Final = 80


def plan_runs(transaction: Transaction, command: commands.PlanRuns | commands.OmitRuns) -> CommandResult:
    """Add the planner's next runs to a task. If any of them is invalid, none is added.

    The runs of an `OmitRuns` command are skipped as soon as they are added, because their step's condition is false.
    """
    should_skip = isinstance(command, commands.OmitRuns)
    task = transaction.tasks.get(command.task)
    if task is None:
        return results.task_not_found(command.task)
    if task.status not in (TaskStatus.PENDING, TaskStatus.RUNNING):
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status}")
    progress = Progress(task, transaction.runs_of(task.id))
    seconds_by_run: dict[RunId, float] = {}
    filled_slots: set[tuple[int, int, str]] = set()
    for run_text, seconds in command.runs:
        run_id = _parse_run_id(run_text)
        problem = (
            "the run id is malformed"
            if run_id is None
            else _planning_problem(progress.for_iteration(run_id.iteration), run_id, seconds)
        )
        if run_id is None or problem:
            return results.refuse(
                results.REFUSED, f"{clip(run_text, _MAX_QUOTED_ID_BYTES)} cannot be planned: {problem}"
            )
        slot = (run_id.iteration, run_id.step, slot_of(task, run_id))
        if slot in filled_slots:
            return results.refuse(
                results.REFUSED, f"{clip(run_text, _MAX_QUOTED_ID_BYTES)} cannot be planned: it is listed twice"
            )
        filled_slots.add(slot)
        seconds_by_run[run_id] = float(seconds)
    if not seconds_by_run:
        return results.refuse(results.REFUSED, "the command names no runs")
    if task.redirect is not None and not progress.runs:
        # Reports and baselines take the start of a task for that of its first step.
        task = replace(task, started_ms=transaction.context.wall_ms)
        transaction.tasks.put(task.id, task)
    if task.status is TaskStatus.PENDING:
        started_ms = task.started_ms or transaction.context.wall_ms
        transaction.transition_task(task, transitions.PLAN, TaskStatus.RUNNING, started_ms=started_ms)
    elif not should_skip and task.awaiting_health_since_ms:
        transaction.tasks.put(task.id, replace(task, awaiting_health_since_ms=0))
    for run_id, seconds in seconds_by_run.items():
        planned_ms = transaction.context.wall_ms
        run = Run(run_id, RunStatus.PLANNED, run_id.node, planned_ms=planned_ms, duration_seconds=seconds)
        transaction.plan_run(run)
        if should_skip:
            transaction.transition_run(run, command.kind, RunStatus.SKIPPED, reason=run_reasons.CONDITION_FALSE)
    return results.ok(planned=len(seconds_by_run))


def skip_run(transaction: Transaction, command: commands.SkipRun) -> CommandResult:
    """Skip a planned run."""
    run = _find_run(transaction, command.run)
    if run is None:
        return _run_not_found(command.run)
    if run.status is not RunStatus.PLANNED:
        return results.refuse(results.REFUSED, f"the run is {run.status}")
    transaction.transition_run(run, command.kind, RunStatus.SKIPPED, reason=command.reason)
    return results.ok()


def start_run(transaction: Transaction, command: commands.StartRun) -> CommandResult:
    """Grant a run to the requesting node. A refusal with `retryable` means that a later request may succeed."""
    run = _find_run(transaction, command.run)
    task = None if run is None else transaction.tasks.get(run.id.task)
    if run is None or task is None:
        return _run_not_found(command.run)
    refusal = _check_start_request(transaction, task, run, command)
    if refusal is not None:
        return refusal
    # In `ASSIGNED_MODES`, a slot is not tied to one node, so another node can take it over.
    if not command.targets and task.orchestration.mode in ASSIGNED_MODES:
        if run.node != ANY_NODE:  # A run that is offered to any node stays available to the other nodes.
            transaction.transition_run(run, command.kind, RunStatus.SKIPPED, reason=run_reasons.NO_TARGET)
        return results.refuse(results.REFUSED, f"{command.node} has no target for this run; another node must take it")
    obstacle = blast_radius.BlastRadius(transaction.base).find_obstacle(task, run, command.node, command.targets)
    if obstacle is not None:
        # Record the time of the request, so that the planner does not skip a run that a node is waiting for.
        transaction.runs.put(run.id, replace(run, deferred_ms=transaction.context.wall_ms, obstacle=obstacle))
        return results.refuse(results.REFUSED, "the run has to wait until other faults have ended", retryable=True)
    transaction.transition_run(
        run,
        command.kind,
        RunStatus.GRANTED,
        node=command.node,
        incarnation=command.incarnation,
        targets=tuple(sorted(set(command.targets))),
        granted_ms=transaction.context.wall_ms,
    )
    services = _affected_services(task, command)
    if services != task.services and not run.id.is_redirect:
        transaction.tasks.put(task.id, replace(task, services=services))
    return results.ok(granted=True, run=str(run.id), durationSeconds=run.duration_seconds)


def _affected_services(task: Task, command: commands.StartRun) -> tuple[str, ...]:
    """Return the sorted names of the services that the task affects, including those of the requested run.

    A service is identified by the name of its proxy. At most `MAX_TASK_SERVICES` names are returned.
    """
    proxies = {
        name.removeprefix(PROXY_TARGET_PREFIX) for name in command.targets if name.startswith(PROXY_TARGET_PREFIX)
    }
    service_names = proxies or {f"node:{command.node}"}  # A run without proxies affects the node itself.
    names = {clip(name, limits.MAX_PROXY_NAME_LENGTH) for name in service_names}
    return tuple(sorted(names.union(task.services))[: limits.MAX_TASK_SERVICES])


def run_active(transaction: Transaction, command: commands.RunActive) -> CommandResult:
    """Record that the faults of a granted run are active, or that an active run has lost a target."""
    run = _find_run(transaction, command.run)
    if run is None:
        return _run_not_found(command.run)
    if (run.node, run.incarnation) != (command.node, command.incarnation):
        return results.refuse(results.REFUSED, f"the run was not granted to this incarnation of {command.node}")
    target_loss = _bounded_loss(run, command.target_loss)
    if run.status is RunStatus.ACTIVE:
        if target_loss == run.target_loss:
            return results.ok(existing=True)
        transaction.runs.put(run.id, replace(run, target_loss=target_loss))
        return results.ok()
    if run.status is not RunStatus.GRANTED:
        return results.refuse(results.REFUSED, f"the run is {run.status}")
    now_ms = transaction.context.wall_ms
    transaction.transition_run(run, command.kind, RunStatus.ACTIVE, active_ms=now_ms, target_loss=target_loss)
    return results.ok()


def run_finished(transaction: Transaction, command: commands.RunFinished) -> CommandResult:
    """Record the end of a run. For a run that has already ended, record only its effects and its revert."""
    run = _find_run(transaction, command.run)
    run_id = _parse_run_id(command.run)
    record = None if run_id is None else transaction.unreverted_runs.get(run_id)
    unreverted_run = None if record is None else record.run
    if run is None and unreverted_run is None:
        return _run_not_found(command.run)
    reported_run = run if run is not None else unreverted_run
    assert reported_run is not None
    if (
        reported_run.node != command.node
        or command.incarnation < reported_run.incarnation
        or not reported_run.incarnation
        or (record is not None and record.is_node_removed)  # The sender is a new node with the same name.
    ):
        return results.refuse(results.REFUSED, f"the run was not granted to this incarnation of {command.node}")
    if command.status not in transitions.REPORTABLE_STATUSES:
        return results.refuse(results.USAGE, f"{results.quoted(command.status)} is not a final run status")
    status = RunStatus(command.status)
    if record is not None:
        if status is RunStatus.REVERT_FAILED:
            return reverts.record_late_failure(transaction, record, command.reason)
        return _record_late_revert(transaction, record.run, run, command)
    assert run is not None
    effects = _bounded_effects(transaction, run, command)
    if run.live:
        status, reason = _final_status(run, status, command.reason)
        was_late = run.status is RunStatus.GRANTED and (status, reason) == (RunStatus.FAILED, NOT_ACTIVE_IN_TIME)
        has_second_attempt = was_late and _reserve_second_attempt(transaction, run)
        if has_second_attempt:
            reason = run_reasons.FIRST_ATTEMPT_LATE
        target_loss = _bounded_loss(run, command.target_loss)
        ended_run = transaction.transition_run(
            run, command.kind, status, reason=reason, effects=effects, target_loss=target_loss
        )
        if status is RunStatus.REVERT_FAILED:
            reverts.record_failed_revert(transaction, ended_run)
        if has_second_attempt and not run.id.is_redirect:
            stop_runs(transaction, run.id.task, command.kind, run_reasons.OTHER_NODE_LATE)
        return results.ok()
    # The effects of a fault that is still active are not final.
    if run.ended and not run.effects and effects and status is not RunStatus.REVERT_FAILED:
        _add_late_effects(transaction, run, effects)
        return results.ok(late=True)
    if run.ended:
        return results.ok(existing=True)
    return results.refuse(results.REFUSED, f"the run is {run.status}")


def _final_status(run: Run, status: RunStatus, reason: str) -> tuple[RunStatus, str]:
    """Return the status and the reason with which a live run ends, given those that its node has reported."""
    if run.status is RunStatus.REVERTING and run.reason:
        # A node may report before it has seen the stop. It must take part in the second attempt all the same.
        if run.reason == run_reasons.OTHER_NODE_LATE and (
            status is RunStatus.SUCCEEDED or reason == NOT_ACTIVE_IN_TIME
        ):
            status = RunStatus.INTERRUPTED
        if status in (RunStatus.INTERRUPTED, RunStatus.DONE):
            reason = run.reason
    is_planned_end = reason in (run_reasons.REDIRECT_ENDED, run_reasons.STEP_JUDGED)
    if status is RunStatus.INTERRUPTED and is_planned_end and run.active_ms:
        status = RunStatus.SUCCEEDED
    return status, reason


def _reserve_second_attempt(transaction: Transaction, run: Run) -> bool:
    """Reserve the space for the runs that repeat a late one, and return whether there may be such runs.

    Few runs are late, so reserving this space at admission would refuse large tasks for nothing.
    """
    task = transaction.tasks[run.id.task]
    progress = Progress(task, transaction.runs_of(task.id))
    if run.id.is_redirect:
        extra_bytes = admission.max_redirect_bytes(task)
    else:
        extra_bytes = admission.extra_bytes_to_repeat(task, (other for other in progress.runs if not other.ended))
    if not progress.allows_second_attempt(run) or extra_bytes > admission.free_bytes(transaction.base):
        return False
    transaction.tasks.put(task.id, replace(task, reserved_bytes=task.reserved_bytes + extra_bytes))
    return True


def _check_start_request(
    transaction: Transaction, task: Task, run: Run, command: commands.StartRun
) -> CommandResult | None:
    """Return a refusal if the node may not start this run, regardless of the blast radius."""
    node = transaction.nodes.get(command.node)
    if len(command.targets) > limits.MAX_RUN_TARGETS or any(
        len(target) > _MAX_TARGET_LENGTH for target in command.targets
    ):
        return results.refuse(
            results.USAGE, f"the run has more than {limits.MAX_RUN_TARGETS} targets, or a target name is too long"
        )
    if transaction.halts:
        return results.refuse(results.HALTED, "the cluster is halted")
    if node is None or (node.incarnation, node.data_directory_id) != (command.incarnation, command.directory):
        return results.refuse(
            results.REFUSED,
            f"this incarnation of {clip(command.node, _MAX_QUOTED_NODE_BYTES)} is not registered",
        )
    if node.status is not NodeStatus.ACTIVE:
        return results.refuse(results.REFUSED, f"{node.name} is {node.status}", retryable=True)
    if node.drained:
        return results.refuse(results.REFUSED, f"{node.name} is drained", retryable=True)
    if task.status is not TaskStatus.RUNNING:
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status}")
    if run.status is not RunStatus.PLANNED:
        return results.refuse(results.REFUSED, f"the run is {run.status}")
    if run.node not in (node.name, ANY_NODE) or not task.may_affect(node.name):
        return results.refuse(results.REFUSED, f"the run is not offered to {node.name}")
    return _check_node_capability(node, task, run)


def _check_node_capability(node: Node, task: Task, run: Run) -> CommandResult | None:
    unsupported_reasons = capability.unsupported_reasons(node, [task.orchestration.stored_step_of(run.id)])
    if unsupported_reasons:
        return results.refuse(results.REFUSED, f"{node.name} cannot run the step: {join_names(unsupported_reasons, 3)}")
    # The node's environment, such as staging or production, may have changed since the task was submitted.
    return next(iter(admission.check_environment({node.name: node}, (node.name,), task.orchestration)), None)


def _planning_problem(progress: Progress, run: RunId, seconds: float) -> str | None:
    """Return why a run cannot be planned now, or None if it is the next attempt of its slot."""
    task = progress.task
    is_peer_to_peer = task.orchestration.mode is CoordinationMode.PEER_TO_PEER
    if run.task != task.id or not 1 <= run.iteration <= task.iterations or run.attempt < 1:
        return "it does not belong to the task"
    if not 0 <= run.step < len(task.orchestration.steps):
        return "the task has no such step"
    if not 0 < seconds <= limits.MAX_STEP_DURATION:
        return "its duration is out of range"
    is_offered_to_any_node = run.node == ANY_NODE
    has_valid_node = (
        is_offered_to_any_node if is_peer_to_peer else (not is_offered_to_any_node and run.node in task.targets)
    )
    if not has_valid_node:
        return "its node is not a target of the task"
    slot = slot_of(task, run)
    if slot not in slots(task, run.step, run.iteration):
        return "the task has no such slot"
    attempts = progress.attempts(run.step, slot)
    if attempts and not attempts[-1].ended:
        return f"the previous attempt {attempts[-1].id} has not ended"
    expected, _ = progress.next_run(run.step, slot, run.node)
    return None if run == expected else f"the next attempt must have the number {expected.attempt}"


def _bounded_loss(run: Run, reported: TargetLoss | None) -> TargetLoss | None:
    """Return the loss to store. A report without one, which may be late or from a restarted peer, erases nothing."""
    if reported is None:
        return run.target_loss
    return replace(reported, cause=shorten_message(reported.cause, limits.RESERVED_RUN_REASON_BYTES))


def _bounded_effects(transaction: Transaction, run: Run, command: commands.RunFinished) -> tuple[Effect, ...]:
    """Return the reported effects, at most one per fault, each within the limits for counters."""
    task = transaction.tasks.get(run.id.task)
    fault_count = 0 if task is None else len(task.orchestration.stored_step_of(run.id).faults)
    return tuple(map(_bounded_effect, command.effects[:fault_count]))


def _bounded_effect(effect: Mapping[str, int]) -> Effect:
    """Drop the counters that are negative, have too long a name, or exceed the limit on the number of counters.

    The verdict must not improve as a result, so a miss with too long a name is kept under a shorter one, and the
    counters that the verdict depends on are the last to be dropped.
    """
    counts: Effect = {}
    for name, count in effect.items():
        if count < 0:
            continue
        if len(name.encode()) <= limits.MAX_EFFECT_NAME_LENGTH:
            counts[name] = max(count, counts.get(name, 0))
        elif miss_cause(name):
            counts[MissCause.OTHER.value] = max(count, counts.get(MissCause.OTHER.value, 0))
    names = sorted(counts, key=lambda name: (name != AFFECTED_COUNTER, not (counts[name] and miss_cause(name)), name))
    return {name: counts[name] for name in sorted(names[: limits.MAX_EFFECT_COUNTERS])}


def _add_late_effects(transaction: Transaction, run: Run, effects: tuple[Effect, ...]) -> None:
    """Store effects that were reported after the run had ended, and emit an event with them."""
    updated = replace(run, effects=effects)
    transaction.runs.put(run.id, updated)
    status = str(run.status)
    data: dict[str, Any] = {"from": status, "to": status, "step": run.id.step, "reason": run.reason}
    data["effects"] = [dict(effect) for effect in effects]
    transaction.emit(EventType.RUN_STATUS, data, task=run.id.task, run=str(run.id), node=run.node)


def _record_late_revert(
    transaction: Transaction, unreverted_run: Run, run: Run | None, command: commands.RunFinished
) -> CommandResult:
    """Record that a node has now reverted the faults of a run that had ended without a confirmed revert.

    The run no longer counts toward the blast radius, but its status and that of its task stay as they are.
    """
    transaction.unreverted_runs.drop(unreverted_run.id)
    if run is not None:
        run_without_targets = replace(run, targets=())
        transaction.runs.put(run.id, run_without_targets)
        effects = _bounded_effects(transaction, run, command)
        if effects and not run.effects:
            _add_late_effects(transaction, run_without_targets, effects)
    return results.ok(reverted=True)


def _parse_run_id(text: str) -> RunId | None:
    try:
        run_id = RunId.parse(text)
    except UsageError:
        return None
    # Accept only the canonical form, because int() also parses "+1", " 1" and "1_0". Limit the length as well, because
    # the replicated state cannot store arbitrarily large integers.
    return run_id if str(run_id) == text and len(text) <= limits.MAX_REASON_LENGTH else None


def _find_run(transaction: Transaction, text: str) -> Run | None:
    run_id = _parse_run_id(text)
    return None if run_id is None else transaction.runs.get(run_id)


def _run_not_found(text: str) -> CommandResult:
    return results.refuse(results.NOT_FOUND, f"there is no run {results.quoted(text)} of an unfinished task")
