"""Tests of the automatic removal of failed nodes, of their return, and of new hosts that take their names."""

from raftchaos.cluster.autopilot.failed_nodes import NameClaim, claim_name, judge_rejoin, removal_times
from raftchaos.cluster.autopilot.members import Departure
from raftchaos.cluster.state import results
from raftchaos.cluster.state.autopilot import MAX_FORMER_NODES, ChangeAction, ChangeReason, RejoinOutcome
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration

DAY = 24 * 3600


def remove_automatically(
    driver: StateMachineDriver, name: str, reason: ChangeReason = ChangeReason.FAILED_TOO_LONG
) -> None:
    driver.fail(name)
    driver.must(c.RemoveFailedNode(driver.term, name, f"dir-{name}", reason))


def rejoin_outcome(driver: StateMachineDriver, name: str, *, expired: bool = False) -> RejoinOutcome:
    return judge_rejoin(driver.state, name, f"dir-{name}", is_certificate_expired=expired)


def test_a_failed_observer_is_due_a_day_after_its_failure_and_a_voter_never() -> None:
    driver = StateMachineDriver(3)
    driver.now_ms += 5000
    driver.fail("n2")
    driver.fail("n3")
    assert removal_times(driver.state, voters=["n1", "n2"]) == {"n3": driver.now_ms / 1000 + DAY}
    driver.must(c.ConfigureAutopilot(remove_after_seconds=60))
    assert removal_times(driver.state, voters=["n1", "n2"]) == {"n3": driver.now_ms / 1000 + 60}


def test_failed_nodes_get_time_to_return_after_an_outage_of_the_whole_cluster() -> None:
    driver = StateMachineDriver(2)
    driver.fail("n2")
    driver.now_ms += 30 * DAY * 1000
    driver.term += 1
    driver.must(c.LeaderStarted(driver.term, "n1"))
    assert removal_times(driver.state, voters=["n1"])["n2"] > driver.now_ms / 1000 + 300


def test_a_node_with_an_unconfirmed_fault_is_not_due_until_that_is_dismissed() -> None:
    driver = StateMachineDriver(2)
    driver.accept("t", orchestration())
    driver.settle()
    driver.fail("n2")
    assert removal_times(driver.state, voters=["n1"]) == {}
    (fault,) = unconfirmed_faults(driver.state, node="n2")
    driver.must(c.DismissFault(fault.run))
    assert list(removal_times(driver.state, voters=["n1"])) == ["n2"]


def test_a_node_that_has_returned_is_not_removed() -> None:
    driver = StateMachineDriver(2)
    driver.fail("n2")
    driver.back("n2")
    result = driver.do(c.RemoveFailedNode(driver.term, "n2", "dir-n2", ChangeReason.NAME_TAKEN))
    assert (result["code"], sorted(driver.state.nodes)) == (results.CONFLICT, ["n1", "n2"])


def test_a_name_is_free_only_if_its_node_has_failed_is_silent_and_is_neither_reloading_nor_joining() -> None:
    driver = StateMachineDriver(3)
    driver.fail("n2")
    driver.must(c.AdmitNode("n4", "dir-n4", "", ""))

    def claim(name: str, *, answers: bool = False, departure: Departure | None = None, after: float = 0) -> NameClaim:
        now = driver.now_ms / 1000 + after
        return claim_name(driver.state.nodes[name], has_answered=answers, departure=departure, now=now)

    assert claim("n2") is NameClaim.GRANTED
    assert claim("n2", answers=True) is NameClaim.IN_USE
    assert claim("n2", departure=Departure.RELOAD) is NameClaim.IN_USE
    assert claim("n3") is NameClaim.UNDECIDED
    assert claim("n4") is NameClaim.UNDECIDED
    assert claim("n4", after=60) is NameClaim.GRANTED


