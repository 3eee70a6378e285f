"""Compares `postgresql_error` with a real standby, and tests that nothing of the fault outlasts it."""

import contextlib
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import psycopg
import pytest
from psycopg.errors import ReadOnlySqlTransaction

from raftchaos.proxy.protocols.sql_statements import split_statements, write_command
from raftchaos.testing.chaos import Chaos
from tests.applications.installation import install_server
from tests.support.services import real_servers
from tests.support.services.sql_clients import differences, run_sessions
from tests.support.tls.server_certificates import write_certificate

pytestmark = pytest.mark.servers

SCHEMA = """create table orders (id serial); insert into orders default values; create table "my table" (id int);
    create table written (id int); create materialized view totals as select count(*) from orders;
    create function add() returns int language sql as 'insert into written values (1) returning id';
    create procedure put() language sql as 'insert into written values (1)';
    create procedure commit_and_put() language plpgsql as 'begin commit; insert into written values (1); end'"""
READS = [
    "select * from orders",
    "with one as (select 1 as load) select replace('update', 'b', 'c') from one",
    "select $a$; commit; delete$a$, E'\\';insert', 1 as \"for update\" /* a /* b */ ;drop */ -- into",
    "explain (costs off) insert into orders values (1)",
    "show transaction_read_only",
]
WRITES = [
    "insert into orders values (2)",
    "update orders set id = 1",
    "delete from orders",
    "merge into orders using written on true when matched then delete",
    "truncate orders",
    "create table more ()",
    "alter table orders add a int",
    "drop table orders",
    "grant all on orders to public",
    "comment on table orders is 'a'",
    "refresh materialized view totals",
    "explain analyze insert into orders values (1)",
    "select * into more from orders",
    "select * from orders for update",
    "with gone as (delete from orders returning id) select * from gone",
    'copy "my table" from stdin',
]
HIDDEN_WRITES = [
    "select add()",
    "call put()",
    "do 'begin perform add(); end'",
    "select nextval('orders_id_seq')",
    f"with long as (select '{'a' * 5000}') insert into orders select 1 from long",
    "notify jobs",
    "listen jobs",
    "select pg_notify('jobs', '')",
    "vacuum orders",
    "analyze orders",
    "reindex table orders",
    "cluster",
]
SESSIONS = [
    READS,
    WRITES,
    HIDDEN_WRITES,
    ["select 'ä', missing from orders", "select 1; select missing", "discard all", "select 1"],
    ["begin", "set transaction isolation level repeatable read", "select 1", "select add()", "select 1", "commit"],
    ["begin", "savepoint a", "select add()", "rollback to a", "select 1", "release a", "call put()", "rollback"],
    ["begin", "lock orders in access share mode", "lock orders", "rollback"],
    ["begin", "declare c cursor for select 1", "fetch c", "commit and chain", "select add()", "rollback"],
    ["begin; select 1; commit; select add()", "begin; select 1", "select 2; commit; select 3", "select add()"],
    ["prepare p as insert into orders values (1)", "execute p"],
    ["begin", "show transaction_read_only", "lock orders in row share mode", "set transaction not deferrable", "end"],
]


class Servers(NamedTuple):
    primary: int
    standby: int
    version: str


def connect(port: int, **options: Any) -> psycopg.Connection[Any]:
    return psycopg.connect(host="127.0.0.1", port=port, user="shop", dbname="postgres", connect_timeout=20, **options)


@pytest.fixture(scope="module", params=["debian", "current"])
def servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    programs = install_server("postgresql") if request.param == "current" else None
    with real_servers.postgres(programs=programs) as primary:
        with connect(primary) as connection:
            connection.execute(SCHEMA)
        with real_servers.postgres(programs=programs, primary=primary) as standby:
            yield Servers(primary, standby, request.param)


