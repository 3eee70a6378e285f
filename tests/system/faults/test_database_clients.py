"""Tests that database clients see the same errors and server state for an injected error as for a real one."""

import asyncio
import contextlib
import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import asyncpg
import psycopg
import psycopg_pool
import pymysql
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.testing.chaos import Chaos, NoEffectWarning
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require, require_programs
from tests.support.services import real_servers
from tests.support.tls.server_certificates import write_certificate

pytestmark = pytest.mark.servers


def outcome(call: Callable[..., Any], *arguments: Any) -> Any:
    """Return the result of a client call, or the class and first line of its error."""
    try:
        return call(*arguments)
    except (redis.RedisError, psycopg.Error, asyncpg.PostgresError, pymysql.Error) as error:
        return type(error), str(error).splitlines()[0]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., str]:
    """A function that runs a script with ioredis and node-postgres, and returns its output."""
    folder = tmp_path_factory.mktemp("node")
    require_programs("npm")
    install = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", folder, "ioredis@6", "pg@8"]
    process = subprocess.run(install, capture_output=True, text=True, timeout=100)
    require(process.returncode == 0, f"ioredis and pg from npm: {process.stderr[-500:]}")

    def run(script: str, port: int) -> str:
        program = f"(async () => {{ const port = {port}; {script}; process.exit(0) }})()"
        return subprocess.run(["node", "-e", program], cwd=folder, capture_output=True, text=True, timeout=60).stdout

    return run


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    files = write_certificate(tmp_path_factory.mktemp("tls"))
    os.chmod(files[1], 0o600)
    return dict(zip(("certificate", "key"), files, strict=True))


# ---- Redis

ERROR_STATES: dict[str, Callable[[redis.Redis], Any]] = {
    "READONLY": lambda server: server.replicaof("127.0.0.1", free_port()),
    "OOM": lambda server: server.config_set("maxmemory", 1),
    "NOREPLICAS": lambda server: server.config_set("min-replicas-to-write", 1),
    "MASTERDOWN": lambda server: [
        server.config_set("replica-serve-stale-data", "no"),
        ERROR_STATES["READONLY"](server),
    ],
}
COMMANDS = ("GET a", "SET a 1", "DEL b", "EXPIRE b 9", "LPOP b", "PING", "ECHO a", "DBSIZE", "SLOWLOG LEN", "SELECT 0")
WAITING_SCRIPT = "local start = redis.call('TIME')[1]; repeat until redis.call('TIME')[1] - start > 30"
"""A script that ends by itself after 30 seconds, unless it is stopped earlier."""
IOREDIS = """const client = new (require("ioredis"))({port, enableReadyCheck: false});
    console.log(await client.pipeline().get("a").set("a", 1).exec()
        .then((all) => all.map(([e, v]) => e?.message ?? v)));
    console.log(await client.multi().set("a", 1).exec().catch((error) => error.message))"""


@pytest.mark.parametrize("error", ERROR_STATES)
def test_redis(raftchaos: Chaos, tmp_path: Path, node: Callable[..., str], error: str) -> None:
    """The error state begins in the middle of a transaction."""

    def observe(port: int, begin: Callable[[], Any], protocol: int) -> list[Any]:
        with redis.Redis(
            port=port, retry=Retry(NoBackoff(), 0), protocol=protocol, single_connection_client=True
        ) as client:
            client.execute_command("MULTI")
            client.execute_command("SET a 1")
            begin()
            outcomes = [outcome(client.execute_command, command) for command in ("EXEC", *COMMANDS)]
            return [*outcomes, client.info()["role"], client.role()[0], node(IOREDIS, port)]

    with (
        real_servers.redis(tmp_path) as port,
        redis.Redis(port=port) as server,
        raftchaos.proxy("cache", f"127.0.0.1:{port}") as proxy,
    ):
        # On a busy machine any command may count as slow, which would change the reply to SLOWLOG LEN.
        server.config_set("slowlog-log-slower-than", -1)
        server.slowlog_reset()
        protocol = 2 + list(ERROR_STATES).index(error) % 2
        with contextlib.ExitStack() as fault:
            injected = observe(proxy.port, lambda: fault.enter_context(proxy.redis_error(error=error)), protocol)
        assert injected == observe(port, lambda: ERROR_STATES[error](server), protocol)
        assert "EXECABORT" in injected[-1]


def test_a_busy_redis(raftchaos: Chaos, tmp_path: Path) -> None:
    with (
        real_servers.redis(tmp_path) as port,
        raftchaos.proxy("cache", f"127.0.0.1:{port}") as proxy,
        redis.Redis(port=proxy.port, retry=Retry(NoBackoff(), 0), single_connection_client=True) as client,
        socket.create_connection(("127.0.0.1", port)) as other,
    ):
        client.config_set("busy-reply-threshold", 1)
        with proxy.redis_error(error="busy"):
            injected = [outcome(client.execute_command, command) for command in (*COMMANDS, "INFO", "UNWATCH")]
        other.sendall(f'EVAL "{WAITING_SCRIPT}" 0\r\n'.encode())
        wait_until(lambda: outcome(client.ping) is not True, 30, "the script runs")
        outcomes = [outcome(client.execute_command, command) for command in (*COMMANDS, "INFO", "UNWATCH")]
        client.script_kill()
    assert injected == outcomes


