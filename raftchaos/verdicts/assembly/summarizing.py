"""Writes the summary of a finished task, which the leader proposes for the replicated state.

A summary takes at most `limits.MAX_FINISHED_TASK_BYTES` bytes. If the full summary is larger, details are dropped in
the fixed order of `TRIM_STEPS`, and the summary names the dropped details. The number of nodes with each outcome is
always kept.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import ANY_NODE, Effect, Run
from raftchaos.cluster.state.task_summary import FinishedNode, FinishedRun, FinishedStep, FinishedTask, fingerprint
from raftchaos.cluster.state_machine.truncation import abridge_evaluation, abridge_explanation
from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.common.runs import RunStatus
from raftchaos.common.text import clip
from raftchaos.experiments.secrets import without_secrets
from raftchaos.experiments.version import experiment_version
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, AWAY_MS_COUNTER
from raftchaos.verdicts.evaluation.causes.confinement import confining_namespaces
from raftchaos.verdicts.evaluation.verdict import Conclusion
from raftchaos.verdicts.results.request_names import first_url

NOT_REACHED: Final = "notReached"
"""The status of a step or node that had no run."""
_MAX_PARAMETER_BYTES: Final = 128  # A parameter can be long, such as the body of a response.
_SHORT_REASON_BYTES: Final = 300  # With each reason cut to this size, a whole evaluation fits into a summary.
_MAX_URL_BYTES: Final = 80  # Enough to tell two pages of a service apart in a list.
_SHORT_STEP_NAME_BYTES: Final = 24
_MAX_EFFECT_COUNT: Final = 2**63 - 1
_MAP_HEADER_MARGIN_BYTES: Final = 8  # The header of an encoded map grows with the number of its items.
_WORST_FIRST: Final = (
    RunStatus.REVERT_FAILED,
    RunStatus.FAILED,
    RunStatus.INTERRUPTED,
    RunStatus.SKIPPED,
    RunStatus.SUCCEEDED,
    RunStatus.DONE,
)
_SUCCESS_STATUSES: Final = (str(RunStatus.SUCCEEDED), str(RunStatus.DONE))


class _TrimStep(NamedTuple):
    """A kind of detail that a summary can drop, and the function that drops it."""

    name: str
    trim: Callable[[FinishedTask], FinishedTask]


def full_summary(progress: Progress, conclusion: Conclusion, evaluation: Evaluation, ended_ms: int) -> FinishedTask:
    """Return the summary of a finished task with all details, regardless of its size."""
    task = progress.task
    orchestration = progress.task.orchestration
    shown = without_secrets(orchestration)
    nodes = _summarize_nodes(progress)
    return FinishedTask(
        id=task.id,
        name=orchestration.name,
        mode=orchestration.mode,
        status=conclusion.status,
        verdict=conclusion.verdict,
        explanation=conclusion.explanation,
        fingerprint=fingerprint(orchestration),
        submitted_ms=task.submitted_ms,
        started_ms=task.started_ms,
        ended_ms=ended_ms,
        max_nodes=task.max_nodes,
        target_count=len(task.targets),
        steps=tuple(_summarize_step(progress, index, step) for index, step in enumerate(shown.steps)),
        nodes=nodes,
        outcomes=Counter(node.outcome for node in nodes.values()),
        description=clip(orchestration.description, limits.MAX_REASON_LENGTH),
        disabled_safeguards=tuple(orchestration.disabled_safeguards),
        services=task.services,
        runs=tuple(map(_summarize_run, progress.runs)),
        recovery_started_ms=task.recovering_since_ms,
        evaluation=evaluation,
        approved_by=task.approved_by,
        url=clip(first_url(shown), _MAX_URL_BYTES),
        namespace=orchestration.namespace,
        confined_to=confining_namespaces(orchestration),
        redirected_since_ms=min((run.granted_ms for run in progress.redirects if run.granted_ms), default=None),
        experiment_version=None if orchestration.cell is None else experiment_version(orchestration),
        independence=orchestration.independence,
    )


def _summarize_step(progress: Progress, index: int, step: ResolvedStep) -> FinishedStep:
    runs = [run for run in progress.counted_runs if run.id.step == index]
    fault_indexes = range(len(step.faults))
    parameters = tuple(_truncate_parameters(fault.parameters) for fault in step.faults)
    return FinishedStep(
        index=index,
        name=step.name,
        status=worst_status(runs),
        faults=tuple(fault.type for fault in step.faults),
        duration_seconds=step.duration_seconds,
        effects=tuple(
            _merge_effects([run.effects[fault_index] for run in runs if fault_index < len(run.effects)])
            for fault_index in fault_indexes
        ),
        parameters=parameters,
        pods=tuple(map(str, step.pods)),
    )


def _truncate_parameters(parameters: Mapping[str, Any]) -> dict[str, Any]:
    return {
        name: clip(value, _MAX_PARAMETER_BYTES) if isinstance(value, str) else value
        for name, value in parameters.items()
    }


def _summarize_nodes(progress: Progress) -> dict[str, FinishedNode]:
    runs_by_node: dict[str, list[Run]] = {name: [] for name in progress.task.targets}
    for run in progress.runs:
        if run.node != ANY_NODE and run.reason != run_reasons.CONDITION_FALSE:
            runs_by_node.setdefault(run.node, []).append(run)
    return {name: _summarize_node(runs_by_node[name]) for name in sorted(runs_by_node)}


def _summarize_node(runs: list[Run]) -> FinishedNode:
    outcome = worst_status(runs)
    reason = next((run.reason for run in runs if str(run.status) == outcome and run.reason), "")
    effects = _merge_effects([effect for run in runs for effect in run.effects])
    return FinishedNode(outcome, reason, len(runs), effects.get(AFFECTED_COUNTER, 0), effects)


def worst_status(runs: list[Run]) -> str:
    """Return the worst status among ended runs, or `notReached` if there are none.

    Only the last attempt of a step on a node counts, because it supersedes the earlier ones.
    """
    statuses = {run.status for run in _last_attempts(runs)}
    return str(next((status for status in _WORST_FIRST if status in statuses), NOT_REACHED))


def _last_attempts(runs: list[Run]) -> list[Run]:
    last_attempts: dict[tuple[int, int, str], Run] = {}
    for run in sorted(runs, key=lambda run: run.id.attempt):
        last_attempts[run.id.iteration, run.id.step, run.node] = run
    return list(last_attempts.values())


def _merge_effects(effects: list[Effect]) -> Effect:
    total: Effect = {}
    for effect in effects:
        for name in sorted(effect):
            previous = total.get(name, 0)
            # For the time that a target was unavailable, keep the maximum. Add up all other counters.
            if name == AWAY_MS_COUNTER:
                total[name] = max(previous, effect[name])
            else:
                total[name] = min(previous + effect[name], _MAX_EFFECT_COUNT)
    return total


def _summarize_run(run: Run) -> FinishedRun:
    return FinishedRun(
        id=run.id._replace(task=""),
        node=run.node,
        status=run.status,
        reason=run.reason,
        granted_ms=run.granted_ms,
        active_ms=run.active_ms,
        ended_ms=run.ended_ms,
        effects=run.effects,
        target_loss=run.target_loss,
    )


def _drop_runs(task: FinishedTask) -> FinishedTask:
    """Drop the runs, and keep each long reason only for the first node that has it."""
    first_node_by_reason: dict[str, str] = {}
    nodes = dict(task.nodes)
    for name, node in task.nodes.items():
        first_node = first_node_by_reason.setdefault(node.reason, name)
        if first_node != name and len(node.reason.encode()) > limits.RESERVED_RUN_REASON_BYTES:
            nodes[name] = replace(node, reason=f"the same as on {first_node}")
    return replace(task, runs=(), nodes=nodes)


def _drop_dependency_calls(task: FinishedTask) -> FinishedTask:
    return replace(task, evaluation=replace(task.evaluation, dependency_calls=(), reach=None))


def _drop_probes(task: FinishedTask) -> FinishedTask:
    return replace(task, evaluation=replace(task.evaluation, probes=()), url="")


def _drop_assertions(task: FinishedTask) -> FinishedTask:
    return replace(task, evaluation=replace(task.evaluation, assertions=()))


def _shorten_reasons(task: FinishedTask) -> FinishedTask:
    explanation = abridge_explanation(task.explanation, limits.MAX_REASON_LENGTH)
    return replace(task, explanation=explanation, evaluation=abridge_evaluation(task.evaluation, _SHORT_REASON_BYTES))


def _drop_node_effects(task: FinishedTask) -> FinishedTask:
    return replace(task, nodes={name: replace(node, effects={}) for name, node in task.nodes.items()})


def _drop_parameters(task: FinishedTask) -> FinishedTask:
    steps = tuple(replace(step, parameters=()) for step in task.steps)
    return replace(task, steps=steps)


def _drop_pods(task: FinishedTask) -> FinishedTask:
    """Drop the pods and their namespaces. The task then counts as one that could have reached any service."""
    return replace(task, confined_to=(), steps=tuple(replace(step, pods=()) for step in task.steps))


def _shorten_steps(task: FinishedTask) -> FinishedTask:
    shortened = (
        replace(
            step,
            name=clip(step.name, _SHORT_STEP_NAME_BYTES),
            effects=tuple({AFFECTED_COUNTER: effect.get(AFFECTED_COUNTER, 0)} for effect in step.effects),
        )
        for step in task.steps
    )
    return replace(task, steps=tuple(shortened))


def _drop_node_details(task: FinishedTask) -> FinishedTask:
    return replace(task, nodes={name: FinishedNode(node.outcome) for name, node in task.nodes.items()})


def _limit_steps(task: FinishedTask) -> FinishedTask:
    """Drop the successful steps, and keep as many of the others as fit into half of the free space.

    The other half is left for the nodes.
    """
    budget_bytes = (limits.MAX_FINISHED_TASK_BYTES - len(pack(replace(task, steps=(), nodes={})))) // 2
    retained = []
    for step in task.steps:
        if step.status in _SUCCESS_STATUSES:
            continue
        budget_bytes -= len(pack(step))
        if budget_bytes < 0:
            break
        retained.append(step)
    return replace(task, steps=tuple(retained))


def _limit_nodes(task: FinishedTask) -> FinishedTask:
    """Keep as many nodes as fit, preferring those whose runs failed, were interrupted or were skipped."""
    nodes = task.nodes
    by_priority = sorted(nodes, key=lambda name: (nodes[name].outcome in {*_SUCCESS_STATUSES, NOT_REACHED}, name))
    size_bytes = len(pack(replace(task, nodes={}))) + _MAP_HEADER_MARGIN_BYTES
    retained: dict[str, FinishedNode] = {}
    for name in by_priority:
        size_bytes += len(pack({name: nodes[name]}))
        if size_bytes > limits.MAX_FINISHED_TASK_BYTES:
            break
        retained[name] = nodes[name]
    return replace(task, nodes={name: retained[name] for name in sorted(retained)})


TRIM_STEPS: Final = (
    _TrimStep("runs", _drop_runs),
    _TrimStep("dependency calls", _drop_dependency_calls),
    _TrimStep("probes", _drop_probes),
    _TrimStep("node effects", _drop_node_effects),
    _TrimStep("parameters", _drop_parameters),
    _TrimStep("pods", _drop_pods),
    _TrimStep("assertions", _drop_assertions),
    _TrimStep("step details", _shorten_steps),
    _TrimStep("node details", _drop_node_details),
    _TrimStep("reason details", _shorten_reasons),
    _TrimStep("steps", _limit_steps),
    _TrimStep("nodes", _limit_nodes),
)
"""The order in which an oversized summary drops details. The names are stored in `FinishedTask.omitted_details`."""


def fit_summary(task: FinishedTask) -> FinishedTask:
    """Return a summary without the details that would make it larger than `limits.MAX_FINISHED_TASK_BYTES`."""
    for trim_step in TRIM_STEPS:
        if len(pack(task)) <= limits.MAX_FINISHED_TASK_BYTES:
            break
        task = trim_step.trim(replace(task, omitted_details=(*task.omitted_details, trim_step.name)))
    return task
