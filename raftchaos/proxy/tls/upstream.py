"""TLS from a proxy to its upstream, such as a payment provider."""

import logging
import os
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.common.network.client_tls import trust_pem, verifying_context
from raftchaos.common.system.files import read_regular_file
from raftchaos.proxy.tls.termination import load_chain

_MAX_CA_FILE_BYTES: Final = 1024 * 1024

log = logging.getLogger(__name__)


def check_upstream_tls_files(ca: str, certificate: str) -> None:
    """Check that a proxy can use these files to connect to its upstream. `UpstreamTls` describes the files.

    Raises UsageError or HostEnvironmentError, which name the unusable file.
    """
    _create_context(ca, certificate, "http/1.1")


def _create_context(ca: str, certificate: str, protocol: str) -> ssl.SSLContext:
    if ca and not os.path.isabs(ca):
        raise UsageError(f"{ca[:200]!r} is a relative path, expected an absolute path on the peer's machine")
    try:
        context = verifying_context(_read_authorities(ca) if ca else None)
    except OSError as error:
        reason = "not PEM" if isinstance(error, ssl.SSLError) else error.strerror
        raise UsageError(
            f"the CA certificates in {ca} cannot be used: {reason}", hint="expected certificates in PEM"
        ) from None
    context.set_alpn_protocols(protocol.split())
    if certificate:
        load_chain(context, certificate, certificate)
    return context


def _read_authorities(file: str) -> str:
    # Another user may own the file, and could block all proxies by replacing it with a FIFO or a huge file. Therefore,
    # read only a regular file, and limit the size.
    return read_regular_file(Path(file), _MAX_CA_FILE_BYTES).decode(errors="replace")


def _trust_additionally(context: ssl.SSLContext, file: str) -> None:
    try:
        trust_pem(context, _read_authorities(file))
    except (OSError, ValueError) as error:  # The other CAs may be enough.
        log.warning("the CA certificates in %s cannot be used: %s", file, error)


class UpstreamTls:
    """The TLS contexts with which a proxy connects to one upstream.

    The upstream's certificate is verified against the CAs in the file `ca`, or against the system's CAs if `ca` is
    empty. The optional file `certificate` holds the proxy's client certificate and its key. These files may be replaced
    at any time, and new connections use their current content. The CAs in the files `extra_cas` are trusted too.
    """

    def __init__(self, ca: str, certificate: str, extra_cas: Sequence[str] = ()) -> None:
        self._extra_cas = extra_cas
        self._files = ca, certificate
        self._modification_times: list[int] = []
        self._contexts: dict[str, ssl.SSLContext] = {}
        self.declined_http1 = False
        """Whether the upstream was offered only HTTP/1.1 through ALPN and did not select it.

        Such an upstream either speaks only HTTP/2, or does not use ALPN. The code that opens connections sets this
        flag.
        """

    def context(self, protocol: str) -> ssl.SSLContext:
        """Return a context that offers `protocol` through ALPN. The value is `http/1.1`, `h2` or `http/1.1 h2`.

        Raises OSError, UsageError or HostEnvironmentError if the files are unusable.
        """
        modification_times = [os.stat(path).st_mtime_ns for path in self._files if path]
        if modification_times != self._modification_times:
            self._contexts = {}
            self._modification_times = modification_times
        # Contexts are cached, because loading the system's CAs takes several milliseconds.
        if protocol not in self._contexts:
            self._contexts[protocol] = _create_context(*self._files, protocol)
            for file in self._extra_cas:
                _trust_additionally(self._contexts[protocol], file)
        return self._contexts[protocol]
