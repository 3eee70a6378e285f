"""How long many faults of one node outlast the end of their permission, with every core busy.

    python benchmarks/halt.py [--faults 10 100 500] [--ends halt main all majority]

As root. In a network namespace of its own a peer bears so many partitions and as many toxics, and a fifth as many
processes stand still. Then it is halted; or its main, or everything of it but the reaper, is killed with SIGKILL; or
the two other peers are, and with them the majority. Each figure is the seconds from then until the last one was off, as
the kernel, the processes and the proxies show it. With the majority the lease of three seconds has to end first.
"""

from __future__ import annotations

import argparse
import contextlib
import ctypes
import http.client
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from raftchaos.errors import RaftchaosError
from raftchaos.faults.network import nftables
from raftchaos.faults.network.ruleset import TABLE_PREFIX
from raftchaos.proxy.control.protocol import call_all
from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until

NEW_NETWORK = 0x4000_0000
TOGETHER = 16
"""Faults of one task."""
PROXIES = 50
LOOK = 0.05
KINDS = ("partitions", "toxics", "processes")


def own_network() -> None:
    """Move into a network namespace that ends with this process and its children."""
    if ctypes.CDLL(None, use_errno=True).unshare(NEW_NETWORK) != 0:
        raise SystemExit(f"no network namespace: {os.strerror(ctypes.get_errno())} (run as root)")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextlib.contextmanager
def busy_cores() -> Iterator[None]:
    """One process for each core that never rests."""
    cores = range(os.cpu_count() or 1)
    busy = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in cores]
    try:
        yield
    finally:
        for process in busy:
            process.kill()
            process.wait()


class Node:
    """The peer with the faults, and what stands still on it."""

    def __init__(self, cluster: Cluster, peer: PeerProcess, toxiproxy: int) -> None:
        self._cluster = cluster
        self.peer = peer
        self._toxiproxy = toxiproxy
        self._sleepers: list[subprocess.Popen[bytes]] = []

    def put_on(self, count: int) -> None:
        """Partitions and processes by tasks, toxics by toxiproxy's API."""
        words = ["sleep", f"3600.{os.getpid()}"]
        self._sleepers = [subprocess.Popen(words) for _ in range(max(1, count // 5))]
        faults = [
            {"type": "partition", "parameters": {"hosts": f"10.9.{n // 250}.{n % 250 + 1}"}} for n in range(count)
        ]
        faults.append({"type": "process_pause", "parameters": {"commandLine": " ".join(words)}})
        for first in range(0, len(faults), TOGETHER):
            self._submit(first, faults[first : first + TOGETHER])
        caller = http.client.HTTPConnection("127.0.0.1", self._toxiproxy, timeout=60)
        for number in range(min(count, PROXIES)):
            listen = f"127.0.0.1:{free_port()}"
            _post(caller, "/proxies", {"name": f"p{number}", "listen": listen, "upstream": "127.0.0.1:9"})
        for number in range(count):
            toxic = {"name": f"t{number}", "type": "latency", "attributes": {"latency": 100}}
            _post(caller, f"/proxies/p{number % PROXIES}/toxics", toxic)
        wanted = (count, count, len(self._sleepers))
        wait_until(lambda: self.on(count=True) == wanted, 120, f"{wanted} of {KINDS} are active", 0.5)

    def _submit(self, number: int, faults: list[dict[str, Any]]) -> None:
        scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "many"}}
        step = {"name": "many", "scenario": "many", "durationSeconds": 900}
        document = orchestration("parallel", [step], {"names": [self.peer.name]})
        document["metadata"]["name"] = f"many-{number}"
        self._cluster.submit(document, self.peer, scenarios=[{**scenario, "spec": {"faults": faults}}])

    def on(self, *, count: bool = False) -> tuple[int, int, int]:
        """How many of each kind are active; without `count` only whether there is one."""
        live = (
            name
            for table in nftables.list_tables()
            if table.startswith(TABLE_PREFIX)
            for name in nftables.list_live(table)
        )
        stopped = [psutil.Process(one.pid).status() == psutil.STATUS_STOPPED for one in self._sleepers]
        return sum(1 for _ in live) if count else int(any(True for _ in live)), self._toxics(), sum(stopped)

    def _toxics(self) -> int:
        try:
            (answer,) = call_all(self.peer.data / "proxy", [{"operation": "active"}], timeout=30)
        except RaftchaosError:
            return 0  # a process that is gone bears none
        return len(answer)

    def off_after(self, began: float) -> dict[str, float]:
        """Seconds until each kind was off; infinity after a minute."""
        found: dict[str, float] = {}
        while not found.keys() >= set(KINDS) and time.monotonic() - began < 60:
            now = self.on()
            for kind, left in zip(KINDS, now, strict=True):
                if not left:
                    found.setdefault(kind, round(time.monotonic() - began, 2))
            time.sleep(LOOK)
        return {kind: found.get(kind, float("inf")) for kind in KINDS}

    def close(self) -> None:
        for sleeper in self._sleepers:
            sleeper.kill()
            sleeper.wait()


def _post(caller: http.client.HTTPConnection, path: str, body: dict[str, Any]) -> None:
    caller.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
    answer = caller.getresponse()
    text = answer.read().decode()
    if answer.status >= 300:
        raise SystemExit(f"{path}: {text}")


def _kill_all(node: Node) -> None:
    """Everything of the peer but the reaper, main first."""
    others = [one for one in node.peer.children() if "raftchaos.faults.reaper.main" not in one.cmdline()]
    node.peer.kill()
    for process in others:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()


def _kill_the_majority(cluster: Cluster, node: Node) -> None:
    for peer in cluster.running():
        if peer is not node.peer:
            peer.kill()


def measured(end: str, count: int) -> dict[str, float]:
    """One peer, or three; the faults; their end."""
    with tempfile.TemporaryDirectory(prefix="rc-") as folder:
        toxiproxy = free_port()
        cluster = Cluster(Path(folder))
        node = None
        try:
            cluster.config = {"toxiproxy-listen": f"127.0.0.1:{toxiproxy}"}
            first = cluster.add("node-1")
            wait_until(first.ready, 60, "the first peer is ready")
            cluster.config = {}
            for number in range(2 if end == "majority" else 0):
                cluster.add(f"node-{number + 2}", first)
            cluster.wait_ready(120)
            node = Node(cluster, first, toxiproxy)
            node.put_on(count)
            ends: dict[str, Callable[[], object]] = {
                "halt": lambda: first.post("/api/v1/halt", {"reason": "benchmark"}, 30),
                "main": first.kill,
                "all": lambda: _kill_all(node),
                "majority": lambda: _kill_the_majority(cluster, node),
            }
            with busy_cores():
                began = time.monotonic()
                ends[end]()
                return node.off_after(began)
        finally:
            if node is not None:
                node.close()
            cluster.end()


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--faults", type=int, nargs="+", default=[10, 100, 500])
    parser.add_argument("--ends", nargs="+", default=["halt", "main", "all", "majority"])
    asked = parser.parse_args()
    own_network()
    rows = []
    found = {}
    for end in asked.ends:
        for count in asked.faults:
            figures = measured(end, count)
            found[f"{end}, {count}"] = figures
            rows.append((end, count, *figures.values()))
            print(*rows[-1], file=sys.stderr, flush=True)
    show({**vars(asked), "seconds": found, "machine": machine()}, table(("end", "faults", *KINDS), rows))


if __name__ == "__main__":
    main()
