"""Tests of the faults, the recorders and the lease of a scan, in a real data plane whose clock the tests control."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import FaultRefused
from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.proxies.messages import TrialCommand, TrialReply
from tests.support.fakes.fake_clock import FakeClock
from tests.support.hosted_trials import HostedTrials
from tests.support.services.ok_service import get_status, ok_service
from tests.support.waiting import until

UNAVAILABLE = TrialFault("down", "web", "http_error", {"statusCode": 503})
HANG = TrialFault("hang", "web", "blackhole", {"call": {"name": ["GET /cart"]}})


class ScannedPlane(HostedTrials):
    """Proxies in front of one service that answers every request."""

    def __init__(self, upstream: str) -> None:
        self.clock = FakeClock()
        super().__init__(self.clock)
        self._upstream = upstream

    async def add(self, proxy: str) -> None:
        await self.add_proxy(proxy, self._upstream)

    def pass_time(self, seconds: float) -> None:
        self.clock.now += seconds
        self.expire()

    async def get(self, proxy: str = "web", path: str = "/cart") -> int:
        return await get_status(self.addresses[proxy], path)

    async def held_request(self) -> asyncio.Task[int]:
        """Send a request, and return once `HANG` has affected it."""
        self.exchange(HANG)
        request = asyncio.create_task(self.get())
        await until(lambda: self.exchange(HANG).trace.affected["hang"])
        return request


@pytest.fixture
async def scanned() -> AsyncIterator[ScannedPlane]:
    async with ok_service() as upstream:
        scanned = ScannedPlane(upstream)
        await scanned.add("web")
        yield scanned
        await scanned.plane.stop()


def requests_in(reply: TrialReply) -> list[Call]:
    return [call for call in reply.trace.calls if call.kind is not CallKind.CONNECT]


# ---- Faults and calls


async def test_a_trial_fault_is_active_between_two_exchanges(scanned: ScannedPlane) -> None:
    scanned.exchange(UNAVAILABLE)
    assert await scanned.get() == 503
    reply = scanned.exchange()
    assert [(call.name, call.fault_ids) for call in requests_in(reply)] == [("GET /cart", ("down",))]
    assert reply.trace.affected == {"down": 1}
    assert reply.trace.effective_faults == ("down",)
    assert await scanned.get() == 200
    assert scanned.exchange().trace.affected == {}


async def test_a_fault_that_stays_keeps_its_call_until_it_is_reverted(scanned: ScannedPlane) -> None:
    request = await scanned.held_request()
    scanned.exchange(HANG, replace(UNAVAILABLE, parameters={"statusCode": 503, "match": {"path": ["/other"]}}))
    assert await scanned.get(path="/other") == 503
    assert not request.done()
    scanned.exchange()
    assert await request == 200


async def test_a_later_proxy_records_calls_and_gets_only_its_own_faults(scanned: ScannedPlane) -> None:
    scanned.exchange()
    await scanned.add("cache")
    assert await scanned.get("cache") == 200
    reply = scanned.exchange(replace(UNAVAILABLE, proxy="cache"))
    assert [call.proxy for call in requests_in(reply)] == ["cache"]
    assert [await scanned.get("cache"), await scanned.get("web")] == [503, 200]
    await scanned.plane.remove_proxy("cache")
    assert [call.proxy for call in requests_in(scanned.exchange())] == ["cache", "web"]


@pytest.mark.parametrize(
    "invalid",
    [
        TrialFault("new", "missing", "reset_peer"),
        TrialFault("new", "web", "http_error", {"statusCode": "high"}),
        replace(UNAVAILABLE, parameters={"statusCode": 500}),
    ],
)
async def test_a_refused_exchange_changes_nothing(scanned: ScannedPlane, invalid: TrialFault) -> None:
    scanned.exchange(UNAVAILABLE)
    with pytest.raises(FaultRefused):
        scanned.exchange(invalid)
    scanned.renew()
    assert await scanned.get() == 503


async def test_calls_that_do_not_fit_follow_in_the_next_reply(
    scanned: ScannedPlane, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.scan.proxies.trial_host.MAX_CALLS_PER_REPLY", 3)
    await scanned.add("cache")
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
    assert [await scanned.get(path=path) for path in paths] == statuses


async def test_values_are_sought_until_the_next_exchange_and_also_at_new_proxies(scanned: ScannedPlane) -> None:
    scanned.exchange(sought_values=("ann@example.com",))
    await scanned.add("late")
    for proxy, user in (("web", "ann"), ("web", "bob"), ("late", "ann")):
        await scanned.get(proxy, f"/users?mail={user}%40example.com")
    assert [call.has_request_data for call in requests_in(scanned.exchange())] == [True, False, True]
    await scanned.get(path="/users?mail=ann%40example.com")
    assert [call.has_request_data for call in requests_in(scanned.exchange())] == [False]


# ---- The lease


async def test_faults_end_two_and_a_half_seconds_after_the_last_renewal(scanned: ScannedPlane) -> None:
    scanned.exchange(UNAVAILABLE)
    scanned.pass_time(2.25)
    scanned.renew()
    assert scanned.host.expires_at == scanned.clock.now + 2.5
    scanned.pass_time(2.25)
    assert await scanned.get() == 503
    scanned.pass_time(0.25)
    assert await scanned.get() == 200


async def test_the_end_of_the_lease_releases_held_calls(scanned: ScannedPlane) -> None:
    request = await scanned.held_request()
    scanned.pass_time(limits.SCAN_LEASE)
    assert await request == 200


async def test_no_fault_is_accepted_after_the_lease_of_an_active_one_has_ended(scanned: ScannedPlane) -> None:
    scanned.exchange(UNAVAILABLE)
    scanned.pass_time(limits.SCAN_LEASE)
    scanned.renew()
    scanned.exchange(UNAVAILABLE)
    assert scanned.host.has_expired
    assert await scanned.get() == 200


async def test_a_late_renewal_does_not_save_a_fault_that_has_not_been_reverted_yet(scanned: ScannedPlane) -> None:
    scanned.exchange(UNAVAILABLE)
    scanned.clock.now += limits.SCAN_LEASE
    scanned.renew()
    assert scanned.host.has_expired
    assert await scanned.get() == 200


async def test_a_command_that_was_on_its_way_for_a_whole_lease_injects_nothing(scanned: ScannedPlane) -> None:
    scanned.execute(TrialCommand(sent_at=scanned.clock.now - limits.SCAN_LEASE, faults=(UNAVAILABLE,)))
    assert scanned.host.has_expired
    assert await scanned.get() == 200


async def test_the_end_of_the_lease_without_an_active_fault_is_harmless(scanned: ScannedPlane) -> None:
    scanned.exchange(UNAVAILABLE)
    scanned.exchange()
    assert scanned.host.expires_at is None
    scanned.pass_time(10 * limits.SCAN_LEASE)
    assert await scanned.get() == 200
    assert [call.name for call in requests_in(scanned.exchange(UNAVAILABLE))] == ["GET /cart"]
    assert not scanned.host.has_expired
    assert await scanned.get() == 503
