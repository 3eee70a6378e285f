"""Holds the objectives of one peer, stores their readings, and gives the tracker their series that have not ended."""

import bisect
import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import numpy as np

from raftchaos.analytics.insights.assessment import worst_first
from raftchaos.analytics.insights.tracker import InsightTracker
from raftchaos.analytics.lifetimes import Lifetime
from raftchaos.analytics.objectives.countdown import CountdownSeries
from raftchaos.analytics.objectives.exposure import KnownHosts
from raftchaos.analytics.objectives.messages import HISTORY_STEP, ObjectiveReadings, ObjectiveReport
from raftchaos.analytics.objectives.objective_series import ObjectiveSeries, QueryState
from raftchaos.analytics.objectives.readings import Readings
from raftchaos.analytics.objectives.units import unit_of_objective
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.collection import LeftOutSeries
from raftchaos.analytics.results.objectives import ObjectiveAnalysis, SeriesAnalysis, left_out_series, series_name
from raftchaos.analytics.results.views import Anomaly, InsightStatus
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.common.system.clock import Clock

RETIREMENT_SECONDS: Final = 3600.0
"""A series that has been absent for this long, while the query returned others, is no longer reported.

Its pod or host has probably been removed. Its readings are kept, since a ratio is also absent in an idle night.
"""
_REPLACEMENT_SECONDS: Final = 900.0  # A new series may replace one that has ended this much earlier.
_MIN_RETIRED_SERIES: Final = 20  # An objective keeps as many retired series as it has others, or else this many.
_MAX_KEPT_SERIES: Final = 2 * limits.MAX_OBJECTIVE_SERIES  # Labels may change faster than their series retire.


