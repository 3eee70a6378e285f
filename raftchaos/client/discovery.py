"""The client's methods for the discovery of services and their dependencies."""

from raftchaos.client.base import OWN_STATUS_QUERY, WATCH_RESPONSE_SECONDS, ClientBase
from raftchaos.client.messages.cluster import ClusterStatus
from raftchaos.client.messages.matrix import Matrix
from raftchaos.client.transport import PREFIX, ApiRequest
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, ServiceMap
lazy from raftchaos.client.messages.suite_plans import WatchBody, WatchedServices


class DiscoveryCalls(ClientBase):
    """The methods of `Client` for discovery."""

    async def discover(self, seconds: int = DEFAULT_WATCH_SECONDS) -> ServiceMap:
        """Let all nodes watch their TCP connections for some seconds, and return which service calls which.

        With 0 seconds, the map has the services and only those connections that are open now.
        """
        if len(self._transport.peers) > 1:
            # A frozen peer would use up the whole timeout. The transport prefers the peer that answers this request.
            await self._get("/status", ClusterStatus, OWN_STATUS_QUERY)
        request = ApiRequest("GET", f"{PREFIX}/discovery", {"seconds": str(seconds)}, response_type=ServiceMap)
        timeout = seconds + WATCH_RESPONSE_SECONDS
        service_map: ServiceMap = await self._transport.call(request, timeout=timeout, attempt_timeout=timeout)
        return service_map

    async def watch_services(self, seconds: int = DEFAULT_WATCH_SECONDS) -> WatchedServices:
        """Watch as `discover` does, and add the result to what the cluster remembers, from which suites are planned."""
        return await self._post_watching("/discovery/watch", WatchedServices, WatchBody(seconds=seconds), seconds)

    async def matrix(self) -> Matrix:
        """Return the latest results of each service under each fault at each of its dependencies."""
        return await self._get("/matrix", Matrix, fresh=True)

    async def raw_inventory(self, seconds: int, *, peer: str, max_bytes: int, timeout: float) -> bytes:
        """Return one peer's undecoded inventory, for callers that join several.

        The request is not retried. A response of more than `max_bytes` raises TooLarge.
        """
        query = {"seconds": str(seconds)}
        request = ApiRequest("GET", f"{PREFIX}/discovery/node", query, raw=True, max_bytes=max_bytes)
        data: bytes = await self._transport.call_once(request, peer, timeout)
        return data
