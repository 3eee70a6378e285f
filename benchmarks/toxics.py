"""Measure the latency of changing a toxic through the toxiproxy API, with a large undo journal.

    python benchmarks/toxics.py [--records 0 1000] [--changes 300] [--first]

It runs once with the peer's data on disk and once in memory (/dev/shm), where a sync is free. A change should not wait
for a sync, since the toxic's undo record covers all its values. The CPU time is that of the main process, and is
meaningful even on a busy machine. As root, `--first` gives the client and the peer real-time priority.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import http.client
import json
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import psutil

from benchmarks.report import machine, quantiles, show, table
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.reaper.pid_watch import process_start_time
from raftchaos.subprocesses.local_peer import PeerProcess, free_port

FOLDERS = {"disk": None, "memory": "/dev/shm"}


class Caller:
    """A client of toxiproxy's API, on one connection."""

    def __init__(self, port: int) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)

    def post(self, path: str, body: dict[str, Any]) -> None:
        """Send a POST request. Raises RuntimeError with the response if it is an error."""
        self._connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
        answer = self._connection.getresponse()
        text = answer.read().decode()
        if answer.status >= 300:
            raise RuntimeError(text)

    def change(self, latency: int) -> float:
        """Change the toxic's latency and return the seconds that it took."""
        started_at = time.perf_counter()
        self.post("/proxies/web/toxics/slow", {"attributes": {"latency": latency}})
        return time.perf_counter() - started_at


def fill(data_dir: Path, pid: int, records: int) -> None:
    """Add open undo records that last as long as the peer, like those of other toxics."""
    journal = UndoJournal(data_dir)
    step = {"do": "proxy.revert", "fault": 0, "socket": str(data_dir / "nobody.sock"), "key": "toxiproxy.other#0@web"}
    with journal.lock(30):
        for number in range(records):
            journal.record_open(f"toxiproxy.other/{number}", "continuous", [step], f"{pid} {process_start_time(pid)}")
    journal.close()


@contextlib.contextmanager
def real_time_priority(processes: list[psutil.Process]) -> Iterator[None]:
    """Run the processes at real-time priority. Raises PermissionError without the privilege."""

    def set_policy(policy: int, priority: int) -> None:
        for thread in [thread for process in processes for thread in process.threads()]:
            os.sched_setscheduler(thread.id, policy, os.sched_param(priority))

    set_policy(os.SCHED_RR, 1)
    try:
        yield
    finally:
        set_policy(os.SCHED_OTHER, 0)


async def measure(parent: str | None, records: int, changes: int, *, first: bool = False) -> dict[str, float]:
    """Start a peer and measure changes of a toxic."""
    with tempfile.TemporaryDirectory(dir=parent, prefix="rc-") as folder:
        peer = PeerProcess("bench", Path(folder))
        port = free_port()
        peer.arguments += ["--toxiproxy-listen", f"127.0.0.1:{port}"]
        await peer.start()
        try:
            await peer.wait_ready()
            await asyncio.to_thread(fill, peer.data_dir, peer.pid, records)
            main = psutil.Process(peer.pid)
            with real_time_priority([psutil.Process(), main, *main.children()]) if first else contextlib.nullcontext():
                return await asyncio.to_thread(_changes, port, changes, main)
        finally:
            await peer.stop()


def _changes(port: int, changes: int, main: psutil.Process) -> dict[str, float]:
    caller = Caller(port)
    caller.post("/proxies", {"name": "web", "listen": "127.0.0.1:0", "upstream": "127.0.0.1:9"})
    caller.post("/proxies/web/toxics", {"name": "slow", "type": "latency", "attributes": {"latency": 1}})
    for number in range(20):
        caller.change(number)
    before = main.cpu_times()
    seconds = [caller.change(number) for number in range(changes)]
    after = main.cpu_times()
    cpu_seconds = after.user + after.system - before.user - before.system
    return {**quantiles(seconds), "cpu_ms": round(cpu_seconds / changes * 1e3, 2)}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--records", type=int, nargs="+", default=[0, 1_000])
    parser.add_argument("--changes", type=int, default=300)
    parser.add_argument("--first", action="store_true")
    options = parser.parse_args()
    rows = []
    results = {}
    for storage, parent in FOLDERS.items():
        for records in options.records:
            figures = asyncio.run(measure(parent, records, options.changes, first=options.first))
            results[f"{storage}, {records}"] = figures
            rows.append((storage, records, *figures.values()))
    head = ("data", "records", "p50 ms", "p90", "p99", "max", "CPU ms")
    show({**vars(options), "changes_ms": results, "machine": machine()}, table(head, rows))


if __name__ == "__main__":
    main()
