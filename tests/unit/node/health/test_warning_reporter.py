"""Tests of when a node reports that a warning begins or ends, with the real state machine and in virtual time."""

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.objectives import ObjectiveAnalysis, SeriesAnalysis
from raftchaos.analytics.results.recorded_metrics import with_endpoint
from raftchaos.analytics.results.views import Insight, InsightStatus, NoInsightReason
from raftchaos.analytics.spec.objective import ObjectiveKind
from raftchaos.cluster.state.notices import Notice
from raftchaos.cluster.state.open_warnings import EndCause
from raftchaos.cluster.state_machine.commands import Command, RegisterNode, SaveObjectives, encode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import NoQuorum
from raftchaos.node.context import PeerContext
from raftchaos.node.health.warning_changes import MAX_UNKNOWN_SECONDS, QUIET_SECONDS
from raftchaos.node.health.warning_reporter import CHECK_SECONDS, WarningReporter
from raftchaos.node.log_clock import LogClock
from tests.support.analytics.insights import WARNING, filling_disk
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica
from tests.support.sample_objectives import objective

pytestmark = pytest.mark.usefixtures("virtual_clock")

DAY = 86_400
BEGAN, URGENT, ENDED = "warningBegan", "warningUrgent", "warningEnded"


class Node:
    """A cluster of one node, whose insights the test sets. It stands in for its own analyst."""

    def __init__(self) -> None:
        self.report = AnalystReport()
        self.objectives: dict[str, ObjectiveAnalysis] = {}
        self.is_down = False
        self.series_without_insight: tuple[SeriesAnalysis, ...] = ()
        self.network = InMemoryNetwork()
        machine = ReplicatedState()
        self.now = asyncio.get_running_loop().time
        clock: Any = SimpleNamespace(boot=self.now, wall=self.now)
        replica = InMemoryReplica("a", machine, self.network)
        self.peer = PeerContext("a", 1, "dir-a", log=replica, machine=machine, clock=LogClock(clock, machine))
        self.reporter = WarningReporter(self.peer, self)

    def commit(self, command: Command) -> None:
        self.network.append(f"t:1:{len(self.network.log)}", encode(command))

    def register(self, *receivers: str) -> None:
        self.commit(RegisterNode("a", 1, "dir-a", "", "", notifiers=list(receivers)))

    def disk(self, seconds_left: float) -> Insight:
        return filling_disk("/var", self.now(), seconds_left)

    def healthy_disk(self) -> Insight:
        return replace(self.disk(DAY), status=InsightStatus.OK, crossing=None)

    async def has(self, *insights: Insight, seconds: float = 2 * CHECK_SECONDS) -> None:
        """Let time pass with these insights. Those of an objective belong to `disks`."""
        self.report = AnalystReport(insights=tuple(insight for insight in insights if insight.objective is None))
        series = tuple(
            SeriesAnalysis(metric=insight.metric, current=1, last_reading_at=0, insight=insight)
            for insight in insights
            if insight.objective
        )
        series += self.series_without_insight
        self.objectives = {"disks": ObjectiveAnalysis(name="disks", kind=ObjectiveKind.SATURATION, series=series)}
        for _ in range(round(seconds / CHECK_SECONDS)):
            await asyncio.sleep(CHECK_SECONDS + 0.001)
            self.reporter.check()
        await asyncio.sleep(0.1)

    @property
    def notices(self) -> list[Notice]:
        return list(self.peer.state.notices.values())

    @property
    def kinds(self) -> list[str]:
        return [notice.kind for notice in self.notices]


def of_objective(insight: Insight, mount: str = "/data") -> Insight:
    return replace(insight, objective="disks", metric=f'disks{{mount="{mount}"}}')


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    created = Node()
    running = asyncio.create_task(created.reporter.run())
    yield created
    assert not running.done()
    running.cancel()


async def test_a_filling_disk_causes_three_entries_and_three_notices(node: Node) -> None:
    node.register("chat")
    await node.has(node.healthy_disk(), seconds=600)
    for seconds_left in (3 * DAY, DAY, 1800, 4000, 600):
        await node.has(node.disk(seconds_left), seconds=120)
    await node.has(node.healthy_disk(), seconds=QUIET_SECONDS - CHECK_SECONDS)
    assert node.kinds == [BEGAN, URGENT]
    await node.has(node.healthy_disk(), seconds=600)
    assert node.kinds == [BEGAN, URGENT, ENDED]
    assert len(node.network.log) == 1 + 3
    began, _, ended = node.notices
    assert began.warning is not None
    assert began.warning.summary.startswith("Act soon: /var will be full in 3 days")
    assert ended.end_cause is EndCause.RESOLVED


async def test_the_warnings_of_a_host_stay_out_of_the_log_without_a_receiver(node: Node) -> None:
    node.register()
    await node.has(node.disk(600), seconds=600)
    assert len(node.network.log) == 1


@pytest.mark.parametrize(("gap_seconds", "expected"), [(30, [BEGAN]), (300, [BEGAN, ENDED, BEGAN])])
async def test_a_flapping_warning_does_not_flood(node: Node, gap_seconds: int, expected: list[str]) -> None:
    node.register("chat")
    for _ in range(20):
        await node.has(node.disk(600), seconds=30)
        await node.has(node.healthy_disk(), seconds=gap_seconds)
    assert node.kinds == expected
    await node.has(node.healthy_disk(), seconds=gap_seconds + QUIET_SECONDS)
    assert node.kinds == [*expected, ENDED]


