"""The times at which a probe checks its service: at a fixed interval, and more often while errors are scattered.

One check a second is too little to tell whether 2% or 12% of the requests fail during a short step. After a failure,
a probe therefore makes *extra checks* between its *regular checks*. The regular checks remain an unbiased sample of
time, and alone decide about outages and recovery. The extra checks only add evidence about the share of errors (see
`raftchaos.verdicts.evaluation.expectations.PolledExpectation`).

If a fault affects calls at random, 20 regular checks can all be lucky, so the extra checks begin with the first fault.
They do not for other faults, because they could then exhaust the rate limit of a healthy service in every experiment.

Extra checks must not harm the service or change what is measured. They are made one at a time, and leave the service
idle for at least half of the time. They stop when the service is slow, limits the rate or is down, and when enough
failures have been seen. `ResolvedProbe.allows_extra_checks` says which probes may make them at all.

Times are in seconds on any monotonic clock.
"""

from http import HTTPStatus
from math import inf
from typing import Final

from raftchaos.measurements.probe_failures import ProbeFailure, ServiceFailure, UnexpectedStatus, is_slowness
from raftchaos.probes.spec.resolved import ResolvedProbe

MAX_CHECKS_PER_INTERVAL: Final = 5
"""The highest number of checks in one interval, including the regular one."""
MAX_JITTER_SHARE: Final = 0.1
"""Each interval is shortened at random by up to this share.

Checks would otherwise stay in step with periodic work of the service, whose calls would be mistaken for theirs.
"""

_EXTRA_CHECKS_SECONDS: Final = 30.0
"""For how long extra checks continue after the latest failure."""
_CONCLUSIVE_FAILURES: Final = 50
"""The number of failures after which the share of errors is known well enough."""


class CheckSchedule:
    """Decides when the next check of one probe begins. Report each check to `on_check`."""

    def __init__(self, probe: ResolvedProbe, first_check_at: float) -> None:
        """Start a schedule whose first regular check is, or was, due at `first_check_at`."""
        self.next_check_at = first_check_at
        self._interval = probe.interval_seconds
        self.follow(probe)
        self.have_faults_begun = False
        """Whether the baseline has ended. The caller sets this."""
        self._regular_check_at = first_check_at
        self._last_failure_at = -inf
        self._failure_count = 0
        """The number of failures since the last `_EXTRA_CHECKS_SECONDS` that had none."""
        self._regular_failures_in_a_row = 0
        self._is_strained = False
        """Whether one of these failures showed that the service cannot take more requests."""

    def follow(self, probe: ResolvedProbe) -> None:
        """Take over when a probe makes extra checks. That may change when it goes on to another task."""
        self._allows_extra_checks = probe.allows_extra_checks
        self._expects_scattered_errors = probe.expects_scattered_errors

    def on_check(
        self, started_at: float, ended_at: float, failure: ProbeFailure | None, jitter_share: float = 0
    ) -> bool:
        """Record a check, update `next_check_at`, and return whether the check counts as an extra one.

        Args:
            jitter_share: The share by which the interval after a regular check is shortened.
        """
        # An extra check that is still pending when a regular one is due takes its place, so that a hang leaves no gap.
        is_extra = self.next_check_at < self._regular_check_at and ended_at < self._regular_check_at
        if not is_extra:
            interval = self._interval * (1 - jitter_share)
            self._regular_check_at = max(self._regular_check_at + interval, ended_at)
            self._regular_failures_in_a_row = 0 if failure is None else self._regular_failures_in_a_row + 1
        if isinstance(failure, ServiceFailure):
            self._record_failure(ended_at, failure)

        duration = ended_at - started_at
        min_spacing = self._interval / MAX_CHECKS_PER_INTERVAL
        extra_check_at = max(started_at + min_spacing, ended_at + duration)
        fits = extra_check_at + max(duration, min_spacing / 2) < self._regular_check_at
        self.next_check_at = extra_check_at if fits and self._needs_evidence(ended_at) else self._regular_check_at
        return is_extra

    def _record_failure(self, now: float, failure: ProbeFailure) -> None:
        if now - self._last_failure_at > _EXTRA_CHECKS_SECONDS:
            self._failure_count = 0
            self._is_strained = False
        self._last_failure_at = now
        self._failure_count += 1
        self._is_strained |= is_slowness(failure) or is_rate_limited(failure)

    def _needs_evidence(self, now: float) -> bool:
        """Return whether errors are or may be scattered, and the service can take more requests."""
        is_down = self._regular_failures_in_a_row > 1
        has_failed_recently = now - self._last_failure_at <= _EXTRA_CHECKS_SECONDS
        return (
            self._allows_extra_checks
            and (has_failed_recently or (self._expects_scattered_errors and self.have_faults_begun))
            and self._failure_count < _CONCLUSIVE_FAILURES
            and not (is_down or self._is_strained)
        )


def is_rate_limited(failure: ProbeFailure | None) -> bool:
    """Return whether the service refused a check because it gets too many requests."""
    return isinstance(failure, UnexpectedStatus) and failure.actual == HTTPStatus.TOO_MANY_REQUESTS
