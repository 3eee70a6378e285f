"""Checks that the connections of a redirect are HTTP, if they may be closed only for that reason.

The first bytes of each connection are read before they are passed on. That comes too late for the connections that
predate the redirect, so their server is asked before they are closed (`http_query`).
"""

import asyncio
import logging
import socket
from collections.abc import Callable
from typing import Final

from raftchaos.common.network.nat import destination_before_nat
from raftchaos.proxy.protocols.first_bytes import FirstBytes, ShownProtocol
from raftchaos.proxy.runtime.callers import CallerTable
from raftchaos.proxy.runtime.http_query import answers_https
from raftchaos.proxy.runtime.upstream import open_original_destination
from raftchaos.proxy.spec.proxy_spec import ProxySpec

_MAX_REMEMBERED_SERVERS: Final = 1_000

log = logging.getLogger("raftchaos.proxy")


class HttpGuard:
    """The check of one proxy. If TLS hides the protocol of a connection, its server is asked, once for all."""

    def __init__(self, spec: ProxySpec, callers: CallerTable | None, on_other_protocol: Callable[[], None]) -> None:
        self._spec = spec
        self._callers = callers
        self._on_other_protocol = on_other_protocol
        self._asked_servers: set[tuple[str, int]] = set()
        self._queries: set[asyncio.Task[None]] = set()

    def admits(self, first_bytes: FirstBytes, client: socket.socket | None) -> bool:
        """Return whether a connection whose first bytes have been read may go on, and report it if not."""
        if first_bytes.protocol is ShownProtocol.OTHER:
            self._on_other_protocol()
            return False
        if first_bytes.protocol is ShownProtocol.TLS and client is not None:
            query = asyncio.get_running_loop().create_task(self._ask_server(client, first_bytes.server_name))
            self._queries.add(query)
            query.add_done_callback(self._queries.discard)
        return True

    def close(self) -> None:
        """Stop asking servers."""
        for query in self._queries:
            query.cancel()

    async def _ask_server(self, client: socket.socket, server_name: str | None) -> None:
        try:
            address = destination_before_nat(client) if self._spec.is_outbound else client.getsockname()[:2]
        except OSError:  # The client has left.
            return
        if address in self._asked_servers:
            return
        if len(self._asked_servers) >= _MAX_REMEMBERED_SERVERS:
            self._asked_servers.clear()
        self._asked_servers.add(address)
        try:
            server = await open_original_destination(client, self._spec, self._callers)
        except (OSError, TimeoutError) as error:
            log.debug("the proxy %s could not ask %s for its protocol: %s", self._spec.name, address, error)
            self._asked_servers.discard(address)
            return
        if not await asyncio.to_thread(answers_https, server, server_name):
            self._on_other_protocol()
