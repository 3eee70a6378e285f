"""TLS contexts (TLS 1.3 only, RFC 8446), replaceable while connections are open, and explanations of failures."""

from __future__ import annotations

import ssl
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from raftchaos.errors import MachineUnusable
from raftchaos.identity.subjects import ORGANIZATION, misnamed, subject_of

_CLUSTER_CA: Final = (("organizationName", ORGANIZATION),)
_NO_CHECK_TIME: Final = 0x20_0000  # X509_V_FLAG_NO_CHECK_TIME of OpenSSL, for which `ssl` has no name
_CLOCK: Final = {9: "not valid yet", 10: "expired"}
_HOSTNAME: Final = 62
_NO_TLS: Final = "it does not speak TLS: it runs with --insecure, or is not raftchaos"
_REASONS: Final = (
    (
        "EXPIRED",
        "the other side says that our certificate has expired; this machine's clock says {clock}: compare clocks",
    ),
    ("BAD_CERTIFICATE", "the other side refuses our certificate; if it is new, compare clocks: this one says {clock}"),
    ("UNKNOWN_CA", "the other side does not trust the CA of our certificate: it belongs to another cluster"),
    ("CERTIFICATE_REQUIRED", "the other side requires a certificate"),
    ("WRONG_VERSION", _NO_TLS),
    ("RECORD_LAYER", _NO_TLS),
    ("HTTP_REQUEST", _NO_TLS),
)
"""Explanations of the reason of an SSLError without a verify code."""


def _context(protocol: int, authorities: bytes, chain: Path | None, key: Path | None) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    try:
        context.load_verify_locations(cadata=authorities.decode("ascii"))
        if chain is not None:
            context.load_cert_chain(chain, key)
    except (ssl.SSLError, OSError, ValueError) as error:
        raise MachineUnusable(
            f"the certificate {chain or ''} cannot be used: {getattr(error, 'reason', None) or error}",
            hint="check that the key belongs to the certificate, and that both are PEM",
        ) from None
    return context


def server_context(authorities: bytes, chain: Path, key: Path | None = None, *, required: bool) -> ssl.SSLContext:
    """For a listening port. `required`: clients need a certificate of these CAs; else it is optional."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, authorities, chain, key)
    context.verify_mode = ssl.CERT_REQUIRED if required else ssl.CERT_OPTIONAL
    _ignore_dates(context)
    context.num_tickets = 0  # no resumption: every connection presents its certificate
    context.set_ecdh_curve("prime256v1")  # all clients have it (RFC 8446, 9.1), and others may take ten times as long
    return context


def peer_context(authorities: bytes, chain: Path | None = None, key: Path | None = None) -> ssl.SSLContext:
    """For a peer that connects to another, or joins. It identifies the other side by other means than the host name."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT, authorities, chain, key)
    context.check_hostname = False
    _ignore_dates(context)
    return context


def client_context(authorities: bytes, chain: Path | None = None, key: Path | None = None) -> ssl.SSLContext:
    """For a caller that connects to the API.

    A cluster's CA signs only servers of that cluster, so any of them is right, whatever its address. With another CA
    the host name is checked.
    """
    context = _context(ssl.PROTOCOL_TLS_CLIENT, authorities, chain, key)
    context.check_hostname = not _of_cluster(context)
    return context


def _of_cluster(context: ssl.SSLContext) -> bool:
    """Whether it trusts CAs that raftchaos has made, and no others."""
    subjects: list[Any] = [certificate["subject"] for certificate in context.get_ca_certs()]
    return bool(subjects) and all(_CLUSTER_CA in subject for subject in subjects)


def _ignore_dates(context: ssl.SSLContext) -> None:
    """For sides that know the cluster's state: that says whose certificates count (members, listed tokens, no removed
    nodes), so a wrong clock does not separate peers. Certificates of the user's own CA keep their dates: nothing else
    ends those."""
    if _of_cluster(context):
        context.verify_flags |= _NO_CHECK_TIME


class Contexts:
    """The contexts of one peer, and its checks of others.

    `server` and `api` are given to the listening ports once and stay the same objects: each handshake takes the newest
    certificate. `client` is read at each attempt.
    """

    def __init__(
        self, authorities: bytes, chain: Path, key: Path | None = None, *, wall: Callable[[], float] = time.time
    ) -> None:
        self.revoked: Callable[[str], bool] = lambda directory: False
        """Whether the peer with this data directory was removed."""
        self._files, self._wall = (chain, key), wall
        self.replace(authorities)
        self.server = self._entrance(required=True)
        self.api = self._entrance(required=False)

    def replace(self, authorities: bytes) -> None:
        """Use the files and these CAs for new connections; open ones stay. Raises MachineUnusable."""
        chain, key = self._files
        client = peer_context(authorities, chain, key)
        inside = {required: server_context(authorities, chain, key, required=required) for required in (True, False)}
        self.client, self._inside, self.authorities = client, inside, authorities
        self.leaf = ssl.PEM_cert_to_DER_cert(_leaf(chain.read_text()))

    def caller(self) -> ssl.SSLContext:
        """For calls to the API of another peer: as `client_context`, but a wrong clock does not separate them."""
        context = client_context(self.authorities, *self._files)
        _ignore_dates(context)
        return context

    def misnamed(
        self, certificate: Mapping[str, Any] | None, cluster: str, name: str, directory: str | None
    ) -> str | None:
        """Why the holder of this verified certificate may not speak as that peer; None if it may. See `misnamed`."""
        return misnamed(subject_of(certificate), cluster=cluster, name=name, directory=directory)

    def explain(self, error: BaseException) -> str | None:
        """Why a connection failed, in words; None if TLS was not the cause."""
        return explain(error, self._wall())

    def _entrance(self, *, required: bool) -> ssl.SSLContext:
        chain, key = self._files
        entrance = server_context(self.authorities, chain, key, required=required)

        def choose(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, _: ssl.SSLContext) -> None:
            connection.context = self._inside[required]

        entrance.sni_callback = choose
        return entrance


def _leaf(pem: str) -> str:
    begin, end = pem.index("-----BEGIN CERTIFICATE-----"), "-----END CERTIFICATE-----"
    return pem[begin : pem.index(end, begin) + len(end)] + "\n"


def explain(error: BaseException | None, now: float) -> str | None:
    """Why a connection failed, in words; None if TLS was not the cause. `now` is this machine's wall clock."""
    if not isinstance(error, ssl.SSLError):
        return None
    code = getattr(error, "verify_code", 0)
    clock = datetime.fromtimestamp(now, UTC).strftime("%Y-%m-%dT%H:%MZ")
    reason = str(getattr(error, "reason", "") or error)
    if code in _CLOCK:
        return (
            f"its certificate is {_CLOCK[code]} by this machine's clock, which says {clock}: compare the clocks "
            "of both machines"
        )
    if code == _HOSTNAME:
        return "its certificate does not contain the host name that was used"
    if code:
        return "its certificate is signed by a CA that is not trusted here: another cluster's, or one that was replaced"
    told = next((text for word, text in _REASONS if word in reason), "the TLS handshake failed ({reason})")
    return told.format(clock=clock, reason=reason)
