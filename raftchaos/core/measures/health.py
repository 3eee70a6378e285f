"""The health score of a node or service, from 0 to 100. It is simple enough for the main process to compute.

The score is a weighted sum of *components* such as availability and latency (see `COMPONENT_SCALES`):

    score = 100 − Σ loss,   loss of a component = weight · (100 − points) / Σ weights of the known components

Unknown components are omitted and the other weights are rescaled, so missing data neither raises nor lowers the score.
A component's points fall linearly from 100 at its `good` value to 0 at its `bad` value, like error budgets and
saturation limits (Google, *Site Reliability Engineering*, chapters 4 and 6). A service that does not answer, or answers
only with errors, must score 0 however good the other components are. Beyond `bad`, a component with a `fatal` value
therefore loses more than its weight, again linearly. Losses are counted in whole hundredths of a point, so that the
reported factors add up exactly.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from raftchaos.model.api.analytics import HealthFactor, HealthScore

MIN_HEALTHY_SCORE: Final = 60
"""No experiment should start while a health score is below this value."""
MAX_SCORE_HUNDREDTHS: Final = 100 * 100
"""The maximum score, in hundredths of a point."""


SERVICE_COMPONENTS: Final = ("availability", "errors", "latency")
"""The components that show whether a service answers. If all are unknown, so is the score, however idle the machine is.
"""
TOTAL: Final = "total"
"""The pseudo-component that stands for the overall score."""


@dataclass(frozen=True, slots=True)
class ComponentScale:
    """The linear mapping from a measurement to points: 100 at `good` or better, and 0 at `bad` or worse."""

    weight: int
    good: float
    bad: float
    description: str
    """A description of the measurement, for users."""
    fatal: float = math.inf
    """The measurement at which the overall score reaches 0."""

    def points(self, value: float) -> float:
        """Return the points for a measurement, from 0 to 100."""
        return 100.0 * min(1.0, max(0.0, (self.bad - value) / (self.bad - self.good)))

    def loss(self, value: float, weight: float) -> float:
        """Return the points (0 to 100) that a measurement costs the score, given its share `weight` of all weights."""
        fatal_fraction = (
            0.0 if math.isinf(self.fatal) else min(1.0, max(0.0, (value - self.bad) / (self.fatal - self.bad)))
        )
        return weight * (100.0 - self.points(value)) + (1.0 - weight) * 100.0 * fatal_fraction


COMPONENT_SCALES: Final[Mapping[str, ComponentScale]] = {
    "availability": ComponentScale(
        30, 1.0, 0.95, "share of requests that got a complete response, whatever its status", 0.0
    ),
    "errors": ComponentScale(25, 0.001, 0.10, "share of requests that failed: with an error, or unanswered", 1.0),
    "latency": ComponentScale(15, 1.2, 5.0, "95th percentile of latency as a multiple of the usual one"),
    "waiting": ComponentScale(
        10, 5.0, 30.0, "seconds for which the oldest open request, or every request, has had no response"
    ),
    "saturation": ComponentScale(10, 0.70, 1.0, "highest use of processor, memory and disk, as a share"),
    "anomalies": ComponentScale(5, 0.0, 1.0, "severity of the worst open anomaly that no fault explains"),
    "revert": ComponentScale(
        5, 0.0, 1.0, "share of the faults ended in the last hour that could not be reverted at first, or at all"
    ),
}
"""The scale of each component, by name. The weights add up to 100."""


def compute_health(target: str, measurements: Mapping[str, float]) -> HealthScore | None:
    """Return the health of `target`, or None if all of its measurements are unknown.

    Args:
        target: The name to put into the result.
        measurements: The value of each component, or NaN if it is unknown.

    Raises:
        KeyError: A component does not exist.
    """
    values = {name: value for name, value in measurements.items() if not math.isnan(value)}
    total_weight = sum(COMPONENT_SCALES[name].weight for name in values)
    if not values:
        return None
    points = {name: COMPONENT_SCALES[name].points(value) for name, value in values.items()}
    raw_losses = {
        name: COMPONENT_SCALES[name].loss(value, COMPONENT_SCALES[name].weight / total_weight)
        for name, value in values.items()
    }
    rescaling = 100.0 / max(100.0, sum(raw_losses.values()))  # Scale the losses down if they add up to more than 100.
    losses = {name: round(100 * rescaling * loss) for name, loss in raw_losses.items()}
    # Rounding the losses separately could push a score of 0 slightly below 0.
    excess = max(0, sum(losses.values()) - MAX_SCORE_HUNDREDTHS)
    if excess:
        losses[max(losses, key=lambda name: losses[name])] -= excess
    factors = [
        HealthFactor(
            name, values[name], points[name], COMPONENT_SCALES[name].weight / total_weight, -losses[name] / 100
        )
        for name in values
    ]
    return HealthScore(
        target=target,
        score=(MAX_SCORE_HUNDREDTHS - sum(losses.values())) / 100
        if any(name in values for name in SERVICE_COMPONENTS)
        else None,
        factors=tuple(sorted(factors, key=lambda factor: (factor.impact, factor.component))),
        unknown=tuple(name for name in COMPONENT_SCALES if name not in values),
    )
