"""Collects the response baselines of a task on the leader, and delays the first fault until they exist.

A *response baseline* describes the good responses to the requests of an HTTP probe or load before the first fault (see
`raftchaos.probes.results.response_shapes`). It comes about in three steps:

1. The nodes send the shapes of good responses with their samples, and the leader merges them here.
2. Just before the first fault, the planner writes the result to the replicated log.
3. The nodes read it from there, and compare every later response with it (`raftchaos.probes.http.response_checks`).

A baseline therefore never contains a response under the task's faults, and outlives every process and node.
"""

from dataclasses import dataclass
from heapq import nlargest
from typing import Final

from raftchaos.experiments.reasons.observations import NoResponseBaseline, NotProbedYet
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.measurements.probe_failures import ProbeFailure, is_rate_limited_login
from raftchaos.probes.results.response_shapes import (
    MAX_DERIVED_TIMEOUT_SECONDS,
    ResponseBaseline,
    TaskBaselines,
    merge_baselines,
)
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.samples import LoadSource, ProbeSample, ProbeSource, TaskSample

_MIN_GOOD_RESPONSES: Final = 5
"""The number of good responses that a load needs before the first fault. A probe needs as many to count as healthy."""
_MAX_COLLECTION_SECONDS: Final = 10
"""A load with a low rate needs only as many good responses as it sends requests in this time, and at least one."""
_TIMEOUT_FACTOR: Final = 2
"""A timeout that is derived from the baseline leaves time to repeat all the work of a request once."""
_TIMEOUT_MARGIN_SECONDS: Final = 1.0
"""The time added to a derived timeout. A fast service thus gets about the default timeout of a probe."""
_FAILING_LOAD_TIMEOUT_MS: Final = 15_000
"""The time after which a load without any good response ends the task.

A probe of the load, and its write audit, give up sooner, because they can say more precisely what is wrong.
"""
RATE_LIMITED_LOAD_TIMEOUT_MS: Final = 55_000
"""How long the first fault waits for a load's rate-limited login. After a minute, the load would count as absent."""


@dataclass
class _Responses:
    """The responses to one probe or load so far."""

    request_count: int
    """The number of requests in the probe's or load's sequence, or 0 if it does not use HTTP."""
    shapes: ResponseBaseline = ()
    samples: int = 0
    good: int = 0
    first_failure_ms: int | None = None
    last_failure_ms: int = 0
    last_failure: ProbeFailure | None = None
    slowest_ms: tuple[int, ...] = ()
    """The two longest times of a good response, the longest first."""

    def add(self, sample: ProbeSample) -> None:
        """Count the responses of a sample, and merge their shapes."""
        total, bad = sample.counts[0]
        self.samples += 1
        self.good += total - bad
        if total > bad:
            self.slowest_ms = tuple(nlargest(2, (*self.slowest_ms, sample.duration_ms)))
        if bad or sample.failure:
            self.first_failure_ms = min(sample.at_ms, self.first_failure_ms or sample.at_ms)
            self.last_failure_ms = max(sample.at_ms, self.last_failure_ms)
            self.last_failure = sample.failure or self.last_failure
        # Space in the replicated state is reserved only for requests that exist.
        self.shapes = merge_baselines(self.shapes, sample.response_shapes or ())[: self.request_count]


class BaselineCollector:
    """The responses to the HTTP probes and loads of one task, before its first fault."""

    def __init__(self, orchestration: ResolvedOrchestration) -> None:
        self._orchestration = orchestration
        self._probes = [_Responses(probe.http_request_count) for probe in orchestration.steady_state]
        self._loads = [_Responses(load.http_request_count) for load in orchestration.load]

    def on_sample(self, task_sample: TaskSample) -> None:
        """Record a sample from before the first fault. Samples of other sources are ignored."""
        match task_sample.source:
            case ProbeSource(index) if index < len(self._probes):
                self._probes[index].add(task_sample.sample)
            case LoadSource(index) if index < len(self._loads):
                self._loads[index].add(task_sample.sample)

    def statuses(self) -> list[ExpectationStatus]:
        """Return a status for each probe and load whose baseline does not allow the first fault yet.

        A probe that must pass before the faults has a baseline as soon as it is healthy, so it needs no status here.
        Any other probe may fail before the faults, so any result is enough, unless its login is rate-limited.
        """
        statuses = []
        for probe, responses in zip(self._orchestration.steady_state, self._probes, strict=True):
            has_result = responses.samples and (responses.good or not is_rate_limited_login(responses.last_failure))
            if responses.request_count and ProbePhase.BEFORE not in probe.during and not has_result:
                statuses.append(ExpectationStatus(None, NotProbedYet(probe.name)))
        for load, responses in zip(self._orchestration.load, self._loads, strict=True):
            if responses.request_count and (status := _load_status(load, responses)):
                statuses.append(status)
        return statuses

    def baselines(self) -> TaskBaselines | None:
        """Return the baselines so far, or None if there has been no response from which to learn."""
        probes = tuple(responses.shapes for responses in self._probes)
        loads = tuple(responses.shapes for responses in self._loads)
        timeouts = {
            probe.name: _derive_timeout(probe, responses.slowest_ms)
            for probe, responses in zip(self._orchestration.steady_state, self._probes, strict=True)
            if probe.derives_timeout and responses.slowest_ms
        }
        return TaskBaselines(probes, loads, timeouts) if any(probes) or any(loads) or timeouts else None


def _derive_timeout(probe: ResolvedProbe, slowest_ms: tuple[int, ...]) -> float:
    """Return a probe's timeout in seconds, given its longest response times before the first fault."""
    # The very longest is left out if there are two, because it is often that of a cold cache.
    usual_seconds = min(slowest_ms) / 1000
    latency_limit_seconds: float = (probe.expect.get("maxLatencyMs") or 0) / 1000
    seconds = round(_TIMEOUT_FACTOR * usual_seconds + _TIMEOUT_MARGIN_SECONDS, 1)
    return min(max(seconds, latency_limit_seconds), MAX_DERIVED_TIMEOUT_SECONDS)


def _load_status(load: ResolvedLoad, responses: _Responses) -> ExpectationStatus | None:
    """Return why a load has no baseline, or None if it has one."""
    reachable_count = int(_MAX_COLLECTION_SECONDS * load.parameters.requests_per_second)
    required_count = max(1, min(_MIN_GOOD_RESPONSES, reachable_count))
    if responses.good >= required_count:
        return None
    reason = NoResponseBaseline(load.name, responses.good, responses.last_failure)
    failing_ms = 0 if responses.first_failure_ms is None else responses.last_failure_ms - responses.first_failure_ms
    is_rate_limited = is_rate_limited_login(responses.last_failure)
    timeout_ms = RATE_LIMITED_LOAD_TIMEOUT_MS if is_rate_limited else _FAILING_LOAD_TIMEOUT_MS
    has_given_up = not responses.good and failing_ms >= timeout_ms
    return ExpectationStatus(False if has_given_up else None, reason)
