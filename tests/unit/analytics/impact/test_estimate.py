"""Tests of the impact estimates, on synthetic data with a known effect."""

import numpy as np
import pytest

from raftchaos.analytics.engine import AdvancedAnalyticsEngine
from raftchaos.analytics.impact.estimate import describe_effect, impact_by_control, impact_by_time
from raftchaos.analytics.impact.samples import RequestSample, quantile_change
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.results.views import Estimate
from raftchaos.analytics.series import Series
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.errors import UsageError
from raftchaos.measurements.traffic_bucket import CONTROL, SAMPLED, RequestGroup, TrafficBucket

EDGES = np.geomspace(1.0, 10_000.0, 400)


def autoregression(generator: np.random.Generator, length: int, rho: float) -> np.ndarray:
    noise = generator.normal(size=length + 200)
    values = np.zeros(length + 200)
    for index in range(1, len(values)):
        values[index] = rho * values[index - 1] + noise[index]
    return values[200:]


def requests(
    generator: np.random.Generator,
    *,
    blocks: int = 60,
    block_size: int = 50,
    median: float = 40.0,
    errors: float = 0.01,
) -> RequestSample:
    latencies = median * np.exp(generator.normal(0, 0.5, size=(blocks, block_size)))
    counts = np.stack([np.histogram(row, bins=np.append(EDGES, np.inf))[0] for row in latencies]).astype(float)
    error_counts = generator.binomial(block_size, errors, size=blocks).astype(float)
    return RequestSample(EDGES, counts, error_counts, np.full(blocks, float(block_size)))


def excludes_zero(change: Estimate | None) -> bool:
    if change is None or change.low is None or change.high is None:
        return False
    return change.low > 0 or change.high < 0


def series(values: np.ndarray) -> Series:
    return Series.regular(1_700_000_000.0, 10.0, values)


@pytest.mark.simulation
def test_the_interval_of_a_change_has_about_its_nominal_coverage() -> None:
    covered = 0
    for number in range(60):
        generator = np.random.default_rng(100 + number)
        change = quantile_change(requests(generator, median=40), requests(generator, median=60), 0.5, number)
        assert change.low is not None
        assert change.high is not None
        covered += change.low <= 20 <= change.high
    assert covered >= 50  # At 95 % coverage, 57 are expected.


def test_the_impact_is_the_difference_to_the_control_group() -> None:
    generator = np.random.default_rng(5)
    impacts = impact_by_control(requests(generator, median=240, errors=0.2), requests(generator, median=40), seed=1)
    assert [(impact.metric, impact.unit) for impact in impacts] == [
        ("latency_p50", "ms"),
        ("latency_p95", "ms"),
        ("error_ratio", "%"),
    ]
    assert all(excludes_zero(impact.effect) for impact in impacts)
    assert impacts[0].effect.value == pytest.approx(200, rel=0.1)
    assert impacts[2].effect.value == pytest.approx(19, abs=3)
    assert impacts[0].summary.startswith("+")
    assert "(95 % " in impacts[0].summary


def test_without_an_effect_every_interval_includes_zero() -> None:
    generator = np.random.default_rng(6)
    impacts = impact_by_control(requests(generator), requests(generator), seed=1)
    assert not any(excludes_zero(impact.effect) for impact in impacts)


def test_without_a_control_group_the_impact_is_estimated_from_before_and_after() -> None:
    covered = lasting = 0
    for number in range(60):
        generator = np.random.default_rng(200 + number)
        values = 100 + 5 * autoregression(generator, 150, 0.5)
        values[60:100] += 50
        impact = impact_by_time("latency_p95", "ms", series(values), 1_700_000_600.0, 1_700_001_000.0)
        assert impact.effect.low is not None
        assert impact.effect.high is not None
        assert impact.lasting_effect is not None
        covered += impact.effect.low <= 50 <= impact.effect.high
        lasting += excludes_zero(impact.lasting_effect)
    assert covered >= 50
    assert lasting <= 9


def test_an_impact_needs_readings_before_and_during_and_flags_sparse_data() -> None:
    values = series(np.array([10.0, 10.0, 30.0, 30.0, 10.0]))
    impact = impact_by_time("errors", "a minute", values, values.times[2], values.times[4])
    assert (impact.effect.value, impact.effect.low) == (20.0, None)
    assert impact.summary == "+20 a minute errors (too little independent data for an interval)"
    with pytest.raises(UsageError, match="must be after start"):
        impact_by_time("errors", "", values, 10.0, 10.0)
    with pytest.raises(UsageError, match=r"errors needs readings .* has 0 before"):
        impact_by_time("errors", "", values, values.times[0], values.times[4])


def test_errors_have_one_unit_whatever_they_are_compared_with() -> None:
    shares = series(np.r_[np.full(20, 0.01), np.full(10, 0.51), np.full(20, 0.01)])
    impact = impact_by_time("error_ratio", "", shares, shares.times[20], shares.times[30])
    assert impact.summary.startswith("+50 % share of errors (95 % ")


def test_the_sentence_of_a_report() -> None:
    assert describe_effect("requests", "", Estimate(value=5.0, low=4.0, high=6.0)) == "+5 requests (95 % CI: 4 to 6)"
    assert (
        describe_effect("p95", "ms", Estimate(value=212.4, low=180.2, high=239.8))
        == "+212 ms p95 (95 % CI: 180 to 240)"
    )
    sentence = describe_effect("error_ratio", "", Estimate(value=0.179, low=None, high=None))
    assert sentence.startswith("+0.179 share of errors (")


def test_sampled_requests_are_compared_with_the_control_group() -> None:
    engine = AdvancedAnalyticsEngine(ChaosAnalytics())
    generator = np.random.default_rng(8)
    begin = 1_700_000_000
    for second in range(60):
        bucket = TrafficBucket(begin + second)
        for name, median in ((SAMPLED, 240.0), (CONTROL, 40.0)):
            latencies = LogHistogram()
            for value in generator.lognormal(np.log(median), 0.3, 30):
                latencies.add(float(value))
            bucket.groups[name] = RequestGroup(31, 1, latencies)
        engine.control_groups.add(bucket)
    latency, errors = engine.impact(begin, begin + 60)
    assert (latency.metric, latency.method) == ("latency_p95", "controlGroup")
    assert latency.effect.low is not None
    assert latency.effect.high is not None
    assert latency.effect.low < 328 < latency.effect.high  # The true effect is 200 ms times e^(0.3 · 1.645).
    assert latency.summary.startswith("+3")
    assert " ms p95 (95 % " in latency.summary
    assert not excludes_zero(errors.effect)
    assert engine.control_groups.between(begin + 60, begin + 120) is None
