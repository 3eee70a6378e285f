"""Tests of `PeerIdentity`: each data directory has one key, and only matching certificates are accepted."""

import os
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography import x509

from raftchaos.client.messages.cluster import JoinBody
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common import limits
from raftchaos.common.errors import DataCorrupt, HostEnvironmentError, Refused, UsageError
from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    create_csr,
    fingerprint_of,
    new_key,
    public_key_digest,
)
from raftchaos.common.identity.tokens import new_join_token
from raftchaos.leader.members.admission import validate_join
from raftchaos.node.security.access import AccessManager
from raftchaos.peer.start import JOIN_TOKEN_VARIABLE, run_peer
from tests.support.tls.peer_identities import (
    CLUSTER,
    FakeWallClock,
    authorities_of,
    certify,
    founder,
    join_cluster,
    peer,
    settings,
)

INITIAL_CONTEXT: Any = SimpleNamespace(state=ClusterState())
"""A peer's context before the first command is applied."""


def key_in(certificate: x509.Certificate) -> object:
    return certificate.public_key()


def test_a_peer_that_joins_twice_keeps_its_key_and_its_tls_contexts(tmp_path: Path) -> None:
    first = founder(tmp_path)
    joiner = peer(tmp_path, "b")
    join_cluster(first, joiner)
    contexts = joiner.contexts
    leaf = joiner.contexts.leaf
    key = key_in(joiner.certificate)
    join_cluster(first, joiner)
    assert joiner.contexts is contexts  # The listeners and the Raft connections hold this object.
    assert contexts.leaf != leaf
    assert key_in(joiner.certificate) == key
    restarted = peer(tmp_path, "b")
    restarted.resume(CLUSTER)
    assert key_in(restarted.certificate) == key


@pytest.mark.parametrize("wrong", ["key", "name", "directory", "authority"])
def test_a_certificate_that_is_not_for_this_peer_is_not_taken(tmp_path: Path, wrong: str) -> None:
    first = founder(tmp_path)
    joiner = peer(tmp_path, "b")
    join_cluster(first, joiner)
    (tmp_path / "elsewhere").mkdir()
    answers = {
        "key": lambda: certify(first, joiner, request=create_csr(new_key(), "b").decode()),
        "name": lambda: certify(first, joiner, name="a"),
        "directory": lambda: certify(first, joiner, directory="f" * 32),
        "authority": lambda: certify(founder(tmp_path / "elsewhere"), joiner),
    }
    before = joiner.folder.peer_file.read_bytes()
    with pytest.raises(Refused):
        joiner.install_certificate(answers[wrong]())
    with pytest.raises(Refused):
        joiner.accept_join(CLUSTER, answers[wrong](), authorities_of(first))
    assert joiner.folder.peer_file.read_bytes() == before
    joiner.install_certificate(certify(first, joiner))
    assert joiner.folder.peer_file.read_bytes() != before


@pytest.mark.parametrize("signs", [False, True])
def test_a_restart_while_the_ca_is_replaced_signs_with_the_one_that_others_trust(tmp_path: Path, signs: bool) -> None:
    clock = FakeWallClock()
    first = founder(tmp_path, clock=clock)
    old = first.ca_with_key()
    new = CertificateAuthority.create(CLUSTER)
    assert old is not None
    first.folder.write_authorities([old.certificate, new.certificate])
    first.folder.write_authority(new)
    first.reload()
    if signs:
        first.renew(new)
    clock.now += 8 * 24 * 3600
    restarted = peer(tmp_path, "a", clock)
    restarted.resume(CLUSTER)
    assert restarted.fingerprint == (new if signs else old).fingerprint


def test_a_peer_without_the_ca_key_starts_with_an_expired_certificate(tmp_path: Path) -> None:
    """The others recognize the peer regardless of its certificate's dates, and one of them signs a new one."""
    clock = FakeWallClock()
    first = founder(tmp_path, clock=clock)
    joiner = peer(tmp_path, "b", clock)
    join_cluster(first, joiner)
    for days in (40, -80):
        clock.now += days * 24 * 3600
        restarted = peer(tmp_path, "b", clock)
        restarted.resume(CLUSTER)
        assert restarted.renewal_due()


def test_a_new_address_needs_a_new_certificate(tmp_path: Path) -> None:
    """Prometheus checks the address against the certificate."""
    assert not founder(tmp_path).renewal_due()
    moved = peer(tmp_path, "a", advertise="10.0.0.2")
    moved.resume(CLUSTER)
    authority = moved.ca_with_key()
    assert authority is not None
    assert moved.renewal_due()
    moved.renew(authority)
    assert not moved.renewal_due()


def test_a_clock_skew_of_days_does_not_cause_endless_renewals(tmp_path: Path) -> None:
    clock = FakeWallClock()
    first = founder(tmp_path)
    joiner = peer(tmp_path, "b", clock)
    join_cluster(first, joiner)
    clock.now += 10 * 24 * 3600
    assert joiner.renewal_due()
    joiner.install_certificate(certify(first, joiner))
    assert joiner.validity.is_renewal_due(clock.now)
    assert not joiner.renewal_due()


