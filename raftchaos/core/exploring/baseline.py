"""Measures how an endpoint behaves without faults, and how much latency each single fault adds.

The measurements come from *control trials*, which carry a trial token but no faults, and from *non-participants*, which
carry no token. A response is *suspicious* if it resembles an error that the document does not define as a failure.
"""

from __future__ import annotations

from statistics import median
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from raftchaos.core.exploring.table import Dealt
from raftchaos.core.tickets import Ended, Result

LOOK: Final = 12
"""The number of control trials that an endpoint gets before any fault."""
SAMPLES: Final = 3
"""The number of trials that each fault gets alone, to measure the latency and the retries that it causes."""
MAJORITY: Final = 0.5
"""The share of control trials from which an outcome counts as the endpoint's normal behavior."""
_AVERAGING_WINDOW: Final = 200
"""The number of control trials that the moving averages span."""
_KEPT_DURATIONS: Final = 15
_KEPT_FINGERPRINTS: Final = 32
_KEPT_SOLO_SAMPLES: Final = 5
_NOISY_FAILURE_RATE: Final = 0.1
_NOISY_MIN_FAILURES: Final = 5
_BURST_MIN_FAILURES: Final = 2
_BURST_MARGIN: Final = 0.1
"""A burst is a failure rate that exceeds twice the long-term rate by this much."""


class Baseline(Struct, array_like=True):
    """The reference measurements of one endpoint."""

    others: int = 0
    """The number of requests without a trial token."""
    others_failed: int = 0
    looked: int = 0
    """The number of control trials."""
    calls: dict[str, int] = {}
    """The number of calls that control trials made to each proxy."""
    users: dict[str, int] = {}
    """The number of control trials that made at least one call to each proxy."""
    failing: float = 0.0
    """The moving average of the share of control trials that failed."""
    odd: float = 0.0
    """The moving average of the share of control trials with a suspicious response."""
    times: list[float] = []
    alone: dict[int, list[tuple[float, int]]] = {}
    """For each fault, the added latency in ms and the number of calls to its proxy in its latest trials alone."""
    untouched: dict[str, int] = {}
    """A copy of `controls_reaching` after the initial control trials, before any fault could have changed the service.
    """
    forms: list[int] = []
    """The fingerprints of the latest responses to control trials. An ordinary response has the fingerprint 0."""

    def see_others(self, requests: int, failed: int) -> bool:
        """Count requests without a trial token, and return whether they show a burst of failures."""
        self.others += requests
        self.others_failed += failed
        burst_rate = _BURST_MARGIN + 2 * self.others_failed / max(1, self.others)
        return failed >= _BURST_MIN_FAILURES and failed > requests * burst_rate

    def compared(self, outcome: Ended, *, control: bool) -> Ended:
        """Return an outcome classified relative to the control trials, and remember it if it is one of them.

        The response that most control trials get is correct, even if it is a redirect. An ordinary response is
        suspicious if no control trial gets one.
        """
        if outcome.result in (Result.FAILED, Result.LATE):
            return outcome
        fingerprint = outcome.form + (outcome.result is Result.LOOKS_WRONG)  # Only an ordinary response has 0.
        if control:
            self.forms = [*self.forms, fingerprint][-_KEPT_FINGERPRINTS:]
        matches = self.forms.count(fingerprint)
        is_normal = 2 * matches >= len(self.forms) or (matches > 0 and fingerprint == 0)
        return replace(outcome, result=Result.SERVED if is_normal else Result.LOOKS_WRONG)

    def see(self, trial: Dealt, result: Result, duration_ms: float) -> None:
        """Record a control trial."""
        self.looked += 1
        weight = 1 / min(self.looked, _AVERAGING_WINDOW)
        self.failing += weight * ((result in (Result.FAILED, Result.LATE)) - self.failing)
        self.odd += weight * ((result is Result.LOOKS_WRONG) - self.odd)
        self.times = [*self.times, duration_ms][-_KEPT_DURATIONS:]
        for proxy, calls in trial.calls.items():
            self.calls[proxy] = self.calls.get(proxy, 0) + calls
            self.users[proxy] = self.users.get(proxy, 0) + 1
        if self.looked == LOOK:
            self.untouched = dict(self.users)

    def see_alone(self, fault: int, extra_ms: float, calls: int) -> None:
        """Record a trial that had only this fault, apart from the faults that lead a request to its proxy."""
        self.alone[fault] = [*self.alone.get(fault, []), (round(extra_ms), calls)][-_KEPT_SOLO_SAMPLES:]

    @property
    def usual_ms(self) -> float:
        """The median duration of the latest control trials."""
        return median(self.times) if self.times else 0.0

    def extra_ms(self, fault: int) -> float:
        """Return the median latency that a fault adds, or 0 if it has not been measured."""
        return max(0.0, median(added_ms for added_ms, _ in self.alone[fault])) if fault in self.alone else 0.0

    @property
    def usually_odd(self) -> float:
        """`suspicious_rate` shrunk toward 0 while data is scarce, since an overestimate lets a harmful set hold."""
        return self.odd * self.looked / (self.looked + LOOK) if self.odd < MAJORITY else 0.0

    @property
    def sick(self) -> bool:
        """Whether so many control trials fail that the endpoint gets no faults."""
        return self.failing >= MAJORITY

    @property
    def noisy(self) -> bool:
        """Whether so many control trials fail that no set can be proven to hold."""
        recent_failures = self.failing * min(self.looked, _AVERAGING_WINDOW)
        return self.failing >= _NOISY_FAILURE_RATE and recent_failures >= _NOISY_MIN_FAILURES
