"""Admission control: decides whether a submitted experiment becomes a task.

Everything that can be known in advance is checked here, so that a task that can never run is refused immediately
instead of waiting for its deadline. Admission also reserves space for the task's worst-case size in a snapshot, which
keeps the replicated state bounded.

A node's *capabilities* are the fault types and proxies that it offers. Experiments are refused during a halt or a
freeze.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.admission import capability, suite_space
from raftchaos.cluster.state import results, targeting
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.objectives import catalog_bytes
from raftchaos.cluster.state.progress import ASSIGNED_MODES, max_concurrent_nodes, nodes_per_step, slots
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.hints import Hint, InspectWith
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import pack
from raftchaos.common.text import clip, join_names, shorten_message
from raftchaos.experiments.resolved import AssertionKind, HookAt, OnNoTargets, ResolvedOrchestration
from raftchaos.experiments.schedules import Schedule
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.measurements.probe_failures import MAX_FAILURE_BYTES
from raftchaos.probes.results.response_shapes import DERIVED_TIMEOUT_BYTES, MAX_SHAPE_BYTES
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe

_TASK_ID_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")

# Upper bounds on the size of each part of a snapshot. The small numbers that are added to the lengths of names, here
# and in the functions below, allow for the overhead of the encoding.
_RUN_BYTES: Final = 440
"""The size of a run, without its effects and without the names of the proxies or other resources that it affects."""
_OVERHEAD_BYTES = 512
"""The size of the keys, numbers and statuses in the record of a task or schedule."""
_TARGET_BYTES: Final = 40  # The name of a target is stored again, with its absence, if the node is removed.
_REVISION_BYTES = limits.MAX_TASK_ID_LENGTH + 11
_HOOK_RESULT_BYTES = MAX_FAILURE_BYTES + 16
_PROBE_RESULT_BYTES = 96
"""The size of a health probe's results, without the probe's name."""
_DEPENDENCY_CALLS_BYTES = limits.MAX_NAME_LENGTH + limits.MAX_PROXY_NAME_LENGTH + 36
"""The size of the calls of one probe or load to one dependency."""
_REACH_BYTES = 8 * limits.MAX_NAME_LENGTH
"""The size of the reason about a fault's reach, which holds at most six names."""
_REQUEST_COUNTS_BYTES = 64
_SERVICE_HABITS_BYTES: Final = 67
"""The size of `Evaluation.service_wait_ms` and the two flags after it, and of the longer header that they need."""
_SWITCH_BYTES = limits.MAX_SERVICE_REASON_BYTES + 32
_SERVICE_NAMES_BYTES = limits.MAX_TASK_SERVICES * (limits.MAX_PROXY_NAME_LENGTH + 2)


@dataclass(frozen=True, slots=True)
class Admission:
    """The admission decision: the task that an experiment would become, and any reasons to refuse it."""

    task: Task | None = None
    """The task, or None if the experiment was refused before its targets were chosen."""
    refusals: tuple[CommandResult, ...] = ()
    only_lacks_capabilities: bool = False
    """Whether missing capabilities are the only reason for the refusal.

    If so, the caller can ask the target nodes for a more detailed explanation.
    """

    @property
    def accepted(self) -> Task | None:
        """The task, or None if it is refused."""
        return None if self.refusals else self.task


def task_id_problem(task_id: str) -> str | None:
    """Return why a task ID is invalid, or None if it is valid."""
    if len(task_id) <= limits.MAX_TASK_ID_LENGTH and _TASK_ID_PATTERN.fullmatch(task_id):
        return None
    return (
        f"invalid task id {results.quoted(task_id)}: use at most {limits.MAX_TASK_ID_LENGTH} letters, digits, "
        "dots, underscores and hyphens, starting with a letter or digit"
    )


