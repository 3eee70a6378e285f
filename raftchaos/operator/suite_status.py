"""The `status` of a ChaosSuite resource, which mirrors the schedule, the matrix and the runs of its suite.

The docstrings and field descriptions of the models appear in the CustomResourceDefinition.
"""

import math
from collections.abc import Iterator
from typing import Annotated, Final, Literal

from msgspec.structs import asdict

from raftchaos.client.messages.suites import SuiteProgress, SuiteRunRow, SuiteRunView, SuiteView
from raftchaos.common.schema.base import SpecModel
from raftchaos.common.text import shorten_message
from raftchaos.experiments.suites import StopReason, SuiteCounts
from raftchaos.operator.status import Timestamp, format_timestamp
from raftchaos.suites.report import summary_text

SuspendedBy = Literal["Spec", "Cluster"]

MAX_LISTED: Final = 100
"""The length of each list. With `_MAX_TEXT_BYTES`, the status stays below half of the 1.5 MB that etcd takes."""
_MAX_TEXT_BYTES: Final = 1200


class CellCounts(SpecModel):
    """The cells of the suite by their latest result, whichever run has tested them."""

    applicable: Annotated[int, "The cells that passed, failed, are accepted or were inconclusive."]
    passed: Annotated[int, "The cells that passed."]
    failed: Annotated[int, "The cells whose failure is not accepted."]
    newly_failed: Annotated[int, "The failed cells that had passed before."]
    accepted: Annotated[int, "The cells whose failure is accepted."]
    could_not_tell: Annotated[int, "The cells that lack the evidence for a verdict."]
    weaker: Annotated[int | None, "The cells whose figures have become worse."] = None
    not_run: Annotated[int, "The cells that have never run."]
    outdated: Annotated[int | None, "The cells whose result is too old to count."] = None
    gone: Annotated[int, "The cells whose service or dependency runs nowhere."]
    untested: Annotated[int, "The services and links in the tested namespaces that the suite does not know."]


class LastRun(CellCounts):
    """A finished run, with the counts of the whole suite at its end."""

    id: Annotated[str, "The run's ID, for `raftchaos suite show RUN`."]
    end_time: Annotated[Timestamp, "When the run ended."]
    exit_code: Annotated[int, "The exit code that `raftchaos run` would have had."]
    tested: Annotated[int | None, "The cells that this run has tested."] = None
    stop_reason: Annotated[str | None, f"Why the run ended early: {', '.join(StopReason)}."] = None


class SkippedRun(SpecModel):
    """A run that was due, and did not start."""

    time: Annotated[Timestamp, "When it was due."]
    reason: Annotated[str, "Why it did not start."]


class CellRemark(SpecModel):
    """A cell whose latest result calls for action."""

    cell: Annotated[str, "The service, the dependency and the event."]
    cause: Annotated[str, "What happened."]
    fix: Annotated[str, "What to do about it."]
    task: Annotated[str | None, "The task of a failure, for `raftchaos task show TASK`."] = None


class SuiteStatus(SpecModel):
    """The state of the suite, mirrored from the raftchaos cluster."""

    phase: Annotated[
        Literal["Waiting", "Saved", "Running", "Refused"] | None,
        "Waiting: the cluster is unavailable. Saved: the cluster has the suite. Running: a run is unfinished. Refused: "
        "the cluster does not have the suite, and will not until the spec changes.",
    ] = None
    message: Annotated[
        str | None, "What the suite is doing or has found, or why it waits, was refused or skipped a run."
    ] = None
    observed_generation: Annotated[int | None, "The generation of the spec that was saved or refused."] = None
    suite: Annotated[str | None, "NAMESPACE/NAME, as in `raftchaos suite show NAMESPACE/NAME`."] = None
    suspended_by: Annotated[
        SuspendedBy | None,
        "Spec: `schedule.suspend` has suspended the schedule, and resumes it. Cluster: only `raftchaos suite resume` "
        "does.",
    ] = None
    cells: Annotated[CellCounts | None, "The cells of the suite by their latest result."] = None
    next_run_time: Annotated[Timestamp | None, "When the schedule starts the next run."] = None
    current_run: Annotated[str | None, "The ID of the unfinished run, for `raftchaos suite watch RUN`."] = None
    progress: Annotated[str | None, "The cells that the unfinished run has done, and all its cells, as in 12/43."] = (
        None
    )
    last_run: Annotated[LastRun | None, "The latest run that has finished."] = None
    skipped_run: Annotated[SkippedRun | None, "The latest run that was due, if it was skipped."] = None
    failed_cells: Annotated[
        list[CellRemark] | None, f"The first {MAX_LISTED} cells that fail, beginning with the most harmful."
    ] = None
    other_cells: Annotated[
        list[CellRemark] | None, f"The first {MAX_LISTED} other cells to look at, such as inconclusive ones."
    ] = None
    untested: Annotated[
        list[str] | None, f"The first {MAX_LISTED} services and links that run, but that `spec.services` lacks."
    ] = None
    notes: Annotated[
        list[str] | None, "Why the latest run has left out cells or ended early, and what it has restarted."
    ] = None


