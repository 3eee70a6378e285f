"""A request that the service refuses for good is dropped, and the scan goes on with the others."""

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import pytest
from aiohttp import web

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.results.progress import RequestRefused, ScanEvent
from raftchaos.scan.results.scan_result import Refusal, ScanResult
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.targets.base import Target
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import BreakableService, Dependencies, Endpoint, fingerprints, obstacles, passed
from tests.support.simulated_shop.scans import SimulatedShop

SETTINGS = ScanSettings(timeout_seconds=1.0, recovery_seconds=2.0, startup_seconds=3.0)
SECRET = "swordfish"


@dataclass
class ExplainingEndpoint(Endpoint):
    """A request whose refusals have a message."""

    message: str = "flows limit exceeded"

    async def send(self, timeout: float) -> Outcome:
        outcome = await super().send(timeout)
        return outcome.with_message(self.message) if outcome.blames_client else outcome


def after(count: int) -> Callable[[], bool]:
    """Return a function that is true once it has been called more often than `count`."""
    calls = itertools.count()
    return lambda: next(calls) >= count


def endpoint(
    name: str,
    dependencies: Dependencies,
    is_refused: Callable[[], bool] = lambda: False,
    refusal_status: int = 403,
    failure_status: int = 503,
) -> ExplainingEndpoint:
    async def handle() -> int:
        if is_refused():
            return refusal_status
        return 200 if await dependencies.call("a") else failure_status

    return ExplainingEndpoint(name, handle)


async def scan(
    dependencies: Dependencies,
    endpoints: Sequence[Endpoint],
    target: Target | None,
    checks: Sequence[str] = ("recovery", "wrong_status"),
    on_event: Callable[[ScanEvent], None] = lambda event: None,
) -> ScanResult:
    workload = RequestWorkload(dependencies, Service(endpoints, target, secrets=lambda: [SECRET]), SETTINGS, on_event)
    return await Engine(workload, select_checks(Check, only=checks).checks, SETTINGS.budget_seconds).run()


@pytest.mark.parametrize("quota", [8, 21])
async def test_the_scan_goes_on_without_a_request_whose_quota_is_used_up(
    dependencies: Dependencies, quota: int
) -> None:
    events: list[ScanEvent] = []
    endpoints = [endpoint("GET /flows", dependencies, after(quota)), endpoint("GET /articles", dependencies)]

    result = await scan(dependencies, endpoints, BreakableService(), checks=(), on_event=events.append)

    (refusal,) = result.refusals
    assert (refusal.requests, refusal.outcome.status, refusal.message) == (("GET /flows",), 403, "flows limit exceeded")
    assert [event for event in events if isinstance(event, RequestRefused)] == [RequestRefused(refusal)]
    assert (result.findings, result.suspicions, result.stopped_by, len(result.restarts)) == ((), (), None, 1)
    assert ("wrong_status", "GET /articles", "a") in passed(result)
    assert any(case.site.request == "GET /flows" for case in result.not_tested if case.reason == Gap.REQUEST_REJECTED)
    assert obstacles(result) == {Gap.REQUEST_REJECTED}
    assert any("flows limit exceeded" in line for line in build_scan_report(result).not_tested)


@pytest.mark.parametrize("can_restart", [True, False])
async def test_a_weakness_of_another_request_is_still_found(dependencies: Dependencies, can_restart: bool) -> None:
    endpoints = [
        endpoint("GET /flows", dependencies, after(6)),
        endpoint("GET /articles", dependencies, failure_status=404),
    ]
    result = await scan(dependencies, endpoints, BreakableService() if can_restart else None)
    assert [refusal.requests for refusal in result.refusals] == [("GET /flows",)]
    assert [(finding.check, finding.requests) for finding in result.findings] == [("wrong_status", ("GET /articles",))]
    assert result.stopped_by is None


@pytest.mark.parametrize("is_stored", [True, False])
async def test_a_refusal_that_a_fault_causes_is_a_finding_if_a_restart_ends_it_and_never_a_pass(
    dependencies: Dependencies, is_stored: bool
) -> None:
    service = BreakableService()
    has_stored_lock = False

    async def order() -> int:
        nonlocal has_stored_lock
        if service.is_broken or has_stored_lock:
            return 409
        service.is_broken = not await dependencies.call("a")
        has_stored_lock = is_stored and service.is_broken
        return 503 if service.is_broken else 200

    endpoints = [Endpoint("GET /order", order), endpoint("GET /articles", dependencies)]
    result = await scan(dependencies, endpoints, service, checks=["recovery"])

    assert fingerprints(result) == (set() if is_stored else {"recovery:a:never_recovered"})
    assert bool(result.refusals) is is_stored
    assert decide(result, Policy(min_coverage=0)).verdict is not Verdict.PASSED


async def test_an_expired_token_ends_the_scan_with_one_restart_and_one_quote(dependencies: Dependencies) -> None:
    has_expired = after(40)
    endpoints = [endpoint(f"GET /{name}", dependencies, has_expired, 401) for name in ("notes", "tags", "users")]
    for number, each in enumerate(endpoints):
        each.message = f"Token expired (request {number})"

    result = await scan(dependencies, endpoints, BreakableService(), checks=())

    (refusal,) = result.refusals
    assert set(refusal.requests) == {each.name for each in endpoints}
    assert (result.stopped_by, len(result.restarts)) == (Gap.REQUEST_REJECTED, 1)
    assert (result.findings, result.suspicions) == ((), ())
    report = build_scan_report(result)
    assert [text.count("Token expired") for text in (report.summary, " ".join(report.not_tested))] == [1, 1]


async def test_the_quote_is_one_short_line_without_secrets_or_control_characters(dependencies: Dependencies) -> None:
    refused = endpoint("GET /flows", dependencies, after(6))
    refused.message = f"\x1b[2JNo room\r\nfor {SECRET}\u202e in 0123456789abcdef0123 " + "at all " * 500
    (refusal,) = (await scan(dependencies, [refused], BreakableService())).refusals
    assert refusal.message.startswith("[2JNo room for … in … at all")
    assert len(refusal.message) <= 201


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("flow", "refused_step"),
    [("open_ticket", "open_ticket"), ("open_ticket approve pay_fee", "approve")],
    ids=["a single request", "a step in the middle"],
)
async def test_a_flow_is_dropped_as_a_whole_with_the_message_of_its_refused_step(
    shop: SimulatedShop, flow: str, refused_step: str
) -> None:
    await shop.repair()
    is_used_up = after(12)

    def refuse(path: str) -> web.Response | None:
        if path == f"/{refused_step}" and is_used_up():
            return web.json_response({"errors": [{"message": "limit exceeded"}]}, status=403)
        return None

    shop.service.refuse_path = refuse
    result = await shop.scan(flow, start_timeout=1.0)

    (refusal,) = result.refusals
    assert set(refusal.requests) == {f"POST /{step}" for step in flow.split()}
    assert (refusal.outcome.status, refusal.message) == (403, "limit exceeded")
    assert (result.findings, result.stopped_by) == ((), Gap.REQUEST_REJECTED)


def test_the_ending_does_not_blame_a_step_that_was_never_reached() -> None:
    outcome = Outcome(OutcomeKind.NOT_REACHED, 403, detail="POST /orders got 403")
    refusal = Refusal(request="POST /pay", outcome=outcome, other_requests=("POST /orders",))

    ending = build_scan_report(ScanResult(refusals=(refusal,), trials=9)).ending

    assert ending.reason == "Why: the service kept refusing a step before POST /pay."
