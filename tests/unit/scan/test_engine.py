"""The scan engine, against small services in this process whose dependencies are behind real proxies.

Everything runs on one event loop in virtual time, so a busy machine cannot make a healthy call time out.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import socket
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace

from raftchaos.core.ports.proxy_spec import FaultSpec, ProxySpec, encode_for_proxy
from raftchaos.core.ports.scan import ScanCommand, ScanSession
from raftchaos.model.api.scan_report import CaseStatus, Need, Severity
from raftchaos.model.scan.trials import Trace, TrialFault
from raftchaos.model.state.statuses import Verdict
from raftchaos.model.validation.trial_faults import parse_trial_fault
from raftchaos.network.http_client import http_session
from raftchaos.proxy.runtime import data_plane, timers
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.scan import engine, tracer
from raftchaos.scan.cases import Gap, Site
from raftchaos.scan.check import BaseCheck, Check, Evidence, Weakness
from raftchaos.scan.engine import Engine
from raftchaos.scan.history.outcomes import Outcome, OutcomeKind
from raftchaos.scan.history.requests import History
from raftchaos.scan.planning.faults import hang, outage
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.procedures import health, idle, in_flight, learn, repeated_failures, send
from raftchaos.scan.procedures.learn import Period, WarmUp
from raftchaos.scan.progress import TrialStarted
from raftchaos.scan.registry import load_check_file, select_checks
from raftchaos.scan.replay import Replay
from raftchaos.scan.report.summary import build_scan_report
from raftchaos.scan.results import ScanResult
from raftchaos.scan.settings import ScanSettings
from raftchaos.scan.targets.base import Target
from raftchaos.scan.tracer import Tracer
from raftchaos.scan.workloads import requests
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scan_traces import profile
from tests.support.services.ok_service import ok_service
from tests.support.virtual_time import VirtualClock

RUN = "s/1/0/n1/1#0"
SETTINGS = ScanSettings(timeout_seconds=1.0, recovery_seconds=2.0)
CLIENT_TIMEOUT_SECONDS = 0.2


class Dependencies:
    """The HTTP dependencies "a" and "b" behind the proxies of a data plane, and a scan session on that data plane."""

    def __init__(self, plane: DataPlane, client: aiohttp.ClientSession) -> None:
        self._plane = plane
        self._client = client
        self._addresses: dict[str, str] = {}
        self._sequence = itertools.count(1)
        self.faults: Sequence[TrialFault] = ()

    async def open(self, upstream: str) -> None:
        for name in "ab":
            listener = socket.create_server(("127.0.0.1", 0))
            listener.setblocking(False)
            self._addresses[name] = await self._plane.add_proxy(ProxySpec(name, "127.0.0.1:0", upstream), listener)
            self._plane.inject(FaultSpec(f"{RUN}@{name}", "scan", name, {}, 1, self._plane.clock.boot() + 1000))
        self._plane.exchange_scan(ScanCommand(RUN, self._plane.clock.boot(), True))

    async def exchange(self, faults: Sequence[TrialFault]) -> Trace:
        self.faults = tuple(replace(fault, parameters=encode_for_proxy(parse_trial_fault(fault))) for fault in faults)
        command = ScanCommand(RUN, self._plane.clock.boot(), sequence=next(self._sequence), faults=self.faults)
        return self._plane.exchange_scan(command).trace

    async def call(self, name: str, timeout: float | None = CLIENT_TIMEOUT_SECONDS, query: str = "") -> bool:
        """Call a dependency once, and return whether that succeeded."""
        async with asyncio.TaskGroup() as tasks:
            call = tasks.create_task(self._post(f"http://{self._addresses[name]}/items{query}"))
            await asyncio.wait([call], timeout=timeout)
            call.cancel()
        return not call.cancelled() and call.result()

    async def _post(self, url: str) -> bool:
        with contextlib.suppress(aiohttp.ClientError):
            async with self._client.post(url) as response:
                return response.ok
        return False


@dataclass
class Endpoint:
    """A request whose handler returns a status."""

    name: str
    handler: Callable[[], Awaitable[int]]
    writes: bool = False
    is_concurrent: bool = True

    async def prepare(self) -> None:
        """Do nothing, because there is no login."""

    async def send(self, timeout: float) -> Outcome:
        try:
            status = await asyncio.wait_for(self.handler(), timeout)
        except TimeoutError:
            return Outcome(OutcomeKind.NO_RESPONSE)
        return Outcome(OutcomeKind.GOOD if status == 200 else OutcomeKind.BAD_STATUS, status)


class FragileService:
    """A service that exits when a call fails."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._exit_code: int | None = None

    def exit_code(self) -> int | None:
        return self._exit_code

    async def restart(self) -> None:
        self._exit_code = None

    async def handle(self) -> int:
        if self._exit_code is None and not await self._dependencies.call("a"):
            self._exit_code = 1
        return 200 if self._exit_code is None else 503


