"""A series of an objective, with its readings, its limits and its anomalies.

Models and trends see only the readings that no fault can have moved. A breach is judged by all readings, and
needs no model: the user has set the limit, and the service's clients suffer whatever the cause is.

A reading at the limit counts as beyond it, so an objective that allows no errors needs a small limit above 0.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.anomalies.monitor import SeriesMonitor
from raftchaos.analytics.forecasts.preparation import MIN_READINGS
from raftchaos.analytics.insights.assessed import Assessed
from raftchaos.analytics.insights.assessment import assess_without_model
from raftchaos.analytics.insights.metric_model import MAX_LIFETIME_SECONDS, MetricModel, Subject, has_left_interval
from raftchaos.analytics.insights.thresholds import baseline_with_limits
from raftchaos.analytics.insights.tracked_series import RECENT_READINGS, LatestReadings, Pace, TrackedSeries
from raftchaos.analytics.insights.transitions import DECISIVE_SHORT_READINGS, ShortWindow
from raftchaos.analytics.insights.wording import with_wording
from raftchaos.analytics.lifetimes import Lifetime
from raftchaos.analytics.objectives.exposure import Exposure, KnownHosts, exposure_of
from raftchaos.analytics.objectives.readings import FaultPeriods, Readings, usable_part
from raftchaos.analytics.objectives.units import unit_of_objective
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.objective_cascades import LIMIT_EVIDENCE, LIMIT_REACHED_EVIDENCE, STEP_EVIDENCE
from raftchaos.analytics.results.objectives import OUTLOOK_SECONDS, OutlookPoint, SeriesAnalysis
from raftchaos.analytics.results.views import Anomaly, Insight, InsightStatus, Limit, NoInsightReason
from raftchaos.analytics.series import Series
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind
from raftchaos.common.system.clock import Clock

# An assessment takes 10 ms, which is too much for each reading of hundreds of series.
_PACE: Final = Pace(
    assessment=300.0,  # Each new reading is still compared with the limits at once.
    prompt_assessment=55.0,  # With each minute's reading, even if that comes a little early.
    model=0.75 * MAX_LIFETIME_SECONDS,  # The rest is for the wait for a round, and for the round.
)
_STALE_REFRESH_SECONDS: Final = 300.0  # Without new readings, a refresh still has to end a series' incidents.
_STALE_STEPS: Final = 2  # A series is stale if its newest reading is older than this many steps plus the delay below.
_COLLECTION_DELAY_SECONDS: Final = 120.0
_MAX_BREACH_DELAY_SECONDS: Final = 180  # With long steps, fewer readings confirm a breach.
_MAX_FAULT_FREE_AGE_SECONDS: Final = 900.0  # Readings from before a longer fault do not describe the present.
_MIN_SHARE_OF_PACE: Final = 0.25  # A rise that is slower than this share of the announced one is no longer that rise.


class _FaultFreeWarning(NamedTuple):
    """A warning that rests on readings that no fault can have moved."""

    insight: Insight
    read_at: float
    """The time of the newest such reading."""

    def is_borne_out_by(self, readings: Series) -> bool:
        """Return whether the worst of the latest readings has kept approaching the limit."""
        limit = self.insight.limit
        seconds_to_limit = self.insight.seconds_to_limit(self.read_at)
        if limit is None or not seconds_to_limit:
            return False
        headroom = -limit.excess(self.insight.current)
        announced_progress = headroom * (readings.times[-1] - self.read_at) / seconds_to_limit
        latest = readings.between(readings.times[-1] - _MAX_FAULT_FREE_AGE_SECONDS, readings.end).readings
        progress = headroom + max(map(limit.excess, latest.tolist()))
        return bool(progress >= _MIN_SHARE_OF_PACE * announced_progress)


@dataclass(kw_only=True)
class QueryState:
    """The state that the series of one objective share. Times are in seconds since the epoch."""

    objective: Objective
    node: str
    clock: Clock
    faults: Sequence[KnownFault]
    window_seconds: float = 0.0
    """How far the query looks back."""
    history_count: int = 0
    """How often the whole history has arrived."""
    queried_at: float = -math.inf
    """The latest time for which the query's result has arrived."""
    ended_series: tuple[Lifetime, ...] = ()
    """The series that have ended lately, and may have gone on under other labels."""
    known_hosts: KnownHosts = field(default_factory=KnownHosts)
    _fault_periods: dict[Exposure, FaultPeriods] = field(default_factory=dict)

    def set_faults(self, faults: Sequence[KnownFault], window_seconds: float) -> None:
        """Replace the faults of the cluster, and the time for which each stays in the query's results."""
        self.faults = faults
        self.window_seconds = window_seconds
        self._fault_periods.clear()

    def set_known_hosts(self, known_hosts: KnownHosts) -> None:
        """Replace the names by which the hosts of the faults and of the series are told apart."""
        if known_hosts != self.known_hosts:
            self.known_hosts = known_hosts
            self._fault_periods.clear()

    def fault_periods(self, exposure: Exposure) -> FaultPeriods:
        """Return the periods of the faults that can have moved the series with an exposure."""
        if exposure not in self._fault_periods:
            faults = [fault for fault in self.faults if exposure.is_moved_by(fault, self.known_hosts)]
            self._fault_periods[exposure] = FaultPeriods(faults, self.window_seconds)
        return self._fault_periods[exposure]


