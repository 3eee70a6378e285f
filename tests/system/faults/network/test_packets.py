"""Tests of partitions, packet loss, rejections and DNS failures, measured with a client's own clock and counters."""

import asyncio
import json
import sys
from pathlib import Path

import pytest

from tests.support.host.fault_driver import boot_time
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.host.network_observations import SERVER_IPV4, SERVER_IPV6, FaultFactory, connects, measure_network

pytestmark = pytest.mark.root

# ---- partitions


@pytest.mark.parametrize("host", [SERVER_IPV4, SERVER_IPV6])
async def test_a_partition_is_silent_counted_and_ends(hosts: TwoHosts, make: FaultFactory, host: str) -> None:
    fault = make("partition", hosts=host)
    assert await connects(hosts, host)
    await fault.inject()
    assert await fault.seen() == list(fault.targets)
    lost = await measure_network(hosts, "datagrams", host=host, port=PORT, count=20)
    assert lost == {"sent": 20, "back": 0, "errors": []}, "the sender gets no error"
    assert await fault.effects() | {"bytes": 0} == {"affected": 20, "packets_out": 20, "packets_in": 0, "bytes": 0}
    assert (await measure_network(hosts, "connect", host=host, port=PORT))["outcome"] == "TimeoutError"
    assert (await fault.revert())["affected"] >= 21
    assert await connects(hosts, host)
    assert await fault.seen() == []


@pytest.mark.parametrize("direction", ["incoming", "outgoing"])
async def test_a_one_way_partition(hosts: TwoHosts, make: FaultFactory, direction: str) -> None:
    hosts.run("ip", "netns", "exec", hosts.there, "nft", "-f", "-", text=ARRIVAL_COUNTER_RULES)
    fault = make("partition", hosts=[SERVER_IPV4], direction=direction)
    await fault.inject()
    assert (await measure_network(hosts, "datagrams", host=SERVER_IPV4, port=PORT, count=10))["back"] == 0
    arrived = _arrived_packets(hosts.nft(hosts.there))
    effect = await fault.revert()
    if direction == "incoming":
        assert (arrived, effect["packets_in"], effect["packets_out"]) == (10, 10, 0)
    else:
        assert (arrived, effect["packets_in"], effect["packets_out"]) == (0, 0, 10)


ARRIVAL_COUNTER_RULES = """
table inet watch {
    counter arrived { }
    chain input { type filter hook input priority 0; udp dport 5000 counter name arrived; }
}
"""


def _arrived_packets(ruleset: str) -> int:
    words = ruleset.split("counter arrived", 1)[1].split()
    return int(words[words.index("packets") + 1])


