"""Tests of bandwidth limits and netem, measured with a client's own clock."""

from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import Refused, UsageError
from tests.support.host.netem_checks import NetemChecks
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.host.network_observations import SERVER_IPV4, SERVER_IPV6, FaultFactory, connects, measure_network

pytestmark = pytest.mark.root


@pytest.mark.timing
async def test_outgoing_traffic_is_limited_to_the_configured_rate(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make(
        "network_bandwidth",
        ports=f"{PORT}-{PORT + 2}",
        hosts=SERVER_IPV4,
        interface="wire",
        kilobytesPerSecond=400,
        direction="outgoing",
    )
    await fault.inject()
    assert fault.targets == (f"interface:netns={hosts.inode},wire",)
    rate = await measure_network(hosts, "push", host=SERVER_IPV4, port=PORT, seconds=3.0)
    assert 400_000 * 0.8 < rate < 400_000 * 1.02, "headers count, too"
    assert (await fault.effects())["bytes"] > 900_000
    assert await measure_network(hosts, "push", host=SERVER_IPV6, port=PORT, seconds=0.5) > 1_000_000, "another host"
    assert (await fault.revert())["affected"] > 0


@pytest.mark.timing
async def test_a_very_slow_link_carries_the_configured_rate(hosts: TwoHosts, make: FaultFactory) -> None:
    """The queue of such a link is shorter than the amount that the kernel hands over at once."""
    await make(
        "network_bandwidth", hosts=SERVER_IPV4, interface="wire", kilobytesPerSecond=64, direction="outgoing"
    ).inject()
    rate = await measure_network(hosts, "push", host=SERVER_IPV4, port=PORT, seconds=6.0)
    assert 64_000 * 0.8 < rate < 64_000 * 1.1


async def test_a_limit_above_the_traffic_touches_nothing(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("network_bandwidth", hosts=SERVER_IPV4, interface="wire", kilobytesPerSecond=1_000_000)
    await fault.inject()
    assert await connects(hosts)
    effect = await fault.revert()
    assert effect["bytes"] > 0
    assert effect["affected"] == 0


@pytest.mark.timing
async def test_incoming_traffic_is_limited_to_the_configured_rate(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("network_bandwidth", hosts=SERVER_IPV4, interface="wire", kilobytesPerSecond=400, direction="incoming")
    await fault.inject()
    seconds = 5.0
    rate = await measure_network(hosts, "pull", host=SERVER_IPV4, port=PORT, seconds=seconds)
    # The kernel's token bucket starts full, with one second of traffic plus 64 KiB. It refills whenever TCP waits to
    # retransmit, so only the total since the start is bounded by the rate, and a later interval is not.
    bucket_bytes = 400_000 + 65_536
    assert 400_000 * 0.7 < rate - bucket_bytes / seconds <= 400_000
    assert "htb" not in hosts.look(), "no queue is needed for it"
    assert (await fault.effects())["dropped"] > 0
    assert await measure_network(hosts, "pull", host=SERVER_IPV6, port=PORT, seconds=0.5) > 1_000_000


async def test_a_queue_of_the_host_is_never_replaced(hosts: TwoHosts, make: FaultFactory) -> None:
    command = "tc qdisc add dev wire root handle 7: tbf rate 10mbit burst 32k latency 1s"
    hosts.run(*command.split())
    before = hosts.look()
    with pytest.raises(Refused, match=r"wire already has a custom queueing discipline \(tbf 7: root\)"):
        await make("network_bandwidth", hosts=SERVER_IPV4, interface="wire").inject()
    assert hosts.look() == before
    hosts.run("tc", "qdisc", "del", "dev", "wire", "root")


async def test_a_queue_deleted_from_outside_is_reported(hosts: TwoHosts, make: FaultFactory) -> None:
    fault = make("network_bandwidth", hosts=SERVER_IPV4)
    await fault.inject()
    assert not await fault.fault.ended_early()
    hosts.run("tc", "qdisc", "del", "dev", "wire", "root")
    assert list((await fault.fault.ended_early()).values()) == ["its queueing discipline was deleted"]


async def test_the_interface_is_chosen_by_the_route_to_the_hosts(hosts: TwoHosts, make: FaultFactory) -> None:
    def interfaces(**parameters: Any) -> list[str]:
        return [target.rpartition(",")[2] for target in make("network_bandwidth", **parameters).resolve()]

    with pytest.raises(UsageError, match="none could be determined from the routing table"):
        interfaces(ports=PORT)
    hosts.run("ip", "link", "add", "far", "type", "veth", "peer", "name", "away")
    hosts.run("ip", "link", "set", "far", "up")
    hosts.run("ip", "route", "add", "default", "dev", "far")
    try:
        assert interfaces(ports=PORT) == ["far"]
        assert interfaces(hosts=[SERVER_IPV4, SERVER_IPV6]) == ["wire"]
        assert interfaces(hosts="192.0.2.1") == ["far"]
        assert interfaces(hosts="10.0.0.0/8") == ["far", "wire"]
        assert interfaces(hosts=["fe00::1", SERVER_IPV4]) == ["wire"], "an address without a route is ignored"
    finally:
        hosts.run("ip", "link", "del", "far")


@pytest.mark.parametrize("check", NetemChecks.NAMES)
async def test_netem(hosts: TwoHosts, tmp_path: Path, check: str) -> None:
    """Where the kernel lacks netem, the TUN device must pass the same checks."""
    await getattr(NetemChecks(hosts, tmp_path), check)()
