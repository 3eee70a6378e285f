"""Tests of /metrics: it matches the state, has every series from the start, and is bounded."""

import math
from pathlib import Path

import pytest
from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from docs.pages.metrics import RUNNING, uses
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus
from raftchaos.analytics.results.objectives import SeriesAnalysis
from raftchaos.analytics.results.views import Crossing, Insight, InsightStatus, NoInsightReason
from raftchaos.client.messages.cluster import StateDifference
from raftchaos.client.messages.faults import ActiveFault
from raftchaos.cluster.leases.node_lease import NodeLease
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state_machine import commands
from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.counters.interface import Meter
from raftchaos.common.events import Event, EventType
from raftchaos.common.runs import RunId
from raftchaos.experiments.schedules import Firing, Freeze, Schedule, ScheduleTiming
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.measurements.operations import Operation
from raftchaos.measurements.traffic_totals import TrafficTotals
from raftchaos.monitoring.live_events import LiveEvents
from raftchaos.monitoring.metrics.catalog import METRICS, max_series
from raftchaos.monitoring.metrics.catalog.metric import DynamicLabel
from raftchaos.monitoring.metrics.counts import PeerCounters
from raftchaos.monitoring.metrics.exposition import MetricsExporter
from raftchaos.monitoring.metrics.families import Family, render
from raftchaos.monitoring.metrics.problem_series import problem_families
from raftchaos.monitoring.peer_health import DriftReport, PeerHealth
from tests.support.analytics.analyzed_series import DAY, FILLING, NOW, SERIES, analyze
from tests.support.core.state_machine_driver import finish_command, orchestration, step
from tests.support.fakes.fake_metrics_source import NOW_MS, TERM, FakeMetricsSource, FixedClock, large_cluster_source

Key = tuple[str, tuple[tuple[str, str], ...]]


def scrape(metrics: MetricsExporter) -> dict[Key, float]:
    """Return the samples by name and labels. Fail if a family or a sample occurs twice."""
    samples: dict[Key, float] = {}
    families = list(text_string_to_metric_families(metrics.capture()()))
    assert len({family.name for family in families}) == len(families)
    for family in families:
        for sample in family.samples:
            key = (sample.name, tuple(sorted(sample.labels.items())))
            assert key not in samples
            samples[key] = sample.value
    return samples


def key(name: str, **labels: str) -> Key:
    return name, tuple(sorted(labels.items()))


@pytest.fixture
def source() -> FakeMetricsSource:
    fake_source = FakeMetricsSource()
    fake_source.do(commands.LeaderStarted(TERM, "node-1"))
    fake_source.register("node-1", "node-2")
    return fake_source


@pytest.fixture
def counts() -> PeerCounters:
    return PeerCounters()


@pytest.fixture
def metrics(source: FakeMetricsSource, counts: PeerCounters) -> MetricsExporter:
    return MetricsExporter(source, FixedClock(), counts)


def rendered_samples(family: Family) -> list[Sample]:
    (parsed,) = text_string_to_metric_families(render(family).decode())
    return parsed.samples


def test_every_metric_of_the_catalog_is_exported_and_no_other(metrics: MetricsExporter) -> None:
    families = {
        family.name + ("_total" if family.type == "counter" else ""): family
        for family in text_string_to_metric_families(metrics.capture()())
    }
    assert set(families) == {metric.name for metric in METRICS}
    for metric in METRICS:
        assert families[metric.name].type == metric.type
        assert families[metric.name].documentation == metric.description
        for sample in families[metric.name].samples:
            assert set(sample.labels) - {"le"} == set(metric.labels)
            for label, values in metric.labels.items():
                assert isinstance(values, DynamicLabel) or sample.labels[label] in values


