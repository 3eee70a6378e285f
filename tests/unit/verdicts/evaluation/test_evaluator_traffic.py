"""Tests of verdicts that are based on the traffic of clients and loads."""

import random
from collections.abc import Callable

import pytest

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.cluster.state_machine.commands import PauseTask, ResumeTask
from raftchaos.common.schema.reason import BaseReason
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import (
    FailedRequests,
    NoSuccessfulCheck,
    OutageMaybeTooLong,
    OutageTooLong,
    StatusesMayHaveChanged,
)
from raftchaos.experiments.reasons.steady_state import ClientsAllFailed, DuringFaults, FaultsSurvived
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.measurements.traffic_bucket import PendingRequests, StatusCounts
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import ClientTrafficSource, LoadSource, ProbeSource, TaskSample
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.reasons import assert_reason, slowed
from tests.support.sweeps import sweep

LOAD_PROBE = ResolvedProbe("served", "traffic", {"load": "shoppers"}, {"maxErrorRate": 0.01})
LOAD = ResolvedLoad("shoppers", LoadParameters(url="http://shop/", requests_per_second=50.0))


def client_probe(share: float) -> ResolvedProbe:
    return ResolvedProbe("clients", "traffic", {}, {"maxErrorRate": share})


def test_failures_while_a_task_is_paused_are_ignored() -> None:
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", steady_state=(client_probe(0.01),)))

    def relay(seconds: int, failed: int) -> None:
        for _ in range(seconds):
            driver.now_ms += 1000
            driver.tell("t", ProbeSource(0), 100, failed)
            driver.settle()

    while not driver.state.runs:
        relay(1, 0)
    assert driver.state.tasks["t"].status is TaskStatus.RUNNING
    driver.must(PauseTask("t"))
    relay(20, 100)
    driver.must(ResumeTask("t"))
    relay(3, 100)
    assert all(run.ended for run in driver.state.runs.values()), "no fault for a service that is not well"
    relay(90, 0)
    assert driver.result("t").verdict == "passed"


def test_failures_during_a_pause_before_the_first_fault_are_ignored() -> None:
    driver = StateMachineDriver()
    late = step("one", 10.0, delay_before_seconds=60.0)
    driver.accept("t", orchestration("parallel", late, steady_state=(client_probe(0.01),)))
    for second in range(200):
        driver.now_ms += 1000
        driver.tell("t", ProbeSource(0), 100, 100 if 15 < second < 45 else 0)
        if second in (10, 50):
            driver.must(PauseTask("t") if second == 10 else ResumeTask("t"))
        driver.settle()
    assert driver.result("t").verdict == "passed"


def run_task(
    driver: StateMachineDriver, seconds: float, traffic_at: Callable[[int], tuple[int, int, bool]]
) -> FinishedTask:
    """Run a task whose fault lasts for `seconds`, and return its result.

    `traffic_at` maps each second since the start of the fault to the number of requests, the number of failures, and
    whether a request was stalled.
    """
    driver.accept("t", orchestration("parallel", step("one", seconds), steady_state=(client_probe(0.5),)))
    faulty = 0
    while "t" in driver.state.tasks:
        driver.now_ms += 1000
        faulty += any(run.active_ms for run in driver.state.runs.values())
        requests, bad, hung = traffic_at(faulty) if faulty else (20, 0, False)
        driver.tell("t", ProbeSource(0), requests, bad, waiting=PendingRequests(hung, 2.0 * hung))
        driver.settle()
    return driver.result("t")


@pytest.mark.parametrize(
    ("outage", "verdict", "reason"),
    [
        (0, "passed", FaultsSurvived(slowed("web", 12), "clients", True, 220, 0, 0, 5)),
        (4, "passed", FaultsSurvived(slowed("web", 12), "clients", True, 220, 80, pytest.approx(4000, abs=1000), 5)),
        (6, "inconclusive", DuringFaults((slowed("web", 12),), OutageMaybeTooLong("clients", 5000, 6000, 5000))),
        (10, "failed", DuringFaults((slowed("web", 11),), OutageTooLong(FailedRequests("clients", 180, 160), 8500))),
    ],
)
def test_an_outage_breaks_the_service_if_it_is_clearly_longer_than_tolerated(
    outage: int, verdict: str, reason: BaseReason
) -> None:
    result = run_task(StateMachineDriver(), 12.0, lambda second: (20, 20 if 2 <= second < 2 + outage else 0, False))
    assert (result.verdict, result.explanation.reasons[0]) == (verdict, reason)


