"""Tests of the pure job ledger."""

from __future__ import annotations

from raftchaos.probes.results.job_ledger import MAX_BACKLOG_POINTS, JobDelays, JobGroup, JobLedger, JobSummary


def ledger_with(*replies: bool | None) -> JobLedger:
    """Return a ledger with one job for each reply. Job n was submitted at second n."""
    ledger = JobLedger("run")
    for second, is_accepted in enumerate(replies, 1):
        number = ledger.submit(second)
        if is_accepted is not None:
            ledger.record_reply(number, accepted=is_accepted)
    return ledger


def test_jobs_are_counted_by_their_state() -> None:
    ledger = ledger_with(True, True, True, False, False, None)
    ledger.record_completions({1: 1, 2: 1}, now=3)
    ledger.record_completions({1: 1, 2: 2, 4: 1, 99: 1}, now=9)

    assert ledger.summarize(now=10) == JobSummary(
        accepted=3,
        refused=2,
        unanswered=1,
        done=2,
        done_without_acceptance=1,
        not_done=JobGroup(1, ("run-3-j",), 7, 7),
        done_twice=JobGroup(1, ("run-2-j",), 8, 8),
        delays=JobDelays(2, 5, 5),
    )
    assert [job.delay_seconds for job in ledger.jobs()] == [2, 1, None, 5, None, None]


def test_a_source_that_forgets_a_completion_does_not_undo_it() -> None:
    ledger = ledger_with(True, True)
    for totals in ({1: 1}, {2: 1}, {1: 1, 2: 1}):
        ledger.record_completions(totals, now=3)

    assert [job.completions for job in ledger.jobs()] == [1, 1]


def test_the_backlog_has_drained_when_the_last_accepted_job_is_done() -> None:
    ledger = ledger_with(True, True, False, True)
    ledger.record_completions({1: 1}, now=2)
    ledger.record_completions({2: 1}, now=12)

    assert ledger.drain_seconds(since=5) is None
    assert ledger.drain_seconds(since=5, numbers=range(1, 4)) == 7
    assert ledger.drain_seconds(since=5, numbers=range(1, 2)) == 0


def test_the_history_shows_the_backlog_in_a_bounded_number_of_points() -> None:
    ledger = ledger_with(True, True, False, True)
    ledger.record_completions({1: 1, 2: 1}, now=5)

    assert [(point.at, point.jobs) for point in ledger.backlog_history(5)] == [(1, 1), (2, 2), (3, 2), (4, 3), (5, 1)]
    assert len(ledger.backlog_history(100_000)) == MAX_BACKLOG_POINTS
