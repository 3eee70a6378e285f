"""Verdicts from what clients and loads saw, second by second."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftchaos.core.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.core.evaluation.samples import ClientTrafficSource, ProbeSource, TaskSample
from raftchaos.core.fsm.commands import PauseTask, ResumeTask
from raftchaos.core.fsm.task_summary import FinishedTask
from raftchaos.core.stats.traffic_bucket import PendingRequests
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.reasons.base import BaseReason
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.observations import FailedRequests, NoGoodAnswer, OutageMaybeTooLong, OutageTooLong
from raftchaos.model.reasons.steady_state import ClientsAllFailed, DuringFaults, FaultsSurvived
from raftchaos.model.state.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.model.state.statuses import ReasonCategory, TaskStatus
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step
from tests.support.reasons import assert_reason, slowed

OF_LOAD = ResolvedProbe("served", "traffic", {"load": "shoppers"}, {"errorShareBelow": 0.01})
LOAD = ResolvedLoad("shoppers", LoadParameters(url="http://shop/", requests_per_second=50.0))


def of_clients(share: float) -> ResolvedProbe:
    return ResolvedProbe("clients", "traffic", {}, {"errorShareBelow": share})


def test_what_a_service_does_while_a_task_is_paused_is_not_held_against_it() -> None:
    world = StateMachineDriver()
    world.accept("t", orchestration("parallel", steady_state=(of_clients(0.01),)))

    def relay(seconds: int, failed: int) -> None:
        for _ in range(seconds):
            world.now_ms += 1000
            world.tell("t", ProbeSource(0), 100, failed)
            world.settle()

    while not world.state.runs:
        relay(1, 0)
    assert world.state.tasks["t"].status is TaskStatus.RUNNING
    world.must(PauseTask("t"))
    relay(20, 100)
    world.must(ResumeTask("t"))
    relay(3, 100)
    assert all(run.ended for run in world.state.runs.values()), "no fault for a service that is not well"
    relay(90, 0)
    assert world.result("t").verdict == "passed"


def test_nor_before_its_first_fault() -> None:
    world = StateMachineDriver()
    late = step("one", 10.0, delay_before_seconds=60.0)
    world.accept("t", orchestration("parallel", late, steady_state=(of_clients(0.01),)))
    for second in range(200):
        world.now_ms += 1000
        world.tell("t", ProbeSource(0), 100, 100 if 15 < second < 45 else 0)
        if second in (10, 50):
            world.must(PauseTask("t") if second == 10 else ResumeTask("t"))
        world.settle()
    assert world.result("t").verdict == "passed"


def play(world: StateMachineDriver, seconds: float, under: Callable[[int], tuple[int, int, bool]]) -> FinishedTask:
    """A fault of this length. `under` says of each second from its begin on how many requests there were, how many of
    them failed, and whether somebody waited in vain."""
    world.accept("t", orchestration("parallel", step("one", seconds), steady_state=(of_clients(0.5),)))
    faulty = 0
    while "t" in world.state.tasks:
        world.now_ms += 1000
        faulty += any(run.active_ms for run in world.state.runs.values())
        asked, bad, hung = under(faulty) if faulty else (20, 0, False)
        world.tell("t", ProbeSource(0), asked, bad, waiting=PendingRequests(hung, 2.0 * hung))
        world.settle()
    return world.result("t")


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
    result = play(StateMachineDriver(), 12.0, lambda second: (20, 20 if 2 <= second < 2 + outage else 0, False))
    assert (result.verdict, result.explanation.reasons[0]) == (verdict, reason)


def test_an_outage_begins_when_nobody_is_answered_and_not_when_the_first_client_gives_up() -> None:
    """Its clients wait for 5 s, and the outage lasts for 8 s: 3 s with failures, which alone would be tolerated."""
    result = play(
        StateMachineDriver(), 12.0, lambda at: (0 if 2 <= at < 7 else 5, 5 if 7 <= at < 10 else 0, 2 <= at < 7)
    )
    assert result.verdict == "failed"
    assert_reason(result.explanation, OutageTooLong)


def test_a_fault_under_which_every_request_fails_is_no_pass_however_short_it_is() -> None:
    result = play(StateMachineDriver(), 4.5, lambda at: (20, 20 * (at <= 5), False))
    doubt = DuringFaults((slowed("web", 5),), NoGoodAnswer(FailedRequests("clients", 100, 100)))
    assert (result.verdict, result.explanation) == ("inconclusive", Explanation.of(ReasonCategory.UNKNOWN, doubt))


@pytest.mark.parametrize("new_leader", [False, True])
def test_an_outage_before_the_first_fault_is_not_its_doing(new_leader: bool) -> None:
    world = StateMachineDriver()
    world.accept("t", orchestration("parallel", step("one", 12.0), steady_state=(of_clients(0.5),)))
    told = [
        world.tell("t", ProbeSource(0), 2, 2 if -20 < second <= -13 else 0, at_ms=world.now_ms + 1000 * second)
        for second in range(-50, 0)
    ]
    while "t" in world.state.tasks:
        world.now_ms += 1000
        told.append(world.tell("t", ProbeSource(0), 20, 0))
        world.settle()
        if new_leader and any(run.active_ms for run in world.state.runs.values()):
            new_leader = False
            world.services = SteadyStateEvaluator()
            world.services.on_samples(world.now_ms, world.state, "n1", told)
    result = world.result("t")
    assert result.verdict == "passed"
    assert result.evaluation.probes[0].counts_during_faults.bad == 0


def test_a_new_leader_judges_the_traffic_of_all_nodes_together() -> None:
    """Where the fault is every request fails, but few requests go there."""
    world = StateMachineDriver(2)
    world.accept("t", orchestration("parallel", step("long", 60.0), steady_state=(of_clients(0.05),)))
    told: dict[str, list[TaskSample]] = {"n1": [], "n2": []}
    for _ in range(30):
        world.now_ms += 1000
        told["n1"].append(world.tell("t", ProbeSource(0), 10, 10))
        told["n2"].append(world.tell("t", ProbeSource(0), 990, 0, node="n2"))
        world.settle()
    assert world.state.tasks["t"].status is TaskStatus.RUNNING
    world.services = SteadyStateEvaluator()
    for name, sent in told.items():
        world.services.on_samples(world.now_ms, world.state, name, sent)
        world.settle()
    assert world.state.tasks["t"].status is TaskStatus.RUNNING


@pytest.mark.parametrize("late", [0, 1500])
def test_without_a_hypothesis_the_verdict_says_what_clients_saw(late: int) -> None:
    """Until the last fault was off, also if nodes tell of a second somewhat later."""
    world = StateMachineDriver()
    world.accept("t", orchestration("parallel", step("one", 5.0)))
    while "t" in world.state.tasks:
        world.now_ms += 500
        at_ms = world.now_ms - late
        if at_ms % 1000 == 0:
            faulty = [run for run in world.state.runs.values() if run.active_ms and at_ms > run.active_ms]
            failed = 20 if faulty and not any(0 < run.ended_ms < at_ms for run in faulty) else 0
            world.tell("", ClientTrafficSource(), 20, failed, at_ms=at_ms)
        world.settle()
    result = world.result("t")
    assert (result.status, result.verdict) == ("completed", "observed")
    assert result.explanation.reasons == (ClientsAllFailed(5, total_seconds=5),)


# ---- loads


def under_load(world: StateMachineDriver, bad: int, *probes: ResolvedProbe) -> None:
    """A task whose load gets so many bad answers of 50 each second; its fault is on for ten seconds."""
    world.accept("t", orchestration("parallel", steady_state=probes, load=(LOAD,)))
    while "t" in world.state.tasks:
        world.now_ms += 500
        if world.now_ms % 1000 == 0:
            for source in (ClientTrafficSource(), *map(ProbeSource, range(len(probes)))):
                world.tell("t", source, 50, bad)
        world.settle()


def test_nothing_is_broken_before_a_load_has_told_how_the_service_does() -> None:
    """Its first requests come with the task, so there is no minute before that could tell."""
    world = StateMachineDriver()
    under_load(world, 50, OF_LOAD)
    result = world.result("t")
    assert result.verdict == "inconclusive"
    assert_reason(result.explanation, FailedRequests, probe="served")
    assert not result.started_ms
    world = StateMachineDriver()
    under_load(world, 0, OF_LOAD)
    assert world.result("t").verdict == "passed"


def test_what_a_load_saw_is_what_clients_saw() -> None:
    world = StateMachineDriver()
    under_load(world, 50)
    assert world.result("t").verdict == "observed"
    assert world.result("t").explanation.reasons == (ClientsAllFailed(10, total_seconds=10),)


def test_a_task_may_be_paused_for_long_before_its_load_has_told_anything() -> None:
    world = StateMachineDriver()
    world.accept("t", orchestration("parallel", steady_state=(OF_LOAD,), load=(LOAD,)))
    world.must(PauseTask("t"))
    for second in range(250):
        world.now_ms += 1000
        world.settle()
        if second == 200:
            world.must(ResumeTask("t"))
    assert world.state.tasks["t"].status is TaskStatus.PENDING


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
    """Half of the requests hang in these seconds of a fault, for ten seconds beyond its end. Two always wait."""
    world = StateMachineDriver()
    world.accept("t", orchestration("parallel", step("one", 20.0), steady_state=(of_clients(0.05),)))
    second = -1
    waiting = 0
    while "t" in world.state.tasks:
        world.now_ms += 1000
        second += any(run.active_ms for run in world.state.runs.values())
        ended = waiting if second == 30 and end != "never" else 0
        waiting += 10 * (second in hang) - ended
        asked = 20 - 10 * (second in hang) + ended
        oldest = second - hang[0] + 1 if waiting else 0.5
        world.tell("t", ProbeSource(0), asked, ended * (end == "fail"), waiting=PendingRequests(waiting + 2, oldest))
        world.settle()
    result = world.result("t")
    assert result.verdict == verdict
    if verdict == "failed":
        assert_reason(result.explanation, FailedRequests, probe="clients", total=390, failed=failed)
    else:
        assert_reason(result.explanation, FaultsSurvived, wrong=failed)


def test_a_second_in_which_requests_only_wait_is_no_request() -> None:
    result = play(
        StateMachineDriver(), 20.0, lambda second: (0, 0, True) if second % 4 and second < 20 else (20, 0, False)
    )
    (seen,) = result.evaluation.probes
    assert (seen.counts_during_faults.asked, seen.counts_during_faults.bad) == (80, 0)


_NOBODY = PendingRequests()
_HARMLESS: dict[str, Callable[[int], tuple[int, int, PendingRequests]]] = {
    "clients retry at once in a short outage": lambda at: (500, 500, _NOBODY) if at in (9, 10) else (20, 0, _NOBODY),
    "a poll is open while it recovers": lambda at: (
        20,
        20 * (21 <= at < 33),
        PendingRequests(1 + 30 * (18 < at < 33), 99),
    ),
    "more and more long polls are open": lambda at: (5, 0, PendingRequests(20 + 3 * min(max(at, 0), 20), 31.0 + at)),
}


@pytest.mark.parametrize("name", _HARMLESS)
def test_what_is_not_held_against_a_fault(name: str) -> None:
    world = StateMachineDriver()
    second = -1
    world.accept("t", orchestration("parallel", step("one", 20.0), steady_state=(of_clients(0.05),)))
    while "t" in world.state.tasks:
        world.now_ms += 1000
        second += any(run.active_ms for run in world.state.runs.values())
        asked, bad, waiting = _HARMLESS[name](second)
        world.tell("t", ProbeSource(0), asked, bad, waiting=waiting)
        world.settle()
    assert world.result("t").verdict == "passed"
