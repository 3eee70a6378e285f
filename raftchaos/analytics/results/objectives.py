"""The results for the series of an objective. Times are in seconds since the epoch, and values in the query's unit."""

import json
import re
import zlib
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.collection import LeftOutSeries
from raftchaos.analytics.results.views import (
    AnalyticsResponse,
    Anomaly,
    Insight,
    NoInsightReason,
    ObjectiveSummary,
)
from raftchaos.analytics.spec.objective import ObjectiveKind
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.common.schema.api_body import ApiObject

OUTLOOK_SECONDS: Final = (3600, 86_400, 7 * 86_400)
"""The distances into the future for which each series reports its forecast."""
_MAX_LABEL_BYTES: Final = 300  # A name is part of URLs, sentences and exported labels.
_MAX_LEFT_OUT_NAMES: Final = 3
_UNUSUAL_CHARACTER: Final = re.compile(r"[^\w./-]")
_LABEL: Final = re.compile(r'([\w./-]+) *= *"((?:[^"\\]|\\.)*)"')
_SELECTOR: Final = re.compile(rf"[\w-]+(\{{ *({_LABEL.pattern}[ ,]*)*\}})?")


class OutlookPoint(ApiObject, frozen=True):
    """The forecast for one time, with its 95% range."""

    seconds_ahead: int
    value: float
    low: float
    high: float


class SeriesAnalysis(ApiObject, frozen=True, kw_only=True):
    """The present state and the forecast of one series of an objective."""

    metric: str
    """The name of the objective with the labels of the series, such as `disks{mountpoint="/var"}`."""
    current: float | None
    """The newest reading, or null if the series is stale."""
    last_reading_at: float
    insight: Insight | None = None
    """The comparison with the limit, or null if its outcome is unknown."""
    missing: NoInsightReason | None = None
    """The reason why there is no insight."""
    blind_since: float | None = None
    """Since when injected faults have been that reason, if they are."""
    last_warning: str | None = None
    """The summary of the warning that the series had when its readings stopped, if any."""
    fitted_at: float | None = None
    """When the model was fitted, or null if there is none."""
    components: LatestComponents | None = None
    """The decomposition of the newest reading."""
    trend_per_hour: float | None = None
    """The slope of the peaks of a resource that runs out, or else of the trend.

    With three days of history, the latter is 0 unless it has improved the forecasts of the past.
    """
    outlook: tuple[OutlookPoint, ...] = ()
    """The forecasts for an hour, a day and a week ahead, as far as the history supports them."""
    anomaly_severity: float | None = None
    """The highest severity among the open anomalies that no fault explains, from 0 to 1, or null before a search."""

    @property
    def is_stale(self) -> bool:
        """Whether the newest reading is too old to describe the present."""
        return self.current is None


class ObjectiveAnalysis(ApiObject, frozen=True, kw_only=True):
    """The results for all series of an objective."""

    name: str
    kind: ObjectiveKind
    unit: str = ""
    """The unit of all values, as in `Decomposition`."""
    series: tuple[SeriesAnalysis, ...]
    """The series with a warning, most urgent first, then those whose state is unknown, and then the others."""
    anomalies: tuple[Anomaly, ...] = ()
    """The open anomalies."""
    left_out: LeftOutSeries | None = None

    @property
    def insights(self) -> list[Insight]:
        """The insights of the series that have one, most urgent first."""
        return [series.insight for series in self.series if series.insight is not None]

    def representative_insights(self) -> list[Insight]:
        """Return the worst insight of each status, so that a hundred series with one problem hide no other warning."""
        return list({insight.status: insight for insight in reversed(self.insights)}.values())

    def summary(self, node: str) -> ObjectiveSummary:
        """Return the state of the whole objective, which `node` analyzes."""
        insights = self.insights
        return ObjectiveSummary(
            name=self.name,
            node=node,
            series_count=len(self.series),
            warning_count=sum(insight.status.is_warning for insight in insights),
            unknown_counts=dict(Counter(series.missing for series in self.series if series.missing is not None)),
            worst=insights[0] if insights else None,
            last_warning=next((series.last_warning for series in self.series if series.last_warning), None),
            left_out=self.left_out,
        )


class ObjectiveAnalysisResponse(AnalyticsResponse, frozen=True, kw_only=True):
    """The results of an objective, from the node that analyzes it."""

    analysis: ObjectiveAnalysis


def series_name(objective: str, labels: Mapping[str, str]) -> str:
    """Return the name of an objective's series, in the notation of PromQL.

    The labels that do not fit into a name of bounded length are replaced by a hash, which keeps the name unique.
    """
    kept: list[str] = []
    omitted = []
    for key, value in sorted(labels.items()):
        pair = f"{_UNUSUAL_CHARACTER.sub('_', key)}={json.dumps(value, ensure_ascii=not value.isprintable())}"
        if len(",".join([*kept, pair]).encode()) <= _MAX_LABEL_BYTES:
            kept.append(pair)
        else:
            omitted.append(pair)
    if omitted:
        kept.append(f'other_labels="{zlib.crc32(",".join(omitted).encode()):08x}"')
    return f"{objective}{{{','.join(kept)}}}" if kept else objective


def left_out_series(objective: str, label_sets: Sequence[Mapping[str, str]]) -> LeftOutSeries | None:
    """Return the number and some names of an objective's series with these labels, or None if there are none."""
    if not label_sets:
        return None
    names = sorted(series_name(objective, labels) for labels in label_sets)
    return LeftOutSeries(count=len(names), names=tuple(names[:_MAX_LEFT_OUT_NAMES]))


def select_series(selector: str, names: Sequence[str]) -> list[str]:
    """Return those of an objective's series that have all labels of `selector`, or only the one that it names exactly.

    Raises:
        UsageError: The selector is not of the form `NAME` or `NAME{label="value",...}`.
        NotFound: No series matches.
    """
    if not _SELECTOR.fullmatch(selector):
        raise UsageError(
            f'found {selector!r:.200}, expected NAME or NAME{{label="value"}}',
            hint="put the whole name in single quotes; only `=` selects series",
        )
    selector_labels = set(_LABEL.findall(selector))
    if selector_labels and selector in names:
        return [selector]
    selected = [name for name in names if selector_labels <= set(_LABEL.findall(name))]
    if not selected:
        hint = f"one of its series is '{names[0]}'" if names else "`raftchaos objective list` shows its state"
        raise NotFound(f"found no series for {selector:.200}", hint=hint)
    return selected
