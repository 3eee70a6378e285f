"""Whatever was not tried does not pass."""

import dataclasses
from collections import Counter
from collections.abc import Sequence

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks.framework.check import Check, Evidence, Weakness
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import CaseStatus, Gap, Site
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.trace import Trace, TrialFault
from raftchaos.scan.results.progress import TrialStarted
from raftchaos.scan.targets.base import Target
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import (
    CLIENT_TIMEOUT_SECONDS,
    SETTINGS,
    BreakableService,
    CachingService,
    Dependencies,
    Endpoint,
    engine_for,
    passed,
)


async def test_a_swallowed_error_whose_reproduction_misses_the_call_has_not_passed(dependencies: Dependencies) -> None:
    has_swallowed = False

    async def order() -> int:
        nonlocal has_swallowed
        selections = [fault.parameters.get("call") for fault in dependencies.faults if fault.type == "reset_peer"]
        is_reset = any(selection and not selection.get("count") for selection in selections)
        if is_reset and has_swallowed:
            return 503
        is_stored = await dependencies.call("a")
        has_swallowed |= is_reset
        return 200 if is_stored or is_reset else 503

    # Unlike a real service, this one tells a lasting reset from a single one, which other checks would plan.
    checks = select_checks(Check, only=["swallowed_error"]).checks
    result = await engine_for(dependencies, [Endpoint("POST /orders", order, writes=True)], checks=checks).run()

    assert has_swallowed
    assert result.findings == ()
    assert ("swallowed_error", "POST /orders", "a") not in passed(result)


async def test_a_repetition_with_dropped_calls_refutes_nothing(dependencies: Dependencies) -> None:
    held_calls: list[History] = []

    async def cart() -> int:
        if held_calls:
            workload.tracer.dropped_calls += 1
        return 200 if await dependencies.call("a") else 503

    def judge(history: History, *_: object) -> Weakness | None:
        if history.trial.has_fault("blackhole"):
            held_calls.append(history)
        weakness = Weakness(Severity.LOW, Evidence(), grace_seconds=0.1, may_end_with_time=True)
        return weakness if history in held_calls[:1] else None

    check = dataclasses.replace(select_checks(Check, only=["timeout"]).checks[0], judge=judge)
    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", cart)]), SETTINGS)
    result = await Engine(workload, [check], SETTINGS.budget_seconds).run()
    assert Gap.NOT_REPRODUCED in {case.reason for case in result.cases}


@pytest.mark.parametrize(("target", "reason"), [(None, "may_be_cached"), (BreakableService(), "makes_no_call")])
async def test_a_request_without_calls_has_cases(
    dependencies: Dependencies, target: Target | None, reason: str
) -> None:
    async def cached() -> int:
        return 200

    result = await engine_for(dependencies, [Endpoint("GET /cached", cached)], target).run()
    assert {case.reason for case in result.cases if case.site.request} == {reason}


async def test_a_cancelled_scan_reverts_its_faults_and_lists_the_rest(dependencies: Dependencies) -> None:
    has_begun_holding = False

    def note_progress(event: object) -> None:
        nonlocal has_begun_holding
        has_begun_holding = isinstance(event, TrialStarted) and "timeout" in event.checks

    async def cart() -> int:
        if has_begun_holding and dependencies.faults:
            scanner.cancel()
        return 200 if await dependencies.call("a", timeout=None) else 503

    scanner = engine_for(dependencies, [Endpoint("GET /cart", cart)], on_event=note_progress)
    result = await scanner.run()

    assert result.stopped_by is Gap.CANCELLED
    assert dependencies.faults == ()
    assert ("timeout", Gap.CANCELLED) in {(entry.check, entry.reason) for entry in result.not_tested}


@pytest.mark.simulation
async def test_an_outage_without_effect_passes_nothing(dependencies: Dependencies) -> None:
    class BypassedProxies:
        """A session whose faults never meet the service's traffic."""

        async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
            return await dependencies.exchange(())

    async def cart() -> int:
        return 200 if await dependencies.call("a", timeout=None) else 503

    result = await engine_for(BypassedProxies(), [Endpoint("GET /cart", cart)]).run()

    assert not result.passed
    assert [cell.criticality for cell in result.requests[0].dependencies] == [Criticality.UNKNOWN]


async def test_a_dependency_in_use_that_gets_no_fault_prevents_a_pass(dependencies: Dependencies) -> None:
    result = await engine_for(dependencies, [Endpoint("GET /cart", CachingService(dependencies).handle)]).run()
    assert result.missed_dependencies == ("b",)
    assert build_scan_report(result).verdict is Verdict.INCONCLUSIVE
    sites = [
        Site("GET /cart", "a", "POST /items"),
        Site("GET /cart", "a", "connect"),
        Site("GET /cart", "b", "POST /items"),
    ]
    checks_of_calls = [check for check in select_checks(Check).checks if check.plan_after_response is None]
    combinations = [(check.name, site) for check in checks_of_calls for site in sites]
    assert Counter((case.check, case.site) for case in result.cases) == Counter(combinations)
    assert Gap.NOT_PLANNED not in {case.reason for case in result.cases}


async def test_the_connect_of_one_request_does_not_pass_for_another(dependencies: Dependencies) -> None:
    is_connected = False

    def endpoint(name: str, connect_timeout: float | None) -> Endpoint:
        async def handle() -> int:
            nonlocal is_connected
            is_connected = await dependencies.call("a", CLIENT_TIMEOUT_SECONDS if is_connected else connect_timeout)
            return 200 if is_connected else 503

        return Endpoint(name, handle)

    endpoints = [endpoint("GET /a", CLIENT_TIMEOUT_SECONDS), endpoint("GET /b", None)]
    result = await engine_for(dependencies, endpoints, checks=select_checks(Check, only=["timeout"]).checks).run()
    connects = [case for case in result.cases if case.site.call == "connect"]
    assert [case.status for case in connects] == [CaseStatus.PASSED, CaseStatus.NOT_APPLICABLE]


@pytest.mark.parametrize(("call_count", "status"), [(3, CaseStatus.FINDING), (8, CaseStatus.NOT_TESTED)])
async def test_a_middle_call_without_a_timeout_does_not_pass(
    dependencies: Dependencies, call_count: int, status: CaseStatus
) -> None:
    async def cart() -> int:
        for position in range(call_count):
            if not await dependencies.call("a", timeout=None if position == 1 else CLIENT_TIMEOUT_SECONDS):
                return 503
        return 200

    checks = select_checks(Check, only=["timeout"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=checks).run()
    assert [case.status for case in result.cases if case.site.call == "POST /items"] == [status]
