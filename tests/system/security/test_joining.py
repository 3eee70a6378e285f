"""Tests of how real peers establish trust: join tokens, fingerprints and a man in the middle."""

import asyncio
import os
import pty
import re
import select
import shutil
import socket
import ssl
import subprocess
import threading
import time
from pathlib import Path

import psutil
import pytest
from cryptography import x509

from raftchaos.client.messages.cluster import JoinBody
from raftchaos.common.errors import Conflict, RaftchaosError, Unauthenticated
from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    create_csr,
    key_to_pem,
    load_certificates,
    new_key,
)
from raftchaos.common.identity.subjects import PEER, Subject, parse_subject_uri
from raftchaos.common.identity.tokens import JOIN_PREFIX, new_join_token, parse_join_token
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.files import state_home
from raftchaos.node.joining.join import join_with_token
from raftchaos.peer.start import JOIN_TOKEN_VARIABLE
from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, wait_until
from tests.support.secure_cluster import assert_join_refused, create_join_token


@pytest.fixture
def founder(cluster: Cluster) -> PeerProcess:
    peer = cluster.start(1)["node-1"]
    wait_until(lambda: peer.get("/api/v1/authority")["authorities"], 10, "the cluster knows its CA")
    return peer


def public_flags(peer: PeerProcess) -> tuple[str, ...]:
    """Return the flags that make a peer reachable from other machines."""
    listen = ("--listen", f"0.0.0.0:{peer.api}", "--raft-listen", f"0.0.0.0:{peer.raft}")
    return (*listen, "--advertise", socket.gethostname())


def join(cluster: Cluster, name: str, port: int, token: str, *, public: bool = False) -> PeerProcess:
    """Start a peer that joins at this API port with a token. With `public`, other machines can reach it."""
    peer = cluster.peers[name] = PeerProcess(name, cluster.root)
    before = os.environ.get(JOIN_TOKEN_VARIABLE)
    os.environ[JOIN_TOKEN_VARIABLE] = token
    try:
        return peer.start(join=port, extra=public_flags(peer) if public else ())
    finally:
        os.environ.pop(JOIN_TOKEN_VARIABLE)
        if before is not None:
            os.environ[JOIN_TOKEN_VARIABLE] = before


def test_the_founder_prints_at_its_terminal_only_how_others_join(cluster: Cluster) -> None:
    peer = cluster.peers["node-1"] = PeerProcess("node-1", cluster.root)
    terminal, terminal_device = pty.openpty()
    with peer.log.open("ab") as log:
        peer.process = subprocess.Popen(
            peer.command(extra=public_flags(peer)),
            stdout=terminal_device,
            stderr=log,
            env={**os.environ, "RAFTCHAOS_TEST_PEER": str(peer.data)},
            start_new_session=True,
        )
    os.close(terminal_device)
    output = b""
    deadline = time.monotonic() + 30
    while b"another token" not in output and time.monotonic() < deadline:
        if select.select([terminal], [], [], 0.2)[0]:
            output += os.read(terminal, 4096)
    match = re.search(rb"RAFTCHAOS_JOIN_TOKEN=(\S+) raftchaos peer --join (\S+)", output)
    assert match is not None, output
    token = match[1].decode()
    assert parse_join_token(token).text == token
    assert JOIN_PREFIX + "." not in peer.output()
    second = join(cluster, "node-2", peer.api, token, public=True)
    wait_until(second.ready, 30, "the second peer is ready")
    assert token not in "".join(second.process.args if second.process else [])  # type: ignore[arg-type]

    def children_lack_token() -> bool:
        """Poll, because between fork and exec a child shows the environment that its parent was started with."""
        try:
            environments = [child.environ() for child in second.children()]
        except psutil.NoSuchProcess:  # The peer inspects its machine with short-lived tools.
            return False
        return len(environments) == 2 and all(JOIN_TOKEN_VARIABLE not in environment for environment in environments)

    assert second.cli("analytics", "insights").returncode == 0  # A query starts the analyst.
    wait_until(children_lack_token, 10, "the reaper and the analyst run without the token")
    os.close(terminal)


def test_a_token_is_used_by_one_or_by_many_until_it_ends(cluster: Cluster, founder: PeerProcess) -> None:
    single = create_join_token(founder, singleUse=True)
    many = create_join_token(founder)
    revoked = create_join_token(founder)
    expired = create_join_token(founder, ttlSeconds=0.5)
    founder.delete(f"/api/v1/tokens/{parse_join_token(revoked).id}")
    for name, token in (("node-2", single), ("node-3", many)):
        wait_until(join(cluster, name, founder.api, token).ready, 40, f"{name} is ready")
    assert_join_refused(
        join(cluster, "late-1", founder.api, single), "node-2 has used it", "raftchaos token create --join"
    )
    assert_join_refused(join(cluster, "late-2", founder.api, revoked), "revoked")
    assert_join_refused(join(cluster, "late-3", founder.api, expired), "expired")
    nodes = {node["name"] for node in founder.get("/api/v1/nodes")["nodes"]}
    assert nodes == {"node-1", "node-2", "node-3"}
    tokens = founder.get("/api/v1/tokens")
    assert {token["usedBy"] for token in tokens["joinTokens"]} >= {"node-2", "node-3"}
    for token in (single, many, revoked, expired):
        secret = token.split(".")[2]
        assert all(secret not in peer.output() for peer in cluster.peers.values())
        assert secret not in str(tokens)


