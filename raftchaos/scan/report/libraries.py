"""The settings with which known client libraries fix a weakness, and advice by protocol for all other libraries.

Every setting is taken from the library's documentation. A timeout is listed only if the client enforces it: one that
the server enforces, such as PostgreSQL's `statement_timeout`, does not help when the network hangs.

A timeout abandons a call that may still take effect. Advice that adds one must include whatever keeps the data right,
in the same field, because a finding shows only one. `tests/system/scan/test_advice.py` runs such advice.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from raftchaos.scan.results import Dependency


class ClientAdvice(NamedTuple):
    """How to fix each kind of weakness in a client, in full sentences. A field is empty if nothing is known."""

    timeout: str = ""
    reconnect: str = ""
    exit: str = ""
    duplicate_write: str = ""
    late_write: str = ""
    retries: str = ""
    batching: str = ""


class Library(NamedTuple):
    """A client library."""

    pattern: str
    """A regular expression that finds the library in the lower-case name that a client gives in its handshake."""
    advice: ClientAdvice


_REDIS_PY_WATCH: Final = (
    "That does not cover WATCH: a lost reply to EXEC raises `WatchError`, and `transaction()` applies the change again."
)
_IOREDIS_NO_RESEND: Final = (
    "Also set `maxRetriesPerRequest: 0`, or a command that has timed out is sent again after reconnecting."
)

_REDIS_LIBRARIES: Final = (
    Library(
        r"redis-py|valkey-py",
        ClientAdvice(
            timeout="In redis-py, set `socket_timeout` and `socket_connect_timeout`. Each retry waits that long again "
            "and can repeat a write, so also set `retry=Retry(NoBackoff(), 0)`. " + _REDIS_PY_WATCH,
            reconnect="In redis-py, `health_check_interval` tests idle connections before they are used.",
            duplicate_write="In redis-py, send it with a client that has `retry=Retry(NoBackoff(), 0)`. "
            + _REDIS_PY_WATCH
            + " Call `watch()` and `execute()` yourself, and retry only if no connection was lost.",
            retries="In redis-py, set `retry=Retry(ExponentialBackoff(), 2)`, for commands that are safe to repeat.",
        ),
    ),
    Library(
        r"ioredis",
        ClientAdvice(
            timeout="In ioredis, set `commandTimeout`, and `socketTimeout` to replace a silent connection. "
            + _IOREDIS_NO_RESEND,
            reconnect="In ioredis, set `socketTimeout`, and let `retryStrategy` always return a delay. "
            + _IOREDIS_NO_RESEND,
            duplicate_write="In ioredis, set `autoResendUnfulfilledCommands: false`.",
            late_write="In ioredis, set `maxRetriesPerRequest: 0` and `enableOfflineQueue: false`.",
            retries="In ioredis, set `maxRetriesPerRequest: 0`, and return growing delays from `retryStrategy`.",
        ),
    ),
    Library(
        r"node-redis",
        ClientAdvice(
            timeout="In node-redis, set `socket.socketTimeout`, with a shorter `pingInterval` for idle connections. "
            "Also set `socket.reconnectStrategy`, because the default one does not reconnect after a timeout.",
            reconnect="In node-redis, let `socket.reconnectStrategy` always return a delay.",
            exit="In node-redis, add a listener with `client.on('error', ...)`.",
            retries="In node-redis, return growing delays from `socket.reconnectStrategy`.",
        ),
    ),
    Library(
        r"go-redis",
        ClientAdvice(
            timeout="In go-redis, set `ReadTimeout`, or `ContextTimeoutEnabled` and a deadline in the context.",
            duplicate_write="In go-redis, send it with a client that has `MaxRetries: -1`.",
            retries="In go-redis, lower `MaxRetries` and raise `MinRetryBackoff`.",
        ),
    ),
    Library(
        r"jedis",
        ClientAdvice(
            timeout="In Jedis, set `socketTimeoutMillis` and `connectionTimeoutMillis`.",
            reconnect="In Jedis, use a pool with `setTestOnBorrow(true)`.",
        ),
    ),
    Library(
        r"lettuce",
        ClientAdvice(
            timeout="In Lettuce, set `ClientOptions.timeoutOptions` to `TimeoutOptions.enabled(duration)`.",
            duplicate_write="Lettuce repeats commands after it reconnects: exclude this one with `replayFilter` (6.6).",
        ),
    ),
)

_HIKARI_RECONNECT: Final = "Use a pool that validates its connections, such as HikariCP, and set `socketTimeout`."

_POSTGRESQL_LIBRARIES: Final = (
    Library(
        r"psycopg|libpq",
        ClientAdvice(
            timeout="libpq and psycopg have no timeout for replies, and `statement_timeout` does not help when the "
            "network hangs. Set `connect_timeout` and `tcp_user_timeout`, and give each query a deadline in your code.",
            reconnect="Use `check=ConnectionPool.check_connection` in psycopg, or `pool_pre_ping=True` in SQLAlchemy.",
        ),
    ),
    Library(r"asyncpg", ClientAdvice(timeout="In asyncpg, set `command_timeout`, and `timeout` in `pool.acquire`.")),
    Library(
        r"node-postgres",
        ClientAdvice(
            timeout="In node-postgres, set `query_timeout` and `connectionTimeoutMillis`. Run each transaction on a "
            "client from `pool.connect()`, also under an ORM, and call `client.release(true)` after any error. "
            "Otherwise the ROLLBACK can time out too, and the next request commits half of the failed transaction.",
            reconnect="In node-postgres, use a `Pool`, and call `client.release(true)` after an error.",
            exit="In node-postgres, add an `error` listener to the pool and to each client that you check out.",
        ),
    ),
    Library(
        r"\bpgx\b",
        ClientAdvice(
            timeout="In pgx, pass each query a context from `context.WithTimeout`.",
            reconnect="In pgx, use `pgxpool` instead of a single connection.",
        ),
    ),
    Library(
        r"jdbc",
        ClientAdvice(timeout="In pgjdbc, set `socketTimeout`, which is in seconds.", reconnect=_HIKARI_RECONNECT),
    ),
)

_MYSQL_LIBRARIES: Final = (
    Library(
        r"pymysql",
        ClientAdvice(
            timeout="In PyMySQL, set `read_timeout` and `write_timeout`.",
            reconnect="With SQLAlchemy, set `pool_pre_ping=True`.",
        ),
    ),
    Library(
        r"node-mysql-2|mysql2",
        ClientAdvice(
            timeout="In mysql2, pass `timeout` with each query, and destroy the connection after a timeout.",
            reconnect="In mysql2, use `createPool` instead of `createConnection`.",
            exit="In mysql2, use `createPool`, or add an `error` listener to the connection.",
        ),
    ),
    Library(
        r"connector[/ ]j\b|connector java",
        ClientAdvice(
            timeout="In Connector/J, set `socketTimeout` and `connectTimeout`, which are in milliseconds.",
            reconnect=_HIKARI_RECONNECT,
        ),
    ),
)

_STRIPE_DUPLICATE_WRITE: Final = (
    "Pass Stripe an idempotency key that is derived from your own record, such as an order."
)
_URLLIB3_RETRIES: Final = "With urllib3's `Retry`, set `total` and `backoff_factor`. It respects `Retry-After`."

# An SDK comes before the HTTP libraries, because its User-Agent may name the one that it uses.
_HTTP_LIBRARIES: Final = (
    Library(
        r"stripe.*python",
        ClientAdvice(
            timeout="In Stripe's library, pass `http_client=stripe.RequestsClient(timeout=...)`.",
            duplicate_write=_STRIPE_DUPLICATE_WRITE,
            retries="In Stripe's library, set `max_network_retries` instead of retrying in your code.",
        ),
    ),
    Library(
        r"stripe.*node",
        ClientAdvice(
            timeout="In Stripe's library, set `timeout`, which is in milliseconds.",
            duplicate_write=_STRIPE_DUPLICATE_WRITE,
            retries="In Stripe's library, set `maxNetworkRetries` instead of retrying in your code.",
        ),
    ),
    Library(r"stripe", ClientAdvice(duplicate_write=_STRIPE_DUPLICATE_WRITE)),
    Library(
        r"boto",
        ClientAdvice(
            timeout="In botocore's `Config`, set `read_timeout` and `connect_timeout`. Each retry waits again.",
            retries="In botocore's `Config`, set `retries={'mode': 'standard', 'total_max_attempts': 3}`.",
        ),
    ),
    Library(
        r"python-requests",
        ClientAdvice(
            timeout="In requests, pass `timeout=` to every call: it has no default.", retries=_URLLIB3_RETRIES
        ),
    ),
    Library(r"httpx", ClientAdvice(timeout="In httpx, pass `timeout=httpx.Timeout(seconds)` to the client.")),
    Library(
        r"aiohttp", ClientAdvice(timeout="In aiohttp, pass `timeout=ClientTimeout(total=seconds)` to the session.")
    ),
    Library(
        r"urllib3",
        ClientAdvice(timeout="In urllib3, pass `timeout=` to the `PoolManager`.", retries=_URLLIB3_RETRIES),
    ),
    Library(r"python-urllib", ClientAdvice(timeout="In urllib, pass `timeout=` to `urlopen`.")),
    Library(r"axios", ClientAdvice(timeout="In axios, set `timeout`, which is in milliseconds.")),
    Library(
        r"undici|^node$|^node-fetch",
        ClientAdvice(timeout="Pass `signal: AbortSignal.timeout(milliseconds)` to `fetch`."),
    ),
    Library(r"go-http-client", ClientAdvice(timeout="In Go, set `Timeout` in the `http.Client`: it has no default.")),
    Library(
        r"java-http-client",
        ClientAdvice(timeout="In Java, call `timeout` on each `HttpRequest.Builder`: `connectTimeout` is not enough."),
    ),
    Library(
        r"okhttp",
        ClientAdvice(
            timeout="In OkHttp, set `callTimeout`.",
            duplicate_write="OkHttp repeats requests by itself unless you set `retryOnConnectionFailure(false)`.",
        ),
    ),
)

_SQL_BATCHING: Final = "Replace queries in a loop with a join, or with one query that uses `IN`."


class _Protocol(NamedTuple):
    libraries: tuple[Library, ...]
    advice: ClientAdvice


_PROTOCOLS: Final = {
    "redis": _Protocol(_REDIS_LIBRARIES, ClientAdvice(batching="Use `MGET` or a pipeline.")),
    # Most PostgreSQL clients do not reveal their name, so the general advice must suit all of them.
    "postgresql": _Protocol(
        _POSTGRESQL_LIBRARIES,
        ClientAdvice(
            timeout="Give each query a deadline in the client, such as the driver's query timeout or a context "
            "deadline in Go, and close the connection when it expires (`client.release(true)` in node-postgres). "
            "Back in a pool, it could commit half of the failed transaction. `statement_timeout` does not help when "
            "the network hangs, and libpq's `tcp_user_timeout` and keepalives detect only a dead network.",
            duplicate_write="Use a unique key with `ON CONFLICT DO NOTHING`.",
            batching=_SQL_BATCHING,
        ),
    ),
    "mysql": _Protocol(
        _MYSQL_LIBRARIES,
        ClientAdvice(
            timeout="Set a read timeout in the client, because `max_execution_time` does not help when the network "
            "hangs.",
            duplicate_write="Use a unique key with `ON DUPLICATE KEY UPDATE`.",
            batching=_SQL_BATCHING,
        ),
    ),
    "amqp": _Protocol(
        (),
        ClientAdvice(
            timeout="Limit the wait for a confirm. Heartbeats do not help while the broker blocks publishers.",
            reconnect="Open a new connection and channel after either has closed: pika and amqplib do not do that.",
            exit="Handle the `error` and `close` events of the connection and of each channel.",
            duplicate_write="Give each message an ID, and let consumers skip the IDs that they have processed.",
        ),
    ),
    "mongodb": _Protocol(
        (),
        ClientAdvice(
            timeout="Set `timeoutMS` in the connection string, or `socketTimeoutMS` in older drivers. `maxTimeMS` does "
            "not help when the network hangs.",
            duplicate_write="Leave retries to the driver (`retryWrites=true`, on a replica set), or choose the `_id` "
            "once and use it in every attempt.",
            batching="Replace queries in a loop with one that uses `$in` or `$lookup`, and writes with `bulkWrite`.",
        ),
    ),
    "http": _Protocol(
        _HTTP_LIBRARIES,
        ClientAdvice(duplicate_write="Create the `Idempotency-Key` once, and send it with every attempt."),
    ),
    "grpc": _Protocol((), ClientAdvice(timeout="Give every gRPC call a deadline: it has none by default.")),
}


def client_advice(dependency: Dependency) -> ClientAdvice:
    """Return the advice for a dependency's client library, completed with the advice for its protocol."""
    protocol = _PROTOCOLS.get(dependency.protocol)
    if protocol is None:
        return ClientAdvice()
    client_name = dependency.client_library.lower()
    for library in protocol.libraries:
        if re.search(library.pattern, client_name):
            sentence_pairs = zip(library.advice, protocol.advice, strict=True)
            return ClientAdvice(*(specific or general for specific, general in sentence_pairs))
    return protocol.advice
