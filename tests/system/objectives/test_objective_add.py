"""Tests of the check that `raftchaos objective add` makes, with real peers and a real Prometheus."""

import time
from pathlib import Path

import pytest

from tests.support.analytics.objective_peers import (
    SECRET_OPTION,
    TIMEOUT_SECONDS,
    add_objective,
    analyzed_series,
    give_secret,
    listed_objectives,
    wait_for_status,
)
from tests.support.processes.cluster_driver import Cluster, wait_until
from tests.support.services.prometheus_server import PrometheusServer, SeriesFunction

pytestmark = [pytest.mark.servers, pytest.mark.timeout(600)]


def test_the_peer_with_the_secret_checks_and_collects_the_query(cluster: Cluster, tmp_path: Path) -> None:
    series = {"depth": lambda _: 1, "requests_total": lambda at: at}
    with PrometheusServer(tmp_path, series, history_seconds=3600, history_step=15) as prometheus:
        cluster.start(3)
        # Followers talk to each other through the leader.
        asked, holder = (peer for peer in cluster.running() if peer is not cluster.leader())

        def error_of(query: str) -> str:
            result = add_objective(asked, "queue", prometheus.url, query, SECRET_OPTION)
            assert result.returncode != 0
            return " ".join(result.stderr.split())

        assert "no peer can query the objective queue" in error_of("depth")
        give_secret(holder, prometheus.port)
        assert "parse error" in error_of("sum(")
        assert "returned no series" in error_of("dpeth")
        assert "rate(requests_total[5m])" in error_of("sum(requests_total)")
        assert not listed_objectives(asked)

        assert add_objective(asked, "queue", prometheus.url, "depth", SECRET_OPTION).returncode == 0
        view = wait_for_status(asked, "queue", "ok")
        assert (view["node"], view["seriesCount"]) == (holder.name, 1)

        holder.kill()
        wait_for_status(asked, "queue", "unreachable")
        assert "queue is unknown" in asked.cli("objective", "list").stdout


def test_an_infinite_series_and_a_changed_label_are_named(cluster: Cluster, tmp_path: Path) -> None:
    moved_at = time.time() - 3 * 3600
    series: dict[str, SeriesFunction] = {
        'used{claim="moved",node="w1"}': lambda at: 1 if at < moved_at else None,
        'used{claim="moved",node="w2"}': lambda at: 1 if at >= moved_at else None,
        'used{claim="unlimited",node="w1"}': lambda _: 1,
        'size{claim="moved"}': lambda _: 10,
        'size{claim="unlimited"}': lambda _: 0,
    }
    with PrometheusServer(tmp_path, series, history_seconds=86_400) as prometheus:
        cluster.start(1)
        (peer,) = cluster.running()
        query = "sum by (claim, node) (used) / on (claim) group_left sum by (claim) (size)"
        output = " ".join(add_objective(peer, "volumes", prometheus.url, query, "--below=0.9").stdout.split())
        assert 'no limit: volumes{claim="unlimited",node="w1"}' in output
        assert "`max without (node) (QUERY)`" in output
        assert wait_for_status(peer, "volumes", "ok")["seriesCount"] == 1
        wait_until(
            lambda: [series["missing"] for series in analyzed_series(peer, "volumes")] == ["historyCut"],
            TIMEOUT_SECONDS,
            "the moved volume is unknown",
        )
        assert "Left out for being infinite" in peer.cli("analytics", "insights", "volumes").stdout
