"""An asynchronous HTTP client that is built on aiohttp and never resends a request.

By default, aiohttp silently resends GET, PUT, DELETE and other idempotent requests when a connection closes without a
response. That would mislead code that counts attempts or needs to know whether its request took effect. Callers that
want a retry do it themselves.

The synchronous client is in `blocking_http`.
"""

import os
import socket
from typing import Any

import aiohttp

from raftchaos.common.network.client_tls import system_context


class NoResponseError(aiohttp.ClientConnectionError):
    """The connection closed before a response arrived, so it is unknown whether the request took effect."""


def http_session(base_url: str | None = None, **options: Any) -> aiohttp.ClientSession:
    """Create a session that never retries. `options` are passed to `aiohttp.ClientSession`.

    Requests raise `aiohttp.ClientError` as usual, and `NoResponseError` where aiohttp would have retried. A `connector`
    that is used for HTTPS needs a context from `client_tls`.
    """
    if "connector" not in options:
        options["connector"] = aiohttp.TCPConnector(ssl=system_context())
    return aiohttp.ClientSession(base_url, middlewares=(_prevent_retry,), **options)


async def _prevent_retry(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """Send a request, and replace the errors that would make aiohttp retry it with `NoResponseError`."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise  # Nothing was sent, and aiohttp does not retry this.
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise NoResponseError(str(error) or "the connection was closed without a response") from error


def describe_request_error(error: Exception) -> str:
    """Describe briefly why a request failed. The URL is omitted, because it may be a secret."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError | aiohttp.ClientConnectorSSLError):
        cause = getattr(error, "certificate_error", None) or error.os_error
        return f"the certificate is not trusted, or TLS failed: {getattr(cause, 'verify_message', '') or 'not TLS'}"
    if isinstance(error, aiohttp.ClientConnectorError):
        return f"cannot connect: {describe_connect_error(error.os_error)}"
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return f"an intermediate proxy responded with {error.status}"
    if isinstance(error, aiohttp.ClientResponseError):
        return "the response is not HTTP, or its headers are too long"
    if isinstance(error, NoResponseError):
        return "the connection ended without a response"
    return f"the connection failed ({type(error).__name__})"


def describe_connect_error(error: OSError) -> str:
    """Return the operating system's reason for a failed connection.

    The result omits the address that libraries such as asyncio add to the error message.
    """
    if isinstance(error, socket.gaierror):
        return "the host name cannot be resolved"
    if error.errno:
        return os.strerror(error.errno)
    # A connection that closes during a handshake raises an error without any text.
    return str(error) or "the connection ended"
