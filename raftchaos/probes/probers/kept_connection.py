"""The one connection that an `http` probe keeps, as a client with HTTP/2 or a patient browser does.

A front may tie a link to its backend to each client's connection. If that link dies, the client's requests fail after
the front's own timeout, while new connections work. A probe that closed its connection at its much shorter timeout
would repair this by itself, and never see it. So a request that has timed out stays open for a while.
"""

import asyncio
from typing import Final

from raftchaos.probes.access.interface import ProbeAccess
from raftchaos.probes.catalog.http_requests import RequestPlan, SequenceRequest
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.http.service_client import HttpRequest, ServiceClient

_LATE_RESPONSE_SECONDS: Final = 20.0
"""How long a request stays open after its check has timed out. That outlasts Envoy's default timeout of 15 s.

The checks that wait for it fail, so a longer time would let a single hung request hide a recovery.
"""


class KeptConnection:
    """Sends requests one at a time over the same connection, for as long as the server keeps that open."""

    def __init__(
        self, plan: RequestPlan, access: ProbeAccess, late_response_seconds: float = _LATE_RESPONSE_SECONDS
    ) -> None:
        self.client = ServiceClient(access)
        self._plan = plan
        self._late_response_seconds = late_response_seconds
        self._exchange: asyncio.Task[HttpResponse] | None = None

    async def send(self, request: HttpRequest, _declaration: SequenceRequest) -> HttpResponse:
        """Wait for the previous response, and send a request. Raises like `ServiceClient.send`."""
        if self._exchange is not None:
            await asyncio.wait([self._exchange])
        exchange = self._exchange = asyncio.create_task(self.client.send(self._plan, request, "keepAlive"))
        try:
            await asyncio.wait([exchange])
        except asyncio.CancelledError:
            exchange.add_done_callback(_discard_result)
            asyncio.get_running_loop().call_later(self._late_response_seconds, exchange.cancel)
            raise
        self._exchange = None
        return exchange.result()

    async def close(self) -> None:
        """Give up a request that is still open, and close the connection."""
        if self._exchange is not None:
            self._exchange.cancel()
            await asyncio.wait([self._exchange])
        await self.client.close()


def _discard_result(exchange: asyncio.Task[HttpResponse]) -> None:
    """Keep asyncio from logging the error of a request whose check has failed already."""
    if not exchange.cancelled():
        exchange.exception()
