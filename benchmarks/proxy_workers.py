"""How much more several proxy processes relay than one, each held to a share of a core.

Client, service and proxies share the cores of one machine. Held back by the kernel, the proxy processes are what limits
the rate, as on a machine that has a core for each.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from benchmarks.traffic import REQUEST, RESPONSE, load
from raftchaos.agent.listening import listen_on
from raftchaos.clock import SystemClock
from raftchaos.core.proxied import ProxySpec
from raftchaos.faults.resources import own_groups
from raftchaos.proxy.workers import ProxyWorkers

WORKERS = (1, 2, 4)
PROXIES = 4
SHARE = 0.05
"""Of a core, that each process may use."""
_CONNECTIONS = 16  # of each proxy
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
async def spread_over(service: int, most: int) -> AsyncIterator[list[int]]:
    """The ports of PROXIES proxies in front of a service, spread over `most` processes that are held."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        plane = ProxyWorkers(Path(folder) / "proxy", SystemClock(), most=most)
        await plane.start(PROXIES)
        try:
            ports = []
            for number in range(PROXIES):
                sock = stack.enter_context(listen_on("127.0.0.1:0"))
                ports.append(sock.getsockname()[1])
                await plane.add_proxy(ProxySpec(f"p{number}", f"127.0.0.1:{ports[-1]}", f"127.0.0.1:{service}"), sock)
            with contextlib.ExitStack() as holds:
                for process in plane.processes.values():
                    assert process.pid is not None
                    holds.enter_context(held(process.pid))
                yield ports
        finally:
            await plane.stop()


async def by_workers(service: int, seconds: float, rounds: int) -> dict[str, list[dict[str, float]]]:
    """Requests a second through all proxies together, by the number of processes, in turns. Empty where processes
    cannot be held."""
    found: dict[str, list[dict[str, float]]] = {str(most): [] for most in WORKERS}
    seconds = max(seconds, _LEAST)
    try:
        async with contextlib.AsyncExitStack() as stack:
            places = {most: await stack.enter_async_context(spread_over(service, most)) for most in WORKERS}
            for _ in range(rounds):
                for most, ports in places.items():
                    loads = (load(port, _CONNECTIONS, seconds, REQUEST, len(RESPONSE)) for port in ports)
                    answered = sum(len(times) for times, _ in await asyncio.gather(*loads))
                    found[str(most)].append({"per_second": round(answered / seconds)})
    except OSError as error:
        print(f"more than one proxy process is not measured, as none can be held back: {error}", file=sys.stderr)
        return {}
    return found
