"""Tests of what real peers refuse: wrong clocks, names, CAs and protocols, and requests from other sites."""

import http.client
import os
import socket
import ssl
import struct
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.identity.unix_socket import find_socket
from raftchaos.common.records.files import read_record
from raftchaos.common.records.formats import DATA_DIRECTORY
from raftchaos.common.records.wire import LENGTH_PREFIX
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.raft import codec
from raftchaos.raft.transport import handshake
from raftchaos.raft.transport.handshake import Hello, PeerIdentity
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until
from tests.support.requirements import require_programs
from tests.support.secure_cluster import create_join_token, curl, run_cli, write_trusted_cas
from tests.system.torture.machines import build_wall_clock

YEAR = 365 * 86_400


@pytest.fixture
def clock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[int], None]:
    """Return a function that offsets the wall clock of peers that start afterwards, in seconds."""
    require_programs("cc")
    library = build_wall_clock(tmp_path)

    def set_offset(seconds: int) -> None:
        offset = tmp_path / f"offset{seconds}"
        offset.write_bytes(struct.pack("<q", seconds))
        monkeypatch.setenv("LD_PRELOAD", str(library))
        monkeypatch.setenv("WALL_CLOCK_OFFSET", str(offset))

    return set_offset


@pytest.mark.parametrize("off", [-3 * YEAR, 3 * YEAR])
def test_a_cluster_founded_with_a_wrong_clock_keeps_working_once_it_is_corrected(
    cluster: Cluster, clock: Callable[[int], None], monkeypatch: pytest.MonkeyPatch, off: int
) -> None:
    clock(off)
    cluster.start(2)
    monkeypatch.undo()
    cluster["node-1"].promote("node-2")
    for name in ("node-2", "node-1"):
        peer = cluster[name]
        assert peer.stop() == 0
        peer.start()
        cluster.wait_ready()
    wait_until(lambda: cluster.leader().post("/api/v1/authority/rotate"), 10, "a voter with the CA's key rotates it")
    wait_until(lambda: len(cluster["node-2"].get("/api/v1/authority")["authorities"]) == 1, 30, "the CA is replaced")


def test_peers_whose_clocks_are_years_apart_join_come_back_and_lead(
    cluster: Cluster, clock: Callable[[int], None]
) -> None:
    founder = cluster.start(1)["node-1"]
    wait_until(lambda: founder.get("/api/v1/authority")["authorities"], 10, "the cluster knows its CA")
    token = cluster.root / "token"
    token.touch(mode=0o600)
    token.write_text(create_join_token(founder))
    clock(-3 * YEAR)
    late = cluster.peers["node-2"] = PeerProcess("node-2", cluster.root)
    late.start(founder.api, ("--token-file", str(token)))
    cluster.wait_ready()
    clock(3 * YEAR)
    assert late.stop() == 0
    late.start()
    cluster.wait_ready()
    assert founder.stop() == 0
    founder.start()
    cluster.wait_ready()


def test_a_clock_that_leaps_for_some_seconds_ends_no_task_and_no_token(
    cluster: Cluster, clock: Callable[[int], None], tmp_path: Path
) -> None:
    clock(0)
    offset = tmp_path / "offset0"
    peer = cluster.start(1)["node-1"]
    peer.post("/api/v1/tokens", {"name": "ci", "role": "operator", "ttlSeconds": 86_400})
    step = {"name": "load", "scenario": "cpu_load", "durationSeconds": 4, "parameters": {"percent": 1}}
    task = cluster.submit(orchestration("parallel", [step, {**step, "name": "again"}], {"names": ["node-1"]}), peer)
    wait_until(lambda: peer.status()["activeFaults"], 20, "the load is on")
    for seconds in (40 * 86_400, -40 * 86_400, 0):
        with offset.open("r+b") as file:  # The peer has this file mapped.
            file.write(struct.pack("<q", seconds))
        peer.post("/api/v1/tokens", {"name": f"t{abs(seconds)}{seconds < 0}".lower(), "role": "viewer"})
        time.sleep(1.0)  # The leader plans ten times meanwhile.
    assert cluster.wait_task(task, 30)["status"] == "completed"
    assert "ci" in [token["name"] for token in peer.get("/api/v1/tokens")["tokens"] if not token["expired"]]


