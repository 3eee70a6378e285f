"""The verdict of a search for weak spots.

A weak spot that was proved stays one, however the task ends: *failed*. So it is if those suffered who had drawn no
fault. *Passed* needs an answer for every fault and pair. Anything else is *inconclusive*, with what is missing.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from raftchaos.core import reasons
from raftchaos.core.answers import listing
from raftchaos.core.exploring import one_by_one
from raftchaos.core.judging.verdict import Conclusion, conclude
from raftchaos.core.progress import Progress
from raftchaos.core.wording.numbers import many
from raftchaos.model.judged import Judged
from raftchaos.model.runs import RunStatus
from raftchaos.model.statuses import ASSERTION, UNDECIDED, TaskStatus, Verdict
from raftchaos.model.weak_spots import (
    NOWHERE,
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
_PASSING: Final = {
    Passing.DROPPED: "the header {header} does not arrive at {proxies}: let services pass it on, or use `everybody`",
    Passing.REWRITTEN: "the header {header} is rewritten on the way to {proxies}: let services pass it on unchanged",
    Passing.SOMETIMES: "only some requests bring the header {header} to {proxies}: look at retries and thread pools",
    Passing.NOT_HTTP: "no HTTP is spoken at {proxies}: use `everybody`",
    Passing.UNUSED: "no request used {proxies}: send some that do, or shorten `proxies`",
}
_NOWHERE: Final = {Passing.DROPPED: ": ".join(NOWHERE)}
_CUT_SHORT: Final = (Ending.NONE, Ending.BUDGET, Ending.FULL)
_DOUBTS: Final = {
    Doubt.NO_EFFECT: "a fault left most requests as they were: choose one that fits its proxy, or give it `proxies`",
    Doubt.ERROR_TEXT: "responses look like errors, by their text, status or redirect: name their text in `errorTexts`",
    Doubt.FAILS_SOMETIMES: "requests fail too often to hold, too seldom for a weak spot: try that with `steps`",
    Doubt.RARE: "too few requests used them: send more, or raise `customersPercent`",
}


def conclude_search(progress: Progress, judged: Judged) -> Conclusion:
    """The end of a search whose runs have all ended, and whose other customers the leader has judged."""
    task, usual = progress.task, conclude(progress, judged)
    exploration, findings = task.orchestration.explore, task.searched.findings
    assert exploration is not None
    if usual.status is TaskStatus.REVERT_FAILED or not task.targets:
        return usual
    status = task.final or TaskStatus.COMPLETED
    found = _found(exploration, findings)
    broke = status is TaskStatus.ABORTED and reasons.of_text(task.reason) == reasons.STEADY_STATE
    if broke or judged.broken:
        told = (usual.reason if broke else judged.broken).removeprefix(f"{reasons.STEADY_STATE}: ")
        suffered = f"those who had drawn no fault suffered{_turn(progress, exploration)}: {told}"
        suffered = told if exploration.one_by_one else suffered
        return Conclusion(status, Verdict.FAILED, _joined(f"{reasons.STEADY_STATE}: {suffered}", found))
    if found:
        early = task.reason if task.reason != reasons.CANCELLED else ""  # its status says that
        if task.final is None and not exploration.one_by_one:
            missing = _joined(*_unsettled(progress, exploration, to_settle(exploration, findings)))
            early = _joined(early, missing and f"there may be more, as {missing}")
        return Conclusion(status, Verdict.FAILED, _joined(found, _cost(findings), early))
    if task.final is not None:
        return usual
    return Conclusion(status, *_without_weak_spots(progress, exploration, judged))


def _without_weak_spots(progress: Progress, exploration: Exploration, judged: Judged) -> tuple[Verdict, str]:
    searched, findings = progress.task.searched, progress.task.searched.findings
    decided = {one.held: one.told for one in reversed(judged.assertions)}
    if False in decided:
        return Verdict.FAILED, f"{ASSERTION}: {decided[False]}"
    if searched.over == reasons.DEFECT:
        return Verdict.INCONCLUSIVE, reasons.DEFECT
    if exploration.one_by_one:
        return _of_all_sets(progress, exploration, judged)
    if not findings.requests and exploration.entry in searched.absent:
        return Verdict.INCONCLUSIVE, _joined(*_lost(progress)) or f"the proxy {exploration.entry} did not take part"
    if not findings.requests:
        idle = f"no request came to the proxy {exploration.entry}: let customers connect to it, or add `load`"
        return Verdict.INCONCLUSIVE, idle
    if exploration.look_only:
        looked = f"looked at {_count(findings.requests, 'request')} in {_length(findings.seconds)}, without any fault"
        return Verdict.OBSERVED, _joined(looked, *_not_reached(exploration, searched))
    none = f"no {'new ' if exploration.known else ''}weak spot in {_length(findings.seconds)}"
    cells = to_settle(exploration, findings)
    if missing := _joined(*_not_reached(exploration, searched), *_unsettled(progress, exploration, cells)):
        return Verdict.INCONCLUSIVE, f"{none}, but {missing}"
    names = ", ".join(findings.unsearched[:_NAMED])
    if findings.unsearched_share >= _UNSEARCHED:
        left = f"{findings.unsearched_share * 100:.0f} % of the requests went to endpoints too rare to be searched"
        advice = "send more of each with `load`, or raise `customersPercent`"
        return Verdict.INCONCLUSIVE, f"{none}, but {left}{f', such as {names}' if names else ''}: {advice}"
    # A doubt for lack of answers is none here: the more requests take part, the fewer others there are.
    if judged.unknown and any(probe.whole.bad or probe.unknown for probe in judged.probes):
        return Verdict.INCONCLUSIVE, f"{reasons.UNKNOWN}: {judged.unknown}; {none}"
    if None in decided:
        return Verdict.INCONCLUSIVE, f"{UNDECIDED}: {decided[None]}; {none}"
    held = sum(cell.state is State.HELD for cell in cells)
    apart = _apart([cell.faults for cell in cells if cell.state is not State.HELD])
    told = f"{none}: {many(held)} of {_sets(exploration, cells)} held{apart}"
    turns = listing(exploration.never_at_once, _NAMED) if exploration.never_at_once else ""
    left_out = names and f"too rare or too faulty to be searched: {names}", turns and f"not tried together: {turns}"
    return Verdict.PASSED, _joined(told, _cost(findings), *left_out)


def _of_all_sets(progress: Progress, exploration: Exploration, judged: Judged) -> tuple[Verdict, str]:
    """That of a search without a header in which no set broke the service."""
    findings, sets = progress.task.searched.findings, list(one_by_one.states(progress))
    none = f"no {'new ' if exploration.known else ''}weak spot in {_length(findings.seconds)}"
    held = [faults for _, faults, state in sets if state is State.HELD]
    left = [(index, faults) for index, faults, state in sets if state in (State.OPEN, State.UNDECIDED)]
    if left:
        told = f"{many(len(left))} of {_count(len(sets), 'set')} undecided, such as {_name(exploration, left[0][1])}"
        return Verdict.INCONCLUSIVE, f"{none}, but {told}: {_why_undecided(progress, left[0][0], judged)}"
    idle = [faults for _, faults, _ in sets if len(faults) == 1 and not any(faults[0] in one for one in held)]
    if idle:
        names = listing([_name(exploration, faults) for faults in idle], _NAMED)
        advice = "send requests that use each proxy, and name those that do not speak HTTP/1.1 in `everybody`"
        return Verdict.INCONCLUSIVE, f"{none}, but {names} touched nothing: {advice}"
    if judged.unknown:
        return Verdict.INCONCLUSIVE, f"{reasons.UNKNOWN}: {judged.unknown}; {none}"
    if doubt := next((one.told for one in judged.assertions if one.held is None), ""):
        return Verdict.INCONCLUSIVE, f"{UNDECIDED}: {doubt}; {none}"
    apart = _apart([faults for _, faults, state in sets if state is not State.HELD])
    return Verdict.PASSED, f"{none}: {many(len(held))} of {_count(len(sets), 'set')} held{apart}; {_cost(findings)}"


def _apart(sets: list[Faults]) -> str:
    """Of the sets that no request met, as the end of a sentence. A single fault among them is at a fallback."""
    alone = sum(len(one) == 1 for one in sets)
    counts = (alone, "not reached without another fault"), (len(sets) - alone, "never used by one request")
    return "".join(f", {many(count)} {why}" for count, why in counts if count)


def _why_undecided(progress: Progress, step: int, judged: Judged) -> str:
    if progress.task.searched.over == reasons.SPENT:
        return "no more requests may fail: raise `failedRequestsAtMost`"
    if progress.task.searched.over:
        return "the deadline came first: raise `deadlineSeconds`"
    told = next((run.reason for run in progress.runs if run.id.step == step and run.reason not in _SILENT), "")
    return judged.unknown or told or "the service broke, and one of these faults had touched nothing"


def _found(exploration: Exploration, findings: Findings) -> str:
    """The weak spots that nobody has accepted; empty if there is none."""
    spots = [spot.faults for spot in findings.weak_spots if not _contains(spot.faults, set(exploration.known))]
    if not spots:
        return ""
    least = _name(exploration, min(spots, key=len))
    return (
        f"{_count(len(spots), 'weak spot')} in {_length(findings.seconds)}{', such as' if spots[1:] else ':'} {least}"
    )


def _cost(findings: Findings) -> str:
    failed = many(findings.failed) if findings.failed else "none"
    return f"of {_count(findings.participants, 'request')} that took part, {failed} failed"


def _turn(progress: Progress, exploration: Exploration) -> str:
    """The fault for everybody that was under way, as the end of a sentence; empty if there was none."""
    searched = progress.task.searched
    if searched.last_turn is None or 0 < searched.turn_ended_ms < progress.off_ms - _AFTER_A_TURN:
        return ""
    return (
        f" {'after' if searched.turn_ended_ms else 'while'} everybody had {exploration.candidates[searched.last_turn]}"
    )


def _not_reached(exploration: Exploration, searched: Searched) -> Iterator[str]:
    for passing, told in (_PASSING | _NOWHERE if searched.findings.arrives_nowhere else _PASSING).items():
        if proxies := [proxy for proxy, found in _passing(exploration, searched).items() if found is passing]:
            yield told.format(header=exploration.header, entry=exploration.entry, proxies=listing(proxies, _NAMED))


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


def _unsettled(progress: Progress, exploration: Exploration, cells: list[Cell]) -> Iterator[str]:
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
        are = "are undecided, such as" if left[1:] else "is undecided,"
        yield f"{many(len(left))} of {_sets(exploration, cells)} {are} {_name(exploration, first.faults)}: {why}"
    elif findings.ending in _CUT_SHORT and (findings.ending or exploration.at_once > 2):
        yield f"it was not finished: {_joined(*_lost(progress)) or _ended_by_time(findings)}"
    elif not unreached and cells and all(cell.state is State.NEVER_TOGETHER for cell in cells):
        yield "no fault has reached a request: send some that need these proxies"


def _why(progress: Progress, exploration: Exploration, left: list[Cell]) -> tuple[Cell, str]:
    """One of the sets without an answer, and its reason: the one to do something about first."""
    searched = progress.task.searched
    if lost := _joined(*_lost(progress)):
        return left[0], lost
    for cell in left:
        if gone := sorted(_proxies(exploration, cell.faults) & {*searched.absent}):
            return cell, f"no node with the proxy {gone[0]} took part until the end: run it again"
    doubt = next((doubt for doubt in _DOUBTS if any(cell.doubt is doubt for cell in left)), Doubt.RARE)
    first = next((cell for cell in left if cell.doubt is doubt), left[0])
    cut_short = doubt in (Doubt.RARE, Doubt.FAILS_SOMETIMES) and searched.findings.ending in _CUT_SHORT
    return first, _ended_by_time(searched.findings) if cut_short else _DOUBTS[doubt]


def _proxies(exploration: Exploration, faults: Faults) -> set[str]:
    return {exploration.candidates[place].proxy for place in faults}


def _ended_by_time(findings: Findings) -> str:
    if findings.ending is Ending.FULL:
        return "the log has no room for more weak spots: mend these, or list them in `known`"
    if findings.ending is Ending.BUDGET:
        return f"{_count(findings.failed, 'request')} failed, and no more may: raise `failedRequestsAtMost`"
    more = f" by about {_length(findings.remaining_seconds)}" if findings.remaining_seconds else ""
    return f"the deadline came first: raise `deadlineSeconds`{more}, or `customersPercent`"


def _lost(progress: Progress) -> Iterator[str]:
    """Why no entry was left, if the search ended for that."""
    lost = [run for run in progress.runs if run.status is not RunStatus.SUCCEEDED and run.reason != reasons.NO_ENTRY]
    if progress.task.searched.over == reasons.NO_ENTRY and lost:
        last = max(lost, key=lambda run: run.ended_ms)
        yield f"{reasons.NO_ENTRY}, the last loss was {last.node}: {last.reason or last.status}"


def _contains(faults: Faults, known: set[Faults]) -> bool:
    return any(part in known for size in range(1, len(faults) + 1) for part in combinations(faults, size))


def _name(exploration: Exploration, faults: Faults) -> str:
    return " + ".join(str(exploration.candidates[place]) for place in faults)


def _sets(exploration: Exploration, cells: list[Cell]) -> str:
    pairs = exploration.at_once > 1 and any(len(cell.faults) > 1 for cell in cells)
    return f"{many(len(cells))} faults and pairs" if pairs else _count(len(cells), "fault")


def _count(count: int, what: str) -> str:
    return f"{many(count)} {what}{'s' * (count != 1)}"


def _length(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"


def _joined(*parts: str) -> str:
    return "; ".join(filter(None, parts))
