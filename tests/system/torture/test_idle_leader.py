"""Test that real peers replace a leader that is cut off while they rest."""

import json
import time
from typing import Final

import pytest

from raftchaos.raft.config import Timeouts
from tests.support.processes.cluster_driver import wait_until
from tests.system.torture.environment import TortureEnvironment
from tests.system.torture.history import OK
from tests.system.torture.machines import Machine
from tests.system.torture.network import run

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timing, pytest.mark.timeout(300)]

MAX_FAILOVER_SECONDS: Final = 3.0
SLACK_SECONDS: Final = 1.0
COUNTING_SECONDS: Final = 3.0


def received_packets(machine: Machine) -> int:
    (link,) = json.loads(run("ip", "-n", machine.namespace, "-json", "-statistics", "link", "show", "eth0"))
    return int(link["stats64"]["rx"]["packets"])


def is_quiet(follower: Machine) -> bool:
    """Return whether a follower gets fewer packets than half of the heartbeats at the full pace."""
    before = received_packets(follower)
    time.sleep(COUNTING_SECONDS)
    return received_packets(follower) - before < COUNTING_SECONDS / Timeouts().heartbeat / 2


def test_a_leader_that_is_cut_off_at_rest_is_replaced(environment: TortureEnvironment) -> None:
    def leader_name(machine: Machine) -> str:
        return str(environment.ask(machine, "GET", "/status?otherNodes=false").body["leader"])

    def resting_leader_and_follower() -> tuple[Machine, Machine] | None:
        status = environment.ask(environment.machines[0], "GET", "/status?otherNodes=false").body
        names = status["quorum"]["voters"]
        voters = {machine.name: machine for machine in environment.machines if machine.name in names}
        leader = voters.pop(status["leader"])
        _, follower = voters.popitem()
        return (leader, follower) if is_quiet(follower) and leader_name(follower) == leader.name else None

    leader, follower = wait_until(resting_leader_and_follower, 60, "the voters rest")
    others = [machine.number for machine in environment.machines if machine is not leader]
    for number in others:
        environment.network.block(number, [leader.number])
    environment.network.block(leader.number, others)

    timeout = MAX_FAILOVER_SECONDS + SLACK_SECONDS
    wait_until(lambda: leader_name(follower) not in ("", leader.name), timeout, "another voter leads")
    assert environment.ask(follower, "POST", "/tokens", {"name": "later", "role": "viewer"}).outcome == OK
    wait_until(lambda: leader_name(leader) == "", timeout, "the old leader has stepped down")

    for number in environment.network.numbers:
        environment.network.unblock(number)
    environment.heal()
    wait_until(lambda: is_quiet(follower), 60, "the voters rest again")
