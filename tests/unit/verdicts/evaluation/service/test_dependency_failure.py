"""Tests of the evidence that a dependency goes on failing calls."""

import pytest

from raftchaos.verdicts.evaluation.service.dependency_failure import is_dependency_failing
from tests.support.service_records import activity, link
from tests.support.service_samples import Phase, every, records, switch

WELL = activity(link(answered_calls=5))
LOSING = activity(link(answered_calls=4, lost_calls=1))
DOWN = activity(link(lost_calls=5))


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        pytest.param(WELL, DOWN, True, id="all calls"),
        pytest.param(WELL, every(3, LOSING, WELL), True, id="one call in 15"),
        pytest.param(WELL, WELL, False, id="none"),
        pytest.param(LOSING, LOSING, False, id="as before"),
        pytest.param(WELL, switch(DOWN, 30, WELL), False, id="aftereffects"),
        pytest.param(WELL, every(80, activity(link(lost_calls=50)), WELL), False, id="a pool is renewed"),
    ],
)
def test_only_a_lasting_rise_of_lost_calls_counts(before: Phase, after: Phase, expected: bool) -> None:
    seconds = records((before, 30), (DOWN, 20), (after, 100))
    assert is_dependency_failing(seconds, 30_000, 50_000) is expected
