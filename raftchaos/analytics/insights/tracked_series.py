"""Keeps the model and the insight of one series current, whether it describes a host, a proxy or an objective.

A subclass says where the readings come from. Times are in seconds since the epoch.
"""

import math
from abc import ABC, abstractmethod
from typing import ClassVar, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.analytics.forecasts.path import ForecastPath
from raftchaos.analytics.insights.assessed import Assessed, path_without_model
from raftchaos.analytics.insights.assessment import assess
from raftchaos.analytics.insights.metric_model import MAX_LIFETIME_SECONDS, MetricModel, Subject, has_left_interval
from raftchaos.analytics.insights.transitions import ShortWindow
from raftchaos.analytics.results.views import Forecast, ForecastMethod, Insight, InsightStatus, Limit, NoInsightReason
from raftchaos.analytics.series import Series
from raftchaos.common.errors import RaftchaosError

RECENT_READINGS: Final = 90
"""The number of latest readings in which the current regime is found."""
SUFFICIENT_HISTORY_SECONDS: Final = 3 * 86_400
"""A history of this length can tell a trend from a daily season, so it does not count as cut short."""
_MODEL_EXPIRY_SECONDS: Final = 2 * MAX_LIFETIME_SECONDS  # A model that cannot be replaced serves for this long.
_OUTGROWN_FACTOR: Final = 2.0  # A history that has grown by this factor supports a much better model.


class Pace(NamedTuple):
    """How often the results of a series are renewed, as their maximum ages in seconds."""

    assessment: float
    prompt_assessment: float
    """The maximum age of an assessment while the readings have left the forecast, or a limit is near."""
    model: float
    """The age of a model from which the next round of fits replaces it."""


class LatestReadings(NamedTuple):
    """The readings that an assessment needs besides the model."""

    recent: Series
    short_window: ShortWindow


