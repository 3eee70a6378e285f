"""The client's side of temporary proxies, which exist only for as long as their owner renews them."""

import asyncio
import dataclasses
import logging
from typing import Final, Self

from raftchaos.client.base import ClientBase, path_segment, random_id
from raftchaos.client.messages.cluster import RemovalResponse
from raftchaos.client.messages.faults import Proxies, ProxyView
from raftchaos.client.messages.temporary_proxies import OwnedProxies, TemporaryProxyBody, UpstreamBody
from raftchaos.client.transport import Transport
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.proxy.spec.temporary import ProxyEndpoint, ProxyRequest

_RENEWAL_INTERVAL_SECONDS: Final = limits.TEMPORARY_PROXY_LEASE / 10
"""Several renewals in a row may be late on a busy machine, and a proxy that the peer has lost is noticed soon."""
_RELEASE_TIMEOUT_SECONDS: Final = 2.0
"""A peer that is slower than this must not delay the exit of a program. The proxies then expire."""

log = logging.getLogger(__name__)


class TemporaryProxies(ClientBase):
    """The temporary proxies of one owner on the local peer.

    It implements `raftchaos.capture.proxies.ProxyProvider`, which documents its methods and their errors.

    This is an asynchronous context manager. It renews the proxies in the background, and releases them on exit.
    """

    def __init__(self, transport: Transport) -> None:
        super().__init__(transport)
        self._peer = transport.peers[0]
        self.owner = random_id("owner")
        """The ID by which the peer knows these proxies."""
        self._proxies_by_upstream: dict[str, ProxyEndpoint] = {}
        self._has_requested_proxy = False

    async def __aenter__(self) -> Self:
        self._renewal = asyncio.create_task(self._renew_regularly())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._renewal.cancel()
        await asyncio.wait([self._renewal])
        if not self._has_requested_proxy:
            return
        try:
            async with asyncio.timeout(_RELEASE_TIMEOUT_SECONDS):
                await self._delete(f"/proxy-owners/{self.owner}", RemovalResponse, peer=self._peer)
        except (RaftchaosError, TimeoutError) as error:
            log.debug("the temporary proxies were not released, so they will expire: %r", error)

    @property
    def peer_address(self) -> str:
        """The `HOST:PORT` of the peer's API."""
        return self._peer.rpartition("/")[2]

    async def configured(self) -> list[ProxyEndpoint]:
        """Return the proxies that the user has added to the peer."""
        # Any local user can create a proxy through the toxiproxy API, and must not get a program's connections.
        return [
            _to_endpoint(proxy)
            for proxy in await self._all_proxies()
            if proxy.upstream and not (proxy.temporary or proxy.managed_by_toxiproxy)
        ]

    def temporary(self) -> list[ProxyEndpoint]:
        """Return the proxies of this owner that the peer still has."""
        return list(self._proxies_by_upstream.values())

    def get(self, upstream: str) -> ProxyEndpoint | None:
        """Return the proxy for an upstream, or None if there is none or the peer has lost it."""
        return self._proxies_by_upstream.get(upstream)

    async def open(self, request: ProxyRequest) -> ProxyEndpoint:
        """Return the proxy for an upstream, and create it unless it exists.

        Only a caller on the peer's machine may do this, and for a Unix socket only the peer's OS user.
        """
        if (proxy := self.get(request.upstream)) is None:
            self._has_requested_proxy = True
            body = TemporaryProxyBody(owner=self.owner, **dataclasses.asdict(request))
            proxy = _to_endpoint(await self._post("/temporary-proxies", ProxyView, body, peer=self._peer))
            self._proxies_by_upstream[request.upstream] = proxy
        return proxy

    async def set_upstream(self, name: str, upstream: str) -> ProxyEndpoint:
        """Send the new connections of a proxy to another upstream of the same kind."""
        path = f"/temporary-proxies/{path_segment(name)}/upstream"
        proxy = _to_endpoint(await self._post(path, ProxyView, UpstreamBody(self.owner, upstream), peer=self._peer))
        self._forget({name})
        self._proxies_by_upstream[upstream] = proxy
        return proxy

    async def is_running(self, proxy: ProxyEndpoint) -> bool:
        """Return whether the peer has the proxy at the same address, and its proxy process is up."""
        return any(
            (current.name, current.listen) == (proxy.name, proxy.listen) and current.stats is not None
            for current in await self._all_proxies()
        )

    async def certificates_for(self, upstream: str) -> str:
        """Return the certificates (PEM) that clients must trust for an `https://` upstream."""
        # This proxy has another owner, because a host that is never called must not appear as a dependency.
        async with TemporaryProxies(self._transport) as other_proxies:
            proxy = await other_proxies.open(ProxyRequest("certificate", upstream))
        return proxy.generated_certificate

    async def _all_proxies(self) -> tuple[ProxyView, ...]:
        return (await self._get("/proxies", Proxies, peer=self._peer)).proxies

    async def _renew_regularly(self) -> None:
        while True:
            await asyncio.sleep(_RENEWAL_INTERVAL_SECONDS)
            expected_names = {proxy.name for proxy in self._proxies_by_upstream.values()}
            if not self._has_requested_proxy:
                continue
            try:
                renewed = await self._post(f"/proxy-owners/{self.owner}/renew", OwnedProxies, peer=self._peer)
            except RaftchaosError as error:
                # If the proxies still exist, later renewals keep them, and `open` gets the same ones again.
                level = logging.WARNING if expected_names else logging.DEBUG
                log.log(level, "cannot renew the temporary proxies: %s", error)
                self._forget(expected_names)
            else:
                self._forget(expected_names.difference(renewed.names))

    def _forget(self, names: set[str]) -> None:
        self._proxies_by_upstream = {
            upstream: proxy for upstream, proxy in self._proxies_by_upstream.items() if proxy.name not in names
        }


def _to_endpoint(proxy: ProxyView) -> ProxyEndpoint:
    return ProxyEndpoint(
        name=proxy.name,
        listen=proxy.listen,
        upstream=proxy.upstream,
        is_temporary=proxy.temporary,
        listen_ipv6=proxy.listen_ipv6,
        terminates_tls=bool(proxy.certificate),
        generated_certificate=proxy.generated_certificate,
    )