def admit(
    state: ClusterState,
    task_id: str,
    orchestration: ResolvedOrchestration,
    wall_ms: int,
    *,
    is_before_0_6: bool = False,
) -> Admission:
    """Decide whether to accept an experiment.

    A halt, a freeze or the limit on unfinished tasks causes an immediate refusal. Otherwise the result lists every
    reason for refusal, not only the first.
    """
    if halt_refusal := check_halts(state):
        return Admission(refusals=(halt_refusal,))
    if freeze_refusal := check_freezes(state, wall_ms):
        return Admission(refusals=(freeze_refusal,))
    if len(state.tasks) >= limits.MAX_UNFINISHED_TASKS:
        return _refused_admission(
            results.REFUSED,
            f"there are {len(state.tasks)} unfinished tasks, and at most {limits.MAX_UNFINISHED_TASKS} are allowed",
            hint="wait until some have ended, or cancel some",
        )
    selection = targeting.select_nodes(state.nodes, orchestration)
    refusals = _check_named_nodes(selection)
    if not selection.names and not refusals and orchestration.on_no_targets is OnNoTargets.FAIL:
        refusals.append(
            results.refuse(
                results.REFUSED,
                f"no node matches: {_explain_no_match(state.nodes, orchestration)}",
                hint=InspectWith(
                    "raftchaos node list", "the nodes, their status and their labels", advice="correct targetNodes"
                ),
            )
        )
    refusals += check_environment(state.nodes, selection.names, orchestration)
    refusals += _check_asserted_proxies(state.nodes, orchestration)
    capable_targets, capability_refusals = _check_capabilities(state.nodes, selection.names, orchestration)
    only_lacks_capabilities = bool(capability_refusals) and not refusals
    refusals += capability_refusals
    refusals += _check_rollout_label(state.nodes, capable_targets, orchestration)
    first_stage_by_node = targeting.assign_rollout_stages(state.nodes, capable_targets, orchestration)
    active_node_count = len(targeting.schedulable_nodes(state.nodes))
    task = Task(
        id=task_id,
        orchestration=orchestration,
        targets=tuple(first_stage_by_node) or capable_targets,
        max_nodes=targeting.max_nodes(orchestration.limits, active_node_count),
        submitted_ms=wall_ms,
        deadline_ms=wall_ms + int(orchestration.deadline_seconds * 1000),
        first_stages=tuple(first_stage_by_node.values()),
    )
    refusals += _check_blast_radius(task, active_node_count) or _check_redirects(task)
    reserved_bytes = max_task_bytes(task, state.nodes, is_before_0_6=is_before_0_6)
    refusals += _check_capacity(state, reserved_bytes)
    only_lacks_capabilities = only_lacks_capabilities and refusals == capability_refusals
    return Admission(replace(task, reserved_bytes=reserved_bytes), tuple(refusals), only_lacks_capabilities)


def check_halts(state: ClusterState) -> CommandResult | None:
    """Return a refusal if the cluster is halted, and None otherwise."""
    if not state.halted:
        return None
    halt_reasons = "; ".join(state.halts[key].reason or key for key in sorted(state.halts))
    return results.refuse(results.HALTED, f"the cluster is halted: {halt_reasons}")


def check_freezes(state: ClusterState, wall_ms: int) -> CommandResult | None:
    """Return a refusal if a freeze is in effect at this time, and None otherwise."""
    for key in sorted(state.freezes):
        freeze = state.freezes[key]
        if freeze.from_ms <= wall_ms < freeze.to_ms:
            message = f"no experiment may start now: {freeze.reason or freeze.id}"
            return results.refuse(
                results.REFUSED, message, hint=InspectWith("raftchaos freeze list", "when the freeze ends")
            )
    return None


def max_baseline_bytes(orchestration: ResolvedOrchestration) -> int:
    """Return the worst-case size of the shapes of the responses to an experiment's HTTP probes and loads."""
    senders: tuple[ResolvedProbe | ResolvedLoad, ...] = (*orchestration.steady_state, *orchestration.load)
    timeout_bytes = DERIVED_TIMEOUT_BYTES * sum(probe.derives_timeout for probe in orchestration.steady_state)
    return timeout_bytes + MAX_SHAPE_BYTES * sum(sender.http_request_count for sender in senders)


