"""Summarizes the state of a search for its users.

The summary has a *cell* with the status of each fault and each pair, the *reach* of the trial header at each proxy, and
the *strains*: faults that multiply retries or concurrent requests.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile
from math import comb, sqrt
from statistics import median
from typing import Final

from raftchaos.core.exploring.baseline import LOOK
from raftchaos.core.exploring.endpoint import Endpoint
from raftchaos.core.exploring.memory import Counts
from raftchaos.core.exploring.proofs import SWEPT, Proof
from raftchaos.core.exploring.sets import Field
from raftchaos.core.exploring.traffic import SILENT
from raftchaos.core.judging.duel import good_needed
from raftchaos.model.weak_spots import Cell, Doubt, Faults, Findings, Passing, Reach, State, Strain, WeakSpot, to_settle

_BLIND: Final = (Passing.DROPPED, Passing.REWRITTEN, Passing.NOT_HTTP)
"""The conditions under which a proxy cannot see trial tokens."""
_ORDER: Final = (State.NEVER_TOGETHER, State.HELD, State.UNDECIDED, State.OPEN)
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


def reach(space: Field, totals_by_proxy: Mapping[str, Counts], endpoints: Sequence[Endpoint]) -> tuple[Reach, ...]:
    """Return how well the trial header propagates to each proxy. This is meaningful only after enough trials."""
    entries = []
    for proxy in space.at:
        totals = totals_by_proxy.get(proxy, Counts())
        if not totals.requests:
            passing = Passing.NOT_HTTP if totals.other else Passing.UNUSED
        elif not totals.marked:
            passing = Passing.REWRITTEN if totals.rewritten else Passing.DROPPED
        else:
            passing = Passing.SOMETIMES if _loses(proxy, totals, endpoints) else Passing.ARRIVES
        entries.append(Reach(proxy, passing, totals.requests, totals.marked, totals.calls))
    return tuple(entries)


def _loses(proxy: str, totals: Counts, endpoints: Sequence[Endpoint]) -> bool:
    """Return whether a proxy gets more requests without a token than the non-participants can account for."""
    if not totals.rewritten and any(
        endpoint.detours.certain and proxy not in endpoint.baseline.untouched for endpoint in endpoints
    ):
        # An open breaker has sent non-participants to this fallback, while the trials of that time were discarded.
        return False
    expected = variance = 0.0
    for baseline in (endpoint.baseline for endpoint in endpoints):
        controls = max(1, baseline.looked)
        calls = baseline.calls.get(proxy, 0)
        share_not_reaching = 1 - baseline.users.get(proxy, 0) / controls
        expected += baseline.others * calls / controls
        variance += (baseline.others / controls) ** 2 * (calls * share_not_reaching + 1)
    unexplained = totals.requests - totals.marked - expected
    lower_bound = unexplained - _LOSS_STANDARD_DEVIATIONS * sqrt(variance)
    return max(lower_bound, totals.rewritten) > _LOSS_TOLERANCE_REQUESTS + _LOSS_TOLERANCE_SHARE * totals.requests


def cells(
    space: Field,
    endpoints: Sequence[Endpoint],
    spots: Sequence[WeakSpot],
    suspected: Mapping[Faults, tuple[int, int]],
    passing: Mapping[str, Passing],
    ended: bool,
) -> Iterator[Cell]:
    """Yield the cell of each fault and pair that needs a result.

    Args:
        space: The search space.
        endpoints: All known endpoints.
        spots: The confirmed weak spots.
        suspected: The sets under test, each with its numbers of requests and failures.
        passing: How the header propagates to each proxy, or nothing if that is not known yet.
        ended: Whether the search has settled, so that no set is open any longer.
    """
    max_size = min(2, space.exploration.at_once)
    evidence_by_set: dict[Faults, list[tuple[Endpoint, Proof]]] = {}
    for endpoint in endpoints:
        for faults, evidence in _proofs(endpoint, max_size):
            evidence_by_set.setdefault(faults, []).append((endpoint, evidence))
    broken = {spot.faults: spot.arms[0] for spot in spots}
    for faults in (cell.faults for cell in to_settle(space.exploration, Findings(weak_spots=tuple(spots)))):
        if faults in broken:
            yield Cell(faults, State.BROKEN, broken[faults].requests, broken[faults].failed)
        elif space.odd.hit(faults):
            yield Cell(faults, State.UNDECIDED, *_sums(evidence_by_set.get(faults, ())), Doubt.ERROR_TEXT)
        elif faults in suspected and not ended:
            yield Cell(faults, State.SUSPECTED, *suspected[faults])
        elif faults in evidence_by_set:
            yield _cell(faults, evidence_by_set[faults], ended)
        elif passing:
            yield _unmet(space, faults, passing)


def _proofs(endpoint: Endpoint, max_size: int) -> Iterator[tuple[Faults, Proof]]:
    """Return an endpoint's sets of up to `max_size` faults, with empty evidence if it has had no faults yet."""
    if endpoint.baseline.looked < LOOK:
        small_sets = takewhile(lambda faults: len(faults) <= max_size, endpoint.routes.sets())
        return ((faults, Proof()) for faults in small_sets)
    return ((faults, evidence) for faults, evidence in endpoint.proofs.items() if len(faults) <= max_size)