@pytest.fixture
async def dependencies(virtual_clock: VirtualClock, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Dependencies]:
    for module in (engine, health, idle, in_flight, learn, repeated_failures, requests, send, tracer):
        monkeypatch.setattr(module, "now", virtual_clock.boot)
    monkeypatch.setattr(data_plane, "create_timer_heap", timers._EventLoopTimerHeap)  # A timerfd runs in real time.
    plane = DataPlane(virtual_clock)
    async with ok_service() as upstream, http_session() as client:
        opened = Dependencies(plane, client)
        await opened.open(upstream)
        yield opened
        await plane.stop()


def engine_for(
    session: ScanSession,
    endpoints: Sequence[Endpoint],
    target: Target | None = None,
    settings: ScanSettings = SETTINGS,
    checks: Sequence[BaseCheck] = (),
    **options: Any,
) -> Engine:
    workload = RequestWorkload(session, Service(endpoints, target), settings)
    return Engine(workload, checks or select_checks(Check).checks, settings.budget_seconds, **options)


def passed(result: ScanResult) -> set[tuple[str, str, str]]:
    return {(case.check, case.site.request, case.site.dependency) for case in result.passed}


def fingerprints(result: ScanResult) -> set[str]:
    return {finding.fingerprint for finding in result.findings}


async def test_each_missing_timeout_is_blamed_on_its_own_dependency(dependencies: Dependencies) -> None:
    async def cart() -> int:
        await dependencies.call("a", timeout=None)
        return 200 if await dependencies.call("b", timeout=None) else 503

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)]).run()

    assert fingerprints(result) == {"timeout:a", "timeout:b"}
    assert [cell.need for cell in result.requests[0].needs] == [Need.OPTIONAL, Need.REQUIRED]
    assert result.is_complete


async def test_a_request_that_is_queued_behind_a_held_call_is_not_blamed(dependencies: Dependencies) -> None:
    lock = asyncio.Lock()

    async def careful() -> int:
        await dependencies.call("a")
        async with lock:
            return 200

    async def careless() -> int:
        async with lock:
            return 200 if await dependencies.call("b", timeout=None) else 503

    endpoints = [Endpoint("GET /careful", careful), Endpoint("GET /careless", careless)]
    result = await engine_for(dependencies, endpoints).run()

    assert fingerprints(result) == {"timeout:b", "isolation:b"}
    assert ("timeout", "GET /careful", "a") in passed(result)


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
        await learn.learn([Endpoint("GET /cart", cart)], Tracer(dependencies), knowledge, lambda event: None, WarmUp())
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
        await learn.learn(endpoints, Tracer(dependencies), knowledge, lambda event: None, WarmUp())
        other_client.cancel()

    assert {profile.dependencies for profile in knowledge.profiles.values()} == {attributed}
    assert all(profile.may_use("a") for profile in knowledge.profiles.values())


async def test_a_client_that_keeps_using_a_silent_connection_never_recovers(dependencies: Dependencies) -> None:
    connection = asyncio.Lock()

    async def call_on_single_connection() -> bool:
        async with connection:
            return await dependencies.call("a", timeout=None)

    async with asyncio.TaskGroup() as calls:

        async def cart() -> int:
            call = calls.create_task(call_on_single_connection())
            await asyncio.wait([call], timeout=0.4)
            return 200 if call.done() and call.result() else 503

        settings = ScanSettings(timeout_seconds=2.0, recovery_seconds=0.6)
        result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], settings=settings).run()
        replay = Replay.parse(result.findings[0].replay)
        checks = select_checks(Check, only=["recovery"]).checks
        replayed = await engine_for(
            dependencies, [Endpoint("GET /cart", cart)], settings=settings, checks=checks, replay=replay
        ).run()

    assert fingerprints(result) == fingerprints(replayed) == {"recovery:a:half_open"}


