"""A real peer before a service that speaks only HTTP/2 and wants a client certificate, with clients of HTTP/1.1."""

from __future__ import annotations

import contextlib
import http.client
import json
import random
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.api.routes import ROUTES
from raftchaos.blocking_http import BlockingConnection, HttpEndpoint
from raftchaos.files import write_atomically
from raftchaos.identity.certificates import create_server_certificate
from raftchaos.identity.unix_socket import find_socket
from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster, orchestration, wait_until
from tests.support.tls.server_certificates import write_certificate

SERVICE = """
const read = file => require("fs").readFileSync(file), [own, client] = process.argv.slice(1).map(read)
const server = require("http2").createSecureServer({key: own, cert: own, ca: client, requestCert: true})
server.on("stream", (stream, head) => {
  stream.on("error", () => {})
  const path = head[":path"].split("?")[0], respond = more => stream.respond({":status": 200, ...more})
  if (path == "/echo") { respond({"x-echo": head.authorization || ""}); stream.pipe(stream) }
  else if (path == "/early") stream.respond({":status": 413}, {endStream: true})
  else if (path == "/broken") { respond(); stream.write("half", () => stream.destroy(new Error())) }
  else if (path == "/events") { respond({"content-type": "text/event-stream"}); stream.end("data: a\\n\\n".repeat(9)) }
  else {
    if (path == "/last") stream.session.close()
    const body = JSON.stringify(head)
    setTimeout(() => { respond({"content-length": body.length}); stream.end(body) }, 5)
  }
})
server.listen(0, "127.0.0.1", () => console.log(server.address().port))
"""
LISTEN = free_port()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, require: Callable[[bool, str], None]) -> Iterator[Cluster]:
    require(shutil.which("node") is not None, "node")
    folder = tmp_path_factory.mktemp("https")
    own, client = folder / "own.pem", folder / "client.pem"
    write_atomically(own, b"".join(create_server_certificate(["localhost"])))
    write_atomically(client, b"".join(Path(file).read_bytes() for file in write_certificate(folder, "shop")))
    with subprocess.Popen(["node", "-e", SERVICE, own, client], stdout=subprocess.PIPE, text=True) as node:
        assert node.stdout is not None
        made = Cluster(tmp_path_factory.mktemp("cluster"), ("--log-level", "debug"))
        try:
            proxy = {"name": "pay", "listen": f"127.0.0.1:{LISTEN}", "ca": str(own), "clientCertificate": str(client)}
            made.start(1, lambda _: [{**proxy, "upstream": f"https://localhost:{int(node.stdout.readline())}"}])
            yield made
        finally:
            node.kill()
            made.end()


@pytest.fixture
def client(cluster: Cluster) -> Iterator[http.client.HTTPConnection]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", LISTEN, timeout=30)) as made:
        yield made


def ask(client: http.client.HTTPConnection, path: str, body: object = None, **headers: str) -> tuple[int, bytes]:
    client.request("GET" if body is None else "POST", path, body, headers)  # type: ignore[arg-type]
    answer = client.getresponse()
    return answer.status, answer.read()


@contextlib.contextmanager
def under(cluster: Cluster, fault: str, **parameters: object) -> Iterator[str]:
    peer = cluster["node-1"]
    step = {"name": fault, "scenario": fault, "durationSeconds": 60, "parameters": {"proxy": "pay", **parameters}}
    task = cluster.submit(orchestration("parallel", [step]))
    wait_until(lambda: peer.get("/api/v1/faults/active")["faults"], 20, f"{fault} is active")
    try:
        yield task
    finally:
        peer.post(f"/api/v1/tasks/{task}/cancel")
        cluster.wait_task(task, 20)


def test_calls_of_any_size_and_framing_arrive_on_one_connection(client: http.client.HTTPConnection) -> None:
    head = json.loads(ask(client, "/charges?a=1", Connection="keep-alive")[1])
    assert (head[":path"], head[":authority"].partition(":")[0]) == ("/charges?a=1", "localhost")
    first, chance = client.sock, random.Random(1)
    for size in (0, 1, 16_384, 65_535, 65_536, 1_500_000):  # around the sizes of frames and windows
        body = chance.randbytes(size)
        assert ask(client, "/echo", body) == (200, body)
        assert ask(client, "/echo", iter([body[:7], body[7:]])) == (200, body)
        assert ask(client, "/early", body) == (413, b"")
    assert client.sock is first


def test_each_end_of_the_service_is_passed_on(client: http.client.HTTPConnection) -> None:
    assert [ask(client, path)[0] for path in ("/last", "/last", "/")] == [200] * 3
    with pytest.raises((ConnectionError, http.client.IncompleteRead)):
        ask(client, "/broken")


def test_faults_of_http_work(cluster: Cluster, client: http.client.HTTPConnection) -> None:
    with under(cluster, "http_error", statusCode=529, provider="anthropic"):
        status, body = ask(client, "/")
        assert (status, json.loads(body)["error"]["type"]) == (529, "overloaded_error")
    with under(cluster, "http_abort", afterEvents=3, ending="complete"):
        assert ask(client, "/events") == (200, b"data: a\n\n" * 3)
    assert ask(client, "/events") == (200, b"data: a\n\n" * 9)


def test_nothing_keeps_or_shows_what_calls_carry(cluster: Cluster, client: http.client.HTTPConnection) -> None:
    """In headers, queries and bodies, both ways, also of calls that faults choose, break or cannot read."""
    peer, secret, tasks = cluster["node-1"], "hunter-two-of-two", []
    address = f"127.0.0.1:{peer.api}"

    def send() -> None:
        for path in ("/echo", "/charges", "/broken", f"http://{secret}:{secret}@localhost/echo", "/a b"):
            with contextlib.suppress(OSError, http.client.HTTPException):
                client.close()
                client.connect()
                head = f"POST {path}?key={secret}&{secret} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {secret}\r\n"
                client.send(f"{head}Cookie: id={secret}\r\nContent-Length: {len(secret)}\r\n\r\n{secret}".encode())
                with http.client.HTTPResponse(client.sock) as answer:
                    answer.begin()
                    answer.read()

    assert ask(client, "/echo", secret) == (200, secret.encode())
    for fault, parameters in (
        ("http_error", {"pattern": "sequential", "per": "header:Authorization", "match": {"query": {"key": "*"}}}),
        ("rate_limit", {"requestsPerSecond": 1, "per": "cookie:id"}),
        ("http_modify", {"corruptRate": 0.1, "sample": {"percent": 100, "by": "header:Authorization"}}),
    ):
        with under(cluster, fault, **parameters) as task:  # type: ignore[arg-type]
            send()
        tasks.append(task)
    wait_until(lambda: "/echo" in str(peer.get("/api/v1/analytics/metrics")), 30, "the calls were recorded", 0.5)
    shown = {}
    paths = {route.path.replace("{id}", task) for route in ROUTES if route.method == "GET" for task in tasks}
    for path in sorted(path for path in paths if "{" not in path and not path.endswith("/events")):
        with contextlib.closing(
            BlockingConnection(HttpEndpoint(address, unix_socket=find_socket(address)), timeout=30)
        ) as connection:
            shown[path] = ask(connection, path)[1]
    assert b"raftchaos_requests_total" in shown["/metrics"]
    assert tasks[0].encode() in shown[f"/api/v1/tasks/{tasks[0]}/report"]
    peer.stop()  # it writes what it has kept in memory
    shown |= {str(file): file.read_bytes() for file in (peer.log, *peer.data.rglob("*")) if file.is_file()}
    assert [place for place, content in shown.items() if secret.encode() in content] == []
