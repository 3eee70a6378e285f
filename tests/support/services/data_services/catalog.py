"""The data services, the finding that each must get, and how to scan one."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto
from pathlib import Path

import psycopg
import pymysql

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.advice.catalog import CATALOG
from raftchaos.scan.results.scan_result import Problem
from tests.applications.installation import (
    PYTHON_3_14,
    generate_prisma_client,
    install_from_npm,
    install_from_pypi,
    install_server,
)
from tests.support.requirements import find_program
from tests.support.services.real_servers import mariadb, mongodb
from tests.support.services.sample_shops.catalog import PAYMENTS, POSTGRESQL, REDIS
from tests.support.services.sample_shops.deployment import JARS, running_dependencies

SOURCES = Path(__file__).with_name("samples")
RUNTIMES = {".py": "python", ".js": "node", ".java": "java"}
WEAK_CODE = re.compile(r"^ *(?:#|//) begin weak$.*end weak$", re.MULTILINE | re.DOTALL)
MYSQL = "mysql"
MONGODB = "mongodb"
SMTP = "smtp"
_WITHOUT_OBSERVERS = ("--skip-check=recovery", "--skip-check=background")
"""A sample for a single check need not be written to survive an outage."""
_COMPILE_SECONDS = 120
_SCHEMA = """
    CREATE TABLE entries (amount integer);
    CREATE TABLE purchases (id text PRIMARY KEY, state text);
    CREATE TABLE outbox (id text);
"""


class Workload(Enum):
    """What a scan sends to the path `/data` of a service."""

    NO_BODY = auto()
    UNIQUE_ID = auto()
    """A body with a new ID."""
    IDEMPOTENCY_KEY = auto()
    """A body with a new ID, and an idempotency key."""
    CART_FLOW = auto()
    """A body with the ID of a cart that the previous request has created."""


@dataclass(frozen=True)
class DataService:
    """A program in `samples`, which gets the name of the service as its argument.

    One with advice is repaired by pasting that code in place of its `WEAK_CODE`. The others read `REPAIRED`.
    """

    name: str
    check: str | None
    """The check for damaged data that its weak version must fail, with a finding that replays, if any."""
    file: str = "node_services.js"
    methods: tuple[str, ...] = ("POST",)
    advice: str = ""
    """The name of the advice that repairs it."""
    problems: tuple[Problem, ...] = ()
    """The problems that it shows, if those are not all that its advice solves."""
    unfixed: tuple[str, ...] = ()
    """The checks that it fails both before and after the advice, which does not claim to help with them."""
    only_check: str | None = None
    """The check to which its scans are limited, besides `check`, because it is not written to pass the others."""
    workload: Workload = Workload.NO_BODY
    protocol: CallProtocol | None = None
    """The protocol of its database, if that is not the first of the `protocols` of its advice."""
    paths: tuple[str, ...] = ("/data",)
    """Those that `Workload.CART_FLOW` requests after it has created its cart."""

    @property
    def runtime(self) -> str:
        return RUNTIMES[Path(self.file).suffix]

    @property
    def shown_problems(self) -> set[Problem]:
        return set(self.problems or CATALOG[self.advice].problems)

    @property
    def needed_protocol(self) -> CallProtocol | None:
        return self.protocol or (CATALOG[self.advice].protocols[0] if self.advice else None)

    def scan_arguments(
        self, folder: Path, ports: Mapping[str, int], *, repaired: bool, port: int | None = None
    ) -> list[str]:
        """Write the program below the scan's folder, and return the requests and the command for `raftchaos scan`."""
        program = shutil.copytree(SOURCES, folder / SOURCES.name, dirs_exist_ok=True) / self.file
        if repaired and self.advice:
            # The other runtimes have the value in scope. In Python, that would be an unused import.
            values = "TIMEOUT_SECONDS = 1\n" if self.runtime == "python" else ""
            program.write_text(WEAK_CODE.sub(lambda _: values + CATALOG[self.advice].code, program.read_text()))
        port = port or free_port()
        command = ["env", f"PORT={port}", f"POSTGRES_PORT={ports[POSTGRESQL]}", f"MYSQL_PORT={ports.get(MYSQL, 0)}"]
        command += [f"REDIS_PORT={ports[REDIS]}", f"PAYMENTS_PORT={ports[PAYMENTS]}"]
        command += [f"MONGODB_PORT={ports.get(MONGODB, 0)}", f"SMTP_PORT={ports.get(SMTP, 0)}"]
        if not self.advice:
            command.append(f"REPAIRED={int(repaired)}")
        checks = [f"--check={self.only_check}", *_WITHOUT_OBSERVERS] if self.only_check else []
        if self.only_check and self.check not in (None, self.only_check):
            checks.append(f"--check={self.check}")
        if self.only_check == "unsafe_retry":
            checks.append("--skip-check=unsafe_retry.crash")  # These samples are not written to survive a crash.
        return [*checks, *self._request_options(port), "--", *command, *self._build(program), self.name]

    def _request_options(self, port: int) -> list[str]:
        if self.workload is Workload.CART_FLOW:
            return [f"--flow={shlex.join([sys.executable, str(SOURCES / 'cart_flow.py'), str(port), *self.paths])}"]
        body = "" if self.workload is Workload.NO_BODY else ' {"id": "${unique}"}'
        options = [f"--url={method} http://127.0.0.1:{port}/data{body}" for method in self.methods]
        if self.workload is Workload.IDEMPOTENCY_KEY:
            options.append("--header=Idempotency-Key: ${unique}")
        return options

    def _build(self, program: Path) -> list[str]:
        """Install or compile what a program needs, and return its command."""
        if self.runtime == "node":
            packages = install_from_npm("data-services")
            variables = [f"NODE_PATH={packages}"]
            if self.file.startswith("prisma_"):
                schema = (SOURCES / "shop.prisma").read_text().replace(POSTGRESQL, self.needed_protocol or POSTGRESQL)
                variables.append(f"PRISMA_CLIENT={generate_prisma_client(schema, packages)}")
            return [*variables, "node", str(program)]
        if self.runtime == "python":
            return [str(install_from_pypi("data-services", PYTHON_3_14) / "python"), str(program)]  # For Pony.
        class_path = os.pathsep.join(map(str, (program.parent, *JARS)))
        subprocess.run([find_program("javac"), "-cp", class_path, program], check=True, timeout=_COMPILE_SECONDS)
        return ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path, program.stem]


