"""The one result for a series: its insight, and the path from which the insight's values and times are read.

Sentences, alerts, exported metrics, charts and `raftchaos analytics forecast` all show a part of this result. The path
is too large for the reports between peers, so it stays in the analyst until someone asks for the forecast.
"""

import math
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.forecasts import wording
from raftchaos.analytics.forecasts.long_range import MAX_SECONDS_AHEAD
from raftchaos.analytics.forecasts.model import MAX_HORIZON
from raftchaos.analytics.forecasts.path import ForecastPath
from raftchaos.analytics.forecasts.seasonality import interpolated
from raftchaos.analytics.results.views import HORIZON_SECONDS, Forecast, ForecastMethod, Insight
from raftchaos.analytics.series import Floats, Series
from raftchaos.analytics.spec.objective import DAY_SECONDS

_MAX_DAYS_OF_COUNTDOWN: Final = MAX_SECONDS_AHEAD / DAY_SECONDS


class Assessed(NamedTuple):
    """An insight with its path. Create it with `along`, so that the two agree."""

    insight: Insight
    path: ForecastPath

    @classmethod
    def along(cls, insight: Insight, path: ForecastPath) -> Assessed:
        """Return the insight with the predictions of `path`."""
        due = path.at(insight.due_at)
        end = min(path.end, insight.made_at + MAX_SECONDS_AHEAD)
        expected = None if insight.crossing is None else insight.crossing.expected
        distant_at = end if expected is None else expected
        has_long_range = distant_at > insight.due_at or insight.method is ForecastMethod.PEAKS
        insight = replace(
            insight,
            predicted=due.value,
            low=due.low,
            high=due.high,
            lookahead_seconds=max(insight.horizon_seconds, end - insight.made_at),
            long_range=path.at(distant_at) if has_long_range else None,
        )
        return cls(insight, path)

    def forecast(self, seconds: float, of_model: Forecast | None, history: Series | None) -> Forecast:
        """Return the steps of the path for the next `seconds`, or up to its end.

        Args:
            seconds: The horizon, which counts from the time of the insight.
            of_model: The short forecast of the series' model, if it has one. This gives the seasons and the notes.
            history: The past readings, if there are any. The naive forecast repeats them.
        """
        insight = self.insight
        reach = min(seconds, max(insight.step_seconds, insight.lookahead_seconds))
        step = insight.step_seconds * math.ceil(reach / insight.step_seconds / MAX_HORIZON)
        start = insight.step_seconds * (insight.made_at // insight.step_seconds)
        times = start + step * np.arange(math.ceil(reach / step), dtype=np.float64)
        described = of_model or Forecast(
            metric=insight.metric, step_seconds=step, season_lengths=(), model="", points=()
        )
        season_seconds = [length * described.step_seconds for length in described.season_lengths]
        naive = np.full(len(times), insight.current)
        if history is not None:
            naive = _repeated(history, max(season_seconds, default=history.step), times)
        notes = described.notes if insight.method in (ForecastMethod.MODEL, ForecastMethod.REGIME) else ()
        if reach + step < seconds:
            notes += (wording.reach_note(reach),)
        return replace(
            described,
            step_seconds=step,
            season_lengths=tuple(round(season / step) for season in season_seconds),
            model=wording.method_name(insight.method, described.model),
            points=self.path.sampled(times).points(naive.tolist()),
            notes=notes,
            unit=insight.unit,
            insight=insight,
        )


def path_without_model(insight: Insight) -> ForecastPath:
    """Return the path of an insight with the method `DATE` or `LEVEL`, which follows from its own values."""
    if insight.method is ForecastMethod.DATE:
        days = np.array([0.0, _MAX_DAYS_OF_COUNTDOWN])
        return ForecastPath(insight.made_at + DAY_SECONDS * days, np.tile(insight.current - days, (5, 1)))
    values = np.array([[insight.low], [insight.low], [insight.predicted], [insight.high], [insight.high]])
    return ForecastPath(insight.made_at + np.array([0.0, HORIZON_SECONDS]), np.repeat(values, 2, axis=1))


def _repeated(history: Series, season_seconds: float, times: Floats) -> Floats:
    """Return the readings of the last season, repeated at future times."""
    cycle = interpolated(history.values)[-max(1, round(season_seconds / history.step)) :]
    return np.asarray(cycle[((times - history.end) // history.step).astype(int) % len(cycle)])
