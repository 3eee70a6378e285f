"""The requests of the sample shops, and the findings that a scan must report for them."""

from __future__ import annotations

from dataclasses import dataclass

REDIS = "redis"
POSTGRESQL = "postgresql"
PAYMENTS = "payments"
DEPENDENCIES = (REDIS, POSTGRESQL, PAYMENTS)

SCAN_TIMEOUT_SECONDS = 3
"""The scan's `--timeout`. The shops wait 1 s for a call, and a repaired request waits for at most two calls."""


@dataclass(frozen=True)
class Weakness:
    """A planted weakness. Its finding has this check, this request, and one of these dependencies."""

    check: str
    request: str | None
    """The request that has the weakness, or None if it is in code that several requests share."""
    dependencies: tuple[str, ...]
    description: str


@dataclass(frozen=True)
class SampleShop:
    """A sample shop. All of its requests succeed while no fault is active."""

    language: str
    other_requests: tuple[str, ...]
    weaknesses: tuple[Weakness, ...]

    @property
    def requests(self) -> tuple[str, ...]:
        return (*self.other_requests, *(weakness.request for weakness in self.weaknesses if weakness.request))


PYTHON_SHOP = SampleShop(
    "python",
    ("GET /health", "GET /product"),
    (
        Weakness("timeout", "GET /cart", (REDIS,), "redis-py has no socket timeout"),
        Weakness("recovery", "GET /stock", (POSTGRESQL,), "a single connection is never replaced"),
        Weakness("duplicate_write", "POST /checkout", (PAYMENTS,), "a POST is retried without an idempotency key"),
        Weakness("swallowed_error", "POST /reviews", (POSTGRESQL,), "a failed INSERT is only logged"),
        Weakness("wrong_status", "GET /account", (POSTGRESQL,), "a valid token gets 401"),
        Weakness("retry_storm", "GET /offers", (REDIS,), "three layers each try three times"),
        Weakness("isolation", "GET /rates", (PAYMENTS,), "a blocking client stops the event loop"),
        Weakness("latency_amplification", "GET /catalog", (POSTGRESQL,), "one query for each of 40 products"),
    ),
)
NODE_SHOP = SampleShop(
    "node",
    ("GET /health", "GET /settings"),
    (
        Weakness("timeout", "GET /rates", (PAYMENTS,), "fetch has no timeout"),
        Weakness("recovery", "GET /product", (REDIS,), "an unhandled rejection ends the process"),
        Weakness("duplicate_write", "POST /jobs", (REDIS,), "LPUSH is retried"),
        Weakness("swallowed_error", "POST /refunds", (PAYMENTS,), "the status of a response is not checked"),
        Weakness("wrong_status", "GET /invoice", (POSTGRESQL,), "an existing invoice gets 404"),
        Weakness("retry_storm", "GET /balance", (PAYMENTS,), "Retry-After is ignored"),
        Weakness("isolation", "GET /report", (POSTGRESQL,), "a global lock is held during a query"),
        Weakness("latency_amplification", "GET /wishlist", (REDIS,), "40 commands in sequence"),
    ),
)
JAVA_SHOP = SampleShop(
    "java",
    ("GET /health", "GET /cart"),
    (
        Weakness("timeout", "GET /report", (POSTGRESQL,), "pgjdbc has no socket timeout"),
        Weakness("recovery", None, (REDIS,), "each stale connection of a pool fails one request"),
        Weakness("duplicate_write", "POST /orders", (POSTGRESQL,), "an INSERT in autocommit mode is retried"),
        Weakness("swallowed_error", "POST /cart", (REDIS,), "a failed write to the only store is only logged"),
        Weakness("wrong_status", "GET /account", (REDIS,), "a valid session is redirected to the login page"),
        Weakness("retry_storm", "GET /stock", (POSTGRESQL,), "a query is repeated in a tight loop"),
        Weakness("isolation", None, DEPENDENCIES, "all requests share four threads"),
        Weakness("latency_amplification", "GET /statement", (PAYMENTS,), "30 HTTP calls in sequence"),
    ),
)
SHOPS = {shop.language: shop for shop in (PYTHON_SHOP, NODE_SHOP, JAVA_SHOP)}
