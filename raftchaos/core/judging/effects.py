"""Check whether a fault reached the strength that the experiment requested.

A service that survived only part of a fault has not been shown to survive the whole fault.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftchaos.model.described import unreadable_connections
from raftchaos.model.reasons.execution import AmountNotReached, ConnectionsUnreadable, Resource

_WHOLE: Final = 0.9
"""The share of the requested amount that counts as all of it."""
_SHARED: Final = 0.5
"""The required share for a stressor that competes with the service, and so gets only its fair part of the resource."""
_AMOUNTS: Final[dict[str, tuple[Resource, float]]] = {
    "cpu_load": ("cpuTime", _SHARED),
    "disk_fill": ("diskSpace", _WHOLE),
    "file_descriptors": ("files", _WHOLE),
    "memory_pressure": ("memory", _WHOLE),
}


def shortfall(fault_type: str, effect: Mapping[str, int]) -> AmountNotReached | ConnectionsUnreadable | None:
    """Return how a fault of this type fell short in one run, or None if it did enough.

    A fault falls short if it spared connections that it could not read, or if its counter `reached` is clearly below
    its counter `asked`.
    """
    if counts := unreadable_connections(effect):
        return ConnectionsUnreadable(counts)
    requested = effect.get("asked", 0)
    reached = effect.get("reached", 0)
    resource, required_share = _AMOUNTS.get(fault_type, ("other", _WHOLE))
    return AmountNotReached(resource, reached / requested) if reached < required_share * requested else None
