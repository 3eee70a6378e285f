"""What the packet reader counts between real clients and servers of HTTP/2, gRPC and TLS, in a network namespace."""

import contextlib
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import pytest

from raftchaos.faults.netstack import netns
from raftchaos.faults.observation.capture import PacketCapture
from raftchaos.faults.rules.observation_rules import WatchedSockets
from raftchaos.faults.traffic import SocketOwner
from raftchaos.probes.results.service_activity import LinkActivity, LinkRole, size_class
from raftchaos.probes.service.ipc import ReportRequest
from tests.support.host import grpc_program
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs
from tests.support.tls.server_certificates import write_certificate

pytestmark = [pytest.mark.root, pytest.mark.timeout(200)]

TIMEOUT: Final = 60
LOOPBACK: Final = ip_address("127.0.0.1")
NGINX_USER: Final = 65_534
PORT: Final = 8000
BACKEND_PORT: Final = 8001
COUNTS: Final = ("good", "declined", "unverified", "server_errors", "cut_off", "abandoned")
GRPCIO: Final = (sys.executable, grpc_program.__file__)
NODE_SERVER: Final = """
const statuses = {"/good": 200, "/missing": 403, "/broken": 503};
require(process.argv[1]).createServer((request, response) => {
  if (request.url == "/watch") response.writeHead(200).write("news");
  else if (request.url != "/hang") response.writeHead(statuses[request.url]).end(Buffer.alloc(30000));
}).listen(process.argv[2], "127.0.0.1");
"""
NODE_CLIENT: Final = """
const session = require("http2").connect(process.argv[1], {rejectUnauthorized: false});
require("readline").createInterface({input: process.stdin}).on("line", name => {
  const call = session.request({":path": "/" + name}).resume();
  if (name == "hang") console.log(); else call.on(name == "watch" ? "data" : "close", () => console.log());
});
"""
NGINX: Final = """
daemon off; pid nginx.pid; user nobody nogroup; events {}
http {
  access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  ssl_certificate tls.crt; ssl_certificate_key tls.key; ssl_protocols TLSv1.2 TLSv1.3; proxy_max_temp_file_size 0;
  server { listen 127.0.0.1:8000 %s; location / { %s; } }
}
"""