async def test_a_pool_that_only_concurrent_requests_fill_is_found_to_keep_broken_connections(
    dependencies: Dependencies,
) -> None:
    pool_size = 4
    idle_connections: list[bool] = []  # Each entry says whether the connection still works.

    async def cart() -> int:
        if any(fault.type == "reset_peer" and not fault.parameters.get("call") for fault in dependencies.faults):
            idle_connections[:] = [False] * len(idle_connections)
        is_connected = idle_connections.pop() if idle_connections else True
        if not is_connected or not await dependencies.call("a"):
            return 503
        if len(idle_connections) < pool_size:
            idle_connections.append(True)
        return 200

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)]).run()

    assert fingerprints(result) == {"recovery:a:later_requests_failed"}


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

    result = await engine_for(dependencies, [Endpoint("POST /orders", order, writes=True)]).run()

    assert has_swallowed
    assert result.findings == ()
    assert ("swallowed_error", "POST /orders", "a") not in passed(result)


class BreakableService:
    """A service whose handlers can break it until it is restarted."""

    is_broken = False

    def exit_code(self) -> int | None:
        return None

    async def restart(self) -> None:
        self.is_broken = False


@pytest.mark.parametrize("culprit", ["a", "b"])
async def test_each_of_the_overlapping_trials_has_its_recovery_measured(
    dependencies: Dependencies, culprit: str
) -> None:
    service = BreakableService()

    def endpoint(name: str) -> Endpoint:
        async def handle() -> int:
            try:
                is_good = await asyncio.wait_for(dependencies.call(name, timeout=None), 0.8)
            except TimeoutError:
                service.is_broken |= name == culprit
                return 503
            return 200 if is_good and not service.is_broken else 503

        return Endpoint(f"GET /{name}", handle)

    checks = select_checks(Check, only=["recovery"]).checks
    result = await engine_for(
        dependencies, [endpoint("a"), endpoint("b")], service, ScanSettings(1.0, 0.3), checks
    ).run()
    assert fingerprints(result) == {f"recovery:{culprit}:never_recovered"}


async def test_a_replay_runs_its_trial_even_if_no_measurement_calls_for_it(dependencies: Dependencies) -> None:
    async def cart() -> int:
        for _ in range(8):
            with contextlib.suppress(TimeoutError):
                return 200 if await asyncio.wait_for(dependencies.call("a", timeout=None), 0.4) else 503
        return 503

    trial = hang(profile("GET /cart", []), "a")
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], replay=Replay.of("timeout", trial)).run()
    assert (fingerprints(result), result.trials) == ({"timeout:a"}, 1)


async def test_a_replay_tries_again_if_one_repetition_misses_the_weakness(dependencies: Dependencies) -> None:
    failure_statuses = itertools.chain([401, 503], itertools.repeat(401))

    async def cart() -> int:
        return 200 if await dependencies.call("a") else next(failure_statuses)

    replay = Replay.of("wrong_status", outage(profile("GET /cart", []), ["a"]))
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], replay=replay).run()
    assert [finding.check for finding in result.findings] == ["wrong_status"]


async def test_a_replay_does_not_pass_by_other_trials_than_its_own(dependencies: Dependencies) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") else 503

    unknown_trial = dataclasses.replace(hang(profile("GET /cart", []), "a"), faults=())
    replay = Replay.of("timeout", unknown_trial)
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], replay=replay).run()
    assert result.stopped_by is Gap.UNDECIDED_REPLAY


