"""TLS from a proxy to a service that speaks it, such as a payment provider."""

from __future__ import annotations

import os
import ssl
from pathlib import Path
from typing import Final

from raftchaos.errors import UsageError
from raftchaos.files import read_regular
from raftchaos.identity.tls_termination import load_chain

_CERTIFICATES: Final = 1024 * 1024  # bytes of a file


def check_service_files(ca: str, certificate: str) -> None:
    """Raises UsageError or MachineUnusable that name the file if a proxy cannot use these (`core.proxied.TlsFiles`)."""
    _context(ca, certificate, "http/1.1")


def _context(ca: str, certificate: str, protocol: str) -> ssl.SSLContext:
    if ca and not os.path.isabs(ca):
        raise UsageError(f"found the path {ca[:200]!r}, expected an absolute path on the peer's machine")
    try:  # the file may belong to somebody else, who must not make all proxies wait for it
        trusted = read_regular(Path(ca), _CERTIFICATES).decode("ascii", "ignore") or "none" if ca else None
        context = ssl.create_default_context(cadata=trusted)
    except OSError as error:
        said = "not PEM" if isinstance(error, ssl.SSLError) else error.strerror
        raise UsageError(f"the CAs of {ca} cannot be used: {said}", hint="expected certificates in PEM") from None
    context.set_alpn_protocols(protocol.split())
    if certificate:
        load_chain(context, certificate, certificate)
    return context


class ServiceTls:
    """The service has to prove its name, by the system's CAs or those of a file. Files may be replaced: new connections
    use the present ones."""

    def __init__(self, ca: str, certificate: str) -> None:
        self._files = ca, certificate
        self._seen: list[int] = []
        self._contexts: dict[str, ssl.SSLContext] = {}
        self.declined = False
        """The service has not agreed to HTTP/1.1 in a handshake: it speaks only HTTP/2, or does not say."""

    def context(self, protocol: str) -> ssl.SSLContext:
        """For a connection that offers `http/1.1`, `h2`, or both with a blank between. Raises OSError, UsageError
        or MachineUnusable."""
        seen = [os.stat(path).st_mtime_ns for path in self._files if path]
        if seen != self._seen:
            self._contexts, self._seen = {}, seen
        if protocol not in self._contexts:  # reading the system's CAs takes some milliseconds
            self._contexts[protocol] = _context(*self._files, protocol)
        return self._contexts[protocol]
