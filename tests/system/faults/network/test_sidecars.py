"""Tests that faults act behind the sidecar of a mesh, which leaves the way to the sidecar open.

As in Istio and Linkerd, NAT leads the calls of all other users to the sidecar. This one answers after a timeout.
"""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.discovery.inventory import NamespaceSnapshot, NodeReader
from raftchaos.faults.discovery.sidecars import find_sidecar
from raftchaos.faults.discovery.watch import watch_node
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.observation.capture import PacketCapture
from raftchaos.faults.rules.observation_rules import WatchedSockets
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.selection import target_resolver
from raftchaos.faults.spec.resolved import Pod
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.probes.service.ipc import ReportRequest
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.processes.cluster_driver import wait_until

pytestmark = pytest.mark.root

POD = Pod("shop", "web", "uid-1", "app", "here")
V4, V6 = TwoHosts.THERE
SIDECAR_PORT = 15_001
SIDECAR_UID = 1337
BYPASSED_PORT = PORT + 2
SIDECAR = f"""
import os, socket, socketserver

class Relay(socketserver.BaseRequestHandler):
    def handle(self):
        host = "{V4}" if self.client_address[0].startswith("::ffff:") else "{V6}"
        server = None
        while data := self.request.recv(64):
            try:
                server = server or socket.create_connection((host, {PORT}), 1)
                server.sendall(data)
                self.request.sendall(server.recv(64) or b"fallback")
            except OSError:
                server = None
                self.request.sendall(b"fallback")

class Server(socketserver.ThreadingTCPServer):
    address_family = socket.AF_INET6

socket.getaddrinfo("{V4}", 0)  # This imports a codec, which the new user may not be able to read.
os.setuid({SIDECAR_UID})
server = Server(("::", {SIDECAR_PORT}), Relay)
print("ready", flush=True)
server.serve_forever()
"""
MESH_RULES = f"""
table inet mesh {{
    chain out {{
        type nat hook output priority -100;
        meta skuid != {SIDECAR_UID} tcp dport {PORT} redirect to :{SIDECAR_PORT}
    }}
}}
"""


def call(hosts: TwoHosts, address: str = V4, port: int = PORT) -> str:
    return str(hosts.measure("connect", host=address, port=port, timeout=5 if port == PORT else 0.5)["outcome"])


def connect(hosts: TwoHosts) -> socket.socket:
    return netns.call_in(netns.named_namespace(hosts.here), lambda: socket.create_connection((V4, PORT), 5))


def exchange(connection: socket.socket) -> bytes:
    connection.sendall(b"hello")
    return connection.recv(64)


@pytest.fixture
def meshed(hosts: TwoHosts) -> TwoHosts:
    """The hosts, of which `here` has a sidecar that has relayed a call of each IP version."""
    sidecar = hosts.start("ip", "netns", "exec", hosts.here, "/usr/bin/python3", "-c", SIDECAR)
    assert hosts.line(sidecar) == "ready"
    hosts.run("nft", "-f", "-", text=MESH_RULES)
    assert [call(hosts, V4), call(hosts, V6)] == ["hello", "hello"]
    return hosts


@pytest.fixture
async def in_pod(
    meshed: TwoHosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Callable[..., FaultDriver]]:
    """A factory of faults in the pod. Teardown checks that no rules are left behind."""
    namespace = replace(netns.named_namespace(meshed.here), pod=str(POD))
    monkeypatch.setattr(target_resolver, "resolve_namespaces", lambda *_: [namespace])
    proxy = ProxySupervisor(tmp_path / "proxy", SystemClock())
    before = meshed.look()
    faults: list[FaultDriver] = []

    def make_fault(name: str, **parameters: Any) -> FaultDriver:
        driver = FaultDriver(name, parameters, tmp_path, node=NodeContext("here", (), pods=(POD,)))
        driver.fault = build_fault(Host(proxy, tmp_path), name)
        faults.append(driver)
        return driver

    await proxy.start()
    try:
        yield make_fault
        for fault in faults:
            await fault.revert()
    finally:
        await proxy.stop()
    assert meshed.look() == before


@pytest.mark.parametrize("name", ["partition", "packet_reject", "frozen_server"])
@pytest.mark.parametrize(("address", "dependency"), [(V4, f"{V4}:{PORT}"), (V6, f"[{V6}]:{PORT}")])
async def test_the_sidecar_answers_in_place_of_the_dependency(
    meshed: TwoHosts, in_pod: Callable[..., FaultDriver], name: str, address: str, dependency: str
) -> None:
    fault = in_pod(name, dependency=dependency)
    await fault.inject()
    assert call(meshed, address) == "fallback"
    assert (await fault.revert())["affected"] > 0
    assert call(meshed, address) == "hello"


