"""Measures how an endpoint behaves without faults, and how much latency each single fault adds.

A *trial* is a request that the search for weak spots has marked with a token and a set of faults. The behavior without
faults is measured on *control trials*, which carry a token but no faults, and on *non-participants*, which are requests
without a token. A response is *suspicious* (`ResponseClass.LOOKS_WRONG`) if it looks like an error, but the experiment
does not define it as a failure. A response that does not look like an error is *ordinary*.
"""

from __future__ import annotations

from statistics import median
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from raftchaos.core.explore.messages import ResponseClass, TrialOutcome
from raftchaos.core.explore.trial_tracker import Trial

INITIAL_CONTROLS: Final = 12
"""The number of control trials that an endpoint gets before any fault."""
MIN_SOLO_SAMPLES: Final = 3
"""The number of trials in which each fault is injected alone, to measure the latency and retries that it causes."""
MAJORITY: Final = 0.5
"""An outcome is normal for an endpoint if at least this share of its control trials have it."""
_AVERAGING_WINDOW: Final = 200
"""The number of control trials that the moving averages span."""
_KEPT_DURATIONS: Final = 15
_KEPT_FINGERPRINTS: Final = 32
_KEPT_SOLO_SAMPLES: Final = 5
_NOISY_FAILURE_RATE: Final = 0.1
_NOISY_MIN_FAILURES: Final = 5
_BURST_MIN_FAILURES: Final = 2
_BURST_MARGIN: Final = 0.1
"""Failures count as a burst if their rate exceeds the sum of this margin and twice the long-term failure rate."""


class Baseline(Struct, array_like=True):
    """The reference measurements of one endpoint."""

    non_participants: int = 0
    """The number of requests without a trial token."""
    non_participants_failed: int = 0
    controls: int = 0
    """The number of control trials."""
    calls: dict[str, int] = {}
    """The number of calls that control trials made to each proxy."""
    controls_reaching: dict[str, int] = {}
    """The number of control trials that made at least one call to each proxy."""
    failure_rate: float = 0.0
    """The moving average of the share of control trials that failed."""
    suspicious_rate: float = 0.0
    """The moving average of the share of control trials with a suspicious response."""
    durations_ms: list[float] = []
    """The durations of the latest control trials."""
    solo_samples: dict[int, list[tuple[float, int]]] = {}
    """For each fault, pairs of (added latency in ms, calls to the fault's proxy) from trials with no other fault."""
    initial_reach: dict[str, int] = {}
    """A copy of `controls_reaching`, taken after the initial control trials and thus before any fault."""
    fingerprints: list[int] = []
    """The fingerprints of the latest responses to control trials.

    A fingerprint is a checksum of a suspicious response's status and redirect target. It is 0 for an ordinary response.
    """

    def record_non_participants(self, requests: int, failed: int) -> bool:
        """Count requests without a trial token, and return whether they show a burst of failures."""
        self.non_participants += requests
        self.non_participants_failed += failed
        burst_threshold = _BURST_MARGIN + 2 * self.non_participants_failed / max(1, self.non_participants)
        return failed >= _BURST_MIN_FAILURES and failed > requests * burst_threshold

    def reclassify(self, outcome: TrialOutcome, *, control: bool) -> TrialOutcome:
        """Return the outcome, reclassified by comparing its response with the responses to control trials.

        A response counts as correct if at least half of the control trials get it, even if it is a redirect.
        Conversely, an ordinary response counts as suspicious if no control trial gets an ordinary response. If
        `control` is true, the outcome belongs to a control trial, and its fingerprint is stored for later comparisons.
        """
        if outcome.result in (ResponseClass.FAILED, ResponseClass.LATE):
            return outcome
        # Adding 1 for a suspicious response ensures that only an ordinary response has the fingerprint 0.
        fingerprint = outcome.fingerprint
        if outcome.result is ResponseClass.LOOKS_WRONG:
            fingerprint += 1
        if control:
            self.fingerprints = [*self.fingerprints, fingerprint][-_KEPT_FINGERPRINTS:]
        matches = self.fingerprints.count(fingerprint)
        is_normal = 2 * matches >= len(self.fingerprints) or (matches > 0 and fingerprint == 0)
        return replace(outcome, result=ResponseClass.SERVED if is_normal else ResponseClass.LOOKS_WRONG)

    def record_control(self, trial: Trial, result: ResponseClass, duration_ms: float) -> None:
        """Record a control trial."""
        self.controls += 1
        weight = 1 / min(self.controls, _AVERAGING_WINDOW)
        failed = result in (ResponseClass.FAILED, ResponseClass.LATE)
        is_suspicious = result is ResponseClass.LOOKS_WRONG
        self.failure_rate += weight * (int(failed) - self.failure_rate)
        self.suspicious_rate += weight * (int(is_suspicious) - self.suspicious_rate)
        self.durations_ms = [*self.durations_ms, duration_ms][-_KEPT_DURATIONS:]
        for proxy, calls in trial.calls.items():
            self.calls[proxy] = self.calls.get(proxy, 0) + calls
            self.controls_reaching[proxy] = self.controls_reaching.get(proxy, 0) + 1
        if self.controls == INITIAL_CONTROLS:
            self.initial_reach = dict(self.controls_reaching)

    def record_solo_trial(self, fault: int, extra_ms: float, calls: int) -> None:
        """Record a trial that had only this fault, apart from any faults needed to reach this fault's proxy."""
        self.solo_samples[fault] = [*self.solo_samples.get(fault, []), (round(extra_ms), calls)][-_KEPT_SOLO_SAMPLES:]

    @property
    def median_ms(self) -> float:
        """The median duration of the latest control trials."""
        return median(self.durations_ms) if self.durations_ms else 0.0

    def extra_ms(self, fault: int) -> float:
        """Return the median latency that a fault adds, or 0 if it has not been measured."""
        if fault not in self.solo_samples:
            return 0.0
        return max(0.0, median(added_ms for added_ms, _ in self.solo_samples[fault]))

    @property
    def conservative_suspicious_rate(self) -> float:
        """A low estimate of `suspicious_rate`, because an overestimate could hide harmful faults.

        The estimate is shrunk toward 0 while there are few control trials. It is 0 if suspicious responses are normal
        for the endpoint.
        """
        if self.suspicious_rate >= MAJORITY:
            return 0.0
        return self.suspicious_rate * self.controls / (self.controls + INITIAL_CONTROLS)

    @property
    def is_unhealthy(self) -> bool:
        """Whether so many control trials fail that the endpoint gets no faults."""
        return self.failure_rate >= MAJORITY

    @property
    def is_noisy(self) -> bool:
        """Whether so many control trials fail that no set of faults can be proven harmless."""
        recent_failures = self.failure_rate * min(self.controls, _AVERAGING_WINDOW)
        return self.failure_rate >= _NOISY_FAILURE_RATE and recent_failures >= _NOISY_MIN_FAILURES
