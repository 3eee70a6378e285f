"""Tests of the timeline: what each watcher saw in each second."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion
from raftchaos.measurements.probe_failures import ServiceNotObservable, SlowResponse, UnexpectedStatus
from raftchaos.node.fanout import FanoutResult
from raftchaos.node.observation.report_collector import merge_interim_report
from raftchaos.probes.results.write_audit import WriteAuditStatus
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.verdicts.evaluation.samples import AssertionSource, ProbeSample, TaskSample
from raftchaos.verdicts.evaluation.service.series import ServiceSeries
from raftchaos.verdicts.report.charts import render_timeline
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.timeline import FaultSpan, ProbeState, WatcherRole, WatcherSeries
from raftchaos.verdicts.task_records.spans import MAX_LIVE_SECONDS
from raftchaos.verdicts.task_records.task_history import build_record
from tests.support.report.experiment_reports import START_MS
from tests.support.report.watched_reports import (
    CHECK,
    Script,
    checks,
    merged,
    samples_of,
    serves,
    service_probe,
    watched_report,
    watched_task,
)

SHOP = service_probe("shop", "db")
END_MS = START_MS + 20_000


def watchers(report: TaskReport) -> tuple[WatcherSeries, ...]:
    assert report.timeline is not None
    return report.timeline.watchers


def at[T](report: TaskReport, values: Sequence[T], *seconds: int) -> list[T]:
    return [values[(START_MS + 1000 * second - report.start_ms) // report.interval_ms] for second in seconds]


def test_a_service_that_fails_every_request_is_not_shown_as_well() -> None:
    _, report = watched_report((SHOP, serves(server_errors=10)))
    (shop,) = watchers(report)
    assert at(report, shop.states, -40, -1, 0, 9, 10) == [None, "ok", "bad", "bad", "ok"]
    assert at(report, shop.good, -1, 0, 10) == [10, 0, 10]
    assert at(report, shop.failed, -1, 0, 10) == [0, 10, 0]
    assert (report.probes[0].states, report.probes[0].total, report.probes[0].failed) == (shop.states, 500, 100)
    assert "failing for 10\N{NO-BREAK SPACE}s" in render_timeline(report)
    assert report.timeline is not None
    assert report.timeline.faults == (FaultSpan(report.task.steps[0].name, START_MS, START_MS + 10_000),)


@pytest.mark.parametrize(
    "script",
    [
        serves(good=3, server_errors=5, cut_off=2),
        serves(good=10, slowest_ms=3000, total_ms=30_000),
        serves(good=10, declined=9),
        serves(pending=4, oldest_pending_ms=8000),
    ],
)
def test_the_totals_are_those_of_the_judge(script: Script) -> None:
    watched = watched_task([SHOP])
    series = ServiceSeries(SHOP)
    series.set_runs(watched.task, watched.runs)
    for sample in samples_of(watched, {0: script}):
        series.on_sample(END_MS, "node-1", sample.sample)
    (judgment,) = series.judgments()
    _, report = watched_report((SHOP, script))
    (shop,) = watchers(report)
    assert (shop.requests_since_fault, shop.longest_wait_since_fault_ms) == (
        judgment.requests,
        judgment.longest_wait_ms,
    )
    assert (sum(shop.failed), sum(shop.late)) == (judgment.requests.failed, judgment.requests.late)
    assert at(report, shop.states, 5) == [ProbeState.BAD]


def test_what_was_not_read_or_not_observed_is_not_shown_as_well() -> None:
    def lost(second: int) -> ProbeSample:
        sample = serves(0)(second)
        return sample if second < 5 else replace(sample, service_activity=None, failure=ServiceNotObservable("gone"))

    _, report = watched_report((SHOP, lost))
    assert at(report, watchers(report)[0].states, 4, 5) == [ProbeState.QUIET, ProbeState.UNKNOWN]
    assert "without readable requests" in render_timeline(report)


def test_each_watcher_has_its_own_series_over_all_nodes() -> None:
    """The judge also counts the second that ends as the log learns of the fault."""
    watched = watched_task([SHOP, service_probe("front", "shop", "caller"), CHECK])
    on_first = samples_of(watched, {0: serves(), 1: serves(), 2: checks(SlowResponse(1500, 1000))})
    on_second = samples_of(watched, {1: serves(server_errors=4)})
    records = [
        build_record(node, "1", watched, END_MS, samples, {}) for node, samples in (("a", on_first), ("b", on_second))
    ]
    _, report = merged(watched, records)
    assert [(series.role, series.service, series.requests_since_fault) for series in watchers(report)] == [
        (WatcherRole.TESTED, "shop", RequestCounts(210)),
        (WatcherRole.CALLER, "front", RequestCounts(360, failed=40)),
        (WatcherRole.CHECK, None, RequestCounts(20, late=10)),
    ]


def test_an_audit_has_the_jobs_that_finished_in_each_second() -> None:
    watched = watched_task([])
    audit = WriteAuditSpec(read="http://shop/jobs")
    experiment = replace(
        watched.task.orchestration,
        load=(ResolvedLoad("jobs", LoadParameters(url="http://shop/jobs", requests_per_second=1.0, audit=audit)),),
        assertions=(ResolvedAssertion(AssertionKind.AUDIT, 0.0, "jobs"),),
    )
    watched = replace(watched, task=replace(watched.task, orchestration=experiment))
    samples = [
        TaskSample(
            watched.task.id,
            AssertionSource(0),
            ProbeSample(START_MS + 1000 * second, ((0, 0),), write_audit=WriteAuditStatus(log, 0, 1, done=done)),
        )
        for second, (log, done) in enumerate([("a", 2), ("a", 2), ("a", 7), ("b", 1)])
    ]
    _, report = merged(watched, [build_record("a", "1", watched, END_MS, samples, {})])
    (jobs,) = watchers(report)
    assert (jobs.role, at(report, jobs.done, 0, 1, 2, 3)) == (WatcherRole.AUDIT, [2, 0, 5, 1])


def test_a_long_task_has_wider_intervals_and_exact_totals() -> None:
    _, report = watched_report((SHOP, serves(server_errors=10)), seconds=2000)
    (shop,) = watchers(report)
    assert len(shop.good) <= 600
    assert shop.requests_since_fault == RequestCounts(20_010, failed=100)


def test_a_running_task_has_a_timeline_with_its_active_fault() -> None:
    watched = watched_task([SHOP])
    _, finished = watched_report((SHOP, serves()))
    watched = replace(watched, runs=(replace(watched.runs[0], ended_ms=0),))
    until_ms = START_MS + 5000
    record = build_record(
        "a", "1", watched, until_ms, samples_of(watched, {0: serves(cut_off=1)}, 5), {}, MAX_LIVE_SECONDS
    )
    report = merge_interim_report("a", record, FanoutResult({}, {}), finished.task, until_ms)
    assert report.timeline is not None
    assert [span.end_ms for span in report.timeline.faults] == [None]
    assert at(report, watchers(report)[0].failed, -1, 4) == [0, 1]


def test_a_record_of_an_earlier_release_keeps_its_states_and_totals() -> None:
    watched = watched_task([SHOP, CHECK])
    samples = samples_of(watched, {0: serves(), 1: checks(UnexpectedStatus(503, ("200",)))})
    _, report = merged(watched, [replace(build_record("a", "0.5.0", watched, END_MS, samples, {}), watchers=())])
    shop, check = watchers(report)
    assert at(report, shop.states, 5) == at(report, report.probes[0].states, 5) == [ProbeState.OK]
    assert check.requests_since_fault == RequestCounts(20, failed=10)
