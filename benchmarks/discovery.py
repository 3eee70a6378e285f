"""Compare the CPU time of a node's discovery with that of `ss -tnp`, on a host with many sockets.

Run it as root. The host consists of new network and PID namespaces.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import resource
import signal
import socket
import subprocess
import sys
import time
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Final

import msgspec

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import cell, machine, show, spread, table
from raftchaos.faults.discovery.join import join_inventories
from raftchaos.faults.discovery.watch import watch_node
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS

_FIRST_PORT: Final = 8000
_START_TIMEOUT_SECONDS: Final = 120.0


def _hold_connections(port: int, count: int, ready: Barrier) -> None:
    # The inherited pipes of the other children would add to the work of both programs.
    os.closerange(sys.stderr.fileno() + 1, os.sysconf("SC_OPEN_MAX"))
    server = socket.create_server(("127.0.0.1", port))
    sockets = []
    for _ in range(count):
        sockets += [socket.create_connection(("127.0.0.1", port)), server.accept()[0]]
    ready.wait(_START_TIMEOUT_SECONDS)
    signal.pause()


def _children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _measure_round(connection_count: int) -> dict[str, float]:
    before = _children_cpu_seconds()
    subprocess.run(["ss", "-tnp"], stdout=subprocess.DEVNULL, check=True)
    ss_seconds = _children_cpu_seconds() - before
    before = time.process_time()
    service_map = join_inventories({"host": watch_node(DEFAULT_WATCH_SECONDS)})
    msgspec.json.encode(service_map)
    discovery_seconds = time.process_time() - before
    assert sum(link.open_connections for link in service_map.links if link.service) == connection_count
    return {
        "ss -tnp (ms)": round(1000 * ss_seconds),
        "discovery (ms)": round(1000 * discovery_seconds),
        "ratio": round(discovery_seconds / ss_seconds, 2),
    }


def main() -> None:
    """Print the figures for docs/explanations/performance.md."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sockets", type=int, default=10_000)
    parser.add_argument("--processes", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    connections_each = arguments.sockets // 2 // arguments.processes
    context = multiprocessing.get_context("fork")
    ready = context.Barrier(arguments.processes + 1)
    for port in range(_FIRST_PORT, _FIRST_PORT + arguments.processes):
        context.Process(target=_hold_connections, args=(port, connections_each, ready), daemon=True).start()
    ready.wait(_START_TIMEOUT_SECONDS)
    figures = spread([_measure_round(connections_each * arguments.processes) for _ in range(arguments.rounds)])
    show({**figures, **machine()}, table(list(figures), [[cell(values) for values in figures.values()]]))


if __name__ == "__main__":
    main()
