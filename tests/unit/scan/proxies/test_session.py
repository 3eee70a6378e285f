"""Tests of a scan's session with a real proxy process. `tests/system/scan` freezes and kills whole scans."""

import asyncio
import socket
from collections.abc import AsyncIterator
from typing import Any

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.clock import SystemClock
from raftchaos.common.system.runtime_directory import runtime_directory
from raftchaos.proxy.spec.proxy_spec import encode_for_proxy
from raftchaos.proxy.spec.temporary import ProxyRequest
from raftchaos.scan.model.named_proxies import NamedProxy
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.proxies.local import LocalProxies, running_proxies
from raftchaos.scan.proxies.messages import OPERATION, TrialCommand, TrialReply
from raftchaos.scan.proxies.session import MAX_PAUSE_SECONDS, ProxySession, ScanEnded, parse_trial_fault
from tests.support.services.ok_service import get_status, ok_service

UNAVAILABLE = TrialFault("down", "web", "http_error", {"statusCode": 503})
HOUR = 3600.0


class ShiftedClock:
    """The clock of the session. It is an hour ahead, so a busy machine cannot end a lease, and moves only on demand."""

    def __init__(self) -> None:
        self.now = SystemClock.boot() + HOUR

    def boot(self) -> float:
        return self.now


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> ShiftedClock:
    clock = ShiftedClock()
    monkeypatch.setattr("raftchaos.scan.proxies.session.SystemClock", clock)
    return clock


@pytest.fixture
async def proxies() -> AsyncIterator[LocalProxies]:
    listen = f"127.0.0.1:{free_port()}"
    async with ok_service() as upstream, running_proxies([NamedProxy("web", listen, upstream)]) as running:
        yield running


@pytest.fixture
def web(proxies: LocalProxies) -> str:
    """The address of the proxy "web", in front of a service that answers every request."""
    proxy = proxies.find("web")
    assert proxy is not None
    return proxy.listen


def proxy_processes() -> list[psutil.Process]:
    return [child for child in psutil.Process().children() if "raftchaos.scan.proxies.process" in child.cmdline()]


# ---- Exchanges


async def test_a_session_injects_records_and_finally_reverts(proxies: LocalProxies, web: str) -> None:
    async with ProxySession(proxies) as session:
        await session.exchange([UNAVAILABLE])
        assert await get_status(web) == 503
        trace = await session.exchange([UNAVAILABLE])
    assert [(call.name, call.fault_ids) for call in trace.calls] == [("connect", ()), ("GET /cart", ("down",))]
    assert session.end_error is None
    assert await get_status(web) == 200


async def test_a_cancelled_exchange_loses_no_calls(proxies: LocalProxies, web: str) -> None:
    async with ProxySession(proxies) as session:
        await get_status(web)
        exchange = asyncio.create_task(session.exchange([UNAVAILABLE]))
        for _ in range(2):  # In the first turn of the loop the exchange starts its task, and in the second that sends.
            await asyncio.sleep(0)
        assert exchange.cancel()
        await asyncio.wait([exchange])
        assert [call.name for call in (await session.exchange([])).calls] == ["connect", "GET /cart"]


async def test_invalid_faults_are_refused_and_the_session_continues(proxies: LocalProxies, web: str) -> None:
    invalid_faults = [
        TrialFault("x", "web", "latency", {"latencyMs": -1}),
        TrialFault("x", "other", "reset_peer"),
        UNAVAILABLE,
    ]
    async with ProxySession(proxies) as session:
        for fault in invalid_faults:
            with pytest.raises(UsageError):
                await session.exchange([UNAVAILABLE, fault])
        assert await get_status(web) == 200
    assert session.end_error is None


@pytest.mark.parametrize(
    ("fault_type", "parameters", "mentioned"),
    [
        ("scan", {}, "'scan'"),
        ("process_kill", {}, "'process_kill'"),
        ("latency", {"latencyMs": -1}, "latencyMs"),
        ("latency", {"latencyMs": 1, "order": 1}, "order"),
        ("latency", {"latencyMs": 1, "match": {"colour": "red"}}, "colour"),
        ("latency", {"latencyMs": 1, "match": None}, "match"),
        ("latency", {"latencyMs": 1, "call": {"name": None}}, "name"),
        ("latency", {"latencyMs": 1, "proxy": "other"}, "proxy"),
        ("latency", {"latencyMs": 1, "dependency": "other"}, "dependency"),
        ("latency", {"latencyMs": 1, "pulse": {}}, "pulse"),
    ],
)
def test_the_parameters_of_a_fault_are_validated(fault_type: str, parameters: dict[str, Any], mentioned: str) -> None:
    with pytest.raises(UsageError, match=mentioned):
        parse_trial_fault(TrialFault("x", "web", fault_type, parameters))


