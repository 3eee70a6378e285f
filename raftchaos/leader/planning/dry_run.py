"""Dry runs: what submitting an experiment would do now, as shown by `--dry-run`.

A dry run calls the same admission and planning functions as a real submission, so the two cannot disagree.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import run_reasons, targeting
from raftchaos.cluster.state.access import Access
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state.probe_assignment import load_senders
from raftchaos.cluster.state.progress import Progress, max_concurrent_nodes, slots
from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.commands import OmitRuns, PlanRuns
from raftchaos.common.records.record import from_plain
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.secrets import without_secrets
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.leader.planning.modes import next_commands
from raftchaos.leader.planning.planner import count_runs_per_node
from raftchaos.leader.planning.planning_round import PlanningRound
from raftchaos.proxy.results.effects import AFFECTED_COUNTER
from raftchaos.verdicts.results.redaction import fault_view, redact_load
from raftchaos.verdicts.results.tasks import (
    BisectionStage,
    BlastRadiusView,
    PlannedLoad,
    PlannedRun,
    PlannedStep,
    PreviewResponse,
    RefusalView,
)

DRY_RUN_TASK_ID = "preview"


def pack_dry_run_state(state: ClusterState) -> bytes:
    """Return a snapshot of the parts of the state that `dry_run_from_plain` needs."""
    state = replace(
        state,
        finished_tasks={},
        retired_task_hashes={},
        lifted_halts={},
        outcome_counts={},
        notices={},
        cells={},
        # Only the space that they take matters.
        finished_suite_runs={run.id: replace(run, entries=()) for run in state.finished_suite_runs.values()},
        access=Access(),
    )
    return snapshot.pack(snapshot.Snapshot(0, state, ResultCache()))


def dry_run_from_plain(state: str, orchestration: object, now_ms: int) -> PreviewResponse:
    """Perform a dry run on JSON-compatible data.

    This function is called in a separate process, because planning a large task takes a long time.

    Args:
        state: The result of `pack_dry_run_state`, in its JSON-compatible form.
        orchestration: The experiment, a `ResolvedOrchestration` in its JSON-compatible form.
    """
    cluster_state = snapshot.unpack(from_plain(state, bytes)).state
    return dry_run(cluster_state, from_plain(orchestration, ResolvedOrchestration), now_ms)


def dry_run(state: ClusterState, orchestration: ResolvedOrchestration, now_ms: int) -> PreviewResponse:
    """Return what would happen if an experiment were submitted now."""
    decision = admission.admit(state, DRY_RUN_TASK_ID, orchestration, now_ms)
    task = decision.task
    safety_limits = orchestration.limits
    active_node_count = len(targeting.schedulable_nodes(state.nodes))
    node_limit = min(targeting.max_nodes(safety_limits, active_node_count), max(active_node_count, 1))
    return PreviewResponse(
        accepted=decision.accepted is not None,
        refusals=tuple(
            RefusalView(refusal["code"], refusal["error"], refusal.get("hint", "")) for refusal in decision.refusals
        ),
        name=orchestration.name,
        coordination_mode=orchestration.mode,
        deadline_seconds=orchestration.deadline_seconds,
        # The safety checks that the experiment disables.
        disabled_safeguards=tuple(orchestration.disabled_safeguards),
        targets=() if task is None else task.targets,
        # The number of nodes on which each step runs at a time.
        max_concurrent_nodes=0 if task is None else max_concurrent_nodes(task),
        # For an experiment that extends to more nodes in stages, the nodes of each stage.
        stages=() if task is None else tuple(map(task.targets_in, range(1, max(task.first_stages, default=0) + 1))),
        limits=BlastRadiusView(active_node_count, safety_limits.max_nodes, safety_limits.max_percent, node_limit),
        steps=tuple(_describe_steps(state, orchestration, decision.accepted, now_ms)),
        load=tuple(_describe_loads(state, orchestration, task)),
    )


def _describe_loads(
    state: ClusterState, orchestration: ResolvedOrchestration, task: Task | None
) -> Iterator[PlannedLoad]:
    for load in without_secrets(orchestration).load:
        nodes = () if task is None else tuple(load_senders(load, task, state.nodes))
        request = redact_load(load.parameters)
        target = request.address or f"{request.method} {request.url}"
        yield PlannedLoad(load.name, target, request.requests_per_second, nodes)


def _describe_steps(
    state: ClusterState, orchestration: ResolvedOrchestration, task: Task | None, now_ms: int
) -> Iterator[PlannedStep]:
    runs_by_step: list[list[PlannedRun]] = [[] for _ in orchestration.steps]
    if task is not None and task.targets:
        target_groups = [task.targets]
        if orchestration.mode is CoordinationMode.SEQUENTIAL:  # Each target runs all steps on its own.
            target_groups = [(name,) for name in task.targets]
        for targets in target_groups:
            for run_id, seconds in _simulate_runs(state, replace(task, targets=targets), now_ms):
                runs_by_step[run_id.step].append(PlannedRun(str(run_id), run_id.node, seconds))
    for step, step_runs in zip(without_secrets(orchestration).steps, runs_by_step, strict=True):
        yield PlannedStep(
            name=step.name,
            scenario=step.scenario,
            faults=tuple(fault_view(fault.type, fault.parameters, fault.one_shot) for fault in step.faults),
            duration_seconds=step.duration_seconds,
            delay_before_seconds=step.delay_before_seconds,
            continue_on_failure=step.continue_on_failure,
            pods=tuple(map(str, step.pods)),
            runs=tuple(step_runs),
            when="" if step.when is None else str(step.when),
            stage=_bisection_stage(step),
        )


def _simulate_runs(state: ClusterState, task: Task, now_ms: int) -> list[tuple[RunId, float]]:
    """Return the ID and duration of each run that would be planned in the first iteration of the task's steps.

    The simulation assumes that every run succeeds immediately.
    """
    steps = tuple(replace(step, delay_before_seconds=0.0, when=None) for step in task.orchestration.steps)
    single_iteration = replace(task.orchestration, steps=steps, iterations=1)
    task = replace(task, status=TaskStatus.RUNNING, orchestration=single_iteration, first_stages=())
    task = replace(task, pods_refreshed_after_ms=now_ms)  # No pod is replaced while no time passes.
    ended_runs: list[Run] = []
    simulated_runs: list[tuple[RunId, float]] = []
    slot_count = sum(len(slots(task, index)) for index in range(len(steps)))
    first_open_step = 0
    while len(ended_runs) < slot_count:
        progress = Progress(task, ended_runs, first_open_step=first_open_step)
        commands = next_commands(PlanningRound(state, now_ms, count_runs_per_node(state)), progress)
        plan_commands = [command for command in commands if isinstance(command, PlanRuns)]
        if not plan_commands:
            break
        for run_id_text, seconds in plan_commands[0].runs:
            run = RunId.parse(run_id_text)
            simulated_runs.append((run, seconds))
            if steps[run.step].stage is None:
                first_open_step = run.step
            # Pretend that each fault affected something.
            effects = ({AFFECTED_COUNTER: 1},) * len(steps[run.step].faults)
            ended_run = Run(
                run, RunStatus.SUCCEEDED, run.node, ended_ms=now_ms, effects=effects, survival=Survival.SURVIVED
            )
            ended_runs.append(ended_run)
        omitted_run_ids = (
            RunId.parse(run_id_text)
            for command in commands
            if isinstance(command, OmitRuns)
            for run_id_text, _ in command.runs
        )
        ended_runs += [
            Run(run, RunStatus.SKIPPED, run.node, reason=run_reasons.CONDITION_FALSE) for run in omitted_run_ids
        ]
    return simulated_runs


def _bisection_stage(step: ResolvedStep) -> BisectionStage | None:
    """Return the step's stage in a bisection, or None if the step is not part of one.

    A bisection searches for the strength at which a fault breaks the service, and each stage tries one strength.
    """
    if step.stage is None:
        return None
    return BisectionStage(step.stage.bisection_name, step.stage.parameter, step.stage.value)
