"""A dry run: what a submit would do now, without doing it. Shown by `--dry-run`.

It uses the same functions as `apply` and the planner, so that it cannot differ from what they do.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import convert
from msgspec.structs import replace

from raftchaos.core import admission, reasons, snapshot, targeting
from raftchaos.core.access import Access
from raftchaos.core.asking import askers
from raftchaos.core.commands import OmitRuns, PlanRuns
from raftchaos.core.planning.plan_modes import Round, next_commands
from raftchaos.core.planning.planner import load_of
from raftchaos.core.progress import Progress, slots, width
from raftchaos.core.request_window import RequestWindow
from raftchaos.core.state import ClusterState
from raftchaos.model.api.tasks import (
    Bounds,
    PlannedLoad,
    PlannedRun,
    PlannedStep,
    PreviewAnswer,
    Refusal,
    SearchStage,
)
from raftchaos.model.for_people import fault_view, load_for_people
from raftchaos.model.resolved import ResolvedOrchestration
from raftchaos.model.runs import TOUCHED, Run, RunId, RunStatus, Survival
from raftchaos.model.statuses import CoordinationMode, TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.records.record import from_plain

TASK = "preview"
"""The id of the task in a preview."""


def told(state: ClusterState) -> bytes:
    """What `foretell` needs of a state."""
    state = replace(state, finished={}, forgotten={}, lifted={}, completed={}, notices={}, access=Access())
    return snapshot.pack(snapshot.Snapshot(0, state, RequestWindow()))


def foretell(state: str, orchestration: object, now_ms: int) -> PreviewAnswer:
    """A preview from plain data, for another process: it plans as many runs as a task may have."""
    known = snapshot.unpack(from_plain(state, bytes)).state
    return preview(known, from_plain(orchestration, ResolvedOrchestration), now_ms)


def preview(state: ClusterState, orchestration: ResolvedOrchestration, now_ms: int) -> PreviewAnswer:
    """What would happen to an orchestration that is submitted now."""
    admitted = admission.admit(state, TASK, orchestration, now_ms)
    task = admitted.task
    rule = orchestration.limits
    active = len(targeting.available(state.nodes))
    at_once = min(targeting.max_nodes(rule, active), max(active, 1))
    return PreviewAnswer(
        accepted=admitted.accepted is not None,
        refusals=tuple(Refusal(one["code"], one["error"], one.get("hint", "")) for one in admitted.refusals),
        name=orchestration.name,
        mode=orchestration.mode,
        deadline_seconds=orchestration.deadline_seconds,
        disarmed=tuple(orchestration.disarmed),
        targets=() if task is None else task.targets,
        takers=0 if task is None else width(task),
        stages=() if task is None else tuple(map(task.targets_in, range(1, max(task.joins, default=0) + 1))),
        limits=Bounds(active, rule.max_nodes, rule.max_percent, at_once),
        steps=tuple(_steps(state, orchestration, admitted.accepted, now_ms)),
        load=tuple(_loads(state, orchestration, task)),
    )


def _loads(state: ClusterState, orchestration: ResolvedOrchestration, task: Task | None) -> Iterator[PlannedLoad]:
    for load in orchestration.load:
        nodes = () if task is None else tuple(askers(load.sent_by, task, state.nodes))
        sent = load_for_people(load.sends)
        target = f"{sent.method} {sent.url}" if (sent.url or "").startswith("http") else sent.url or sent.address or ""
        yield PlannedLoad(load.name, target, sent.requests_per_second, nodes)


def _steps(
    state: ClusterState, orchestration: ResolvedOrchestration, task: Task | None, now_ms: int
) -> Iterator[PlannedStep]:
    runs: list[list[PlannedRun]] = [[] for _ in orchestration.steps]
    if task is not None and task.targets:
        alone = orchestration.mode is CoordinationMode.SEQUENTIAL  # each target has the whole list for itself
        for targets in zip(task.targets) if alone else [task.targets]:
            for run, seconds in _planned(state, replace(task, targets=targets), now_ms):
                runs[run.step].append(PlannedRun(str(run), run.node, seconds))
    for step, found in zip(orchestration.steps, runs, strict=True):
        yield PlannedStep(
            name=step.name,
            scenario=step.scenario,
            faults=tuple(fault_view(fault.type, fault.parameters, fault.one_shot) for fault in step.faults),
            duration_seconds=step.duration_seconds,
            delay_before_seconds=step.delay_before_seconds,
            continue_on_failure=step.continue_on_failure,
            pods=tuple(map(str, step.pods)),
            runs=tuple(found),
            when="" if step.when is None else str(step.when),
            stage=convert(None if step.drawn else step.stage, SearchStage | None, from_attributes=True),
        )


def _planned(state: ClusterState, task: Task, now_ms: int) -> list[tuple[RunId, float]]:
    """The runs of the first iteration that the planner would plan one after another if each of them succeeded and no
    delay was left."""
    steps = tuple(replace(step, delay_before_seconds=0.0, when=None) for step in task.orchestration.steps)
    once = replace(task.orchestration, steps=steps, iterations=1)
    task = replace(task, status=TaskStatus.RUNNING, orchestration=once, joins=())
    done: list[Run] = []
    found: list[tuple[RunId, float]] = []
    for _ in range(sum(len(slots(task, index)) for index in range(len(steps))) + 1):
        commands = next_commands(Round(state, now_ms, load_of(state)), Progress(task, done))
        planned = [command for command in commands if isinstance(command, PlanRuns)]
        if not planned:
            break
        for text, seconds in planned[0].runs:
            run = RunId.parse(text)
            found.append((run, seconds))
            did = ({TOUCHED: 1},) * len(steps[run.step].faults)
            ended = Run(run, RunStatus.SUCCEEDED, run.node, ended_ms=now_ms, effects=did, survival=Survival.SURVIVED)
            done.append(ended)
        idle = (RunId.parse(text) for one in commands if isinstance(one, OmitRuns) for text, _ in one.runs)
        done += [Run(run, RunStatus.SKIPPED, run.node, reason=reasons.NOT_WANTED) for run in idle]
    return found