def test_clients_get_the_answers_of_a_standby(raftchaos: Chaos, servers: Servers) -> None:
    lines = []
    with raftchaos.proxy("db", f"127.0.0.1:{servers.primary}") as proxy, proxy.postgresql_error() as fault:
        for client in ("psycopg", "psycopg-pipeline", "asyncpg", "node-pg"):
            # In a pipeline, the semicolon in one of the reads would separate statements.
            sessions = SESSIONS[1:] if client == "psycopg-pipeline" else SESSIONS
            injected = run_sessions(client, proxy.port, sessions)
            real = run_sessions(client, servers.standby, sessions)
            lines += [f"{client}: {line}" for line in differences(injected, real)]
    assert not lines, "\n".join(lines)
    assert not fault.unaffected_connections


def test_the_keywords_agree_with_a_standby(servers: Servers) -> None:
    [outcomes] = run_sessions("psycopg", servers.standby, [READS + WRITES])
    for sql, outcome in outcomes:
        [statement] = split_statements(sql.encode())
        is_refused = isinstance(outcome, dict) and outcome["error"][0] == "25006"
        assert (write_command(statement.text) is not None) == is_refused == (sql in WRITES), sql


@pytest.mark.parametrize("prepare", [False, True])
def test_a_transaction_is_read_only_just_during_the_fault(raftchaos: Chaos, servers: Servers, prepare: bool) -> None:
    with raftchaos.proxy("db", f"127.0.0.1:{servers.primary}") as proxy, connect(proxy.port) as connection:
        connection.execute("select add()", prepare=prepare)
        with proxy.postgresql_error():
            with pytest.raises(ReadOnlySqlTransaction), connection.transaction():
                connection.execute("select add()", prepare=prepare)
            connection.execute("select 1", prepare=prepare)
        connection.execute("select add()", prepare=prepare)
        connection.rollback()


@pytest.mark.parametrize("prepare", [False, True])
def test_a_transaction_that_outlasts_the_fault_is_still_serializable(
    raftchaos: Chaos, servers: Servers, prepare: bool
) -> None:
    read = "select count(*) from written"
    with (
        raftchaos.proxy("db", f"127.0.0.1:{servers.primary}") as proxy,
        connect(proxy.port, autocommit=True) as connection,
        connect(servers.primary, autocommit=True) as other,
    ):
        connection.execute(read, prepare=prepare)
        with proxy.postgresql_error() as fault:
            fault.may_be_untouched = True
            connection.execute("begin isolation level serializable")
            connection.execute(read, prepare=prepare)
        other.execute(f"begin isolation level serializable; {read}; select add(); commit")
        with pytest.raises(psycopg.errors.SerializationFailure):
            connection.execute("select add(); commit")


@pytest.mark.parametrize("replication", ["true", "database"])
def test_replication_commands_work(raftchaos: Chaos, servers: Servers, replication: str) -> None:
    with (
        raftchaos.proxy("db", f"127.0.0.1:{servers.primary}") as proxy,
        proxy.postgresql_error() as fault,
        connect(proxy.port, autocommit=True, replication=replication) as connection,
    ):
        fault.may_be_untouched = True
        assert connection.execute("IDENTIFY_SYSTEM").rowcount == 1
        assert connection.execute("SHOW wal_level").rowcount == 1


def test_a_cancel_request_is_no_miss(raftchaos: Chaos, servers: Servers) -> None:
    with (
        raftchaos.proxy("db", f"127.0.0.1:{servers.primary}") as proxy,
        proxy.postgresql_error() as fault,
        connect(proxy.port, sslmode="disable", gssencmode="disable") as connection,
    ):
        fault.may_be_untouched = True
        connection.cancel_safe()
    assert not fault.unaffected_connections


