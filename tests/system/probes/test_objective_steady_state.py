"""Tests of an experiment whose steady state is an objective, through the command line and with a real Prometheus."""

import json
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Shop, orchestration, outage, wait_until
from tests.support.services.prometheus_server import PrometheusServer

pytestmark = [pytest.mark.servers, pytest.mark.timeout(300)]


def test_an_experiment_passes_within_the_limit_and_fails_if_one_series_leaves_it(shop: Shop, tmp_path: Path) -> None:
    peer = shop.start(1).cluster.leader()
    document = orchestration("parallel", [outage("outage", 15)], steadyState=[{"objective": "queues"}])
    file = tmp_path / "experiment.yaml"
    file.write_text(json.dumps(document))
    series = {'waiting{queue="mail"}': lambda _: 1.0, 'waiting{queue="orders"}': lambda _: 2.0}
    with PrometheusServer(tmp_path, series, history_seconds=0) as prometheus:
        prometheus.wait_for_scrapes(5)
        options = ["--prometheus", prometheus.url, "--kind", "saturation", "--below", "10", "--query", "waiting"]
        added = peer.cli("objective", "add", "queues", *options)
        assert added.returncode == 0, added

        healthy = peer.cli("run", str(file), "--wait", "-o", "json")
        assert healthy.returncode == 0, healthy.stdout
        assert json.loads(healthy.stdout)["tasks"][0]["verdict"] == "passed", healthy

        task = shop.cluster.submit(document)
        wait_until(peer.injected_faults, 60, "the fault is active")
        prometheus.series['waiting{queue="orders"}'] = lambda _: 50.0
        assert shop.cluster.wait_task(task, 150)["verdict"] == "failed"

    assert peer.cli("objective", "remove", "queues").returncode == 0
    assert "names the objective queues" in peer.cli("run", str(file)).stderr
