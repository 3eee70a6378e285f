"""Tests of objectives from their addition to their alerts, with real peers and a real Prometheus.

The tests print how long each event took. Run them with `-s` to see that.
"""

import random
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.support.analytics.objective_peers import (
    SECRET_OPTION,
    TIMEOUT_SECONDS,
    add_objective,
    analyzed_series,
    give_secret,
    wait_for_status,
)
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import (
    Cluster,
    PeerProcess,
    Shop,
    command_line_of,
    orchestration,
    outage,
    wait_until,
)
from tests.support.services.prometheus_server import DAY, PrometheusServer

pytestmark = [pytest.mark.servers, pytest.mark.release, pytest.mark.timeout(900)]

LIMIT_ALERT = 'ALERTS{alertname="RaftchaosObjectiveLimit", alertstate="firing"}'
SCRAPE_SECONDS = 5


def noise(at: float) -> float:
    return random.Random(int(at)).gauss(0, 1)


def wait_for(what: str, condition: Callable[[], Any], since: float | None = None) -> Any:
    started_at = since or time.time()
    result = wait_until(condition, TIMEOUT_SECONDS, what, 0.5)
    print(f"{what}: after {time.time() - started_at:.1f} s")
    return result


def warnings_about(peer: PeerProcess, objective: str) -> list[dict[str, Any]]:
    return [
        warning for warning in peer.get("/api/v1/status").get("warnings", ()) if warning["metric"].startswith(objective)
    ]


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_filling_disk_is_announced_and_its_alert_survives_its_peer(
    cluster: Cluster, tmp_path: Path, role: str
) -> None:
    cluster.extra = ("--insecure",)  # Prometheus can then scrape the peers without credentials.
    cluster.start(3)
    full_at = time.time() + 3 * DAY
    # The noise differs in each run. With ten times as much, one estimate in some hundreds is more than 15 % early.
    series = {
        'disk_used{mount="/data"}': lambda at: 100 - 4 * (full_at - at) / DAY + 0.02 * noise(at),
        'disk_used{mount="/boot"}': lambda at: 40 + 0.2 * noise(at),
    }
    with PrometheusServer(
        tmp_path,
        series,
        history_step=60,
        scrape_seconds=SCRAPE_SECONDS,
        targets=[f"127.0.0.1:{peer.api}" for peer in cluster.running()],
        rule_files=sorted((REPOSITORY_ROOT / "deploy/prometheus/rules").glob("*.yml")),
    ) as prometheus:
        leader = cluster.leader()
        victim = next(peer for peer in cluster.running() if (peer is leader) == (role == "leader"))
        survivors = [peer for peer in cluster.running() if peer is not victim]
        asked = survivors[0]
        give_secret(victim, prometheus.port)  # This decides which peer gets the objective.

        added_at = time.time()
        assert add_objective(asked, "disks", prometheus.url, "disk_used", "--below=100", SECRET_OPTION).returncode == 0
        (warning,) = wait_for("announced", lambda: warnings_about(asked, "disks"), added_at)
        assert (warning["node"], warning["metric"]) == (victim.name, 'disks{mount="/data"}')
        assert warning["secondsToLimit"] == pytest.approx(3 * DAY, rel=0.15)
        for peer in survivors:
            give_secret(peer, prometheus.port)
        wait_for("the alert fires", lambda: prometheus.query(LIMIT_ALERT), added_at)
        wait_for("its peer rests", lambda: "raftchaos_lease_age_seconds NaN" in victim.get("/metrics"))

        victim.kill()
        killed_at = time.time()
        (warning,) = wait_for(
            f"analyzed without the {role}",
            lambda: [warning for warning in warnings_about(asked, "disks") if warning["node"] != victim.name],
        )
        assert warning["secondsToLimit"] == pytest.approx(3 * DAY, rel=0.15)
        successor = f"127.0.0.1:{cluster[warning['node']].api}"
        exported = f'raftchaos_limit_warning{{objective="disks", instance="{successor}"}} offset {2 * SCRAPE_SECONDS}s'
        wait_until(lambda: prometheus.query(f"{exported} > 0"), TIMEOUT_SECONDS, "the successor is scraped", 1)
        since_kill = f"[{int(time.time() - killed_at)}s:1s]"
        assert prometheus.query(f'absent(raftchaos_limit_warning{{objective="disks"}} > 0){since_kill}')
        assert not prometheus.query(f"absent({LIMIT_ALERT}){since_kill}")
        assert len(prometheus.query(f"{LIMIT_ALERT}[1h]")) == 1

        assert asked.cli("objective", "remove", "disks").returncode == 0
        wait_for("the alert resolves", lambda: not prometheus.query(LIMIT_ALERT))


