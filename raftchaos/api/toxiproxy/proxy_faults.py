"""Keeps the toxics of each proxy in step with the faults that implement them."""

from collections.abc import Collection, Mapping
from dataclasses import replace

from raftchaos.api.toxiproxy.errors import internal_proxy_name
from raftchaos.api.toxiproxy.interface import UnmanagedFaultBackend
from raftchaos.api.toxiproxy.toxics import DISABLING_FAULTS, Toxic

_DISABLED_LABEL = "disabled"


class ProxyFaults:
    """The toxics of all proxies, and the faults that disable proxies. Proxies have the names that clients use.

    The backend is the source of truth for a bound proxy: a toxic exists, and the proxy is disabled, only as long as the
    corresponding fault is active. The toxics of an unbound proxy are only stored.
    """

    def __init__(self, backend: UnmanagedFaultBackend, unbound: Collection[str]) -> None:
        """Create an empty table, given a live view of the names of the unbound proxies."""
        self._backend = backend
        self._unbound = unbound
        self._toxics: dict[str, dict[str, Toxic]] = {}  # By proxy, then by name, in order of creation.
        self._disabling_fault_keys: dict[str, str] = {}

    def count(self) -> int:
        """Return the number of active faults plus the number of toxics that are only stored."""
        return len(self._backend.active_keys()) + sum(len(self.toxics(proxy)) for proxy in self._unbound)

    def toxics(self, proxy: str) -> Mapping[str, Toxic]:
        """Return the toxics of a proxy, after dropping those that the peer has reverted."""
        toxics = self._toxics.setdefault(proxy, {})
        if proxy not in self._unbound:
            active_keys = self._backend.active_keys()
            for name in [name for name, toxic in toxics.items() if toxic.key not in active_keys]:
                del toxics[name]
        return toxics

    def is_enabled(self, proxy: str) -> bool:
        """Return whether a proxy is enabled, which is the case unless the faults that disable it are active."""
        return self._disabling_fault_keys.get(proxy) not in self._backend.active_keys()

    async def set_enabled(self, proxy: str, enabled: bool) -> None:
        """Block or unblock the connections of a bound proxy."""
        if enabled == self.is_enabled(proxy):
            return
        if enabled:
            await self._backend.revert(self._disabling_fault_keys.pop(proxy))
        else:
            self._disabling_fault_keys[proxy] = await self._backend.inject(
                _DISABLED_LABEL, internal_proxy_name(proxy), DISABLING_FAULTS
            )

    async def apply(self, proxy: str, toxic: Toxic) -> None:
        """Store a toxic, and inject or update its fault unless the proxy is unbound."""
        if toxic.key in self._backend.active_keys():
            await self._backend.replace_all(toxic.key, toxic.faults())
        elif proxy not in self._unbound:
            key = await self._backend.inject(toxic.name, internal_proxy_name(proxy), toxic.faults())
            toxic = replace(toxic, key=key)
        self._toxics.setdefault(proxy, {})[toxic.name] = toxic

    def stored_toxics(self, proxy: str) -> list[Toxic]:
        """Return the toxics of a proxy, including those without an active fault."""
        return list(self._toxics.get(proxy, {}).values())

    def store(self, proxy: str, toxics: Mapping[str, Toxic]) -> None:
        """Replace the toxics of an unbound proxy."""
        self._toxics[proxy] = dict(toxics)

    async def remove(self, proxy: str, toxic: Toxic) -> None:
        """Revert a toxic's fault and drop the toxic."""
        await self._backend.revert(toxic.key)
        self._toxics[proxy].pop(toxic.name, None)

    async def remove_toxics(self, proxy: str) -> None:
        """Revert and drop all toxics of a proxy."""
        for toxic in list(self.toxics(proxy).values()):
            await self.remove(proxy, toxic)

    def forget(self, proxy: str) -> None:
        """Drop the entries of a proxy that has no active faults, because it is unbound or was removed."""
        self._toxics.pop(proxy, None)
        self._disabling_fault_keys.pop(proxy, None)
