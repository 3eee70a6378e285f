"""What a peer keeps of ended tasks: it is there at once, survives, and stays within its bounds."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.core.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.core.stats.traffic_bucket import LOAD, REQUEST, TrafficBucket
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.state.resolved import ResolvedLoad
from raftchaos.peer import report_store
from raftchaos.peer.report_store import ReportStore
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, probe
from tests.support.probe_results import STATUS_503


class Kept:
    """A peer of a simulated cluster that keeps files."""

    def __init__(self, folder: Path) -> None:
        self.world = StateMachineDriver()
        self.folder = folder
        self.readings: tuple[TaskSample, ...] = ()
        self.files = self.start()

    def start(self) -> ReportStore:
        clock: Any = SimpleNamespace(wall=lambda: self.world.now_ms / 1000)
        peer: Any = SimpleNamespace(name="n1", machine=self.world.machine, clock=clock)
        files = ReportStore(self.folder, peer, lambda: self.readings)
        self.world.machine.events.subscribe(files.on_event)
        return files

    def run(self, task: str, **wanted: Any) -> None:
        """A task from its submit to its end."""
        self.world.accept(task, orchestration(steady_state=(probe(),), **wanted))
        self.readings = (TaskSample(task, ProbeSource(0), ProbeSample(self.world.now_ms, ((1, 1),), STATUS_503)),)
        self.files.on_bucket(TrafficBucket(1, counts={"type": {REQUEST: (50, 1)}}).encode())
        self.world.until(lambda: task in self.world.state.finished_tasks)


async def test_a_record_is_there_at_once_and_survives_a_restart(tmp_path: Path) -> None:
    kept = Kept(tmp_path / "reports")
    kept.run("t")
    record = await kept.files.read("t")
    assert record is not None
    assert record.task_with_runs is not None
    assert [run.status for run in record.task_with_runs.runs] == ["succeeded"] * 3
    assert {run.targets for run in record.task_with_runs.runs} == {("proxy:web",)}
    assert record.probes[0].failures[0][1] == STATUS_503
    assert sum(one.requests for one in record.traffic) == 50
    assert await kept.start().read("t") == record
    assert await kept.files.read("never") is None
    kept.run("unreported", reporting_enabled=False)
    assert await kept.files.read("unreported") is None


async def test_a_task_that_follows_at_once_does_not_get_the_traffic_of_the_one_before(tmp_path: Path) -> None:
    kept = Kept(tmp_path)
    kept.run("first")
    kept.run("second")
    record = await kept.files.read("second")
    assert record is not None
    assert sum(one.requests for one in record.traffic) == 50


async def test_a_running_task_is_seen_so_far(tmp_path: Path) -> None:
    kept = Kept(tmp_path / "reports")
    kept.world.accept("t", orchestration(steady_state=(probe(),)))
    kept.world.until(lambda: any(run.active_ms for run in kept.world.state.runs.values()))
    kept.readings = (TaskSample("t", ProbeSource(0), ProbeSample(kept.world.now_ms, ((1, 1),), STATUS_503)),)
    kept.files.on_bucket(TrafficBucket(1, counts={"type": {REQUEST: (50, 1)}}).encode())
    record = await kept.files.read_unfinished("t", kept.world.now_ms)
    assert record is not None
    assert record.task_with_runs is not None
    assert {run.status for run in record.task_with_runs.runs} == {"active"}
    assert sum(one.requests for one in record.traffic) == 50
    assert record.probes[0].failures[0][1] == STATUS_503
    assert not (tmp_path / "reports").exists(), "nothing is written before the end"
    assert await kept.files.read_unfinished("never", kept.world.now_ms) is None


async def test_the_oldest_go_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_FINISHED_TASKS", 2)
    kept = Kept(tmp_path)
    for place, task in enumerate("abc"):
        kept.run(task)
        assert await kept.files.read(task) is not None
        os.utime(tmp_path / f"{task}.msgpack", (place, place))
    kept.run("d")
    assert await kept.files.read("d") is not None
    assert sorted(os.listdir(tmp_path)) == ["c.msgpack", "d.msgpack"]


async def test_a_url_that_grows_when_its_login_is_hidden_fits_the_record(tmp_path: Path) -> None:
    kept = Kept(tmp_path)
    url = "http://a@shop/".ljust(limits.MAX_PROBE_TEXT_LENGTH, "x")
    sent = ResolvedLoad("shoppers", LoadParameters(url=url, requests_per_second=1.0))
    kept.run("t", load=(sent,))
    record = await kept.files.read("t")
    assert record is not None
    assert record.task_with_runs is not None
    assert (record.task_with_runs.task.orchestration.load[0].parameters.url or "").startswith("http://(hidden)@shop/x")


async def test_a_record_that_cannot_be_made_does_not_end_the_peer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(*_: object) -> None:
        raise ValueError("of a kind that nobody has thought of")

    kept = Kept(tmp_path)
    monkeypatch.setattr(report_store, "build_record", broken)
    kept.run("t")
    assert await kept.files.read("t") is None
    monkeypatch.undo()
    kept.run("u")
    assert await kept.files.read("u") is not None


async def test_a_damaged_file_is_as_none(tmp_path: Path) -> None:
    kept = Kept(tmp_path)
    kept.run("t")
    assert await kept.files.read("t") is not None
    (tmp_path / "t.msgpack").write_bytes(b"nonsense")
    assert await kept.files.read("t") is None


async def test_clients_are_the_load_if_there_is_one(tmp_path: Path) -> None:
    kept = Kept(tmp_path)
    sends = LoadParameters(url="http://shop/", requests_per_second=1.0)
    wanted = orchestration(load=(ResolvedLoad("shoppers", sends),))
    kept.world.accept("t", wanted)
    kept.world.pass_time(2)
    kept.files.on_bucket(TrafficBucket(1, counts={"type": {REQUEST: (50, 50)}}).encode())
    counts = {"type": {LOAD: (25, 5)}, "endpoint": {"load shoppers": (25, 5)}}
    kept.files.on_load_bucket("t/0", TrafficBucket(1, counts=counts).encode())
    kept.world.finish("t")
    kept.files.on_load_bucket("t/0", TrafficBucket(2, counts=counts).encode())
    record = await kept.files.read("t")
    assert record is not None
    assert [(one.requests, one.failed) for one in record.traffic] == [(25, 5)]


async def test_what_clients_saw_under_other_faults_is_not_the_time_before(tmp_path: Path) -> None:
    kept = Kept(tmp_path)
    kept.run("t")
    kept.files.on_bucket(TrafficBucket(2, counts={"type": {REQUEST: (7, 0)}}).encode())
    kept.run("u")
    record = await kept.files.read("u")
    assert record is not None
    assert sum(one.requests for one in record.traffic) == 57
