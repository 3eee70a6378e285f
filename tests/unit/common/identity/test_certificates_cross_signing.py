"""Tests of CAs that succeed each other, and of who accepts their certificates."""

import time
from dataclasses import replace
from pathlib import Path

import pytest

from raftchaos.common.errors import Refused
from raftchaos.common.identity.certificates import (
    MAX_CROSS_SIGNINGS,
    CertificateAuthority,
    certificate_to_pem,
    key_to_pem,
    load_certificates,
    new_key,
    verified_successor,
)
from raftchaos.common.identity.subjects import PEER, Subject
from raftchaos.common.identity.tls import PeerTlsContexts, peer_context
from tests.support.tls.cluster_certificates import CLUSTER

KEY = new_key()


def chain_of(authority: CertificateAuthority) -> str:
    subject = Subject(CLUSTER, PEER, ("a",), "0" * 32)
    return authority.certify(KEY.public_key(), subject, hosts=[], now=time.time(), seconds=3600).decode()


def test_every_predecessor_accepts_the_last_generation(tmp_path: Path) -> None:
    generations = [CertificateAuthority.create(CLUSTER)]
    for _ in range(MAX_CROSS_SIGNINGS):
        successor = generations[-1].create_successor()
        generations.append(CertificateAuthority.load(successor.certificate, successor.private_pem(), "a test"))
    last = generations[-1]
    with pytest.raises(Refused, match="cannot cross-sign"):
        last.create_successor()
    chain = chain_of(last)
    file = tmp_path / "peer.pem"
    file.write_bytes(key_to_pem(KEY) + chain.encode())
    contexts = PeerTlsContexts(certificate_to_pem(last.certificate), file)
    for authority in generations:
        assert verified_successor(chain, [authority.certificate]) == last.certificate
        contexts.client = peer_context(certificate_to_pem(authority.certificate), file)
        assert contexts.connect_to_self()


def test_only_a_trusted_ca_can_name_a_successor() -> None:
    first = CertificateAuthority.create(CLUSTER)
    second = first.create_successor()
    stranger = CertificateAuthority.create(CLUSTER)
    leaf = load_certificates(chain_of(second).encode())[0]
    signed_by_a_peer = CertificateAuthority(leaf, KEY)
    with_another_ca = (leaf, *second.cross_certificates, stranger.certificate)
    chains = [
        chain_of(first),
        chain_of(first.create_successor()),
        chain_of(replace(stranger, cross_certificates=second.cross_certificates, predecessors=(second.certificate,))),
        chain_of(replace(signed_by_a_peer, certificate=stranger.certificate, cross_certificates=(leaf,))),
        b"".join(map(certificate_to_pem, with_another_ca)).decode(),
    ]
    for chain in chains:
        with pytest.raises(Refused):
            verified_successor(chain, [second.certificate])
