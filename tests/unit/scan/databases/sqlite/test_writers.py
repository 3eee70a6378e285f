"""Tests of which threads the faults in SQLite pass over."""

import contextlib
import os
import sqlite3

import pytest

from raftchaos.capture.messages import SqliteEvent, SqliteStep
from raftchaos.scan.databases.sqlite.database import SqliteDatabase
from raftchaos.scan.databases.sqlite.faults import TransactionFault
from raftchaos.scan.databases.sqlite.session import SqliteDatabases
from raftchaos.scan.databases.sqlite.writers import WritingThreads
from raftchaos.scan.model.sqlite import COMMIT, FAILURE_FAULT, TransactionSelector
from raftchaos.scan.model.trace import TrialFault

HEARTBEAT = "UPDATE heartbeats"
ORDER = "INSERT orders"
VISIT = "INSERT visits"
THREAD = 7


@pytest.mark.parametrize(
    ("past_writes", "earlier", "own_write", "is_bystander"),
    [
        pytest.param([HEARTBEAT], (), ORDER, True, id="only a heartbeat"),
        pytest.param([], (), ORDER, False, id="a new thread"),
        pytest.param([HEARTBEAT, VISIT, HEARTBEAT], (), ORDER, False, id="has served another request"),
        pytest.param([HEARTBEAT], (), HEARTBEAT, False, id="the request makes the same write"),
        pytest.param([HEARTBEAT], (None,), ORDER, False, id="the request may have begun with that write"),
        pytest.param([HEARTBEAT, HEARTBEAT], (None,), ORDER, True, id="more writes than the request begins with"),
    ],
)
def test_a_bystander_has_only_written_in_the_background(past_writes, earlier, own_write, is_bystander):
    threads = WritingThreads(lambda name: name == HEARTBEAT)
    for name in past_writes:
        threads.note_transaction(THREAD, {name})

    assert threads.is_bystander(THREAD, TransactionSelector("POST /orders", earlier, (own_write,))) is is_bystander


class Service:
    """Writes to a real file, and reports SQLite's steps as the supervisor would."""

    def __init__(self, path, connection):
        self._connection = connection
        calls = SqliteDatabases(str, lambda *_: None).calls
        self.database = SqliteDatabase("shop.db", str(path), calls, lambda: True, lambda name: "heartbeats" in name)

    async def insert(self, table, thread):
        """Return whether the row was stored."""

        async def report(step):
            event = SqliteEvent(1, step, os.fsencode(self.database.path), os.getpid(), thread, at=0.0)
            return await self.database.handle(event)

        error = await report(SqliteStep.LOCK) or await report(SqliteStep.WRITE)
        if error is None:
            self._connection.execute(f"INSERT INTO {table} DEFAULT VALUES")
        await report(SqliteStep.UNLOCK)
        return error is None

    def fail_next_order(self):
        fault = TrialFault("full-disk", "shop.db", FAILURE_FAULT, {"call": {"name": COMMIT}})
        self.database.faults = [TransactionFault(fault, TransactionSelector("POST /orders", (), (ORDER,)))]
        return self.database.faults[0]


@pytest.fixture
def service(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "shop.db", autocommit=True)) as connection:
        for table in ("heartbeats", "orders"):
            connection.execute(f"CREATE TABLE {table} (id INTEGER PRIMARY KEY)")
        yield Service(tmp_path / "shop.db", connection)


async def test_a_fault_passes_over_a_heartbeat(service):
    await service.insert("heartbeats", thread=1)
    service.fail_next_order()

    assert await service.insert("heartbeats", thread=1)
    assert not await service.insert("orders", thread=2)


async def test_a_fault_that_has_passed_over_its_transaction_takes_no_other(service):
    await service.insert("heartbeats", thread=1)
    fault = service.fail_next_order()

    assert await service.insert("orders", thread=1)
    assert await service.insert("heartbeats", thread=1)
    assert not fault.calls


async def test_no_thread_is_passed_over_in_a_service_whose_threads_do_both(service):
    await service.insert("heartbeats", thread=1)
    await service.insert("orders", thread=1)
    await service.insert("heartbeats", thread=2)  # The service has restarted.
    service.fail_next_order()

    assert not await service.insert("orders", thread=2)
