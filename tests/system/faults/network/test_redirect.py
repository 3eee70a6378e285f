"""Tests of the redirect by address, as real clients and servers see it.

The clients' namespace is selected as a pod, so that this process can open the connections.
"""

import asyncio
import contextlib
import os
import select
import signal
import socket
import socketserver
import ssl
import threading
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from functools import partial
from http.server import BaseHTTPRequestHandler
from ipaddress import ip_network
from pathlib import Path
from typing import Any

import psycopg
import pymysql
import pytest

from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.system.clock import SystemClock
from raftchaos.common.system.users import User, create_tcp_socket_as
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.netstack import netns, sock_diag
from raftchaos.faults.redirect import tables
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.selection import host_resolver, target_resolver
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.network_namespaces import TwoHosts
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs
from tests.support.services import real_servers
from tests.support.tls.server_certificates import write_certificate

pytestmark = pytest.mark.root

V4, V6 = TwoHosts.THERE
PORT = 8080
POD = Pod("shop", "web", "uid-1", "app", "here", (PORT,))
PROVIDER = f"{V4}:{PORT}"
SHOP = User(2001, 3001)


class EchoAddress(BaseHTTPRequestHandler):
    """Responds with the client's address as the reason phrase."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response_only(200, self.client_address[0].removeprefix("::ffff:"))
        self.send_header("Content-Length", "0")
        self.end_headers()


class Provider(socketserver.ThreadingTCPServer):
    address_family = socket.AF_INET6
    daemon_threads = True


class Node:
    """The clients' namespace, with a real proxy process."""

    def __init__(self, hosts: TwoHosts, folder: Path) -> None:
        self.hosts = hosts
        self.proxy = ProxySupervisor(folder / "proxy", SystemClock())
        self.host = Host(self.proxy, folder)
        self.faults: list[FaultDriver] = []
        self.resources = contextlib.ExitStack()
        self.original_rules = hosts.look()

    def open[T](self, create: Callable[[], contextlib.AbstractContextManager[T]]) -> T:
        """Open a connection or start a server in the namespace, until the end of the test."""
        return netns.call_in(netns.named_namespace(self.hosts.here), lambda: self.resources.enter_context(create()))

    def connect(self, address: str = V4, port: int = PORT, source: str = "") -> socket.socket:
        return self.open(lambda: socket.create_connection((address, port), 10, (source, 0)))

    def fault(self, name: str, address: str = PROVIDER, **parameters: Any) -> FaultDriver:
        return self.inbound_fault(name, externalHost=address, **parameters)

    def inbound_fault(self, name: str, **parameters: Any) -> FaultDriver:
        driver = FaultDriver(name, parameters, self.host.data_dir, node=NodeContext("here", (), pods=(POD,)))
        driver.fault = build_fault(self.host, name)
        driver.key = f"task/1/{len(self.faults)}/here/1#0"
        self.faults.append(driver)
        return driver

    def signal_proxy(self, number: int) -> None:
        assert self.proxy.pid is not None
        os.kill(self.proxy.pid, number)

    def connect_as(self, user: User, port: int = PORT) -> socket.socket:
        connection = self.open(lambda: create_tcp_socket_as(user, socket.AF_INET))
        connection.settimeout(10)
        connection.connect((V4, port))
        return connection

    def load_firewall(self, *output_rules: str, priority: int = 0) -> None:
        chain = f"chain output {{ type filter hook output priority {priority}; {'; '.join(output_rules)}; }}"
        self.hosts.run("nft", "-f", "-", text=f"table inet firewall {{\n{chain}\n}}")
        self.original_rules = self.hosts.look()

    def list_translated(self) -> str:
        return "".join(self.hosts.run("conntrack", "-L", "--dst-nat", "-f", family) for family in ("ipv4", "ipv6"))

    def is_clean(self) -> bool:
        return self.hosts.look() == self.original_rules

    async def wait_until_clean(self) -> None:
        await until(self.is_clean)


async def until(condition: Callable[[], bool]) -> None:
    await asyncio.to_thread(wait_until, condition, 20, "the condition holds")


def ask(connection: socket.socket, request: str = "GET / HTTP/1.1\r\nHost: provider\r\n") -> str:
    """Send a request, and return the first line of the response."""
    connection.sendall(f"{request}\r\n".encode())
    return connection.recv(4096).decode().splitlines()[0].removeprefix("HTTP/1.1 ")


