"""A search claims no more than it has tried, and counts all whom it has harmed."""

from __future__ import annotations

from collections import deque

import pytest
from msgspec.structs import replace

from raftchaos.core.exploring.proofs import Proof
from raftchaos.core.exploring.search import Search
from raftchaos.core.exploring.table import Dealt, Purpose, Table
from raftchaos.core.tickets import AtEndpoint, AtProxy, Ended, Result, Seen
from raftchaos.model.weak_spots import Doubt, Ending, Faults, Findings, State
from tests.support.exploration.search_driver import Answer, Stage
from tests.support.exploration.simulated_services import KINDS, Call, Shop

CALLS = {"mail": Call(), "stock": Call(needed=True)}


def state(shop: Shop, found: Findings, name: str) -> State:
    return next(cell.state for cell in found.cells if cell.faults == shop.set(name))


def test_a_quiet_endpoint_is_waited_for_beside_a_busy_one() -> None:
    shop = Shop(CALLS, {"GET /": (200, ["mail"]), "POST /buy": (1, ["stock"])})
    stage = Stage(shop.exploration(customers_share=0.05), shop)
    stage.run(100)
    assert state(shop, stage.findings(), "stock down") in (State.OPEN, State.SUSPECTED, State.BROKEN)


def test_what_an_endpoint_uses_is_not_settled_before_it_has_had_faults() -> None:
    shop = Shop(CALLS, {"GET /": (40, ["mail"]), "POST /buy": (4, ["mail", "stock"])})
    stage = Stage(shop.exploration(), shop)
    stage.run(1.5)
    shop.rates["POST /buy"] = 0
    found = stage.finish(60, every=10)
    assert found.ending is Ending.SETTLED
    assert {state(shop, found, name) for name in ("stock down", "mail down")} == {State.UNDECIDED}


def test_a_proxy_that_few_requests_reach_is_not_called_unused() -> None:
    class Cached(Shop):
        requests = 0

        def answer(self, endpoint: str, faults: Faults, *, caches: bool = True) -> Answer:
            self.requests += 1
            return super().answer(endpoint, faults, caches=self.requests != 5)

    shop = Cached({**CALLS, "stock": Call(needed=True, cached=1.0)}, {"GET /": (60, ["mail", "stock"])})
    found = Stage(shop.exploration(), shop).finish(30, every=5)
    assert (found.ending, state(shop, found, "stock down")) == (Ending.SETTLED, State.UNDECIDED)


@pytest.mark.parametrize("result", [Result.SERVED, Result.FAILED])
def test_only_requests_that_get_through_show_that_the_header_is_dropped(result: Result) -> None:
    class Unreached(Shop):
        def answer(self, endpoint: str, faults: Faults, *, caches: bool = True) -> Answer:
            return Answer(result, 20, {"mail": 1})

    shop = Unreached({"mail": Call()}, {"GET /": (40, ["mail"])})
    stage = Stage(shop.exploration(), shop, passes={"mail": 0})
    stage.run(5)
    assert stage.findings().arrives_nowhere == (result is Result.SERVED)


def test_a_new_leader_keeps_the_findings_of_a_search_that_has_ended() -> None:
    shop = Shop(CALLS, {"GET /": (60, ["mail"])})
    stage = Stage(shop.exploration(), shop)
    found = stage.finish(30, every=5)
    assert (found.ending, state(shop, found, "mail down")) == (Ending.SETTLED, State.HELD)
    stage.elect(found)
    stage.run(0.5)
    assert stage.findings() == found


def test_requests_that_fail_after_their_turn_is_over_are_counted() -> None:
    under_way = deque[tuple[AtEndpoint, ...]]([()] * 8)

    class Slow(Search):
        """Requests without a ticket end two seconds after they have met a fault."""

        def hear(self, now_ms: float, node: str, seen: Seen) -> None:
            under_way.append(seen.endpoints)
            super().hear(now_ms, node, replace(seen, endpoints=under_way.popleft()))

    shop = Shop({"redis": Call(needed=True)}, {"GET /": (200, ["redis"])})
    exploration = shop.exploration(["redis"], customers_share=0.05, failures_at_most=10_000)
    stage = Stage(exploration, shop, search=Slow(exploration, 0, 1))
    stage.run(50)
    assert stage.harmed > 500
    assert stage.findings().failed >= 0.8 * stage.harmed


def test_a_failure_waits_for_the_note_of_a_busy_node() -> None:
    table, dealt = Table(0, 10_000), Dealt(Purpose.DRAW, (0,), node="entry")
    number = table.put(dealt, (0,)).number
    table.hear(0, "busy", Seen())
    assert not table.hear(2_000, "entry", Seen(ended=(Ended(number, Result.FAILED, 5),)))
    assert not table.hear(2_100, "busy", Seen()), "that was written before the request came"
    assert table.hear(2_600, "busy", Seen(proxies=(AtProxy("mail", 1, 0, 0, (number,)),))) == [dealt]
    assert dealt.calls == {"mail": 1}


