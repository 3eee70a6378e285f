"""Detects cascading failures from the order in which services degrade and from their lagged correlations.

At each time step, every service reports a *degradation*: a measure of how badly it is doing, such as its error ratio or
the logarithm of its latency. A step is *degraded* if the robust z-score of this value is above 6. The z-score is based
on the median and the median absolute deviation of the service's history. The *onset* of a service is the first of two
consecutive degraded steps.

The *predecessors* of a degraded service are the services whose onset was at most 24 steps before its own. The service
is *linked* to the predecessor with which it correlates best. A link requires a Pearson correlation of at least 0.6
between the two standardized series, at a lag close to the time between the onsets. A chain of three or more linked
services is a cascade, and is reported as a path with its lags. Correlation does not prove causation, so the order of
the onsets is part of the evidence.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from raftchaos.analytics.anomalies.signal import Signal, ratio_severity
from raftchaos.analytics.results.views import AnomalyType
from raftchaos.analytics.series import MAD_TO_SIGMA, Floats

HISTORY_STEPS: Final = 120
MIN_HISTORY_STEPS: Final = 30
"""The steps of history that a service needs before it can have an onset or be correlated."""
ONSET_Z_SCORE: Final = 6.0
MAX_LAG_STEPS: Final = 24
"""The longest time between the onsets of linked services.

A service's onset is also cleared after this many consecutive steps that are not degraded.
"""
MIN_CORRELATION: Final = 0.6
MIN_PATH_LENGTH: Final = 3
CORRELATION_TOLERANCE: Final = 0.1
"""Among predecessors whose correlation is this close to the best, the one with the shortest lag is chosen."""
CORRELATION_STEPS: Final = 60
"""The number of latest steps over which correlations are computed."""
BASELINE_REFRESH_STEPS: Final = 6
"""The interval at which the median and the spread of a healthy service are recomputed."""
MAX_SERVICES: Final = 500
"""At this limit, new services are ignored. A service is dropped after `HISTORY_STEPS` steps without a value."""
_LAG_TOLERANCE_STEPS: Final = 2
"""Correlations are computed for the lags within this distance of the difference between two onsets."""
_RECHECK_STEPS: Final = range(3, 13)
"""The search for a cascade runs at each new onset, and is repeated while the onset's age in steps is in this range."""


@dataclass(slots=True)
class _Service:
    values: deque[float] = field(default_factory=lambda: deque(maxlen=HISTORY_STEPS))
    degraded_steps: int = 0
    degraded_since: int = 0
    """The first of the current consecutive degraded steps."""
    normal_steps: int = 0
    missing_steps: int = 0
    onset: int | None = None
    median: float = 0.0
    spread: float = 1.0


@dataclass(frozen=True, slots=True)
class _Link:
    predecessor: str
    lag: int
    correlation: float


