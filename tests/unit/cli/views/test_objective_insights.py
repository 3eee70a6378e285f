"""Tests that any peer answers for an objective, and of what `analytics` and `status` print about objectives."""

import json
import time
from collections.abc import Collection, Mapping
from pathlib import Path

import numpy as np
import pytest

from raftchaos.analytics.analyst.protocol import ObjectivesUpdate
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus
from raftchaos.cli.mcp.server import Tools
from raftchaos.cluster.state.objectives import ObjectiveAccess
from raftchaos.cluster.state_machine.commands import RegisterNode, ReportObjectiveAccess
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.system.clock import SystemClock
from raftchaos.leader.schedule_warnings import obstacle_for
from raftchaos.node.fanout import FanoutResult
from raftchaos.node.health.survey import Survey
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.analytics.objectives import Shape, history, line, objective, raised, readings
from tests.support.cli import AsyncCliRunner
from tests.support.core.state_machine_driver import orchestration
from tests.support.fakes.fake_analyst import FakeAnalyst
from tests.support.fakes.fake_peer import DIRECTORY, FAULTS, FakePeer, ServedPeers

STALE = raised(line(50), np.nan, since=-900)


async def analyze_at_node_2(
    served: ServedPeers, folder: Path, shapes: dict[str, Shape], *, has_history: bool = False
) -> FakePeer:
    served.log.append(
        RegisterNode(
            name="node-2",
            incarnation=2,
            directory=DIRECTORY,
            raft_address="127.0.0.1:7491",
            api_address=served.addresses[1],
            capabilities=FAULTS,
            proxies=[],
            version="0.1.0",
        )
    )
    disks = objective("disks", below=90)
    await served.client.save_objectives([disks], check=False)
    first, second, _ = served.peers
    access = ObjectiveAccess("disks", first.state.objectives["disks"].revision, can_query=True)
    served.log.append(ReportObjectiveAccess(node="node-2", incarnation=2, reports=[access]))
    for peer in (first, second):
        peer.analyst = FakeAnalyst(folder, peer.name, SystemClock())
    now = int(time.time() // 60 * 60)
    second.analyst.analyze(
        ObjectivesUpdate((disks,)), readings("disks", shapes, -3600, 0, now=now, completes_history=has_history)
    )
    second.collector.own_states["disks"] = CollectionState(CollectionStatus.OK)
    return second


async def test_hundreds_of_warnings_take_one_line(served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path) -> None:
    await analyze_at_node_2(
        served, tmp_path, dict.fromkeys(map(str, range(300)), line(95)) | {"worst": line(99), "lost": STALE}
    )
    for command in (["status"], ["analytics", "insights"]):
        text = (await ask(*command)).out
        assert text.count("Act now") == text.count('Act now: disks{host="worst"}') == 1
        assert "301 series with a warning" in text
        assert "The state of 1 series of disks is unknown: Prometheus has no current value." in text
    assert (await ask("analytics", "insights", "disks")).out.count("breached") == 301


async def test_a_breach_counts_wherever_it_is_analyzed(served: ServedPeers, tmp_path: Path) -> None:
    peer = await analyze_at_node_2(served, tmp_path, {"a": line(95)})
    status = await served.client.status()
    assert status.unsafe_reasons == ("objectives at risk: disks",)
    survey = Survey([peer.own_warnings()])
    probe = ResolvedProbe("disks", "prometheus", {}, {}, objective="disks")
    watching = orchestration(targets=TargetRule(names=("node-3",)), steady_state=(probe,))
    assert obstacle_for(survey, peer.state, watching) == survey.warnings[0]
    assert obstacle_for(survey, peer.state, orchestration(targets=TargetRule(names=("node-2",)))) is None


async def test_the_objective_of_a_silent_node_is_unknown(
    served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path
) -> None:
    peer = await analyze_at_node_2(served, tmp_path, {"lost": STALE})
    assert "Not analyzed yet: the metrics of node-1, disks." in (await ask("analytics", "anomalies")).out
    peer.frozen = True
    assert (await Tools(served.client).status()).unknown_objectives == ["disks"]
    assert "The state of disks is unknown: its node node-2 has not reported." in (await ask("status")).out
    assert "objectives at node-2 are unknown" in (await ask("analytics", "anomalies")).out


async def test_a_cascade_spans_the_objectives_of_three_peers(
    served: ServedPeers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    onsets = {"web": -960, "database": -1140, "api": -1080}
    await served.client.save_objectives([objective(name) for name in onsets], check=False)
    now = int(time.time() // 300 * 300)
    for peer in served.peers:
        (name,) = (name for name, stored in peer.state.objectives.items() if stored.node == peer.name)
        shapes = {"a": raised(line(5), 50, since=onsets[name])}
        peer.analyst = FakeAnalyst(tmp_path, peer.name, SystemClock())
        peer.analyst.analyze(
            ObjectivesUpdate((objective(name),)),
            *history(name, shapes, now=now),
            readings(name, shapes, 0, 300, now=now),
        )

    async def query_all(path: str, query: Mapping[str, str], nodes: Collection[str]) -> FanoutResult:
        answers = {}
        for peer, address in zip(served.peers, served.addresses, strict=True):
            if peer.name in nodes:
                answers[peer.name] = await served.client.raw_analytics(
                    path, query, peer=address, max_bytes=10**6, timeout=30
                )
        return FanoutResult(answers, {})

    monkeypatch.setattr(served.peers[0], "query_all", query_all)
    anomalies = (await served.client.anomalies(peer=served.addresses[0])).anomalies
    assert [anomaly.evidence.get("path") for anomaly in anomalies] == [None, None, None, "database → api → web"]
    own = await served.client.anomalies(peer=served.addresses[0], node="node-1")
    assert len(own.anomalies) == 2
    assert own.anomalies[-1] == anomalies[-1]
    assert list(own.analyzed_objectives.values()) == [True]


@pytest.mark.simulation
async def test_another_peer_analyzes_each_series(served: ServedPeers, ask: AsyncCliRunner, tmp_path: Path) -> None:
    await analyze_at_node_2(served, tmp_path, {'/var/a b%2F?"{x}': line(50, 100), "lost": STALE}, has_history=True)
    document = json.loads((await ask("analytics", "trend", "disks", "-o", "json")).out)
    assert [(series["node"], series["trend"]["direction"]) for series in document["series"]] == [
        ("node-2", "increasing")
    ]
    assert "stale" in document["skipped"]['disks{host="lost"}']
    assert "one of its series is" in (await ask("analytics", "trend", 'disks{host="other"}')).err


@pytest.mark.parametrize(("shape", "reasons"), [(STALE, ("unknown objectives: disks",)), (line(50), ())])
async def test_it_is_not_safe_to_start_while_a_limit_is_unchecked(
    served: ServedPeers, tmp_path: Path, shape: Shape, reasons: tuple[str, ...]
) -> None:
    await analyze_at_node_2(served, tmp_path, {"a": shape})
    await served.client.save_objectives([objective("unlimited")], check=False)
    assert (await served.client.status()).unsafe_reasons == reasons
