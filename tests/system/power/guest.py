"""The program inside the virtual machine, which runs peers and their clients and sets the clock.

It has three modes: `load` writes until the power is cut, `look` restarts the peers and reports their state, and `clock`
sets the clock during faults.
"""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import json
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.records.files import read_record
from raftchaos.common.records.formats import DATA_DIRECTORY
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.node.data_directory import StoredIdentity
from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, orchestration, outage, wait_until
from tests.support.processes.http_traffic import Upstream, probe
from tests.support.processes.virtual_machine import send_to_host
from tests.system.power.virtual_machine import DISK

TIMEOUT_SECONDS = 180
WRITES_PER_CLIENT = 300  # In total, this is fewer than the number of finished tasks that a cluster keeps.
WRITE_INTERVAL_SECONDS = 0.05
POLL_INTERVAL_SECONDS = 0.5
"""The interval between polls of starting peers, which share one slow processor with the poller."""
EMPTY_TASK = orchestration("leaderAssigned", [outage("one", 1)], {"selector": {"no": "node"}, "onNoTargets": "skip"})
"""A task without targets, which ends at once. It serves as a write that can be looked up later."""


class GuestCluster:
    """A cluster with the same addresses at each boot."""

    def __init__(self, name: str, count: int, base: int) -> None:
        self.name = name
        self.base = base
        self.upstream = Upstream(base + 30)
        self.cluster = Cluster(DISK / name)
        self.cluster.root.mkdir(exist_ok=True)
        for number in range(1, count + 1):
            peer = PeerProcess(f"{name}-{number}", self.cluster.root, [self._proxy(number)])
            self.cluster.peers[peer.name] = peer
            peer.api = base + number
            peer.raft = base + 10 + number

    def _proxy(self, number: int) -> dict[str, str]:
        listen = self.base + 20 + number
        return {"name": "web", "listen": f"127.0.0.1:{listen}", "upstream": f"127.0.0.1:{self.upstream.port}"}

    @property
    def peers(self) -> list[PeerProcess]:
        return list(self.cluster.peers.values())

    def start(self, *, is_new: bool) -> None:
        """Start all peers in sequence. In a new cluster, they join the first peer."""
        first = self.peers[0]
        for peer in self.peers:
            peer.start(first.api if is_new and peer is not first else None)
            is_up = peer.ready if is_new else lambda peer=peer: _exit_code(peer) is not None or peer.get("/healthz")
            wait_until(is_up, TIMEOUT_SECONDS, f"{peer.name} is there", POLL_INTERVAL_SECONDS)

    def wait_ready(self) -> None:
        self.cluster.wait_ready(TIMEOUT_SECONDS)

    def submit(self, document: dict[str, Any], task: str) -> None:
        """Submit a task and retry as a client would, because a busy or degraded peer refuses temporarily."""
        wait_until(
            lambda: self.cluster.submit(document, id=task),
            TIMEOUT_SECONDS,
            f"{task} is accepted",
            POLL_INTERVAL_SECONDS,
        )

    def probe(self) -> int | str:
        """Return the result of a request through the first peer's proxy."""
        return probe(self.base + 21)[2]


THREE_PEERS = ("cluster", 3, 7100)
SINGLE_PEER = ("single", 1, 7200)


# ---- load


def load() -> None:
    """Start two clusters, inject a fault in the first, and run a client per peer that reports acknowledged writes.

    A peer parses one document per caller at a time in a new process, which is expensive here. More clients would only
    starve it.
    """
    groups = [GuestCluster(*THREE_PEERS), GuestCluster(*SINGLE_PEER)]
    for group in groups:
        group.start(is_new=True)
    for group in groups:
        group.wait_ready()
    fault = orchestration("parallel", [outage("long", 600)], {"names": ["cluster-1"]}, safety={"deadlineSeconds": 3600})
    groups[0].submit(fault, "fault")
    wait_until(lambda: groups[0].probe() == 503, TIMEOUT_SECONDS, "the fault is on")
    send_to_host(fault="on", undo=_open_undo_records(groups[0].peers[0].data))
    for group in groups:
        for number in range(len(group.peers)):
            threading.Thread(target=_write, args=(group, number), daemon=True).start()
    threading.Event().wait()


def _write(group: GuestCluster, client: int) -> None:
    peer = group.peers[client]
    for number in range(WRITES_PER_CLIENT):
        task = f"write-{client}-{number}"
        try:
            peer.post("/api/v1/tasks", {"document": EMPTY_TASK, "id": task}, timeout=30)
        except (OSError, ApiError) as error:
            send_to_host(unanswered=task, why=str(error))
            continue
        send_to_host(answered=task, by=group.name)
        time.sleep(WRITE_INTERVAL_SECONDS)


def _open_undo_records(data: Path) -> list[str]:
    """Return the runs whose undo records are open."""
    journal = UndoJournal(data)
    try:
        return [record.run for record in journal.open_records()]
    finally:
        journal.close()


# ---- look