# ---- PostgreSQL


@pytest.fixture(scope="module")
def postgres(certificate: dict[str, str]) -> Iterator[int]:
    """The port of a PostgreSQL server that offers TLS and has a user with a password."""
    with real_servers.postgres(logins="host all app all scram-sha-256", tls=[*map(Path, certificate.values())]) as port:
        wait_until(lambda: not isinstance(outcome(query, port, "select 1"), tuple), 60, "it takes connections")
        query(port, "create table orders (id int); create user app password 'secret'; select 1")
        yield port


def dsn(port: int, options: str = "") -> str:
    return f"host=127.0.0.1 port={port} user=shop dbname=postgres connect_timeout=20 {options}"


def query(port: int, statement: str, options: str = "") -> Any:
    with psycopg.connect(dsn(port, options), autocommit=True) as connection:
        cursor = connection.execute(statement.encode())
        return cursor.fetchall() if cursor.description else None


async def query_asyncpg(port: int, statement: str, **options: Any) -> Any:
    connection = await asyncpg.connect(host="127.0.0.1", port=port, user="shop", database="postgres", **options)
    try:
        async with connection.transaction():
            return await connection.fetchval(statement)
    finally:
        await connection.close()


NODE_POSTGRES = """const client = new (require("pg").Client)({
    host: "127.0.0.1", port, user: "shop", database: "postgres"});
    await client.connect();
    for (const query of [["insert into orders values ($1)", [1]], ["show transaction_read_only"]])
        console.log(await client.query(...query).then((found) => found.rows, (error) => [error.code, error.message]))"""


def test_a_read_only_postgresql(raftchaos: Chaos, postgres: int, node: Callable[..., str]) -> None:
    statements = (
        "update orders set id = 1",
        "begin; delete from orders; commit",
        "select 'update' from orders for update",
    )
    statements += ("select 'delete'", "show transaction_read_only")

    def observe(port: int) -> list[Any]:
        outcomes = [outcome(query, port, statement) for statement in statements]
        return [*outcomes, outcome(lambda: asyncio.run(query_asyncpg(port, statements[0]))), node(NODE_POSTGRES, port)]

    with raftchaos.proxy("db", f"127.0.0.1:{postgres}", tls="refuse") as proxy, contextlib.ExitStack() as cleanup:
        with proxy.postgresql_error(error="25006"):
            injected = observe(proxy.port)
            assert query(proxy.port, "select pg_is_in_recovery()") == [(True,)]
            with pytest.raises(psycopg.OperationalError, match="server is in hot standby mode"):
                query(proxy.port, "select 1", "target_session_attrs=primary")
            connection = cleanup.enter_context(psycopg.connect(dsn(proxy.port), autocommit=True))
            assert connection.info.parameter_status("in_hot_standby") == "on"
        assert connection.execute("select pg_is_in_recovery()").fetchone() == (False,)
        assert connection.info.parameter_status("in_hot_standby") == "off"
        connection.execute("alter user shop set default_transaction_read_only = on")
        cleanup.callback(connection.execute, "alter user shop reset all")
        assert injected == observe(postgres)
        assert "25006" in injected[-1]


@pytest.mark.parametrize(
    ("error", "setting", "commits"),
    [
        ("lock_not_available", "lock_timeout = 10", False),
        ("query_canceled", "statement_timeout = 500", False),
        ("serialization_failure", "transaction_isolation = 'repeatable read'", True),
    ],
)
def test_a_row_that_another_transaction_changes(
    raftchaos: Chaos, postgres: int, error: str, setting: str, commits: bool
) -> None:
    """Both the error and its effect on the transaction are compared."""

    def observe(meanwhile: Callable[[], Any]) -> list[Any]:
        with psycopg.connect(dsn(proxy.port), prepare_threshold=0) as connection:
            connection.execute(f"set local {setting}".encode(), prepare=False)
            connection.execute("select count(*) from orders")
            meanwhile()
            outcomes = [outcome(connection.execute, statement) for statement in (change, "select 1")]
            return [*outcomes, connection.info.transaction_status]

    def other_changes() -> None:
        other.execute(change)
        if commits:
            other.commit()

    change = "update orders set id = 3 where id = 3"
    query(postgres, "insert into orders values (3)")
    with (
        raftchaos.proxy("db", f"127.0.0.1:{postgres}", tls="refuse") as proxy,
        psycopg.connect(dsn(postgres)) as other,
    ):
        with contextlib.ExitStack() as fault:
            injected = observe(lambda: fault.enter_context(proxy.postgresql_error(error=error)))
        assert injected == observe(other_changes)


