"""Whether a service fails at regular intervals, with or without faults.

Some healthy seconds before the first fault prove nothing if its outages are further apart. Only the time after the last
fault can tell: outages that keep their rhythm then are not its doing.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby, pairwise
from typing import Final, NamedTuple

from raftchaos.core.judging.stretch import Answer

_UNEVEN: Final = 1.25  # the longest interval of a rhythm, in shortest ones
_AGAIN: Final = 2  # outages after the last fault: the first may still be its doing


class Rhythm(NamedTuple):
    """Outages at regular intervals."""

    every_ms: int
    due_ms: int
    """When the next one has begun at the latest."""
    anyway: bool
    """Whether they have continued without faults."""


def rhythm(answers: Sequence[Answer], off_ms: int) -> Rhythm | None:
    """That of all answers of a task, whose last fault ended at `off_ms`. None if there is none, or if the service was
    healthy for longer than that at first."""
    rows = groupby((one for one in answers if one.asked), lambda one: one.served)
    begins = [next(row).begin_ms for served, row in rows if not served]
    apart = [later - earlier for earlier, later in pairwise(begins)]
    if not apart or max(*apart, begins[0] - answers[0].begin_ms) > _UNEVEN * min(apart) or begins[0] > off_ms:
        return None
    return Rhythm(min(apart), begins[-1] + int(_UNEVEN * min(apart)), sum(at > off_ms for at in begins) >= _AGAIN)
