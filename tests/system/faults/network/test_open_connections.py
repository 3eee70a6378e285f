"""Tests of the faults that act on open connections, as both ends of real sockets see them."""

import asyncio
import contextlib
import select
import socket
from collections.abc import Iterator
from typing import Final

import pytest

from raftchaos.faults.netstack import stray_syn
from tests.support.host.network_namespaces import TwoHosts
from tests.support.host.network_observations import FaultFactory
from tests.support.host.socket_pairs import SERVER_PORT, SocketPair, SocketPairs, is_silent, is_working, wait_for_error

pytestmark = pytest.mark.root

SERVER_IPV4, SERVER_IPV6 = TwoHosts.THERE
VIRTUAL_ADDRESS: Final = "10.77.0.99"
NAT_AND_FIREWALL: Final = f"""
table inet gateway {{
    chain translate {{ type nat hook output priority -100; ip daddr {VIRTUAL_ADDRESS} dnat ip to {SERVER_IPV4}; }}
    chain input {{ type filter hook input priority 0; policy drop; iif lo accept; ct state established accept; }}
    chain output {{ type filter hook output priority 0; oif lo accept; ct state invalid drop; }}
}}
"""
MAX_POOL_SIZE: Final = 400
"""Both ends of so many connections fit into the usual limit of open files."""
ADDRESSES: Final = [SERVER_IPV4, SERVER_IPV6, f"::ffff:{SERVER_IPV4}", "127.0.0.1", "::1", VIRTUAL_ADDRESS]


@pytest.fixture
def pairs(hosts: TwoHosts) -> Iterator[SocketPairs]:
    """The connections of a test."""
    socket_pairs = SocketPairs(hosts)
    yield socket_pairs
    socket_pairs.close()


@pytest.fixture(params=ADDRESSES)
def address(request: pytest.FixtureRequest, hosts: TwoHosts, make: FaultFactory) -> Iterator[str]:
    """An address of the server. The virtual one leads there through NAT and a stateful firewall."""
    if request.param == VIRTUAL_ADDRESS:
        hosts.run("nft", "-f", "-", text=NAT_AND_FIREWALL)
    yield request.param
    if request.param == VIRTUAL_ADDRESS:
        hosts.run("nft", "delete table inet gateway")


async def test_an_outage_resets_an_idle_connection_at_both_ends(
    pairs: SocketPairs, make: FaultFactory, address: str
) -> None:
    idle = pairs.connect(address)
    other = pairs.connect(address, SERVER_PORT + 1)
    fault = make("packet_reject", hosts=address.removeprefix("::ffff:"), ports=SERVER_PORT)
    await fault.inject()
    assert [wait_for_error(end) for end in idle] == [ConnectionResetError, ConnectionResetError]
    assert is_working(other)
    with pytest.raises(ConnectionRefusedError):
        pairs.connect(address)
    effect = await fault.revert()
    assert (effect["closed"], effect["affected"] > 1) == (1, True)
    assert is_working(pairs.connect(address))


async def test_a_server_that_disappears_resets_old_connections_and_ignores_new_ones(
    pairs: SocketPairs, make: FaultFactory, address: str
) -> None:
    idle = pairs.connect(address)
    fault = make("packet_reject", hosts=address.removeprefix("::ffff:"), ports=SERVER_PORT, ignoreNewConnections=True)
    await fault.inject()
    assert [wait_for_error(end) for end in idle] == [ConnectionResetError, ConnectionResetError]
    with pytest.raises(TimeoutError):
        pairs.connect(address)
    assert (await fault.revert())["closed"] == 1
    assert is_working(pairs.connect(address))


async def test_a_frozen_server_accepts_and_acknowledges_but_neither_answers_nor_closes(
    pairs: SocketPairs, make: FaultFactory, address: str
) -> None:
    old = pairs.connect(address)
    fault = make("frozen_server", hosts=address.removeprefix("::ffff:"), ports=SERVER_PORT)
    await fault.inject()
    new = pairs.connect(address)
    for pair in (old, new):
        pair.client.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000)
        pair.client.send(b"?")
        assert pair.server.recv(1) == b"?"
    old.server.send(b"!")
    new.server.close()
    assert [wait_for_error(pair.client) for pair in (old, new)] == [None, None]
    assert [is_silent(pair.client) for pair in (old, new)] == [True, True]
    assert (await fault.revert())["affected"] > 0
    assert is_working(pairs.connect(address))


async def test_a_server_that_freezes_as_it_starts_resets_old_connections_and_accepts_new_ones(
    pairs: SocketPairs, make: FaultFactory, address: str
) -> None:
    idle = pairs.connect(address)
    fault = make("frozen_server", hosts=address.removeprefix("::ffff:"), ports=SERVER_PORT, resetOpenConnections=True)
    await fault.inject()
    assert [wait_for_error(end) for end in idle] == [ConnectionResetError, ConnectionResetError]
    new = pairs.connect(address)
    new.server.send(b"!")
    assert is_silent(new.client)
    assert (await fault.revert())["closed"] == 1
    assert is_working(pairs.connect(address))


async def test_an_outage_resets_the_server_of_a_connection_that_is_opened_as_it_begins(
    pairs: SocketPairs, make: FaultFactory
) -> None:
    pool: list[SocketPair] = [pairs.connect(SERVER_IPV4)]

    def connect_until_refused_and_then_send() -> None:
        try:
            while len(pool) < MAX_POOL_SIZE:
                pool.append(pairs.connect(SERVER_IPV4))
        except OSError:
            for pair in reversed(pool):
                with contextlib.suppress(OSError):
                    pair.client.send(b"?")

    fault = make("packet_reject", hosts=SERVER_IPV4, ports=SERVER_PORT)
    await asyncio.gather(fault.inject(), asyncio.to_thread(connect_until_refused_and_then_send))
    assert all(wait_for_error(pair.server) is ConnectionResetError for pair in pool)


