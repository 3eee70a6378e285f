"""Tests of what a node's job ledger concludes, with a producer command that does each job itself."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from msgspec import convert
from msgspec.structs import replace

from raftchaos.core.evaluation.job_ledger import evaluate_drain, evaluate_jobs
from raftchaos.core.stats.job_ledger import JobFindings
from raftchaos.core.stats.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.jobs import audit
from raftchaos.jobs.tracker import JobTracker
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.state.probe_failures import CompletionsTruncated, ProducerUnresponsive
from raftchaos.probes.base import ProbePolicy
from raftchaos.probes.privileged_ops import PrivilegedOperation
from raftchaos.probes.write_audit.jobs import JobRecorder

PRODUCER = """#!/bin/sh
while read id; do
  if [ -e hang ]; then read id; exit; fi
  if [ -e refuse ]; then echo error not connected; continue; fi
  if [ -e postpone ]; then echo $id >>waiting; else echo $id >>done; fi
  echo ok
done
"""


class Node:
    """The ledger of one node, whose first job is done."""

    def __init__(self, folder: Path) -> None:
        (folder / "enqueue").write_text(PRODUCER)
        (folder / "enqueue").chmod(0o755)
        document = {"command": ["enqueue"], "requestsPerSecond": 1, "audit": {"read": {"file": "done"}}}
        load = convert(document, LoadParameters)
        self.operation = PrivilegedOperation(load, ProbePolicy(folder))
        self.run_privileged = self.operation.run
        self._assignment = WriteAuditRequest(load, 1, is_due=False, read_timeout_seconds=60, recovery_seconds=600)
        self.recorder = JobRecorder(self._assignment, self, lambda: True)  # type: ignore[arg-type]

    def begin_faults(self) -> None:
        self.recorder.update(replace(self._assignment, have_faults_begun=True))

    def end_faults(self, seconds_ago: float = 0.0) -> None:
        ended_ms = int(1000 * (time.time() - seconds_ago))
        self.recorder.update(replace(self._assignment, have_faults_begun=True, is_due=True, faults_ended_ms=ended_ms))

    async def wait_for(self, condition: Callable[[WriteAuditStatus], bool]) -> WriteAuditStatus:
        async with asyncio.timeout(60):
            while not condition(status := self.recorder.take_report()):  # noqa: ASYNC110 - Reports are polled.
                await asyncio.sleep(0.02)
        return status

    async def findings(self) -> JobFindings:
        status = await self.wait_for(lambda status: status.is_final)
        assert status.job_findings is not None
        return status.job_findings


@pytest.fixture
def skip_time(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Provide a function that advances the ledger's clock by some seconds."""
    skipped: list[float] = []
    monkeypatch.setattr(JobTracker, "now", staticmethod(lambda: time.monotonic() + sum(skipped)))
    return skipped.append


@pytest.fixture
async def node(tmp_path: Path, skip_time: object, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    monkeypatch.setattr(audit, "_FURTHER_JOBS_SECONDS", 0.5)
    node = Node(tmp_path)
    task = asyncio.create_task(node.recorder.run())
    try:
        await node.recorder.write()
        await node.wait_for(lambda status: status.failure is None)
        node.begin_faults()
        yield node
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        await node.operation.close()


async def test_the_drain_time_includes_the_time_until_the_node_learns_that_the_faults_have_ended(
    node: Node, tmp_path: Path, skip_time: Callable[[float], None]
) -> None:
    (tmp_path / "postpone").touch()
    await node.recorder.write()
    (tmp_path / "postpone").unlink()
    skip_time(100)
    with (tmp_path / "done").open("a") as done:
        done.write((tmp_path / "waiting").read_text())
    node.end_faults(seconds_ago=90)
    await node.recorder.write()

    assert evaluate_drain("mail", [await node.findings()], limit_seconds=80).passed is False


async def test_a_clock_that_is_ahead_does_not_use_up_the_time_for_the_recovery(node: Node) -> None:
    node.end_faults(seconds_ago=3600)
    await node.recorder.write()

    assert (await node.findings()).waited_seconds < 600


async def test_a_producer_that_hangs_after_one_job_does_not_pass(
    node: Node, tmp_path: Path, skip_time: Callable[[float], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.recorder.write()
    (tmp_path / "hang").touch()
    node.end_faults(seconds_ago=3600)
    monkeypatch.setattr(node.recorder, "_timeout_seconds", 0.1)  # The next job will never get a reply.
    await node.recorder.write()
    skip_time(10)

    assert isinstance((await node.findings()).failure, ProducerUnresponsive)


async def test_a_producer_that_accepts_one_job_and_then_refuses_does_not_pass(
    node: Node, tmp_path: Path, skip_time: Callable[[float], None]
) -> None:
    node.end_faults()
    await node.recorder.write()
    (tmp_path / "refuse").touch()
    await node.recorder.write()
    skip_time(601)

    assert evaluate_jobs("mail", [await node.findings()], allows_duplicates=False).passed is False


async def test_a_file_that_is_trimmed_does_not_prove_that_a_job_was_repeated(node: Node, tmp_path: Path) -> None:
    await node.recorder.write()
    await node.wait_for(lambda status: status.backlog == 0)
    _, *later_lines = (tmp_path / "done").read_text().splitlines(keepends=True)
    (tmp_path / "done").write_text("".join(later_lines))
    node.end_faults()
    await node.recorder.write()
    findings = await node.findings()

    assert findings.failure == CompletionsTruncated()
    assert evaluate_jobs("mail", [findings], allows_duplicates=False).passed is None
