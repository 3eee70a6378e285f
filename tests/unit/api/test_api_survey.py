"""Tests that the API and the commands show the warnings of all nodes, and claim nothing about silent ones."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.results.objectives import ObjectiveAnalysis, SeriesAnalysis
from raftchaos.analytics.results.views import Crossing, InsightStatus, NodeWarnings, NoInsightReason, UncheckedCause
from raftchaos.analytics.spec.objective import ObjectiveKind
from raftchaos.cli.mcp.server import Tools
from raftchaos.cluster.state_machine.commands import NodeFailed, ReportWarnings
from raftchaos.node.health.survey import Survey
from tests.support.analytics.insights import WARNING, filling_disk
from tests.support.core.warning_reports import disk_warning
from tests.support.fakes.fake_peer import TERM, ReportingAnalyst, ServedPeers
from tests.support.sample_objectives import objective


async def test_a_warning_of_another_node_is_shown_and_makes_starting_unsafe(served: ServedPeers) -> None:
    ReportingAnalyst(served, served.peers[1], WARNING, replace(WARNING, status=InsightStatus.UNCERTAIN))
    ReportingAnalyst(served, served.peers[2], replace(WARNING, status=InsightStatus.BREACHED))
    status = await served.client.status()
    assert [(warning.node, warning.age_seconds) for warning in status.warnings] == [("node-3", 120), ("node-2", 120)]
    assert status.unsafe_reasons == ("there are warnings at node-2, node-3",)
    answer = await Tools(served.client).status()
    assert [warning.node for warning in answer.warnings] == ["node-3", "node-2"]
    assert answer.unsafe_reasons


async def test_a_warning_does_not_block_an_experiment(served: ServedPeers, document: dict[str, Any]) -> None:
    ReportingAnalyst(served, served.peers[0], WARNING)
    assert (await served.client.status()).unsafe_reasons == ("there is a warning at node-1",)
    assert (await served.client.submit(document)).status == "pending"


async def test_the_low_health_of_another_node_makes_starting_unsafe(served: ServedPeers) -> None:
    served.peers[1].measured = {"errors": 0.5}
    status = await served.client.status()
    assert (status.health_scores, status.unsafe_reasons) == ({"node-2": 0}, ("the health of node-2 is 0 of 100",))


async def test_a_saturated_host_is_unsafe_until_it_has_a_forecast(served: ServedPeers) -> None:
    served.peers[0].measured = {"saturation": 0.9}
    served.peers[1].measured = {"saturation": 1.0}
    assert (await served.client.status()).unsafe_reasons == (
        "the CPU usage at node-2 is 100 %, and has no forecast yet",
    )
    served.peers[2].measured = {"saturation": 0.96}
    assert (await served.client.status()).unsafe_reasons == (
        "the CPU usage at node-2, node-3 is at least 95 %, and has no forecast yet",
    )
    for peer in served.peers[1:]:
        ReportingAnalyst(served, peer, replace(WARNING, metric="cpu_percent", status=InsightStatus.OK, crossing=None))
    assert (await served.client.status()).unsafe_reasons == ()


async def test_a_node_whose_warnings_are_unknown_does_not_count_as_fine(served: ServedPeers) -> None:
    served.peers[1].frozen = True
    ReportingAnalyst(served, served.peers[2]).is_down = True
    status = await served.client.status()
    causes = {unchecked.node: unchecked.cause for unchecked in status.unchecked_nodes}
    assert causes == {"node-2": UncheckedCause.UNREACHABLE, "node-3": UncheckedCause.ANALYST_DOWN}
    assert status.unsafe_reasons == ("unreachable: node-2", "no analytics: node-3")
    assert [node.status for node in await Tools(served.client).list_nodes()] == ["active", "unreachable", "active"]


async def test_a_warning_ages_with_its_report(served: ServedPeers) -> None:
    made_at = served.log.now_ms / 1000 - 120
    crossing = Crossing(earliest=made_at, expected=made_at + 600, latest=None)
    ReportingAnalyst(served, served.peers[1], replace(WARNING, status=InsightStatus.APPROACHING, crossing=crossing))
    served.peers[1].report_age_seconds = 20
    status = await served.client.status()
    assert status.report_ages == {"node-2": 20, "node-3": 0}
    assert [(warning.age_seconds, warning.seconds_to_limit) for warning in status.warnings] == [(140, 460)]


def test_the_next_limits_are_ordered_by_the_clocks_of_their_nodes() -> None:
    def report(node: str, now: int, seconds_left: int) -> NodeWarnings:
        return NodeWarnings(
            node=node,
            now_ms=1000 * now,
            warnings=(),
            next_limits=(filling_disk("/", now, seconds_left),),
            is_analyst_down=False,
            health_score=None,
            fault_free_health_score=None,
        )

    survey = Survey([report("behind", 1000, 900), report("ahead", 9000, 600)])
    assert [(limit.node, limit.seconds_left) for limit in survey.next_limits] == [("ahead", 600), ("behind", 900)]


async def test_the_status_of_one_peer_asks_no_other(served: ServedPeers) -> None:
    await served.client.status(other_nodes=False)
    assert served.peers[0].asked == []


async def test_insights_have_the_warnings_of_all_nodes_unless_one_is_named(served: ServedPeers) -> None:
    for peer in served.peers[:2]:
        ReportingAnalyst(served, peer, WARNING)
    assert [warning.node for warning in (await served.client.insights()).warnings] == ["node-1", "node-2"]
    assert [warning.node for warning in (await served.client.insights(node="node-1")).warnings] == ["node-1"]


async def test_a_failed_node_makes_starting_unsafe_only_while_it_votes(
    served: ServedPeers, monkeypatch: pytest.MonkeyPatch
) -> None:
    served.log.append(NodeFailed(TERM, "node-3", 1))
    assert (await served.client.status()).unsafe_reasons == ("failed: node-3",)
    status = served.peers[0].status()
    voters = ("node-1", "node-2")
    demoted = replace(status, quorum=replace(status.quorum, voters=voters, reachable=voters), observers=("node-3",))
    monkeypatch.setattr(served.peers[0], "status", lambda: demoted)
    assert (await served.client.status()).unsafe_reasons == ()


async def report_objective_warning(served: ServedPeers, **changes: Any) -> str:
    """Let a node other than the responding one report that a disk is 16 minutes from its limit, and return the node."""
    await served.client.save_objectives([objective("cpus"), objective("disks")], check=False)
    node = served.peers[0].state.objectives["disks"].node
    assert node == "node-2"
    limit_ms = served.log.now_ms + 960_000
    warning = disk_warning(node, objective="disks", metric="disks", label="disks", limit_ms=limit_ms, **changes)
    served.log.append(ReportWarnings(node, 1, [warning], {}))
    return node


async def test_the_last_warning_of_an_objective_stays_until_its_next_node_has_analyzed_it(served: ServedPeers) -> None:
    async def assert_warning_stays() -> None:
        status = await served.client.status()
        (warning,) = status.warnings
        assert (warning.objective, warning.seconds_to_limit) == ("disks", pytest.approx(960, abs=5))
        assert "objectives at risk: disks" in status.unsafe_reasons

    node = await report_objective_warning(served)
    served.peers[1].frozen = True
    await assert_warning_stays()
    served.log.append(NodeFailed(TERM, node, 1))
    await assert_warning_stays()

    successor = next(peer for peer in served.peers if peer.name == peer.state.objectives["disks"].node)
    analyst = ReportingAnalyst(served, successor)
    pending = SeriesAnalysis(metric="disks", current=0.5, last_reading_at=0, missing=NoInsightReason.MODEL_PENDING)
    analyst.objectives["disks"] = ObjectiveAnalysis(name="disks", kind=ObjectiveKind.SATURATION, series=(pending,))
    await assert_warning_stays()

    is_fine = replace(WARNING, metric="disks", objective="disks", status=InsightStatus.OK, crossing=None)
    analyzed = replace(pending, missing=None, insight=is_fine)
    analyst.objectives["disks"] = replace(analyst.objectives["disks"], series=(analyzed,))
    assert (await served.client.status()).warnings == ()


async def test_a_failover_revives_no_warning_that_had_gone(served: ServedPeers) -> None:
    served.log.append(NodeFailed(TERM, await report_objective_warning(served, is_present=False), 1))
    assert (await served.client.status()).warnings == ()
