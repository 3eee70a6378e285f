"""Whether a submitted orchestration becomes a task. Everything that can be known beforehand is checked here, so that
a task that can never run is refused at once, with the reason, instead of waiting for its deadline."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core import answers, capability, targeting
from raftchaos.core.answers import Answer
from raftchaos.core.exploring import nodes as searching
from raftchaos.core.progress import ASSIGNED, slots, takers, width
from raftchaos.core.state import ClusterState
from raftchaos.hints import Hint, InspectWith
from raftchaos.model.nodes import Node
from raftchaos.model.probe_failures import MAX_FAILURE_BYTES
from raftchaos.model.resolved import Claim, HookAt, OnNoTargets, ResolvedOrchestration
from raftchaos.model.runs import Run
from raftchaos.model.schedules import Schedule
from raftchaos.model.statuses import CoordinationMode
from raftchaos.model.tasks import Task
from raftchaos.records.record import pack

_RUN_ENCODED: Final = 320  # a run in a snapshot, its effects and targets not counted

_TASK_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
_FIXED = 512
"""Bytes of a task or a node beside what is counted: keys, numbers, statuses."""
_HOOK_CALLED = MAX_FAILURE_BYTES + 16  # what came of a hook
_PROBE_SEEN = 96  # what a probe has seen, without its name
_SEARCHED = limits.EXPLORE_FINDINGS + limits.RUN_REASON + (limits.EXPLORE_PROXIES + 1) * (limits.PROXY_NAME + 2)
_SERVICES = limits.TASK_SERVICES * (limits.PROXY_NAME + 2)


@dataclass(frozen=True, slots=True)
class Admission:
    """The task that an orchestration would become, and the reasons to refuse it: it is accepted if there are none."""

    task: Task | None = None
    """None if its targets were not looked at."""
    refusals: tuple[Answer, ...] = ()
    unable: bool = False
    """Whether all that speaks against it is what targets cannot do; why they cannot, only they know."""

    @property
    def accepted(self) -> Task | None:
        """The task, unless it is refused."""
        return None if self.refusals else self.task


def bad_task_id(task_id: str) -> str:
    """What is wrong with the id of a task; empty if nothing is."""
    if len(task_id) <= limits.TASK_ID and _TASK_ID.fullmatch(task_id):
        return ""
    return (
        f"found the task id {answers.quoted(task_id)}, expected at most {limits.TASK_ID} letters, digits, "
        "and . _ - after the first"
    )


def admit(state: ClusterState, task_id: str, orchestration: ResolvedOrchestration, wall_ms: int) -> Admission:
    """Decide about a task. The answer has all reasons for a refusal, not only the first."""
    if state.halted:
        reasons = "; ".join(state.halts[key].reason or key for key in sorted(state.halts))
        return _refused(answers.HALTED, f"the cluster is halted: {reasons}")
    if refused := frozen(state, wall_ms):
        return Admission(refusals=(refused,))
    if len(state.tasks) >= limits.TASKS_UNFINISHED:
        return _refused(
            answers.REFUSED,
            f"there are {len(state.tasks)} unfinished tasks, at most {limits.TASKS_UNFINISHED} are allowed",
            hint="wait until some have ended, or cancel some",
        )
    targets = targeting.choose(state.nodes, orchestration)
    problems = _unavailable(targets)
    if not targets.names and not problems and orchestration.on_no_targets is OnNoTargets.FAIL:
        problems.append(
            answers.refuse(
                answers.REFUSED,
                f"no node matches: {_rule_text(state.nodes, orchestration)}",
                hint=InspectWith(
                    "raftchaos node list", "the nodes, their status and their labels", advice="correct targetNodes"
                ),
            )
        )
    if orchestration.explore is not None and targets.names:
        problems += searching.refusals(state.nodes, targets.names, orchestration.explore)
        targets = targeting.Targets(searching.taking_part(state.nodes, targets.names, orchestration.explore))
    problems += for_others(state.nodes, targets.names, orchestration)
    problems += _no_proxy(state.nodes, orchestration)
    names, incapable = _capable(state.nodes, targets.names, orchestration)
    unable = bool(incapable) and not problems
    problems += incapable
    problems += _no_label(state.nodes, names, orchestration)
    joins = targeting.joining(state.nodes, names, orchestration)
    active = len(targeting.available(state.nodes))
    task = Task(
        id=task_id,
        orchestration=orchestration,
        targets=tuple(joins) or names,
        max_nodes=targeting.max_nodes(orchestration.limits, active),
        submitted_ms=wall_ms,
        deadline_ms=wall_ms + int(orchestration.deadline_seconds * 1000),
        joins=tuple(joins.values()),
    )
    problems += _never_fits(task, active)
    reserved = reserve(task, state.nodes)
    problems += _no_room(state, reserved)
    unable = unable and problems == incapable
    return Admission(replace(task, reserved=reserved), tuple(problems), unable)


def frozen(state: ClusterState, wall_ms: int) -> Answer | None:
    """The refusal of what would begin in a freeze; None outside of them."""
    for key in sorted(state.freezes):
        freeze = state.freezes[key]
        if freeze.from_ms <= wall_ms < freeze.to_ms:
            why = f"no experiment may start now: {freeze.reason or freeze.id}"
            return answers.refuse(answers.REFUSED, why, hint=InspectWith("raftchaos freeze list", "until when"))
    return None


def reserve(task: Task, nodes: dict[str, Node]) -> int:
    """The most bytes that a task and all runs it may ever have take in a snapshot, apart from pauses."""
    searches = task.orchestration.explore is not None
    again = searches or task.orchestration.mode in ASSIGNED
    runs = sum(
        len(slots(task, index, task.iterations))
        * (1 + step.retries if again or step.backoff_seconds is not None else 1)
        * (1 + limits.REPLACEMENTS if step.retarget else 1)
        * run_size(task, index)
        for index, step in enumerate(task.orchestration.steps)
    )
    runs *= task.iterations
    proxies = sum(len(proxy) + 10 for name in task.targets if name in nodes for proxy in nodes[name].proxies)
    document = len(task.orchestration.packed)
    judged = 3 * limits.JUDGED_REASON + sum(
        len(probe.name.encode()) + _PROBE_SEEN for probe in task.orchestration.steady_state
    )
    judged += len(task.orchestration.hooks) * len(HookAt) * _HOOK_CALLED
    judged += sum(len(one.name.encode()) + limits.JUDGED_REASON + _PROBE_SEEN for one in task.orchestration.assertions)
    judged += _SEARCHED if searches else 0
    return (
        _FIXED
        + limits.EXPLANATION
        + _SERVICES
        + judged
        + document
        + sum(len(name) + 3 for name in task.targets)
        + runs
        + proxies
    )


def run_size(task: Task, step: int) -> int:
    """The most bytes that a run of a step takes in a snapshot, apart from its targets."""
    faults = len(task.orchestration.steps[step].faults)
    names = 2 * max((len(name) for name in task.targets), default=0)
    return _RUN_ENCODED + names + faults * limits.EFFECT_COUNTS * (limits.EFFECT_NAME + 10)


def pause_growth(task: Task, open_runs: Iterable[Run]) -> int:
    """Bytes that the new attempts of paused runs take on top of what is reserved."""
    return sum(run_size(task, run.id.step) for run in open_runs)


def node_size(node: Node) -> int:
    """The most bytes that a node takes in a snapshot."""
    return (
        len(pack(replace(node, troubles=(), called=node.proxies)))
        + 2 * limits.REASON
        + limits.TROUBLES * (limits.UNWELL_REASON + 24)
    )


def schedule_size(schedule: Schedule) -> int:
    """The most bytes that a schedule takes in a snapshot."""
    firings = schedule.history_limit * (limits.TASK_ID + limits.REASON)
    return _FIXED + len(schedule.orchestration.packed) + firings + len(schedule.saved_by.encode())


def used(state: ClusterState) -> int:
    """Bytes of `limits.SNAPSHOT_WORKING` that are used or reserved."""
    nodes = sum(node_size(node) for node in state.nodes.values())
    tasks = sum(task.reserved for task in state.tasks.values())
    unreverted = sum(_RUN_ENCODED + sum(len(target) + 2 for target in run.targets) for run in state.unreverted.values())
    schedules = sum(schedule_size(schedule) for schedule in state.schedules.values())
    freezes = sum(len(pack(freeze)) for freeze in state.freezes.values())
    return nodes + tasks + unreverted + schedules + freezes


def free(state: ClusterState) -> int:
    """Bytes of `limits.SNAPSHOT_WORKING` that are neither used nor reserved."""
    return max(limits.SNAPSHOT_WORKING - used(state), 0)


def _no_room(state: ClusterState, wanted: int) -> list[Answer]:
    left = free(state)
    if wanted <= left:
        return []
    return [
        answers.refuse(
            answers.REFUSED,
            f"the task and its runs may need {wanted} bytes of the replicated state, {left} are free",
            hint="wait until other tasks have ended, or use fewer targets, steps or iterations",
        )
    ]


def _pods_at_once(orchestration: ResolvedOrchestration) -> int:
    steps = orchestration.steps
    if orchestration.mode is CoordinationMode.SEQUENTIAL:
        return max((len(step.pods_on(node)) for step in steps for node in step.nodes), default=0)
    return max(len(step.pods) for step in steps)


def _never_fits(task: Task, active: int) -> list[Answer]:
    mode = task.orchestration.mode
    count = len(task.targets)
    rule = task.orchestration.limits
    if rule.max_pods is not None and _pods_at_once(task.orchestration) > rule.max_pods:
        shown = f"the limit is {rule.max_pods} at once (maxPods)"
        return [answers.refuse(answers.REFUSED, f"a step would inject faults into more pods: {shown}")]
    shown = f"the limits allow {task.max_nodes} at once (maxNodes {_none(rule.max_nodes)}, maxPercent "
    shown += f"{_none(rule.max_percent)} of {active} active)"
    if mode is CoordinationMode.PARALLEL and width(task) > task.max_nodes:
        return [
            answers.refuse(
                answers.REFUSED,
                f"a parallel task would inject faults on {width(task)} nodes, {shown}",
                hint="choose fewer nodes, raise the limits, or use another coordinationMode",
            )
        ]
    if count and task.max_nodes < 1:
        return [answers.refuse(answers.REFUSED, f"no node may have faults: {shown}")]
    if mode is CoordinationMode.PEER_TO_PEER and count and takers(task) > count:
        return [
            answers.refuse(answers.REFUSED, f"each step needs {takers(task)} nodes, only {count} match and can run it")
        ]
    return []


def _unavailable(targets: targeting.Targets) -> list[Answer]:
    problems: list[Answer] = []
    if targets.unknown:
        names = answers.listing(list(targets.unknown))
        problems.append(
            answers.refuse(answers.REFUSED, f"no such node: {names}", hint=InspectWith("raftchaos node list", "all"))
        )
    if targets.unavailable:
        shown = answers.listing([f"{name} is {reason}" for name, reason in targets.unavailable])
        problems.append(answers.refuse(answers.REFUSED, f"not every named node is active: {shown}"))
    return problems


def for_others(nodes: dict[str, Node], names: tuple[str, ...], orchestration: ResolvedOrchestration) -> list[Answer]:
    """Refuses an experiment that is not meant for the environment of one of these nodes."""
    meant = orchestration.environment
    wrong = next((nodes[name] for name in names if nodes[name].environment not in ("", meant)), None)
    if wrong is None:
        return []
    own = wrong.environment
    found = f"the experiment is for {meant}" if meant else "the experiment names no environment"
    hint = f"if it is meant for {own}, write `environment: {own}` into its spec (`fault inject`: --environment {own})"
    return [answers.refuse(answers.REFUSED, f"{found}, and {wrong.name} takes only those for {own}", hint=hint)]


def _no_proxy(nodes: dict[str, Node], orchestration: ResolvedOrchestration) -> list[Answer]:
    """Refuses an assertion about a proxy that no node has: nobody could ever decide it."""
    there = sorted({proxy for node in nodes.values() for proxy in node.proxies})
    named = {one.of for one in orchestration.assertions if one.claim in (Claim.AMPLIFICATION, Claim.BREAKER)}
    missing = sorted(named.difference(there))
    if not missing:
        return []
    hint = f"there are {answers.listing(there)}" if there else "`raftchaos proxy add` makes one"
    return [answers.refuse(answers.REFUSED, f"an assertion is about {missing[0]}, which is no proxy", hint=hint)]


def _no_label(nodes: dict[str, Node], names: tuple[str, ...], orchestration: ResolvedOrchestration) -> list[Answer]:
    """Refuses a rollout by a label that not every target has."""
    label = "" if orchestration.rollout is None else orchestration.rollout.group_by
    lacking = [name for name in names if label and label not in nodes[name].labels]
    if not lacking:
        return []
    told = f"a rollout by {answers.quoted(label)}, and no such label on {answers.listing(lacking)}"
    return [answers.refuse(answers.REFUSED, told, hint="start these peers with --label, or choose other targets")]


def _capable(
    nodes: dict[str, Node], names: tuple[str, ...], orchestration: ResolvedOrchestration
) -> tuple[tuple[str, ...], list[Answer]]:
    """The capable targets, and the refusals: if every target runs every step all must be capable, otherwise one.

    An assigned step needs one node that can do it; nodes that can do no step at all are not targets.
    """
    steps = orchestration.steps
    if orchestration.mode not in ASSIGNED:
        lacking = capability.refusals(nodes, names, steps)
        return names, [_lacks("not every target can run it", lacking)] if lacking else []
    problems = []
    for step in steps:
        lacking = capability.refusals(nodes, names, [step])
        if names and len(lacking) == len(names):
            problems.append(_lacks(f"no target can run the step {answers.quoted(step.name)}", lacking))
    able = tuple(name for name in names if any(not capability.why_not(nodes[name], [step]) for step in steps))
    return able or names, problems


def _lacks(what: str, lacking: dict[str, list[str]]) -> Answer:
    shown = answers.listing([f"{name}: {', '.join(lacking[name][:5])}" for name in sorted(lacking)])
    return answers.refuse(
        answers.REFUSED, f"{what}: {shown}", hint="choose other targets, or add what is missing on those nodes"
    )


def _rule_text(nodes: dict[str, Node], orchestration: ResolvedOrchestration) -> str:
    """Why a rule chose no node."""
    rule = orchestration.targets
    if matching := sorted(name for name, node in nodes.items() if targeting.matches(node, rule)):
        return answers.listing([f"{name} is {targeting.why_unavailable(nodes[name])}" for name in matching])
    if rule.selector:
        wanted = ", ".join(f"{key}={rule.selector[key]}" for key in sorted(rule.selector))
        return f"the selector {answers.clip(wanted, 200)} matches no node"
    return "no node is registered"


def _none(value: int | None) -> str:
    return "not set" if value is None else str(value)


def _refused(code: str, error: str, *, hint: Hint = "") -> Admission:
    return Admission(refusals=(answers.refuse(code, error, hint=hint),))