def max_task_bytes(task: Task, nodes: dict[str, Node], *, is_before_0_6: bool = False) -> int:
    """Return the worst-case snapshot size of a task and all its possible runs, assuming no pauses."""
    orchestration = task.orchestration
    always_retries = orchestration.mode in ASSIGNED_MODES
    iteration_bytes = 0
    for index, step in enumerate(orchestration.steps):
        attempts = 1
        if always_retries or step.backoff_seconds is not None:
            attempts += step.retries
        # With `retarget`, a new run continues the step whenever the targeted process or pod is replaced.
        if step.retarget:
            attempts *= 1 + limits.MAX_RETARGETS
        iteration_bytes += len(slots(task, index, task.iterations)) * attempts * max_run_bytes(task, index)
    proxy_bytes = sum(len(proxy) + 10 for name in task.targets if name in nodes for proxy in nodes[name].proxies)
    evaluation_bytes = 3 * limits.MAX_SERVICE_REASON_BYTES
    if any(probe.watches_service for probe in orchestration.steady_state):
        evaluation_bytes += limits.MAX_SERVICE_REASON_BYTES + _REQUEST_COUNTS_BYTES
        evaluation_bytes += 0 if is_before_0_6 else _SERVICE_HABITS_BYTES
    evaluation_bytes += sum(len(probe.name.encode()) + _PROBE_RESULT_BYTES for probe in orchestration.steady_state)
    evaluation_bytes += len(orchestration.hooks) * len(HookAt) * _HOOK_RESULT_BYTES
    evaluation_bytes += sum(
        len(assertion.name.encode()) + limits.MAX_SERVICE_REASON_BYTES + _PROBE_RESULT_BYTES
        for assertion in orchestration.assertions
    )
    evaluation_bytes += max_baseline_bytes(orchestration)
    evaluation_bytes += _max_dependency_calls_bytes(task, nodes)
    return (
        _OVERHEAD_BYTES
        + _REVISION_BYTES
        + limits.MAX_TASK_REASONS_BYTES
        + _SERVICE_NAMES_BYTES
        + evaluation_bytes
        + len(orchestration.packed)
        + sum(2 * len(name) + _TARGET_BYTES for name in task.targets)
        + iteration_bytes * task.iterations
        + proxy_bytes
        + _max_redirects_bytes(task)
    )


def _max_redirects_bytes(task: Task) -> int:
    """Return the worst-case size of the runs of a task's redirects, and of the outcomes of their start and end."""
    run_count = 0
    for redirect in task.orchestration.redirects:
        attempts = 1 + limits.MAX_RETARGETS if redirect.retarget else 1
        run_count += attempts * len(task.nodes_of(redirect))
    return run_count * max_redirect_bytes(task) + 2 * _SWITCH_BYTES if run_count else 0


def _max_dependency_calls_bytes(task: Task, nodes: dict[str, Node]) -> int:
    """Return the worst-case size of the calls of each probe and load to each proxy, and of the reason about them."""
    orchestration = task.orchestration
    source_count = len(orchestration.steady_state) + len(orchestration.load)
    proxy_count = len({proxy for node in nodes.values() for proxy in node.proxies})
    pair_count = min(source_count * proxy_count, limits.MAX_DEPENDENCY_CALLS)
    return pair_count * _DEPENDENCY_CALLS_BYTES + _REACH_BYTES if pair_count else 0


def max_run_bytes(task: Task, step: int) -> int:
    """Return the worst-case snapshot size of a run of this step, excluding the names of the resources it affects."""
    return _run_bytes(task, len(task.orchestration.steps[step].faults))


def max_redirect_bytes(task: Task) -> int:
    """Return the worst-case snapshot size of a run of a redirect, excluding the names of its targets."""
    return _run_bytes(task, fault_count=1)


def _run_bytes(task: Task, fault_count: int) -> int:
    name_bytes = 2 * max((len(name) for name in task.targets), default=0)
    return _RUN_BYTES + name_bytes + fault_count * limits.MAX_EFFECT_COUNTERS * (limits.MAX_EFFECT_NAME_LENGTH + 10)


def extra_bytes_to_repeat(task: Task, open_runs: Iterable[Run]) -> int:
    """Return the additional bytes to reserve for the runs that follow `open_runs` after a pause or a late attempt."""
    return sum(max_run_bytes(task, run.id.step) for run in open_runs)


def extra_reason_bytes(reason: str) -> int:
    """Return by how many bytes a run's reason exceeds the space that the admission has reserved for it."""
    return max(len(reason.encode()) - limits.RESERVED_RUN_REASON_BYTES, 0)


