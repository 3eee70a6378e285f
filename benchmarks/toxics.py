"""How long a caller of toxiproxy's API waits for a toxic to change, with many records in the undo journal.

    python benchmarks/toxics.py [--records 0 1000] [--changes 300] [--first]

Once with the peer's data on the disk, and once in memory (/dev/shm), where a sync costs nothing: a change waits for
none, as the undo record of the toxic holds for all its values. The processor time is main's, and tells also on a busy
machine. `--first`, as root, lets client and peer go before all others there while they are measured.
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
        """Raises RuntimeError with the answer if it is an error."""
        self._connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
        answer = self._connection.getresponse()
        text = answer.read().decode()
        if answer.status >= 300:
            raise RuntimeError(text)

    def change(self, latency: int) -> float:
        """Seconds until the toxic has another latency."""
        began = time.perf_counter()
        self.post("/proxies/web/toxics/slow", {"attributes": {"latency": latency}})
        return time.perf_counter() - began


def fill(data_dir: Path, pid: int, records: int) -> None:
    """Open records that stand for the life of the peer, as those of other toxics do."""
    journal = UndoJournal(data_dir)
    step = {"do": "proxy.revert", "fault": 0, "socket": str(data_dir / "nobody.sock"), "key": "toxiproxy.other#0@web"}
    with journal.lock(30):
        for number in range(records):
            journal.record_open(f"toxiproxy.other/{number}", "continuous", [step], f"{pid} {process_start_time(pid)}")
    journal.close()


@contextlib.contextmanager
def before_others(processes: list[psutil.Process]) -> Iterator[None]:
    """At real-time priority. Raises PermissionError for who may not."""

    def put(policy: int, priority: int) -> None:
        for thread in [thread for process in processes for thread in process.threads()]:
            os.sched_setscheduler(thread.id, policy, os.sched_param(priority))

    put(os.SCHED_RR, 1)
    try:
        yield
    finally:
        put(os.SCHED_OTHER, 0)


async def measured(parent: str | None, records: int, changes: int, *, first: bool = False) -> dict[str, float]:
    """The times of one peer."""
    with tempfile.TemporaryDirectory(dir=parent, prefix="rc-") as folder:
        peer = PeerProcess("bench", Path(folder))
        port = free_port()
        peer.arguments += ["--toxiproxy-listen", f"127.0.0.1:{port}"]
        await peer.start()
        try:
            await peer.wait_ready()
            await asyncio.to_thread(fill, peer.data_dir, peer.pid, records)
            main = psutil.Process(peer.pid)
            with before_others([psutil.Process(), main, *main.children()]) if first else contextlib.nullcontext():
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
    used = after.user + after.system - before.user - before.system
    return {**quantiles(seconds), "cpu_ms": round(used / changes * 1e3, 2)}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--records", type=int, nargs="+", default=[0, 1_000])
    parser.add_argument("--changes", type=int, default=300)
    parser.add_argument("--first", action="store_true")
    asked = parser.parse_args()
    rows = []
    found = {}
    for where, parent in FOLDERS.items():
        for records in asked.records:
            figures = asyncio.run(measured(parent, records, asked.changes, first=asked.first))
            found[f"{where}, {records}"] = figures
            rows.append((where, records, *figures.values()))
    head = ("data", "records", "p50 ms", "p90", "p99", "max", "CPU ms")
    show({**vars(asked), "changes_ms": found, "machine": machine()}, table(head, rows))


if __name__ == "__main__":
    main()