def raise_os_error(*_: object) -> None:
    raise OSError


def test_a_survivor_without_the_key_of_the_ca_founds_its_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An observer has no CA key, so without a new CA its new cluster could neither admit peers nor renew certificates.

    This also works if the peer is killed while it creates the CA.
    """
    first = founder(tmp_path)
    observer = peer(tmp_path, "b")
    join_cluster(first, observer)
    assert observer.ca_with_key() is None
    killed = peer(tmp_path, "b")
    with monkeypatch.context() as patch:
        patch.setattr(killed.folder, "write_authorities", raise_os_error)
        with pytest.raises(OSError):
            killed.resume("d" * 32)
    survivor = peer(tmp_path, "b")
    survivor.resume("d" * 32)
    authority = survivor.ca_with_key()
    assert authority is not None
    assert authority.cluster == "d" * 32
    assert survivor.fingerprint == authority.fingerprint
    restarted = peer(tmp_path, "b")
    restarted.resume("d" * 32)
    assert restarted.fingerprint == authority.fingerprint


def test_a_stored_certificate_for_another_peer_is_refused_as_damaged(tmp_path: Path) -> None:
    first = founder(tmp_path)
    joiner = peer(tmp_path, "b")
    join_cluster(first, joiner)
    (tmp_path / "elsewhere").mkdir()
    joiner.folder.write_certificate(certify(founder(tmp_path / "elsewhere"), joiner, name="x").encode())
    with pytest.raises(DataCorrupt, match=r"peer\.pem is damaged: the certificate is for another peer"):
        peer(tmp_path, "b").resume(CLUSTER)


def test_a_peer_with_other_certificates_than_the_cluster_is_refused_before_admission(tmp_path: Path) -> None:
    first = founder(tmp_path)
    joiner = peer(tmp_path, "b")
    join_fields = ("b", "b" * 32, "127.0.0.1:1", "127.0.0.1:2")
    for identity, request, phrase in (
        (first, "", "has a CA of its own"),
        (None, joiner.certificate_request(), "runs with --insecure"),
    ):
        access = AccessManager(INITIAL_CONTEXT, identity)
        with pytest.raises(Refused, match=f"this cluster {phrase}, and b requests"):
            validate_join(JoinBody(*join_fields, csr=request), access)


async def test_a_ca_rotation_times_out_if_the_disk_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = founder(tmp_path)
    written = threading.Event()
    monkeypatch.setattr(first.folder, "write_authority", lambda authority: written.wait(60))
    monkeypatch.setattr(limits, "WRITE_TIMEOUT", 0.05)
    try:
        with pytest.raises(HostEnvironmentError, match="nothing changed"):
            await AccessManager(INITIAL_CONTEXT, first).rotate_ca()
    finally:
        written.set()


# ---- join tokens


def test_a_file_with_a_join_token_that_others_may_read_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "token"
    token = new_join_token("a" * 64)
    file.write_text(token.text)
    file.chmod(0o644)
    joiner = peer(tmp_path, "b", **{"token-file": str(file)})
    with pytest.raises(HostEnvironmentError) as error:
        joiner.join_token()
    assert error.value.hint == f"chmod 600 {file}"
    file.chmod(0o600)
    assert joiner.join_token() == token


def test_a_join_token_leaves_the_environment_even_if_it_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").write_text("")
    monkeypatch.setenv(JOIN_TOKEN_VARIABLE, "rcj1.x.y")
    with pytest.raises(HostEnvironmentError):
        run_peer(settings(tmp_path / "file", "b"))
    assert JOIN_TOKEN_VARIABLE not in os.environ


# ---- validation before anything is written


@pytest.mark.parametrize(
    "wrong", [{"csr": "nonsense"}, {"hosts": ("*.example",)}, {"hosts": (" ",)}, {"hosts": ("é",)}]
)
def test_a_join_that_cannot_be_signed_is_refused_before_admission(tmp_path: Path, wrong: dict[str, object]) -> None:
    first = founder(tmp_path)
    joiner = peer(tmp_path, "b")
    access = AccessManager(INITIAL_CONTEXT, first)
    valid_fields: dict[str, object] = {"csr": joiner.certificate_request(), "hosts": ("host.example", "10.0.0.1")}
    join_fields = ("b", "b" * 32, "127.0.0.1:1", "127.0.0.1:2")
    key = validate_join(JoinBody(*join_fields, **valid_fields), access)  # type: ignore[arg-type]
    assert key == public_key_digest(joiner.folder.key().public_key())
    with pytest.raises(UsageError):
        validate_join(JoinBody(*join_fields, **{**valid_fields, **wrong}), access)  # type: ignore[arg-type]


def test_the_fingerprint_of_a_cluster_is_that_of_its_ca(tmp_path: Path) -> None:
    first = founder(tmp_path)
    assert first.fingerprint == fingerprint_of(first.folder.authorities()[0])
