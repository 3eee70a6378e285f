"""Tests of many simultaneous kernel network faults.

The cost of an operation on one fault does not depend on the others, and other users of `nft` on the host hardly notice
them.
"""

import asyncio
import threading
import time
from collections.abc import Iterator, Sequence

import pytest

from raftchaos.common.system.threads import Batcher
from raftchaos.faults.journal.plan import UndoPass
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.netstack import netlink, netns, nftables
from raftchaos.faults.netstack.netlink import NetlinkMessage
from raftchaos.faults.netstack.netns import CommandError
from raftchaos.faults.netstack.nftables import install_rules
from raftchaos.faults.rules import ruleset
from raftchaos.faults.rules.ruleset import PacketMatch, RuleSpec, drop_action
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.host.network_observations import SERVER_IPV4, FaultFactory, measure_network

pytestmark = pytest.mark.root

TABLE = "raftchaos_many"
NAMES = [f"partition_{number:03}" for number in range(300)]
"""More names than fit into one transaction."""


def partition_rules(name: str, table: str = TABLE) -> str:
    """Render a partition that matches no real traffic."""
    return ruleset.render_rules(
        RuleSpec(table, name, f"partition {name}", PacketMatch(ports=((1, 1),)), drop_action(100)), 60.0
    )


@pytest.fixture
def place(hosts: TwoHosts) -> Iterator[netns.NetNamespace]:
    """A namespace with one injection for each of `NAMES`, and a table that belongs to the host."""
    namespace = netns.named_namespace(hosts.here)
    assert set(install_rules([(namespace, partition_rules(name)) for name in NAMES])) == {None}
    yield namespace
    assert hosts.nft().count("table ") == 1, "only the host's table is left"


def test_many_are_undone_together(place: netns.NetNamespace) -> None:
    step = {"do": "network.rules", "table": TABLE, "inode": place.inode, "path": place.path}
    records = [UndoRecord(name, 0, "continuous", ({**step, "name": name},)) for name in [*NAMES, "gone"]]
    with UndoPass() as undo_pass:
        outcomes = list(undo_pass.undo_all(records))
    assert [record.run for record, _, _ in outcomes] == [*NAMES, "gone"]
    assert not any(problem for _, _, problem in outcomes)


def test_deleted_faults_do_not_prevent_the_renewal_of_others(place: netns.NetNamespace) -> None:
    assert netns.call_in(place, lambda: nftables.delete(TABLE, NAMES[::2])) == {}
    assert set(netns.call_in(place, lambda: nftables.renew(TABLE, NAMES, 0.001))) == set(NAMES[::2])
    deadline = time.monotonic() + 20
    while netns.call_in(place, lambda: nftables.is_live(TABLE, NAMES[1])):
        assert time.monotonic() < deadline, "the fault still has its previous lease end"
        time.sleep(0.01)
    assert set(netns.call_in(place, lambda: nftables.renew(TABLE, NAMES, 60.0))) == set(NAMES), (
        "expired faults stay expired"
    )
    assert netns.call_in(place, lambda: nftables.list_live(TABLE)) == {}
    assert netns.call_in(place, lambda: nftables.delete(TABLE, NAMES)) == {}


def test_listing_the_hosts_rules_works_while_many_faults_are_renewed(
    hosts: TwoHosts, place: netns.NetNamespace
) -> None:
    """`nft` restarts a listing whenever the rules change while it reads them."""
    stop = threading.Event()

    def renew() -> None:
        while not stop.wait(1.0):
            assert nftables.renew(TABLE, NAMES, 60.0) == {}

    renewing = threading.Thread(target=netns.call_in, args=(place, renew))
    renewing.start()
    try:
        for subject in ("tables", "ruleset"):
            listing = hosts.run("timeout", "20", "nft", "list", subject)
            assert "table inet of_the_host" in listing
            assert listing.count("table inet ") == 2
    finally:
        stop.set()
        renewing.join()
    assert netns.call_in(place, lambda: nftables.delete(TABLE, NAMES)) == {}


def test_deleting_the_last_fault_of_a_table_removes_no_other_rules(
    hosts: TwoHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A fault that starts while the table is inspected survives, and so does the table of another peer."""
    namespace = netns.named_namespace(hosts.here)
    transact = netlink.transact
    assert install_rules(
        [(namespace, partition_rules("one")), (namespace, partition_rules("one", "raftchaos_other"))]
    ) == [None, None]
    pending = [partition_rules("two")]

    def install_then_transact(groups: Sequence[Sequence[NetlinkMessage]], generation: bytes = b"") -> dict[int, int]:
        if pending:
            assert install_rules([(namespace, pending.pop())]) == [None]
        return transact(groups, generation)

    with monkeypatch.context() as patched:
        patched.setattr(netlink, "transact", install_then_transact)
        assert netns.call_in(namespace, lambda: nftables.delete(TABLE, ["one"])) == {}
    assert netns.call_in(namespace, lambda: nftables.list_live(TABLE)) == {"two": "partition two"}
    assert netns.call_in(namespace, lambda: nftables.delete(TABLE, ["two"])) == {}
    assert set(netns.call_in(namespace, nftables.list_tables)) == {"raftchaos_other", "of_the_host"}


async def test_each_of_many_faults_reports_its_own_effect(hosts: TwoHosts, make: FaultFactory) -> None:
    faults = [make("partition", hosts=SERVER_IPV4, ports=PORT + number) for number in range(3)]
    for fault in faults:
        await fault.inject()
    await measure_network(hosts, "datagrams", host=SERVER_IPV4, port=PORT + 1, count=3)
    plans = [UndoRecord(str(number), 0, "continuous", tuple(fault.plan)) for number, fault in enumerate(faults)]
    with UndoPass() as undo_pass:
        affected = [effects[0]["affected"] for _, effects, _ in undo_pass.undo_all(plans)]
    assert affected == [0, 3, 0]


async def test_faults_are_installed_in_batches_and_an_invalid_one_harms_no_other(hosts: TwoHosts) -> None:
    """Batching matters because the duration of an `nft` call grows with the number of tables."""
    batcher = Batcher(install_rules)
    namespace = netns.named_namespace(hosts.here)
    texts = ["add table inet one\n", "nonsense\n", "add table inet two\n"]
    results = await asyncio.gather(*(batcher.submit((namespace, text)) for text in texts), return_exceptions=True)
    assert [type(result) for result in results] == [type(None), CommandError, type(None)]
    assert {"one", "two"} < set(netns.call_in(namespace, nftables.list_tables))

    cancelled = asyncio.create_task(batcher.submit((namespace, "add table inet three\n")))
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    cancelled.cancel()
    with pytest.raises(asyncio.CancelledError):
        await cancelled
    assert "three" in netns.call_in(namespace, nftables.list_tables), "cancellation waits for a batch that has begun"
