"""Tests of how measured calls decide whether a fault reached the judged requests, from the timing data of two nodes."""

from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.dependency_calls import DependencyUse
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.redirects import RedirectState
from raftchaos.cluster.state.runs import Run
from raftchaos.common.runs import REDIRECT_ITERATION, RunId, RunStatus
from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.reason import NameSample
from raftchaos.experiments.reasons.execution import (
    DependencyNotUsed,
    DependencyUsedBySome,
    DependencyUseNotShown,
    DependencyUseUnknown,
    OnlyOtherCallsMatched,
)
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.measurements.call_log import CallLog, CallSlot, RequestPeriod
from raftchaos.probes.catalog.base import EvidenceSource, PolledExpected, ProbeType
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.reach import ReachEvaluator, ReachResult
from raftchaos.verdicts.evaluation.samples import CallTimings
from tests.support.core.state_machine_driver import StateMachineDriver
from tests.support.probe_types import register_probe

FIRST_REQUEST_MS = 100_000
FAULT_MS = 107_500
END_MS = 130_000
REQUEST_STARTS_MS = range(FIRST_REQUEST_MS, END_MS - 1000, 950)
POLLS_MS = range(80_500, END_MS, 3000)
PAGE = {"name": "page", "type": "http", "parameters": {"url": "http://127.0.0.1:8080/issues?token=secret"}}
SELECTIVE_EFFECT = {"affected": 7, "statements": 7, "unmatched": 20}
LEDGER = {"name": "orders", "url": "http://shop/{record}", "requestsPerSecond": 1, "audit": {"read": "http://shop/"}}


class Experiment:
    """An experiment with one fault on the proxy `db` of the node `n2`. The node `n1` sends the requests."""

    def __init__(self, fault: str = "reset_peer", **spec: Any) -> None:
        step = {"name": "one", "scenario": fault, "durationSeconds": 20, "parameters": {"proxy": "db"}}
        spec = {"targetNodes": {"names": ["n2"]}, "steadyState": [PAGE], "steps": [step], **spec}
        header = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "reach"}}
        driver = StateMachineDriver(0)
        driver.add_node("n1", ("db",))
        driver.add_node("n2", ("db", "db-1", "cache"))
        driver.accept("t", parse_submission({**header, "spec": spec}, "test"))
        self.task = driver.state.tasks["t"]
        self.nodes = driver.state.nodes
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

    def report_selected_calls(self, affected_ms: Iterable[int]) -> None:
        """Report the calls of the requests and of a poller, and the times at which the fault affected a call."""
        slots = [CallSlot(at_ms, 1, 0) for at_ms in [*calls_of_requests(), *POLLS_MS]]
        slots += [CallSlot(at_ms, 0, 0, affected=1) for at_ms in affected_ms if at_ms > FAULT_MS]
        self.evaluator.on_timings("n2", CallTimings(CallLog(0, END_MS, {"db": slots}), {}), travel_ms=1)

    def change_leader(self, stored: ReachResult) -> None:
        """Store a result with the task, and discard all timing data."""
        self.task = replace(self.task, evaluation=Evaluation(**stored._asdict()))
        self.evaluator = ReachEvaluator(self.task.orchestration)

    def evaluate(self, *effects: dict[str, int]) -> ReachResult:
        """Return the result after the fault."""
        run = Run(RunId("t", 1, 0, "n2", 1), RunStatus.SUCCEEDED, "n2", active_ms=FAULT_MS, ended_ms=END_MS)
        return self.evaluator.evaluate(self.task, [replace(run, effects=effects)], self.nodes)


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


