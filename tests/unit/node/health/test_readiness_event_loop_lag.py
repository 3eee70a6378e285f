"""Tests of `EventLoopLag`, which decides when a slow event loop keeps a node from getting new runs."""

from collections.abc import Sequence

import pytest

from raftchaos.node.health.readiness import MAX_LOOP_LAG, EventLoopLag


@pytest.mark.parametrize(
    ("probes", "late"), [([20.0], False), ([20.0, 20.0], True), ([20.0, 20.0, 0.0], False), ([1.3] * 8, True)]
)
def test_a_loop_that_stood_still_once_is_not_late(probes: Sequence[float], late: bool) -> None:
    lateness = EventLoopLag()
    for probe in probes:
        lateness.add(probe)
    assert (lateness.average > MAX_LOOP_LAG) is late
