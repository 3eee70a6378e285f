"""Tests that an exploration claims no more than it has tried, and counts every request that it harmed."""

from __future__ import annotations

from collections import deque

import pytest
from msgspec.structs import replace

from raftchaos.core.explore.engine import SearchEngine
from raftchaos.core.explore.evidence import SetEvidence
from raftchaos.core.explore.messages import (
    NonParticipantCounts,
    ProxyObservation,
    ResponseClass,
    TrialOutcome,
    TrialReport,
)
from raftchaos.core.explore.trial_tracker import Trial, TrialPurpose, TrialTracker
from raftchaos.model.explore.findings import ExplorationEndReason, FaultSet, FaultSetState, Findings, UndecidedReason
from tests.support.exploration.search_driver import SearchDriver, ServiceResponse
from tests.support.exploration.simulated_services import FAULT_KINDS, SimulatedDependency, SimulatedShop
from tests.support.sweeps import sweep

CALLS = {"mail": SimulatedDependency(), "stock": SimulatedDependency(needed=True)}


def state_of(shop: SimulatedShop, findings: Findings, name: str) -> FaultSetState:
    return next(set_result.state for set_result in findings.cells if set_result.faults == shop.set(name))


def test_a_quiet_endpoint_is_waited_for_beside_a_busy_one() -> None:
    shop = SimulatedShop(CALLS, {"GET /": (200, ["mail"]), "POST /buy": (1, ["stock"])})
    driver = SearchDriver(shop.exploration(customers_share=0.05), shop)
    driver.run(100)
    assert state_of(shop, driver.findings(), "stock down") in (
        FaultSetState.OPEN,
        FaultSetState.SUSPECTED,
        FaultSetState.BROKEN,
    )


def test_fault_sets_stay_undecided_if_an_endpoint_goes_quiet_before_it_was_tested() -> None:
    shop = SimulatedShop(CALLS, {"GET /": (40, ["mail"]), "POST /buy": (4, ["mail", "stock"])})
    driver = SearchDriver(shop.exploration(), shop)
    driver.run(1.5)
    shop.rates["POST /buy"] = 0
    findings = driver.finish(60, every=10)
    assert findings.ending is ExplorationEndReason.SETTLED
    assert {state_of(shop, findings, name) for name in ("stock down", "mail down")} == {FaultSetState.UNDECIDED}


def test_a_proxy_that_few_requests_reach_is_not_called_unused() -> None:
    class Cached(SimulatedShop):
        requests = 0

        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            self.requests += 1
            return super().answer(endpoint, faults, caches=self.requests != 5)

    shop = Cached({**CALLS, "stock": SimulatedDependency(needed=True, cached=1.0)}, {"GET /": (60, ["mail", "stock"])})
    findings = SearchDriver(shop.exploration(), shop).finish(30, every=5)
    assert (findings.ending, state_of(shop, findings, "stock down")) == (
        ExplorationEndReason.SETTLED,
        FaultSetState.UNDECIDED,
    )


@pytest.mark.parametrize("result", [ResponseClass.SERVED, ResponseClass.FAILED])
def test_only_requests_that_get_through_show_that_the_header_is_dropped(result: ResponseClass) -> None:
    class Unreached(SimulatedShop):
        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            return ServiceResponse(result, 20, {"mail": 1})

    shop = Unreached({"mail": SimulatedDependency()}, {"GET /": (40, ["mail"])})
    driver = SearchDriver(shop.exploration(), shop, passes={"mail": 0})
    driver.run(5)
    assert driver.findings().header_reaches_no_proxy == (result is ResponseClass.SERVED)


def test_a_new_leader_keeps_the_findings_of_a_search_that_has_ended() -> None:
    shop = SimulatedShop(CALLS, {"GET /": (60, ["mail"])})
    driver = SearchDriver(shop.exploration(), shop)
    findings = driver.finish(30, every=5)
    assert (findings.ending, state_of(shop, findings, "mail down")) == (
        ExplorationEndReason.SETTLED,
        FaultSetState.HELD,
    )
    driver.elect(findings)
    driver.run(0.5)
    assert driver.findings() == findings


