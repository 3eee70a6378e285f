"""Tests of how the nodes' records of a task are merged into a report."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.runs import Run
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.measurements.probe_failures import UnexpectedStatus
from raftchaos.measurements.traffic_bucket import REQUEST, PendingRequests, TrafficBucket
from raftchaos.probes.results.service_activity import ServiceActivity
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.results.report import ReportedTraffic
from raftchaos.verdicts.results.timeline import ProbeState
from raftchaos.verdicts.task_records.client_traffic import TrafficSecond, TrafficSelector, merge_clients
from raftchaos.verdicts.task_records.spans import BASELINE_SECONDS, MAX_RECORDED_SECONDS, SpanGrid
from raftchaos.verdicts.task_records.task_history import (
    TaskWithRuns,
    build_record,
    merge_traffic,
)
from tests.support.probe_results import RESOLVER_DOWN
from tests.support.report import experiment_reports
from tests.support.report.experiment_reports import START_MS


def test_the_requests_of_all_nodes_are_added_up() -> None:
    # The first report lacks the record of node-2.
    one_node = experiment_reports.failed_report().traffic
    two_nodes = experiment_reports.passed_report().traffic
    assert 40 < one_node.phases["before"].requests / one_node.phases["before"].seconds < 60
    assert 90 < two_nodes.phases["before"].requests / two_nodes.phases["before"].seconds < 110
    assert sum(count or 0 for count in two_nodes.requests) == sum(phase.requests for phase in two_nodes.phases.values())


def test_faults_show_in_the_seconds_in_which_they_were_active() -> None:
    report = experiment_reports.failed_report()
    slow_indexes = [index for index, value in enumerate(report.traffic.p50) if value is not None and value > 200]
    seconds = [(report.start_ms + index * report.interval_ms - START_MS) // 1000 for index in slow_indexes]
    assert seconds == list(range(30))
    assert report.traffic.phases["before"].failed == 0
    assert report.traffic.phases["faults"].failed > 0


def test_a_probe_is_bad_unknown_or_as_expected() -> None:
    report = experiment_reports.failed_report()
    traffic, http = report.probes
    start_index = (START_MS - report.start_ms) // 1000
    assert ProbeState.BAD not in traffic.states[: start_index + 30]
    assert ProbeState.BAD in traffic.states[start_index + 30 : start_index + 42]
    assert [http.states[start_index + offset] for offset in (34, 35, 50)] == [
        ProbeState.OK,
        ProbeState.BAD,
        ProbeState.UNKNOWN,
    ]
    assert http.states[0] is None
    assert (http.failed, http.not_run) == (2, 1)
    assert [(problem.node, problem.failure) for problem in http.failures] == [
        ("node-3", UnexpectedStatus(502, ("200",))),
        ("node-3", RESOLVER_DOWN),
    ]


def test_only_an_unobserved_second_of_a_service_is_a_check_that_could_not_run() -> None:
    task = experiment_reports.task("observed", (ResolvedProbe("shop", "service", {"service": "shop"}, {}),))
    samples = [
        TaskSample(task.id, ProbeSource(0), ProbeSample(START_MS + 1000 * second, ((0, 0),), service_activity=activity))
        for second, activity in enumerate((ServiceActivity(), None, ServiceActivity()))
    ]
    (probe,) = build_record("n", "1", TaskWithRuns(task, ()), START_MS + 3000, samples, {}).probes
    assert [span.unknown for span in probe.spans] == [0, 1, 0]


def test_the_time_to_detect_begins_with_the_fault() -> None:
    traffic, http = experiment_reports.failed_report().probes
    assert (traffic.detected_ms, http.detected_ms) == (None, 34_980)


def test_nodes_without_a_record_are_named() -> None:
    report = experiment_reports.failed_report()
    assert [node.name for node in report.nodes] == ["node-1", "node-3"]
    assert [(node.name, node.reason) for node in report.missing_nodes] == [("node-2", "it did not answer within 8 s")]


def test_without_any_record_the_report_has_what_the_cluster_keeps() -> None:
    report = experiment_reports.report_without_records()
    assert report.task.verdict == "passed"
    assert report.experiment is None
    assert {node.name for node in report.missing_nodes} == {"node-1", "node-2"}


def test_a_report_has_no_secrets() -> None:
    parameters = {
        "url": "http://me:pass@shop:80/a@b?key=1",
        "headers": {"Authorization": "Bearer token"},
        "body": "pin=1",
        "method": "POST",
    }
    report = experiment_reports.passed_report_with(ResolvedProbe("secret", "http", parameters, {}))
    assert report.experiment is not None
    assert report.experiment.steady_state[0].parameters == {
        "url": "http://(hidden)@shop:80/a@b?(hidden)",
        "headers": {"Authorization": "(hidden)"},
        "body": "(hidden)",
        "method": "POST",
    }


def test_a_record_has_no_secrets_of_loads() -> None:
    parameters = LoadParameters(
        url="http://me:pass@shop/", headers={"Cookie": "id=1"}, body="pin=1", requests_per_second=5.0
    )
    task = experiment_reports.task("loaded")
    orchestration = replace(task.orchestration, load=(ResolvedLoad("shoppers", parameters),))
    task_with_runs = build_record(
        "n", "1", TaskWithRuns(replace(task, orchestration=orchestration), ()), START_MS, (), {}
    ).task_with_runs
    assert task_with_runs is not None
    (load,) = task_with_runs.task.orchestration.load
    assert (load.parameters.url, load.parameters.headers) == ("http://(hidden)@shop/", {"Cookie": "(hidden)"})
    assert (load.parameters.body, load.parameters.requests_per_second) == ("(hidden)", 5.0)


def _run(start_seconds: float, end_seconds: float) -> Run:
    times_ms = {"active_ms": START_MS + int(1000 * start_seconds), "ended_ms": START_MS + int(1000 * end_seconds)}
    return Run(RunId("t", 1, 0, "n", 1), RunStatus.SUCCEEDED, "n", **times_ms)


def test_the_figures_under_faults_leave_out_a_pause_and_agree() -> None:
    task = experiment_reports.task("paused")
    page = ResolvedProbe("page", "http", {"url": "http://shop/"}, {})
    task = replace(task, orchestration=replace(task.orchestration, steady_state=(page,), load=()))
    runs = (_run(0.5, 7.5), _run(47.5, 54.5))
    samples = []
    for at_ms in range(START_MS, START_MS + 60_000, 1000):
        is_slow = any(run.active_ms <= at_ms < run.ended_ms for run in runs)
        check = ProbeSample(at_ms, ((1, 0),), duration_ms=350 if is_slow else 50)
        samples.append(TaskSample(task.id, ProbeSource(0), check))
    task_with_runs = TaskWithRuns(task, runs)
    record = build_record("n", "1", task_with_runs, START_MS + 60_000, samples, {})
    (client,) = merge_clients(task.orchestration, [record.clients])
    traffic = merge_traffic(SpanGrid.for_task(task, START_MS + 60_000), [record], task_with_runs)
    for totals in (client.periods["faults"], traffic.phases["faults"]):
        assert (totals.requests, totals.p50) == (14, pytest.approx(350, rel=0.02))


def _merged_traffic(*seconds: tuple[int, int, float], live: bool = False) -> ReportedTraffic:
    """Return a report's traffic for seconds given as (requests, failures, age of the oldest open request)."""
    task = experiment_reports.task("waits")
    ended_ms = START_MS + 1000 * len(seconds)
    task_with_runs = TaskWithRuns(task, (_run(0, len(seconds)),))
    buckets = [
        TrafficBucket(
            0, counts={"type": {REQUEST: (requests, failed)}}, waiting=PendingRequests(int(oldest >= 5), oldest)
        ).encode()
        for requests, failed, oldest in seconds
    ]
    traffic_seconds = [
        TrafficSecond.from_bucket(START_MS + 1000 * index, bucket, TrafficSelector())
        for index, bucket in enumerate(buckets)
    ]
    records = [build_record("n", "1", task_with_runs, ended_ms, (), {TrafficSelector(): traffic_seconds})]
    return merge_traffic(SpanGrid.for_task(task, ended_ms), records, task_with_runs, live=live)