def fit_run_reason(state: ClusterState, reason: str) -> str:
    """Return a run's reason as it can be stored: complete, unless it is very long or the state is full.

    Few runs have a long reason, so reserving the maximum for each would refuse large tasks for nothing.
    """
    reason = shorten_message(reason, limits.MAX_REASON_LENGTH)
    needed_bytes = 2 * extra_reason_bytes(reason)  # The record of an unreverted run is a second copy.
    if needed_bytes and needed_bytes > free_bytes(state):
        return shorten_message(reason, limits.RESERVED_RUN_REASON_BYTES)
    return reason


def max_node_bytes(node: Node) -> int:
    """Return the worst-case snapshot size of a node."""
    return (
        len(pack(replace(node, incidents=(), recently_used_proxies=node.proxies)))
        + 2 * limits.MAX_REASON_LENGTH
        + limits.MAX_NODE_PROBLEMS * (limits.MAX_INCIDENT_REASON_BYTES + 24)
    )


def max_schedule_bytes(schedule: Schedule) -> int:
    """Return the worst-case snapshot size of a schedule."""
    history_bytes = schedule.history_limit * (limits.MAX_TASK_ID_LENGTH + limits.MAX_REASON_LENGTH)
    return _OVERHEAD_BYTES + len(schedule.orchestration.packed) + history_bytes + len(schedule.saved_by.encode())


def used_bytes(state: ClusterState) -> int:
    """Return how many bytes of `limits.MAX_ACTIVE_STATE_BYTES` are used or reserved."""
    node_bytes = sum(max_node_bytes(node) for node in state.nodes.values())
    node_bytes += sum(len(pack(settings)) for settings in state.host_settings.values())
    task_bytes = sum(task.reserved_bytes for task in state.tasks.values())
    unreverted_run_bytes = sum(
        _RUN_BYTES
        + extra_reason_bytes(record.run.reason)
        + sum(len(name) + 2 for name in (*record.run.targets, *record.fault_types))
        for record in state.unreverted_runs.values()
    )
    schedule_bytes = sum(max_schedule_bytes(schedule) for schedule in state.schedules.values())
    freeze_bytes = sum(len(pack(freeze)) for freeze in state.freezes.values())
    objective_bytes = sum(stored.max_bytes for stored in state.objectives.values())
    objective_bytes += sum(map(catalog_bytes, state.catalogs.values()))
    saved_bytes = schedule_bytes + freeze_bytes + objective_bytes + suite_space.used_bytes(state)
    return node_bytes + task_bytes + unreverted_run_bytes + saved_bytes


def free_bytes(state: ClusterState) -> int:
    """Return how many bytes of `limits.MAX_ACTIVE_STATE_BYTES` are neither used nor reserved."""
    return max(limits.MAX_ACTIVE_STATE_BYTES - used_bytes(state), 0)


def _check_capacity(state: ClusterState, needed_bytes: int) -> list[CommandResult]:
    available_bytes = free_bytes(state)
    if needed_bytes <= available_bytes:
        return []
    return [
        results.refuse(
            results.REFUSED,
            f"the task may need {needed_bytes} bytes of the replicated state, but only {available_bytes} are free",
            hint="wait until other tasks have ended, or use fewer targets, steps or iterations",
        )
    ]


def _max_concurrent_pods(orchestration: ResolvedOrchestration) -> int:
    steps = orchestration.steps
    if orchestration.mode is CoordinationMode.SEQUENTIAL:
        return max((len(step.pods_on(node)) for step in steps for node in step.nodes), default=0)
    return max(len(step.pods) for step in steps)


