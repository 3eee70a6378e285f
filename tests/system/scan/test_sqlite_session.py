"""The transactions of a real SQLite appear in the trace, get their faults, and never wait for a scan that has ended."""

import asyncio
import contextlib
import os
import sys
import time
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from http import HTTPStatus
from pathlib import Path

import pytest

from raftchaos.capture.messages import Route, SqliteEvent
from raftchaos.capture.process import ProcessOptions, SupervisedProcess
from raftchaos.common import limits
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.proxy.results.calls import Call, CallOutcome
from raftchaos.scan.databases.sqlite.session import SqliteDatabases, SqliteSession
from raftchaos.scan.model.sqlite import COMMIT, FAILURE_FAULT, HOLD_FAULT
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.planning.sqlite import with_transaction
from raftchaos.scan.proxies.local import running_proxies
from raftchaos.scan.proxies.session import ProxySession
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.targets import ports
from tests.support.services.sqlite_counters import SOURCES, create_database

WAIT_SECONDS = 30


class DirectRouting:
    """The routing of a service whose only dependency is SQLite."""

    async def route(self, destination: str) -> Route:
        return Route()

    def record_untouched(self, destination: str, reason: object) -> None:
        pass


class Counters:
    """The service, and a scan's view of it."""

    def __init__(self, session: ProxySession) -> None:
        self.port = free_port()
        self.has_ended = False
        self.is_running = asyncio.Event()
        """A test clears it to keep the scan from answering."""
        self.is_running.set()
        self.databases = SqliteDatabases(os.path.basename, lambda name, database: None)
        self.databases.is_following = True
        self.tracer = Tracer(SqliteSession(session, self.databases, lambda: self.has_ended))

    async def listen(self, event: SqliteEvent) -> int | None:
        await self.is_running.wait()
        return await self.databases.handle(event)

    def send(self, path: str) -> int:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/{path}", b"", WAIT_SECONDS) as response:
                return int(response.status)
        except urllib.error.HTTPError as error:
            error.close()
            return error.code

    async def post(self, path: str) -> int:
        return await asyncio.to_thread(self.send, path)

    async def calls_of(self, path: str, status: int = HTTPStatus.OK) -> list[Call]:
        self.tracer.forget()
        assert await self.post(path) == status
        await self.tracer.refresh()
        return self.tracer.calls_since(0.0)

    async def inject(self, fault_type: str, path: str, name: str, **selector: str) -> None:
        fault = TrialFault(fault_type, "counters.db", fault_type, {"call": {"name": name, **selector}})
        await self.tracer.inject([with_transaction(fault, path, await self.calls_of(path))])

    async def hold_and_release(self, path: str) -> Call:
        """Send a request that meets the injected hold, let it end, and return the call as it was while held."""
        request = asyncio.create_task(self.post(path))
        await self.wait_until(self.tracer.affected_calls)
        (held,) = self.tracer.affected_calls()
        await self.tracer.revert_all()
        await request
        await self.tracer.refresh()
        return held

    async def wait_until(self, condition: Callable[[], object]) -> None:
        assert await self.tracer.wait_until(lambda: bool(condition()), WAIT_SECONDS)


@contextlib.asynccontextmanager
async def running_counters(folder: Path, journal: str = "wal") -> AsyncIterator[Counters]:
    create_database(folder, journal)
    async with running_proxies() as proxies, ProxySession(proxies) as session:
        counters = Counters(session)
        command = [sys.executable, str(SOURCES / "counters.py"), str(counters.port), "--threads"]
        process = SupervisedProcess(
            command, ProcessOptions(directory=folder, sqlite_listener=counters.listen), DirectRouting()
        )
        await process.start()
        try:
            origins = [f"http://127.0.0.1:{counters.port}"]
            assert await ports.wait_until_listening(origins, time.monotonic() + WAIT_SECONDS) is None
            yield counters
        finally:
            await process.stop(grace_seconds=0)


@pytest.mark.parametrize("journal", ["delete", "wal"])
async def test_each_transaction_is_named_by_its_rows_and_leaves_no_file(tmp_path: Path, journal: str) -> None:
    async with running_counters(tmp_path, journal) as counters:
        for _ in range(3):
            calls = await counters.calls_of("orders")
            assert [call.name for call in calls] == ["INSERT orders", COMMIT, "UPDATE atomic", COMMIT]
        assert "book" not in repr(calls)
        assert (await counters.databases.current["counters.db"].snapshot())["atomic"].rows == {1: (3,)}
        assert os.listdir(tmp_path) == ["counters.db"]


@pytest.mark.parametrize("journal", ["delete", "wal"])
async def test_only_the_selected_transaction_meets_a_full_disk(tmp_path: Path, journal: str) -> None:
    async with running_counters(tmp_path, journal) as counters:
        await counters.inject(FAILURE_FAULT, "orders", COMMIT, after="UPDATE atomic")
        await counters.calls_of("immediate")  # Other writers do not count.
        calls = await counters.calls_of("orders", HTTPStatus.INTERNAL_SERVER_ERROR)

        assert [call.outcome for call in calls if call.name == COMMIT] == [CallOutcome.ANSWERED, CallOutcome.ERROR]
        tables = await counters.databases.current["counters.db"].snapshot()
        assert (len(tables["orders"].rows), tables["atomic"].rows) == (2, {1: (1,)})


