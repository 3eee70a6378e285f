"""The backend of the toxiproxy-compatible API, which maps its proxy operations to this node's proxies."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftchaos.agent.proxies import NodeProxies
from raftchaos.core.service_records import ProxyRecord
from raftchaos.errors import Refused
from raftchaos.faults.caller_faults import OwnFaults
from raftchaos.model.runs import ON_PROXY


class PeerCallerProxies:
    """Gives toxiproxy clients access to proxies, except for changes to those that use TLS or that a task uses."""

    def __init__(self, proxies: NodeProxies, toxics: OwnFaults, *, used_by_task: Callable[[str], bool]) -> None:
        """Create the backend. `used_by_task` returns whether a task uses a target now or is about to."""
        self._proxies = proxies
        self._own = toxics
        self._of_tasks = used_by_task

    def proxies(self) -> Sequence[ProxyRecord]:
        """Return all proxies, without statistics."""
        return self._proxies.uncounted()

    def proxy(self, name: str) -> ProxyRecord | None:
        """Return a proxy without statistics, or None if it does not exist."""
        return self._proxies.record(name)

    def count(self) -> int:
        """Return the number of proxies."""
        return len(self._proxies.names())

    async def counted(self) -> Sequence[ProxyRecord]:
        """Return all proxies with their statistics."""
        return await self._proxies.records()

    async def add(self, name: str, listen: str, upstream: str, *, called: str, keep: bool) -> ProxyRecord:
        """Add a proxy without TLS. If `keep` is false, it is not written to disk yet."""
        _refuse_tls(ProxyRecord(name, listen, upstream, None))
        return (await self._proxies.add(name, listen, upstream, called=called, keep=keep)).record()

    async def keep(self) -> None:
        """Write all proxies to disk."""
        await self._proxies.keep()

    async def moves(self, name: str, listen: str, upstream: str) -> bool:
        """Return whether these addresses differ from the proxy's."""
        return await self._proxies.moves(name, listen, upstream)

    async def change(self, name: str, listen: str, upstream: str) -> ProxyRecord:
        """Change a proxy's addresses, and inject its toxics again."""
        _refuse_tls(ProxyRecord(name, listen, upstream, None))
        self._refuse_if_used(name)
        try:
            return (await self._proxies.change(name, listen, upstream)).record()
        finally:
            await self._own.again(name)

    async def remove(self, name: str) -> None:
        """Remove a proxy and its toxics."""
        self._refuse_if_used(name)
        await self._own.clear(name)
        await self._proxies.remove(name)

    def _refuse_if_used(self, name: str) -> None:
        if proxy := self._proxies.record(name):
            _refuse_tls(proxy)
        if self._of_tasks(ON_PROXY + name):
            raise Refused(f"a task uses the proxy {name}", hint="cancel the task, or wait for its end")


def _refuse_tls(proxy: ProxyRecord) -> None:
    """Raise `Refused` for a proxy with TLS, because redirecting it would expose its clients' credentials."""
    if proxy.confidential:
        message = f"the proxy {proxy.name} speaks TLS, so this API only has toxics for it"
        raise Refused(message, hint="`raftchaos proxy` adds and removes such proxies")
