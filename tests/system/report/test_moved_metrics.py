"""Tests of the moved metrics of a report, with a real Prometheus."""

import asyncio
import contextlib
import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.observation import moved_search
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.catalog.prometheus import PrometheusParameters
from raftchaos.probes.runtime.query_process import QueryProcess
from tests.support.processes.cluster_driver import Cluster, PeerProcess, call_api, orchestration, outage, wait_until
from tests.support.processes.http_traffic import Upstream
from tests.support.requirements import require_programs
from tests.support.secure_cluster import curl, write_trusted_cas
from tests.support.services import leaking_service
from tests.support.services.prometheus_server import PrometheusServer, SeriesFunction
from tests.support.services.real_servers import running_server

pytestmark = [pytest.mark.servers, pytest.mark.timeout(400)]


@contextlib.contextmanager
def scraped_service(folder: Path, dependency_port: int) -> Iterator[str]:
    """Run the leaking service and a Prometheus, and yield the latter's URL once it has a short history."""
    require_programs("prometheus")
    port = free_port()
    service_port = free_port()
    job = {"job_name": "api", "static_configs": [{"targets": [f"127.0.0.1:{service_port}", f"127.0.0.1:{port}"]}]}
    (folder / "prometheus.yml").write_text(json.dumps({"global": {"scrape_interval": "2s"}, "scrape_configs": [job]}))
    service = (sys.executable, leaking_service.__file__, str(service_port), str(dependency_port))
    options = ("--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}")
    with running_server(folder, service_port, *service), running_server(folder, port, "prometheus", *options):
        path = "/api/v1/query?" + urlencode({"query": "count_over_time(dependency_calls_total[1h]) > 10"})
        wait_until(lambda: call_api(port, "GET", path)["data"]["result"], 120, "there is a history", 1)
        yield f"http://127.0.0.1:{port}"


def prometheus_probe(url: str, **parameters: Any) -> dict[str, Any]:
    return {
        "name": "service is up",
        "type": "prometheus",
        "parameters": {"url": url, "query": "max(up)", **parameters},
        "expect": {"equals": 1},
        "timeoutSeconds": 10,
    }