def test_every_known_value_is_there_from_the_start_with_0(metrics: MetricsExporter) -> None:
    samples = scrape(metrics)
    for metric in METRICS:
        if metric.type == "counter" and metric.labels and all(isinstance(v, tuple) for v in metric.labels.values()):
            series = [value for (name, _), value in samples.items() if name == metric.name]
            size = 1
            for values in metric.labels.values():
                size *= len(values)
            assert len(series) == size
            if not metric.name.startswith(("raftchaos_process_", "raftchaos_chaos_events_")):
                assert not any(series), metric.name
    assert samples[key("raftchaos_failed_steps_total")] == 0
    assert samples[key("raftchaos_node_heartbeat_total", node="node-2")] == 0


def test_nodes_are_one_gauge_a_status_and_end_with_the_node(
    source: FakeMetricsSource, metrics: MetricsExporter, counts: PeerCounters
) -> None:
    source.do(commands.NodeFailed(TERM, "node-2", 1))
    counts.heartbeat("node-2")
    samples = scrape(metrics)
    assert samples[key("raftchaos_node_status", node="node-2", status="failed")] == 1
    assert samples[key("raftchaos_node_status", node="node-2", status="active")] == 0
    assert samples[key("raftchaos_node_heartbeat_total", node="node-2")] == 1
    source.do(commands.RemoveNode("node-2"))
    assert not [name for name, labels in scrape(metrics) if ("node", "node-2") in labels]


