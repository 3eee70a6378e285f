"""Tests of `raftchaos objective discover`, with a real Prometheus. The folder `catalog` tests the entries."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.resources.catalog import Catalog, ResourceEntry
from raftchaos.analytics.resources.discovery import Group
from raftchaos.analytics.results.resources import DiscoveredResource, ResourceOutcome
from raftchaos.analytics.spec.objective import Objective
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.subprocesses.ports import free_port
from tests.support.analytics.objective_peers import (
    SECRET_OPTION,
    add_objective,
    give_secret,
    listed_objectives,
    wait_for_status,
)
from tests.support.analytics.resources import discover_at
from tests.support.processes.cluster_driver import Cluster, run_raftchaos, wait_until
from tests.support.sample_objectives import objective
from tests.support.services.prometheus_server import DAY, PrometheusServer, SeriesFunction

pytestmark = [pytest.mark.servers, pytest.mark.timeout(600)]

POD_COUNT = 1100


def constant(value: float) -> SeriesFunction:
    return lambda _: value


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PrometheusServer]:
    now = time.time()
    series = {
        'redis_connected_clients{instance="a",pod="redis-0"}': constant(30),
        'redis_config_maxclients{instance="a",pod="redis-0"}': constant(100),
        'redis_connected_clients{instance="b"}': constant(5),
        'redis_config_maxclients{instance="b"}': constant(0),
        'mysql_global_status_threads_connected{instance="c"}': lambda at: 99 if at < now - 1800 else None,
        'mysql_global_variables_max_connections{instance="c"}': constant(100),
        'certmanager_certificate_expiration_timestamp_seconds{name="shop"}': constant(now + 10 * DAY),
        "queue_length": constant(250),
        'up{job="earlier"}': lambda at: 1 if at < now - 1800 else None,
    }
    with PrometheusServer(tmp_path_factory.mktemp("prometheus"), series, history_seconds=DAY + 3600) as server:
        server.wait_for_scrapes(1)
        yield server


def resource_of(url: str, name: str, *members: Objective, **catalog: Any) -> DiscoveredResource:
    discovery = discover_at(url, Catalog(**catalog), Group(members=members))
    return next(resource for resource in discovery.resources if resource.name == name)


def test_the_list_needs_no_peer(prometheus: PrometheusServer) -> None:
    result = run_raftchaos(
        "objective", "discover", "--prometheus", prometheus.url, "--peer", f"127.0.0.1:{free_port()}"
    )
    assert result.returncode == 0, result.stderr
    text = " ".join(result.stdout.split())
    assert "redis-clients 30% 90% instance=a cert-manager (untested) 10.0 days left 7 days name=shop" in text
    assert "redis-clients: Left out 1 of 2, for lack of a maximum." in text


def test_an_objective_outlasts_an_outage_of_its_exporter(prometheus: PrometheusServer) -> None:
    assert resource_of(prometheus.url, "mysql-connections").outcome is ResourceOutcome.NOT_FOUND
    saved = objective("mysql-connections")
    resource = resource_of(prometheus.url, saved.name, saved)
    assert (resource.outcome, resource.objectives) == (ResourceOutcome.MISSING, (saved,))


def test_an_objective_without_series_for_a_day_is_removed_unless_its_limit_was_changed(
    prometheus: PrometheusServer,
) -> None:
    assert resource_of(prometheus.url, "disks", objective("disks")).objectives == ()
    changed = objective("disks", below=0.5)
    assert resource_of(prometheus.url, "disks", changed).objectives == (changed,)


def test_a_failing_target_keeps_its_last_value_and_the_cache_of_zfs_is_free(tmp_path: Path) -> None:
    ended_at = time.time() - 1800

    def until_the_end(value: float) -> SeriesFunction:
        return lambda at: value if at < ended_at else None

    series = {
        'probe_ssl_earliest_cert_expiry{instance="expired"}': until_the_end(ended_at),
        'probe_success{instance="expired"}': lambda at: float(at < ended_at),
        'probe_ssl_earliest_cert_expiry{instance="removed"}': until_the_end(ended_at),
        'probe_success{instance="ping"}': constant(0),
        'mysql_global_status_threads_connected{instance="full"}': until_the_end(99),
        'mysql_global_variables_max_connections{instance="full"}': until_the_end(100),
        'mysql_up{instance="full"}': lambda at: float(at < ended_at),
        'node_zfs_arc_size{instance="zfs"}': constant(50),
        'node_zfs_arc_c_min{instance="zfs"}': constant(10),
    }
    for host in ("zfs", "plain"):
        series[f'node_memory_MemTotal_bytes{{instance="{host}"}}'] = constant(100)
        series[f'node_memory_MemAvailable_bytes{{instance="{host}"}}'] = constant(5)
    with PrometheusServer(tmp_path, series, history_seconds=7200) as server:
        server.wait_for_scrapes(1)
        resources = discover_at(server.url).resources
    values = {
        (resource.name, found.labels["instance"]): found.value for resource in resources for found in resource.series
    }
    assert values == pytest.approx(
        {
            ("certificates", "expired"): -1800 / DAY,
            ("mysql-connections", "full"): 0.99,
            ("host-memory", "zfs"): 0.55,
            ("host-memory", "plain"): 0.95,
        },
        abs=0.005,
    )


def test_a_prometheus_that_has_lost_its_data_removes_nothing(tmp_path: Path) -> None:
    saved = objective("disks")
    with PrometheusServer(tmp_path, {}, history_seconds=0) as prometheus:
        assert resource_of(prometheus.url, saved.name, saved).objectives == (saved,)


def test_a_wrong_entry_is_named(prometheus: PrometheusServer) -> None:
    entry = ResourceEntry(name="queues", labels=[], used="queue_length +", capacity="5")
    with pytest.raises(UsageError, match=r"cannot look for queues: .*parse error"):
        discover_at(prometheus.url, Catalog(resources=[entry]))


def test_the_parts_of_a_large_query_keep_the_limit_and_cover_later_series(tmp_path: Path) -> None:
    def pod_series(namespace: str, pod: str) -> dict[str, SeriesFunction]:
        labels = f'{{namespace="{namespace}",pod="{pod}",container="main"}}'
        return {
            f"container_memory_working_set_bytes{labels}": constant(1),
            f"container_spec_memory_limit_bytes{labels}": constant(2),
        }

    with PrometheusServer(tmp_path, {}, history_seconds=0, scrape_seconds=2) as prometheus:

        def scrape_pods(pods: list[tuple[str, str]]) -> None:
            prometheus.series = {name: value for pod in pods for name, value in pod_series(*pod).items()}
            count_query = f"count(container_spec_memory_limit_bytes) == {len(pods)}"
            wait_until(lambda: prometheus.query(count_query), 120, "the pods are scraped", 0.5)

        pods = [("shop", f"web-{number}") for number in range(POD_COUNT)]
        scrape_pods(pods)
        saved = replace(objective("container-memory", below=0.7), alert_on_anomalies=True)
        parts = resource_of(prometheus.url, saved.name, saved).objectives
        assert {(part.below, part.alert_on_anomalies, part.is_transient) for part in parts} == {(0.7, True, True)}
        assert resource_of(prometheus.url, saved.name, *parts).objectives == parts

        pods += [("other", "a"), ("shop", "web-"), ("shop", "Zürich.example")]
        scrape_pods(pods)
        results = [prometheus.query(part.source.query) for part in parts]
        assert max(map(len, results)) < limits.MAX_OBJECTIVE_SERIES
        covered = [(series["metric"]["namespace"], series["metric"]["pod"]) for result in results for series in result]
        assert sorted(covered) == sorted(pods)

        parts = (replace(parts[0], below=0.5), *parts[1:])
        scrape_pods(pods[:1])
        assert resource_of(prometheus.url, saved.name, *parts).objectives == parts


def test_repeating_keeps_the_group_current_and_the_changes_of_the_user(
    prometheus: PrometheusServer, cluster: Cluster, tmp_path: Path
) -> None:
    cluster.start(1)
    (peer,) = cluster.running()
    command = ["objective", "discover", "--prometheus", prometheus.url, SECRET_OPTION, "--apply"]

    def apply(*options: str) -> dict[str, float]:
        result = peer.cli(*command, *options)
        assert result.returncode == 0, result.stderr
        objectives = {name: view["objective"] for name, view in listed_objectives(peer).items()}
        return {name: fields.get("below", fields.get("above")) for name, fields in objectives.items()}

    assert "cannot query Prometheus" in peer.cli(*command).stderr
    give_secret(peer, prometheus.port)
    assert apply() == {"cert-manager": 7, "redis-clients": 0.9}
    wait_for_status(peer, "cert-manager", "ok")

    catalog = tmp_path / "catalog.yaml"
    catalog.write_text("resources: [{name: queue, labels: [], used: queue_length, capacity: 1000}]")
    expected = {"cert-manager": 14, "queue": 0.9, "redis-clients": 0.8}
    assert apply("--limit=redis-clients=80%", "--limit=cert-manager=14", f"--catalog={catalog}") == expected
    assert apply() == expected
    assert len(json.loads(peer.cli(*command, "-o", "json").stdout)["saved"]["unchanged"]) == len(expected)

    prometheus.series['redis_connected_clients{instance="a",pod="redis-0"}'] = lambda _: None
    try:
        wait_until(lambda: not prometheus.query('redis_connected_clients{instance="a"}'), 120, "the exporter is down")
        assert apply("--limit=redis-clients=70%") == expected | {"redis-clients": 0.7}
    finally:
        prometheus.series['redis_connected_clients{instance="a",pod="redis-0"}'] = constant(30)
    wait_until(lambda: prometheus.query('redis_connected_clients{instance="a"}'), 120, "the exporter is back")

    assert "cert-manager" not in apply("--skip=cert-manager")
    assert "cert-manager" not in apply()
    assert "cert-manager" in apply("--include=cert-manager")
    assert "cert-manager" not in apply("--skip=cert-manager")
    assert add_objective(peer, "cert-manager", prometheus.url, "queue_length", "--below=500").returncode == 0
    assert apply("--include=cert-manager")["cert-manager"] == 500
    assert apply("--group=eu").keys() == {*expected, "eu-cert-manager", "eu-redis-clients"}


def test_a_group_keeps_its_server_and_the_users_entries(
    prometheus: PrometheusServer, cluster: Cluster, tmp_path: Path
) -> None:
    cluster.start(1)
    (peer,) = cluster.running()

    def apply(url: str, *options: str, code: int = 0) -> dict[str, Any]:
        result = peer.cli("objective", "discover", "--prometheus", url, SECRET_OPTION, "--apply", *options)
        assert result.returncode == code, result.stderr
        return {name: view["objective"] for name, view in listed_objectives(peer).items()}

    give_secret(peer, prometheus.port)
    catalog = tmp_path / "catalog.yaml"
    catalog.write_text("resources: [{name: redis-clients, labels: [], used: queue_length, capacity: 1000}]")
    first = apply(prometheus.url, f"--catalog={catalog}")
    assert "queue_length" in first["redis-clients"]["source"]["query"]
    assert apply(prometheus.url) == first

    with PrometheusServer(tmp_path, {"queue_length": constant(1)}, history_seconds=60) as other:
        other.wait_for_scrapes(1)
        give_secret(peer, other.port)
        assert apply(other.url, code=5) == first
        assert apply(other.url, "--moved")["redis-clients"]["source"]["url"] == other.url
