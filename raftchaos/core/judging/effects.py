"""Whether a fault did as much as it had promised. Who survives a part of it has not survived the fault."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftchaos.model.described import unreadable_connections
from raftchaos.model.reasons.execution import AmountNotReached, ConnectionsUnreadable, Resource

_WHOLE: Final = 0.9
"""Part of an amount that counts as all of it."""
_SHARED: Final = 0.5
"""The same where a load competes with the service: it gets its turn, and no more."""
_AMOUNTS: Final[dict[str, tuple[Resource, float]]] = {
    "cpu_load": ("cpuTime", _SHARED),
    "disk_fill": ("diskSpace", _WHOLE),
    "file_descriptors": ("files", _WHOLE),
    "memory_pressure": ("memory", _WHOLE),
}


def shortfall(fault: str, effect: Mapping[str, int]) -> AmountNotReached | ConnectionsUnreadable | None:
    """Return how a fault of this type fell short in one run, or None if it did enough.

    A fault falls short if it spared connections that it could not read, or if its counter `reached` is clearly below
    its counter `asked`.
    """
    if counts := unreadable_connections(effect):
        return ConnectionsUnreadable(counts)
    asked = effect.get("asked", 0)
    reached = effect.get("reached", 0)
    resource, required_share = _AMOUNTS.get(fault, ("other", _WHOLE))
    return AmountNotReached(resource, reached / asked) if reached < required_share * asked else None