def _on_both_sql_servers(advice: str, file: str, only_check: str, workload: Workload) -> tuple[DataService, ...]:
    """Return the services that test a piece of advice on PostgreSQL and on MySQL."""
    service = DataService(advice, None, file, advice=advice, only_check=only_check, workload=workload)
    return service, replace(service, name=f"{advice}-mysql", protocol=CallProtocol.MYSQL)


SERVICES = (
    DataService("pg", "leak", "pg_query_timeout.js", advice="pg"),
    DataService("pg-no-rollback", None, "pg_no_rollback.js", advice="pg", problems=(Problem.LEAKED_TRANSACTION,)),
    DataService("pg-listeners", None, "pg_no_listener.js", advice="pg-listeners"),
    DataService("drizzle", "leak", "drizzle_query_timeout.js", advice="drizzle"),
    DataService("knex", "leak", "knex_query_timeout.js", advice="knex"),
    DataService("typeorm", "leak", "typeorm_query_timeout.js", advice="typeorm"),
    DataService("pg-promise", "leak", "pg_promise_query_timeout.js", advice="pg-promise"),
    DataService(
        "prisma-defaults", None, "prisma_defaults.js", advice="prisma", problems=(Problem.TIMEOUT, Problem.FAILOVER)
    ),
    DataService(
        "prisma-leak", "leak", "prisma_query_timeout.js", advice="prisma", problems=(Problem.LEAKED_TRANSACTION,)
    ),
    DataService("knex-commit", "swallowed_error", "knex_commit.js", advice="knex-commit"),
    DataService("sequelize", None, "sequelize_defaults.js", advice="sequelize", unfixed=("failover",)),
    DataService(
        "sequelize-after-commit", "effect_without_commit", "sequelize_after_commit.js", advice="sequelize-after-commit"
    ),
    DataService(
        "ioredis",
        None,
        "ioredis_defaults.js",
        advice="ioredis",
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
    ),
    DataService(
        "ioredis-no-retry", None, "ioredis_defaults.js", advice="ioredis-no-retry", only_check="duplicate_write"
    ),
    DataService(
        "ioredis-timeout", "late_write", "ioredis_command_timeout.js", advice="ioredis", problems=(Problem.LATE_WRITE,)
    ),
    DataService("ioredis-watch", "partial_write", "ioredis_watch.js", advice="ioredis-watch"),
    DataService("node-redis", None, "node_redis_defaults.js", advice="node-redis", unfixed=("failover",)),
    DataService(
        "node-redis-listener",
        None,
        "node_redis_no_listener.js",
        advice="node-redis-listener",
        unfixed=("timeout", "failover"),
    ),
    DataService(
        "keyv", "swallowed_error", "keyv_hidden_errors.js", advice="keyv", problems=(Problem.IGNORED_WRITE_ERROR,)
    ),
    DataService(
        "cache-manager",
        "cache",
        "keyv_hidden_errors.js",
        advice="keyv",
        problems=(Problem.STALE_CACHE,),
        methods=("POST", "GET"),
    ),
    DataService("mysql2", None, "mysql2_defaults.js", advice="mysql2"),
    DataService("fetch", None, "fetch_defaults.js", advice="fetch"),
    DataService("axios", None, "axios_defaults.js", advice="axios"),
    DataService("psycopg2", None, "psycopg2_defaults.py", advice="psycopg2"),
    DataService("psycopg", None, "psycopg_defaults.py", advice="psycopg"),
    DataService("asyncpg", None, "asyncpg_defaults.py", advice="asyncpg"),
    DataService("pymysql", None, "pymysql_defaults.py", advice="pymysql"),
    DataService("requests", None, "requests_defaults.py", advice="requests"),
    DataService("aiohttp", None, "aiohttp_defaults.py", advice="aiohttp"),
    DataService("psycopg2-pool", None, "psycopg2_pool.py", advice="psycopg2-pool"),
    DataService("psycopg-async", None, "psycopg_asyncio.py", advice="psycopg-async"),
    DataService("sqlalchemy-psycopg2", None, "sqlalchemy_defaults.py", advice="sqlalchemy-psycopg2"),
    DataService("sqlalchemy-psycopg", None, "sqlalchemy_defaults.py", advice="sqlalchemy-psycopg"),
    DataService("sqlalchemy-pymysql", None, "sqlalchemy_defaults.py", advice="sqlalchemy-pymysql"),
    DataService("django-psycopg2", None, "django_defaults.py", advice="django-psycopg2"),
    DataService("django-psycopg", None, "django_defaults.py", advice="django-psycopg"),
    DataService("django-pymysql", None, "django_defaults.py", advice="django-pymysql"),
    DataService("sqlalchemy-asyncpg", None, "sqlalchemy_asyncio.py", advice="sqlalchemy-asyncpg"),
    DataService("pony", "partial_write", "pony_reconnect.py", advice="pony"),
    DataService("dbutils", "partial_write", "dbutils_reconnect.py", advice="dbutils"),
    DataService("redis-py", None, "redis_defaults.py", advice="redis-py"),
    DataService("redis-py-async", None, "redis_asyncio.py", advice="redis-py-async"),
    DataService(
        "redis-py-no-retry", None, "redis_defaults.py", advice="redis-py-no-retry", only_check="duplicate_write"
    ),
    DataService(
        "redis-py-async-no-retry",
        None,
        "redis_asyncio.py",
        advice="redis-py-async-no-retry",
        only_check="duplicate_write",
    ),
    DataService("redis-py-watch", "duplicate_write", "redis_watch.py", advice="redis-py-watch"),
    DataService("httpx", None, "httpx_unlimited.py", advice="httpx"),
    DataService("httpx-async", None, "httpx_asyncio.py", advice="httpx-async"),
    DataService("hikari", None, "HikariDefaults.java", advice="hikari"),
    DataService("java-http", None, "HttpClientDefaults.java", advice="java-http"),
    DataService("caught-error", "swallowed_error"),
    DataService("iovalkey-watch", "partial_write"),
    DataService("glide-watch", "partial_write", "python_services.py"),
    DataService("upsert-new-key", "duplicate_write", "python_services.py", only_check="duplicate_write"),
    DataService("pottery", "duplicate_write", "python_services.py"),
    DataService("ignored-invalidation", "cache", methods=("POST", "GET")),
    DataService("cached-failure", "cache", methods=("GET",)),
    DataService("memoized-failure", "cache", methods=("GET",)),
    DataService("failed-lookup", "fail_open"),
    DataService("pending-record", "effect_without_commit"),
    DataService("ignored-outage", "swallowed_error", only_check="swallowed_error"),
    DataService("job-starts-over", "duplicate_write", only_check="duplicate_write"),
    DataService("outbox", None),
    DataService("compensation", None),
    DataService("whole-retry", None),
    DataService(
        "django-row-lock",
        None,
        "django_unlocked_read.py",
        advice="django-row-lock",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
    ),
    DataService("django-immediate", None, "django_sqlite.py", advice="django-immediate", only_check="race_condition"),
    DataService(
        "sqlalchemy-immediate", None, "sqlalchemy_sqlite.py", advice="sqlalchemy-immediate", only_check="race_condition"
    ),
    DataService(
        "django-unique",
        None,
        "django_get_or_create.py",
        advice="django-unique",
        only_check="race_condition",
        workload=Workload.UNIQUE_ID,
    ),
    DataService(
        "django-atomic-update",
        None,
        "django_lost_update.py",
        advice="django-atomic-update",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "sqlalchemy-row-lock",
        None,
        "sqlalchemy_unlocked_read.py",
        advice="sqlalchemy-row-lock",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "sqlalchemy-unique",
        None,
        "sqlalchemy_check_then_insert.py",
        advice="sqlalchemy-unique",
        only_check="race_condition",
        workload=Workload.UNIQUE_ID,
    ),
    DataService(
        "sqlalchemy-atomic-update",
        None,
        "sqlalchemy_lost_update.py",
        advice="sqlalchemy-atomic-update",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "sequelize-row-lock",
        None,
        "sequelize_unlocked_read.js",
        advice="sequelize-row-lock",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "sequelize-unique",
        None,
        "sequelize_check_then_insert.js",
        advice="sequelize-unique",
        only_check="race_condition",
        workload=Workload.UNIQUE_ID,
    ),
    DataService(
        "sequelize-atomic-update",
        None,
        "sequelize_lost_update.js",
        advice="sequelize-atomic-update",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
    ),
    *_on_both_sql_servers("prisma-row-lock", "prisma_unlocked_read.js", "race_condition", Workload.CART_FLOW),
    *_on_both_sql_servers("prisma-unique", "prisma_check_then_insert.js", "race_condition", Workload.UNIQUE_ID),
    *_on_both_sql_servers("prisma-atomic-update", "prisma_lost_update.js", "race_condition", Workload.CART_FLOW),
    *_on_both_sql_servers("prisma-single-transaction", "prisma_autocommit.js", "unsafe_retry", Workload.CART_FLOW),
    *_on_both_sql_servers("prisma-redelivery", "prisma_webhook.js", "redelivery", Workload.IDEMPOTENCY_KEY),
    DataService(
        "prisma-retry",
        "transaction_conflict",
        "prisma_retry.js",
        advice="prisma-retry",
        only_check="transaction_conflict",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "django-row-lock-mysql",
        None,
        "django_unlocked_read.py",
        advice="django-row-lock",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
        protocol=CallProtocol.MYSQL,
    ),
    DataService(
        "sqlalchemy-unique-mysql",
        None,
        "sqlalchemy_check_then_insert.py",
        advice="sqlalchemy-unique",
        only_check="race_condition",
        workload=Workload.UNIQUE_ID,
        protocol=CallProtocol.MYSQL,
    ),
    DataService(
        "sequelize-atomic-update-mysql",
        None,
        "sequelize_lost_update.js",
        advice="sequelize-atomic-update",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
        protocol=CallProtocol.MYSQL,
    ),
    DataService(
        "redis-py-atomic-update",
        None,
        "redis_lost_update.py",
        advice="redis-py-atomic-update",
        only_check="race_condition",
    ),
    DataService(
        "mongoose-atomic-update",
        None,
        "mongoose_lost_update.js",
        advice="mongoose-atomic-update",
        only_check="race_condition",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "django-redelivery",
        None,
        "django_webhook.py",
        advice="django-redelivery",
        only_check="redelivery",
        workload=Workload.IDEMPOTENCY_KEY,
    ),
    DataService(
        "django-single-transaction",
        None,
        "django_autocommit.py",
        advice="django-single-transaction",
        only_check="unsafe_retry",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "django-on-commit",
        None,
        "django_early_job.py",
        advice="django-on-commit",
        only_check="late_commit",
        workload=Workload.UNIQUE_ID,
    ),
    DataService(
        "requests-idempotency-key",
        None,
        "requests_repeated_charge.py",
        advice="requests-idempotency-key",
        only_check="unsafe_retry",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "mongoose-doubled",
        "transaction_conflict",
        "mongoose_doubled_change.js",
        advice="mongoose-transaction",
        only_check="transaction_conflict",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "mongoose-dropped",
        "transaction_conflict",
        "mongoose_dropped_change.js",
        advice="mongoose-transaction",
        only_check="transaction_conflict",
        workload=Workload.CART_FLOW,
    ),
    DataService(
        "mikro-orm",
        "swallowed_error",
        "mikro_orm_second_flush.js",
        advice="mikro-orm",
        only_check="transaction_conflict",
    ),
    DataService(
        "piccolo", "transaction_conflict", "piccolo_retry.py", advice="piccolo", only_check="transaction_conflict"
    ),
    DataService("dbos", "duplicate_write", "dbos_outside_workflow.py", advice="dbos", only_check="duplicate_write"),
    # The scan misses this one: the next request gets the same connection, and so takes the lock again.
    DataService("sqlalchemy-dlock", None, "sqlalchemy_dlock_session.py", only_check="transaction_conflict"),
    DataService(
        "asgi-idempotency-error",
        "unsafe_retry",
        "asgi_idempotency.py",
        only_check="unsafe_retry",
        workload=Workload.IDEMPOTENCY_KEY,
    ),
    DataService(
        "asgi-idempotency-204",
        "redelivery",
        "asgi_idempotency.py",
        only_check="redelivery",
        workload=Workload.IDEMPOTENCY_KEY,
    ),
    DataService(
        "django-idempotency-overlap",
        "race_condition",
        "django_idempotency_overlap.py",
        only_check="race_condition",
        workload=Workload.IDEMPOTENCY_KEY,
    ),
    # The scan of the weak version is inconclusive: all requests get 423, which looks like a used-up quota.
    DataService(
        "django-idempotency-lock",
        None,
        "django_idempotency_lock.py",
        only_check="unsafe_retry",
        workload=Workload.IDEMPOTENCY_KEY,
    ),
)


def run_sql(ports: Mapping[str, int], statements: str) -> None:
    """Run statements in the database of the services."""
    with psycopg.connect(host="127.0.0.1", port=ports[POSTGRESQL], user="shop", dbname="postgres") as database:
        database.execute(statements)


@contextlib.contextmanager
def data_dependencies(folder: Path, protocol: CallProtocol | None = None) -> Iterator[dict[str, int]]:
    """Run the dependencies of the services, and yield their ports by name. MySQL and MongoDB run on request."""
    with running_dependencies(folder) as ports, contextlib.ExitStack() as servers:
        run_sql(ports, _SCHEMA)
        if protocol is CallProtocol.MONGODB:
            ports[MONGODB] = servers.enter_context(mongodb(folder, install_server("mongodb")))
        if protocol is CallProtocol.MYSQL:
            ports[MYSQL] = servers.enter_context(mariadb(folder))
            with pymysql.connect(host="127.0.0.1", port=ports[MYSQL], user="root") as database:
                database.query("CREATE DATABASE shop")
                database.query("CREATE TABLE shop.entries (amount integer)")
                database.query("CREATE TABLE shop.orders (id serial, product integer)")
        yield ports
