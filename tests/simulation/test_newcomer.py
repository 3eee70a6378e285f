"""Test a new peer that reuses the name of a removed one and receives the log in many messages."""

from raftchaos.cluster.state_machine.commands import SubmitTask, encode
from tests.simulation.cluster import Cluster
from tests.simulation.script_actions import Actions
from tests.simulation.workload import remove
from tests.simulation.world import World

LARGE_ENTRIES = 3
ENTRY_BYTES = 300_000
"""The size of each large entry, which is more than fits into one message."""
NAME = "n4"


def test_a_new_peer_ignores_the_removal_of_its_predecessor_in_the_log() -> None:
    world = World("a newcomer")
    with Cluster(world, 4) as cluster:
        actions = Actions(cluster)
        machine = cluster.machines[NAME]
        assert world.run(10, actions.ready), world.trace
        actions.hand_over("n1")
        assert world.run(10, lambda: actions.leads("n1")), world.trace
        leader = cluster.machines["n1"].main
        assert leader is not None
        for number in range(LARGE_ENTRIES):
            command = encode(SubmitTask(f"t{number}", {"no orchestration": "x" * ENTRY_BYTES}))
            leader.run(leader.replica.propose(f"x:{number}", command))
        assert world.run(20, lambda: leader.replica.status().commit_index > LARGE_ENTRIES), world.trace
        leader.run(remove(cluster, leader, NAME))
        assert world.run(30, lambda: machine.removed and machine.main is None), world.trace
        machine.reinstall()
        assert world.run(60, actions.ready), world.trace
        assert (machine.incarnation, world.violations) == (1, [])
