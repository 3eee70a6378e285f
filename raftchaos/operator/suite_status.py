"""The `status` of a ChaosSuite resource, which mirrors the schedule, the matrix and the runs of its suite.

It has counts but no names of services, because its readers may have no access to other namespaces. The docstrings and
field descriptions of the models appear in the CustomResourceDefinition.
"""

from typing import Annotated, Literal

from msgspec.structs import asdict

from raftchaos.client.messages.suites import SuiteRunRow, SuiteView
from raftchaos.common.schema.base import SpecModel
from raftchaos.experiments.suites import StopReason, SuiteCounts
from raftchaos.operator.status import Timestamp, format_timestamp

SuspendedBy = Literal["Spec", "Cluster"]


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


class SuiteStatus(SpecModel):
    """The state of the suite, mirrored from the raftchaos cluster."""

    phase: Annotated[
        Literal["Waiting", "Saved", "Refused"] | None,
        "Waiting: the cluster is unavailable. Saved: the cluster has the suite. Refused: it does not, and will not "
        "until the spec changes.",
    ] = None
    message: Annotated[str | None, "Why the suite is waiting, was refused, or does not run."] = None
    observed_generation: Annotated[int | None, "The generation of the spec that was saved or refused."] = None
    suite: Annotated[str | None, "The suite's name in the cluster, for `raftchaos suite show NAME`."] = None
    suspended_by: Annotated[
        SuspendedBy | None,
        "Spec: `schedule.suspend` has suspended the schedule, and resumes it. Cluster: only `raftchaos suite resume` "
        "does.",
    ] = None
    cells: Annotated[CellCounts | None, "The cells of the suite by their latest result."] = None
    next_run_time: Annotated[Timestamp | None, "When the schedule starts the next run."] = None
    current_run: Annotated[str | None, "The ID of the unfinished run, for `raftchaos suite watch RUN`."] = None
    last_run: Annotated[LastRun | None, "The latest run that has finished."] = None


def status_of_saved(suite: SuiteView, generation: int, *, spec_suspends: bool) -> SuiteStatus:
    """Return the status of a resource whose spec of this generation the cluster has saved."""
    upcoming_ms = suite.schedule.upcoming_ms if suite.schedule else ()
    unfinished_ids = [run.id for run in suite.runs if run.ended_ms is None]
    suspended_by: SuspendedBy | None = None
    if suite.schedule is not None and suite.schedule.suspended:
        suspended_by = "Spec" if spec_suspends else "Cluster"
    return SuiteStatus(
        phase="Saved",
        message=_describe_obstacle(suite, suspended_by),
        observed_generation=generation,
        suite=suite.name,
        suspended_by=suspended_by,
        cells=_cell_counts(suite.counts),
        next_run_time=format_timestamp(upcoming_ms[0] / 1000) if upcoming_ms else None,
        current_run=unfinished_ids[-1] if unfinished_ids else None,
        last_run=next(filter(None, map(_result_of, suite.runs)), None),
    )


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


def _describe_obstacle(suite: SuiteView, suspended_by: SuspendedBy | None) -> str | None:
    """Return why the suite starts no runs by itself, or why it skipped the last one. Otherwise return None."""
    schedule = suite.schedule
    if schedule is None:
        return "the suite has no schedule, so only `raftchaos suite start` runs it"
    if suspended_by == "Spec":
        return "the schedule is suspended"
    if suspended_by == "Cluster":
        return f"the schedule is suspended until `raftchaos suite resume {suite.name}`"
    if schedule.firings and schedule.firings[-1].reason:
        return f"the last run was skipped: {schedule.firings[-1].reason}"
    return None
