"""The interfaces through which the toxiproxy-compatible API manages a node's proxies and their faults.

A fault that is injected through this API is *unmanaged*: it belongs to no task. Like any other fault, it is recorded in
the undo journal, the file that says how to revert each fault. An unmanaged fault ends when the caller removes it, on a
halt (emergency stop), or when the peer's main process exits. All methods are called from the event loop's thread, one
change at a time.
"""

from collections.abc import Mapping, Sequence, Set
from typing import Any, NamedTuple, Protocol

from raftchaos.node.proxies.proxy_config import ProxyRecord


class RequestedFault(NamedTuple):
    """The type and parameters of a fault to inject into a proxy."""

    type: str
    parameters: Mapping[str, Any]


class ToxiproxyBackend(Protocol):
    """The node's proxies. A method that fails raises `RaftchaosError` and changes nothing."""

    def proxies(self) -> Sequence[ProxyRecord]:
        """Return the proxies sorted by name, without their statistics, which only the proxy process has."""
        ...

    def proxy(self, name: str) -> ProxyRecord | None:
        """Return the proxy with this name, or None if there is none."""
        ...

    def count(self) -> int:
        """Return the number of proxies."""
        ...

    async def proxies_with_stats(self) -> Sequence[ProxyRecord]:
        """Return the proxies sorted by name, with their statistics."""
        ...

    async def add(self, name: str, listen: str, upstream: str, *, toxiproxy_name: str, persist: bool) -> ProxyRecord:
        """Start a proxy.

        Args:
            name: The proxy's name within raftchaos.
            toxiproxy_name: The proxy's name in the toxiproxy API.
            persist: Whether to write the proxy to disk now. Otherwise it survives a restart only after `persist`.

        Raises:
            Conflict: If a proxy with this name has other settings.
            HostEnvironmentError: If the address cannot be bound.
        """
        ...

    async def persist(self) -> None:
        """Write all proxies to disk."""
        ...

    async def addresses_differ(self, name: str, listen: str, upstream: str) -> bool:
        """Return whether these addresses, once normalized, differ from the proxy's.

        Raises:
            NotFound: If there is no such proxy.
        """
        ...

    async def change_addresses(self, name: str, listen: str, upstream: str) -> ProxyRecord:
        """Change a proxy's addresses. Its connections are closed, but its faults stay active.

        Raises:
            NotFound: If there is no such proxy.
            Refused: If a task is using the proxy.
            HostEnvironmentError: If the address cannot be bound.
        """
        ...

    async def remove(self, name: str) -> None:
        """Stop and delete a proxy, and revert its unmanaged faults.

        Raises:
            NotFound: If there is no such proxy.
            Refused: If a task is using the proxy.
        """
        ...


class UnmanagedFaultBackend(Protocol):
    """The unmanaged faults. A method that fails raises `RaftchaosError` and changes nothing."""

    def active_keys(self) -> Set[str]:
        """Return the keys that `inject` returned for the faults that are still active.

        A key can disappear without a call to `revert`, because faults also end on a halt or if the main process stalls.
        """
        ...

    async def inject(self, label: str, proxy: str, faults: Sequence[RequestedFault]) -> str:
        """Inject faults into a proxy, and return one key that identifies them all. The key contains `label`.

        Raises:
            Halted: If a halt is in effect.
        """
        ...

    async def replace_all(self, key: str, faults: Sequence[RequestedFault]) -> None:
        """Atomically replace the faults under this key with the same number of new ones.

        Raises:
            Halted: If a halt is in effect.
        """
        ...

    async def revert(self, key: str) -> None:
        """Revert the faults under this key. The call is idempotent."""
        ...
