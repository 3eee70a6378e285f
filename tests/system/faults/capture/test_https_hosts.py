"""Tests of HTTPS under capture, with a real peer, a provider, a company's forward proxy, and requests as the client."""

import asyncio
import contextlib
import json
import os
import socket
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from subprocess import PIPE

import pytest

from raftchaos.capture.hosts import HostPattern
from raftchaos.capture.process import ProcessOptions
from raftchaos.capture.session import Capture
from raftchaos.capture.untouched import UntouchedReason
from raftchaos.client.api_client import Client
from raftchaos.common.errors import Refused, UsageError
from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.network.address import parse_address
from raftchaos.common.subprocesses.trust_stores import TrustStores, system_ca_bundles
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.proxy.spec.temporary import ProxyRequest
from raftchaos.testing.chaos import Chaos
from raftchaos.testing.shared_peer import join_shared_peer
from tests.support.requirements import require
from tests.support.services.forward_proxy import forward_proxy, serving

pytestmark = pytest.mark.usefixtures("closing_connections")

TIMEOUT_SECONDS = 60
BUCKET_HOSTS = ("a.s3.test", "b.s3.test", "s3.test", "a.b.s3.test")
CLIENT = """
import json, sys, requests

def call(url, ca_file):
    with requests.Session() as session:
        session.verify = ca_file or True
        try:
            return session.get(url, timeout=30).status_code
        except requests.RequestException as error:
            return type(error).__name__

print(json.dumps([call(*arguments) for arguments in json.loads(sys.argv[1])]))
"""
"""A program that calls URLs. A call with a CA file succeeds only if it sees the provider's own certificate."""


class ProviderHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


@dataclass(frozen=True)
class Network:
    """A provider that serves several hosts, and a forward proxy that alone knows the way to those ending in `.test`."""

    port: int
    ca_file: Path
    forward_proxy: str


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    folder = tmp_path_factory.mktemp("provider")
    key, certificate = create_server_certificate(
        ["localhost", "127.0.0.1", "api.pay.test", "other.test", *BUCKET_HOSTS]
    )
    (folder / "key.pem").write_bytes(key)
    (folder / "ca.pem").write_bytes(certificate)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(folder / "ca.pem", folder / "key.pem")
    provider = ThreadingHTTPServer(("127.0.0.1", 0), ProviderHandler)
    provider.socket = context.wrap_socket(provider.socket, server_side=True, do_handshake_on_connect=False)
    with serving(provider) as port, forward_proxy(port) as forward_url:
        yield Network(port, folder / "ca.pem", forward_url)


@pytest.fixture(scope="module")
def company_peer(tmp_path_factory: pytest.TempPathFactory, network: Network) -> Iterator[Chaos]:
    """A peer whose environment names the forward proxy."""
    with contextlib.ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("https_proxy", network.forward_proxy)
            chaos = Chaos(stack.enter_context(join_shared_peer(tmp_path_factory.mktemp("peer"))))
            assert chaos.peer
        yield chaos


def environment_with(**variables: str) -> dict[str, str]:
    """Return an environment without the proxies and CA bundles that the test run itself may have."""
    return {"PATH": os.environ["PATH"], RUNTIME_DIR_VARIABLE: os.environ[RUNTIME_DIR_VARIABLE], **variables}


def client_command(calls: Sequence[tuple[str, Path | str]]) -> list[str]:
    return [sys.executable, "-c", CLIENT, json.dumps([(url, str(ca_file)) for url, ca_file in calls])]


async def run_client(
    capture: Capture, network: Network, calls: Sequence[tuple[str, Path | str]], **variables: str
) -> list[int | str]:
    """Make the calls from a captured program that also trusts the provider's CA, and return their outcomes."""
    trusted_ca = network.ca_file.with_name("trusted.pem")  # This copy gets the proxies' certificates.
    trusted_ca.write_bytes(network.ca_file.read_bytes())
    output = network.ca_file.with_name("output")
    with output.open("wb") as stdout:
        options = ProcessOptions(environment_with(**variables), stdout=stdout, ca_files=[trusted_ca])
        process = await capture.start(client_command(calls), options)
    assert await asyncio.wait_for(process.wait(), TIMEOUT_SECONDS) == 0
    outcomes: list[int | str] = json.loads(output.read_text())
    return outcomes


