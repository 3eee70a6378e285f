"""One proxy in one, two and four processes: what a request costs, how that is spread, and how much more they relay.

Client, service and proxy share the cores of one machine. So for the rate each process is held to a share of a core by
the kernel: then they are what limits it, as on a machine that has a core for each.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import psutil

from benchmarks.rest import cpu
from benchmarks.traffic import REQUEST, RESPONSE, load
from raftchaos.agent.listening import listen_on
from raftchaos.clock import SystemClock
from raftchaos.core.proxied import FaultSpec, ProxySpec
from raftchaos.faults.resources import own_groups
from raftchaos.proxy.workers import ProxyWorkers

WORKERS = (1, 2, 4)
SHARE = 0.05
"""Of a core, that each process may use."""
FAULTS: dict[str, dict[str, Any] | None] = {
    "no fault": None,
    "latency": {"latencyMs": 1},
    "rate_limit": {"requestsPerSecond": 1e6, "burst": 1_000_000, "per": "proxy"},
}
"""The limit is never reached, but every request takes a token from the bucket that all processes share."""
_CONNECTIONS = 64
_OPENED = 300  # connections, one after the other
_PERIOD = 100_000  # microseconds, after which the kernel gives a process its share again
_LEAST = 3.0  # seconds of a turn: many periods


@contextlib.contextmanager
def held(pid: int) -> Iterator[None]:
    """Let a process use no more than SHARE. Raises OSError where no control group can be made for it."""
    above = own_groups.above("cpu")
    if not above:
        raise PermissionError("no control group of the processor is visible")
    group, quota = above[-1] / f"raftchaos-benchmark-{pid}", int(SHARE * _PERIOD)
    group.mkdir()
    try:
        if (group / "cpu.max").exists():
            (group / "cpu.max").write_text(f"{quota} {_PERIOD}")
        else:
            (group / "cpu.cfs_period_us").write_text(str(_PERIOD))
            (group / "cpu.cfs_quota_us").write_text(str(quota))
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            (above[-1] / "cgroup.procs").write_text(str(pid))
        group.rmdir()


@contextlib.asynccontextmanager
async def served_by(service: int, count: int) -> AsyncIterator[tuple[ProxyWorkers, int]]:
    """So many processes with a proxy in front of a service, and its port."""
    with tempfile.TemporaryDirectory() as folder, listen_on("127.0.0.1:0") as sock:
        plane = ProxyWorkers(Path(folder) / "proxy", SystemClock(), most=count)
        await plane.start()
        try:
            port = sock.getsockname()[1]
            await plane.add_proxy(ProxySpec("web", f"127.0.0.1:{port}", f"127.0.0.1:{service}"), sock)
            yield plane, port
        finally:
            await plane.stop()


async def figures(plane: ProxyWorkers, port: int, seconds: float, turn: int) -> dict[str, float]:
    """One round."""
    processes = [psutil.Process(each.pid) for each in plane.processes.values()]
    found: dict[str, float] = {}
    for fault, parameters in FAULTS.items():
        key = f"{fault}-{turn}@web"
        if parameters is not None:
            await plane.inject(FaultSpec(key, fault, "web", parameters, 1, SystemClock().boot() + 600))
        before = [cpu([each]) for each in processes]
        times, used = await load(port, _CONNECTIONS, seconds, REQUEST, len(RESPONSE), cpu=lambda: cpu(processes))
        parts = [cpu([each]) - then for each, then in zip(processes, before, strict=True)]
        await plane.revert(key)
        found[f"CPU µs a request, {fault}"] = round(used / len(times) * 1e6, 1)
        if parameters is None:
            found["% of it in the busiest process"] = round(max(parts) / sum(parts) * 100)
    used = cpu(processes)
    for _ in range(_OPENED):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(REQUEST)
        await reader.readexactly(len(RESPONSE))
        writer.close()
        await writer.wait_closed()
    found["CPU µs a connection"] = round((cpu(processes) - used) / _OPENED * 1e6)
    try:
        with contextlib.ExitStack() as holds:
            for process in processes:
                holds.enter_context(held(process.pid))
            times, _ = await load(port, _CONNECTIONS, max(seconds, _LEAST), REQUEST, len(RESPONSE))
            found["requests/s, held"] = round(len(times) / max(seconds, _LEAST))
    except OSError as error:
        print(f"the rate is not measured, as no process can be held back: {error}", file=sys.stderr)
    return found


async def by_workers(service: int, seconds: float, rounds: int) -> dict[str, list[dict[str, float]]]:
    """The figures of each round by the number of processes, in turns."""
    found: dict[str, list[dict[str, float]]] = {str(count): [] for count in WORKERS}
    async with contextlib.AsyncExitStack() as stack:
        places = {count: await stack.enter_async_context(served_by(service, count)) for count in WORKERS}
        for turn in range(rounds):
            for count, (plane, port) in places.items():
                found[str(count)].append(await figures(plane, port, seconds, turn))
    return found
