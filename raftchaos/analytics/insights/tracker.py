"""Decides which series of a peer's host, proxies and objectives to fit and to assess next.

The work comes in units of one series, so that the caller can answer queries in between, and can run each fit in another
process.
"""

import itertools
import logging
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from raftchaos.analytics.insights.metric_model import MetricModel, Subject, fit_all
from raftchaos.analytics.insights.tracked_series import TrackedSeries
from raftchaos.analytics.results.views import NoInsightReason
from raftchaos.common.errors import RaftchaosError

log = logging.getLogger("raftchaos.analytics")

# Refits come in rounds, since each start of statsmodels costs as much as a dozen fits. Without this limit, early refits
# could keep a core busy.
_MAX_EARLY_REFITS: Final = 10  # In one round. This bounds the cost of an outage that moves every series.


class Fit(NamedTuple):
    """A series whose `subject` is to be fitted."""

    series: TrackedSeries
    subject: Subject


class InsightTracker:
    """The series that one peer analyzes. The caller keeps `recorded_series` and `series_by_objective` current."""

    def __init__(self) -> None:
        self.recorded_series: Sequence[TrackedSeries] = ()
        self.series_by_objective: dict[str, Sequence[TrackedSeries]] = {}
        self.changed_objectives: set[str] = set()
        """The names of the objectives that have new results, or were removed. The caller clears it."""
        self._was_last_fit_recorded = False

    @property
    def objective_series(self) -> Iterator[TrackedSeries]:
        """The series of all objectives."""
        return itertools.chain.from_iterable(self.series_by_objective.values())

    # ---- Assessments

    def waiting_for_refresh(self) -> list[TrackedSeries]:
        """Return the series that need a `refresh`, beginning with the one whose results are the oldest."""
        waiting = [series for series in self._all_series() if series.needs_refresh()]
        return sorted(waiting, key=lambda series: series.refreshed_at)

    def refresh(self, series: TrackedSeries) -> None:
        """Renew the results of a series."""
        try:
            series.refresh()
        except Exception:  # A bug must neither stop the other series, nor leave this one with its last good result.
            log.exception("could not assess %s", series.metric)
            series.outcome = NoInsightReason.MODEL_FAILED
        if series.objective is not None:
            self.changed_objectives.add(series.objective)

    # ---- Fits

    def begin_round(self, candidates: Iterable[TrackedSeries]) -> None:
        """Queue the fit of each candidate that has no model or an old one, and of a limited number of outdated ones."""
        outdated = []
        for series in candidates:
            if series.fit_attempted_at is None or abs(series.now() - series.fit_attempted_at) >= series.pace.model:
                series.is_fit_due = True
            elif series.is_outdated:
                outdated.append(series)
        for series in sorted(outdated, key=_last_attempt)[:_MAX_EARLY_REFITS]:
            series.is_fit_due = True

    def next_fit(self) -> Fit | None:
        """Return the most urgent fit, if any. Pass its outcome to `finish_fit` before asking for another."""
        for series in self._waiting_for_fit():
            series.is_fit_due = False
            subject = series.start_fit()
            if subject is not None:
                self._was_last_fit_recorded = series.objective is None
                series.is_fit_due = True
                return Fit(series, subject)
            self.refresh(series)
            series.is_fit_due = False
        return None

    def finish_fit(self, fit: Fit, result: MetricModel | RaftchaosError) -> None:
        """Store the outcome of a fit, and assess its series."""
        if isinstance(result, RaftchaosError):
            log.warning("could not forecast %s: %s", fit.series.metric, result)
        fit.series.is_fit_due = False
        fit.series.finish_fit(result)
        self.refresh(fit.series)

    def run_fits(self) -> list[str]:
        """Do all waiting fits in this process, and return the names of their series."""
        metrics = []
        while fit := self.next_fit():
            self.finish_fit(fit, fit_all([fit.subject])[fit.subject.metric])
            metrics.append(fit.subject.metric)
        return metrics

    def _all_series(self) -> list[TrackedSeries]:
        return [*self.recorded_series, *self.objective_series]

    def _waiting_for_fit(self) -> list[TrackedSeries]:
        """Return the series whose fit is due, in a fair order.

        Recorded series and the series of objectives take turns. Within each group, the oldest fit is renewed first, and
        a series without one comes before all others. Among those, the objective with the fewest fitted series comes
        first, and then the series that is nearest to its limit. A new objective thus does not wait for a large one.
        """
        fit_counts = Counter(series.objective for series in self._all_series() if series.fit_attempted_at is not None)

        def rank(series: TrackedSeries) -> tuple[bool, float, int, float]:
            has_had_turn = (series.objective is None) == self._was_last_fit_recorded
            return has_had_turn, _last_attempt(series), fit_counts[series.objective], series.headroom

        return sorted((series for series in self._all_series() if series.is_fit_due), key=rank)


def _last_attempt(series: TrackedSeries) -> float:
    return -math.inf if series.fit_attempted_at is None else series.fit_attempted_at