class TrackedSeries(ABC):
    """A series with its model. After each `refresh`, it has an `insight`, or else `missing` says why not."""

    pace: ClassVar[Pace]

    def __init__(self, metric: str, objective: str | None, reason: NoInsightReason) -> None:
        """Start without a model. `objective` is None for a recorded metric, and `reason` holds until a refresh."""
        self.metric = metric
        self.objective = objective
        self.outcome: Insight | NoInsightReason = reason
        """The result of the last refresh, even if the history is too short to report it."""
        self.model: MetricModel | None = None
        self.fitted_at: float | None = None
        self.fit_attempted_at: float | None = None
        self.refreshed_at = -math.inf
        self.blind_since: float | None = None
        """Since when faults have left the series without an insight, or None if they have not."""
        self.is_fit_due = False
        self.is_outdated = False
        """Whether the model is missing, failed to refit, disagrees with the readings, or knows too few of them."""
        self.headroom = math.inf
        """The distance to the nearest limit, relative to the history's range. Small ones are fitted first."""
        self._path: ForecastPath | None = None
        self._history_start = -math.inf
        self._outgrown_at = math.inf
        self._is_cut_short = False
        self._had_left_forecast = False
        self._assessed_at = -math.inf

    # ---- The source of the readings

    @abstractmethod
    def now(self) -> float:
        """Return the present on the clock of the readings."""

    @abstractmethod
    def needs_refresh(self) -> bool:
        """Return whether the series waits for the tracker to refresh it."""

    @abstractmethod
    def subject(self) -> Subject | NoInsightReason:
        """Return the fault-free history with its limits, or the reason why no model can be fitted."""

    @abstractmethod
    def _obstacle_to_fit(self) -> NoInsightReason | None:
        """Return why no model can be fitted, or None if one probably can. This is faster than `subject`."""

    @abstractmethod
    def _latest_readings(self, model: MetricModel) -> LatestReadings | NoInsightReason:
        """Return the fault-free readings that describe the present, or the reason why there are none."""

    @abstractmethod
    def _seconds_lost_before(self, start: float) -> float:
        """Return the length of the history that a gap or a changed label has cut off before `start`."""

    # ---- Results

    @property
    def assessment(self) -> Insight | None:
        """The result of the last refresh if it is an insight, even one that is not reported."""
        return self.outcome if isinstance(self.outcome, Insight) else None

    @property
    def insight(self) -> Insight | None:
        """The insight to report, if any."""
        return self.assessment if self.missing is None else None

    @property
    def missing(self) -> NoInsightReason | None:
        """The reason why there is no insight to report, or None if there is one.

        If the history was cut short, an insight with the status OK is withheld, since the lost part may show a rise.
        Three hours of a volume that has filled for weeks show none. Joining the series to its predecessor would need a
        guess that may mix two resources. The evidence of time is enough to withhold the status, since a mistake costs
        no more than three days without "No action needed". A series that is simply new has lost nothing, and says how
        far it looks ahead.
        """
        if isinstance(self.outcome, NoInsightReason):
            return self.outcome
        return NoInsightReason.HISTORY_CUT if self._is_cut_short and self.outcome.status is InsightStatus.OK else None

    @property
    def trend_per_hour(self) -> float | None:
        """The slope of the insight's path, or else the model's drift, or else None."""
        if self.insight is not None and self.insight.method is ForecastMethod.PEAKS:
            return self.insight.trend_per_hour
        return None if self.model is None else 3600 * self.model.long_range.drift_per_second

    @property
    def limits(self) -> tuple[Limit, ...]:
        """The limits with which the model is compared. There are none before the first fit."""
        return () if self.model is None else self.model.baseline.limits

    @property
    def result(self) -> Assessed | None:
        """The `assessment` with its path, or None if there is none, or if it is a warning from before a restart."""
        insight = self.assessment
        if insight is None:
            return None
        if insight.method in (ForecastMethod.LEVEL, ForecastMethod.DATE):
            return Assessed(insight, path_without_model(insight))
        return None if self._path is None else Assessed(insight, self._path)

    def forecast(self, seconds: float) -> Forecast | None:
        """Return the next `seconds` of the `result`, or None if there is none. This fits no model."""
        result = self.result
        if result is None:
            return None
        subject = self.subject()
        history = subject.series if isinstance(subject, Subject) else None
        forecast = result.forecast(seconds, None if self.model is None else self.model.forecast, history)
        return replace(forecast, insight=self.insight)

    # ---- Fits

    def start_fit(self) -> Subject | None:
        """Return the input for `fit_all`, or None if there are too few readings."""
        subject = self.subject()
        if isinstance(subject, NoInsightReason):
            self._forget_expired_model()
            return None
        self._history_start = float(subject.series.times[0])
        self._outgrown_at = self._history_start + _OUTGROWN_FACTOR * (subject.now - self._history_start)
        return subject

    def finish_fit(self, result: MetricModel | RaftchaosError) -> None:
        """Store the result of a fit.

        After an error, the previous model stays until it expires, so a fit that fails on a busy host ends no warning.
        """
        self.fit_attempted_at = self.now()
        self._assessed_at = -math.inf
        if isinstance(result, MetricModel):
            self.model = result
            self.fitted_at = self.fit_attempted_at
        elif self._has_expired_model():
            self.model = None
            self.fitted_at = None

    def _has_expired_model(self) -> bool:
        return self.fitted_at is not None and self.now() - self.fitted_at > _MODEL_EXPIRY_SECONDS

    def _forget_expired_model(self) -> None:
        """Discard an expired model, so that the series gets a first fit again when its readings return."""
        if self._has_expired_model():
            self.model = None
            self.fitted_at = None
            self.fit_attempted_at = None

    # ---- Assessments

    def refresh(self) -> None:
        """Renew the outcome with the latest readings. This fits no model, and takes milliseconds."""
        self.refreshed_at = self.now()
        self.is_outdated = False
        self.outcome = self._judge(self.refreshed_at)
        if self.outcome is not NoInsightReason.FAULT_ACTIVE:
            self.blind_since = None
        elif self.blind_since is None:
            self.blind_since = self.refreshed_at
        if self.assessment is None:
            self._forget_expired_model()

    def _judge(self, now: float) -> Insight | NoInsightReason:
        """Return the insight of the model and the fault-free readings, or the reason why they give none."""
        model = self.model
        if model is None:
            return self._await_model()
        latest = self._latest_readings(model)
        if isinstance(latest, NoInsightReason):
            return latest
        has_left_forecast = has_left_interval(model.forecast, latest.recent)
        self.is_outdated = has_left_forecast or now > self._outgrown_at or self.fitted_at != self.fit_attempted_at
        previous = self.assessment
        if previous is not None:
            is_near_limit = previous.is_imminent or previous.is_beyond_limit(float(latest.recent.readings[-1]))
            is_urgent = is_near_limit or has_left_forecast or self._had_left_forecast
            if 0 <= now - self._assessed_at < (self.pace.prompt_assessment if is_urgent else self.pace.assessment):
                return previous
        self._assessed_at = now
        self._had_left_forecast = has_left_forecast
        is_short = model.history_seconds < SUFFICIENT_HISTORY_SECONDS
        self._is_cut_short = is_short and model.history_seconds < self._seconds_lost_before(self._history_start)
        previous_status = None if previous is None else previous.status
        insight, self._path = assess(model, latest.recent, latest.short_window, now, previous_status)
        return insight

    def _await_model(self) -> NoInsightReason:
        """Request the first fit if there are enough readings, and return why there is no model yet."""
        if not self.is_fit_due and (obstacle := self._obstacle_to_fit()):
            return obstacle
        self.is_outdated = True
        if self.fit_attempted_at is not None:
            return NoInsightReason.MODEL_FAILED
        self.is_fit_due = True
        return NoInsightReason.MODEL_PENDING