def test_a_removed_node_rejoins_with_its_key_and_keeps_its_restrictions() -> None:
    driver = StateMachineDriver(1)
    driver.must(c.AdmitNode("n2", "dir-n2", "", "", "a" * 64, observer_only=True))
    driver.add_node("n2")
    driver.must(c.DrainNode("n2", True))
    remove_automatically(driver, "n2")
    assert rejoin_outcome(driver, "n2") is RejoinOutcome.ACCEPTED
    assert rejoin_outcome(driver, "n2", expired=True) is RejoinOutcome.CERTIFICATE_EXPIRED
    assert driver.do(driver.registration("n2"))["code"] == results.NOT_FOUND
    assert driver.do(c.AdmitNode("n2", "dir-n2", "", "", "b" * 64))["code"] == results.CONFLICT
    driver.must(c.AdmitNode("n2", "dir-n2", "", "", "a" * 64))
    driver.must(driver.registration("n2"))
    node = driver.state.nodes["n2"]
    assert (node.drained, node.observer_only, driver.state.autopilot.former_nodes) == (True, True, {})
    assert [change.action for change in driver.state.autopilot.changes] == [ChangeAction.REMOVED, ChangeAction.REJOINED]
    assert rejoin_outcome(driver, "n2", expired=True) is RejoinOutcome.ACCEPTED, "a member's dates do not matter"


def test_the_certificate_of_a_removed_node_is_refused_once_its_name_is_taken() -> None:
    driver = StateMachineDriver(3)
    remove_automatically(driver, "n2", ChangeReason.NAME_TAKEN)
    remove_automatically(driver, "n3")
    assert list(driver.state.access.revoked_directories) == ["dir-n2"]
    driver.must(c.AdmitNode("n3", "new-n3", "", ""))
    assert sorted(driver.state.access.revoked_directories) == ["dir-n2", "dir-n3"]
    for name in ("n2", "n3"):
        assert rejoin_outcome(driver, name) is RejoinOutcome.NAME_TAKEN
    assert not driver.do(c.AdmitNode("n2", "dir-n2", "", ""))["ok"]


def test_a_user_makes_an_automatic_removal_final() -> None:
    driver = StateMachineDriver(2)
    remove_automatically(driver, "n2")
    driver.must(c.RemoveNode("n2"))
    assert rejoin_outcome(driver, "n2") is RejoinOutcome.REMOVED
    assert rejoin_outcome(driver, "n9") is RejoinOutcome.UNKNOWN
    assert driver.do(c.RemoveNode("n2"))["code"] == results.NOT_FOUND


def test_only_the_newest_removed_nodes_are_remembered() -> None:
    driver = StateMachineDriver(1, check_all=False)
    for number in range(MAX_FORMER_NODES + 1):
        driver.must(c.AdmitNode(f"h{number}", f"dir-h{number}", "", ""))
        driver.must(c.RemoveFailedNode(driver.term, f"h{number}", f"dir-h{number}", ChangeReason.FAILED_TOO_LONG))
    assert rejoin_outcome(driver, "h0") is RejoinOutcome.UNKNOWN
    assert rejoin_outcome(driver, "h1") is RejoinOutcome.ACCEPTED


def test_a_start_without_the_option_does_not_let_an_observer_vote() -> None:
    driver = StateMachineDriver(2)
    driver.must(driver.registration("n2", incarnation=2, observer_only=True))
    driver.must(driver.registration("n2", incarnation=3))
    assert driver.state.nodes["n2"].observer_only


def test_only_the_first_node_chooses_the_number_of_voters() -> None:
    driver = StateMachineDriver(0)
    driver.must(driver.registration("n1", initial_voters=5))
    driver.must(driver.registration("n2", initial_voters=7))
    driver.must(driver.registration("n1", incarnation=2, initial_voters=3))
    assert driver.state.autopilot.settings.voters == 5


def test_invalid_settings_change_nothing_and_valid_ones_survive_a_restore() -> None:
    driver = StateMachineDriver(2)
    driver.must(c.ConfigureAutopilot(voters=5))
    for command in (c.ConfigureAutopilot(enabled=False, voters=4), c.ConfigureAutopilot(remove_after_seconds=0)):
        assert driver.do(command)["code"] == results.USAGE
    remove_automatically(driver, "n2")
    restored = snapshot.unpack(prepare_restored_state(driver.machine.snapshot(), driver.now_ms).state).state.autopilot
    assert (restored.settings.enabled, restored.settings.voters, restored.former_nodes) == (True, 5, {})
