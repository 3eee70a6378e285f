"""The TLS 1.3 contexts (RFC 8446) of peers and API clients, and explanations of handshake failures.

A peer can replace its certificate and its trusted CAs without closing its connections. A *cluster CA* is a CA that
raftchaos created, as opposed to one that the user provides.

The explanations are messages for the user, in which "it" refers to the other side of the connection.
"""

import contextlib
import ssl
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.subjects import ORGANIZATION, peer_mismatch, subject_of
from raftchaos.common.network.client_tls import trust_pem, verifying_context

_CLUSTER_CA_ATTRIBUTE: Final = (("organizationName", ORGANIZATION),)
"""The attribute in a certificate's subject that identifies a cluster CA."""
_X509_V_FLAG_NO_CHECK_TIME: Final = 0x20_0000  # The `ssl` module does not export this OpenSSL flag.
# These are OpenSSL's verification error codes.
_DATE_ERRORS: Final = {9: "not valid yet", 10: "expired"}
_HOSTNAME_MISMATCH_CODE: Final = 62
_MAX_HANDSHAKE_ROUND_TRIPS: Final = 3  # This includes one in which the server asks for another curve.
_NO_TLS_EXPLANATION: Final = "it does not speak TLS: it runs with --insecure, or is not raftchaos"
_EXPLANATIONS: Final = (
    (
        "EXPIRED",
        "the other side says that our certificate has expired; this machine's clock says {clock}: compare clocks",
    ),
    (
        "BAD_CERTIFICATE",
        "the other side refuses our certificate; if the certificate is new, compare clocks: "
        "this machine's clock says {clock}",
    ),
    (
        "UNKNOWN_CA",
        "the other side does not trust the CA of our certificate: the two sides belong to different clusters",
    ),
    ("CERTIFICATE_REQUIRED", "the other side requires a certificate"),
    ("WRONG_VERSION", _NO_TLS_EXPLANATION),
    ("RECORD_LAYER", _NO_TLS_EXPLANATION),
    ("HTTP_REQUEST", _NO_TLS_EXPLANATION),
)
"""The explanations for an `SSLError` that has no verification code.

Each item pairs a substring of the error's reason with the explanation.
"""