def test_requests_that_fail_after_a_global_fault_has_ended_are_counted() -> None:
    in_flight = deque[tuple[NonParticipantCounts, ...]]([()] * 8)

    class Slow(SearchEngine):
        """Delays the reports of non-participants, whose requests end two seconds after they meet a fault."""

        def on_report(self, now_ms: float, node: str, report: TrialReport) -> None:
            in_flight.append(report.endpoints)
            super().on_report(now_ms, node, replace(report, endpoints=in_flight.popleft()))

    shop = SimulatedShop({"redis": SimulatedDependency(needed=True)}, {"GET /": (200, ["redis"])})
    exploration = shop.exploration(["redis"], customers_share=0.05, failures_at_most=10_000)
    driver = SearchDriver(exploration, shop, search=Slow(exploration, 0, 1))
    driver.run(50)
    assert driver.harmed > 500
    assert driver.findings().failed >= 0.8 * driver.harmed


def test_a_failed_trial_waits_for_the_report_of_a_busy_node() -> None:
    tracker = TrialTracker(0, 10_000)
    trial = Trial(TrialPurpose.COVERAGE, (0,), node="entry")
    number = tracker.register(trial, (0,)).number
    tracker.on_report(0, "busy", TrialReport())
    assert not tracker.on_report(2_000, "entry", TrialReport(outcomes=(TrialOutcome(number, ResponseClass.FAILED, 5),)))
    assert not tracker.on_report(2_100, "busy", TrialReport()), "that report was written before the request arrived"
    assert tracker.on_report(2_600, "busy", TrialReport(proxies=(ProxyObservation("mail", 1, 0, 0, (number,)),))) == [
        trial
    ]
    assert trial.calls == {"mail": 1}


@pytest.mark.parametrize(("everybody", "share"), [((), 0.0), ((), 0.3), (("mail",), 0.0)])
def test_sets_with_an_ineffective_fault_stay_undecided(everybody: tuple[str, ...], share: float) -> None:
    shop = SimulatedShop(
        {"mail": SimulatedDependency(), "ads": SimulatedDependency()}, {"GET /": (60, ["mail", "ads"])}
    )
    driver = SearchDriver(shop.exploration(everybody), shop)
    (idle,) = shop.set("mail down")
    driver.changes = lambda fault, requests: int(requests * share) if fault == idle else requests
    for set_result in driver.finish(120, every=5).cells:
        expected = (
            (FaultSetState.UNDECIDED, UndecidedReason.NO_EFFECT)
            if idle in set_result.faults
            else (FaultSetState.HELD, UndecidedReason.NONE)
        )
        assert (set_result.state, set_result.doubt) == expected


def test_a_weak_spot_is_found_that_any_further_fault_hides() -> None:
    class Hiding(SimulatedShop):
        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            return ServiceResponse(
                ResponseClass(faults == self.set("a down + b down")), 20, dict.fromkeys(self.calls, 1)
            )

    shop = Hiding(dict.fromkeys("abcde", SimulatedDependency()), {"GET /": (100, list("abcde"))})
    findings = SearchDriver(shop.exploration(), shop).finish(60, every=5)
    assert [shop.named(spot.faults) for spot in findings.weak_spots] == ["a down + b down"]


def test_a_pair_that_only_a_third_fault_brings_together_does_not_hold() -> None:
    """`b` is called by `a`, and is also the fallback of `c`."""
    calls = {
        "a": SimulatedDependency(inner=("b",)),
        "b": SimulatedDependency(),
        "c": SimulatedDependency(fallbacks=("b",)),
    }
    shop = SimulatedShop(calls, {"GET /": (60, ["a", "c"])})
    findings = SearchDriver(shop.exploration(), shop).finish(90, every=5)
    assert (findings.ending, state_of(shop, findings, "a down + b down")) == (
        ExplorationEndReason.SETTLED,
        FaultSetState.NEVER_TOGETHER,
    )
    assert state_of(shop, findings, "a slow + b down") is FaultSetState.HELD


