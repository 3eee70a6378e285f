"""Scans of 30 operations of Prefect's server on PostgreSQL, for `scan.py --prefect`."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from raftchaos.peer.local_peer import responds_ok
from raftchaos.scan.workloads.http import openapi
from raftchaos.scan.workloads.http.requests import create_http_requests
from tests.applications.installation import install_from_pypi
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.real_servers import postgres
from tests.support.services.sample_shops.scans import running_peer

OPERATIONS = 30
MAX_START_SECONDS = 180
MAX_REQUEST_SECONDS = 30
MAX_SCAN_SECONDS = 900


@contextlib.contextmanager
def prefect_command(port: int) -> Iterator[list[str]]:
    """Run an empty database, and yield the command that starts Prefect on it, with its background services."""
    program = install_from_pypi("prefect") / "prefect"
    with tempfile.TemporaryDirectory() as home, postgres() as database_port:
        variables = [
            f"PREFECT_HOME={home}",
            f"PREFECT_API_DATABASE_CONNECTION_URL=postgresql+asyncpg://shop@127.0.0.1:{database_port}/postgres",
            "PREFECT_SERVER_ANALYTICS_ENABLED=false",
        ]
        yield ["env", *variables, str(program), "server", "start", "--no-ui", f"--port={port}"]


def choose_operations(port: int) -> list[str]:
    """Return a `--url` option for each of the first operations that work, so that all versions scan the same."""
    origin = f"http://127.0.0.1:{port}"
    with prefect_command(port) as command:
        server = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        try:
            wait_until(lambda: responds_ok(f"127.0.0.1:{port}", "/api/health"), MAX_START_SECONDS, "Prefect responds")
            with urllib.request.urlopen(f"{origin}/api/openapi.json", timeout=MAX_REQUEST_SECONDS) as response:
                document = json.load(response)
            return asyncio.run(_working_operations(document, origin))
        finally:
            server.terminate()
            server.wait(MAX_START_SECONDS)


async def _working_operations(document: openapi.Json, origin: str) -> list[str]:
    derived = openapi.derive_requests(document, origin, {}, allow_writes=True)
    options = []
    for request in create_http_requests(derived.requests, None, None):
        await request.prepare()
        if (await request.send(MAX_REQUEST_SECONDS)).is_good:
            (step,) = request.declared.steps
            options.append(f"--url={step.method} {origin}{step.path} {step.body or ''}")
        if len(options) == OPERATIONS:
            return options
    raise SystemExit(f"Only {len(options)} operations of Prefect work, expected {OPERATIONS}.")


def scan_prefect(source: Path, port: int, options: Sequence[str]) -> dict[str, Any]:
    """Scan a new Prefect with the raftchaos in `source`, and return the result as JSON data."""
    # Python imports from the working directory first.
    with (
        contextlib.chdir(source),
        tempfile.TemporaryDirectory() as folder,
        running_peer(Path(folder)) as peer,
        prefect_command(port) as command,
    ):
        scan = [sys.executable, "-m", "raftchaos.cli.main", "scan", f"--peer=127.0.0.1:{peer.api}", "--output=json"]
        process = subprocess.run(
            [*scan, f"--start-timeout={MAX_START_SECONDS}s", *options, "--", *command],
            env={**os.environ, "PYTHONPATH": str(source)},
            stdout=subprocess.PIPE,
            timeout=MAX_SCAN_SECONDS,
        )
    if not process.stdout:
        raise SystemExit(f"The scan exited with code {process.returncode}, and gave no result.")
    return dict(json.loads(process.stdout)["result"])