class TrackedObjective:
    """An objective with its series."""

    def __init__(self, query: QueryState) -> None:
        self.query = query
        self.active_series: list[ObjectiveSeries] = []
        """The series that are not retired."""
        self._series: dict[frozenset[tuple[str, str]], ObjectiveSeries] = {}
        self._ended_in_history: tuple[Lifetime, ...] = ()
        self._left_out: LeftOutSeries | None = None

    @property
    def is_analyzed(self) -> bool:
        """Whether the objective has series, and all of them have been searched for anomalies."""
        return bool(self.active_series) and all(series.is_analyzed for series in self.active_series)

    def redefine(self, objective: Objective) -> None:
        """Keep the readings for an objective with the same source, and discard what depends on its kind and limits."""
        self.query.objective = objective
        renewed = {
            series: self._new_series(series.metric, series.labels, series.readings) for series in self._series.values()
        }
        self._series = {labels: renewed[series] for labels, series in self._series.items()}
        self.active_series = [renewed[series] for series in self.active_series]
        self._note_hosts_of_series()

    def add(self, message: ObjectiveReadings) -> None:
        """Store readings, and note which series have ended."""
        for packed in message.series:
            key = frozenset(packed.labels.items())
            values = np.frombuffer(packed.values, dtype=np.float64)
            readings = self._series[key].readings if key in self._series else Readings()
            readings.add(message.start, message.step, values)
            if key not in self._series and math.isfinite(readings.newest_at):
                self._series[key] = self._new_series(self._name(packed.labels), packed.labels, readings)
            self.query.queried_at = max(self.query.queried_at, message.start + message.step * (len(values) - 1))
        if message.completes_history:
            self.query.history_count += 1
            self._ended_in_history = message.ended_series
        self._left_out = left_out_series(self.query.objective.name, message.infinite_series)
        self._retire(message.idle_series, message.infinite_series)
        self._note_hosts_of_series()

    def analysis(self) -> ObjectiveAnalysis:
        """Return the results of each series' last refresh."""
        return ObjectiveAnalysis(
            name=self.query.objective.name,
            kind=self.query.objective.kind,
            unit=unit_of_objective(self.query.objective),
            series=_most_urgent_first([series.analysis for series in self.active_series]),
            anomalies=tuple(anomaly for series in self.active_series for anomaly in series.open_anomalies()),
            left_out=self._left_out,
        )

    def _note_hosts_of_series(self) -> None:
        hosts = frozenset(host for series in self._series.values() for host in series.exposure.hosts)
        self.query.set_known_hosts(self.query.known_hosts._replace(of_series=hosts))

    def _retire(self, idle_labels: Iterable[Mapping[str, str]], infinite_labels: Iterable[Mapping[str, str]]) -> None:
        """Retire the series that have ended, and forget the longest retired ones if there are too many.

        A series without a warning retires at once if its end is explained: it is infinite, it is NaN for lack of
        traffic, it was replaced, or the objective's series are transient. A resource is NaN while its target fails, and
        does not retire meanwhile if it ended at its limit.
        """
        newest_at = max((series.readings.newest_at for series in self._series.values()), default=0.0)
        silences = {series: newest_at - series.readings.newest_at for series in self._series.values()}
        recent_count = sum(seconds < RETIREMENT_SECONDS for seconds in silences.values())
        kept_count = min(recent_count + max(recent_count, _MIN_RETIRED_SERIES), _MAX_KEPT_SERIES)
        for key in sorted(self._series, key=lambda key: silences[self._series[key]])[kept_count:]:
            del silences[self._series.pop(key)]
        silent = {series for series, seconds in silences.items() if seconds > series.readings.step}
        idle = {self._series.get(frozenset(labels.items())) for labels in idle_labels}
        without_number = {self._series.get(frozenset(labels.items())) for labels in infinite_labels}
        if self.query.objective.kind is not ObjectiveKind.SATURATION:
            without_number |= idle
        ended = [series for series in silences if series in silent and series not in without_number]
        if self.query.objective.is_transient:
            explained = silent
        else:
            explained = (silent & without_number) | _replaced_series(ended, silences)
        self.active_series = [
            series
            for series, seconds in silences.items()
            if (seconds < RETIREMENT_SECONDS and (series not in explained or series.was_last_at_risk()))
            or (series in idle and series.has_ended_at_limit(series.now()))
        ]
        self.query.ended_series = (*self._ended_in_history, *(series.readings.lifetime for series in ended))

    def _new_series(self, metric: str, labels: Mapping[str, str], readings: Readings) -> ObjectiveSeries:
        series_type = CountdownSeries if self.query.objective.is_countdown else ObjectiveSeries
        return series_type(metric, labels, self.query, readings)

    def _name(self, labels: Mapping[str, str]) -> str:
        """Return the name of a new series. The label `__name__` is left out unless nothing else tells it apart."""
        objective = self.query.objective.name
        name = series_name(objective, {key: value for key, value in labels.items() if key != "__name__"})
        is_taken = any(series.metric == name for series in self._series.values())
        return series_name(objective, labels) if is_taken else name


