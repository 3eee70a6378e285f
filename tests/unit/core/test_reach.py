"""Tests of how measured calls decide whether a fault reached the judged requests, from the timing data of two nodes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.core.evaluation.reach import ReachEvaluator, ReachResult
from raftchaos.core.evaluation.samples import CallTimings
from raftchaos.core.stats.call_log import CallLog, CallSlot, RequestPeriod
from raftchaos.model.loader import parse_submission
from raftchaos.model.reasons.base import NameSample
from raftchaos.model.reasons.execution import DependencyNotUsed, DependencyUsedBySome, DependencyUseUnknown
from raftchaos.model.state.dependency_calls import DependencyUse
from raftchaos.model.state.evaluation import Evaluation
from raftchaos.model.state.runs import Run, RunId, RunStatus
from tests.support.core.state_machine_driver import StateMachineDriver

FIRST_REQUEST_MS = 100_000
FAULT_MS = 107_500
END_MS = 130_000
REQUEST_STARTS_MS = range(FIRST_REQUEST_MS, END_MS - 1000, 950)
POLLS_MS = range(80_500, END_MS, 3000)
PAGE = {"name": "page", "type": "http", "parameters": {"url": "http://127.0.0.1:8080/issues?token=secret"}}
LEDGER = {"name": "orders", "url": "redis://127.0.0.1:6379/0", "requestsPerSecond": 1, "ledger": {}}


class Experiment:
    """An experiment with one fault on the proxy `db` of the node `n2`. The node `n1` sends the requests."""

    def __init__(self, fault: str = "reset_peer", **spec: Any) -> None:
        step = {"name": "one", "scenario": fault, "durationSeconds": 20, "parameters": {"proxy": "db"}}
        spec = {"targetNodes": {"names": ["n2"]}, "steadyState": [PAGE], "steps": [step], **spec}
        header = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "reach"}}
        driver = StateMachineDriver(0)
        driver.add_node("n1", ())
        driver.add_node("n2", ("db", "db-1"))
        driver.accept("t", parse_submission({**header, "spec": spec}, "test"))
        self.task = driver.state.tasks["t"]
        self._nodes = driver.state.nodes
        self.evaluator = ReachEvaluator(self.task.orchestration)

    def report_requests(self, source: int = 0, offset_ms: int = 0, delay_ms: int = 0) -> None:
        """Report requests of 10 ms, which take `delay_ms` longer during the fault."""
        periods = [
            RequestPeriod(start_ms + offset_ms, start_ms + offset_ms + 10 + (delay_ms if start_ms > FAULT_MS else 0))
            for start_ms in REQUEST_STARTS_MS
        ]
        self.evaluator.on_timings("n1", CallTimings(None, {source: periods}), travel_ms=1)

    def report_calls(self, times_ms: Iterable[int] | None, clock_lag_ms: int = 0, proxy: str = "db") -> None:
        """Report calls. None means that there were too many to report."""
        slots = None if times_ms is None else [CallSlot(at_ms - clock_lag_ms, 1, 0) for at_ms in times_ms]
        log = CallLog(0, END_MS, {proxy: slots})
        self.evaluator.on_timings("n2", CallTimings(log, {}), travel_ms=1 + clock_lag_ms)

    def evaluate(self) -> ReachResult:
        """Return the result after the fault."""
        run = Run(RunId("t", 1, 0, "n2", 1), RunStatus.SUCCEEDED, "n2", active_ms=FAULT_MS, ended_ms=END_MS)
        return self.evaluator.evaluate(self.task, [run], self._nodes)


def calls_of_requests() -> list[int]:
    """Return one call in each request."""
    return [start_ms + 5 for start_ms in REQUEST_STARTS_MS]


def test_a_request_without_calls_is_named_without_its_query() -> None:
    experiment = Experiment()
    experiment.report_requests()
    experiment.report_calls(POLLS_MS)
    (calls,), reach = experiment.evaluate()
    assert (calls.use, calls.calls_per_request) == (DependencyUse.UNUSED, 0)
    assert calls.background_calls_per_second == pytest.approx(0.33, abs=0.05)
    assert reach == DependencyNotUsed("reset_peer", "one", NameSample(("db",), 1), NameSample(("GET /issues",), 1))


@pytest.mark.parametrize("clock_lag_ms", [0, 40, -300])
def test_calls_are_found_although_the_clocks_of_the_nodes_differ(clock_lag_ms: int) -> None:
    experiment = Experiment()
    experiment.report_requests()
    experiment.report_calls(calls_of_requests(), clock_lag_ms)
    (calls,), reach = experiment.evaluate()
    assert (calls.calls_per_request, reach) == (1, None)


def test_calls_to_a_server_of_a_cluster_count_for_its_proxy() -> None:
    experiment = Experiment()
    experiment.report_requests()
    experiment.report_calls(calls_of_requests(), proxy="db-1")
    assert experiment.evaluate().reach is None


def test_the_requests_without_calls_are_reported_if_another_has_some() -> None:
    home = {"name": "home", "type": "http", "parameters": {"url": "http://127.0.0.1:8080"}}
    experiment = Experiment(steadyState=[PAGE, home])
    experiment.report_requests()
    experiment.report_requests(source=1, offset_ms=400)
    experiment.report_calls(calls_of_requests())
    assert experiment.evaluate().reach == DependencyUsedBySome(NameSample(("db",), 1), NameSample(("GET /",), 1))


@pytest.mark.parametrize(
    ("fault", "delay_ms", "expected"),
    [("reset_peer", 0, DependencyUseUnknown), ("latency", 0, DependencyNotUsed), ("latency", 100, type(None))],
)
def test_without_a_measurement_only_a_delay_decides(fault: str, delay_ms: int, expected: type) -> None:
    experiment = Experiment(fault)
    experiment.report_requests(delay_ms=delay_ms)
    experiment.report_calls(None)
    (calls,), reach = experiment.evaluate()
    assert (calls.use, calls.calls_per_request) == (DependencyUse.UNKNOWN, None)
    assert isinstance(reach, expected)


@pytest.mark.parametrize(
    "spec",
    [
        {"steadyState": [PAGE, {"name": "all", "type": "traffic", "expect": {"errorShareBelow": 0.1}}]},
        {"assertions": [{"proxy": "db", "retryAmplificationBelow": 2}]},
    ],
)
def test_a_check_that_sees_the_background_traffic_is_reached(spec: dict[str, Any]) -> None:
    experiment = Experiment(**spec)
    experiment.report_requests()
    experiment.report_calls(POLLS_MS)
    assert experiment.evaluate().reach is None


def test_audited_writes_may_be_among_the_background_calls() -> None:
    experiment = Experiment(load=[LEDGER])
    experiment.report_requests()
    experiment.report_requests(source=len(experiment.task.orchestration.steady_state), offset_ms=400)
    experiment.report_calls(POLLS_MS)
    assert isinstance(experiment.evaluate().reach, DependencyUseUnknown)


def test_a_new_leader_that_lacks_data_keeps_the_stored_result() -> None:
    experiment = Experiment()
    experiment.report_requests()
    experiment.report_calls(POLLS_MS)
    stored = experiment.evaluate()
    experiment.task = replace(experiment.task, evaluation=Evaluation(**stored._asdict()))
    experiment.evaluator = ReachEvaluator(experiment.task.orchestration)
    experiment.report_requests()
    experiment.report_calls(None)
    assert experiment.evaluate() == stored