def raft_hello(peer: PeerProcess, context: ssl.SSLContext, identity: PeerIdentity) -> Any:
    """Return the reply of a peer's Raft port to a client that claims `identity`, or None if it just closes."""
    with (
        socket.create_connection(("127.0.0.1", peer.raft), timeout=10) as raw,
        context.wrap_socket(raw) as secure,
    ):
        secure.sendall(handshake.encode(Hello(identity, to=peer.name)))
        try:
            stream = secure.makefile("rb")
            head = stream.read(LENGTH_PREFIX.size)
            return codec.loads(stream.read(LENGTH_PREFIX.unpack(head)[0])) if len(head) == LENGTH_PREFIX.size else None
        except ConnectionError, ssl.SSLError:
            return None


def raft_context(trusted: Path, chain: Path) -> ssl.SSLContext:
    """Return the TLS context of a peer with this certificate."""
    context = ssl.create_default_context(cafile=str(trusted))
    context.check_hostname = False
    context.load_cert_chain(chain)
    return context


@pytest.mark.gate
def test_a_member_cannot_speak_as_another_one(cluster: Cluster) -> None:
    cluster.start(3)
    first, second, third = (cluster[f"node-{number}"] for number in (1, 2, 3))
    trusted = write_trusted_cas(first, cluster.root / "ca.pem")
    context = raft_context(trusted, second.data / "identity" / "peer.pem")
    record = read_record(third.data / "identity.msgpack", DATA_DIRECTORY, dict)
    lies = {
        "its name": ("node-3", read_record(second.data / "identity.msgpack", DATA_DIRECTORY, dict)["directoryId"]),
        "its name and its data directory": ("node-3", record["directoryId"]),
        "a data directory that is not its own": ("node-2", record["directoryId"]),
    }
    for lie, (name, directory) in lies.items():
        identity = PeerIdentity(record["cluster"], name, directory, 99, f"127.0.0.1:{second.raft}")
        reply = raft_hello(first, context, identity)
        assert reply["type"] == "refused", (lie, reply)
        assert "certificate" in reply["reason"], (lie, reply)
    honest = third.status()
    assert honest["leader"], "nobody was thrown out for it"
    first.post("/api/v1/nodes/node-1/uncordon")


@pytest.mark.gate
def test_certificates_of_another_cluster_open_neither_port(cluster: Cluster, tmp_path: Path) -> None:
    peer = cluster.start(1)["node-1"]
    trusted = write_trusted_cas(peer, cluster.root / "ca.pem")
    (tmp_path / "other").mkdir()
    other = cluster.peers["other"] = PeerProcess("node-1", tmp_path / "other")
    other.start()
    wait_until(other.ready, 20, "the other cluster stands")
    foreign = other.data / "identity" / "peer.pem"
    status, body = curl(peer, trusted, "--cert", str(foreign), path="/api/v1/status")
    assert status in (0, 401), body
    assert "node-1" not in body
    record = read_record(peer.data / "identity.msgpack", DATA_DIRECTORY, dict)
    identity = PeerIdentity(record["cluster"], "node-9", record["directoryId"], 99, "127.0.0.1:1")
    assert raft_hello(peer, raft_context(trusted, foreign), identity) is None
    wait_until(lambda: "CA that is not trusted here" in peer.output(), 10, "the peer tells why")
    assert peer.ready()


def test_an_expired_token_is_refused(cluster: Cluster) -> None:
    peer = cluster.start(1)["node-1"]
    trusted = write_trusted_cas(peer, cluster.root / "ca.pem")
    created = peer.post("/api/v1/tokens", {"name": "ci", "role": "viewer", "ttlSeconds": 5})
    header = f"Authorization: Bearer {created['token'].partition('@')[0]}"
    assert curl(peer, trusted, "-H", header, path="/api/v1/status")[0] == 200
    wait_until(lambda: curl(peer, trusted, "-H", header, path="/api/v1/status")[0] == 401, 15, "the token has ended")


