"""Summarizes the state of a search for weak spots for its users.

A *weak spot* is a minimal set of faults that breaks a service, and a *global fault* affects all requests while it is
active. The search marks single requests (*trials*) with a token in a header, which names the faults to inject. *Control
trials* get no faults, and *non-participants* get no token. A set of faults *holds* if it is proven harmless, and is
*open* while it needs more trials.

The summary has three parts. A *cell* is the result of one fault or one pair of faults. The *reach* says, for each
proxy, whether the header with the trial token arrives there. A *load amplification*, or *strain*, is a fault that
multiplies retries or concurrent requests.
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

# A proxy is reported to lose the header if it gets more unexplained requests than these tolerances allow.
_LOSS_STANDARD_DEVIATIONS: Final = 3
_LOSS_TOLERANCE_REQUESTS: Final = 5
_LOSS_TOLERANCE_SHARE: Final = 0.1

_MIN_STRAIN_SAMPLES: Final = 2
_MIN_STRAIN_DELAY_MS: Final = 20
_MIN_RETRY_FACTOR: Final = 1.5
_MIN_CONCURRENCY_FACTOR: Final = 2

_MIN_REQUESTS_TO_LIST: Final = 3
_MAX_LISTED_ENDPOINTS: Final = 4

# These are the assumptions behind the estimate of the remaining time.
_TYPICAL_FAULTS_PER_TRIAL: Final = 4
_USEFUL_SHARE_OF_SETS: Final = 0.6
_TRIAL_OVERHEAD: Final = 1.2
_SMOOTHING_TRIALS: Final = 4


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
        # An open circuit breaker sent non-participants to this fallback proxy. The trials of that period were
        # discarded, so the baseline cannot account for those requests.
        return False
    expected = variance = 0.0
    for baseline in (endpoint.baseline for endpoint in endpoints):
        controls = max(1, baseline.controls)
        calls = baseline.calls.get(proxy, 0)
        share_not_reaching = 1 - baseline.controls_reaching.get(proxy, 0) / controls
        expected += baseline.non_participants * calls / controls
        variance += (baseline.non_participants / controls) ** 2 * (calls * share_not_reaching + 1)
    unexplained = totals.requests - totals.with_token - expected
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
        space: The search space.
        endpoints: All known endpoints.
        spots: The confirmed weak spots.
        counts_by_suspected_set: The sets under test, each with its numbers of requests and failures.
        propagation_by_proxy: How the header propagates to each proxy. Empty if that is not known yet.
        has_ended: Whether the search is complete, so that no set is open any longer.
    """
    max_size = min(2, space.exploration.at_once)
    evidence_by_set: dict[FaultSet, list[tuple[EndpointState, SetEvidence]]] = {}
    for endpoint in endpoints:
        for faults, evidence in _evidence_up_to(endpoint, max_size):
            evidence_by_set.setdefault(faults, []).append((endpoint, evidence))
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
    """Return an endpoint's sets of up to `max_size` faults, with empty evidence if it has had no faults yet."""
    if endpoint.baseline.controls < INITIAL_CONTROLS:
        small_sets = takewhile(lambda faults: len(faults) <= max_size, endpoint.call_graph.feasible_sets())
        return ((faults, SetEvidence()) for faults in small_sets)
    return ((faults, evidence) for faults, evidence in endpoint.evidence.items() if len(faults) <= max_size)


def _total_counts(results: Sequence[tuple[EndpointState, SetEvidence]]) -> tuple[int, int]:
    """Return how many requests reached all of a set's faults and how many failed, summed over the endpoints."""
    return sum(evidence.touched_count for _, evidence in results), sum(evidence.failed for _, evidence in results)


def downgrade_if_ineffective(injection_counts: Mapping[int, tuple[int, int]], cell: FaultSetResult) -> FaultSetResult:
    """Turn a held cell into an undecided one if some fault had an effect on at most half of its requests."""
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
    """Combine a set's evidence at all endpoints. Unhealthy endpoints count only if there is no healthy one."""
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
        # The fault's proxy is in use, because requests without faults have reached it.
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
    """Return a cell with the number of requests that reached its proxies, for a search that injects no faults."""
    if cell.state is not FaultSetState.OPEN:
        return cell
    proxies = [space.proxy_by_fault[fault] for fault in cell.faults if fault not in space.global_faults]
    count = sum(endpoint.history.count_reaching(endpoint.history.touched_by(()), proxies) for endpoint in endpoints)
    return FaultSetResult(cell.faults, FaultSetState.OPEN if count else FaultSetState.NEVER_TOGETHER, count, 0)


