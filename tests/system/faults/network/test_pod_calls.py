"""Tests of faults on a pod's outgoing calls, as the pod's clients see them.

The pod is a network namespace, and the provider that it calls runs in another one.
"""

import asyncio
import contextlib
import http.client
import select
import socket
import ssl
import threading
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from raftchaos.cli.commands import proxy as command
from raftchaos.common.errors import Refused
from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.netstack import netns
from raftchaos.faults.redirect import plan as redirect_plan
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.selection import host_resolver, target_resolver
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import TwoHosts
from tests.support.processes.cluster_driver import wait_until

pytestmark = pytest.mark.root

PAY = "api.pay.example"
MAIL = "api.mail.example"
OTHER = "other.example"
"""A host name that the init container does not know, unlike `PAY` and `MAIL`."""
POD = Pod("shop", "web", "uid-1", "app", "here")
V4, V6 = TwoHosts.THERE


class ProviderHandler(BaseHTTPRequestHandler):
    """A handler that responds with 200, after N seconds for the path /N."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        time.sleep(float(self.path[1:] or 0))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


class ProviderServer(ThreadingHTTPServer):
    address_family = socket.AF_INET6

    def server_bind(self) -> None:
        self.socket.bind(self.server_address)  # Skip the base class's name lookup.

    def handle_error(self, *_: object) -> None:
        """Ignore errors, because faults break connections."""


class PodEnvironment:
    """A pod with its init container, and the peer on its node."""

    def __init__(self, hosts: TwoHosts, folder: Path, provider: Path) -> None:
        self.hosts = hosts
        self.namespace = netns.named_namespace(hosts.here)
        self.volume = redirect_plan.certificate_volume(POD)
        self.volume.mkdir(parents=True)
        result = CliRunner().invoke(
            command.trust, [PAY, MAIL, "--volume", str(self.volume), "--ca-file", str(provider)]
        )
        assert result.exit_code == 0, result.exception
        # Loading the certificates can take a second, which is as long as the proxy waits for a handshake to begin.
        self.context = ssl.create_default_context(cafile=self.volume / "trusted" / "ca-certificates.crt")
        self.context.set_alpn_protocols(["http/1.1"])
        self.pinned_context = ssl.create_default_context(cafile=provider)
        self.host = Host(ProxySupervisor(folder / "proxy", SystemClock()), folder)
        self.faults: list[FaultDriver] = []
        self.connections = contextlib.ExitStack()

    def fault(self, name: str, external_host: str = PAY, **parameters: Any) -> FaultDriver:
        node = NodeContext("here", (), pods=(POD,))
        driver = FaultDriver(name, {"externalHost": external_host, **parameters}, self.host.data_dir, node=node)
        driver.fault = build_fault(self.host, name)
        self.faults.append(driver)
        return driver

    def connect(self, host: str = PAY, address: str = V4, *, pinned: bool = False) -> http.client.HTTPConnection:
        """Connect with the certificates that the init container wrote, or only the provider's if `pinned`."""
        context = self.pinned_context if pinned else self.context
        connection = http.client.HTTPConnection(host)
        self.connections.callback(connection.close)
        with netns.call_in(self.namespace, lambda: socket.create_connection((address, 443), 10)) as sock:
            connection.sock = context.wrap_socket(sock, server_hostname=host)
        return connection

    def request(self, host: str = PAY, address: str = V4, *, pinned: bool = False) -> int:
        with contextlib.closing(self.connect(host, address, pinned=pinned)) as connection:
            return get_status(connection)


def get_status(connection: http.client.HTTPConnection, path: str = "/") -> int:
    connection.request("GET", path)
    with connection.getresponse() as response:
        response.read()
        return response.status


def is_closed(connection: http.client.HTTPConnection, seconds: float = 0) -> bool:
    """Check whether a connection is closed in the way that a connection pool does."""
    return bool(select.select([connection.sock], [], [], seconds)[0])


@pytest.fixture
def provider(hosts: TwoHosts, tmp_path: Path) -> Iterator[Path]:
    """Run the provider, and yield the file with its certificate."""
    file = tmp_path / "provider.pem"
    file.write_bytes(b"".join(create_server_certificate([PAY, MAIL, OTHER])))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(file)
    with netns.call_in(
        netns.named_namespace(hosts.there), lambda: ProviderServer(("::", 443), ProviderHandler)
    ) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield file
        server.shutdown()


