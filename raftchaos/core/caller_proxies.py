"""What the toxiproxy API needs of its peer: the node's proxies, and faults on them that are the caller's own.

Such a fault belongs to no task and no run of the cluster. It is in the undo journal and ends with this start of the
peer's main, with a halt, or when the caller removes it. Called from the loop's thread, one change at a time.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from typing import Any, NamedTuple, Protocol

from raftchaos.core.service_records import ProxyRecord


class WantedFault(NamedTuple):
    """A fault of the catalogue, without the proxy that it is done to."""

    type: str
    parameters: Mapping[str, Any]


class CallerProxies(Protocol):
    """Methods raise `RaftchaosError` with the reason if they fail; then nothing was changed."""

    def proxies(self) -> Sequence[ProxyRecord]:
        """The proxies of the node by name, without their counters, which only the proxy process knows."""
        ...

    def proxy(self, name: str) -> ProxyRecord | None:
        """One of them."""
        ...

    def count(self) -> int:
        """How many there are."""
        ...

    async def counted(self) -> Sequence[ProxyRecord]:
        """The same with their counters."""
        ...

    async def add(self, name: str, listen: str, upstream: str, *, called: str, keep: bool) -> ProxyRecord:
        """Start a proxy and keep it; `called` is the caller's name for it. Raises `Conflict` for
        a name that is there with other values, `MachineUnusable` if it cannot listen there. Without `keep` it
        outlasts the peer only after the next call of `keep`."""
        ...

    async def keep(self) -> None:
        """Write all proxies to the disk."""
        ...

    async def moves(self, name: str, listen: str, upstream: str) -> bool:
        """Whether these addresses differ from those of the proxy, however they are written. Raises `NotFound`."""
        ...

    async def change(self, name: str, listen: str, upstream: str) -> ProxyRecord:
        """Let a proxy listen or relay elsewhere: its connections are closed, its faults stay. Raises `NotFound`,
        `Refused` while a task uses it, `MachineUnusable` if it cannot listen there."""
        ...

    async def remove(self, name: str) -> None:
        """Stop a proxy, revert the caller's faults on it, and forget it. Raises `NotFound`, and `Refused` while a task
        uses it."""
        ...


class CallerFaults(Protocol):
    """Faults on the proxies that callers have set. Methods raise as those of `CallerProxies`."""

    def active(self) -> Set[str]:
        """The keys of the active faults. They also end by themselves: by a halt, or if main stalls for too long."""
        ...

    async def inject(self, label: str, proxy: str, faults: Sequence[WantedFault]) -> str:
        """Inject faults into a proxy; returns their key, which contains `label`. Raises `Halted` during a halt."""
        ...

    async def replace(self, key: str, faults: Sequence[WantedFault]) -> None:
        """Replace the faults with this key by as many others, without a moment between. Raises `Halted` during a
        halt."""
        ...

    async def revert(self, key: str) -> None:
        """Revert the faults with this key. Idempotent."""
        ...
