"""A service with light traffic whose rate and latency have a season of five minutes."""

import asyncio
import contextlib
import math
import random
import time
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
from aiohttp import web

from raftchaos.common.network.http_client import http_session
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import orchestration

SEASON_SECONDS = 300
REQUESTS_PER_SECOND = 4
REQUESTS_AMPLITUDE = 2
LATENCY_MS = 100
LATENCY_AMPLITUDE_MS = 30
LATENCY_NOISE_MS = 5
LATENCY_RISE_MS_PER_MINUTE = 1.5


class SeasonalService:
    """An HTTP service whose latency also rises slowly, and a client for each proxy in front of it."""

    def __init__(self) -> None:
        self._port = free_port()
        self._proxy_ports: dict[str, int] = {}
        self._started_at = time.monotonic()
        self._random = random.Random(1)
        self.failed_requests = 0

    @property
    def minutes(self) -> float:
        """The time since the traffic began."""
        return (time.monotonic() - self._started_at) / 60

    def proxies(self, node: str) -> list[dict[str, str]]:
        """Return the proxy configuration of a node."""
        port = self._proxy_ports.setdefault(node, free_port())
        return [{"name": "web", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{self._port}"}]

    def experiment(self, node: str, **spec: Any) -> dict[str, Any]:
        """Return an experiment that slows a node's proxy for 15 seconds, and probes the service through it."""
        parameters = {"proxy": "web", "latencyMs": 300}
        step = {"name": "slow", "scenario": "latency", "durationSeconds": 15, "parameters": parameters}
        probe = {"name": "cart", "type": "http", "parameters": {"url": self._url(node)}}
        return orchestration("parallel", [step], {"names": [node]}, steadyState=[probe], **spec)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Serve requests, and send traffic through every proxy, until the block ends."""
        runner = web.ServerRunner(web.Server(self._respond))
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", self._port).start()
            self._started_at = time.monotonic()
            async with http_session(timeout=aiohttp.ClientTimeout(total=30)) as session, asyncio.TaskGroup() as group:
                traffic = group.create_task(self._send_traffic(session, group))
                yield
                traffic.cancel()
        finally:
            await runner.cleanup()

    def _url(self, node: str) -> str:
        return f"http://127.0.0.1:{self._proxy_ports[node]}/cart"

    def _season(self) -> float:
        return math.sin(math.tau * 60 * self.minutes / SEASON_SECONDS)

    async def _respond(self, _request: web.BaseRequest) -> web.Response:
        mean_ms = LATENCY_MS + LATENCY_RISE_MS_PER_MINUTE * self.minutes + LATENCY_AMPLITUDE_MS * self._season()
        await asyncio.sleep(self._random.gauss(mean_ms, LATENCY_NOISE_MS) / 1000)
        return web.Response(text="ok")

    async def _send_traffic(self, session: aiohttp.ClientSession, group: asyncio.TaskGroup) -> None:
        """Send the same Poisson arrivals to every proxy, without waiting for the responses."""
        while True:
            await asyncio.sleep(self._random.expovariate(REQUESTS_PER_SECOND + REQUESTS_AMPLITUDE * self._season()))
            for node in self._proxy_ports:
                group.create_task(self._request(session, node))

    async def _request(self, session: aiohttp.ClientSession, node: str) -> None:
        try:
            async with session.get(self._url(node), raise_for_status=True) as response:
                await response.read()
        except aiohttp.ClientError, TimeoutError:
            self.failed_requests += 1
