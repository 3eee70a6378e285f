"""Derives the verdict of an exploration: a search for weak spots, the minimal sets of faults that break a service.

The verdict is *failed* if a weak spot was confirmed, regardless of how the task ended. It is also *failed* if requests
that had been assigned no fault violated the *steady state*, the conditions that a healthy service meets. It is *passed*
only if every fault and every pair of faults has a result. Otherwise it is *inconclusive*, and the explanation lists the
*gaps*: what the search did not cover, and why.

Other terms:

- A *task* is an experiment that the cluster has accepted, and a *run* is one of its steps on one node.
- The *entry* is the proxy in front of the service. It adds the *trial header*, which names a request's faults.
- A *cell* is the result for one fault or pair. A set of faults has *held* if it has proved harmless.
- A *global fault* affects all requests while it is active.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from msgspec.structs import replace

from raftchaos.core.evaluation.verdict import (
    Conclusion,
    aborted_for_steady_state,
    conclude,
    first_assertion,
)
from raftchaos.core.fsm import run_reasons
from raftchaos.core.fsm.progress import Progress
from raftchaos.model.explore.findings import (
    Exploration,
    ExplorationEndReason,
    ExplorationRecord,
    FaultSet,
    FaultSetResult,
    FaultSetState,
    Findings,
    HeaderPropagation,
    UndecidedReason,
    fault_sets_to_settle,
)
from raftchaos.model.reasons.base import NameSample
from raftchaos.model.reasons.execution import CancelRequested
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.search import (
    AllSetsHeld,
    BystandersSuffered,
    EndpointsLeftOut,
    EntryAbsent,
    EntryIdle,
    EntryLost,
    ExperimentReason,
    FailureBudgetSpent,
    FindingsFull,
    MoreWeakSpotsPossible,
    NoFaultReachedRequests,
    NotTriedTogether,
    NoWeakSpotFound,
    ProxiesNotReached,
    ProxyLeftSearch,
    RareEndpointsDominate,
    SearchCost,
    SearchCrashed,
    SearchEndedEarly,
    SearchGap,
    SearchObstacle,
    SearchOutOfTime,
    SearchUnfinished,
    SetInDoubt,
    SetsUndecided,
    SetUnit,
    TrafficSurveyed,
    WeakSpotsFound,
)
from raftchaos.model.state.evaluation import Evaluation
from raftchaos.model.state.runs import RunStatus
from raftchaos.model.state.statuses import ReasonCategory, TaskStatus, Verdict

_MAX_NAMES: Final = 3
"""The maximum number of proxies, endpoints or faults that an explanation lists by name."""
_GLOBAL_FAULT_AFTEREFFECT_MS: Final = 30_000
"""For this long after a global fault has ended, it may still explain a breach of the steady state."""
_MAX_UNSEARCHED_SHARE: Final = 0.2
"""If at least this share of the requests went to unsearched endpoints, the verdict is inconclusive."""
_HEADER_PROBLEMS: Final = (
    HeaderPropagation.DROPPED,
    HeaderPropagation.REWRITTEN,
    HeaderPropagation.SOMETIMES,
    HeaderPropagation.NOT_HTTP,
    HeaderPropagation.UNUSED,
)
"""The ways in which the trial header can fail to reach a proxy, in the order in which they are reported."""
_PREMATURE_ENDINGS: Final = (ExplorationEndReason.NONE, ExplorationEndReason.BUDGET, ExplorationEndReason.FULL)
"""The values of `Findings.ending` for a search that was cut short.