def is_closed(connection: Any) -> bool:
    return bool(select.select([connection], [], [], 0)[0])


@pytest.fixture
async def node(hosts: TwoHosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    """A node and a provider on the other host. Teardown checks that no rule is left."""
    namespace = replace(netns.named_namespace(hosts.here), pod=str(POD))
    monkeypatch.setattr(target_resolver, "resolve_namespaces", lambda *_: [namespace])
    node = Node(hosts, tmp_path)
    await node.proxy.start()
    try:
        provider = netns.call_in(netns.named_namespace(hosts.there), lambda: Provider(("::", PORT), EchoAddress))
        with provider, node.resources:
            threading.Thread(target=provider.serve_forever, args=(0.05,), daemon=True).start()
            node.resources.callback(provider.shutdown)
            yield node
        await until(lambda: node.proxy.ready)
        for fault in node.faults:
            await fault.revert()
        await node.wait_until_clean()
    finally:
        await node.proxy.stop()


@pytest.mark.parametrize(
    ("address", "selected", "other", "source"), [(V4, PROVIDER, V6, "10.77.0.9"), (V6, f"[{V6}]:{PORT}", V4, "fd77::9")]
)
async def test_faults_share_a_redirect_and_the_server_sees_the_usual_source(
    node: Node, address: str, selected: str, other: str, source: str
) -> None:
    require_programs("conntrack")
    node.hosts.run("ip", "addr", "add", source, "dev", "wire", "nodad", "preferred_lft", "0")
    node.original_rules = node.hosts.look()
    pooled = node.connect(address)
    spared = node.connect(other)
    redirect = node.fault("redirect", selected, faults=["http_error"])
    await redirect.inject()
    await until(lambda: is_closed(pooled))
    pooled = node.connect(address, source=source)
    fault = node.fault("http_error", selected)
    await fault.inject()
    assert [ask(connection)[:3] for connection in (pooled, spared, node.connect(other))] == ["503", "200", "200"]
    assert (await fault.revert())["affected"] == 1
    assert ask(pooled) == f"200 {source}"
    assert node.list_translated()
    await redirect.revert()
    assert (node.is_clean(), is_closed(pooled), is_closed(spared)) == (True, True, False)
    assert not node.list_translated()


async def test_the_port_returns_after_refused_connections(node: Node) -> None:
    await node.fault("redirect").inject()
    fault = node.fault("connection_refused")
    await fault.inject()
    for _ in range(3):
        with pytest.raises(ConnectionError):
            ask(node.connect())
    await fault.revert()
    assert ask(node.connect()).startswith("200")


@pytest.mark.parametrize("delay_comes_first", [False, True])
async def test_a_packet_delay_reaches_redirected_calls(node: Node, delay_comes_first: bool) -> None:
    faults = [node.fault("http_modify", statusCode=299), node.fault("network_delay", delayMs=400)]
    for fault in reversed(faults) if delay_comes_first else faults:
        await fault.inject()
    began = time.monotonic()
    assert (ask(node.connect())[:3], time.monotonic() - began >= 0.4) == ("299", True)


async def test_a_new_address_is_followed(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    addresses = [V4]
    monkeypatch.setattr(host_resolver, "resolve_names_blocking", lambda _: list(map(ip_network, addresses)))
    await node.fault("http_error", f"provider.example:{PORT}").inject()
    relayed = node.connect()
    early = node.connect(V6)
    assert ask(early).startswith("200")
    addresses.append(V6)
    await until(lambda: is_closed(early))
    assert [ask(connection)[:3] for connection in (relayed, node.connect(V6))] == ["503", "503"]


async def test_calls_cannot_have_two_redirects(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    await node.fault("redirect").inject()
    monkeypatch.setattr(host_resolver, "resolve_names_blocking", lambda _: [ip_network(V4)])
    with pytest.raises(InjectionFailed, match="already intercepted"):
        await node.fault("redirect", f"provider.example:{PORT}").inject()


def test_the_calls_to_a_peer_are_not_redirected(tmp_path: Path) -> None:
    peer = "127.0.0.1:7481"
    fault = FaultDriver("connection_refused", {"externalHost": peer}, tmp_path, cluster=(peer,))
    with pytest.raises(Refused, match="is a peer of this cluster"):
        fault.resolve()
    fault.node = NodeContext("here", (), ("selfHarm",))
    assert len(fault.resolve()) == 1


def test_a_redirect_without_sys_admin_is_refused_in_advance(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capabilities, "check_requirement", {"sysAdmin": "no right"}.get)
    with pytest.raises(Refused, match="cannot intercept"):
        FaultDriver("http_error", {"externalHost": PROVIDER}, tmp_path).resolve()


@pytest.mark.parametrize("match", [f"meta skuid != {SHOP.uid}", f"meta skgid != {SHOP.gid}"])
async def test_the_firewall_admits_and_refuses_the_same_users(node: Node, match: str) -> None:
    node.load_firewall(f"ip daddr {V4} tcp dport {PORT} {match} reject with tcp reset")
    await node.fault("http_modify", statusCode=299).inject()
    assert ask(node.connect_as(SHOP)).startswith("299")
    for user in (User(0, 0), User(2002, 3002)):
        with pytest.raises((ConnectionError, IndexError)):  # The proxy accepts the connection, and then closes it.
            ask(node.connect_as(user))


async def test_a_client_that_has_already_closed_its_socket_keeps_its_user(node: Node) -> None:
    port = PORT + 1
    with netns.call_in(netns.named_namespace(node.hosts.there), lambda: socket.create_server((V4, port))) as server:
        node.load_firewall(f"ip daddr {V4} tcp dport {port} tcp flags syn meta skuid != {SHOP.uid} reject")
        await node.fault("redirect", f"{V4}:{port}").inject()
        node.signal_proxy(signal.SIGSTOP)
        with node.connect_as(SHOP, port) as client:
            client.sendall(b"metric")
        node.signal_proxy(signal.SIGCONT)
        server.settimeout(10)
        with server.accept()[0] as connection:
            assert connection.recv(100) == b"metric"


@pytest.mark.parametrize(
    "rules",
    [
        ["meta mark != 0 reject"],
        [f"meta skuid {SHOP.uid} meta mark set 5", f"meta skuid {SHOP.uid} meta mark != 5 reject"],
    ],
)
async def test_rules_with_marks_keep_their_meaning(node: Node, rules: list[str]) -> None:
    node.load_firewall(*rules, priority=-200)
    await node.fault("http_modify", statusCode=299).inject()
    assert ask(node.connect_as(SHOP)).startswith("299")


async def test_the_mark_of_the_proxy_admits_nobody(node: Node) -> None:
    node.load_firewall("meta mark != 0 accept", f"ip daddr {V4} meta skuid {SHOP.uid} reject with tcp reset")
    await node.fault("redirect").inject()
    with pytest.raises((ConnectionError, IndexError)):
        ask(node.connect_as(SHOP))


async def test_what_the_proxy_cannot_keep_is_refused(node: Node) -> None:
    with node.connect() as marked:
        marked.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, 7)
        with pytest.raises(Refused, match="firewall mark 0x7"):
            node.fault("redirect").resolve()
    node.load_firewall("meta cgroup 7 reject")
    with pytest.raises(Refused, match="matches the caller's cgroup"):
        node.fault("http_error").resolve()


async def test_a_new_connection_with_a_mark_of_its_own_is_not_redirected(node: Node) -> None:
    await node.fault("http_error").inject()
    marked = node.open(socket.socket)
    marked.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, 7)
    marked.connect((V4, PORT))
    assert (ask(marked)[:3], ask(node.connect())[:3]) == ("200", "503")


async def test_a_first_request_is_not_taken_for_an_idle_connection(node: Node) -> None:
    waiting = node.connect()
    waiting.sendall(b"GET / HTTP/1.1\r\n")

    def is_idle() -> bool:
        (connection,) = netns.call_in(netns.named_namespace(node.hosts.here), sock_diag.list_established)
        return connection.idle_seconds >= 0

    await until(lambda: "unacked" not in node.hosts.run("ss", "-tin"))
    assert not is_idle()
    assert (ask(waiting, "")[:3], is_idle()) == ("200", True)


async def test_a_connection_on_which_the_client_spoke_last_is_closed_too(node: Node) -> None:
    publisher = node.connect()
    await asyncio.sleep(0.05)  # The kernel's clock for connections is coarse.
    publisher.sendall(b"a message that gets no answer")
    redirect = node.fault("redirect")
    await redirect.inject()
    await until(lambda: is_closed(publisher))
    assert "not_redirected" not in await redirect.revert()


async def test_a_server_that_is_not_http_as_stated_keeps_its_transactions(node: Node) -> None:
    port = node.open(real_servers.postgres)
    url = f"postgresql://shop@127.0.0.1:{port}/postgres"
    writer = node.open(lambda: contextlib.closing(psycopg.connect(url)))
    writer.execute("CREATE TABLE orders (id int)")
    redirect = node.fault("redirect", f"127.0.0.1:{port}", speaksHttp=True)
    await redirect.inject()
    (reason,) = await redirect.wait_ended()
    assert "the server does not respond in HTTP" in str(reason)
    await redirect.revert()
    writer.commit()


async def test_redis_keeps_its_transaction_although_it_does_not_answer_a_handshake(node: Node, tmp_path: Path) -> None:
    port = node.open(lambda: real_servers.redis(tmp_path))
    writer = node.connect("127.0.0.1", port)
    assert ask(writer, "MULTI") == "+OK"
    redirect = node.fault("redirect", f"127.0.0.1:{port}", speaksHttp=True)
    await redirect.inject()
    (reason,) = await redirect.wait_ended()
    await redirect.revert()
    assert ("does not respond in HTTP" in str(reason), ask(writer, "EXEC")) == (True, "*0")


@pytest.mark.parametrize("server", ["redis", "nginx"])
async def test_the_server_is_asked_if_tls_hides_the_protocol(node: Node, tmp_path: Path, server: str) -> None:
    pem = tmp_path / "server.pem"
    pem.write_bytes(b"".join(create_server_certificate(["localhost"])))
    if server == "nginx":
        site = f"server {{ listen {PORT} ssl; ssl_certificate {pem}; ssl_certificate_key {pem}; return 204; }}"
        node.open(lambda: real_servers.nginx(tmp_path, PORT, site))
    else:
        tls = f"--port 0 --tls-port {PORT} --tls-cert-file {pem} --tls-key-file {pem} --tls-auth-clients no"
        node.open(lambda: real_servers.running_server(tmp_path, PORT, "redis-server", *tls.split()))
    fault = node.fault("latency", f"127.0.0.1:{PORT}", latencyMs=500, speaksHttp=True)
    await fault.inject()
    context = ssl.create_default_context(cafile=pem)

    def call() -> str:
        with context.wrap_socket(node.connect("127.0.0.1"), server_hostname="localhost") as connection:
            return ask(connection)

    if server == "nginx":
        assert ((await asyncio.to_thread(call))[:3], await fault.fault.ended_early()) == ("204", {})
    else:
        with pytest.raises((OSError, IndexError)):
            await asyncio.to_thread(call)
        assert "neither HTTP nor HTTPS" in str(await fault.wait_ended())


@pytest.mark.parametrize("protocol", ["redis", "mysql"])
async def test_first_bytes_that_are_not_http_as_stated_end_the_redirect(
    node: Node, tmp_path: Path, protocol: str
) -> None:
    start_server = real_servers.redis if protocol == "redis" else real_servers.mariadb
    port = node.open(lambda: start_server(tmp_path))
    fault = node.fault("latency", f"127.0.0.1:{port}", latencyMs=1, speaksHttp=True)
    await fault.inject()
    with pytest.raises(ConnectionResetError):  # noqa: PT012 - the reset may arrive at any of these calls
        client = node.connect("127.0.0.1", port)
        client.sendall(b"PING\r\n" if protocol == "redis" else b"")
        client.recv(100)
    (reason,) = await fault.wait_ended()
    assert "neither HTTP nor HTTPS" in str(reason)
    await node.wait_until_clean()


async def test_http_as_stated_is_redirected(node: Node) -> None:
    pooled = node.connect()
    assert ask(pooled).startswith("200")
    fault = node.fault("http_modify", statusCode=299, speaksHttp=True)
    await fault.inject()
    await until(lambda: is_closed(pooled))
    pooled = node.connect()
    assert [ask(pooled)[:3] for _ in range(3)] == ["299"] * 3
    assert not await fault.fault.ended_early()


async def test_a_name_is_not_followed_to_a_link_local_address(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    addresses = [V4]
    monkeypatch.setattr(host_resolver, "resolve_names_blocking", lambda _: list(map(ip_network, addresses)))
    fault = node.fault("http_error", f"provider.example:{PORT}")
    await fault.inject()
    addresses.append("169.254.0.7")
    (loss,) = await fault.wait_ended()
    assert "link-local" in str(loss)
    assert "169.254.0.7" not in node.hosts.nft()


async def test_the_inbound_connections_of_a_pod_end_with_its_last_fault(node: Node) -> None:
    here, _ = TwoHosts.HERE
    server = node.open(lambda: Provider(("::", PORT), EchoAddress))
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    node.resources.callback(server.shutdown)

    def connect() -> socket.socket:
        there = netns.named_namespace(node.hosts.there)
        return node.resources.enter_context(netns.call_in(there, lambda: socket.create_connection((here, PORT), 10)))

    errors = node.inbound_fault("http_error", speaksHttp=True)
    delay = node.inbound_fault("latency", latencyMs=1)
    await asyncio.gather(errors.inject(), delay.inject())
    idle = connect()
    busy = connect()
    assert ask(idle).startswith("503")
    await errors.drain()
    await errors.revert()
    assert ask(idle).startswith("200")
    busy.sendall(b"GET / HTTP/1.1\r\n")
    await delay.drain()
    assert (is_closed(idle), is_closed(busy)) == (True, False)
    await delay.revert()
    assert (is_closed(busy), node.is_clean(), ask(connect())[:3]) == (True, True, "200")


async def test_a_firewall_is_tested_before_any_client_is_redirected(node: Node) -> None:
    common = "priority 0; policy drop; ct state established accept"
    firewall = f"""table inet firewall {{
        chain input {{ type filter hook input {common}; iif lo accept; }}
        chain output {{ type filter hook output {common}; tcp dport {PORT} accept; }}
    }}"""
    node.hosts.run("nft", "-f", "-", text=firewall)
    pooled = node.connect()
    blocked = node.fault("http_error")
    with pytest.raises(InjectionFailed, match="firewall"):
        await blocked.inject()
    await blocked.revert()
    assert [ask(connection)[:3] for connection in (pooled, node.connect())] == ["200", "200"]
    node.hosts.run("nft", "add rule inet firewall output ct status dnat accept")
    node.original_rules = node.hosts.look()
    await node.fault("http_modify", statusCode=299).inject()
    assert ask(node.connect()).startswith("299")


async def test_a_published_port_is_selected_before_it_is_translated(node: Node) -> None:
    chain = f"chain out {{ type nat hook output priority -100; ip daddr 10.77.0.50 tcp dport 80 dnat to {PROVIDER}; }}"
    node.hosts.run("nft", "-f", "-", text=f"table ip published {{\n{chain}\n}}")
    node.original_rules = node.hosts.look()
    await node.fault("http_modify", "10.77.0.50:80", statusCode=299).inject()
    assert ask(node.connect("10.77.0.50", 80)).startswith("299")


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_killed_or_frozen_proxy_releases_its_clients(node: Node, number: int) -> None:
    fault = node.fault("http_error")
    await fault.inject()
    listeners = [node.connect() for _ in range(20)]
    assert {ask(connection)[:3] for connection in listeners} == {"503"}
    node.signal_proxy(number)
    await until(lambda: all(map(is_closed, listeners)))
    await node.wait_until_clean()
    assert ask(node.connect()).startswith("200")
    await until(lambda: node.proxy.restarts == 1)
    (reason,) = await fault.wait_ended()
    assert "the proxy process exited or froze, and was restarted" in str(reason)


async def test_the_kernel_and_the_reaper_end_a_frozen_proxy_without_the_main_process(node: Node) -> None:
    fault = node.fault("http_error")
    await fault.inject()
    pooled = node.connect()
    assert ask(pooled).startswith("503")
    assert "ipv4 timeout" in node.hosts.nft()
    node.signal_proxy(signal.SIGSTOP)
    # These waits block the event loop, and with it the supervisor.
    wait_until(lambda: "ipv4 timeout" not in node.hosts.nft(), 10, "the rules have expired")
    assert ask(node.connect()).startswith("200")
    fault.reap()
    wait_until(lambda: is_closed(pooled) and node.hosts.look() == node.original_rules, 10, "the proxy is gone")
    await until(lambda: node.proxy.restarts == 1)


async def test_the_end_of_the_lease_closes_all_connections_at_once(node: Node, tmp_path: Path) -> None:
    port = node.open(lambda: real_servers.redis(tmp_path))
    address = f"127.0.0.1:{port}"
    pooled = node.connect("127.0.0.1", port)
    redirect = node.fault("redirect", address, faults=["redis_error"])
    assert redirect.foretell() == (f"closes 1 open connection from shop/web to {address}",)
    await redirect.inject(lease=5)
    subscriber, writer, worker = (node.connect("127.0.0.1", port) for _ in range(3))
    assert (ask(subscriber, "*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\na"), ask(writer, "*1\r\n$5\r\nMULTI")) == ("*3", "+OK")
    worker.sendall(b"*3\r\n$5\r\nBRPOP\r\n$4\r\njobs\r\n$1\r\n0\r\n")
    await node.wait_until_clean()
    assert all(map(is_closed, (pooled, subscriber, writer, worker)))


async def test_postgresql_loses_tls_only_with_consent_and_no_transaction_at_the_end(node: Node, tmp_path: Path) -> None:
    pem = tmp_path / "server.pem"
    pem.write_bytes(b"".join(create_server_certificate(["localhost"])))
    port = node.open(lambda: real_servers.postgres(tls=[pem, pem]))
    address = f"127.0.0.1:{port}"

    def connect() -> psycopg.Connection[Any]:
        url = f"postgresql://shop@{address}/postgres"
        return node.open(lambda: contextlib.closing(psycopg.connect(url, autocommit=True)))

    without_consent = node.fault("redirect", address, faults=["postgresql_error"])
    (target,) = without_consent.resolve()
    assert without_consent.fault.traffic_access(without_consent.parameters, target).disables_tls
    redirect = node.fault("redirect", address, faults=["postgresql_error"], allow=[item.value for item in Consent])
    await redirect.inject()
    idle = connect()
    writer = connect()
    fault = node.fault("postgresql_error", address, error="deadlock_detected")
    await fault.inject()
    with pytest.raises(psycopg.errors.DeadlockDetected):
        idle.execute("UPDATE orders SET id = 1")
    await fault.revert()
    writer.execute("BEGIN")
    writer.execute("CREATE TABLE orders AS SELECT 7 AS id")
    draining = asyncio.create_task(redirect.drain())
    await until(lambda: is_closed(idle))
    writer.execute("COMMIT; SELECT pg_sleep(0.3)")
    await draining
    assert is_closed(writer)
    await redirect.revert()
    direct = connect()
    assert (direct.pgconn.ssl_in_use, direct.execute("SELECT id FROM orders").fetchall()) == (True, [(7,)])


@pytest.mark.parametrize("step", ["open_proxy_sockets", "install_rules"])
async def test_no_table_stays_if_a_redirect_is_cancelled_while_it_creates_one(
    node: Node, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    loop = asyncio.get_running_loop()
    create = getattr(tables, step)
    results = []  # This keeps the garbage collector from closing a socket that was left open.

    def cancel_and_create(*arguments: object) -> object:
        loop.call_soon_threadsafe(injection.cancel)
        results.append(create(*arguments))
        return results[-1]

    monkeypatch.setattr(tables, step, cancel_and_create)
    redirect = node.fault("redirect", faults=["http_error"])
    injection = asyncio.create_task(redirect.inject())
    with pytest.raises(asyncio.CancelledError):
        await injection
    await redirect.revert()

    assert results
    await node.wait_until_clean()


async def test_mysql_keeps_a_transaction_that_a_select_has_begun(node: Node, tmp_path: Path) -> None:
    port = node.open(lambda: real_servers.mariadb(tmp_path))
    redirect = node.fault("redirect", f"127.0.0.1:{port}", faults=["mysql_error"], allow=[Consent.DISABLE_TLS.value])
    await redirect.inject()
    idle, reader = (node.open(lambda: pymysql.connect(host="127.0.0.1", port=port, user="root")) for _ in range(2))
    for statement in ("CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT)", "SELECT 1"):
        idle.cursor().execute(statement)
    reader.cursor().execute("SELECT id FROM shop.orders FOR UPDATE")
    with pytest.raises(pymysql.ProgrammingError):  # An error does not say whether a transaction is open.
        reader.cursor().execute("SELECT id FROM shop.missing")
    await redirect.drain()
    with pytest.raises(pymysql.OperationalError):
        idle.ping(reconnect=False)
    reader.commit()


def connect_to_postgres(node: Node, port: int, tls_mode: str) -> psycopg.Connection:
    return node.open(
        lambda: psycopg.connect(host="127.0.0.1", port=port, user="shop", dbname="postgres", sslmode=tls_mode)
    )


async def refuse_tls(node: Node, port: int, fault_type: str) -> FaultDriver:
    redirect = node.fault("redirect", f"127.0.0.1:{port}", faults=[fault_type], allow=[Consent.DISABLE_TLS.value])
    await redirect.inject()
    return redirect


def succeeds(connect: Callable[[], object]) -> bool:
    try:
        connect()
    except psycopg.OperationalError, pymysql.OperationalError:
        return False
    return True


@pytest.mark.parametrize(
    ("tls_mode", "logins"), [("require", ""), ("prefer", "hostnossl all all all reject")], ids=["client", "server"]
)
async def test_a_redirect_lets_go_if_postgresql_needs_tls(
    node: Node, tmp_path: Path, tls_mode: str, logins: str
) -> None:
    port = node.open(lambda: real_servers.postgres(tls=write_certificate(tmp_path), logins=logins))
    await refuse_tls(node, port, "postgresql_error")
    connect = partial(connect_to_postgres, node, port, tls_mode)
    assert not succeeds(connect)
    await until(lambda: succeeds(connect))

    connection = connect()
    errors = node.fault("postgresql_error", f"127.0.0.1:{port}", error="query_canceled", match={"query": "*"})
    await errors.inject()
    assert connection.pgconn.ssl_in_use
    assert connection.execute("SELECT 1").fetchone() == connect().execute("SELECT 1").fetchone() == (1,)
    assert Coverage.from_effect(await errors.revert()).could_not_be_affected == (Miss(MissCause.TLS, 1),)


async def test_a_redirect_lets_go_if_mariadb_needs_tls(node: Node, tmp_path: Path) -> None:
    certificate, key = write_certificate(tmp_path)
    options = (f"--ssl-cert={certificate}", f"--ssl-key={key}", "--require-secure-transport")
    port = node.open(lambda: real_servers.mariadb(tmp_path, *options))
    await refuse_tls(node, port, "mysql_error")
    connect = partial(node.open, lambda: pymysql.connect(host="127.0.0.1", port=port, user="root"))
    assert not succeeds(connect)
    await until(lambda: succeeds(connect))


async def test_a_redirect_keeps_clients_that_only_prefer_tls(node: Node, tmp_path: Path) -> None:
    port = node.open(lambda: real_servers.postgres(tls=write_certificate(tmp_path)))
    await refuse_tls(node, port, "postgresql_error")
    connect_to_postgres(node, port, "prefer").close()
    # Some drivers fall back on a new connection.
    assert not succeeds(partial(connect_to_postgres, node, port, "require"))
    connect_to_postgres(node, port, "disable")
    await asyncio.sleep(2)
    assert not connect_to_postgres(node, port, "prefer").pgconn.ssl_in_use


@pytest.mark.parametrize(
    ("requirement", "parameters"),
    [
        ("ownedTables", {"externalHost": PROVIDER}),
        ("redirectRules", {"externalHost": PROVIDER}),
        ("transparentProxy", {}),
    ],
)
async def test_a_dry_run_refuses_what_the_host_cannot_do(node, monkeypatch, requirement, parameters):
    lacking = replace(capabilities.REQUIREMENTS[requirement], check=lambda: "the kernel lacks it")
    monkeypatch.setitem(capabilities.REQUIREMENTS, requirement, lacking)
    with pytest.raises(Refused, match="the kernel lacks it") as refused:
        node.inbound_fault("latency", latencyMs=1, **parameters).foretell()
    assert refused.value.hint == lacking.remedy


async def test_a_kernel_that_closes_no_connections_refuses_only_a_redirect_of_open_ones(node, monkeypatch):
    lacking = replace(capabilities.REQUIREMENTS["socketDestroy"], check=lambda: "the kernel lacks it")
    monkeypatch.setitem(capabilities.REQUIREMENTS, "socketDestroy", lacking)
    fault = node.fault("latency", latencyMs=1)
    assert fault.resolve()
    node.connect()
    with pytest.raises(Refused, match="as some are open: the kernel lacks it"):
        fault.resolve()
