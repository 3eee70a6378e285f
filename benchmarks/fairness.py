#!/usr/bin/env python3
"""Measure how much a long Redis pipeline on one proxy delays the requests on another proxy of the same process.

    python benchmarks/fairness.py [--rounds 5] [--commands 100000] [--first]

One client sends HTTP requests through the first proxy, with pauses of about a millisecond. A separate process sends the
pipeline through the second proxy, on a new connection, with and without the fault `redis_error`. `rise_ms` is the p99
of the round trips during the pipeline minus their p99 just before it.
"""

import argparse
import asyncio
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import uvloop

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.processes import set_niceness
from benchmarks.proxies import listening_process
from benchmarks.report import cell, machine, quantiles, show, spread, table
from benchmarks.traffic import REDIS_SET, REQUEST, RESPONSE, close, open_clients
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec

_PAUSE_SECONDS = 0.001
_TIMEOUT_SECONDS = 120
_HIGH_PRIORITY = -20


def send_pipeline(port: int, commands: int) -> None:
    """Wait for a line on stdin, send the commands at once, and print the first reply when all have arrived."""
    print(flush=True)
    input()
    with socket.create_connection(("127.0.0.1", port), _TIMEOUT_SECONDS) as sock:
        threading.Thread(target=sock.sendall, args=(REDIS_SET * commands,), daemon=True).start()
        first_reply = b""
        while commands > 0:
            data = sock.recv(1 << 20)
            if not data:
                raise SystemExit(f"the proxy closed the connection before the last {commands} replies")
            first_reply = first_reply or data.split()[0]
            commands -= data.count(b"\n")
    print(first_reply.decode(), flush=True)


async def measure(ports: dict[str, int], commands: int, expected_reply: bytes) -> dict[str, float]:
    """Return the round trips through the proxy `web` before and during one pipeline through the proxy `redis`."""
    command = [sys.executable, __file__, "--send", str(ports["redis"]), "--commands", str(commands)]
    sender = await asyncio.create_subprocess_exec(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert sender.stdin is not None
    assert sender.stdout is not None
    await sender.stdout.readline()
    times: list[float] = []
    clients = await open_clients(ports["web"], 1, REQUEST, len(RESPONSE), times, pause=_PAUSE_SECONDS)
    await asyncio.sleep(1)
    before = quantiles(times)
    times.clear()
    started_at = time.monotonic()
    sender.stdin.write(b"\n")
    reply = (await sender.stdout.readline()).strip()
    seconds = time.monotonic() - started_at
    during = quantiles(times)
    await close(clients)
    await sender.wait()
    if reply != expected_reply:
        raise SystemExit(f"the pipeline was answered with {reply!r}, expected {expected_reply!r}")
    return {
        "pipeline_seconds": round(seconds, 2),
        "p99_before_ms": before["p99_ms"],
        "p99_ms": during["p99_ms"],
        "max_ms": during["max_ms"],
        "rise_ms": round(during["p99_ms"] - before["p99_ms"], 3),
    }


async def run(rounds: int, commands: int, *, has_priority: bool) -> None:
    """Measure pipelines without and with the fault, and print the result."""
    facts = machine()
    clock = SystemClock()
    service_command = [sys.executable, str(Path(__file__).with_name("proxy.py")), "--serve"]
    with tempfile.TemporaryDirectory() as folder, listen_on("127.0.0.1:0") as web, listen_on("127.0.0.1:0") as redis:
        async with listening_process(service_command) as (service, service_pid):
            process = ProxySupervisor(Path(folder) / "proxy.sock", clock)
            await process.start()
            try:
                if has_priority:
                    for pid in filter(None, (os.getpid(), service_pid, process.pid)):
                        set_niceness(pid, _HIGH_PRIORITY)
                ports = {}
                for name, sock in (("web", web), ("redis", redis)):
                    ports[name] = sock.getsockname()[1]
                    await process.add_proxy(ProxySpec(name, f"127.0.0.1:{ports[name]}", f"127.0.0.1:{service}"), sock)
                results = {"no fault": [await measure(ports, commands, b"+OK") for _ in range(rounds)]}
                parameters = {"error": "readonly", "match": {"command": ["set"]}}
                await process.inject(FaultSpec("bench", "redis_error", "redis", parameters, 1, clock.boot() + 600))
                results["redis_error"] = [await measure(ports, commands, b"-READONLY") for _ in range(rounds)]
            finally:
                await process.stop()
    rows = [[name, *map(cell, spread(figures).values())] for name, figures in results.items()]
    show({"machine": facts, **results}, table(["", *results["no fault"][0]], rows))


def main() -> None:
    """Run the benchmark, or the process that sends a pipeline."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--commands", type=int, default=100_000, help="length of the pipeline")
    parser.add_argument("--first", action="store_true", help="take the cores before other work (as root)")
    parser.add_argument("--send", type=int, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.send:
        send_pipeline(arguments.send, arguments.commands)
    else:
        uvloop.run(run(arguments.rounds, arguments.commands, has_priority=arguments.first))


if __name__ == "__main__":
    main()
