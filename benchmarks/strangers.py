"""How long a halt takes while 1 000 strangers and ten viewers do what they can to hold a peer up.

    python benchmarks/strangers.py [--rounds 30] [--strangers 1000] [--viewers 10]

All are at the leader of three peers, each goes on as soon as it was answered, and they share the machine with it.
Strangers have no credentials: they send compressed bodies and sign-ins, say nothing, and load the console. Viewers have
tokens: they ask what experiments full of patterns would do, have texts checked, open streams of events, and ask for the
active faults. A round is a halt by an operator with a token, who comes anew over TLS each time.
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
AT_WORK = 100
"""Answers that strangers, and viewers, have got before a halt is timed: on a busy machine they begin late."""
PAUSE = 0.2
"""Seconds between two halts."""
ANYBODY = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
ANYBODY.check_hostname = False
ANYBODY.verify_mode = ssl.CERT_NONE
ANSWERS: Counter[str] = Counter()
"""How often each HTTP status was answered, and each error came instead."""


def experiment(number: int) -> dict[str, Any]:
    """One that takes long to read. No two are alike."""
    patterns = [f"(a{{1,200}}|b{number}-{one}){{1,4}}$" for one in range(PROBES)]
    probes = [
        {
            "name": f"p{place}",
            "type": "http",
            "parameters": {"url": "http://shop/"},
            "expect": {"body": {"matches": one}},
        }
        for place, one in enumerate(patterns)
    ]
    spec = {"steadyState": probes, "steps": [{"name": "s", "scenario": "latency"}]}
    head = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "slow"}}
    return {**head, "spec": spec}


async def ask(port: int, method: str, path: str, body: bytes, *headers: str) -> None:
    """One request on a connection of its own, until the peer ends it or has answered."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=ANYBODY)
    try:
        if method:
            target = path if path.startswith("/") else f"/api/v1/{path}"
            lines = (f"{method} {target} HTTP/1.1", "Host: localhost", "Content-Type: application/json")
            head = "\r\n".join((*lines, f"Content-Length: {len(body)}", "Connection: close", *headers))
            writer.write(head.encode() + b"\r\n\r\n" + body)
        status = await reader.readline()
        ANSWERS[status[9:12].decode() or "closed"] += 1
        while await reader.read(65_536):
            pass
    finally:
        writer.transport.abort()


async def go_on(deed: Callable[[int], Coroutine[Any, Any, None]]) -> None:
    """Do it again and again."""
    for number in itertools.count():
        try:
            async with asyncio.timeout(60):
                await deed(number)
        except OSError as error:  # a peer ends the handshakes that it has no room for
            ANSWERS[type(error).__name__] += 1


async def attack(port: int, strangers: int, tokens: list[str]) -> None:
    """Prints an empty line once it is at work, and `PAUSED_BY_UNREAD_RESPONSES` at SIGTERM."""
    running = asyncio.current_task()
    assert running is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)

    async def stranger(number: int) -> None:
        kind = number % 4
        if kind == 0:
            await ask(port, "POST", "tasks/preview", BOMB, "Content-Encoding: gzip")
        elif kind == 3:
            await ask(port, "GET", "/console/editor.js", b"")
        else:
            await ask(port, "POST" if kind == 1 else "", "session", json.dumps({"token": "x" * 9_000}).encode())

    def viewer(token: str) -> Callable[[int], Coroutine[Any, Any, None]]:
        async def deed(number: int) -> None:
            kind = number % 4
            document = experiment(number)
            if kind == 0:
                body = {"document": document, "scenarios": []}
                await ask(port, "POST", "tasks/preview", json.dumps(body).encode(), f"Authorization: Bearer {token}")
            elif kind == 1:
                body = {"text": json.dumps(document)}
                await ask(port, "POST", "documents/check", json.dumps(body).encode(), f"Authorization: Bearer {token}")
            else:
                path = "events" if kind == 2 else "faults/active"
                many = (ask(port, "GET", path, b"", f"Authorization: Bearer {token}") for _ in range(64))
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(1):
                        await asyncio.gather(*many, return_exceptions=True)

        return deed

    async def tell() -> None:
        while deeds and ANSWERS.total() < AT_WORK:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        print(flush=True)

    deeds = [stranger] * strangers + [viewer(token) for token in tokens for _ in range(4)]
    try:
        await asyncio.gather(tell(), *map(go_on, deeds))
    finally:
        print(json.dumps(ANSWERS), flush=True)
        os._exit(0)


async def halts(peer: PeerProcess, token: str, rounds: int) -> list[float]:
    """The seconds of each."""
    found = []
    for _ in range(rounds):
        began = time.perf_counter()
        async with Client([f"127.0.0.1:{peer.api}"], credentials=Credentials.of(token), timeout=60) as client:
            await client.halt("benchmark")
        found.append(time.perf_counter() - began)
        peer.post("/api/v1/resume")  # a peer keeps so many halts
        await asyncio.sleep(PAUSE)
    return found


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--strangers", type=int, default=1_000)
    parser.add_argument("--viewers", type=int, default=10)
    parser.add_argument("--attack", type=int, help=argparse.SUPPRESS)
    asked = parser.parse_args()
    if asked.attack:
        asyncio.run(attack(asked.attack, asked.strangers, os.environ["TOKENS"].split()))
        return
    with tempfile.TemporaryDirectory(prefix="rc-") as folder:
        cluster = Cluster(Path(folder))
        try:
            cluster.start(3)
            peer = cluster.leader()

            def token(name: str, role: str) -> str:
                return str(peer.cli("token", "create", name, "--role", role).stdout.split()[0])

            operator = token("operator", "operator")
            viewers = [token(f"viewer-{number}", "viewer").partition("@")[0] for number in range(asked.viewers)]
            found = {"nobody else": asyncio.run(halts(peer, operator, asked.rounds))}
            words = [sys.executable, __file__, "--attack", str(peer.api), "--strangers"]
            attacks = {"strangers": (str(asked.strangers), ""), "viewers": ("0", " ".join(viewers))}
            attacking = {
                who: subprocess.Popen([*words, count], env={**os.environ, "TOKENS": tokens}, stdout=subprocess.PIPE)
                for who, (count, tokens) in attacks.items()
            }
            try:
                for process in attacking.values():
                    assert process.stdout is not None
                    process.stdout.readline()
                found["all of them"] = asyncio.run(halts(peer, operator, asked.rounds))
                leads = cluster.leader() is peer
            finally:
                for process in attacking.values():
                    process.terminate()
                answers = {who: json.loads(process.communicate()[0]) for who, process in attacking.items()}
        finally:
            cluster.end()
    rows = [(who, sorted(times)[len(times) // 2], max(times)) for who, times in found.items()]
    text = table(("at work", "median s", "longest s"), [(who, f"{mid:.3f}", f"{most:.3f}") for who, mid, most in rows])
    show({**vars(asked), "seconds": found, "still leads": leads, "answers": answers, "machine": machine()}, text)


if __name__ == "__main__":
    main()
