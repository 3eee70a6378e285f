"""Tracks which proxies are open, and which endpoints belong to each. Nothing is saved, since each second repeats it."""

from collections.abc import Iterable, Mapping
from typing import Final

from raftchaos.common import limits

_REMOVED_AFTER_SECONDS: Final = 5
"""A proxy counts as removed once it has not been listed for this long. Two processes may report side by side."""
_MAX_ENDPOINTS: Final = 2 * limits.MAX_EVENT_ENDPOINTS


class ProxyDirectory:
    """The open proxies and their endpoints, according to the latest traffic."""

    def __init__(self) -> None:
        self._listed_at: dict[str, float] | None = None
        self._proxy_by_endpoint: dict[str, str] = {}

    def update(self, at: float, endpoints_by_proxy: Mapping[str, Iterable[str]]) -> None:
        """Take over the list of all proxies that were open at the time `at`, each with the endpoints that it served."""
        still_open = {
            proxy: listed_at
            for proxy, listed_at in (self._listed_at or {}).items()
            if abs(at - listed_at) < _REMOVED_AFTER_SECONDS
        }
        self._listed_at = still_open | dict.fromkeys(endpoints_by_proxy, at)
        self.assign((endpoint, proxy) for proxy, endpoints in endpoints_by_proxy.items() for endpoint in endpoints)

    def assign(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Note pairs of an endpoint and its proxy. Beyond a limit, the least recently seen endpoints are forgotten."""
        for endpoint, proxy in pairs:
            if endpoint and proxy:
                self._proxy_by_endpoint.pop(endpoint, None)
                self._proxy_by_endpoint[endpoint] = proxy
        for endpoint in list(self._proxy_by_endpoint)[:-_MAX_ENDPOINTS]:
            del self._proxy_by_endpoint[endpoint]

    def is_removed(self, proxy: str) -> bool:
        """Return whether a proxy is known to be no longer open."""
        return self._listed_at is not None and proxy not in self._listed_at

    def proxy_of(self, endpoint: str) -> str | None:
        """Return the proxy that last served an endpoint, or None if that is unknown."""
        return self._proxy_by_endpoint.get(endpoint)
