"""Tests of `ReportStore`: the record of an ended task is available at once, survives restarts, and is bounded."""

import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.faults.spec.resolved import Pod, PodRule
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.operations import Operation
from raftchaos.measurements.traffic_bucket import LOAD, REQUEST, PendingRequests, RequestTotals, TrafficBucket
from raftchaos.node.observation import report_store
from raftchaos.node.observation.report_store import ReportStore
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, probe, step
from tests.support.probe_results import STATUS_503

_ALL_TRAFFIC = ResolvedProbe("few fail", "traffic", {}, {"maxErrorRate": 0.01})


class StoreHarness:
    """A peer of a simulated cluster, with its report store."""

    def __init__(self, folder: Path) -> None:
        self.driver = StateMachineDriver()
        self.folder = folder
        self.samples: tuple[TaskSample, ...] = ()
        self.store = self.start()

    def start(self) -> ReportStore:
        clock: Any = SimpleNamespace(wall=lambda: self.driver.now_ms / 1000)
        peer: Any = SimpleNamespace(name="n1", machine=self.driver.machine, clock=clock)
        store = ReportStore(self.folder, peer, lambda: self.samples, lambda: {"web": "0.0.0.0:8080"})
        self.driver.machine.events.subscribe(store.on_event)
        return store

    def on_bucket(self, bucket: bytes) -> None:
        self.store.on_bucket(bucket, bucket)

    def run(self, task: str, **options: Any) -> None:
        """Run a task from its submission to its end."""
        self.driver.accept(task, orchestration(steady_state=(probe(), _ALL_TRAFFIC), **options))
        self.samples = (TaskSample(task, ProbeSource(0), ProbeSample(self.driver.now_ms, ((1, 1),), STATUS_503)),)
        self.on_bucket(TrafficBucket(1, counts={"type": {REQUEST: (50, 1)}}).encode())
        self.driver.until(lambda: task in self.driver.state.finished_tasks)


async def test_a_record_is_there_at_once_and_survives_a_restart(tmp_path: Path) -> None:
    harness = StoreHarness(tmp_path / "reports")
    harness.run("t")
    record = await harness.store.read("t")
    assert record is not None
    assert record.task_with_runs is not None
    assert [run.status for run in record.task_with_runs.runs] == ["succeeded"] * 3
    assert {run.targets for run in record.task_with_runs.runs} == {("proxy:web",)}
    assert record.probes[0].failures[0][1] == STATUS_503
    assert sum(traffic.requests for traffic in record.traffic) == 50
    assert await harness.start().read("t") == record
    assert await harness.store.read("never") is None
    harness.run("unreported", reporting_enabled=False)
    assert await harness.store.read("unreported") is None


async def test_a_task_that_follows_at_once_does_not_get_the_traffic_of_the_one_before(tmp_path: Path) -> None:
    harness = StoreHarness(tmp_path)
    harness.run("first")
    harness.run("second")
    record = await harness.store.read("second")
    assert record is not None
    assert sum(traffic.requests for traffic in record.traffic) == 50


async def test_a_running_task_has_a_partial_record(tmp_path: Path) -> None:
    harness = StoreHarness(tmp_path / "reports")
    harness.driver.accept("t", orchestration(steady_state=(probe(), _ALL_TRAFFIC)))
    harness.driver.until(lambda: any(run.active_ms for run in harness.driver.state.runs.values()))
    harness.samples = (TaskSample("t", ProbeSource(0), ProbeSample(harness.driver.now_ms, ((1, 1),), STATUS_503)),)
    harness.on_bucket(TrafficBucket(1, counts={"type": {REQUEST: (50, 1)}}).encode())
    record = await harness.store.read_unfinished("t", harness.driver.now_ms)
    assert record is not None
    assert record.task_with_runs is not None
    assert {run.status for run in record.task_with_runs.runs} == {"active"}
    assert sum(traffic.requests for traffic in record.traffic) == 50
    assert record.probes[0].failures[0][1] == STATUS_503
    assert not (tmp_path / "reports").exists(), "nothing is written before the end"
    assert await harness.store.read_unfinished("never", harness.driver.now_ms) is None


async def test_the_oldest_records_are_deleted_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_FINISHED_TASKS", 2)
    harness = StoreHarness(tmp_path)
    for age_rank, task in enumerate("abc"):
        harness.run(task)
        assert await harness.store.read(task) is not None
        os.utime(tmp_path / f"{task}.msgpack", (age_rank, age_rank))
    harness.run("d")
    assert await harness.store.read("d") is not None
    assert sorted(os.listdir(tmp_path)) == ["c.msgpack", "d.msgpack"]


async def test_a_url_that_grows_when_its_login_is_hidden_fits_the_record(tmp_path: Path) -> None:
    harness = StoreHarness(tmp_path)
    url = "http://a@shop/".ljust(limits.MAX_PROBE_TEXT_LENGTH, "x")
    resolved_load = ResolvedLoad("shoppers", LoadParameters(url=url, requests_per_second=1.0))
    harness.run("t", load=(resolved_load,))
    record = await harness.store.read("t")
    assert record is not None
    assert record.task_with_runs is not None
    assert (record.task_with_runs.task.orchestration.load[0].parameters.url or "").startswith("http://(hidden)@shop/x")


