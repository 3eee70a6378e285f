"""The TLS contexts of all clients. No other module creates one, so that a CA that works for one client works for all.

The rules are those of curl and of Go, and so of kubectl. `ssl.create_default_context`, which is also aiohttp's default,
is stricter: it refuses a CA without key identifiers or without `keyUsage`, such as that of a plain `openssl req -x509`.
"""

import functools
import ssl
from pathlib import Path


def verifying_context(authorities: str | Path | None = None) -> ssl.SSLContext:
    """Create a context that verifies the server's chain of certificates, their dates, and its host name.

    Args:
        authorities: The CAs to trust, as PEM or as a file. They may be intermediates. None stands for the system's CAs.

    Raises:
        OSError: The file cannot be read, or there is no valid certificate (`ssl.SSLError`).
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if authorities is None:
        context.load_default_certs()
    elif isinstance(authorities, Path):
        context.load_verify_locations(cafile=authorities)
    else:
        trust_pem(context, authorities)
    return context


def trust_pem(context: ssl.SSLContext, authorities: str) -> None:
    """Add the CAs in a PEM text to a context. Raises `ssl.SSLError` if there is no valid certificate."""
    # `ssl` takes only ASCII, but bundles name their CAs in comments. For an empty text, it would raise ValueError.
    context.load_verify_locations(cadata=authorities.encode("ascii", "ignore").decode() or "\n")


@functools.cache
def system_context() -> ssl.SSLContext:
    """Return a verifying context with the system's CAs. It is shared, because they load slowly, so do not change it."""
    return verifying_context()


def unverified_context() -> ssl.SSLContext:
    """Create a context that accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
