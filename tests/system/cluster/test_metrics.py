"""Tests that /metrics of real peers is complete and valid, and reflects what happens in an experiment."""

import math
import subprocess
from collections.abc import Iterable
from typing import Final

from prometheus_client.parser import text_string_to_metric_families

from raftchaos.monitoring.metrics.catalog import METRICS
from raftchaos.monitoring.metrics.catalog.analytics import SERIES_METRICS
from tests.support.processes.cluster_driver import (
    Cluster,
    PeerProcess,
    Shop,
    command_line_of,
    orchestration,
    wait_until,
)
from tests.support.requirements import require_programs

Samples = dict[str, dict[tuple[tuple[str, str], ...], float]]

UNCHANGED: Final = {
    "raftchaos_node_drained": "nobody drains a node here",
    "raftchaos_halted": "nobody halts",
    "raftchaos_raft_disk_full": "no disk fills up",
    "raftchaos_raft_state_differs": "all peers have the same state",
    "raftchaos_insecure": "the peers have certificates",
    "raftchaos_oldest_request_age_seconds": "0 unless one is open when a second ends",
    "raftchaos_raft_observers": "all three vote",
    "raftchaos_raft_apply_lag_entries": "0 unless a peer is slow",
    "raftchaos_raft_member_lag_entries": "0 unless a peer is slow",
    "raftchaos_raft_snapshot_seconds": "there are too few entries for a snapshot",
    "raftchaos_operations_total": "the service is no database",
    "raftchaos_operation_failures_total": "as above",
    "raftchaos_operation_seconds": "as above",
    "raftchaos_failed_steps_total": "no step fails",
    "raftchaos_revert_failures_total": "no revert fails",
    "raftchaos_unconfirmed_reverts": "every revert is confirmed",
    "raftchaos_fault_mismatches": "world and undo journal agree",
    "raftchaos_orphaned_faults": "nothing outlives its lease",
    "raftchaos_anomalies_total": "an anomaly needs a quarter of an hour of traffic before it",
    "raftchaos_detection_seconds": "as above",
    "raftchaos_chaos_impact_severity": "as above",
    "raftchaos_predictions_total": "a forecast needs six minutes of traffic",
    "raftchaos_forecast_error_ratio": "as above",
    "raftchaos_forecast_coverage_ratio": "as above",
    "raftchaos_forecast_failures_total": "it is tried after five minutes",
    "raftchaos_analyst_stuck": "the analysts work",
    "raftchaos_recording_dropped_total": "nothing is lost",
    "raftchaos_notification_attempts_total": "nobody has a notifier",
    "raftchaos_notifications_pending": "as above",
    "raftchaos_notifications_dropped_total": "as above",
    "raftchaos_audit_lines_lost_total": "the disk takes every line",
}
"""The exported families that a short, successful experiment does not change, each with the reason."""
EMPTY: Final = {
    "raftchaos_cell_failing_since_timestamp_seconds",
    "raftchaos_schedule_skipping",
    "raftchaos_cell_weaker_since_timestamp_seconds",
    "raftchaos_service_broken",
    "raftchaos_suite_cell_result",
    "raftchaos_suite_cells",
    "raftchaos_suite_last_tested_timestamp_seconds",
    "raftchaos_suite_overdue",
    "raftchaos_suite_passed_ratio",
    "raftchaos_suite_tested_nothing",
    "raftchaos_objective_series",
    "raftchaos_objective_status",
    *(metric.name for metric in SERIES_METRICS),
}
"""The families without series at first, or without an objective, a failing cell, a suite run or a skipped schedule."""


def scrape(peer: PeerProcess) -> Samples:
    """Return each family's values by label set, without buckets and sums. A family must appear only once."""
    families = list(text_string_to_metric_families(peer.get("/metrics")))
    names = [family.name + ("_total" if family.type == "counter" else "") for family in families]
    assert len(set(names)) == len(names)
    values: Samples = {}
    for name, family in zip(names, families, strict=True):
        samples = [sample for sample in family.samples if family.type != "histogram" or sample.name.endswith("_count")]
        values[name] = {tuple(sorted(sample.labels.items())): sample.value for sample in samples}
    return values


