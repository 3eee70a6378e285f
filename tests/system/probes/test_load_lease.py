"""Tests that a real load process stops sending when its lease ends."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.supervisor import LoadProcess
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad
from tests.support.waiting import until

pytestmark = [pytest.mark.timing, pytest.mark.gate]


@pytest.fixture
async def counted() -> AsyncIterator[tuple[str, list[float]]]:
    """The address of a server, and the times at which it accepted connections."""
    arrivals: list[float] = []

    async def serve(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        arrivals.append(SystemClock.boot())
        writer.close()

    listener = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with listener:
        yield f"127.0.0.1:{listener.sockets[0].getsockname()[1]}", arrivals


async def test_a_load_ends_with_the_lease(counted: tuple[str, list[float]]) -> None:
    """The process knows when the lease ends, so it does not depend on the main process."""
    (address, arrivals) = counted
    buckets = list[tuple[str, TrafficBucket]]()
    process = LoadProcess(
        SystemClock(), ProbePolicy(), lambda result: buckets.append((result.key, TrafficBucket.decode(result.bucket)))
    )
    running = asyncio.create_task(process.run())
    process.set_loads({"t/0": ResolvedLoad("redis", LoadParameters(address=address, requests_per_second=50.0))})
    await until(lambda: buckets, 60.0)
    assert not arrivals, "there is no lease yet"
    for _ in range(2):
        earlier_arrivals = len(arrivals)
        async with asyncio.timeout(60):
            while len(arrivals) == earlier_arrivals:
                end = SystemClock.boot() + 0.5
                process.on_renewed(end, 1)
                await asyncio.sleep(0.1)
        await until(lambda end=end: SystemClock.boot() > end + 1.0, 60.0)
        assert max(arrivals) < end + 0.5
    process.set_loads({})
    await until(lambda: sum(bucket.counts["type"]["load"][0] for _, bucket in buckets) == len(arrivals), 60.0)
    assert {key for key, _ in buckets} == {"t/0"}
    assert {name for _, bucket in buckets for name in bucket.counts["endpoint"]} == {"load redis"}
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running
