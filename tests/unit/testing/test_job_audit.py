"""Tests of what a job ledger concludes, with a producer command that does each job itself."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.experiments.reasons.assertions import DefectiveJobs, JobsCounted
from raftchaos.probes.jobs import audit
from raftchaos.probes.jobs.commands import user_command
from raftchaos.probes.jobs.completions import FileReader
from raftchaos.probes.jobs.producer import CommandProducer
from raftchaos.probes.jobs.tracker import JobTracker
from raftchaos.probes.results.job_ledger import JobFindings, JobGroup, JobLedger, JobSummary
from raftchaos.probes.results.probe_failures import (
    CompletionsTruncated,
    CompletionsUnreadable,
    JobRefused,
    ProducerExited,
    ProducerUnresponsive,
)
from raftchaos.testing.job_verdict import evaluate_drain, evaluate_jobs
from tests.support.waiting import until

PRODUCER = """#!/bin/sh
while read id; do
  if [ -e hang ]; then read id; exit; fi
  if [ -e refuse ]; then echo error not connected; continue; fi
  if [ -e postpone ]; then echo $id >>waiting; else echo $id >>done; fi
  echo ok
done
"""


class Queue:
    """A producer with its ledger and its audit."""

    def __init__(self, folder: Path) -> None:
        command = user_command(["sh", "-c", PRODUCER])._replace(options={"cwd": folder})
        self.tracker = JobTracker(JobLedger("run"), CommandProducer(command), FileReader(folder / "done", "run"))
        self.audit = audit.JobAudit(self.tracker, timeout_seconds=5, backlog=0, allows_duplicates=False)
        self._faults_ended_at = 0.0

    def end_faults(self, seconds_ago: float = 0.0) -> None:
        self._faults_ended_at = self.tracker.now() - seconds_ago

    async def findings(self) -> JobFindings:
        return await self.audit.verify(self._faults_ended_at, recovery_seconds=600, settle_seconds=0)


@pytest.fixture
def skip_time(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Provide a function that advances the ledger's clock by some seconds."""
    skipped: list[float] = []
    monkeypatch.setattr(JobTracker, "now", staticmethod(lambda: time.monotonic() + sum(skipped)))
    return skipped.append


@pytest.fixture
async def queue(tmp_path: Path, skip_time: object, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Queue]:
    monkeypatch.setattr(audit, "_FURTHER_JOBS_SECONDS", 0.5)
    queue = Queue(tmp_path)
    async with queue.tracker:
        await queue.tracker.submit()
        await until(lambda: queue.audit.not_ready_reason() is None)
        yield queue


async def test_the_drain_time_counts_from_the_end_of_the_faults(
    queue: Queue, tmp_path: Path, skip_time: Callable[[float], None]
) -> None:
    (tmp_path / "postpone").touch()
    await queue.tracker.submit()
    (tmp_path / "postpone").unlink()
    skip_time(100)
    with (tmp_path / "done").open("a") as done:
        done.write((tmp_path / "waiting").read_text())
    queue.end_faults(seconds_ago=90)
    await queue.tracker.submit()

    assert evaluate_drain("mail", await queue.findings(), limit_seconds=80).passed is False


async def test_a_producer_that_hangs_after_one_job_does_not_pass(
    queue: Queue, tmp_path: Path, skip_time: Callable[[float], None]
) -> None:
    queue.end_faults()
    await queue.tracker.submit()
    (tmp_path / "hang").touch()
    await queue.tracker.submit(0.1)  # This job will never get a reply.
    skip_time(10)

    assert isinstance((await queue.findings()).failure, ProducerUnresponsive)


async def test_a_producer_that_accepts_one_job_and_then_refuses_does_not_pass(
    queue: Queue, tmp_path: Path, skip_time: Callable[[float], None]
) -> None:
    queue.end_faults()
    await queue.tracker.submit()
    (tmp_path / "refuse").touch()
    await queue.tracker.submit()
    skip_time(601)

    assert evaluate_jobs("mail", await queue.findings(), allows_duplicates=False).passed is False


async def test_a_file_that_is_trimmed_does_not_prove_that_a_job_was_repeated(queue: Queue, tmp_path: Path) -> None:
    await queue.tracker.submit()
    await until(lambda: queue.tracker.ledger.backlog() == 0)
    _, *later_lines = (tmp_path / "done").read_text().splitlines(keepends=True)
    (tmp_path / "done").write_text("".join(later_lines))
    queue.end_faults()
    await queue.tracker.submit()
    findings = await queue.findings()

    assert findings.failure == CompletionsTruncated()
    assert evaluate_jobs("mail", findings, allows_duplicates=False).passed is None


# ---- Evaluation

JOB_ID = "run-1-j"
ALL_DONE = JobFindings(JobSummary(accepted=10, done=10), waited_seconds=9, drain_seconds=4)
TWO_NOT_DONE = JobFindings(JobSummary(accepted=10, done=8, not_done=JobGroup(2, (JOB_ID,), 65, 59)), 60, None)
ONE_DONE_TWICE = replace(ALL_DONE, summary=replace(ALL_DONE.summary, done_twice=JobGroup(1, (JOB_ID,), 9, 9)))


@pytest.mark.parametrize(
    ("findings", "code", "held"),
    [
        (ALL_DONE, "jobsCounted", True),
        (TWO_NOT_DONE, "jobsCounted", False),
        (ONE_DONE_TWICE, "jobsCounted", False),
        (replace(ALL_DONE, lasting_refusal=JobRefused("error")), "jobsStillRefused", False),
        (replace(ALL_DONE, failure=ProducerExited(1)), "jobsNotCounted", None),
        (replace(TWO_NOT_DONE, failure=ProducerExited(1)), "jobsCounted", False),
        (replace(TWO_NOT_DONE, failure=CompletionsTruncated()), "jobsNotCounted", None),
        (replace(TWO_NOT_DONE, failure=CompletionsUnreadable("")), "jobsNotCounted", None),
    ],
)
def test_a_pass_needs_all_evidence_and_a_failure_only_its_own(
    findings: JobFindings, code: str, held: bool | None
) -> None:
    result = evaluate_jobs("mail", findings, allows_duplicates=False)

    assert (result.reason.code, result.passed) == (code, held)


def test_repeated_jobs_can_be_allowed() -> None:
    assert evaluate_jobs("mail", ONE_DONE_TWICE, allows_duplicates=True).passed is True


def test_the_times_of_jobs_count_from_the_end_of_the_faults() -> None:
    reason = evaluate_jobs("mail", TWO_NOT_DONE, allows_duplicates=False).reason

    assert isinstance(reason, JobsCounted)
    assert reason.not_done == DefectiveJobs(2, JOB_ID, -5, 1)


def test_the_backlog_must_drain_within_the_limit() -> None:
    assert evaluate_drain("mail", ALL_DONE, 4).passed is True
    assert evaluate_drain("mail", ALL_DONE, 3).passed is False
    assert evaluate_drain("mail", TWO_NOT_DONE, 100).passed is False
    assert evaluate_drain("mail", replace(ALL_DONE, failure=ProducerExited(1)), 4).passed is None
