"""Measure whether model fitting in the analyst disturbs its peer.

Three real peers run on loopback, each with two days of per-minute data. Their analysts fit continuously, because they
are asked for one forecast after another. The benchmark compares this with idle peers: the latency of `GET
/api/v1/status`, the lateness of the Raft timer that drives heartbeats and elections
(`raftchaos_raft_tick_lag_seconds`), and whether the term changed.
"""

import argparse
import asyncio
import itertools
import re
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any

import aiohttp
import numpy as np

from benchmarks.processes import cpu
from benchmarks.proxied_cluster import PEERS, poll_status
from benchmarks.report import machine, show, table
from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common.network.http_client import http_session
from tests.support.processes.cluster_driver import Cluster, PeerProcess, command_line_of, wait_until

MINUTES = 2 * 1_440
MODULE = "raftchaos.analytics.analyst"
METRICS = ("requests", "latency_p95", "error_ratio")
HORIZONS = range(20, 220)
TICK = re.compile(r'^raftchaos_raft_tick_lag_seconds_bucket\{le="([^"]+)"\} (\S+)$', re.MULTILINE)


def main(arguments: list[str]) -> None:
    """Measure, and print a table and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py peer", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=30.0, help="at rest, and as long while models are fitted")
    options = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder), ("--insecure",))
        for number in range(1, PEERS + 1):
            data = Path(folder) / f"node-{number}"
            data.mkdir(mode=0o700)
            storage.save(make_recording(number), data)
        try:
            cluster.start(PEERS)
            for peer in cluster.running():  # The first request starts the analyst, which loads the recording.
                wait_until(lambda peer=peer: peer.get("/api/v1/analytics/metrics", 25)["metrics"], 60, "it is read")
            result = asyncio.run(measure(cluster.running(), options.seconds))
        finally:
            cluster.end()
    result["machine"] = machine()
    show(result, table(("", "at rest", "during fits"), rows(result)))


def make_recording(seed: int) -> ChaosAnalytics:
    """Return a recording of the last two days, with about fifty requests a minute and a daily cycle."""
    generator = np.random.default_rng(seed)
    analytics = ChaosAnalytics()
    begin = time.time() // 60 * 60 - 60 * MINUTES
    for minute in range(MINUTES):
        count = int(generator.poisson(50 + 25 * np.sin(2 * np.pi * minute / 1_440))) + 1
        analytics.record_events(
            np.full(count, begin + 60 * minute),
            "request",
            endpoint="/cart",
            latency_ms=40 * np.exp(generator.normal(0, 0.3, count)),
            error=generator.random(count) < 0.01,
        )
    return analytics


async def measure(peers: list[PeerProcess], seconds: float) -> dict[str, Any]:
    """Measure the peers while they are idle and while their analysts fit models."""
    apis = [peer.api for peer in peers]
    analysts = [child for peer in peers for child in peer.children() if MODULE in command_line_of(child)]
    async with http_session(timeout=aiohttp.ClientTimeout(total=60)) as session:
        result = {"atRest": await _phase(session, apis, seconds)}
        fits: Counter[int] = Counter()
        before = cpu(analysts)
        async with asyncio.TaskGroup() as group:
            fitting = [group.create_task(fit(session, api, fits)) for api in apis]
            result["duringFits"] = await _phase(session, apis, seconds)
            for task in fitting:
                task.cancel()
        result["fits"] = {"answers": dict(fits), "analystCores": round((cpu(analysts) - before) / seconds, 2)}
        return result


async def fit(session: aiohttp.ClientSession, api: int, answers: Counter[int]) -> None:
    """Request forecasts that each need a new model, and count the response statuses.

    A 503 means that the response was late, since the analyst gets little CPU on a busy machine. The model is still
    fitted.
    """
    for horizon, metric in itertools.product(HORIZONS, METRICS):
        address = f"http://127.0.0.1:{api}/api/v1/analytics/forecasts/{metric}"
        async with session.get(address, params={"horizon": str(horizon)}) as answer:
            await answer.read()
            answers[answer.status] += 1


async def _phase(session: aiohttp.ClientSession, apis: list[int], seconds: float) -> dict[str, Any]:
    before = await ticks(session, apis)
    figures = await poll_status(session, apis, seconds)
    late = await ticks(session, apis)
    late.subtract(before)
    within = {limit: count / max(late["+Inf"], 1) for limit, count in late.items()}
    longest = min((float(limit) for limit, share in within.items() if share >= 1), default=float("inf"))
    return figures | {"ticks": late["+Inf"], "tickWithin": longest, "ticksAbove100ms": late["+Inf"] - late["0.1"]}


async def ticks(session: aiohttp.ClientSession, apis: list[int]) -> Counter[str]:
    """Return the cumulative histogram of the Raft timers' lateness, summed over the peers."""
    counts: Counter[str] = Counter()
    for api in apis:
        async with session.get(f"http://127.0.0.1:{api}/metrics") as answer:
            for limit, count in TICK.findall(await answer.text()):
                counts[limit] += int(float(count))
    return counts


def rows(result: dict[str, Any]) -> list[tuple[object, ...]]:
    """Return the table's rows for both phases."""
    phases = (result["atRest"], result["duringFits"])
    return [
        ("API p50, ms", *(phase["answers"]["p50_ms"] for phase in phases)),
        ("API p99, ms", *(phase["answers"]["p99_ms"] for phase in phases)),
        ("API longest, ms", *(phase["answers"]["max_ms"] for phase in phases)),
        ("ticks of Raft", *(phase["ticks"] for phase in phases)),
        ("all late by at most, s", *(phase["tickWithin"] for phase in phases)),
        ("late by more than 0.1 s", *(phase["ticksAbove100ms"] for phase in phases)),
        ("elections", *(phase["elections"] for phase in phases)),
        ("forecasts in time", "", result["fits"]["answers"].get(200, 0)),
        ("cores that the three analysts took", "", result["fits"]["analystCores"]),
    ]