The search reached its deadline (`NONE`), its budget of failed requests, or the size limit of its findings.
"""
_UNDECIDED_CAUSES: Final = (
    UndecidedReason.NO_EFFECT,
    UndecidedReason.ERROR_TEXT,
    UndecidedReason.FAILS_SOMETIMES,
    UndecidedReason.RARE,
)
"""The causes of an undecided set, in the order in which a user should address them."""


def conclude_search(progress: Progress, evaluation: Evaluation) -> Conclusion:
    """Return the conclusion of a search whose runs have all ended, and whose steady state has been evaluated."""
    task = progress.task
    exploration = task.orchestration.explore
    assert exploration is not None
    ordinary_conclusion = conclude(progress, evaluation)
    if ordinary_conclusion.status is TaskStatus.REVERT_FAILED or not task.targets:
        return ordinary_conclusion
    # `final_status` is set only if the task was ended early.
    status = task.final_status or TaskStatus.COMPLETED
    weak_spots = _new_weak_spots(exploration, task.exploration_progress.findings)
    was_aborted = aborted_for_steady_state(task)
    if was_aborted or evaluation.recovery_failure:
        breach = (
            ordinary_conclusion.explanation
            if was_aborted
            else Explanation.of(ReasonCategory.STEADY_STATE, evaluation.recovery_failure)
        )
        return Conclusion(status, Verdict.FAILED, _explain_breach(progress, exploration, breach).extended(weak_spots))
    if weak_spots:
        cost = _cost(task.exploration_progress.findings)
        return Conclusion(
            status, Verdict.FAILED, Explanation.of(None, weak_spots, cost, _caveat(progress, exploration))
        )
    if task.final_status is not None:
        return ordinary_conclusion
    return Conclusion(status, *_verdict_without_weak_spots(progress, exploration, evaluation))


def _explain_breach(progress: Progress, exploration: Exploration, breach: Explanation) -> Explanation:
    """Explain that the steady state broke during a search. The result always has the category `steadyState`."""
    inner_category = None if breach.category is ReasonCategory.STEADY_STATE else breach.category
    search_state = progress.task.exploration_progress
    global_fault = ""
    global_fault_is_long_past = (
        0 < search_state.global_fault_ended_ms < progress.last_ended_ms - _GLOBAL_FAULT_AFTEREFFECT_MS
    )
    if search_state.last_global_fault is not None and not global_fault_is_long_past:
        global_fault = str(exploration.candidates[search_state.last_global_fault])
    # *Bystanders* are the requests that had been assigned no fault.
    reason = BystandersSuffered(
        inner_category, _nestable_reasons(breach), global_fault, bool(search_state.global_fault_ended_ms)
    )
    return Explanation.of(ReasonCategory.STEADY_STATE, reason)


def _caveat(progress: Progress, exploration: Exploration) -> SearchEndedEarly | MoreWeakSpotsPossible | None:
    """Return why a search that found weak spots may have missed others."""
    task = progress.task
    if task.final_status is not None:
        if task.explanation.reasons in ((), (CancelRequested(),)):
            # The task's status already explains the early end.
            return None
        return SearchEndedEarly(task.explanation.category, _nestable_reasons(task.explanation))
    gaps = tuple(
        _undecided_set_gaps(
            progress, exploration, fault_sets_to_settle(exploration, task.exploration_progress.findings)
        )
    )
    return MoreWeakSpotsPossible(gaps) if gaps else None


def _nestable_reasons(explanation: Explanation) -> tuple[ExperimentReason, ...]:
    """Return those reasons of an explanation that can be nested inside a reason such as `SearchEndedEarly`."""
    return tuple(reason for reason in explanation.reasons if isinstance(reason, ExperimentReason))


def _verdict_without_weak_spots(
    progress: Progress, exploration: Exploration, evaluation: Evaluation
) -> tuple[Verdict, Explanation]:
    search_state = progress.task.exploration_progress
    findings = search_state.findings
    # For an assertion, `held` is False if it was violated, and None if it could not be decided.
    if violation_reason := first_assertion(evaluation, held=False):
        return Verdict.FAILED, Explanation.of(ReasonCategory.ASSERTION, violation_reason)
    if search_state.end_reason == run_reasons.INTERNAL_ERROR:
        return Verdict.INCONCLUSIVE, Explanation.of(None, SearchCrashed())
    if not findings.requests and exploration.entry in search_state.absent_proxies:
        return Verdict.INCONCLUSIVE, Explanation.of(None, _lost_entry(progress) or EntryAbsent(exploration.entry))
    if not findings.requests:
        return Verdict.INCONCLUSIVE, Explanation.of(None, EntryIdle(exploration.entry))
    # With `look_only`, the search only observes traffic and injects no faults.
    if exploration.look_only:
        survey = TrafficSurveyed(findings.requests, findings.seconds)
        return Verdict.OBSERVED, Explanation.of(None, survey, *_unreached_proxy_gaps(exploration, search_state))

    cells = fault_sets_to_settle(exploration, findings)
    gaps = (*_unreached_proxy_gaps(exploration, search_state), *_undecided_set_gaps(progress, exploration, cells))
    # `unsearched` lists the busiest endpoints that got no faults.
    unsearched_endpoints = tuple(findings.unsearched[:_MAX_NAMES])
    no_weak_spot = NoWeakSpotFound(findings.seconds, bool(exploration.known), gaps)
    if gaps:
        return Verdict.INCONCLUSIVE, Explanation.of(None, no_weak_spot)
    if findings.unsearched_share >= _MAX_UNSEARCHED_SHARE:
        rare_endpoints = RareEndpointsDominate(findings.unsearched_share, unsearched_endpoints)
        return Verdict.INCONCLUSIVE, Explanation.of(None, replace(no_weak_spot, gaps=(rare_endpoints,)))
    # An inconclusive evaluation matters only if a probe (a health check) saw failures (`bad`) or could not run. Too few
    # samples are expected, because the probes do not count the requests that the search uses.
    if evaluation.inconclusive_reason and any(
        probe.counts_since_first_fault.bad or probe.not_run for probe in evaluation.probes
    ):
        return Verdict.INCONCLUSIVE, Explanation.of(
            ReasonCategory.UNKNOWN, evaluation.inconclusive_reason, no_weak_spot
        )
    if undecided_reason := first_assertion(evaluation, held=None):
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.UNDECIDED, undecided_reason, no_weak_spot)

    unreached_sets = [cell.faults for cell in cells if cell.state is not FaultSetState.HELD]
    return Verdict.PASSED, Explanation.of(
        None,
        _summarize_held_sets(no_weak_spot, len(cells), _set_unit(exploration, cells), unreached_sets),
        _cost(findings),
        EndpointsLeftOut(unsearched_endpoints) if unsearched_endpoints else None,
        NotTriedTogether(NameSample.from_names(exploration.mutually_exclusive_proxies, _MAX_NAMES))
        if exploration.mutually_exclusive_proxies
        else None,
    )


def _summarize_held_sets(
    no_weak_spot: NoWeakSpotFound, total: int, unit: SetUnit, unreached_sets: list[FaultSet]
) -> AllSetsHeld:
    """Summarize a search in which every set either held or is among `unreached_sets`, which no request encountered."""
    single_fault_count = sum(len(faults) == 1 for faults in unreached_sets)
    return AllSetsHeld(
        no_weak_spot.seconds,
        no_weak_spot.has_known_weak_spots,
        held=total - len(unreached_sets),
        total=total,
        unit=unit,
        unreached_faults=single_fault_count,
        unused_combinations=len(unreached_sets) - single_fault_count,
    )


def _new_weak_spots(exploration: Exploration, findings: Findings) -> WeakSpotsFound | None:
    """Summarize the weak spots that the experiment does not list as known, or return None if there are none."""
    spots = [
        spot.faults for spot in findings.weak_spots if not _contains_known_set(spot.faults, set(exploration.known))
    ]
    if not spots:
        return None
    return WeakSpotsFound(len(spots), findings.seconds, _fault_names(exploration, min(spots, key=len)))


def _cost(findings: Findings) -> SearchCost:
    """Return how many requests took part in the search, and how many of them failed under faults."""
    return SearchCost(findings.participants, findings.failed)


def _unreached_proxy_gaps(exploration: Exploration, search_state: ExplorationRecord) -> Iterator[SearchGap]:
    """Yield a gap for each way in which the trial header failed to reach some proxies."""
    problem_by_proxy = _header_problems(exploration, search_state)
    for problem in _HEADER_PROBLEMS:
        if proxies := [proxy for proxy, propagation in problem_by_proxy.items() if propagation is problem]:
            yield ProxiesNotReached(
                NameSample.from_names(proxies, _MAX_NAMES),
                problem,
                exploration.header,
                exploration.entry,
                search_state.findings.header_reaches_no_proxy,
            )


def _header_problems(exploration: Exploration, search_state: ExplorationRecord) -> dict[str, HeaderPropagation]:
    """Return the proxies at which requests cannot reliably get their assigned faults, each with the reason."""
    # `reach` has one item per proxy, and `passing` says whether the trial header arrives there.
    propagation_by_proxy = {reach.proxy: reach.passing for reach in search_state.findings.reach}
    if not propagation_by_proxy:
        return {}
    problems = {}
    for index, candidate in enumerate(exploration.candidates):
        propagation = propagation_by_proxy.get(candidate.proxy, HeaderPropagation.UNUSED)
        # `everybody` marks a global fault. Such a fault needs only traffic at its proxy, not the header.
        is_global_fault = candidate.everybody
        if is_global_fault:
            is_reachable = propagation is not HeaderPropagation.UNUSED
        else:
            is_reachable = propagation is HeaderPropagation.ARRIVES
        # A proxy that was absent from the search may have had traffic that was not observed.
        is_unobserved = propagation is HeaderPropagation.UNUSED and candidate.proxy in search_state.absent_proxies
        # `known` lists the weak spots that the user has accepted. They are never tried.
        if not (is_reachable or is_unobserved or (index,) in exploration.known):
            problems[candidate.proxy] = propagation
    return problems


def _undecided_set_gaps(
    progress: Progress, exploration: Exploration, cells: list[FaultSetResult]
) -> Iterator[SearchGap]:
    """Yield at most one gap for the sets without a result, ignoring those that `_unreached_proxy_gaps` covers."""
    search_state = progress.task.exploration_progress
    findings = search_state.findings
    unreached_proxies = _header_problems(exploration, search_state)

    def is_undecided(cell: FaultSetResult) -> bool:
        proxies = _proxies_of(exploration, cell.faults)
        if cell.state in (FaultSetState.HELD, FaultSetState.BROKEN) or not proxies.isdisjoint(unreached_proxies):
            return False
        # `NEVER_TOGETHER` means that no request was seen to use all of the set's proxies. That proves nothing if one of
        # them was absent from the search.
        return cell.state is not FaultSetState.NEVER_TOGETHER or not proxies.isdisjoint(search_state.absent_proxies)

    undecided_cells = [cell for cell in cells if is_undecided(cell)]
    if undecided_cells:
        example_cell, obstacle = _main_obstacle(progress, exploration, undecided_cells)
        example = _fault_names(exploration, example_cell.faults)
        yield SetsUndecided(len(undecided_cells), len(cells), _set_unit(exploration, cells), example, obstacle)
    elif findings.ending in _PREMATURE_ENDINGS and (findings.ending or exploration.at_once > 2):
        # Every cell has a result, but the search was cut short. A deadline leaves a gap only if weak spots may have
        # more than two faults (`at_once`), because cells cover only single faults and pairs.
        yield SearchUnfinished(_lost_entry(progress) or _exhausted_limit(findings))
    elif not unreached_proxies and cells and all(cell.state is FaultSetState.NEVER_TOGETHER for cell in cells):
        yield NoFaultReachedRequests()


def _main_obstacle(
    progress: Progress, exploration: Exploration, undecided_cells: list[FaultSetResult]
) -> tuple[FaultSetResult, SearchObstacle]:
    """Return the obstacle that the user should address first, with one of the undecided sets as an example."""
    search_state = progress.task.exploration_progress
    if entry_lost := _lost_entry(progress):
        return undecided_cells[0], entry_lost
    for cell in undecided_cells:
        if absent_proxies := sorted(_proxies_of(exploration, cell.faults) & {*search_state.absent_proxies}):
            return cell, ProxyLeftSearch(absent_proxies[0])
    # `cell.doubt` is the reason why a cell is undecided. Choose the cause that the user should address first.
    cause = next(
        (cause for cause in _UNDECIDED_CAUSES if any(cell.doubt is cause for cell in undecided_cells)),
        UndecidedReason.RARE,
    )
    example = next((cell for cell in undecided_cells if cell.doubt is cause), undecided_cells[0])
    ended_prematurely = (
        cause in (UndecidedReason.RARE, UndecidedReason.FAILS_SOMETIMES)
        and search_state.findings.ending in _PREMATURE_ENDINGS
    )
    return example, _exhausted_limit(search_state.findings) if ended_prematurely else SetInDoubt(cause)


def _proxies_of(exploration: Exploration, faults: FaultSet) -> set[str]:
    return {exploration.candidates[index].proxy for index in faults}


def _exhausted_limit(findings: Findings) -> SearchObstacle:
    """Return the limit that ended a search: the space for findings, the failure budget, or the deadline."""
    if findings.ending is ExplorationEndReason.FULL:
        return FindingsFull()
    if findings.ending is ExplorationEndReason.BUDGET:
        return FailureBudgetSpent(findings.failed)
    return SearchOutOfTime(findings.remaining_seconds or 0)


def _lost_entry(progress: Progress) -> EntryLost | None:
    """Return the last lost node and the cause, if the search ended because no node with the entry proxy was left."""
    lost_runs = [
        run
        for run in progress.runs
        if run.status is not RunStatus.SUCCEEDED and run.reason != run_reasons.ENTRY_PROXY_LOST
    ]
    if progress.task.exploration_progress.end_reason != run_reasons.ENTRY_PROXY_LOST or not lost_runs:
        return None
    last_run = max(lost_runs, key=lambda run: run.ended_ms)
    return EntryLost(last_run.node, last_run.reason or str(last_run.status))


def _contains_known_set(faults: FaultSet, known_sets: set[FaultSet]) -> bool:
    return any(subset in known_sets for size in range(1, len(faults) + 1) for subset in combinations(faults, size))


def _fault_names(exploration: Exploration, faults: FaultSet) -> tuple[str, ...]:
    return tuple(str(exploration.candidates[index]) for index in faults)


def _set_unit(exploration: Exploration, cells: list[FaultSetResult]) -> SetUnit:
    has_pairs = exploration.at_once > 1 and any(len(cell.faults) > 1 for cell in cells)
    return "faultsAndPairs" if has_pairs else "faults"
