"""Tests of what `status`, `analytics insights` and the lists print about other nodes, and about many nodes."""

import json
import re

import pytest
import yaml
from msgspec.structs import replace

from raftchaos.analytics.results.views import InsightStatus
from raftchaos.cluster.state_machine.commands import RegisterNode
from tests.support.analytics import insights
from tests.support.cli import LATENCY_EXPERIMENT, AsyncCliRunner
from tests.support.fakes.fake_peer import DIRECTORY, FAULTS, FakePeer, ReportingAnalyst, ServedPeers

WARNING = replace(insights.WARNING, crossing=None)
"""A warning without a time, whose sentences are therefore shown as they are."""
BUSY_CPU = replace(
    WARNING, metric="cpu_percent", status=InsightStatus.BREACHED, summary="Act now: the CPU usage is 99 %."
)


def grow_to_25_nodes(served: ServedPeers) -> list[FakePeer]:
    """Register 22 more nodes, and return all peers."""
    for number in range(4, 26):
        name = f"node-{number}"
        served.log.nodes += (name,)
        served.log.append(
            RegisterNode(
                name=name,
                incarnation=1,
                directory=DIRECTORY,
                raft_address=f"node-{number}:7481",
                api_address=f"node-{number}:7480",
                capabilities=FAULTS,
                proxies=["payments"],
                version="0.1.0",
            )
        )
        FakePeer(served.log, name)
    return served.log.peers


@pytest.mark.parametrize("command", ["status", "analytics insights"])
async def test_a_warning_of_another_node_has_its_name_and_age(
    served: ServedPeers, ask: AsyncCliRunner, command: str
) -> None:
    ReportingAnalyst(served, served.peers[0])
    ReportingAnalyst(served, served.peers[1], WARNING)
    result = await ask(*command.split())
    assert f"node-2 (2 min ago) {WARNING.summary}" in result.out.splitlines()


async def test_the_advice_for_a_warning_selects_its_node(served: ServedPeers, ask: AsyncCliRunner) -> None:
    ReportingAnalyst(served, served.peers[0])
    ReportingAnalyst(served, served.peers[1], WARNING)
    text = (await ask("analytics", "insights")).out
    assert WARNING.recommendation in text
    assert "`raftchaos analytics trend error_ratio --node node-2 " in text


@pytest.mark.parametrize("command", ["insights", "health", "anomalies", "trend a", "forecast a", "decompose a"])
async def test_analytics_are_asked_of_the_selected_node(served: ServedPeers, ask: AsyncCliRunner, command: str) -> None:
    await ask("analytics", *command.split(), "--node", "node-3")
    assert served.peers[0].asked[0][0].startswith("node-3: GET /api/v1/analytics/")


async def test_selecting_a_node_does_not_make_starting_safe(served: ServedPeers, ask: AsyncCliRunner) -> None:
    ReportingAnalyst(served, served.peers[1], WARNING)
    status = json.loads((await ask("status", "--node", "node-3", "-o", "json")).out)
    assert "warnings" not in status
    assert [node["name"] for node in status["nodeList"]] == ["node-3"]
    assert status["unsafeReasons"] == ["there is a warning at node-2"]
    assert (await ask("status", "--node", "node-9")).code == 2


@pytest.mark.parametrize(
    ("status", "seconds_ahead", "is_safe"),
    [
        (InsightStatus.APPROACHING, 3000, "no"),
        (InsightStatus.APPROACHING, 4000, "yes"),
        (InsightStatus.UNCERTAIN, 3000, "yes"),
    ],
)
async def test_the_next_limit_is_shown_but_only_a_warning_about_the_next_hour_makes_starting_unsafe(
    served: ServedPeers, ask: AsyncCliRunner, status: InsightStatus, seconds_ahead: int, is_safe: str
) -> None:
    made_at = served.log.now_ms / 1000 - 120
    disk = insights.filling_disk("/var", made_at, seconds_ahead)
    ReportingAnalyst(served, served.peers[1], replace(disk, status=status))
    ReportingAnalyst(served, served.peers[2], insights.filling_disk("/later", made_at, 90_000))
    text = (await ask("status")).out
    assert re.search(f"safe to start +{is_safe}", text)
    assert re.search(
        r"next to run out +node-2: /var will be full in .*\n +node-3: /later will .*\n +no forecast yet at node-1", text
    )


async def test_a_resource_without_an_insight_is_not_said_to_last(served: ServedPeers, ask: AsyncCliRunner) -> None:
    cpu = replace(insights.WARNING, metric="cpu_percent", status=InsightStatus.OK, crossing=None)
    analysts = [ReportingAnalyst(served, peer, cpu) for peer in served.peers]
    assert "nothing so far (a leak shows once" in (await ask("status")).out
    analysts[1].report = replace(analysts[1].report, unknown_resources=("memory_percent",))
    assert re.search("next to run out +unknown for memory_percent at node-2", (await ask("status")).out)


