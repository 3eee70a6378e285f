"""Tests the check of new addresses against real sockets, and the way in which its result reaches a restarted peer."""

import socket

import pytest

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.node.joining.handover import SOCKET_VARIABLE, Handover, send_handover
from raftchaos.node.proxies.port_check import ListenAddress, Listener, proxy_listeners, reserve_ports
from raftchaos.node.proxies.proxy_config import ProxyConfig
from raftchaos.proxy.control.listening import listen_on


def listener(owner: str, address: str) -> Listener:
    return Listener(owner, ListenAddress.resolve(address))


@pytest.mark.parametrize("first_host", ["127.0.0.1", "127.0.0.2", "0.0.0.0", "[::]"])
@pytest.mark.parametrize("second_host", ["localhost", "127.0.0.2", "0.0.0.0", "[::]"])
def test_addresses_overlap_exactly_if_the_kernel_refuses_the_second(first_host: str, second_host: str) -> None:
    port = free_port()
    first = f"{first_host}:{port}"
    second = f"{second_host}:{port}"
    is_refused = False
    with listen_on(first):
        try:
            listen_on(second).close()
        except HostEnvironmentError:
            is_refused = True
    assert ListenAddress.resolve(first).overlaps(ListenAddress.resolve(second)) == is_refused


def test_two_own_ports_can_be_swapped() -> None:
    first = f"127.0.0.1:{free_port()}"
    second = f"127.0.0.1:{free_port()}"
    own_addresses = [ListenAddress.resolve(first), ListenAddress.resolve(second)]
    with listen_on(first), listen_on(second):
        assert reserve_ports([listener("a", second), listener("b", first)], own_addresses) == []


def test_an_own_port_cannot_move_to_a_foreign_host_or_onto_another_program() -> None:
    port = free_port()
    own_addresses = [ListenAddress.resolve(f"127.0.0.1:{port}")]
    with listen_on(f"127.0.0.1:{port}"):
        assert reserve_ports([listener("a", f"0.0.0.0:{port}")], own_addresses) == []
        with pytest.raises(HostEnvironmentError, match=r"a cannot listen on 192\.0\.2\.9"):
            reserve_ports([listener("a", f"192.0.2.9:{port}")], own_addresses)
        with listen_on(f"127.0.0.2:{port}"), pytest.raises(HostEnvironmentError, match="another program listens"):
            reserve_ports([listener("a", f"0.0.0.0:{port}")], own_addresses)


def test_a_proxy_that_asks_for_any_port_keeps_its_present_one() -> None:
    address = f"127.0.0.1:{free_port()}"
    configs = [ProxyConfig("a", "127.0.0.1:0", "127.0.0.1:0", "db:1"), ProxyConfig("b", address, address, "db:1")]
    with pytest.raises(HostEnvironmentError, match="cannot share a port"):
        reserve_ports(proxy_listeners(configs, {"a": address}), [ListenAddress.resolve(address)])


def test_a_refusal_leaves_no_port_reserved() -> None:
    address = f"127.0.0.1:{free_port()}"
    with pytest.raises(HostEnvironmentError):
        reserve_ports([listener("a", address), listener("b", "192.0.2.9:0")], [])
    listen_on(address).close()


def test_a_port_stays_reserved_from_the_check_until_the_start_releases_it(monkeypatch: pytest.MonkeyPatch) -> None:
    address = f"127.0.0.1:{free_port()}"
    config = {"label": {"long": "x" * 100_000}}  # The kernel splits a message of this size.
    peer_end, check_end = socket.socketpair()
    (reservation,) = reserve_ports([listener("a", address)], [])
    monkeypatch.setenv(SOCKET_VARIABLE, str(check_end.detach()))
    with reservation:
        send_handover(config, [reservation])
    with pytest.raises(HostEnvironmentError, match="in use"):
        listen_on(address)
    monkeypatch.setenv(SOCKET_VARIABLE, str(peer_end.detach()))
    handover = Handover.receive()
    assert (handover.config, handover.has_reserved(address)) == (config, True)
    handover.release(address)
    listen_on(address).close()
