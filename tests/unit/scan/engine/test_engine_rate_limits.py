"""Scans of services that refuse requests with status 429."""

import asyncio
from collections import Counter
from dataclasses import dataclass, field

import pytest
from aiohttp import web

from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.results.scan_result import ScanResult
from tests.support.scanned_services import Dependencies, Endpoint, engine_for
from tests.support.simulated_shop.scans import SimulatedShop

REFUSED = Outcome(OutcomeKind.BAD_STATUS, 429)


@dataclass
class FixedWindow:
    """Admits a number of requests in each window. A restart does not reset it."""

    limit: int
    seconds: float
    has_retry_after: bool = False
    counts: Counter[float] = field(default_factory=Counter)

    def refuse(self) -> web.Response | None:
        window, elapsed = divmod(asyncio.get_running_loop().time(), self.seconds)
        self.counts[window] += 1
        if self.counts[window] <= self.limit:
            return None
        headers = {"Retry-After": str(int(self.seconds - elapsed) + 1)} if self.has_retry_after else {}
        return web.Response(status=429, headers=headers)


def statuses(result: ScanResult) -> set[tuple[object, ...]]:
    return {(case.check, case.site, case.status) for case in result.tested}


@pytest.mark.parametrize(
    ("flow", "limit", "has_retry_after"),
    [
        pytest.param("open_order dispatch", 7, True, marks=pytest.mark.simulation),
        pytest.param("open_order dispatch", 5, False, marks=pytest.mark.simulation),
        pytest.param("open_order pay", 9, False, marks=pytest.mark.simulation),
        ("join", 5, True),
    ],
)
async def test_a_rate_limit_changes_no_result(
    shop: SimulatedShop, flow: str, limit: int, has_retry_after: bool
) -> None:
    checks = ["race_condition", "unsafe_retry"]
    usual = await shop.scan(flow, checks)
    window = FixedWindow(limit, 6.0, has_retry_after)
    shop.service.refuse = window.refuse

    limited = await shop.scan(flow, checks)

    assert max(window.counts.values()) > limit
    assert usual.findings
    assert (limited.restarts, limited.stopped_by) == ((), None)
    assert statuses(limited) == statuses(usual)


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("flow", "limit", "is_repaired"),
    [
        ("open_ticket approve pay_fee", 4, False),
        ("open_ticket approve pay_fee", 5, True),
        pytest.param("open_order bill", 2, False, id="the first steps of two users use up the limit"),
        ("open_order bill", 3, True),
    ],
)
async def test_a_rate_limit_within_a_pair_is_waited_out(
    shop: SimulatedShop, flow: str, limit: int, is_repaired: bool
) -> None:
    if is_repaired:
        await shop.repair()
    histories: list[History] = []
    usual = await shop.scan(flow, ["race_condition.pair"])
    shop.service.refuse = FixedWindow(limit, 6.0, has_retry_after=True).refuse

    limited = await shop.scan(
        flow, ["race_condition.pair"], on_trial=lambda history, run: histories.append(history), budget_seconds=600.0
    )

    assert not any(copy.outcome.is_rate_limited for history in histories for copy in history.copies)
    assert (limited.coverage, limited.stopped_by) == (usual.coverage, None)
    assert statuses(limited) == statuses(usual)


@pytest.mark.simulation
@pytest.mark.parametrize("limit", [9, 14])
async def test_a_rate_limit_causes_no_finding_of_any_check(dependencies: Dependencies, limit: int) -> None:
    window = FixedWindow(limit, 5.0)

    async def cart() -> int:
        if window.refuse() is not None:
            return 429
        return 200 if await dependencies.call("a") else 503

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)]).run()
    assert (result.findings, result.stopped_by) == ((), None)
    assert not {Gap.CALL_NOT_HIT, Gap.REQUEST_REJECTED} & {case.reason for case in result.not_tested}


@pytest.mark.parametrize(("usual_status", "failure_status"), [(200, 429), (429, 503)])
async def test_a_usual_refusal_or_a_reaction_to_the_fault_is_not_waited_for(
    dependencies: Dependencies, usual_status: int, failure_status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def cart() -> int:
        # A call on an idle connection that was just reset reaches no proxy, so the scan could not tell why it failed.
        await asyncio.sleep(0.001)
        return usual_status if await dependencies.call("a") else failure_status

    monkeypatch.setattr("raftchaos.scan.proxies.rate_limit._MIN_PAUSE_SECONDS", 500.0)
    endpoint = Endpoint("GET /cart", cart, good_statuses=(usual_status,))
    result = await engine_for(dependencies, [endpoint], checks=select_checks(Check, only=["recovery"]).checks).run()
    assert result.passed
    assert result.duration_seconds < 500


@pytest.mark.usefixtures("virtual_clock")
@pytest.mark.parametrize(("is_only_remedy", "seconds"), [(False, 76), (True, 296)])
async def test_a_lasting_refusal_is_given_up(is_only_remedy: bool, seconds: int) -> None:
    rate_limit = RateLimit(budget_seconds=300.0)
    rate_limit.is_only_remedy = is_only_remedy
    assert not await rate_limit.wait("GET /other", Outcome(OutcomeKind.BAD_STATUS, 429, retry_after_seconds=3600.0))
    while await rate_limit.wait("GET /", REFUSED):
        pass
    assert rate_limit.waited_seconds == pytest.approx(seconds, abs=1)


@pytest.mark.usefixtures("virtual_clock")
async def test_waits_at_the_same_time_count_once() -> None:
    rate_limit = RateLimit()
    start = rate_limit.clock()
    refusals = (Outcome(OutcomeKind.BAD_STATUS, 429, retry_after_seconds=seconds) for seconds in (5.0, 3.0, 7.0))
    await asyncio.gather(*(rate_limit.wait("GET /", refusal) for refusal in refusals))
    assert rate_limit.clock() == pytest.approx(start, abs=0.01)
