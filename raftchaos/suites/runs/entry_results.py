"""What a judged cell means for its suite run: whether to repeat it, and which services to restart."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import Damage, short_name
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
from raftchaos.experiments.cells import CellFinding, CellJudgment, RestartEffect
from raftchaos.experiments.reasons import execution, observations, redirect, steady_state
from raftchaos.experiments.reasons.service import ServiceCause, Suspect
from raftchaos.experiments.statuses import TaskStatus, exit_code
from raftchaos.measurements.probe_failures import ChangedForm
from raftchaos.suites.judging.judged_cell import decode_cell, without_grounds
from raftchaos.suites.planning.suite_cells import resolve_cell
from raftchaos.suites.runs import ladder
from raftchaos.suites.runs.check_trial import parts_of
from raftchaos.suites.runs.entries import cells_of_suite
from raftchaos.suites.runs.order import CallGraph, may_restart
from raftchaos.suites.runs.restarts import cells_with_faults, has_injected, marks_in, restarted_since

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
    return not has_injected(cell) or not codes.isdisjoint(map(code_of, _TEMPORARY_REASONS))


def _restart_order(
    state: ClusterState, run: SuiteRun, entry: SuiteEntry, summary: FinishedTask, cell: CellJudgment
) -> tuple[str, ...]:
    """Return the services to restart after a cell. Whether the suite allows each is decided when its turn comes."""
    if summary.status is TaskStatus.REVERT_FAILED:
        return ()
    marks = marks_in(state, entry.environment)
    damage = [stored.damage for stored in marks if stored.since_ms == summary.ended_ms]
    tried = {stored.damage.service for stored in marks if stored.was_restarted}
    if cell.finding is CellFinding.UNHEALTHY_BEFORE:
        order = [cell.blamed_service] if _has_experiment_broken_it(run, summary, cell) else []
        for latest in cells_with_faults(run)[-1:]:
            tried |= set(map(short_name, restarted_since(state, run, latest.judgment.task)))
            if _may_be_relapse(state, run, summary, latest.judgment):
                order = _ladder_of(state, run, latest.judgment, damage)
    elif cell.is_service_broken or damage:
        order = _ladder_of(state, run, cell, damage)
    else:
        return ()
    if not cell.is_service_broken:
        suspects = {instance.service for instance in damage}
        is_down = cell.finding is CellFinding.DEPENDENCY_STAYED_DOWN  # That explains any missing work.
        order = [service for service in order if short_name(service) in suspects and not is_down]
    watched = (cell.position.service, cell.blamed_service, *entry.watched_callers)
    likeliest = next((service for service in order if service in watched), None)
    if likeliest and not may_restart(run, entry, likeliest):
        has_evidence = cell.blames_dependency or short_name(likeliest) in ladder.with_own_damage(damage)
        if has_evidence:
            order = [likeliest]  # The others are probably healthy.
    return tuple(service for service in order if short_name(service) not in tried)


def _ladder_of(state: ClusterState, run: SuiteRun, cell: CellJudgment, damage: list[Damage]) -> list[str]:
    """Return the ladder of a cell. It is empty if the suite has been replaced by one that gives no restart for it."""
    assert run.suite is not None
    suite_cell = cells_of_suite(state, run.suite).get(cell.experiment)
    if suite_cell is None:
        return []
    try:
        way = ladder.way_to_users(resolve_cell(run.suite, suite_cell))
    except InvalidDocument:
        return []
    return ladder.with_dependency(ladder.by_blame(way, damage), cell)


def _may_be_relapse(state: ClusterState, run: SuiteRun, summary: FinishedTask, latest: CellJudgment) -> bool:
    """Return whether an unhealthy baseline may show the harm of the latest fault, whose ladder then goes on."""
    if _has_changed_form(summary) or any(entry.broken_service for entry in run.entries):
        return False
    if latest.finding is CellFinding.INCONCLUSIVE and latest.task is not None and latest.task in state.finished_tasks:
        return decode_summary(state.finished_tasks[latest.task]).evaluation.time_to_recovery_ms is None
    return latest.restart_effect is RestartEffect.CURED


def _has_changed_form(summary: FinishedTask) -> bool:
    """Return whether responses differ that were as usual after the last fault. A deployment is the likelier cause."""
    return any(isinstance(part, ChangedForm) for part in parts_of(summary.explanation.reasons))


def _has_experiment_broken_it(run: SuiteRun, summary: FinishedTask, cell: CellJudgment) -> bool:
    """Return whether an experiment is the likely cause of an unhealthy baseline.

    A service that is unhealthy for its own reasons may be in a real incident, which a restart could make worse.
    """
    assert run.suite is not None
    if ("cause", ServiceCause.STILL_BROKEN) in _facts(summary):
        return True
    if _has_changed_form(summary):
        return False
    others = (entry for entry in run.entries if entry.experiment != cell.experiment)
    if run.suite.plan.checks and any(entry.broken_service for entry in others):
        return False  # All cells share the checks, so the service that is known to be broken explains them.
    calls = CallGraph(run.entries)
    tested = (earlier.judgment.position.service for earlier in cells_with_faults(run))
    return any(cell.blamed_service in calls.affected_by(service) for service in tested)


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
