"""Pollers and other clients beside the requests of a scan."""

import asyncio
import dataclasses
import itertools

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures.learn import Learner
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.scanned_services import (
    SETTINGS,
    Dependencies,
    Endpoint,
    FragileService,
    engine_for,
    fingerprints,
    passed,
)
from tests.support.virtual_time import VirtualClock


@pytest.mark.simulation
async def test_a_circuit_breaker_a_poller_and_a_coincidence_are_no_findings(
    dependencies: Dependencies, virtual_clock: VirtualClock
) -> None:
    open_until = 0.0
    failure_statuses = itertools.chain([401], itertools.repeat(503))

    async def guarded() -> int:
        nonlocal open_until
        if virtual_clock.boot() < open_until:
            return 503
        if await dependencies.call("a", timeout=0.5):
            return 200
        status = next(failure_statuses)
        if status == 401:
            open_until = virtual_clock.boot() + 0.3
        return status

    async def poll() -> None:
        while True:
            await dependencies.call("a", query="?poll")
            await asyncio.sleep(0.03)

    async with asyncio.TaskGroup() as tasks:
        poller = tasks.create_task(poll())
        checks = select_checks(Check, skip=["duplicate_write"]).checks  # After a lost reply, any status is right.
        result = await engine_for(dependencies, [Endpoint("GET /cart", guarded)], checks=checks).run()
        poller.cancel()

    assert result.findings == ()
    assert [call.count for call in result.requests[0].calls] == [1]
    not_tested = {(entry.check, entry.reason) for entry in result.not_tested}
    assert ("wrong_status", Gap.NOT_REPRODUCED) in not_tested


async def test_a_pause_of_the_machine_does_not_hide_a_poller(
    dependencies: Dependencies, virtual_clock: VirtualClock
) -> None:
    last_send_at = virtual_clock.boot()

    async def cart() -> int:
        nonlocal last_send_at
        last_send_at = virtual_clock.boot()
        return 200

    async def poll() -> None:
        has_paused = False
        while True:
            await asyncio.sleep(0.02)
            if not has_paused and virtual_clock.boot() - last_send_at > 0.13:  # Sends are never this far apart.
                has_paused = True
                virtual_clock.suspend(0.6)
            await dependencies.call("a", query="?poll")

    knowledge = Knowledge(SETTINGS)
    async with asyncio.TaskGroup() as tasks:
        poller = tasks.create_task(poll())
        requests = [Endpoint("GET /cart", cart)]
        await Learner(Tracer(dependencies), knowledge, lambda event: None).learn(requests, {})
        poller.cancel()

    assert len(knowledge.background.calls) > 15


@pytest.mark.parametrize(
    ("request_count", "budget_seconds", "attributed"), [(1, 600, ("a",)), (20, 200, ("a",)), (1, 2, ())]
)
async def test_a_request_that_other_clients_also_send_is_repeated_until_its_call_is_attributed_or_time_is_short(
    dependencies: Dependencies, request_count: int, budget_seconds: float, attributed: tuple[str, ...]
) -> None:
    async def cart() -> int:
        await dependencies.call("a")
        await asyncio.sleep(0.07)  # Four sends of this duration cannot rule out a coincidence.
        return 200

    async def use_as_other_client() -> None:
        while True:
            await asyncio.sleep(0.13)
            await cart()

    knowledge = Knowledge(dataclasses.replace(SETTINGS, budget_seconds=budget_seconds))
    endpoints = [Endpoint(f"GET /carts/{number}", cart) for number in range(request_count)]
    async with asyncio.TaskGroup() as tasks:
        other_client = tasks.create_task(use_as_other_client())
        await Learner(Tracer(dependencies), knowledge, lambda event: None).learn(endpoints, {})
        other_client.cancel()

    assert {profile.dependencies for profile in knowledge.profiles.values()} == {attributed}
    assert all(profile.may_use("a") for profile in knowledge.profiles.values())


@pytest.mark.simulation
async def test_a_slow_poller_that_coincides_with_a_send_does_not_prevent_a_pass(dependencies: Dependencies) -> None:
    was_sent = asyncio.Event()

    async def cart() -> int:
        was_sent.set()
        await asyncio.sleep(0.05)
        return 200 if await dependencies.call("a") else 503

    async def poll() -> None:
        await was_sent.wait()
        while True:
            await dependencies.call("b")
            await asyncio.sleep(4)

    async with asyncio.TaskGroup() as tasks:
        poller = tasks.create_task(poll())
        result = await engine_for(dependencies, [Endpoint("GET /cart", cart)]).run()
        poller.cancel()

    assert build_scan_report(result).verdict is Verdict.PASSED
    assert {case.site.request for case in result.cases if case.site.dependency == "b"} == {""}
    assert ("background", "", "b") in passed(result)


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("period", "pause_after_error", "verdict"),
    [(1, 0, Verdict.PASSED), (1, 8, Verdict.PASSED), (1, 1000, Verdict.FAILED), (8, 0, Verdict.INCONCLUSIVE)],
    ids=["goes on", "backs off", "stops", "is too rare for a fault"],
)
async def test_a_poller_must_survive_a_fault(
    dependencies: Dependencies, period: float, pause_after_error: float, verdict: Verdict
) -> None:
    async def poll() -> None:
        while True:
            if not await dependencies.call("b"):
                await asyncio.sleep(pause_after_error)
            await asyncio.sleep(period)

    async def cart() -> int:
        await asyncio.sleep(0.1)
        return 200 if await dependencies.call("a") else 503

    async with asyncio.TaskGroup() as tasks:

        class PollingService(FragileService):
            poller = tasks.create_task(poll())

            async def restart(self) -> None:
                self.poller.cancel()
                self.poller = tasks.create_task(poll())

        service = PollingService(dependencies)
        await asyncio.sleep(0.1)
        checks = select_checks(Check, only=["background", "leak"]).checks
        result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], service, checks=checks).run()
        service.poller.cancel()

    assert build_scan_report(result).verdict is verdict
    assert fingerprints(result) <= {"background:b:poller"}


@pytest.mark.parametrize("good_sends", [0, 2])
async def test_a_token_that_expires_without_notice_costs_no_request(
    dependencies: Dependencies, good_sends: int
) -> None:
    remaining_sends = good_sends
    was_refused = False

    async def cart() -> int:
        nonlocal remaining_sends, was_refused
        was_refused = remaining_sends == 0
        if was_refused:
            return 401
        remaining_sends -= 1
        await dependencies.call("a")
        return 200

    async def renew_token() -> bool:
        nonlocal remaining_sends
        remaining_sends = 100 if was_refused else remaining_sends
        return was_refused

    knowledge = Knowledge(SETTINGS)
    tracer = Tracer(dependencies, renew_token=renew_token)
    await Learner(tracer, knowledge, lambda event: None).learn([Endpoint("GET /cart", cart)], {})

    assert [profile.name for profile in knowledge.working_profiles] == ["GET /cart"]
