"""The result that an anomaly detector returns for an anomalous time step."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from raftchaos.analytics.results.views import AnomalyType


@dataclass(frozen=True, slots=True)
class Signal:
    """An anomaly that was observed at `time`, in seconds since the epoch. `since` is its estimated start.

    `severity` is the fraction of normal performance that was lost: 0 is normal, 0.5 is twice as bad as usual, and 1 is
    a total loss. `evidence` holds the measurements that led to the signal. For a cascading failure, `affected` names
    the services in the order in which they degraded.
    """

    type: AnomalyType
    metric: str
    time: float
    severity: float
    evidence: Mapping[str, float | str]
    since: float | None = None
    affected: tuple[str, ...] = field(default=())
    excludes_faults: bool = False
    """Whether the signal rests only on traffic that no injected fault affected, so that no fault can explain it."""


def ratio_severity(ratio: float) -> float:
    """Return the severity of a value that is `ratio` times its usual size: 1 - 1 / ratio, but at least 0."""
    return 1 - 1 / ratio if ratio > 1 else 0.0
