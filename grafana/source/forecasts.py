"""The panels that draw one analyzed series: its forecast, or its decomposition.

Prometheus stores nothing about the future, and a peer exports only one point of each forecast. A forecast panel
therefore has a time range of its own, with the present in the middle. Its query takes the newest samples, and
interpolates between the current value and that point. Each panel has a single query, so that all of its lines belong to
the same series, even if several are equally close to their limits.
"""

from dataclasses import dataclass
from typing import Final

from grafana.source.panels import BLUE, GREEN, RED, Panel, center_on_present, duration, lines
from grafana.source.queries import SCOPE, SELECTED_NODES, Query, selector

NO_CROSSING_SECONDS: Final = 10**9
"""A finite stand-in for the infinite time to a limit that is not expected to be crossed."""


@dataclass(frozen=True, slots=True)
class AnalyzedSeries:
    """The analyzed series that satisfy some label matchers and the dashboard's variables."""

    matchers: str
    identity: str = "job, node, series"
    """The labels that tell the series apart."""

    def values(self, metric: str, *matchers: str, newest_within: str | None = None) -> str:
        """Select a metric of these series, with the label `node`.

        With `newest_within`, each step gets the newest sample of that duration before the end of the time range.
        """
        # The names of series contain quotation marks, which need no escaping between backticks.
        all_matchers = ", ".join((SCOPE, self.matchers, "series=~`${series:regex}`", *matchers))
        samples = f"{metric}{{{all_matchers}}}"
        if newest_within:
            # Without the offset, the window could begin after the last scrape.
            samples = f"last_over_time({samples}[{newest_within}] @ end() offset 1m)"
        return f"{samples} * on (instance) group_left (node) {SELECTED_NODES}"

    def value(self, metric: str, *matchers: str, newest_within: str | None = None) -> str:
        """Return `values` with one result for each series, which has only the labels of `identity`."""
        return f"max by ({self.identity}) ({self.values(metric, *matchers, newest_within=newest_within)})"

    def closest_to_limit(self, window: str) -> str:
        """Select the series that crosses its limit first, or else is relatively closest to it, or else any."""
        current = self.value("raftchaos_insight", 'statistic="current"', newest_within=window)
        limit = self.value("raftchaos_insight", 'statistic="limit"', newest_within=window)
        seconds = self.value("raftchaos_time_to_limit_seconds", newest_within=window)
        distance = f"(abs({current} / {limit} - 1) < 1 or 0 * {limit} + 1)"
        rank = f"clamp_max({seconds}, {NO_CROSSING_SECONDS}) + {distance}"
        return f"bottomk(1, {rank} or 0 * {current} + {2 * NO_CROSSING_SECONDS})"


def forecast_panel(name: str, series: AnalyzedSeries, minutes: int, *, unit: str, width: int, empty: str) -> Panel:
    """Draw the past and the forecast of the series closest to its limit, each for this many minutes."""
    lookahead = duration(minutes)
    same_series = f"on ({series.identity})"
    scrape_times = f"timestamp({selector('raftchaos_build_info')})"
    present = f"scalar(max(last_over_time({scrape_times}[{lookahead}:1m] @ end())))"

    def newest(statistics: str) -> str:
        values = series.values("raftchaos_insight", f'statistic=~"{statistics}"', newest_within=lookahead)
        return f"max by ({series.identity}, statistic) ({values})"

    horizon = series.value("raftchaos_forecast_horizon_seconds", newest_within=lookahead)
    progress = f"((time() - {present}) / {horizon} >= 0 <= 1)"
    change = f"({newest('predicted|lower|upper')} - {same_series} group_left () {newest('current')})"
    future = f"{change} * {same_series} group_left () {progress} + {same_series} group_left () {newest('current')}"
    observed = series.value("raftchaos_insight", 'statistic="current"')
    # Prometheus repeats the last sample for five minutes.
    past = _named(f"{observed} and on () vector(time()) <= {present}", "statistic")
    expression = f"({past} or {future} or {newest('limit')}) and {same_series} {series.closest_to_limit(lookahead)}"
    panel = lines(
        f"Forecast of {name}",
        "Straight lines lead from the present to one point of the forecast. The band is its 95 % interval. For a "
        "resource that will run out, the band shows how much sooner or later that may happen. A band that is cut off "
        "at 100 % hides the sooner part, which `raftchaos status` gives. "
        "Where is the selected series that is closest to its limit heading?",
        Query(expression, "{{statistic}}"),
        band=("upper", "lower"),
        colors={"upper": "light-blue", "lower": "light-blue", "predicted": BLUE, "limit": RED},
        default_color=GREEN,
        unit=unit,
        soft_max=_soft_max(unit),
        empty=empty,
        width=width,
    )
    return center_on_present(panel, minutes)


def decomposition_panel(series: AnalyzedSeries, width: int) -> Panel:
    """Draw the components of the series that is closest to its limit."""
    observed = series.value("raftchaos_insight", 'statistic="current"')
    components = f"max by ({series.identity}, component) ({series.values('raftchaos_decomposition')})"
    remainder = f'label_replace({observed} - sum without (component) ({components}), "component", "remainder", "", "")'
    all_lines = f"{_named(observed, 'component')} or {components} or {remainder}"
    return lines(
        "Decomposition",
        "How much of the selected series that is closest to its limit is trend, season or remainder?",
        Query(f"({all_lines}) and on ({series.identity}) {series.closest_to_limit('1m')}", "{{component}}"),
        colors={"trend": BLUE, "seasonal": "orange", "remainder": "purple"},
        default_color=GREEN,
        unit="short",
        soft_max=_soft_max("short"),
        width=width,
    )


def _named(expression: str, legend_label: str) -> str:
    """Put the names of the node and the series into the label that the legend shows."""
    return f'label_join({expression}, "{legend_label}", " ", "node", "series")'


def _soft_max(unit: str) -> float | None:
    """Let an axis of unknown unit end low enough for an error ratio."""
    return 0.001 if unit == "short" else None
