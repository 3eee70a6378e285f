"""Summarizes the state of a search for weak spots, for display to users.

A *weak spot* is a minimal set of faults that breaks a service. Faults are injected by proxies. The search marks single
requests (*trials*) with a *token* that names the faults to inject, and the service propagates the token in a header. A
*global fault* needs no token, and affects all requests while it is active.

*Controls* are trials without faults, and an endpoint's *baseline* is what its controls measure. *Non-participants* are
requests without a token. A set of faults *holds* if it is proven harmless, and is *open* while it needs more trials.

The summary has three parts:

- The *cells*. Each is the result for one fault or one pair of faults.
- The *reach*, which says for each proxy whether the header arrives there.
- The *load amplifications*, which are the faults that multiply retries or concurrent requests.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile
from math import comb, sqrt
from statistics import median
from typing import Final

from raftchaos.core.evaluation.paired_test import successes_needed
from raftchaos.core.explore.baseline import INITIAL_CONTROLS
from raftchaos.core.explore.checkpoint import ProxyTotals
from raftchaos.core.explore.endpoint import EndpointState
from raftchaos.core.explore.evidence import SCREENING_TRIALS, SetEvidence
from raftchaos.core.explore.fault_sets import SearchSpace
from raftchaos.core.explore.request_rates import MIN_PARTICIPANT_RATE
from raftchaos.model.explore.findings import (
    FaultSet,
    FaultSetResult,
    FaultSetState,
    Findings,
    HeaderPropagation,
    LoadAmplification,
    ProxyReach,
    UndecidedReason,
    WeakSpot,
    fault_sets_to_settle,
)

_TOKENS_INVISIBLE: Final = (HeaderPropagation.DROPPED, HeaderPropagation.REWRITTEN, HeaderPropagation.NOT_HTTP)
"""The conditions under which a proxy cannot see trial tokens."""
_STATE_PRECEDENCE: Final = (
    FaultSetState.NEVER_TOGETHER,
    FaultSetState.HELD,
    FaultSetState.UNDECIDED,
    FaultSetState.OPEN,
)
"""If a set has different states at different endpoints, its cell shows the one that comes last here."""

# The header counts as sometimes lost on the way to a proxy if the proxy gets too many requests without a token. These
# constants are the tolerances of that check.
_LOSS_STANDARD_DEVIATIONS: Final = 3
_LOSS_TOLERANCE_REQUESTS: Final = 5
_LOSS_TOLERANCE_SHARE: Final = 0.1

# The thresholds for reporting a load amplification.
_MIN_AMPLIFICATION_SAMPLES: Final = 2
_MIN_AMPLIFICATION_DELAY_MS: Final = 20
_MIN_RETRY_FACTOR: Final = 1.5
_MIN_CONCURRENCY_FACTOR: Final = 2

# The limits for listing the endpoints that were not searched.
_MIN_REQUESTS_TO_LIST: Final = 3
_MAX_LISTED_ENDPOINTS: Final = 4

# These are the assumptions behind the estimate of the remaining time.
_TYPICAL_FAULTS_PER_TRIAL: Final = 4
_USEFUL_SHARE_OF_SETS: Final = 0.6
"""The share of a trial's single faults and pairs that still need evidence."""
_TRIAL_OVERHEAD: Final = 1.2
_SMOOTHING_TRIALS: Final = 4
"""The number added to both counts in the ratio of issued trials to useful trials, to keep small samples stable."""


def header_reach(
    space: SearchSpace, totals_by_proxy: Mapping[str, ProxyTotals], endpoints: Sequence[EndpointState]
) -> tuple[ProxyReach, ...]:
    """Return how well the trial header propagates to each proxy. This is meaningful only after enough trials."""
    reach_per_proxy = []
    for proxy in space.faults_by_proxy:
        totals = totals_by_proxy.get(proxy, ProxyTotals())
        if not totals.requests:
            propagation = HeaderPropagation.NOT_HTTP if totals.other_protocols else HeaderPropagation.UNUSED
        elif not totals.with_token:
            propagation = HeaderPropagation.REWRITTEN if totals.with_altered_token else HeaderPropagation.DROPPED
        else:
            propagation = (
                HeaderPropagation.SOMETIMES if _loses_header(proxy, totals, endpoints) else HeaderPropagation.ARRIVES
            )
        reach_per_proxy.append(ProxyReach(proxy, propagation, totals.requests, totals.with_token, totals.grpc_calls))
    return tuple(reach_per_proxy)