@pytest.mark.parametrize("offset_ms", [0, 300])
def test_errors_in_the_second_in_which_a_fault_begins_do_not_spoil_a_sparse_baseline(offset_ms: int) -> None:
    driver = StateMachineDriver()
    driver.now_ms += offset_ms
    driver.accept("t", orchestration("parallel", step("one", 15.0), steady_state=(client_probe(0.05),)))
    while "t" in driver.state.tasks:
        driver.now_ms += 1000
        is_faulty = any(run.active_ms and not run.ended for run in driver.state.runs.values())
        requests, failed = (10, 3) if is_faulty else (1, 0)
        driver.tell("t", ProbeSource(0), requests, failed)
        driver.settle()
    assert driver.result("t").verdict == "failed"


def run_with_statuses(
    field: str, usual_share: float, faulty_share: float, *, rate: int = 20, seed: int = 0, change_seconds: int = 30
) -> FinishedTask:
    """Run a fault for 30 s, which changes the share of one field of `StatusCounts` for `change_seconds`."""
    generator = random.Random(seed)
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", step("one", 30.0), steady_state=(client_probe(0.05),)))
    seconds_under_fault = 0
    while "t" in driver.state.tasks:
        driver.now_ms += 1000
        is_faulty = any(run.active_ms and not run.ended for run in driver.state.runs.values())
        seconds_under_fault += is_faulty
        share = faulty_share if is_faulty and seconds_under_fault <= change_seconds else usual_share
        responses = sum(generator.random() < share for _ in range(rate))
        driver.tell("t", ProbeSource(0), rate, 0, statuses=StatusCounts(**{field: responses}))
        driver.settle()
    return driver.result("t")


@pytest.mark.parametrize(("field", "status_class"), [("redirects", "3xx"), ("client_errors", "4xx")])
@pytest.mark.parametrize(("usual_share", "faulty_share"), [(0.0, 1.0), (0.0, 0.4), (0.3, 1.0)])
def test_successes_that_become_redirects_or_client_errors_are_failures(
    field: str, status_class: str, usual_share: float, faulty_share: float
) -> None:
    result = run_with_statuses(field, usual_share, faulty_share)
    assert result.verdict == "failed"
    assert result.explanation.reasons[0].observation.errors.changed_status == status_class


@pytest.mark.parametrize("share", sweep([0.02, 0.3, 0.9], quick=[0.3]))
def test_the_usual_client_errors_of_healthy_traffic_are_not_failures(share: float) -> None:
    verdicts = [run_with_statuses("client_errors", share, share, seed=seed).verdict for seed in range(10)]
    assert verdicts == ["passed"] * 10


def test_a_change_of_statuses_that_a_small_baseline_cannot_prove_does_not_pass() -> None:
    result = run_with_statuses("client_errors", 0.0, 0.15, rate=3)
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, StatusesMayHaveChanged)


def test_a_short_burst_of_client_errors_is_tolerated_like_any_other() -> None:
    assert run_with_statuses("client_errors", 0.0, 1.0, rate=5, change_seconds=4).verdict == "passed"


def test_an_outage_begins_when_responses_stop_and_not_at_the_first_timeout() -> None:
    """Clients time out after 5 s of an 8 s outage. The 3 s with failures alone would be tolerated."""
    result = run_task(
        StateMachineDriver(), 12.0, lambda at: (0 if 2 <= at < 7 else 5, 5 if 7 <= at < 10 else 0, 2 <= at < 7)
    )
    assert result.verdict == "failed"
    assert_reason(result.explanation, OutageTooLong)