@pytest.fixture(autouse=True)
def _mount_namespaces() -> None:
    unshare = subprocess.run(["unshare", "--map-root-user", "--mount", "true"], capture_output=True, check=False)
    require(unshare.returncode == 0, "user namespaces")


@contextlib.asynccontextmanager
async def capturing(chaos: Chaos, hosts: Sequence[str] = ()) -> AsyncIterator[tuple[Client, Capture]]:
    async with (
        Client([chaos.peer]) as client,
        client.temporary_proxies() as proxies,
        Capture(proxies, hosts=hosts) as capture,
    ):
        yield client, capture


async def test_only_the_named_host_at_an_address_is_decrypted(company_peer: Chaos, network: Network) -> None:
    named_host = f"https://localhost:{network.port}"
    calls = [(named_host, ""), (f"https://127.0.0.1:{network.port}", network.ca_file)]
    async with capturing(company_peer, hosts=[named_host, "unused.test"]) as (client, capture):
        assert await run_client(capture, network, calls) == [200, 200]
        (proxy,) = await client.proxies()
    assert proxy.stats is not None
    assert (proxy.name, proxy.stats.requests, proxy.stats.protocol) == (f"localhost:{network.port}", 1, "http")
    assert [dependency.address for dependency in capture.dependencies] == [named_host]
    assert [destination.address for destination in capture.untouched_destinations] == [f"127.0.0.1:{network.port}"]


async def test_only_the_named_host_behind_a_forward_proxy_is_decrypted(company_peer: Chaos, network: Network) -> None:
    calls = [("https://api.pay.test", ""), ("https://other.test", network.ca_file)]
    async with capturing(company_peer, hosts=["api.pay.test"]) as (_, capture):
        assert await run_client(capture, network, calls, HTTPS_PROXY=network.forward_proxy) == [200, 200]
    assert [dependency.proxy for dependency in capture.dependencies] == ["api.pay.test"]
    assert [(entry.address, entry.reason) for entry in capture.untouched_destinations] == [
        ("other.test:443", UntouchedReason.TUNNEL)
    ]


async def test_a_forward_proxy_gets_no_faults(company_peer: Chaos, network: Network) -> None:
    calls = [("https://other.test", network.ca_file)]
    async with capturing(company_peer) as (_, capture):
        assert await run_client(capture, network, calls, HTTPS_PROXY=network.forward_proxy) == [200]
    assert capture.dependencies == ()
    assert [destination.reason for destination in capture.untouched_destinations] == [UntouchedReason.TUNNEL]


async def test_exec_reaches_an_added_proxy_from_a_company_network_and_keeps_a_programs_own_ca(
    company_peer: Chaos, network: Network
) -> None:
    calls = [("https://api.pay.test", ""), (f"https://127.0.0.1:{network.port}", network.ca_file)]
    exec_command = [sys.executable, "-m", "raftchaos.cli.main", "exec", "--peer", company_peer.peer, "--"]
    environment = environment_with(HTTPS_PROXY=network.forward_proxy, NO_PROXY="127.0.0.1")
    async with Client([company_peer.peer]) as client:
        await client.add_proxy(
            "pay", "127.0.0.1:0", "https://api.pay.test", certificate="auto", ca=str(network.ca_file)
        )
        process = await asyncio.create_subprocess_exec(
            *exec_command, *client_command(calls), stdout=PIPE, env=environment
        )
        output, _ = await asyncio.wait_for(process.communicate(), TIMEOUT_SECONDS)
        (proxy,) = await client.proxies()
        await client.remove_proxy("pay")
    assert json.loads(output) == [200, 200]
    assert proxy.stats is not None
    assert proxy.stats.requests == 1