def total(samples: Iterable[Samples], name: str, **labels: str) -> float:
    """Return the sum of a family's values with these labels, over all peers."""
    return sum(
        value
        for peer_samples in samples
        for label_pairs, value in peer_samples[name].items()
        if labels.items() <= dict(label_pairs).items() and not math.isnan(value)
    )


def test_every_metric_is_exported_and_moves_with_an_experiment(cluster: Cluster, shop: Shop) -> None:
    shop.start(3)
    steps = [
        {
            "name": "slow",
            "scenario": "latency",
            "durationSeconds": 12,  # The three peers must have read the fault back at the same time.
            "parameters": {"proxy": "web", "latencyMs": 300},
        },
        {
            "name": "limited",
            "scenario": "rate_limit",
            "durationSeconds": 3,
            "parameters": {"proxy": "web", "requestsPerSecond": 1},
        },
    ]
    task = cluster.submit(orchestration("parallel", steps))
    peers = cluster.running()
    during = wait_until(
        lambda: (
            (scrapes := [scrape(peer) for peer in peers])
            and total(scrapes, "raftchaos_observed_faults", fault="latency") == 3
            and scrapes
        ),
        15,
        "each peer has read its fault back",
    )
    assert total(during, "raftchaos_active_faults", fault="latency") == 3
    assert total(during, "raftchaos_desired_faults", fault="latency") == 3
    assert total(during, "raftchaos_task_status", task=task, status="running") == 3
    assert total(during, "raftchaos_step_status", task=task, status="running") == 3
    assert total(during, "raftchaos_blast_radius_nodes") == 3 * 3
    assert total(during, "raftchaos_raft_peer_connected") == 3 * 2
    assert total(during, "raftchaos_raft_quorum_margin") == 3
    assert 0 < max(peer_samples["raftchaos_lease_age_seconds"][()] for peer_samples in during) < 3
    view = cluster.wait_task(task, 40)
    assert view["verdict"] == "observed", view
    leader = cluster.leader()
    leader.kill()
    survivors = [peer for peer in peers if peer is not leader]
    next(child for child in survivors[0].children() if "raftchaos.analytics.analyst" in command_line_of(child)).kill()
    wait_until(lambda: cluster.leader(among=survivors), 15, "another one leads")
    after = wait_until(
        lambda: (
            (scrapes := [scrape(peer) for peer in survivors])
            and total(scrapes, "raftchaos_leader_changes_total") >= 2
            and total(scrapes, "raftchaos_endpoint_affected_total") > 0
            and total(scrapes, "raftchaos_process_restarts_total", component="analyst") == 1
            and total(scrapes, "raftchaos_health_score", component="total") > 0
            and not total(scrapes, "raftchaos_observed_faults")
            and scrapes
        ),
        40,
        "the change was counted, and nothing is on",
    )
    assert_moved([*during, *after])
    assert total(after, "raftchaos_active_faults") == 0
    assert total(after, "raftchaos_task_completed_total", result="observed", mode="parallel") == 2
    assert total(after, "raftchaos_fault_effect_total", fault="latency") > 0
    assert total(after, "raftchaos_rate_limit_violations_total") > 0
    delayed = total(after, "raftchaos_latency_injected_seconds")
    assert 0 < delayed <= total(after, "raftchaos_latency_observed_seconds")
    names = {peer.name: f"GET /{peer.name}" for peer in survivors}
    for peer, samples in zip(survivors, after, strict=True):
        assert total([samples], "raftchaos_endpoint_affected_total", endpoint=names[peer.name]) >= delayed / 4
    require_programs("promtool")
    text = survivors[0].get("/metrics")
    promtool = subprocess.run(
        ["promtool", "check", "metrics"], input=text, capture_output=True, text=True, timeout=30, check=False
    )
    assert promtool.returncode == 0, promtool.stdout + promtool.stderr


def assert_moved(scrapes: list[Samples]) -> None:
    """Assert that each scrape has exactly the catalog's families, and that all but `UNCHANGED` have a value."""
    for samples in scrapes:
        assert set(samples) == {metric.name for metric in METRICS}
    for metric in METRICS:
        if metric.name in EMPTY:
            continue
        values = [value for samples in scrapes for value in samples[metric.name].values()]
        assert values, f"{metric.name} is never exported"
        moved = any(value and not math.isnan(value) for value in values)
        assert moved or metric.name in UNCHANGED, f"{metric.name} never moved"
