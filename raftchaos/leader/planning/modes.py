"""Plans the next runs of a task according to its coordination mode.

The modes are parallel, sequential, leaderAssigned and peerToPeer. `raftchaos.cluster.state.progress` derives a task's
slots and attempts. The modes differ in which node gets a slot, and in which failures end the task. Each mode has a
planning function, which returns the commands that are due, an empty list while the task waits, or None once the
iteration is over.

A planned run is an *offer*, which expires if no node asks to start it in time.
"""

from collections.abc import Callable, Mapping
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.admission import capability
from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.progress import FAILING_STATES, UNSETTLED_STATES, Progress, SlotState, slots
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.runs import ANY_NODE, Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine.commands import (
    Command,
    OmitRuns,
    PlanRuns,
    RecordStepEvaluation,
    SkipRun,
    WatchRecovery,
    WindDownTask,
)
from raftchaos.common.records.record import MAX_INT64
from raftchaos.common.schema.errors import ExpressionError
from raftchaos.experiments.reasons.execution import ConditionNotEvaluated
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import CoordinationMode, ReasonCategory, TaskStatus
from raftchaos.faults.results import early_end_reasons
from raftchaos.leader.planning.conditions import evaluate_condition
from raftchaos.leader.planning.ending import plan_ending
from raftchaos.leader.planning.planning_round import PlanningRound
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.verdicts.evaluation import bisection
from raftchaos.verdicts.evaluation.recovery import CONFIRMATION_SECONDS
from raftchaos.verdicts.evaluation.verdict import (
    first_failure,
    has_found_no_connection,
    late_attempt_harm,
    step_failure,
)

OFFER_TIMEOUT: Final = 8.0
"""The time for which the leader offers a planned run. The run is skipped if no node asks to start it by then."""
REDIRECT_OFFER_TIMEOUT: Final = 40.0
"""The same time for a redirect. Its node may first have to start the proxy process, which gets 30 s on a busy host."""


def next_commands(round_: PlanningRound, progress: Progress) -> list[Command]:
    """Return the next commands for a running task, or an empty list while it waits.

    No further iteration starts after a failure. A rollout also stops if it is unclear whether the service survived the
    last stage.
    """
    task = progress.task
    commands = _MODE_PLANNERS[task.orchestration.mode](round_, progress)
    if commands is not None:
        return commands
    stage_is_inconclusive = task.orchestration.rollout is not None and bool(task.evaluation.inconclusive_reason)
    if progress.iteration == task.iterations or stage_is_inconclusive or first_failure(progress):
        return plan_finish(round_, progress)
    if not _rollout_may_advance(round_, progress):
        return []
    return _MODE_PLANNERS[task.orchestration.mode](round_, progress.for_iteration(progress.iteration + 1)) or []


def _rollout_may_advance(round_: PlanningRound, progress: Progress) -> bool:
    """Return whether a rollout may begin its next stage. The result is always True for other tasks.

    The wait between stages (the hold time) must have passed, and the service must be known to be healthy. The hold time
    restarts after a pause, because the service is not observed while the task is paused.
    """
    rollout = progress.task.orchestration.rollout
    evaluator = round_.evaluator
    if rollout is None:
        return True
    since_ms = max(progress.last_ended_ms, progress.task.awaiting_health_since_ms)
    hold_is_over = round_.now_ms - since_ms >= rollout.hold_seconds * 1000
    return (
        hold_is_over
        and evaluator.has_samples_until(progress.last_ended_ms)
        and not evaluator.assess_health(progress.task).wait_reason
    )


def skip_reason(nodes: Mapping[str, Node], task: Task, name: str) -> str | None:
    """Return the reason to skip a task's run on this node, or None if the run can still take place.

    A run on a degraded node is not skipped, because the node may soon recover.
    """
    node = nodes.get(name)
    if node is None or name in task.removed_targets:
        return run_reasons.NODE_REMOVED
    # Check this first: nodes are drained before being stopped, and may then appear as failed.
    if node.drained:
        return run_reasons.NODE_DRAINED
    return run_reasons.NODE_FAILED if node.status is NodeStatus.FAILED else None


