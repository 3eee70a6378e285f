"""The interface through which a capture gets its proxies. They run in a peer for `exec`, and in the scan for a scan."""

from collections.abc import Sequence
from typing import Protocol

from raftchaos.proxy.spec.temporary import ProxyEndpoint, ProxyRequest


class ProxyProvider(Protocol):
    """The proxies of one capture. The asynchronous methods raise `RaftchaosError` if their process does not respond."""

    @property
    def peer_address(self) -> str | None:
        """The `HOST:PORT` of the API of the peer that runs the proxies, or None if they need no peer."""
        ...

    async def configured(self) -> Sequence[ProxyEndpoint]:
        """Return the proxies that the user has set up, and through which a captured program may be routed."""
        ...

    def temporary(self) -> Sequence[ProxyEndpoint]:
        """Return the temporary proxies that `open` has created, and that are not known to be lost."""
        ...

    def get(self, upstream: str) -> ProxyEndpoint | None:
        """Return the temporary proxy for an upstream, or None if there is none."""
        ...

    async def open(self, request: ProxyRequest) -> ProxyEndpoint:
        """Return the temporary proxy for the request's upstream, and create it unless it exists.

        Raises:
            Forbidden: The caller may not have a proxy for this upstream.
            Refused: The upstream is itself one of the proxies, or there are too many.
        """
        ...

    async def set_upstream(self, name: str, upstream: str) -> ProxyEndpoint:
        """Send the new connections of a temporary proxy to another upstream of the same kind (TCP or Unix socket).

        Raises:
            NotFound: There is no such proxy.
            Refused: The upstream is of another kind, or is itself one of the proxies.
        """
        ...

    async def is_running(self, proxy: ProxyEndpoint) -> bool:
        """Return whether a proxy still runs. A fault may have closed its port all the same."""
        ...

    async def certificates_for(self, upstream: str) -> str:
        """Return the certificates (PEM) that clients must trust for an `https://` upstream. They never change."""
        ...