def _verifying_server_context(authorities: str) -> ssl.SSLContext:
    """Create a server's context that accepts the same CAs as a client's does."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    trust_pem(context, authorities)
    return context


def _create_context(
    create: Callable[[str], ssl.SSLContext], authorities: bytes, chain: Path | None, key: Path | None
) -> ssl.SSLContext:
    try:
        context = create(authorities.decode(errors="replace"))
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        if chain is not None:
            context.load_cert_chain(chain, key)
    except (ssl.SSLError, OSError, ValueError) as error:
        raise HostEnvironmentError(
            f"the certificate {chain or ''} cannot be used: {getattr(error, 'reason', None) or error}",
            hint="check that the key belongs to the certificate, and that both are PEM",
        ) from None
    return context


def server_context(authorities: bytes, chain: Path, key: Path | None = None, *, required: bool) -> ssl.SSLContext:
    """Create the context for a listening port. `required` says whether clients must present a certificate."""
    context = _create_context(_verifying_server_context, authorities, chain, key)
    context.verify_mode = ssl.CERT_REQUIRED if required else ssl.CERT_OPTIONAL
    _ignore_dates(context)
    context.num_tickets = 0  # Disable session resumption, so that every connection presents its certificate.
    # Every client supports this curve (RFC 8446, 9.1). With other curves, the key exchange can take ten times as long.
    context.set_ecdh_curve("prime256v1")
    return context


def peer_context(authorities: bytes, chain: Path | None = None, key: Path | None = None) -> ssl.SSLContext:
    """Create the context with which a peer connects to another peer, or joins a cluster.

    The host name is not checked. Instead, the other side is identified by its certificate's subject or, when joining,
    by its CA.
    """
    context = _create_context(verifying_context, authorities, chain, key)
    context.check_hostname = False
    _ignore_dates(context)
    return context


def client_context(authorities: bytes, chain: Path | None = None, key: Path | None = None) -> ssl.SSLContext:
    """Create the context with which a client connects to the API.

    If all trusted CAs are cluster CAs, the host name is not checked, because such a CA issues certificates for only one
    cluster. With any other CA, the host name is checked.
    """
    context = _create_context(verifying_context, authorities, chain, key)
    context.check_hostname = not _trusts_only_cluster_cas(context)
    return context


def _trusts_only_cluster_cas(context: ssl.SSLContext) -> bool:
    """Return whether the context trusts at least one CA, and raftchaos created all of them."""
    subjects: list[Any] = [certificate["subject"] for certificate in context.get_ca_certs()]
    return bool(subjects) and all(_CLUSTER_CA_ATTRIBUTE in subject for subject in subjects)


def _ignore_dates(context: ssl.SSLContext) -> None:
    """Disable the check of validity dates if the context trusts only cluster CAs.

    This keeps a wrong clock from disconnecting peers from each other. Call this only in a process that has the
    cluster's replicated state, because that state determines validity instead of the dates. A peer's certificate is
    valid until the peer is removed from the cluster. An API client's certificate is valid as long as the state contains
    the client's token.

    If the user provides the CA, the dates are still checked, because expiry is the only way in which its certificates
    become invalid.
    """
    if _trusts_only_cluster_cas(context):
        context.verify_flags |= _X509_V_FLAG_NO_CHECK_TIME


class PeerTlsContexts:
    """The TLS contexts of a peer, and its checks of other peers' certificates.

    The contexts `server` (for the Raft port) and `api` (for the API port) are passed to their listeners once. They
    remain the same objects, but each handshake uses the newest certificate. In contrast, `replace` creates a new
    `client` context, so read that attribute again for each connection attempt.
    """

    def __init__(
        self,
        authorities: bytes,
        chain: Path,
        key: Path | None = None,
        *,
        retired: bytes = b"",
        wall: Callable[[], float] = time.time,
    ) -> None:
        self.on_raft_server_name: Callable[[str], None] = lambda server_name: None
        """Called with the server name that a connection to the Raft port asks for. It is not authenticated."""
        self._files = (chain, key)
        self._wall_clock = wall
        self.replace(authorities, retired)
        self.server = self._create_listener_context(required=True)
        self.api = self._create_listener_context(required=False)

    def replace(self, authorities: bytes, retired: bytes = b"") -> None:
        """Reload the certificate files and trust these CAs. Existing connections are not affected.

        Only the API port also completes handshakes with certificates of the `retired` CAs. Anyone may have forged such
        a certificate, so the API must check its key.

        Raises HostEnvironmentError if the files or the CAs are unusable.
        """
        chain, key = self._files
        client = peer_context(authorities, chain, key)
        server_contexts = {
            True: server_context(authorities, chain, key, required=True),
            False: server_context(authorities + retired, chain, key, required=False),
        }
        self.client = client
        self._current_server_contexts = server_contexts
        self.authorities = authorities
        # This is the peer's own certificate, as DER.
        self.leaf = ssl.PEM_cert_to_DER_cert(_first_certificate(chain.read_text()))

    def api_client_context(self) -> ssl.SSLContext:
        """Create a context for calling another peer's API. Unlike `client_context`, it tolerates a wrong clock."""
        context = client_context(self.authorities, *self._files)
        _ignore_dates(context)
        return context

    def identity_mismatch(
        self, certificate: Mapping[str, Any] | None, cluster: str, name: str, directory: str | None
    ) -> str | None:
        """Return the reason why the holder of a verified certificate may not act as the given peer, or None if it may.

        Args:
            directory: The ID of the peer's data directory, or None to accept any ID.
        """
        return peer_mismatch(subject_of(certificate), cluster=cluster, name=name, directory=directory)

    def connect_to_self(self) -> Mapping[str, Any] | None:
        """Perform a handshake in memory with this peer on both sides, and return its verified certificate.

        Raises:
            ssl.SSLError: If the certificate is not accepted for a server, or not for a client.
        """
        to_server = ssl.MemoryBIO()
        to_client = ssl.MemoryBIO()
        client = self.client.wrap_bio(to_client, to_server)
        server = self.server.wrap_bio(to_server, to_client, server_side=True)
        for side in (client, server) * _MAX_HANDSHAKE_ROUND_TRIPS:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return server.getpeercert()

    def explain(self, error: BaseException) -> str | None:
        """Explain why a connection failed, or return None if TLS was not the cause."""
        return explain_tls_error(error, self._wall_clock())

    def _create_listener_context(self, *, required: bool) -> ssl.SSLContext:
        """Create a context that switches each handshake to the current server context."""
        chain, key = self._files
        listener_context = server_context(self.authorities, chain, key, required=required)

        def use_current_context(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, _: ssl.SSLContext) -> None:
            connection.context = self._current_server_contexts[required]
            if name and listener_context is self.server:
                self.on_raft_server_name(name)

        listener_context.sni_callback = use_current_context
        return listener_context


def _first_certificate(pem: str) -> str:
    begin_offset = pem.index("-----BEGIN CERTIFICATE-----")
    end_marker = "-----END CERTIFICATE-----"
    return pem[begin_offset : pem.index(end_marker, begin_offset) + len(end_marker)] + "\n"


def explain_tls_error(error: BaseException | None, now: float) -> str | None:
    """Explain why a connection failed, or return None if TLS was not the cause. `now` is the local wall time."""
    if not isinstance(error, ssl.SSLError):
        return None
    code = getattr(error, "verify_code", 0)
    clock = datetime.fromtimestamp(now, UTC).strftime("%Y-%m-%dT%H:%MZ")
    reason = str(getattr(error, "reason", "") or error)
    if code in _DATE_ERRORS:
        return (
            f"its certificate is {_DATE_ERRORS[code]} by this machine's clock, which says {clock}: compare the clocks "
            "of both machines"
        )
    if code == _HOSTNAME_MISMATCH_CODE:
        return "its certificate does not contain the host name that was used"
    if code:
        return (
            "its certificate is signed by a CA that is not trusted here: "
            "the CA belongs to another cluster, or was replaced"
        )
    template = next(
        (explanation for keyword, explanation in _EXPLANATIONS if keyword in reason),
        "the TLS handshake failed ({reason})",
    )
    return template.format(clock=clock, reason=reason)