def test_a_fault_under_which_every_request_fails_is_no_pass_however_short_it_is() -> None:
    result = run_task(StateMachineDriver(), 4.5, lambda at: (20, 20 * (at <= 5), False))
    reason = DuringFaults((slowed("web", 5),), NoSuccessfulCheck(FailedRequests("clients", 100, 100)))
    assert (result.verdict, result.explanation) == ("inconclusive", Explanation.of(ReasonCategory.UNKNOWN, reason))


@pytest.mark.parametrize("new_leader", [False, True])
def test_an_outage_before_the_first_fault_is_not_attributed_to_it(new_leader: bool) -> None:
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", step("one", 12.0), steady_state=(client_probe(0.5),)))
    samples = [
        driver.tell("t", ProbeSource(0), 2, 2 if -20 < second <= -13 else 0, at_ms=driver.now_ms + 1000 * second)
        for second in range(-50, 0)
    ]
    while "t" in driver.state.tasks:
        driver.now_ms += 1000
        samples.append(driver.tell("t", ProbeSource(0), 20, 0))
        driver.settle()
        if new_leader and any(run.active_ms for run in driver.state.runs.values()):
            new_leader = False
            driver.services = SteadyStateEvaluator()
            driver.services.on_samples(driver.now_ms, driver.state, "n1", samples)
    result = driver.result("t")
    assert result.verdict == "passed"
    assert result.evaluation.probes[0].counts_during_faults.failed == 0


def test_a_new_leader_evaluates_the_traffic_of_all_nodes_together() -> None:
    """Every request fails on the node with the fault, but that node gets few requests."""
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration("parallel", step("long", 60.0), steady_state=(client_probe(0.05),)))
    samples: dict[str, list[TaskSample]] = {"n1": [], "n2": []}
    for _ in range(30):
        driver.now_ms += 1000
        samples["n1"].append(driver.tell("t", ProbeSource(0), 10, 10))
        samples["n2"].append(driver.tell("t", ProbeSource(0), 990, 0, node="n2"))
        driver.settle()
    assert driver.state.tasks["t"].status is TaskStatus.RUNNING
    driver.services = SteadyStateEvaluator()
    for name, node_samples in samples.items():
        driver.services.on_samples(driver.now_ms, driver.state, name, node_samples)
        driver.settle()
    assert driver.state.tasks["t"].status is TaskStatus.RUNNING


@pytest.mark.parametrize("late", [0, 1500])
def test_without_a_hypothesis_the_verdict_says_what_clients_saw(late: int) -> None:
    """The summary covers the time until the last fault is reverted, even if nodes report late."""
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", step("one", 5.0)))
    while "t" in driver.state.tasks:
        driver.now_ms += 500
        at_ms = driver.now_ms - late
        if at_ms % 1000 == 0:
            faulty = [run for run in driver.state.runs.values() if run.active_ms and at_ms > run.active_ms]
            failed = 20 if faulty and not any(0 < run.ended_ms < at_ms for run in faulty) else 0
            driver.tell("", ClientTrafficSource(), 20, failed, at_ms=at_ms)
        driver.settle()
    result = driver.result("t")
    assert (result.status, result.verdict) == ("completed", "observed")
    assert result.explanation.reasons == (ClientsAllFailed(5, total_seconds=5),)


# ---- loads


def run_under_load(driver: StateMachineDriver, bad: int, *probes: ResolvedProbe, is_bad_before: bool = True) -> None:
    """Run a task with a ten-second fault and a load of which `bad` of 50 requests fail each second."""
    driver.accept("t", orchestration("parallel", steady_state=probes, load=(LOAD,)))
    while "t" in driver.state.tasks:
        driver.now_ms += 500
        if driver.now_ms % 1000 == 0:
            for source in (ClientTrafficSource(), LoadSource(0), *map(ProbeSource, range(len(probes)))):
                driver.tell("t", source, 50, bad if is_bad_before or driver.state.runs else 0)
        driver.settle()


def test_no_fault_is_injected_before_a_load_has_shown_a_healthy_baseline() -> None:
    """The load starts with the task, so no earlier traffic can serve as its baseline."""
    driver = StateMachineDriver()
    run_under_load(driver, 50, LOAD_PROBE)
    result = driver.result("t")
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, FailedRequests, probe="served")
    assert not result.started_ms
    driver = StateMachineDriver()
    run_under_load(driver, 0, LOAD_PROBE)
    assert driver.result("t").verdict == "passed"


