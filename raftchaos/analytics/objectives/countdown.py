"""A series that counts the days until a date. Its crossing is exact, and known from its first reading.

A date is a countdown in days so that limits, probes and charts work as for any series, and only the forecast is
replaced.
"""

from typing import Final

from raftchaos.analytics.forecasts.long_range import MAX_SECONDS_AHEAD
from raftchaos.analytics.insights.wording import with_wording
from raftchaos.analytics.objectives.objective_series import ObjectiveSeries
from raftchaos.analytics.results.views import Crossing, ForecastMethod, Insight, InsightStatus, Limit, NoInsightReason
from raftchaos.analytics.spec.objective import DAY_SECONDS

_NO_DAYS_LEFT: Final = Limit(0.0, "lower", "objective")


class CountdownSeries(ObjectiveSeries):
    """A series of a countdown, which is never fitted, and has no anomalies.

    The objective's `above` is the number of days at which the warning begins. Only the date itself is a breach, since
    a breach says that harm is being done, and keeps experiments from starting.
    """

    @property
    def is_analyzed(self) -> bool:
        """True, since there is nothing to search for."""
        return True

    def subject(self) -> NoInsightReason:
        """Return a reason for not fitting the series, which is never shown."""
        return NoInsightReason.MODEL_PENDING

    def _last_breach(self, now: float) -> Insight | None:
        insight = self._judge_current(now)
        return insight if insight.status is InsightStatus.BREACHED else None

    def _judge_current(self, now: float) -> Insight:
        objective = self._query.objective
        date = self.readings.newest_at + DAY_SECONDS * float(self.readings.recent().readings[-1])
        days_left = (date - now) / DAY_SECONDS
        if days_left <= 0:
            status = InsightStatus.BREACHED
        elif days_left <= (objective.above or 0.0):
            status = InsightStatus.APPROACHING
        elif date - now <= MAX_SECONDS_AHEAD:
            status = InsightStatus.UNCERTAIN
        else:
            status = InsightStatus.OK
        is_ahead = status in (InsightStatus.APPROACHING, InsightStatus.UNCERTAIN)
        insight = Insight(
            metric=self.metric,
            label=self.metric,
            kind=objective.kind,
            unit="days",
            objective=objective.name,
            endpoints=(),
            status=status,
            made_at=now,
            due_at=now,
            step_seconds=self.readings.step,
            horizon_seconds=0.0,
            lookahead_seconds=max(MAX_SECONDS_AHEAD, date - now),
            usual=days_left,
            current=days_left,
            predicted=days_left,
            low=days_left,
            high=days_left,
            limit=_NO_DAYS_LEFT,
            crossing=Crossing(earliest=date, expected=date, latest=date) if is_ahead else None,
            is_countdown=True,
            method=ForecastMethod.DATE,
        )
        return with_wording(insight)
