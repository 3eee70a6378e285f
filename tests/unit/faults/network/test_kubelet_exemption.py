"""Tests of which faults need to spare the kubelet, and of how it is found on its node."""

from dataclasses import replace
from ipaddress import ip_address, ip_network

import pytest

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.network.kubelet_exemption import find_exemption, may_block_probes
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results.inventory import LocalNamespace, LocalService, NodeInventory, ServiceKind, ServiceListener
from raftchaos.faults.traffic import Client, SocketOwner, Traffic

POD = NetNamespace(1, "", pod="shop/web-1")
DATABASE = frozenset({Endpoint(ip_address("10.1.0.9"), 5432)})


def node_with(name: str, port: int) -> NodeInventory:
    """Return a node on which root runs a program that listens on a port, and a shell."""
    inode = netns.own_namespace().inode
    listeners = (ServiceListener(TcpAddress("::", port)),)
    program = LocalService(name=name, kind=ServiceKind.UNIT, namespace=inode, user_ids=(0,), listeners=listeners)
    shell = LocalService(name="sshd", kind=ServiceKind.UNIT, namespace=inode, user_ids=(0,))
    pod = LocalNamespace(inode=POD.inode, is_host=False, addresses=("10.1.0.5", "fd00::5"))
    return NodeInventory(boot_id="", services=(shell, program), namespaces=(pod,), container_networks=("10.1.0.0/24",))


@pytest.fixture(autouse=True)
def capable_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capabilities, "unsupported_reason", lambda _: None)


def test_only_a_fault_beyond_a_program_s_own_calls_may_block_a_probe() -> None:
    node = netns.own_namespace()
    all_programs = Traffic(Client(node), DATABASE)
    assert may_block_probes(POD, None)
    assert may_block_probes(POD, Traffic(Client(POD), None))
    assert may_block_probes(node, all_programs)
    assert not may_block_probes(POD, Traffic(Client(POD), DATABASE))
    assert not may_block_probes(node, replace(all_programs, client=Client(node, pids=frozenset({5}))))


@pytest.mark.parametrize(("name", "port"), [("k3s", 10_250), ("kubelet", 20_250)])
def test_a_pod_spares_its_own_probes_and_a_node_those_of_all_pods(name: str, port: int) -> None:
    in_pod = find_exemption(POD, node_with(name, port))
    on_node = find_exemption(netns.own_namespace(), node_with(name, port))
    assert in_pod is not None
    assert on_node is not None
    assert in_pod.kubelet == SocketOwner(uids=(0,))
    assert in_pod.pod_networks == (ip_network("10.1.0.5"), ip_network("fd00::5"))
    assert on_node.pod_networks == (ip_network("10.1.0.0/24"),)


def test_nothing_is_spared_without_a_kubelet() -> None:
    assert find_exemption(POD, node_with("nginx", 80)) is None
