"""Compares `mysql_error` with a server that is really read-only, and tests that nothing of the fault outlasts it."""

import contextlib
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pymysql
import pytest
from pymysql.constants import CLIENT

from raftchaos.proxy.protocols.mysql.codec import encode_query
from raftchaos.proxy.protocols.sql_statements import split_statements, write_command
from raftchaos.testing.chaos import Chaos, Proxy
from tests.applications.installation import install_server
from tests.support.services import real_servers
from tests.support.services.sql_clients import differences, run_sessions
from tests.support.tls.server_certificates import write_certificate

pytestmark = pytest.mark.servers

CLIENTS = ("pymysql", "mysql-connector", "node-mysql2", "node-mysql2-prepared")
SCHEMA = [
    "create database shop",
    "use shop",
    "create table orders (id int)",
    "insert into orders values (1)",
    "create table written (id int)",
    "create function store() returns int sql security invoker begin insert into written values (1); return 1; end",
    "create procedure put() sql security invoker"
    " begin declare n int; select count(*) into n from orders; commit; set n = store(); end",
    "create procedure list() select * from orders",
    "create user app@localhost identified by 'secret'",
    "grant all on shop.* to app@localhost",
]
READS = [
    "select * from orders",
    "with one as (select 1 as a) select replace('update', 'b', 'c'), insert('a', 1, 1, 'b') from one",
    "select 'a\\' for update', \"for update\" as `into b` # for update",
    "select id from orders limit 1 into @id",
    "select * from orders lock in share mode",
    "select @@read_only",
    "show variables like 'read_only'",
    "call list()",
]
WRITES = [
    "insert into orders values (2)",
    "/*!50000 replace into orders values (2) */",
    "update orders set id = 1",
    "delete from orders",
    "truncate orders",
    "create table more (id int)",
    "alter table orders add a int",
    "rename table orders to more",
    "drop table orders",
    "select * from orders for update",
]
SESSIONS = [
    READS,
    WRITES,
    ["select store()", "call put()", "set @a = store()", "select 1", "select @@session.autocommit"],
    ["select id from orders; select store()", "select 1; select 2", "select 1 / 0", "show warnings"],
    ["begin", "select * from orders", "select store()", "call put()", "commit", "select store()"],
    ["set autocommit = 0", "select store()", "select * from orders", "select store()", "rollback", "select store()"],
    ["prepare p from 'select 1'", "execute p", "drop prepare p"],
    ["start transaction read write", "lock tables orders write", "analyze table orders", "optimize table orders"],
    ["lock tables orders read", "unlock tables", "select 1 / 0", "select @@warning_count"],
]


class Server(NamedTuple):
    port: int
    root: pymysql.Connection[Any]
    is_mariadb: bool
    tls: dict[str, str]


@pytest.fixture(scope="module", params=["mariadb", "mysql"])
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    folder = tmp_path_factory.mktemp("db")
    is_mariadb = request.param == "mariadb"
    certificate, key = write_certificate(folder)
    with (
        real_servers.mariadb(folder) if is_mariadb else real_servers.mysql(folder, install_server("mysql")) as port,
        pymysql.connect(host="127.0.0.1", port=port, user="root", autocommit=True) as root,
    ):
        for statement in SCHEMA:
            root.query(statement)
        connect(port).close()  # This fills the password cache, without which mysql2 needs TLS.
        yield Server(port, root, is_mariadb, {"tls": "starttls", "certificate": certificate, "key": key})


@pytest.fixture
def proxy(raftchaos: Chaos, server: Server) -> Iterator[Proxy]:
    with raftchaos.proxy("db", f"127.0.0.1:{server.port}", **server.tls) as proxy:
        yield proxy


def connect(port: int, **options: Any) -> pymysql.Connection[Any]:
    return pymysql.connect(host="127.0.0.1", port=port, user="app", password="secret", database="shop", **options)


@contextlib.contextmanager
def demoted(server: Server) -> Iterator[None]:
    server.root.query("set global read_only = on")
    try:
        yield
    finally:
        server.root.query("set global read_only = off")


def test_clients_get_the_answers_of_a_replica(server: Server, proxy: Proxy) -> None:
    with demoted(server):
        real = {client: run_sessions(client, server.port, SESSIONS) for client in CLIENTS}
    with proxy.mysql_error() as fault:
        injected = {client: run_sessions(client, proxy.port, SESSIONS) for client in CLIENTS}
    lines = [f"{client}: {line}" for client in CLIENTS for line in differences(injected[client], real[client])]
    assert not lines, "\n".join(lines)
    assert not fault.unaffected_connections


def test_the_keywords_agree_with_a_replica(server: Server) -> None:
    with demoted(server):
        [outcomes] = run_sessions("pymysql", server.port, [READS + WRITES])
    for sql, outcome in outcomes:
        [statement] = split_statements(sql.encode(), mysql=True)
        is_refused = isinstance(outcome, dict) and outcome["error"][0] == 1290
        assert (write_command(statement.text, mysql=True) is not None) == is_refused == (sql in WRITES), sql


def test_nothing_is_read_only_after_the_fault(proxy: Proxy) -> None:
    histories = [["select 1"], ["call list()"], ["begin", "savepoint a", "select * from orders"]]
    with contextlib.ExitStack() as stack:
        cursors = [stack.enter_context(connect(proxy.port, autocommit=True)).cursor() for _ in histories]
        implicit_transaction = stack.enter_context(connect(proxy.port)).cursor()
        with proxy.mysql_error():
            for cursor, history in zip(cursors, histories, strict=True):
                for statement in history:
                    cursor.execute(statement)
            implicit_transaction.execute("select * from orders")
            with pytest.raises(pymysql.OperationalError, match="1290"):
                implicit_transaction.execute("select store()")
        for cursor in [*cursors, implicit_transaction] * 2:
            assert cursor.execute("insert into written values (1)") == 1
        cursors[-1].execute("rollback to a")