def test_an_objective_leaves_the_only_peer_that_has_lost_access(cluster: Cluster, tmp_path: Path) -> None:
    peers = cluster.start(2).running()
    with PrometheusServer(tmp_path, {"depth": lambda at: 20 + noise(at)}, history_seconds=1200) as prometheus:
        for peer in peers:
            give_secret(peer, prometheus.port)
        assert add_objective(peers[0], "queue", prometheus.url, "depth", SECRET_OPTION).returncode == 0
        first = cluster[wait_for_status(peers[0], "queue", "ok")["node"]]
        (second,) = (peer for peer in peers if peer is not first)
        shutil.rmtree(first.data / "secrets")
        wait_for("taken over", lambda: wait_for_status(second, "queue", "ok")["node"] == second.name)


def test_an_objective_follows_a_young_prometheus_through_failures(cluster: Cluster, tmp_path: Path) -> None:
    (peer,) = cluster.start(1).running()
    series = {"depth": lambda at: 20 + noise(at)}

    def has_forecast(since: float) -> bool:
        return any((series["fittedAt"] or 0) > since and series["insight"] for series in analyzed_series(peer, "queue"))

    with PrometheusServer(tmp_path, series, history_seconds=1200, history_step=15, scrape_seconds=15) as prometheus:
        assert add_objective(peer, "queue", prometheus.url, "depth", "--below=50").returncode == 0
        wait_for("a forecast from 20 minutes", lambda: has_forecast(0))
        assert not warnings_about(peer, "queue")

        for child in peer.children():
            if "raftchaos.analytics.analyst" in command_line_of(child) and child.ppid() == peer.pid:
                child.kill()
        killed_at = time.time()
        wait_for("a forecast from the new analyst", lambda: has_forecast(killed_at))

        prometheus.series["depth"] = lambda at: 80 + noise(at)
        wait_for("breached", lambda: [warning["status"] for warning in warnings_about(peer, "queue")] == ["breached"])

        prometheus.series.clear()
        wait_for("stale", lambda: wait_for_status(peer, "queue", "stale"))
        prometheus.stop()
        wait_for("unreachable", lambda: wait_for_status(peer, "queue", "unreachable"))
        assert 'raftchaos_objective_status{objective="queue",status="unreachable"} 1' in peer.get("/metrics")
        assert "unreachable" in peer.cli("status").stdout

        prometheus.series |= series
        prometheus.start()
        wait_for("collected again", lambda: wait_for_status(peer, "queue", "ok"))


def test_the_earlier_fault_of_another_node_teaches_no_model(shop: Shop, tmp_path: Path) -> None:
    cluster = shop.start(2).cluster
    task = cluster.submit(orchestration("parallel", [outage("outage", 2)], {"names": ["node-2"]}))
    cluster.wait_task(task, 60)
    ended_at = time.time()
    # The query's long window keeps the fault in all readings that the server will have.
    with PrometheusServer(tmp_path, {"depth": lambda at: 20 + noise(at)}, history_seconds=0) as prometheus:
        prometheus.wait_for_scrapes(5)
        peer = cluster["node-1"]
        give_secret(peer, prometheus.port)
        assert add_objective(peer, "queue", prometheus.url, "avg_over_time(depth[1h])", SECRET_OPTION).returncode == 0
        wait_for(
            "masked",
            lambda: [series["missing"] for series in analyzed_series(peer, "queue")] == ["faultActive"],
            ended_at,
        )