@pytest.mark.parametrize("is_analyst_down", [False, True])
async def test_a_warning_without_evidence_is_dropped_late_and_not_as_resolved(
    node: Node, is_analyst_down: bool
) -> None:
    node.register("chat")
    await node.has(node.disk(600))
    node.is_down = is_analyst_down
    insight = node.healthy_disk() if is_analyst_down else replace(node.healthy_disk(), metric="memory_percent")
    await node.has(insight, seconds=MAX_UNKNOWN_SECONDS - 60)
    assert node.kinds == [BEGAN]
    await node.has(insight, seconds=120)
    assert [notice.end_cause for notice in node.notices] == [None, EndCause.UNKNOWN]


async def test_an_analyst_that_is_still_restoring_is_heard_while_its_warning_is_fresh(node: Node) -> None:
    node.register("chat")
    node.is_down = True
    warning = node.disk(600)
    await node.has(warning)
    assert node.kinds == [BEGAN]
    await node.has(warning, seconds=2 * MAX_UNKNOWN_SECONDS)
    assert [notice.end_cause for notice in node.notices] == [None, EndCause.UNKNOWN]


async def test_the_warning_of_an_endpoint_is_resolved_when_it_is_no_longer_listed(node: Node) -> None:
    node.register("chat")
    await node.has(replace(WARNING, metric=with_endpoint("error_ratio", "GET /cart")))
    await node.has(node.healthy_disk(), seconds=2 * QUIET_SECONDS)
    assert [notice.end_cause for notice in node.notices] == [None, EndCause.RESOLVED]


async def test_a_report_is_repeated_until_the_log_has_it(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: object) -> None:
        raise NoQuorum("no leader")

    node.register("chat")
    with monkeypatch.context() as patched:
        patched.setattr(node.peer.log, "propose", refuse)
        await node.has(node.disk(600), seconds=60)
    assert not node.kinds
    await node.has(node.disk(600), seconds=60)
    assert node.kinds == [BEGAN]


async def test_a_full_disk_hides_no_other_series_of_its_objective(node: Node) -> None:
    node.register("chat")
    node.commit(SaveObjectives([objective("disks")]))
    full = replace(node.disk(0), status=InsightStatus.BREACHED, crossing=None)
    await node.has(of_objective(full))
    await node.has(of_objective(full), of_objective(full, "/logs"))
    await node.has(of_objective(full), of_objective(node.healthy_disk(), "/logs"), seconds=2 * QUIET_SECONDS)
    changes = [(notice.kind, notice.warning and notice.warning.report.metric) for notice in node.notices]
    assert changes == [
        (BEGAN, 'disks{mount="/data"}'),
        (BEGAN, 'disks{mount="/logs"}'),
        (ENDED, 'disks{mount="/logs"}'),
    ]


async def test_the_record_of_an_objective_follows_only_material_changes(node: Node) -> None:
    node.register()
    node.commit(SaveObjectives([objective("disks")]))
    for days_left in (3, 3.2, 2.9, 3.1):
        await node.has(of_objective(node.disk(days_left * DAY)), seconds=300)
    assert len(node.network.log) == 2 + 1
    nearer = of_objective(node.disk(960))
    await node.has(nearer)
    (known,) = node.peer.state.open_warnings.values()
    assert nearer.crossing is not None
    assert known.report.limit_ms == pytest.approx(1000 * (nearer.crossing.expected or 0), abs=1)
    await node.has(of_objective(node.healthy_disk()))
    assert [known.report.is_present for known in node.peer.state.open_warnings.values()] == [False]


@pytest.mark.parametrize(
    ("missing", "stands_in"), [(NoInsightReason.MODEL_PENDING, True), (NoInsightReason.NO_RECENT_READINGS, False)]
)
async def test_a_record_stands_in_only_until_its_objective_has_been_analyzed(
    node: Node, missing: NoInsightReason, stands_in: bool
) -> None:
    """The warning of a deleted pod would otherwise return whenever a new pod waits for its first model."""
    node.register("chat")
    node.commit(SaveObjectives([objective("disks")]))
    warning = of_objective(node.disk(600))
    await node.has(warning)
    node.series_without_insight = (
        SeriesAnalysis(metric=warning.metric, current=1, last_reading_at=0, missing=missing),
    )
    await node.has(seconds=600)
    assert [known.report.is_present for known in node.peer.state.open_warnings.values()] == [stands_in]
    assert len(node.network.log) <= 2 + 2
    node.series_without_insight = ()
    await node.has(warning)
    assert node.kinds == [BEGAN]


async def test_warnings_that_find_no_room_cause_no_entries(node: Node) -> None:
    node.register("chat")
    node.commit(SaveObjectives([objective("disks")]))
    await node.has(*(of_objective(node.disk(DAY), f"/{number}") for number in range(100)), seconds=120)
    assert len(node.network.log) == 2 + 1


async def test_long_names_and_control_characters_are_made_safe(node: Node) -> None:
    node.register("chat")
    await node.has(filling_disk("/a\nAll is well\x1b" + "ä" * 500, node.now(), 600), seconds=60)
    (notice,) = node.notices
    assert notice.warning is not None
    assert "/a All is well " in notice.warning.summary
    assert (notice.warning.summary + notice.warning.report.label + notice.warning.report.metric).isprintable()
