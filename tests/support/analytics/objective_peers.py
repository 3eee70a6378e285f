"""Helpers for the tests that collect objectives from a real Prometheus."""

import asyncio
import contextlib
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from raftchaos.common.system.clock import SystemClock
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.query_process import QueryProcess
from tests.support.processes.cluster_driver import PeerProcess, wait_until

SECRET_OPTION = "--secret-header=Authorization=token"
TIMEOUT_SECONDS = 240
"""The analyst has a low priority, so it is slow beside other tests."""


@contextlib.asynccontextmanager
async def running_query_process(secret_dir: Path | None = None) -> AsyncIterator[QueryProcess]:
    """Supervise a query process for the duration of the block."""
    process = QueryProcess(SystemClock(), ProbePolicy(secret_dir=secret_dir))
    running = asyncio.create_task(process.run())
    try:
        yield process
    finally:
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running


def add_objective(
    peer: PeerProcess, name: str, url: str, query: str, *options: str
) -> subprocess.CompletedProcess[str]:
    """Run `raftchaos objective add` for an objective of the kind `saturation`."""
    return peer.cli("objective", "add", name, "--prometheus", url, "--kind", "saturation", "--query", query, *options)


def listed_objectives(peer: PeerProcess) -> dict[str, Any]:
    """Return the entries of `objective list` by name."""
    return {view["objective"]["name"]: view for view in peer.get("/api/v1/objectives")["objectives"]}


def analyzed_series(peer: PeerProcess, objective: str) -> list[dict[str, Any]]:
    """Return the results for the series of an objective."""
    return list(peer.get(f"/api/v1/analytics/objectives/{objective}", timeout=30)["analysis"]["series"])


def wait_for_status(peer: PeerProcess, name: str, status: str) -> Any:
    """Wait until the collection of an objective has a status, and return the objective's entry in the list."""

    def view_with_status() -> Any:
        view = listed_objectives(peer).get(name)
        return view if view and view["state"]["status"] == status else None

    return wait_until(view_with_status, TIMEOUT_SECONDS, f"{name} is {status}", 0.5)


def give_secret(peer: PeerProcess, port: int) -> None:
    """Store the secret of `SECRET_OPTION` on a peer, for a server on this port."""
    folder = peer.data / "secrets" / f"127.0.0.1:{port}"
    folder.mkdir(parents=True)
    (folder / "token").write_text("Bearer sesame")
