"""The scan's connection to a database changes nothing for the service, and a password is tried only once."""

import asyncio
import contextlib
import os
import signal
import time
from pathlib import Path

import psutil
import psycopg
import pymysql
import pytest

from raftchaos.proxy.results.calls import DatabaseLogin
from raftchaos.scan.databases.connection import ConnectionLost
from raftchaos.scan.databases.postgresql import PostgreSqlConnection
from raftchaos.scan.inputs.plan import RowsNotice
from raftchaos.scan.model.rows import UnreadReason
from tests.support.processes.cluster_driver import wait_until
from tests.support.read_databases import DEPENDENCY, PASSWORD, ReadService, SqlServer, read_service
from tests.support.services import real_servers
from tests.support.tls.server_certificates import write_certificate

pytestmark = pytest.mark.servers

TABLE = "CREATE TABLE t (n int)"


def unread_reason(service: ReadService) -> UnreadReason | None:
    (access,) = service.rows.accesses()
    return access.unread_reason


def reader_sessions(service: ReadService) -> list[int]:
    return service.server.sessions_of(service.account)[1:]


async def test_the_reader_logs_in_once_and_only_when_rows_are_needed(service: ReadService) -> None:
    service.run(TABLE)
    service.pass_on_trace()
    assert (reader_sessions(service), unread_reason(service)) == ([], UnreadReason.NOT_NEEDED)
    await service.tables()
    (session,) = reader_sessions(service)
    service.run("INSERT INTO t VALUES (1)")
    await service.tables()
    assert reader_sessions(service) == [session]
    assert service.notices == [RowsNotice(DEPENDENCY, DatabaseLogin(service.account, service.account))]
    await service.rows.close()
    wait_until(lambda: not reader_sessions(service), 10, "the reader has left")


async def test_the_password_comes_from_the_settings(any_server: SqlServer) -> None:
    account = any_server.create_account()
    settings = {"DB_HOST": "localhost", "DB_PORT": str(any_server.port), "DB_USER": account, "DB_PASSWORD": PASSWORD}
    async with read_service(any_server, account, settings=[settings], password=None) as service:
        service.run(TABLE)
        assert set(await service.tables()) == {"t"}


