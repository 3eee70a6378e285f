"""Tests of injected database errors, as real clients of real servers receive them."""

from collections.abc import Iterator
from pathlib import Path

import psycopg
import pymysql
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftchaos.testing.chaos import Chaos, Proxy
from tests.support.services.real_servers import mariadb, postgres
from tests.support.services.real_servers import redis as redis_server

pytestmark = pytest.mark.servers


@pytest.fixture
def cache(raftchaos: Chaos, tmp_path: Path) -> Iterator[tuple[Proxy, redis.Redis]]:
    """A proxy in front of Redis, and a client of the proxy that does not retry."""
    with (
        redis_server(tmp_path) as port,
        raftchaos.proxy("cache", f"127.0.0.1:{port}") as proxy,
        redis.Redis(proxy.host, proxy.port, retry=Retry(NoBackoff(), 0), socket_timeout=20) as client,
    ):
        yield proxy, client


def test_a_demoted_redis(cache: tuple[Proxy, redis.Redis]) -> None:
    """Connections that were already open get the errors too, and keep working afterwards."""
    proxy, client = cache
    client.set("stock", 3)
    with proxy.redis_error() as fault:
        assert client.get("stock") == b"3"
        with pytest.raises(redis.ReadOnlyError):
            client.decr("stock")
        with client.pipeline() as pipeline, pytest.raises(redis.ReadOnlyError):
            pipeline.get("stock").decr("stock").execute()
        assert fault.affected == 2
    assert client.decr("stock") == 2


@pytest.fixture
def database(raftchaos: Chaos) -> Iterator[tuple[Proxy, str]]:
    """A proxy in front of PostgreSQL, and its connection string."""
    with postgres() as port, raftchaos.proxy("orders", f"127.0.0.1:{port}") as proxy:
        yield proxy, f"host=127.0.0.1 port={proxy.port} user=shop dbname=postgres connect_timeout=20"


def test_a_demoted_postgresql(database: tuple[Proxy, str]) -> None:
    """The error also hits statements prepared earlier, transactions and pipelines."""
    proxy, dsn = database
    with psycopg.connect(dsn, autocommit=True, prepare_threshold=0) as connection:
        connection.execute("create table orders (id int primary key, state text)")
        insert = "insert into orders values (%s, %s)"
        connection.execute(insert, (1, "new"))
        with proxy.postgresql_error() as fault:
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction, match="cannot execute INSERT in a read-only"):
                connection.execute(insert, (2, "new"))
            assert connection.execute("select count(*) from orders").fetchone() == (1,)
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), connection.transaction():
                connection.execute("update orders set state = 'paid'")
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction), connection.cursor() as cursor:
                cursor.executemany(insert, [(2, "new"), (3, "new")])  # a pipeline
            assert fault.affected == 3
        connection.execute(insert, (4, "new"))
        assert connection.execute("select state, id from orders order by id").fetchall() == [("new", 1), ("new", 4)]


def test_a_postgresql_that_shuts_down(database: tuple[Proxy, str]) -> None:
    """Idle sessions end, and new ones are refused with the server's real message."""
    proxy, dsn = database
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute("select 1")
        with proxy.postgresql_error(error="admin_shutdown"), pytest.raises(psycopg.errors.AdminShutdown):
            connection.execute("select 1")
    with (
        proxy.postgresql_error(error="too_many_connections"),
        pytest.raises(psycopg.OperationalError, match="sorry, too many clients already"),
    ):
        psycopg.connect(dsn)
    psycopg.connect(dsn).close()


def test_a_demoted_mariadb(raftchaos: Chaos, tmp_path: Path) -> None:
    """An injected deadlock rolls back the transaction, as a real one does."""
    with (
        mariadb(tmp_path) as port,
        raftchaos.proxy("shop", f"127.0.0.1:{port}") as proxy,
        pymysql.connect(host="127.0.0.1", port=proxy.port, user="root", autocommit=True) as connection,
    ):
        cursor = connection.cursor()
        cursor.execute("create database shop")
        cursor.execute("create table shop.orders (id int primary key)")
        with proxy.mysql_error() as fault:
            with pytest.raises(pymysql.err.OperationalError, match="--read-only option"):
                cursor.execute("insert into shop.orders values (1)")
            assert cursor.execute("select * from shop.orders") == 0
            assert fault.affected == 1
        connection.begin()
        cursor.execute("insert into shop.orders values (2)")
        with proxy.mysql_error(error="deadlock"), pytest.raises(pymysql.err.OperationalError, match="1213"):
            cursor.execute("insert into shop.orders values (3)")
        connection.commit()
        assert cursor.execute("select * from shop.orders") == 0
        assert cursor.execute("insert into shop.orders values (4)") == 1