def _plan_parallel(round_: PlanningRound, progress: Progress) -> list[Command] | None:
    """Run each step on all target nodes at once. The next step begins when the step has ended on all of them.

    A lost node does not stop the others. They finish all steps, and then the task fails. A failed fault stops the task
    immediately, as does a lost step in the modes that assign steps to nodes.
    """
    return _plan_steps(round_, progress, lambda _step, slot: slot, frozenset({SlotState.FAILED}))


def _plan_leader_assigned(round_: PlanningRound, progress: Progress) -> list[Command] | None:
    """Assign each step to the least loaded node that can run it. If that node is lost, reassign the step."""
    return _plan_steps(
        round_, progress, lambda step, slot: _least_loaded_node(round_, progress, step, slot), FAILING_STATES
    )


def _plan_peer_to_peer(round_: PlanningRound, progress: Progress) -> list[Command] | None:
    """Offer each step to all nodes. The nodes then ask to start its runs."""
    return _plan_steps(round_, progress, lambda _step, _slot: ANY_NODE, FAILING_STATES)


def _plan_sequential(round_: PlanningRound, progress: Progress) -> list[Command] | None:
    """Run all steps on one node at a time, in name order. The steps of a lost node are not reassigned."""
    for node in progress.task.targets:
        commands = _plan_steps(
            round_, progress, lambda _step, slot: slot, frozenset({SlotState.FAILED}), only_node=node
        )
        if commands is not None:
            return commands
    return None


def _plan_steps(
    round_: PlanningRound,
    progress: Progress,
    node_for: Callable[[int, str], str],
    fatal_states: frozenset[SlotState],
    *,
    only_node: str | None = None,
) -> list[Command] | None:
    """Plan the steps of an iteration, or return None once all of them are over.

    Each step waits for the previous one, unless the task sets `stepsInParallel`.

    Args:
        node_for: Returns the node that gets a slot, given the step and the slot.
        fatal_states: The slot states that end the task, unless the step sets `continueOnFailure`.
        only_node: If it is set, only this node's slots are planned.
    """
    orchestration = progress.task.orchestration
    is_concurrent = orchestration.steps_in_parallel
    commands: list[Command] = []
    has_unsettled_steps = False
    for index in bisection.step_order(progress, progress.first_open_step):
        states = {slot: progress.state(index, slot) for slot in _step_slots(progress, index, only_node)}
        wind_down = _wind_down_if_failed(round_, progress, index, states, fatal_states)
        if wind_down:
            return wind_down
        due_slots = [
            slot
            for slot, state in states.items()
            if state in (SlotState.EMPTY, SlotState.RETRY_PENDING) and round_.now_ms >= progress.due_ms(index, slot)
        ]
        if due_slots:
            has_started = any(state is not SlotState.EMPTY for state in states.values())
            will_be_skipped = only_node and skip_reason(round_.state.nodes, progress.task, only_node)
            if has_started or will_be_skipped or _delay_is_over(round_, progress, index, only_node):
                commands += _plan_attempts(
                    round_, progress, [(index, slot, node_for(index, slot)) for slot in due_slots]
                )
        is_unsettled = not UNSETTLED_STATES.isdisjoint(states.values())
        has_unsettled_steps = has_unsettled_steps or is_unsettled
        if is_concurrent:
            continue
        if is_unsettled:
            break
        if only_node and states.get(only_node) in (SlotState.LOST, SlotState.SKIPPED):
            break  # The node's remaining steps are left out as well.
        if orchestration.cell is not None and has_found_no_connection(progress, index):
            break  # The cell's event does not apply, and its later steps cannot change that.
    return commands if has_unsettled_steps else None


def _step_slots(progress: Progress, step: int, only_node: str | None) -> list[str]:
    return [slot for slot in slots(progress.task, step, progress.iteration) if only_node in (None, slot)]