def test_an_observer_exports_no_series_of_other_nodes(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    source.name = "node-4"
    source.register("node-4")
    samples = scrape(metrics)
    assert {value for _, labels in samples for label, value in labels if label == "node"} == {"node-4"}
    assert samples[key("raftchaos_node_status", node="node-4", status="active")] == 1
    assert samples[key("raftchaos_is_voter")] == 0
    source.register("node-5", "node-6")
    assert scrape(metrics).keys() == samples.keys()


def test_the_metrics_of_the_peer_and_of_raft(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    samples = scrape(metrics)
    assert samples[key("raftchaos_leader_term")] == TERM
    assert samples[key("raftchaos_is_leader")] == 1
    assert samples[key("raftchaos_raft_quorum")] == 1
    assert samples[key("raftchaos_raft_voters_reachable")] == 2
    assert samples[key("raftchaos_raft_quorum_margin")] == 0
    assert samples[key("raftchaos_raft_peer_connected", node="node-1", peer="node-2")] == 1
    assert samples[key("raftchaos_raft_peer_connected", node="node-1", peer="node-3")] == 0
    assert samples[key("raftchaos_raft_applied_index")] == 8
    assert samples[key("raftchaos_raft_apply_lag_entries")] == 1
    assert samples[key("raftchaos_raft_log_entries")] == 7
    assert samples[key("raftchaos_raft_election_timeout_seconds")] == 0.3
    assert math.isnan(samples[key("raftchaos_lease_age_seconds")])
    assert samples[key("raftchaos_process_open_fds", component="main")] == 20
    assert samples[key("raftchaos_process_restarts_total", component="proxy")] == 1
    assert samples[key("raftchaos_process_cpu_seconds_total", component="main")] == 1.5
    assert samples[key("raftchaos_process_resident_memory_bytes", component="proxy")] == 0
    assert samples[key("raftchaos_halted")] == 0
    source.halts.append(HaltRecord("h-1", "", "node-1", NOW_MS))
    assert scrape(metrics)[key("raftchaos_halted")] == 1


def test_a_running_task_shows_its_step_and_progress(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    source.submit("t-1")
    assert scrape(metrics)[key("raftchaos_tasks", status="pending")] == 1
    source.run_first_step("t-1")
    samples = scrape(metrics)
    assert samples[key("raftchaos_task_status", task="t-1", status="running")] == 1
    assert samples[key("raftchaos_task_status", task="t-1", status="failed")] == 0
    assert samples[key("raftchaos_orchestration_step", task="t-1")] == 1
    assert samples[key("raftchaos_running_tasks", mode="parallel")] == 1
    assert samples[key("raftchaos_running_tasks", mode="sequential")] == 0
    assert samples[key("raftchaos_orchestration_iteration", task="t-1")] == 1
    assert samples[key("raftchaos_orchestration_duration_seconds", task="t-1")] == 5
    assert samples[key("raftchaos_step_status", task="t-1", status="running")] == 1
    assert samples[key("raftchaos_step_status", task="t-1", status="waiting")] == 1
    assert samples[key("raftchaos_blast_radius_nodes")] == 1
    assert samples[key("raftchaos_blast_radius_limit_nodes")] == 2
    # Half of one of two steps on one of two nodes.
    assert samples[key("raftchaos_orchestration_progress", task="t-1")] == pytest.approx(0.125)


def test_an_ended_task_counts_by_its_result(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    source.submit("t-1", mode="sequential")
    source.do(commands.CancelTask("t-1"))
    source.do(finish_command(source.state, "t-1"))
    samples = scrape(metrics)
    assert samples[key("raftchaos_task_completed_total", result="cancelled", mode="sequential")] == 1
    assert samples[key("raftchaos_task_status", task="t-1", status="cancelled")] == 1
    assert samples[key("raftchaos_tasks", status="cancelled")] == 1
    assert not [name for name, labels in samples if "progress" in name and ("task", "t-1") in labels]


@pytest.mark.parametrize("counter", ["raftchaos_task_completed_total", "raftchaos_notifications_dropped_total"])
def test_a_replicated_counter_is_exported_once_the_peer_has_caught_up(
    source: FakeMetricsSource, metrics: MetricsExporter, monkeypatch: pytest.MonkeyPatch, counter: str
) -> None:
    def is_exported(*, ready: bool) -> bool:
        monkeypatch.setattr(source, "health", lambda: PeerHealth(live=True, ready=ready))
        return any(name == counter for name, _ in scrape(metrics))

    assert not is_exported(ready=False)
    assert is_exported(ready=True)
    assert is_exported(ready=False), "a later election does not lower the counter"


def test_series_of_tasks_are_bounded(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    for number in range(limits.MAX_TASK_SERIES + 20):
        source.submit(f"t-{number}")
        source.do(commands.CancelTask(f"t-{number}"))
        source.do(finish_command(source.state, f"t-{number}"))
    for number in range(30):
        source.submit(f"u-{number}")
    samples = scrape(metrics)
    tasks = {dict(labels)["task"] for name, labels in samples if name == "raftchaos_task_status"}
    assert tasks == {f"t-{number}" for number in range(20, limits.MAX_TASK_SERIES + 20)}
    assert samples[key("raftchaos_tasks", status="pending")] == 30


def test_active_faults_and_fault_counters(
    source: FakeMetricsSource, metrics: MetricsExporter, counts: PeerCounters
) -> None:
    source.faults = [ActiveFault("r", "latency", "proxy:p"), ActiveFault("r", "of the future", "x")]
    counts.fault_injected("latency")
    counts.fault_injected("' or a flood of names")
    counts.fault_effect("latency", 12)
    counts.step_failed()
    counts.event("taskStatus")
    counts.event("unheard of")
    samples = scrape(metrics)
    assert samples[key("raftchaos_active_faults", fault="latency")] == 1
    assert samples[key("raftchaos_active_faults", fault="other")] == 1
    assert samples[key("raftchaos_fault_injections_total", fault="latency")] == 1
    assert samples[key("raftchaos_fault_injections_total", fault="other")] == 1
    assert samples[key("raftchaos_fault_effect_total", fault="latency")] == 12
    assert samples[key("raftchaos_failed_steps_total")] == 1
    assert samples[key("raftchaos_chaos_events_total", type="taskStatus")] == 1
    assert samples[key("raftchaos_chaos_events_total", type="other")] == 1


def test_histograms_add_up(metrics: MetricsExporter, counts: PeerCounters) -> None:
    for seconds in (0.001, 0.003, 0.7, 99.0, -1.0):
        counts.committed(seconds)
    counts.loop_late(0.02)
    samples = scrape(metrics)
    assert samples[key("raftchaos_raft_commit_seconds_bucket", le="0.001")] == 2
    assert samples[key("raftchaos_raft_commit_seconds_bucket", le="1.0")] == 4
    assert samples[key("raftchaos_raft_commit_seconds_bucket", le="+Inf")] == 5
    assert samples[key("raftchaos_raft_commit_seconds_count")] == 5
    assert samples[key("raftchaos_raft_commit_seconds_sum")] == pytest.approx(99.704)
    assert samples[key("raftchaos_event_loop_lag_seconds_count")] == 1


def test_peer_counters_implement_every_method_of_the_meter() -> None:
    assert {name for name in vars(Meter) if not name.startswith("_")} <= vars(PeerCounters).keys()


def test_the_lease_is_as_old_as_the_ping_that_renewed_it(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    source.lease = NodeLease()
    source.lease.on_pong(source.lease.ping(98.5), 0, 99.0)
    assert scrape(metrics)[key("raftchaos_lease_age_seconds")] == 1.5


def test_only_a_leader_reports_lagging_members(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    assert not [name for name, _ in scrape(metrics) if name == "raftchaos_raft_member_lag_entries"]
    source.members_behind = {"node-2": 3}
    assert scrape(metrics)[key("raftchaos_raft_member_lag_entries", node="node-2")] == 3


def test_the_leader_reports_a_schedule_that_keeps_skipping_unless_a_user_has_asked_for_that() -> None:
    ran = Firing(1, task="t")
    skipped = Firing(2, reason="a warning")
    frozen = Firing(10, reason="a freeze")
    schedule = Schedule("", orchestration("parallel", step("one", 1)), ScheduleTiming("* * * * *"))
    schedules = {
        "twice": replace(schedule, firings=(ran, skipped, skipped)),
        "without-history": replace(schedule, firings=(skipped,), history_limit=1),
        "once": replace(schedule, firings=(ran, skipped)),
        "new": schedule,
        "again-running": replace(schedule, firings=(skipped, skipped, ran)),
        "frozen": replace(schedule, firings=(ran, frozen, frozen)),
        "suspended": replace(schedule, firings=(skipped, skipped), suspended=True),
    }
    state = ClusterState(schedules=schedules, freezes={"f": Freeze("f", 5, 15, "")})
    *_, skipping = problem_families(state, 20, is_leader=True, is_voter=True)
    samples = rendered_samples(skipping)
    assert [sample.labels["schedule"] for sample in samples] == ["twice", "without-history"]
    *_, skipping = problem_families(state, 20, is_leader=False, is_voter=True)
    assert rendered_samples(skipping) == []


def test_a_peer_reports_only_whether_its_own_state_differs(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    assert scrape(metrics)[key("raftchaos_raft_state_differs")] == 0
    source.state_difference = StateDifference(7, nodes=("node-2",), majority=("node-1", "node-3"))
    assert scrape(metrics)[key("raftchaos_raft_state_differs")] == 0
    source.state_difference = StateDifference(7, nodes=("node-1",), majority=("node-2", "node-3"))
    assert scrape(metrics)[key("raftchaos_raft_state_differs")] == 1


def test_messages_that_never_reached_the_analyst_count_as_dropped(
    source: FakeMetricsSource, metrics: MetricsExporter
) -> None:
    source.dropped_analyst_messages = 3
    assert scrape(metrics)[key("raftchaos_recording_dropped_total", reason="queue")] == 3


def test_wanted_and_observed_faults_are_both_exported(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    source.drift_report = DriftReport(
        (
            ObservedFault("r", "latency", "proxy:a", True, ""),
            ObservedFault("r", "latency", "proxy:b", True, ObservedFault.MISSING),
            ObservedFault("r", "latency", "proxy:c", True, ObservedFault.DORMANT),
            ObservedFault("?", "packet_loss", "eth0", False, ObservedFault.LEFT_OVER),
        ),
        (ObservedFault.MISSING, ObservedFault.LEFT_OVER),
        1,
    )
    samples = scrape(metrics)
    assert samples[key("raftchaos_desired_faults", fault="latency")] == 2
    assert samples[key("raftchaos_observed_faults", fault="latency")] == 1
    assert samples[key("raftchaos_observed_faults", fault="packet_loss")] == 1
    assert samples[key("raftchaos_fault_mismatches", kind="missing")] == 1
    assert samples[key("raftchaos_fault_mismatches", kind="unreadable")] == 0
    assert samples[key("raftchaos_orphaned_faults")] == 1


def test_traffic_is_in_seconds(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    source.traffic = TrafficTotals(
        affected_by_endpoint={"GET /a": 3},
        rate_limited=2,
        request_latencies={"web": LogHistogram()},
        injected_delays=LogHistogram(),
    )
    for latency_ms in (3.0, 300.0, 300.0):
        source.traffic.request_latencies["web"].add(latency_ms)
    source.traffic.injected_delays.add(299.0)
    source.traffic.protocols["tls"] = 4
    samples = scrape(metrics)
    assert samples[key("raftchaos_latency_observed_seconds_bucket", proxy="web", le="0.005")] == 1
    assert samples[key("raftchaos_latency_observed_seconds_bucket", proxy="web", le="0.5")] == 3
    assert samples[key("raftchaos_latency_observed_seconds_sum", proxy="web")] == pytest.approx(0.603, rel=0.01)
    assert samples[key("raftchaos_latency_injected_seconds_count")] == 1
    assert samples[key("raftchaos_rate_limit_violations_total")] == 2
    assert samples[key("raftchaos_endpoint_affected_total", endpoint="GET /a")] == 3
    assert samples[key("raftchaos_endpoint_affected_total", endpoint="other")] == 0
    assert samples[key("raftchaos_protocol_events_total", protocol="tls")] == 4


def test_the_state_of_the_analyst_is_exported(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    detections = LogHistogram()
    detections.add(70_000)
    source.analyst.report = AnalystReport(
        forecast_coverage=0.75, forecast_failures={"modelFailed": 2}, detection_delays=detections.pack(), is_stuck=True
    )
    samples = scrape(metrics)
    assert samples[key("raftchaos_analyst_stuck")] == 1
    assert samples[key("raftchaos_forecast_coverage_ratio")] == 0.75
    assert samples[key("raftchaos_forecast_failures_total", reason="modelFailed")] == 2
    assert samples[key("raftchaos_detection_seconds_bucket", le="90.0")] == 1


def values_of(metrics: MetricsExporter, series: str) -> dict[str, float]:
    """Return the values of an analyzed series, by statistic, by component, or else by family."""
    values = {}
    for (name, label_pairs), value in scrape(metrics).items():
        labels = dict(label_pairs)
        if labels.get("series") == series:
            values[labels.get("statistic") or labels.get("component") or name.removeprefix("raftchaos_")] = value
    return values


def test_a_series_has_twelve_values(source: FakeMetricsSource, metrics: MetricsExporter) -> None:
    analyze(source, SERIES)
    assert values_of(metrics, SERIES.metric) == {
        "current": 0.03,
        "predicted": 0.05,
        "lower": 0.04,
        "upper": 0.06,
        "limit": 0.05,
        "forecast_horizon_seconds": 3 * DAY,
        "time_to_limit_seconds": 3 * DAY,
        "limit_warning": 1,
        "trend": 0.04,
        "seasonal": -0.01,
        "trend_slope": 0.001,
        "anomaly_severity": 0.5,
    }


@pytest.mark.parametrize(("requested", "alert"), [(True, "true"), (False, "false")])
def test_anomalies_are_marked_for_an_alert_on_request(
    source: FakeMetricsSource, metrics: MetricsExporter, requested: bool, alert: str
) -> None:
    analyze(source, SERIES, alert_on_anomalies=requested)
    labels = {"series": SERIES.metric, "metric": "", "proxy": "", "objective": "disks", "alert": alert}
    assert key("raftchaos_anomaly_severity", **labels) in scrape(metrics)


@pytest.mark.parametrize(
    ("insight", "warning", "seconds"),
    [
        (replace(FILLING, status=InsightStatus.BREACHED), 2, 0),
        (replace(FILLING, crossing=Crossing(NOW, None), due_at=NOW + 600), 2, 600),
        (replace(FILLING, status=InsightStatus.UNCERTAIN), 0, 3 * DAY),
        (replace(FILLING, status=InsightStatus.OK, crossing=None), 0, math.inf),
        (replace(FILLING, status=InsightStatus.OK, crossing=None, limit=None), 0, None),
    ],
)
def test_each_file_system_has_its_own_warning(
    source: FakeMetricsSource, metrics: MetricsExporter, insight: Insight, warning: int, seconds: float | None
) -> None:
    source.analyst.report = AnalystReport(insights=(insight, replace(FILLING, metric='disk_percent{mountpoint="/"}')))
    values = values_of(metrics, insight.metric)
    assert (values["limit_warning"], values.get("time_to_limit_seconds")) == (warning, seconds)


@pytest.mark.parametrize(
    ("reason", "status"), [(NoInsightReason.NO_RECENT_READINGS, "stale"), (NoInsightReason.MODEL_PENDING, "loading")]
)
def test_an_unknown_series_has_no_values_and_makes_its_objective_unknown(
    source: FakeMetricsSource, metrics: MetricsExporter, reason: NoInsightReason, status: str
) -> None:
    analyze(source, SERIES, SeriesAnalysis(metric="disks", current=None, last_reading_at=0, missing=reason))
    assert values_of(metrics, "disks") == {}
    assert key("raftchaos_objective_status", objective="disks", status=status) in scrape(metrics)


def test_an_objective_is_ok_only_while_it_is_collected_and_analyzed(
    source: FakeMetricsSource, metrics: MetricsExporter
) -> None:
    analyze(source, SERIES)
    assert key("raftchaos_objective_status", objective="disks", status="ok") in scrape(metrics)
    source.analyst.report = AnalystReport(is_stuck=True)
    assert key("raftchaos_objective_status", objective="disks", status="loading") in scrape(metrics)
    source.collection["disks"] = CollectionState(CollectionStatus.UNREACHABLE)
    assert key("raftchaos_objective_status", objective="disks", status="unreachable") in scrape(metrics)


def test_tasks_and_steps_are_timed_from_their_events(
    source: FakeMetricsSource, metrics: MetricsExporter, counts: PeerCounters
) -> None:
    events: list[Event] = []
    source.machine.events.subscribe(events.append)
    live = LiveEvents(counts)

    def deliver_events() -> None:
        while events:
            live.on_event(events.pop(0), source.state)

    source.submit("t-1", mode="sequential")
    run = source.run_first_step("t-1")
    deliver_events()
    source.do(commands.RunFinished(run, "node-1", 1, "failed", "broken", []), at_ms=NOW_MS + 8_000)
    deliver_events()
    source.do(commands.CancelTask("t-1"), at_ms=NOW_MS + 9_000)
    deliver_events()
    source.do(finish_command(source.state, "t-1"), at_ms=NOW_MS + 20_000)
    deliver_events()
    samples = scrape(metrics)
    assert samples[key("raftchaos_failed_steps_total")] == 1
    assert samples[key("raftchaos_step_duration_seconds_sum", result="failed")] == 8
    assert samples[key("raftchaos_task_duration_seconds_sum", mode="sequential")] == 20
    assert samples[key("raftchaos_task_duration_seconds_count", mode="parallel")] == 0
    assert samples[key("raftchaos_orchestration_duration_seconds", task="t-1")] == 20
    assert samples[key("raftchaos_chaos_events_total", type="taskStatus")] >= 3


def test_a_step_fails_at_its_first_node_and_ends_with_its_last(source: FakeMetricsSource, counts: PeerCounters) -> None:
    events: list[Event] = []
    source.machine.events.subscribe(events.append)
    live = LiveEvents(counts)
    counts_after_each_run = []
    source.register("node-3")
    source.submit("t-1")
    runs = {node: source.run_first_step("t-1", node) for node in ("node-1", "node-2", "node-3")}
    for node, status in (("node-2", "succeeded"), ("node-1", "failed"), ("node-3", "succeeded")):
        source.do(commands.RunFinished(runs[node], node, 1, status, "", []))
        while events:
            live.on_event(events.pop(0), source.state)
        counts_after_each_run.append((counts.failed_steps, counts.step_durations["failed"].cumulative()[-1]))
    assert counts_after_each_run == [(0, 0), (1, 0), (1, 1)]


@pytest.mark.parametrize("end", [commands.CancelTask("t-1"), commands.Halt("halt-1", "enough", "node-1")])
def test_a_step_that_a_person_ends_has_not_failed(
    source: FakeMetricsSource, counts: PeerCounters, end: commands.Command
) -> None:
    events: list[Event] = []
    source.machine.events.subscribe(events.append)
    live = LiveEvents(counts)
    source.submit("t-1")
    run = source.run_first_step("t-1")
    source.do(end)
    reason = source.state.runs[RunId.parse(run)].reason
    source.do(commands.RunFinished(run, "node-1", 1, "interrupted", reason, []))
    for event in events:
        live.on_event(event, source.state)
    assert counts.failed_steps == 0
    assert not any(histogram.cumulative()[-1] for histogram in counts.step_durations.values())


def test_leaders_that_take_over_are_counted(
    source: FakeMetricsSource, metrics: MetricsExporter, counts: PeerCounters
) -> None:
    LiveEvents(counts).on_event(Event(9, 0, EventType.LEADER_CHANGED, NOW_MS), source.state)
    assert scrape(metrics)[key("raftchaos_leader_changes_total")] == 1


def test_a_large_cluster_stays_below_the_bound_that_is_stated(counts: PeerCounters) -> None:
    source = large_cluster_source(limits.MAX_NODES, limits.MAX_FINISHED_TASKS, RUNNING)
    for number in range(limits.MAX_ENDPOINT_SERIES):
        source.traffic.affected_by_endpoint[f"GET /{number}"] = 1
    source.traffic.operations = [
        Operation("db", f"select t{n}", 1, 0, LogHistogram()) for n in range(limits.MAX_OPERATION_NAMES)
    ]
    proxies = ["other", *(f"proxy-{number}" for number in range(limits.MAX_EVENT_PROXIES))]
    source.traffic.request_latencies = {proxy: LogHistogram() for proxy in proxies}
    text = MetricsExporter(source, FixedClock(), counts).capture()()
    sample_lines = [line for line in text.splitlines() if not line.startswith("#")]
    bound = max_series(limits.MAX_NODES, RUNNING, limits.MAX_FINISHED_TASKS, limits.MAX_VOTERS)
    assert bound - limits.MAX_VOTERS <= len(sample_lines) <= bound  # This source has fewer voters than the maximum.
    assert len(text) < 1024 * 1024


def test_uses_are_read_from_dashboards_and_rules(tmp_path: Path) -> None:
    boards = tmp_path / "grafana" / "dashboards"
    rules = tmp_path / "deploy" / "prometheus"
    boards.mkdir(parents=True)
    rules.mkdir(parents=True)
    panel = '{"title": "Commits", "targets": [{"expr": "rate(raftchaos_raft_commit_seconds_bucket[1m])"}]}'
    (boards / "one.json").write_text(f'{{"panels": [{{"title": "Row", "panels": [{panel}]}}]}}')
    rule = "{alert: NoLeader, expr: sum(raftchaos_is_leader) == 0}"
    (rules / "rules.yml").write_text(f"groups: [{{name: raftchaos, rules: [{rule}]}}]")
    assert uses(tmp_path) == {
        "raftchaos_raft_commit_seconds": ["one: Commits"],
        "raftchaos_is_leader": ["alert NoLeader"],
    }
