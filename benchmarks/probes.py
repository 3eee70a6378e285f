"""Measure the cost of the probe sandbox by alternating between a privileged and a sandboxed process.

    python benchmarks/probes.py [--rounds 200]

A round is ten checks in each process. The first process probes as a CLI command does. The second is sandboxed like a
peer's probe process, so a helper opens files and sockets for it. The service is on loopback and responds at once, so
the figures are raftchaos's own work. The CPU time includes the helper. The 10th percentile of the rounds is reported,
since slower rounds were disturbed by other load.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import psutil

from benchmarks.report import machine, show, table
from raftchaos.identity.certificates import create_server_certificate
from raftchaos.model.state.resolved import ResolvedProbe
from raftchaos.probes.__main__ import _enter_sandbox
from raftchaos.probes.base import ProbeAccess, ProbePolicy
from raftchaos.probes.broker import BrokeredEventLoop
from raftchaos.probes.runner import create_prober, run_probe_once

RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CHECKS_PER_ROUND = 10
MODES = ("with rights", "sealed")


def probes(http: int, https: int, file: str) -> Iterator[ResolvedProbe]:
    """Yield one probe for each kind of access."""
    yield ResolvedProbe("http", "http", {"url": f"http://localhost:{http}/"}, {})
    yield ResolvedProbe("https", "http", {"url": f"https://localhost:{https}/", "caFile": file}, {})
    yield ResolvedProbe("file", "file", {"path": file}, {"contains": "CERTIFICATE"})


async def run_checks(resolved: list[ResolvedProbe], access: ProbePolicy | ProbeAccess) -> None:
    """For each probe index on stdin, run ten checks and print their median in milliseconds."""
    probers = [create_prober(probe, access) for probe in resolved]
    for line in iter(sys.stdin.readline, ""):
        probe = resolved[int(line)]
        prober = probers[int(line)]
        seconds = []
        for _ in range(CHECKS_PER_ROUND):
            started_at = time.perf_counter()
            result = await run_probe_once(probe.name, probe, prober)
            seconds.append(time.perf_counter() - started_at)
            assert result.outcome == "ok", result
        print(1000 * statistics.median(seconds), flush=True)


def work(mode: str, arguments: list[str]) -> None:
    """Run one of the two measured processes."""
    resolved = list(probes(int(arguments[0]), int(arguments[1]), arguments[2]))
    access: ProbePolicy | ProbeAccess = ProbePolicy()
    if mode == "sealed":
        _, access = _enter_sandbox(socket.socketpair()[0], ProbePolicy(), "load")
    with asyncio.Runner(loop_factory=BrokeredEventLoop) as runner:
        runner.run(run_checks(resolved, access))
    os._exit(0)


def serve(listening: socket.socket, tls: ssl.SSLContext | None) -> None:
    """Serve requests sequentially."""
    while True:
        with (
            contextlib.suppress(OSError),
            listening.accept()[0] as plain,
            tls.wrap_socket(plain, server_side=True) if tls else plain as sock,
        ):
            sock.recv(65_536)
            sock.sendall(RESPONSE)


def measure(rounds: int, folder: Path) -> dict[str, dict[str, float]]:
    """Return each probe's latency and CPU time in milliseconds, in both modes."""
    folder.chmod(0o755)  # Probes can read only world-readable files.
    key = folder / "key.pem"
    certificate = folder / "certificate.pem"
    for file, content in zip((key, certificate), create_server_certificate(["localhost"]), strict=True):
        file.write_bytes(content)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    arguments = []
    for context in (None, tls):
        listening = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=serve, args=(listening, context), daemon=True).start()
        arguments.append(str(listening.getsockname()[1]))
    arguments.append(str(certificate))
    with contextlib.ExitStack() as stack:
        processes = {}
        for mode in MODES:
            command = [sys.executable, __file__, "--as", mode, *arguments]
            processes[mode] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.callback(processes[mode].kill)
        return {name: _measure_probe(processes, index, rounds) for index, name in enumerate(("http", "https", "file"))}


def _measure_probe(processes: dict[str, subprocess.Popen[str]], index: int, rounds: int) -> dict[str, float]:
    latencies: dict[str, list[float]] = {mode: [] for mode in MODES}
    cpu_times: dict[str, list[float]] = {mode: [] for mode in MODES}
    for _ in range(rounds):
        for mode, process in processes.items():
            assert process.stdin is not None
            assert process.stdout is not None
            before = _cpu(process.pid)
            print(index, file=process.stdin, flush=True)
            latencies[mode].append(float(process.stdout.readline()))
            cpu_times[mode].append(1000 * (_cpu(process.pid) - before) / CHECKS_PER_ROUND)
    figures = {"latency": latencies, "CPU": cpu_times}
    return {
        f"{mode}, {figure}": round(sorted(samples[mode])[rounds // 10], 2)
        for figure, samples in figures.items()
        for mode in MODES
    }


def _cpu(pid: int) -> float:
    """Return the CPU seconds of a process and its helper, from the kernel's per-process clocks."""
    return sum(
        time.clock_gettime(~process.pid << 3 | 2) for process in (psutil.Process(pid), *psutil.Process(pid).children())
    )


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--as", dest="way", help=argparse.SUPPRESS)
    parser.add_argument("words", nargs="*", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.way:
        work(options.way, options.words)
    with tempfile.TemporaryDirectory() as folder:
        results = measure(options.rounds, Path(folder))
    text = table(("ms", *results["http"]), [(name, *figures.values()) for name, figures in results.items()])
    show({"rounds": options.rounds, "ms": results, "machine": machine()}, text)


if __name__ == "__main__":
    main()