class Network:
    """A namespace with programs, of which the one on `PORT` can be watched."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path) -> None:
        self._stack = stack
        self._folder = folder
        self._enter = ["unshare", "--net"]
        holder = self.start("sh", "-c", "ip link set lo up; echo; exec cat")
        assert holder.stdout is not None
        holder.stdout.readline()
        self._namespace = netns.namespace_of_process(holder.pid)
        self._enter = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        self._request = ReportRequest(frozenset({PORT}), frozenset({(LOOPBACK.packed, BACKEND_PORT)}))
        self._sockets = WatchedSockets(SocketOwner(uids=(NGINX_USER,)), frozenset({(LOOPBACK, PORT)}))
        self.links: dict[LinkRole, LinkActivity] = {}
        self.body_sizes: Counter[int] = Counter()

    def start(self, *command: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen([*self._enter, *command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self._stack.enter_context(process)
        self._stack.callback(process.terminate)
        return process

    def run(self, *command: str) -> bytes:
        return subprocess.run([*self._enter, *command], capture_output=True, check=False, timeout=TIMEOUT).stdout

    def serve(self, port: int, *command: str) -> None:
        self.start(*command)
        wait_until(lambda: bool(self.run("ss", "-Hltn", f"sport = {port}")), TIMEOUT, "the server listens")

    def serve_nginx(self, listen_options: str, location: str) -> None:
        write_certificate(self._folder)
        (self._folder / "nginx.conf").write_text(NGINX % (listen_options, location))
        self.serve(PORT, "nginx", "-p", str(self._folder), "-e", "errors", "-c", "nginx.conf")

    def curl(self, url: str, *options: str) -> None:
        self.run("curl", "--silent", "--noproxy", "*", "--insecure", *options, url)

    def watch(self) -> None:
        self._capture = PacketCapture(self._namespace, self._request)
        self._stack.callback(self._capture.close)
        wait_until(lambda: self._capture.watch(self._sockets) or self._capture.sockets, TIMEOUT, "the watch begins")

    def counts(self) -> dict[str, int]:
        """Return the counts of requests and turns since the previous call, without those that are 0."""
        time.sleep(1)
        report = self._capture.report(self._request)
        self._capture.watch(self._sockets)
        self.links = {link.role: link for link in report.links}
        routes = [*report.routes, *(link.turns for link in report.links if link.turns)]
        self.body_sizes = sum((Counter(dict(route.body_sizes)) for route in routes), Counter())
        counts = Counter({name: sum(getattr(route, name) for route in routes) for name in (*COUNTS, "pending")})
        counts["incomplete"] = report.is_incomplete
        return dict(+counts)


def call(client: subprocess.Popen[bytes], *names: str) -> None:
    assert client.stdin is not None
    assert client.stdout is not None
    for name in names:
        client.stdin.write(f"{name}\n".encode())
        assert client.stdout.readline()


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    require_programs("ip", "ss", "nft", "nsenter", "unshare", "node", "nginx", "curl")
    with contextlib.ExitStack() as stack:
        yield Network(stack, tmp_path)


def check_calls(network: Network, client: subprocess.Popen[bytes], *, is_old: bool, is_grpc: bool) -> None:
    if is_old:
        call(client, "good", "missing", "good", "watch")
    network.watch()
    call(client, "good")
    network.counts()  # From now on, the port's packets are copied whole.
    call(client, *3 * ["good"])
    assert network.counts()["good"] == 3
    call(client, *5 * ["good"], *3 * ["broken"])
    assert network.counts() == {"good": 5, "server_errors": 3}
    assert network.body_sizes == {size_class(30_000): 5}
    assert network.links[LinkRole.CLIENTS].is_http
    assert network.links[LinkRole.CLIENTS].is_http2
    call(client, "missing")
    counts = network.counts()
    counts.pop("unverified", None)  # Whether the status is in the unknown part of the table is up to the server.
    assert counts == {"good": 1, "declined": 1}
    call(client, "watch")
    assert network.counts() == ({} if is_grpc else {"good": 1})
    call(client, "hang")
    assert network.counts() == {"pending": 1}
    client.kill()
    assert network.counts() == ({"abandoned": 1} if is_grpc else {"abandoned": 1, "unverified": 1})


@pytest.mark.parametrize("age", ["new", "old"])
def test_the_calls_of_node_are_read(network: Network, age: str) -> None:
    network.serve(PORT, "node", "-e", NODE_SERVER, "http2", str(PORT))
    client = network.start("node", "-e", NODE_CLIENT, f"http://127.0.0.1:{PORT}")
    check_calls(network, client, is_old=age == "old", is_grpc=False)


@pytest.mark.parametrize("age", ["new", "old"])
def test_the_calls_of_grpcio_are_read(network: Network, age: str) -> None:
    network.serve(PORT, *GRPCIO, "serve", str(PORT))
    check_calls(network, network.start(*GRPCIO, "call", str(PORT)), is_old=age == "old", is_grpc=True)


def test_grpc_is_read_in_front_of_nginx_and_recognized_behind_it(network: Network) -> None:
    network.serve(BACKEND_PORT, *GRPCIO, "serve", str(BACKEND_PORT))
    network.serve_nginx("http2", f"grpc_pass 127.0.0.1:{BACKEND_PORT}")
    check_calls(network, network.start(*GRPCIO, "call", str(PORT)), is_old=True, is_grpc=True)
    assert network.links[LinkRole.DEPENDENCY].is_http2


@pytest.mark.parametrize(
    ("listen_options", "url", "curl_options"),
    [
        ("http2", "http", "--http2-prior-knowledge"),
        ("ssl", "https", "--tlsv1.3"),
        ("ssl", "https", "--tls-max 1.2"),
    ],
)
def test_a_hang_behind_nginx_is_seen(network: Network, listen_options: str, url: str, curl_options: str) -> None:
    network.serve(BACKEND_PORT, "node", "-e", NODE_SERVER, "http", str(BACKEND_PORT))
    network.serve_nginx(listen_options, f"proxy_pass http://127.0.0.1:{BACKEND_PORT}")
    network.watch()
    url += f"://127.0.0.1:{PORT}"
    network.curl(f"{url}/good", *curl_options.split())
    network.counts()
    for _ in range(3):
        network.curl(f"{url}/good", *curl_options.split())
    assert network.counts() == {"good": 3}
    assert not network.links[LinkRole.DEPENDENCY].is_http2
    network.curl(f"{url}/hang", *curl_options.split(), "--max-time", "3")
    assert network.counts() == {"abandoned": 1}


def test_the_control_frames_of_http2_under_tls_are_no_hang(network: Network) -> None:
    network.serve(BACKEND_PORT, "node", "-e", NODE_SERVER, "http", str(BACKEND_PORT))
    network.serve_nginx("ssl http2", f"proxy_pass http://127.0.0.1:{BACKEND_PORT}")
    network.watch()
    client = network.start("node", "-e", NODE_CLIENT, f"https://127.0.0.1:{PORT}")
    for _ in range(5):
        call(client, "good")
        network.curl(f"https://127.0.0.1:{PORT}/good", "--http2")
        assert network.counts().keys() == {"good"}
