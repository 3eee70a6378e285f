"""What the sandbox costs a probe: the same questions, asked in turns by a process with rights and by one without.

    python benchmarks/probes.py [--rounds 200]

A round is ten readings in each process. The first asks as a command at a terminal does, the second has sealed itself as
that of a peer, so a helper opens what it needs. The service is on loopback and answers at once, so what is left is the
work of raftchaos. The CPU time of a reading is that of process and helper. Of all rounds the tenth with the
least is told: the others were disturbed by what else the machine had to do.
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

ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
READINGS = 10
WAYS = ("with rights", "sealed")


def probes(http: int, https: int, file: str) -> Iterator[ResolvedProbe]:
    """One for each way to what is asked."""
    yield ResolvedProbe("http", "http", {"url": f"http://localhost:{http}/"}, {})
    yield ResolvedProbe("https", "http", {"url": f"https://localhost:{https}/", "caFile": file}, {})
    yield ResolvedProbe("file", "file", {"path": file}, {"contains": "CERTIFICATE"})


async def ask(wanted: list[ResolvedProbe], means: ProbePolicy | ProbeAccess) -> None:
    """Ten readings of the probe whose place comes in a line; tells their median milliseconds."""
    questions = [create_prober(probe, means) for probe in wanted]
    for line in iter(sys.stdin.readline, ""):
        probe = wanted[int(line)]
        question = questions[int(line)]
        seconds = []
        for _ in range(READINGS):
            began = time.perf_counter()
            result = await run_probe_once(probe.name, probe, question)
            seconds.append(time.perf_counter() - began)
            assert result.outcome == "ok", result
        print(1000 * statistics.median(seconds), flush=True)


def work(way: str, words: list[str]) -> None:
    """What one of the two processes does."""
    wanted = list(probes(int(words[0]), int(words[1]), words[2]))
    means: ProbePolicy | ProbeAccess = ProbePolicy()
    if way == "sealed":
        _, means = _enter_sandbox(socket.socketpair()[0], ProbePolicy(), "load")
    with asyncio.Runner(loop_factory=BrokeredEventLoop) as runner:
        runner.run(ask(wanted, means))
    os._exit(0)


def serve(listening: socket.socket, tls: ssl.SSLContext | None) -> None:
    """Answer one request after the other."""
    while True:
        with (
            contextlib.suppress(OSError),
            listening.accept()[0] as plain,
            tls.wrap_socket(plain, server_side=True) if tls else plain as sock,
        ):
            sock.recv(65_536)
            sock.sendall(ANSWER)


def measure(rounds: int, folder: Path) -> dict[str, dict[str, float]]:
    """Of each probe the milliseconds of latency and of CPU time, both ways."""
    folder.chmod(0o755)  # probes see what everybody may see
    key = folder / "key.pem"
    certificate = folder / "certificate.pem"
    for file, content in zip((key, certificate), create_server_certificate(["localhost"]), strict=True):
        file.write_bytes(content)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    words = []
    for context in (None, tls):
        listening = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=serve, args=(listening, context), daemon=True).start()
        words.append(str(listening.getsockname()[1]))
    words.append(str(certificate))
    with contextlib.ExitStack() as stack:
        processes = {}
        for way in WAYS:
            command = [sys.executable, __file__, "--as", way, *words]
            processes[way] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.callback(processes[way].kill)
        return {name: _measured(processes, place, rounds) for place, name in enumerate(("http", "https", "file"))}


def _measured(processes: dict[str, subprocess.Popen[str]], place: int, rounds: int) -> dict[str, float]:
    latencies: dict[str, list[float]] = {way: [] for way in WAYS}
    spent: dict[str, list[float]] = {way: [] for way in WAYS}
    for _ in range(rounds):
        for way, process in processes.items():
            assert process.stdin is not None
            assert process.stdout is not None
            before = _cpu(process.pid)
            print(place, file=process.stdin, flush=True)
            latencies[way].append(float(process.stdout.readline()))
            spent[way].append(1000 * (_cpu(process.pid) - before) / READINGS)
    figures = {"latency": latencies, "CPU": spent}
    return {
        f"{way}, {what}": round(sorted(found[way])[rounds // 10], 2) for what, found in figures.items() for way in WAYS
    }


def _cpu(pid: int) -> float:
    """Seconds, with those of its helper. The kernel has a clock for each process."""
    return sum(time.clock_gettime(~one.pid << 3 | 2) for one in (psutil.Process(pid), *psutil.Process(pid).children()))


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=200)
    parser.add_argument("--as", dest="way", help=argparse.SUPPRESS)
    parser.add_argument("words", nargs="*", help=argparse.SUPPRESS)
    asked = parser.parse_args()
    if asked.way:
        work(asked.way, asked.words)
    with tempfile.TemporaryDirectory() as folder:
        found = measure(asked.rounds, Path(folder))
    text = table(("ms", *found["http"]), [(name, *each.values()) for name, each in found.items()])
    show({"rounds": asked.rounds, "ms": found, "machine": machine()}, text)


if __name__ == "__main__":
    main()
