"""The scenario that Prometheus scrapes: every kind of event that a dashboard shows, within a minute or two."""

import contextlib
import re
import socket
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftchaos.analytics.results.recorded_metrics import FORECAST_METRICS
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.experiments.cells import CellPosition, FaultKind
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage, wait_until
from tests.support.services.real_servers import redis

LATENCY_MS = 300
NODES = 3

_REFUSES = "#!/bin/sh\necho 'not today' >&2\nexit 1\n"
_SUCCEEDS = "#!/bin/sh\necho '{\"affected\": 1}'\n"
_STUBBORN = """#!/bin/sh
# The first try fails.
if mkdir "{tried}" 2>/dev/null; then echo 'not yet' >&2; exit 1; fi
echo '{{"affected": 1}}'
"""


@dataclass
class ScenarioRecord:
    """A record of what the scenario did, against which the panels are checked."""

    start: float
    end: float = 0.0
    leaders: list[str] = field(default_factory=list)
    """The addresses of the peers that led, in order."""
    tasks: dict[str, str] = field(default_factory=dict)
    """The ID of each task, by its name in the scenario."""
    killed: str = ""
    """The node whose peer was killed."""


def plugins(folder: Path) -> Path:
    """Write two plug-ins: one fails to inject, and one reverts only on the second attempt."""
    for name, inject, revert in (
        ("refuses", _REFUSES, _SUCCEEDS),
        ("stubborn", _SUCCEEDS, _STUBBORN.format(tried=folder / "tried")),
    ):
        (folder / name).mkdir(parents=True)
        for action, text in (("inject", inject), ("revert", revert)):
            (folder / name / action).write_text(text)
            (folder / name / action).chmod(0o755)
    return folder


def play(cluster: Cluster, shop: Shop, start: float) -> ScenarioRecord:
    """Run the experiments, kill the leader, and return a record of what happened."""
    record = ScenarioRecord(start)
    with _cache(cluster.running()[0]) as send_commands:
        send_commands()  # A rate needs an earlier sample of the counter.
        wait_until(lambda: all(map(_predicts, cluster.running())), 300, "the analysts know what is usual", 1)
        send_commands()
    record.leaders.append(_address(cluster.leader()))
    safety = {"maxNodes": NODES, "abortOnHealthBelow": 20}
    _run(cluster, record, "slow", "parallel", [_step("latency", 12, latencyMs=LATENCY_MS)], safety=safety)
    _run(cluster, record, "limited", "sequential", [_step("rate_limit", 3, requestsPerSecond=2)])
    _run(cluster, record, "failing", "parallel", [_step("custom", 3, plugin="refuses")], {"names": ["node-2"]})
    _run(cluster, record, "stubborn", "leaderAssigned", [_step("custom", 3, plugin="stubborn")])
    twice = [_step("http_error", 5, statusCode=503), _step("latency", 3, latencyMs=LATENCY_MS)]
    _run(cluster, record, "twice", "peerToPeer", twice)
    _fail_a_cell(cluster, shop, record)
    _kill_the_leader(cluster, shop, record)
    record.end = time.time()
    return record


@contextlib.contextmanager
def _cache(peer: PeerProcess) -> Iterator[Callable[[], None]]:
    """Run Redis behind a proxy, and yield a function that sends one good and one failing command."""
    port = free_port()

    def send_commands() -> None:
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
        yield send_commands
        peer.delete("/api/v1/proxies/cache")


def _step(scenario: str, seconds: float, **parameters: Any) -> dict[str, Any]:
    proxied = {} if scenario == "custom" else {"proxy": "web"}
    step: dict[str, Any] = {"name": scenario, "scenario": scenario, "durationSeconds": seconds}
    return step | {"parameters": {**proxied, **parameters}}


def _run(
    cluster: Cluster,
    record: ScenarioRecord,
    name: str,
    mode: str,
    steps: list[dict[str, Any]],
    targets: dict[str, Any] | None = None,
    **spec: Any,
) -> None:
    document = orchestration(mode, steps, targets, **spec)
    document["metadata"]["name"] = name
    record.tasks[name] = cluster.submit(document)
    cluster.wait_task(record.tasks[name], 60)


def _fail_a_cell(cluster: Cluster, shop: Shop, record: ScenarioRecord) -> None:
    """Run a suite of one cell. That fails, because its probe gets the injected errors."""
    url = f"http://127.0.0.1:{shop.ports['node-1']}/node-1"
    probe = {
        "name": "the shop answers",
        "type": "http",
        "parameters": {"url": url},
        "during": ["before", "chaos", "after"],
        "timeoutSeconds": 10,
    }
    # For ten seconds, the faults of the previous task could explain the failure.
    step = outage("errors", 30, delayBeforeSeconds=10)
    document = orchestration("parallel", [step], {"names": ["node-1"]}, steadyState=[probe])
    annotations = CellPosition("shop", "web", FaultKind.ERRORS).to_annotations()
    document["metadata"] = {"name": "cell", "annotations": annotations}
    suite = {**document, "kind": "ChaosSuite", "metadata": {"name": "weekly"}, "spec": {"experiments": [document]}}
    peer = cluster.running()[0]
    path = f"/api/v1/suite-runs/{peer.post('/api/v1/suite-runs', {'document': suite}, timeout=60)['id']}"
    wait_until(lambda: peer.get(path)["status"] == "finished", 120, "the suite run has ended", 1)
    (cell,) = peer.get(path)["cells"]
    record.tasks["cell"] = cell["task"]


def _kill_the_leader(cluster: Cluster, shop: Shop, record: ScenarioRecord) -> None:
    """Kill the leader while a task runs on all nodes, then restart it and let it catch up."""
    steps = [_step("latency", 10, latencyMs=LATENCY_MS)]
    document = orchestration("parallel", steps, safety={"maxNodes": NODES})
    document["metadata"]["name"] = "survives"
    document["spec"]["steps"][0]["continueOnFailure"] = True
    killed = cluster.leader()
    other = next(peer for peer in cluster.running() if peer is not killed)
    record.tasks["survives"] = cluster.submit(document, other)
    wait_until(other.injected_faults, 20, "the fault is on")
    killed.kill()
    record.killed = killed.name
    leader = cluster.leader(among=cluster.running())
    record.leaders.append(_address(leader))
    cluster.wait_task(record.tasks["survives"], 60, other)
    killed.start()
    cluster.wait_ready()
    shop.wait_clean()


def _predicts(peer: PeerProcess) -> bool:
    """Return whether the peer's analyst has an insight about every metric."""
    metrics = re.findall(r'^raftchaos_insight\{metric="(\w+)"', peer.get("/metrics"), re.MULTILINE)
    return set(metrics) == set(FORECAST_METRICS)


def _address(peer: PeerProcess) -> str:
    return f"127.0.0.1:{peer.api}"
