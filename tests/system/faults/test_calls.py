"""Tests that the calls of real clients to real servers are traced, and that each traced name selects its call."""

import contextlib
import itertools
import uuid
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import asyncpg
import confluent_kafka
import grpc
import psycopg
import pymysql
import pytest
import redis
from pymysql.constants import CLIENT
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftchaos.proxy.results.calls import CallKind, CallOutcome, CallProtocol, ConstraintKind, ConstraintViolation
from raftchaos.scan.history.writes import stored_writes
from raftchaos.testing.chaos import Chaos
from tests.support.proxy.changes import change_of, digests, summary
from tests.support.proxy.engine_driver import fault
from tests.support.proxy.process_driver import spare_ports
from tests.support.proxy.recording_proxy import RecordingProxy
from tests.support.services import real_servers
from tests.support.services.grpc_service import GrpcCartService
from tests.support.services.kafka_cluster import KAFKA_CLIENT_OPTIONS, MockKafkaCluster, brokers
from tests.support.tls.server_certificates import write_certificate

__all__ = ["brokers"]  # a fixture

TIMEOUT_SECONDS = 20
INSERT = "insert into orders values (%s)"


@pytest.fixture(scope="module")
def postgres_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    certificate = [Path(file) for file in write_certificate(tmp_path_factory.mktemp("tls"))]
    with real_servers.postgres(tls=certificate) as port:
        yield port


def connect(port: int, sslmode: str = "disable", **options: Any) -> psycopg.Connection[Any]:
    return psycopg.connect(f"host=127.0.0.1 port={port} user=shop dbname=postgres sslmode={sslmode}", **options)


@pytest.fixture
def orders(postgres_port: int) -> Iterator[Callable[[], list[int]]]:
    """A function that returns the committed rows of an empty table `orders`, read without a proxy."""
    with connect(postgres_port, autocommit=True) as connection:
        connection.execute("drop table if exists orders; create table orders (id int primary key)")
        yield lambda: [row[0] for row in connection.execute("select id from orders order by id")]


@pytest.fixture
def database(postgres_port: int, orders: object) -> Iterator[RecordingProxy]:
    with contextlib.closing(RecordingProxy(postgres_port)) as proxy:
        yield proxy


@pytest.mark.servers
def test_the_trace_of_psycopg(database: RecordingProxy) -> None:
    """The connection and its prepared statement are older than the recording."""
    with connect(database.port, prepare_threshold=0, application_name="shop") as connection:
        connection.execute(INSERT, [1])
        connection.commit()
        database.record()
        with connection.cursor() as cursor:
            cursor.executemany(INSERT, [[2], [3]])  # A pipeline.
            with cursor.copy("copy orders from stdin") as copy:
                copy.write_row([4])
            cursor.execute("select *, repeat(id::text, 500000) from orders")
        connection.commit()
        with pytest.raises(psycopg.errors.UniqueViolation):
            connection.execute(INSERT, [2])
        recorded = database.take()
    assert [(call.name, call.outcome, call.in_transaction, call.rows_changed) for call in recorded.calls] == [
        ("BEGIN", CallOutcome.ANSWERED, False, None),
        ("INSERT orders", CallOutcome.ANSWERED, True, 1),
        ("INSERT orders", CallOutcome.ANSWERED, True, 1),
        ("COPY orders", CallOutcome.ANSWERED, True, 1),
        ("SELECT orders", CallOutcome.ANSWERED, True, None),
        ("COMMIT", CallOutcome.ANSWERED, True, None),
        ("BEGIN", CallOutcome.ANSWERED, False, None),
        ("INSERT orders", CallOutcome.ERROR, True, None),
    ]
    assert recorded.calls[1].digest == recorded.calls[-1].digest != recorded.calls[2].digest
    assert recorded.client is not None
    assert (recorded.client.protocol, recorded.client.library) == (CallProtocol.POSTGRESQL, "shop")


