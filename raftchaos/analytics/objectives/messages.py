"""The readings of an objective that the analyst receives, and the results that it sends back.

The main process imports this module, so it must not import numpy.
"""

from typing import Final

from raftchaos.analytics.lifetimes import Lifetime
from raftchaos.analytics.results.objectives import ObjectiveAnalysis
from raftchaos.common.records.record import Record
from raftchaos.probes.metrics.queries import PackedSeries

HISTORY_STEP: Final = 300
"""The seconds between two readings in the history of an objective."""
HISTORY_SECONDS: Final = 15 * 86_400
"""The length of that history. It shows a weekly season twice, and is what Prometheus keeps by default."""
RECENT_STEPS: Final = 360
"""This many of an objective's newest readings are also kept at a shorter step."""


class ObjectiveReadings(Record, frozen=True, tag=True):
    """The result of an objective's query for a range of time. Ranges may overlap, and come in any order."""

    objective: str
    start: int
    """The time of the first reading, in seconds since the epoch. It is a multiple of `step`."""
    step: int
    """`HISTORY_STEP` or, for recent readings, a divisor of it."""
    series: tuple[PackedSeries, ...]
    window_seconds: float = 0.0
    """How far the query looks back, and so for how long a fault shows in its readings after it has ended."""
    completes_history: bool = False
    """Whether the whole history has now been sent, so that models can be fitted."""
    idle_series: tuple[dict[str, str], ...] = ()
    """The labels of the series that exist at present but are NaN, as a ratio is without traffic."""
    infinite_series: tuple[dict[str, str], ...] = ()
    """The labels of the series that are infinite at present, as a share of no limit is."""
    ended_series: tuple[Lifetime, ...] = ()
    """With `completes_history`, the series of the history that were not sent, because they have ended."""


class ObjectiveReport(Record, frozen=True, tag=True):
    """The new results of an objective."""

    name: str
    analysis: ObjectiveAnalysis | None
    """The results, or None if the objective is no longer assigned to this peer."""
