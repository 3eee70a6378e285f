"""Tests of `raftchaos console` with real peers: its link signs in, and it outlives the peer that it started with."""

import http.client
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.processes.cluster_driver import Cluster, wait_until

Console = Callable[..., "ConsoleProcess"]


class ConsoleProcess:
    """A running `raftchaos console`, with methods that send a browser's requests to it."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        assert process.stdout is not None
        self.banner = process.stdout.readline()
        self.link = process.stdout.readline().strip()
        self.address = self.link.removeprefix("http://").partition("/")[0]
        self.secret = ""

    def sign_in(self) -> None:
        """Sign in with the one-time link."""
        status, payload = self.request("POST", "/api/v1/session", {"link": self.link.partition("#link=")[2]})
        assert status == 200
        self.secret = payload["secret"]

    def request(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
        """Send a request, and return the response's status and decoded body."""
        connection = http.client.HTTPConnection(self.address, timeout=30)
        all_headers = {"Authorization": f"Bearer {self.secret}", "Content-Type": "application/json", **headers}
        connection.request(method, path, None if body is None else json.dumps(body), all_headers)
        response = connection.getresponse()
        data = response.read()
        connection.close()
        return response.status, json.loads(data) if "json" in response.getheader("Content-Type", "") else data.decode()

    @contextmanager
    def events(self) -> Iterator[http.client.HTTPResponse]:
        """Open the event stream."""
        connection = http.client.HTTPConnection(self.address, timeout=60)
        connection.request("GET", "/api/v1/events", headers={"Authorization": f"Bearer {self.secret}"})
        yield connection.getresponse()
        connection.close()


@pytest.fixture
def console() -> Iterator[Console]:
    """Return a function that starts `raftchaos console` with the given arguments."""
    started: list[subprocess.Popen[str]] = []

    def start(*arguments: str, **environment: str) -> ConsoleProcess:
        command = [sys.executable, "-m", "raftchaos.cli.main", "console", *arguments]
        process = subprocess.Popen(command, env={**os.environ, **environment}, stdout=subprocess.PIPE, text=True)
        started.append(process)
        return ConsoleProcess(process)

    yield start
    for process in started:
        process.kill()
        process.wait(10)
        assert process.stdout is not None
        process.stdout.close()


def test_it_outlives_its_peer_and_a_reader_of_events_notices_nothing(cluster: Cluster, console: Console) -> None:
    cluster.start(3)
    first = cluster.leader()
    session = console("--no-browser", "--peer", f"127.0.0.1:{first.api}")
    assert "admin" in session.banner
    assert session.request("GET", "/api/v1/status")[0] == 401
    session.sign_in()
    status, payload = session.request("GET", "/api/v1/session")
    assert (status, payload["node"]) == (200, first.name)
    assert "<html" in session.request("GET", "/")[1]
    nodes = session.request("GET", "/api/v1/nodes")[1]["nodes"]
    assert {node["name"] for node in nodes} == {"node-1", "node-2", "node-3"}

    other = "node-2" if first.name != "node-2" else "node-3"
    proxy = {"name": "web", "listen": "127.0.0.1:0", "upstream": "127.0.0.1:1"}
    assert session.request("POST", f"/api/v1/proxies?node={other}", proxy)[1]["node"] == other
    assert [listed_proxy["name"] for listed_proxy in cluster[other].get("/api/v1/proxies")["proxies"]] == ["web"]
    assert session.request("POST", f"/api/v1/proxies?node={other}", {**proxy, "listen": "x"})[0] == 400
    assert session.request("DELETE", f"/api/v1/proxies/web?node={other}")[0] == 200
    assert session.request("GET", f"/api/v1/faults/active?node={other}")[1]["node"] == other

    with session.events() as events:
        assert events.status == 200
        first.kill()
        status, payload = session.request("GET", "/api/v1/session")
        assert (status, payload["node"] == first.name) == (200, False)
        cluster.leader(among=cluster.running())
        wait_until(
            lambda: session.request("POST", "/api/v1/halt", {"reason": "enough", "id": "h"})[0] == 200, 30, "a halt"
        )
        while b"enough" not in (line := events.readline()):
            assert line, "the stream has ended"
    assert session.request("GET", "/api/v1/status")[1]["halted"]

    session.process.send_signal(signal.SIGINT)
    assert session.process.wait(20) == 130


def test_a_halt_does_not_wait_for_a_frozen_peer(cluster: Cluster, console: Console) -> None:
    cluster.start(3)
    first = cluster.leader()
    session = console("--no-browser", "--peer", f"127.0.0.1:{first.api}")
    session.sign_in()
    assert session.request("GET", "/api/v1/status")[0] == 200
    first.signal(signal.SIGSTOP)
    assert session.request("POST", "/api/v1/halt", {"reason": "enough"})[0] == 200
    others = [peer for peer in cluster.peers.values() if peer is not first]
    wait_until(lambda: all(peer.status()["halted"] for peer in others), 30, "the others are halted")


def test_a_login_gives_the_console_its_role_and_a_desktop_opens_it(
    cluster: Cluster, console: Console, tmp_path: Path
) -> None:
    peer = cluster.start(1)["node-1"]
    token = peer.cli("token", "create", "colleague", "--role", "viewer").stdout.split()[0]
    programs = tmp_path / "programs"
    opened_with = tmp_path / "opened"
    programs.mkdir()
    temporary_file = f"{opened_with}.new"
    (programs / "xdg-open").write_text(
        f'#!/bin/sh\nls -l "$1" > {temporary_file}; cat "$1" >> {temporary_file}; mv {temporary_file} {opened_with}\n'
    )
    (programs / "xdg-open").chmod(0o755)
    path = f"{programs}:{os.environ['PATH']}"
    session = console("--peer", f"127.0.0.1:{peer.api}", RAFTCHAOS_TOKEN=token, DISPLAY=":9", PATH=path)
    assert "colleague (viewer)" in session.banner
    wait_until(opened_with.exists, 30, "a browser opens")
    assert opened_with.read_text().startswith("-rw-------"), "only this user can read the link"
    assert f"url={session.link}" in opened_with.read_text()
    session.sign_in()
    assert session.request("GET", "/api/v1/status")[0] == 200
    status, payload = session.request("POST", "/api/v1/halt", {})
    assert (status, payload["code"]) == (403, "forbidden")
    assert not peer.status()["halted"]