@pytest.mark.parametrize("in_pipeline", [False, True], ids=["simple", "pipeline"])
@pytest.mark.parametrize(
    ("kind", "committed"), [("lose_reply", [1, 2]), ("reset_peer", [1]), ("postgresql_error", [1])]
)
@pytest.mark.servers
def test_the_second_commit_fails(
    database: RecordingProxy, orders: Callable[[], list[int]], kind: str, committed: list[int], in_pipeline: bool
) -> None:
    """In a pipeline, psycopg sends COMMIT with the extended protocol."""

    def place_order(number: int) -> None:
        with connection.pipeline() if in_pipeline else contextlib.nullcontext():
            connection.execute(INSERT, [number])
            connection.commit()

    with contextlib.closing(connect(database.port)) as connection:
        database.record(fault(kind, call={"name": "COMMIT", "after": "INSERT orders", "number": 2, "count": 1}))
        place_order(1)
        with pytest.raises(psycopg.Error):
            place_order(2)
        assert orders() == committed
        if kind == "postgresql_error":  # Like a real failed COMMIT, it has ended the transaction.
            place_order(3)
            assert orders() == [1, 3]


@pytest.mark.servers
async def test_a_read_of_asyncpg_is_refused(database: RecordingProxy) -> None:
    database.record(
        fault("postgresql_error", error="query_canceled", call={"name": "SELECT orders", "number": 2, "count": 1})
    )
    connection = await asyncpg.connect(
        host="127.0.0.1", port=database.port, user="shop", database="postgres", ssl=False
    )
    query = "select count(*) from orders where id > $1"
    await connection.executemany("insert into orders values ($1)", [[1], [2]])
    assert await connection.fetchval(query, 0) == 2
    with pytest.raises(asyncpg.QueryCanceledError):
        await connection.fetchval(query, 0)
    assert await connection.fetchval(query, 0) == 2
    await connection.close()
    assert [(call.name, call.outcome) for call in database.calls()] == [
        *(
            (name, CallOutcome.ANSWERED)
            for name in ("connect", "login", "INSERT orders", "INSERT orders", "SELECT orders")
        ),
        ("SELECT orders", CallOutcome.ERROR),
        ("SELECT orders", CallOutcome.ANSWERED),
    ]


@pytest.mark.servers
def test_a_reply_is_lost_within_tls(database: RecordingProxy, orders: Callable[[], list[int]]) -> None:
    database.record()
    with contextlib.closing(connect(database.port, "require", autocommit=True)) as connection:
        assert [call.name for call in database.calls()][:2] == ["connect", "handshake"]
        database.record(fault("lose_reply", call={"name": "exchange", "number": 2}))
        connection.execute(INSERT, [1])
        with pytest.raises(psycopg.OperationalError):
            connection.execute(INSERT, [2])
    assert orders() == [1, 2]
    assert [(call.protocol, call.outcome) for call in database.calls()] == [
        (CallProtocol.TLS, CallOutcome.ANSWERED),
        (CallProtocol.TLS, CallOutcome.CONNECTION_LOST),
    ]


@pytest.mark.servers
def test_the_trace_of_redis(tmp_path: Path) -> None:
    with (
        real_servers.redis(tmp_path) as port,
        contextlib.closing(RecordingProxy(port)) as proxy,
        redis.Redis(port=proxy.port, retry=Retry(NoBackoff(), 0)) as client,
    ):
        client.set("stock", 3)
        proxy.record(fault("redis_error", error="busy", call={"name": ["GET", "EXEC"], "count": 2}))
        with pytest.raises(redis.ResponseError, match="BUSY"):
            client.get("stock")
        with client.pipeline() as pipeline, pytest.raises(redis.exceptions.ExecAbortError):
            pipeline.decr("stock").execute()
        assert client.get("stock") == b"3"
        recorded = proxy.take()
    assert [(call.name, call.kind, call.outcome) for call in recorded.calls] == [
        ("GET", CallKind.READ, CallOutcome.ERROR),
        ("MULTI", CallKind.BEGIN, CallOutcome.ANSWERED),
        ("DECRBY", CallKind.WRITE, CallOutcome.ANSWERED),
        ("EXEC", CallKind.COMMIT, CallOutcome.ERROR),
        ("GET", CallKind.READ, CallOutcome.ANSWERED),
    ]
    assert recorded.client is not None
    assert recorded.client.library.startswith("redis-py")


