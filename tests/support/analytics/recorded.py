"""Fits some of the metrics of a recording, since fitting all of them takes time."""

from collections.abc import Callable

from raftchaos import AdvancedAnalyticsEngine


def fit_only(engine: AdvancedAnalyticsEngine, is_wanted: Callable[[str], bool]) -> list[str]:
    """Run a round of fits for the metrics whose names are wanted, and return those that had enough readings."""
    engine.insights.begin_round()
    for metric, series in engine.insights.series.items():
        series.is_fit_due = is_wanted(metric)
    return engine.insight_tracker.run_fits()
