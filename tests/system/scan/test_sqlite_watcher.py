"""A scan names the SQLite databases that its service writes and that get no faults, and no others."""

import asyncio
import contextlib
import json
import os
import shlex
import sqlite3
import subprocess
import sys
import time
import urllib.request
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.targets import ports
from raftchaos.scan.targets.process import LoggedCommand
from raftchaos.scan.targets.sqlite_files import SqliteWatch
from tests.support.live_scans import live_scan
from tests.support.services import sqlite_service
from tests.support.services.real_servers import redis

SERVICE = (sys.executable, sqlite_service.__file__)
WAIT_SECONDS = 30
QUICK_CHECK = "--check=wrong_status"
PRODUCER = """
import socket, sys
redis = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
for line in sys.stdin:
    redis.sendall(f"RPUSH jobs {line.strip()}\\r\\n".encode())
    redis.recv(100)
    print("ok", flush=True)
"""


@pytest.fixture(autouse=True)
def working_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@dataclass
class WatchedService:
    watch: SqliteWatch
    command: LoggedCommand
    origin: str

    async def request(self) -> None:
        response = await asyncio.to_thread(urllib.request.urlopen, self.origin, timeout=WAIT_SECONDS)
        response.close()

    async def request_until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(WAIT_SECONDS):
            while not condition():
                await self.request()

    async def written_files(self) -> list[str]:
        """Return the written files as they are now. The watcher answers a command only after a further sample."""
        await self.watch.count_writes()
        return self.watch.written_files()


@contextlib.asynccontextmanager
async def watched_service(*arguments: str) -> AsyncIterator[WatchedService]:
    port = free_port()
    origin = f"http://127.0.0.1:{port}"
    async with LoggedCommand([*SERVICE, f"--port={port}", *arguments]) as command, contextlib.AsyncExitStack() as stack:
        watch = SqliteWatch()
        stack.push_async_callback(watch.close)
        await watch.watch_command(command)
        await command.start()
        assert await ports.wait_until_listening([origin], time.monotonic() + WAIT_SECONDS) is None
        await watch.count_writes()
        yield WatchedService(watch, command, origin)


@pytest.mark.parametrize("synchronous", ["full", "off"])
@pytest.mark.parametrize("connection", ["kept", "brief", "child"])
@pytest.mark.parametrize("journal", ["delete", "wal"])
async def test_a_written_database_is_found(journal: str, connection: str, synchronous: str) -> None:
    os.mkdir("var")
    options = (f"--journal={journal}", f"--connection={connection}", f"--synchronous={synchronous}")
    async with watched_service("var/my notes", *options) as service:
        await service.request_until(service.watch.written_files)
    assert service.watch.written_files() == ["var/my notes"]


async def test_a_database_outside_the_working_folder_is_found(tmp_path_factory: pytest.TempPathFactory) -> None:
    async with watched_service(str(tmp_path_factory.mktemp("data") / "notes.db"), "--connection=brief") as service:
        await service.request_until(service.watch.written_files)
    assert service.watch.written_files() == ["$TMPDIR/notes.db"]


@pytest.mark.parametrize("connection", ["kept", "brief"])
@pytest.mark.parametrize("journal", ["delete", "wal"])
async def test_the_writes_of_a_start_or_an_exit_do_not_count(journal: str, connection: str) -> None:
    async with watched_service("notes.db", "--reads", f"--journal={journal}", f"--connection={connection}") as service:
        await service.request_until(service.watch.opened_files)
        for _ in range(20):
            await service.request()
        assert await service.written_files() == []
        await service.command.start()
        assert await ports.wait_until_listening([service.origin], time.monotonic() + WAIT_SECONDS) is None
        await service.request()
    assert (service.watch.opened_files(), service.watch.written_files()) == (["notes.db"], [])


@pytest.mark.parametrize("journal", ["delete", "wal"])
@pytest.mark.parametrize("service_writes", [False, True])
async def test_the_writes_of_another_program_do_not_count(journal: str, service_writes: bool) -> None:
    options = () if service_writes else ("--reads",)
    async with watched_service("notes.db", f"--journal={journal}", *options) as service:
        for name in ("notes.db", "other.db"):
            with contextlib.closing(sqlite3.connect(name, isolation_level=None)) as connection:
                connection.execute("BEGIN IMMEDIATE")
                await service.watch.count_writes()  # The watcher has then seen the lock.
                connection.execute("CREATE TABLE fixtures (name)")
                connection.execute("COMMIT")
        await service.request()
        if service_writes:
            await service.request_until(service.watch.written_files)
        assert await service.written_files() == (["notes.db"] if service_writes else [])


