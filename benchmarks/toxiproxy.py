"""Calls of toxiproxy's API at a peer and at toxiproxy itself, in turns.

    python benchmarks/toxiproxy.py --server PATH [--calls 300] [--starts 3] [--first]

PATH is `toxiproxy-server`. Times are medians in milliseconds, as a client on one connection waits; the processor time
is that of all processes of the server. `--first`, as root, lets client and servers go before all others on a busy
machine.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import http.client
import json
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from raftchaos.subprocesses.local_peer import LoggedProcess, PeerProcess, free_port

PROXIES = 150
_PROXY = {"name": "web", "listen": "127.0.0.1:0", "upstream": "127.0.0.1:9"}
_TOXIC = {"name": "slow", "type": "latency", "attributes": {"latency": 1}}
CALLS: dict[str, tuple[str, str, object]] = {
    "create a proxy": ("POST", "/proxies", _PROXY),
    "read it": ("GET", "/proxies/web", None),
    "add a toxic": ("POST", "/proxies/web/toxics", _TOXIC),
    "change it": ("POST", "/proxies/web/toxics/slow", {"attributes": {"latency": 2}}),
    "remove it": ("DELETE", "/proxies/web/toxics/slow", None),
    "delete the proxy": ("DELETE", "/proxies/web", None),
}


class Server:
    """One of the two, with what was measured of it."""

    def __init__(self, child: LoggedProcess, port: int) -> None:
        self._child = child
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)

    def call(self, method: str, path: str, body: object) -> tuple[float, float]:
        """Seconds until the answer, and of processor time. Raises RuntimeError with an answer that is an error."""
        threads = self._threads()
        used = _used(threads)
        began = time.perf_counter()
        self._connection.request(method, path, None if body is None else json.dumps(body).encode())
        answer = self._connection.getresponse()
        text = answer.read()
        waited = time.perf_counter() - began
        if answer.status >= 300:
            raise RuntimeError(text.decode())
        return waited, _used(threads) - used

    def first_answer(self, began: float) -> tuple[float, float]:
        """The same from the start of the process until it has created a proxy."""
        while time.perf_counter() - began < 60:
            try:
                self.call(*CALLS["create a proxy"])
            except ConnectionError:
                self._connection.close()
                time.sleep(0.005)
            else:
                found = time.perf_counter() - began, _used(self._threads())
                self.call(*CALLS["delete the proxy"])
                return found
        raise TimeoutError(self._child.log_tail())

    def _threads(self) -> list[Path]:
        pids = [self._child.pid]
        threads = list[Path]()
        for pid in pids:
            for thread in Path(f"/proc/{pid}/task").glob("*"):
                with contextlib.suppress(OSError):
                    pids += map(int, (thread / "children").read_text().split())
                threads.append(thread / "schedstat")
        return threads


def _used(threads: list[Path]) -> float:
    used = 0
    for thread in threads:
        with contextlib.suppress(OSError):
            used += int(thread.read_text().split()[0])
    return used / 1e9


Figures = dict[tuple[str, str], list[tuple[float, float]]]
"""By call and server."""


@contextlib.asynccontextmanager
async def started(name: str, program: str, figures: Figures) -> AsyncIterator[Server]:
    """A new server that has answered."""
    with tempfile.TemporaryDirectory(prefix="rc-") as folder:
        port = free_port()
        child = LoggedProcess(name, [], Path(folder, "log"))
        if name == "raftchaos":
            child = PeerProcess("bench", Path(folder))
            child.arguments += ["--toxiproxy-listen", f"127.0.0.1:{port}"]
        else:  # a child is Python, which becomes the server
            child.arguments = ["-S", "-c", f"import os; os.execv({program!r}, ['toxiproxy', '-port', '{port}'])"]
        began = time.perf_counter()
        await child.start()
        try:
            server = Server(child, port)
            figures["start, until a proxy is created", name].append(await asyncio.to_thread(server.first_answer, began))
            yield server
        finally:
            await child.stop()


def _calls(servers: dict[str, Server], calls: int, figures: Figures) -> None:
    for _ in range(calls):
        for name, server in servers.items():
            for call, request in CALLS.items():
                figures[call, name].append(server.call(*request))
    for name, server in servers.items():
        many = [{**_PROXY, "name": f"p{number}", "listen": f"127.0.0.1:{free_port()}"} for number in range(PROXIES)]
        figures[f"populate {PROXIES} proxies", name].append(server.call("POST", "/populate", many))
        figures["the same again", name].append(server.call("POST", "/populate", many))
        figures["reset them", name].append(server.call("POST", "/reset", None))


async def measured(program: str, calls: int, starts: int) -> Figures:
    """Of both."""
    figures: Figures = defaultdict(list)
    for _ in range(starts):
        async with started("toxiproxy", program, figures) as theirs, started("raftchaos", "", figures) as ours:
            await asyncio.to_thread(_calls, {"toxiproxy": theirs, "raftchaos": ours}, calls // starts, figures)
    return figures


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--server", required=True)
    parser.add_argument("--calls", type=int, default=300)
    parser.add_argument("--starts", type=int, default=3)
    parser.add_argument("--first", action="store_true")
    asked = parser.parse_args()
    if asked.first:
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    figures = asyncio.run(measured(asked.server, asked.calls, asked.starts))
    medians = {
        call: [
            round(1e3 * statistics.median(one[which] for one in figures[call, name]), 2)
            for which in (0, 1)
            for name in ("toxiproxy", "raftchaos")
        ]
        for call, _ in figures
    }
    head = ("ms", "toxiproxy", "raftchaos", "CPU: toxiproxy", "CPU: raftchaos")
    show({"ms": medians, "machine": machine()}, table(head, [(call, *found) for call, found in medians.items()]))


if __name__ == "__main__":
    main()
