"""Tests of certificates: their subjects, validity, issuers, storage and use in TLS connections."""

import asyncio
import os
import ssl
import stat
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from cryptography import x509

from raftchaos.common.errors import DataCorrupt, HostEnvironmentError, Refused, Unreachable, UsageError
from raftchaos.common.identity.certificates import (
    BACKDATE_SECONDS,
    CertificateAuthority,
    create_csr,
    load_certificates,
    new_key,
    validity_of,
)
from raftchaos.common.identity.joining import fetch_pinned_ca
from raftchaos.common.identity.keystore import Keystore
from raftchaos.common.identity.subjects import PEER, Subject, parse_subject_uri, peer_mismatch, subject_of
from raftchaos.common.identity.tls import PeerTlsContexts, client_context, explain_tls_error, peer_context
from tests.support.tls.cluster_certificates import CLUSTER, issue, peer_files

NOW = 1_800_000_000.0


def test_a_subject_survives_the_round_trip_through_its_uri() -> None:
    peer = Subject(CLUSTER, PEER, ("node-1",), "d1")
    caller = Subject(CLUSTER, "operator", ("ci",), "1" * 16)
    assert parse_subject_uri(peer.uri) == peer
    assert parse_subject_uri(caller.uri) == caller
    for invalid in (
        "https://x/peer/a/b",
        "raftchaos://c/peer/a",
        "raftchaos://c/root/a/b",
        "raftchaos://c/viewer/a",
        "",
    ):
        assert parse_subject_uri(invalid) is None


def test_host_names_count_only_where_there_is_no_uri() -> None:
    peer = Subject(CLUSTER, PEER, ("node-1",), "d1")
    names = (("URI", peer.uri), ("DNS", "node-2"))
    assert subject_of({"subjectAltName": names}) == peer
    assert subject_of({"subjectAltName": (*names, ("URI", peer.uri.replace("node-1", "node-2")))}) is None
    assert subject_of({"subjectAltName": (("DNS", "a"), ("DNS", "b"))}) == Subject("", PEER, ("a", "b"))
    assert subject_of({}) is None
    assert subject_of(None) is None


@pytest.mark.parametrize(
    ("subject", "expected_text"),
    [
        (None, "not a peer certificate"),
        (Subject(CLUSTER, "admin", ("node-1",), "d1"), "not a peer certificate"),
        (Subject(CLUSTER, PEER, ("node-2",), "d1"), "claims to be node-1"),
        (Subject("other", PEER, ("node-1",), "d1"), "another cluster"),
        (Subject(CLUSTER, PEER, ("node-1",), "d2"), "another data directory"),
        (Subject(CLUSTER, PEER, ("node-1",), "d1"), ""),
        (Subject("", PEER, ("web", "node-1")), ""),
    ],
)
def test_a_peer_must_match_its_certificate(subject: Subject | None, expected_text: str) -> None:
    mismatch = peer_mismatch(subject, cluster=CLUSTER, name="node-1", directory="d1")
    assert expected_text in mismatch if expected_text else not mismatch


def test_a_peer_certificate_has_the_right_names_and_uses() -> None:
    authority = CertificateAuthority.create(CLUSTER)
    subject = Subject(CLUSTER, PEER, ("node-1",), "d1")
    chain = authority.sign(
        create_csr(new_key(), "liar"), subject, hosts=["10.0.0.1", "db.example"], now=NOW, seconds=3600
    )
    leaf, issuer = load_certificates(chain)
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.UniformResourceIdentifier) == [subject.uri]
    assert names.get_values_for_type(x509.DNSName) == ["node-1", "db.example", "peer.raftchaos.invalid"]
    assert [str(address) for address in names.get_values_for_type(x509.IPAddress)] == ["10.0.0.1"]
    assert issuer == authority.certificate
    leaf.verify_directly_issued_by(authority.certificate)
    validity = validity_of(leaf)
    assert (validity.not_before, validity.not_after) == (NOW - BACKDATE_SECONDS, NOW + 3600)


