"""Check whether a fault reached its whole target, at the strength that the experiment requested.

If a service survived only a part of a fault, that does not show that it would survive all of it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftchaos.experiments.reasons.execution import AmountNotReached, Resource, TargetPartlyMissed
from raftchaos.proxy.results.coverage import Coverage

_REQUIRED_SHARE: Final = 0.9
"""A fault that reaches this share of the requested amount counts as having reached its full strength."""
_REQUIRED_SHARE_IF_CONTENDED: Final = 0.5
"""The required share for a fault that competes with the service for a resource and cannot get all of the resource."""
_REQUIREMENTS_BY_FAULT: Final[dict[str, tuple[Resource, float]]] = {
    "cpu_load": ("cpuTime", _REQUIRED_SHARE_IF_CONTENDED),
    "disk_fill": ("diskSpace", _REQUIRED_SHARE),
    "file_descriptors": ("files", _REQUIRED_SHARE),
    "memory_pressure": ("memory", _REQUIRED_SHARE),
}
"""For each type of fault, the resource that it consumes and the share of the requested amount that it must reach."""


def shortfall(fault_type: str, effect: Mapping[str, int]) -> AmountNotReached | TargetPartlyMissed | None:
    """Return how a fault of this type fell short on one node, or None if it was strong enough.

    `effect` holds the counters that the fault reported.

    A fault falls short if its `Coverage` has any miss. It also falls short if the achieved amount (the counter
    `reached`) is clearly below the requested amount (the counter `requested`).
    """
    if misses := Coverage.from_effect(effect).could_not_be_affected:
        return TargetPartlyMissed(misses)
    requested = effect.get("requested", 0)
    reached = effect.get("reached", 0)
    resource, required_share = _REQUIREMENTS_BY_FAULT.get(fault_type, ("other", _REQUIRED_SHARE))
    return AmountNotReached(resource, reached / requested) if reached < required_share * requested else None
