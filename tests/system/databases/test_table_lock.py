"""The shared lock makes two copies of a trigger or a procedure read before either updates, and it always ends."""

import asyncio
import contextlib
import signal
import subprocess
import sys
import time

import pytest

from raftchaos.common.limits import SCAN_LEASE
from raftchaos.scan.databases.reader import LockFailed
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.read_databases import DEPENDENCY, ReadService

pytestmark = pytest.mark.servers

DEPOSIT = "SELECT balance INTO b FROM account WHERE id = 1; UPDATE account SET balance = b + 5 WHERE id = 1;"
UPDATE = "UPDATE account SET balance = 1"
HOLDER = """
import asyncio, sys
from tests.support.read_databases import DEPENDENCY, SqlServer, read_service

async def hold():
    async with read_service(SqlServer(sys.argv[1], int(sys.argv[2])), sys.argv[3]) as service:
        service.run("SELECT 1")
        await service.tables()
        async with service.rows.lock(DEPENDENCY, ["account"], 100):
            print("locked", flush=True)
            await asyncio.sleep(100)

asyncio.run(hold())
"""


@pytest.fixture(autouse=True)
async def account(service: ReadService) -> None:
    # MySQL would rather count the rows in the small index, which locks none of them.
    service.run(
        "CREATE TABLE account (id int PRIMARY KEY, balance int, owner int UNIQUE, note text)",
        "INSERT INTO account VALUES (1, 0, 1, '')",
    )
    await service.tables()


def count_waiting(service: ReadService) -> int:
    query = "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'UPDATE account%'"
    if service.server.is_postgresql:
        query = "SELECT count(*) FROM pg_locks WHERE NOT granted"
    return int(service.server.administer(query)[0][0])


async def start_waiting(service: ReadService, *statements: str) -> asyncio.Future[list[object]]:
    """Run each statement on a connection of its own, and return once all of them wait for the lock."""
    running = asyncio.gather(*(asyncio.to_thread(service.connect(), statement) for statement in statements))
    await asyncio.to_thread(wait_until, lambda: count_waiting(service) == len(statements), 10, "the statements wait")
    assert not (await asyncio.wait([running], timeout=0.2))[0]
    return running


async def test_two_copies_behind_the_lock_lose_an_update(service: ReadService) -> None:
    if service.server.is_postgresql:
        service.run(f"CREATE PROCEDURE deposit() LANGUAGE plpgsql AS 'DECLARE b int; BEGIN {DEPOSIT} END'")
    else:
        service.run(f"CREATE PROCEDURE deposit() BEGIN DECLARE b int; {DEPOSIT} END")
    async with service.rows.lock(DEPENDENCY, ["account"], 30):
        copies = await start_waiting(service, "CALL deposit()", "CALL deposit()")
        assert (await service.tables())["account"].limit is None
    await copies
    assert service.run("SELECT balance FROM account") == [(5,)]


async def test_a_cancellation_releases_the_lock(service: ReadService) -> None:
    is_locked = asyncio.Event()

    async def hold() -> None:
        async with service.rows.lock(DEPENDENCY, ["account"], 100):
            is_locked.set()
            await asyncio.Event().wait()

    holding = asyncio.create_task(hold())
    await is_locked.wait()
    update = await start_waiting(service, UPDATE)
    holding.cancel()
    await asyncio.wait_for(update, 10)
    assert holding.cancelled()


async def test_a_lock_that_has_expired_is_an_error_and_costs_no_reading(service: ReadService) -> None:
    with pytest.raises(LockFailed):
        async with service.rows.lock(DEPENDENCY, ["account"], 1):
            await asyncio.wait_for(asyncio.to_thread(service.run, UPDATE), 10)
    assert (await service.tables())["account"].rows["1",][1] == "1"


async def test_a_lock_that_is_renewed_outlasts_the_lease(service: ReadService) -> None:
    async with service.rows.lock(DEPENDENCY, ["account"], 100):
        update = await start_waiting(service, UPDATE)
        assert not (await asyncio.wait([update], timeout=SCAN_LEASE + 1))[0]
    await asyncio.wait_for(update, 10)


async def test_the_server_ends_the_lock_of_a_frozen_scan(service: ReadService) -> None:
    command = [sys.executable, "-c", HOLDER, service.server.kind, str(service.server.port), service.account]
    holder = await asyncio.create_subprocess_exec(*command, cwd=REPOSITORY_ROOT, stdout=subprocess.PIPE)
    try:
        assert holder.stdout is not None
        assert await holder.stdout.readline() == b"locked\n"
        holder.send_signal(signal.SIGSTOP)
        await asyncio.wait_for(await start_waiting(service, UPDATE), 2 * SCAN_LEASE)
    finally:
        holder.kill()
        await holder.communicate()


async def test_the_wait_for_the_lock_is_bounded(service: ReadService) -> None:
    service.run("BEGIN", UPDATE)
    started_at = time.monotonic()
    with pytest.raises(LockFailed):
        async with service.rows.lock(DEPENDENCY, ["account"], 30):
            pytest.fail("an open transaction has written to the table")
    assert time.monotonic() - started_at < 10


async def test_an_unknown_table_or_one_without_row_locks_is_refused(service: ReadService) -> None:
    if not service.server.is_postgresql:
        service.run("CREATE TABLE other (n int) ENGINE MyISAM")
        await service.tables()
    async with contextlib.AsyncExitStack() as stack:
        with pytest.raises(LockFailed):
            await stack.enter_async_context(service.rows.lock(DEPENDENCY, ["account", "other"], 30))