@pytest.mark.servers
def test_the_new_faults_through_a_peer(raftchaos: Chaos, tmp_path: Path) -> None:
    """A client that retries counts twice after a lost reply, and gets past a half-open connection."""
    with (
        real_servers.redis(tmp_path) as port,
        raftchaos.proxy("cache", f"127.0.0.1:{port}") as proxy,
        redis.Redis(port=proxy.port, retry=Retry(NoBackoff(), 2), socket_timeout=1) as client,
    ):
        client.ping()
        with (
            proxy.lose_reply(call={"name": "INCRBY", "count": 1}) as lost_increment,
            proxy.lose_reply(call={"name": "GET", "count": 1}) as lost_read,
        ):
            assert client.incr("visits") == 2
            assert client.get("visits") == b"2"
        assert (lost_increment.affected, lost_read.affected) == (1, 1)
        with proxy.half_open() as half_open:
            assert client.incr("visits") == 3
        assert half_open.affected == 1
        assert client.get("visits") == b"3"


@pytest.mark.servers
def test_mariadb(tmp_path: Path) -> None:
    with real_servers.mariadb(tmp_path) as port, contextlib.closing(RecordingProxy(port)) as proxy:
        proxy.record()
        with pymysql.connect(host="127.0.0.1", port=port, user="root", autocommit=True) as direct:
            direct.cursor().execute("create database shop")
            direct.cursor().execute("create table shop.orders (id int primary key)")
            connection = pymysql.connect(host="127.0.0.1", port=proxy.port, user="root", database="shop")
            assert [call.name for call in proxy.calls()][:2] == ["connect", "login"]
            proxy.record(
                fault("mysql_error", error="interrupted", call={"name": ["SELECT orders", "COMMIT"], "count": 2}),
                fault("lose_reply", call={"name": "COMMIT", "number": 2}),
            )
            cursor = connection.cursor()
            with pytest.raises(pymysql.OperationalError, match="interrupted"):
                cursor.execute("select * from orders")
            for number, message in [(1, "interrupted"), (2, "Lost connection")]:
                cursor.execute(INSERT, [number])
                with pytest.raises(pymysql.OperationalError, match=message):
                    connection.commit()
            direct_cursor = direct.cursor()
            direct_cursor.execute("select id from shop.orders")
            assert direct_cursor.fetchall() == ((2,),)
        recorded = proxy.take()
    assert [(call.name, call.outcome, call.in_transaction, call.rows_changed) for call in recorded.calls] == [
        ("SELECT orders", CallOutcome.ERROR, True, None),
        ("INSERT orders", CallOutcome.ANSWERED, True, 1),
        ("COMMIT", CallOutcome.ERROR, True, None),
        ("INSERT orders", CallOutcome.ANSWERED, True, 1),
        ("COMMIT", CallOutcome.CONNECTION_LOST, True, None),
    ]
    assert recorded.client is not None
    assert recorded.client.library.startswith("pymysql")


async def test_the_reply_to_a_grpc_call_is_lost() -> None:
    server = grpc.aio.server()
    shop = GrpcCartService()
    server.add_generic_rpc_handlers((shop,))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    with contextlib.closing(RecordingProxy(port)) as proxy:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{proxy.port}") as channel:
            echo = channel.unary_unary("/shop.Cart/Echo")
            await echo(b"before", timeout=TIMEOUT_SECONDS)
            proxy.record(fault("lose_reply", call={"name": "shop.Cart/Echo", "number": 2}))
            assert await echo(bytes(200_000), timeout=TIMEOUT_SECONDS) == bytes(200_000)
            with pytest.raises(grpc.aio.AioRpcError):
                await echo(b"lost", timeout=TIMEOUT_SECONDS)
        outcomes = [call.outcome for call in proxy.calls() if call.protocol is CallProtocol.GRPC]
    await server.stop(None)
    assert outcomes == [CallOutcome.ANSWERED, CallOutcome.CONNECTION_LOST]
    assert len(shop.calls) == 3