async def test_only_matching_packets_are_dropped(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("partition", hosts="10.77.0.0/24", ports=[PORT, "6000-6100"], protocol="tcp", interface="wire")
    await fault.inject()
    assert not await connects(hosts)
    assert await connects(hosts, SERVER_IPV6)
    assert (await measure_network(hosts, "datagrams", host=SERVER_IPV4, port=PORT, count=5))["back"] == 5
    assert await measure_network(hosts, "pull", host=SERVER_IPV4, port=PORT, seconds=0.2) > 0, (
        "the neighboring port is not affected"
    )


async def test_local_ports_match_only_the_services_of_this_node(hosts: TwoHosts, make: FaultFactory) -> None:
    hosts.serve(hosts.here, list(TwoHosts.HERE))
    fault = make("partition", localPorts=PORT)
    await fault.inject()
    assert not await connects(hosts, TwoHosts.HERE[0], where=hosts.there)
    assert await connects(hosts, SERVER_IPV4), "outgoing calls are not affected"
    assert await connects(hosts, TwoHosts.HERE[0]), "loopback is left alone"


async def test_the_counts_of_a_cancelled_revert_are_kept(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("packet_reject", hosts=SERVER_IPV4, ports=PORT)
    await fault.inject()
    assert not await connects(hosts)
    reverting = asyncio.create_task(fault.revert())
    await asyncio.sleep(0)  # the table is being deleted
    reverting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reverting
    assert (await fault.revert())["affected"] >= 1


async def test_a_renewal_that_reaches_the_kernel_late_keeps_the_fault(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("partition", hosts=SERVER_IPV4)
    lease_end = boot_time() + 2.0
    await fault.inject(lease=2.0)
    await asyncio.sleep(lease_end + 0.3 - boot_time())
    await fault.fault.renew(boot_time() + 30.0)
    assert not await fault.fault.ended_early()
    assert not await connects(hosts)


async def test_the_kernel_ends_a_fault_when_its_lease_expires(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("partition", hosts=SERVER_IPV4)
    await fault.inject(lease=2.0)
    began = boot_time()
    while boot_time() - began < 2.5:  # Renew as `LeaseRenewer` does.
        await fault.fault.renew(boot_time() + 2.0)
        await asyncio.sleep(0.25)
    assert not await connects(hosts), "it was renewed"
    deadline = boot_time() + 5
    while not await connects(hosts):
        assert boot_time() < deadline, "the fault has outlived its lease"
    assert await fault.seen() == []
    assert not await fault.fault.ended_early()
    await fault.fault.renew(boot_time() + 5.0)
    assert [target for _, target in await fault.fault.ended_early()] == list(fault.targets)
    assert await connects(hosts), "a lease that has ended is not extended"


async def test_the_names_of_hosts_are_looked_up_again(hosts: TwoHosts, tmp_path: Path) -> None:
    file = tmp_path / "hosts"
    file.write_text("10.77.0.99 moving.test\n")
    before = hosts.look()
    options = json.dumps({"name": "partition", "data": str(tmp_path), "namespace": {"name": hosts.here}})
    driver = hosts.start(
        "unshare",
        "--mount",
        "sh",
        "-c",
        'mount --bind "$0" /etc/hosts && exec "$@"',
        str(file),
        sys.executable,
        "-c",
        DRIVER_SCRIPT,
        options,
    )
    assert hosts.line(driver) == "on"
    assert await connects(hosts)
    file.write_text(f"{SERVER_IPV4} moving.test\n")
    deadline = boot_time() + 15
    while await connects(hosts):
        assert boot_time() < deadline, "the new address is not affected"
    assert "10.77.0.99" in hosts.nft(), "the old address stays affected"
    assert driver.stdin is not None
    driver.stdin.close()
    assert hosts.line(driver) == "off"
    assert hosts.look() == before


DRIVER_SCRIPT = """
import asyncio, json, sys
from pathlib import Path
from tests.support.host.fault_driver import FaultDriver
order = json.loads(sys.argv[1])
async def main():
    fault = FaultDriver(order["name"], {"hosts": "moving.test", "namespace": order["namespace"]}, Path(order["data"]))
    await fault.inject()
    print("on", flush=True)
    await asyncio.to_thread(sys.stdin.readline)
    await fault.revert()
    print("off", flush=True)
asyncio.run(main())
"""


# ---- losses and refusals


async def test_the_loss_rate_is_as_configured(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("packet_loss", hosts=[SERVER_IPV4], percent=30, direction="outgoing")
    await fault.inject()
    measurement = await measure_network(hosts, "datagrams", host=SERVER_IPV4, port=PORT, count=2000)
    effect = await fault.effects()
    assert measurement["errors"] == []
    assert 0.25 < 1 - measurement["back"] / 2000 < 0.35
    assert effect["affected"] == 2000 - measurement["back"]
    assert effect["passed"] == measurement["back"]


async def test_tcp_is_slowed_by_outgoing_loss(hosts: TwoHosts, make: FaultFactory) -> None:
    """If the sender got an error for a dropped packet, it would resend the packet at once."""
    fault = make("packet_loss", hosts=SERVER_IPV4, ports=PORT, percent=20, direction="outgoing")
    await fault.inject()
    slow = [
        trip
        for trip in await measure_network(hosts, "round_trips", host=SERVER_IPV4, port=PORT, count=40)
        if trip > 0.15
    ]
    assert len(slow) >= 2, "a retransmission waits for its timer"


@pytest.mark.timing
async def test_a_reset_refuses_at_once(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("packet_reject", hosts=SERVER_IPV4, ports=PORT)
    await fault.inject()
    measurement = await measure_network(hosts, "connect", host=SERVER_IPV4, port=PORT)
    assert measurement["outcome"] == "ConnectionRefusedError"
    assert measurement["seconds"] < 0.3
    assert (await fault.revert())["affected"] == 1


@pytest.mark.parametrize(
    ("answer", "expected"), [("portUnreachable", "ConnectionRefusedError"), ("hostUnreachable", "OSError")]
)
async def test_a_rejection_with_icmp(hosts: TwoHosts, make: FaultFactory, answer: str, expected: str) -> None:
    fault = make("packet_reject", hosts=[SERVER_IPV4, SERVER_IPV6], rejectWith=answer, direction="outgoing")
    await fault.inject()
    for host in (SERVER_IPV4, SERVER_IPV6):
        measurement = await measure_network(hosts, "connect", host=host, port=PORT, timeout=3.0)
        assert measurement["outcome"] == expected


async def test_incoming_connections_are_rejected(hosts: TwoHosts, make: FaultFactory) -> None:
    hosts.serve(hosts.here, list(TwoHosts.HERE))
    fault = make("packet_reject", localPorts=PORT, direction="incoming")
    await fault.inject()
    measurement = await measure_network(hosts, "connect", host=TwoHosts.HERE[0], port=PORT, where=hosts.there)
    assert measurement["outcome"] == "ConnectionRefusedError"
    assert (await fault.revert())["packets_in"] == 1


# ---- names


async def test_names_cannot_be_looked_up(hosts: TwoHosts, make: FaultFactory) -> None:
    assert (await measure_network(hosts, "ask_dns", server=SERVER_IPV4, name="a.test"))["addresses"] == ["192.0.2.53"]
    silent = make("dns_failure")
    await silent.inject()
    assert await measure_network(hosts, "ask_dns", server=SERVER_IPV4, name="a.test") == {"error": "TimeoutError"}
    assert await connects(hosts)
    assert (await silent.revert())["affected"] == 1
    refused = make("dns_failure", mode="refused", servers=SERVER_IPV4)
    await refused.inject()
    assert await measure_network(hosts, "ask_dns", server=SERVER_IPV4, name="a.test") == {"error": "PermissionError"}
    assert await measure_network(hosts, "ask_dns", server=SERVER_IPV4, name="a.test", tcp=True) == {
        "error": "ConnectionRefusedError"
    }
    assert (await measure_network(hosts, "ask_dns", server=SERVER_IPV6, name="a.test"))["code"] == 0, "another server"
    assert (await refused.revert())["affected"] == 2
