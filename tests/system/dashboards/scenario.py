"""The scenario that Prometheus scrapes: every kind of event that a dashboard shows, within a minute or two."""

from __future__ import annotations

import contextlib
import socket
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, wait_until
from tests.support.services.real_servers import redis

LATENCY_MS = 300
NODES = 3

_REFUSES = "#!/bin/sh\necho 'not today' >&2\nexit 1\n"
_GIVES_WAY = "#!/bin/sh\necho '{\"touched\": 1}'\n"
_STUBBORN = """#!/bin/sh
# The first try fails.
if mkdir "{tried}" 2>/dev/null; then echo 'not yet' >&2; exit 1; fi
echo '{{"touched": 1}}'
"""


@dataclass
class ScenarioRecord:
    """A record of what the scenario did, against which the panels are checked."""

    start: float
    end: float = 0.0
    leaders: list[str] = field(default_factory=list)
    """Addresses of the peers that led, in their order."""
    tasks: dict[str, str] = field(default_factory=dict)
    """What each task was for, and its id."""
    killed: str = ""
    """The node whose peer was killed."""


def plugins(folder: Path) -> Path:
    """Executables of the operator: one refuses, one is reverted at the second try only."""
    for name, inject, revert in (
        ("refuses", _REFUSES, _GIVES_WAY),
        ("stubborn", _GIVES_WAY, _STUBBORN.format(tried=folder / "tried")),
    ):
        (folder / name).mkdir(parents=True)
        for what, text in (("inject", inject), ("revert", revert)):
            (folder / name / what).write_text(text)
            (folder / name / what).chmod(0o755)
    return folder


def play(cluster: Cluster, shop: Shop, began: float) -> ScenarioRecord:
    """Run the experiments and kill the leader; what happened."""
    story = ScenarioRecord(began)
    with _cache(cluster.running()[0]) as use:
        use()  # a rate needs a count that was there before
        wait_until(lambda: all(map(_predicts, cluster.running())), 300, "the analysts know what is usual", 1)
        use()
    story.leaders.append(_address(cluster.leader()))
    safety = {"maxNodes": NODES, "abortOnHealthBelow": 20}
    _run(cluster, story, "slow", "parallel", [_step("latency", 12, latencyMs=LATENCY_MS)], safety=safety)
    _run(cluster, story, "limited", "sequential", [_step("rate_limit", 3, requestsPerSecond=2)])
    _run(cluster, story, "failing", "parallel", [_step("custom", 3, plugin="refuses")], {"names": ["node-2"]})
    _run(cluster, story, "stubborn", "leaderAssigned", [_step("custom", 3, plugin="stubborn")])
    twice = [_step("http_error", 5, statusCode=503), _step("latency", 3, latencyMs=LATENCY_MS)]
    _run(cluster, story, "twice", "peerToPeer", twice)
    _kill_the_leader(cluster, shop, story)
    story.end = time.time()
    return story


@contextlib.contextmanager
def _cache(peer: PeerProcess) -> Iterator[Callable[[], None]]:
    """A Redis behind a proxy, and what sends it a command that succeeds and one that fails."""
    port = free_port()

    def use() -> None:
        before = peer.get("/api/v1/proxies").get("operations")
        with socket.create_connection(("127.0.0.1", port), 20) as client:
            for command in (b"*1\r\n$4\r\nPING\r\n", b"*1\r\n$3\r\nGET\r\n"):
                client.sendall(command)
                assert client.recv(1024)
        wait_until(lambda: peer.get("/api/v1/proxies").get("operations") != before, 20, "the commands are counted")

    with tempfile.TemporaryDirectory() as folder, redis(Path(folder)) as server:
        peer.post(
            "/api/v1/proxies", {"name": "cache", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{server}"}
        )
        yield use
        peer.delete("/api/v1/proxies/cache")


def _step(scenario: str, seconds: float, **parameters: Any) -> dict[str, Any]:
    proxied = {} if scenario == "custom" else {"proxy": "web"}
    step: dict[str, Any] = {"name": scenario, "scenario": scenario, "durationSeconds": seconds}
    return step | {"parameters": {**proxied, **parameters}}


def _run(
    cluster: Cluster,
    story: ScenarioRecord,
    name: str,
    mode: str,
    steps: list[dict[str, Any]],
    targets: dict[str, Any] | None = None,
    **spec: Any,
) -> None:
    document = orchestration(mode, steps, targets, **spec)
    document["metadata"]["name"] = name
    story.tasks[name] = cluster.submit(document)
    cluster.wait_task(story.tasks[name], 60)


def _kill_the_leader(cluster: Cluster, shop: Shop, story: ScenarioRecord) -> None:
    """While a task runs on all; it comes back and is told of its past."""
    steps = [_step("latency", 10, latencyMs=LATENCY_MS)]
    document = orchestration("parallel", steps, safety={"maxNodes": NODES})
    document["metadata"]["name"] = "survives"
    document["spec"]["steps"][0]["continueOnFailure"] = True
    killed = cluster.leader()
    other = next(peer for peer in cluster.running() if peer is not killed)
    story.tasks["survives"] = cluster.submit(document, other)
    wait_until(lambda: other.get("/api/v1/faults/active")["faults"], 20, "the fault is on")
    killed.kill()
    story.killed = killed.name
    leader = cluster.leader(among=cluster.running())
    story.leaders.append(_address(leader))
    cluster.wait_task(story.tasks["survives"], 60, other)
    killed.start()
    cluster.wait_ready()
    shop.wait_clean()


def _predicts(peer: PeerProcess) -> bool:
    """Whether its analyst has seen enough to predict."""
    return "raftchaos_predictions_total 0.0" not in peer.get("/metrics")


def _address(peer: PeerProcess) -> str:
    return f"127.0.0.1:{peer.api}"
