"""Tests of the internal fault `scan`, in a real data plane whose clock the tests control."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import FaultRefused, UsageError
from raftchaos.proxy.catalog.scan import proxy_group
from raftchaos.proxy.control.scan_messages import ScanCommand, ScanReply
from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.proxy.results.scan_obstacles import ScanClientLost, ScanDisturbed, ScanTraceLost
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from raftchaos.proxy.spec.trials import TrialFault
from tests.support.fakes.fake_clock import FakeClock
from tests.support.services.ok_service import get_status, ok_service
from tests.support.waiting import until

RUN = "s/1/0/n1/1#0"
OWNER = "owner-1"
UNAVAILABLE = TrialFault("down", "web", "http_error", {"statusCode": 503})
HANG = TrialFault("hang", "web", "blackhole", {"call": {"name": ["GET /cart"]}})


class ScannedPlane:
    """A data plane with a scan on the proxy "web" and on the temporary proxies of `OWNER`."""

    def __init__(self, upstream: str) -> None:
        self.clock = FakeClock()
        self.plane = DataPlane(self.clock)
        self.addresses: dict[str, str] = {}
        self.sequence = 0
        self._upstream = upstream

    async def add_proxy(self, name: str, owner: str = "") -> None:
        spec = ProxySpec(name, "127.0.0.1:0", self._upstream, owner=owner)
        listener = socket.create_server(("127.0.0.1", 0))
        listener.setblocking(False)
        self.addresses[name] = await self.plane.add_proxy(spec, listener)

    def inject(self, key: str, fault_type: str, target: str, **parameters: object) -> None:
        self.plane.inject(FaultSpec(f"{key}@{target}", fault_type, target, parameters, 1, self.clock.now + 100))

    def renew(self, *, is_first: bool = False) -> ScanReply:
        return self.plane.exchange_scan(ScanCommand(RUN, self.clock.now, is_first))

    def exchange(self, *faults: TrialFault) -> ScanReply:
        self.sequence += 1
        return self.plane.exchange_scan(ScanCommand(RUN, self.clock.now, sequence=self.sequence, faults=faults))

    async def get(self, proxy: str = "web") -> int:
        return await get_status(self.addresses[proxy])

    async def held_request(self) -> asyncio.Task[int]:
        """Send a request, and return once `HANG` has affected it."""
        self.exchange(HANG)
        request = asyncio.create_task(self.get())
        await until(lambda: self.exchange(HANG).trace.affected["hang"])
        return request


@pytest.fixture
async def unopened() -> AsyncIterator[ScannedPlane]:
    async with ok_service() as upstream:
        scanned = ScannedPlane(upstream)
        await scanned.add_proxy("web")
        scanned.inject(RUN, "scan", "web")
        scanned.inject(RUN, "scan", proxy_group(OWNER))
        yield scanned
        await scanned.plane.stop()


@pytest.fixture
async def scanned(unopened: ScannedPlane) -> ScannedPlane:
    assert unopened.renew(is_first=True).is_active
    return unopened


def requests_in(reply: ScanReply) -> list[Call]:
    return [call for call in reply.trace.calls if call.kind is not CallKind.CONNECT]


async def test_a_trial_fault_is_active_between_two_exchanges(scanned: ScannedPlane) -> None:
    scanned.exchange(UNAVAILABLE)
    assert await scanned.get() == 503
    reply = scanned.exchange()
    assert [(call.name, call.fault_ids) for call in requests_in(reply)] == [("GET /cart", ("down",))]
    assert reply.trace.affected == {"down": 1}
    assert await scanned.get() == 200
    assert scanned.exchange().trace.affected == {}
    assert scanned.plane.fault_table.effect(f"{RUN}@web")["affected"] == 1


async def test_a_fault_that_stays_keeps_its_call_until_it_is_reverted(scanned: ScannedPlane) -> None:
    request = await scanned.held_request()
    scanned.exchange(HANG, replace(UNAVAILABLE, parameters={"statusCode": 503, "match": {"path": ["/other"]}}))
    assert await get_status(scanned.addresses["web"], "/other") == 503
    assert not request.done()
    scanned.exchange()
    assert await request == 200


async def test_reverting_the_scan_releases_held_calls(scanned: ScannedPlane) -> None:
    request = await scanned.held_request()
    scanned.plane.revert([f"{RUN}@web", f"{RUN}@{proxy_group(OWNER)}"])
    assert await request == 200
    assert scanned.exchange(HANG) == ScanReply(is_active=False)


async def test_trial_faults_expire_for_good_unless_the_scan_is_renewed(scanned: ScannedPlane) -> None:
    scanned.exchange(UNAVAILABLE)
    scanned.clock.now += limits.SCAN_LEASE - 1
    scanned.renew()
    scanned.clock.now += limits.SCAN_LEASE - 1
    assert await scanned.get() == 503
    scanned.clock.now += 1
    assert scanned.plane.fault_table.faults_on("web", scanned.clock.now) == []
    assert scanned.exchange(UNAVAILABLE).obstacle == ScanClientLost()
    assert await scanned.get() == 200


async def test_a_fault_that_was_restored_after_a_restart_reports_the_lost_trace(unopened: ScannedPlane) -> None:
    assert unopened.exchange(UNAVAILABLE).obstacle == ScanTraceLost()
    assert await unopened.get() == 200


async def test_another_fault_ends_the_scan_even_if_it_is_gone_by_the_next_exchange(scanned: ScannedPlane) -> None:
    await scanned.add_proxy("cache", OWNER)
    scanned.exchange(UNAVAILABLE)
    scanned.inject("other", "latency", "cache", latencyMs=1.0)
    scanned.plane.revert(["other@cache"])
    assert scanned.exchange(UNAVAILABLE).obstacle == ScanDisturbed("cache")
    assert await scanned.get() == 200


async def test_a_later_proxy_of_the_owner_joins_and_no_other(scanned: ScannedPlane) -> None:
    await scanned.add_proxy("cache", OWNER)
    await scanned.add_proxy("foreign", "owner-2")
    assert [await scanned.get("cache"), await scanned.get("foreign")] == [200, 200]
    reply = scanned.exchange(replace(UNAVAILABLE, proxy="cache"))
    assert [call.proxy for call in requests_in(reply)] == ["cache"]
    assert [await scanned.get("cache"), await scanned.get("web")] == [503, 200]
    await scanned.plane.remove_proxy("cache")
    assert [call.proxy for call in requests_in(scanned.exchange())] == ["cache", "web"]


@pytest.mark.parametrize(
    "invalid",
    [
        TrialFault("new", "foreign", "reset_peer"),
        TrialFault("new", "cache", "http_error", {"statusCode": "high"}),
        replace(UNAVAILABLE, parameters={"statusCode": 500}),
    ],
)
async def test_a_refused_exchange_changes_nothing(scanned: ScannedPlane, invalid: TrialFault) -> None:
    await scanned.add_proxy("cache", OWNER)
    await scanned.add_proxy("foreign")
    scanned.exchange(UNAVAILABLE)
    with pytest.raises(FaultRefused):
        scanned.exchange(invalid)
    assert await scanned.get() == 503


async def test_a_repeated_exchange_gets_the_same_calls_and_an_older_one_is_refused(scanned: ScannedPlane) -> None:
    scanned.exchange(UNAVAILABLE)
    await scanned.get()
    reply = scanned.exchange()
    assert requests_in(reply)
    scanned.sequence -= 1
    assert scanned.exchange() == reply
    scanned.sequence -= 2
    with pytest.raises(UsageError):
        scanned.exchange(UNAVAILABLE)


async def test_calls_that_do_not_fit_follow_in_the_next_reply(
    scanned: ScannedPlane, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.proxy.runtime.scans.MAX_SCAN_CALLS_PER_EXCHANGE", 3)
    await scanned.add_proxy("cache", OWNER)
    await scanned.get("web")
    await scanned.get("cache")
    replies = [scanned.exchange(), scanned.exchange()]
    assert [(len(reply.trace.calls), reply.has_more) for reply in replies] == [(3, True), (1, False)]


@pytest.mark.parametrize(
    ("selection", "statuses"),
    [({"name": ["GET /objects/*"]}, [200, 503, 200]), ({"name": ["GET /objects/notes"]}, [503, 200, 200])],
)
async def test_a_trial_fault_selects_only_the_call_with_exactly_its_name(
    scanned: ScannedPlane, selection: dict[str, list[str]], statuses: list[int]
) -> None:
    scanned.exchange(replace(UNAVAILABLE, parameters={"statusCode": 503, "call": selection}))
    paths = ("/objects/notes", "/objects/17", "/objects/Notes")
    assert [await get_status(scanned.addresses["web"], path) for path in paths] == statuses


async def test_values_are_sought_until_the_next_exchange_and_also_at_new_proxies(scanned: ScannedPlane) -> None:
    scanned.sequence += 1
    scanned.plane.exchange_scan(ScanCommand(RUN, scanned.clock.now, sequence=1, sought_values=("ann@example.com",)))
    await scanned.add_proxy("late", OWNER)
    for proxy, user in (("web", "ann"), ("web", "bob"), ("late", "ann")):
        await get_status(scanned.addresses[proxy], f"/users?mail={user}%40example.com")
    assert [call.has_request_data for call in requests_in(scanned.exchange())] == [True, False, True]
    await get_status(scanned.addresses["web"], "/users?mail=ann%40example.com")
    assert [call.has_request_data for call in requests_in(scanned.exchange())] == [False]
