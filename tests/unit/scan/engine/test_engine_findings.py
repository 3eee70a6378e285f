"""The findings of whole scans, and the dependencies that they blame."""

import asyncio
import contextlib
import dataclasses
import itertools
from pathlib import Path

import pytest

from raftchaos.scan.checks import isolation
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import load_check_file, select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.planning.faults import CONCURRENT_REQUESTS
from raftchaos.scan.procedures.learn import Period, WarmUp
from raftchaos.scan.proxies import tracer
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.secrets.known_secrets import MaskingSession
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import (
    CLIENT_TIMEOUT_SECONDS,
    SETTINGS,
    CachingService,
    Dependencies,
    Endpoint,
    engine_for,
    fingerprints,
    passed,
)


@pytest.mark.simulation
async def test_each_missing_timeout_is_blamed_on_its_own_dependency(dependencies: Dependencies) -> None:
    async def cart() -> int:
        await dependencies.call("a", timeout=None)
        return 200 if await dependencies.call("b", timeout=None) else 503

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)]).run()

    assert fingerprints(result) == {"timeout:a", "timeout:b"}
    assert [cell.criticality for cell in result.requests[0].dependencies] == [
        Criticality.OPTIONAL,
        Criticality.REQUIRED,
    ]
    assert result.is_complete


@pytest.mark.simulation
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


@pytest.mark.simulation
async def test_a_call_that_only_a_cold_cache_makes_is_tested_after_a_restart(dependencies: Dependencies) -> None:
    target = CachingService(dependencies)
    sent_at = tracer.now()
    await target.handle()  # Waiting for the service to be ready fills its cache before the engine starts.
    warm_up = WarmUp(first_sends={"GET /cart": Period(sent_at, tracer.now())})
    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", target.handle)], target, warm_up), SETTINGS)
    result = await Engine(workload, select_checks(Check).checks, SETTINGS.budget_seconds).run()
    assert fingerprints(result) == {"timeout:b"}


@pytest.mark.simulation
async def test_a_new_connection_without_a_timeout_is_found(dependencies: Dependencies) -> None:
    is_connected = False

    async def cart() -> int:
        nonlocal is_connected
        is_connected = await dependencies.call("a", timeout=CLIENT_TIMEOUT_SECONDS if is_connected else None)
        return 200 if is_connected else 503

    (finding,) = (await engine_for(dependencies, [Endpoint("GET /cart", cart)]).run()).findings
    assert (finding.fingerprint, finding.calls) == ("timeout:a", ("connect",))


async def test_a_slow_error_is_awaited_and_a_users_check_can_report_it(dependencies: Dependencies) -> None:
    async def cart() -> int:
        if await dependencies.call("a", timeout=None):
            return 200
        await asyncio.sleep(2)
        return 503

    example = load_check_file(Path(__file__).parents[4] / "examples/plugins/checks/slow_failure.py")
    checks = select_checks(Check, [example], only=["timeout", "slow_failure"]).checks
    result = await engine_for(
        dependencies, [Endpoint("GET /cart", cart)], settings=ScanSettings(3.0), checks=checks
    ).run()
    assert fingerprints(result) == {"timeout:a", "slow_failure:a"}
    assert result.requests[0].dependencies[0].outcome.status == 503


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


