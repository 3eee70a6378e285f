"""Measure the latency of a halt while 1,000 unauthenticated clients and ten viewers overload a peer.

    python benchmarks/strangers.py [--rounds 30] [--strangers 1000] [--viewers 10]

All clients run on the same machine, target the leader of three peers, and send their next request as soon as they have
a response. The unauthenticated clients (`--strangers`) send compressed bodies and sign-ins, hold silent connections,
and load the console. Viewers have tokens: they preview experiments full of regular expressions, validate documents,
open event streams, and list the active faults. A round is one halt by an operator with a token, on a new TLS
connection.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import gzip
import itertools
import json
import os
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from raftchaos.client import Client, Credentials
from tests.support.processes.cluster_driver import Cluster, PeerProcess

BOMB = gzip.compress(b"[" * 10_000_000)
PROBES = 100
WARM_UP_RESPONSES = 100
"""The responses that each group of attackers gets before timing starts. They start late on a busy machine."""
PAUSE = 0.2
"""Seconds between two halts."""
UNVERIFIED_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED_TLS.check_hostname = False
UNVERIFIED_TLS.verify_mode = ssl.CERT_NONE
RESPONSE_COUNTS: Counter[str] = Counter()
"""The count of each HTTP status and of each connection error."""


def experiment(number: int) -> dict[str, Any]:
    """Return a unique experiment that is slow to parse."""
    patterns = [f"(a{{1,200}}|b{number}-{index}){{1,4}}$" for index in range(PROBES)]
    probes = [
        {
            "name": f"p{position}",
            "type": "http",
            "parameters": {"url": "http://shop/"},
            "expect": {"body": {"matches": pattern}},
        }
        for position, pattern in enumerate(patterns)
    ]
    spec = {"steadyState": probes, "steps": [{"name": "s", "scenario": "latency"}]}
    head = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "slow"}}
    return {**head, "spec": spec}


async def send_request(port: int, method: str, path: str, body: bytes, *headers: str) -> None:
    """Send one request on a new connection, and read until the peer closes it."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=UNVERIFIED_TLS)
    try:
        if method:
            target = path if path.startswith("/") else f"/api/v1/{path}"
            lines = (f"{method} {target} HTTP/1.1", "Host: localhost", "Content-Type: application/json")
            head = "\r\n".join((*lines, f"Content-Length: {len(body)}", "Connection: close", *headers))
            writer.write(head.encode() + b"\r\n\r\n" + body)
        status = await reader.readline()
        RESPONSE_COUNTS[status[9:12].decode() or "closed"] += 1
        while await reader.read(65_536):
            pass
    finally:
        writer.transport.abort()


async def repeat(action: Callable[[int], Coroutine[Any, Any, None]]) -> None:
    """Repeat an action forever."""
    for number in itertools.count():
        try:
            async with asyncio.timeout(60):
                await action(number)
        except OSError as error:  # An overloaded peer aborts handshakes.
            RESPONSE_COUNTS[type(error).__name__] += 1


async def attack(port: int, strangers: int, tokens: list[str]) -> None:
    """Run the attackers. Print an empty line once they are active, and `RESPONSE_COUNTS` on SIGTERM."""
    running = asyncio.current_task()
    assert running is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)

    async def unauthenticated(number: int) -> None:
        kind = number % 4
        if kind == 0:
            await send_request(port, "POST", "tasks/preview", BOMB, "Content-Encoding: gzip")
        elif kind == 3:
            await send_request(port, "GET", "/console/editor.js", b"")
        else:
            await send_request(
                port, "POST" if kind == 1 else "", "session", json.dumps({"token": "x" * 9_000}).encode()
            )

    def viewer(token: str) -> Callable[[int], Coroutine[Any, Any, None]]:
        async def action(number: int) -> None:
            kind = number % 4
            document = experiment(number)
            if kind == 0:
                body = {"document": document, "scenarios": []}
                await send_request(
                    port, "POST", "tasks/preview", json.dumps(body).encode(), f"Authorization: Bearer {token}"
                )
            elif kind == 1:
                body = {"text": json.dumps(document)}
                await send_request(
                    port, "POST", "documents/check", json.dumps(body).encode(), f"Authorization: Bearer {token}"
                )
            else:
                path = "events" if kind == 2 else "faults/active"
                requests = (send_request(port, "GET", path, b"", f"Authorization: Bearer {token}") for _ in range(64))
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(1):
                        await asyncio.gather(*requests, return_exceptions=True)

        return action

    async def report_ready() -> None:
        while actions and RESPONSE_COUNTS.total() < WARM_UP_RESPONSES:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        print(flush=True)

    actions = [unauthenticated] * strangers + [viewer(token) for token in tokens for _ in range(4)]
    try:
        await asyncio.gather(report_ready(), *map(repeat, actions))
    finally:
        print(json.dumps(RESPONSE_COUNTS), flush=True)
        os._exit(0)


async def halts(peer: PeerProcess, token: str, rounds: int) -> list[float]:
    """Return the seconds that each halt takes."""
    seconds = []
    for _ in range(rounds):
        started_at = time.perf_counter()
        async with Client([f"127.0.0.1:{peer.api}"], credentials=Credentials.of(token), timeout=60) as client:
            await client.halt("benchmark")
        seconds.append(time.perf_counter() - started_at)
        peer.post("/api/v1/resume")  # A peer keeps only a limited number of halts.
        await asyncio.sleep(PAUSE)
    return seconds


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--strangers", type=int, default=1_000)
    parser.add_argument("--viewers", type=int, default=10)
    parser.add_argument("--attack", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.attack:
        asyncio.run(attack(options.attack, options.strangers, os.environ["TOKENS"].split()))
        return
    with tempfile.TemporaryDirectory(prefix="rc-") as folder:
        cluster = Cluster(Path(folder))
        try:
            cluster.start(3)
            peer = cluster.leader()

            def token(name: str, role: str) -> str:
                return str(peer.cli("token", "create", name, "--role", role).stdout.split()[0])

            operator = token("operator", "operator")
            viewers = [token(f"viewer-{number}", "viewer").partition("@")[0] for number in range(options.viewers)]
            seconds = {"nobody else": asyncio.run(halts(peer, operator, options.rounds))}
            command = [sys.executable, __file__, "--attack", str(peer.api), "--strangers"]
            attacks = {"strangers": (str(options.strangers), ""), "viewers": ("0", " ".join(viewers))}
            attacking = {
                group: subprocess.Popen([*command, count], env={**os.environ, "TOKENS": tokens}, stdout=subprocess.PIPE)
                for group, (count, tokens) in attacks.items()
            }
            try:
                for process in attacking.values():
                    assert process.stdout is not None
                    process.stdout.readline()
                seconds["all of them"] = asyncio.run(halts(peer, operator, options.rounds))
                leads = cluster.leader() is peer
            finally:
                for process in attacking.values():
                    process.terminate()
                answers = {group: json.loads(process.communicate()[0]) for group, process in attacking.items()}
        finally:
            cluster.end()
    rows = [(group, sorted(times)[len(times) // 2], max(times)) for group, times in seconds.items()]
    text = table(
        ("at work", "median s", "longest s"),
        [(group, f"{median:.3f}", f"{longest:.3f}") for group, median, longest in rows],
    )
    show({**vars(options), "seconds": seconds, "still leads": leads, "answers": answers, "machine": machine()}, text)


if __name__ == "__main__":
    main()