def _loses_header(proxy: str, totals: ProxyTotals, endpoints: Sequence[EndpointState]) -> bool:
    """Return whether a proxy gets more requests without a token than the non-participants can account for."""
    if not totals.with_altered_token and any(
        endpoint.breaker.is_confirmed and proxy not in endpoint.baseline.initial_reach for endpoint in endpoints
    ):
        # A circuit breaker in the service opened and sent non-participants to this proxy, which is a fallback that
        # requests did not reach at first. The trials of that period were discarded, so the baseline cannot account for
        # those requests.
        return False
    expected_without_token = variance = 0.0
    for baseline in (endpoint.baseline for endpoint in endpoints):
        controls = max(1, baseline.controls)
        calls = baseline.calls.get(proxy, 0)
        share_not_reaching = 1 - baseline.controls_reaching.get(proxy, 0) / controls
        expected_without_token += baseline.non_participants * calls / controls
        variance += (baseline.non_participants / controls) ** 2 * (calls * share_not_reaching + 1)
    unexplained = totals.requests - totals.with_token - expected_without_token
    lower_bound = unexplained - _LOSS_STANDARD_DEVIATIONS * sqrt(variance)
    return (
        max(lower_bound, totals.with_altered_token) > _LOSS_TOLERANCE_REQUESTS + _LOSS_TOLERANCE_SHARE * totals.requests
    )


def build_fault_set_results(
    space: SearchSpace,
    endpoints: Sequence[EndpointState],
    spots: Sequence[WeakSpot],
    counts_by_suspected_set: Mapping[FaultSet, tuple[int, int]],
    propagation_by_proxy: Mapping[str, HeaderPropagation],
    has_ended: bool,
) -> Iterator[FaultSetResult]:
    """Yield the cell of each fault and pair that needs a result.

    Args:
        space: The candidate faults, and the results that apply to all endpoints.
        endpoints: All known endpoints.
        spots: The confirmed weak spots.
        counts_by_suspected_set: The suspected weak spots, each with its numbers of requests and failures.
        propagation_by_proxy: How the header propagates to each proxy. Empty if that is not known yet.
        has_ended: Whether the search is complete, so that no set is open any longer.
    """
    # `at_once` is the maximum number of faults in a weak spot.
    max_size = min(2, space.exploration.at_once)
    evidence_by_set: dict[FaultSet, list[tuple[EndpointState, SetEvidence]]] = {}
    for endpoint in endpoints:
        for faults, evidence in _evidence_up_to(endpoint, max_size):
            evidence_by_set.setdefault(faults, []).append((endpoint, evidence))
    # A weak spot's first *arm* holds the counts of the requests that had all of its faults.
    arm_by_weak_spot = {spot.faults: spot.arms[0] for spot in spots}
    for faults in (cell.faults for cell in fault_sets_to_settle(space.exploration, Findings(weak_spots=tuple(spots)))):
        if faults in arm_by_weak_spot:
            yield FaultSetResult(
                faults, FaultSetState.BROKEN, arm_by_weak_spot[faults].requests, arm_by_weak_spot[faults].failed
            )
        elif space.suspicious_sets.matches(faults):
            yield FaultSetResult(
                faults,
                FaultSetState.UNDECIDED,
                *_total_counts(evidence_by_set.get(faults, ())),
                UndecidedReason.ERROR_TEXT,
            )
        elif faults in counts_by_suspected_set and not has_ended:
            yield FaultSetResult(faults, FaultSetState.SUSPECTED, *counts_by_suspected_set[faults])
        elif faults in evidence_by_set:
            yield _merge_endpoints(faults, evidence_by_set[faults], has_ended)
        elif propagation_by_proxy:
            yield _unexamined_cell(space, faults, propagation_by_proxy)


def _evidence_up_to(endpoint: EndpointState, max_size: int) -> Iterator[tuple[FaultSet, SetEvidence]]:
    """Yield each set of up to `max_size` faults at an endpoint, with its evidence.

    The evidence is empty while the endpoint's baseline is still being measured.
    """
    if endpoint.baseline.controls < INITIAL_CONTROLS:
        small_sets = takewhile(lambda faults: len(faults) <= max_size, endpoint.call_graph.feasible_sets())
        return ((faults, SetEvidence()) for faults in small_sets)
    return ((faults, evidence) for faults, evidence in endpoint.evidence.items() if len(faults) <= max_size)


def _total_counts(results: Sequence[tuple[EndpointState, SetEvidence]]) -> tuple[int, int]:
    """Return how many requests reached all of a set's proxies, and how many of them failed, over all endpoints."""
    return sum(evidence.touched_count for _, evidence in results), sum(evidence.failed for _, evidence in results)


def downgrade_if_ineffective(injection_counts: Mapping[int, tuple[int, int]], cell: FaultSetResult) -> FaultSetResult:
    """Turn a held cell into an undecided one if one of its faults affected at most half of the requests that had it.

    `injection_counts` holds, for each fault, the number of effects and the number of completed requests. `cell.touched`
    is the number of requests that reached all proxies of the cell's faults.
    """
    counts = (injection_counts.get(fault, (0, 0)) for fault in cell.faults)
    if cell.state is FaultSetState.HELD and any(
        2 * effects <= completed_requests for effects, completed_requests in counts
    ):
        return FaultSetResult(
            cell.faults, FaultSetState.UNDECIDED, cell.touched, cell.failed, UndecidedReason.NO_EFFECT
        )
    return cell


