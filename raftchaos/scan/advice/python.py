"""The advice for Python libraries."""

from typing import Final

from raftchaos.scan.advice.model import HTTP, MYSQL, POSTGRESQL, REDIS, SQL, Advice, Library
from raftchaos.scan.results.scan_result import Problem

PSYCOPG2: Final = Library("psycopg2", "psycopg2-binary", "2.9.13", POSTGRESQL, ("psycopg2",))
PSYCOPG: Final = Library("psycopg", "psycopg", "3.3.11", POSTGRESQL, ("psycopg",))
ASYNC_PSYCOPG: Final = Library(
    "psycopg", "psycopg", "3.3.11", POSTGRESQL, ("psycopg.connection_async",), hides_driver=True
)
ASYNCPG: Final = Library(
    "asyncpg", "asyncpg", "0.32.0", POSTGRESQL, ("asyncpg", "sqlalchemy.dialects.postgresql.asyncpg")
)
PYMYSQL: Final = Library("PyMySQL", "PyMySQL", "1.2.4", MYSQL, ("pymysql",), "pymysql")
SQLALCHEMY: Final = Library("SQLAlchemy", "SQLAlchemy", "2.1.10", SQL, ("sqlalchemy",), hides_driver=True)
DJANGO: Final = Library("Django", "Django", "5.2.20", SQL, ("django.db",), hides_driver=True)
PONY: Final = Library("Pony", "pony", "0.7.20", POSTGRESQL, ("pony",), hides_driver=True)
DBUTILS: Final = Library("DBUtils", "DBUtils", "3.2.0", POSTGRESQL, ("dbutils",), hides_driver=True)
PICCOLO: Final = Library("Piccolo", "piccolo", "1.40.0", POSTGRESQL, ("piccolo",), hides_driver=True)
DBOS: Final = Library("DBOS", "dbos", "3.9.0", POSTGRESQL, ("dbos",))
REDIS_PY: Final = Library("redis-py", "redis", "8.2.1", REDIS, ("redis",), "redis-py")
ASYNC_REDIS_PY: Final = Library("redis-py", "redis", "8.2.1", REDIS, ("redis.asyncio",), hides_driver=True)
REQUESTS: Final = Library("requests", "requests", "2.34.2", HTTP, ("requests",), "python-requests")
HTTPX: Final = Library("HTTPX", "httpx", "0.29.0", HTTP, ("httpx",), "python-httpx")
ASYNC_HTTPX: Final = Library("HTTPX", "httpx", "0.29.0", HTTP, ("httpcore._async",), hides_driver=True)
AIOHTTP: Final = Library("aiohttp", "aiohttp", "3.14.5", HTTP, ("aiohttp.client",), r"python/\S+ aiohttp")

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
_PSYCOPG_FAILOVER_TEXT: Final = (
    "In psycopg, override `wait` in a connection class, and close the connection at `ReadOnlySqlTransaction`. That "
    "method is internal: scan again after an upgrade."
)
_SQLALCHEMY_FAILOVER_TEXT: Final = (
    "In SQLAlchemy, listen for the engine's event `handle_error`, and set `is_disconnect` for a read-only error."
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


def _redis_py_timeouts(name: str, library: Library) -> Advice:
    (module,) = library.modules
    return Advice(
        name=name,
        libraries=(library,),
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In redis-py, set both socket timeouts and `retry=Retry(NoBackoff(), 0)`, since each retry waits "
        "again and can repeat a write. With WATCH, `transaction()` still retries without limit.",
        other_texts={Problem.FAILOVER: "In redis-py, `retry_on_error=[redis.ReadOnlyError]` closes such a connection."},
        snippet=f"""
            import {module}
            from redis.backoff import NoBackoff
            from {module}.retry import Retry

            client = {module}.Redis(
                **REDIS_SETTINGS,
                socket_timeout=TIMEOUT_SECONDS, socket_connect_timeout=TIMEOUT_SECONDS,
                retry=Retry(NoBackoff(), 0), retry_on_error=[redis.ReadOnlyError],
            )
        """,
    )


def _redis_py_no_retry(name: str, library: Library) -> Advice:
    (module,) = library.modules
    return Advice(
        name=name,
        libraries=(library,),
        problems=(Problem.DUPLICATE_WRITE,),
        text="In redis-py, `retry=Retry(NoBackoff(), 0)` keeps the client from sending a command again.",
        snippet=f"""
            import {module}
            from redis.backoff import NoBackoff
            from {module}.retry import Retry

            client = {module}.Redis(**REDIS_SETTINGS, retry=Retry(NoBackoff(), 0))
        """,
        needs_direct_call=True,
    )


def _httpx_timeout(name: str, library: Library, client_class: str) -> Advice:
    return Advice(
        name=name,
        libraries=(library,),
        problems=(Problem.TIMEOUT,),
        text="In HTTPX, pass `timeout` to the client.",
        snippet=("import httpx", f"client = httpx.{client_class}(timeout=TIMEOUT_SECONDS)"),
    )


ADVICE: Final = (
    Advice(
        name="psycopg2",
        libraries=(PSYCOPG2,),
        problems=(Problem.TIMEOUT,),
        text=_PSYCOPG2_TEXT,
        snippet=_PSYCOPG2_WAIT,
    ),
    Advice(
        name="psycopg2-pool",
        libraries=(PSYCOPG2,),
        problems=(Problem.FAILOVER,),
        text="With a pool of psycopg2, return a connection with `close=True` after an error.",
        snippet="""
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
        """,
    ),
    Advice(
        name="psycopg",
        libraries=(PSYCOPG,),
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text=_PSYCOPG_TEXT,
        other_texts={Problem.FAILOVER: _PSYCOPG_FAILOVER_TEXT},
        snippet=(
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
        problems=(Problem.TIMEOUT,),
        text=_PSYCOPG_TEXT,
        snippet="""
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
        """,
    ),
    Advice(
        name="asyncpg",
        libraries=(ASYNCPG,),
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In asyncpg, set `command_timeout` and both kinds of `timeout`, and terminate a connection after an "
        "error instead of waiting for its ROLLBACK.",
        other_texts={Problem.FAILOVER: "In asyncpg, call `terminate()` on a connection after an error."},
        snippet="""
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
        """,
    ),
    Advice(
        name="pymysql",
        libraries=(PYMYSQL,),
        problems=(Problem.TIMEOUT,),
        text="In PyMySQL, set `connect_timeout`, `read_timeout` and `write_timeout`.",
        snippet=(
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
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text=f"In SQLAlchemy, set `pool_timeout` and `pool_pre_ping`. {_PSYCOPG2_TEXT}",
        other_texts={Problem.FAILOVER: _SQLALCHEMY_FAILOVER_TEXT},
        snippet=(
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
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text=f"In SQLAlchemy, set `pool_timeout` and `pool_pre_ping`. {_PSYCOPG_TEXT}",
        other_texts={Problem.FAILOVER: _PSYCOPG_FAILOVER_TEXT},
        snippet=(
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
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In SQLAlchemy, set `pool_timeout`, pass the timeouts of asyncpg in `connect_args`, and terminate a "
        "connection after a timeout.",
        other_texts={Problem.FAILOVER: _SQLALCHEMY_FAILOVER_TEXT},
        snippet="""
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
        """,
    ),
    Advice(
        name="sqlalchemy-pymysql",
        libraries=(SQLALCHEMY, PYMYSQL),
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In SQLAlchemy, set `pool_timeout` and `pool_pre_ping`, and pass the timeouts of PyMySQL in "
        "`connect_args`.",
        other_texts={Problem.FAILOVER: _SQLALCHEMY_FAILOVER_TEXT},
        snippet=(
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
        problems=(Problem.TIMEOUT,),
        text=f"{_PSYCOPG2_TEXT} In Django, do that in the server's settings, but not for migrations.",
        snippet=_PSYCOPG2_WAIT,
    ),
    Advice(
        name="django-psycopg",
        libraries=(DJANGO, PSYCOPG),
        problems=(Problem.TIMEOUT,),
        text=f"{_PSYCOPG_TEXT} In Django, do that in the server's settings, but not for migrations. "
        "This does not cover the option `pool`.",
        snippet=(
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
        problems=(Problem.TIMEOUT,),
        text="In Django, add `connect_timeout`, `read_timeout` and `write_timeout` to the database's `OPTIONS`, "
        "but not for migrations.",
        snippet=(
            _PYMYSQL_TIMEOUTS,
            """
            DATABASES["default"].setdefault("OPTIONS", {}).update(timeouts)
            """,
        ),
    ),
    Advice(
        name="pony",
        libraries=(PONY,),
        problems=(Problem.PARTIAL_WRITE,),
        text="Pony reconnects within a transaction and commits the rest of it. It has no setting for that, so "
        "replace the `should_reconnect` of its provider.",
        snippet="""
            from pony import orm

            database = orm.Database("postgres", **DATABASE)
            database.provider.should_reconnect = lambda error: False
        """,
    ),
    Advice(
        name="dbutils",
        libraries=(DBUTILS,),
        problems=(Problem.PARTIAL_WRITE,),
        text="DBUtils reconnects within a transaction unless you call `begin()` first.",
        snippet="""
            def start_transaction(connection):
                connection.begin()
                return connection.cursor()
        """,
    ),
    _redis_py_timeouts("redis-py", REDIS_PY),
    _redis_py_timeouts("redis-py-async", ASYNC_REDIS_PY),
    _redis_py_no_retry("redis-py-no-retry", REDIS_PY),
    _redis_py_no_retry("redis-py-async-no-retry", ASYNC_REDIS_PY),
    Advice(
        name="redis-py-watch",
        libraries=(REDIS_PY,),
        problems=(Problem.DUPLICATE_TRANSACTION,),
        text="In redis-py, use a client with `retry=Retry(NoBackoff(), 0)`. Even then, a lost reply to EXEC after "
        "WATCH raises `WatchError`, and `transaction()` applies the change again. Call `watch()` and "
        "`execute()` yourself, and let that error fail the request.",
        snippet="""
            def update(client, change, key):
                with client.pipeline() as pipeline:
                    pipeline.watch(key)
                    change(pipeline)
                    return pipeline.execute()
        """,
    ),
    Advice(
        name="requests",
        libraries=(REQUESTS,),
        problems=(Problem.TIMEOUT,),
        text="In requests, pass `timeout` to every call: it has no default.",
        snippet="""
            import requests

            def post(url, body):
                return requests.post(url, json=body, timeout=TIMEOUT_SECONDS)
        """,
    ),
    _httpx_timeout("httpx", HTTPX, "Client"),
    _httpx_timeout("httpx-async", ASYNC_HTTPX, "AsyncClient"),
    Advice(
        name="aiohttp",
        libraries=(AIOHTTP,),
        problems=(Problem.TIMEOUT,),
        text="In aiohttp, give the session a `ClientTimeout`.",
        snippet="""
            import aiohttp

            async def create_session():
                return aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=TIMEOUT_SECONDS))
        """,
    ),
    Advice(
        name="django-row-lock",
        libraries=(DJANGO,),
        problems=(Problem.ROW_LOCK,),
        text="In Django, read the row with `select_for_update()` inside `transaction.atomic()`, and check it after "
        "that. `atomic()` alone does not lock what it reads.",
        snippet="""
            from django.db import transaction

            def check_out(cart_id):
                with transaction.atomic():
                    cart = Cart.objects.select_for_update().get(pk=cart_id)
                    if cart.state != "open":
                        raise AlreadyDoneError
                    Order.objects.create(cart_id=cart_id)
                    cart.state = "ordered"
                    cart.save()
        """,
        is_example=True,
    ),
    Advice(
        name="django-unique",
        libraries=(DJANGO,),
        problems=(Problem.UNIQUE_CONSTRAINT,),
        text="In Django, add a `UniqueConstraint` with a migration, and call `get_or_create()` with exactly its "
        "fields. That handles the `IntegrityError`, but prevents no duplicate without the constraint.",
        snippet="""
            from django.db import models

            class Member(models.Model):
                name = models.CharField(max_length=64)

                class Meta:
                    constraints = [models.UniqueConstraint(fields=["name"], name="unique_member_name")]

            def add_member(name):
                return Member.objects.get_or_create(name=name)
        """,
        is_example=True,
    ),
    Advice(
        name="django-atomic-update",
        libraries=(DJANGO,),
        problems=(Problem.ATOMIC_UPDATE,),
        text="In Django, call `update()` with an `F()` expression. A later `save()` of an object that was read "
        "earlier writes the old value back, unless it has `update_fields`.",
        snippet="""
            from django.db.models import F

            def add_item(cart_id):
                Cart.objects.filter(pk=cart_id).update(quantity=F("quantity") + 1)
        """,
        is_example=True,
    ),
    Advice(
        name="django-redelivery",
        libraries=(DJANGO,),
        problems=(Problem.REDELIVERY,),
        text="In Django, make the ID the primary key of a model, and call `get_or_create()` in the "
        "`transaction.atomic()` block that does the work.",
        snippet="""
            from django.db import models, transaction

            class HandledEvent(models.Model):
                id = models.CharField(primary_key=True, max_length=255)

            def handle_once(event_id, work):
                with transaction.atomic():
                    _, is_new = HandledEvent.objects.get_or_create(pk=event_id)
                    if is_new:
                        work()
        """,
        is_example=True,
    ),
    Advice(
        name="django-single-transaction",
        libraries=(DJANGO,),
        problems=(Problem.SINGLE_TRANSACTION,),
        text="Django commits each write by itself, unless `transaction.atomic` encloses them. Let errors leave that "
        "block, so that it rolls back.",
        snippet="""
            from django.db import transaction

            @transaction.atomic
            def check_out(cart_id):
                open_cart = Cart.objects.filter(pk=cart_id, state="open")
                if not open_cart.update(state="ordered"):
                    raise AlreadyDoneError
                Order.objects.create(cart_id=cart_id)
        """,
        is_example=True,
    ),
    Advice(
        name="django-on-commit",
        libraries=(DJANGO,),
        problems=(Problem.EFFECT_AFTER_COMMIT,),
        text="In Django, pass the call to `transaction.on_commit()`. It is lost if the process ends right after "
        "COMMIT, so store a job that must not be lost in the same transaction instead.",
        snippet="""
            from django.db import transaction

            def place_order(cart_id):
                with transaction.atomic():
                    order = Order.objects.create(cart_id=cart_id)
                    transaction.on_commit(lambda: enqueue_confirmation(order.pk))
        """,
        is_example=True,
    ),
    Advice(
        name="requests-idempotency-key",
        libraries=(REQUESTS,),
        problems=(Problem.IDEMPOTENCY_KEY,),
        text="In requests, pass the key in `headers`, under the name that the provider documents. Derive it from an "
        "ID that is the same in every attempt, and not from `uuid4()` or a row that may be rolled back.",
        snippet="""
            import requests

            def charge(cart_id, amount):
                body = {"cart": cart_id, "amount": amount}
                headers = {"Idempotency-Key": f"charge-{cart_id}"}
                requests.post(CHARGES_URL, json=body, headers=headers, timeout=TIMEOUT_SECONDS).raise_for_status()
        """,
        is_example=True,
    ),
    Advice(
        name="sqlalchemy-row-lock",
        libraries=(SQLALCHEMY,),
        problems=(Problem.ROW_LOCK,),
        text="In SQLAlchemy, read the row with `with_for_update`, and check it after that. Add `populate_existing`, "
        "in case the session has already loaded it.",
        snippet="""
            def check_out(cart_id):
                with Session() as session:
                    cart = session.get(Cart, cart_id, with_for_update=True, populate_existing=True)
                    if cart.state != "open":
                        raise AlreadyDoneError
                    session.add(Order(cart_id=cart_id))
                    cart.state = "ordered"
                    session.commit()
        """,
        is_example=True,
    ),
    Advice(
        name="sqlalchemy-unique",
        libraries=(SQLALCHEMY,),
        problems=(Problem.UNIQUE_CONSTRAINT,),
        text="In SQLAlchemy, add `unique=True` or a `UniqueConstraint` with a migration, and catch `IntegrityError` "
        "around the commit, which is where the row is inserted.",
        snippet="""
            from sqlalchemy import String
            from sqlalchemy.exc import IntegrityError
            from sqlalchemy.orm import Mapped, mapped_column

            class Member(Base):
                __tablename__ = "members"
                id: Mapped[int] = mapped_column(primary_key=True)
                name: Mapped[str] = mapped_column(String(64), unique=True)

            def add_member(name):
                try:
                    with Session.begin() as session:
                        session.add(Member(name=name))
                except IntegrityError as error:
                    raise AlreadyDoneError from error
        """,
        is_example=True,
    ),
    Advice(
        name="sqlalchemy-atomic-update",
        libraries=(SQLALCHEMY,),
        problems=(Problem.ATOMIC_UPDATE,),
        text="In SQLAlchemy, assign an expression on the column of the class, and not on the value of the object, so "
        "that the database calculates the result.",
        snippet="""
            def add_item(cart_id):
                with Session() as session:
                    cart = session.get(Cart, cart_id)
                    cart.quantity = Cart.quantity + 1
                    session.commit()
        """,
        is_example=True,
    ),
    Advice(
        name="redis-py-atomic-update",
        libraries=(REDIS_PY,),
        problems=(Problem.ATOMIC_UPDATE,),
        text="In redis-py, call `incrby()` or `hincrby()`. Use a client with `retry=Retry(NoBackoff(), 0)`, since a "
        "retry after a lost reply would count twice.",
        snippet="""
            def count_visit(client):
                return client.incrby("visits", 1)
        """,
        is_example=True,
    ),
    Advice(
        name="piccolo",
        libraries=(PICCOLO,),
        problems=(Problem.TRANSACTION_RETRY,),
        text="After a failed COMMIT, Piccolo keeps the connection, and later `transaction()` blocks of the same task "
        "send no BEGIN. Run each attempt in a task of its own, and return the connection to the pool yourself.",
        snippet="""
            import asyncio

            async def run_transaction(engine, work):
                async def attempt():
                    transaction = engine.transaction(allow_nested=False)
                    try:
                        async with transaction:
                            return await work()
                    finally:
                        if engine.transaction_exists():
                            await engine.pool.release(transaction.connection)

                return await asyncio.create_task(attempt())
        """,
    ),
    Advice(
        name="dbos",
        libraries=(DBOS, SQLALCHEMY),
        problems=(Problem.DUPLICATE_WRITE,),
        text="DBOS itself repeats a `@datasource.transaction` after a connection error. It recognizes one that was "
        "committed only if a workflow has called it directly, so do not call it from a step or from plain code.",
        snippet="""
            from dbos import DBOS

            @DBOS.workflow()
            def transfer():
                add_entries()  # This is the function with @datasource.transaction.
        """,
        is_example=True,
    ),
)