async def test_the_hosts_of_a_wildcard_share_one_proxy(company_peer: Chaos, network: Network) -> None:
    calls = [(f"https://{host}", "") for host in BUCKET_HOSTS[:2]]
    calls += [(f"https://{host}", str(network.ca_file)) for host in BUCKET_HOSTS[2:]]
    async with capturing(company_peer, hosts=["*.S3.test"]) as (client, capture):
        assert await run_client(capture, network, calls, HTTPS_PROXY=network.forward_proxy) == [200] * 4
        (proxy,) = await client.proxies()
    assert proxy.stats is not None
    assert (proxy.name, proxy.upstream, proxy.stats.requests) == ("any.s3.test", "https://*.s3.test", 2)
    assert [destination.address for destination in capture.untouched_destinations] == ["s3.test:443", "a.b.s3.test:443"]


async def test_a_wildcard_proxy_connects_only_to_verified_hosts_of_its_domain(
    company_peer: Chaos, network: Network
) -> None:
    def get(listen: str, server_name: str | None) -> bytes:
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = socket.create_connection(parse_address(listen), TIMEOUT_SECONDS)
        with context.wrap_socket(connection, server_hostname=server_name) as tls, contextlib.suppress(ConnectionError):
            tls.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return tls.recv(12)
        return b""

    async with Client([company_peer.peer]) as client:
        with pytest.raises(UsageError, match="needs a certificate"):
            await client.add_proxy("s3", "127.0.0.1:0", "https://*.s3.test")
        proxy = await client.add_proxy(
            "s3", "127.0.0.1:0", "https://*.s3.test", certificate="auto", ca=str(network.ca_file)
        )
        # The provider's certificate has all of these names except for c.s3.test.
        names = ("b.s3.test", "c.s3.test", "other.test", "a.b.s3.test", None)
        responses = [await asyncio.to_thread(get, proxy.listen, name) for name in names]
        await client.remove_proxy("s3")
    assert responses == [b"HTTP/1.0 200", b"", b"", b"", b""]


@pytest.mark.parametrize("text", ["*", "*.com", "*.1.2.3", "a.*.s3.test", "*a.s3.test", "*.*.s3.test", "*.s3.test/a"])
def test_a_wildcard_is_only_the_first_label_of_a_domain(text: str) -> None:
    with pytest.raises(UsageError):
        HostPattern.parse(text)


async def test_an_experiment_can_name_a_new_proxy_at_once(company_peer: Chaos) -> None:
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 5, "parameters": {"proxy": "new", "latencyMs": 1}}
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "new"},
        "spec": {"steps": [step]},
    }
    async with Client([company_peer.peer]) as client, client.temporary_proxies() as proxies:
        with pytest.raises(Refused):
            await client.submit(document)
        await proxies.open(ProxyRequest("new", "127.0.0.1:1"))
        task = await client.submit(document)
        await client.cancel(task.id)
        await client.wait(task.id)
        with pytest.raises(Refused):
            await proxies.open(ProxyRequest("peer", company_peer.peer))


def test_without_namespaces_variables_point_to_extended_copies(tmp_path: Path, network: Network) -> None:
    _, certificate = create_server_certificate(["api.pay.test"])
    environment = environment_with(AWS_CA_BUNDLE=network.ca_file.name)
    stores = TrustStores.find(["true"], environment, network.ca_file.parent, [])
    environment = stores.write_copies(stores.extended_copies(certificate.decode()), tmp_path, network.ca_file.parent)
    assert "REQUESTS_CA_BUNDLE" not in environment
    for name, original in (("AWS_CA_BUNDLE", network.ca_file), ("SSL_CERT_FILE", Path(system_ca_bundles()[0]))):
        assert Path(environment[name]).read_bytes() == original.read_bytes() + b"\n" + certificate
