"""Reasons about a task's redirects."""

from raftchaos.common.schema.reason import BaseReason
from raftchaos.experiments.reasons.steady_state import SteadyStateReason


class RedirectFailed(BaseReason, frozen=True):
    """A redirect could not begin, or ended before the verdict."""

    node: str
    was_active: bool
    run_reason: str


class NotRecoveredFromRedirect(BaseReason, frozen=True):
    """A healthy service did not recover in time after a switch had closed its connections."""

    at_end: bool
    """Whether the switch was the end of the redirects."""
    limit_seconds: float
    evidence: SteadyStateReason | None = None
    """What was still wrong, or None if the service recovered too late."""


class RedirectRecoveryUnknown(BaseReason, frozen=True):
    """It is unknown whether the service recovered from a switch, or whether the switch caused its errors."""

    at_end: bool
    evidence: SteadyStateReason | None = None


class HealthyOnlyWithoutRedirect(BaseReason, frozen=True):
    """The service failed for as long as it was redirected and then recovered, so the proxy may be the cause."""


class RedirectErrorsIgnored(BaseReason, frozen=True):
    """Checks or requests failed at a switch, from which the service recovered. They do not count."""

    at_start: int
    at_end: int


RedirectReason = (
    RedirectFailed
    | NotRecoveredFromRedirect
    | RedirectRecoveryUnknown
    | HealthyOnlyWithoutRedirect
    | RedirectErrorsIgnored
)
"""Any reason about a redirect."""