def test_a_long_query_is_refused_or_missed(raftchaos: Chaos, servers: Servers) -> None:
    long_read = f"select length('{'a' * 300_000}')"
    with (
        raftchaos.proxy("db", f"127.0.0.1:{servers.primary}") as proxy,
        connect(proxy.port, autocommit=True) as connection,
        proxy.postgresql_error() as fault,
    ):
        assert connection.execute(long_read.encode()).fetchall() == [(300_000,)]
        with pytest.raises(ReadOnlySqlTransaction):
            connection.execute(f"{long_read}, add()".encode())
        connection.execute(f"{long_read}; commit; insert into written values (1)".encode())
    assert "1 SQL statement that could not be made read-only" in fault.unaffected_connections


def test_a_procedure_that_commits_fails_or_is_missed(raftchaos: Chaos, servers: Servers) -> None:
    is_missed = servers.version == "debian"
    with (
        raftchaos.proxy("db", f"127.0.0.1:{servers.primary}") as proxy,
        connect(proxy.port, autocommit=True) as connection,
        proxy.postgresql_error() as fault,
        contextlib.nullcontext() if is_missed else pytest.raises(psycopg.errors.InvalidTransactionTermination),
    ):
        fault.may_be_untouched = True
        connection.execute("call commit_and_put()", prepare=True)
    assert bool(fault.unaffected_connections) == is_missed


def test_other_clients_of_a_pooler_can_always_write(raftchaos: Chaos, servers: Servers, tmp_path: Path) -> None:
    """The two clients share one session. The first one finally vanishes in a transaction, as a killed proxy does."""
    with (
        real_servers.pgbouncer(tmp_path, servers.primary) as port,
        raftchaos.proxy("db", f"127.0.0.1:{port}") as proxy,
        contextlib.closing(connect(proxy.port, autocommit=True, prepare_threshold=None)) as affected,
        connect(port, autocommit=True, prepare_threshold=None) as other,
        proxy.postgresql_error(),
    ):
        for sql, parameters in (("select pg_backend_pid()", None), ("select pg_backend_pid() + %s", [0])):
            for block in (contextlib.nullcontext, affected.transaction):
                with pytest.raises(ReadOnlySqlTransaction), block():
                    affected.execute(f"{sql}, add()".encode(), parameters)
                with block():
                    [session] = affected.execute(sql.encode(), parameters).fetchall()
                assert other.execute("select pg_backend_pid(), add()").fetchall() == [(*session, 1)]
        assert other.execute("select * from pg_prepared_statements").fetchall() == []
        affected.execute("begin; select 1")
        with socket.fromfd(affected.fileno(), socket.AF_INET, socket.SOCK_STREAM) as client_socket:
            client_socket.shutdown(socket.SHUT_RDWR)
        assert other.execute("select add()").fetchall() == [(1,)]


def test_a_session_that_was_notified_gets_its_faults(raftchaos: Chaos, servers: Servers) -> None:
    with (
        raftchaos.proxy("db", f"127.0.0.1:{servers.primary}") as proxy,
        contextlib.closing(connect(proxy.port, autocommit=True)) as listener,
        connect(servers.primary, autocommit=True) as other,
    ):
        listener.execute("listen jobs")
        for error, expected in (("25006", ReadOnlySqlTransaction), ("57P01", psycopg.OperationalError)):
            other.execute("notify jobs")
            assert list(listener.notifies(timeout=20, stop_after=1))
            with proxy.postgresql_error(error=error), pytest.raises(expected):
                listener.execute("select add()") if error == "25006" else list(listener.notifies(timeout=20))


def test_direct_tls_gets_its_faults(raftchaos: Chaos, servers: Servers, tmp_path: Path) -> None:
    certificate, key = write_certificate(tmp_path)
    Path(key).chmod(0o600)
    with (
        raftchaos.proxy(
            "db", f"127.0.0.1:{servers.primary}", tls="starttls", certificate=certificate, key=key
        ) as proxy,
        connect(proxy.port, sslmode="require", sslnegotiation="direct", autocommit=True) as connection,
        proxy.postgresql_error(),
        pytest.raises(ReadOnlySqlTransaction),
    ):
        connection.execute("select add()")
