"""The API's requests and responses for temporary proxies.

A *temporary proxy* is created for one destination of a program whose connections are captured. It is not stored. The
peer removes it when its owner, the client that asked for it, releases it or stops renewing it.
"""

from typing import Annotated

from msgspec import Meta

from raftchaos.client.messages.faults import FilePath
from raftchaos.common.schema.api_body import ApiRequestBody, ApiResponse, Name
from raftchaos.proxy.spec.temporary import DatabaseProtocol, ProxyRequest

_Upstream = Annotated[
    str, Meta(max_length=1024, description="HOST:PORT, https://HOST[:PORT], unix:/PATH or unix:@NAME")
]


class TemporaryProxyBody(ApiRequestBody, frozen=True):
    """A request for a temporary proxy. Repeating it with the same `owner` and `upstream` returns the same proxy.

    `owner` is an ID that the caller chooses. `name` is the preferred name; if it is taken, a number is appended.

    For an `https://` upstream, the proxy terminates TLS with a certificate that the peer issues. `forwardProxy` is the
    URL of the HTTP proxy through which such an upstream is reached, as in the variable `HTTPS_PROXY`. Its
    certificate is verified against the system's CAs and those in `caFiles`.

    `database` says that the upstream is a PostgreSQL, MySQL or SMTP server. If that server offers TLS only with the
    certificate that its installation has generated, the proxy terminates that TLS, so that it can read the statements.

    `smtpHost` is the name by which clients know an SMTP server. The proxy then terminates STARTTLS with the certificate
    that the peer issues for that name, which the caller must have made its clients trust.
    """

    owner: Name
    name: Annotated[str, Meta(min_length=1, max_length=300, description="a string of 1 to 300 characters")]
    upstream: _Upstream
    database: Annotated[DatabaseProtocol, Meta(description="postgresql, mysql or smtp")] = ""
    smtp_host: Annotated[str, Meta(max_length=253, description="a host name or an IP address")] = ""
    forward_proxy: Annotated[str, Meta(max_length=1024, description="http://[USER:PASSWORD@]HOST[:PORT]")] = ""
    ca_files: Annotated[tuple[FilePath, ...], Meta(max_length=32, description="a list of at most 32 paths")] = ()

    @property
    def request(self) -> ProxyRequest:
        """The request without its owner."""
        return ProxyRequest(
            name=self.name,
            upstream=self.upstream,
            database=self.database,
            smtp_host=self.smtp_host,
            forward_proxy=self.forward_proxy,
            ca_files=self.ca_files,
        )


class UpstreamBody(ApiRequestBody, frozen=True):
    """A request to give a temporary proxy another upstream. Its name, addresses, faults and connections are kept."""

    owner: Name
    upstream: _Upstream


class OwnedProxies(ApiResponse, frozen=True):
    """The temporary proxies that an owner has."""

    names: tuple[str, ...]