def test_a_commit_that_fails_leaves_nothing(raftchaos: Chaos, postgres: int) -> None:
    with (
        raftchaos.proxy("db", f"127.0.0.1:{postgres}", tls="refuse") as proxy,
        psycopg.connect(dsn(proxy.port)) as connection,
    ):
        connection.execute("insert into orders values (7)")
        failing = proxy.postgresql_error(error=40001, match={"query": "COMMIT"})
        with failing, pytest.raises(psycopg.errors.SerializationFailure):
            connection.commit()
        assert connection.info.transaction_status is psycopg.pq.TransactionStatus.IDLE
        assert connection.execute("select * from orders where id = 7").fetchall() == []


def test_a_pool_hands_out_dead_connections_as_after_a_real_shutdown(raftchaos: Chaos, postgres: int) -> None:
    def observe(port: int, shut_down: Callable[[], Any]) -> list[Any]:
        def use() -> Any:
            with pool.connection() as connection:
                return connection.execute("select 1").fetchall()

        with psycopg_pool.ConnectionPool(dsn(port, "application_name=pool"), min_size=2, open=True) as pool:
            pool.wait(30)
            shut_down()
            return [outcome(use) for _ in range(3)]

    def inject() -> None:
        with proxy.postgresql_error(error="57P01"):
            pass

    terminate = "select pg_terminate_backend(pid, 20000) from pg_stat_activity where application_name = 'pool'"
    with raftchaos.proxy("db", f"127.0.0.1:{postgres}", tls="refuse") as proxy:
        assert observe(proxy.port, inject) == observe(postgres, lambda: query(postgres, terminate, "sslmode=disable"))


def test_tls_of_postgresql(raftchaos: Chaos, postgres: int, certificate: dict[str, str]) -> None:
    write = "update orders set id = 1"
    upstream = f"127.0.0.1:{postgres}"
    verified = f"user=app password=secret sslmode=verify-ca sslrootcert={certificate['certificate']}"
    with raftchaos.proxy("ended", upstream, tls="starttls", **certificate) as proxy, proxy.postgresql_error():
        assert query(proxy.port, "select length(repeat('a', 999999)), repeat('a', 999999)", verified)[0][0] == 999999
        assert outcome(query, proxy.port, write, verified)[0] is psycopg.errors.ReadOnlySqlTransaction
        with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
            asyncio.run(query_asyncpg(proxy.port, write, ssl="require"))
    with raftchaos.proxy("refused", upstream, tls="refuse") as proxy:
        assert "does not support SSL" in outcome(query, proxy.port, write, "sslmode=require")[1]
    with (
        raftchaos.proxy("passed", upstream) as proxy,
        psycopg.connect(dsn(proxy.port, "sslmode=require"), autocommit=True) as connection,
        pytest.warns(NoEffectWarning, match="could not affect 1 connection with TLS"),
        proxy.postgresql_error(),
    ):
        connection.execute(write)


# ---- MariaDB


def test_mariadb(raftchaos: Chaos, tmp_path: Path, certificate: dict[str, str]) -> None:
    """The proxy terminates TLS in this test."""

    def observe(port: int, **tls: Any) -> list[Any]:
        with pymysql.connect(host="127.0.0.1", port=port, user="app", password="secret", **tls) as connection:
            cursor = connection.cursor()
            statements = ("insert into shop.orders values (1)", "select @@read_only", "show variables like 'read_only'")
            return [
                outcome(lambda statement=statement: (cursor.execute(statement), cursor.fetchall()))
                for statement in statements
            ]

    with (
        real_servers.mariadb(tmp_path) as port,
        pymysql.connect(host="127.0.0.1", port=port, user="root", autocommit=True) as root,
        raftchaos.proxy("shop", f"127.0.0.1:{port}", tls="starttls", **certificate) as proxy,
    ):
        root.query("create database shop")
        root.query("create table shop.orders (id int)")
        root.query("grant all on shop.* to app@localhost identified by 'secret'")
        tls = {"ssl_ca": certificate["certificate"], "ssl_verify_cert": True}
        with proxy.mysql_error(error=1290):
            injected = observe(proxy.port, **tls)
        with proxy.mysql_error(error=1040):
            assert outcome(lambda: observe(proxy.port, **tls))[1] == "(1040, 'Too many connections')"
        with proxy.mysql_error(error=1205):
            lock_timeout = observe(proxy.port)[0]
        root.query("set global innodb_lock_wait_timeout = 0")
        root.begin()
        root.query("select * from shop.orders for update")
        assert lock_timeout == observe(port)[0]
        root.commit()
        root.query("set global read_only = on")
        assert injected == observe(port) == observe(proxy.port, ssl_disabled=True)
