"""The Raft log alone, without HTTP: three replicas as processes on loopback, optionally beside another build.

    python benchmarks/consensus.py [--against CHECKOUT] [--seconds 2] [--rounds 5] [--kills 15]

It measures synced writes and linearizable reads per second with 1 and 64 in flight, the CPU time at rest, and the
failover: the time from a SIGKILL of the leader until a follower's next write is acknowledged. The builds take turns in
every measurement. The other build runs with the packages of this one.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

THIS_CHECKOUT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(THIS_CHECKOUT))

from benchmarks.report import cell, machine, show, table  # noqa: E402
from raftchaos.common.subprocesses.ports import free_port  # noqa: E402

LEADER = "a"
FOLLOWERS = ("b", "c")
ANSWER_TIMEOUT = 120.0

Replicas = dict[str, asyncio.subprocess.Process]
Samples = dict[str, dict[str, list[float]]]
"""The values of each measurement, by build."""


async def ask(replica: asyncio.subprocess.Process, **request: Any) -> dict[str, Any]:
    """Send one request to a process of `consensus_replica.py`, and return its answer."""
    assert replica.stdin is not None
    assert replica.stdout is not None
    replica.stdin.write(json.dumps(request).encode() + b"\n")
    line = await asyncio.wait_for(replica.stdout.readline(), ANSWER_TIMEOUT)
    if not line:
        raise SystemExit("a replica ended early")
    return dict(json.loads(line))


@contextlib.asynccontextmanager
async def replicas(checkout: Path = THIS_CHECKOUT) -> AsyncIterator[Replicas]:
    """Run a cluster of three replicas with the code of a checkout. `LEADER` leads it."""
    addresses = {name: f"127.0.0.1:{free_port()}" for name in (LEADER, *FOLLOWERS)}
    program = THIS_CHECKOUT / "benchmarks" / "consensus_replica.py"
    processes: Replicas = {}
    with tempfile.TemporaryDirectory() as root:
        try:
            for name in addresses:
                processes[name] = await asyncio.create_subprocess_exec(
                    *(sys.executable, "-P", program, name, Path(root) / name, json.dumps(addresses)),
                    stdin=asyncio.subprocess.PIPE,
                    stdout=asyncio.subprocess.PIPE,
                    env={**os.environ, "PYTHONPATH": str(checkout)},
                )
            await ask(processes[LEADER], do="write_once")
            for name in FOLLOWERS:
                await ask(processes[LEADER], do="add", name=name, address=addresses[name])
                await ask(processes[name], do="write_once")
            yield processes
        finally:
            for process in processes.values():
                if process.returncode is None:
                    process.kill()
                await process.wait()


async def measure_loads(builds: dict[str, Path], samples: Samples, seconds: float, rounds: int) -> None:
    """Measure the throughput of each kind of load, and the CPU time at rest."""
    loads = [
        (operation, role, name, flight)
        for operation in ("write", "read")
        for role, name in (("leader", LEADER), ("follower", FOLLOWERS[0]))
        for flight in (1, 64)
    ]
    async with contextlib.AsyncExitStack() as stack:
        clusters = {build: await stack.enter_async_context(replicas(checkout)) for build, checkout in builds.items()}
        for operation, role, name, flight in loads * rounds:
            for build, cluster in clusters.items():
                figures = await ask(cluster[name], do=operation, flight=flight, seconds=seconds)
                samples[f"{operation}s/s, {role}, {flight} in flight"][build].append(figures["per_second"])
        for build, cluster in clusters.items():
            figures = await ask(cluster[LEADER], do="idle", seconds=seconds)
            samples["CPU % of the leader at rest"][build].append(figures["cpu_percent"])


async def measure_failover(checkout: Path) -> float:
    """Return the milliseconds from killing the leader of a new cluster until the next acknowledged write."""
    async with replicas(checkout) as cluster:
        await ask(cluster[LEADER], do="idle", seconds=0.5)  # The followers connect to each other meanwhile.
        killed_at = time.perf_counter()
        cluster[LEADER].kill()
        await ask(cluster[FOLLOWERS[-1]], do="write_once")
        return round((time.perf_counter() - killed_at) * 1000, 1)


async def measure(builds: dict[str, Path], options: argparse.Namespace) -> Samples:
    """Take all measurements."""
    samples: Samples = defaultdict(lambda: defaultdict(list))
    await measure_loads(builds, samples, options.seconds, options.rounds)
    for _ in range(options.kills):
        for build, checkout in builds.items():
            samples["failover, ms"][build].append(await measure_failover(checkout))
    return samples


def main() -> None:
    """Measure, and print medians with their ranges."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", type=Path, metavar="CHECKOUT", help="the folder of another build")
    parser.add_argument("--seconds", type=float, default=2.0, help="the duration of each load")
    parser.add_argument("--rounds", type=int, default=5, help="how often each load is repeated")
    parser.add_argument("--kills", type=int, default=15, help="how many leaders of each build are killed")
    options = parser.parse_args()
    builds = {"this build": THIS_CHECKOUT}
    if options.against is not None:
        builds["other build"] = options.against.resolve()
    samples = asyncio.run(measure(builds, options))
    rows = []
    for measurement, by_build in samples.items():
        medians = [statistics.median(values) for values in by_build.values()]
        cells = [cell([min(values), statistics.median(values), max(values)]) for values in by_build.values()]
        ratio = f"{medians[0] / medians[1]:.2f}" if len(medians) == 2 and medians[1] else ""
        rows.append((measurement, *cells, ratio))
    show({"machine": machine(), "samples": samples}, table(("", *builds, "ratio"), rows))


if __name__ == "__main__":
    main()
