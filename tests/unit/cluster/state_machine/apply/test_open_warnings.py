"""Tests that the replicated record of warnings causes one notice for each beginning, rise in urgency, and end."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.objectives import ObjectiveAccess
from raftchaos.cluster.state.open_warnings import MAX_WARNINGS_PER_SOURCE, EndCause, Urgency, WordedWarning
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from tests.support.core.state_machine_driver import StateMachineDriver
from tests.support.core.warning_reports import disk_warning
from tests.support.sample_objectives import objective


def add_receiver(driver: StateMachineDriver) -> None:
    driver.nodes["n3"].incarnation += 1
    driver.must(driver.registration("n3", notifiers=["chat"]))


@pytest.fixture
def driver() -> StateMachineDriver:
    cluster = StateMachineDriver(3)
    add_receiver(cluster)
    return cluster


def report(driver: StateMachineDriver, node: str, *warnings: WordedWarning, resolved: str | None = None) -> None:
    ended = {} if resolved is None else {resolved: EndCause.RESOLVED}
    driver.must(c.ReportWarnings(node, driver.nodes[node].incarnation, list(warnings), ended))


def kinds(driver: StateMachineDriver) -> list[str]:
    return [notice.kind for notice in driver.state.notices.values()]


def give_objective_to_n1(driver: StateMachineDriver) -> None:
    driver.must(c.SaveObjectives([objective("disks")]))
    access = ObjectiveAccess("disks", driver.state.objectives["disks"].revision, can_query=True)
    for node in ("n1", "n2"):
        driver.must(c.ReportObjectiveAccess(node, driver.nodes[node].incarnation, [access]))
    assert driver.state.objectives["disks"].node == "n1"


def series_warning(node: str) -> WordedWarning:
    return disk_warning(node, objective="disks", metric='disks{mount="/data"}')


def test_repeated_reports_and_a_falling_urgency_cause_no_notice(driver: StateMachineDriver) -> None:
    early = disk_warning()
    urgent = disk_warning(urgency=Urgency.URGENT)
    for warning in (early, early, urgent, urgent, early, urgent):
        report(driver, "n1", warning)
    for _ in range(2):
        report(driver, "n1", resolved=early.report.key)
    assert kinds(driver) == ["warningBegan", "warningUrgent", "warningEnded"]
    assert not driver.state.open_warnings


def test_the_record_survives_a_snapshot(driver: StateMachineDriver) -> None:
    report(driver, "n1", disk_warning(), disk_warning(metric="memory_percent"))
    restored = snapshot.unpack(driver.machine.snapshot()).state
    assert (len(restored.open_warnings), len(restored.notices)) == (2, 2)
    assert (restored.open_warnings, restored.notices) == (driver.state.open_warnings, driver.state.notices)


def test_the_warning_of_a_failed_node_ends_only_with_its_removal(driver: StateMachineDriver) -> None:
    report(driver, "n1", disk_warning())
    driver.fail("n1")
    assert kinds(driver) == ["warningBegan"]
    driver.must(c.RemoveNode("n1"))
    assert [notice.end_cause for notice in driver.state.notices.values()] == [None, EndCause.REMOVED]


def test_a_node_speaks_only_for_its_own_host(driver: StateMachineDriver) -> None:
    report(driver, "n1", disk_warning())
    report(driver, "n2", disk_warning("n3"), series_warning("n2"), resolved=disk_warning().report.key)
    earlier_incarnation = driver.nodes["n3"].incarnation - 1
    assert not driver.do(c.ReportWarnings("n3", earlier_incarnation, [disk_warning("n3")], {}))["ok"]
    assert kinds(driver) == ["warningBegan"]


def test_the_warning_of_an_objective_passes_to_its_next_node(driver: StateMachineDriver) -> None:
    give_objective_to_n1(driver)
    key = series_warning("n1").report.key
    report(driver, "n1", series_warning("n1"))
    driver.fail("n1")
    report(driver, "n1", resolved=key)
    report(driver, "n2", series_warning("n2"))
    assert (kinds(driver), driver.state.open_warnings[key].report.node) == (["warningBegan"], "n2")
    driver.must(c.DropObjective("disks"))
    assert [notice.end_cause for notice in driver.state.notices.values()] == [None, EndCause.REMOVED]


def test_the_first_receiver_hears_of_a_warning_that_is_already_open() -> None:
    driver = StateMachineDriver(3)
    give_objective_to_n1(driver)
    report(driver, "n1", series_warning("n1"))
    add_receiver(driver)
    report(driver, "n1", series_warning("n1"))
    assert kinds(driver) == ["warningBegan"]


def test_many_early_warnings_leave_room_for_urgent_ones(driver: StateMachineDriver) -> None:
    report(driver, "n1", *(disk_warning(metric=f"early{number}") for number in range(100)))
    assert len(kinds(driver)) == MAX_WARNINGS_PER_SOURCE // 2
    report(driver, "n1", *(disk_warning(metric=f"urgent{number}", urgency=Urgency.URGENT) for number in range(100)))
    report(driver, "n2", disk_warning("n2"))
    assert len(kinds(driver)) == MAX_WARNINGS_PER_SOURCE + 1


def test_a_text_that_is_too_long_cannot_enter_the_state() -> None:
    with pytest.raises(ValueError, match="more than 160 bytes"):
        replace(disk_warning().report, label="ä" * 81)