def test_a_restarted_transaction_keeps_its_isolation_level(server: Server, proxy: Proxy) -> None:
    with connect(proxy.port, autocommit=True) as connection, connect(server.port) as other:
        with proxy.mysql_error() as fault:
            fault.may_be_untouched = True
            for statement in ("set transaction isolation level read uncommitted", "begin", "select * from orders"):
                connection.query(statement)
        other.query("insert into orders values (8)")
        assert connection.query("select * from orders where id = 8") == 1


def test_the_client_keeps_its_own_access_mode(proxy: Proxy) -> None:
    with connect(proxy.port, autocommit=True, client_flag=CLIENT.MULTI_STATEMENTS) as connection:
        connection.query("set session transaction read only")
        with proxy.mysql_error() as fault:
            fault.may_be_untouched = True
            connection.query("set autocommit = 1; set session transaction read write")
        assert connection.query("insert into written values (1)") == 1


def test_a_second_fault_forgets_the_transaction_of_the_first(proxy: Proxy) -> None:
    with connect(proxy.port, autocommit=True) as connection:
        with proxy.mysql_error() as fault:
            fault.may_be_untouched = True
            connection.query("start transaction read only")
        connection.commit()
        with proxy.mysql_error(), pytest.raises(pymysql.OperationalError, match="1290"):
            connection.query("select store()")


def send_without_waiting(connection: Any, *statements: str) -> None:
    """Pipeline statements, as MariaDB's connectors do. `read_response` then reads one response at a time."""
    client_socket: socket.socket = connection._sock
    client_socket.sendall(b"".join(encode_query(statement.encode(), 0) for statement in statements))


def read_response(connection: Any) -> None:
    connection._next_seq_id = 1
    connection._read_query_result()


def test_a_function_that_is_pipelined_behind_a_commit_fails(proxy: Proxy) -> None:
    with connect(proxy.port, autocommit=True) as connection, proxy.mysql_error():
        connection.begin()
        send_without_waiting(connection, "commit", "select store()")
        read_response(connection)
        with pytest.raises(pymysql.OperationalError, match="1290"):
            read_response(connection)


def test_a_write_that_is_pipelined_at_the_end_of_the_fault_is_committed(server: Server, proxy: Proxy) -> None:
    with connect(proxy.port, autocommit=True) as connection, connect(server.port, autocommit=True) as other:
        other.query("do get_lock('gate', 0)")
        with proxy.mysql_error() as fault:
            fault.may_be_untouched = True
            connection.begin()
            send_without_waiting(connection, "select 1", "do get_lock('gate', 60)", "commit")
            read_response(connection)
        send_without_waiting(connection, "insert into written values (9)")
        other.query("do release_lock('gate')")
        for _ in range(3):
            read_response(connection)
        assert other.query("select * from written where id = 9") == 1


def test_a_long_upload_is_not_taken_for_commands(server: Server, proxy: Proxy, tmp_path: Path) -> None:
    """The file has 600 packets, so their sequence ID is twice 0, like that of a command."""
    file = tmp_path / "rows"
    file.write_text(("1".zfill(1023) + "\n") * 600)
    server.root.query("set global local_infile = on")
    with (
        connect(proxy.port, local_infile=True, max_allowed_packet=1024, read_timeout=20) as connection,
        proxy.mysql_error(error="lock_wait_timeout", match={"query": "delete*"}),
    ):
        assert connection.query(f"load data local infile '{file}' into table written") == 600
        with pytest.raises(pymysql.OperationalError, match="1205"):
            connection.query("delete from written")


def test_a_function_in_an_older_transaction_is_a_miss(proxy: Proxy) -> None:
    with connect(proxy.port) as connection:
        connection.query("select * from orders")
        with proxy.mysql_error() as fault:
            connection.query("select count(*) from orders")
            with pytest.raises(pymysql.OperationalError, match="1290"):
                connection.query("delete from orders")
            connection.query("select store()")
    assert "1 SQL statement that could not be made read-only" in fault.unaffected_connections


def test_a_deadlock_rolls_back(proxy: Proxy) -> None:
    session = ["begin", "insert into orders values (7)", "delete from written", "commit", "select * from orders"]
    with proxy.mysql_error(error="deadlock", match={"query": "delete*"}):
        for client in CLIENTS:
            [[_, _, (_, deadlock), _, (_, rows)]] = run_sessions(client, proxy.port, [session])
            assert deadlock["error"][0] == 1213, client
            assert "7" not in rows, client


def test_no_login_slips_through(proxy: Proxy) -> None:
    with proxy.mysql_error(error="too_many_connections"):
        for _ in range(20):
            with pytest.raises(pymysql.OperationalError, match="1040"):
                connect(proxy.port, ssl_disabled=True)


def test_clients_log_in_while_the_password_cache_is_empty(server: Server, proxy: Proxy) -> None:
    for client in ("pymysql", "mysql-connector"):
        server.root.query("flush privileges")  # This empties the cache, as a restart does.
        [[(_, outcome)]] = run_sessions(client, proxy.port, [["select 41 + 1"]])
        assert "42" in outcome
