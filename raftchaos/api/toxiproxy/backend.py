"""The backend of the toxiproxy-compatible API, which maps the API's operations to this peer's proxies."""

from collections.abc import Callable, Sequence

from raftchaos.api.toxiproxy.unmanaged import UnmanagedFaults
from raftchaos.common.errors import Refused
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.results.effects import PROXY_TARGET_PREFIX


class PeerToxiproxyBackend:
    """Gives toxiproxy clients access to proxies. A proxy that uses TLS or is in use by a task cannot be changed."""

    def __init__(self, proxies: ProxyManager, toxics: UnmanagedFaults, *, used_by_task: Callable[[str], bool]) -> None:
        """Create the backend.

        Args:
            toxics: The faults that toxiproxy clients have created. No task manages them.
            used_by_task: Returns whether a task uses a fault target now or is about to. A proxy's target name is
                `PROXY_TARGET_PREFIX` followed by the proxy's name.
        """
        self._proxies = proxies
        self._toxics = toxics
        self._used_by_task = used_by_task

    def proxies(self) -> Sequence[ProxyRecord]:
        """Return all proxies, without statistics."""
        return self._proxies.records_without_stats()

    def proxy(self, name: str) -> ProxyRecord | None:
        """Return a proxy without statistics, or None if it does not exist."""
        return self._proxies.record(name)

    def count(self) -> int:
        """Return the number of proxies."""
        return len(self._proxies.names())

    async def proxies_with_stats(self) -> Sequence[ProxyRecord]:
        """Return all proxies with their statistics. This API may be open to all, so it sees no temporary proxy."""
        return [proxy for proxy in await self._proxies.records() if not proxy.is_temporary]

    async def add(self, name: str, listen: str, upstream: str, *, toxiproxy_name: str, persist: bool) -> ProxyRecord:
        """Add a proxy without TLS.

        Args:
            name: The proxy's name within raftchaos.
            toxiproxy_name: The proxy's name in the toxiproxy-compatible API.
            persist: Whether to save the proxy's configuration to disk now. If false, the next call to `persist` saves
            it.
        """
        refuse_tls(ProxyRecord(name, listen, upstream, None))
        return (
            await self._proxies.add(name, listen, upstream, toxiproxy_name=toxiproxy_name, persist=persist)
        ).to_record()

    async def persist(self) -> None:
        """Save the configurations of all proxies to disk."""
        await self._proxies.save()

    async def addresses_differ(self, name: str, listen: str, upstream: str) -> bool:
        """Return whether these addresses differ from the proxy's."""
        return await self._proxies.addresses_differ(name, listen, upstream)

    async def change_addresses(self, name: str, listen: str, upstream: str) -> ProxyRecord:
        """Change a proxy's addresses, and inject its toxics again."""
        refuse_tls(ProxyRecord(name, listen, upstream, None))
        self._check_changeable(name)
        try:
            return (await self._proxies.change(name, listen, upstream)).to_record()
        finally:
            await self._toxics.reinject(name)

    async def remove(self, name: str) -> None:
        """Remove a proxy and its toxics."""
        self._check_changeable(name)
        await self._toxics.clear(name)
        await self._proxies.remove(name)

    def _check_changeable(self, name: str) -> None:
        if proxy := self._proxies.record(name):
            refuse_tls(proxy)
        if self._used_by_task(PROXY_TARGET_PREFIX + name):
            raise Refused(f"a task uses the proxy {name}", hint="cancel the task, or wait until it ends")


def refuse_tls(proxy: ProxyRecord) -> None:
    """Raise `Refused` for a proxy with TLS.

    Such a proxy sees decrypted traffic, so pointing it at another server would expose its clients' credentials.
    """
    if proxy.sees_decrypted_traffic:
        message = f"the proxy {proxy.name} uses TLS, so this API can change only its toxics"
        raise Refused(message, hint="`raftchaos proxy` adds and removes such proxies")
