"""Tests of the permissions for traffic to other machines, for which a server on loopback stands in."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from raftchaos.capture import hosts
from raftchaos.capture.traffic import Traffic, TrafficKind
from raftchaos.capture.untouched import UntouchedDestination, UntouchedReason
from raftchaos.common.errors import UsageError
from raftchaos.common.network.http_client import http_session
from raftchaos.scan.inputs.plan import ScanNotStarted, ScanPlan
from raftchaos.scan.targets import traffic_guard
from raftchaos.scan.targets.traffic_guard import TrafficGuard
from raftchaos.scan.wording.coverage import describe_destinations
from tests.support.simulated_shop.service import http_server
from tests.support.waiting import until

ADDRESS = "203.0.113.7:8080"


@dataclass
class Network:
    """A guard, and the methods of the requests that have passed it."""

    guard: TrafficGuard
    server: str
    received: list[str]

    async def send(self, method: str, host: str = ADDRESS, *, is_flow: bool = False) -> None:
        listen, _ = (self.guard.flows if is_flow else self.guard.service).listen_for(ADDRESS, self.server)
        with contextlib.suppress(aiohttp.ClientError):
            async with http_session() as session, session.request(method, f"http://{listen}/", headers={"Host": host}):
                pass

    async def refusal(self) -> ScanNotStarted:
        with pytest.raises(ScanNotStarted) as raised:
            await self.guard.check()
        return raised.value


@contextlib.asynccontextmanager
async def guarded(**plan: Any) -> AsyncIterator[Network]:
    received = []

    async def respond(request: web.BaseRequest) -> web.Response:
        received.append(request.method)
        return web.Response()

    async def look_up(name: str) -> list[str]:
        assert name != "open.sesame", "a secret was sent to a name server"
        return ["203.0.113.7"] if name == "bank.example" else []

    guard = TrafficGuard(ScanPlan(flows=("flow",), **plan))
    guard.service.look_up = look_up
    guard.service.settings = ["MAIL_PASSWORD=open.sesame", "CACHE=redis://cache", "BANK_HOST=bank.example"]
    async with http_server(respond) as server, contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(guard.close)
        yield Network(guard, server, received)


async def test_a_refusal_names_all_destinations_as_the_user_knows_them_and_no_write_has_passed() -> None:
    async with guarded() as network:
        await network.send("GET")
        await network.guard.check()
        await network.send("POST")
        await network.send("PUT", "crm.example", is_flow=True)
        error = await network.refusal()
        await network.send("DELETE")
    assert error.message.splitlines()[1:] == [
        "  the service sends HTTP writes to bank.example:8080 (at 203.0.113.7:8080)",
        "  the flow sends HTTP writes to crm.example:8080 (at 203.0.113.7:8080)",
    ]
    assert str(error.hint).endswith(": --allow-traffic bank.example:8080 --allow-traffic crm.example:8080")
    assert network.received == ["GET"]


@pytest.mark.parametrize(
    ("plan", "host", "is_allowed"),
    [
        ({"allowed_traffic": (ADDRESS,)}, "crm.example", True),
        ({"allowed_traffic": ("bank.example:8080",)}, ADDRESS, True),
        ({"allowed_traffic": ("*.crm.example:8080",)}, "eu.crm.example", True),
        ({"hosts": ("Bank.example",)}, "bank.example", True),
        ({"allowed_traffic": ("bank.example:8080",)}, "crm.example", False),
        ({"allowed_traffic": ("bank.example:25", "203.0.113.7:25")}, ADDRESS, False),
    ],
)
async def test_only_allowed_writes_pass_during_trials(plan: dict[str, Any], host: str, is_allowed: bool) -> None:
    async with guarded(**plan) as network:
        blocked = asyncio.Event()
        network.guard.begin_trials(blocked.set)
        await network.send("POST", host)
        await network.send("GET", host)
        assert network.received == (["POST", "GET"] if is_allowed else ["GET"])
        assert blocked.is_set() != is_allowed
        assert (await network.guard.blocking_error() is None) == is_allowed


async def test_an_answer_holds_for_the_rest_of_the_scan_and_the_report_says_what_was_sent() -> None:
    questions = []

    async def agree(traffic: Sequence[Traffic]) -> bool:
        questions.append([entry.destination for entry in traffic])
        return True

    async with guarded() as network:
        network.guard.ask = agree
        network.guard.begin_trials(lambda: None)
        with network.guard.first_runs():
            await network.send("PUT")
            assert await network.guard.allows_retry()
            assert not await network.guard.allows_retry()
        await network.send("POST")
        await network.send("GET", "cdn.example", is_flow=True)
        await network.guard.check()
        await network.send("POST", "crm.example", is_flow=True)
    assert (questions, network.received) == ([["bank.example:8080"]], ["POST", "GET"])
    bank, cdn, crm = describe_destinations(network.guard.with_traffic([UntouchedDestination(ADDRESS, "remote", 2)]))
    assert bank.startswith("bank.example:8080: it is on another machine. It got HTTP writes.")
    assert cdn == "cdn.example:8080: the flow itself calls it. It got HTTP reads."
    assert crm.startswith("crm.example:8080: the flow itself calls it. The scan stopped")


async def test_a_question_without_an_answer_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(traffic_guard, "MAX_ANSWER_SECONDS", 0.01)
    async with guarded() as network:
        network.guard.ask = lambda _: asyncio.Future()
        await network.send("POST", "crm.example")
        with pytest.raises(ScanNotStarted):
            await network.guard.request_permission()


async def test_a_start_that_waits_for_blocked_traffic_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(traffic_guard, "_FURTHER_TRAFFIC_SECONDS", 0.01)

    async def start(network: Network) -> None:
        async with network.guard.starting():
            await network.send("POST")
            await asyncio.Future()

    async with guarded() as network:
        with pytest.raises(ScanNotStarted, match="HTTP writes to bank"):
            await start(network)


async def test_a_host_that_is_slow_to_accept_is_relayed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hosts, "_try_connecting", lambda _: asyncio.Event().wait())
    monkeypatch.setattr(hosts, "_FIRST_WAIT_SECONDS", 0.01)
    async with guarded() as network:
        route = await network.guard.service.route(network.server)
        with pytest.raises(aiohttp.ClientError):
            async with http_session() as session, session.post(f"http://{route.proxy}/"):
                pass
        assert [traffic.kind for traffic in network.guard.unallowed] == [TrafficKind.WRITE]
    assert not network.received


async def test_a_connection_past_the_relay_needs_permission_unless_it_is_local_or_for_dns() -> None:
    async with guarded() as network:
        for address in ("127.0.0.1:5432", "203.0.113.7:53", "connections of sudo", "203.0.113.7:5432"):
            network.guard.service.record_untouched(address, UntouchedReason.NOT_CAPTURABLE)
        await until(lambda: bool(network.guard.unallowed))
        assert str((await network.refusal()).hint).endswith(": --allow-traffic bank.example:5432")


async def test_a_tunnel_at_a_unix_socket_needs_permission() -> None:
    async with guarded() as network:
        assert (await network.guard.service.route("unix:/cloudsql/shop", UntouchedReason.TUNNEL)).is_refused
        error = await network.refusal()
    assert error.message.endswith("to unix:/cloudsql/shop, which may be a tunnel to another machine")
    async with guarded(allowed_traffic=("unix:/cloudsql/shop",)) as network:
        assert not (await network.guard.service.route("unix:/cloudsql/shop", UntouchedReason.TUNNEL)).is_refused


async def test_a_dry_run_blocks_and_lists_what_needs_permission() -> None:
    async with guarded(is_dry_run=True) as network:
        await network.send("POST")
        await network.guard.check()
        assert [traffic.destination for traffic in await network.guard.named_unallowed()] == ["bank.example:8080"]
    assert not network.received


def test_a_permission_needs_a_port() -> None:
    with pytest.raises(UsageError, match="expected HOST:PORT"):
        TrafficGuard(ScanPlan(allowed_traffic=("bank.example",)))