def _sums(results: Sequence[tuple[Endpoint, Proof]]) -> tuple[int, int]:
    """Return the numbers of touched and of failed requests, summed over the endpoints."""
    return sum(evidence.touched for _, evidence in results), sum(evidence.failed for _, evidence in results)


def if_injected(injected: Mapping[int, tuple[int, int]], cell: Cell) -> Cell:
    """Turn a held cell into an undecided one if one of its faults changed at most half of its requests."""
    counts = (injected.get(fault, (0, 0)) for fault in cell.faults)
    if cell.state is State.HELD and any(2 * changed <= answered for changed, answered in counts):
        return Cell(cell.faults, State.UNDECIDED, cell.touched, cell.failed, Doubt.NO_EFFECT)
    return cell


def _cell(faults: Faults, results: list[tuple[Endpoint, Proof]], ended: bool) -> Cell:
    """Combine a set's evidence at all endpoints. Unhealthy endpoints count only if there is no other."""
    relevant = [(endpoint, evidence) for endpoint, evidence in results if evidence.held or not endpoint.baseline.sick]
    relevant = relevant or results
    cell_state = _ORDER[0]
    reason = Doubt.NONE
    for endpoint, evidence in relevant:
        if evidence.held:
            state = State.HELD
        elif not ended and not endpoint.baseline.sick and endpoint.is_open(faults, evidence):
            state = State.OPEN
        elif evidence.apart and evidence.doubt(endpoint.noisy):
            state = State.NEVER_TOGETHER
        else:
            state = State.UNDECIDED
            if reason in (Doubt.NONE, Doubt.RARE):
                reason = endpoint.doubt(evidence)
        cell_state = max(cell_state, state, key=_ORDER.index)
    if cell_state is State.NEVER_TOGETHER and len(faults) == 1:
        # The fault's proxy is in use, because requests without faults have reached it.
        return Cell(faults, State.UNDECIDED, 0, 0, Doubt.RARE)
    return Cell(faults, cell_state, *_sums(relevant), reason if cell_state is State.UNDECIDED else Doubt.NONE)


def _unmet(space: Field, faults: Faults, passing: Mapping[str, Passing]) -> Cell:
    """Return the cell of a set that no endpoint examines.

    The set is undecided if requests might use its proxies unnoticed: tokens do not arrive there, or all its faults are
    global.
    """
    tokens_invisible = any(fault not in space.everybody and passing[space.proxy[fault]] in _BLIND for fault in faults)
    unused = any(passing[space.proxy[fault]] is Passing.UNUSED for fault in faults)
    if not unused and (tokens_invisible or space.everybody.issuperset(faults)):
        return Cell(faults, State.UNDECIDED, 0, 0, Doubt.RARE)
    return Cell(faults, State.NEVER_TOGETHER, 0, 0)


def used_together(space: Field, endpoints: Sequence[Endpoint], cell: Cell) -> Cell:
    """Return the cell for a search that injects nothing, which counts the requests that reached all its proxies."""
    if cell.state is not State.OPEN:
        return cell
    proxies = [space.proxy[fault] for fault in cell.faults if fault not in space.everybody]
    count = sum(endpoint.history.reaching(endpoint.history.having(()), proxies) for endpoint in endpoints)
    return Cell(cell.faults, State.OPEN if count else State.NEVER_TOGETHER, count, 0)


