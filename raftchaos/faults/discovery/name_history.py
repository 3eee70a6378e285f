"""Remember which addresses the host names of dependencies have had on this node.

A connection outlives the lookup that led to it. Only this history says to which name it belongs once the name has moved
on, as that of a load balancer does. It is in memory, so it begins anew with the peer.
"""

import threading
from collections.abc import Iterable
from typing import Final

from raftchaos.common.network.tcp_address import TcpAddress

_MAX_ADDRESSES: Final = 16_384
_MAX_USES_PER_ADDRESS: Final = 1_024


class NameHistory:
    """The names of the most recently seen addresses, by the inode of a network namespace. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._uses: dict[tuple[int, TcpAddress], dict[tuple[str, str | None], None]] = {}
        """The pairs of a name and a service for each address. At both levels, the most recent entry is the last."""

    def record(self, namespace: int, name: str, addresses: Iterable[TcpAddress], service: str | None = None) -> None:
        """Note that a name has these addresses now. `service` is known to call them by that name."""
        with self._lock:
            for address in addresses:
                uses = self._uses.pop((namespace, address), {})
                uses.pop((name, service), None)
                uses[name, service] = None
                self._uses[namespace, address] = uses
                if len(uses) > _MAX_USES_PER_ADDRESS:
                    del uses[next(iter(uses))]
                if len(self._uses) > _MAX_ADDRESSES:
                    del self._uses[next(iter(self._uses))]

    def names_of(self, namespace: int, address: TcpAddress, service: str | None = None) -> list[str]:
        """Return the names that have had an address, the latest first. With `service`, only those that it has used."""
        with self._lock:
            uses = list(self._uses.get((namespace, address), ()))
        return list(dict.fromkeys(name for name, user in reversed(uses) if service in (None, user)))

    def addresses_of(self, namespace: int, name: str) -> set[TcpAddress]:
        """Return the addresses that a name has had."""
        with self._lock:
            return {
                address
                for (inode, address), uses in self._uses.items()
                if inode == namespace and any(used_name == name for used_name, _ in uses)
            }


NODE_HISTORY: Final = NameHistory()
"""The history that this peer's watches, faults and probes share."""
