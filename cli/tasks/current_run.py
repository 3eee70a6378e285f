"""Chooses the run whose exit code stands for a suite. It is never an old one, which may have passed another release."""

from collections.abc import Sequence
from typing import Final

from raftchaos.cli.views.output import format_age, format_local
from raftchaos.client.messages.suites import SuiteRunRow, SuiteScheduleView
from raftchaos.common.errors import ErrorSpec, RaftchaosError
from raftchaos.common.hints import RunCommand

MAX_AGE_MS: Final = 60_000
"""A run may be this short, and so have ended between the command that started it and the one that follows it."""


class NoCurrentRunError(RaftchaosError):
    """A suite has no unfinished run, and none that has just ended."""

    spec = ErrorSpec("no-current-run", 404, 4, True, "start a run with `raftchaos suite start NAME --watch`")


def current_run(runs: Sequence[SuiteRunRow], schedule: SuiteScheduleView | None, now_ms: int) -> SuiteRunRow:
    """Return a suite's newest unfinished run, or else the one that has just ended.

    Args:
        runs: The runs of the suite, newest first. There is at least one.

    Raises:
        NoCurrentRunError: The latest run is old, or a run that was due after it has been skipped.
    """
    if unfinished := [run for run in runs if run.ended_ms is None]:
        return unfinished[0]
    latest = max(runs, key=lambda run: run.ended_ms or 0)
    ended_ms = latest.ended_ms or 0
    firings = () if schedule is None else schedule.firings
    if skipped := [firing for firing in firings if not firing.task and firing.at_ms > ended_ms]:
        problem = f"its run of {format_local(skipped[-1].at_ms)} was skipped: {skipped[-1].reason}"
    elif now_ms - ended_ms > MAX_AGE_MS:
        problem = f"its latest run, {latest.id}, ended {format_age(ended_ms, now_ms)} ago"
    else:
        return latest
    raise NoCurrentRunError(
        f"the suite {latest.suite} has no current result: {problem}",
        hint=RunCommand("to test the system as it is now", f"raftchaos suite start {latest.suite} --watch"),
        details={"suiteRun": latest.id},
    )
