"""Tests of loads of jobs: their documents, what a peer lets them run and read, and their evaluation."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec import convert
from msgspec.structs import replace

from raftchaos.core.evaluation.job_ledger import evaluate_drain, evaluate_jobs
from raftchaos.core.stats.job_ledger import JobFindings, JobGroup, JobSummary
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.probes.base import find_hosts
from raftchaos.model.reasons.assertions import DefectiveJobs, JobsCounted
from raftchaos.model.redaction import redact_load
from raftchaos.model.state import probe_failures
from raftchaos.probes.base import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.write_audit.job_operations import JobOperations

LEDGER_ID = "raftchaos-0123456789ab"
JOB_ID = f"{LEDGER_ID}-1-j"
ALL_DONE = JobFindings(JobSummary(accepted=10, done=10), waited_seconds=9, drain_seconds=4)
TWO_NOT_DONE = JobFindings(JobSummary(accepted=10, done=8, not_done=JobGroup(2, (JOB_ID,), 65, 59)), 60, None)
ONE_DONE_TWICE = replace(ALL_DONE, summary=replace(ALL_DONE.summary, done_twice=JobGroup(1, (JOB_ID,), 9, 9)))


def load_of(read: Any, **ledger: Any) -> LoadParameters:
    document = {"command": ["enqueue", "secret"], "requestsPerSecond": 1, "audit": {"read": read, **ledger}}
    return convert(document, LoadParameters)


# ---- Documents


@pytest.mark.parametrize(
    "load",
    [
        load_of(None),
        load_of("redis://cache"),
        load_of("http://shop/{record}"),
        load_of({"file": "done"}, retries=1),
        load_of({"file": "done"}, allow=["lost"]),
        replace(load_of({"file": "done"}), audit=None),
        replace(load_of({"file": "done"}), url="http://shop/{record}"),
        replace(load_of({"file": "done"}), url="redis://cache", command=None),
    ],
)
def test_fields_that_do_not_fit_a_load_of_jobs_are_rejected(load: LoadParameters) -> None:
    assert load_of({"file": "done"}, allow=["duplicated"], backlog=5).validate() is None
    assert load.validate() is not None


@pytest.mark.parametrize(
    ("read", "hosts"), [({"command": ["list", "secret"]}, []), ("http://me:secret@shop/done", ["shop"])]
)
def test_secrets_are_hidden_and_hosts_are_found_in_each_form_of_read(read: Any, hosts: list[str]) -> None:
    assert "secret" not in str(redact_load(load_of(read)))
    assert list(find_hosts(LoadParameters, load_of(read).to_document())) == hosts


# ---- What a peer allows


async def test_a_peer_without_plugins_runs_no_producer() -> None:
    with pytest.raises(ProbeUnavailableError, match="no plug-in folder"):
        await JobOperations(load_of({"file": "done"}), ProbePolicy()).run("submit", JOB_ID)


async def test_the_sandbox_can_pass_only_ids(tmp_path: Path) -> None:
    with pytest.raises(ProbeUnavailableError, match="not the ID"):
        await JobOperations(load_of({"file": "done"}), ProbePolicy(tmp_path)).run("submit", f"{JOB_ID}\nmore")


async def test_a_private_file_is_read_only_if_it_is_in_the_plugin_folder(tmp_path: Path) -> None:
    private = tmp_path / "done"
    private.write_text(JOB_ID)
    private.chmod(0o600)
    (tmp_path / "link").symlink_to(private)

    async def read(file: str) -> Any:
        operations = JobOperations(load_of({"file": file}), ProbePolicy(tmp_path))
        try:
            return await operations.run("read", LEDGER_ID)
        finally:
            await operations.close()

    assert await read("done") == ([(1, 1)], False)
    for file in (str(private), "link"):
        with pytest.raises(ProbeUnavailableError, match="CompletionsUnreadable"):
            await read(file)


# ---- Evaluation


@pytest.mark.parametrize(
    ("findings", "code", "held"),
    [
        ([ALL_DONE], "jobsCounted", True),
        ([ALL_DONE, TWO_NOT_DONE], "jobsCounted", False),
        ([ONE_DONE_TWICE], "jobsCounted", False),
        ([replace(ALL_DONE, lasting_refusal=probe_failures.JobRefused("error"))], "jobsStillRefused", False),
        ([], "jobsNotCounted", None),
        ([replace(ALL_DONE, failure=probe_failures.ProducerExited(1))], "jobsNotCounted", None),
        ([replace(TWO_NOT_DONE, failure=probe_failures.ProducerExited(1))], "jobsCounted", False),
        ([replace(TWO_NOT_DONE, failure=probe_failures.CompletionsTruncated())], "jobsNotCounted", None),
        ([replace(TWO_NOT_DONE, failure=probe_failures.CompletionsUnreadable(""))], "jobsNotCounted", None),
    ],
)
def test_a_pass_needs_all_evidence_and_a_failure_only_its_own(
    findings: list[JobFindings], code: str, held: bool | None
) -> None:
    result = evaluate_jobs("mail", findings, allows_duplicates=False)

    assert (result.reason.code, result.passed) == (code, held)


def test_repeated_jobs_can_be_allowed_but_a_lost_ledger_never_passes() -> None:
    assert evaluate_jobs("mail", [ONE_DONE_TWICE], allows_duplicates=True).passed is True
    assert evaluate_jobs("mail", [ALL_DONE], allows_duplicates=True, has_lost_ledger=True).passed is None


def test_the_times_of_jobs_count_from_the_end_of_the_faults() -> None:
    reason = evaluate_jobs("mail", [TWO_NOT_DONE], allows_duplicates=False).reason

    assert isinstance(reason, JobsCounted)
    assert reason.not_done == DefectiveJobs(2, JOB_ID, -5, 1)


def test_the_backlog_must_drain_within_the_limit() -> None:
    assert evaluate_drain("mail", [ALL_DONE], 4).passed is True
    assert evaluate_drain("mail", [ALL_DONE], 3).passed is False
    assert evaluate_drain("mail", [TWO_NOT_DONE], 100).passed is False
    assert evaluate_drain("mail", [ALL_DONE], 4, has_lost_ledger=True).passed is None
