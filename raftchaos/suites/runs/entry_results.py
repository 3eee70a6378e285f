"""Turns the report of a suite run's task into the result that the run stores, and reads the cell back from it."""

from collections.abc import Iterator
from typing import Final

import msgspec
from msgspec.structs import replace

from raftchaos.cluster.state.suite_runs import MAX_RESULT_BYTES, EntryResult, SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.records.record import pack
from raftchaos.common.schema.reason import BaseReason, code_of
from raftchaos.common.text import shorten_message
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellFinding, MatrixCell
from raftchaos.experiments.reasons import execution, observations, redirect, steady_state
from raftchaos.experiments.reasons.service import ServiceCause, Suspect
from raftchaos.experiments.statuses import TaskStatus, exit_code
from raftchaos.suites.runs.order import affected_services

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
_TEXT_LIMITS_BYTES: Final = (1024, 512, 256, 64)
"""The sizes to which the texts of a cell are shortened in turn, until its result fits."""


def judge_task(
    run: SuiteRun, definition: CellDefinition, summary: FinishedTask, cell: MatrixCell | None
) -> EntryResult:
    """Return the result of a finished task with a cell. `cell` is that of its report, if that is available."""
    result = plain_result(summary)
    if cell is None:
        # Without the report, only a pass shows that the service is fit for the next experiment.
        broken_service = None if summary.verdict is Verdict.PASSED else definition.service
        is_final = summary.verdict is Verdict.FAILED or summary.status in _FINAL_STATUSES
        return replace(result, should_repeat=not is_final, broken_service=broken_service)
    result = replace(
        result,
        is_conclusive=cell.is_conclusive,
        should_repeat=_is_temporary(summary, cell),
        broken_service=cell.broken_service,
        may_restart=_is_restart_the_remedy(run, summary, cell),
    )
    return _with_cell(result, cell)


def plain_result(summary: FinishedTask) -> EntryResult:
    """Return the result of a task without a cell, such as the restart of a service."""
    return EntryResult(summary.id, summary.ended_ms, exit_code(summary.status, summary.verdict))


def forgotten_result(task: str, now_ms: int) -> EntryResult:
    """Return the result of a task that has left the history before any leader has judged it."""
    return EntryResult(task, now_ms, EXIT_CODES[Verdict.INCONCLUSIVE], should_repeat=True)


def judged_cell(entry: SuiteEntry) -> MatrixCell | None:
    """Return the cell in an entry's result, or None if it has none or only a later release understands it."""
    if entry.result is None or entry.result.judged_cell is None:
        return None
    try:
        return msgspec.json.decode(entry.result.judged_cell, type=MatrixCell)
    except msgspec.DecodeError:
        return None


def _is_temporary(summary: FinishedTask, cell: MatrixCell) -> bool:
    """Return whether a cell could not tell for a reason that may be gone at the end of the run."""
    if cell.is_conclusive or not cell.is_applicable or summary.status in _FINAL_STATUSES:
        return False
    if cell.finding is CellFinding.DEPENDENCY_STAYED_DOWN:
        return False  # Another restart could keep it down for longer.
    if summary.evaluation.service_suspect is Suspect.OLD_CONNECTIONS_UNUSED:
        return True  # Which connection a pool prefers is a matter of chance.
    codes = {value for key, value in _facts(summary) if key in ("code", "originalCode")}
    return cell.finding in _TEMPORARY_FINDINGS or not codes.isdisjoint(map(code_of, _TEMPORARY_REASONS))


def _is_restart_the_remedy(run: SuiteRun, summary: FinishedTask, cell: MatrixCell) -> bool:
    """Return whether a cell's service is broken, and an experiment is the likely cause.

    A service that is unhealthy for its own reasons may be in a real incident, which a restart could make worse.
    """
    if not cell.is_service_broken:
        return False
    if cell.finding is not CellFinding.UNHEALTHY_BEFORE or ("cause", ServiceCause.STILL_BROKEN) in _facts(summary):
        return True
    cells = [entry.cell for entry in run.entries if entry.cell is not None]
    injected = (entry.cell for entry in run.entries if entry.cell and entry.attempts and _has_injected(entry))
    return any(cell.position.service in affected_services(earlier.service, cells) for earlier in injected)


def _has_injected(entry: SuiteEntry) -> bool:
    cell = judged_cell(entry)
    return cell is not None and cell.finding not in _TEMPORARY_FINDINGS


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


def _with_cell(result: EntryResult, cell: MatrixCell) -> EntryResult:
    """Return a result with its cell, shortened as far as necessary. The task's report has the whole texts."""
    for max_bytes in (MAX_RESULT_BYTES, *_TEXT_LIMITS_BYTES):
        shortened = replace(
            cell,
            explanation=cell.explanation and shorten_message(cell.explanation, max_bytes),
            advice=cell.advice and shorten_message(cell.advice, max_bytes),
            inapplicable_step=cell.inapplicable_step and shorten_message(cell.inapplicable_step, max_bytes),
            nodes=cell.nodes if max_bytes > _TEXT_LIMITS_BYTES[-1] else cell.nodes[:1],
        )
        complete = replace(result, judged_cell=msgspec.json.encode(shortened))
        if len(pack(complete)) <= MAX_RESULT_BYTES:
            return complete
    return result
