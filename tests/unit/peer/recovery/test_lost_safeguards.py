"""Tests of the comparison of a cluster's state with that from before an upgrade."""

from msgspec.structs import replace

from raftchaos.cluster.state.autopilot import ChangeReason
from raftchaos.cluster.state_machine import commands as c
from raftchaos.experiments.schedules import Freeze
from raftchaos.peer.recovery.lost_safeguards import LostSafeguards, find_lost_safeguards
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration

HOUR_MS = 3_600_000


def test_restrictions_count_until_they_end_and_their_opposites_never() -> None:
    driver = StateMachineDriver(4)
    driver.must(c.DrainNode("n1", True))
    driver.must(c.CreateToken(id="0" * 16, name="ci", role="admin", digest=bytes(32), seconds=3600))
    earlier = driver.state
    driver.must(c.DrainNode("n1", False))
    assert not find_lost_safeguards(earlier, driver.state, driver.now_ms)

    driver.must(c.DrainNode("n2", True))
    driver.must(c.RemoveNode("n3"))
    driver.must(c.RevokeToken("ci"))
    later = replace(driver.state, freezes={"sale": Freeze("sale", 0, driver.now_ms + HOUR_MS, "")})
    lasting = LostSafeguards(drained_nodes=("n2",), removed_nodes=("n3",))
    assert find_lost_safeguards(earlier, later, driver.now_ms) == replace(
        lasting, revoked_tokens=("0" * 16,), freezes=("sale",)
    )
    assert find_lost_safeguards(earlier, later, driver.now_ms + 2 * HOUR_MS) == lasting


def test_the_drain_of_a_host_counts_while_the_autopilot_has_removed_it() -> None:
    driver = StateMachineDriver(3)
    earlier = driver.state
    driver.must(c.DrainNode("n2", True))
    driver.fail("n2")
    driver.must(c.RemoveFailedNode(driver.term, "n2", "dir-n2", ChangeReason.FAILED, keeps_drain=True))
    assert find_lost_safeguards(earlier, driver.state, driver.now_ms) == LostSafeguards(drained_nodes=("n2",))


def test_a_task_counts_if_it_has_been_stopped_and_would_run_again() -> None:
    driver = StateMachineDriver(3)
    for task in ("cancelled", "paused", "paused-before", "waiting"):
        driver.accept(task, orchestration())
    driver.must(c.PauseTask("paused-before"))
    earlier = driver.state
    driver.must(c.CancelTask("cancelled"))
    driver.must(c.PauseTask("paused"))
    driver.must(c.CancelTask("paused-before"))
    lost = find_lost_safeguards(earlier, driver.state, driver.now_ms)
    assert lost == LostSafeguards(stopped_tasks=("cancelled", "paused"))