async def test_a_repetition_with_dropped_calls_refutes_nothing(dependencies: Dependencies) -> None:
    has_seen_weakness = False

    async def cart() -> int:
        if has_seen_weakness:
            workload.tracer.dropped_calls += 1
        return 200 if await dependencies.call("a") else 503

    def judge(history: History, *_: object) -> Weakness | None:
        nonlocal has_seen_weakness
        if has_seen_weakness or not history.trial.has_fault("blackhole"):
            return None
        has_seen_weakness = True
        return Weakness(Severity.LOW, Evidence(), grace_seconds=0.1)

    check = dataclasses.replace(select_checks(Check, only=["timeout"]).checks[0], judge=judge)
    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", cart)]), SETTINGS)
    result = await Engine(workload, [check], SETTINGS.budget_seconds).run()
    assert Gap.NOT_REPRODUCED in {case.reason for case in result.cases}


@pytest.mark.parametrize("can_restart", [True, False])
async def test_damage_to_another_request_is_found_and_replayed(dependencies: Dependencies, can_restart: bool) -> None:
    service = BreakableService()

    async def culprit() -> int:
        if await dependencies.call("a"):
            return 200
        service.is_broken = True
        return 503

    async def victim() -> int:
        return 200 if not service.is_broken and await dependencies.call("a", query="/other") else 503

    endpoints = [Endpoint("GET /culprit", culprit), Endpoint("GET /victim", victim)]
    target = service if can_restart else None
    checks = select_checks(Check, only=["recovery"]).checks
    (finding,) = (await engine_for(dependencies, endpoints, target, checks=checks).run()).findings
    assert (finding.site.request, finding.evidence.damaged_request) == ("GET /culprit", "GET /victim")

    await service.restart()
    replayed = await engine_for(dependencies, endpoints, target, replay=Replay.parse(finding.replay)).run()
    assert fingerprints(replayed) == {"recovery:a:never_recovered"}


@pytest.mark.parametrize(("target", "reason"), [(None, "may_be_cached"), (BreakableService(), "makes_no_call")])
async def test_a_request_without_calls_has_cases(
    dependencies: Dependencies, target: Target | None, reason: str
) -> None:
    async def cached() -> int:
        return 200

    result = await engine_for(dependencies, [Endpoint("GET /cached", cached)], target).run()
    assert {case.reason for case in result.cases if case.site.request} == {reason}


async def test_a_replay_tells_a_different_weakness_from_its_own(dependencies: Dependencies) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") else status

    status = 401
    endpoints = [Endpoint("GET /cart", cart)]
    (finding,) = (await engine_for(dependencies, endpoints).run()).findings
    replay = Replay.parse(finding.replay)
    assert (await engine_for(dependencies, endpoints, replay=replay).run()).has_replayed_finding
    status = 404
    assert (
        "a different one" in build_scan_report(await engine_for(dependencies, endpoints, replay=replay).run()).summary
    )


async def test_a_service_that_exits_is_restarted(dependencies: Dependencies) -> None:
    service = FragileService(dependencies)
    result = await engine_for(dependencies, [Endpoint("GET /cart", service.handle)], service, SETTINGS).run()
    assert fingerprints(result) == {"recovery:a:exited"}
    assert result.is_complete


async def test_a_service_that_cannot_be_restarted_ends_the_scan(dependencies: Dependencies) -> None:
    endpoint = Endpoint("GET /cart", FragileService(dependencies).handle)
    result = await engine_for(dependencies, [endpoint], settings=ScanSettings(1.0, recovery_seconds=0.3)).run()
    assert fingerprints(result) == {"recovery:a:never_recovered"}
    assert result.stopped_by is Gap.SERVICE_DOWN
    assert ("timeout", "GET /cart", "a") not in passed(result)


async def test_a_canceled_scan_reverts_its_faults_and_lists_the_rest(dependencies: Dependencies) -> None:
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

    assert result.stopped_by is Gap.CANCELED
    assert dependencies.faults == ()
    assert ("timeout", Gap.CANCELED) in {(entry.check, entry.reason) for entry in result.not_tested}


async def test_an_outage_without_effect_passes_nothing(dependencies: Dependencies) -> None:
    class BypassedProxies:
        """A session whose faults never meet the service's traffic."""

        async def exchange(self, faults: Sequence[TrialFault]) -> Trace:
            return await dependencies.exchange(())

    async def cart() -> int:
        return 200 if await dependencies.call("a", timeout=None) else 503

    result = await engine_for(BypassedProxies(), [Endpoint("GET /cart", cart)]).run()

    assert not result.passed
    assert [cell.need for cell in result.requests[0].needs] == [Need.UNKNOWN]


