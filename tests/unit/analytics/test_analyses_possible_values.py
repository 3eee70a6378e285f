"""Tests that no analysis of a host's CPU reports a value that cannot occur, or an interval that says nothing."""

import numpy as np
import pytest

from raftchaos.analytics.engine import AdvancedAnalyticsEngine
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.trends.trend import find_trend
from raftchaos.cli.views.output import render
from raftchaos.cli.views.series import trend_parts

START = 1_700_000_400.0
STEP = 10
POSITIONS = np.arange(60)
USAGES = {
    "a rise that ends at full load": np.minimum(100.0, 5 + 0.06 * POSITIONS**2),
    "a fall that ends at rest": np.maximum(0.0, 95 - 0.06 * POSITIONS**2),
    "a slow swing": 50 + 50 * np.sin(POSITIONS / 9),
}


@pytest.mark.simulation
@pytest.mark.parametrize("usage", USAGES.values(), ids=USAGES)
def test_all_estimates_of_a_usage_lie_between_0_and_100_percent(usage: Floats) -> None:
    recording = ChaosAnalytics()
    end = START + STEP * len(usage)
    for position, percent in enumerate([*usage.tolist(), usage[-1]]):
        recording.record_reading(START + STEP * position, cpu_percent=percent)
    engine = AdvancedAnalyticsEngine(recording)

    decomposition = engine.decompose("cpu_percent", START, end, STEP)
    trend = engine.analyze_trend("cpu_percent", START, end, STEP)
    (insight,) = engine.generate_insights()
    estimates = [
        *decomposition.trend,
        *(level for change in trend.change_points for level in (change.before, change.after)),
        *(value for point in engine.forecast("cpu_percent").points for value in (point.low95, point.high95)),
        *(insight.usual, insight.current, insight.predicted, insight.low, insight.high),
        engine.insights.latest_components()["cpu_percent"].trend,
    ]
    assert 0 <= min(estimates) <= max(estimates) <= 100
    components = [decomposition.trend, decomposition.remainder, *(season.values for season in decomposition.seasons)]
    assert np.sum(np.array(components, float), axis=0) == pytest.approx(decomposition.observed)


def test_a_rate_from_too_few_independent_readings_has_no_interval(capsys: pytest.CaptureFixture[str]) -> None:
    trend = find_trend(Series.regular(START, STEP, 50 + 40 * np.sin(np.arange(14) / 3)), "cpu_percent")
    assert (trend.direction, trend.rate_low, trend.rate_high) == ("unknown", None, None)
    render(*trend_parts(trend, "%"))
    assert "e+" not in capsys.readouterr().out
