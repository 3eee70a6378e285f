"""The search, driven through its reports and deals, on simulated services whose weak spots are known."""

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
PAIRS = {f"prices {one} + catalogue {two}" for one in FAULT_KINDS for two in FAULT_KINDS}
TRIPLES = {
    f"one {one} + two {two} + three {three}" for one in FAULT_KINDS for two in FAULT_KINDS for three in FAULT_KINDS
}


def spots(shop: SimulatedShop, found: Findings) -> set[str]:
    return {shop.named(spot.faults) for spot in found.weak_spots}


def cells(shop: SimulatedShop, found: Findings) -> dict[str, tuple[FaultSetState, UndecidedReason]]:
    return {shop.named(cell.faults): (cell.state, cell.doubt) for cell in found.cells}


def searched(
    shop: SimulatedShop, seconds: float = 120, stage: Mapping[str, Any] | None = None, **options: Any
) -> Findings:
    return SearchDriver(shop.exploration(**options), shop, **(stage or {})).finish(seconds, every=5)


@pytest.mark.parametrize(("at_once", "expected"), [(1, SINGLES), (2, SINGLES | PAIRS), (3, SINGLES | PAIRS | TRIPLES)])
def test_a_laptop_finds_the_least_sets_and_is_done_within_a_minute(at_once: int, expected: set[str]) -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    stage = SearchDriver(shop.exploration(at_once=at_once), shop)
    largest = [0]
    stage.dealt = lambda faults: largest.append(len(faults))
    found = stage.finish(70, every=5)
    assert (found.ending, spots(shop, found)) == (ExplorationEndReason.SETTLED, expected)
    assert found.failed == stage.harmed <= 14 * len(expected)
    assert {cell.state for cell in found.cells} <= {
        FaultSetState.BROKEN,
        FaultSetState.HELD,
        FaultSetState.NEVER_TOGETHER,
    }
    assert (max(largest) == 1) == (at_once == 1)
    for spot in found.weak_spots:
        assert [arm.failed for arm in spot.arms] == [spot.arms[0].requests] + [0] * len(spot.faults)


def test_it_says_what_holds_what_never_meets_and_what_multiplies() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    found = searched(shop)
    states = {name: state for name, (state, _) in cells(shop, found).items()}
    assert (
        states["mail slow"] is states["prices down + mail slow"] is states["one down + two slow"] is FaultSetState.HELD
    )
    assert states["prices down + one down"] is FaultSetState.NEVER_TOGETHER
    assert "stock down + mail down" not in states
    strains = {shop.named((one.fault,)): one for one in found.strains}
    assert (strains["stock down"].calls_without, strains["stock down"].calls_with) == (1, 3)
    assert 5 < strains["mail slow"].open_factor < 8
    assert "mail down" not in strains


def test_what_is_known_or_broken_is_never_dealt_again() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    banned = [shop.set("stock down"), shop.set("prices down + catalogue slow")]
    stage = SearchDriver(shop.exploration(known=tuple(banned)), shop)

    def check(faults: FaultSet) -> None:
        assert not any(set(one) <= set(faults) for one in banned)

    stage.dealt = check
    for _ in range(20):
        stage.run(1)
        banned += [spot.faults for spot in stage.findings().weak_spots if spot.faults not in banned]
    assert len(banned) == len(SINGLES | PAIRS)


@pytest.mark.parametrize("budget", [0, 7, 30])
def test_no_more_requests_fail_than_the_budget_has(budget: int) -> None:
    shop = SimulatedShop(CALLS, {"GET /": (400, ["prices", "stock"])})
    stage = SearchDriver(shop.exploration(failures_at_most=budget), shop, entries=2)
    assert stage.finish(20, every=1).ending is ExplorationEndReason.BUDGET
    stage.run(2)
    assert stage.harmed == budget


def test_participants_are_a_share_of_all_requests_and_of_each_endpoint() -> None:
    shop = SimulatedShop(CALLS, {"GET /": (1000, []), "POST /buy": (20, ["stock", "one", "mail"])})
    search = SearchEngine(shop.exploration(customers_share=0.05), 1, 1)
    for now_ms in range(0, 2_000, 250):
        search.on_report(
            now_ms,
            "a",
            TrialReport(endpoints=(NonParticipantCounts("GET /", 250, 0), NonParticipantCounts("POST /buy", 5, 0))),
        )
        shares = {hand.endpoint: hand.share for hand in search.next_assignment(now_ms, "a").endpoints}
    assert shares["POST /buy"] == limits.MAX_ENDPOINT_SHARE
    assert 1000 * shares["GET /"] + 20 * shares["POST /buy"] == pytest.approx(0.05 * 1020)
    assert not search.next_assignment(2_000, "a node without the entry").endpoints


def test_several_nodes_and_lost_messages_change_nothing() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    found = searched(shop, 100, {"entries": 2, "apart": True, "loss": 0.05})
    assert (found.ending, spots(shop, found)) == (ExplorationEndReason.SETTLED, SINGLES | PAIRS)


