"""The node's proxies and the faults on them that callers of the toxiproxy API have set, of one peer."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftchaos.agent.proxies import NodeProxies
from raftchaos.core.service_records import ProxyRecord
from raftchaos.errors import Refused
from raftchaos.faults.caller_faults import OwnFaults
from raftchaos.model.runs import ON_PROXY


class PeerCallerProxies:
    """Implements `core.caller_proxies.CallerProxies`."""

    def __init__(self, proxies: NodeProxies, own: OwnFaults, *, of_tasks: Callable[[str], bool]) -> None:
        """`of_tasks` says whether a run of a task has this target, now or soon."""
        self._proxies = proxies
        self._own = own
        self._of_tasks = of_tasks

    def proxies(self) -> Sequence[ProxyRecord]:
        """See CallerProxies."""
        return self._proxies.uncounted()

    def proxy(self, name: str) -> ProxyRecord | None:
        """See CallerProxies."""
        return self._proxies.record(name)

    def count(self) -> int:
        """See CallerProxies."""
        return len(self._proxies.names())

    async def counted(self) -> Sequence[ProxyRecord]:
        """See CallerProxies."""
        return await self._proxies.records()

    async def add(self, name: str, listen: str, upstream: str, *, called: str, keep: bool) -> ProxyRecord:
        """See CallerProxies."""
        _refuse_tls(ProxyRecord(name, listen, upstream, None))
        return (await self._proxies.add(name, listen, upstream, called=called, keep=keep)).record()

    async def keep(self) -> None:
        """See CallerProxies."""
        await self._proxies.keep()

    async def moves(self, name: str, listen: str, upstream: str) -> bool:
        """See CallerProxies."""
        return await self._proxies.moves(name, listen, upstream)

    async def change(self, name: str, listen: str, upstream: str) -> ProxyRecord:
        """See CallerProxies."""
        _refuse_tls(ProxyRecord(name, listen, upstream, None))
        self._refuse_if_used(name)
        try:
            return (await self._proxies.change(name, listen, upstream)).record()
        finally:
            await self._own.again(name)

    async def remove(self, name: str) -> None:
        """See CallerProxies."""
        self._refuse_if_used(name)
        await self._own.clear(name)
        await self._proxies.remove(name)

    def _refuse_if_used(self, name: str) -> None:
        if proxy := self._proxies.record(name):
            _refuse_tls(proxy)
        if self._of_tasks(ON_PROXY + name):
            raise Refused(f"a task uses the proxy {name}", hint="cancel the task, or wait for its end")


def _refuse_tls(proxy: ProxyRecord) -> None:
    """Whoever changes such a proxy gets the credentials that its clients send."""
    if proxy.confidential:
        told = f"the proxy {proxy.name} speaks TLS, so this API only has toxics for it"
        raise Refused(told, hint="`raftchaos proxy` adds and removes such proxies")