@pytest.mark.parametrize(("options", "written"), [((), ["notes.db"]), (("--reads",), [])])
async def test_the_requests_that_are_learned_after_a_restart_are_watched_too(
    options: tuple[str, ...], written: list[str]
) -> None:
    async with watched_service("notes.db", *options) as service:
        await service.command.start()
        assert await ports.wait_until_listening([service.origin], time.monotonic() + WAIT_SECONDS) is None
        await service.watch.resume()
        for _ in range(20):
            await service.request()
        assert await service.written_files() == written
    assert not service.watch.has_failed


async def test_the_data_file_of_coverage_is_left_out() -> None:
    program = """
import coverage, sqlite3
data = coverage.CoverageData("measured")
notes = sqlite3.connect("notes.db", isolation_level=None)
notes.execute("CREATE TABLE notes (text)")
for line in range(1, 10_000):
    data.add_lines({"shop.py": [line]})
    if line > 50:
        notes.execute("INSERT INTO notes VALUES ('a note')")
"""
    watch = SqliteWatch()
    async with LoggedCommand([sys.executable, "-c", program]) as command, contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(watch.close)
        await watch.watch_command(command)
        await watch.count_writes()
        await command.start()
        async with asyncio.timeout(WAIT_SECONDS):
            while "notes.db" not in watch.written_files() or os.stat("notes.db").st_size < 10_000:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
    assert watch.written_files() == ["notes.db"]


# ---- Whole scans


@dataclass
class Machine:
    """A Redis server."""

    redis_port: int

    def service(self, *arguments: str) -> list[str]:
        return [*SERVICE, "notes.db", f"--redis=127.0.0.1:{self.redis_port}", *arguments]

    def scan(self, *arguments: str) -> Any:
        with live_scan() as command:
            scan = subprocess.run([*command, "--output=json", *arguments], capture_output=True, text=True, check=False)
        assert "Traceback" not in scan.stderr
        assert "Could not check" not in scan.stderr
        return json.loads(scan.stdout)


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    folder = tmp_path_factory.mktemp("servers")
    with redis(folder) as redis_port:
        yield Machine(redis_port)


@pytest.mark.servers
def test_a_scan_lists_the_database_of_a_service_whose_rows_it_may_not_read(machine: Machine) -> None:
    port = free_port()
    service = machine.service(f"--port={port}", "--connection=brief")
    report = machine.scan(f"--url=http://127.0.0.1:{port}/", QUICK_CHECK, "--no-rows", "--", *service)
    assert report["result"]["sqliteFiles"] == ["notes.db"]


@pytest.mark.servers
def test_a_scan_does_not_list_what_its_own_restarts_write(machine: Machine) -> None:
    port = free_port()
    service = machine.service(f"--port={port}", "--journal=wal", "--reads")
    report = machine.scan(f"--url=http://127.0.0.1:{port}/", "--check=startup", "--no-rows", "--", *service)
    with contextlib.closing(sqlite3.connect("notes.db")) as connection:
        assert len(connection.execute("SELECT * FROM notes").fetchall()) > 1
    assert not report["result"].get("sqliteFiles")


@pytest.mark.servers
def test_a_scan_lists_the_database_of_a_batch_job(machine: Machine) -> None:
    report = machine.scan("--check=timeout", "--", *machine.service("--connection=brief"))
    assert report["result"]["sqliteFiles"] == ["notes.db"]


@pytest.mark.servers
def test_a_scan_lists_the_database_of_a_worker(machine: Machine) -> None:
    producer = shlex.join([sys.executable, "-c", PRODUCER, str(machine.redis_port)])
    worker = machine.service("--worker", "--connection=brief")
    report = machine.scan("--enqueue", producer, "--done=done.log", "--max-duration=15s", "--", *worker)
    assert report["result"]["sqliteFiles"] == ["notes.db"]


@pytest.mark.servers
def test_a_scan_lists_the_database_of_a_service_that_it_has_not_started(machine: Machine) -> None:
    port = free_port()
    listen = f"127.0.0.1:{free_port()}"
    proxy = f"--proxy=redis {listen} 127.0.0.1:{machine.redis_port}"
    command = [*SERVICE, "notes.db", f"--redis={listen}", f"--port={port}", "--connection=child"]
    os.mkdir("shop")
    with subprocess.Popen(command, cwd="shop") as service:
        try:
            report = machine.scan(proxy, f"--url=http://127.0.0.1:{port}/", QUICK_CHECK)
        finally:
            service.terminate()
    assert report["result"]["sqliteFiles"] == ["notes.db"]


@pytest.mark.servers
def test_the_error_for_a_service_without_a_dependency_names_its_database(machine: Machine) -> None:
    port = free_port()
    service = (*SERVICE, "notes.db", f"--port={port}", "--reads")
    error = json.dumps(machine.scan(f"--url=http://127.0.0.1:{port}/", "--", *service))
    assert "It uses SQLite (notes.db)" in error
    assert "choose requests that write" in error