def _merge_endpoints(
    faults: FaultSet, results: list[tuple[EndpointState, SetEvidence]], has_ended: bool
) -> FaultSetResult:
    """Combine a set's evidence from all endpoints into one cell.

    An endpoint that often fails without faults is ignored, unless the set holds there or all endpoints are like that.
    """
    relevant_results = [
        (endpoint, evidence) for endpoint, evidence in results if evidence.holds or not endpoint.baseline.is_unhealthy
    ]
    relevant_results = relevant_results or results
    cell_state = _STATE_PRECEDENCE[0]
    reason = UndecidedReason.NONE
    for endpoint, evidence in relevant_results:
        if evidence.holds:
            state = FaultSetState.HELD
        elif not has_ended and not endpoint.baseline.is_unhealthy and endpoint.is_open(faults, evidence):
            state = FaultSetState.OPEN
        elif evidence.is_unreachable and evidence.reason_to_stop(endpoint.is_noisy):
            state = FaultSetState.NEVER_TOGETHER
        else:
            state = FaultSetState.UNDECIDED
            if reason in (UndecidedReason.NONE, UndecidedReason.RARE):
                reason = endpoint.undecided_reason(evidence)
        cell_state = max(cell_state, state, key=_STATE_PRECEDENCE.index)
    if cell_state is FaultSetState.NEVER_TOGETHER and len(faults) == 1:
        # `NEVER_TOGETHER` means that no request uses all of a set's proxies. That is wrong for a single fault here,
        # because requests without faults have reached its proxy.
        return FaultSetResult(faults, FaultSetState.UNDECIDED, 0, 0, UndecidedReason.RARE)
    return FaultSetResult(
        faults,
        cell_state,
        *_total_counts(relevant_results),
        reason if cell_state is FaultSetState.UNDECIDED else UndecidedReason.NONE,
    )


def _unexamined_cell(
    space: SearchSpace, faults: FaultSet, propagation_by_proxy: Mapping[str, HeaderPropagation]
) -> FaultSetResult:
    """Return the cell of a set that no endpoint examines.

    The set is undecided if requests might use its proxies without the search noticing. That is possible if tokens do
    not arrive at one of the proxies, or if all of the set's faults are global.
    """
    tokens_invisible = any(
        fault not in space.global_faults and propagation_by_proxy[space.proxy_by_fault[fault]] in _TOKENS_INVISIBLE
        for fault in faults
    )
    has_unused_proxy = any(
        propagation_by_proxy[space.proxy_by_fault[fault]] is HeaderPropagation.UNUSED for fault in faults
    )
    if not has_unused_proxy and (tokens_invisible or space.global_faults.issuperset(faults)):
        return FaultSetResult(faults, FaultSetState.UNDECIDED, 0, 0, UndecidedReason.RARE)
    return FaultSetResult(faults, FaultSetState.NEVER_TOGETHER, 0, 0)


def with_usage_count(space: SearchSpace, endpoints: Sequence[EndpointState], cell: FaultSetResult) -> FaultSetResult:
    """Return an open cell updated with the number of requests that reached its proxies. Other cells are unchanged.

    This function is for a search that only observes traffic and injects no faults.
    """
    if cell.state is not FaultSetState.OPEN:
        return cell
    proxies = [space.proxy_by_fault[fault] for fault in cell.faults if fault not in space.global_faults]
    # `touched_by(())` selects all trials in the history.
    count = sum(endpoint.history.count_reaching(endpoint.history.touched_by(()), proxies) for endpoint in endpoints)
    return FaultSetResult(cell.faults, FaultSetState.OPEN if count else FaultSetState.NEVER_TOGETHER, count, 0)


