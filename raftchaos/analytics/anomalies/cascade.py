"""Detects cascading failures: three or more services that begin to fail one after another.

Each service reports its numbers of failed and total requests in every step. Ratios would not do, because a single
failure among a few requests is a high ratio, and would pass for the start of a failure.

A *failure* of a service is found with a binomial CUSUM test against its usual error rate (E. Page, Biometrika 41,
1954). Its *onset* is the maximum likelihood estimate of the change point (D. Hinkley & E. Hinkley, Biometrika 57,
1970).

A service is *linked* to a *predecessor* that was already failing at its onset, if the order of the two is beyond
chance. Different onsets are not enough: when a shared dependency fails, the errors show first where most requests
arrive. In that case, however, both services' errors follow the same course in time, up to a factor. Fisher's exact test
must reject this hypothesis, on the errors of the two services between their onsets and afterwards.

A chain of linked services is a cascade. It shows an order in time, which suggests a cause but does not prove one.

Two simpler methods fail. Most steps of a healthy service have no error, so the robust spread of its error ratio is 0,
and any two stray errors would be an onset that hides the real one. The correlation of two series is no evidence of an
order either: any two steps correlate at the right lag, so four in ten outages of a shared dependency would pass for
cascades.
"""

import itertools
import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
lazy from scipy.special import gammaln, softmax, xlogy

from raftchaos.analytics.anomalies.signal import Signal, ratio_severity
from raftchaos.analytics.results.views import AnomalyType

MIN_PATH_LENGTH: Final = 3
MAX_LAG_STEPS: Final = 24
"""The longest time between the onsets of linked services. A cascade is reported for as long after its last onset."""
HISTORY_STEPS: Final = 120
"""The steps that are kept. A longer failure is the new usual rate, and a service that is idle as long is dropped."""
MIN_HISTORY_STEPS: Final = 12
"""The steps that a service needs before it can fail. They give its usual error rate."""
LINK_P_VALUE: Final = 0.01
"""The significance level of one link. It can be lenient, because a cascade needs two links and three failures."""
_MIN_HEALTHY_ODDS: Final = 0.02  # A few errors are no failure, even of a service that never had any.
_FAILING_ODDS_RATIO: Final = 10.0  # The CUSUM test's alternative. It responds from about four times the usual odds.
_ALARM_SUM: Final = 8.0  # In a healthy service, the sum reaches this in fewer than one of e^8 attempts.


class RequestCounts(NamedTuple):
    """The numbers of failed and of all requests in a period."""

    errors: float = 0.0
    requests: float = 0.0


@dataclass(slots=True)
class _Failure:
    """A failure of one service. Its times are step numbers."""

    onset: int
    last_step: int
    """The latest step whose errors were evidence of the failure."""
    has_ended: bool = False


class _Service:
    """The recent requests of one service, and its latest failure."""

    def __init__(self) -> None:
        self.failure: _Failure | None = None
        self._counts: deque[RequestCounts] = deque(maxlen=HISTORY_STEPS)
        self._healthy_counts: deque[RequestCounts] = deque(maxlen=HISTORY_STEPS)
        self._step = 0
        self._sum = 0.0
        self._rising_steps = 0  # The latest steps, since the cumulative sum left 0.

    @property
    def is_idle(self) -> bool:
        """Whether none of the kept steps had a request."""
        return not any(requests for _, requests in self._counts)

    def counts_between(self, first_step: int, last_step: int) -> RequestCounts:
        """Return the sum of the kept steps from `first_step` to `last_step`, both included."""
        oldest_step = self._step - len(self._counts) + 1
        return _total(list(self._counts)[max(0, first_step - oldest_step) : max(0, last_step + 1 - oldest_step)])

    def update(self, step: int, counts: RequestCounts) -> None:
        """Add the next step, and update `failure`."""
        self._step = step
        self._counts.append(counts)
        if len(self._healthy_counts) < MIN_HISTORY_STEPS or not _total(list(self._healthy_counts)).requests:
            self._healthy_counts.append(counts)
            return
        healthy_odds = self._healthy_odds()
        evidence = counts.errors * math.log(_FAILING_ODDS_RATIO) - counts.requests * math.log(
            (1 + _FAILING_ODDS_RATIO * healthy_odds) / (1 + healthy_odds)
        )
        # The upper bound lets a long failure end as quickly as a short one.
        self._sum = min(max(self._sum + evidence, 0.0), _ALARM_SUM)
        self._rising_steps += 1
        is_failing = self.failure is not None and not self.failure.has_ended
        if self._sum == 0 or self._rising_steps == HISTORY_STEPS:
            has_become_usual = self._sum > 0
            if has_become_usual or not is_failing:
                self._healthy_counts.extend(list(self._counts)[-self._rising_steps :])
            if self.failure is not None:
                self.failure.has_ended = True
            self._sum = 0.0
            self._rising_steps = 0
        elif self._sum == _ALARM_SUM or (is_failing and evidence > 0):
            self.failure = _Failure(onset=self._estimate_onset(healthy_odds), last_step=step)

    def _healthy_odds(self) -> float:
        errors, requests = _total(list(self._healthy_counts))
        return max(_MIN_HEALTHY_ODDS, errors / (requests - errors + 1))

    def _estimate_onset(self, healthy_odds: float) -> int:
        """Return the step since which a higher error rate explains the counts best."""
        errors, requests = np.cumsum(list(self._counts)[::-1][: self._rising_steps], axis=0).T
        healthy_rate = healthy_odds / (1 + healthy_odds)
        rates = np.maximum(errors / np.maximum(requests, 1), healthy_rate)
        log_ratios = xlogy(errors, rates / healthy_rate) + xlogy(requests - errors, (1 - rates) / (1 - healthy_rate))
        return self._step - int(np.argmax(log_ratios))