def web_proxy(port: int, upstream: Upstream) -> list[dict[str, str]]:
    return [{"name": "web", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{upstream.port}"}]


def moved_metrics(peer: PeerProcess, task: str) -> Any:
    return peer.get(f"/api/v1/tasks/{task}/report?anomalies=false", timeout=60).get("movedMetrics")


def states(moved: dict[str, Any]) -> dict[str, str]:
    return {metric["name"]: metric["state"] for metric in moved["metrics"]}


def test_a_report_shows_leaked_sockets_although_the_experiment_passed(
    cluster: Cluster, upstream: Upstream, tmp_path: Path
) -> None:
    proxy_port = free_port()
    cluster.start(2, lambda name: web_proxy(proxy_port, upstream) if name == "node-1" else [])
    peer = cluster["node-1"]  # The probe runs on the other node, to which this one must pass the search.
    with scraped_service(tmp_path, proxy_port) as url:
        experiment = tmp_path / "experiment.json"
        steady_state = [prometheus_probe(url)]
        document = orchestration("parallel", [outage("down", 12)], {"names": ["node-1"]}, steadyState=steady_state)
        experiment.write_text(json.dumps(document))
        run = peer.cli("run", str(experiment), "--report", str(tmp_path / "report.json"))
        assert run.returncode == 0, run.stdout + run.stderr
        assert run.stdout.index("passed") < run.stdout.index("process_open_fds")
        report = json.loads((tmp_path / "report.json").read_text())
        task = report["task"]["id"]
        early = report["movedMetrics"]
        assert (states(early)["process_open_fds"], early["isReliable"]) == ("stillAway", False)
        assert early["stillAwaySeries"] > 0

        token = peer.post("/api/v1/tokens", {"name": "guest", "role": "viewer"})["token"]
        trusted = write_trusted_cas(peer, tmp_path / "ca.pem")
        for route in ("report", "page", "moved-metrics"):
            _, body = curl(peer, trusted, "-H", f"Authorization: Bearer {token}", path=f"/api/v1/tasks/{task}/{route}")
            assert "needs the role operator" in body
            assert "process_open_fds" not in body

        wait_until(lambda: 1000 * time.time() > early["completeAtMs"], 120, "the time that the report names", 0.5)
        later = moved_metrics(peer, task)
        expected = {"process_open_fds": "notReturned", "jobs_queued": "returned", "dependency_calls_total": "returned"}
        assert expected.items() <= states(later).items()
        assert later["comparedSeries"] < 100, "Prometheus itself has hundreds"
    assert moved_metrics(peer, task)["problem"] == "queryFailed"


def test_an_objective_makes_a_prometheus_known_and_a_literal_header_is_not_kept(
    cluster: Cluster, upstream: Upstream, tmp_path: Path
) -> None:
    with PrometheusServer(tmp_path, {"queue": lambda _: 3}, history_seconds=600, history_step=1) as server:
        peer = cluster.start(1, lambda _: web_proxy(free_port(), upstream))["node-1"]
        plain_task = cluster.submit(orchestration("parallel", [outage("down", 1)]))
        cluster.wait_task(plain_task, 60)
        assert moved_metrics(peer, plain_task) is None

        # Like an Alertmanager, the upstream answers no queries.
        parameters = {"url": f"http://127.0.0.1:{upstream.port}", "names": ["Down"]}
        alert = {"name": "no alert", "type": "alert", "parameters": parameters}
        document = orchestration("parallel", [outage("down", 60)], steadyState=[{**alert, "during": ["after"]}])
        alert_task = cluster.submit(document)
        wait_until(peer.injected_faults, 60, "the fault is active")
        peer.post(f"/api/v1/tasks/{alert_task}/cancel", {})
        cluster.wait_task(alert_task, 60)
        assert moved_metrics(peer, alert_task) is None

        server.wait_for_scrapes(4)
        probe = prometheus_probe(server.url, headers={"X-Scope-OrgID": "literal"})
        task = cluster.submit(orchestration("parallel", [outage("down", 8)], steadyState=[probe]))
        cluster.wait_task(task, 120)
        assert moved_metrics(peer, task)["problem"] == "credentialsNotStored"

        secret = peer.data / "secrets" / f"127.0.0.1:{server.port}" / "token"
        secret.parent.mkdir(parents=True)
        secret.write_text("Bearer sesame")
        probe = prometheus_probe(server.url, query="queue / 3", headers={"Authorization": {"valueFrom": "token"}})
        task_with_secret = cluster.submit(orchestration("parallel", [outage("down", 8)], steadyState=[probe]))
        cluster.wait_task(task_with_secret, 120)
        assert moved_metrics(peer, task_with_secret)["comparedSeries"] > 0
        secret.unlink()
        assert moved_metrics(peer, task_with_secret)["problem"] == "queryFailed"

        options = ("--prometheus", server.url, "--kind", "saturation", "--query", "queue")
        added = peer.cli("objective", "add", "queue", *options)
        assert added.returncode == 0, added.stderr
        moved = moved_metrics(peer, task)
        assert (moved["problem"], moved["movedSeries"]) == (None, 0)
        assert moved["comparedSeries"] > 0


class SkewedClock(SystemClock):
    """The clock of a peer that is ahead of its Prometheus."""

    SECONDS = 600

    def wall(self) -> float:
        return time.time() + self.SECONDS


async def test_a_large_server_is_read_in_part_and_each_job_at_its_own_interval(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(moved_search, "MAX_SERIES", 40)
    start = time.time() - 900
    end = start + 90

    def leak(at: float) -> float:
        return 9 if at <= start + 15 else 400

    series: dict[str, SeriesFunction] = {}
    target_sizes = {
        ("api", "a"): 50,
        ("pods", "shop"): 9,
        ("pods", "other"): 10**6,
        ("big", "b"): 10**6,
        ("us", "c"): 9,
    }
    for (job, instance), size in target_sizes.items():
        labels = f'{{job="{job}",instance="{instance}"}}'
        series[f"scrape_samples_post_metric_relabeling{labels}"] = lambda _, size=size: size  # type: ignore[misc]
        series[f"process_open_fds{labels}"] = leak
    series['raftchaos_build_info{job="us",instance="c"}'] = lambda _: 1
    series['raftchaos_faults_active{job="api",instance="a"}'] = leak
    series['rarely_scraped{job="slow"}'] = lambda at: leak(at) if at % 60 < 15 else None
    series['unrelated{job="slow",instance="of unknown size"}'] = leak
    series["related:sum"] = leak
    series["unrelated:sum"] = leak
    for user in range(50):
        series[f'sessions{{job="api",instance="a",user="{user}"}}'] = leak

    clock = SkewedClock()
    faults = (start + clock.SECONDS, end + clock.SECONDS)
    queries = QueryProcess(clock, ProbePolicy())
    with PrometheusServer(tmp_path, series, history_seconds=5000, history_step=15) as server:
        async with asyncio.TaskGroup() as group:
            process = group.create_task(queries.run())
            parameters = PrometheusParameters(url=server.url, query="up")
            search = moved_search.MovedSearch(queries, clock, parameters, faults, ())
            selectors = ['process_open_fds{instance="shop"}', "rarely_scraped", "related:sum"]
            moved = await search.run(selectors, asyncio.Semaphore())
            process.cancel()
    assert moved.problem is None, moved.problem_detail
    assert [(metric.name, metric.labels.get("instance"), metric.interval_ms) for metric in moved.metrics] == [
        ("process_open_fds", "shop", 15_000),
        ("process_open_fds", "a", 15_000),
        ("related:sum", None, 15_000),
        ("rarely_scraped", None, 60_000),
    ]
    assert moved.partial_jobs == ("", "slow", "pods", "api")
    assert (moved.omitted_jobs, moved.coarse_jobs) == (("big",), ("slow",))
    assert moved.is_reliable
