"""Tests of which faults hide which series of an objective."""

from typing import Any

import numpy as np
import pytest

from raftchaos.analytics.objectives.exposure import KnownHosts, exposure_of
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.resources.catalog import built_in_entries
from raftchaos.analytics.resources.queries import objective_query
from raftchaos.analytics.results.views import InsightStatus, NoInsightReason
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource
from raftchaos.faults.spec.registry import storage_moved_by
from tests.support.analytics.objectives import (
    NOW,
    Shape,
    SimulatedObjectives,
    fit,
    history,
    line,
    objective,
    readings,
)


def fault(fault_type: str, start: float = 0.0, **reach: Any) -> KnownFault:
    sets = {name: frozenset(values) for name, values in reach.items()}
    return KnownFault("run", start, moved_storage=storage_moved_by([fault_type]), **sets)


def is_moved(query: str, by: KnownFault, kind: str = "saturation", **labels: str) -> bool:
    source = PrometheusSource("http://prometheus", query)
    exposure = exposure_of(Objective(name="a", kind=ObjectiveKind(kind), source=source), labels)
    return exposure.is_moved_by(by, KnownHosts(of_peers=frozenset({"web1", "10.0.0.1", "db1", "10.0.0.2"})))


@pytest.mark.parametrize(
    ("resource", "moving_faults"),
    [
        ("disks", {"disk_fill", "a_plug_in"}),
        ("inodes", {"disk_fill", "a_plug_in"}),
        ("volumes", {"disk_fill", "a_plug_in"}),
        ("host-memory", {"disk_fill", "pod_kill", "a_plug_in"}),
        ("container-memory", {"disk_fill", "pod_kill", "a_plug_in"}),
        ("postgres-connections", {"disk_fill", "pod_kill", "partition", "latency", "a_plug_in"}),
    ],
)
def test_a_resource_is_hidden_only_by_the_faults_that_can_move_it(resource: str, moving_faults: set[str]) -> None:
    query = objective_query(next(entry for entry in built_in_entries() if entry.name == resource))
    fault_types = ("disk_fill", "pod_kill", "partition", "latency", "a_plug_in")
    assert {name for name in fault_types if is_moved(query, fault(name))} == moving_faults


@pytest.mark.parametrize("query", ["node_disk_io_now", "rate(node_disk_written_bytes_total[1m])", "depth", "a[$x]"])
def test_any_fault_moves_a_load_or_an_unknown_query(query: str) -> None:
    assert is_moved(query, fault("latency"))


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        ({"instance": "web1.example.com:9100"}, True),
        ({"instance": "10.0.0.1:9100"}, True),
        ({"instance": "localhost:9100"}, True),
        ({"instance": "[::1]:9100"}, True),
        ({}, True),
        ({"instance": "node-exporter:9100"}, True),
        ({"instance": "192.168.7.1:9100"}, True),
        ({"instance": "redis://web1:6379"}, True),
        ({"instance": "10.244.0.7:9100", "namespace": "shop"}, True),
        ({"instance": "db1:9100"}, False),
        ({"instance": "10.0.0.2:9100"}, False),
        ({"node": "db1", "namespace": "shop"}, False),
    ],
)
def test_a_fault_hides_the_resources_of_its_own_host(labels: dict[str, str], expected: bool) -> None:
    on_web1 = fault("disk_fill", hosts=["web1", "10.0.0.1"])
    assert is_moved("node_filesystem_free_bytes", on_web1, **labels) == expected
    assert is_moved("rate(node_cpu_seconds_total[1m])", on_web1, **labels) == expected
    assert is_moved("request_seconds", on_web1, "latency", **labels)


def test_an_address_says_nothing_about_a_host_that_is_known_only_by_name() -> None:
    assert is_moved("node_filesystem_free_bytes", fault("disk_fill", hosts=["web1"]), instance="10.0.0.2:9100")


def test_a_confined_fault_hides_only_its_namespaces() -> None:
    in_shop = fault("pod_kill", namespaces=["shop"])
    assert is_moved("errors", in_shop, "errors", namespace="shop")
    assert is_moved("errors", in_shop, "errors", namespace="ingress", exported_namespace="shop")
    assert is_moved('sum(errors{namespace="batch"}) / sum(requests)', in_shop, "errors")
    assert not is_moved("errors", in_shop, "errors", namespace="batch")
    assert not is_moved('sum(errors{namespace="batch"})', in_shop, "errors")


