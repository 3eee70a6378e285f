"""Tests of the search engine, driven by reports and assignments, on simulated services with known weak spots."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.core.explore.engine import SearchEngine
from raftchaos.core.explore.messages import NonParticipantCounts, ResponseClass, TrialReport
from raftchaos.model.explore.findings import (
    ExplorationEndReason,
    FaultSet,
    FaultSetState,
    Findings,
    HeaderPropagation,
    UndecidedReason,
)
from raftchaos.records.record import pack, unpack
from tests.support.exploration.null_scenarios import reports_false_tolerance, reports_false_weak_spot
from tests.support.exploration.search_driver import SearchDriver, ServiceResponse
from tests.support.exploration.simulated_services import (
    FAULT_KINDS,
    CircuitBreakerShop,
    SimulatedDependency,
    SimulatedShop,
    random_shop,
)
from tests.support.sweeps import sweep

CALLS = {
    "prices": SimulatedDependency(needed=True, fallbacks=("catalogue",)),
    "catalogue": SimulatedDependency(),
    "stock": SimulatedDependency(needed=True, retries=2),
    "mail": SimulatedDependency(),
    "one": SimulatedDependency(needed=True, fallbacks=("two", "three")),
    "two": SimulatedDependency(),
    "three": SimulatedDependency(),
}
ENDPOINTS = {"GET /": (20, ["prices", "mail"]), "POST /buy": (15, ["stock", "one", "mail"]), "GET /health": (1, [])}
SINGLES = {"stock down", "stock slow"}
PAIRS = {f"prices {first} + catalogue {second}" for first in FAULT_KINDS for second in FAULT_KINDS}
TRIPLES = {
    f"one {first} + two {second} + three {third}"
    for first in FAULT_KINDS
    for second in FAULT_KINDS
    for third in FAULT_KINDS
}


def weak_spot_names(shop: SimulatedShop, findings: Findings) -> set[str]:
    return {shop.named(spot.faults) for spot in findings.weak_spots}


def set_states(shop: SimulatedShop, findings: Findings) -> dict[str, tuple[FaultSetState, UndecidedReason]]:
    return {shop.named(set_result.faults): (set_result.state, set_result.doubt) for set_result in findings.cells}


def run_search(
    shop: SimulatedShop, seconds: float = 120, driver_options: Mapping[str, Any] | None = None, **options: Any
) -> Findings:
    return SearchDriver(shop.exploration(**options), shop, **(driver_options or {})).finish(seconds, every=5)


@pytest.mark.parametrize(("at_once", "expected"), [(1, SINGLES), (2, SINGLES | PAIRS), (3, SINGLES | PAIRS | TRIPLES)])
def test_minimal_sets_are_found_in_about_a_minute_with_little_traffic(at_once: int, expected: set[str]) -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    driver = SearchDriver(shop.exploration(at_once=at_once), shop)
    largest = [0]
    driver.dealt = lambda faults: largest.append(len(faults))
    findings = driver.finish(70, every=5)
    assert (findings.ending, weak_spot_names(shop, findings)) == (ExplorationEndReason.SETTLED, expected)
    assert findings.failed == driver.harmed <= 14 * len(expected)
    assert {set_result.state for set_result in findings.cells} <= {
        FaultSetState.BROKEN,
        FaultSetState.HELD,
        FaultSetState.NEVER_TOGETHER,
    }
    assert (max(largest) == 1) == (at_once == 1)
    for spot in findings.weak_spots:
        assert [arm.failed for arm in spot.arms] == [spot.arms[0].requests] + [0] * len(spot.faults)


def test_findings_report_tolerated_sets_unreachable_sets_and_amplification() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    findings = run_search(shop)
    states = {name: state for name, (state, _) in set_states(shop, findings).items()}
    assert (
        states["mail slow"] is states["prices down + mail slow"] is states["one down + two slow"] is FaultSetState.HELD
    )
    assert states["prices down + one down"] is FaultSetState.NEVER_TOGETHER
    assert "stock down + mail down" not in states
    strains = {shop.named((strain.fault,)): strain for strain in findings.strains}
    assert (strains["stock down"].calls_without, strains["stock down"].calls_with) == (1, 3)
    assert 5 < strains["mail slow"].open_factor < 8
    assert "mail down" not in strains


def test_supersets_of_known_or_confirmed_weak_spots_are_never_assigned() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    banned = [shop.set("stock down"), shop.set("prices down + catalogue slow")]
    driver = SearchDriver(shop.exploration(known=tuple(banned)), shop)

    def check(faults: FaultSet) -> None:
        assert not any(set(banned_set) <= set(faults) for banned_set in banned)

    driver.dealt = check
    for _ in range(20):
        driver.run(1)
        banned += [spot.faults for spot in driver.findings().weak_spots if spot.faults not in banned]
    assert len(banned) == len(SINGLES | PAIRS)


@pytest.mark.parametrize("budget", [0, 7, 30])
def test_no_more_requests_fail_than_the_budget_has(budget: int) -> None:
    shop = SimulatedShop(CALLS, {"GET /": (400, ["prices", "stock"])})
    driver = SearchDriver(shop.exploration(failures_at_most=budget), shop, entries=2)
    assert driver.finish(20, every=1).ending is ExplorationEndReason.BUDGET
    driver.run(2)
    assert driver.harmed == budget


def test_participants_are_a_share_of_all_requests_and_of_each_endpoint() -> None:
    shop = SimulatedShop(CALLS, {"GET /": (1000, []), "POST /buy": (20, ["stock", "one", "mail"])})
    search = SearchEngine(shop.exploration(customers_share=0.05), 1, 1)
    for now_ms in range(0, 2_000, 250):
        search.on_report(
            now_ms,
            "a",
            TrialReport(endpoints=(NonParticipantCounts("GET /", 250, 0), NonParticipantCounts("POST /buy", 5, 0))),
        )
        shares = {assignment.endpoint: assignment.share for assignment in search.next_assignment(now_ms, "a").endpoints}
    assert shares["POST /buy"] == limits.MAX_ENDPOINT_SHARE
    assert 1000 * shares["GET /"] + 20 * shares["POST /buy"] == pytest.approx(0.05 * 1020)
    assert not search.next_assignment(2_000, "a node without the entry").endpoints


def test_several_nodes_and_lost_messages_change_nothing() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    findings = run_search(shop, 100, {"entries": 2, "separate_backend": True, "loss": 0.05})
    assert (findings.ending, weak_spot_names(shop, findings)) == (ExplorationEndReason.SETTLED, SINGLES | PAIRS)


def test_new_leaders_continue_the_sequential_tests() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    driver = SearchDriver(shop.exploration(), shop)
    continued = []
    for _ in range(4):
        driver.run(3)
        logged = driver.findings()
        driver.run(0.5)
        driver.elect(logged)
        assert (driver.findings().cells, driver.findings().weak_spots) == (logged.cells, logged.weak_spots)
        continued += [
            set_result
            for set_result in logged.cells
            if set_result.state is FaultSetState.SUSPECTED and set_result.failed
        ]
    findings = driver.finish(60, every=5)
    assert (findings.ending, weak_spot_names(shop, findings)) == (ExplorationEndReason.SETTLED, SINGLES | PAIRS)
    assert continued
    assert all(spot in findings.weak_spots for spot in logged.weak_spots)


def test_a_pause_is_no_search_time() -> None:
    search = SearchEngine(SimulatedShop(CALLS, ENDPOINTS).exploration(), 1, 1)
    for now_ms in (5_000, 5_250, 900_000):
        search.on_report(now_ms, "a", TrialReport())
    assert search.findings().seconds == 1.25


def test_an_endpoint_that_fails_anyway_neither_blocks_the_end_nor_gives_findings() -> None:
    endpoints = {"GET /": (30, ["mail"]), "GET /broken": (10, ["mail", "stock"]), "GET /flaky": (10, ["one"])}
    shop = SimulatedShop(
        CALLS, endpoints, noise=lambda endpoint, _: {"GET /broken": 1.0, "GET /flaky": 0.25}.get(endpoint, 0)
    )
    findings = run_search(shop)
    assert (findings.ending, findings.weak_spots) == (ExplorationEndReason.SETTLED, ())
    assert set_states(shop, findings)["mail down"] == (FaultSetState.HELD, UndecidedReason.NONE)
    assert (
        set_states(shop, findings)["stock down"]
        == set_states(shop, findings)["one down"]
        == (FaultSetState.UNDECIDED, UndecidedReason.FAILS_SOMETIMES)
    )


def test_a_proxy_that_failing_requests_seldom_reach_is_not_said_to_need_more_requests() -> None:
    shop = SimulatedShop({"stock": SimulatedDependency(cached=0.92)}, {"GET /": (40, ["stock"])}, noise=lambda *_: 0.3)
    assert set(set_states(shop, run_search(shop)).values()) == {
        (FaultSetState.UNDECIDED, UndecidedReason.FAILS_SOMETIMES)
    }


def test_responses_that_look_like_errors_are_neither_held_nor_weak_spots() -> None:
    shop = SimulatedShop(
        {"ads": SimulatedDependency(hushed=True), "mail": SimulatedDependency()}, {"GET /": (40, ["ads", "mail"])}
    )
    findings = run_search(shop)
    assert (findings.ending, findings.weak_spots, findings.failed) == (ExplorationEndReason.SETTLED, (), 0)
    for name, set_result in set_states(shop, findings).items():
        assert set_result == (
            (FaultSetState.UNDECIDED, UndecidedReason.ERROR_TEXT)
            if "ads" in name
            else (FaultSetState.HELD, UndecidedReason.NONE)
        )


def test_a_circuit_breaker_that_the_search_opens_does_not_make_its_fallback_a_weak_spot() -> None:
    shop = CircuitBreakerShop(CALLS, {"GET /": (20, ["mail", "prices"])})
    findings = run_search(shop, 300)
    assert weak_spot_names(shop, findings) == PAIRS
    assert HeaderPropagation.SOMETIMES not in {reach.passing for reach in findings.reach}
    assert shop.opened


def test_paths_that_differ_in_one_segment_are_merged_and_unsearched_endpoints_are_reported() -> None:
    search = SearchEngine(SimulatedShop(CALLS, ENDPOINTS).exploration(), 1, 1)
    for at in range(200):
        names = f"GET /product/name-{at}/reviews", f"GET /blog/by-{at}/on-{at}", "GET /product/all/reviews"
        search.on_report(
            250 * at, "a", TrialReport(endpoints=tuple(NonParticipantCounts(name, 1, 0) for name in names))
        )
    endpoints = {assignment.endpoint for assignment in search.next_assignment(50_000, "a").endpoints}
    assert endpoints >= {"GET /product/{any}/reviews", "GET /blog/{any}/{any}", "GET /product/all/reviews"}
    findings = search.findings()
    assert (findings.unsearched_share, "GET /product/all/reviews" in findings.unsearched) == (1, True)


def test_a_fallback_that_is_used_once_without_any_fault_leaves_nothing_undecided() -> None:
    class Cold(SimulatedShop):
        requests = 0

        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            self.requests += 1
            return super().answer(endpoint, self.set("one slow") if self.requests == 5 else faults)

    shop = Cold(CALLS, {"GET /": (40, ["one", "mail"])})
    driver = SearchDriver(shop.exploration(), shop)
    driver.run(1)
    assert {reach.proxy for reach in driver.findings().reach if reach.marked} == {"one", "two", "mail"}
    findings = driver.finish(60, every=5)
    assert findings.ending is ExplorationEndReason.SETTLED
    assert {set_result.state for set_result in findings.cells} == {FaultSetState.HELD, FaultSetState.NEVER_TOGETHER}
    assert set_states(shop, findings)["mail down + two down"][0] is FaultSetState.NEVER_TOGETHER


@pytest.mark.parametrize("seed", sweep(range(3), quick=[1]))
def test_a_dependency_that_now_and_then_fails_by_itself_leaves_nothing_undecided(seed: int) -> None:
    class Flaky(SimulatedShop):
        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            return super().answer(endpoint, (*faults, *self.set("one slow") * (self._random.random() < 0.015)))

    shop = Flaky({**CALLS, "one": SimulatedDependency(fallbacks=("two",))}, {"GET /": (20, ["one", "mail"])}, seed)
    findings = run_search(shop, 300, everybody=["mail"], at_once=3)
    assert (findings.ending, {set_result.state for set_result in findings.cells}) == (
        ExplorationEndReason.SETTLED,
        {FaultSetState.HELD, FaultSetState.NEVER_TOGETHER},
    )


def test_a_header_that_gets_lost_is_reported_and_nothing_behind_it_holds() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    findings = run_search(shop, driver_options={"passes": {"stock": 0.0, "mail": 0.5}})
    passing = {reach.proxy: reach.passing for reach in findings.reach}
    assert [passing[name] for name in ("prices", "mail", "stock")] == [
        HeaderPropagation.ARRIVES,
        HeaderPropagation.SOMETIMES,
        HeaderPropagation.DROPPED,
    ]
    assert set_states(shop, findings)["stock down"] == (FaultSetState.UNDECIDED, UndecidedReason.RARE)
    assert (
        run_search(shop, driver_options={"passes": dict.fromkeys(CALLS, 0.0)}).ending
        is ExplorationEndReason.NOTHING_REACHED
    )


def test_look_only_injects_nothing_and_estimates_the_duration() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    driver = SearchDriver(shop.exploration(["one"], look_only=True), shop)
    driver.dealt = lambda faults: pytest.fail(f"{faults} were assigned")
    assert driver.finish(61, every=5).ending is ExplorationEndReason.LOOKED
    assert not driver.turn_ms
    findings = run_search(shop, look_only=True)
    assert set_states(shop, findings)["prices down + mail down"][0] is FaultSetState.OPEN
    assert set_states(shop, findings)["prices down + stock down"][0] is FaultSetState.NEVER_TOGETHER
    assert 0.4 < (findings.remaining_seconds or 0) / run_search(shop).seconds < 2.5


def test_pairs_with_a_global_fault_are_found_while_it_is_active() -> None:
    shop = SimulatedShop(CALLS, {"GET /": (30, ["prices", "mail"])})
    findings = run_search(shop, 200, everybody=["prices"])
    assert (findings.ending, weak_spot_names(shop, findings)) == (ExplorationEndReason.SETTLED, PAIRS)
    assert all(arm.requests >= 9 for spot in findings.weak_spots for arm in spot.arms)
    assert (
        set_states(shop, findings)["prices slow"][0]
        is set_states(shop, findings)["prices down + mail slow"][0]
        is FaultSetState.HELD
    )


def test_a_global_fault_that_breaks_the_service_is_tested_last_and_briefly() -> None:
    shop = SimulatedShop(
        {**CALLS, "stock": SimulatedDependency(needed=True, timeout_ms=10_000)}, {"GET /": (20, ["prices", "stock"])}
    )
    driver = SearchDriver(shop.exploration(["stock"]), shop)
    findings = driver.finish(240, every=10)
    assert (findings.ending, weak_spot_names(shop, findings)) == (ExplorationEndReason.SETTLED, SINGLES | PAIRS)
    assert {shop.named(spot.faults) for spot in findings.weak_spots[-2:]} == SINGLES
    assert max(driver.turn_ms.values()) <= 10_000


def test_a_global_fault_ends_when_requests_hang() -> None:
    class Hanging(SimulatedShop):
        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            answer = super().answer(endpoint, faults)
            return ServiceResponse(ResponseClass.SERVED, 16_000, answer.calls) if faults else answer

    shop = Hanging({"redis": SimulatedDependency()}, {"GET /": (20, ["redis"])})
    driver = SearchDriver(shop.exploration(["redis"]), shop)
    driver.run(10)
    assert 0 < driver.turn_ms.total() <= 3_000


def test_exactly_the_weak_spots_of_a_random_service_are_found() -> None:
    shop = random_shop(5, 3, rate=100)
    truth = shop.weak_spots()
    findings = run_search(shop, 80, customers_share=0.3)
    sets = {spot.faults for spot in findings.weak_spots}
    assert len(truth) >= 3
    assert all(any(set(found_set) <= set(faults) for found_set in sets) for faults in truth)
    assert all(map(shop.breaks, sets))


def test_the_findings_of_the_largest_search_fit_into_the_log() -> None:
    calls = {f"p{index}": SimulatedDependency(ms=1) for index in range(limits.MAX_EXPLORE_PROXIES)}
    shop = SimulatedShop(calls, {"GET /": (100, list(calls))})
    driver = SearchDriver(shop.exploration(), shop)
    driver.run(1.5)
    data = pack(driver.findings())
    assert limits.MAX_FINDINGS_BYTES / 2 < len(data) <= limits.MAX_FINDINGS_BYTES
    assert unpack(data, Findings).memory


@pytest.mark.simulation
@pytest.mark.parametrize("is_misled", [reports_false_weak_spot, reports_false_tolerance])
def test_bursts_losses_and_elections_seldom_mislead_it(is_misled: Callable[[int, int], bool]) -> None:
    # `benchmarks/explore.py --errors` measures the error rate with hundreds of seeds.
    assert sum(is_misled(seed, 20) for seed in range(10)) <= 1
