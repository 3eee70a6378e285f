"""Tests of job ledgers in pytest, with a sample worker on a real Redis."""

from __future__ import annotations

import contextlib
import functools
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.probes.jobs.errors import JobLedgerError
from raftchaos.probes.results.probe_failures import CompletionsUnreadable
from raftchaos.testing.chaos import Chaos
from raftchaos.testing.job_audit import JobsFailed
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import job_queue, real_servers


@pytest.fixture
def redis_port(tmp_path: Path) -> Iterator[int]:
    with real_servers.redis(tmp_path) as port:
        yield port


@contextlib.contextmanager
def worker(port: int, done_file: Path, behavior: str) -> Iterator[None]:
    with subprocess.Popen([sys.executable, job_queue.__file__, str(port), str(done_file), behavior]) as process:
        try:
            yield
        finally:
            process.kill()


@pytest.mark.parametrize("behavior", ["sound", "stranding"])
@pytest.mark.servers
def test_the_fixture_counts_jobs(raftchaos: Chaos, redis_port: int, tmp_path: Path, behavior: str) -> None:
    done_file = tmp_path / "done"
    is_sound = behavior == "sound"
    with (
        job_queue.connect(redis_port) as client,
        raftchaos.proxy("redis", f"127.0.0.1:{redis_port}") as proxy,
        worker(int(proxy.address.rpartition(":")[2]), done_file, behavior),
        contextlib.nullcontext() if is_sound else pytest.raises(JobsFailed, match="not done after"),
        raftchaos.audit_jobs(
            write=functools.partial(client.rpush, "waiting"),
            read=done_file if is_sound else lambda: done_file.read_text().split(),
            backlog=10,
            recovery_timeout_seconds=60 if is_sound else 1,
        ) as jobs,
        proxy.reset_peer() as fault,
    ):
        # The client replaces an idle connection silently, so the worker may not notice the first reset.
        wait_until(lambda: fault.affected >= 3, 30, "the worker tries to reconnect")

    assert (jobs.summary.not_done.count == 0) is is_sound
    assert {job.id for job in jobs if job.delay_seconds is not None} <= set(done_file.read_text().split())
    assert jobs.summary.accepted >= 10


def test_the_fixture_does_not_pass_if_it_cannot_read(raftchaos: Chaos) -> None:
    lists: list[list[str]] = [[]]
    done = lists[0]
    with (
        pytest.raises(JobLedgerError) as raised,
        raftchaos.audit_jobs(write=done.append, read=lambda: lists[0], recovery_timeout_seconds=0),
    ):
        lists.clear()

    assert raised.value.failure == CompletionsUnreadable("IndexError: list index out of range")
