"""Tests of the Raft transport over TLS: a peer needs a certificate, and can only act as the peer that it names."""

import asyncio
import contextlib
import dataclasses
import ssl
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common import limits
from raftchaos.common.identity.certificates import CertificateAuthority, certificate_to_pem
from raftchaos.common.identity.tls import PeerTlsContexts, peer_context, server_context
from raftchaos.common.network.address import parse_address
from raftchaos.common.records import wire
from raftchaos.common.records.record import pack
from raftchaos.common.records.wire import LENGTH_PREFIX
from raftchaos.raft import codec
from raftchaos.raft.config import ReplicaConfig
from raftchaos.raft.transport import handshake
from raftchaos.raft.transport.handshake import Hello, PeerIdentity, Refusal
from tests.support.consensus.replica_cluster import RealCluster
from tests.support.tls.cluster_certificates import peer_files
from tests.support.waiting import until

CLUSTER = "test-cluster"


class SecureCluster(RealCluster):
    """A cluster whose peers have certificates of the same CA."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.authority = CertificateAuthority.create(CLUSTER)
        self.contexts: dict[str, PeerTlsContexts] = {}

    def files(self, name: str, authority: CertificateAuthority | None = None, **options: Any) -> tuple[bytes, Path]:
        """Create a new certificate for `name`."""
        options = {"directory": f"directory-of-{name}", **options}
        return peer_files(self.root / f"keys-{name}", authority or self.authority, name, cluster=CLUSTER, **options)

    def config(self, name: str) -> ReplicaConfig:
        self.contexts[name] = PeerTlsContexts(*self.files(name))
        return dataclasses.replace(super().config(name), tls=self.contexts[name])

    async def hello(self, context: ssl.SSLContext, name: str, directory: str = "") -> tuple[dict[str, Any], Any]:
        """Send `a` a hello that claims to be from the peer `name`, and return its answer and None."""
        reader, writer = await asyncio.open_connection(*parse_address(self.addresses["a"]), ssl=context)
        try:
            identity = PeerIdentity(CLUSTER, name, directory or f"directory-of-{name}", 99, "127.0.0.1:1")
            writer.write(handshake.encode(Hello(identity, to="a")))
            async with asyncio.timeout(5):
                (size,) = LENGTH_PREFIX.unpack(await reader.readexactly(LENGTH_PREFIX.size))
                return codec.loads(await reader.readexactly(size)), None
        finally:
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()


@pytest.fixture
async def secure(tmp_path: Path) -> AsyncIterator[SecureCluster]:
    cluster = SecureCluster(tmp_path)
    yield cluster
    await cluster.close()


async def test_a_cluster_forms_and_fails_over_under_tls(secure: SecureCluster) -> None:
    await secure.grow("a", "b", "c")
    leader = await secure.leader()
    await leader.propose("w:1", b"x" * 300_000, timeout=5)
    await secure.stop(leader.name)
    new = await secure.leader()
    assert (await new.propose("w:2", b"y", timeout=5)).result == {"position": 2}
    await secure.restart(leader.name)
    await secure.settled()


async def test_plain_bytes_get_no_answer_from_a_secure_port(
    secure: SecureCluster, caplog: pytest.LogCaptureFixture
) -> None:
    await secure.grow("a", "b")
    reader, writer = await asyncio.open_connection(*parse_address(secure.addresses["a"]))
    writer.write(b"\x00\x00\x00\x05hello")
    async with asyncio.timeout(5):
        try:
            answer = await reader.read()
        except ConnectionError:
            answer = b""
    assert b"raft" not in answer
    writer.close()
    with contextlib.suppress(OSError):
        await writer.wait_closed()
    assert (await (await secure.leader()).propose("w:1", b"x")).result == {"position": 1}
    assert "does not speak TLS" in caplog.text


async def test_a_peer_cannot_speak_as_another(secure: SecureCluster) -> None:
    await secure.grow("a", "b")
    await secure.stop("b")  # Otherwise the real b would be connected.
    impostor = peer_context(*secure.files("c"))
    answer, _ = await secure.hello(impostor, "b")
    assert answer["type"] == "refused"
    assert "its certificate is for c, but it claims to be b" in answer["reason"]
    other_directory = peer_context(*secure.files("b", directory="another"))
    answer, _ = await secure.hello(other_directory, "b")
    assert "another data directory" in answer["reason"]
    caller = peer_context(*secure.files("b", kind="admin", directory=""))
    answer, _ = await secure.hello(caller, "b")
    assert "not a peer certificate" in answer["reason"]
    answer, _ = await secure.hello(peer_context(*secure.files("b")), "b")
    assert answer["type"] == "hello"


async def test_a_refusal_is_trusted_only_from_the_peer_that_was_called(secure: SecureCluster) -> None:
    await secure.grow("a", "b")
    await secure.stop("b")
    refusal = Refusal("removed", configuration_index=2**40, denies_membership=True)

    def refuse(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(wire.frame(pack(refusal)))
        writer.close()

    host, port = parse_address(secure.addresses["b"])
    authorities, chain = secure.files("c")
    impostor = await asyncio.start_server(refuse, host, port, ssl=server_context(authorities, chain, required=True))
    refused: dict[str, Refusal] = secure.replicas["a"].network.refused_by
    await until(lambda: "b" in refused and "is for c" in refused["b"].reason)
    assert refused["b"].configuration_index == 0
    impostor.close()


async def test_a_removed_peer_is_refused_by_its_data_directory(secure: SecureCluster) -> None:
    await secure.grow("a", "b")
    await secure.stop("b")
    files = secure.files("b")
    secure.replicas["a"].is_revoked = lambda directory: directory == "directory-of-b"
    answer, _ = await secure.hello(peer_context(*files), "b")
    assert answer["denies_membership"]


async def test_certificates_and_the_ca_are_replaced_while_the_cluster_works(secure: SecureCluster) -> None:
    await secure.grow("a", "b", "c")
    leader = await secure.leader()

    def connections() -> dict[str, dict[str, object]]:
        return {name: dict(replica.network.connections) for name, replica in secure.replicas.items()}

    for replica in secure.replicas.values():
        replica.network.idle_timeout = 60.0  # A busy machine must not cause a connection to be closed.
    history = [connections()]

    def is_stable() -> bool:
        """Return whether the connections have settled. Peers that connect to each other at once keep only one of the
        two.
        """
        history.append(connections())
        return len(history) > 100 and all(snapshot == history[-1] for snapshot in history[-100:])

    await until(is_stable)
    connected = history[-1]
    old = secure.authority
    new = CertificateAuthority.create(CLUSTER)
    both = certificate_to_pem(old.certificate) + certificate_to_pem(new.certificate)
    for contexts in secure.contexts.values():
        contexts.replace(both)
    for name, contexts in secure.contexts.items():
        secure.files(name, new)
        contexts.replace(both)
    for contexts in secure.contexts.values():
        contexts.replace(certificate_to_pem(new.certificate))
    assert (await leader.propose("w:1", b"x", timeout=5)).result == {"position": 1}
    assert connected == connections(), "the rotation closed no connection"
    with pytest.raises(ssl.SSLCertVerificationError):
        await secure.hello(peer_context(certificate_to_pem(old.certificate), secure.files("d", old)[1]), "d")
    secure.authority = new
    stopped = next(name for name in secure.replicas if name != leader.name)
    await secure.stop(stopped)
    await secure.restart(stopped)
    await secure.settled()


@pytest.mark.parametrize("years", [-30, 30])
async def test_a_certificate_dated_by_a_wrong_clock_does_not_disconnect_its_peer(
    secure: SecureCluster, years: int
) -> None:
    await secure.grow("a", "b")
    await secure.stop("b")
    secure.contexts["b"] = PeerTlsContexts(*secure.files("b", now=time.time() + years * 365 * 86_400))
    config = dataclasses.replace(RealCluster.config(secure, "b"), tls=secure.contexts["b"])
    secure.config = lambda name: config  # type: ignore[method-assign]
    await secure.restart("b")
    await secure.settled()


async def test_an_incomplete_handshake_times_out(secure: SecureCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT", 1.0)
    monkeypatch.setattr(limits, "MAX_OPEN_HANDSHAKES", 8)
    await secure.grow("a", "b")
    transport: Any = secure.replicas["a"].network
    silent = [await asyncio.open_connection(*parse_address(secure.addresses["a"])) for _ in range(40)]
    for _, writer in silent:
        writer.write(b"\x16\x03\x01\x02\x00")  # This is only the beginning of a ClientHello.
    await until(lambda: transport._tls_server.pending_handshakes > 0)
    assert transport._tls_server.pending_handshakes <= 64
    assert (await (await secure.leader()).propose("w:1", b"x", timeout=5)).result == {"position": 1}
    async with asyncio.timeout(10):
        for reader, writer in silent:
            with contextlib.suppress(ConnectionError):
                await reader.read()
            writer.close()
    assert transport._tls_server.pending_handshakes == 0
    await secure.settled()
