"""Start the dependencies of the sample shops, and build the commands that start the shops.

To try a shop by hand, run this module. It starts the dependencies, and runs a command in which `{shop}` stands for the
shop's command line and `{urls}` for one `--url` option for each of its requests:

    python -m tests.support.services.sample_shops.deployment [--repaired] node raftchaos scan {urls} -- {shop}
"""

from __future__ import annotations

import argparse
import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import psycopg
from redis import Redis

from raftchaos.common.subprocesses.ports import free_port
from tests.applications.installation import install_from_npm, install_java_program
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.real_servers import postgres, redis
from tests.support.services.sample_shops.catalog import PAYMENTS, POSTGRESQL, REDIS, SHOPS
from tests.support.services.sample_shops.payments import payments_api

SOURCES = Path(__file__).parent
JARS = tuple(Path("/usr/share/java", f"{name}.jar") for name in ("postgresql", "HikariCP", "slf4j-api", "slf4j-nop"))
"""The libraries of the Java shop, from Debian's packages libpostgresql-jdbc-java and libhikaricp-java."""

_START_SECONDS = 60
_PORT_VARIABLES = {REDIS: "REDIS_PORT", POSTGRESQL: "POSTGRES_PORT", PAYMENTS: "PAYMENTS_PORT"}
_SCHEMA = """
    CREATE TABLE products AS SELECT id, 'product ' || id AS name FROM generate_series(1, 40) AS id;
    CREATE TABLE prices AS SELECT id AS product, 5 AS amount FROM products;
    CREATE TABLE stock AS SELECT id AS product, 7 AS quantity FROM products;
    CREATE TABLE users AS SELECT 'Ada' AS name, 'valid' AS token;
    CREATE TABLE invoices AS SELECT 1 AS id, 5 AS total;
    CREATE TABLE flags (name text);
    CREATE TABLE reviews (stars integer);
    CREATE TABLE orders (id serial PRIMARY KEY, product integer);
"""


@contextlib.contextmanager
def running_dependencies(folder: Path) -> Iterator[dict[str, int]]:
    """Run Redis, PostgreSQL and the payments API with the shops' data, and yield their ports by name."""
    with redis(folder) as redis_port, postgres() as postgres_port, payments_api() as payments:
        load_data({REDIS: redis_port, POSTGRESQL: postgres_port})
        yield {REDIS: redis_port, POSTGRESQL: postgres_port, PAYMENTS: payments.server_port}


def load_data(ports: Mapping[str, int]) -> None:
    """Put the shops' data into the servers at these ports."""
    with wait_until(lambda: _connect(ports[POSTGRESQL]), _START_SECONDS, "PostgreSQL accepts logins") as database:
        database.execute(_SCHEMA)
    with Redis("127.0.0.1", ports[REDIS]) as sessions:
        sessions.set("session:valid", "Ada")


def _connect(port: int) -> psycopg.Connection | None:
    """Connect to PostgreSQL, or return None if it already listens but is still starting."""
    try:
        return psycopg.connect(host="127.0.0.1", port=port, user="shop", dbname="postgres")
    except psycopg.OperationalError:
        return None


@dataclass(frozen=True)
class ShopCommand:
    """The command line that starts a shop, and the port on which the shop will listen."""

    arguments: tuple[str, ...]
    port: int

    def url_options(self, requests: Iterable[str]) -> list[str]:
        """Return the options of `raftchaos scan` for requests such as `GET /cart`."""
        return [f"--url={request.replace(' ', f' http://127.0.0.1:{self.port}')}" for request in requests]


def shop_command(language: str, dependency_ports: Mapping[str, int], *, repaired: bool) -> ShopCommand:
    """Return the command that starts a shop on a free port. The first call installs or compiles what the shop needs."""
    port = free_port()
    variables = [f"PORT={port}", f"REPAIRED={int(repaired)}"]
    variables += [f"{_PORT_VARIABLES[name]}={number}" for name, number in dependency_ports.items()]
    if language == "python":
        program = [sys.executable, str(SOURCES / "python_shop.py")]
    elif language == "node":
        variables.append(f"NODE_PATH={install_from_npm('sample-shop')}")
        program = ["node", str(SOURCES / "node_shop.js")]
    else:
        class_path = install_java_program(SOURCES / "JavaShop.java", JARS)
        # The optimizing compiler and the parallel collector would take processor time from the scan.
        program = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path, "JavaShop"]
    return ShopCommand(("env", *variables, *program), port)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--repaired", action="store_true")
    parser.add_argument("language", choices=SHOPS)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, running_dependencies(Path(folder)) as ports:
        shop = shop_command(options.language, ports, repaired=options.repaired)
        placeholders = {"{shop}": shop.arguments, "{urls}": shop.url_options(SHOPS[options.language].requests)}
        command = [argument for word in options.command for argument in placeholders.get(word, [word])]
        return subprocess.run(command, env={**os.environ, "PORT": str(shop.port)}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
