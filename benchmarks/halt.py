"""Measure how long it takes to revert many faults on one node while every core is busy.

    python benchmarks/halt.py [--faults 10 100 500] [--ends halt main all majority]

Run it as root. A peer in its own network namespace gets N partitions, N toxics and N/5 paused processes. Then it is
halted (`halt`), or SIGKILL ends its main process (`main`), all its processes but the reaper (`all`), or the two other
peers (`majority`). Each figure is the seconds until the last fault is gone, as the kernel, the processes and the
proxies show it. After the loss of the majority, the three-second lease has to expire first.
"""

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
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.faults.netstack import nftables
from raftchaos.faults.rules.ruleset import TABLE_PREFIX
from raftchaos.proxy.control.protocol import call_all
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until

CLONE_NEWNET = 0x4000_0000
FAULTS_PER_TASK = 16
"""Faults of one task."""
PROXIES = 50
POLL_INTERVAL_SECONDS = 0.05
KINDS = ("partitions", "toxics", "processes")


def enter_new_network_namespace() -> None:
    """Move into a network namespace that ends with this process and its children."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise SystemExit(f"no network namespace: {os.strerror(ctypes.get_errno())} (run as root)")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextlib.contextmanager
def busy_cores() -> Iterator[None]:
    """Keep every core busy with a spinning process."""
    cores = range(os.cpu_count() or 1)
    busy = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in cores]
    try:
        yield
    finally:
        for process in busy:
            process.kill()
            process.wait()


class Node:
    """The peer with the faults, and the processes that it pauses."""

    def __init__(self, cluster: Cluster, peer: PeerProcess, toxiproxy: int) -> None:
        self._cluster = cluster
        self.peer = peer
        self._toxiproxy = toxiproxy
        self._sleepers: list[subprocess.Popen[bytes]] = []

    def inject(self, count: int) -> None:
        """Inject partitions and pauses through tasks, and toxics through the toxiproxy API."""
        command = ["sleep", f"3600.{os.getpid()}"]
        self._sleepers = [subprocess.Popen(command) for _ in range(max(1, count // 5))]
        faults = [
            {"type": "partition", "parameters": {"hosts": f"10.9.{n // 250}.{n % 250 + 1}"}} for n in range(count)
        ]
        faults.append({"type": "process_pause", "parameters": {"commandLine": " ".join(command)}})
        for first in range(0, len(faults), FAULTS_PER_TASK):
            self._submit(first, faults[first : first + FAULTS_PER_TASK])
        connection = http.client.HTTPConnection("127.0.0.1", self._toxiproxy, timeout=60)
        for number in range(min(count, PROXIES)):
            listen = f"127.0.0.1:{free_port()}"
            _post(connection, "/proxies", {"name": f"p{number}", "listen": listen, "upstream": "127.0.0.1:9"})
        for number in range(count):
            toxic = {"name": f"t{number}", "type": "latency", "attributes": {"latency": 100}}
            _post(connection, f"/proxies/p{number % PROXIES}/toxics", toxic)
        expected = (count, count, len(self._sleepers))
        wait_until(lambda: self.active_counts(count=True) == expected, 120, f"{expected} of {KINDS} are active", 0.5)

    def _submit(self, number: int, faults: list[dict[str, Any]]) -> None:
        scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "metadata": {"name": "many"}}
        step = {"name": "many", "scenario": "many", "durationSeconds": 900}
        document = orchestration("parallel", [step], {"names": [self.peer.name]})
        document["metadata"]["name"] = f"many-{number}"
        self._cluster.submit(document, self.peer, scenarios=[{**scenario, "spec": {"faults": faults}}])

    def active_counts(self, *, count: bool = False) -> tuple[int, int, int]:
        """Return the number of active faults of each kind. Without `count`, partitions count as 0 or 1."""
        live = (
            name
            for table in nftables.list_tables()
            if table.startswith(TABLE_PREFIX)
            for name in nftables.list_live(table)
        )
        stopped = [psutil.Process(sleeper.pid).status() == psutil.STATUS_STOPPED for sleeper in self._sleepers]
        return sum(1 for _ in live) if count else int(any(True for _ in live)), self._toxics(), sum(stopped)

    def _toxics(self) -> int:
        try:
            (answer,) = call_all(self.peer.data / "proxy", [{"operation": "active"}], timeout=30)
        except RaftchaosError:
            return 0  # A dead data plane has no toxics.
        return len(answer)

    def seconds_until_reverted(self, started_at: float) -> dict[str, float]:
        """Return the seconds until each kind of fault is gone, or infinity after a minute."""
        seconds_by_kind: dict[str, float] = {}
        while not seconds_by_kind.keys() >= set(KINDS) and time.monotonic() - started_at < 60:
            counts = self.active_counts()
            for kind, remaining in zip(KINDS, counts, strict=True):
                if not remaining:
                    seconds_by_kind.setdefault(kind, round(time.monotonic() - started_at, 2))
            time.sleep(POLL_INTERVAL_SECONDS)
        return {kind: seconds_by_kind.get(kind, float("inf")) for kind in KINDS}

    def close(self) -> None:
        for sleeper in self._sleepers:
            sleeper.kill()
            sleeper.wait()


def _post(connection: http.client.HTTPConnection, path: str, body: dict[str, Any]) -> None:
    connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
    answer = connection.getresponse()
    text = answer.read().decode()
    if answer.status >= 300:
        raise SystemExit(f"{path}: {text}")


def _kill_all(node: Node) -> None:
    """Kill all of the peer's processes except the reaper, starting with the main process."""
    others = [child for child in node.peer.children() if "raftchaos.faults.reaper.main" not in child.cmdline()]
    node.peer.kill()
    for process in others:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()


def _kill_the_majority(cluster: Cluster, node: Node) -> None:
    for peer in cluster.running():
        if peer is not node.peer:
            peer.kill()


def measure(end: str, count: int) -> dict[str, float]:
    """Start one or three peers, inject the faults, and measure how long they take to end."""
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
            node.inject(count)
            ends: dict[str, Callable[[], object]] = {
                "halt": lambda: first.post("/api/v1/halt", {"reason": "benchmark", "confirm": False}, 30),
                "main": first.kill,
                "all": lambda: _kill_all(node),
                "majority": lambda: _kill_the_majority(cluster, node),
            }
            with busy_cores():
                started_at = time.monotonic()
                ends[end]()
                return node.seconds_until_reverted(started_at)
        finally:
            if node is not None:
                node.close()
            cluster.end()


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--faults", type=int, nargs="+", default=[10, 100, 500])
    parser.add_argument("--ends", nargs="+", default=["halt", "main", "all", "majority"])
    options = parser.parse_args()
    enter_new_network_namespace()
    rows = []
    results = {}
    for end in options.ends:
        for count in options.faults:
            figures = measure(end, count)
            results[f"{end}, {count}"] = figures
            rows.append((end, count, *figures.values()))
            print(*rows[-1], file=sys.stderr, flush=True)
    show({**vars(options), "seconds": results, "machine": machine()}, table(("end", "faults", *KINDS), rows))


if __name__ == "__main__":
    main()