def find_load_amplifications(space: SearchSpace, endpoints: Sequence[EndpointState]) -> Iterator[LoadAmplification]:
    """Yield the faults that cause retries at their proxy, multiply the concurrent requests, or cause long waits.

    By Little's law, the number of concurrent requests grows in proportion to their duration.
    """
    weighted_baselines = [(endpoint.baseline, _request_count(endpoint)) for endpoint in endpoints]
    total_normal_ms = sum(weight * baseline.median_ms for baseline, weight in weighted_baselines)
    # The `calls_*` variables count the calls to the proxy per request, without and with the fault. They are taken from
    # the endpoint at which the fault multiplies the calls most.
    for fault, proxy in enumerate(space.proxy_by_fault):
        calls_without = calls_with = 1.0
        total_extra_ms = wait_ms = 0.0
        for baseline, weight in weighted_baselines:
            samples = baseline.solo_samples.get(fault, ())
            controls_reaching = baseline.controls_reaching.get(proxy, 0)
            if len(samples) < _MIN_AMPLIFICATION_SAMPLES:
                continue
            normal_calls = baseline.calls[proxy] / controls_reaching if controls_reaching else 1.0
            faulty_calls = median(calls for _, calls in samples)
            if faulty_calls / normal_calls > calls_with / calls_without or calls_with == calls_without:
                calls_without = normal_calls
                calls_with = max(normal_calls, faulty_calls)
            # Use the lower quartile, because on a busy machine any request may be slow regardless of the fault.
            delay_ms = sorted(added_ms for added_ms, _ in samples)[len(samples) // 4]
            if delay_ms >= _MIN_AMPLIFICATION_DELAY_MS:
                affected_share = 1.0 if fault in space.global_faults else controls_reaching / baseline.controls
                total_extra_ms += weight * affected_share * baseline.extra_ms(fault)
                if 2 * affected_share * delay_ms >= baseline.median_ms:
                    wait_ms = max(wait_ms, affected_share * delay_ms)
        concurrency_factor = 1 + total_extra_ms / total_normal_ms if total_normal_ms else 1.0
        amplification = LoadAmplification(
            fault, round(calls_without, 1), round(float(calls_with), 1), round(concurrency_factor, 1), round(wait_ms, 1)
        )
        causes_retries = calls_with >= _MIN_RETRY_FACTOR * calls_without
        if causes_retries or concurrency_factor >= _MIN_CONCURRENCY_FACTOR or amplification.may_exhaust_pools:
            yield amplification


def _request_count(endpoint: EndpointState) -> int:
    """Return the number of an endpoint's requests that were assigned no faults."""
    return endpoint.baseline.non_participants + endpoint.baseline.controls


def unsearched_endpoints(endpoints: Sequence[EndpointState]) -> tuple[str, ...]:
    """Return the names of the busiest endpoints that get no faults, ignoring those with very few requests."""
    skipped_endpoints = [
        endpoint
        for endpoint in endpoints
        if not endpoint.accepts_faults and _request_count(endpoint) >= _MIN_REQUESTS_TO_LIST
    ]
    skipped_endpoints.sort(key=_request_count, reverse=True)
    return tuple(endpoint.name for endpoint in skipped_endpoints[:_MAX_LISTED_ENDPOINTS])


def unsearched_share(endpoints: Sequence[EndpointState], requests: int, participants: int) -> float:
    """Return the share of all requests that went to endpoints without a baseline, including untracked endpoints.

    `requests` is the number of all requests, and `participants` is the number of those that became trials.
    """
    covered_requests = sum(
        endpoint.baseline.non_participants for endpoint in endpoints if endpoint.baseline.controls >= INITIAL_CONTROLS
    )
    return round(max(0, requests - participants - covered_requests) / max(1, requests), 2)


def estimate_remaining_seconds(space: SearchSpace, endpoints: Sequence[EndpointState]) -> float | None:
    """Estimate the time until no set is open, or return None if that is unknown.

    Endpoints are searched in parallel, but only one global fault is active at a time. The estimate therefore takes the
    slowest endpoint under each global fault, and adds up these times.
    """
    slowest_seconds: dict[int | None, float] = {}
    for endpoint in endpoints:
        if (
            endpoint.baseline.controls < INITIAL_CONTROLS
            or endpoint.baseline.is_unhealthy
            or endpoint.participant_rate < MIN_PARTICIPANT_RATE
        ):
            continue
        needed_trials: dict[int | None, list[float]] = {}
        for faults, evidence in endpoint.evidence.items():
            if endpoint.is_open(faults, evidence):
                successes = (
                    SCREENING_TRIALS if len(faults) > 2 else successes_needed(evidence.e_value, space.hold_threshold)
                )
                trials = (
                    successes
                    * (evidence.issued_count + _SMOOTHING_TRIALS)
                    / (evidence.touched_count + _SMOOTHING_TRIALS)
                )
                needed_trials.setdefault(space.global_fault_in(faults), []).append(trials)
        trial_size = (
            min(_TYPICAL_FAULTS_PER_TRIAL, len(endpoint.call_graph.routes)) if space.exploration.at_once > 1 else 1
        )
        sets_per_trial = _USEFUL_SHARE_OF_SETS * (trial_size + comb(trial_size, 2))
        for global_fault, trial_counts in needed_trials.items():
            total_trials = _TRIAL_OVERHEAD * max(*trial_counts, sum(trial_counts) / max(1.0, sets_per_trial))
            seconds = total_trials / endpoint.participant_rate
            slowest_seconds[global_fault] = max(slowest_seconds.get(global_fault, 0.0), seconds)
    return float(round(sum(slowest_seconds.values()))) if slowest_seconds else None
