"""The advice for Python libraries."""

from __future__ import annotations

from typing import Final

from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.advice.model import Advice, Library, snippet
from raftchaos.scan.results import Problem

PSYCOPG2: Final = Library("psycopg2", "psycopg2-binary", "2.9.13", ("psycopg2",))
PSYCOPG: Final = Library("psycopg", "psycopg", "3.3.11", ("psycopg",))
ASYNC_PSYCOPG: Final = Library("psycopg", "psycopg", "3.3.11", ("psycopg.connection_async",), hides_driver=True)
ASYNCPG: Final = Library("asyncpg", "asyncpg", "0.32.0", ("asyncpg", "sqlalchemy.dialects.postgresql.asyncpg"))
PYMYSQL: Final = Library("PyMySQL", "PyMySQL", "1.2.4", ("pymysql",), "pymysql")
SQLALCHEMY: Final = Library("SQLAlchemy", "SQLAlchemy", "2.1.10", ("sqlalchemy",), hides_driver=True)
DJANGO: Final = Library("Django", "Django", "5.2.20", ("django.db",), hides_driver=True)
PONY: Final = Library("Pony", "pony", "0.7.20", ("pony",), hides_driver=True)
DBUTILS: Final = Library("DBUtils", "DBUtils", "3.2.0", ("dbutils",), hides_driver=True)
REDIS_PY: Final = Library("redis-py", "redis", "8.2.1", ("redis",), "redis-py")
ASYNC_REDIS_PY: Final = Library("redis-py", "redis", "8.2.1", ("redis.asyncio",), hides_driver=True)
REQUESTS: Final = Library("requests", "requests", "2.34.2", ("requests",), "python-requests")
HTTPX: Final = Library("HTTPX", "httpx", "0.29.0", ("httpx",), "python-httpx")
ASYNC_HTTPX: Final = Library("HTTPX", "httpx", "0.29.0", ("httpcore._async",), hides_driver=True)
AIOHTTP: Final = Library("aiohttp", "aiohttp", "3.14.5", ("aiohttp.client",), r"python/\S+ aiohttp")

_PSYCOPG2_TEXT: Final = (
    "psycopg2 has no setting for a query timeout, so install a wait callback at startup. It applies to "
    "the whole process, and rules out COPY and large objects."
)
_PSYCOPG2_WAIT: Final = """
    import select
    import psycopg2
    from psycopg2.extensions import POLL_OK, POLL_READ, set_wait_callback

    def wait_with_timeout(connection):
        while (state := connection.poll()) != POLL_OK:
            poller = select.poll()
            poller.register(connection, select.POLLIN if state == POLL_READ else select.POLLOUT)
            if not poller.poll(TIMEOUT_SECONDS * 1000):
                raise psycopg2.OperationalError("PostgreSQL did not reply in time")

    set_wait_callback(wait_with_timeout)
"""
_PSYCOPG_TEXT: Final = (
    "psycopg has no setting for a query timeout, so override `wait` in a connection class, and close the "
    "connection there. That method is internal: scan again after an upgrade."
)
_PSYCOPG_CONNECTION: Final = """
    import psycopg
    from psycopg.errors import ReadOnlySqlTransaction, _WaitTimeout

    class Connection(psycopg.Connection):
        def wait(self, *args, **kwargs):
            if "timeout" in kwargs:
                return super().wait(*args, **kwargs)
            try:
                return super().wait(*args, **kwargs, timeout=TIMEOUT_SECONDS)
            except (_WaitTimeout, ReadOnlySqlTransaction) as error:
                self.pgconn.finish()
                raise psycopg.OperationalError(str(error)) from error
"""
_PYMYSQL_TIMEOUTS: Final = """
    timeouts = {
        "connect_timeout": TIMEOUT_SECONDS,
        "read_timeout": TIMEOUT_SECONDS,
        "write_timeout": TIMEOUT_SECONDS,
    }
"""
_REDIS_PY_TEXT: Final = (
    "In redis-py, set both socket timeouts and `retry=Retry(NoBackoff(), 0)`, since each retry waits "
    "again and can repeat a write. `retry_on_error` closes a connection whose server has become read-only. "
    "With WATCH, `transaction()` still retries without limit, and repeats a change whose reply was lost."
)

