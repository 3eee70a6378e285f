"""Tests that the watchers see a partition exactly while it is active."""

import contextlib

import pytest

from raftchaos.faults.netstack import nftables
from raftchaos.faults.rules.ruleset import TABLE_PREFIX, PacketMatch, RuleSpec, drop_action, render_rules
from tests.system.torture.network import Network, inside, run
from tests.system.torture.traffic import rules_in_force


@pytest.mark.root
def test_a_partition_is_seen_while_it_is_on() -> None:
    table = f"{TABLE_PREFIX}seen"
    name = "partition_1"
    rules = render_rules(RuleSpec(table, name, "a partition", PacketMatch(ports=((1, 1),)), drop_action(100)), 60.0)
    with contextlib.closing(Network(1)) as network, inside(network.namespace(1)):
        assert not rules_in_force()
        run("nft", "-f", "-", text=rules)
        assert rules_in_force()
        assert nftables.delete(table, [name]) == {}
        assert not rules_in_force()