def test_only_the_second_produce_request_is_refused(raftchaos: Chaos, brokers: MockKafkaCluster) -> None:
    with raftchaos.proxy("kafka", brokers.addresses[0], cluster=spare_ports(4)[0]) as proxy:
        producer = confluent_kafka.Producer({"bootstrap.servers": proxy.address, **KAFKA_CLIENT_OPTIONS})
        failures: list[bool] = []
        with proxy.kafka_error(error="message_too_large", call={"name": "Produce", "number": 2, "count": 1}):
            for _ in range(3):
                producer.produce(
                    "orders", b"one", partition=0, on_delivery=lambda error, _: failures.append(bool(error))
                )
                producer.flush(TIMEOUT_SECONDS)
    assert failures == [False, True, False]


@pytest.mark.servers
def test_the_rows_that_postgresql_has_changed(database: RecordingProxy) -> None:
    statements = [
        ("INSERT /* POST /orders/?a='b' */ INTO orders VALUES (1), (2)", "INSERT orders", 2),
        ("/* a=b */ UPDATE /* url */ orders SET id = 3 WHERE id = 2", "UPDATE orders", 1),
        ("DELETE /* url */ FROM /* url */ orders WHERE id = 9;", "DELETE orders", 0),
        ("insert into orders values (1) on conflict do nothing", "INSERT orders", 0),
        ("insert into orders values (1), (4) on conflict do nothing", "INSERT orders", 1),
        ("insert into orders values (1) on conflict (id) do update set id = 5", "INSERT orders", None),
        ("insert into orders values (5) on conflict (id) do update set id = 6 where false", "INSERT orders", 0),
        ("with new as (insert into orders values (7)) delete from orders where false", "DELETE orders", None),
        ("with new as (select 8 as id) insert into orders select id from new", "INSERT orders", 1),
        ("insert into orders values (10); delete from orders where false", "INSERT orders", 1),
        ("begin; select 1; insert into orders values (11), (12); commit", "INSERT orders", 2),
    ]
    with connect(database.port, autocommit=True) as connection:
        database.record()
        for sql, _, _ in statements:
            connection.execute(sql.encode())
        with connection.cursor().copy("copy orders from stdin") as copy:
            copy.write("13\n14\n")
        with pytest.raises(psycopg.errors.UniqueViolation):
            connection.execute(INSERT, [13])
        *calls, copied, rejected = database.calls()
    assert (copied.name, copied.kind, copied.rows_changed) == ("COPY orders", CallKind.WRITE, 2)
    assert rejected.violation == ConstraintViolation(ConstraintKind.UNIQUE, "orders_pkey")
    assert [(call.name, call.rows_changed) for call in calls] == [(name, rows) for _, name, rows in statements]
    assert {call.kind for call in calls} == {CallKind.WRITE}


@pytest.mark.servers
def test_the_rows_that_mariadb_has_changed(tmp_path: Path) -> None:
    statements = [
        ("INSERT /* POST /orders/?a='b' */ INTO orders VALUES (1), (2)", "INSERT orders", 2),
        ("insert ignore into orders values (1), (3)", "INSERT orders", 1),
        ("insert into orders values (1) on duplicate key update id = 4", "INSERT orders", None),
        ("insert into orders values (4) on duplicate key update id = 4", "INSERT orders", 0),
        ("replace into orders values (4)", "REPLACE orders", None),
        ("insert into orders values (5), (6) returning id", "INSERT orders", 2),
        ("begin; select id from orders; delete from orders where id > 4; commit", "DELETE orders", 2),
        ("truncate orders", "TRUNCATE orders", None),
    ]
    with (
        real_servers.mariadb(tmp_path) as port,
        contextlib.closing(RecordingProxy(port)) as proxy,
        pymysql.connect(
            host="127.0.0.1", port=proxy.port, user="root", autocommit=True, client_flag=CLIENT.MULTI_STATEMENTS
        ) as connection,
    ):
        for sql in ("create database shop", "use shop", "create table orders (id int primary key)"):
            connection.cursor().execute(sql)
        proxy.record()
        for sql, _, _ in statements:
            connection.cursor().execute(sql)
        with pytest.raises(pymysql.IntegrityError):
            connection.cursor().execute("insert into orders values (1), (1)")
        *calls, rejected = proxy.calls()
    assert rejected.violation == ConstraintViolation(ConstraintKind.UNIQUE, "PRIMARY")
    assert not any(call.in_transaction for call in calls)
    assert [(call.name, call.rows_changed) for call in calls] == [(name, rows) for _, name, rows in statements]