def test_the_namespace_of_an_exporter_says_nothing_about_what_it_measures() -> None:
    in_shop = fault("pod_kill", namespaces=["shop"])
    assert is_moved("probe_duration_seconds", in_shop, "latency", namespace="monitoring")
    assert is_moved("node_memory_Active_bytes", in_shop, namespace="monitoring")
    assert not is_moved("node_namespace_pod_container:container_memory_rss", in_shop, namespace="batch")


@pytest.mark.parametrize(
    ("hosts", "peer_hosts", "hidden"),
    [
        (["alias", "db1"], ["web1"], {"alias", "db1"}),
        (["alias", "db1"], ["web1", "db1"], {"alias"}),
        (["web1", "db1"], ["web1"], {"web1"}),
    ],
)
def test_a_filled_disk_raises_no_warning_whatever_its_host_is_called(
    hosts: list[str], peer_hosts: list[str], hidden: set[str]
) -> None:
    def filling(times: Any) -> Any:
        return line(20)(times) + np.maximum(0, times) / 30

    tracker = SimulatedObjectives()
    tracker.set_peer_hosts(frozenset(peer_hosts))
    tracker.set_objectives([objective("disk", below=90)])
    tracker.set_faults([fault("disk_fill", NOW, hosts=["web1"])])
    shapes = dict.fromkeys(hosts, filling)
    for message in history("disk", shapes, 7200):
        tracker.add_readings(message)
    fit(tracker)
    tracker.add_readings(readings("disk", shapes, 0, 1200))
    fit(tracker, NOW + 1200)
    for series in tracker.get("disk").active_series:
        if series.labels["host"] in hidden:
            assert series.missing is NoInsightReason.FAULT_ACTIVE
        else:
            assert series.insight is not None
            assert series.insight.status is InsightStatus.APPROACHING


def tracking(name: str, shape: Shape) -> SimulatedObjectives:
    tracker = SimulatedObjectives()
    tracker.set_objectives([objective(name, below=90)])
    for message in history(name, {"a": shape}, 7200):
        tracker.add_readings(message)
    fit(tracker)
    return tracker


def state_after(tracker: SimulatedObjectives, name: str, shape: Shape, seconds: int) -> Any:
    tracker.add_readings(readings(name, {"a": shape}, 0, seconds))
    fit(tracker, NOW + seconds)
    (series,) = tracker.get(name).analysis().series
    return series.insight.status if series.insight else series.missing


@pytest.mark.parametrize(
    ("fault_type", "expected"), [("partition", InsightStatus.APPROACHING), ("pod_kill", NoInsightReason.FAULT_ACTIVE)]
)
def test_a_leak_is_announced_during_a_fault_that_cannot_cause_it(fault_type: str, expected: str) -> None:
    def leak(times: Any) -> Any:
        return line(20)(times) + np.maximum(0, times) / 30

    tracker = tracking("memory", leak)
    tracker.set_faults([fault(fault_type, NOW)])
    assert state_after(tracker, "memory", leak, 1200) == expected


def test_a_warning_lasts_through_a_fault_while_the_rise_goes_on() -> None:
    def rise(times: Any) -> Any:
        return line(60)(times) + np.maximum(times, -1800) / 60

    tracker = tracking("memory", rise)
    tracker.set_faults([fault("memory_pressure", NOW + 1)])
    for seconds in (60, 1200, 1500):
        assert state_after(tracker, "memory", rise, seconds) is InsightStatus.APPROACHING


def test_a_warning_ends_with_its_evidence_and_leaves_the_series_blind() -> None:
    def rise_that_ends(times: Any) -> Any:
        return line(60)(times) + np.clip(times, -1800, 0) / 60

    tracker = tracking("memory", rise_that_ends)
    tracker.set_faults([fault("memory_pressure", NOW + 1)])
    assert state_after(tracker, "memory", rise_that_ends, 60) is InsightStatus.APPROACHING
    for seconds in (1200, 1800):
        assert state_after(tracker, "memory", rise_that_ends, seconds) is NoInsightReason.FAULT_ACTIVE
    assert tracker.get("memory").analysis().series[0].blind_since == NOW + 1200
    tracker.set_faults([KnownFault("run", NOW + 1, NOW + 1800)])
    state_after(tracker, "memory", rise_that_ends, 3600)
    assert tracker.get("memory").analysis().series[0].blind_since is None