def look(answered: str) -> None:
    """Restart all peers from the disk, and report which acknowledged writes are missing."""
    acknowledged: dict[str, list[str]] = json.loads(Path(answered).read_text())
    three = GuestCluster(*THREE_PEERS)
    single = GuestCluster(*SINGLE_PEER)
    send_to_host(undo=_open_undo_records(three.peers[0].data), when="before")
    for group in (three, single):
        for peer in group.peers:
            peer.log.write_bytes(b"")
        group.start(is_new=False)
    wait_until(
        lambda: _registered_again(three), TIMEOUT_SECONDS, "the peers have registered again", POLL_INTERVAL_SECONDS
    )
    three.wait_ready()
    send_to_host(undo=_open_undo_records(three.peers[0].data), when="after", proxy=three.probe())
    view = three.cluster.wait_task("fault", TIMEOUT_SECONDS)
    send_to_host(fault=view["steps"][0]["runs"][0]["status"], verdict=view["verdict"])
    for peer in three.peers:
        send_to_host(peer=peer.name, missing=_missing_tasks(peer, acknowledged["cluster"]), output=peer.output())
    send_to_host(
        hashes=wait_until(lambda: _common_state_hash(three), TIMEOUT_SECONDS, "the peers agree", POLL_INTERVAL_SECONDS)
    )
    (single_peer,) = single.peers
    wait_until(single_peer.ready, TIMEOUT_SECONDS, "the single peer is ready", POLL_INTERVAL_SECONDS)
    send_to_host(
        peer=single_peer.name, missing=_missing_tasks(single_peer, acknowledged["single"]), output=single_peer.output()
    )


def _registered_again(group: GuestCluster) -> bool:
    """Return whether every peer has registered its restart, which it does once nothing is left to revert."""
    nodes = {node["name"]: node["incarnation"] for node in group.peers[0].get("/api/v1/nodes")["nodes"]}
    return all(
        nodes[peer.name] == read_record(peer.data / "identity.msgpack", DATA_DIRECTORY, StoredIdentity).incarnation
        for peer in group.peers
    )


def _missing_tasks(peer: PeerProcess, tasks: list[str]) -> list[str]:
    stored: set[str] = set()
    after = ""
    while True:
        page = peer.get(f"/api/v1/tasks?consistency=strong&limit={limits.MAX_PAGE_SIZE}&after={after}", 30)
        stored.update(task["id"] for task in page["tasks"])
        after = page["next"]
        if not after:
            break
    return [task for task in tasks if task not in stored]


def _exit_code(peer: PeerProcess) -> int | None:
    assert peer.process is not None
    return peer.process.poll()


def _common_state_hash(group: GuestCluster) -> str:
    """Return the state hash that all peers share, or "" if their hashes or indexes differ."""
    views = {(status["index"], status["stateHash"]) for status in (peer.status() for peer in group.peers)}
    return views.pop()[1] if len(views) == 1 else ""


# ---- clock


def clock() -> None:
    """Set the clock forward and back while faults are active."""
    group = GuestCluster("single", 1, 7100)
    group.start(is_new=True)
    group.wait_ready()
    statuses: list[int | str] = []
    threading.Thread(target=_watch, args=(group, statuses), daemon=True).start()
    day = {"deadlineSeconds": 86_400}
    steps = [outage("one", 6), outage("two", 6)]
    _experiment(group, "forth", orchestration("parallel", steps, safety=day), "+1 hour")
    _experiment(group, "back", orchestration("parallel", steps, safety=day), "-1 hour")
    minute = {"deadlineSeconds": 60}
    _experiment(group, "due", orchestration("parallel", [outage("one", 6)], safety=minute), "+1 hour")
    _experiment(group, "early", orchestration("parallel", [outage("one", 6)], safety=minute), "-1 hour")
    wait_until(lambda: statuses[-1:] == [200], TIMEOUT_SECONDS, "the end of the fault is reported")
    send_to_host(done=group.peers[0].output())


def _experiment(group: GuestCluster, task: str, document: dict[str, Any], step: str) -> None:
    """Set the clock as soon as the task's fault is active, and report how the task ended."""
    wait_until(lambda: group.probe() == 200, TIMEOUT_SECONDS, "no fault is on")
    group.submit(document, task)
    wait_until(lambda: group.probe() == 503, TIMEOUT_SECONDS, "the fault is on", 0.01)
    before = time.time()
    subprocess.run(["date", "-s", step], check=True, stdout=subprocess.DEVNULL, timeout=10)
    send_to_host(stepped=task, seconds=round(time.time() - before))
    view = group.cluster.wait_task(task, TIMEOUT_SECONDS)
    runs = [run["status"] for step in view["steps"] for run in step["runs"]]
    (node,) = group.peers[0].get("/api/v1/nodes")["nodes"]
    send_to_host(ended=task, verdict=view["verdict"], reason=view["reason"], runs=runs, node=node["status"])


def _watch(group: GuestCluster, statuses: list[int | str]) -> None:
    """Report each change in the proxy's responses."""
    while True:
        status = group.probe()
        if statuses[-1:] != [status]:
            send_to_host(proxy=status)
            statuses.append(status)
        time.sleep(0.05)


MODES: dict[str, Callable[..., None]] = {"load": load, "look": look, "clock": clock}

if __name__ == "__main__":
    try:
        MODES[sys.argv[1]](*sys.argv[2:])
    except (AssertionError, OSError, RaftchaosError, ApiError, LookupError, subprocess.SubprocessError):
        logs = {str(log): log.read_text(errors="replace")[-4000:] for log in DISK.glob("*/*.log")}
        send_to_host(failed=traceback.format_exc(), logs=logs)
