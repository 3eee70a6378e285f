"""The data services, the finding that each must get, and how to scan one."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import psycopg

from raftchaos.subprocesses.ports import free_port
from tests.applications.installation import install_from_npm, install_from_pypi
from tests.support.services.sample_shops.catalog import PAYMENTS, POSTGRESQL, REDIS
from tests.support.services.sample_shops.deployment import running_dependencies

DATA_CHECKS = frozenset(
    {
        *("partial_write", "effect_without_commit", "swallowed_error", "leaked_transaction", "late_write"),
        *("lost_guard", "stale_cache", "poisoned_cache", "duplicate_write"),
    }
)
_SOURCES = Path(__file__).parent
_SCHEMA = """
    CREATE TABLE entries (amount integer);
    CREATE TABLE purchases (id text PRIMARY KEY, state text);
    CREATE TABLE outbox (id text);
"""


@dataclass(frozen=True)
class DataService:
    """A service of `node_services.js` or `python_services.py`."""

    name: str
    check: str | None
    """The check that its weak version fails, or None if it has only a correct version."""
    language: str = "node"
    methods: tuple[str, ...] = ("POST",)

    def scan_arguments(self, ports: Mapping[str, int], *, repaired: bool, port: int | None = None) -> list[str]:
        """Return the requests and the command for `raftchaos scan`. The first call installs the libraries."""
        port = port or free_port()
        command = ["env", f"PORT={port}", f"REPAIRED={int(repaired)}", f"POSTGRES_PORT={ports[POSTGRESQL]}"]
        command += [f"REDIS_PORT={ports[REDIS]}", f"PAYMENTS_PORT={ports[PAYMENTS]}"]
        if self.language == "node":
            command += [f"NODE_PATH={install_from_npm('data-services')}", "node", str(_SOURCES / "node_services.js")]
        else:
            command += [str(install_from_pypi("data-services") / "python"), str(_SOURCES / "python_services.py")]
        urls = [f"--url={method} http://127.0.0.1:{port}/data" for method in self.methods]
        return [*urls, "--", *command, self.name]


SERVICES = (
    DataService("pg", "leaked_transaction"),
    DataService("drizzle", "leaked_transaction"),
    DataService("knex-timeout", "leaked_transaction"),
    DataService("typeorm", "leaked_transaction"),
    DataService("pg-promise", "leaked_transaction"),
    DataService("pony", "partial_write", "python"),
    DataService("dbutils", "partial_write", "python"),
    DataService("knex-commit", "swallowed_error"),
    DataService("caught-error", "swallowed_error"),
    DataService("sequelize", "effect_without_commit"),
    DataService("ioredis-timeout", "late_write"),
    DataService("ioredis-watch", "lost_guard"),
    DataService("iovalkey-watch", "lost_guard"),
    DataService("glide-watch", "lost_guard", "python"),
    DataService("redis-py-watch", "duplicate_write", "python"),
    DataService("pottery", "duplicate_write", "python"),
    DataService("keyv", "swallowed_error"),
    DataService("cache-manager", "stale_cache", methods=("POST", "GET")),
    DataService("ignored-invalidation", "stale_cache", methods=("POST", "GET")),
    DataService("cached-failure", "poisoned_cache", methods=("GET",)),
    DataService("memoized-failure", "poisoned_cache", methods=("GET",)),
    DataService("pending-record", "effect_without_commit"),
    DataService("outbox", None),
    DataService("compensation", None),
    DataService("whole-retry", None),
)


def run_sql(ports: Mapping[str, int], statements: str) -> None:
    """Run statements in the database of the services."""
    with psycopg.connect(host="127.0.0.1", port=ports[POSTGRESQL], user="shop", dbname="postgres") as database:
        database.execute(statements)


@contextlib.contextmanager
def data_dependencies(folder: Path) -> Iterator[dict[str, int]]:
    """Run the dependencies of the services, and yield their ports by name."""
    with running_dependencies(folder) as ports:
        run_sql(ports, _SCHEMA)
        yield ports
