"""Tests of the check that `raftchaos objective add` makes, with real peers and a real Prometheus."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.analytics.objective_peers import (
    SECRET_OPTION,
    add_objective,
    give_secret,
    listed_objectives,
    wait_for_status,
)
from tests.support.processes.cluster_driver import Cluster
from tests.support.services.prometheus_server import PrometheusServer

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
