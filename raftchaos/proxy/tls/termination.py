"""TLS termination in a proxy, which lets faults act on the protocol inside the encrypted connection.

If the certificate files become unusable, the previous certificate stays or handshakes fail, but the process keeps
running.
"""

import logging
import os
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.common.identity.private_files import check_private_file
from raftchaos.common.system.files import read_regular_file

log = logging.getLogger(__name__)
# The proxy uses the same protocol with the real service as with the client, and the service might not support HTTP/2.
# HTTP/1.1 therefore comes first, so that HTTP/2 is chosen only if the client does not offer HTTP/1.1.
_ALPN_PROTOCOLS: Final = ["http/1.1", "h2"]


def check_certificate(certificate: str, key: str) -> None:
    """Check that a proxy can terminate TLS with these files.

    Raises UsageError or HostEnvironmentError, which name the unusable file.
    """
    if bool(certificate) != bool(key):
        raise UsageError("certificate and key must be given together: set both or neither")
    if certificate:
        load_chain(_create_context(), certificate, key)


def _create_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(_ALPN_PROTOCOLS)
    return context


def load_chain(context: ssl.SSLContext, certificate: str, key: str) -> None:
    """Load a certificate chain and its key into a context.

    Raises UsageError or HostEnvironmentError, which name the unusable file.
    """
    for path in (certificate, key):
        if not os.path.isabs(path):
            raise UsageError(f"{path[:200]!r} is a relative path, expected an absolute path on the peer's machine")
        try:
            read_regular_file(Path(path), 1)
        except OSError as error:
            raise UsageError(f"{path} cannot be read: {error.strerror}") from None
    check_private_file(Path(key))
    try:
        context.load_cert_chain(certificate, key, password=lambda: "")
    except (ssl.SSLError, OSError, ValueError) as error:
        reason = str(getattr(error, "reason", "") or "")
        if "MISMATCH" in reason:
            explanation = "the key does not belong to the certificate"
        else:
            explanation = reason or "not PEM"
        raise UsageError(
            f"{certificate} with the key {key} cannot be used: {explanation}",
            hint="use a PEM chain that begins with the service's certificate, and a PEM key without a password",
        ) from None


def defective_certificate_path(file: str | Path, defect: str) -> Path:
    """Return the path of a deliberately defective certificate, given the path of the host's valid certificate."""
    return Path(file).with_suffix(f".{defect}.pem")


class RejectionDetectingSSLObject(ssl.SSLObject):
    """The server side of a TLS connection, with detection of clients that reject the certificate.

    Many clients reject a certificate by disconnecting without a TLS alert, and the event loop does not report such a
    disconnect. A rejection is therefore inferred if this object is destroyed while the handshake is waiting for the
    client's reply to the certificate.
    """

    on_rejected: Callable[[], None]
    """The callback to invoke when the client rejects the certificate.

    A client that pins certificates completes the handshake and then disconnects without sending data. This class cannot
    detect that case, so the code that handles the connection must invoke the callback itself.
    """
    host = ""
    """The server name that the client requested (SNI)."""
    _read_waits = 0
    """The number of times that the handshake has waited for the client.

    The first wait is for the ClientHello, and the second is for the reply to the certificate.
    """

    def do_handshake(self) -> None:
        """Continue the handshake, and count how often it has to wait for the client."""
        try:
            super().do_handshake()
        except ssl.SSLWantReadError:
            self._read_waits += 1
            raise
        self._read_waits = 0

    def __del__(self) -> None:
        """Report a rejection if the handshake was still waiting for the client's reply to the certificate."""
        if self._read_waits > 1:
            self.on_rejected()


def _record_server_name(connection: ssl.SSLObject, host: str | None, _: ssl.SSLContext) -> None:
    if isinstance(connection, RejectionDetectingSSLObject):
        connection.host = (host or "").lower()


class TlsTermination:
    """A server context for TLS 1.2 and later that reloads its certificate when the files change."""

    def __init__(self, certificate: str, key: str, on_rejected: Callable[[], None] = lambda: None) -> None:
        """Load the certificate. If the files are invalid, log an error and refuse connections until they are valid.

        Args:
            on_rejected: Called for each client that rejects the certificate.
        """
        self._files = (certificate, key)
        self._modification_times: tuple[int, ...] = ()
        self.context = _create_context()
        """The context for the listener. It remains the same object across reloads."""
        # The `ssl` module creates the connection objects, so the callback has to be an attribute of their class.
        self.context.sslobject_class = type(
            "_SSLObjectWithCallback", (RejectionDetectingSSLObject,), {"on_rejected": staticmethod(on_rejected)}
        )
        self.context.sni_callback = _record_server_name
        self.refresh()

    def refresh(self) -> None:
        """Reload the certificate if its files have changed."""
        try:
            modification_times = tuple(os.stat(path).st_mtime_ns for path in self._files)
        except OSError:
            return  # The files are missing or being replaced, so keep the loaded certificate.
        if modification_times == self._modification_times:
            return
        self._modification_times = modification_times
        try:
            # Try a scratch context first, because a mismatched key would break the context that is in use.
            load_chain(_create_context(), *self._files)
            load_chain(self.context, *self._files)
        except RaftchaosError as error:
            log.error("cannot reload a proxy's certificate, so it keeps the previous one: %s", error)
