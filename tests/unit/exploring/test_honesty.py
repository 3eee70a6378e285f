"""A search claims no more than it has tried, and counts all whom it has harmed."""

from __future__ import annotations

from collections import deque

from msgspec.structs import replace

from raftchaos.core.exploring.search import Search
from raftchaos.core.tickets import AtEndpoint, Seen
from raftchaos.model.weak_spots import Ending, Faults, Findings, State
from tests.unit.exploring.services import Call, Shop
from tests.unit.exploring.stage import Answer, Stage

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
