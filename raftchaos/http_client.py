"""The asynchronous HTTP client, built on aiohttp, which sends each request once. See also `blocking_http`.

aiohttp sends GET, PUT, DELETE and others a second time when a connection ends without an answer. Code that counts
attempts, or wants to know whether his own did something, must not be deceived so; who wants a repeat makes it himself.
"""

from __future__ import annotations

import os
import socket
from typing import Any

import aiohttp


class NoAnswer(aiohttp.ClientConnectionError):
    """The connection ended before an answer came; whether the request did something is not known."""


def http_session(base_url: str | None = None, **options: Any) -> aiohttp.ClientSession:
    """A session that sends each request once. `options` are those of `aiohttp.ClientSession`.

    Its requests raise `aiohttp.ClientError` as always, `NoAnswer` where aiohttp would have sent again.
    """
    return aiohttp.ClientSession(base_url, middlewares=(_once,), **options)


async def _once(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise  # nothing was sent, and nothing is sent again
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise NoAnswer(str(error) or "the connection was closed without an answer") from error


def words_of(error: Exception) -> str:
    """In a few words why a request failed; its URL, which may be a secret, is not in them."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError | aiohttp.ClientConnectorSSLError):
        inner = getattr(error, "certificate_error", None) or error.os_error
        return f"its certificate is not trusted, or TLS failed: {getattr(inner, 'verify_message', '') or 'not TLS'}"
    if isinstance(error, aiohttp.ClientConnectorError):
        return f"cannot connect to it: {reason_of(error.os_error)}"
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return f"the proxy on the way to it answers {error.status}"
    if isinstance(error, aiohttp.ClientResponseError):
        return "what it answered is not HTTP, or too long a head"
    if isinstance(error, NoAnswer):
        return "the connection ended without an answer"
    return f"the connection failed ({type(error).__name__})"


def reason_of(error: OSError) -> str:
    """Why there is no connection, as the system says it; without the address, which asyncio and others add."""
    if isinstance(error, socket.gaierror):
        return "its host name cannot be resolved"
    return os.strerror(error.errno) if error.errno else str(error) or "the connection ended"  # within a handshake
