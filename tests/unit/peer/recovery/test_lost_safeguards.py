"""Tests of the comparison of a cluster's state with that from before an upgrade."""

from msgspec.structs import replace

from raftchaos.cluster.state_machine import commands as c
from raftchaos.experiments.schedules import Freeze
from raftchaos.peer.recovery.lost_safeguards import LostSafeguards, find_lost_safeguards
from tests.support.core.state_machine_driver import StateMachineDriver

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
