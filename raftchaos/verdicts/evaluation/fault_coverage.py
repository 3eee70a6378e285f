"""Check whether a fault reached its whole target, at the strength that the experiment requested.

If a service survived only a part of a fault, that does not show that it would survive all of it.
"""

from collections.abc import Mapping
from typing import Final

from raftchaos.experiments.reasons.execution import AmountNotReached, TargetPartlyMissed
from raftchaos.faults.spec.registry import traits_of
from raftchaos.proxy.results.coverage import Coverage

_REQUIRED_SHARE: Final = 0.9
"""A fault that reaches this share of the requested amount counts as having reached its full strength."""
_REQUIRED_SHARE_IF_CONTENDED: Final = 0.5
"""The required share for a fault that competes with the service for a resource and cannot get all of the resource."""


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
    traits = traits_of(fault_type)
    required_share = _REQUIRED_SHARE_IF_CONTENDED if traits.competes_for_resource else _REQUIRED_SHARE
    if reached < required_share * requested:
        return AmountNotReached(traits.consumed_resource, reached / requested)
    return None