class _Link(NamedTuple):
    """A service of a chain, with the p-value of its link to the previous one. The first has the p-value 0."""

    service: str
    onset: int
    p_value: float


class CascadeDetector:
    """Monitors the errors of several services together, in steps of `step` seconds."""

    def __init__(self, metric: str, step: float = 10.0) -> None:
        self.metric = metric
        self.step = step
        self._services: dict[str, _Service] = {}
        self._step_number = -1

    def update(self, time: float, counts: Mapping[str, RequestCounts]) -> Signal | None:
        """Process the step that begins at `time`. A service that is missing from `counts` had no requests."""
        self._step_number += 1
        for name in counts.keys() - self._services.keys():
            self._services[name] = _Service()
        for name, service in self._services.items():
            service.update(self._step_number, counts.get(name, RequestCounts()))
        self._services = {name: service for name, service in self._services.items() if not service.is_idle}
        chain = self._longest_chain()
        return self._signal(time, chain) if chain else None

    def _longest_chain(self) -> list[_Link] | None:
        """Return the longest cascade whose last onset is recent, and among equals the one with the clearest order."""
        failures = {
            name: service.failure
            for name, service in self._services.items()
            if service.failure is not None and self._step_number - service.failure.onset < HISTORY_STEPS
        }
        recent = [name for name, failure in failures.items() if self._step_number - failure.onset <= MAX_LAG_STEPS]
        if len(failures) < MIN_PATH_LENGTH or not recent:
            return None
        chains: dict[str, list[_Link]] = {}
        for name in sorted(failures, key=lambda name: (failures[name].onset, name)):
            failure = failures[name]
            candidates = [[_Link(name, failure.onset, 0.0)]]
            for predecessor, chain in chains.items():
                earlier = failures[predecessor]
                if 0 < failure.onset - earlier.onset <= MAX_LAG_STEPS and earlier.last_step >= failure.onset:
                    p_value = _order_p_value(self._services[predecessor], earlier, self._services[name], failure)
                    if p_value < LINK_P_VALUE:
                        candidates.append([*chain, _Link(name, failure.onset, p_value)])
            chains[name] = max(candidates, key=_rank)
        best = max((chains[name] for name in sorted(recent)), key=_rank)
        return best if len(best) >= MIN_PATH_LENGTH else None

    def _signal(self, time: float, chain: list[_Link]) -> Signal:
        path = tuple(link.service for link in chain)
        lags = (
            f"{(link.onset - previous.onset) * self.step:g} s → {link.service}"
            for previous, link in itertools.pairwise(chain)
        )
        evidence: dict[str, float | str] = {
            "path": " → ".join(path),
            "lags": " → ".join([path[0], *lags]),
            "probability": max(link.p_value for link in chain),
            "services": len(path),
        }
        return Signal(
            type=AnomalyType.CASCADING_FAILURE,
            metric=self.metric,
            time=time + self.step,
            severity=ratio_severity(len(path)),
            evidence=evidence,
            since=time - (self._step_number - chain[0].onset) * self.step,
            affected=path,
        )


def _total(steps: list[RequestCounts]) -> RequestCounts:
    return RequestCounts(*map(sum, zip(*steps, strict=True)))


def _rank(chain: list[_Link]) -> tuple[int, float]:
    return len(chain), -max(link.p_value for link in chain)


def _order_p_value(leader: _Service, earlier: _Failure, follower: _Service, later: _Failure) -> float:
    """Return the probability that the follower has so few errors between the onsets, if both began to fail together.

    Given the margins of the table of errors by service and period, that number has Fisher's noncentral hypergeometric
    distribution. Its odds ratio allows for a change in the services' shares of the requests. The result is a mid-p
    value (H. Lancaster, JASA 56, 1961), since the exact test is very conservative for small counts.
    """
    periods = (earlier.onset, later.onset - 1), (later.onset, min(earlier.last_step, later.last_step))
    leader_between, leader_after = (leader.counts_between(*period) for period in periods)
    follower_between, follower_after = (follower.counts_between(*period) for period in periods)
    if not all(counts.requests for counts in (leader_between, leader_after, follower_between, follower_after)):
        return 1.0
    odds_ratio = (follower_between.requests / follower_after.requests) / (
        leader_between.requests / leader_after.requests
    )
    observed = round(follower_between.errors)
    follower_errors = observed + round(follower_after.errors)
    leader_errors = round(leader_between.errors + leader_after.errors)
    errors_between = observed + round(leader_between.errors)
    possible = np.arange(max(0, errors_between - leader_errors), min(follower_errors, errors_between) + 1)
    cells = (possible, follower_errors - possible, errors_between - possible, leader_errors - errors_between + possible)
    probabilities = softmax(possible * math.log(odds_ratio) - gammaln(np.array(cells) + 1).sum(axis=0))
    return float(probabilities[possible < observed].sum() + probabilities[possible == observed].sum() / 2)