class CascadeDetector:
    """Monitors many services or nodes together, in steps of `step` seconds.

    A service needs 30 steps of history before it can be part of a cascade.
    """

    def __init__(self, metric: str, step: float = 10.0) -> None:
        self.metric = metric
        self.step = step
        self._services: dict[str, _Service] = {}
        self._step_index = -1

    def update(self, time: float, degradation: Mapping[str, float]) -> Signal | None:
        """Process the step that begins at `time`.

        `degradation` maps service names to values. If a service's value is missing or NaN, its previous value is used.
        """
        self._step_index += 1
        has_new_onset = False
        self._services = {
            name: service for name, service in self._services.items() if service.missing_steps < HISTORY_STEPS
        }
        for name in degradation.keys() - self._services.keys():
            if len(self._services) < MAX_SERVICES:
                self._services[name] = _Service(
                    deque([math.nan] * min(self._step_index, HISTORY_STEPS), maxlen=HISTORY_STEPS)
                )
        for name, service in self._services.items():
            value = degradation.get(name, math.nan)
            service.missing_steps = service.missing_steps + 1 if math.isnan(value) else 0
            has_new_onset |= self._update_service(service, value)
        has_recent_onset = any(
            service.onset is not None and self._step_index - service.onset in _RECHECK_STEPS
            for service in self._services.values()
        )
        if not (has_new_onset or has_recent_onset):
            return None
        path, links = self._longest_path()
        if len(path) < MIN_PATH_LENGTH:
            return None
        return self._signal(time, path, links)

    def _update_service(self, service: _Service, value: float) -> bool:
        """Add a value to a service's history, and return whether it confirms an onset."""
        history = [past_value for past_value in service.values if not math.isnan(past_value)]
        is_measured = not math.isnan(value)
        if not is_measured and history:
            value = history[-1]
        service.values.append(value)
        if math.isnan(value) or len(history) < MIN_HISTORY_STEPS:
            return False
        is_healthy = service.onset is None and service.degraded_steps == 0
        is_refresh_due = len(history) == MIN_HISTORY_STEPS or self._step_index % BASELINE_REFRESH_STEPS == 0
        if is_healthy and is_refresh_due:
            service.median = float(np.median(history))
            deviation = MAD_TO_SIGMA * float(np.median(np.abs(np.array(history) - service.median)))
            # The lower bounds keep a nearly constant history from turning every small change into an onset.
            service.spread = max(deviation, 0.05 * abs(service.median), 1e-3)
        if (value - service.median) / service.spread > ONSET_Z_SCORE:
            if service.degraded_steps == 0:
                service.degraded_since = self._step_index
            # A value that was carried forward is not counted, so one bad value followed by gaps is not an onset.
            if is_measured:
                service.degraded_steps += 1
            service.normal_steps = 0
        else:
            service.degraded_steps = 0
            service.normal_steps += 1
        if service.onset is not None and (
            service.normal_steps >= MAX_LAG_STEPS or self._step_index - service.onset >= HISTORY_STEPS
        ):
            service.onset = None
            service.degraded_steps = 0
        if service.onset is None and service.degraded_steps >= 2:
            service.onset = service.degraded_since
            return True
        return False

    def _longest_path(self) -> tuple[list[str], dict[str, _Link]]:
        """Return the longest chain of linked services, and the link of each service to its predecessor."""
        onsets = sorted((service.onset, name) for name, service in self._services.items() if service.onset is not None)
        links: dict[str, _Link] = {}
        chain_lengths: dict[str, int] = {}
        standardized = {name: self._standardize(name) for _, name in onsets}
        for onset, name in onsets:
            candidates = [
                (candidate, onset - candidate_onset)
                for candidate_onset, candidate in onsets
                if 0 < onset - candidate_onset <= MAX_LAG_STEPS
            ]
            candidate_links = _find_links(standardized, name, candidates)
            chain_lengths[name] = 1
            if candidate_links:
                best_correlation = max(link.correlation for link in candidate_links)
                best_links = [
                    link for link in candidate_links if link.correlation >= best_correlation - CORRELATION_TOLERANCE
                ]
                links[name] = min(best_links, key=lambda link: link.lag)
                chain_lengths[name] = chain_lengths[links[name].predecessor] + 1
        if not chain_lengths:
            return [], {}
        path = [max(chain_lengths, key=lambda name: chain_lengths[name])]
        while path[0] in links:
            path.insert(0, links[path[0]].predecessor)
        return path, links

    def _standardize(self, name: str) -> Floats:
        """Return a service's robust z-scores on a signed log scale, so that extreme values do not dominate."""
        service = self._services[name]
        z_scores = (np.array(service.values) - service.median) / service.spread
        compressed: Floats = np.sign(z_scores) * np.log1p(np.abs(z_scores))
        return compressed

    def _signal(self, time: float, path: list[str], links: dict[str, _Link]) -> Signal:
        parts = [path[0], *(f"{links[name].lag * self.step:g} s → {name}" for name in path[1:])]
        onsets = [onset for name in path if (onset := self._services[name].onset) is not None]
        evidence: dict[str, float | str] = {
            "path": " → ".join(path),
            "lags": " → ".join(parts),
            "weakestCorrelation": round(min(links[name].correlation for name in path[1:]), 3),
            "services": len(path),
        }
        since = time - (self._step_index - min(onsets)) * self.step
        return Signal(
            type=AnomalyType.CASCADING_FAILURE,
            metric=self.metric,
            time=time + self.step,
            severity=ratio_severity(len(path)),
            evidence=evidence,
            since=since,
            affected=tuple(path),
        )


def _find_links(
    standardized: Mapping[str, Floats], follower: str, candidates: Sequence[tuple[str, int]]
) -> list[_Link]:
    """Return a link to each candidate that `follower` is correlated with, at the lag with the highest correlation.

    Args:
        standardized: The standardized history of each degraded service.
        follower: The service for which to find links.
        candidates: The services with an earlier onset, each with the number of steps between the two onsets.
    """
    follower_window = standardized[follower][-CORRELATION_STEPS:]
    pairs = [
        (candidate, lag)
        for candidate, onset_lag in candidates
        for lag in range(max(1, onset_lag - _LAG_TOLERANCE_STEPS), onset_lag + _LAG_TOLERANCE_STEPS + 1)
        if len(follower_window) == CORRELATION_STEPS and len(standardized[candidate]) >= CORRELATION_STEPS + lag
    ]
    if not pairs:
        return []

    # Compute all Pearson correlations at once, skipping gaps. The arrays have the shape (pairs, CORRELATION_STEPS).
    candidate_windows = np.stack([standardized[candidate][-CORRELATION_STEPS - lag : -lag] for candidate, lag in pairs])
    valid = ~(np.isnan(candidate_windows) | np.isnan(follower_window))
    count = np.maximum(valid.sum(axis=1, keepdims=True), 1)
    x = np.where(valid, candidate_windows, 0.0)
    y = np.where(valid, follower_window, 0.0)
    x = np.where(valid, x - x.sum(axis=1, keepdims=True) / count, 0.0)
    y = np.where(valid, y - y.sum(axis=1, keepdims=True) / count, 0.0)
    scale = np.sqrt((x**2).sum(axis=1) * (y**2).sum(axis=1))
    correlations = np.divide((x * y).sum(axis=1), scale, out=np.zeros(len(pairs)), where=scale > 0)

    best: dict[str, _Link] = {}
    valid_steps = valid.sum(axis=1).tolist()
    for (candidate, lag), correlation, steps in zip(pairs, correlations.tolist(), valid_steps, strict=True):
        is_link = steps >= MIN_HISTORY_STEPS and correlation >= MIN_CORRELATION
        if is_link and (candidate not in best or correlation > best[candidate].correlation):
            best[candidate] = _Link(candidate, lag, correlation)
    return list(best.values())