async def test_a_closed_idle_connection_is_an_effect_for_the_reaper_too(pairs: SocketPairs, make: FaultFactory) -> None:
    pairs.connect(SERVER_IPV4)
    fault = make("packet_reject", hosts=SERVER_IPV4)
    await fault.inject()
    assert fault.reap()["affected"] > 0


@pytest.mark.parametrize(
    "parameters",
    [
        {"excludePorts": SERVER_PORT},
        {"excludeHosts": SERVER_IPV4},
        {"hosts": SERVER_IPV6},
        {"hosts": SERVER_IPV4, "interface": "lo"},
        {"localPorts": SERVER_PORT},
        {"direction": "incoming"},
        {"rejectWith": "portUnreachable"},
    ],
    ids=str,
)
async def test_an_outage_leaves_other_idle_connections_open(
    pairs: SocketPairs, make: FaultFactory, parameters: dict[str, object]
) -> None:
    idle = pairs.connect(SERVER_IPV4)
    fault = make("packet_reject", **parameters)
    await fault.inject()
    assert "closed" not in await fault.revert()
    assert is_working(idle)


async def test_an_outage_closes_a_connection_that_no_stray_syn_reaches(
    hosts: TwoHosts, pairs: SocketPairs, make: FaultFactory
) -> None:
    idle = pairs.connect(SERVER_IPV4)
    hosts.run("nft", "add table inet strict { chain input { type filter hook input priority 0; iif lo drop; }; }")
    fault = make("packet_reject", hosts=SERVER_IPV4)
    await fault.inject()
    hosts.run("nft", "delete table inet strict")
    assert [wait_for_error(end) for end in idle] == [ConnectionAbortedError, ConnectionResetError]
    effect = await fault.revert()
    assert (effect["closed"], effect["affected"]) == (1, 1)


@pytest.mark.parametrize("kind", ["packet_reject", "dead_connections"])
async def test_a_large_pool_is_closed_completely(pairs: SocketPairs, make: FaultFactory, kind: str) -> None:
    pool = [pairs.connect(SERVER_IPV6) for _ in range(MAX_POOL_SIZE)]
    fault = make(kind, ports=SERVER_PORT)
    await fault.inject()
    assert {wait_for_error(pair.server) for pair in pool} == {ConnectionResetError}
    await fault.revert()
    assert None not in {wait_for_error(pair.client) for pair in pool}


async def test_a_stray_syn_alone_changes_nothing(pairs: SocketPairs) -> None:
    pair = pairs.connect(SERVER_IPV4)
    pairs.call_at_client(lambda: stray_syn.send_to_local_ends([pair.ends]))
    pairs.call_at_client(lambda: stray_syn.send_to_remote_ends([pair.ends]))
    assert is_working(pair)


async def test_a_failover_silences_only_the_old_connections(
    pairs: SocketPairs, make: FaultFactory, address: str
) -> None:
    old = pairs.connect(address)
    other = pairs.connect(address, SERVER_PORT + 1)
    fault = make("dead_connections", hosts=address.removeprefix("::ffff:"), ports=SERVER_PORT)
    await fault.inject()
    assert wait_for_error(old.server) is ConnectionResetError, "the server forgets the session"
    old.client.send(b"x")
    assert is_silent(old.client)
    new = pairs.connect(address)
    assert is_working(new)
    assert (await fault.revert())["connections"] == 1
    assert wait_for_error(old.client) is ConnectionAbortedError
    assert is_working(new)
    assert is_working(other)


async def test_keep_alive_notices_a_failover(pairs: SocketPairs, make: FaultFactory) -> None:
    client, _ = pairs.connect(SERVER_IPV4)
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT):
        client.setsockopt(socket.IPPROTO_TCP, option, 1)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    await make("dead_connections", ports=SERVER_PORT).inject()
    assert wait_for_error(client) is TimeoutError


async def test_a_new_connection_may_have_the_port_of_a_dead_one(pairs: SocketPairs, make: FaultFactory) -> None:
    old = pairs.connect(SERVER_IPV4)
    port = old.ends.local.port
    fault = make("dead_connections", ports=SERVER_PORT)
    await fault.inject()
    old.abort_client()
    new = pairs.connect(SERVER_IPV4, local_port=port)
    assert is_working(new)
    await fault.revert()
    assert is_working(new)


@pytest.mark.parametrize("lease_seconds", [60.0, 1.5])
async def test_the_reaper_closes_the_dead_connections(
    pairs: SocketPairs, make: FaultFactory, lease_seconds: float
) -> None:
    old_clients = [pairs.connect(address).client for address in TwoHosts.THERE]
    fault = make("dead_connections", ports=SERVER_PORT)
    await fault.inject(lease=lease_seconds)
    while lease_seconds < 60 and await fault.seen():  # noqa: ASYNC110 - the kernel sends no event
        await asyncio.sleep(0.1)
    assert select.select(old_clients, [], [], 0)[0] == []
    assert fault.reap()["affected"] > 0
    assert [wait_for_error(client) for client in old_clients] == [ConnectionAbortedError, ConnectionAbortedError]


async def test_a_failover_without_an_open_connection_affects_nothing(pairs: SocketPairs, make: FaultFactory) -> None:
    fault = make("dead_connections", ports=SERVER_PORT)
    await fault.inject()
    assert is_working(pairs.connect(SERVER_IPV4))
    assert (await fault.revert())["affected"] == 0