def test_a_new_type_of_request_probe_cannot_pass_if_no_fault_reached_it(monkeypatch: pytest.MonkeyPatch) -> None:
    declaration = ProbeType("greeting", EvidenceSource.REQUEST, SpecModel, PolledExpected, "it greets", {})
    register_probe(monkeypatch, declaration)
    experiment = Experiment()
    orchestration = replace(experiment.task.orchestration, steady_state=(ResolvedProbe("mail", "greeting", {}, {}),))
    experiment.task = replace(experiment.task, orchestration=orchestration)
    experiment.evaluator = ReachEvaluator(orchestration)
    experiment.report_requests()
    experiment.report_calls(POLLS_MS)
    expected = DependencyNotUsed("reset_peer", "one", NameSample(("db",), 1), NameSample(("'mail'",), 1))
    assert experiment.evaluate().reach == expected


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
        {"steadyState": [PAGE, {"name": "all", "type": "traffic", "expect": {"maxErrorRate": 0.1}}]},
        {"assertions": [{"proxy": "db", "maxRetryAmplification": 2}]},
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
    experiment.change_leader(stored)
    experiment.report_requests()
    experiment.report_calls(None)
    assert experiment.evaluate() == stored


def test_a_new_leader_keeps_what_only_the_absence_of_a_delay_had_shown() -> None:
    experiment = Experiment("latency")
    experiment.report_requests()
    experiment.report_calls(None)
    experiment.change_leader(experiment.evaluate())
    experiment.evaluator.on_timings("n1", CallTimings(None, {0: [RequestPeriod(END_MS, END_MS + 10)]}), travel_ms=1)
    experiment.report_calls(None)
    assert isinstance(experiment.evaluate().reach, DependencyNotUsed)


def test_a_fault_on_writes_that_hits_only_a_poller_misses_a_page_that_reads() -> None:
    experiment = Experiment("http_error")
    experiment.report_requests()
    experiment.report_selected_calls(POLLS_MS)
    stored = experiment.evaluate(SELECTIVE_EFFECT)
    assert isinstance(stored.reach, OnlyOtherCallsMatched)

    experiment.change_leader(stored)
    experiment.report_requests()
    experiment.report_calls(None)
    assert experiment.evaluate(SELECTIVE_EFFECT) == stored


@pytest.mark.parametrize("write_every", [1, 4])
def test_a_fault_on_writes_reaches_a_page_that_writes(write_every: int) -> None:
    experiment = Experiment("http_error")
    experiment.report_requests()
    experiment.report_selected_calls([*POLLS_MS, *calls_of_requests()[::write_every]])
    assert experiment.evaluate(SELECTIVE_EFFECT).reach is None


def test_calls_through_a_node_without_the_fault_do_not_count() -> None:
    experiment = Experiment()
    experiment.report_requests()
    experiment.report_calls(POLLS_MS)
    log = CallLog(0, END_MS, {"db": [CallSlot(at_ms, 1, 0) for at_ms in calls_of_requests()]})
    experiment.evaluator.on_timings("n1", CallTimings(log, {}), travel_ms=1)
    assert isinstance(experiment.evaluate().reach, DependencyNotUsed)


def test_pages_that_are_always_requested_together_are_found_not_to_use_a_dependency() -> None:
    experiment = Experiment(steadyState=[PAGE, {**PAGE, "name": "other"}])
    experiment.report_requests()
    experiment.report_requests(source=1, offset_ms=2)
    experiment.report_calls(POLLS_MS)
    assert isinstance(experiment.evaluate().reach, DependencyNotUsed)


def test_a_delay_by_another_dependency_does_not_show_a_use() -> None:
    faults = [{"type": "latency", "parameters": {"proxy": proxy}} for proxy in ("db", "cache")]
    experiment = Experiment(steps=[{"name": "one", "durationSeconds": 20, "faults": faults}])
    experiment.report_requests(delay_ms=100)
    experiment.report_calls(calls_of_requests())
    experiment.report_calls(POLLS_MS, proxy="cache")
    reach = experiment.evaluate().reach
    assert isinstance(reach, DependencyNotUsed)
    assert reach.proxies.first == ("cache",)


@pytest.mark.parametrize(("slow_since_ms", "expected"), [(FAULT_MS, type(None)), (FAULT_MS + 8000, DependencyNotUsed)])
def test_a_slowdown_in_only_a_part_of_the_fault_does_not_show_a_use(slow_since_ms: int, expected: type) -> None:
    """In the second case, two thirds of the requests are slow, as when another process takes the processors."""
    experiment = Experiment("latency")
    periods = [
        RequestPeriod(start_ms, start_ms + (250 if start_ms > slow_since_ms else 90)) for start_ms in REQUEST_STARTS_MS
    ]
    experiment.evaluator.on_timings("n1", CallTimings(None, {0: periods}), travel_ms=1)
    experiment.report_calls(POLLS_MS)
    assert isinstance(experiment.evaluate().reach, expected)