def test_valid_parameters_are_kept() -> None:
    parameters = parse_trial_fault(TrialFault("x", "web", "latency", {"latencyMs": 5}))
    assert encode_for_proxy(parameters)["latencyMs"] == 5


# ---- The lease


async def test_the_proxy_process_releases_a_held_call_by_itself_when_the_lease_ends(
    proxies: LocalProxies, web: str
) -> None:
    remaining_seconds = 0.2
    sent_at = SystemClock.boot() - limits.SCAN_LEASE + remaining_seconds
    command = TrialCommand(sent_at, (TrialFault("hang", "web", "blackhole", {"call": {"name": ["GET /cart"]}}),))
    await proxies.client.call(OPERATION, command, TrialReply)
    assert await asyncio.wait_for(get_status(web), 30) == 200
    assert SystemClock.boot() >= sent_at + limits.SCAN_LEASE


async def test_a_session_ends_when_the_lease_of_its_fault_has(
    proxies: LocalProxies, web: str, clock: ShiftedClock
) -> None:
    clock.now = SystemClock.boot() - limits.SCAN_LEASE
    async with ProxySession(proxies) as session:
        with pytest.raises(ScanEnded, match="suspended"):
            await session.exchange([UNAVAILABLE])
        assert await get_status(web) == 200
    assert session.end_error is not None


async def test_an_idle_session_renews_its_lease(
    proxies: LocalProxies, clock: ShiftedClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands: asyncio.Queue[TrialCommand] = asyncio.Queue()
    call = proxies.client.call

    async def observed_call(operation: str, command: TrialCommand, reply_type: type[TrialReply]) -> TrialReply:
        commands.put_nowait(command)
        return await call(operation, command, reply_type)

    monkeypatch.setattr(proxies.client, "call", observed_call)
    async with ProxySession(proxies):
        clock.now += limits.SCAN_RENEWAL_INTERVAL
        assert await asyncio.wait_for(commands.get(), 30) == TrialCommand(sent_at=clock.now)


async def test_a_long_pause_ends_the_session_even_without_a_fault(
    proxies: LocalProxies, web: str, clock: ShiftedClock
) -> None:
    async with ProxySession(proxies) as session:
        clock.now += MAX_PAUSE_SECONDS - 0.1
        await session.exchange([])
        clock.now += MAX_PAUSE_SECONDS + 0.1
        with pytest.raises(ScanEnded, match="suspended"):
            await session.exchange([])
        with pytest.raises(ScanEnded, match="suspended"):
            await session.exchange([UNAVAILABLE])
        assert await get_status(web) == 200


# ---- The process


async def test_the_session_ends_with_its_proxy_process(proxies: LocalProxies) -> None:
    async with ProxySession(proxies) as session:
        (process,) = proxy_processes()
        process.kill()
        with pytest.raises(ScanEnded, match="proxy process"):
            await session.exchange([UNAVAILABLE])


async def test_a_taken_address_is_an_error_that_leaves_nothing_behind() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other_server:
        taken = f"127.0.0.1:{other_server.getsockname()[1]}"
        with pytest.raises(HostEnvironmentError, match=taken):
            async with running_proxies([NamedProxy("web", taken, "127.0.0.1:1")]):
                pass
    assert proxy_processes() == []
    assert list(runtime_directory().glob("scan-*")) == []


async def test_a_named_proxy_may_not_forward_to_another() -> None:
    first = NamedProxy("first", f"127.0.0.1:{free_port()}", "127.0.0.1:1")
    second = NamedProxy("second", f"127.0.0.1:{free_port()}", first.listen)
    with pytest.raises(UsageError, match="the proxy second"):
        async with running_proxies([second, first]):
            pass


async def test_a_proxy_keeps_its_name_if_the_first_request_for_it_is_cancelled(proxies: LocalProxies) -> None:
    request = ProxyRequest("redis", "127.0.0.1:6379")
    (process,) = proxy_processes()
    process.suspend()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(proxies.open(request), 0.05)
    process.resume()
    assert (await proxies.open(request)).name == "redis"