def test_renewal_is_due_after_half_of_the_lifetime() -> None:
    validity = validity_of(
        load_certificates(issue(CertificateAuthority.create(CLUSTER), "node-1", now=NOW, seconds=1000)[1])[0]
    )
    assert not validity.is_renewal_due(NOW)
    assert not validity.is_renewal_due(NOW + 499)
    assert validity.is_renewal_due(NOW + 501)
    assert validity.is_renewal_due(NOW - BACKDATE_SECONDS - 1)


def test_the_message_about_a_certificate_names_the_clock() -> None:
    validity = validity_of(
        load_certificates(issue(CertificateAuthority.create(CLUSTER), "node-1", now=NOW, seconds=1000)[1])[0]
    )
    assert not validity.invalid_reason(NOW, "node-1")
    assert "not valid yet" in validity.invalid_reason(NOW - BACKDATE_SECONDS - 1, "node-1")
    text = validity.invalid_reason(NOW + 3600, "node-1")
    assert "expired" in text
    assert "this machine's clock says 2027-01-15T09:00:00Z" in text


def test_an_invalid_signing_request_is_refused() -> None:
    authority = CertificateAuthority.create(CLUSTER)
    subject = Subject(CLUSTER, PEER, ("a",), "d")
    with pytest.raises(UsageError):
        authority.sign(b"nonsense", subject, hosts=[], now=NOW, seconds=60)
    request = create_csr(new_key(), "a")
    for host in ("ü" * 300, "*.example", " ", "a..b", "a.", ".a", "-a", "a" * 64, "a." * 127 + "a", "a\n"):
        with pytest.raises(UsageError):
            authority.sign(request, subject, hosts=[host], now=NOW, seconds=60)
    authority.sign(request, subject, hosts=["my_host.example", "A1.b-c", "::1"], now=NOW, seconds=60)
    with pytest.raises(UsageError):
        authority.sign(request, subject, hosts=["a"] * 17, now=NOW, seconds=60)
    with pytest.raises(Refused):
        authority.sign(request, Subject("other", PEER, ("a",), "d"), hosts=[], now=NOW, seconds=60)


# ---- Files