class AssignedObjectives:
    """The objectives that are assigned to one peer."""

    def __init__(self, node: str, tracker: InsightTracker, clock: Clock) -> None:
        self.objectives: dict[str, TrackedObjective] = {}
        self._node = node
        self._tracker = tracker
        self._clock = clock
        self._faults: Sequence[KnownFault] = ()
        self._peer_hosts: frozenset[str] = frozenset()

    def set_objectives(self, objectives: Iterable[Objective]) -> None:
        """Replace the objectives. One keeps its readings unless its source has changed."""
        previous = self.objectives
        self.objectives = {}
        for objective in objectives:
            tracked = previous.get(objective.name)
            if tracked is None or tracked.query.objective.source != objective.source:
                query = QueryState(objective=objective, node=self._node, clock=self._clock, faults=self._faults)
                query.set_known_hosts(KnownHosts(of_peers=self._peer_hosts))
                tracked = TrackedObjective(query)
                self._tracker.changed_objectives.add(objective.name)
            elif tracked.query.objective != objective:
                tracked.redefine(objective)
            self.objectives[objective.name] = tracked
        self._tracker.changed_objectives |= previous.keys() - self.objectives.keys()
        self._tracker.series_by_objective = {name: tracked.active_series for name, tracked in self.objectives.items()}

    def set_faults(self, faults: Sequence[KnownFault]) -> None:
        """Replace the active and past faults of the cluster."""
        if faults == self._faults:
            return
        self._faults = faults
        for tracked in self.objectives.values():
            tracked.query.set_faults(faults, tracked.query.window_seconds)

    def set_peer_hosts(self, hosts: frozenset[str]) -> None:
        """Replace the names and addresses of the hosts of all peers."""
        self._peer_hosts = hosts
        for tracked in self.objectives.values():
            tracked.query.set_known_hosts(tracked.query.known_hosts._replace(of_peers=hosts))

    def add_readings(self, message: ObjectiveReadings) -> None:
        """Store the result of a query.

        Raises:
            NotFound: The objective is unknown.
            UsageError: The readings do not fit the steps of the history.
        """
        tracked = self.get(message.objective)
        if message.step < 1 or HISTORY_STEP % message.step or message.start % message.step:
            raise UsageError(
                f"found readings every {message.step} s from {message.start}, "
                f"expected a step that divides both their start and {HISTORY_STEP} s"
            )
        if any(len(packed.values) % np.float64().itemsize for packed in message.series):
            raise UsageError(f"found truncated readings of {message.objective}, expected eight bytes for each")
        if message.window_seconds > tracked.query.window_seconds:
            tracked.query.set_faults(self._faults, message.window_seconds)
        tracked.add(message)
        self._tracker.series_by_objective[message.objective] = tracked.active_series
        self._tracker.changed_objectives.add(message.objective)

    def get(self, name: str) -> TrackedObjective:
        """Return an objective. Raises NotFound if it is not assigned to this peer."""
        if name not in self.objectives:
            raise NotFound(
                f"{self._node} is not analyzing the objective {name!r:.80}",
                hint="`raftchaos objective list` shows its node and its state",
            )
        return self.objectives[name]

    def anomalies(self, since: float) -> list[Anomaly]:
        """Return the anomalies of all series that were open at `since` or later."""
        all_series = [series for tracked in self.objectives.values() for series in tracked.active_series]
        return [anomaly for series in all_series for anomaly in series.anomalies(since)]

    def take_reports(self) -> list[ObjectiveReport]:
        """Return a report for each objective that has changed since the last call."""
        names = sorted(self._tracker.changed_objectives)
        self._tracker.changed_objectives.clear()
        return [ObjectiveReport(name, self.get(name).analysis() if name in self.objectives else None) for name in names]


def _replaced_series(ended: Iterable[ObjectiveSeries], candidates: Iterable[ObjectiveSeries]) -> set[ObjectiveSeries]:
    """Return the series near whose end another one began. Each replaces only one, so a net loss is never hidden."""
    starts = sorted(series.readings.first_at for series in candidates)
    replaced = set()
    for series in sorted(ended, key=lambda series: series.readings.newest_at):
        position = bisect.bisect_right(starts, series.readings.lifetime.earliest_succession)
        if position < len(starts) and starts[position] <= series.readings.newest_at + _REPLACEMENT_SECONDS:
            del starts[position]
            replaced.add(series)
    return replaced


def _hours_to_limit_by_trend(analysis: SeriesAnalysis) -> float:
    """Return a sort key for series whose forecast ends before their limit. It is 0 for those that are not ok."""
    insight = analysis.insight
    if insight is None or insight.status is not InsightStatus.OK:
        return 0.0
    if insight.limit is None or not analysis.trend_per_hour:
        return math.inf
    hours = (insight.limit.value - insight.current) / analysis.trend_per_hour
    return hours if hours >= 0 else math.inf


def _most_urgent_first(analyses: Sequence[SeriesAnalysis]) -> tuple[SeriesAnalysis, ...]:
    by_metric = {analysis.metric: analysis for analysis in analyses}
    insights = worst_first(analysis.insight for analysis in analyses if analysis.insight is not None)
    warnings = [by_metric[insight.metric] for insight in insights if insight.status.is_warning]
    unknown = [analysis for analysis in analyses if analysis.insight is None]
    others = [by_metric[insight.metric] for insight in insights if not insight.status.is_warning]
    return (*warnings, *unknown, *sorted(others, key=_hours_to_limit_by_trend))
