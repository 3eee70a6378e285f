"""Tests of the pure job ledger."""

from raftchaos.probes.results.job_ledger import JobGroup, JobLedger, JobSummary


def ledger_with(*replies: bool | None) -> JobLedger:
    """Return a ledger with one job for each reply."""
    ledger = JobLedger("run")
    for is_accepted in replies:
        number = ledger.submit()
        if is_accepted is not None:
            ledger.record_reply(number, accepted=is_accepted)
    return ledger


def test_jobs_are_counted_by_their_state() -> None:
    ledger = ledger_with(True, True, True, False, False, None)
    ledger.record_completions({1: 1, 2: 1}, now=3)
    ledger.record_completions({1: 1, 2: 2, 4: 1, 99: 1}, now=9)

    assert ledger.summarize() == JobSummary(
        accepted=3, not_done=JobGroup(1, ("run-3-j",)), done_twice=JobGroup(1, ("run-2-j",))
    )
    assert [job.done_at for job in ledger.jobs()] == [3, 3, None, 9, None, None]
    assert (ledger.backlog(), ledger.backlog(range(1, 3))) == (1, 0)


def test_a_source_that_forgets_a_completion_does_not_undo_it() -> None:
    ledger = ledger_with(True, True)
    for totals in ({1: 1}, {2: 1}, {1: 1, 2: 1}):
        ledger.record_completions(totals, now=3)

    assert [job.completions for job in ledger.jobs()] == [1, 1]