def test_keys_are_stored_in_private_files(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    keystore = Keystore(tmp_path)
    assert keystore.certificate() is None
    assert keystore.authorities() == []
    authority = CertificateAuthority.create(CLUSTER)
    key = keystore.key()
    # The key persists even before it has a certificate.
    assert Keystore(tmp_path).key().private_numbers() == key.private_numbers()
    assert {file.name for file in keystore.path.iterdir()} == {"peer.key"}
    subject = Subject(CLUSTER, PEER, ("node-1",), "d1")
    chain = authority.sign(create_csr(key, "node-1"), subject, hosts=[], now=NOW, seconds=60)
    keystore.write_certificate(chain)
    assert {file.name for file in keystore.path.iterdir()} == {"peer.pem"}
    assert keystore.key().private_numbers() == key.private_numbers()
    keystore.write_authority(authority)
    keystore.write_authorities([authority.certificate])
    assert {stat.S_IMODE(file.stat().st_mode) for file in keystore.path.iterdir()} == {0o600}
    loaded = Keystore(tmp_path)
    assert loaded.certificate() == load_certificates(chain)[0]
    assert loaded.issuer_fingerprint() == authority.fingerprint
    loaded_authority = loaded.authority(authority.certificate)
    assert loaded_authority is not None
    assert loaded_authority.fingerprint == authority.fingerprint
    other = CertificateAuthority.create(CLUSTER)
    loaded.write_authorities([other.certificate])
    assert loaded.authority(authority.certificate) is None


def test_a_key_that_others_may_read_is_refused_with_a_chmod_hint(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    keystore = Keystore(tmp_path)
    authority = CertificateAuthority.create(CLUSTER)
    keystore.write_authority(authority)
    file = next(keystore.path.glob("authority-*.key"))
    file.chmod(0o640)
    with pytest.raises(HostEnvironmentError, match="0640") as error:
        keystore.authority(authority.certificate)
    assert error.value.hint == f"chmod 600 {file}"
    file.chmod(0o600)
    keystore.path.chmod(0o755)
    with pytest.raises(HostEnvironmentError) as error:
        Keystore(tmp_path)
    assert error.value.hint == f"chmod 700 {keystore.path}"


def test_a_damaged_key_is_reported(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    keystore = Keystore(tmp_path)
    first = CertificateAuthority.create(CLUSTER)
    other = CertificateAuthority.create(CLUSTER)
    keystore.write_authority(first)
    file = next(keystore.path.glob("authority-*.key"))
    keystore.write_authority(other)
    next(key_file for key_file in keystore.path.glob("authority-*.key") if key_file != file).rename(file)
    with pytest.raises(DataCorrupt, match="is not the key"):
        keystore.authority(first.certificate)
    file.write_text("nothing")
    with pytest.raises(DataCorrupt, match="not contain a valid private key"):
        keystore.authority(first.certificate)


# ---- Connections


class GreetingServer:
    """A TLS server that responds with `hello NAME`, using the name in the client's certificate."""

    def __init__(self, contexts: PeerTlsContexts, context: ssl.SSLContext) -> None:
        self.contexts = contexts
        self._context = context
        self.received = b""

    async def start(self) -> int:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            subject = subject_of(writer.get_extra_info("peercert"))
            writer.write(f"hello {subject.names[0] if subject else 'nobody'}".encode())
            try:
                self.received += await reader.read(100)
            finally:
                writer.close()

        self.server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=self._context)
        return int(self.server.sockets[0].getsockname()[1])


async def read_greeting(port: int, context: ssl.SSLContext) -> str:
    async with asyncio.timeout(5):
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        try:
            return (await reader.read(100)).decode()
        finally:
            writer.close()


@pytest.fixture
def authority() -> CertificateAuthority:
    return CertificateAuthority.create(CLUSTER)


@pytest.fixture
async def served(tmp_path: Path, authority: CertificateAuthority) -> AsyncIterator[tuple[GreetingServer, int]]:
    contexts = PeerTlsContexts(*peer_files(tmp_path / "server", authority, "node-1"))
    served = GreetingServer(contexts, contexts.server)
    port = await served.start()
    yield served, port
    served.server.close()


async def test_both_sides_show_certificates(
    tmp_path: Path, authority: CertificateAuthority, served: tuple[GreetingServer, int]
) -> None:
    _, port = served
    trusted, chain = peer_files(tmp_path / "client", authority, "node-2")
    assert await read_greeting(port, peer_context(trusted, chain)) == "hello node-2"
    assert await read_greeting(port, client_context(trusted)) == ""  # This client presents no certificate.
    foreign_files = peer_files(tmp_path / "stranger", CertificateAuthority.create(CLUSTER), "node-2")
    assert await read_greeting(port, peer_context(trusted, foreign_files[1])) == ""
    with pytest.raises(ssl.SSLCertVerificationError) as error:
        await read_greeting(port, peer_context(*foreign_files))
    assert "another cluster" in explain_tls_error(error.value, time.time())


async def test_tls_12_is_refused(
    tmp_path: Path, authority: CertificateAuthority, served: tuple[GreetingServer, int]
) -> None:
    tls_12_context = peer_context(*peer_files(tmp_path / "client", authority, "node-2"))
    tls_12_context.minimum_version = ssl.TLSVersion.TLSv1_2
    tls_12_context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(OSError):  # The server sends an alert or resets the connection.
        await read_greeting(served[1], tls_12_context)


async def test_a_caller_certificate_cannot_be_used_by_a_server(tmp_path: Path, authority: CertificateAuthority) -> None:
    trusted, chain = peer_files(tmp_path / "caller", authority, "ci", kind="operator")
    impostor = GreetingServer(PeerTlsContexts(trusted, chain), PeerTlsContexts(trusted, chain).api)
    port = await impostor.start()
    with pytest.raises(ssl.SSLCertVerificationError):
        await read_greeting(port, client_context(trusted))
    impostor.server.close()


async def test_certificates_are_replaced_under_an_open_port(
    tmp_path: Path, authority: CertificateAuthority, served: tuple[GreetingServer, int]
) -> None:
    port = served[1]
    new = CertificateAuthority.create(CLUSTER)
    trusted, chain = peer_files(tmp_path / "client", new, "node-2")
    with pytest.raises(ssl.SSLCertVerificationError):
        await read_greeting(port, peer_context(trusted, chain))
    old_reader, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=peer_context(*peer_files(tmp_path / "old", authority, "node-3"))
    )
    assert await old_reader.read(5) == b"hello"
    peer_files(tmp_path / "server", new, "node-1")
    served[0].contexts.replace(trusted)
    assert await read_greeting(port, peer_context(trusted, chain)) == "hello node-2"
    assert await old_reader.read(100) == b" node-3"
    writer.close()


async def test_the_error_about_a_validity_period_names_the_local_time(
    tmp_path: Path, authority: CertificateAuthority
) -> None:
    for shift, expected_text in ((-7200.0, "expired"), (BACKDATE_SECONDS + 7200.0, "not valid yet")):
        trusted, chain = peer_files(tmp_path / f"at{shift}", authority, "node-1", now=time.time() + shift)
        late = GreetingServer(PeerTlsContexts(trusted, chain), PeerTlsContexts(trusted, chain).api)
        port = await late.start()
        with pytest.raises(ssl.SSLCertVerificationError) as error:
            await read_greeting(port, client_context(trusted))
        text = explain_tls_error(error.value, NOW)
        assert expected_text in text
        assert "2027-01-15T08:00Z: compare the clocks" in text
        late.server.close()


async def test_peers_accept_each_other_regardless_of_validity_dates(
    tmp_path: Path, authority: CertificateAuthority
) -> None:
    """Callers do check the dates, because a removed node could pose as a peer to them until its certificate expires."""
    for year in (-40.0, 40.0):
        issued_at = time.time() + year * 365 * 86_400
        trusted, chain = peer_files(tmp_path / f"server{year}", authority, "node-1", now=issued_at)
        contexts = PeerTlsContexts(trusted, chain)
        for server_context in (contexts.server, contexts.api):
            served = GreetingServer(contexts, server_context)
            port = await served.start()
            other = peer_files(tmp_path / f"client{year}", authority, "node-2", now=issued_at)
            for context in (peer_context(*other), PeerTlsContexts(*other).api_client_context()):
                assert await read_greeting(port, context) == "hello node-2"
            with pytest.raises(ssl.SSLCertVerificationError):
                await read_greeting(port, client_context(trusted))
            served.server.close()


async def test_a_joining_node_sends_nothing_to_another_cluster(
    authority: CertificateAuthority, served: tuple[GreetingServer, int]
) -> None:
    server, port = served
    pem = await fetch_pinned_ca("127.0.0.1", port, authority.fingerprint, now=NOW)
    assert load_certificates(pem) == [authority.certificate]
    with pytest.raises(Refused, match=r"the token's cluster: .* nothing was sent"):
        await fetch_pinned_ca("127.0.0.1", port, "0" * 64, now=NOW)
    assert server.received == b""


async def test_a_joining_node_reports_a_server_without_tls(authority: CertificateAuthority) -> None:
    async def plain(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(10)
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(plain, "127.0.0.1", 0)
    with pytest.raises(Unreachable, match="does not speak TLS"):
        await fetch_pinned_ca("127.0.0.1", server.sockets[0].getsockname()[1], "0" * 64, now=NOW)
    server.close()


def test_a_new_keystore_folder_is_private_despite_the_umask(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    old_umask = os.umask(0)
    try:
        Keystore(tmp_path)
    finally:
        os.umask(old_umask)
    assert stat.S_IMODE((tmp_path / "identity").stat().st_mode) == 0o700
