"""Tests of the producer, the completion readers and the tracker, with real commands and files."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as HttpServer

from raftchaos.measurements import probe_failures
from raftchaos.measurements.probe_failures import JobLedgerFailure, JobRefused, ResponseTimeout
from raftchaos.probes.jobs.commands import Command, user_command
from raftchaos.probes.jobs.completions import CommandReader, FileReader, UrlReader
from raftchaos.probes.jobs.errors import JobLedgerError
from raftchaos.probes.jobs.producer import CommandProducer
from raftchaos.probes.jobs.tracker import JobTracker
from raftchaos.probes.results.job_ledger import JobLedger
from tests.support.waiting import until


def shell(script: str) -> Command:
    return user_command(["sh", "-c", script])


def append(path: Path, text: str) -> None:
    with path.open("a") as file:
        file.write(text)


@pytest.fixture
def done(tmp_path: Path) -> Path:
    return tmp_path / "done.log"


@pytest.fixture
def reader(done: Path) -> Iterator[FileReader]:
    with contextlib.closing(FileReader(done, "run")) as file_reader:
        yield file_reader


# ---- The producer


async def test_an_error_may_have_several_lines() -> None:
    producer = CommandProducer(shell("read id; echo Error: $id; echo details; read id; echo ok; read id"))
    try:
        assert await producer.submit("a") == JobRefused("Error: a")
        assert await producer.submit("b") is None
    finally:
        await producer.close()


@pytest.mark.parametrize(
    ("script", "failure"),
    [
        ("echo first >&2; echo last >&2; exit 3", probe_failures.ProducerExited(3, "last")),
        ("echo connected; cat", probe_failures.ProducerOutputInvalid("connected")),
        ("echo okay; cat", probe_failures.ProducerOutputInvalid("okay")),
        (r"read id; printf 'ok\nok\n'; cat", probe_failures.ProducerOutputInvalid("ok", is_extra_reply=True)),
        ("head -c 300000 /dev/zero", probe_failures.ProducerOutputInvalid("a line of more than 64 KiB")),
    ],
    ids=["exit", "banner", "nearly ok", "two replies", "endless line"],
)
async def test_a_broken_producer_fails_for_good(script: str, failure: JobLedgerFailure) -> None:
    producer = CommandProducer(shell(script))
    try:
        for job_id in "ab":
            with pytest.raises(JobLedgerError) as raised:
                await producer.submit(job_id)
            assert raised.value.failure == failure
    finally:
        await producer.close()


async def test_a_silent_producer_is_unresponsive() -> None:
    producer = CommandProducer(shell("cat >/dev/null"), timeout_seconds=0.05)
    with pytest.raises(JobLedgerError) as raised:
        await producer.submit("a")
    await producer.close()

    assert raised.value.failure == probe_failures.ProducerUnresponsive(0.05)


async def test_a_missing_producer_is_reported() -> None:
    with pytest.raises(JobLedgerError) as raised:
        await CommandProducer(user_command(["./missing"])).submit("a")

    assert isinstance(raised.value.failure, probe_failures.ProducerNotStarted)


async def test_closing_ends_a_producer_that_ignores_the_end_of_its_input() -> None:
    producer = CommandProducer(shell("read id; echo error $$; exec sleep 60"))
    refusal = await producer.submit("a")
    await producer.close()

    assert refusal is not None
    assert not psutil.pid_exists(int(refusal.error.split()[1]))


async def test_a_late_reply_belongs_to_its_own_job(tmp_path: Path, done: Path, reader: FileReader) -> None:
    gate = tmp_path / "gate"
    script = f"read id; until [ -e {gate} ]; do sleep 0.02; done; echo error; read id; echo $id >{done}; echo ok; cat"
    ledger = JobLedger("run")
    async with JobTracker(ledger, CommandProducer(shell(script)), reader) as tracker:
        assert [await tracker.submit(0.05), await tracker.submit(0.05)] == [ResponseTimeout(0.05)] * 2
        gate.touch()
        assert await tracker.submit(30) is None
        await until(lambda: not ledger.backlog())

    assert [(job.reply, job.completions) for job in ledger.jobs()] == [("refused", 0), ("accepted", 1)]


async def test_undone_jobs_and_an_unreadable_source_are_told_apart(done: Path, reader: FileReader) -> None:
    async with JobTracker(JobLedger("run"), CommandProducer(shell("read id; echo ok; cat")), reader) as tracker:
        await tracker.submit()
        await tracker.refresh()
        assert (tracker.ledger.backlog(), tracker.read_failure) == (1, None)
        os.mkfifo(done)
        await tracker.refresh()
        assert isinstance(tracker.read_failure, probe_failures.CompletionsUnreadable)


# ---- The readers


async def test_only_complete_ids_of_this_run_count(done: Path, reader: FileReader) -> None:
    assert await reader.read() == {}
    append(done, 'other-1-j\n{"id": "run-10-j"}\nrun-1')
    assert await reader.read() == {10: 1}
    append(done, "2-j\nrun-10-j")
    assert await reader.read() == {10: 2, 12: 1}


async def test_a_rotated_file_is_still_read(done: Path, reader: FileReader) -> None:
    append(done, "run-1-j\n")
    await reader.read()
    os.rename(done, done.with_suffix(".1"))
    append(done.with_suffix(".1"), "run-2-j\n")
    append(done, "run-3-j\nrun-1-j\n")

    assert await reader.read() == {1: 2, 2: 1, 3: 1}
    assert not reader.has_gaps


async def test_a_file_that_is_replaced_by_a_longer_copy_is_not_counted_again(done: Path, reader: FileReader) -> None:
    append(done, "run-1-j\n")
    await reader.read()
    append(done.with_suffix(".new"), "run-1-j\nrun-2-j\n")
    done.with_suffix(".new").rename(done)

    assert await reader.read() == {1: 1, 2: 1}


async def test_truncation_is_noticed_even_if_the_file_has_grown_again(done: Path, reader: FileReader) -> None:
    append(done, "run-1-j\n")
    await reader.read()
    os.truncate(done, 0)
    append(done, "run-2-j\nrun-3-j\n")

    assert await reader.read() == {1: 1, 2: 1, 3: 1}
    assert reader.has_gaps


async def test_the_output_of_a_command_counts_only_if_it_succeeds() -> None:
    assert await CommandReader(shell("echo run-1-j run-2-j run-1-j"), "run").read() == {1: 2, 2: 1}
    with pytest.raises(JobLedgerError) as raised:
        await CommandReader(shell("echo run-1-j; echo denied >&2; exit 2"), "run").read()

    assert raised.value.failure == probe_failures.CompletionsUnreadable("the command exited with code 2: denied")


async def test_a_response_counts_only_if_it_is_a_success() -> None:
    async def list_jobs(_: web.Request) -> web.Response:
        return web.json_response(["run-1-j", "run-1-j"])

    application = web.Application()
    application.router.add_get("/done", list_jobs)
    async with HttpServer(application) as server:
        assert await UrlReader(str(server.make_url("/done")), "run").read() == {1: 2}
        with pytest.raises(JobLedgerError):
            await UrlReader(str(server.make_url("/other")), "run").read()