def test_a_join_token_cannot_obtain_the_certificate_of_an_existing_peer(cluster: Cluster, founder: PeerProcess) -> None:
    single = create_join_token(founder, singleUse=True)
    second = join(cluster, "node-2", founder.api, single)
    wait_until(second.ready, 40, "node-2 is ready")
    for victim in (founder, second):
        certificate = load_certificates((victim.data / "identity" / "peer.pem").read_bytes())[0]
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        subject = parse_subject_uri(names.get_values_for_type(x509.UniformResourceIdentifier)[0])
        assert subject is not None
        before = founder.get(f"/api/v1/nodes/{victim.name}")
        request = create_csr(new_key(), victim.name).decode()
        body = JoinBody(victim.name, subject.id, "127.0.0.1:1", "127.0.0.1:2", csr=request)
        for token in (single, create_join_token(founder)):
            with pytest.raises(RaftchaosError) as error:
                asyncio.run(join_with_token(f"127.0.0.1:{founder.api}", parse_join_token(token), body, now=time.time()))
            assert isinstance(error.value, Conflict | Unauthenticated), error.value
        after = founder.get(f"/api/v1/nodes/{victim.name}")
        assert (after["raftAddress"], after["apiAddress"]) == (before["raftAddress"], before["apiAddress"])


def test_a_wrong_fingerprint_is_detected_before_anything_is_sent(cluster: Cluster, founder: PeerProcess) -> None:
    good = parse_join_token(create_join_token(founder))
    wrong = new_join_token("0" * 64)
    assert_join_refused(join(cluster, "node-2", founder.api, wrong.text), "nothing was sent")
    mixed = f"{JOIN_PREFIX}.{good.fingerprint}.{wrong.text.split('.')[2]}"
    assert_join_refused(join(cluster, "node-3", founder.api, mixed), "the join token is unknown, has expired")


class Impostor:
    """A man in the middle between a joining peer and the cluster, which records what it receives.

    It presents a certificate of its own CA, optionally together with the true CA.
    """

    def __init__(self, folder: Path, extra_certificate: bytes) -> None:
        self.received = b""
        self.connections = 0
        own_ca = CertificateAuthority.create("c" * 32)
        key = new_key()
        subject = Subject("c" * 32, PEER, ("node-1",), "d" * 32)
        chain = own_ca.sign(create_csr(key, "node-1"), subject, hosts=[], now=time.time(), seconds=3600)
        (folder / "impostor.pem").write_bytes(key_to_pem(key) + chain + extra_certificate)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(folder / "impostor.pem")
        self._socket = socket.create_server(("127.0.0.1", free_port()))
        self.port = self._socket.getsockname()[1]
        self._context = context
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            try:
                plain, _ = self._socket.accept()
            except OSError:
                return
            self.connections += 1
            try:
                with self._context.wrap_socket(plain, server_side=True) as secure:
                    secure.settimeout(3)
                    self.received += secure.recv(4096)
            except OSError:
                continue

    def close(self) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()


@pytest.mark.parametrize("shows_the_true_ca", [False, True])
def test_a_man_in_the_middle_hears_nothing(cluster: Cluster, founder: PeerProcess, shows_the_true_ca: bool) -> None:
    true_ca = founder.get("/api/v1/authority")["authorities"][0]["certificate"].encode()
    impostor = Impostor(cluster.root, true_ca if shows_the_true_ca else b"")
    peer = join(cluster, "node-2", impostor.port, create_join_token(founder))
    assert peer.wait_exit(40) in (3, 5), peer.output()
    message = "CA that is not trusted" if shows_the_true_ca else "nothing was sent"
    assert message in peer.output()
    assert impostor.connections
    assert impostor.received == b""
    impostor.close()


def test_a_dead_or_foreign_address_does_not_stop_a_join(cluster: Cluster, founder: PeerProcess) -> None:
    impostor = Impostor(cluster.root, b"")
    token_file = cluster.root / "token"
    token_file.touch(0o600)
    token_file.write_text(create_join_token(founder))
    peer = cluster.peers["node-2"] = PeerProcess("node-2", cluster.root)
    addresses = f"127.0.0.1:{impostor.port},localhost:{founder.api}"
    peer.start(join=free_port(), extra=("--join", addresses, "--token-file", str(token_file)))
    wait_until(peer.ready, 40, "node-2 is ready")
    assert impostor.connections
    assert impostor.received == b""
    impostor.close()


def test_a_founder_without_its_data_finds_no_cluster_under_its_members(cluster: Cluster) -> None:
    cluster.start(2)
    first = cluster["node-1"]
    second = cluster["node-2"]
    first.kill()
    first.data.rename(cluster.root / "lost")
    shutil.rmtree(state_home() / "raftchaos-members")  # With this note, it would refuse to found a cluster.
    first.start()
    wait_until(first.ready, 20, "the new cluster stands")
    members = first.status()["quorum"]["voters"]
    assert members == ["node-1"]
    assert first.status()["cluster"] != second.status()["cluster"]
    with pytest.raises(ApiError) as error:
        second.post("/api/v1/nodes/node-2/drain")
    assert error.value.body["code"] == "no-quorum"