def strains(space: Field, endpoints: Sequence[Endpoint]) -> Iterator[Strain]:
    """Yield the faults that multiply the calls to their proxy or the concurrent requests, or cause long waits.

    By Little's law, the number of concurrent requests grows in proportion to their duration.
    """
    weighted = [(endpoint.baseline, _request_count(endpoint)) for endpoint in endpoints]
    total_normal_ms = sum(weight * baseline.usual_ms for baseline, weight in weighted)
    for fault, proxy in enumerate(space.proxy):
        calls_without = calls_with = 1.0  # These are taken from the endpoint with the highest ratio.
        total_extra_ms = wait_ms = 0.0
        for baseline, weight in weighted:
            samples = baseline.alone.get(fault, ())
            controls_reaching = baseline.users.get(proxy, 0)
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
                share = 1.0 if fault in space.everybody else controls_reaching / baseline.looked
                total_extra_ms += weight * share * baseline.extra_ms(fault)
                if 2 * share * delay_ms >= baseline.usual_ms:
                    wait_ms = max(wait_ms, share * delay_ms)
        concurrency_factor = 1 + total_extra_ms / total_normal_ms if total_normal_ms else 1.0
        strain = Strain(
            fault, round(calls_without, 1), round(float(calls_with), 1), round(concurrency_factor, 1), round(wait_ms, 1)
        )
        causes_retries = calls_with >= _MIN_RETRY_FACTOR * calls_without
        if causes_retries or concurrency_factor >= _MIN_CONCURRENCY_FACTOR or strain.piles_up:
            yield strain


def _request_count(endpoint: Endpoint) -> int:
    """Return the number of an endpoint's requests that had no faults of their own."""
    return endpoint.baseline.others + endpoint.baseline.looked


def unsearched(endpoints: Sequence[Endpoint]) -> tuple[str, ...]:
    """Return the names of the busiest endpoints that get no faults, ignoring those with only stray requests."""
    skipped = [
        endpoint for endpoint in endpoints if not endpoint.usable and _request_count(endpoint) >= _MIN_REQUESTS_TO_LIST
    ]
    skipped.sort(key=_request_count, reverse=True)
    return tuple(endpoint.name for endpoint in skipped[:_MAX_LISTED_ENDPOINTS])


def unsearched_share(endpoints: Sequence[Endpoint], requests: int, participants: int) -> float:
    """Return the share of all requests that went to endpoints without a baseline, including unknown endpoints."""
    covered = sum(endpoint.baseline.others for endpoint in endpoints if endpoint.baseline.looked >= LOOK)
    return round(max(0, requests - participants - covered) / max(1, requests), 2)


def remaining_seconds(space: Field, endpoints: Sequence[Endpoint]) -> float | None:
    """Estimate the time until all open sets are settled, or return None if that is unknown.

    Endpoints are searched in parallel and global faults one after another, so the estimate adds up the time of the
    slowest endpoint under each global fault.
    """
    slowest_seconds: dict[int | None, float] = {}
    for endpoint in endpoints:
        if endpoint.baseline.looked < LOOK or endpoint.baseline.sick or endpoint.participants < SILENT:
            continue
        needed_trials: dict[int | None, list[float]] = {}
        for faults, evidence in endpoint.proofs.items():
            if endpoint.is_open(faults, evidence):
                successes = SWEPT if len(faults) > 2 else good_needed(evidence.money, space.goal)
                trials = successes * (evidence.drawn + _SMOOTHING_TRIALS) / (evidence.touched + _SMOOTHING_TRIALS)
                needed_trials.setdefault(space.turn_of(faults), []).append(trials)
        trial_size = min(_TYPICAL_FAULTS_PER_TRIAL, len(endpoint.routes.to)) if space.exploration.at_once > 1 else 1
        sets_per_trial = _USEFUL_SHARE_OF_SETS * (trial_size + comb(trial_size, 2))
        for global_fault, counts in needed_trials.items():
            total_trials = _TRIAL_OVERHEAD * max(*counts, sum(counts) / max(1.0, sets_per_trial))
            seconds = total_trials / endpoint.participants
            slowest_seconds[global_fault] = max(slowest_seconds.get(global_fault, 0.0), seconds)
    return float(round(sum(slowest_seconds.values()))) if slowest_seconds else None
