"""Tests of the extra checks that a probe makes after a failure, and of the bursts of errors that a pass disregards."""

from collections.abc import Callable

import pytest

from raftchaos.measurements.probe_failures import ProbeFailure, ResponseTimeout, UnexpectedStatus
from raftchaos.probes.spec.check_schedule import MAX_CHECKS_PER_INTERVAL, CheckSchedule
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.expectations import PolledExpectation
from raftchaos.verdicts.evaluation.probe_series import PolledSeries
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.evaluation.window_stats import Measurement
from tests.support.probe_results import STATUS_503

PROBE = ResolvedProbe("shop", "http", {}, {}, allows_extra_checks=True)
STATUS_429 = UnexpectedStatus(429, ("2xx",))


def extra_check_times(failure_at: Callable[[float], ProbeFailure | None], duration: float = 0.01) -> list[float]:
    """Follow a schedule for 100 seconds, and return the start of each extra check."""
    schedule = CheckSchedule(PROBE, 0)
    times = []
    while (started_at := schedule.next_check_at) < 100:
        if schedule.on_check(started_at, started_at + duration, failure_at(started_at)):
            times.append(started_at)
    return times


def test_extra_checks_follow_a_failure_for_a_limited_time() -> None:
    times = extra_check_times(lambda at: STATUS_503 if at == 10 else None)
    assert 10 < times[0] < times[-1] < 41
    assert len(times) == pytest.approx(30 * (MAX_CHECKS_PER_INTERVAL - 1), abs=1)


@pytest.mark.parametrize("failure", [None, ResponseTimeout(1), STATUS_429])
def test_a_healthy_slow_or_rate_limited_service_gets_no_extra_checks(failure: ProbeFailure | None) -> None:
    assert extra_check_times(lambda at: failure if at == 10 else None) == []


def test_extra_checks_stop_during_an_outage() -> None:
    assert max(extra_check_times(lambda at: STATUS_503 if at >= 10 else None)) < 11


def test_extra_checks_leave_the_service_idle_for_half_of_the_time() -> None:
    assert extra_check_times(lambda at: STATUS_503 if at == 10 else None, duration=0.4) == []


def test_an_extra_check_that_hangs_replaces_the_next_regular_one() -> None:
    schedule = CheckSchedule(PROBE, 0)
    schedule.on_check(0, 0.01, STATUS_503)
    assert schedule.next_check_at < 1
    assert not schedule.on_check(schedule.next_check_at, 5, ResponseTimeout(5))
    assert schedule.next_check_at == 5


@pytest.mark.parametrize(("after_extra_check", "bad_count"), [(True, 0), (False, 1)])
def test_a_rate_limit_that_extra_checks_may_have_reached_is_no_failure(after_extra_check: bool, bad_count: int) -> None:
    series = PolledSeries(PROBE, lambda: [PolledExpectation(PROBE, 0.05)])
    series.on_sample(0, "n1", ProbeSample(100_000, ((1, 0),), is_extra=after_extra_check))
    series.on_sample(0, "n1", ProbeSample(101_000, ((1, 1),), STATUS_429))
    assert series.bad == bad_count


@pytest.mark.parametrize(
    ("checks", "passes"),
    [
        (".......xxx..........", True),
        (".......x.x.x........", False),
        (".......xx..x........", False),
        ("." * 20 + "xx.xx" + "." * 15, True),
    ],
)
def test_scattered_errors_are_not_one_short_outage(checks: str, passes: bool) -> None:
    expectation = PolledExpectation(PROBE, 0.05)
    for second, check in enumerate(checks, start=1):
        expectation.observe(Measurement(1000 * second, 1000 * second + 10, bad=int(check == "x")))
    assert (expectation.possible_error_breach() is None) == passes