async def test_a_request_that_retries_only_timeouts_but_without_limit_is_found(dependencies: Dependencies) -> None:
    async def cart() -> int:
        while True:
            with contextlib.suppress(TimeoutError):
                return 200 if await asyncio.wait_for(dependencies.call("a", timeout=None), 0.1) else 503

    checks = select_checks(Check, only=["timeout"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=checks).run()
    assert "POST /items" not in {case.site.call for case in result.passed}
    assert fingerprints(result) == {"timeout:a"}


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


async def test_a_post_that_a_reading_request_also_makes_may_be_repeated(dependencies: Dependencies) -> None:
    async def price() -> int:
        return 200 if await dependencies.call("a") or await dependencies.call("a") else 503

    endpoints = [Endpoint("POST /orders", price, writes=True), Endpoint("GET /cart", price)]
    checks = select_checks(Check, only=["duplicate_write"]).checks
    result = await engine_for(dependencies, endpoints, checks=checks).run()
    assert not result.findings
    assert not result.passed


async def test_a_dependency_whose_write_is_lost_is_not_called_optional(dependencies: Dependencies) -> None:
    async def order() -> int:
        await dependencies.call("a")
        return 200

    checks = select_checks(Check, only=["wrong_status"]).checks
    result = await engine_for(dependencies, [Endpoint("POST /orders", order, writes=True)], checks=checks).run()
    assert [cell.criticality for cell in result.requests[0].dependencies] == [Criticality.DEGRADED]


async def test_the_last_of_several_writes_with_one_name_loses_its_reply_too(dependencies: Dependencies) -> None:
    async def order() -> int:
        if not await dependencies.call("a", query="?first"):
            return 503
        return 200 if await dependencies.call("a") or await dependencies.call("a") else 503

    checks = select_checks(Check, only=["duplicate_write"]).checks
    result = await engine_for(dependencies, [Endpoint("POST /orders", order, writes=True)], checks=checks).run()
    assert fingerprints(result) == {"duplicate_write:a:POST /items"}


@pytest.mark.parametrize(("blocked_seconds", "expected"), [(1.4, set()), (60.0, {"isolation:a"})])
async def test_a_brief_overload_is_no_lack_of_isolation(
    dependencies: Dependencies, blocked_seconds: float, expected: set[str]
) -> None:
    clock = asyncio.get_running_loop().time
    slots = asyncio.Semaphore(20)
    overloaded_at = 0.0

    async def report() -> int:
        nonlocal overloaded_at
        overloaded_at = clock()
        async with slots:
            return 200 if await dependencies.call("a", timeout=None) else 503

    async def status() -> int:
        if slots.locked():
            await asyncio.sleep(overloaded_at + blocked_seconds - clock())
        return 200

    endpoints = [Endpoint("GET /report", report), Endpoint("GET /status", status)]
    settings = ScanSettings(timeout_seconds=1.2, recovery_seconds=2.0)
    checks = select_checks(Check, only=["isolation"]).checks
    assert fingerprints(await engine_for(dependencies, endpoints, settings=settings, checks=checks).run()) == expected


@pytest.mark.simulation
@pytest.mark.parametrize("keeps_worker", [False, True])
async def test_after_a_raised_load_has_timed_out_only_a_second_failure_is_a_lack_of_isolation(
    dependencies: Dependencies, keeps_worker: bool
) -> None:
    busy_workers = 0

    def is_hanging() -> bool:
        return any(fault.type == "blackhole" and fault.proxy == "a" for fault in dependencies.faults)

    async def report() -> int:
        nonlocal busy_workers
        busy_workers += 1
        is_answered = await dependencies.call("a", timeout=0.9)
        if is_answered or not keeps_worker:
            busy_workers -= 1
        return 200 if is_answered else 504

    async def status() -> int:
        if is_hanging() and busy_workers > CONCURRENT_REQUESTS:
            await asyncio.Event().wait()
        return 200

    endpoints = [Endpoint("GET /report", report), Endpoint("GET /status", status)]
    settings = ScanSettings(timeout_seconds=3.0, recovery_seconds=2.0)
    checks = select_checks(Check, only=["isolation"]).checks
    result = await engine_for(dependencies, endpoints, settings=settings, checks=checks).run()
    assert fingerprints(result) == ({"isolation:a"} if keeps_worker else set())
    assert (isolation.FAILED_ONLY_ONCE.code in [case.reason for case in result.not_tested]) is not keeps_worker


async def test_pipelined_calls_do_not_raise_the_load_beyond_a_full_pool(dependencies: Dependencies) -> None:
    slots = asyncio.Semaphore(CONCURRENT_REQUESTS)
    keys = [f"wish:{number}" for number in range(10)]
    load = highest_load = 0

    async def answer_with_null(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            async for line in reader:
                if line.startswith(b"wish:"):
                    writer.write(b"$-1\r\n")

    async def wishlist() -> int:
        nonlocal load, highest_load
        load += 1
        highest_load = max(highest_load, load)
        try:
            return await read_wishes()
        finally:
            load -= 1

    async def read_wishes() -> int:
        async with slots:
            reader, writer = await asyncio.open_connection(*address.split(":"))
            with contextlib.closing(writer), contextlib.suppress(ConnectionError):
                writer.write("".join(f"*2\r\n$3\r\nGET\r\n${len(key)}\r\n{key}\r\n" for key in keys).encode())
                replies = [await reader.readline() for _ in keys]
                return 200 if all(replies) else 503
            return 503

    async def status() -> int:
        async with slots:
            return 200

    async with await asyncio.start_server(answer_with_null, "127.0.0.1") as server:
        address = await dependencies.add("cache", f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        endpoints = [Endpoint("GET /wishlist", wishlist), Endpoint("GET /status", status)]
        result = await engine_for(dependencies, endpoints, checks=select_checks(Check, only=["isolation"]).checks).run()
    (finding,) = result.findings
    assert finding.evidence.concurrent_requests == highest_load == 2 * CONCURRENT_REQUESTS


async def test_a_secret_in_the_path_of_a_call_appears_nowhere_in_the_result(dependencies: Dependencies) -> None:
    async def notify() -> int:
        await dependencies.call("a", query="/open-barley")
        return 200 if await dependencies.call("a", timeout=None, query="/open-sesame") else 503

    session = MaskingSession(dependencies, ["open-sesame", "open-barley"])
    result = await engine_for(session, [Endpoint("GET /notify", notify)]).run()
    assert result.findings[0].site.call == "POST /items/…'"
    assert "open-" not in repr(result)


async def test_a_hang_takes_effect_while_postgresql_is_asked_for_tls(dependencies: Dependencies) -> None:
    ssl_request = bytes.fromhex("0000000804d2162f")

    async def decline_tls(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            await reader.readexactly(len(ssl_request))
            writer.write(b"N")
            await reader.read()

    async with await asyncio.start_server(decline_tls, "127.0.0.1") as server:
        address = await dependencies.add("database", f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        tracer = Tracer(dependencies)
        (hang,) = await tracer.inject([TrialFault("blackhole", "database", "blackhole")])
        assert not tracer.has_affected_traffic(hang)
        _, writer = await asyncio.open_connection(*address.split(":"))
        with contextlib.closing(writer):
            writer.write(ssl_request)
            assert await tracer.wait_until(lambda: tracer.has_affected_traffic(hang), 10.0)
            await tracer.revert_all()
