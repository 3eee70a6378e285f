"""Tests that the nodes report their warnings and health rarely but in time, and that no old report counts."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.health import MIN_HEALTHY_SCORE
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus
from raftchaos.analytics.results.views import InsightStatus, NodeWarnings, ObjectiveSummary
from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.node.health.reports import (
    CHECK_SECONDS,
    MAX_AGE_SECONDS,
    REFRESH_SECONDS,
    HealthReport,
    HealthReports,
    differs_materially,
)
from tests.support.agent.messaging_peers import MessagingPeers
from tests.support.analytics.insights import filling_disk

pytestmark = pytest.mark.usefixtures("virtual_clock")

WARNING = filling_disk("/", 0, seconds_left=90_000)
CALM = NodeWarnings(node="d", now_ms=0, warnings=(), is_analyst_down=False, health_score=90, fault_free_health_score=90)
MOMENT_SECONDS = 0.01


class ReportingPeers(MessagingPeers):
    """The voters a, b and c, of which a leads, and the observers d and e."""

    def __init__(self) -> None:
        super().__init__(voters="abc", observers="de")
        self.states = {name: replace(CALM, node=name) for name in self.contexts}
        self.exchanges = {name: self._exchange(name) for name in self.contexts}

    def _exchange(self, name: str) -> HealthReports:
        return HealthReports(self.contexts[name], lambda: self.states[name])

    async def known_at(self, name: str) -> str:
        """Return the names of the other nodes of which a peer gets a report."""
        await asyncio.sleep(MOMENT_SECONDS)
        return "".join(sorted((await self.exchanges[name].current()).keys() - {name}))


@pytest.fixture
async def peers() -> AsyncIterator[ReportingPeers]:
    cluster = ReportingPeers()
    async with cluster.running(exchange.run() for exchange in cluster.exchanges.values()):
        await asyncio.sleep(MOMENT_SECONDS)
        yield cluster


async def test_any_peer_gets_all_reports_with_their_age_and_asks_at_most_the_leader(peers: ReportingPeers) -> None:
    await asyncio.sleep(10)
    peers.delivered.clear()
    assert [await peers.known_at(name) for name in "abe"] == ["bcde", "acde", "abcd"]
    assert [(sender, to) for sender, to, _ in peers.delivered] == [("b", "a"), ("a", "b"), ("e", "a"), ("a", "e")]
    assert (await peers.exchanges["e"].current())["d"].age_seconds == pytest.approx(10, abs=1)


async def test_concurrent_callers_share_one_request(peers: ReportingPeers) -> None:
    await asyncio.gather(*(peers.exchanges["e"].current() for _ in range(5)))
    assert peers.count("HealthReportsRequest") == 1


async def test_a_resting_node_reports_rarely_and_a_new_warning_at_once(peers: ReportingPeers) -> None:
    peers.delivered.clear()
    await asyncio.sleep(10.5 * REFRESH_SECONDS)
    assert 9 <= peers.count("HealthReport", sender="d") <= 10
    peers.states["d"] = replace(CALM, warnings=(WARNING,))
    await asyncio.sleep(CHECK_SECONDS + MOMENT_SECONDS)
    assert (await peers.exchanges["e"].current())["d"].warnings.warnings == (WARNING,)


async def test_an_old_report_does_not_count(peers: ReportingPeers) -> None:
    peers.frozen.add("d")
    await asyncio.sleep(MAX_AGE_SECONDS + 1)
    assert [await peers.known_at(name) for name in "ae"] == ["bce", "abc"]


async def test_a_report_ends_with_its_connection_and_returns_with_it(peers: ReportingPeers) -> None:
    peers.network.partition("abde", "c")
    assert [await peers.known_at(name) for name in "ec"] == ["abd", ""]
    peers.network.heal()
    assert await peers.known_at("e") == "abcd"


async def test_without_a_quorum_the_remaining_voter_has_the_reports(peers: ReportingPeers) -> None:
    peers.network.kill("a")
    peers.network.kill("b")
    assert [await peers.known_at(name) for name in "ce"] == ["de", "cd"]


async def test_a_silent_leader_makes_all_nodes_unknown_unless_it_is_replaced_in_time(peers: ReportingPeers) -> None:
    peers.frozen.add("a")
    assert await peers.known_at("e") == ""
    asyncio.get_running_loop().call_later(limits.HEALTH_REPORTS_TIMEOUT / 2, peers.network.settle, "b")
    assert await asyncio.gather(peers.known_at("b"), peers.known_at("e")) == ["cde", "bcd"]


async def test_a_former_leader_does_not_use_reports_whose_changes_went_elsewhere(peers: ReportingPeers) -> None:
    peers.network.settle("b")
    await asyncio.sleep(MOMENT_SECONDS)
    peers.frozen.add("d")
    peers.network.settle("a")
    assert await peers.known_at("a") == "bce"


@pytest.mark.parametrize(
    "body",
    [b"\xc1", pack(replace(CALM, node="c")), pack(replace(CALM, fault_free_health_proxy="x" * 3_000_000))],
    ids=["invalid", "about another node", "too large"],
)
async def test_a_bad_report_makes_only_its_sender_unknown(peers: ReportingPeers, body: bytes) -> None:
    peers.contexts["d"].bus.send("a", HealthReport(body))
    assert await peers.known_at("e") == "abc"


@pytest.mark.parametrize(
    ("changes", "is_material"),
    [
        ({"now_ms": 5000, "health_score": 87}, False),
        ({"warnings": (replace(WARNING, made_at=9, summary="it is 81 %"),)}, False),
        ({"warnings": ()}, True),
        ({"warnings": (filling_disk("/", 0, seconds_left=600),)}, True),
        ({"next_limits": (WARNING,)}, True),
        ({"warnings": (replace(WARNING, status=InsightStatus.BREACHED),)}, True),
        ({"health_score": 84}, True),
        ({"health_score": None}, True),
        ({"fault_free_health_score": MIN_HEALTHY_SCORE - 0.1}, True),
        ({"is_analyst_down": True}, True),
        ({"collection": {"disks": CollectionState(CollectionStatus.STALE)}}, True),
        ({"objectives": (ObjectiveSummary(name="disks", node="d", series_count=2, warning_count=1),)}, True),
    ],
)
def test_which_changes_are_reported_at_once(changes: dict[str, Any], is_material: bool) -> None:
    objectives = (ObjectiveSummary(name="disks", node="d", series_count=2),)
    earlier = replace(CALM, warnings=(WARNING,), fault_free_health_score=MIN_HEALTHY_SCORE, objectives=objectives)
    assert differs_materially(replace(earlier, **changes), earlier) is is_material
