"""Tests of HTTP/1.1 clients through a real peer to a service that requires HTTP/2 and a client certificate."""

import contextlib
import http.client
import json
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.api.routes import ROUTES
from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.identity.unix_socket import find_socket
from raftchaos.common.network.blocking_http import BlockingConnection, HttpEndpoint
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.files import write_atomically
from tests.support.processes.cluster_driver import Cluster, orchestration, wait_until
from tests.support.requirements import require_programs
from tests.support.tls.server_certificates import write_certificate

SERVICE_SCRIPT = """
const read = file => require("fs").readFileSync(file), [own, client] = process.argv.slice(1).map(read)
const server = require("http2").createSecureServer({key: own, cert: own, ca: client, requestCert: true})
server.on("stream", (stream, head) => {
  stream.on("error", () => {})
  const path = head[":path"].split("?")[0], respond = more => stream.respond({":status": 200, ...more})
  if (path == "/echo") { respond({"x-echo": head.authorization || ""}); stream.pipe(stream) }
  else if (path == "/early") stream.respond({":status": 413}, {endStream: true})
  else if (path == "/broken") { respond(); stream.write("half", () => stream.destroy(new Error())) }
  else if (path == "/events") { respond({"content-type": "text/event-stream"}); stream.end("data: a\\n\\n".repeat(9)) }
  else if (path == "/lines") { respond({"content-type": "application/x-ndjson"}); stream.end("{}\\n".repeat(9)) }
  else {
    if (path == "/last") stream.session.close()
    const body = JSON.stringify(head)
    setTimeout(() => { respond({"content-length": body.length}); stream.end(body) }, 5)
  }
})
server.listen(0, "127.0.0.1", () => console.log(server.address().port))
"""
PROXY_PORT = free_port()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    require_programs("node")
    folder = tmp_path_factory.mktemp("https")
    server_certificate = folder / "own.pem"
    client = folder / "client.pem"
    write_atomically(server_certificate, b"".join(create_server_certificate(["localhost"])))
    write_atomically(client, b"".join(Path(file).read_bytes() for file in write_certificate(folder, "shop")))
    with subprocess.Popen(
        ["node", "-e", SERVICE_SCRIPT, server_certificate, client], stdout=subprocess.PIPE, text=True
    ) as node:
        assert node.stdout is not None
        peers = Cluster(tmp_path_factory.mktemp("cluster"), ("--log-level", "debug"))
        try:
            proxy = {
                "name": "pay",
                "listen": f"127.0.0.1:{PROXY_PORT}",
                "ca": str(server_certificate),
                "clientCertificate": str(client),
            }
            peers.start(1, lambda _: [{**proxy, "upstream": f"https://localhost:{int(node.stdout.readline())}"}])
            yield peers
        finally:
            node.kill()
            peers.end()


@pytest.fixture
def client(cluster: Cluster) -> Iterator[http.client.HTTPConnection]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", PROXY_PORT, timeout=30)) as connection:
        yield connection


def fetch(client: http.client.HTTPConnection, path: str, body: object = None, **headers: str) -> tuple[int, bytes]:
    client.request("GET" if body is None else "POST", path, body, headers)  # type: ignore[arg-type]
    response = client.getresponse()
    return response.status, response.read()


@contextlib.contextmanager
def active_fault(cluster: Cluster, fault: str, **parameters: object) -> Iterator[str]:
    peer = cluster["node-1"]
    step = {"name": fault, "scenario": fault, "durationSeconds": 60, "parameters": {"proxy": "pay", **parameters}}
    task = cluster.submit(orchestration("parallel", [step]))
    wait_until(peer.injected_faults, 20, f"{fault} is active")
    try:
        yield task
    finally:
        peer.post(f"/api/v1/tasks/{task}/cancel")
        cluster.wait_task(task, 20)