async def test_the_resources_of_a_node_without_forecasts_are_not_listed_one_by_one(
    served: ServedPeers, ask: AsyncCliRunner
) -> None:
    analyst = ReportingAnalyst(served, served.peers[0])
    analyst.report = replace(analyst.report, unknown_resources=("memory_percent",))
    text = (await ask("status")).out
    assert "no forecast yet at node-1" in text
    assert "unknown for" not in text


async def test_a_busy_cpu_does_not_hide_that_the_resources_will_last(served: ServedPeers, ask: AsyncCliRunner) -> None:
    analysts = [ReportingAnalyst(served, peer, BUSY_CPU) for peer in served.peers]
    assert "nothing else so far" in (await ask("status")).out
    analysts[1].report = replace(analysts[1].report, unknown_resources=("memory_percent",))
    assert "nothing else" not in (await ask("status")).out


@pytest.mark.parametrize(("seconds_later", "time"), [(0, "in 10 min"), (300, "in 5 min"), (900, "at any moment")])
async def test_all_times_count_down_from_an_earlier_assessment(
    served: ServedPeers, ask: AsyncCliRunner, seconds_later: int, time: str
) -> None:
    ReportingAnalyst(served, served.peers[0])
    ReportingAnalyst(served, served.peers[1], insights.filling_disk("/var", served.log.now_ms / 1000 - 120, 720))
    served.peers[1].report_age_seconds = seconds_later
    assert (await ask("status")).out.count(f"full {time}") == 2, "in the list, and in the warning"
    assert f"full {time}" in (await ask("analytics", "insights")).out


async def test_five_resources_are_listed_and_a_selected_node_has_its_own(
    served: ServedPeers, ask: AsyncCliRunner
) -> None:
    now = served.log.now_ms / 1000
    disks = [insights.filling_disk(f"/{days}", now, days * 86_400) for days in range(20, 10, -1)]
    latest, *earlier = [replace(disk, status=InsightStatus.UNCERTAIN) for disk in disks]
    ReportingAnalyst(served, served.peers[1], *earlier, BUSY_CPU)
    ReportingAnalyst(served, served.peers[2], latest)
    text = (await ask("status")).out
    assert re.findall(r"/(\d+) will be full", text) == ["11", "12", "13", "14", "15"]
    assert "something is already past its limit (see the warnings)" in text
    assert re.findall(r"/(\d+) will be full", (await ask("status", "--node", "node-3")).out) == ["20"]


async def test_the_status_says_how_old_the_reports_are(served: ServedPeers, ask: AsyncCliRunner) -> None:
    served.peers[1].report_age_seconds = 21.3
    assert re.search("reports +from 2 other nodes, at most 21 s old", (await ask("status")).out)
    assert re.search("reports +from node-3, 0 s old", (await ask("status", "--node", "node-3")).out)


async def test_a_silent_node_is_not_shown_as_active(served: ServedPeers, ask: AsyncCliRunner) -> None:
    served.peers[1].frozen = True
    text = (await ask("status")).out
    assert re.search(r"safe to start +no: unreachable: node-2", text)
    assert "The warnings of node-2 are unknown" in text
    for listing in (text, (await ask("node", "list")).out):
        assert re.search(r"node-2 +unreachable", listing)
    assert re.search(r"status +unreachable", (await ask("node", "show", "node-2")).out)


@pytest.mark.parametrize("command", ["status", "analytics insights"])
async def test_with_25_nodes_the_output_is_short_and_hides_no_kind_of_problem(
    served: ServedPeers, ask: AsyncCliRunner, command: str
) -> None:
    peers = grow_to_25_nodes(served)
    for peer in peers:
        ReportingAnalyst(served, peer, BUSY_CPU)
    ReportingAnalyst(served, peers[22], BUSY_CPU, WARNING)
    for peer in peers[10:16]:
        peer.frozen = True
    text = (await ask(*command.split())).out
    assert f"node-23 (2 min ago) {WARNING.summary}" in text
    assert "18 more of this kind" in text
    assert "The warnings of node-11, node-12, node-13 and 3 more are unknown" in text
    assert len(text.splitlines()) <= 32


async def test_a_task_on_25_nodes_has_a_short_row(served: ServedPeers, ask: AsyncCliRunner) -> None:
    grow_to_25_nodes(served)
    document = yaml.safe_load(LATENCY_EXPERIMENT)
    document["spec"]["targetNodes"] = {"names": list(served.log.nodes)}
    await served.client.submit(document)
    assert "and 22 more" in (await ask("task", "list")).out
