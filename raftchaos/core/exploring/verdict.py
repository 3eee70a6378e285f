"""The verdict of a search for weak spots.

A weak spot that was proved stays one, however the task ends: *failed*. So it is if those suffered who had drawn no
fault. *Passed* needs an answer for every fault and pair. Anything else is *inconclusive*, with what is missing.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from msgspec.structs import replace

from raftchaos.core import reasons
from raftchaos.core.exploring import one_by_one
from raftchaos.core.judging.verdict import Conclusion, aborted_for_steady_state, conclude, first_assertion
from raftchaos.core.progress import Progress
from raftchaos.model.judged import Judged
from raftchaos.model.reasons.base import NameSample
from raftchaos.model.reasons.execution import CancelRequested
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.search import (
    AllSetsHeld,
    BrokenSetHadIdleFault,
    BystandersSuffered,
    CandidatesTouchedNothing,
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
    SetRunEnded,
    SetsUndecided,
    SetUnit,
    TrafficSurveyed,
    WeakSpotsFound,
)
from raftchaos.model.reasons.steady_state import SteadyStateReason
from raftchaos.model.runs import RunStatus
from raftchaos.model.statuses import ReasonCategory, TaskStatus, Verdict
from raftchaos.model.weak_spots import (
    Cell,
    Doubt,
    Ending,
    Exploration,
    Faults,
    Findings,
    Passing,
    Searched,
    State,
    to_settle,
)

_NAMED: Final = 3  # proxies
_AFTER_A_TURN: Final = 30_000  # ms in which it may still be why the others are found to suffer
_UNSEARCHED: Final = 0.2  # of all requests; with so many, what held says too little of the service
_SILENT: Final = ("", reasons.BROKE, reasons.NOT_WANTED)  # these do not say why a set is undecided
_HEADER_PROBLEMS: Final = (Passing.DROPPED, Passing.REWRITTEN, Passing.SOMETIMES, Passing.NOT_HTTP, Passing.UNUSED)
"""In the order in which they are reported."""
_CUT_SHORT: Final = (Ending.NONE, Ending.BUDGET, Ending.FULL)
_DOUBTS: Final = (Doubt.NO_EFFECT, Doubt.ERROR_TEXT, Doubt.FAILS_SOMETIMES, Doubt.RARE)
"""In the order in which a user should address them."""


def conclude_search(progress: Progress, judged: Judged) -> Conclusion:
    """Return the end of a search whose runs have all ended, and whose other customers the leader has judged."""
    task = progress.task
    exploration = task.orchestration.explore
    assert exploration is not None
    usual = conclude(progress, judged)
    if usual.status is TaskStatus.REVERT_FAILED or not task.targets:
        return usual
    status = task.final or TaskStatus.COMPLETED
    weak_spots = _new_weak_spots(exploration, task.searched.findings)
    aborted = aborted_for_steady_state(task)
    if aborted or judged.broken:
        breach = usual.explanation if aborted else Explanation.of(ReasonCategory.STEADY_STATE, judged.broken)
        return Conclusion(status, Verdict.FAILED, _explain_breach(progress, exploration, breach).extended(weak_spots))
    if weak_spots:
        cost = _cost(task.searched.findings)
        return Conclusion(
            status, Verdict.FAILED, Explanation.of(None, weak_spots, cost, _caveat(progress, exploration))
        )
    if task.final is not None:
        return usual
    return Conclusion(status, *_without_weak_spots(progress, exploration, judged))


def _explain_breach(progress: Progress, exploration: Exploration, breach: Explanation) -> Explanation:
    """Explain that the steady state broke during a search. That always has the category `steadyState`."""
    inner_category = None if breach.category is ReasonCategory.STEADY_STATE else breach.category
    if exploration.one_by_one:
        if inner_category is None:
            return breach
        return Explanation.of(ReasonCategory.STEADY_STATE, SearchEndedEarly(inner_category, _nested(breach)))
    searched = progress.task.searched
    global_fault = ""
    if searched.last_turn is not None and not 0 < searched.turn_ended_ms < progress.off_ms - _AFTER_A_TURN:
        global_fault = str(exploration.candidates[searched.last_turn])
    suffered = BystandersSuffered(inner_category, _nested(breach), global_fault, bool(searched.turn_ended_ms))
    return Explanation.of(ReasonCategory.STEADY_STATE, suffered)


def _caveat(progress: Progress, exploration: Exploration) -> SearchEndedEarly | MoreWeakSpotsPossible | None:
    """Return why a search that found weak spots may have missed others."""
    task = progress.task
    if task.final is not None:
        status_says_all = task.explanation.reasons in ((), (CancelRequested(),))
        return None if status_says_all else SearchEndedEarly(task.explanation.category, _nested(task.explanation))
    if exploration.one_by_one:
        return None
    gaps = tuple(_unsettled(progress, exploration, to_settle(exploration, task.searched.findings)))
    return MoreWeakSpotsPossible(gaps) if gaps else None


def _nested(explanation: Explanation) -> tuple[ExperimentReason, ...]:
    """Return the reasons of an early end in the type that a search reason can hold. None of them is a search reason."""
    return tuple(reason for reason in explanation.reasons if isinstance(reason, ExperimentReason))


def _without_weak_spots(progress: Progress, exploration: Exploration, judged: Judged) -> tuple[Verdict, Explanation]:
    searched = progress.task.searched
    findings = searched.findings
    if violated := first_assertion(judged, held=False):
        return Verdict.FAILED, Explanation.of(ReasonCategory.ASSERTION, violated)
    if searched.over == reasons.DEFECT:
        return Verdict.INCONCLUSIVE, Explanation.of(None, SearchCrashed())
    if exploration.one_by_one:
        return _of_all_sets(progress, exploration, judged)
    if not findings.requests and exploration.entry in searched.absent:
        return Verdict.INCONCLUSIVE, Explanation.of(None, _lost_entry(progress) or EntryAbsent(exploration.entry))
    if not findings.requests:
        return Verdict.INCONCLUSIVE, Explanation.of(None, EntryIdle(exploration.entry))
    if exploration.look_only:
        survey = TrafficSurveyed(findings.requests, findings.seconds)
        return Verdict.OBSERVED, Explanation.of(None, survey, *_not_reached(exploration, searched))

    cells = to_settle(exploration, findings)
    gaps = (*_not_reached(exploration, searched), *_unsettled(progress, exploration, cells))
    unsearched = tuple(findings.unsearched[:_NAMED])
    no_weak_spot = NoWeakSpotFound(findings.seconds, bool(exploration.known), gaps)
    if gaps:
        return Verdict.INCONCLUSIVE, Explanation.of(None, no_weak_spot)
    if findings.unsearched_share >= _UNSEARCHED:
        rare_endpoints = RareEndpointsDominate(findings.unsearched_share, unsearched)
        return Verdict.INCONCLUSIVE, Explanation.of(None, replace(no_weak_spot, gaps=(rare_endpoints,)))
    # A mere lack of answers does not count here: the more requests take part, the fewer others there are.
    if judged.unknown and any(probe.whole.bad or probe.unknown for probe in judged.probes):
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.UNKNOWN, judged.unknown, no_weak_spot)
    if undecided := first_assertion(judged, held=None):
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.UNDECIDED, undecided, no_weak_spot)

    unmet = [cell.faults for cell in cells if cell.state is not State.HELD]
    return Verdict.PASSED, Explanation.of(
        None,
        _all_held(no_weak_spot, len(cells), _unit(exploration, cells), unmet),
        _cost(findings),
        EndpointsLeftOut(unsearched) if unsearched else None,
        NotTriedTogether(NameSample.of(exploration.never_at_once, _NAMED)) if exploration.never_at_once else None,
    )


def _of_all_sets(progress: Progress, exploration: Exploration, judged: Judged) -> tuple[Verdict, Explanation]:
    """Return the verdict of a search that ran its sets as steps, and in which no set broke the service."""
    findings = progress.task.searched.findings
    sets = list(one_by_one.states(progress))
    gap = _gap_in_sets(progress, exploration, judged, sets)
    no_weak_spot = NoWeakSpotFound(findings.seconds, bool(exploration.known), (gap,) if gap else ())
    if gap:
        return Verdict.INCONCLUSIVE, Explanation.of(None, no_weak_spot)
    if judged.unknown:
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.UNKNOWN, judged.unknown, no_weak_spot)
    if undecided := first_assertion(judged, held=None):
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.UNDECIDED, undecided, no_weak_spot)
    unmet = [faults for _, faults, state in sets if state is not State.HELD]
    return Verdict.PASSED, Explanation.of(None, _all_held(no_weak_spot, len(sets), "sets", unmet), _cost(findings))


def _gap_in_sets(
    progress: Progress, exploration: Exploration, judged: Judged, sets: list[tuple[int, Faults, State]]
) -> SearchGap | None:
    """Return what is missing from a search that ran its sets as steps. Each set comes with its step and its state."""
    undecided = [(step, faults) for step, faults, state in sets if state in (State.OPEN, State.UNDECIDED)]
    if undecided:
        step, faults = undecided[0]
        obstacle = _why_undecided(progress, step, judged)
        return SetsUndecided(len(undecided), len(sets), "sets", _fault_names(exploration, faults), obstacle)
    exercised = {fault for _, faults, state in sets if state is State.HELD for fault in faults}
    idle = [faults[0] for _, faults, _ in sets if len(faults) == 1 and faults[0] not in exercised]
    if idle:
        return CandidatesTouchedNothing(NameSample.of(_fault_names(exploration, tuple(idle)), _NAMED))
    return None


def _all_held(no_weak_spot: NoWeakSpotFound, total: int, unit: SetUnit, unmet: list[Faults]) -> AllSetsHeld:
    """Summarize a search in which all sets held, except the `unmet` ones that no request met."""
    single_faults = sum(len(faults) == 1 for faults in unmet)
    return AllSetsHeld(
        no_weak_spot.seconds,
        no_weak_spot.has_known_weak_spots,
        held=total - len(unmet),
        total=total,
        unit=unit,
        unreached_faults=single_faults,
        unused_combinations=len(unmet) - single_faults,
    )


def _why_undecided(progress: Progress, step: int, judged: Judged) -> SearchObstacle | SteadyStateReason:
    if progress.task.searched.over == reasons.SPENT:
        return FailureBudgetSpent()
    if progress.task.searched.over:
        return SearchOutOfTime(samples_customers=False)
    if judged.unknown:
        return judged.unknown
    for run in progress.runs:
        if run.id.step == step and run.reason not in _SILENT:
            return SetRunEnded(run.reason)
    return BrokenSetHadIdleFault()


def _new_weak_spots(exploration: Exploration, findings: Findings) -> WeakSpotsFound | None:
    """Summarize the weak spots that the experiment does not list as known, or return None if there are none."""
    spots = [spot.faults for spot in findings.weak_spots if not _contains(spot.faults, set(exploration.known))]
    if not spots:
        return None
    return WeakSpotsFound(len(spots), findings.seconds, _fault_names(exploration, min(spots, key=len)))


def _cost(findings: Findings) -> SearchCost:
    return SearchCost(findings.participants, findings.failed)


def _not_reached(exploration: Exploration, searched: Searched) -> Iterator[SearchGap]:
    problem_by_proxy = _passing(exploration, searched)
    for problem in _HEADER_PROBLEMS:
        if proxies := [proxy for proxy, passing in problem_by_proxy.items() if passing is problem]:
            yield ProxiesNotReached(
                NameSample.of(proxies, _NAMED),
                problem,
                exploration.header,
                exploration.entry,
                searched.findings.arrives_nowhere,
            )


def _passing(exploration: Exploration, searched: Searched) -> dict[str, Passing]:
    """The proxies at which not every request can get the faults that it has drawn, and why, as far as that is known."""
    seen = {reach.proxy: reach.passing for reach in searched.findings.reach}
    found = {}
    for place, one in enumerate(exploration.candidates if seen else ()):
        passing = seen.get(one.proxy, Passing.UNUSED)
        works = passing is not Passing.UNUSED if one.everybody else passing is Passing.ARRIVES
        unseen = passing is Passing.UNUSED and one.proxy in searched.absent
        if not (works or unseen or (place,) in exploration.known):
            found[one.proxy] = passing
    return found


def _unsettled(progress: Progress, exploration: Exploration, cells: list[Cell]) -> Iterator[SearchGap]:
    """What has no answer, and what to do; without that for which `_not_reached` gives the reason."""
    searched = progress.task.searched
    findings, unreached = searched.findings, _passing(exploration, searched)
    left = [
        cell
        for cell in cells
        if cell.state not in (State.HELD, State.BROKEN)
        and (cell.state is not State.NEVER_TOGETHER or _proxies(exploration, cell.faults) & {*searched.absent})
        and _proxies(exploration, cell.faults).isdisjoint(unreached)
    ]
    if left:
        first, why = _why(progress, exploration, left)
        example = _fault_names(exploration, first.faults)
        yield SetsUndecided(len(left), len(cells), _unit(exploration, cells), example, why)
    elif findings.ending in _CUT_SHORT and (findings.ending or exploration.at_once > 2):
        yield SearchUnfinished(_lost_entry(progress) or _ended_by_time(findings))
    elif not unreached and cells and all(cell.state is State.NEVER_TOGETHER for cell in cells):
        yield NoFaultReachedRequests()


def _why(progress: Progress, exploration: Exploration, left: list[Cell]) -> tuple[Cell, SearchObstacle]:
    """One of the sets without an answer, and its reason: the one to do something about first."""
    searched = progress.task.searched
    if lost := _lost_entry(progress):
        return left[0], lost
    for cell in left:
        if gone := sorted(_proxies(exploration, cell.faults) & {*searched.absent}):
            return cell, ProxyLeftSearch(gone[0])
    doubt = next((doubt for doubt in _DOUBTS if any(cell.doubt is doubt for cell in left)), Doubt.RARE)
    first = next((cell for cell in left if cell.doubt is doubt), left[0])
    cut_short = doubt in (Doubt.RARE, Doubt.FAILS_SOMETIMES) and searched.findings.ending in _CUT_SHORT
    return first, _ended_by_time(searched.findings) if cut_short else SetInDoubt(doubt)


def _proxies(exploration: Exploration, faults: Faults) -> set[str]:
    return {exploration.candidates[place].proxy for place in faults}


def _ended_by_time(findings: Findings) -> SearchObstacle:
    if findings.ending is Ending.FULL:
        return FindingsFull()
    if findings.ending is Ending.BUDGET:
        return FailureBudgetSpent(findings.failed)
    return SearchOutOfTime(findings.remaining_seconds or 0)


def _lost_entry(progress: Progress) -> EntryLost | None:
    """Return the last loss of a node, if the search ended because no node with the entry proxy was left."""
    lost = [run for run in progress.runs if run.status is not RunStatus.SUCCEEDED and run.reason != reasons.NO_ENTRY]
    if progress.task.searched.over != reasons.NO_ENTRY or not lost:
        return None
    last = max(lost, key=lambda run: run.ended_ms)
    return EntryLost(last.node, last.reason or str(last.status))


def _contains(faults: Faults, known: set[Faults]) -> bool:
    return any(part in known for size in range(1, len(faults) + 1) for part in combinations(faults, size))


def _fault_names(exploration: Exploration, faults: Faults) -> tuple[str, ...]:
    return tuple(str(exploration.candidates[index]) for index in faults)


def _unit(exploration: Exploration, cells: list[Cell]) -> SetUnit:
    has_pairs = exploration.at_once > 1 and any(len(cell.faults) > 1 for cell in cells)
    return "faultsAndPairs" if has_pairs else "faults"