def test_the_requests_of_a_load_count_as_client_traffic() -> None:
    driver = StateMachineDriver()
    run_under_load(driver, 50, is_bad_before=False)
    assert driver.result("t").verdict == "observed"
    assert driver.result("t").explanation.reasons == (ClientsAllFailed(10, total_seconds=10),)


def test_a_task_may_be_paused_for_long_before_its_load_has_reported() -> None:
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", steady_state=(LOAD_PROBE,), load=(LOAD,)))
    driver.must(PauseTask("t"))
    for second in range(250):
        driver.now_ms += 1000
        driver.settle()
        if second == 200:
            driver.must(ResumeTask("t"))
    assert driver.state.tasks["t"].status is TaskStatus.PENDING


@pytest.mark.parametrize(
    ("hang", "end", "verdict", "failed"),
    [
        (range(20), "fail", "failed", 200),
        (range(20), "never", "failed", 200),
        (range(20), "succeed", "passed", 0),
        (range(17, 20), "fail", "passed", 30),
    ],
)
def test_a_request_that_ends_after_a_fault_counts_for_it(hang: range, end: str, verdict: str, failed: int) -> None:
    """Half of the requests in the seconds `hang` stall until ten seconds after the fault. Two are always pending."""
    driver = StateMachineDriver()
    driver.accept("t", orchestration("parallel", step("one", 20.0), steady_state=(client_probe(0.05),)))
    second = -1
    waiting = 0
    while "t" in driver.state.tasks:
        driver.now_ms += 1000
        second += any(run.active_ms for run in driver.state.runs.values())
        ended = waiting if second == 30 and end != "never" else 0
        waiting += 10 * (second in hang) - ended
        requests = 20 - 10 * (second in hang) + ended
        oldest = second - hang[0] + 1 if waiting else 0.5
        driver.tell(
            "t", ProbeSource(0), requests, ended * (end == "fail"), waiting=PendingRequests(waiting + 2, oldest)
        )
        driver.settle()
    result = driver.result("t")
    assert result.verdict == verdict
    if verdict == "failed":
        assert_reason(result.explanation, FailedRequests, probe="clients", total=390, failed=failed)
    else:
        assert_reason(result.explanation, FaultsSurvived, wrong=failed)


def test_a_second_in_which_requests_only_wait_is_no_request() -> None:
    result = run_task(
        StateMachineDriver(), 20.0, lambda second: (0, 0, True) if second % 4 and second < 20 else (20, 0, False)
    )
    (probe_summary,) = result.evaluation.probes
    assert (probe_summary.counts_during_faults.total, probe_summary.counts_during_faults.failed) == (80, 0)


_NONE_PENDING = PendingRequests()
_HARMLESS: dict[str, Callable[[int], tuple[int, int, PendingRequests]]] = {
    "clients retry at once in a short outage": lambda at: (
        (500, 500, _NONE_PENDING) if at in (9, 10) else (20, 0, _NONE_PENDING)
    ),
    "a poll is open while it recovers": lambda at: (
        20,
        20 * (21 <= at < 33),
        PendingRequests(1 + 30 * (18 < at < 33), 99),
    ),
    "more and more long polls are open": lambda at: (5, 0, PendingRequests(20 + 3 * min(max(at, 0), 20), 31.0 + at)),
}


@pytest.mark.parametrize("name", _HARMLESS)
def test_harmless_traffic_patterns_pass(name: str) -> None:
    driver = StateMachineDriver()
    second = -1
    driver.accept("t", orchestration("parallel", step("one", 20.0), steady_state=(client_probe(0.05),)))
    while "t" in driver.state.tasks:
        driver.now_ms += 1000
        second += any(run.active_ms for run in driver.state.runs.values())
        requests, bad, waiting = _HARMLESS[name](second)
        driver.tell("t", ProbeSource(0), requests, bad, waiting=waiting)
        driver.settle()
    assert driver.result("t").verdict == "passed"