ADVICE: Final = (
    Advice(
        name="psycopg2",
        libraries=(PSYCOPG2,),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT,),
        text=_PSYCOPG2_TEXT,
        code=snippet(_PSYCOPG2_WAIT),
    ),
    Advice(
        name="psycopg2-pool",
        libraries=(PSYCOPG2,),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.FAILOVER,),
        text="With a pool of psycopg2, return a connection with `close=True` after an error.",
        code=snippet(
            """
            from contextlib import contextmanager

            @contextmanager
            def transaction():
                connection = pool.getconn()
                try:
                    yield connection
                    connection.commit()
                except BaseException:
                    pool.putconn(connection, close=True)
                    raise
                pool.putconn(connection)
            """
        ),
    ),
    Advice(
        name="psycopg",
        libraries=(PSYCOPG,),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text=_PSYCOPG_TEXT,
        code=snippet(
            "import psycopg_pool",
            _PSYCOPG_CONNECTION,
            """
            def check(connection):
                try:
                    pool.check_connection(connection)
                except psycopg.OperationalError:
                    pool.drain()  # The pool would pause after each broken connection.
                    raise

            pool = psycopg_pool.ConnectionPool(
                DATABASE_URL, connection_class=Connection, open=True,
                timeout=TIMEOUT_SECONDS, kwargs={"connect_timeout": TIMEOUT_SECONDS},
                check=check,
            )
            """,
        ),
    ),
    Advice(
        name="psycopg-async",
        libraries=(ASYNC_PSYCOPG,),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT,),
        text=_PSYCOPG_TEXT,
        code=snippet(
            """
            import psycopg

            class Connection(psycopg.AsyncConnection):
                async def wait(self, *args, **kwargs):
                    if "timeout" in kwargs:
                        return await super().wait(*args, **kwargs)
                    try:
                        return await super().wait(*args, **kwargs, timeout=TIMEOUT_SECONDS)
                    except psycopg.errors._WaitTimeout as error:
                        self.pgconn.finish()
                        raise psycopg.OperationalError(str(error)) from error

            async def connect():
                return await Connection.connect(DATABASE_URL, connect_timeout=TIMEOUT_SECONDS)
            """
        ),
    ),
    Advice(
        name="asyncpg",
        libraries=(ASYNCPG,),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In asyncpg, set `command_timeout` and both kinds of `timeout`, and terminate a connection after an "
        "error instead of waiting for its ROLLBACK.",
        code=snippet(
            """
            import asyncpg
            from contextlib import asynccontextmanager, suppress

            async def create_pool():
                return await asyncpg.create_pool(
                    DATABASE_URL, timeout=TIMEOUT_SECONDS, command_timeout=TIMEOUT_SECONDS
                )

            @asynccontextmanager
            async def transaction(pool):
                async with pool.acquire(timeout=TIMEOUT_SECONDS) as connection:
                    try:
                        block = connection.transaction()
                        await block.start()
                        yield connection
                        await block.commit()
                    except BaseException:
                        with suppress(asyncpg.InterfaceError):  # It is already closed.
                            connection.terminate()
                        raise
            """
        ),
    ),
    Advice(
        name="pymysql",
        libraries=(PYMYSQL,),
        protocol=CallProtocol.MYSQL,
        problems=(Problem.TIMEOUT,),
        text="In PyMySQL, set `connect_timeout`, `read_timeout` and `write_timeout`.",
        code=snippet(
            "import pymysql",
            _PYMYSQL_TIMEOUTS,
            """
            def connect():
                return pymysql.connect(**MYSQL_SETTINGS, **timeouts)
            """,
        ),
    ),
    Advice(
        name="sqlalchemy-psycopg2",
        libraries=(SQLALCHEMY, PSYCOPG2),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In SQLAlchemy, set `pool_timeout` and `pool_pre_ping`, and treat a read-only error as a disconnect. "
        f"{_PSYCOPG2_TEXT}",
        code=snippet(
            "import sqlalchemy",
            _PSYCOPG2_WAIT,
            """
            engine = sqlalchemy.create_engine(URL, pool_timeout=TIMEOUT_SECONDS, pool_pre_ping=True)

            @sqlalchemy.event.listens_for(engine, "handle_error")
            def disconnect_from_replica(context):
                if isinstance(context.original_exception, psycopg2.errors.ReadOnlySqlTransaction):
                    context.is_disconnect = True
            """,
        ),
    ),
    Advice(
        name="sqlalchemy-psycopg",
        libraries=(SQLALCHEMY, PSYCOPG),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text=f"In SQLAlchemy, set `pool_timeout` and `pool_pre_ping`. {_PSYCOPG_TEXT}",
        code=snippet(
            "import sqlalchemy",
            _PSYCOPG_CONNECTION,
            """
            engine = sqlalchemy.create_engine(URL, pool_timeout=TIMEOUT_SECONDS, pool_pre_ping=True)

            @sqlalchemy.event.listens_for(engine, "do_connect")
            def connect(dialect, record, args, kwargs):
                return Connection.connect(*args, **kwargs, connect_timeout=TIMEOUT_SECONDS)
            """,
        ),
    ),
    Advice(
        name="sqlalchemy-asyncpg",
        libraries=(SQLALCHEMY, ASYNCPG),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In SQLAlchemy, set `pool_timeout`, pass the timeouts of asyncpg in `connect_args`, and terminate a "
        "connection after a timeout or a read-only error.",
        code=snippet(
            """
            import sqlalchemy
            from sqlalchemy.ext.asyncio import create_async_engine

            engine = create_async_engine(
                URL, pool_timeout=TIMEOUT_SECONDS,
                connect_args={"timeout": TIMEOUT_SECONDS, "command_timeout": TIMEOUT_SECONDS},
            )

            @sqlalchemy.event.listens_for(engine.sync_engine, "handle_error")
            def disconnect_from_replica(context):
                if getattr(context.original_exception, "sqlstate", None) == "25006":  # read-only
                    context.is_disconnect = True

            @sqlalchemy.event.listens_for(engine.sync_engine, "invalidate")
            def close_without_waiting(connection, record, error):
                connection.driver_connection.terminate()
            """
        ),
    ),
    Advice(
        name="sqlalchemy-pymysql",
        libraries=(SQLALCHEMY, PYMYSQL),
        protocol=CallProtocol.MYSQL,
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In SQLAlchemy, set `pool_timeout` and `pool_pre_ping`, pass the timeouts of PyMySQL in "
        "`connect_args`, and treat a read-only error as a disconnect.",
        code=snippet(
            "import sqlalchemy",
            _PYMYSQL_TIMEOUTS,
            """
            engine = sqlalchemy.create_engine(
                URL, connect_args=timeouts, pool_timeout=TIMEOUT_SECONDS, pool_pre_ping=True
            )

            @sqlalchemy.event.listens_for(engine, "handle_error")
            def disconnect_from_replica(context):
                if context.original_exception.args[:1] == (1290,):  # read-only
                    context.is_disconnect = True
            """,
        ),
    ),
    Advice(
        name="django-psycopg2",
        libraries=(DJANGO, PSYCOPG2),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT,),
        text=f"{_PSYCOPG2_TEXT} In Django, do that in the server's settings, but not for migrations.",
        code=snippet(_PSYCOPG2_WAIT),
    ),
    Advice(
        name="django-psycopg",
        libraries=(DJANGO, PSYCOPG),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.TIMEOUT,),
        text=f"{_PSYCOPG_TEXT} In Django, do that in the server's settings, but not for migrations. "
        "This does not cover the option `pool`.",
        code=snippet(
            _PSYCOPG_CONNECTION,
            """
            psycopg.connect = Connection.connect
            DATABASES["default"].setdefault("OPTIONS", {})["connect_timeout"] = TIMEOUT_SECONDS
            """,
        ),
    ),
    Advice(
        name="django-pymysql",
        libraries=(DJANGO, PYMYSQL),
        protocol=CallProtocol.MYSQL,
        problems=(Problem.TIMEOUT,),
        text="In Django, add `connect_timeout`, `read_timeout` and `write_timeout` to the database's `OPTIONS`, "
        "but not for migrations.",
        code=snippet(
            _PYMYSQL_TIMEOUTS,
            """
            DATABASES["default"].setdefault("OPTIONS", {}).update(timeouts)
            """,
        ),
    ),
    Advice(
        name="pony",
        libraries=(PONY,),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.PARTIAL_WRITE,),
        text="Pony reconnects within a transaction and commits the rest of it. It has no setting for that, so "
        "replace the `should_reconnect` of its provider.",
        code=snippet(
            """
            from pony import orm

            database = orm.Database("postgres", **DATABASE)
            database.provider.should_reconnect = lambda error: False
            """
        ),
    ),
    Advice(
        name="dbutils",
        libraries=(DBUTILS,),
        protocol=CallProtocol.POSTGRESQL,
        problems=(Problem.PARTIAL_WRITE,),
        text="DBUtils reconnects within a transaction unless you call `begin()` first.",
        code=snippet(
            """
            def start_transaction(connection):
                connection.begin()
                return connection.cursor()
            """
        ),
    ),
    Advice(
        name="redis-py",
        libraries=(REDIS_PY,),
        protocol=CallProtocol.REDIS,
        problems=(Problem.TIMEOUT, Problem.DUPLICATE_WRITE, Problem.FAILOVER),
        text=_REDIS_PY_TEXT,
        code=snippet(
            """
            import redis
            from redis.backoff import NoBackoff
            from redis.retry import Retry

            client = redis.Redis(
                **REDIS_SETTINGS,
                socket_timeout=TIMEOUT_SECONDS, socket_connect_timeout=TIMEOUT_SECONDS,
                retry=Retry(NoBackoff(), 0), retry_on_error=[redis.ReadOnlyError],
            )
            """
        ),
    ),
    Advice(
        name="redis-py-async",
        libraries=(ASYNC_REDIS_PY,),
        protocol=CallProtocol.REDIS,
        problems=(Problem.TIMEOUT, Problem.DUPLICATE_WRITE, Problem.FAILOVER),
        text=_REDIS_PY_TEXT,
        code=snippet(
            """
            import redis.asyncio
            from redis.backoff import NoBackoff
            from redis.asyncio.retry import Retry

            client = redis.asyncio.Redis(
                **REDIS_SETTINGS,
                socket_timeout=TIMEOUT_SECONDS, socket_connect_timeout=TIMEOUT_SECONDS,
                retry=Retry(NoBackoff(), 0), retry_on_error=[redis.ReadOnlyError],
            )
            """
        ),
    ),
    Advice(
        name="redis-py-watch",
        libraries=(REDIS_PY,),
        protocol=CallProtocol.REDIS,
        problems=(Problem.DUPLICATE_TRANSACTION,),
        text="In redis-py, use a client with `retry=Retry(NoBackoff(), 0)`. Even then, a lost reply to EXEC after "
        "WATCH raises `WatchError`, and `transaction()` applies the change again. Call `watch()` and "
        "`execute()` yourself, and let that error fail the request.",
        code=snippet(
            """
            def update(client, change, key):
                with client.pipeline() as pipeline:
                    pipeline.watch(key)
                    change(pipeline)
                    return pipeline.execute()
            """
        ),
    ),
    Advice(
        name="requests",
        libraries=(REQUESTS,),
        protocol=CallProtocol.HTTP,
        problems=(Problem.TIMEOUT,),
        text="In requests, pass `timeout` to every call: it has no default.",
        code=snippet(
            """
            import requests

            def post(url, body):
                return requests.post(url, json=body, timeout=TIMEOUT_SECONDS)
            """
        ),
    ),
    Advice(
        name="httpx",
        libraries=(HTTPX,),
        protocol=CallProtocol.HTTP,
        problems=(Problem.TIMEOUT,),
        text="In HTTPX, pass `timeout` to the client.",
        code=snippet(
            """
            import httpx

            client = httpx.Client(timeout=TIMEOUT_SECONDS)
            """
        ),
    ),
    Advice(
        name="httpx-async",
        libraries=(ASYNC_HTTPX,),
        protocol=CallProtocol.HTTP,
        problems=(Problem.TIMEOUT,),
        text="In HTTPX, pass `timeout` to the client.",
        code=snippet(
            """
            import httpx

            client = httpx.AsyncClient(timeout=TIMEOUT_SECONDS)
            """
        ),
    ),
    Advice(
        name="aiohttp",
        libraries=(AIOHTTP,),
        protocol=CallProtocol.HTTP,
        problems=(Problem.TIMEOUT,),
        text="In aiohttp, give the session a `ClientTimeout`.",
        code=snippet(
            """
            import aiohttp

            async def create_session():
                return aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=TIMEOUT_SECONDS))
            """
        ),
    ),
)
