"""The words for a problem, which `raftchaos status` and the notifications share."""

import shlex
from datetime import UTC, datetime
from typing import Final

from raftchaos.cluster.state.problems import (
    Announcement,
    BrokenService,
    NothingTested,
    OverdueCause,
    OverdueSuite,
    Problem,
    Suspension,
    SuspensionCause,
    WorkKind,
)

_RESUME_HINTS: Final = {
    WorkKind.SUITE: "Check it, and run `raftchaos suite resume {name}`.",
    WorkKind.SCHEDULE: "Check it, and run `raftchaos schedule resume {name}`.",
    WorkKind.OBJECTIVE: "Add or apply it again.",
}


def describe_problem(problem: Problem) -> str:
    """Return a sentence that says what is wrong."""
    match problem:
        case OverdueSuite():
            return f"The suite {problem.name} is overdue: {_overdue_clause(problem)}."
        case NothingTested():
            return f"The suite {problem.name} has tested nothing in its run {problem.run}."
        case Suspension():
            return f"The {problem.work} {problem.name} is suspended, because {_suspension_clause(problem)}."
        case BrokenService():
            is_unnamed = problem.name.rpartition("/")[2] == problem.experiment
            subject = f"the service of {problem.name}" if is_unnamed else problem.name
            task = "A task" if problem.task is None else f"The task {problem.task}"
            place = f" in {problem.environment}" if problem.environment else ""
            return f"{task} has left {subject}{place} broken, at {_format_time(problem.since_ms)}."


def describe_remedy(problem: Problem) -> str:
    """Return a sentence that says what ends a problem."""
    match problem:
        case OverdueSuite(cause=OverdueCause.SKIPPED):
            return f"Remove the cause, and run `raftchaos suite start {problem.name}`."
        case OverdueSuite(cause=OverdueCause.STUCK):
            return f"`raftchaos suite show {problem.stuck_run}` shows what it waits for."
        case OverdueSuite():
            return "Check that the cluster has a quorum, and read the leader's log."
        case NothingTested():
            return f"`raftchaos suite show {problem.run}` says why. Remove the cause, and run the suite again."
        case Suspension():
            return _RESUME_HINTS[problem.work].format(name=problem.name)
        case BrokenService():
            return f"Restart it, and run `raftchaos repaired {shlex.quote(problem.name)}`."


def describe_announcement(announcement: Announcement) -> str:
    """Return the line of a notice."""
    first, *others = announcement.problems
    if not others:
        return f"{describe_problem(first)} {describe_remedy(first)}"
    names = ", ".join(f"the {other.work} {other.name}" for other in others if isinstance(other, Suspension))
    if announcement.omitted_count:
        names += f" and {announcement.omitted_count} more"
    return f"{describe_problem(first)} The same holds for {names}. `raftchaos status` says how to resume them."


def _overdue_clause(problem: OverdueSuite) -> str:
    since = _format_time(problem.since_ms)
    match problem.cause:
        case OverdueCause.SKIPPED:
            return f"its runs have been skipped since {since} ({problem.skip_reason})"
        case OverdueCause.NOT_STARTED:
            return f"its run of {since} has not started"
        case OverdueCause.STUCK:
            return f"the run {problem.stuck_run} has made no progress since {since}"


def _suspension_clause(problem: Suspension) -> str:
    if problem.cause is SuspensionCause.RESTORED:
        return "the cluster was restored from a backup"
    # An objective keeps no record of why its token is gone.
    alternative = ", or lost in a restore" if problem.work is WorkKind.OBJECTIVE else ""
    return f"the token of {problem.owner} was revoked{alternative}"


def _format_time(wall_ms: int | None) -> str:
    return (
        "an unknown time" if wall_ms is None else f"{datetime.fromtimestamp(wall_ms // 1000, UTC):%Y-%m-%d %H:%M} UTC"
    )