@pytest.mark.servers
def test_only_a_count_of_changes_from_redis_is_recorded(tmp_path: Path) -> None:
    commands = {
        "SADD tags a b": 2,
        "SADD tags a": 0,
        "HSET user name ann": None,
        "HSET user name bob": None,
        "LPUSH jobs a": 1,
        "DEL tags user absent": 2,
    }
    with (
        real_servers.redis(tmp_path) as port,
        contextlib.closing(RecordingProxy(port)) as proxy,
        redis.Redis(port=proxy.port) as client,
    ):
        client.ping()
        proxy.record()
        for command in commands:
            client.execute_command(*command.split())
        assert [call.rows_changed for call in proxy.calls()] == list(commands.values())


@pytest.mark.servers
async def test_postgresql_clients_agree_on_what_a_write_changes(database: RecordingProxy) -> None:
    """asyncpg has prepared its statement, and has learned the types, before the recording."""
    row = [7, Decimal("-12345.60"), 1.5, "it's \\", True, None, '{"a": 1}', uuid.uuid4(), datetime.now(UTC)]
    columns = "a bigint, b numeric, c float8, d text, e bool, f int, g jsonb, h uuid, i timestamptz"
    with connect(database.port, autocommit=True) as connection:
        connection.execute(f"create table items ({columns})".encode())
        other = await asyncpg.connect(f"postgresql://shop@127.0.0.1:{database.port}/postgres", ssl=False)
        prepared = "insert into items values ($1, $2, $3, $4, $5, $6, $7, $8, $9) returning a"
        await other.fetchval(prepared, *row)
        database.record()
        await other.fetchval(prepared, *row)
        await other.close()
        sql = b"insert into items values (%s, %s, %s, %s, %s, %s, %s::jsonb, %s, %s)"
        psycopg.ClientCursor(connection).execute(sql, row)
        for placeholder in (b"%t", b"%b"):
            connection.execute(sql.replace(b"%s", placeholder), row)
        calls = database.calls()
    kinds = "#1:number #2:number #3:number #4:constant #5:constant #6:constant #7:document #8:constant #9:time"
    assert [(summary(call), call.rows_changed) for call in calls] == [(f"insert items {kinds}", 1)] * 4
    assert len({tuple(digests(call)[:-1]) for call in calls}) == 1  # A time keeps its encoding.


@pytest.mark.parametrize("prepare_threshold", [None, 0], ids=["simple", "extended"])
@pytest.mark.parametrize("error", ["deadlock_detected", "serialization_failure"])
@pytest.mark.parametrize("name", ["UPDATE orders", "COMMIT"])
@pytest.mark.servers
def test_a_conflict_undoes_a_postgresql_transaction(
    database: RecordingProxy, orders: Callable[[], list[int]], name: str, error: str, prepare_threshold: int | None
) -> None:
    with connect(database.port, prepare_threshold=prepare_threshold) as connection:
        database.record(fault("postgresql_error", error=error, call={"name": name, "count": 1}))
        for expected_rows, expected_writes in [([], 0), ([2], 2)]:
            with contextlib.suppress(psycopg.errors.lookup(error.upper())):
                connection.execute(INSERT, [1])
                connection.execute("update orders set id = 2")
                connection.commit()
            connection.commit()
            assert (orders(), len(stored_writes(database.calls()))) == (expected_rows, expected_writes)