async def test_the_driver_finds_no_password_by_itself(
    any_server: SqlServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, content in ((".pgpass", f"*:*:*:*:{PASSWORD}\n"), (".my.cnf", f"[client]\npassword={PASSWORD}\n")):
        (tmp_path / name).write_text(content)
        (tmp_path / name).chmod(0o600)
    async with read_service(any_server, password=None) as service:
        for name, value in (("HOME", str(tmp_path)), ("PGPASSWORD", PASSWORD), ("MYSQL_PWD", PASSWORD)):
            monkeypatch.setenv(name, value)
        service.run(TABLE)
        assert await service.tables() == {}
        assert unread_reason(service) is UnreadReason.NO_PASSWORD


async def test_a_wrong_password_is_tried_once(any_server: SqlServer) -> None:
    async with read_service(any_server, password="wr0ng-one") as service:
        service.run(TABLE)
        assert await service.tables() == {}
        # A second attempt would now succeed.
        clause = "PASSWORD" if any_server.is_postgresql else "IDENTIFIED BY"
        any_server.administer(f"ALTER USER {service.account} {clause} 'wr0ng-one'")
        service.run("INSERT INTO t VALUES (1)")
        assert await service.tables() == {}
        assert unread_reason(service) is UnreadReason.LOGIN_REFUSED
        assert len(service.notices) == 1
        assert "wr0ng-one" not in repr(service.notices)


async def test_a_further_database_is_read_from_its_first_use(service: ReadService) -> None:
    second = f"{service.account}_second"
    if service.server.is_postgresql:
        service.server.administer(f"CREATE DATABASE {second} OWNER {service.account}")
    else:
        service.server.administer(f"CREATE DATABASE {second}", f"GRANT ALL ON {second}.* TO {service.account}")
    service.run(TABLE, "CREATE TABLE first (n int)")
    assert set(await service.tables()) == {"t", "first"}
    service.connect(second)(TABLE, "CREATE TABLE second (n int)")
    assert set(await service.tables()) == {f"{service.account}.t", f"{second}.t", "first", "second"}


async def test_after_a_lost_connection_the_service_logs_in_first(service: ReadService) -> None:
    service.run(TABLE)
    await service.tables()
    for session in service.server.sessions_of(service.account):
        service.server.end_session(session)
    assert [await service.tables() for _ in range(5)] == [{}] * 5
    wait_until(lambda: not service.server.sessions_of(service.account), 10, "no session is left")
    service.connect()("SELECT 1")
    assert set(await service.tables()) == {"t"}
    assert unread_reason(service) is None


@pytest.mark.parametrize("any_server", ["postgresql"], indirect=True)
def test_a_lost_connection_releases_its_socket_although_its_error_is_kept(any_server: SqlServer) -> None:
    account = any_server.create_account()
    open_files = psutil.Process().num_fds()
    connection = PostgreSqlConnection()
    connection.open(f"127.0.0.1:{any_server.port}", DatabaseLogin(user=account, database=account), PASSWORD)
    connection.abort()
    with pytest.raises(ConnectionLost) as kept_error:
        connection.execute("SELECT 1")
    connection.close()
    assert psutil.Process().num_fds() <= open_files, kept_error


async def test_the_reader_does_not_stay_on_a_server_with_few_connections(service: ReadService) -> None:
    limit = "CONNECTION LIMIT 5" if service.server.is_postgresql else "WITH MAX_USER_CONNECTIONS 5"
    service.server.administer(f"ALTER USER {service.account} {limit}")
    service.run(TABLE)
    assert await service.tables() == {}
    assert unread_reason(service) is UnreadReason.FEW_CONNECTIONS
    wait_until(lambda: not reader_sessions(service), 10, "the reader has left")


async def test_the_reader_leaves_when_the_service_is_refused_a_connection(service: ReadService) -> None:
    limit = "CONNECTION LIMIT 13" if service.server.is_postgresql else "WITH MAX_USER_CONNECTIONS 13"
    service.server.administer(f"ALTER USER {service.account} {limit}")
    service.run(TABLE)
    assert set(await service.tables()) == {"t"}
    (session,) = reader_sessions(service)
    with pytest.raises((psycopg.OperationalError, pymysql.OperationalError)):
        [service.connect() for _ in range(13)]
    service.pass_on_trace()
    wait_until(lambda: session not in reader_sessions(service), 10, "the reader has left")
    service.connect()("SELECT 1")
    assert await service.tables() == {}
    assert unread_reason(service) is UnreadReason.FEW_CONNECTIONS


async def test_a_cancelled_snapshot_keeps_the_connection(service: ReadService) -> None:
    service.run(TABLE)
    reading = asyncio.create_task(service.tables())
    await asyncio.sleep(0)
    reading.cancel()
    assert set(await service.tables()) == {"t"}
    assert len(reader_sessions(service)) == 1


@pytest.mark.parametrize("any_server", ["postgresql"], indirect=True)
class TestPostgreSql:
    async def test_the_service_can_drop_and_create_its_database(self, service: ReadService) -> None:
        service.run(TABLE)
        await service.tables()
        service.run.close()
        maintenance = service.connect("postgres")
        dropping = asyncio.create_task(asyncio.to_thread(maintenance, f"DROP DATABASE {service.account}"))
        while not dropping.done():
            service.pass_on_trace()
            await asyncio.wait([dropping], timeout=0.05)
        await dropping
        maintenance(f"CREATE DATABASE {service.account}")
        service.connect()("CREATE TABLE new (n int)")
        assert set(await service.tables()) == {"new"}

    async def test_a_frozen_server_blocks_neither_the_event_loop_nor_the_scan(self, service: ReadService) -> None:
        service.run(TABLE)
        await service.tables()
        (backend,) = reader_sessions(service)
        os.kill(backend, signal.SIGSTOP)
        try:
            reading = asyncio.create_task(service.tables())
            assert not (await asyncio.wait([reading], timeout=0.5))[0]
            assert await asyncio.wait_for(reading, 20) == {}
        finally:
            os.kill(backend, signal.SIGCONT)

    async def test_the_end_of_the_scan_interrupts_a_reading(self, service: ReadService) -> None:
        service.run(TABLE)
        await service.tables()
        (backend,) = reader_sessions(service)
        os.kill(backend, signal.SIGSTOP)
        try:
            reading = asyncio.create_task(service.tables())
            await asyncio.wait([reading], timeout=0.2)
            started_at = time.monotonic()
            await service.rows.close()
            assert await reading == {}
            assert time.monotonic() - started_at < 3
        finally:
            os.kill(backend, signal.SIGCONT)

    async def test_no_setting_reaches_the_service_through_a_pooler(self, any_server: SqlServer, tmp_path: Path) -> None:
        settings = "SELECT pg_backend_pid(), name, setting FROM pg_settings"
        with real_servers.pgbouncer(tmp_path, any_server.port) as port:
            async with read_service(any_server, "postgres", port=port) as service:
                service.run("CREATE TABLE pooled (n int)")
                before = service.run(settings)
                await service.tables()
                async with service.rows.lock(DEPENDENCY, ["pooled"], 10):
                    pass
                service.run("INSERT INTO pooled VALUES (1)")
                assert len((await service.tables())["pooled"].rows) == 1
                assert service.run(settings) == before
                assert service.run("SELECT name FROM pg_prepared_statements") == []
                service.run("DROP TABLE pooled")

    async def test_a_replica_is_not_read(self, any_server: SqlServer) -> None:
        account = any_server.create_account()
        with real_servers.postgres(primary=any_server.port) as port:
            async with read_service(any_server, account, port=port) as service:
                service.run("SELECT 1")
                assert await service.tables() == {}
                assert unread_reason(service) is UnreadReason.REPLICA


async def test_the_connection_is_encrypted_if_the_server_offers_that(tmp_path: Path) -> None:
    logins = "host all shop 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256"
    with real_servers.postgres(logins=logins, tls=write_certificate(tmp_path, "localhost")) as port:
        async with read_service(SqlServer("postgresql", port)) as service:
            service.run(TABLE)
            assert set(await service.tables()) == {"t"}
            assert service.run("SELECT count(*) FROM pg_stat_ssl WHERE ssl") == [(1,)]


@pytest.mark.parametrize("any_server", ["mariadb", "mysql"], indirect=True)  # PostgreSQL's reads never lock rows.
async def test_a_reading_locks_no_row_if_the_default_is_serializable(service: ReadService) -> None:
    service.run(TABLE, "INSERT INTO t VALUES (1)", "BEGIN", "UPDATE t SET n = 2")
    with contextlib.ExitStack() as cleanup:
        service.server.administer("SET GLOBAL TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        cleanup.callback(service.server.administer, "SET GLOBAL TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        assert list((await service.tables())["t"].rows.values()) == [("1",)]
