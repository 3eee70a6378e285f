"""Tests of the collector's decisions: steps, tests of access, reports and the periods of faults."""

import pytest

from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource
from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.node.objectives.access import ServerAccess, needed_report
from raftchaos.node.objectives.cluster_faults import ClusterFaultHistory
from raftchaos.node.objectives.reader import recent_step
from tests.support.core import state_machine_driver
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step


@pytest.mark.parametrize(("interval", "expected"), [(0, 15), (15, 15), (16, 15), (20, 30), (60, 60), (120, 300)])
def test_the_step_is_not_finer_than_the_scrapes(interval: int, expected: int) -> None:
    assert recent_step(1000 * interval) == expected


def test_a_short_outage_is_no_loss_of_access() -> None:
    server = ServerAccess()
    verdicts = []
    for index, has_succeeded in enumerate([False, True, False, False, False, False, True]):
        server.record(15 * index, has_succeeded=has_succeeded)
        verdicts.append(server.can_query)
    assert verdicts == [None, True, True, True, True, False, True]


def test_a_peer_that_stands_by_backs_off_until_it_is_needed() -> None:
    server = ServerAccess()
    test_times = []
    for now in range(2000):
        if server.is_due(now, 0, is_in_use=False):
            server.record(now, has_succeeded=False)
            test_times.append(now)
    assert test_times == [0, 15, 30, 60, 120, 240, 480, 960, 1560]
    assert server.is_due(2000, 0, is_in_use=True)
    assert server.is_due(2000, 1, is_in_use=False)


@pytest.mark.parametrize(
    ("node", "can_query", "series_count", "is_reported"),
    [
        ("candidate", True, 110, False),
        ("candidate", True, 130, True),
        ("candidate", None, None, False),
        ("candidate", False, None, True),
        ("other", True, None, True),
        ("other", False, 130, False),
    ],
)
def test_only_changes_are_reported(
    node: str, can_query: bool | None, series_count: int | None, is_reported: bool
) -> None:
    objective = Objective(name="a", kind=ObjectiveKind.ERRORS, source=PrometheusSource("http://prometheus", "up"))
    stored = StoredObjective(objective=objective, revision=1, series_count=100, candidates=("candidate",))
    assert (needed_report(stored, node, can_query, series_count) is not None) == is_reported


async def test_the_faults_of_all_nodes_are_known_while_active_and_afterwards() -> None:
    driver = StateMachineDriver()
    history = ClusterFaultHistory()
    driver.accept("t", orchestration("parallel", step("outage", 10)))
    assert await history.faults(driver.state, 0) == ()
    driver.pass_time(5)
    (active,) = await history.faults(driver.state, 0)
    assert (active.end, active.nodes) == (None, frozenset())
    driver.finish("t")
    (ended,) = await history.faults(driver.state, 0)
    assert (ended.id, ended.start, ended.end) == (active.id, active.start, pytest.approx(active.start + 10, abs=2))
    assert await ClusterFaultHistory().faults(driver.state, 0) == (ended,)
    assert await history.faults(driver.state, active.start + 60) == ()


async def test_each_step_has_the_reach_of_its_own_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_machine_driver, "CAPABILITIES", ["latency", "custom"])
    driver = StateMachineDriver()
    custom = step("custom", 10, faults=(ResolvedFault("custom", {}),))
    driver.accept("t", orchestration("parallel", step("slow", 10), custom))
    driver.pass_time(15)
    active = await ClusterFaultHistory().faults(driver.state, 0)
    driver.finish("t")
    for slow, anything in (active, await ClusterFaultHistory().faults(driver.state, 0)):
        assert (slow.moved_storage, anything.moved_storage) == (set(), {"memory", "disk"})
        assert slow.hosts >= set(driver.state.nodes)
        assert not anything.hosts