@pytest.mark.servers
def test_a_deadlock_undoes_a_mariadb_transaction(tmp_path: Path) -> None:
    """The client ignores the error, so that only its next write is stored."""
    with (
        real_servers.mariadb(tmp_path) as port,
        contextlib.closing(RecordingProxy(port)) as proxy,
        pymysql.connect(host="127.0.0.1", port=proxy.port, user="root") as connection,
    ):
        cursor = connection.cursor()
        for sql in ("create database shop", "use shop", "create table orders (id int primary key)"):
            cursor.execute(sql)
        for name, autocommit in itertools.product(["DELETE orders", "COMMIT"], [False, True]):
            connection.autocommit(autocommit)
            cursor.execute("truncate orders")
            proxy.record(fault("mysql_error", error="deadlock", call={"name": name, "count": 1}))
            proxy.take()
            connection.begin()
            cursor.execute(INSERT, [1])
            with pytest.raises(pymysql.OperationalError, match="Deadlock"):
                cursor.execute(name.replace(" ", " FROM "))
            cursor.execute("insert into orders (id) values (2)")
            if not autocommit:
                connection.commit()
            cursor.execute("select id from orders")
            assert cursor.fetchall() == ((2,),)
            assert [*map(summary, stored_writes(proxy.calls()))] == ["insert orders id:number"]


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.servers
def test_what_redis_commands_change(tmp_path: Path, protocol: int, in_transaction: bool) -> None:
    commands = [
        ("SET lock:1 secret NX PX 90500", "insert lock value:constant", 1),
        ("SETEX :1:cart_7 60 {}", "upsert cart value:document", None),
        ("EXPIRE lock:1 70", "update lock", None),
        ("SET lock:1 secret NX", "insert lock value:constant", 0),
        ("SETNX secret.x@example.org 5", "insert * value:number", 1),
        (f"SET page:1 {'x' * 200_000}", "upsert page", None),
        ("DECRBY stock:1 -2", "upsert stock value:increment", None),
        ("HSET user:1 firstName secret secret7 3", "upsert user firstName:constant *:number", None),
        ("HINCRBY user:1 credit -1", "upsert user credit:decrement", None),
        ("RPUSH jobs:1 a b c", "insert jobs value:constant", 3),
        ("LPOP jobs:1 2", "delete jobs", 2),
        ("LPOP absent:1", "delete absent", 0),
        ("XADD events:1 * a b", "insert events", 1),
        ("ZADD rank:1 1 a 2 b", "insert rank value:constant", 2),
        ("ZADD rank:1 3 a", "insert rank value:constant", None),
        ("ZADD rank:1 NX 3 a", "insert rank value:constant", 0),
        ("ZINCRBY rank:1 1 a", "upsert rank value:increment", None),
        ("ZPOPMIN rank:1 5", "delete rank", 2),
        ("DEL lock:1 lock:2", "delete lock", 1),
        ("DEL jobs:1 stock:1", None, 2),
    ]
    with (
        real_servers.redis(tmp_path) as port,
        contextlib.closing(RecordingProxy(port)) as proxy,
        redis.Redis(port=proxy.port, protocol=protocol) as client,
    ):
        proxy.record()
        pipeline = client.pipeline(transaction=in_transaction)
        for command, _, _ in commands:
            pipeline.execute_command(*command.split())
        pipeline.execute()
        calls = [call for call in proxy.calls() if call.kind is CallKind.WRITE]
    assert [(summary(call), call.rows_changed) for call in calls] == [command[1:] for command in commands]
    assert [change_of(call).ttl_seconds for call in calls[:4]] == [90.5, 60, 70, None]
    assert "secret" not in repr(calls)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.servers
def test_a_watch_conflict_stores_nothing(tmp_path: Path, protocol: int) -> None:
    with (
        real_servers.redis(tmp_path) as port,
        contextlib.closing(RecordingProxy(port)) as proxy,
        redis.Redis(port=proxy.port, protocol=protocol) as client,
        redis.Redis(port=port) as rival,
    ):
        for is_real in (True, False):
            pipeline = client.pipeline()
            pipeline.watch("stock")
            if is_real:
                proxy.record()
                rival.set("stock", 5)
            else:
                proxy.record(fault("redis_error", error="watch_conflict", call={"name": "EXEC"}))
            pipeline.multi()
            with pytest.raises(redis.WatchError):
                pipeline.decr("stock").execute()
            assert stored_writes(proxy.calls()) == []
        assert client.pipeline().decr("stock").execute() == [4]  # Without WATCH, there is no conflict.
