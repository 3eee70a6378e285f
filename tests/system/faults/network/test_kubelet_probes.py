"""Tests that packet faults spare the kubelet's probes, and no other client that has the kubelet's address.

The pod is the namespace `here`, and its node is `there`. The kubelet is a user on that node.
"""

import socket
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.system.clock import SystemClock
from raftchaos.common.system.users import User, create_tcp_socket_as
from raftchaos.faults.base import Host
from raftchaos.faults.netstack import netns
from raftchaos.faults.network import nft_fault
from raftchaos.faults.network.kubelet_exemption import KubeletExemption
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.traffic import SocketOwner
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.host.fault_driver import NODE, FaultDriver
from tests.support.host.network_meter import address_family
from tests.support.host.network_namespaces import PORT, TwoHosts

pytestmark = pytest.mark.root

KUBELET = User(4001, 4001)
CLIENT = User(4002, 4002)
TIMEOUT_SECONDS = 1.0
FAULTS = [
    ("partition", {}),
    ("partition", {"localPorts": [PORT]}),
    ("partition", {"hosts": list(TwoHosts.THERE)}),
    ("packet_loss", {"percent": 100}),
    ("packet_reject", {"protocol": "tcp"}),
    ("network_delay", {"delayMs": 3000, "interface": "wire"}),
]


@pytest.fixture
async def in_pod(
    hosts: TwoHosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Callable[..., FaultDriver]]:
    """A factory of faults in the pod. Teardown checks that neither the pod nor the node keeps a rule."""
    hosts.serve(hosts.here, list(TwoHosts.HERE))
    node = netns.named_namespace(hosts.there)
    exemption = KubeletExemption(node, SocketOwner(uids=(KUBELET.uid,)), tuple(map(ip_network, TwoHosts.HERE)))
    monkeypatch.setattr(nft_fault, "find_exemption", lambda *_: exemption)
    before = hosts.look(), hosts.look(hosts.there)
    faults: list[FaultDriver] = []

    def make_fault(name: str, **parameters: Any) -> FaultDriver:
        driver = FaultDriver(name, {"namespace": {"name": hosts.here}, **parameters}, tmp_path)
        driver.fault = build_fault(Host(FakeDataPlane(SystemClock()), tmp_path, kubernetes_node="node"), name)
        faults.append(driver)
        return driver

    yield make_fault
    for fault in faults:
        await fault.revert()
    assert (hosts.look(), hosts.look(hosts.there)) == before


def connect(hosts: TwoHosts, user: User, address: str, source_port: int = 0) -> socket.socket:
    sock = netns.call_in(
        netns.named_namespace(hosts.there), lambda: create_tcp_socket_as(user, address_family(address))
    )
    try:
        sock.settimeout(TIMEOUT_SECONDS)
        sock.bind(("", source_port))
        sock.connect((address, PORT))
    except OSError:
        sock.close()
        raise
    return sock


def echoes(sock: socket.socket) -> bool:
    try:
        sock.sendall(b"hello")
        return sock.recv(16) == b"hello"
    except OSError:
        return False


def reaches(hosts: TwoHosts, user: User, address: str, source_port: int = 0) -> bool:
    try:
        with connect(hosts, user, address, source_port) as sock:
            return echoes(sock)
    except OSError:
        return False


@pytest.mark.parametrize(("name", "parameters"), FAULTS)
async def test_only_the_kubelet_reaches_the_pod(
    hosts: TwoHosts, in_pod: Callable[..., FaultDriver], name: str, parameters: dict[str, Any]
) -> None:
    await in_pod(name, **parameters).inject()
    hosts.run("ip", "neighbor", "flush", "all")  # IPv6 then needs its neighbor discovery.
    assert [reaches(hosts, KUBELET, address) for address in TwoHosts.HERE] == [True, True]
    assert [reaches(hosts, CLIENT, address) for address in TwoHosts.HERE] == [False, False]


@pytest.mark.parametrize("name", ["partition", "packet_reject", "dead_connections"])
@pytest.mark.parametrize("address", TwoHosts.HERE)
async def test_a_probe_that_is_under_way_goes_on(
    hosts: TwoHosts, in_pod: Callable[..., FaultDriver], name: str, address: str
) -> None:
    with connect(hosts, KUBELET, address) as probe, connect(hosts, CLIENT, address) as request:
        probe.sendall(b"hello")
        await in_pod(name, ports=["1024-65535"]).inject()
        assert (probe.recv(16), echoes(probe), echoes(request)) == (b"hello", True, False)


async def test_a_client_with_the_port_of_an_earlier_probe_is_affected(
    hosts: TwoHosts, in_pod: Callable[..., FaultDriver]
) -> None:
    address, _ = TwoHosts.HERE
    await in_pod("partition").inject()
    with connect(hosts, KUBELET, address) as probe:
        _, port = probe.getsockname()
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, (1).to_bytes(4, "little") + bytes(4))
    with pytest.raises(TimeoutError):
        connect(hosts, CLIENT, address, port)


async def test_without_the_safeguard_the_probes_fail_too(hosts: TwoHosts, in_pod: Callable[..., FaultDriver]) -> None:
    fault = in_pod("partition")
    fault.node = replace(NODE, disabled_safeguards=("kubeletProbes",))
    await fault.inject()
    assert not reaches(hosts, KUBELET, TwoHosts.HERE[0])
