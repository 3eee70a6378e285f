"""How a task is shown: its steps, its runs, and what each of them did."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from raftchaos.cli.output import ago, plain, table, word
from raftchaos.model.explained import explain_task, explained, verdict_words
from raftchaos.model.runs import TOUCHED
from raftchaos.model.statuses import FINAL, SEARCHED, InterruptReason, TaskStatus, Verdict, exit_code
from raftchaos.model.weaknesses import look_for

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.cli.output import TableContent
    from raftchaos.model.api.tasks import (
        PlannedStep,
        PreviewAnswer,
        ProbeOutcome,
        RunView,
        StepPart,
        StepView,
        TaskRow,
        TaskView,
    )

LATE = 5.0  # seconds: who tells the end of a run so long after its time was cut off
UNSEEN = frozenset({InterruptReason.NODE_FAILED, InterruptReason.RESTART})  # nobody saw these runs end
ASK = "add `steadyState` to the experiment to get a verdict"
_HELD = {True: Verdict.PASSED, False: Verdict.FAILED, None: Verdict.INCONCLUSIVE}
_WAITS = {
    TaskStatus.PENDING: "checking that the service is healthy, and waiting for its turn",
    TaskStatus.RECOVERING: "its faults are reverted; waiting for the service to recover",
}
_PHASES = {"before": "before the faults", "faults": "during the faults", "after": "afterwards"}


def task_exit_code(view: TaskView) -> int:
    """The exit code of a command that waited for this task."""
    return exit_code(view.status, view.verdict)


def under_way(view: TaskRow) -> str:
    """Why a task that has not ended is ending, and what it waits for."""
    return "; ".join(filter(None, (explain_task(view), _WAITS.get(view.status))))


def tasks_table(tasks: Sequence[TaskRow]) -> TableContent:
    """A table of tasks, one row each."""
    rows = table(
        "task",
        "mode",
        "status",
        "verdict",
        "step",
        "targets",
        "submitted",
        right=["step"],
        firm=["task", "status", "submitted"],
    )
    now = time.time() * 1000
    for task in tasks:
        rows.add_row(
            plain(task.id),
            plain(task.mode),
            word(task.status),
            word(task.verdict),
            f"{task.current_step}/{task.step_count}" if task.step_count else "-",
            plain(", ".join(task.targets)),
            f"{ago(task.submitted_ms, now)} ago",
        )
    return rows


def task_parts(view: TaskView, *, verbose: bool = False) -> list[RenderableType]:
    """A task for people: one line about it, a table of its runs, what was seen of the service, and at last the verdict
    in a sentence. `verbose`: with all counts of its faults."""
    head = f"[bold]{plain(view.id)}[/]{mode_of(view)}: {word(view.status)}"
    if waits := "" if view.status in FINAL else under_way(view):
        head += f" ({plain(waits)})"
    numbers = ["iteration", "attempt", "seconds", "touched"]
    iterated = any(run.iteration > 1 for _, run in runs_of(view))
    repeated = any(run.attempt > 1 for _, run in runs_of(view))
    told = any(run.reason for _, run in runs_of(view))
    columns = [
        *(["iteration"] if iterated else []),
        "step",
        "fault",
        "node",
        *(["attempt"] if repeated else []),
        "status",
        "seconds",
        "touched",
        *(["effect"] if verbose else []),
        *(["reason"] if told else []),
    ]
    rows = table(*columns, right=numbers, firm=["node", "status"])
    for step, run in sorted(runs_of(view), key=lambda pair: pair[1].iteration):
        rows.add_row(
            *([str(run.iteration)] if iterated else []),
            plain(step.name),
            plain(faults_of(step)),
            plain(run.node),
            *([str(run.attempt)] if repeated else []),
            word(run.status),
            seconds_active(run, step.duration_seconds),
            touched(run) or "-",
            *([plain(effect_words(run))] if verbose else []),
            *([plain(explained(run.reason))] if told else []),
        )
    parts: list[RenderableType] = [
        head,
        *_approval_part(view),
        *disarmed_part(view),
        *([rows] if rows.row_count and (verbose or not searched_quietly(view)) else []),
    ]
    parts += pods_part(view.steps) + conditions_part(view.steps)
    if view.shed:
        parts.append(f"[dim]{', '.join(view.shed)}: see `raftchaos report {plain(view.id)}`[/]")
    return [*parts, *_service_parts(view), *search_parts(view), *_verdict_part(view)]


def searched_quietly(view: TaskView) -> bool:
    """Whether it is a search for weak spots whose runs say nothing: none has ended before the search did."""
    one_step = view.exploration is not None and not view.exploration.one_by_one
    return one_step and all(run.reason in ("", SEARCHED) for _, run in runs_of(view))


def mode_of(view: TaskView | PreviewAnswer) -> str:
    """How its nodes share the steps, in brackets; a single one shares nothing."""
    return f" ({plain(view.mode)})" if len(view.targets) > 1 else ""


def _service_parts(view: TaskView) -> list[RenderableType]:
    """What each probe of the steady state saw, and the clients; where nobody asked, the verdict says the latter."""
    if view.service is None or view.verdict == Verdict.OBSERVED:
        return []
    numbers = ["answers", "wrong", *["not asked"] * any(probe.unknown for probe in view.service.probes)]
    rows = table("probe", *numbers, right=numbers)
    for probe in view.service.probes:
        rows.add_row(plain(probe.name), *map(str, (probe.asked, probe.bad, probe.unknown)[: len(numbers)]))
    clients = [f"requests through the proxies: {plain(view.service.clients)}"] if view.service.clients else []
    asserted = (f"assertion {word(_HELD[one.held])}: {plain(one.told)}" for one in view.service.assertions)
    return [*([rows] if rows.row_count else []), *times_part(view.service.probes), *clients, *asserted]


def search_parts(view: TaskView) -> list[RenderableType]:
    """What a search for weak spots has found so far."""
    if view.exploration is None:
        return []
    from raftchaos.report.weak_spots import in_a_line, summary_of

    if (search := summary_of(view)) is None:
        return []
    lines = ["", plain(search.total)]
    for spot in search.weak_spots:
        lines += [f"[red]{spot.number:2}[/]  [bold]{plain(spot.name)}[/] {plain(spot.effect)}"]
        lines += [f"      {plain(spot.evidence)}"]
    lines += [f"[yellow] ![/]  {plain(in_a_line(note))}" for note in search.warnings]
    lines += ["", *(plain(in_a_line(note)) for note in search.others), *filter(None, [search.risk])]
    if search.progress:
        lines.append(plain(search.progress))
    if search.weak_spots:
        lines.append(f"as an experiment: `raftchaos report {plain(view.id)} --experiment 1 > weak-spot.yaml`")
    return [*lines, ""]


def times_part(probes: Sequence[ProbeOutcome]) -> list[RenderableType]:
    """How long the service took to answer, beside what was promised."""
    numbers = ["p50", "p95", "p99", "promised"]
    rows = table("response time", "", *numbers, right=numbers)
    for probe in probes:
        for phase, told in _PHASES.items():
            if found := getattr(probe, phase):
                promised = f"< {probe.below_ms} ms" if probe.below_ms else ""
                times = (f"{one} ms" for one in (found.p50, found.p95, found.p99))
                rows.add_row(plain(probe.name), told, *times, promised)
    return [rows] if rows.row_count else []


def _approval_part(view: TaskView) -> list[RenderableType]:
    """Who has let it begin, or who may."""
    if view.status == TaskStatus.AWAITING_APPROVAL:
        return [f"[yellow]someone other than its submitter must approve it: `raftchaos task approve {view.id}`[/]"]
    return [f"approved by {plain(view.approved_by)}"] if view.approved_by else []


def _verdict_part(view: TaskView) -> list[RenderableType]:
    """The verdict in a sentence."""
    if not view.verdict:
        return []
    why = verdict_words(view)
    told = f"verdict {word(view.verdict)}" + (f": {plain(why)}" if why else "")
    weakness = look_for(view)
    parts = [f"look for {weakness}"] if weakness else []
    return [*parts, f"{told}; {ASK}" if view.verdict == Verdict.OBSERVED else told]


def disarmed_part(view: TaskView | PreviewAnswer) -> list[RenderableType]:
    """A line that says which safety nets a task, or a preview of one, does without."""
    return [f"[yellow]without the safety net {plain(', '.join(view.disarmed))}[/]"] if view.disarmed else []


def pods_part(steps: Sequence[StepView | PlannedStep]) -> list[RenderableType]:
    """A line for each step that is done to pods."""
    return [f"{plain(step.name)}: pods {plain(', '.join(step.pods))}" for step in steps if step.pods]


def conditions_part(steps: Sequence[StepView | PlannedStep]) -> list[RenderableType]:
    """A line for each step that has a condition."""
    return [f"{plain(step.name)}: only if {plain(step.when)}" for step in steps if step.when]


def runs_of(view: TaskView) -> Iterator[tuple[StepView, RunView]]:
    """Every run of a task with its step, in order."""
    for step in view.steps:
        for run in step.runs:
            yield step, run


def faults_of(step: StepPart) -> str:
    """The types of a step's faults."""
    return ", ".join(fault.type for fault in step.faults) or step.scenario


def touched(run: RunView) -> str:
    """What each fault of a run really changed, in its own unit: `120, 65536` of a latency and a bandwidth."""
    return ", ".join(str(int(effect.get(TOUCHED, 0))) for effect in run.effects)


def effect_words(run: RunView) -> str:
    """The other counts of each fault of a run: `requests 120, bytes 4096; bytes 4096`."""
    told = (
        ", ".join(f"{key} {int(value)}" for key, value in effect.items() if key != TOUCHED) for effect in run.effects
    )
    return "; ".join(words for words in told if words)


def seconds_active(run: RunView, planned: float) -> str:
    """How long the fault was active. With `≤` if the cluster only knows by when it was reverted: its
    node failed, or was cut off and reported it later."""
    if not run.active_ms or not run.ended_ms:
        return "-"
    seconds = max(0, run.ended_ms - run.active_ms) / 1000
    unseen = run.reason in UNSEEN or 0 < planned < seconds - LATE
    return f"{'≤ ' if unseen else ''}{seconds:.1f}"
