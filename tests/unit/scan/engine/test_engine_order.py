"""The order of trials, and the trials that need not run. Neither may cost a finding."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from raftchaos.scan.checks import wrong_status
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.results.progress import FindingConfirmed, ScanEvent
from tests.support.scanned_services import SETTINGS, BreakableService, Dependencies, Endpoint, engine_for, fingerprints
from tests.support.virtual_time import VirtualClock


@pytest.mark.parametrize("is_retried", [False, True])
async def test_a_lasting_failure_runs_only_if_its_call_is_retried(dependencies: Dependencies, is_retried: bool) -> None:
    selectors = []

    async def cart() -> int:
        selectors.extend(fault.parameters.get("call") for fault in dependencies.faults if fault.type == "reset_peer")
        return 200 if await dependencies.call("a") or (is_retried and await dependencies.call("a")) else 503

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=[wrong_status.CHECK]).run()

    lasting = [each for each in selectors if each and "POST /items" in each["name"] and each.get("count") is None]
    assert bool(lasting) is is_retried
    assert "POST /items" in {case.site.call for case in result.passed}


async def test_a_scan_that_stops_at_its_first_finding_has_tried_the_write_of_its_last_request(
    dependencies: Dependencies,
) -> None:
    async def read() -> int:
        return 200 if await dependencies.call("a") else 404

    async def write() -> int:
        return 200 if await dependencies.call("b") or await dependencies.call("b") else 503

    def stop_at_finding(event: ScanEvent) -> None:
        if isinstance(event, FindingConfirmed):
            announced.append(event.finding)
            engine.cancel()

    announced = []
    endpoints = [Endpoint("GET /cart", read), Endpoint("POST /orders", write, writes=True)]
    engine = engine_for(dependencies, endpoints, BreakableService(), on_event=stop_at_finding)

    result = await engine.run()

    assert [finding.check for finding in result.findings] == ["duplicate_write"]
    assert announced[0].details.timeline


@pytest.mark.parametrize("can_restart", [False, True])
async def test_an_early_outage_does_not_excuse_a_slow_recovery_from_a_single_failure(
    dependencies: Dependencies, virtual_clock: VirtualClock, can_restart: bool
) -> None:
    service = BreakableService()
    recovers_at = 0.0

    async def cart() -> int:
        nonlocal recovers_at
        if service.is_broken and virtual_clock.boot() < recovers_at:
            return 503
        service.is_broken = not await dependencies.call("a")
        recovers_at = virtual_clock.boot() + 2 * SETTINGS.recovery_seconds
        return 503 if service.is_broken else 200

    async def sound() -> int:
        return 200 if await dependencies.call("a") else 503

    endpoints = [Endpoint("GET /sound", sound), Endpoint("GET /cart", cart)]
    checks = select_checks(Check, only=["recovery"]).checks
    target = service if can_restart else None
    result = await engine_for(dependencies, endpoints, target, checks=checks).run()

    assert fingerprints(result) == {"recovery:a:never_recovered"}


async def test_planning_lets_other_tasks_run_after_each_site(dependencies: Dependencies) -> None:
    has_other_task_run = asyncio.Event()
    has_other_task_run.set()
    observations = []

    def plan(*_: object) -> list[Gap]:
        observations.append(has_other_task_run.is_set())
        has_other_task_run.clear()
        asyncio.get_running_loop().call_soon(has_other_task_run.set)
        return [Gap.NOT_CONCURRENT]

    async def cart() -> int:
        return 200 if await dependencies.call("a") and await dependencies.call("b") else 503

    await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=[replace(wrong_status.CHECK, plan=plan)]).run()

    assert len(observations) > 1
    assert all(observations)
