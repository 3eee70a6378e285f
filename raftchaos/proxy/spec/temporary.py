"""Requests for temporary proxies, and the description of a running proxy that their callers get.

A *temporary proxy* is created for one destination of a program whose connections are captured. It is never stored.
"""

from dataclasses import dataclass
from typing import Literal

DatabaseProtocol = Literal["", "postgresql", "mysql", "smtp"]
"""A protocol that negotiates TLS within the connection, or an empty string for any other."""


@dataclass(frozen=True, slots=True)
class ProxyRequest:
    """A request for a temporary proxy."""

    name: str
    """The preferred name. If it is taken, a number is appended."""
    upstream: str
    """`HOST:PORT`, `unix:/PATH`, `unix:@NAME`, or `https://HOST[:PORT]` for a proxy that terminates TLS."""
    database: DatabaseProtocol = ""
    """The protocol of the upstream. If it offers TLS only with a generated certificate, the proxy terminates that."""
    smtp_host: str = ""
    """The name by which clients know an SMTP server. The proxy terminates STARTTLS with a certificate for that name."""
    forward_proxy: str = ""
    """The URL of the HTTP proxy through which an `https://` upstream is reached, as in the variable `HTTPS_PROXY`."""
    ca_files: tuple[str, ...] = ()
    """The files with the CAs that may vouch for the upstream, in addition to the system's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyEndpoint:
    """A running proxy on this machine."""

    name: str
    listen: str
    """The address of the proxy. It is `unix:PATH` if the upstream is a Unix socket."""
    upstream: str
    is_temporary: bool
    """Whether the proxy was created for a capture. Otherwise it is *configured*: the user has chosen its address."""
    listen_ipv6: str = ""
    """The second address of a temporary proxy, for clients whose sockets support only IPv6."""
    terminates_tls: bool = False
    generated_certificate: str = ""
    """The certificates (PEM) that the clients of an `https://` upstream must trust, if raftchaos has issued them."""
