"""Tests that the timeouts that a scan advises keep data right, with real clients and servers.

Each test also runs without the advised safeguard, which shows that the fault can do the damage.
"""

import asyncio
import contextlib
import os
import select
import subprocess
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftchaos.common.network.address import parse_address
from raftchaos.scan.advice.catalog import CATALOG
from raftchaos.scan.model.named_proxies import NamedProxy
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.proxies.local import running_proxies
from raftchaos.scan.proxies.session import ProxySession
from tests.applications.installation import install_from_npm
from tests.support.processes.cluster_driver import wait_until
from tests.support.services import real_servers

pytestmark = pytest.mark.servers

PROGRAM = Path(real_servers.__file__).with_name("timeout_clients.js")
PROXY_NAME = "store"
STEP_TIMEOUT_SECONDS = 60
LONG_DELAY_MS = 50_000
"""A delay that lasts until its fault is reverted."""


@dataclass(frozen=True)
class Proxy:
    """A proxy of a scan. Clients must run in threads while it has a fault, whose lease the event loop renews."""

    port: int
    session: ProxySession

    @contextlib.asynccontextmanager
    async def fault(self, fault_type: str, **parameters: Any) -> AsyncIterator[None]:
        await self.session.exchange([TrialFault(fault_type, PROXY_NAME, fault_type, parameters)])
        yield
        await self.session.exchange([])


@contextlib.asynccontextmanager
async def proxy_for(port: int) -> AsyncIterator[Proxy]:
    named = NamedProxy(PROXY_NAME, "127.0.0.1:0", f"127.0.0.1:{port}")
    async with running_proxies([named]) as proxies, ProxySession(proxies) as session:
        (endpoint,) = await proxies.configured()
        yield Proxy(parse_address(endpoint.listen)[1], session)


@contextlib.asynccontextmanager
async def node_client(library: str, port: int, *, has_safeguard: bool) -> AsyncIterator[Callable[[str], str]]:
    """Yield a function that runs a step of `PROGRAM`, and returns "ok" or its error."""
    environment = os.environ | {"NODE_PATH": str(await asyncio.to_thread(install_from_npm, "sample-shop"))}
    command = ["node", str(PROGRAM), library, str(port), str(int(has_safeguard))]
    with subprocess.Popen(  # noqa: ASYNC220 - The steps read from its pipes in threads.
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:

        def run_step(name: str) -> str:
            assert process.stdout is not None
            print(name, file=process.stdin, flush=True)
            assert select.select([process.stdout], [], [], STEP_TIMEOUT_SECONDS)[0], f"the step {name} has not ended"
            return str(process.stdout.readline().strip())

        try:
            assert await asyncio.to_thread(run_step, "read") == "ok"
            yield run_step
        finally:
            process.kill()


@pytest.mark.parametrize("has_safeguard", [True, False])
async def test_node_postgres_commits_nothing_of_a_failed_transaction(has_safeguard: bool) -> None:
    assert "client.release(true)" in CATALOG["pg"].code
    async with contextlib.AsyncExitStack() as stack:
        port = stack.enter_context(real_servers.postgres())
        server = stack.enter_context(psycopg.connect(f"postgresql://shop@127.0.0.1:{port}/postgres", autocommit=True))
        server.execute("CREATE TABLE entries (amount int)")
        proxy = await stack.enter_async_context(proxy_for(port))
        run_step = await stack.enter_async_context(node_client("pg", proxy.port, has_safeguard=has_safeguard))
        async with proxy.fault("latency", latencyMs=LONG_DELAY_MS, call={"name": "INSERT entries"}):
            assert await asyncio.to_thread(run_step, "write") == "Query read timeout"
        assert await asyncio.to_thread(run_step, "read") == "ok"
        assert server.execute("SELECT amount FROM entries").fetchall() == ([] if has_safeguard else [(-5,)])


@pytest.mark.parametrize("has_safeguard", [True, False])
async def test_ioredis_does_not_repeat_a_rejected_command(tmp_path: Path, has_safeguard: bool) -> None:
    assert "maxRetriesPerRequest: 0" in CATALOG["ioredis"].code
    with real_servers.redis(tmp_path) as port, redis.Redis(port=port) as server:
        async with (
            proxy_for(port) as proxy,
            node_client("ioredis", proxy.port, has_safeguard=has_safeguard) as run_step,
        ):
            async with proxy.fault("latency", latencyMs=LONG_DELAY_MS, call={"name": "INCR", "count": 1}):
                assert await asyncio.to_thread(run_step, "write") != "ok"
                await asyncio.to_thread(
                    wait_until, lambda: run_step("read") == "ok", STEP_TIMEOUT_SECONDS, "the client has reconnected"
                )
            assert server.get("counter") == (b"1" if has_safeguard else b"2")


async def test_redis_py_without_retries_repeats_only_a_watched_transaction(tmp_path: Path) -> None:
    for text in (CATALOG["redis-py"].text, CATALOG["redis-py-watch"].text):
        assert "`retry=Retry(NoBackoff(), 0)`" in text
        assert "WATCH" in text

    def increment(pipeline: redis.client.Pipeline) -> None:
        pipeline.multi()
        pipeline.incr("watched")

    async with contextlib.AsyncExitStack() as stack:
        proxy = await stack.enter_async_context(proxy_for(stack.enter_context(real_servers.redis(tmp_path))))
        client = stack.enter_context(redis.Redis(port=proxy.port, socket_timeout=2, retry=Retry(NoBackoff(), 0)))
        async with proxy.fault("latency", latencyMs=LONG_DELAY_MS, call={"name": "INCRBY"}):
            with pytest.raises(redis.TimeoutError):
                await asyncio.to_thread(client.incr, "plain")
        async with proxy.fault("lose_reply", call={"name": "EXEC", "count": 1}):
            await asyncio.to_thread(client.transaction, increment, "watched")
        assert client.mget("plain", "watched") == [b"1", b"2"]
