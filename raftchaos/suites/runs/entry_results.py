"""What a judged cell means for its suite run: whether to repeat it, and which services to restart."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import short_name
from raftchaos.cluster.state.suite_runs import (
    MAX_RESTARTS_OF_ATTEMPT,
    MAX_RESULT_BYTES,
    EntryResult,
    SuiteEntry,
    SuiteRun,
)
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.records.record import pack
from raftchaos.common.schema.reason import BaseReason, code_of
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cells import CellFinding, CellJudgment
from raftchaos.experiments.reasons import execution, observations, redirect, steady_state
from raftchaos.experiments.reasons.service import ServiceCause, Suspect
from raftchaos.experiments.statuses import TaskStatus, exit_code
from raftchaos.measurements.probe_failures import ChangedForm
from raftchaos.suites.judging.judged_cell import cell_of_entry, decode_cell, without_grounds
from raftchaos.suites.planning.suite_cells import resolve_cell
from raftchaos.suites.runs import ladder
from raftchaos.suites.runs.check_trial import parts_of
from raftchaos.suites.runs.entries import cells_of_suite
from raftchaos.suites.runs.order import CallGraph, may_restart
from raftchaos.suites.runs.restarts import marks_in

_TEMPORARY_REASONS: Final[tuple[type[BaseReason], ...]] = (
    # Something else has happened at the same time, which may be the run's own previous task.
    steady_state.Confounded,
    steady_state.MachineOverloaded,
    steady_state.OtherTasksActive,
    steady_state.ErrorsOutsideFaults,
    steady_state.FailingBeforeFaults,
    steady_state.SlowBeforeFaults,
    # A node was away, late or too busy.
    steady_state.NodeAbsent,
    steady_state.NodeUnhealthy,
    observations.NoNodeCanProbe,
    observations.ProbeCouldNotRun,
    observations.ProbeNotReported,
    observations.ResultsMissing,
    observations.SeenTooBriefly,
    execution.HealthNeverEstablished,
    execution.RunUnfinished,
    # A fault did not begin, or ended early.
    redirect.RedirectFailed,
    execution.StepFailed,
    execution.StepIncomplete,
    steady_state.StepNeverActive,
    steady_state.TargetLost,
)
"""The reasons that say nothing about the service or its experiment, so the next attempt may differ."""
_TEMPORARY_FINDINGS: Final = (CellFinding.UNHEALTHY_BEFORE, CellFinding.SLOW_BEFORE)
_FINAL_STATUSES: Final = (TaskStatus.CANCELLED, TaskStatus.HALTED, TaskStatus.REVERT_FAILED)
"""A user has ended such a task, or its fault may still be active."""


def entry_result(state: ClusterState, run: SuiteRun, now_ms: int) -> EntryResult:
    """Return the result of a run's current task, once that has finished and its cell has been judged."""
    assert run.current is not None
    task = run.current.task_id(run.id)
    if task not in state.finished_tasks:  # It has left the history before any leader came to it.
        return EntryResult(task, now_ms, EXIT_CODES[Verdict.INCONCLUSIVE], should_repeat=True)
    summary = decode_summary(state.finished_tasks[task])
    result = EntryResult(task, summary.ended_ms, exit_code(summary.status, summary.verdict))
    entry = run.entry(run.current.experiment)
    if run.current.is_restart or entry is None or entry.cell is None:
        return result
    encoded_cell = state.judged_cells.get(task)
    judged = decode_cell(encoded_cell)
    if judged is None:
        # Without a judged cell, only a pass shows that the service is fit for the next experiment.
        broken_service = None if summary.verdict is Verdict.PASSED else entry.cell.service
        is_final = summary.verdict is Verdict.FAILED or summary.status in _FINAL_STATUSES
        return replace(result, should_repeat=not is_final, broken_service=broken_service)
    cell = judged.judgment
    result = replace(
        result,
        judged_cell=encoded_cell and without_grounds(encoded_cell),
        is_conclusive=cell.is_conclusive,
        should_repeat=cell.may_be_weaker or _is_temporary(summary, cell),
        may_be_weaker=cell.may_be_weaker,
        broken_service=cell.broken_service,
        restart_order=_restart_order(state, run, entry, summary, cell)[:MAX_RESTARTS_OF_ATTEMPT],
    )
    return result if len(pack(result)) <= MAX_RESULT_BYTES else replace(result, judged_cell=None)


