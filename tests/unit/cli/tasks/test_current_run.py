"""Tests of the choice of the run whose exit code stands for a suite."""

import pytest

from raftchaos.cli.tasks.current_run import MAX_AGE_MS, NoCurrentRunError, current_run
from raftchaos.client.messages.schedules import FiringView
from raftchaos.client.messages.suites import SuiteRunRow, SuiteScheduleView
from raftchaos.experiments.suites import SuiteCounts, SuiteRunStatus

ENDED_MS = 1_800_000_000_000


def row(ended_ms: int | None) -> SuiteRunRow:
    return SuiteRunRow(
        id=f"run-{ended_ms}",
        suite="staging",
        status=SuiteRunStatus.RUNNING if ended_ms is None else SuiteRunStatus.FINISHED,
        stop_reason=None,
        submitted_ms=ENDED_MS - 600_000,
        ended_ms=ended_ms,
        counts=SuiteCounts(passed=1),
        exit_code=None if ended_ms is None else 0,
    )


def skipping_at(at_ms: int) -> SuiteScheduleView:
    firings = (FiringView(at_ms, reason="the cluster is halted"),)
    return SuiteScheduleView(when="@daily", time_zone="UTC", suspended=False, upcoming_ms=(), firings=firings, owner="")


def test_an_unfinished_run_counts_at_any_age() -> None:
    assert current_run([row(None), row(ENDED_MS)], skipping_at(ENDED_MS + 1), 2 * ENDED_MS) == row(None)


def test_a_finished_run_counts_for_a_minute() -> None:
    assert current_run([row(ENDED_MS)], None, ENDED_MS + MAX_AGE_MS) == row(ENDED_MS)
    with pytest.raises(NoCurrentRunError, match="ended 60 s ago"):
        current_run([row(ENDED_MS)], None, ENDED_MS + MAX_AGE_MS + 1)


def test_a_finished_run_does_not_stand_in_for_a_skipped_one() -> None:
    assert current_run([row(ENDED_MS)], skipping_at(ENDED_MS - 1), ENDED_MS + 2) == row(ENDED_MS)
    with pytest.raises(NoCurrentRunError, match="was skipped: the cluster is halted"):
        current_run([row(ENDED_MS)], skipping_at(ENDED_MS + 1), ENDED_MS + 2)
