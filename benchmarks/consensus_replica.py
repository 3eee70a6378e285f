"""A replica as a process, for `consensus.py`. It reads a request from each line of stdin and answers in JSON.

It uses only the public interface of `Replica`, so it also runs on the code of another checkout that is in PYTHONPATH.
"""

from __future__ import annotations

import asyncio
import dataclasses
import json
import resource
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import uvloop

from benchmarks.report import quantiles
from raftchaos.raft.replica import Replica, ReplicaConfig

if TYPE_CHECKING:  # Earlier builds keep this class in another module.
    from raftchaos.raft.replicated_log import CommittedEntry

PAYLOAD = b"x" * 200
TIMEOUT = 10.0


class Counter:
    """A state machine that costs almost nothing."""

    def __init__(self) -> None:
        self.count = 0

    def apply(self, entry: CommittedEntry) -> object:
        """Count the entry."""
        self.count += 1
        return {"count": self.count}

    def snapshot(self) -> bytes:
        """Return the count."""
        return str(self.count).encode()

    def restore(self, data: bytes) -> None:
        """Replace the count."""
        self.count = int(data)


def cpu_seconds() -> float:
    """Return the CPU time of this process so far."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


async def closed_loop(operation: Callable[[str], Awaitable[object]], callers: int, seconds: float) -> dict[str, float]:
    """Measure callers that each repeat the operation, with a unique id, as soon as it returns."""
    latencies: list[float] = []
    started_at = time.perf_counter()
    cpu_before = cpu_seconds()

    async def call_repeatedly(caller: int) -> None:
        while (called_at := time.perf_counter()) < started_at + seconds:
            await operation(f"{caller}:{called_at}")
            latencies.append(time.perf_counter() - called_at)

    await asyncio.gather(*(call_repeatedly(caller) for caller in range(callers)))
    return {
        "per_second": round(len(latencies) / (time.perf_counter() - started_at)),
        **quantiles(latencies),
        "cpu_us": round((cpu_seconds() - cpu_before) / len(latencies) * 1e6, 1),
    }


async def answer(replica: Replica, request: dict[str, Any]) -> dict[str, Any]:
    """Carry out one request of the parent."""

    def write(request_id: str) -> Awaitable[object]:
        return replica.propose(f"{replica.name}:{request_id}", PAYLOAD, timeout=TIMEOUT)

    match request["do"]:
        case "add":
            await replica.membership_changes.add_voter(request["name"], request["address"], timeout=TIMEOUT)
        case "write_once":
            await write(str(time.perf_counter()))
        case "write":
            return await closed_loop(write, request["flight"], request["seconds"])
        case "read":
            return await closed_loop(
                lambda _: replica.read_barrier(timeout=TIMEOUT), request["flight"], request["seconds"]
            )
        case "idle":
            cpu_before = cpu_seconds()
            await asyncio.sleep(request["seconds"])
            return {"cpu_percent": round((cpu_seconds() - cpu_before) / request["seconds"] * 100, 2)}
    return {}


async def serve(name: str, data_dir: Path, addresses: dict[str, str]) -> None:
    """Found the cluster if this is the first peer in `addresses`, or join it, and then answer requests."""
    config = ReplicaConfig(name, "benchmark", name, 1, data_dir, addresses[name], addresses[name])
    if hasattr(config, "durability"):  # Earlier builds synced their log only on request.
        config = dataclasses.replace(config, durability="disk")
    if name == next(iter(addresses)):
        replica = Replica.create(config, Counter())
    else:
        replica = Replica.join(config, Counter(), members=addresses)
    await replica.start()
    stdin = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(stdin), sys.stdin)
    while line := await stdin.readline():
        print(json.dumps(await answer(replica, json.loads(line))), flush=True)
    await replica.close()


if __name__ == "__main__":
    uvloop.run(serve(sys.argv[1], Path(sys.argv[2]), json.loads(sys.argv[3])))