async def test_a_record_that_cannot_be_made_does_not_end_the_peer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(*_: object) -> None:
        raise ValueError("of a kind that nobody has thought of")

    harness = StoreHarness(tmp_path)
    monkeypatch.setattr(report_store, "build_record", broken)
    harness.run("t")
    assert await harness.store.read("t") is None
    monkeypatch.undo()
    harness.run("u")
    assert await harness.store.read("u") is not None


async def test_a_damaged_file_counts_as_missing(tmp_path: Path) -> None:
    harness = StoreHarness(tmp_path)
    harness.run("t")
    assert await harness.store.read("t") is not None
    (tmp_path / "t.msgpack").write_bytes(b"nonsense")
    assert await harness.store.read("t") is None


async def test_the_traffic_of_a_task_with_a_load_is_that_of_the_load(tmp_path: Path) -> None:
    harness = StoreHarness(tmp_path)
    parameters = LoadParameters(url="http://shop/", requests_per_second=1.0)
    experiment = orchestration(load=(ResolvedLoad("shoppers", parameters),))
    harness.driver.accept("t", experiment)
    harness.driver.pass_time(2)
    harness.on_bucket(TrafficBucket(1, counts={"type": {REQUEST: (50, 50)}}).encode())
    counts = {"type": {LOAD: (25, 5)}, "endpoint": {"load shoppers": (25, 5)}}
    harness.store.on_load_bucket("t/0", TrafficBucket(1, counts=counts, failures=((STATUS_503, 5),)).encode())
    harness.driver.finish("t")
    harness.store.on_load_bucket("t/0", TrafficBucket(2, counts=counts).encode())
    record = await harness.store.read("t")
    assert record is not None
    assert [(traffic.requests, traffic.failed) for traffic in record.traffic] == [(25, 5)]
    (client,) = record.clients
    assert [period.failures for period in client.periods] == [((STATUS_503, 5),)]


async def test_an_observed_entry_is_kept_apart_from_the_calls_to_a_dependency(tmp_path: Path) -> None:
    harness = StoreHarness(tmp_path)
    totals = {
        "web": RequestTotals(2, 1, LogHistogram(), PendingRequests()),
        "db": RequestTotals(40, 0, LogHistogram(), PendingRequests()),
    }
    units = {"web": CallUnit.REQUESTS, "db": CallUnit.QUERIES}
    bucket = TrafficBucket(1, counts={"type": {REQUEST: (42, 1)}}, proxies=totals, call_units=units).encode()
    harness.on_bucket(bucket)  # The baseline arrives before anybody knows which proxy will be observed.
    entry_probe = ResolvedProbe("users", "traffic", {"proxy": "web"}, {"maxErrorRate": 0.01})
    harness.driver.accept("t", orchestration(steady_state=(entry_probe,)))
    harness.on_bucket(bucket)
    record = await harness.store.read_unfinished("t", harness.driver.now_ms)
    assert record is not None
    assert sum(traffic.requests for traffic in record.traffic) == 4
    assert {(calls.proxy, calls.name, calls.requests) for calls in record.proxy_calls} == {
        ("web", CallUnit.REQUESTS, 4),
        ("db", CallUnit.QUERIES, 80),
    }


async def test_the_baseline_excludes_traffic_under_earlier_faults(tmp_path: Path) -> None:
    harness = StoreHarness(tmp_path)
    harness.run("t")
    harness.on_bucket(TrafficBucket(2, counts={"type": {REQUEST: (7, 0)}}).encode())
    harness.run("u")
    record = await harness.store.read("u")
    assert record is not None
    assert sum(traffic.requests for traffic in record.traffic) == 57


@pytest.mark.parametrize(("namespace", "proxies"), [("shop", {"web"}), ("", {"web", "ledger.bank:db"})])
async def test_the_readers_of_a_namespace_get_only_the_calls_that_its_task_has_intercepted(
    tmp_path: Path, namespace: str, proxies: set[str]
) -> None:
    harness = StoreHarness(tmp_path)
    pod_step = step("one", pod_rules=(PodRule("shop"),), pods=(Pod("shop", "web-1", "uid", "web", "n1"),))
    harness.driver.accept("t", orchestration("parallel", pod_step, namespace=namespace))
    harness.driver.until(lambda: any(run.active_ms for run in harness.driver.state.runs.values()))
    names = ("web", "ledger.bank:db")
    bucket = TrafficBucket(
        1,
        proxies={name: RequestTotals(2, 0, LogHistogram(), PendingRequests()) for name in names},
        operations=[Operation(name, "SELECT accounts", 2, 0, LogHistogram()) for name in names],
    )
    harness.on_bucket(bucket.encode())
    record = await harness.store.read_unfinished("t", harness.driver.now_ms)
    assert record is not None
    assert {each.proxy for each in record.operations} == {each.proxy for each in record.proxy_calls} == proxies
