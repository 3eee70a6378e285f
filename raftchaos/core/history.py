"""Finished tasks, each kept by every peer in a few bytes: enough to report what happened on each node.

A summary has at most `limits.TASK_ENCODED` bytes. What does not fit is dropped in a fixed order (`SHEDDING`), and the
summary says so: the runs, then what each probe saw, then what each node's faults did, then the parameters of faults,
then what a search knows beside its weak spots, then the names of pods, then the details of steps, then the reasons of
nodes, then the counts of duels, then the last weak spots, then the names of nodes, the successful ones first. How many
nodes had which outcome always stays.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from msgspec import field
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core import reasons
from raftchaos.core.abridging import abridge_explanation, abridge_judged
from raftchaos.core.answers import clip
from raftchaos.core.exploring import kept
from raftchaos.core.judging.verdict import Conclusion
from raftchaos.core.progress import Progress
from raftchaos.model.judged import Judged
from raftchaos.model.proxy_faults import EXPLORE
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.sentences import describe_explanation
from raftchaos.model.resolved import ResolvedOrchestration
from raftchaos.model.runs import ANY_NODE, AWAY, TOUCHED, Effect, Run, RunId, RunStatus
from raftchaos.model.statuses import CoordinationMode, TaskStatus, Verdict
from raftchaos.model.weak_spots import Exploration, Findings
from raftchaos.records.record import Count, Finite, Record, pack, unpack

NOT_REACHED: Final = "notReached"
_TEXT: Final = 128  # bytes of one parameter, such as the body of an answer
_SHORT_REASON_BYTES: Final = 300  # small enough that all reasons of a judgement fit into any summary
_WORST_FIRST: Final = (
    RunStatus.REVERT_FAILED,
    RunStatus.FAILED,
    RunStatus.INTERRUPTED,
    RunStatus.SKIPPED,
    RunStatus.SUCCEEDED,
    RunStatus.DONE,
)
_GOOD: Final = (str(RunStatus.SUCCEEDED), str(RunStatus.DONE))


class FinishedStep(Record, frozen=True, omit_defaults=True):
    """The result of a step on all nodes."""

    index: Count
    name: str
    status: str
    """The worst of its runs, see `worst`."""
    faults: tuple[str, ...]
    """Their types."""
    duration_seconds: Finite
    effects: tuple[Effect, ...] = ()
    """What each fault did on all nodes together."""
    parameters: tuple[dict[str, Any], ...] = ()
    """Those of each fault, with long texts cut short."""
    pods: tuple[str, ...] = ()
    """The pods of Kubernetes that it was done to, as NAMESPACE/NAME."""


class FinishedNode(Record, frozen=True, omit_defaults=True):
    """The result of a node in all steps."""

    outcome: str
    """The worst of its runs, see `worst`."""
    reason: str = ""
    runs: Count = 0
    touched: Count = 0
    effects: Effect = field(default_factory=dict)


class FinishedRun(Record, frozen=True, array_like=True):
    """A run."""

    id: RunId
    """Without its task, see `FinishedTask.whole_run`."""
    node: str
    status: RunStatus
    reason: str
    granted_ms: Count
    active_ms: Count
    ended_ms: Count
    effects: tuple[Effect, ...]


class FinishedTask(Record, frozen=True, omit_defaults=True):
    """A finished task, with as many details as fit."""

    id: str
    name: str
    mode: CoordinationMode
    status: TaskStatus
    verdict: Verdict
    explanation: Explanation
    fingerprint: bytes
    """Of its orchestration."""
    submitted_ms: Count
    started_ms: Count
    ended_ms: Count
    max_nodes: Count
    target_count: Count
    steps: tuple[FinishedStep, ...]
    nodes: dict[str, FinishedNode]
    outcomes: dict[str, Count]
    """How many nodes had which outcome."""
    description: str = ""
    disarmed: tuple[str, ...] = ()
    """The safety nets that it did without."""
    services: tuple[str, ...] = ()
    """The services that its faults touched."""
    runs: tuple[FinishedRun, ...] = ()
    recovering_ms: Count = 0
    """When its last fault was off, if its service was watched after it."""
    judged: Judged = Judged()
    approved_by: str = ""
    shed: tuple[str, ...] = ()
    """What was left out for its size."""
    exploration: Exploration | None = None
    """Of a search for weak spots."""
    findings: Findings = Findings()

    @property
    def reason(self) -> str:
        """The explanation in one line, as the API and notices give it."""
        return describe_explanation(self.explanation)

    @property
    def nodes_omitted(self) -> int:
        """How many nodes `nodes` leaves out to save space."""
        return self.target_count - len(self.nodes)

    def whole_run(self, run: FinishedRun) -> Run:
        """One of its runs, without what only an unfinished task needs."""
        return Run(
            run.id._replace(task=self.id),
            run.status,
            run.node,
            granted_ms=run.granted_ms,
            active_ms=run.active_ms,
            ended_ms=run.ended_ms,
            reason=run.reason,
            effects=run.effects,
        )


class _Stage(NamedTuple):
    """One kind of detail that a summary can drop."""

    name: str
    shed: Callable[[FinishedTask], FinishedTask]
    of_search: bool = False
    """Other tasks have none of it."""


def summarize(progress: Progress, end: Conclusion, judged: Judged, ended_ms: int) -> bytes:
    """The bytes of a finished task. The same on every peer."""
    return _fit(whole(progress, end, judged, ended_ms))


def whole(progress: Progress, end: Conclusion, judged: Judged, ended_ms: int) -> FinishedTask:
    """A finished task with all details, whatever their size."""
    task = progress.task
    wanted = progress.task.orchestration
    nodes = _nodes(progress)
    return FinishedTask(
        id=task.id,
        name=wanted.name,
        mode=wanted.mode,
        status=end.status,
        verdict=end.verdict,
        explanation=end.explanation,
        fingerprint=fingerprint(wanted),
        submitted_ms=task.submitted_ms,
        started_ms=task.started_ms,
        ended_ms=ended_ms,
        max_nodes=task.max_nodes,
        target_count=len(task.targets),
        steps=tuple(_step(progress, index) for index in range(len(wanted.steps))),
        nodes=nodes,
        outcomes=Counter(node.outcome for node in nodes.values()),
        description=clip(wanted.description, limits.REASON),
        disarmed=tuple(wanted.disarmed),
        services=task.services,
        runs=tuple(map(_run, progress.runs)),
        recovering_ms=task.recovering_ms,
        judged=judged,
        approved_by=task.approved_by,
        exploration=wanted.explore,
        findings=replace(task.searched.findings, memory=b"", turn=None),
    )


def load(data: bytes) -> FinishedTask:
    """The finished task in these bytes. Raises ValueError if they are invalid."""
    try:
        return unpack(data, FinishedTask)
    except ValueError as error:
        raise ValueError(f"not a valid finished task: {error}") from None


def hash_of(task_id: str) -> bytes:
    """What is kept of a task that left the history."""
    return hashlib.sha256(task_id.encode()).digest()[:8]


def fingerprint(orchestration: ResolvedOrchestration) -> bytes:
    """What a finished task keeps of its orchestration."""
    return bytes.fromhex(orchestration.digest)[:8]


def _step(progress: Progress, index: int) -> FinishedStep:
    step = progress.task.orchestration.steps[index]
    runs = [run for run in progress.runs if run.id.step == index]
    places = range(len(step.faults))
    return FinishedStep(
        index=index,
        name=step.name,
        status=worst(runs),
        faults=tuple(fault.type for fault in step.faults),
        duration_seconds=step.duration_seconds,
        effects=tuple(_sum([run.effects[place] for run in runs if place < len(run.effects)]) for place in places),
        parameters=() if step.faults[0].type == EXPLORE else tuple(_short(one.parameters) for one in step.faults),
        pods=tuple(map(str, step.pods)),
    )


def _short(parameters: Mapping[str, Any]) -> dict[str, Any]:
    return {name: clip(value, _TEXT) if isinstance(value, str) else value for name, value in parameters.items()}


def _nodes(progress: Progress) -> dict[str, FinishedNode]:
    runs_of: dict[str, list[Run]] = {name: [] for name in progress.task.targets}
    for run in progress.runs:
        if run.node != ANY_NODE and run.reason != reasons.NOT_WANTED:
            runs_of.setdefault(run.node, []).append(run)
    return {name: _node(runs_of[name]) for name in sorted(runs_of)}


def _node(runs: list[Run]) -> FinishedNode:
    outcome = worst(runs)
    reason = next((run.reason for run in runs if str(run.status) == outcome and run.reason), "")
    effects = _sum([effect for run in runs for effect in run.effects])
    return FinishedNode(outcome, reason, len(runs), effects.get(TOUCHED, 0), effects)


def worst(runs: list[Run]) -> str:
    """The worst status among ended runs; `notReached` if there are none.

    The last attempt of a run that was paused or moved counts: it replaces the earlier ones."""
    statuses = {run.status for run in _last_attempts(runs)}
    return str(next((status for status in _WORST_FIRST if status in statuses), NOT_REACHED))


def _last_attempts(runs: list[Run]) -> list[Run]:
    last: dict[tuple[int, int, str], Run] = {}
    for run in sorted(runs, key=lambda run: run.id.attempt):
        last[run.id.iteration, run.id.step, run.node] = run
    return list(last.values())


def _sum(effects: list[Effect]) -> Effect:
    total: Effect = {}
    for effect in effects:
        for name in sorted(effect):
            before = total.get(name, 0)
            total[name] = max(before, effect[name]) if name == AWAY else min(before + effect[name], 2**63 - 1)
    return total


def _run(run: Run) -> FinishedRun:
    times = run.granted_ms, run.active_ms, run.ended_ms
    return FinishedRun(run.id._replace(task=""), run.node, run.status, run.reason, *times, run.effects)


def _no_runs(task: FinishedTask) -> FinishedTask:
    return replace(task, runs=())


def _no_probes(task: FinishedTask) -> FinishedTask:
    return replace(task, judged=replace(task.judged, probes=()))


def _no_assertions(task: FinishedTask) -> FinishedTask:
    return replace(task, judged=replace(task.judged, assertions=()))


def _short_reasons(task: FinishedTask) -> FinishedTask:
    explanation = abridge_explanation(task.explanation, limits.REASON)
    return replace(task, explanation=explanation, judged=abridge_judged(task.judged, _SHORT_REASON_BYTES))


def _no_node_effects(task: FinishedTask) -> FinishedTask:
    return replace(task, nodes={name: replace(node, effects={}) for name, node in task.nodes.items()})


def _no_parameters(task: FinishedTask) -> FinishedTask:
    steps = tuple(replace(step, parameters=()) for step in task.steps)
    return replace(task, steps=steps, exploration=task.exploration and kept.without_parameters(task.exploration))


def _no_cells(task: FinishedTask) -> FinishedTask:
    return replace(task, findings=replace(task.findings, cells=()))


def _only_weak_spots(task: FinishedTask) -> FinishedTask:
    assert task.exploration is not None
    exploration, findings = kept.only(task.exploration, task.findings, len(task.findings.weak_spots))
    return replace(task, exploration=exploration, findings=findings)


def _no_duels(task: FinishedTask) -> FinishedTask:
    spots = tuple(replace(one, arms=(), endpoints=one.endpoints[:1]) for one in task.findings.weak_spots)
    return replace(task, findings=replace(task.findings, weak_spots=spots))


def _few_weak_spots(task: FinishedTask) -> FinishedTask:
    """Keeps the first ones that fit beside the rest without steps and nodes."""
    assert task.exploration is not None
    rest = replace(task, steps=(), nodes={}, shed=tuple(stage.name for stage in SHEDDING))
    fitting = kept.only(task.exploration, task.findings, 0)
    for count in range(1, len(task.findings.weak_spots) + 1):
        more = kept.only(task.exploration, task.findings, count)
        if len(pack(replace(rest, exploration=more[0], findings=more[1]))) > limits.TASK_ENCODED:
            break
        fitting = more
    return replace(task, exploration=fitting[0], findings=fitting[1])


def _no_pods(task: FinishedTask) -> FinishedTask:
    return replace(task, steps=tuple(replace(step, pods=()) for step in task.steps))


def _short_steps(task: FinishedTask) -> FinishedTask:
    short = (
        replace(
            step,
            name=clip(step.name, 24),
            effects=tuple({TOUCHED: effect.get(TOUCHED, 0)} for effect in step.effects),
        )
        for step in task.steps
    )
    return replace(task, steps=tuple(short))


def _no_node_details(task: FinishedTask) -> FinishedTask:
    return replace(task, nodes={name: FinishedNode(node.outcome) for name, node in task.nodes.items()})


def _few_steps(task: FinishedTask) -> FinishedTask:
    """Keeps as many unsuccessful steps as fit into half of the space; the nodes get the other half."""
    room = (limits.TASK_ENCODED - len(pack(replace(task, steps=(), nodes={})))) // 2
    kept = []
    for step in task.steps:
        if step.status in _GOOD:
            continue
        room -= len(pack(step))
        if room < 0:
            break
        kept.append(step)
    return replace(task, steps=tuple(kept))


def _few_nodes(task: FinishedTask) -> FinishedTask:
    """Keeps as many nodes as fit, those that did not succeed first."""
    nodes = task.nodes
    order = sorted(nodes, key=lambda name: (nodes[name].outcome in {*_GOOD, NOT_REACHED}, name))
    fixed = len(pack(replace(task, nodes={}))) + 8
    kept: dict[str, FinishedNode] = {}
    for name in order:
        fixed += len(pack({name: nodes[name]}))
        if fixed > limits.TASK_ENCODED:
            break
        kept[name] = nodes[name]
    return replace(task, nodes={name: kept[name] for name in sorted(kept)})


SHEDDING: Final = (
    _Stage("runs", _no_runs),
    _Stage("probes", _no_probes),
    _Stage("node effects", _no_node_effects),
    _Stage("parameters", _no_parameters),
    _Stage("cells", _no_cells, of_search=True),
    _Stage("candidates", _only_weak_spots, of_search=True),
    _Stage("pods", _no_pods),
    _Stage("assertions", _no_assertions),
    _Stage("step details", _short_steps),
    _Stage("node details", _no_node_details),
    _Stage("reason details", _short_reasons),
    _Stage("duels", _no_duels, of_search=True),
    _Stage("weak spots", _few_weak_spots, of_search=True),
    _Stage("steps", _few_steps),
    _Stage("nodes", _few_nodes),
)
"""The order in which a summary leaves out what does not fit."""


def _fit(task: FinishedTask) -> bytes:
    data = pack(task)
    for stage in SHEDDING:
        if len(data) <= limits.TASK_ENCODED:
            break
        if stage.of_search and task.exploration is None:
            continue
        task = stage.shed(replace(task, shed=(*task.shed, stage.name)))
        data = pack(task)
    return data