def test_new_leaders_continue_duels_and_proofs() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    stage = SearchDriver(shop.exploration(), shop)
    continued = []
    for _ in range(4):
        stage.run(3)
        logged = stage.findings()
        stage.run(0.5)
        stage.elect(logged)
        assert (stage.findings().cells, stage.findings().weak_spots) == (logged.cells, logged.weak_spots)
        continued += [cell for cell in logged.cells if cell.state is FaultSetState.SUSPECTED and cell.failed]
    found = stage.finish(60, every=5)
    assert (found.ending, spots(shop, found)) == (ExplorationEndReason.SETTLED, SINGLES | PAIRS)
    assert continued
    assert all(spot in found.weak_spots for spot in logged.weak_spots)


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
    found = searched(shop)
    assert (found.ending, found.weak_spots) == (ExplorationEndReason.SETTLED, ())
    assert cells(shop, found)["mail down"] == (FaultSetState.HELD, UndecidedReason.NONE)
    assert (
        cells(shop, found)["stock down"]
        == cells(shop, found)["one down"]
        == (FaultSetState.UNDECIDED, UndecidedReason.FAILS_SOMETIMES)
    )


def test_a_proxy_that_failing_requests_seldom_reach_is_not_said_to_need_more_requests() -> None:
    shop = SimulatedShop({"stock": SimulatedDependency(cached=0.92)}, {"GET /": (40, ["stock"])}, noise=lambda *_: 0.3)
    assert set(cells(shop, searched(shop)).values()) == {(FaultSetState.UNDECIDED, UndecidedReason.FAILS_SOMETIMES)}


def test_responses_that_look_like_errors_are_neither_held_nor_weak_spots() -> None:
    shop = SimulatedShop(
        {"ads": SimulatedDependency(hushed=True), "mail": SimulatedDependency()}, {"GET /": (40, ["ads", "mail"])}
    )
    found = searched(shop)
    assert (found.ending, found.weak_spots, found.failed) == (ExplorationEndReason.SETTLED, (), 0)
    for name, cell in cells(shop, found).items():
        assert cell == (
            (FaultSetState.UNDECIDED, UndecidedReason.ERROR_TEXT)
            if "ads" in name
            else (FaultSetState.HELD, UndecidedReason.NONE)
        )


def test_a_circuit_breaker_that_the_search_opens_does_not_make_its_fallback_a_weak_spot() -> None:
    shop = CircuitBreakerShop(CALLS, {"GET /": (20, ["mail", "prices"])})
    found = searched(shop, 300)
    assert spots(shop, found) == PAIRS
    assert HeaderPropagation.SOMETIMES not in {one.passing for one in found.reach}
    assert shop.opened


def test_paths_that_differ_in_a_word_are_one_endpoint_and_what_is_left_out_is_told() -> None:
    search = SearchEngine(SimulatedShop(CALLS, ENDPOINTS).exploration(), 1, 1)
    for at in range(200):
        names = f"GET /product/name-{at}/reviews", f"GET /blog/by-{at}/on-{at}", "GET /product/all/reviews"
        search.on_report(
            250 * at, "a", TrialReport(endpoints=tuple(NonParticipantCounts(name, 1, 0) for name in names))
        )
    hands = {hand.endpoint for hand in search.next_assignment(50_000, "a").endpoints}
    assert hands >= {"GET /product/{any}/reviews", "GET /blog/{any}/{any}", "GET /product/all/reviews"}
    found = search.findings()
    assert (found.unsearched_share, "GET /product/all/reviews" in found.unsearched) == (1, True)


def test_a_fallback_that_is_used_once_without_any_fault_leaves_nothing_undecided() -> None:
    class Cold(SimulatedShop):
        requests = 0

        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            self.requests += 1
            return super().answer(endpoint, self.set("one slow") if self.requests == 5 else faults)

    shop = Cold(CALLS, {"GET /": (40, ["one", "mail"])})
    stage = SearchDriver(shop.exploration(), shop)
    stage.run(1)
    assert {one.proxy for one in stage.findings().reach if one.marked} == {"one", "two", "mail"}
    found = stage.finish(60, every=5)
    assert found.ending is ExplorationEndReason.SETTLED
    assert {cell.state for cell in found.cells} == {FaultSetState.HELD, FaultSetState.NEVER_TOGETHER}
    assert cells(shop, found)["mail down + two down"][0] is FaultSetState.NEVER_TOGETHER


@pytest.mark.parametrize("seed", range(3))
def test_a_dependency_that_now_and_then_fails_by_itself_leaves_nothing_undecided(seed: int) -> None:
    class Flaky(SimulatedShop):
        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            return super().answer(endpoint, (*faults, *self.set("one slow") * (self._random.random() < 0.015)))

    shop = Flaky({**CALLS, "one": SimulatedDependency(fallbacks=("two",))}, {"GET /": (20, ["one", "mail"])}, seed)
    found = searched(shop, 300, everybody=["mail"], at_once=3)
    assert (found.ending, {cell.state for cell in found.cells}) == (
        ExplorationEndReason.SETTLED,
        {FaultSetState.HELD, FaultSetState.NEVER_TOGETHER},
    )