def _is_temporary(summary: FinishedTask, cell: CellJudgment) -> bool:
    """Return whether a cell could not tell for a reason that may be gone at the end of the run."""
    if cell.is_conclusive or not cell.is_applicable or summary.status in _FINAL_STATUSES:
        return False
    if cell.finding is CellFinding.DEPENDENCY_STAYED_DOWN:
        return False  # Another restart could keep it down for longer.
    if summary.evaluation.service_suspect is Suspect.OLD_CONNECTIONS_UNUSED:
        return True  # Which connection a pool prefers is a matter of chance.
    codes = {value for key, value in _facts(summary) if key in ("code", "originalCode")}
    return cell.finding in _TEMPORARY_FINDINGS or not codes.isdisjoint(map(code_of, _TEMPORARY_REASONS))


def _restart_order(
    state: ClusterState, run: SuiteRun, entry: SuiteEntry, summary: FinishedTask, cell: CellJudgment
) -> tuple[str, ...]:
    """Return the services to restart after a cell. Whether the suite allows each is decided when its turn comes."""
    assert run.suite is not None
    suite_cell = cells_of_suite(state, run.suite).get(entry.experiment)
    if suite_cell is None or summary.status is TaskStatus.REVERT_FAILED:
        return ()
    marks = marks_in(state, entry.environment)
    damage = [stored.damage for stored in marks if stored.since_ms == summary.ended_ms]
    if cell.finding is CellFinding.UNHEALTHY_BEFORE:
        order = [cell.blamed_service] if _has_experiment_broken_it(run, summary, cell) else []
    elif cell.is_service_broken or damage:
        try:
            order = ladder.by_blame(ladder.way_to_users(resolve_cell(run.suite, suite_cell)), damage)
        except InvalidDocument:  # The suite was replaced during the task, and no restart could be derived from it.
            return ()
    else:
        return ()
    if not cell.is_service_broken:
        suspects = {instance.service for instance in damage}
        is_down = cell.finding is CellFinding.DEPENDENCY_STAYED_DOWN  # That explains any missing work.
        order = [service for service in order if short_name(service) in suspects and not is_down]
    likeliest = next((service for service in order if service in (cell.position.service, *entry.watched_callers)), None)
    if likeliest and short_name(likeliest) in ladder.with_own_damage(damage) and not may_restart(run, entry, likeliest):
        order = [likeliest]  # The others are probably healthy.
    tried = {stored.damage.service for stored in marks if stored.was_restarted}
    return tuple(service for service in order if short_name(service) not in tried)


def _has_experiment_broken_it(run: SuiteRun, summary: FinishedTask, cell: CellJudgment) -> bool:
    """Return whether an experiment is the likely cause of an unhealthy baseline.

    A service that is unhealthy for its own reasons may be in a real incident, which a restart could make worse.
    """
    assert run.suite is not None
    if ("cause", ServiceCause.STILL_BROKEN) in _facts(summary):
        return True
    if any(isinstance(part, ChangedForm) for part in parts_of(summary.explanation.reasons)):
        return False  # The responses were as usual after the last fault, so a deployment is the likelier cause.
    others = (entry for entry in run.entries if entry.experiment != cell.experiment)
    if run.suite.plan.checks and any(entry.broken_service for entry in others):
        return False  # All cells share the checks, so the service that is known to be broken explains them.
    calls = CallGraph(run.entries)
    injected = (entry.cell for entry in run.entries if entry.cell and entry.attempts and _has_injected(entry))
    return any(cell.blamed_service in calls.affected_by(earlier.service) for earlier in injected)


def _has_injected(entry: SuiteEntry) -> bool:
    cell = cell_of_entry(entry)
    return cell is not None and cell.judgment.finding not in _TEMPORARY_FINDINGS


def _facts(summary: FinishedTask) -> Iterator[tuple[str, str]]:
    """Yield the name and the value of each text in the reasons of a task, including the nested reasons."""
    pending: list[object] = [{"code": reason.code, **reason.facts()} for reason in summary.explanation.reasons]
    while pending:
        match pending.pop():
            case dict(fields):
                yield from ((key, value) for key, value in fields.items() if isinstance(value, str))
                pending += fields.values()
            case list(items) | tuple(items):
                pending += items
