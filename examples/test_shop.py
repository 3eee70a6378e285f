"""Test that a bookshop works whatever happens to its Redis, and never sells a book without recording it.

The faults come from raftchaos's pytest plug-in; see docs/guides/extend.md.

    pip install PATH_OF_RAFTCHAOS pytest redis 'psycopg[binary]'
    REDIS=127.0.0.1:6379 POSTGRES=127.0.0.1:5432 PGUSER=shop PGPASSWORD=... pytest examples/test_shop.py
"""

import os
from collections.abc import Iterator
from contextlib import suppress

import psycopg
import pytest
import redis

# ---- the program under test, which would normally be in its own modules


class SorryLater(Exception):
    """Nothing was sold."""


class Shop:
    """Sells books from a table in PostgreSQL. It keeps prices in Redis for a minute."""

    def __init__(self, cache: str, database: str) -> None:
        """Connect to Redis and PostgreSQL, each given as HOST:PORT."""
        self._cache = redis.Redis.from_url(f"redis://{cache}", socket_timeout=0.5)
        self._database = f"postgresql://{database}/postgres?connect_timeout=5"

    def price(self, title: str) -> int:
        """Return the price in euros."""
        with suppress(redis.RedisError):
            if (cached := self._cache.get(title)) is not None:
                return int(cached)
        with psycopg.connect(self._database) as database:
            (price,) = database.execute("SELECT price FROM books WHERE title = %s", [title]).fetchone()
        with suppress(redis.RedisError):
            self._cache.set(title, price, ex=60)
        return price

    def sell(self, title: str) -> None:
        """Sell one copy. Raises SorryLater if the database is unavailable."""
        try:
            with psycopg.connect(self._database) as database:
                database.execute("UPDATE books SET stock = stock - 1 WHERE title = %s", [title])
        except psycopg.OperationalError as error:
            raise SorryLater from error


# ---- its dependencies, behind proxies


@pytest.fixture(scope="module")
def cache(raftchaos) -> Iterator:
    with raftchaos.proxy("redis", os.environ.get("REDIS", "127.0.0.1:6379")) as proxy:
        yield proxy


@pytest.fixture(scope="module")
def database(raftchaos) -> Iterator:
    with raftchaos.proxy("postgres", os.environ.get("POSTGRES", "127.0.0.1:5432")) as proxy:
        yield proxy


@pytest.fixture
def shop(cache, database) -> Iterator[Shop]:
    with psycopg.connect(f"postgresql://{database.address}/postgres", autocommit=True) as tables:
        tables.execute("CREATE TABLE books (title text PRIMARY KEY, price int, stock int)")
        tables.execute("INSERT INTO books VALUES ('Emma', 12, 5)")
        yield Shop(cache.address, database.address)
        tables.execute("DROP TABLE books")


# ---- the tests


def test_prices_come_from_the_database_while_redis_is_slow(shop, cache) -> None:
    with cache.latency(latency_ms=1000):
        assert shop.price("Emma") == 12


def test_prices_come_from_the_database_while_redis_is_down(shop, cache) -> None:
    with cache.reset_peer():
        assert shop.price("Emma") == 12


def test_prices_come_from_redis_and_nothing_is_sold_while_the_database_is_down(shop, database) -> None:
    shop.price("Emma")
    with database.connection_refused():
        assert shop.price("Emma") == 12
        with pytest.raises(SorryLater):
            shop.sell("Emma")
    shop.sell("Emma")  # it works again at once
