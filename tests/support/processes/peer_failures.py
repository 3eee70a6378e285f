"""What is done to a peer while it bears faults: after each, the host is to be as it was before them. And putting
faults on for that."""

from __future__ import annotations

import contextlib
import signal
from typing import Any

import psutil

from raftchaos.faults.undo_journal import UndoJournal
from raftchaos.model.safety import SELF_HARM
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until, words_of


def kill_main(peer: PeerProcess) -> None:
    """SIGKILL of main."""
    peer.kill()


def stop_main(peer: PeerProcess) -> None:
    """SIGSTOP of main."""
    peer.signal(signal.SIGSTOP)


def end_all(peer: PeerProcess) -> None:
    """SIGKILL of every process."""
    children = peer.children()
    peer.kill()
    for child in children:
        with contextlib.suppress(psutil.NoSuchProcess):  # it has ended with main
            child.kill()


def kill_all(peer: PeerProcess) -> None:
    """SIGKILL of every process, and a new start."""
    end_all(peer)
    peer.start()


HARMS = [kill_main, stop_main, kill_all]

HELPERS = ["raftchaos.proxy", "raftchaos.faults.reaper"]
"""The modules of the processes beside main."""


def kill_helper(peer: PeerProcess, module: str) -> None:
    """SIGKILL of one of them; returns when another one runs in its place."""

    def running() -> set[psutil.Process]:
        return {child for child in peer.children() if module in words_of(child)}

    victims = running()
    assert victims
    for victim in victims:
        victim.kill()
    wait_until(lambda: running() - victims, 10, f"another {module} runs")


def to_undo(peer: PeerProcess) -> list[str]:
    """The runs whose undo records stand open."""
    journal = UndoJournal(peer.data)
    try:
        return [record.run for record in journal.open_records()]
    finally:
        journal.close()


def put_on(cluster: Cluster, name: str, parameters: dict[str, Any], seconds: float) -> str:
    """A task of one fault on the only node: its id, once it is on. On a busy machine a node may be degraded for a
    moment, and an injection that takes too long is given up: then another task is submitted."""
    step = {"name": name, "scenario": name, "durationSeconds": seconds, "parameters": parameters}
    meant = {"safety": {"disarm": [SELF_HARM]}} if name == "disk_fill" else {}  # the folder is on the peer's own disk
    document = orchestration("parallel", [step], **meant)
    document["metadata"] = {"name": name.replace("_", "-")}

    def begun(task: str) -> list[str]:
        view = cluster.running()[0].get(f"/api/v1/tasks/{task}")
        found = [run["status"] for run in view["steps"][0]["runs"]]
        return [] if {"planned", "granted"}.intersection(found) else found

    def accepted() -> str:
        task = cluster.submit(document)
        return task if wait_until(lambda: begun(task), 30, f"{name} has begun") == ["active"] else ""

    return str(wait_until(accepted, 60, f"{name} is on"))