@pytest.fixture
async def world(
    hosts: TwoHosts, provider: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[PodEnvironment]:
    """A pod and its peer. Teardown checks that no rules and no keys are left behind."""
    monkeypatch.setattr(redirect_plan, "KUBELET_PODS_DIRECTORY", tmp_path / "pods")
    monkeypatch.setattr(
        target_resolver, "resolve_namespaces", lambda *_: [replace(netns.named_namespace(hosts.here), pod=str(POD))]
    )
    monkeypatch.setattr(host_resolver, "resolve_names_blocking", lambda _: [ip_network(V4)])
    environment = PodEnvironment(hosts, tmp_path, provider)
    before = hosts.look()
    assert isinstance(environment.host.proxy, ProxySupervisor)
    await environment.host.proxy.start()
    try:
        with environment.connections:
            yield environment
        for fault in environment.faults:
            await fault.revert()
    finally:
        await environment.host.proxy.stop()
    assert hosts.look() == before
    assert not list(environment.host.data_dir.glob("faults/*"))


async def test_only_calls_to_the_host_fail(world: PodEnvironment) -> None:
    assert world.request() == 200
    pay = world.fault("http_error", statusCode=503)
    mail = world.fault("rate_limit", MAIL, requestsPerSecond=0.01)
    await pay.inject()
    assert [world.request(), world.request(address=V6)] == [503, 503]
    assert [world.request(host, address, pinned=True) for host in (MAIL, OTHER) for address in (V4, V6)] == [200] * 4
    await mail.inject()
    pooled = world.connect(MAIL)
    assert ({get_status(pooled) for _ in range(3)}, world.request(), world.request(OTHER)) == ({200, 429}, 503, 200)
    assert (await pay.revert())["affected"] == 3
    assert (get_status(pooled), world.request(pinned=True)) == (429, 200)


@pytest.mark.parametrize("ended_host", [PAY, MAIL])
async def test_the_end_of_one_redirect_spares_the_connections_of_another(
    world: PodEnvironment, ended_host: str
) -> None:
    """One of the two proxies accepts all connections to the port, and passes those of the other host on."""
    faults = {host: world.fault("http_error", host, statusCode=503) for host in (PAY, MAIL)}
    for fault in faults.values():
        await fault.inject()
    (remaining_host,) = faults.keys() - {ended_host}
    pooled = world.connect(remaining_host)
    assert get_status(pooled) == 503
    await faults[ended_host].revert()
    assert get_status(pooled) == 503


async def test_a_pool_loses_its_idle_connections_and_no_call(world: PodEnvironment) -> None:
    idle = world.connect()
    busy = world.connect()
    redirect = world.fault("redirect", speaksHttp=True)
    assert get_status(idle) == get_status(busy) == 200
    await asyncio.sleep(0.05)  # The kernel's clock for connections is coarse.
    busy.request("GET", "/0.2")
    _, status = await asyncio.gather(redirect.inject(), asyncio.to_thread(lambda: busy.getresponse().status))
    assert status == 200
    assert await asyncio.to_thread(lambda: is_closed(idle, 10) and is_closed(busy, 10))
    opened_during_fault = [world.connect(), world.connect(OTHER)]
    assert [get_status(connection) for connection in opened_during_fault] == [200, 200]
    await asyncio.sleep(0.05)
    opened_during_fault[0].request("GET", "/0.2")
    response = asyncio.create_task(asyncio.to_thread(lambda: opened_during_fault[0].getresponse().status))
    await redirect.drain()
    effect = await redirect.revert()
    assert (await response, [is_closed(connection, 10) for connection in opened_during_fault]) == (200, [True, True])
    assert (effect["closed_before"], "not_redirected" in effect) == (2, False)


async def test_a_call_to_another_host_ends_the_redirect_unless_it_is_https(world: PodEnvironment) -> None:
    fault = world.fault("http_error", statusCode=503, speaksHttp=True)
    await fault.inject()
    # The pinning client names no protocol in its handshake, so the server is asked.
    assert (world.request(), world.request(OTHER), world.request(OTHER, pinned=True)) == (503, 200, 200)
    world.pinned_context.set_alpn_protocols(["postgresql"])
    with pytest.raises(ConnectionError):
        world.request(OTHER, pinned=True)
    (reason,) = await fault.wait_ended()
    assert "neither HTTP nor HTTPS" in str(reason)
    assert (await fault.revert())[MissCause.NOT_HTTP_AS_STATED] == 1


async def test_the_run_reports_connections_that_escape_the_fault(world: PodEnvironment) -> None:
    unknown = world.connect(address=V6)
    fault = world.fault("http_error", statusCode=503)
    await fault.inject()
    assert await asyncio.to_thread(get_status, unknown) == 200
    coverage = Coverage.from_effect(await fault.revert())
    assert coverage.could_not_be_affected == (Miss(MissCause.OUTBOUND_NOT_REDIRECTED, 1),)
    assert get_status(unknown) == 200


async def test_without_the_init_container_only_faults_that_need_no_decryption_work(world: PodEnvironment) -> None:
    with pytest.raises(Refused, match=f"shop/web does not trust a raftchaos certificate for {OTHER}"):
        world.fault("http_error", OTHER).resolve()
    await world.fault("latency", OTHER, latencyMs=100).inject()
    began = time.monotonic()
    assert (world.request(OTHER, pinned=True), time.monotonic() - began > 0.1) == (200, True)


async def test_a_pod_that_pins_the_certificate_reaches_its_provider_and_the_run_reports_it(
    world: PodEnvironment,
) -> None:
    fault = world.fault("http_error", statusCode=503)
    await fault.inject()
    with pytest.raises(ssl.SSLCertVerificationError):
        world.request(pinned=True)
    async with asyncio.timeout(10):
        while not (await fault.effects()).get("pinned_certificate"):  # noqa: ASYNC110 - another process counts it
            await asyncio.sleep(0.02)
    assert [world.request(pinned=True) for _ in range(3)] == [200] * 3
    coverage = Coverage.from_effect(await fault.revert())
    assert Miss(MissCause.PINNED_CERTIFICATE, 4) in coverage.could_not_be_affected


async def test_the_sidecar_of_a_mesh_gets_each_call_first_and_once(world: PodEnvironment) -> None:
    """Like Istio's sidecar, this one intercepts all connections except those of its own user."""
    rule = "meta skuid != 1337 tcp dport 443 counter redirect to :15001"
    chain = f"chain out {{ type nat hook output priority -100; {rule}; }}"
    socat = "sh", "-c", f"exec socat -d -d TCP-LISTEN:15001,fork TCP:{V4}:443 2>&1"
    sidecar = world.hosts.start("ip", "netns", "exec", world.hosts.here, "setpriv", "--reuid=1337", *socat)
    assert "listening" in world.hosts.line(sidecar)
    world.hosts.run("nft", "-f", "-", text=f"table ip mesh {{\n{chain}\n}}")
    await world.fault("http_modify", statusCode=299).inject()
    assert (world.request(), world.request(OTHER), "counter packets 2 " in world.hosts.nft()) == (299, 200, True)
    world.hosts.run("nft", "delete", "table", "ip", "mesh")


async def test_handshakes_fail(world: PodEnvironment) -> None:
    await world.fault("tls_handshake", problem="expired").inject()
    with pytest.raises(ssl.SSLCertVerificationError, match="expired"):
        world.request()
    assert world.request(OTHER) == 200


async def test_the_proxy_verifies_the_service_and_rejects_clients_outside_the_pod(world: PodEnvironment) -> None:
    (world.volume / "keys" / "authorities").write_bytes(create_server_certificate([PAY])[1])
    await world.fault("latency", latencyMs=1).inject()
    with pytest.raises((OSError, http.client.HTTPException)):
        world.request()
    (proxy,) = (await world.host.proxy.proxies()).values()
    proxy_address = TwoHosts.HERE[0], int(proxy.listen.rpartition(":")[2])
    with pytest.raises(ConnectionRefusedError):
        netns.call_in(netns.named_namespace(world.hosts.there), lambda: socket.create_connection(proxy_address, 10))


@pytest.mark.parametrize("linked", ["keys", f"keys/{PAY}.pem"])
async def test_a_link_in_the_volume_leads_to_no_key_of_the_node(
    world: PodEnvironment, linked: str, tmp_path: Path
) -> None:
    (world.volume / linked).rename(tmp_path / "of-the-node")
    (world.volume / linked).symlink_to(tmp_path / "of-the-node")
    with pytest.raises(Refused, match="does not trust a raftchaos certificate"):
        world.fault("http_error").resolve()


async def test_the_lease_and_the_undo_plan_end_a_fault_without_the_main_process(world: PodEnvironment) -> None:
    before = world.hosts.look()
    fault = world.fault("http_error", statusCode=503)
    await fault.inject(lease=4)
    pooled = world.connect(OTHER)
    assert (get_status(pooled), world.request()) == (200, 503)
    wait_until(lambda: world.hosts.look() == before, 20, "the lease has ended")
    assert world.request(pinned=True) == 200
    assert fault.reap()["affected"] == 1
    assert (is_closed(pooled), world.hosts.look(), list(world.host.data_dir.glob("faults/*"))) == (True, before, [])