def test_a_live_report_shows_the_current_failure_rate() -> None:
    traffic = _merged_traffic(*[(10, 0, 0.0)] * 20, *[(10, 5, 0.0)] * 5, live=True)
    now = traffic.phases["now"]
    faults = traffic.phases["faults"]
    assert (faults.requests, faults.failed) == (250, 25)
    assert 0.4 < now.failed / now.requests <= 0.5


def test_a_late_request_counts_once_when_it_ends() -> None:
    traffic = _merged_traffic(*((3, 0, float(age)) for age in range(20)), (4, 1, 0.0))
    assert (traffic.phases["faults"].requests, traffic.phases["faults"].failed) == (64, 1)
    assert (traffic.stalled_intervals, traffic.phases["faults"].stalled_seconds) == ((), 0)


def test_a_service_that_hangs_shows_though_no_request_ends() -> None:
    healthy = (3, 0, 0.0)
    idle = (0, 0, 2.0)
    traffic = _merged_traffic(healthy, idle, healthy, *((0, 0, float(age)) for age in range(1, 9)), healthy)
    assert [index - BASELINE_SECONDS for index in traffic.stalled_intervals] == list(range(3, 11))
    faults = traffic.phases["faults"]
    assert (faults.failed, faults.stalled_seconds) == (0, 8)


def test_a_long_task_has_longer_spans_and_its_last_hours() -> None:
    task = experiment_reports.task("long")
    short = SpanGrid.for_task(task, START_MS + 60_000)
    assert (short.interval_ms, short.start_ms) == (1000, START_MS - BASELINE_SECONDS * 1000)
    day = SpanGrid.for_task(task, START_MS + 24 * 3600 * 1000)
    assert day.count <= 600
    assert day.count * day.interval_ms >= MAX_RECORDED_SECONDS * 1000


def test_a_load_begins_with_the_approval_of_its_task() -> None:
    load = ResolvedLoad("shoppers", LoadParameters(url="http://shop/", requests_per_second=5.0))
    task = experiment_reports.task("careful")
    approved_ms = START_MS + 3_600_000
    orchestration = replace(task.orchestration, load=(load,))
    spans = SpanGrid.for_task(replace(task, orchestration=orchestration, approved_ms=approved_ms), approved_ms + 60_000)
    assert (spans.interval_ms, spans.start_ms) == (1000, approved_ms)