class ObjectiveSeries(TrackedSeries):
    """A series of an objective. Times are in seconds since the epoch."""

    pace = _PACE

    def __init__(self, metric: str, labels: Mapping[str, str], query: QueryState, readings: Readings) -> None:
        objective = query.objective
        super().__init__(metric, objective.name, NoInsightReason.MODEL_PENDING)
        self.labels = labels
        self.readings = readings
        self.exposure = exposure_of(objective, labels)
        self._query = query
        self._limits = _limits_of(objective)
        self._monitor = SeriesMonitor(
            metric,
            objective.kind,
            objective=objective.name,
            node=query.node,
            below=objective.below,
            above=objective.above,
        )
        self._analysis: SeriesAnalysis | None = None
        self._last_warning: str | None = None
        self._fault_free_warning: _FaultFreeWarning | None = None
        self._refreshed_input: tuple[float, int, NoInsightReason | None] | None = None
        self._precise_starts: dict[float, float | None] = {}
        self._monitored: tuple[float, FaultPeriods] | None = None  # The end of the history that the monitor has seen.

    @property
    def analysis(self) -> SeriesAnalysis:
        """The results of the last refresh."""
        return self._analysis or SeriesAnalysis(
            metric=self.metric,
            current=None,
            last_reading_at=self.readings.newest_at,
            insight=self.insight,
            missing=self.missing,
            last_warning=None if self.insight else self._last_warning,
        )

    @property
    def fault_periods(self) -> FaultPeriods:
        """The periods in which faults can have moved the series."""
        return self._query.fault_periods(self.exposure)

    @property
    def is_analyzed(self) -> bool:
        """Whether the series has been searched for anomalies."""
        return self._monitor.has_searched

    def is_stale(self, now: float) -> bool:
        """Return whether the newest reading is too old to describe the present."""
        return now - self.readings.newest_at > _STALE_STEPS * self.readings.step + _COLLECTION_DELAY_SECONDS

    def was_last_at_risk(self) -> bool:
        """Return whether the series had a warning, or had reached a limit, at its newest reading."""
        newest = self.readings.recent().readings[-1:].tolist()
        has_reached_limit = any(limit.excess(reading) >= 0 for limit in self._limits for reading in newest)
        return has_reached_limit or self._last_warning is not None

    def has_ended_at_limit(self, now: float) -> bool:
        """Return whether the series is a resource that had run out when Prometheus lost it.

        An exporter often fails with its server, so this is still a breach. A transient resource has probably gone.
        """
        objective = self._query.objective
        is_lasting_resource = objective.kind is ObjectiveKind.SATURATION and not objective.is_transient
        has_ended = self._staleness(now) is NoInsightReason.NO_RECENT_READINGS
        return is_lasting_resource and has_ended and self._last_breach(now) is not None

    def _last_breach(self, now: float) -> Insight | None:
        """Return the breach that the newest reading shows, if any."""
        newest = self.readings.recent().between(self.readings.newest_at, math.inf)
        return assess_without_model(self.descriptor(), self._limits, newest, now) if newest.reading_count else None

    def descriptor(self) -> MetricDescriptor:
        """Return the properties of the series. It is from 0 to its maximum, unless a reading or limit is not."""
        readings = self.readings.since().readings
        may_be_negative = (readings < 0).any() or any(limit.value <= 0 for limit in self._limits)
        maximum = self._query.objective.maximum
        if maximum is None or any(limit.value >= maximum for limit in self._limits):
            maximum = math.inf
        return MetricDescriptor(
            name=self.metric,
            label=self.metric,
            kind=self._query.objective.kind,
            unit=unit_of_objective(self._query.objective),
            bounds=(-math.inf if may_be_negative else 0.0, float(readings.max(initial=maximum))),
            objective=self._query.objective.name,
        )

    def anomalies(self, since: float) -> list[Anomaly]:
        """Return the anomalies that were open at `since` or later.

        They are found in the history, whose steps are too long to show the order of a cascade. Their starts therefore
        come from the recent readings.
        """
        anomalies = []
        for incident in self._monitor.since(since):
            precise_start = self._precise_starts.get(incident.opened_at)
            start = precise_start or incident.opened_at
            evidence = {**incident.evidence, **self._limit_evidence(start, incident.closed_at or math.inf)}
            if precise_start is not None:
                evidence[STEP_EVIDENCE] = float(self.readings.step)
            if unit := unit_of_objective(self._query.objective):
                evidence["unit"] = unit
            anomalies.append(replace(incident, opened_at=start, evidence=evidence))
        return anomalies

    def _limit_evidence(self, start: float, end: float) -> dict[str, float]:
        """Return the limit of a resource, and the first time from `start` to `end` at which it had reached that."""
        if self._query.objective.kind is not ObjectiveKind.SATURATION or not self._limits:
            return {}
        limit = self._limits[0]  # Like the monitor, this prefers the upper one.
        during = self.readings.since(start).between(start, end)
        times = during.times[limit.direction * (during.values - limit.value) >= 0]
        return {LIMIT_EVIDENCE: limit.value} | ({LIMIT_REACHED_EVIDENCE: float(times[0])} if len(times) else {})

    def open_anomalies(self) -> list[Anomaly]:
        """Return the anomalies that have not ended."""
        return [anomaly for anomaly in self.anomalies(0.0) if anomaly.closed_at is None]

    def now(self) -> float:
        """Return the time of the peer's wall clock."""
        return self._query.clock.wall()

    def needs_refresh(self) -> bool:
        """Return whether readings have arrived, or have stopped, since the last refresh."""
        now = self.now()
        is_overdue = self.is_stale(now) and abs(now - self.refreshed_at) >= _STALE_REFRESH_SECONDS
        return is_overdue or self._input(now) != self._refreshed_input

    def subject(self) -> Subject | NoInsightReason:
        """Return the fault-free history with its limits, or the reason why no model can be fitted."""
        series = self._training_series()
        if isinstance(series, NoInsightReason):
            return series
        descriptor = self.descriptor()
        return Subject(
            descriptor=descriptor,
            series=series,
            baseline=baseline_with_limits(descriptor, series, self._limits),
            now=self.now(),
            lifetime_seconds=MAX_LIFETIME_SECONDS,
        )

    def refresh(self) -> None:
        """Renew the outcome, the anomalies and the `analysis`."""
        now = self.now()
        self._refreshed_input = self._input(now)
        self._analysis = None
        # Until the first fit, the time is better spent on the series that also wait for theirs.
        if self.fit_attempted_at is not None:
            self._monitor_anomalies(now)
        super().refresh()
        if self.is_stale(self.refreshed_at):
            return
        insight = self.insight
        self._last_warning = insight.summary if insight and insight.is_alerting else None
        current = float(self.readings.recent().values[-1])
        severities = [anomaly.severity for anomaly in self.open_anomalies() if not anomaly.expected]
        self._analysis = SeriesAnalysis(
            metric=self.metric,
            current=current,
            last_reading_at=self.readings.newest_at,
            insight=insight,
            missing=self.missing,
            blind_since=self.blind_since,
            fitted_at=self.fitted_at,
            components=None if self.model is None else self.model.components_at(self.readings.newest_at, current),
            trend_per_hour=self.trend_per_hour,
            outlook=_outlook(self.result, now),
            anomaly_severity=max(severities, default=0.0 if self.is_analyzed else None),
        )

    def _judge(self, now: float) -> Insight | NoInsightReason:
        if reason := self._staleness(now):
            return (self._last_breach(now) if self.has_ended_at_limit(now) else None) or reason
        return self._judge_current(now)

    def _judge_current(self, now: float) -> Insight | NoInsightReason:
        """Correct the outcome of the model by the readings that faults have affected."""
        raw = self.readings.recent()
        decisive_count = max(1, min(DECISIVE_SHORT_READINGS, _MAX_BREACH_DELAY_SECONDS // self.readings.step))
        decisive_times = raw.times[np.isfinite(raw.values)][-decisive_count:]
        newest = raw.between(decisive_times[0], raw.end)
        model = self.model
        breach = assess_without_model(model.descriptor if model else self.descriptor(), self._limits, newest, now)
        outcome = super()._judge(now)
        if model is None or isinstance(outcome, NoInsightReason):
            return breach or outcome
        if breach is not None:
            return outcome if outcome.status is InsightStatus.BREACHED else breach
        faults = self.fault_periods
        fault_free = self._present_fault_free_readings()
        if not fault_free.reading_count:
            # The outcome rests on readings that faults can have moved. They may uphold a warning, but begin none.
            warning = self._fault_free_warning
            if warning and outcome.status is InsightStatus.APPROACHING and warning.is_borne_out_by(raw):
                return outcome
            self._fault_free_warning = None
            return NoInsightReason.FAULT_ACTIVE
        read_at = float(fault_free.times[np.isfinite(fault_free.values)][-1])
        self._fault_free_warning = _FaultFreeWarning(outcome, read_at) if outcome.is_alerting else None
        if outcome.status is not InsightStatus.OK:
            return outcome
        # A change during a fault may be its effect, or the start of a rise that the model does not get to see.
        is_masked = faults.removed_from(newest).reading_count < newest.reading_count
        if self._limits and is_masked and has_left_interval(model.forecast, raw):
            return NoInsightReason.FAULT_ACTIVE
        # The assessment may be minutes old, but the value that it quotes should not be.
        reading = float(fault_free.readings[-1])
        is_within_limits = all(limit.excess(reading) < 0 for limit in self._limits)
        return with_wording(replace(outcome, current=reading)) if is_within_limits else outcome

    def _present_fault_free_readings(self) -> Series:
        """Return the readings that no fault can have moved, and that are new enough to describe the present."""
        raw = self.readings.recent()
        return self.fault_periods.removed_from(raw.between(raw.times[-1] - _MAX_FAULT_FREE_AGE_SECONDS, raw.end))

    def _obstacle_to_fit(self) -> NoInsightReason | None:
        series = self._training_series()
        if isinstance(series, NoInsightReason):
            return series
        if value_range := float(np.ptp(series.readings)):
            current = float(self.readings.recent().values[-1])
            self.headroom = min((-limit.excess(current) / value_range for limit in self._limits), default=math.inf)
        return None

    def _latest_readings(self, model: MetricModel) -> LatestReadings | NoInsightReason:
        """Return the steps up to the newest fault-free reading, from the history if the recent ones have too few.

        If that reading is too old, all readings count, so that they can end a warning from before the faults.
        """
        raw = self.readings.recent()
        faults = self.fault_periods if self._present_fault_free_readings().reading_count else FaultPeriods()
        series = faults.removed_from(raw)
        if series.reading_count <= MIN_READINGS:
            series = faults.removed_from(self.readings.history())
        times = series.times[np.isfinite(series.values)][-RECENT_READINGS:]
        if len(times) <= MIN_READINGS:
            return NoInsightReason.TOO_FEW_READINGS
        short_window = ShortWindow(
            model.descriptor, lambda seconds: raw.between(raw.end - seconds, raw.end), self.readings.step
        )
        return LatestReadings(series.between(times[0], times[-1] + series.step), short_window)

    def _seconds_lost_before(self, start: float) -> float:
        if not self._limits:
            return 0.0
        own = self.readings.lifetime
        lost = [ended.seconds for ended in self._query.ended_series if ended.may_continue_as(own)]
        # The gaps of a load or a ratio are usually pauses of the traffic.
        if self.descriptor().is_exhaustible:
            earlier = self.fault_periods.removed_from(self.readings.history().between(-math.inf, start))
            lost.append(earlier.reading_count * earlier.step)
        return max(lost, default=0.0)

    def _input(self, now: float) -> tuple[float, int, NoInsightReason | None]:
        return self.readings.newest_at, self._query.history_count, self._staleness(now)

    def _staleness(self, now: float) -> NoInsightReason | None:
        """Return why a stale series is so. Prometheus is blamed only if its later answers have lacked the series."""
        if not self.is_stale(now):
            return None
        was_absent = self._query.queried_at - self.readings.newest_at > self.readings.step
        return NoInsightReason.NO_RECENT_READINGS if was_absent else NoInsightReason.READINGS_DELAYED

    def _training_series(self) -> Series | NoInsightReason:
        if reason := self._staleness(self.now()):
            return reason
        if not self._query.history_count:
            return NoInsightReason.MODEL_PENDING
        candidates = (self.readings.since(), self.readings.recent())
        for raw in candidates:
            series = usable_part(self.fault_periods.removed_from(raw))
            if series.reading_count > MIN_READINGS:
                return series
        has_enough_with_faults = any(usable_part(raw).reading_count > MIN_READINGS for raw in candidates)
        return NoInsightReason.FAULT_ACTIVE if has_enough_with_faults else NoInsightReason.TOO_FEW_READINGS

    def _monitor_anomalies(self, now: float) -> None:
        faults = self.fault_periods
        series = self.readings.since()
        if self.is_stale(now):
            # The gap ends the open incidents.
            gap = np.full(min(len(series), int((now - series.end) // series.step) + 1), np.nan)
            series = Series.regular(series.times[0], series.step, np.append(series.values, gap))
        if self._monitored != (series.end, faults):
            self._monitored = (series.end, faults)
            self._monitor.update(series, faults.faults)
            recent = self.readings.recent()
            self._precise_starts = {
                incident.opened_at: self._precise_starts.get(incident.opened_at) or _precise_start(incident, recent)
                for incident in self._monitor.since(0.0)
            }


def _outlook(result: Assessed | None, now: float) -> tuple[OutlookPoint, ...]:
    """Return the points of a result's path at the usual distances, as far as it reaches."""
    if result is None:
        return ()
    predictions = {seconds: result.path.at(now + seconds) for seconds in OUTLOOK_SECONDS}
    return tuple(
        OutlookPoint(seconds, prediction.value, prediction.low, prediction.high)
        for seconds, prediction in predictions.items()
        if prediction.at <= result.path.end
    )


def _precise_start(incident: Anomaly, recent: Series) -> float | None:
    """Return when the recent readings passed halfway to an incident's first reading, or None if they do not tell."""
    step = float(incident.evidence[STEP_EVIDENCE])
    onset = recent.between(incident.opened_at - step, incident.opened_at + recent.step)
    if onset.reading_count <= step / recent.step:
        return None
    is_nearer_to_incident = np.abs(onset.values - onset.values[-1]) < np.abs(onset.values - onset.values[0])
    return float(onset.times[is_nearer_to_incident.argmax()]) if is_nearer_to_incident.any() else None


def _limits_of(objective: Objective) -> tuple[Limit, ...]:
    limits = []
    if objective.below is not None:
        limits.append(Limit(objective.below, "upper", "objective"))
    if objective.above is not None:
        limits.append(Limit(objective.above, "lower", "objective"))
    return tuple(limits)
