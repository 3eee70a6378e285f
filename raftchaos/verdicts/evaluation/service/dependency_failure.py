"""Tells whether a fault has left the dependency broken, so that it goes on failing the calls of the tested service."""

from collections.abc import Sequence
from typing import Final

from raftchaos.verdicts.evaluation.sequential_test import binomial_tail_bound
from raftchaos.verdicts.evaluation.service.records import Second, between

_MIN_USUAL_SHARE: Final = 0.01
"""The share of lost calls that a short baseline cannot rule out."""
_MIN_LOSING_SECONDS: Final = 5
"""A pool that discards its dead connections loses many calls too, but all at once."""
_SIGNIFICANCE: Final = 0.001


def is_dependency_failing(seconds: Sequence[Second], faults_began_ms: int, faults_ended_ms: int) -> bool:
    """Return whether an instance still loses significantly more of its calls than it did before the faults.

    Only the second half of the time since the faults counts, because the first has their own aftereffects.
    """
    if not seconds or seconds[-1].end_ms <= faults_ended_ms:
        return False
    latest = between(seconds, (faults_ended_ms + seconds[-1].end_ms) // 2)
    if sum(second.link().lost_calls > 0 for second in latest) < _MIN_LOSING_SECONDS:
        return False
    calls_before, lost_before = _count_calls(between(seconds, 0, faults_began_ms))
    # The rule of succession keeps a baseline with few calls from looking flawless.
    usual_share = max(_MIN_USUAL_SHARE, (lost_before + 1) / (calls_before + 2))
    return binomial_tail_bound(usual_share, *_count_calls(latest)) < _SIGNIFICANCE


def _count_calls(seconds: Sequence[Second]) -> tuple[int, int]:
    """Return the number of all calls to the dependency, and that of the lost ones."""
    lost = sum(second.link().lost_calls for second in seconds)
    return lost + sum(second.link().answered_calls for second in seconds), lost
