"""What a search for weak spots has found, in words: for the terminal, every form of a report, the console and MCP."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from msgspec.structs import replace

from raftchaos.model.api.report import NoteKind, ReportedWeakSpot, SearchNote, SearchSummary
from raftchaos.model.api.tasks import TaskView
from raftchaos.model.statuses import FINAL
from raftchaos.model.weak_spots import (
    HELD,
    NOWHERE,
    RISK,
    Arm,
    Cell,
    Doubt,
    Ending,
    Exploration,
    Faults,
    Findings,
    Passing,
    Reach,
    State,
    WeakSpot,
    to_settle,
)
from raftchaos.report.words import few, length, many

_CELLS: Final = "cells"  # in `shed`
_RETRIED: Final = 1.5  # times as many requests: less is noise
_WORST: Final = 3  # strains of a kind that get a line of their own
_UNSETTLED: Final = (State.OPEN, State.SUSPECTED)
_MARKED: Final = (Passing.ARRIVES, Passing.SOMETIMES)
_WHOLE: Final = {2: "both", 3: "all three"}
_PASS_ON: Final = "let each service on the way copy the header `{header}` into its own requests"
_PASSING: Final = {
    Passing.SOMETIMES: (
        "the header arrives only with some requests, so weak spots may be missed",
        "look for retries, thread pools and queues that lose the header `{header}`",
    ),
    Passing.DROPPED: ("not searched, as the header is dropped on the way", _PASS_ON),
    Passing.REWRITTEN: ("not searched, as the header is rewritten on the way", f"{_PASS_ON}, unchanged"),
    Passing.NOT_HTTP: (
        "not searched, as no HTTP is spoken there",
        "name such proxies in `explore.everybody`: then all requests get their faults, in turns",
    ),
    Passing.UNUSED: (
        "not searched, as no request came",
        "let your service connect to each proxy, and send requests that need it",
    ),
}
_NOWHERE: Final = (f"not searched, as {NOWHERE[0]}", NOWHERE[1])
_CUT_SHORT: Final = {
    Ending.BUDGET: "; that is all that `failedRequestsAtMost` allows",
    Ending.FULL: "; the log has no room for more weak spots",
}
_WHILE_LOOKING: Final = _PASSING | {
    Passing.UNUSED: (
        "no request came while nothing failed",
        "that is fine for a fallback, otherwise let your service connect to the proxy",
    )
}
_STRAINS: Final = {
    NoteKind.RETRIES: (
        "retries multiply",
        "1 failed request to {proxy} becomes {times}",
        "retry at one level of the call chain only, with growing pauses",
    ),
    NoteKind.WAITS: (
        "waits pile up",
        "{times} times as many requests would be open if all had this fault",
        "shorten the time-out, or try it for all requests: pools and queues may fill",
    ),
}
_DOUBTS: Final = {
    Doubt.RARE: (
        "too few requests used them",
        "send more such requests with `load`, or raise `customersPercent` or `deadlineSeconds`",
    ),
    Doubt.FAILS_SOMETIMES: (
        "some requests failed, too many to hold and too few to prove a weak spot",
        "inject them for all requests, in an experiment with `steps`",
    ),
    Doubt.ERROR_TEXT: (
        "responses differ from those without faults in a status, a redirect, or a text that looks like an error",
        "if it is one, name the text or the redirect's address in `explore.errorTexts`, or answer with a status of 5xx",
    ),
    Doubt.NO_EFFECT: (
        "a fault left most requests as they were",
        "choose one that fits the protocol and the responses at its proxy, or give it `proxies`",
    ),
    Doubt.NONE: ("the evidence is not enough", "search for longer"),
}


def summary_of(task: TaskView) -> SearchSummary | None:
    """Of a search that has begun; None of any other task."""
    if task.exploration is None or task.findings is None or not task.started_ms:
        return None
    said = {cell.faults for cell in task.findings.cells}
    unsaid = (cell.faults for cell in to_settle(task.exploration, task.findings) if cell.faults not in said)
    search = replace(_summary(task.exploration, task.findings), without_cell=tuple(unsaid))
    if task.status not in FINAL:
        return replace(search, progress=progress(task.exploration, task.findings)[1])
    return replace(search, others=()) if _CELLS in (task.shed or ()) else search  # or all would seem open


def _summary(exploration: Exploration, findings: Findings) -> SearchSummary:
    if exploration.look_only:
        return _looked(exploration, findings)
    cells = _cells(exploration, findings)
    proved = findings.weak_spots or any(cell.state is State.HELD for cell in cells)
    risk = (
        f"The chance that any weak spot is false is at most {_percent(RISK)}, "
        "and so is the chance that anything only seems to hold."
    )
    return SearchSummary(
        total=_total(exploration, findings),
        weak_spots=weak_spots(exploration, findings),
        warnings=(*_strains(exploration, findings), *_not_searched(exploration, findings)),
        others=tuple(_others(exploration, cells)),
        risk=risk if proved and not exploration.one_by_one else "",
    )


def weak_spots(exploration: Exploration, findings: Findings) -> tuple[ReportedWeakSpot, ...]:
    """In the order in which they were found."""
    return tuple(
        ReportedWeakSpot(
            number,
            name_of(exploration, spot.faults),
            _effect(spot),
            " | ".join(_arm(exploration, spot, arm) for arm in _in_order(spot)),
        )
        for number, spot in enumerate(findings.weak_spots, start=1)
    )


def progress(exploration: Exploration, findings: Findings) -> tuple[float, str]:
    """How much of a running search is behind it, 0 to 1, and the same in a line."""
    if exploration.look_only:
        return 0.0, f"looking, without any fault: {_count(findings.requests, 'request')} so far"
    if not (findings.requests or exploration.one_by_one):
        return 0.0, f"waiting for requests at the proxy {exploration.entry}"
    cells = _cells(exploration, findings)
    settled = sum(cell.state not in _UNSETTLED for cell in cells)
    suspected = [name_of(exploration, cell.faults) for cell in cells if cell.state is State.SUSPECTED]
    parts = [
        f"{many(settled)} of {many(len(cells))} faults and pairs settled",
        _count(len(findings.weak_spots), "weak spot"),
        f"suspected: {few(suspected)}" if suspected else "",
        "" if findings.turn is None else f"now for everybody: {exploration.candidates[findings.turn]}",
        f"{_about(findings.remaining_seconds)} left" if findings.remaining_seconds else "",
    ]
    return settled / max(len(cells), 1), "; ".join(filter(None, parts))


def in_lines(search: SearchSummary) -> list[str]:
    """All of it as plain text."""
    notes = map(in_a_line, (*search.warnings, *search.others))
    return [search.total, *map(found, search.weak_spots), *notes, *filter(None, [search.risk, search.progress])]


def found(spot: ReportedWeakSpot) -> str:
    """A weak spot in one line."""
    return f"weak spot {spot.number}: {spot.name} {spot.effect} ({spot.evidence})"


def in_a_line(note: SearchNote) -> str:
    """A note with its subject and its advice."""
    return f"{note.subject}: {note.text}{note.advice and f'; {note.advice}'}"


def name_of(exploration: Exploration, faults: Faults) -> str:
    """A set of faults: `prices down + catalogue down`."""
    return " + ".join(str(exploration.candidates[place]) for place in faults)


def _looked(exploration: Exploration, findings: Findings) -> SearchSummary:
    """What a search would meet."""
    if not findings.requests:
        advice = "let customers connect to it, or add `load`"
        nobody = SearchNote(NoteKind.NOT_SEARCHED, exploration.entry, "no request came to the entry", advice)
        return SearchSummary(f"looked for {length(findings.seconds)}, without any fault", (), (nobody,), (), "")
    total = f"looked at {_count(findings.requests, 'request')} in {length(findings.seconds)}, without any fault"
    notes = (SearchNote(NoteKind.OUTLOOK, subject, text) for subject, text in _outlook(exploration, findings) if text)
    return SearchSummary(total, (), tuple(_not_searched(exploration, findings)), tuple(notes), "")


def _outlook(exploration: Exploration, findings: Findings) -> Iterator[tuple[str, str]]:
    turns = [reach.proxy for reach in findings.reach if _in_turns(exploration, reach)]
    marked = [reach.proxy for reach in findings.reach if reach.passing in _MARKED and reach.proxy not in turns]
    yield f"the header `{exploration.header}` arrives at", ", ".join(marked) or "no proxy"
    yield "faults for all requests, in turns, at", ", ".join(turns)
    if not (marked or turns):
        yield "the search", "would find nothing, as no fault can reach a request"
        return
    used: dict[frozenset[str], int] = {
        frozenset(exploration.candidates[place].proxy for place in cell.faults): cell.touched for cell in findings.cells
    }
    for place, proxy in enumerate(marked):
        beside = (other for other in marked[place + 1 :] if used.get(frozenset((proxy, other))))
        yield f"one request uses {proxy} together with", ", ".join(beside)
    apart = [" + ".join(two) for two in combinations(marked, 2) if used.get(frozenset(two)) == 0]
    yield "not used together while nothing fails", few(apart)
    left = findings.remaining_seconds
    yield "the search will take", "unknown, as there were too few requests" if left is None else _about(left)


def _total(exploration: Exploration, findings: Findings) -> str:
    spent = _CUT_SHORT.get(findings.ending, "")
    spots = _count(len(findings.weak_spots), "new weak spot" if exploration.known else "weak spot")
    if not findings.requests:
        return f"{spots} in {length(findings.seconds)}; no request took part"
    failed = "failed" if exploration.late_ms is None else "failed or took too long"
    return (
        f"{spots} in {length(findings.seconds)}; "
        f"{many(findings.participants)} of {_count(findings.requests, 'request')} took part, "
        f"and {many(findings.failed) if findings.failed else 'none'} {failed} with a fault{spent}"
    )


def _is_late(spot: WeakSpot) -> bool:
    return bool(spot.arms) and 2 * spot.arms[0].late > spot.arms[0].failed


def _effect(spot: WeakSpot) -> str:
    endpoints = few(spot.endpoints) or "the service"
    return f"makes {endpoints} too slow" if _is_late(spot) else f"breaks {endpoints}"


def _in_order(spot: WeakSpot) -> list[Arm]:
    """The whole set, then as its name has the faults: those of a pair are each alone, of three each is left out."""
    return [*spot.arms[:1], *sorted(spot.arms[1:], key=lambda arm: arm.faults, reverse=len(spot.faults) > 2)]


def _arm(exploration: Exploration, spot: WeakSpot, arm: Arm) -> str:
    whole = arm.faults == spot.faults
    if whole:
        label = _WHOLE.get(len(arm.faults), "with it")
    elif len(arm.faults) == 1:
        label = f"only {name_of(exploration, arm.faults)}"
    else:
        lacking = tuple(place for place in spot.faults if place not in arm.faults)
        label = f"without {name_of(exploration, lacking) if arm.faults else 'it'}"
    counts = f"{label}: {many(arm.failed)} of {many(arm.requests)}"
    if not _is_late(spot):
        return f"{counts} failed" if whole else counts
    median = length(arm.median_ms / 1000) if arm.median_ms >= 1000 else f"{arm.median_ms:.0f} ms"
    return f"{counts} late or failed, median {median}" if whole else f"{counts}, {median}"


def _strains(exploration: Exploration, findings: Findings) -> Iterator[SearchNote]:
    """The worst of each kind: nearly every slow dependency makes requests wait."""
    retries = {one.fault: one.calls_with / one.calls_without for one in findings.strains if one.calls_without}
    retries = {place: factor for place, factor in retries.items() if factor >= _RETRIED}
    waits = {one.fault: one.open_factor for one in findings.strains if one.piles_up}
    for kind, factors in ((NoteKind.RETRIES, retries), (NoteKind.WAITS, waits)):
        what, how, advice = _STRAINS[kind]
        notable = sorted(factors, key=lambda place: -factors[place])
        for place in notable[:_WORST]:
            fault = exploration.candidates[place]
            told = how.format(proxy=fault.proxy, times=_times(factors[place]))
            yield SearchNote(kind, str(fault), f"{what}: {told}", advice if place == notable[0] else "")
        if rest := notable[_WORST:]:
            names = few([str(exploration.candidates[place]) for place in rest])
            yield SearchNote(kind, names, f"{what}, too, up to {_times(factors[rest[0]])} times")


def _in_turns(exploration: Exploration, reach: Reach) -> bool:
    named = any(one.everybody and one.proxy == reach.proxy for one in exploration.candidates)
    return named and reach.passing is not Passing.UNUSED


def _not_searched(exploration: Exploration, findings: Findings) -> Iterator[SearchNote]:
    for passing, (text, advice) in (_WHILE_LOOKING if exploration.look_only else _PASSING).items():
        if proxies := [
            one.proxy for one in findings.reach if one.passing is passing and not _in_turns(exploration, one)
        ]:
            text, advice = _NOWHERE if passing is Passing.DROPPED and findings.arrives_nowhere else (text, advice)
            text, advice = (one.format(header=exploration.header, entry=exploration.entry) for one in (text, advice))
            yield SearchNote(NoteKind.NOT_SEARCHED, ", ".join(proxies), text, advice)
    if turns := ", ".join(exploration.never_at_once):
        text = "not tried together, as their faults take turns"
        yield SearchNote(NoteKind.NOT_SEARCHED, turns, text, "if one stands in for another, try that with `steps`")


def _cells(exploration: Exploration, findings: Findings) -> list[Cell]:
    """Those that the search has to settle. None for proxies that are not searched: their warning says why."""
    blind = {one.proxy for one in findings.reach if one.passing not in _MARKED and not _in_turns(exploration, one)}
    places = {place for place, one in enumerate(exploration.candidates) if one.proxy in blind}
    return [cell for cell in to_settle(exploration, findings) if places.isdisjoint(cell.faults)]


def _others(exploration: Exploration, cells: Sequence[Cell]) -> Iterator[SearchNote]:
    def named(chosen: Sequence[Cell]) -> str:
        return few([name_of(exploration, cell.faults) for cell in chosen])

    if held := [cell for cell in cells if cell.state is State.HELD]:
        text = f"{_sets(held)}: less than {_percent(HELD)} of the requests that meet one of them fail"
        if turns := sorted({one.proxy for one in exploration.candidates if one.everybody}):
            text += f"; every request counts as one that meets {few(turns)}"
        text = f"{_sets(held)}: the steady state held while all requests had it" if exploration.one_by_one else text
        yield SearchNote(NoteKind.HELD, "held", text)
    for doubt, (why, advice) in _DOUBTS.items():
        if unsure := [cell for cell in cells if cell.state is State.UNDECIDED and cell.doubt is doubt]:
            # single faults first: all pairs with one share its doubt, and would hide it
            unsure.sort(key=lambda cell: (len(cell.faults), -cell.failed, cell.touched))
            worst = [f"{name_of(exploration, one.faults)} ({_seen(one)})" for one in unsure]
            yield SearchNote(NoteKind.UNDECIDED, "undecided", f"{_sets(unsure)}, as {why}: {few(worst)}", advice)
    if left := [cell for cell in cells if cell.state in _UNSETTLED]:
        left.sort(key=lambda cell: cell.state is not State.SUSPECTED)
        yield SearchNote(NoteKind.OPEN, "not settled", f"{_sets(left)}: {named(left)}")
    apart = [cell for cell in cells if cell.state is State.NEVER_TOGETHER]
    alone = [cell for cell in apart if len(cell.faults) == 1]
    # Requests do use a fallback together with other proxies, once a third one fails.
    fallbacks = {cell.faults[0] for cell in alone}
    behind = [cell for cell in apart if len(cell.faults) > 1 and not fallbacks.isdisjoint(cell.faults)]
    if alone:
        also = f"; also {_sets(behind)} with {'them' if alone[1:] else 'it'}" if behind else ""
        yield SearchNote(NoteKind.NEVER_TOGETHER, "not reached without another fault", f"{named(alone)}{also}")
    if pairs := [cell for cell in apart if fallbacks.isdisjoint(cell.faults)]:
        yield SearchNote(NoteKind.NEVER_TOGETHER, "never used by one request", f"{_sets(pairs)}: {named(pairs)}")
    if exploration.known:
        accepted = few([name_of(exploration, faults) for faults in exploration.known])
        yield SearchNote(NoteKind.KNOWN, "known, and not tried", accepted)


def _seen(cell: Cell) -> str:
    return f"{many(cell.failed)} of {many(cell.touched)} failed" if cell.failed else _count(cell.touched, "request")


def _sets(cells: Sequence[Cell]) -> str:
    """`4 faults and 5 pairs`."""
    pairs = sum(len(cell.faults) > 1 for cell in cells)
    counts = ((len(cells) - pairs, "single fault"), (pairs, "pair"))
    return " and ".join(_count(count, thing) for count, thing in counts if count) or "no fault"


def _count(count: int, thing: str) -> str:
    return f"{many(count) if count else 'no'} {thing}{'s' * (count > 1)}"


def _percent(share: float) -> str:
    return f"{100 * share:g} %"


def _times(factor: float) -> str:
    return many(round(factor)) if factor >= 10 else f"{factor:.1f}".removesuffix(".0")


def _about(seconds: float) -> str:
    """An estimate, no more exact than it is."""
    unit = 10 if seconds < 100 else 60 if seconds < 1800 else 600
    return f"about {length(max(unit, round(seconds / unit) * unit))}"
