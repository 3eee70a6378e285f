"""Tests of a scan's real proxy process, through its `ProxySession`."""

import asyncio
import os
import time
from collections.abc import AsyncIterator

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.system.runtime_directory import runtime_directory
from raftchaos.proxy.spec.temporary import ProxyRequest
from raftchaos.scan.model.named_proxies import NamedProxy
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.proxies.local import LocalProxies, running_proxies
from raftchaos.scan.proxies.session import MAX_PAUSE_SECONDS, ProxySession, ScanEnded
from tests.support.processes.cluster_driver import command_line_of
from tests.support.services.ok_service import get_status, ok_service

pytestmark = pytest.mark.usefixtures("closing_connections")

UNAVAILABLE = TrialFault("down", "web", "http_error", {"statusCode": 503})
HANG = TrialFault("hang", "web", "blackhole", {"call": {"name": "GET /cart"}})
WAIT_SECONDS = 30


@pytest.fixture
async def proxies() -> AsyncIterator[LocalProxies]:
    """A proxy process with the proxy "web", in front of a service that answers every request."""
    async with ok_service() as upstream, running_proxies([NamedProxy("web", "127.0.0.1:0", upstream)]) as running:
        yield running


@pytest.fixture
def web(proxies: LocalProxies) -> str:
    """The address of the proxy "web"."""
    proxy = proxies.find("web")
    assert proxy is not None
    return proxy.listen


def proxy_process() -> psutil.Process:
    children = psutil.Process().children()
    (process,) = (child for child in children if "raftchaos.scan.proxies.process" in command_line_of(child))
    return process


async def held_request(session: ProxySession, address: str) -> asyncio.Task[int]:
    """Send a request, and return once `HANG` has affected it."""
    await session.exchange([HANG])
    request = asyncio.create_task(get_status(address))
    async with asyncio.timeout(WAIT_SECONDS):
        while not (await session.exchange([HANG])).affected["hang"]:
            continue
    return request


@pytest.mark.gate
async def test_a_session_injects_records_and_reverts(proxies: LocalProxies, web: str) -> None:
    async with ProxySession(proxies) as session:
        await session.exchange([UNAVAILABLE])
        assert await get_status(web) == 503
        trace = await session.exchange([UNAVAILABLE])
    assert [call.name for call in trace.calls] == ["connect", "GET /cart"]
    assert trace.affected == {"down": 1}
    assert session.end_error is None
    assert await get_status(web) == 200


@pytest.mark.gate
async def test_a_temporary_proxy_joins_the_session(proxies: LocalProxies) -> None:
    async with ok_service() as upstream, ProxySession(proxies) as session:
        proxy = await proxies.open(ProxyRequest("late", upstream))
        assert await get_status(proxy.listen) == 200
        trace = await session.exchange([TrialFault("down", proxy.name, "http_error", {"statusCode": 503})])
        assert [call.name for call in trace.calls] == ["connect", "GET /cart"]
        assert await get_status(proxy.listen) == 503


@pytest.mark.gate
async def test_invalid_faults_are_refused_and_the_session_continues(proxies: LocalProxies, web: str) -> None:
    invalid_faults = [
        TrialFault("x", "web", "process_kill"),
        TrialFault("x", "web", "latency", {"latencyMs": -1}),
        TrialFault("x", "web", "latency", {"latencyMs": 1, "order": 1}),
        TrialFault("x", "web", "latency", {"latencyMs": 1, "proxy": "other"}),
        TrialFault("x", "other", "reset_peer"),
        UNAVAILABLE,
    ]
    async with ProxySession(proxies) as session:
        for fault in invalid_faults:
            with pytest.raises(UsageError):
                await session.exchange([UNAVAILABLE, fault])
        assert await get_status(web) == 200
        await session.exchange([UNAVAILABLE])
        assert await get_status(web) == 503
    assert session.end_error is None


@pytest.mark.gate
async def test_a_fault_without_renewal_ends_and_no_further_one_is_accepted(proxies: LocalProxies, web: str) -> None:
    abandoned = ProxySession(proxies)  # It is never entered, so nothing renews its lease.
    request = await held_request(abandoned, web)
    assert await asyncio.wait_for(request, WAIT_SECONDS) == 200
    with pytest.raises(ScanEnded, match="suspended"):
        await abandoned.exchange([UNAVAILABLE])
    assert await get_status(web) == 200


@pytest.mark.gate
async def test_an_idle_session_renews_its_lease(proxies: LocalProxies, web: str) -> None:
    async with ProxySession(proxies) as session:
        request = await held_request(session, web)
        assert not (await asyncio.wait([request], timeout=limits.SCAN_LEASE + 1))[0]
    assert await request == 200
    assert session.end_error is None


async def test_a_long_pause_ends_the_session_even_without_a_fault(proxies: LocalProxies) -> None:
    async with ProxySession(proxies) as session:
        time.sleep(MAX_PAUSE_SECONDS)  # noqa: ASYNC251 - This freezes the session.
        with pytest.raises(ScanEnded, match="suspended"):
            await session.exchange([])


@pytest.mark.gate
async def test_the_loss_of_the_process_is_noticed_even_after_the_last_exchange(proxies: LocalProxies) -> None:
    async with ProxySession(proxies) as session:
        await session.exchange([UNAVAILABLE])
        proxy_process().kill()
    assert session.end_error is not None
    assert "proxy process" in session.end_error.message


@pytest.mark.gate
async def test_even_a_frozen_process_and_its_folder_are_gone_after_the_block() -> None:
    earlier_files = os.listdir(runtime_directory())
    async with running_proxies():
        process = proxy_process()
        process.suspend()
    assert not process.is_running()
    assert os.listdir(runtime_directory()) == earlier_files
