"""Compare the latency of toxiproxy API calls at a peer and at toxiproxy itself.

    python benchmarks/toxiproxy.py --server PATH [--calls 300] [--starts 3] [--first]

PATH is `toxiproxy-server`. Times are medians in milliseconds, as a client on one connection sees them. The CPU time
covers all processes of the server. As root, `--first` gives the client and the servers real-time priority.
"""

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
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.peer.local.local_peer import LoggedProcess, PeerProcess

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
    """A server under test, with a connection to its API."""

    def __init__(self, child: LoggedProcess, port: int) -> None:
        self._child = child
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)

    def call(self, method: str, path: str, body: object) -> tuple[float, float]:
        """Return a call's latency and CPU time in seconds. Raises RuntimeError on an error status."""
        threads = self._threads()
        cpu_before = _cpu_seconds(threads)
        started_at = time.perf_counter()
        self._connection.request(method, path, None if body is None else json.dumps(body).encode())
        answer = self._connection.getresponse()
        text = answer.read()
        latency = time.perf_counter() - started_at
        if answer.status >= 300:
            raise RuntimeError(text.decode())
        return latency, _cpu_seconds(threads) - cpu_before

    def first_answer(self, started_at: float) -> tuple[float, float]:
        """Return the time and the CPU time from the start of the process until it has created a proxy."""
        while time.perf_counter() - started_at < 60:
            try:
                self.call(*CALLS["create a proxy"])
            except ConnectionError:
                self._connection.close()
                time.sleep(0.005)
            else:
                timings = time.perf_counter() - started_at, _cpu_seconds(self._threads())
                self.call(*CALLS["delete the proxy"])
                return timings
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


def _cpu_seconds(threads: list[Path]) -> float:
    nanoseconds = 0
    for thread in threads:
        with contextlib.suppress(OSError):
            nanoseconds += int(thread.read_text().split()[0])
    return nanoseconds / 1e9


Figures = dict[tuple[str, str], list[tuple[float, float]]]
"""The pairs of latency and CPU time, by call and server."""


@contextlib.asynccontextmanager
async def running_server(name: str, program: str, figures: Figures) -> AsyncIterator[Server]:
    """Start a server and yield it once it responds."""
    with tempfile.TemporaryDirectory(prefix="rc-") as folder:
        port = free_port()
        child = LoggedProcess(name, [], Path(folder, "log"))
        if name == "raftchaos":
            child = PeerProcess("bench", Path(folder))
            child.arguments += ["--toxiproxy-listen", f"127.0.0.1:{port}"]
        else:  # The child starts as Python and then executes the server.
            child.arguments = ["-S", "-c", f"import os; os.execv({program!r}, ['toxiproxy', '-port', '{port}'])"]
        started_at = time.perf_counter()
        await child.start()
        try:
            server = Server(child, port)
            figures["start, until a proxy is created", name].append(
                await asyncio.to_thread(server.first_answer, started_at)
            )
            yield server
        finally:
            await child.stop()


def _calls(servers: dict[str, Server], calls: int, figures: Figures) -> None:
    for _ in range(calls):
        for name, server in servers.items():
            for call, request in CALLS.items():
                figures[call, name].append(server.call(*request))
    for name, server in servers.items():
        proxies = [{**_PROXY, "name": f"p{number}", "listen": f"127.0.0.1:{free_port()}"} for number in range(PROXIES)]
        figures[f"populate {PROXIES} proxies", name].append(server.call("POST", "/populate", proxies))
        figures["the same again", name].append(server.call("POST", "/populate", proxies))
        figures["reset them", name].append(server.call("POST", "/reset", None))


async def measure(program: str, calls: int, starts: int) -> Figures:
    """Measure both servers."""
    figures: Figures = defaultdict(list)
    for _ in range(starts):
        async with (
            running_server("toxiproxy", program, figures) as toxiproxy,
            running_server("raftchaos", "", figures) as peer,
        ):
            await asyncio.to_thread(_calls, {"toxiproxy": toxiproxy, "raftchaos": peer}, calls // starts, figures)
    return figures


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--server", required=True)
    parser.add_argument("--calls", type=int, default=300)
    parser.add_argument("--starts", type=int, default=3)
    parser.add_argument("--first", action="store_true")
    options = parser.parse_args()
    if options.first:
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    figures = asyncio.run(measure(options.server, options.calls, options.starts))
    medians = {
        call: [
            round(1e3 * statistics.median(sample[column] for sample in figures[call, name]), 2)
            for column in (0, 1)
            for name in ("toxiproxy", "raftchaos")
        ]
        for call, _ in figures
    }
    head = ("ms", "toxiproxy", "raftchaos", "CPU: toxiproxy", "CPU: raftchaos")
    show({"ms": medians, "machine": machine()}, table(head, [(call, *values) for call, values in medians.items()]))


if __name__ == "__main__":
    main()