def test_an_expired_certificate_of_a_caller_is_refused(
    cluster: Cluster, clock: Callable[[int], None], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A caller's certificate expires on its date, unlike a peer's, which is checked against the registry."""
    clock(0)
    peer = cluster.start(1)["node-1"]
    monkeypatch.undo()  # Only the peer's clock is changed below.
    trusted = write_trusted_cas(peer, cluster.root / "ca.pem")
    ci = tmp_path / "ci.pem"
    address = f"127.0.0.1:{peer.api}"
    run_cli(tmp_path, "token", "create", "ci", "--certificate", str(ci), "--ttl", "1d", "--peer", address)
    assert curl(peer, trusted, "--cert", str(ci), path="/api/v1/status")[0] == 200
    with (tmp_path / "offset0").open("r+b") as file:  # The peer has this file mapped.
        file.write(struct.pack("<q", 86_400 + 60))
    status, body = curl(peer, trusted, "--cert", str(ci), path="/api/v1/status")
    assert status == 401, body
    with (tmp_path / "offset0").open("r+b") as file:
        file.write(struct.pack("<q", 0))
    assert curl(peer, trusted, "--cert", str(ci), path="/api/v1/status")[0] == 200, "it was the date alone"


OTHER_SITES = [
    ("-H", "Host: evil.example"),
    ("-H", "Origin: https://evil.example"),
    ("-H", "Origin: null"),
    ("-X", "POST", "-H", "Host: evil.example", "-H", "Content-Type: application/json", "-d", "{}"),
]


def test_pages_of_other_sites_are_refused_even_with_a_good_token(cluster: Cluster) -> None:
    require_programs("curl")
    peer = cluster.start(1)["node-1"]
    trusted = write_trusted_cas(peer, cluster.root / "ca.pem")
    token = peer.post("/api/v1/tokens", {"name": "ci", "role": "admin"})["token"].partition("@")[0]
    header = ("-H", f"Authorization: Bearer {token}")
    path_of_socket = str(find_socket(f"127.0.0.1:{peer.api}"))
    local = ["curl", "-sS", "-m", "10", "-o", "/dev/null", "-w", "%{http_code}", "--unix-socket", path_of_socket]
    for arguments in OTHER_SITES:
        path = "/api/v1/halt" if "POST" in arguments else "/api/v1/status"
        status, body = curl(peer, trusted, *header, *arguments, path=path)
        assert status == 403, (arguments, body)
        assert token not in body
        url = f"http://127.0.0.1:{peer.api}{path}"
        process = subprocess.run([*local, *arguments, url], capture_output=True, text=True, timeout=20)
        assert process.stdout == "403", ("the socket of the local user asks the same", arguments)
        assert not peer.status()["halted"]


def test_a_member_that_is_started_insecurely_finds_no_secure_one_and_the_other_way_round(cluster: Cluster) -> None:
    cluster.start(2)
    first = cluster["node-1"]
    second = cluster["node-2"]
    assert second.stop() == 0
    second.start(extra=("--insecure",))
    wait_until(lambda: "it does not speak TLS" in first.output(), 20, "the secure one says what the other one lacks")
    wait_until(lambda: second.get("/healthz"), 20, "it is there")
    assert not second.ready()
    second.stop()
    second.start()
    cluster.wait_ready()


def test_the_socket_that_a_killed_peer_has_left_is_replaced(cluster: Cluster) -> None:
    peer = cluster.start(1)["node-1"]
    path = find_socket(f"127.0.0.1:{peer.api}")
    assert path is not None
    peer.kill()
    assert path.is_socket(), "nobody was there to take it away"
    peer.start()
    wait_until(peer.ready, 20, "it answers at its socket")
    assert path.stat().st_mode & 0o777 == 0o600
    assert peer.stop() == 0
    assert not os.path.lexists(path)


class PeerWithUnsafeSocketFolder(PeerProcess):
    """A peer whose only candidate folder for its socket is accessible to other users."""

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        arguments = super().command(join, extra)
        folder = self.root / "taken"
        folder.mkdir(exist_ok=True)
        folder.chmod(0o777)
        return ["env", f"{RUNTIME_DIR_VARIABLE}={folder}", *arguments]


def test_another_user_who_takes_the_name_of_the_sockets_folder_keeps_no_peer_from_starting(cluster: Cluster) -> None:
    peer = cluster.peers["node-1"] = PeerWithUnsafeSocketFolder("node-1", cluster.root)
    peer.start()
    wait_until(lambda: "cannot create the local Unix socket" in peer.output(), 20, "it says so")
    assert "with mode 700" in peer.output()
    trust = ssl.create_default_context()
    trust.check_hostname = False
    trust.verify_mode = ssl.CERT_NONE

    def ready() -> bool:
        connection = http.client.HTTPSConnection("127.0.0.1", peer.api, timeout=5, context=trust)
        try:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    wait_until(ready, 20, "it serves its port")
    assert peer.stop() == 0, peer.output()
    assert not list((cluster.root / "taken").iterdir())