@pytest.mark.parametrize(("everybody", "share"), [((), 0.0), ((), 0.3), (("mail",), 0.0)])
def test_nothing_holds_with_a_fault_that_leaves_requests_as_they_were(everybody: tuple[str, ...], share: float) -> None:
    shop = Shop({"mail": Call(), "ads": Call()}, {"GET /": (60, ["mail", "ads"])})
    stage, (idle,) = Stage(shop.exploration(everybody), shop), shop.set("mail down")
    stage.changes = lambda fault, requests: int(requests * share) if fault == idle else requests
    for cell in stage.finish(120, every=5).cells:
        expected = (State.UNDECIDED, Doubt.NO_EFFECT) if idle in cell.faults else (State.HELD, Doubt.NONE)
        assert (cell.state, cell.doubt) == expected


def test_a_weak_spot_is_found_that_any_further_fault_hides() -> None:
    class Hiding(Shop):
        def answer(self, endpoint: str, faults: Faults, *, caches: bool = True) -> Answer:
            return Answer(Result(faults == self.set("a down + b down")), 20, dict.fromkeys(self.calls, 1))

    shop = Hiding(dict.fromkeys("abcde", Call()), {"GET /": (100, list("abcde"))})
    found = Stage(shop.exploration(), shop).finish(60, every=5)
    assert [shop.named(spot.faults) for spot in found.weak_spots] == ["a down + b down"]


def test_a_pair_that_only_a_third_fault_brings_together_does_not_hold() -> None:
    """`b` is asked by `a`, and in place of `c`."""
    calls = {"a": Call(inner=("b",)), "b": Call(), "c": Call(fallbacks=("b",))}
    shop = Shop(calls, {"GET /": (60, ["a", "c"])})
    found = Stage(shop.exploration(), shop).finish(90, every=5)
    assert (found.ending, state(shop, found, "a down + b down")) == (Ending.SETTLED, State.NEVER_TOGETHER)
    assert state(shop, found, "a slow + b down") is State.HELD


@pytest.mark.parametrize(("rise", "expected"), [(0.05, State.HELD), (0.2, State.UNDECIDED)])
@pytest.mark.parametrize("seed", range(2))
def test_more_responses_of_4xx_than_usual_do_not_hold(seed: int, rise: float, expected: State) -> None:
    class Strict(Shop):
        def answer(self, endpoint: str, faults: Faults, *, caches: bool = True) -> Answer:
            odd = self._random.random() < (rise if faults == self.set("mail down") else 0.05)
            return Answer(Result.LOOKS_WRONG if odd else Result.SERVED, 20, {"mail": 1}, odd)

    shop = Strict({"mail": Call()}, {"GET /": (100, ["mail"])}, seed)
    found = Stage(shop.exploration(), shop, seed).finish(60, every=5)
    assert (state(shop, found, "mail down"), state(shop, found, "mail slow")) == (expected, State.HELD)


@pytest.mark.parametrize("seed", range(2))
def test_weak_spots_behind_a_cache_are_found_and_not_called_never_together(seed: int) -> None:
    calls = {"db": Call(needed=True, cached=0.93, fallbacks=("copy",)), "copy": Call(), "mail": Call()}
    shop = Shop(calls, {"GET /": (100, ["mail", "db"])}, seed)
    found = Stage(shop.exploration(), shop, seed).finish(40, every=10)
    assert {state(shop, found, f"db {one} + copy {two}") for one in KINDS for two in KINDS} == {State.BROKEN}
    assert state(shop, found, "db down") in (State.OPEN, State.HELD)


def test_a_pair_behind_two_caches_is_not_called_never_together() -> None:
    shop = Shop({"a": Call(cached=0.95), "b": Call(cached=0.95)}, {"GET /": (100, ["a", "b"])}, 13)
    found = Stage(shop.exploration(), shop, 13).finish(60, every=10)
    assert State.NEVER_TOGETHER not in {cell.state for cell in found.cells}


@pytest.mark.parametrize("usual_ms", [10, 400])
def test_waits_pile_up_however_slow_the_machine_is(usual_ms: float) -> None:
    calls = {"front": Call(ms=usual_ms, timeout_ms=usual_ms), "stock": Call(timeout_ms=400)}
    shop = Shop(calls, {"GET /": (20, ["front"]), "POST /buy": (20, ["front", "stock"])})
    stage = Stage(shop.exploration(), shop)
    stage.run(10)
    assert [shop.named((one.fault,)) for one in stage.findings().strains if one.piles_up] == ["stock slow"]


def test_a_pair_that_gave_error_pages_is_not_called_never_together() -> None:
    assert Proof(drawn=60, touched=50, won=True).apart
    assert not Proof(drawn=60, touched=50, won=True, odd=2).apart


@pytest.mark.parametrize(("usual", "with_fault"), [(0, 7), (5, 7), (5, 0), (5, 5)])
def test_a_redirect_is_right_if_requests_without_faults_get_the_same(usual: int, with_fault: int) -> None:
    class Redirecting(Shop):
        def answer(self, endpoint: str, faults: Faults, *, caches: bool = True) -> Answer:
            form = with_fault if faults == self.set("mail down") else usual
            return Answer(Result.LOOKS_WRONG if form else Result.SERVED, 20, {"mail": 1}, form)

    shop = Redirecting({"mail": Call()}, {"GET /": (40, ["mail"])})
    found = Stage(shop.exploration(), shop).finish(60, every=5)
    assert [cell.doubt for cell in found.cells] == [Doubt.NONE if usual == with_fault else Doubt.ERROR_TEXT, Doubt.NONE]
    assert state(shop, found, "mail slow") is State.HELD
