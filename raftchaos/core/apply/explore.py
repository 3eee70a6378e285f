"""Handlers for the commands that record the findings of an exploration and end it.

A *task* is an accepted experiment. An *exploration* is a task that searches for *weak spots*: minimal sets of faults
that break a service. The faults that the exploration may try are its *candidates*, and findings refer to them by index.
A *global fault* is a candidate that affects all requests while it is active. `Findings.turn` holds the index of the
active global fault, or None. A *run* is the part of the exploration that takes place on one node.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.apply.tasks import stop_runs
from raftchaos.core.apply.transaction import Transaction
from raftchaos.core.explore.participants import absent_proxies
from raftchaos.core.fsm import commands, results
from raftchaos.core.fsm.results import CommandResult
from raftchaos.model.explore.findings import Findings
from raftchaos.model.state.events import EventType
from raftchaos.model.state.statuses import TaskStatus
from raftchaos.records.record import pack


def record_findings(transaction: Transaction, command: commands.RecordFindings) -> CommandResult:
    """Store the findings of an exploration. The final findings may arrive after the exploration's runs have ended."""
    task = transaction.tasks.get(command.id)
    findings = command.findings
    if task is None:
        return results.task_not_found(command.id)
    exploration = task.orchestration.explore
    progress = task.exploration_progress
    if exploration is None or any(index >= len(exploration.candidates) for index in _candidate_indexes(findings)):
        return results.refuse(results.REFUSED, f"the findings refer to faults that the task {task.id} does not explore")
    if (size := len(pack(findings))) > limits.MAX_FINDINGS_BYTES:
        return results.refuse(
            results.REFUSED, f"the findings take {size} bytes, but the limit is {limits.MAX_FINDINGS_BYTES}"
        )
    known_weak_spots = {spot.faults for spot in progress.findings.weak_spots}
    for spot in findings.weak_spots:
        if spot.faults not in known_weak_spots:
            data = {"faults": [str(exploration.candidates[index]) for index in spot.faults]}
            transaction.emit(EventType.WEAK_SPOT_FOUND, {**data, "endpoints": list(spot.endpoints)}, task=task.id)
    active_global_fault = findings.turn
    previous_global_fault = progress.findings.turn
    if active_global_fault is not None:
        progress = replace(progress, last_global_fault=active_global_fault, global_fault_ended_ms=0)
    elif previous_global_fault is not None and task.final_status is None and not progress.end_reason:
        progress = replace(progress, global_fault_ended_ms=transaction.context.wall_ms)
    transaction.tasks.put(task.id, replace(task, exploration_progress=replace(progress, findings=findings)))
    return results.ok(task=task.id)


def _candidate_indexes(findings: Findings) -> Iterator[int]:
    """Yield the index of every candidate fault that the findings refer to."""
    for spot in findings.weak_spots:
        yield from spot.faults
        for compared_set in spot.arms:  # The fault sets that were compared to confirm the weak spot.
            yield from compared_set.faults
    # `cells` holds the results for single faults and for pairs of faults.
    for tested_set in findings.cells:
        yield from tested_set.faults
    for amplification in findings.strains:  # The faults that multiply the calls to a dependency.
        yield amplification.fault
    active_global_fault = findings.turn
    yield active_global_fault or 0


def end_search(transaction: Transaction, command: commands.EndSearch) -> CommandResult:
    """End an exploration's search and revert its faults.

    The task itself continues, so that the service's recovery can be evaluated.
    """
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if task.exploration_progress.end_reason:
        return results.ok(task=task.id, existing=True)
    if task.orchestration.explore is None or task.status is not TaskStatus.RUNNING or not command.reason:
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status}, or is not an exploration")
    reason = results.clip(command.reason, limits.MAX_RUN_REASON_BYTES)
    progress = replace(
        task.exploration_progress,
        end_reason=reason,
        absent_proxies=absent_proxies(task.orchestration.explore, transaction.runs_of(task.id)),
    )
    transaction.tasks.put(task.id, replace(task, exploration_progress=progress))
    stop_runs(transaction, task.id, command.kind, reason)
    return results.ok(task=task.id)
