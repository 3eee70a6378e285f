"""Tests that the timeouts that a scan advises keep data right, with real clients and servers.

Each test also runs without the advised safeguard, which shows that the fault can do the damage.
"""

from __future__ import annotations

import contextlib
import os
import select
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import psycopg
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftchaos.scan.advice.catalog import CATALOG
from raftchaos.testing.chaos import Chaos
from tests.applications.installation import install_from_npm
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import real_servers

pytestmark = pytest.mark.servers

PROGRAM = Path(real_servers.__file__).with_name("timeout_clients.js")
STEP_TIMEOUT_SECONDS = 60
LONG_DELAY_MS = 50_000
"""A delay that lasts until its fault is reverted."""


@contextlib.contextmanager
def node_client(library: str, port: int, *, has_safeguard: bool) -> Iterator[Callable[[str], str]]:
    """Yield a function that runs a step of `PROGRAM`, and returns "ok" or its error."""
    environment = os.environ | {"NODE_PATH": str(install_from_npm("sample-shop"))}
    command = ["node", str(PROGRAM), library, str(port), str(int(has_safeguard))]
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:

        def run_step(name: str) -> str:
            assert process.stdout is not None
            print(name, file=process.stdin, flush=True)
            assert select.select([process.stdout], [], [], STEP_TIMEOUT_SECONDS)[0], f"the step {name} has not ended"
            return str(process.stdout.readline().strip())

        try:
            assert run_step("read") == "ok"
            yield run_step
        finally:
            process.kill()


@pytest.mark.parametrize("has_safeguard", [True, False])
def test_node_postgres_commits_nothing_of_a_failed_transaction(raftchaos: Chaos, has_safeguard: bool) -> None:
    assert "client.release(true)" in CATALOG["pg"].code
    with (
        real_servers.postgres() as port,
        psycopg.connect(f"postgresql://shop@127.0.0.1:{port}/postgres", autocommit=True) as server,
        raftchaos.proxy("db", f"127.0.0.1:{port}") as proxy,
        node_client("pg", proxy.port, has_safeguard=has_safeguard) as run_step,
    ):
        server.execute("CREATE TABLE entries (amount int)")
        with proxy.latency(latency_ms=LONG_DELAY_MS, call={"name": "INSERT entries"}):
            assert run_step("write") == "Query read timeout"
        assert run_step("read") == "ok"
        assert server.execute("SELECT amount FROM entries").fetchall() == ([] if has_safeguard else [(-5,)])


@pytest.mark.parametrize("has_safeguard", [True, False])
def test_ioredis_does_not_repeat_a_rejected_command(raftchaos: Chaos, tmp_path: Path, has_safeguard: bool) -> None:
    assert "maxRetriesPerRequest: 0" in CATALOG["ioredis"].code
    with (
        real_servers.redis(tmp_path) as port,
        redis.Redis(port=port) as server,
        raftchaos.proxy("cache", f"127.0.0.1:{port}") as proxy,
        node_client("ioredis", proxy.port, has_safeguard=has_safeguard) as run_step,
    ):
        with proxy.latency(latency_ms=LONG_DELAY_MS, call={"name": "INCR", "count": 1}):
            assert run_step("write") != "ok"
            wait_until(lambda: run_step("read") == "ok", STEP_TIMEOUT_SECONDS, "the client has reconnected")
        assert server.get("counter") == (b"1" if has_safeguard else b"2")


def test_redis_py_without_retries_repeats_only_a_watched_transaction(raftchaos: Chaos, tmp_path: Path) -> None:
    for text in (CATALOG["redis-py"].text, CATALOG["redis-py-watch"].text):
        assert "`retry=Retry(NoBackoff(), 0)`" in text
        assert "WATCH" in text

    def increment(pipeline: redis.client.Pipeline) -> None:
        pipeline.multi()
        pipeline.incr("watched")

    with (
        real_servers.redis(tmp_path) as port,
        raftchaos.proxy("cache", f"127.0.0.1:{port}") as proxy,
        redis.Redis(port=proxy.port, socket_timeout=2, retry=Retry(NoBackoff(), 0)) as client,
    ):
        with proxy.latency(latency_ms=LONG_DELAY_MS, call={"name": "INCRBY"}), pytest.raises(redis.TimeoutError):
            client.incr("plain")
        with proxy.lose_reply(call={"name": "EXEC", "count": 1}):
            client.transaction(increment, "watched")
        assert client.mget("plain", "watched") == [b"1", b"2"]
