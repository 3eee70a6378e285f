"""Tests of what toxics set through toxiproxy's API do to connections, measured with the client's own clock."""

import contextlib
import http.client
import itertools
import json
import socket
import time
from collections.abc import Iterator

import pytest

from tests.support.processes.cluster_driver import Cluster, call_api, free_port
from tests.support.processes.toxiproxy_driver import (
    ToxiproxyDriver,
    ask,
    connect,
    hangs_up,
    receive,
    refuses,
    relays,
    timed,
    wait_until,
)

pytestmark = pytest.mark.timing


@pytest.fixture
def api(cluster: Cluster) -> Iterator[ToxiproxyDriver]:
    driver = ToxiproxyDriver(cluster)
    yield driver
    driver.close()


def test_a_token_protects_every_route(api: ToxiproxyDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOXIPROXY_AUTH_TOKEN", "s3cret")
    peer = api.start()
    proxy = json.dumps({"name": "web", "listen": "127.0.0.1:0", "upstream": api.upstream})

    def status(method: str, path: str, authorization: str | None) -> int:
        headers = {} if authorization is None else {"Authorization": authorization}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", api.port, timeout=30)) as connection:
            connection.request(method, path, proxy if method == "POST" else None, headers)
            response = connection.getresponse()
            assert (response.getheader("WWW-Authenticate") == "Bearer") == (response.status == 401)
            return response.status

    wait_until(lambda: status("GET", "/version", "Bearer s3cret") == 200, 60, "the API")
    routes = [("GET", "/version"), ("GET", "/metrics"), ("POST", "/proxies"), ("POST", "/reset"), ("GET", "/unknown")]
    for authorization in (None, "Bearer", "Bearer s3cre", "Bearer s3crets", "Basic s3cret", "s3cret", "Bearer \xff"):
        assert {status(method, path, authorization) for method, path in routes} == {401}, authorization
    assert status("GET", "/proxies/web", "Bearer s3cret") == 404
    assert [status(method, path, "bearer s3cret") for method, path in routes] == [200, 200, 201, 204, 404]
    assert peer.children()
    assert not any("TOXIPROXY_AUTH_TOKEN" in child.environ() for child in peer.children())


def test_each_toxic_does_what_its_clients_expect(api: ToxiproxyDriver) -> None:
    """All checks share one peer, because starting a peer takes longer than checking a toxic."""
    api.start()
    for check in (
        latency,
        both_streams,
        several_of_one_type,
        bandwidth,
        slow_close,
        timeout,
        reset_peer,
        slicer,
        limit_data,
        toxicity,
        disabled,
        moved,
        beside_the_command_line,
    ):
        name = check.__name__
        check(api, name, api.create(name))
    received = [line for line in str(api.call("GET", "/metrics")).splitlines() if 'proxy="latency"' in line]
    assert len(received) == 4
    assert all(int(line.rpartition(" ")[2]) > 0 for line in received)
    assert api.call("POST", "/reset") == ""
    assert all(proxy["enabled"] and not proxy["toxics"] for proxy in api.call("GET", "/proxies").values())


def latency(api: ToxiproxyDriver, name: str, port: int) -> None:
    with connect(port) as sock:
        assert timed(lambda: ask(sock)) < 0.3
        api.add(name, "latency", latency=600)
        assert 0.6 <= timed(lambda: ask(sock)) < 1.8
        api.call("PATCH", f"/proxies/{name}/toxics/latency_downstream", {"attributes": {"latency": 900}})
        assert 0.9 <= timed(lambda: ask(sock)) < 2.7
        api.call("DELETE", f"/proxies/{name}/toxics/latency_downstream")
        assert timed(lambda: ask(sock)) < 0.3


def both_streams(api: ToxiproxyDriver, name: str, port: int) -> None:
    for stream in ("upstream", "downstream"):
        api.add(name, "latency", stream=stream, latency=300)
    with connect(port) as sock:
        assert 0.6 <= timed(lambda: ask(sock)) < 1.8


def several_of_one_type(api: ToxiproxyDriver, name: str, port: int) -> None:
    for number in range(3):
        api.add(name, "latency", name=f"slow {number}", latency=200)
    with connect(port) as sock:
        assert 0.6 <= timed(lambda: ask(sock)) < 1.8
        api.call("DELETE", f"/proxies/{name}/toxics/slow%201")
        assert 0.4 <= timed(lambda: ask(sock)) < 0.6 * 3


def bandwidth(api: ToxiproxyDriver, name: str, port: int) -> None:
    api.add(name, "bandwidth", rate=1000)  # a megabyte a second
    with connect(port) as sock:
        assert 0.8 <= timed(lambda: (sock.sendall(b"n"), receive(sock, 1_000_000))) < 3
        api.call("PATCH", f"/proxies/{name}/toxics/bandwidth_downstream", {"attributes": {"rate": 0}})
        sock.sendall(b"\x00")
        sock.settimeout(0.6)
        with pytest.raises(TimeoutError):
            sock.recv(1)
        api.call("DELETE", f"/proxies/{name}/toxics/bandwidth_downstream")
        sock.settimeout(5)
        assert sock.recv(1) == b"\x00", "nothing is lost"


def slow_close(api: ToxiproxyDriver, name: str, port: int) -> None:
    api.add(name, "slow_close", delay=700)
    with connect(port) as sock:
        assert timed(lambda: ask(sock)) < 0.5
        begin = time.monotonic()
        sock.shutdown(socket.SHUT_WR)
        sock.recv(1)
        assert 0.7 <= time.monotonic() - begin < 2.1


def timeout(api: ToxiproxyDriver, name: str, port: int) -> None:
    api.add(name, "timeout", timeout=700)
    begin = time.monotonic()
    with connect(port) as sock:
        sock.sendall(b"\x00")
        hangs_up(sock)
        assert 0.5 <= time.monotonic() - begin < 2.1
    api.call("PATCH", f"/proxies/{name}/toxics/timeout_downstream", {"attributes": {"timeout": 0}})
    with connect(port) as sock:
        sock.sendall(b"\x00")
        api.call(
            "PATCH", f"/proxies/{name}/toxics/timeout_downstream", {"toxicity": 1, "attributes": {"timeout": 60_000}}
        )
        assert not hangs_up(sock, 0.5), "a change closes nothing"
        api.call("DELETE", f"/proxies/{name}/toxics/timeout_downstream")
        assert hangs_up(sock), "removing the toxic closes its connections"
    assert relays(port)


def reset_peer(api: ToxiproxyDriver, name: str, port: int) -> None:
    before = api.server.resets
    api.add(name, "reset_peer", timeout=300)
    with connect(port) as sock:
        assert not hangs_up(sock, 0.8), "it waits for the first byte"
        sock.settimeout(5)
        begin = time.monotonic()
        sock.sendall(b"\x00")
        with pytest.raises(ConnectionResetError):
            sock.recv(1)
        assert 0.3 <= time.monotonic() - begin < 0.9
    wait_until(lambda: api.server.resets > before, 5, "the service is reset, too")


def slicer(api: ToxiproxyDriver, name: str, port: int) -> None:
    api.add(name, "slicer", average_size=100, size_variation=50, delay=20_000)
    with connect(port) as sock:
        sock.sendall(b"\x00" * 1000)
        pieces: list[tuple[float, bytes]] = []
        while sum(len(data) for _, data in pieces) < 1000:
            pieces.append((time.monotonic(), sock.recv(65536)))
    assert len(pieces) >= 5
    assert pieces[-1][0] - pieces[0][0] > 0.06, "the delay of 20 ms per slice is given in microseconds"
    assert all(first <= second for (first, _), (second, _) in itertools.pairwise(pieces))


def limit_data(api: ToxiproxyDriver, name: str, port: int) -> None:
    api.add(name, "limit_data", bytes=1500)
    with connect(port) as sock:
        assert ask(sock, b"\x00" * 1000) == b"\x00" * 1000
        assert ask(sock, b"\x00" * 1000) == b"\x00" * 500


def toxicity(api: ToxiproxyDriver, name: str, port: int) -> None:
    api.add(name, "reset_peer", toxicity=0.5)
    served = sum(relays(port) for _ in range(40))
    assert 4 <= served <= 36


def disabled(api: ToxiproxyDriver, name: str, port: int) -> None:
    with connect(port) as sock:
        ask(sock)
        assert api.call("POST", f"/proxies/{name}", {"enabled": False})["enabled"] is False
        assert hangs_up(sock)
    assert refuses(port)
    api.add(name, "latency", latency=300)
    assert refuses(port)
    assert api.call("POST", f"/proxies/{name}", {"enabled": True})["listen"] == f"127.0.0.1:{port}"
    assert not relays(port, 0.25), "the toxic is kept while the proxy is disabled"
    api.call("DELETE", f"/proxies/{name}/toxics/latency_downstream")
    assert relays(port)
    disabled_port = api.create("off", listen=f"localhost:{port}", enabled=False)
    assert disabled_port == port
    api.call("POST", f"/proxies/{name}", {"enabled": False})
    assert api.call("POST", "/proxies/off", {"enabled": True})["enabled"] is True
    assert relays(port), "a disabled proxy releases its port to another one"
    api.call("DELETE", "/proxies/off")


def moved(api: ToxiproxyDriver, name: str, port: int) -> None:
    api.add(name, "latency", latency=400)
    with connect(port) as sock:
        ask(sock)
        new_port = free_port()
        changed = api.call("PATCH", f"/proxies/{name}", {"listen": f"localhost:{new_port}"})
        assert (changed["listen"], len(changed["toxics"])) == (f"127.0.0.1:{new_port}", 1)
        assert hangs_up(sock)
    assert refuses(port)
    with connect(new_port) as sock:
        assert 0.4 <= timed(lambda: ask(sock)) < 1.2, "the toxic is active on the new port too"
    dead_upstream = f"127.0.0.1:{free_port()}"
    assert api.call("PATCH", f"/proxies/{name}", {"upstream": dead_upstream})["upstream"] == dead_upstream
    assert not relays(new_port, 2)


def beside_the_command_line(api: ToxiproxyDriver, name: str, port: int) -> None:
    """Both APIs share the node's proxies. A toxic is listed and prevents removing its proxy, but is not a task."""
    peer = api.cluster["node-1"]
    peer.post("/api/v1/proxies", {"name": "by-hand", "listen": "127.0.0.1:0", "upstream": api.upstream})
    assert api.call("GET", "/proxies/by-hand")["enabled"] is True
    assert name in [proxy["name"] for proxy in peer.get("/api/v1/proxies")["proxies"]]
    api.add(name, "latency", latency=100)
    wait_until(lambda: not relays(port, 0.1), 5, "it is on")
    active = [entry for entry in peer.get("/api/v1/faults/active")["faults"] if entry["target"] == f"proxy:{name}"]
    assert [(entry["fault"], entry["origin"], entry["inJournal"], entry["driftState"]) for entry in active] == [
        ("latency", "toxiproxy", True, "")
    ]
    assert active[0]["effect"]["affected"] >= 1
    with pytest.raises(Exception, match="raftchaos fault list"):
        call_api(peer.api, "DELETE", f"/api/v1/proxies/{name}")
    assert peer.get("/api/v1/tasks")["tasks"] == []


def test_the_errors_are_those_of_toxiproxy(api: ToxiproxyDriver) -> None:
    api.start()
    api.create("web")
    assert api.refusal("POST", "/proxies", {"upstream": "127.0.0.1:1"}) == (400, "missing required field: name")
    assert api.refusal("POST", "/proxies", {"name": "web", "upstream": "a:1"}) == (409, "proxy already exists")
    assert api.refusal("GET", "/proxies/none") == (404, "proxy not found")
    assert api.refusal("GET", "/proxies/web/toxics/none") == (404, "toxic not found")
    assert api.refusal("POST", "/proxies/web/toxics", {"type": "x"}) == (400, "invalid toxic type")
    assert api.refusal("POST", "/proxies/web/toxics", {"type": "latency", "stream": "x"}) == (
        400,
        "stream was invalid, can be either upstream or downstream",
    )