def _check_blast_radius(task: Task, active_nodes: int) -> list[CommandResult]:
    """Refuse a task that could never run within its safety limits, or that has too few targets."""
    mode = task.orchestration.mode
    target_count = len(task.targets)
    safety_limits = task.orchestration.limits
    if safety_limits.max_pods is not None and _max_concurrent_pods(task.orchestration) > safety_limits.max_pods:
        limit_text = f"the limit is {safety_limits.max_pods} at once (maxPods)"
        return [results.refuse(results.REFUSED, f"a step would inject faults into too many pods: {limit_text}")]
    limit_text = (
        f"the limits allow {task.max_nodes} at once (maxNodes {_format_limit(safety_limits.max_nodes)}, maxPercent "
    )
    limit_text += f"{_format_limit(safety_limits.max_percent)} of {active_nodes} active)"
    if mode is CoordinationMode.PARALLEL and max_concurrent_nodes(task) > task.max_nodes:
        return [
            results.refuse(
                results.REFUSED,
                f"a parallel task would inject faults on {max_concurrent_nodes(task)} nodes, but {limit_text}",
                hint="choose fewer nodes, raise the limits, or use another coordinationMode",
            )
        ]
    if target_count and task.max_nodes < 1:
        return [results.refuse(results.REFUSED, f"no node may have faults: {limit_text}")]
    if mode is CoordinationMode.PEER_TO_PEER and target_count and nodes_per_step(task) > target_count:
        return [
            results.refuse(
                results.REFUSED,
                f"each step needs {nodes_per_step(task)} nodes, but only {target_count} match and can run it",
            )
        ]
    return []


def _check_redirects(task: Task) -> list[CommandResult]:
    """Refuse a task whose redirects, which all last from its baseline to its verdict, would exceed its own limits."""
    orchestration = task.orchestration
    if not orchestration.redirects:
        return []
    is_parallel = orchestration.mode is CoordinationMode.PARALLEL
    if len(task.targets) > 1 and (orchestration.rollout or not is_parallel):
        setting = "a rollout" if is_parallel else f"the mode {orchestration.mode}"
        message = (
            f"interception lasts for the whole task, so {len(task.targets)} nodes would be affected at once, "
            f"which {setting} does not allow"
        )
        hint = "choose one node, as in `targetNodes: {count: 1}`, or use the mode parallel without a rollout"
        return [results.refuse(results.REFUSED, message, hint=hint)]
    max_pods = orchestration.limits.max_pods
    redirected_nodes = {node for redirect in orchestration.redirects for node in task.nodes_of(redirect)}
    redirected_pods = {pod.uid for redirect in orchestration.redirects for pod in redirect.pods}
    for step in orchestration.steps:
        node_count = len(redirected_nodes.union(task.nodes_of(step)))
        pod_count = len(redirected_pods.union(pod.uid for pod in step.pods))
        if node_count > task.max_nodes or (max_pods is not None and pod_count > max_pods):
            message = (
                f"interception lasts for the whole task, so the step {results.quoted(step.name)} would exceed the "
                f"limits (nodes: {node_count}, pods: {pod_count})"
            )
            return [results.refuse(results.REFUSED, message, hint="give all steps the same pods, or raise the limits")]
    return []


def _check_named_nodes(targets: targeting.NodeSelection) -> list[CommandResult]:
    refusals: list[CommandResult] = []
    if targets.unknown:
        names = join_names(list(targets.unknown))
        refusals.append(
            results.refuse(results.REFUSED, f"no such node: {names}", hint=InspectWith("raftchaos node list", "all"))
        )
    if targets.unavailable:
        statuses = join_names([f"{name} is {reason}" for name, reason in targets.unavailable])
        refusals.append(results.refuse(results.REFUSED, f"not every named node is active: {statuses}"))
    return refusals


def check_environment(
    nodes: dict[str, Node], names: tuple[str, ...], orchestration: ResolvedOrchestration
) -> list[CommandResult]:
    """Refuse an experiment if a node in `names` is restricted to an environment other than the experiment's."""
    experiment_environment = orchestration.environment
    mismatched_node = next((nodes[name] for name in names if not nodes[name].serves(experiment_environment)), None)
    if mismatched_node is None:
        return []
    node_environment = mismatched_node.environment
    declaration = (
        f"the experiment is for {experiment_environment}"
        if experiment_environment
        else "the experiment names no environment"
    )
    message = f"{declaration}, and {mismatched_node.name} accepts only experiments for {node_environment}"
    hint = (
        f"if it is meant for {node_environment}, write `environment: {node_environment}` into its spec "
        f"(`fault inject`: --environment {node_environment})"
    )
    return [results.refuse(results.REFUSED, message, hint=hint)]


