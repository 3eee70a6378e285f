"""Many faults of the kernel's network at once: what is done to one costs the same whatever else is there, and whoever
calls `nft` on this host hardly notices them."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator, Sequence

import pytest

from raftchaos.faults.journal.plan import UndoPass
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.network import netlink, netns, nftables, ruleset
from raftchaos.faults.network.netlink import NetlinkMessage
from raftchaos.faults.network.netns import CommandError
from raftchaos.faults.network.nftables import install_rules
from raftchaos.faults.network.ruleset import PacketMatch, RuleSpec, drop_action
from raftchaos.threads import Batcher
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.host.network_observations import SERVER_IPV4, FaultFactory, measure_network

TABLE = "raftchaos_many"
NAMES = [f"partition_{number:03}" for number in range(300)]
"""More than one transaction takes."""


def text_of(name: str, table: str = TABLE) -> str:
    """A partition that touches nobody."""
    return ruleset.render_rules(
        RuleSpec(table, name, f"partition {name}", PacketMatch(ports=((1, 1),)), drop_action(100)), 60.0
    )


@pytest.fixture
def place(hosts: TwoHosts) -> Iterator[netns.NetNamespace]:
    """A namespace with so many uses of ours, and a table of the host."""
    made = netns.named_namespace(hosts.here)
    assert set(install_rules([(made, text_of(name)) for name in NAMES])) == {None}
    yield made
    assert hosts.nft().count("table ") == 1, "that of the host"


def test_many_are_undone_together(place: netns.NetNamespace) -> None:
    whose = {"do": "network.rules", "table": TABLE, "inode": place.inode, "path": place.path}
    records = [UndoRecord(name, 0, "continuous", ({**whose, "name": name},)) for name in [*NAMES, "gone"]]
    with UndoPass() as one_pass:
        found = list(one_pass.undo_all(records))
    assert [record.run for record, _, _ in found] == [*NAMES, "gone"]
    assert not any(problem for _, _, problem in found)


def test_those_that_are_gone_keep_no_others_from_living_on(place: netns.NetNamespace) -> None:
    assert netns.call_in(place, lambda: nftables.delete(TABLE, NAMES[::2])) == {}
    assert set(netns.call_in(place, lambda: nftables.renew(TABLE, NAMES, 0.001))) == set(NAMES[::2])
    until = time.monotonic() + 20
    while netns.call_in(place, lambda: nftables.is_live(TABLE, NAMES[1])):
        assert time.monotonic() < until, "it has the end that it had before"
        time.sleep(0.01)
    assert set(netns.call_in(place, lambda: nftables.renew(TABLE, NAMES, 60.0))) == set(NAMES), "what has ended stays"
    assert netns.call_in(place, lambda: nftables.list_live(TABLE)) == {}
    assert netns.call_in(place, lambda: nftables.delete(TABLE, NAMES)) == {}


def test_whoever_lists_the_rules_of_the_host_hardly_notices_many(hosts: TwoHosts, place: netns.NetNamespace) -> None:
    """`nft` begins anew whenever something changes while it reads."""
    end = threading.Event()

    def renew() -> None:
        while not end.wait(1.0):
            assert nftables.renew(TABLE, NAMES, 60.0) == {}

    renewing = threading.Thread(target=netns.call_in, args=(place, renew))
    renewing.start()
    try:
        for what in ("tables", "ruleset"):
            said = hosts.run("timeout", "20", "nft", "list", what)
            assert "table inet of_the_host" in said
            assert said.count("table inet ") == 2
    finally:
        end.set()
        renewing.join()
    assert netns.call_in(place, lambda: nftables.delete(TABLE, NAMES)) == {}


def test_no_rules_of_others_go_with_the_last_ones(hosts: TwoHosts, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another fault begins while the table is looked at: it stays, and so does the table of another peer."""
    place, transact = netns.named_namespace(hosts.here), netlink.transact
    assert install_rules([(place, text_of("one")), (place, text_of("one", "raftchaos_other"))]) == [None, None]
    coming = [text_of("two")]

    def after_another(groups: Sequence[Sequence[NetlinkMessage]], generation: bytes = b"") -> dict[int, int]:
        if coming:
            assert install_rules([(place, coming.pop())]) == [None]
        return transact(groups, generation)

    with monkeypatch.context() as patched:
        patched.setattr(netlink, "transact", after_another)
        assert netns.call_in(place, lambda: nftables.delete(TABLE, ["one"])) == {}
    assert netns.call_in(place, lambda: nftables.list_live(TABLE)) == {"two": "partition two"}
    assert netns.call_in(place, lambda: nftables.delete(TABLE, ["two"])) == {}
    assert set(netns.call_in(place, nftables.list_tables)) == {"raftchaos_other", "of_the_host"}


async def test_each_of_many_tells_its_own_effect(hosts: TwoHosts, make: FaultFactory) -> None:
    faults = [make("partition", hosts=SERVER_IPV4, ports=PORT + number) for number in range(3)]
    for fault in faults:
        await fault.inject()
    await measure_network(hosts, "datagrams", host=SERVER_IPV4, port=PORT + 1, count=3)
    plans = [UndoRecord(str(number), 0, "continuous", tuple(fault.plan)) for number, fault in enumerate(faults)]
    with UndoPass() as one_pass:
        touched = [effects[0]["touched"] for _, effects, _ in one_pass.undo_all(plans)]
    assert touched == [0, 3, 0]


async def test_many_are_put_on_together_and_a_bad_one_harms_no_other(hosts: TwoHosts) -> None:
    """Each call of `nft` takes as long as there are tables."""
    putting, place = Batcher(install_rules), netns.named_namespace(hosts.here)
    texts = ["add table inet one\n", "nonsense\n", "add table inet two\n"]
    found = await asyncio.gather(*(putting.submit((place, text)) for text in texts), return_exceptions=True)
    assert [type(each) for each in found] == [type(None), CommandError, type(None)]
    assert {"one", "two"} < set(netns.call_in(place, nftables.list_tables))

    giving_up = asyncio.create_task(putting.submit((place, "add table inet three\n")))
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    giving_up.cancel()
    with pytest.raises(asyncio.CancelledError):
        await giving_up
    assert "three" in netns.call_in(place, nftables.list_tables), "it waits for the end of what has begun"