@pytest.mark.parametrize(("rise", "expected"), [(0.05, FaultSetState.HELD), (0.2, FaultSetState.UNDECIDED)])
@pytest.mark.parametrize("seed", range(2))
def test_more_responses_of_4xx_than_usual_do_not_hold(seed: int, rise: float, expected: FaultSetState) -> None:
    class Strict(SimulatedShop):
        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            is_4xx = self._random.random() < (rise if faults == self.set("mail down") else 0.05)
            return ServiceResponse(
                ResponseClass.LOOKS_WRONG if is_4xx else ResponseClass.SERVED, 20, {"mail": 1}, is_4xx
            )

    shop = Strict({"mail": SimulatedDependency()}, {"GET /": (100, ["mail"])}, seed)
    findings = SearchDriver(shop.exploration(), shop, seed).finish(60, every=5)
    assert (state_of(shop, findings, "mail down"), state_of(shop, findings, "mail slow")) == (
        expected,
        FaultSetState.HELD,
    )


@pytest.mark.parametrize("seed", sweep(range(2), quick=[0]))
def test_weak_spots_behind_a_cache_are_found_and_not_called_never_together(seed: int) -> None:
    calls = {
        "db": SimulatedDependency(needed=True, cached=0.93, fallbacks=("copy",)),
        "copy": SimulatedDependency(),
        "mail": SimulatedDependency(),
    }
    shop = SimulatedShop(calls, {"GET /": (100, ["mail", "db"])}, seed)
    findings = SearchDriver(shop.exploration(), shop, seed).finish(40, every=10)
    assert {
        state_of(shop, findings, f"db {db_kind} + copy {copy_kind}")
        for db_kind in FAULT_KINDS
        for copy_kind in FAULT_KINDS
    } == {FaultSetState.BROKEN}
    assert state_of(shop, findings, "db down") in (FaultSetState.OPEN, FaultSetState.HELD)


def test_a_pair_behind_two_caches_is_not_called_never_together() -> None:
    shop = SimulatedShop(
        {"a": SimulatedDependency(cached=0.95), "b": SimulatedDependency(cached=0.95)}, {"GET /": (100, ["a", "b"])}, 13
    )
    findings = SearchDriver(shop.exploration(), shop, 13).finish(60, every=10)
    assert FaultSetState.NEVER_TOGETHER not in {set_result.state for set_result in findings.cells}


@pytest.mark.parametrize("usual_ms", [10, 400])
def test_pool_exhaustion_is_flagged_regardless_of_the_usual_latency(usual_ms: float) -> None:
    calls = {
        "front": SimulatedDependency(ms=usual_ms, timeout_ms=usual_ms),
        "stock": SimulatedDependency(timeout_ms=400),
    }
    shop = SimulatedShop(calls, {"GET /": (20, ["front"]), "POST /buy": (20, ["front", "stock"])})
    driver = SearchDriver(shop.exploration(), shop)
    driver.run(10)
    assert [shop.named((strain.fault,)) for strain in driver.findings().strains if strain.may_exhaust_pools] == [
        "stock slow"
    ]


def test_a_pair_that_gave_error_pages_is_not_called_never_together() -> None:
    assert SetEvidence(issued_count=60, touched_count=50, is_significant=True).is_unreachable
    assert not SetEvidence(issued_count=60, touched_count=50, is_significant=True, suspicious=2).is_unreachable


@pytest.mark.parametrize(("usual", "with_fault"), [(0, 7), (5, 7), (5, 0), (5, 5)])
def test_a_redirect_is_right_if_requests_without_faults_get_the_same(usual: int, with_fault: int) -> None:
    class Redirecting(SimulatedShop):
        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            response_form = with_fault if faults == self.set("mail down") else usual
            return ServiceResponse(
                ResponseClass.LOOKS_WRONG if response_form else ResponseClass.SERVED, 20, {"mail": 1}, response_form
            )

    shop = Redirecting({"mail": SimulatedDependency()}, {"GET /": (40, ["mail"])})
    findings = SearchDriver(shop.exploration(), shop).finish(60, every=5)
    assert [set_result.doubt for set_result in findings.cells] == [
        UndecidedReason.NONE if usual == with_fault else UndecidedReason.ERROR_TEXT,
        UndecidedReason.NONE,
    ]
    assert state_of(shop, findings, "mail slow") is FaultSetState.HELD