def test_a_delay_is_compared_with_the_time_before_any_step() -> None:
    steps = [{"name": name, "scenario": "latency", "parameters": {"proxy": "db"}} for name in ("one", "two")]
    experiment = Experiment(steps=[{**step, "durationSeconds": 10} for step in steps])
    experiment.report_requests(delay_ms=100)
    experiment.report_calls(None)
    first = Run(RunId("t", 1, 0, "n2", 1), RunStatus.SUCCEEDED, "n2", active_ms=FAULT_MS, ended_ms=END_MS - 6000)
    second = replace(first, id=first.id._replace(step=1), active_ms=first.ended_ms, ended_ms=END_MS)
    assert experiment.evaluator.evaluate(experiment.task, [first, second], experiment.nodes).reach is None


def test_missing_timing_data_is_reported() -> None:
    assert Experiment().evaluate().reach == DependencyUseUnknown(
        NameSample(("db",), 1), NameSample(("GET /issues",), 1)
    )


@pytest.mark.parametrize("poll_interval_ms", [3000, 7])
def test_an_unknown_use_prevents_a_pass_however_busy_the_background_is(poll_interval_ms: int) -> None:
    experiment = Experiment()
    too_few_requests = [RequestPeriod(start_ms, start_ms + 10) for start_ms in REQUEST_STARTS_MS[6:]]
    after_fault = RequestPeriod(END_MS + 100, END_MS + 110)
    experiment.evaluator.on_timings("n1", CallTimings(None, {0: [*too_few_requests, after_fault]}), travel_ms=1)
    experiment.report_calls(range(POLLS_MS.start, END_MS, poll_interval_ms))
    assert isinstance(experiment.evaluate().reach, DependencyUseNotShown)


@pytest.mark.parametrize(
    ("calls_ms", "expected"), [(calls_of_requests(), DependencyUse.USED), (POLLS_MS, DependencyUse.UNKNOWN)]
)
def test_without_the_data_of_one_node_a_use_can_be_shown_but_not_ruled_out(
    calls_ms: Iterable[int], expected: DependencyUse
) -> None:
    experiment = Experiment(targetNodes={"names": ["n1", "n2"]})
    experiment.report_requests()
    experiment.report_calls(calls_ms)
    (calls,), _ = experiment.evaluate()
    assert (calls.use, calls.calls_per_request) == (expected, None)


@pytest.mark.parametrize("is_called_by_page", [True, False])
def test_under_a_redirect_the_calls_of_a_worker_do_not_count_for_a_page(is_called_by_page: bool) -> None:
    calls = {"service": "shop", "dependency": "redis"}
    step = {"name": "one", "scenario": "reset_peer", "durationSeconds": 20, "parameters": calls}
    document = {"steadyState": [PAGE], "steps": [step], "safety": {"allow": ["closeDatabaseConnections"]}}
    header = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "reach"}}
    experiment = Experiment()
    task = replace(experiment.task, orchestration=parse_submission({**header, "spec": document}, "test"))
    task = replace(task, redirect=RedirectState())
    experiment.evaluator = ReachEvaluator(task.orchestration)
    experiment.report_requests()
    experiment.report_calls(calls_of_requests() if is_called_by_page else POLLS_MS, proxy="shop:redis")
    fault = Run(RunId("t", 1, 0, "n2", 1), RunStatus.SUCCEEDED, "n2", active_ms=FAULT_MS, ended_ms=END_MS)
    redirect_id = RunId("t", REDIRECT_ITERATION, 0, "n2", 1)
    redirect = Run(redirect_id, RunStatus.ACTIVE, "n2", targets=("redirect:shop:redis",), active_ms=90_000)
    unused = DependencyNotUsed("reset_peer", "one", NameSample(("redis",), 1), NameSample(("GET /issues",), 1))
    reach = experiment.evaluator.evaluate(task, [fault, redirect], experiment.nodes).reach
    assert reach == (None if is_called_by_page else unused)