def test_a_header_that_gets_lost_is_reported_and_nothing_behind_it_holds() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    found = searched(shop, stage={"passes": {"stock": 0.0, "mail": 0.5}})
    passing = {one.proxy: one.passing for one in found.reach}
    assert [passing[name] for name in ("prices", "mail", "stock")] == [
        HeaderPropagation.ARRIVES,
        HeaderPropagation.SOMETIMES,
        HeaderPropagation.DROPPED,
    ]
    assert cells(shop, found)["stock down"] == (FaultSetState.UNDECIDED, UndecidedReason.RARE)
    assert searched(shop, stage={"passes": dict.fromkeys(CALLS, 0.0)}).ending is ExplorationEndReason.NOTHING_REACHED


def test_looking_harms_nobody_and_estimates_the_search() -> None:
    shop = SimulatedShop(CALLS, ENDPOINTS)
    stage = SearchDriver(shop.exploration(["one"], look_only=True), shop)
    stage.dealt = lambda faults: pytest.fail(f"{faults} were dealt")
    assert stage.finish(61, every=5).ending is ExplorationEndReason.LOOKED
    assert not stage.turn_ms
    found = searched(shop, look_only=True)
    assert cells(shop, found)["prices down + mail down"][0] is FaultSetState.OPEN
    assert cells(shop, found)["prices down + stock down"][0] is FaultSetState.NEVER_TOGETHER
    assert 0.4 < (found.remaining_seconds or 0) / searched(shop).seconds < 2.5


def test_pairs_with_a_fault_for_everybody_are_found_in_its_turns() -> None:
    shop = SimulatedShop(CALLS, {"GET /": (30, ["prices", "mail"])})
    found = searched(shop, 200, everybody=["prices"])
    assert (found.ending, spots(shop, found)) == (ExplorationEndReason.SETTLED, PAIRS)
    assert all(arm.requests >= 9 for spot in found.weak_spots for arm in spot.arms)
    assert (
        cells(shop, found)["prices slow"][0] is cells(shop, found)["prices down + mail slow"][0] is FaultSetState.HELD
    )


def test_a_fault_that_breaks_the_service_for_everybody_comes_last_and_is_active_for_seconds() -> None:
    shop = SimulatedShop(
        {**CALLS, "stock": SimulatedDependency(needed=True, timeout_ms=10_000)}, {"GET /": (20, ["prices", "stock"])}
    )
    stage = SearchDriver(shop.exploration(["stock"]), shop)
    found = stage.finish(240, every=10)
    assert (found.ending, spots(shop, found)) == (ExplorationEndReason.SETTLED, SINGLES | PAIRS)
    assert {shop.named(spot.faults) for spot in found.weak_spots[-2:]} == SINGLES
    assert max(stage.turn_ms.values()) <= 10_000


def test_a_turn_ends_when_requests_hang() -> None:
    class Hanging(SimulatedShop):
        def answer(self, endpoint: str, faults: FaultSet, *, caches: bool = True) -> ServiceResponse:
            answer = super().answer(endpoint, faults)
            return ServiceResponse(ResponseClass.SERVED, 16_000, answer.calls) if faults else answer

    shop = Hanging({"redis": SimulatedDependency()}, {"GET /": (20, ["redis"])})
    stage = SearchDriver(shop.exploration(["redis"]), shop)
    stage.run(10)
    assert 0 < stage.turn_ms.total() <= 3_000


def test_a_drawn_service_has_all_of_its_weak_spots_found_and_no_others() -> None:
    shop = random_shop(5, 3, rate=100)
    truth = shop.weak_spots()
    found = searched(shop, 80, customers_share=0.3)
    sets = {spot.faults for spot in found.weak_spots}
    assert len(truth) >= 3
    assert all(any(set(one) <= set(faults) for one in sets) for faults in truth)
    assert all(map(shop.breaks, sets))


def test_the_findings_of_the_largest_search_fit_into_the_log() -> None:
    calls = {f"p{place}": SimulatedDependency(ms=1) for place in range(limits.MAX_EXPLORE_PROXIES)}
    shop = SimulatedShop(calls, {"GET /": (100, list(calls))})
    stage = SearchDriver(shop.exploration(), shop)
    stage.run(1.5)
    data = pack(stage.findings())
    assert limits.MAX_FINDINGS_BYTES / 2 < len(data) <= limits.MAX_FINDINGS_BYTES
    assert unpack(data, Findings).memory


@pytest.mark.parametrize("errs", [reports_false_weak_spot, reports_false_tolerance])
def test_bursts_losses_and_elections_seldom_mislead_it(errs: Callable[[int, int], bool]) -> None:
    # `benchmarks/explore.py --errors` measures the share with hundreds
    assert sum(errs(seed, 20) for seed in range(10)) <= 1