async def test_a_call_that_bypasses_the_sidecar_is_affected_too(
    meshed: TwoHosts, in_pod: Callable[..., FaultDriver]
) -> None:
    await in_pod("partition").inject()
    assert (call(meshed), call(meshed, port=BYPASSED_PORT)) == ("fallback", "TimeoutError")


@pytest.mark.parametrize("name", ["packet_reject", "dead_connections"])
async def test_only_the_outer_leg_of_an_open_connection_is_lost(
    meshed: TwoHosts, in_pod: Callable[..., FaultDriver], name: str
) -> None:
    with connect(meshed) as connection:
        assert exchange(connection) == b"hello"
        await in_pod(name, dependency=f"{V4}:{PORT}").inject()
        assert exchange(connection) == b"fallback"


async def test_the_proxy_gets_each_call_once(meshed: TwoHosts, in_pod: Callable[..., FaultDriver]) -> None:
    with connect(meshed) as connection:
        assert exchange(connection) == b"hello"
        fault = in_pod("latency", dependency=f"{V4}:{PORT}", latencyMs=3000)
        await fault.inject()
        assert await asyncio.to_thread(exchange, connection) == b"fallback"
    assert await asyncio.to_thread(call, meshed) == "fallback"
    effect = await fault.revert()
    assert (effect["affected"], effect["closed_before"]) == (1, 1)


def test_a_sidecar_that_calls_other_addresses_hides_the_dependency(meshed: TwoHosts) -> None:
    namespace = netns.named_namespace(meshed.here)
    virtual_address = "10.77.0.200"
    assert call(meshed, virtual_address) == "hello"
    service = {Endpoint(ip_address(virtual_address), PORT)}
    assert find_sidecar(namespace, service) is None
    sidecar = find_sidecar(namespace, {*service, Endpoint(ip_address(V4), PORT)})
    assert sidecar is not None
    assert (sidecar.ports, sidecar.uids) == ({SIDECAR_PORT}, (SIDECAR_UID,))


def test_a_namespace_without_translations_has_no_sidecar(hosts: TwoHosts) -> None:
    assert find_sidecar(netns.named_namespace(hosts.here)) is None


async def test_discovery_counts_a_connection_once(meshed: TwoHosts, monkeypatch: pytest.MonkeyPatch) -> None:
    def read_only_the_pod(reader: NodeReader) -> dict[int, NamespaceSnapshot]:
        processes = filter(None, map(reader.read_process, netns.list_processes(netns.named_namespace(meshed.here))))
        pod = NamespaceSnapshot({process.pid: process for process in processes})
        return {reader.own_namespace: NamespaceSnapshot(), meshed.inode: pod}

    monkeypatch.setattr(NodeReader, "read_namespaces", read_only_the_pod)
    script = f"import socket, time; s = socket.create_connection(('{V4}', {PORT})); s.send(b'?'); s.recv(9)"
    script += "; print('ready', flush=True); time.sleep(60)"
    assert meshed.line(meshed.start("ip", "netns", "exec", meshed.here, "/usr/bin/python3", "-c", script)) == "ready"
    inventory = await asyncio.to_thread(watch_node, 0.5)
    assert sum(each.open_connections for each in inventory.calls if each.namespace == meshed.inode) == 1


def test_an_observer_counts_a_call_once(meshed: TwoHosts) -> None:
    namespace = netns.named_namespace(meshed.here)
    request = ReportRequest(listening_ports=frozenset(), dependency=frozenset({(ip_address(V4).packed, PORT)}))
    sockets = WatchedSockets(None, frozenset(), find_sidecar(namespace))
    capture = PacketCapture(namespace, request)
    try:
        wait_until(lambda: capture.watch(sockets) or capture.sockets, 30, "the packets are copied")
        assert [call(meshed) for _ in range(3)] == ["hello"] * 3
        links = []

        def count_calls() -> int:
            links.extend(link for link in capture.report(request).links if link.role is LinkRole.DEPENDENCY)
            return sum(link.calls for link in links)

        wait_until(lambda: count_calls() >= 6, 10, "the calls are counted", 0.2)
        assert (count_calls(), sum(link.attempts for link in links)) == (6, 3)
    finally:
        capture.close()