def _delay_origin_ms(progress: Progress, step: int, only_node: str | None) -> int:
    """Return the *origin*, the time from which a step's delay is measured when steps run concurrently.

    Concurrent steps keep their relative timing even if one of them was held up. The origin is therefore derived from
    *anchor runs*: runs that started a step or resumed it after a pause. Each anchor run implies an origin, namely the
    time at which the run was planned minus the offset at which it was meant to begin. The latest of these origins is
    returned.

    The result is `MAX_INT64`, which makes the step wait, in two cases: a step with a shorter delay has not been planned
    yet, or a paused run has not been resumed yet.
    """
    steps = progress.task.orchestration.steps
    origins_ms: list[int] = []
    for index, other_step in enumerate(steps):
        other_slots = _step_slots(progress, index, only_node)
        attempts_by_slot = [runs for slot in other_slots if (runs := progress.attempts(index, slot))]
        is_unconditional = other_step.when is None
        is_earlier = other_step.delay_before_seconds < steps[step].delay_before_seconds
        if other_slots and not attempts_by_slot and is_unconditional and is_earlier:
            return MAX_INT64
        retrying_slots = (slot for slot in other_slots if progress.state(index, slot) is SlotState.RETRY_PENDING)
        if any(progress.attempts(index, slot)[-1].reason == run_reasons.PAUSED for slot in retrying_slots):
            return MAX_INT64
        anchor_runs = [
            run
            for runs in attempts_by_slot
            for previous, run in pairwise(runs)
            if previous.reason == run_reasons.PAUSED
        ]
        if attempts_by_slot and is_unconditional:
            anchor_runs.append(min((runs[0] for runs in attempts_by_slot), key=lambda run: run.planned_ms))
        end_offset_seconds = other_step.delay_before_seconds + other_step.duration_seconds
        origins_ms += [run.planned_ms - int(1000 * (end_offset_seconds - run.duration_seconds)) for run in anchor_runs]
    return max(origins_ms, default=progress.last_ended_ms)


_MODE_PLANNERS: dict[CoordinationMode, Callable[[PlanningRound, Progress], list[Command] | None]] = {
    CoordinationMode.PARALLEL: _plan_parallel,
    CoordinationMode.SEQUENTIAL: _plan_sequential,
    CoordinationMode.LEADER_ASSIGNED: _plan_leader_assigned,
    CoordinationMode.PEER_TO_PEER: _plan_peer_to_peer,
}


def _wind_down_if_failed(
    round_: PlanningRound,
    progress: Progress,
    step: int,
    states: Mapping[str, SlotState],
    fatal_states: frozenset[SlotState],
) -> list[Command]:
    """Return the command that fails the task if a slot is in a fatal state, and otherwise an empty list."""
    task = progress.task
    if task.orchestration.steps[step].continue_on_failure:
        return []
    for slot, state in states.items():
        if state in fatal_states:
            failure = step_failure(progress, step, slot, state)
            explanation = Explanation.of(
                ReasonCategory.STEP_FAILED, failure, late_attempt_harm(task, failure), progress.rollout_position
            )
            return [WindDownTask(round_.state.term, task.id, str(TaskStatus.FAILED), explanation)]
    return []


def plan_finish(round_: PlanningRound, progress: Progress) -> list[Command]:
    """Return the commands that finish a task with no more runs to start, or an empty list while the task must wait.

    If faults were active and the task checks the service afterward, the task first waits for the service to recover.
    """
    task = progress.task
    if not progress.all_ended:
        return []
    if task.status is TaskStatus.RECOVERING and not round_.evaluator.assess_health(task).is_decided:
        return []
    # A step that was late has failed, but its faults may have broken the service all the same.
    was_late = task.final_status is TaskStatus.FAILED and any(run.reason in run_reasons.LATE for run in progress.runs)
    has_verdict = was_late or task.final_status in (None, TaskStatus.ABORTED)
    needs_evaluation = task.may_have_injected and not task.recovering_since_ms and has_verdict
    if needs_evaluation and not round_.evaluator.has_samples_until(progress.last_ended_ms):
        return []  # The verdict needs all samples up to the end of the last fault.
    result = round_.evaluator.evaluate_reach(task)
    if result is None:
        return []  # It is being computed.
    evaluation = replace(round_.evaluator.evaluate(task), dependency_calls=result.dependency_calls, reach=result.reach)
    if needs_evaluation and not round_.state.halted and _checks_recovery(task):
        return [WatchRecovery(round_.state.term, task.id, evaluation)]
    return plan_ending(round_, progress, evaluation)


def _checks_recovery(task: Task) -> bool:
    """Return whether a task has probes or assertions that are decided only after its faults."""
    has_recovery_probes = any(ProbePhase.AFTER in probe.during for probe in task.orchestration.steady_state)
    # `AUDIT` checks that confirmed writes can still be read.
    has_late_assertions = any(
        assertion.kind in (AssertionKind.MAX_UNEXPECTED_ANOMALIES, AssertionKind.AUDIT)
        for assertion in task.orchestration.assertions
    )
    return has_recovery_probes or has_late_assertions