class CachingService:
    """A service that asks "b" only once after each start, and has no timeout for that."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._is_cached = False

    def exit_code(self) -> int | None:
        return None

    async def restart(self) -> None:
        self._is_cached = False

    async def handle(self) -> int:
        self._is_cached = self._is_cached or await self._dependencies.call("b", timeout=None)
        return 200 if self._is_cached and await self._dependencies.call("a") else 503


async def test_a_call_that_only_a_cold_cache_makes_is_tested_after_a_restart(dependencies: Dependencies) -> None:
    target = CachingService(dependencies)
    sent_at = tracer.now()
    await target.handle()  # Waiting for the service to be ready fills its cache before the engine starts.
    warm_up = WarmUp(first_sends={"GET /cart": Period(sent_at, tracer.now())})
    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", target.handle)], target, warm_up), SETTINGS)
    result = await Engine(workload, select_checks(Check).checks, SETTINGS.budget_seconds).run()
    assert fingerprints(result) == {"timeout:b"}


async def test_a_dependency_in_use_that_gets_no_fault_prevents_a_pass(dependencies: Dependencies) -> None:
    result = await engine_for(dependencies, [Endpoint("GET /cart", CachingService(dependencies).handle)]).run()
    assert result.missed_dependencies == ("b",)
    assert build_scan_report(result).verdict is Verdict.INCONCLUSIVE
    sites = [
        Site("GET /cart", "a", "POST /items"),
        Site("GET /cart", "a", "connect"),
        Site("GET /cart", "b", "POST /items"),
    ]
    combinations = [(check.name, site) for check in select_checks(Check).checks for site in sites]
    assert Counter((case.check, case.site) for case in result.cases) == Counter(combinations)
    assert Gap.NOT_PLANNED not in {case.reason for case in result.cases}


async def test_a_call_that_only_a_fallback_makes_is_tested_and_replayed(dependencies: Dependencies) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") or await dependencies.call("b", timeout=None) else 503

    endpoints = [Endpoint("GET /cart", cart)]
    (finding,) = (await engine_for(dependencies, endpoints).run()).findings
    replayed = await engine_for(dependencies, endpoints, replay=Replay.parse(finding.replay)).run()
    assert fingerprints(replayed) == {finding.fingerprint} == {"timeout:b"}


async def test_a_fallback_is_replayed_although_a_cold_cache_has_shown_its_call(dependencies: Dependencies) -> None:
    is_cached = True

    async def cart() -> int:
        nonlocal is_cached
        is_hit = await dependencies.call("a") and is_cached
        is_cached = True
        return 200 if is_hit or await dependencies.call("b", timeout=None) else 503

    endpoints = [Endpoint("GET /cart", cart)]
    (finding,) = (await engine_for(dependencies, endpoints).run()).findings
    is_cached = False
    assert (await engine_for(dependencies, endpoints, replay=Replay.parse(finding.replay)).run()).has_replayed_finding


async def test_a_new_connection_without_a_timeout_is_found(dependencies: Dependencies) -> None:
    is_connected = False

    async def cart() -> int:
        nonlocal is_connected
        is_connected = await dependencies.call("a", timeout=CLIENT_TIMEOUT_SECONDS if is_connected else None)
        return 200 if is_connected else 503

    (finding,) = (await engine_for(dependencies, [Endpoint("GET /cart", cart)]).run()).findings
    assert (finding.fingerprint, finding.calls) == ("timeout:a", ("connect",))


async def test_the_connect_of_one_request_does_not_pass_for_another(dependencies: Dependencies) -> None:
    is_connected = False

    def endpoint(name: str, connect_timeout: float | None) -> Endpoint:
        async def handle() -> int:
            nonlocal is_connected
            is_connected = await dependencies.call("a", CLIENT_TIMEOUT_SECONDS if is_connected else connect_timeout)
            return 200 if is_connected else 503

        return Endpoint(name, handle)

    endpoints = [endpoint("GET /a", CLIENT_TIMEOUT_SECONDS), endpoint("GET /b", None), endpoint("GET /c", None)]
    result = await engine_for(dependencies, endpoints, checks=select_checks(Check, only=["timeout"]).checks).run()
    connects = [case for case in result.cases if case.site.call == "connect"]
    assert [case.status for case in connects] == [CaseStatus.PASSED, CaseStatus.FINDING, CaseStatus.NOT_TESTED]


@pytest.mark.parametrize(("timeout", "verdict"), [(None, Verdict.FAILED), (CLIENT_TIMEOUT_SECONDS, Verdict.PASSED)])
async def test_a_replay_follows_a_call_that_has_moved(
    dependencies: Dependencies, timeout: float | None, verdict: Verdict
) -> None:
    def cart(*timeouts: float | None) -> list[Endpoint]:
        async def handle() -> int:
            successes = [await dependencies.call("a", seconds) for seconds in timeouts]
            return 200 if all(successes) else 503

        return [Endpoint("GET /cart", handle)]

    checks = select_checks(Check, only=["timeout"]).checks
    (finding,) = (await engine_for(dependencies, cart(CLIENT_TIMEOUT_SECONDS, None), checks=checks).run()).findings
    changed = cart(CLIENT_TIMEOUT_SECONDS, CLIENT_TIMEOUT_SECONDS, timeout)
    result = await engine_for(dependencies, changed, replay=Replay.parse(finding.replay)).run()
    assert build_scan_report(result).verdict is verdict


async def test_a_slow_error_is_awaited_and_a_users_check_can_report_it(dependencies: Dependencies) -> None:
    async def cart() -> int:
        if await dependencies.call("a", timeout=None):
            return 200
        await asyncio.sleep(2)
        return 503

    example = load_check_file(Path(__file__).parents[3] / "examples/plugins/checks/slow_failure.py")
    checks = select_checks(Check, [example], only=["timeout", "slow_failure"]).checks
    result = await engine_for(
        dependencies, [Endpoint("GET /cart", cart)], settings=ScanSettings(3.0), checks=checks
    ).run()
    assert fingerprints(result) == {"timeout:a", "slow_failure:a"}
    assert result.requests[0].needs[0].outcome.status == 503


@pytest.mark.parametrize("function", ["plan", "judge", "describe"])
async def test_an_error_in_a_check_names_it_and_loses_no_finding(
    dependencies: Dependencies, caplog: pytest.LogCaptureFixture, function: str
) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a", timeout=None) else 503

    (timeout,) = select_checks(Check, only=["timeout"]).checks
    broken = dataclasses.replace(timeout, name="mine", **{function: lambda: None})
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=[broken, timeout]).run()
    assert "timeout:a" in fingerprints(result)
    assert result.stopped_by is Gap.CHECK_FAILED
    assert caplog.text.count("The check mine raised") == 1
    assert dependencies.faults == ()


@pytest.mark.parametrize(
    ("later_dependency", "later_timeout", "verdict"),
    [("a", None, Verdict.FAILED), ("a", CLIENT_TIMEOUT_SECONDS, Verdict.PASSED), ("b", None, Verdict.INCONCLUSIVE)],
)
async def test_a_replay_fails_until_the_finding_is_fixed(
    dependencies: Dependencies, later_dependency: str, later_timeout: float | None, verdict: Verdict
) -> None:
    def cart(dependency: str, timeout: float | None) -> Endpoint:
        async def handle() -> int:
            return 200 if await dependencies.call(dependency, timeout) else 503

        return Endpoint("GET /cart", handle)

    (finding,) = (await engine_for(dependencies, [cart("a", None)]).run()).findings
    replay = Replay.parse(finding.replay)
    result = await engine_for(dependencies, [cart(later_dependency, later_timeout)], replay=replay).run()
    assert (build_scan_report(result).verdict, result.trials) == (verdict, 1)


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


async def test_a_circuit_breaker_is_no_leak(dependencies: Dependencies, virtual_clock: VirtualClock) -> None:
    failures = 0
    open_until = 0.0

    async def guarded() -> int:
        nonlocal failures, open_until
        if virtual_clock.boot() < open_until:
            return 503
        failures = 0 if await dependencies.call("a") else failures + 1
        if failures >= 20:
            open_until = virtual_clock.boot() + 6 * SETTINGS.recovery_seconds
        return 503 if failures else 200

    result = await engine_for(dependencies, [Endpoint("GET /cart", guarded)]).run()

    assert open_until
    assert not result.findings


async def test_a_request_that_retries_only_timeouts_but_without_limit_is_found(dependencies: Dependencies) -> None:
    async def cart() -> int:
        while True:
            with contextlib.suppress(TimeoutError):
                return 200 if await asyncio.wait_for(dependencies.call("a", timeout=None), 0.1) else 503

    checks = select_checks(Check, only=["timeout"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=checks).run()
    assert "POST /items" not in {case.site.call for case in result.passed}
    assert fingerprints(result) == {"timeout:a"}


@pytest.mark.parametrize("can_restart", [True, False])
async def test_a_stock_that_the_scan_uses_up_is_no_finding(dependencies: Dependencies, can_restart: bool) -> None:
    orders = itertools.count()

    async def order() -> int:
        if not await dependencies.call("a"):
            return 503
        return 200 if next(orders) < 10 else 409

    target = FragileService(dependencies) if can_restart else None
    result = await engine_for(dependencies, [Endpoint("POST /orders", order)], target).run()
    assert (result.findings, result.stopped_by) == ((), Gap.REQUEST_REJECTED)


async def test_an_exit_that_does_not_happen_again_prevents_a_pass(dependencies: Dependencies) -> None:
    service = FragileService(dependencies)
    has_exited = False

    async def cart() -> int:
        nonlocal has_exited
        if has_exited:
            return 200 if await dependencies.call("a") else 503
        status = await service.handle()
        has_exited = service.exit_code() is not None
        return status

    checks = select_checks(Check, only=["recovery"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], service, checks=checks).run()
    assert (result.findings, result.stopped_by) == ((), Gap.UNEXPLAINED_DAMAGE)


async def test_a_retry_with_new_content_must_respect_retry_after(dependencies: Dependencies) -> None:
    numbers = itertools.count()

    async def cart() -> int:
        for _ in range(2):
            if await dependencies.call("a", query=f"?attempt={next(numbers)}"):
                return 200
        return 503

    checks = select_checks(Check, only=["retry_storm"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=checks).run()
    assert fingerprints(result) == {"retry_storm:a:retry_after_ignored"}


@pytest.mark.parametrize(("timeout", "severity"), [(11.5, Severity.LOW), (None, Severity.MEDIUM)])
async def test_a_slightly_longer_timeout_is_told_from_none(
    dependencies: Dependencies, timeout: float | None, severity: Severity
) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a", timeout) else 503

    checks = select_checks(Check, only=["timeout"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], settings=ScanSettings(), checks=checks).run()
    assert [finding.severity for finding in result.findings] == [severity]


async def test_a_dependency_that_is_never_called_again_has_not_recovered(dependencies: Dependencies) -> None:
    is_up = True

    async def cart() -> int:
        nonlocal is_up
        is_up = is_up and await dependencies.call("a")
        return 200

    checks = select_checks(Check, only=["recovery"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=checks).run()
    assert "not_called_again" in {case.reason for case in result.not_tested}


async def test_the_last_of_several_writes_with_one_name_loses_its_reply_too(dependencies: Dependencies) -> None:
    async def order() -> int:
        if not await dependencies.call("a", query="?first"):
            return 503
        return 200 if await dependencies.call("a") or await dependencies.call("a") else 503

    checks = select_checks(Check, only=["duplicate_write"]).checks
    result = await engine_for(dependencies, [Endpoint("POST /orders", order, writes=True)], checks=checks).run()
    assert fingerprints(result) == {"duplicate_write:a:POST /items"}


async def test_a_limit_on_failed_requests_is_no_leak(dependencies: Dependencies) -> None:
    class LimitedService(FragileService):
        failures = 0

        async def restart(self) -> None:
            self.failures = 0

        async def handle(self) -> int:
            if self.failures > 50:
                return 429
            has_succeeded = await dependencies.call("a")
            self.failures += not has_succeeded
            return 200 if has_succeeded else 503

    service = LimitedService(dependencies)
    checks = select_checks(Check, only=["leak", "recovery"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", service.handle)], service, checks=checks).run()
    assert (result.findings, result.stopped_by) == ((), None)
