"""Tests of how a dependency's restart is requested from a container engine, and seen from another host."""

import json
import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import pytest

from raftchaos.common.errors import InjectionFailed
from raftchaos.common.network.container_engine import is_removed_when_stopped, parse_engine_version
from raftchaos.faults.process import dependency_restart
from raftchaos.faults.process.container_restart import restart_containers
from raftchaos.faults.process.dependency_restart import ConnectionWatch, finishes_restart_alone

_TIMEOUT_SECONDS = 30


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[tuple[str, list[str]]]:
    """The socket of a stand-in for Docker with the containers `kept` and `temporary`, and the paths of its POSTs."""
    posts: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            is_known = self.path.split("/")[2] in ("kept", "temporary")
            description = {"HostConfig": {"AutoRemove": "temporary" in self.path}} if is_known else {}
            self._respond(200 if is_known else 404, json.dumps(description).encode())

        def do_POST(self) -> None:
            posts.append(self.path)
            self._respond(204 if "kept" in self.path else 404, b"")

        def _respond(self, status: int, body: bytes) -> None:
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    path = str(tmp_path / "engine")
    with socketserver.UnixStreamServer(path, Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield path, posts
        server.shutdown()


def test_a_failed_restart_spares_the_other_containers(engine: tuple[str, list[str]]) -> None:
    path, posts = engine
    assert restart_containers(path, ["kept"])
    assert not restart_containers(path, ["unknown", "kept"])
    assert posts == ["/containers/kept/restart", "/containers/unknown/restart"]


def test_the_engine_says_which_containers_it_would_remove(engine: tuple[str, list[str]]) -> None:
    path, _ = engine
    assert is_removed_when_stopped(path, "temporary")
    assert not is_removed_when_stopped(path, "kept")
    with pytest.raises(ValueError, match="404"):
        is_removed_when_stopped(path, "unknown")


@pytest.mark.parametrize(
    ("name", "version", "is_accepted"),
    [
        ("Engine", "20.10.24+dfsg1", True),
        ("Engine", "23.0.0", False),
        ("Engine", "24.0.6", False),
        ("Engine", "24.0.7", True),
        ("Engine", "29.1.0-rc.1", True),
        ("Engine", "dev", False),
        ("Podman Engine", "5.4.2", False),
    ],
)
def test_only_an_engine_that_finishes_a_restart_alone_is_asked(name: str, version: str, is_accepted: bool) -> None:
    engine_version = parse_engine_version({"Components": [{"Name": name, "Version": version}]})
    assert finishes_restart_alone(engine_version) is is_accepted


def test_a_restart_between_two_polls_is_seen() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        watch = ConnectionWatch(listener.getsockname())
        connection, _ = listener.accept()
        connection.sendall(b"a greeting")
        assert (watch.is_back(), watch.count_stopped()) == (False, 0)
        connection.close()
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        while not watch.is_back():
            assert time.monotonic() < deadline
            time.sleep(0.02)
        assert watch.count_stopped() == 1
        watch.close()


def test_one_failed_attempt_to_connect_is_no_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dependency_restart, "_MAX_CONNECTION_AGE_SECONDS", 0)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        watch = ConnectionWatch(listener.getsockname())
        connection, _ = listener.accept()
    with connection:
        counts = []
        for _ in range(4):
            assert not watch.is_back()
            counts.append(watch.count_stopped())
    assert counts == [0, 0, 0, 1]


def test_a_server_that_cannot_be_watched_is_not_restarted() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises(InjectionFailed, match="could not be seen"):
            ConnectionWatch(unused.getsockname())