def _waits_for_health(round_: PlanningRound, progress: Progress, step: int) -> bool:
    """Return whether a step has to wait until the service is known to be healthy.

    A concurrent step does not wait while another step's fault is in effect, because the two are meant to overlap. An
    instantaneous (one-shot) fault, such as killing a process, is treated as being in effect for `CONFIRMATION_SECONDS`
    after its run ends. A step that continues on a replacement process or pod does not wait for the service to recover
    from the step's earlier run.
    """
    task = progress.task
    steps = progress.task.orchestration.steps
    iteration_runs = [run for run in progress.runs if run.id.iteration == progress.iteration]
    lingering_one_shots = (
        not steps[run.id.step].runs_full_duration and round_.now_ms - run.ended_ms < 1000 * CONFIRMATION_SECONDS
        for run in iteration_runs
        if run.active_ms and run.id.step != step
    )
    if task.orchestration.steps_in_parallel and (any(run.live for run in iteration_runs) or any(lingering_one_shots)):
        return False
    health = round_.evaluator.assess_health(task)
    was_retargeted = any(
        run.id.step == step and run.reason == early_end_reasons.TARGET_REPLACED for run in iteration_runs
    )
    if health.awaits_recovery and not was_retargeted:
        return True
    needs_healthy_service = bool(task.awaiting_health_since_ms) or not task.may_have_injected
    return bool(health.wait_reason) and needs_healthy_service


def _plan_attempts(
    round_: PlanningRound, progress: Progress, due_attempts: list[tuple[int, str, str]]
) -> list[Command]:
    """Plan the next attempts of one step's slots, each given as (step, slot, node).

    If a node is certain to be unavailable, its run is planned and immediately skipped, so that the task's report covers
    every node. Nothing is planned until the service is known to be healthy, replaced pods have been looked up, and the
    step's condition is decided.
    """
    term = round_.state.term
    task = progress.task
    step_index, _, _ = due_attempts[0]
    if (commands := _gate_on_late_attempt(round_, progress, step_index)) is not None:
        return commands
    if _waits_for_health(round_, progress, step_index):
        return []
    if progress.needs_pod_lookup:
        return []
    try:
        should_run = evaluate_condition(progress, step_index, round_.evaluator)
    except ExpressionError as error:
        failure = ConditionNotEvaluated(task.orchestration.steps[step_index].name, str(error))
        explanation = Explanation.of(ReasonCategory.STEP_FAILED, failure)
        return [WindDownTask(term, task.id, str(TaskStatus.FAILED), explanation)]
    if should_run is None or (not should_run and _waits_for_condition(round_, progress, step_index)):
        return []
    planned_runs: list[tuple[str, float]] = []
    skip_commands: list[Command] = []
    is_leader_assigned = task.orchestration.mode is CoordinationMode.LEADER_ASSIGNED
    for step, slot, node in due_attempts:
        run_id, seconds = progress.next_run(step, slot, node)
        planned_runs.append((str(run_id), seconds))
        if node != ANY_NODE:
            round_.runs_per_node[node] = round_.runs_per_node.get(node, 0) + 1
        reason = None if is_leader_assigned or node == ANY_NODE else skip_reason(round_.state.nodes, task, node)
        if reason:
            skip_commands.append(SkipRun(term, str(run_id), reason))
    if not should_run:
        return [OmitRuns(term, task.id, planned_runs)]
    return [PlanRuns(term, task.id, planned_runs), *skip_commands] if planned_runs else []


def _gate_on_late_attempt(round_: PlanningRound, progress: Progress, step: int) -> list[Command] | None:
    """Return the commands that take the place of a late step's second attempt, or None if the step may proceed.

    The list is empty until all runs of the late attempt have ended, and it is known whether the service has suffered.
    If it has, the command records that as the result of the step, which then fails.
    """
    task = progress.task
    runs = progress.runs_to_repeat(step)
    if not runs:
        return None
    outcome = round_.evaluator.late_attempt_outcome(task, runs) if progress.all_ended else None
    if outcome is None:
        return []
    if outcome.harm is None:
        return None
    is_sequential = task.orchestration.mode is CoordinationMode.SEQUENTIAL
    evaluation = RecordStepEvaluation(
        term=round_.state.term,
        id=task.id,
        iteration=progress.iteration,
        step=step,
        survival=Survival.UNCLEAR,
        node=runs[0].node if is_sequential else "",
        inconclusive_reason=outcome.harm,
        needs_recovery=True,
    )
    return [evaluation]


