"""Commands about the search for weak spots of a task: what it has found, and its end."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core import answers, commands
from raftchaos.core.answers import Answer
from raftchaos.core.applying.draft import Draft
from raftchaos.core.applying.tasks import stop_runs
from raftchaos.core.exploring.nodes import absent
from raftchaos.model.events import EventType
from raftchaos.model.statuses import TaskStatus
from raftchaos.model.weak_spots import Findings
from raftchaos.records.record import pack


def record_findings(draft: Draft, command: commands.RecordFindings) -> Answer:
    """Keep what a search knows. The last findings may come after its runs were ended."""
    task = draft.tasks.get(command.id)
    findings = command.findings
    if task is None:
        return answers.no_task(command.id)
    exploration = task.orchestration.explore
    searched = task.searched
    if exploration is None or any(place >= len(exploration.candidates) for place in _places(findings)):
        return answers.refuse(answers.REFUSED, f"the task {task.id} does not search among these faults")
    if (size := len(pack(findings))) > limits.EXPLORE_FINDINGS:
        return answers.refuse(answers.REFUSED, f"found findings of {size} bytes, expected {limits.EXPLORE_FINDINGS}")
    before = {spot.faults for spot in searched.findings.weak_spots}
    for spot in findings.weak_spots:
        if spot.faults not in before:
            data = {"faults": [str(exploration.candidates[place]) for place in spot.faults]}
            draft.tell(EventType.WEAK_SPOT_FOUND, {**data, "endpoints": list(spot.endpoints)}, task=task.id)
    if findings.turn is not None:
        searched = replace(searched, last_turn=findings.turn, turn_ended_ms=0)
    elif searched.findings.turn is not None and task.final is None and not searched.over:
        searched = replace(searched, turn_ended_ms=draft.context.wall_ms)
    draft.tasks.put(task.id, replace(task, searched=replace(searched, findings=findings)))
    return answers.ok(task=task.id)


def _places(findings: Findings) -> Iterator[int]:
    """Of all candidates that they name."""
    for spot in findings.weak_spots:
        yield from spot.faults
        yield from (place for arm in spot.arms for place in arm.faults)
    yield from (place for cell in findings.cells for place in cell.faults)
    yield from (strain.fault for strain in findings.strains)
    yield findings.turn or 0


def end_search(draft: Draft, command: commands.EndSearch) -> Answer:
    """No proxy takes part any more. The task continues: its service is judged, and has time to recover."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    if task.searched.over:
        return answers.ok(task=task.id, existing=True)
    if task.orchestration.explore is None or task.status is not TaskStatus.RUNNING or not command.reason:
        return answers.refuse(answers.REFUSED, f"the task {task.id} is {task.status}, or is no search")
    reason = answers.clip(command.reason, limits.RUN_REASON)
    searched = replace(task.searched, over=reason, absent=absent(task.orchestration.explore, draft.runs_of(task.id)))
    draft.tasks.put(task.id, replace(task, searched=searched))
    stop_runs(draft, task.id, command.kind, reason)
    return answers.ok(task=task.id)
