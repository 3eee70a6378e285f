"""HTTP forward proxies, through which company networks require HTTPS connections to go.

A client asks the forward proxy for a tunnel with the method CONNECT (RFC 9110, 9.3.6), and then speaks TLS through it.
"""

import asyncio
import base64
import socket
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final, Self
from urllib.parse import unquote, urlsplit
lazy from urllib.request import getproxies, proxy_bypass

from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import HTTP_PREFIX, format_address, is_host, is_loopback

HEAD_END: Final = b"\r\n\r\n"
MAX_HEAD_BYTES: Final = 16 * 1024
"""The limit for a CONNECT request or its response. An authentication header can take a few kilobytes."""
_HTTP_PORT: Final = 80


@dataclass(frozen=True, slots=True)
class ForwardProxy:
    """The address of a forward proxy, and the credentials for it."""

    host: str
    port: int
    credentials: str = field(default="", repr=False)
    """`USER:PASSWORD` for basic authentication, or an empty string."""

    @classmethod
    def parse(cls, url: str) -> Self:
        """Parse `[http://][USER:PASSWORD@]HOST[:PORT]`. Raises UsageError, which does not repeat the password."""
        invalid = UsageError("the URL of the forward proxy must have the form http://[USER:PASSWORD@]HOST[:PORT]")
        try:
            parts = urlsplit(url if "://" in url else HTTP_PREFIX + url)
            port = parts.port or _HTTP_PORT
        except ValueError:
            raise invalid from None
        if parts.scheme != "http" or not parts.hostname or not is_host(parts.hostname):
            raise invalid
        credentials = unquote(f"{parts.username}:{parts.password or ''}") if parts.username else ""
        return cls(parts.hostname, port, credentials)

    async def request_tunnel(self, sock: socket.socket, host: str, port: int) -> None:
        """Turn a non-blocking connection to this proxy into a tunnel to a server. The caller sets the timeout.

        Raises:
            OSError: The proxy has refused the tunnel, or the connection has failed.
        """
        if not is_host(host):
            raise ConnectionRefusedError(f"found {host[:80]!r} as the target of a tunnel, expected a host name")
        loop = asyncio.get_running_loop()
        target = format_address(host, port)
        lines = [f"CONNECT {target} HTTP/1.1", f"Host: {target}"]
        if self.credentials:
            lines.append(f"Proxy-Authorization: Basic {base64.b64encode(self.credentials.encode()).decode()}")
        await loop.sock_sendall(sock, "\r\n".join(lines).encode() + HEAD_END)
        # In TLS the client speaks first, so nothing follows the response yet.
        response = b""
        while HEAD_END not in response and len(response) < MAX_HEAD_BYTES:
            data = await loop.sock_recv(sock, MAX_HEAD_BYTES)
            if not data:
                break
            response += data
        status = response.partition(b"\r\n")[0].partition(b" ")[2][:60].decode("latin-1")
        if HEAD_END not in response or not status.startswith(str(HTTPStatus.OK.value)):
            raise ConnectionRefusedError(
                f"the forward proxy {format_address(self.host, self.port)} responded with {status!r}"
            )


def forward_proxy_url(host: str, port: int) -> str | None:
    """Return the URL that `HTTPS_PROXY` and `NO_PROXY` select for a server, or None for a direct connection.

    A proxy of another kind, such as SOCKS, is ignored, and so is any proxy for a loopback address.
    """
    url = getproxies().get("https", "")
    if not url or is_loopback(host) or proxy_bypass(format_address(host, port)):
        return None
    try:
        ForwardProxy.parse(url)
    except UsageError:
        return None
    return url
