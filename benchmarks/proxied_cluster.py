"""Measure whether a busy proxy delays Raft, with three real peers and a load through the leader's proxy."""

import asyncio
import tempfile
import time
from pathlib import Path
from typing import Any

import aiohttp

from benchmarks.report import quantiles
from benchmarks.traffic import REQUEST, RESPONSE, close, open_clients
from raftchaos.common.network.http_client import http_session
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster

PEERS = 3
POLL_INTERVAL_SECONDS = 0.05


async def poll_status(session: aiohttp.ClientSession, apis: list[int], seconds: float) -> dict[str, Any]:
    """Poll the peers' status, and return its latency and the numbers of elections and leaders."""
    times: list[float] = []
    terms: set[int] = set()
    leaders: set[str | None] = set()
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for api in apis:
            started_at = time.perf_counter()
            async with session.get(f"http://127.0.0.1:{api}/api/v1/status") as answer:
                status = await answer.json()
            times.append(time.perf_counter() - started_at)
            terms.add(status["term"])
            leaders.add(status["leader"])
        await asyncio.sleep(POLL_INTERVAL_SECONDS)
    return {"answers": quantiles(times), "elections": max(terms) - min(terms), "leaders": len(leaders)}


async def _measure(apis: list[int], port: int, connections: int, seconds: float) -> dict[str, Any]:
    async with http_session(timeout=aiohttp.ClientTimeout(total=30)) as session:
        before = await poll_status(session, apis, seconds / 2)
        times: list[float] = []
        loops = await open_clients(port, connections, REQUEST, len(RESPONSE), times)
        times.clear()
        during = await poll_status(session, apis, seconds)
        during |= {
            "connections": sum(connection.answered for connection in loops),
            "per_second": round(len(times) / seconds),
        }
        await close(loops)
        after = await poll_status(session, apis, 1)
    during["elections"] = max(during["elections"], after["elections"])
    return {"idle": before, "loaded": during}


async def measure_raft_under_load(service: int, connections: int, seconds: float) -> dict[str, Any]:
    """Measure the peers while idle, and while the connections saturate the leader's proxy."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder), ("--insecure",))
        ports: dict[str, int] = {}

        def proxies(name: str) -> list[dict[str, str]]:
            ports[name] = free_port()
            return [{"name": "bench", "listen": f"127.0.0.1:{ports[name]}", "upstream": f"127.0.0.1:{service}"}]

        try:
            await asyncio.to_thread(cluster.start, PEERS, proxies)
            leader = await asyncio.to_thread(cluster.leader)
            return await _measure([peer.api for peer in cluster.running()], ports[leader.name], connections, seconds)
        finally:
            await asyncio.to_thread(cluster.end)