def _check_asserted_proxies(nodes: dict[str, Node], orchestration: ResolvedOrchestration) -> list[CommandResult]:
    """Refuse an assertion about a proxy that no node has, because the assertion could never be evaluated."""
    known_proxies = sorted({proxy for node in nodes.values() for proxy in node.proxies})
    asserted_proxies = {
        assertion.subject
        for assertion in orchestration.assertions
        if assertion.kind in (AssertionKind.MAX_RETRY_AMPLIFICATION, AssertionKind.MAX_BREAKER_TRIP_SECONDS)
    }
    missing_proxies = sorted(asserted_proxies.difference(known_proxies))
    if not missing_proxies:
        return []
    hint = f"known proxies: {join_names(known_proxies)}" if known_proxies else "add one with `raftchaos proxy add`"
    return [
        results.refuse(results.REFUSED, f"an assertion refers to {missing_proxies[0]}, which is not a proxy", hint=hint)
    ]


def _check_rollout_label(
    nodes: dict[str, Node], names: tuple[str, ...], orchestration: ResolvedOrchestration
) -> list[CommandResult]:
    """Refuse a rollout that groups nodes by a label, if any target node lacks that label."""
    label = "" if orchestration.rollout is None else orchestration.rollout.group_by
    unlabeled = [name for name in names if label and label not in nodes[name].labels]
    if not unlabeled:
        return []
    message = f"the rollout uses the label {results.quoted(label)}, which is missing on {join_names(unlabeled)}"
    return [results.refuse(results.REFUSED, message, hint="start these peers with --label, or choose other targets")]


def _check_capabilities(
    nodes: dict[str, Node], names: tuple[str, ...], orchestration: ResolvedOrchestration
) -> tuple[tuple[str, ...], list[CommandResult]]:
    """Return the target nodes that can run the experiment, and the refusals for missing capabilities.

    In the coordination modes parallel and sequential, every target must be able to run every step. In leaderAssigned
    and peerToPeer, each step needs only one capable node, and nodes that cannot run any step are removed from the
    targets.
    """
    steps = (*orchestration.steps, *orchestration.redirects)
    if orchestration.mode not in ASSIGNED_MODES:
        reasons_by_node = capability.unsupported_reasons_by_node(nodes, names, steps)
        if not reasons_by_node:
            return names, []
        return names, [_capability_refusal("not every target can run the experiment", reasons_by_node)]
    refusals = []
    for step in steps:
        reasons_by_node = capability.unsupported_reasons_by_node(nodes, names, [step])
        if names and len(reasons_by_node) == len(names):
            refusals.append(
                _capability_refusal(f"no target can run the step {results.quoted(step.name)}", reasons_by_node)
            )
    capable_names = tuple(
        name for name in names if any(not capability.unsupported_reasons(nodes[name], [step]) for step in steps)
    )
    return capable_names or names, refusals


def _capability_refusal(summary: str, reasons_by_node: dict[str, list[str]]) -> CommandResult:
    details = join_names([f"{name}: {', '.join(reasons_by_node[name][:5])}" for name in sorted(reasons_by_node)])
    return results.refuse(
        results.REFUSED, f"{summary}: {details}", hint="choose other targets, or add what is missing on those nodes"
    )


def _explain_no_match(nodes: dict[str, Node], orchestration: ResolvedOrchestration) -> str:
    """Explain why the experiment's target rule selected no node."""
    rule = orchestration.targets
    if matching := sorted(name for name, node in nodes.items() if targeting.matches(node, rule)):
        return join_names([f"{name} is {_reason_for_omission(nodes[name], rule)}" for name in matching])
    if rule.selector:
        selector_text = ", ".join(f"{key}={rule.selector[key]}" for key in sorted(rule.selector))
        return f"the selector {clip(selector_text, 200)} matches no node"
    return "no node is registered"


def _reason_for_omission(node: Node, rule: TargetRule) -> str | None:
    if targeting.is_spared(node, rule):
        return "a control-plane node that is not selected by name"
    return targeting.unavailable_reason(node)


def _format_limit(limit: int | None) -> str:
    return "not set" if limit is None else str(limit)


def _refused_admission(code: str, error: str, *, hint: Hint = "") -> Admission:
    return Admission(refusals=(results.refuse(code, error, hint=hint),))