async def test_a_failure_that_another_writer_has_taken_does_not_count(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        await counters.inject(FAILURE_FAULT, "atomic", COMMIT)
        assert await counters.post("immediate") == HTTPStatus.INTERNAL_SERVER_ERROR
        await counters.wait_until(counters.tracer.affected_calls)
        assert await counters.post("atomic") == HTTPStatus.OK
        await counters.tracer.refresh()

        assert not counters.tracer.affected_calls()


async def test_a_hold_that_another_writer_has_taken_does_not_count(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        await counters.inject(HOLD_FAULT, "atomic", "UPDATE atomic")
        other_writer = asyncio.create_task(counters.post("immediate"))
        await counters.wait_until(counters.tracer.affected_calls)
        await counters.tracer.revert_all()
        assert await other_writer == HTTPStatus.OK
        await counters.tracer.refresh()

        assert not counters.tracer.affected_calls()


async def test_a_hold_that_another_writer_has_taken_does_not_show_that_a_transaction_gives_up(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        await counters.inject(HOLD_FAULT, "atomic", "UPDATE atomic")
        assert not (await counters.hold_and_release("immediate")).fails_if_locked

        await counters.inject(HOLD_FAULT, "atomic", "UPDATE atomic")
        assert await counters.post("atomic") == HTTPStatus.OK  # It is refused only once.
        await counters.tracer.revert_all()

        await counters.inject(HOLD_FAULT, "atomic", "UPDATE atomic")
        assert not (await counters.hold_and_release("atomic")).fails_if_locked


async def test_a_transaction_gives_up_even_if_the_one_that_records_its_error_waits(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        await counters.inject(HOLD_FAULT, "recorded", "UPDATE deferred")
        assert not (await counters.hold_and_release("recorded")).fails_if_locked

        await counters.inject(HOLD_FAULT, "recorded", "UPDATE deferred")
        assert await counters.post("recorded") == HTTPStatus.INTERNAL_SERVER_ERROR
        await counters.tracer.revert_all()

        await counters.inject(HOLD_FAULT, "recorded", "UPDATE deferred")
        assert (await counters.hold_and_release("recorded")).fails_if_locked


async def test_an_injected_busy_alone_affects_no_call(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        await counters.inject(HOLD_FAULT, "deferred", "UPDATE deferred")

        assert await counters.calls_of("deferred", HTTPStatus.INTERNAL_SERVER_ERROR) == []


async def test_the_end_of_the_scan_releases_a_held_transaction(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        await counters.inject(HOLD_FAULT, "atomic", "UPDATE atomic")
        request = asyncio.create_task(counters.post("atomic"))
        await counters.wait_until(counters.tracer.affected_calls)
        counters.has_ended = True
        await counters.wait_until(request.done)  # The exchanges go on, so the lease alone would not end the hold.

        assert request.result() == HTTPStatus.OK


async def test_a_late_answer_counts_as_a_lost_call_and_not_as_a_fault(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        await counters.inject(FAILURE_FAULT, "atomic", COMMIT)
        counters.is_running.clear()
        assert await counters.post("atomic") == HTTPStatus.OK
        await counters.tracer.refresh()  # This renews the lease, as a scan does during a slow reading.
        counters.is_running.set()
        await counters.wait_until(lambda: counters.tracer.dropped_calls)
        await counters.tracer.refresh()

        assert not counters.tracer.affected_calls()


async def test_a_scan_that_does_not_answer_delays_the_service_only_once(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        await counters.inject(FAILURE_FAULT, "atomic", COMMIT)
        counters.is_running.clear()

        async with asyncio.timeout(2 * limits.MAX_SQLITE_WAIT):
            assert [await counters.post("atomic") for _ in range(5)] == [HTTPStatus.OK] * 5


async def suspended_request(counters: Counters) -> Future[int]:
    """Send a request in a thread, and return once a hold keeps it suspended in a system call."""
    await counters.inject(HOLD_FAULT, "deferred", "UPDATE deferred")
    assert await counters.post("deferred") == HTTPStatus.INTERNAL_SERVER_ERROR  # It does not wait if it is refused.
    await counters.tracer.revert_all()
    await counters.inject(HOLD_FAULT, "deferred", "UPDATE deferred")
    pool = ThreadPoolExecutor()
    request = pool.submit(counters.send, "deferred")
    pool.shutdown(wait=False)
    await counters.wait_until(counters.tracer.affected_calls)
    return request


async def test_a_suspended_transaction_outlasts_the_lease_while_the_scan_runs(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        request = await suspended_request(counters)
        await counters.tracer.watch(limits.SCAN_LEASE + 1)
        assert not request.done()
        await counters.tracer.revert_all()
        assert await asyncio.wrap_future(request) == HTTPStatus.OK
        await counters.tracer.refresh()

        assert counters.tracer.affected_calls()
        assert not counters.tracer.dropped_calls


@pytest.mark.timing
async def test_a_frozen_scan_releases_a_suspended_transaction_within_three_seconds(tmp_path: Path) -> None:
    async with running_counters(tmp_path) as counters:
        request = await suspended_request(counters)

        assert request.result(timeout=3) == HTTPStatus.OK  # This blocks the event loop, which freezes the scan.
        await counters.wait_until(lambda: counters.tracer.dropped_calls)
