"""The answer to the question whether a service meets an expectation now."""

from typing import NamedTuple

from raftchaos.experiments.reasons.observations import Observation


class ExpectationStatus(NamedTuple):
    """Whether a service currently meets an expectation."""

    holds: bool | None
    """Whether the expectation is met, or None if that is not decided yet."""
    observation: Observation | None = None
    """The reason why the expectation is not met or not decided. None if it is met."""
    is_measurable: bool = True
    """False if the expectation is not met only because it could not be measured."""
    healthy_since_ms: int = 0
    """The time since which the expectation is known to be met."""
    last_unhealthy_ms: int = 0
    """The last time at which the expectation was observed not to be met, or 0 if that never happened."""
    breach_interval: tuple[int, int] = (0, 0)
    """If the expectation is not met, the start and end of the period on which that conclusion rests."""
    needs_more_samples: bool = False
    """Whether further samples may still change the result."""
    lag_ms: int = 0
    """How long the probe may take to show a change of the service. Only a query of metrics has a lag."""
