"""Ways to make a peer fail while it has active faults, and a helper that injects those faults.

After each failure, the host must return to the state that it had before the faults.
"""

import contextlib
import signal
from typing import Any

import psutil

from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.spec.safeguards import SELF_HARM
from tests.support.processes.cluster_driver import (
    Cluster,
    PeerProcess,
    command_line_of,
    free_port,
    orchestration,
    wait_until,
)


def kill_main(peer: PeerProcess) -> None:
    """Send SIGKILL to the main process."""
    peer.kill()


def stop_main(peer: PeerProcess) -> None:
    """Send SIGSTOP to the main process."""
    peer.signal(signal.SIGSTOP)


def end_all(peer: PeerProcess) -> None:
    """Send SIGKILL to every process of the peer."""
    children = peer.children()
    peer.kill()
    for child in children:
        with contextlib.suppress(psutil.NoSuchProcess):  # The child may have exited with the main process.
            child.kill()


def kill_all(peer: PeerProcess) -> None:
    """Send SIGKILL to every process of the peer, and restart the peer."""
    end_all(peer)
    peer.start()


PEER_FAILURES = [kill_main, stop_main, kill_all]

HELPER_MODULES = ["raftchaos.proxy", "raftchaos.faults.reaper.main"]
"""The modules that the peer's helper processes run."""


def idle_proxy(node: str) -> list[dict[str, str]]:
    """Return the configuration of an unused proxy, without which a peer would have no proxy process."""
    return [{"name": "idle", "listen": f"127.0.0.1:{free_port()}", "upstream": "127.0.0.1:9"}]


def kill_helper(peer: PeerProcess, module: str) -> None:
    """Send SIGKILL to the helper process that runs `module`, and wait until it has been replaced."""

    def running_helpers() -> set[psutil.Process]:
        return {child for child in peer.children() if module in command_line_of(child)}

    victims = running_helpers()
    assert victims
    for victim in victims:
        victim.kill()
    wait_until(lambda: running_helpers() - victims, 10, f"another {module} runs")


def unreverted_runs(peer: PeerProcess) -> list[str]:
    """Return the IDs of the runs that have open records in the undo journal."""
    journal = UndoJournal(peer.data)
    try:
        return [record.run for record in journal.open_records()]
    finally:
        journal.close()


def start_fault_task(cluster: Cluster, name: str, parameters: dict[str, Any], seconds: float) -> str:
    """Submit a task with one fault to a single-node cluster, and return its ID once the fault is active.

    On a busy machine the node may be degraded for a moment, or a slow injection may be abandoned. The task is then
    submitted again.
    """
    step = {"name": name, "scenario": name, "durationSeconds": seconds, "parameters": parameters}
    # The folder that disk_fill fills is on the peer's own disk.
    safety = {"safety": {"disableSafeguards": [SELF_HARM]}} if name == "disk_fill" else {}
    document = orchestration("parallel", [step], **safety)
    document["metadata"] = {"name": name.replace("_", "-")}

    def statuses_if_started(task: str) -> list[str]:
        view = cluster.running()[0].get(f"/api/v1/tasks/{task}")
        statuses = [run["status"] for run in view["steps"][0]["runs"]]
        return [] if {"planned", "granted"}.intersection(statuses) else statuses

    def try_to_start() -> str:
        task = cluster.submit(document)
        return task if wait_until(lambda: statuses_if_started(task), 30, f"{name} has begun") == ["active"] else ""

    return str(wait_until(try_to_start, 60, f"{name} is on"))