def test_calls_of_any_size_and_framing_arrive_on_one_connection(client: http.client.HTTPConnection) -> None:
    head = json.loads(fetch(client, "/charges?a=1", Connection="keep-alive")[1])
    assert (head[":path"], head[":authority"].partition(":")[0]) == ("/charges?a=1", "localhost")
    first_socket = client.sock
    rng = random.Random(1)
    for size in (0, 1, 16_384, 65_535, 65_536, 1_500_000):  # around the sizes of frames and windows
        body = rng.randbytes(size)
        assert fetch(client, "/echo", body) == (200, body)
        assert fetch(client, "/echo", iter([body[:7], body[7:]])) == (200, body)
        assert fetch(client, "/early", body) == (413, b"")
    assert client.sock is first_socket


def test_each_way_in_which_the_service_ends_a_call_is_passed_on(client: http.client.HTTPConnection) -> None:
    assert [fetch(client, path)[0] for path in ("/last", "/last", "/")] == [200] * 3
    with pytest.raises((ConnectionError, http.client.IncompleteRead)):
        fetch(client, "/broken")


def test_http_faults_work(cluster: Cluster, client: http.client.HTTPConnection) -> None:
    with active_fault(cluster, "http_error", statusCode=529, provider="anthropic"):
        status, body = fetch(client, "/")
        assert (status, json.loads(body)["error"]["type"]) == (529, "overloaded_error")
    with active_fault(cluster, "http_abort", afterEvents=3, ending="complete"):
        assert fetch(client, "/events") == (200, b"data: a\n\n" * 3)
        assert fetch(client, "/lines") == (200, b"{}\n" * 3)
    assert fetch(client, "/events") == (200, b"data: a\n\n" * 9)


def test_the_content_of_calls_is_never_stored_or_shown(cluster: Cluster, client: http.client.HTTPConnection) -> None:
    """This covers headers, queries and bodies both ways, also if faults select, break or cannot parse a call."""
    peer = cluster["node-1"]
    secret = "hunter-two-of-two"
    tasks = []
    address = f"127.0.0.1:{peer.api}"

    def send() -> None:
        for path in ("/echo", "/charges", "/broken", f"http://{secret}:{secret}@localhost/echo", "/a b"):
            with contextlib.suppress(OSError, http.client.HTTPException):
                client.close()
                client.connect()
                head = f"POST {path}?key={secret}&{secret} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {secret}\r\n"
                client.send(f"{head}Cookie: id={secret}\r\nContent-Length: {len(secret)}\r\n\r\n{secret}".encode())
                with http.client.HTTPResponse(client.sock) as response:
                    response.begin()
                    response.read()

    assert fetch(client, "/echo", secret) == (200, secret.encode())
    for fault, parameters in (
        ("http_error", {"pattern": "sequential", "per": "header:Authorization", "match": {"query": {"key": "*"}}}),
        ("rate_limit", {"requestsPerSecond": 1, "per": "cookie:id"}),
        ("http_modify", {"corruptRate": 0.1, "sample": {"percent": 100, "by": "header:Authorization"}}),
    ):
        with active_fault(cluster, fault, **parameters) as task:  # type: ignore[arg-type]
            send()
        tasks.append(task)
    wait_until(lambda: "/echo" in str(peer.get("/api/v1/analytics/metrics")), 30, "the calls were recorded", 0.5)
    outputs = {}
    paths = {route.path.replace("{id}", task) for route in ROUTES if route.method == "GET" for task in tasks}
    for path in sorted(path for path in paths if "{" not in path and not path.endswith("/events")):
        with contextlib.closing(
            BlockingConnection(HttpEndpoint(address, unix_socket=find_socket(address)), timeout=30)
        ) as connection:
            outputs[path] = fetch(connection, path)[1]
    assert b"raftchaos_requests_total" in outputs["/metrics"]
    assert tasks[0].encode() in outputs[f"/api/v1/tasks/{tasks[0]}/report"]
    peer.stop()  # Stopping writes out what the peer holds in memory.
    outputs |= {str(file): file.read_bytes() for file in (peer.log, *peer.data.rglob("*")) if file.is_file()}
    assert [source for source, content in outputs.items() if secret.encode() in content] == []
