"""Verdicts of the Chaos Toolkit beside ours on its imported experiments, over a grid of services.

    python benchmarks/chaos_toolkit.py --chaos PATH [--together 6]

PATH is the command `chaos`, from `pip install chaostoolkit` in an environment of its own. Each cell has a service
for each tool, which is healthy until its worker is killed or stopped. Ends with 1 if two verdicts differ and the
import had not said why.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import sys
import tempfile
import time
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import psutil
import yaml
from aiohttp import web

from benchmarks.report import machine, show, table
from raftchaos.imports.importing import import_text
from raftchaos.subprocesses.launch import PeerProcess, free_port

TIMEOUT = 3
"""Seconds that the probe waits."""

SERVICES: dict[str, Callable[[float], tuple[int, float]]] = {
    "healthy": lambda _: (200, 0),
    "slow": lambda _: (200, 1),
    "too slow": lambda _: (200, TIMEOUT + 2),
    "flapping": lambda since: (200 if (since + 1) % 5 < 3 else 503, 0),  # healthy when the Chaos Toolkit asks
    **{f"back after {n} s": lambda since, n=n: (200 if since > n else 503, 0) for n in (2, 8, 30)},  # type: ignore[misc]
}
"""The status of an answer and the seconds that it takes, by the seconds since the fault began."""

EXPERIMENTS: dict[str, tuple[str, int, str]] = {
    "kill, wait 5 s": ("KILL", 5, "default"),
    "kill, wait 15 s": ("KILL", 15, "default"),
    "stop for 15 s": ("STOP", 15, "default"),
    "stop for 15 s, ask always": ("STOP", 15, "continuously"),
}
"""The signal, the pause after it, and the strategy of the hypothesis."""

REASONS = {"flapping": "only at times", "back after": "during the whole fault"}
"""Words of the remark that explains another verdict, by the name of the service."""


def experiment(signal: str, pause: int, strategy: str, url: str, pid_file: Path) -> dict[str, Any]:
    """As the Chaos Toolkit reads it."""

    def sends(name: str) -> dict[str, Any]:
        provider = {"type": "process", "path": "pkill", "arguments": [f"-{name}", "-F", str(pid_file)]}
        return {"type": "action", "name": name.lower(), "provider": provider}

    asks = {"type": "http", "url": url, "timeout": TIMEOUT}
    probe = {"type": "probe", "name": "served", "tolerance": 200, "provider": asks}
    return {
        "title": pid_file.parent.name,
        "description": "Do clients notice what happens to the worker?",
        "runtime": {"hypothesis": {"strategy": strategy}},
        "steady-state-hypothesis": {"title": "clients are served", "probes": [probe]},
        "method": [{**sends(signal), "pauses": {"after": pause}}],
        "rollbacks": [sends("CONT")] if signal == "STOP" else [],
    }


@contextlib.asynccontextmanager
async def service(name: str, pid_file: Path) -> AsyncIterator[str]:
    """Yields its URL."""
    worker = await asyncio.create_subprocess_exec("sleep", "600")
    await asyncio.to_thread(pid_file.write_text, str(worker.pid))
    began: list[float] = []

    async def watch() -> None:
        with contextlib.suppress(psutil.NoSuchProcess):
            while psutil.Process(worker.pid).status() not in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        began.append(time.monotonic())

    async def answer(_: web.BaseRequest) -> web.Response:
        status, seconds = SERVICES[name](time.monotonic() - began[0]) if began else (200, 0)
        await asyncio.sleep(seconds)
        return web.Response(status=status)

    runner, port, watching = web.ServerRunner(web.Server(answer)), free_port(), asyncio.create_task(watch())
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", port).start()
        yield f"http://127.0.0.1:{port}/"
    finally:
        watching.cancel()
        with contextlib.suppress(ProcessLookupError):
            worker.kill()
        await worker.wait()
        await runner.cleanup()


@contextlib.asynccontextmanager
async def peer_in(folder: Path) -> AsyncIterator[str]:
    """Yields the address of a peer for one cell: faults of other tasks on its node would leave a verdict open."""
    peer = PeerProcess("grid", folder)
    await peer.start()
    try:
        await peer.wait_ready()
        yield peer.listen
    finally:
        await peer.stop()


async def exit_code(folder: Path, *words: str) -> int:
    """Of a command that runs in this folder; its last line is shown."""
    process = await asyncio.create_subprocess_exec(*words, cwd=folder, stdout=PIPE, stderr=STDOUT)
    output, _ = await process.communicate()
    print(folder.name, output.decode().strip().rpartition("\n")[2], file=sys.stderr)
    return process.returncode or 0


async def cell(folder: Path, name: str, kind: str, chaos: str) -> tuple[str, str, bool]:
    """Their verdict, ours, and whether the import has said why they may differ."""
    await asyncio.to_thread(folder.mkdir)
    pid_file, file = folder / "worker.pid", folder / "experiment.yaml"
    async with service(name, pid_file) as url:
        file.write_text(yaml.safe_dump(experiment(*EXPERIMENTS[kind], url, pid_file)))
        await exit_code(folder, chaos, "--no-version-check", "run", str(file))
    journal = json.loads((folder / "journal.json").read_text())
    theirs = "failed" if journal["deviated"] else {"completed": "passed"}.get(journal["status"], journal["status"])
    async with peer_in(folder) as peer, service(name, pid_file) as url:
        found = import_text(json.dumps(experiment(*EXPERIMENTS[kind], url, pid_file)), "experiment")
        file.write_text(yaml.safe_dump_all(found.documents))
        words = "-m", "raftchaos.cli.main", "run", str(file), "--wait", "--peer", peer
        code = await exit_code(folder, sys.executable, *words)
    remarks = " ".join(remark.text for remark in (*found.remarks.lost, *found.remarks.decided))
    said = any(name.startswith(start) and words in remarks for start, words in REASONS.items())
    return theirs, {0: "passed", 1: "failed", 4: "inconclusive"}.get(code, f"exit code {code}"), said


async def grid(chaos: str, together: int) -> dict[tuple[str, str], tuple[str, str, bool]]:
    """All cells, by service and experiment."""
    with tempfile.TemporaryDirectory(prefix="rc-") as folder:
        turns = asyncio.Semaphore(together)
        cells = [(name, kind) for name in SERVICES for kind in EXPERIMENTS]

        async def one(number: int) -> tuple[str, str, bool]:
            async with turns:
                return await cell(Path(folder, f"cell-{number}"), *cells[number], chaos)

        return dict(zip(cells, await asyncio.gather(*map(one, range(len(cells)))), strict=True))


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--chaos", required=True)
    parser.add_argument("--together", type=int, default=6)
    asked = parser.parse_args()
    found = asyncio.run(grid(asked.chaos, asked.together))
    shown = {
        key: theirs if theirs == ours else f"{theirs}; here {ours}{'' if said else ', UNSAID'}"
        for key, (theirs, ours, said) in found.items()
    }
    rows = [(name, *(shown[name, kind] for kind in EXPERIMENTS)) for name in SERVICES]
    same = sum(theirs == ours for theirs, ours, _ in found.values())
    show({"cells": len(found), "same": same, "machine": machine()}, table(("service", *EXPERIMENTS), rows))
    sys.exit(any("UNSAID" in text for text in shown.values()))


if __name__ == "__main__":
    main()