def _waits_for_condition(round_: PlanningRound, progress: Progress, step: int) -> bool:
    """Return whether a step should keep waiting for its condition, which is currently false, to become true."""
    task = progress.task
    step_spec = progress.task.orchestration.steps[step]
    if (
        step_spec.when is None
        or not step_spec.when.expected_value
        or progress.condition_held(step_spec.when.step_index) is not None
    ):
        return False
    since_ms = progress.last_ended_ms or task.approved_ms or task.submitted_ms
    return round_.now_ms - since_ms < (step_spec.delay_before_seconds + step_spec.when.wait_seconds) * 1000


def _delay_is_over(round_: PlanningRound, progress: Progress, step: int, only_node: str | None) -> bool:
    """Return whether the delay of a step that has not started has passed.

    If no run gives it an origin, the delay is measured from the task's approval, or else from its submission.
    """
    task = progress.task
    delay_seconds = task.orchestration.steps[step].delay_before_seconds
    if delay_seconds <= 0:
        return True
    is_concurrent = task.orchestration.steps_in_parallel
    origin_ms = _delay_origin_ms(progress, step, only_node) if is_concurrent else progress.last_ended_ms
    return round_.now_ms - (origin_ms or task.approved_ms or task.submitted_ms) >= delay_seconds * 1000


def _least_loaded_node(round_: PlanningRound, progress: Progress, step: int, slot: str) -> str:
    """Choose the node for a step in leaderAssigned.

    If the targeted process or pod was replaced, the step stays on the same node. Otherwise the criteria are, in order:

    1. Avoid nodes on which the step found nothing to affect, in this iteration or an earlier one.
    2. Avoid the node on which the last attempt failed or was lost.
    3. Prefer the node with the fewest runs, and then the first by name.

    If none of the nodes that can run the step currently accepts runs, one is chosen anyway, since it may become
    available before the offer expires.
    """
    task = progress.task
    nodes = round_.state.nodes
    steps = [task.orchestration.steps[step]]
    capable_nodes = [
        name
        for name in task.targets
        if name in nodes and name not in task.removed_targets and not capability.unsupported_reasons(nodes[name], steps)
    ]
    candidates = [name for name in capable_nodes if nodes[name].schedulable] or capable_nodes or list(task.targets)
    attempts = progress.attempts(step, slot)
    if attempts and attempts[-1].reason == early_end_reasons.TARGET_REPLACED and attempts[-1].node in candidates:
        return attempts[-1].node
    last_failed_node = attempts[-1].node if attempts and attempts[-1].reason != run_reasons.PAUSED else ""
    no_target_this_iteration = {run.node for run in attempts if run.reason == run_reasons.NO_TARGET}
    no_target_any_iteration = {
        run.node for run in progress.runs if run.id.step == step and run.reason == run_reasons.NO_TARGET
    }
    return min(
        candidates,
        key=lambda name: (
            name in no_target_this_iteration,
            name in no_target_any_iteration,
            name == last_failed_node,
            round_.runs_per_node.get(name, 0),
            name,
        ),
    )


def is_offer_expired(state: ClusterState, now_ms: int, run: Run) -> bool:
    """Return whether a planned run has waited too long for a node to request it.

    The timeout restarts whenever a node requests the run but has to wait because of a limit (`deferred_ms`). It also
    restarts with each new leader, because nodes cannot request runs while there is no leader.
    """
    # A redirect of pods is offered again instead, after a new lookup, since its pod may have been replaced.
    is_host_redirect = run.id.is_redirect and not state.tasks[run.id.task].orchestration.step_of(run.id).pods
    timeout = REDIRECT_OFFER_TIMEOUT if is_host_redirect else OFFER_TIMEOUT
    return now_ms - max(run.planned_ms, run.deferred_ms, state.leader_ms) > timeout * 1000