def status_of_saved(
    suite: SuiteView, matrix: SuiteRunView | None, generation: int, *, spec_suspends: bool
) -> SuiteStatus:
    """Return the status of a resource whose spec of this generation the cluster has saved.

    Args:
        matrix: The suite's standing matrix. Its run has no ID if the suite has had none.
    """
    upcoming_ms = suite.schedule.upcoming_ms if suite.schedule else ()
    suspended_by: SuspendedBy | None = None
    if suite.schedule is not None and suite.schedule.suspended:
        suspended_by = "Spec" if spec_suspends else "Cluster"
    latest_run = matrix if matrix is not None and matrix.id else None
    progress = None if latest_run is None else latest_run.progress
    skipped_run = _skipped_run(suite)
    if progress is not None:
        message = _describe_progress(progress)
    else:
        message = " ".join(_describe_rest(suite, latest_run, skipped_run, suspended_by))
    untested = () if matrix is None else matrix.untested
    return SuiteStatus(
        phase="Saved" if progress is None else "Running",
        message=_shortened(message) or None,
        observed_generation=generation,
        suite=suite.name,
        suspended_by=suspended_by,
        cells=_cell_counts(suite.counts),
        next_run_time=format_timestamp(upcoming_ms[0] / 1000) if upcoming_ms else None,
        current_run=None if latest_run is None or progress is None else latest_run.id,
        progress=None if progress is None else f"{progress.done}/{progress.total}",
        last_run=next(filter(None, map(_result_of, suite.runs)), None),
        skipped_run=skipped_run,
        failed_cells=None if matrix is None else _failed_cells(matrix) or None,
        other_cells=None if matrix is None else _other_cells(matrix) or None,
        untested=[summary_text.part_name(part) for part in untested[:MAX_LISTED]] or None,
        notes=None if latest_run is None else _notes(latest_run) or None,
    )


def _failed_cells(matrix: SuiteRunView) -> list[CellRemark]:
    tasks = {cell.experiment: cell.task for cell in matrix.cells}
    return [
        CellRemark(
            cell=summary_text.failure_subject(failure),
            cause=_shortened(failure.text),
            fix=_shortened(failure.fix),
            task=tasks[failure.experiment],
        )
        for failure in matrix.summary.failures[:MAX_LISTED]
    ]


def _other_cells(matrix: SuiteRunView) -> list[CellRemark]:
    return [
        CellRemark(cell=remark.subject, cause=_shortened(remark.text), fix=_shortened(remark.advice))
        for remark in summary_text.other_remarks(matrix)[:MAX_LISTED]
    ]


def _notes(run: SuiteRunView) -> list[str]:
    """Return the notes of the run's report, and the result of each experiment that has no cell and has not passed."""
    others = (other for other in run.other_experiments if other.error is not None or other.exit_code)
    results = (f"{other.experiment}: {summary_text.describe_other(other)}" for other in others)
    return [_shortened(note) for note in (*summary_text.run_notes(run), *results)][:MAX_LISTED]


def _shortened(text: str) -> str:
    return shorten_message(text, _MAX_TEXT_BYTES)


def _skipped_run(suite: SuiteView) -> SkippedRun | None:
    """Return the latest firing if it was skipped, unless another run has ended since."""
    if suite.schedule is None or not suite.schedule.firings:
        return None
    firing = suite.schedule.firings[-1]
    if not firing.reason or any((run.ended_ms or 0) > firing.at_ms for run in suite.runs):
        return None
    return SkippedRun(time=format_timestamp(firing.at_ms / 1000), reason=firing.reason)


def _result_of(run: SuiteRunRow) -> LastRun | None:
    if run.ended_ms is None or run.exit_code is None:
        return None
    return LastRun(
        id=run.id,
        end_time=format_timestamp(run.ended_ms / 1000),
        exit_code=run.exit_code,
        tested=run.counts.tested,
        stop_reason=None if run.stop_reason is None else run.stop_reason.value,
        **asdict(_cell_counts(run.counts)),
    )


def _cell_counts(counts: SuiteCounts) -> CellCounts:
    return CellCounts(
        applicable=counts.applicable,
        passed=counts.passed,
        failed=counts.failed,
        newly_failed=counts.newly_failed,
        accepted=counts.accepted,
        could_not_tell=counts.could_not_tell,
        weaker=counts.weaker,
        not_run=counts.not_run,
        outdated=counts.outdated,
        gone=counts.gone,
        untested=counts.untested,
    )


def _describe_progress(progress: SuiteProgress) -> str:
    """Say what a run is doing. The time is in whole minutes, since each new message is a write to the API server."""
    if progress.waiting_for_run is not None:
        return "Waiting for an earlier run."  # That run and the task below may belong to another namespace.
    if progress.waiting_for_task is not None:
        return "Waiting for another task that tests the same service or dependency."
    if progress.remaining_seconds is None:
        return "Comparing the suite with the running services."
    if progress.restarted_service is not None:
        activity = f"Restarting {progress.restarted_service}"
    else:
        activity = "Between two cells" if progress.experiment is None else f"Testing {progress.experiment}"
    return f"{activity}, about {max(math.ceil(progress.remaining_seconds / 60), 1)} min left."


def _describe_rest(
    suite: SuiteView, latest_run: SuiteRunView | None, skipped_run: SkippedRun | None, suspended_by: SuspendedBy | None
) -> Iterator[str]:
    """Yield the sentences on a suite without an unfinished run: its last outcome, and why no run will follow."""
    if skipped_run is not None:
        yield f"The last run was skipped: {skipped_run.reason.removesuffix('.')}."
    elif latest_run is not None:
        yield summary_text.run_headline(latest_run)
    if suite.schedule is None:
        yield f"Without a schedule, only `raftchaos suite start {suite.name}` runs the suite."
    elif suspended_by == "Spec":
        yield "The schedule is suspended."
    elif suspended_by == "Cluster":
        yield f"The schedule is suspended until `raftchaos suite resume {suite.name}`."
