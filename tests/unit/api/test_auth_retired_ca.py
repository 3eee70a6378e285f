"""Tests of what the certificates of a CA still open, once the cluster has replaced that CA."""

import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from raftchaos.api.auth import ListenerPolicy
from raftchaos.api.server import ApiServer
from raftchaos.cluster.state_machine import commands
from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    certificate_to_pem,
    load_certificates,
    public_key_digest,
)
from raftchaos.common.identity.tls import peer_context
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.security.identity import PeerIdentity
from tests.support.api.secured_peer import SecuredPeer
from tests.support.fakes.fake_peer import DIRECTORY, FakeAccess
from tests.support.tls.cluster_certificates import CLUSTER, peer_files
from tests.support.tls.peer_identities import FakeWallClock, peer

TOKEN_ID = "1" * 16


def identity_after_replacement(folder: Path, retired: CertificateAuthority) -> PeerIdentity:
    clock = FakeWallClock()
    clock.now = SystemClock().wall()
    identity = peer(folder, "node-1", clock)
    identity.cluster = CLUSTER
    successor = retired.create_successor()
    chain = identity.sign(successor, identity.certificate_request(), identity.name, identity.directory_id, ())
    identity.accept_join(CLUSTER, chain, certificate_to_pem(successor.certificate).decode())
    return identity


def key_hash_in(chain: Path) -> str:
    return public_key_digest(load_certificates(chain.read_bytes())[0].public_key())


async def test_the_api_accepts_only_the_keys_that_the_cluster_knows(
    secured: SecuredPeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def issue(folder: str, name: str, **subject: str) -> Path:
        return peer_files(secured.folder / folder, secured.authority, name, **subject)[1]

    node = issue("node", "node-2", directory=DIRECTORY)
    user = issue("user", "bob", kind="viewer", token=TOKEN_ID)
    other_keys = [
        issue("other-node", "node-2", directory=DIRECTORY),
        issue("other-user", "bob", kind="viewer", token=TOKEN_ID),
    ]
    incarnation = secured.peer.state.nodes["node-2"].incarnation
    secured.peer.write(commands.ReportIdentity("node-2", incarnation, [], "", key_hash_in(node)))
    secured.peer.write(commands.CreateToken(TOKEN_ID, "bob", "viewer", bytes.fromhex(key_hash_in(user)), 60.0))

    identity = identity_after_replacement(secured.folder, secured.authority)
    monkeypatch.setattr(FakeAccess, "unvouched_key", staticmethod(identity.unvouched_key))
    server = ApiServer(secured.peer, SystemClock())
    replaced = replace(secured, address=await server.start("127.0.0.1", 0, ListenerPolicy(), identity.contexts.api))
    try:
        statuses = [(await replaced.ask("GET", "/api/v1/status", chain=file))[0] for file in (node, user, *other_keys)]
    finally:
        await server.stop()
    assert statuses == [200, 200, 401, 401]


def test_the_raft_port_accepts_none(tmp_path: Path) -> None:
    retired = CertificateAuthority.create(CLUSTER)
    contexts = identity_after_replacement(tmp_path, retired).contexts
    assert contexts.connect_to_self()
    contexts.client = peer_context(*peer_files(tmp_path / "node", retired, "node-2"))
    with pytest.raises(ssl.SSLCertVerificationError):
        contexts.connect_to_self()