def find_load_amplifications(space: SearchSpace, endpoints: Sequence[EndpointState]) -> Iterator[LoadAmplification]:
    """Yield the faults that multiply the calls to their proxy or the concurrent requests, or cause long waits.

    By Little's law, the number of concurrent requests grows in proportion to their duration.
    """
    weighted_baselines = [(endpoint.baseline, _request_count(endpoint)) for endpoint in endpoints]
    total_normal_ms = sum(weight * baseline.median_ms for baseline, weight in weighted_baselines)
    for fault, proxy in enumerate(space.proxy_by_fault):
        calls_without = calls_with = 1.0  # These are taken from the endpoint with the highest ratio.
        total_extra_ms = wait_ms = 0.0
        for baseline, weight in weighted_baselines:
            samples = baseline.solo_samples.get(fault, ())
            controls_reaching = baseline.controls_reaching.get(proxy, 0)
            if len(samples) < _MIN_STRAIN_SAMPLES:
                continue
            normal_calls = baseline.calls[proxy] / controls_reaching if controls_reaching else 1.0
            faulty_calls = median(calls for _, calls in samples)
            if faulty_calls / normal_calls > calls_with / calls_without or calls_with == calls_without:
                calls_without = normal_calls
                calls_with = max(normal_calls, faulty_calls)
            # The lower quartile is robust on a busy machine, where any request may be slow, including the controls.
            delay_ms = sorted(added_ms for added_ms, _ in samples)[len(samples) // 4]
            if delay_ms >= _MIN_STRAIN_DELAY_MS:
                share = 1.0 if fault in space.global_faults else controls_reaching / baseline.controls
                total_extra_ms += weight * share * baseline.extra_ms(fault)
                if 2 * share * delay_ms >= baseline.median_ms:
                    wait_ms = max(wait_ms, share * delay_ms)
        concurrency_factor = 1 + total_extra_ms / total_normal_ms if total_normal_ms else 1.0
        amplification = LoadAmplification(
            fault, round(calls_without, 1), round(float(calls_with), 1), round(concurrency_factor, 1), round(wait_ms, 1)
        )
        causes_retries = calls_with >= _MIN_RETRY_FACTOR * calls_without
        if causes_retries or concurrency_factor >= _MIN_CONCURRENCY_FACTOR or amplification.may_exhaust_pools:
            yield amplification


def _request_count(endpoint: EndpointState) -> int:
    """Return the number of an endpoint's requests that had no faults of their own."""
    return endpoint.baseline.non_participants + endpoint.baseline.controls


def unsearched_endpoints(endpoints: Sequence[EndpointState]) -> tuple[str, ...]:
    """Return the names of the busiest endpoints that get no faults, ignoring those with only stray requests."""
    skipped_endpoints = [
        endpoint
        for endpoint in endpoints
        if not endpoint.accepts_faults and _request_count(endpoint) >= _MIN_REQUESTS_TO_LIST
    ]
    skipped_endpoints.sort(key=_request_count, reverse=True)
    return tuple(endpoint.name for endpoint in skipped_endpoints[:_MAX_LISTED_ENDPOINTS])


def unsearched_share(endpoints: Sequence[EndpointState], requests: int, participants: int) -> float:
    """Return the share of all requests that went to endpoints without a baseline, including unknown endpoints."""
    covered_requests = sum(
        endpoint.baseline.non_participants for endpoint in endpoints if endpoint.baseline.controls >= INITIAL_CONTROLS
    )
    return round(max(0, requests - participants - covered_requests) / max(1, requests), 2)


def estimate_remaining_seconds(space: SearchSpace, endpoints: Sequence[EndpointState]) -> float | None:
    """Estimate the time until all open sets are settled, or return None if that is unknown.

    Endpoints are searched in parallel and global faults one after another, so the estimate adds up the time of the
    slowest endpoint under each global fault.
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
        for global_fault, counts in needed_trials.items():
            total_trials = _TRIAL_OVERHEAD * max(*counts, sum(counts) / max(1.0, sets_per_trial))
            seconds = total_trials / endpoint.participant_rate
            slowest_seconds[global_fault] = max(slowest_seconds.get(global_fault, 0.0), seconds)
    return float(round(sum(slowest_seconds.values()))) if slowest_seconds else None
