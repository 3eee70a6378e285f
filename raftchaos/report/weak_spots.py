"""Describe the findings of a search for weak spots, for the terminal, the reports, the web console and the MCP server.

A *search* injects sets of faults into selected requests, and observes which requests fail. `Exploration` holds its
settings. The summary of a search contains the confirmed weak spots, warnings, and notes on all other sets of faults.

- A *weak spot* is a minimal set of faults that breaks the service. A set is *held* if the service survives it.
- A *cell* (`FaultSetResult`) contains the results of one set. Its `touched` field counts the requests that got all
  faults of the set. If the set is undecided, `cell.doubt` gives the reason.
- A set is *settled* once the search has finished testing it, even if the result is undecided.
- An *arm* contains the request counts for a weak spot, or for one of its subsets.
- A *strain* is a side effect of a fault, such as retries or requests that pile up.
- The *entry* is the proxy in front of the service. It adds a *header* that tells the other proxies which faults a
  request should get, so services must propagate that header.
- A proxy's *reach* describes the traffic at that proxy. Its `passing` field says whether the header arrives there.
- A proxy at which the header cannot arrive needs *global* faults (`Candidate.everybody`), which affect all requests.
- A *dry run* (`Exploration.look_only`) only observes the traffic, without any fault.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from msgspec.structs import replace

from raftchaos.model.api.report import NoteKind, ReportedWeakSpot, SearchNote, SearchSummary
from raftchaos.model.api.tasks import TaskView
from raftchaos.model.explore.findings import (
    ALPHA,
    HEADER_MISSING_MESSAGES,
    MAX_TOLERATED_FAILURE_SHARE,
    ArmResult,
    Exploration,
    ExplorationEndReason,
    FaultSet,
    FaultSetResult,
    FaultSetState,
    Findings,
    HeaderPropagation,
    ProxyReach,
    UndecidedReason,
    WeakSpot,
    fault_sets_to_settle,
)
from raftchaos.model.state.statuses import FINAL_TASK_STATUSES
from raftchaos.report.text import format_count, format_duration, format_names

_SHED_CELLS: Final = "cells"
"""The name for the cells in `TaskView.shed`, the list of details that were dropped from a task to save space."""
_MIN_RETRY_FACTOR: Final = 1.5
"""A fault is reported as causing retries if it multiplies the number of requests by at least this factor.

A smaller factor is treated as noise.
"""
_MAX_STRAIN_NOTES: Final = 3
"""The maximum number of strains of each kind that get their own note."""
_UNSETTLED_STATES: Final = (FaultSetState.OPEN, FaultSetState.SUSPECTED)
_HEADER_ARRIVES: Final = (HeaderPropagation.ARRIVES, HeaderPropagation.SOMETIMES)
_FULL_SET_LABELS: Final = {2: "both", 3: "all three"}
_PROPAGATION_ADVICE: Final = "let each service on the way copy the header `{header}` into its own requests"
_HEADER_WARNINGS: Final = {
    HeaderPropagation.SOMETIMES: (
        "the header arrives only with some requests, so weak spots may be missed",
        "look for retries, thread pools and queues that lose the header `{header}`",
    ),
    HeaderPropagation.DROPPED: ("not searched, as the header is dropped on the way", _PROPAGATION_ADVICE),
    HeaderPropagation.REWRITTEN: (
        "not searched, as the header is rewritten on the way",
        f"{_PROPAGATION_ADVICE}, unchanged",
    ),
    HeaderPropagation.NOT_HTTP: (
        "not searched, as the traffic there is not HTTP",
        "name such proxies in `explore.everybody`: then all requests get their faults, one fault at a time",
    ),
    HeaderPropagation.UNUSED: (
        "not searched, as no request arrived",
        "let your service connect to each proxy, and send requests that need it",
    ),
}
_ARRIVES_NOWHERE_WARNING: Final = (f"not searched, as {HEADER_MISSING_MESSAGES[0]}", HEADER_MISSING_MESSAGES[1])
_ENDING_SUFFIXES: Final = {
    ExplorationEndReason.BUDGET: "; that is all that `failedRequestsAtMost` allows",
    ExplorationEndReason.FULL: "; no more weak spots can be stored",
}
_DRY_RUN_HEADER_WARNINGS: Final = _HEADER_WARNINGS | {
    HeaderPropagation.UNUSED: (
        "no request arrived while no fault was active",
        "that is fine for a fallback, otherwise let your service connect to the proxy",
    )
}
_STRAIN_TEXTS: Final = {
    NoteKind.RETRIES: (
        "retries multiply",
        "1 failed request to {proxy} becomes {times}",
        "retry at one level of the call chain only, with exponential backoff",
    ),
    NoteKind.WAITS: (
        "waits pile up",
        "{times} times as many requests would be open if all had this fault",
        "shorten the timeout, or try the fault on all requests: pools and queues may fill",
    ),
}
"""For each kind of strain: the headline of its note, a template for the details, and the advice."""
_UNDECIDED_TEXTS: Final = {
    UndecidedReason.RARE: (
        "too few requests used them",
        "send more such requests with `load`, or raise `customersPercent` or `deadlineSeconds`",
    ),
    UndecidedReason.FAILS_SOMETIMES: (
        "some requests failed, too many to pass but too few to prove a weak spot",
        "inject them for all requests, in an experiment with `steps`",
    ),
    UndecidedReason.ERROR_TEXT: (
        "responses differ from those without faults in a status, a redirect, or a text that looks like an error",
        "if that is an error, name the text or the redirect's address in `explore.errorTexts`, or return a 5xx status",
    ),
    UndecidedReason.NO_EFFECT: (
        "a fault had no effect on most requests",
        "choose a fault that fits the protocol and the responses at its proxy, or restrict it with `proxies`",
    ),
    UndecidedReason.NONE: ("there is not enough evidence", "search for longer"),
}


def summarize_search(task: TaskView) -> SearchSummary | None:
    """Return the summary of a search that has begun, or None for any other task."""
    if task.exploration is None or task.findings is None or not task.started_ms:
        return None
    sets_with_cell = {cell.faults for cell in task.findings.cells}
    sets_without_cell = (
        cell.faults
        for cell in fault_sets_to_settle(task.exploration, task.findings)
        if cell.faults not in sets_with_cell
    )
    summary = replace(_summarize_findings(task.exploration, task.findings), without_cell=tuple(sets_without_cell))
    if task.status not in FINAL_TASK_STATUSES:
        _, progress_text = search_progress(task.exploration, task.findings)
        return replace(summary, progress=progress_text)
    if _SHED_CELLS in (task.shed or ()):
        # Omit the notes on the other sets. Without their cells, all sets would appear to be unsettled.
        return replace(summary, others=())
    return summary


def _summarize_findings(exploration: Exploration, findings: Findings) -> SearchSummary:
    if exploration.look_only:
        return _summarize_dry_run(exploration, findings)
    cells = _searchable_cells(exploration, findings)
    has_results = findings.weak_spots or any(cell.state is FaultSetState.HELD for cell in cells)
    risk_statement = (
        f"The chance that any weak spot is false is at most {_percent(ALPHA)}, "
        "and so is the chance that any fault is wrongly reported as held."
    )
    return SearchSummary(
        total=_format_totals(exploration, findings),
        weak_spots=describe_weak_spots(exploration, findings),
        warnings=(*_strain_notes(exploration, findings), *_unsearched_notes(exploration, findings)),
        others=tuple(_cell_notes(exploration, cells)),
        risk=risk_statement if has_results else "",
    )


def describe_weak_spots(exploration: Exploration, findings: Findings) -> tuple[ReportedWeakSpot, ...]:
    """Return the descriptions of the weak spots, numbered in the order in which they were found."""
    return tuple(
        ReportedWeakSpot(
            number,
            format_fault_set(exploration, spot.faults),
            _effect(spot),
            " | ".join(_format_arm(exploration, spot, arm) for arm in _ordered_arms(spot)),
        )
        for number, spot in enumerate(findings.weak_spots, start=1)
    )


def search_progress(exploration: Exploration, findings: Findings) -> tuple[float, str]:
    """Return the progress of a running search, as a fraction from 0 to 1 and as a line of text."""
    if exploration.look_only:
        return 0.0, f"observing, without any fault: {_count_noun(findings.requests, 'request')} so far"
    if not findings.requests:
        return 0.0, f"waiting for requests at the proxy {exploration.entry}"
    cells = _searchable_cells(exploration, findings)
    settled_count = sum(1 for cell in cells if cell.state not in _UNSETTLED_STATES)
    suspects = [format_fault_set(exploration, cell.faults) for cell in cells if cell.state is FaultSetState.SUSPECTED]
    active_global_fault = findings.turn
    clauses = [
        f"{format_count(settled_count)} of {format_count(len(cells))} faults and pairs settled",
        _count_noun(len(findings.weak_spots), "weak spot"),
        f"suspected: {format_names(suspects)}" if suspects else "",
        "" if active_global_fault is None else f"now for all requests: {exploration.candidates[active_global_fault]}",
        f"{_format_estimate(findings.remaining_seconds)} left" if findings.remaining_seconds else "",
    ]
    return settled_count / max(len(cells), 1), "; ".join(filter(None, clauses))


def summary_lines(search: SearchSummary) -> list[str]:
    """Return a summary as lines of plain text."""
    notes = map(format_note, (*search.warnings, *search.others))
    return [
        search.total,
        *map(format_weak_spot, search.weak_spots),
        *notes,
        *filter(None, [search.risk, search.progress]),
    ]


def format_weak_spot(spot: ReportedWeakSpot) -> str:
    """Format a weak spot as one line."""
    return f"weak spot {spot.number}: {spot.name} {spot.effect} ({spot.evidence})"


def format_note(note: SearchNote) -> str:
    """Format a note as one line, with its subject and its advice."""
    advice = f"; {note.advice}" if note.advice else ""
    return f"{note.subject}: {note.text}{advice}"


def format_fault_set(exploration: Exploration, faults: FaultSet) -> str:
    """Format a set of faults, such as `prices down + catalogue down`."""
    return " + ".join(str(exploration.candidates[index]) for index in faults)


def _summarize_dry_run(exploration: Exploration, findings: Findings) -> SearchSummary:
    """Return the summary of a dry run, which describes what a real search would encounter."""
    if not findings.requests:
        advice = "point your clients at that proxy, or add `load`"
        warning = SearchNote(NoteKind.NOT_SEARCHED, exploration.entry, "no request reached the entry proxy", advice)
        return SearchSummary(
            f"observed for {format_duration(findings.seconds)}, without any fault", (), (warning,), (), ""
        )
    total = (
        f"observed {_count_noun(findings.requests, 'request')} in {format_duration(findings.seconds)}, "
        "without any fault"
    )
    notes = (SearchNote(NoteKind.OUTLOOK, subject, text) for subject, text in _outlook(exploration, findings) if text)
    return SearchSummary(total, (), tuple(_unsearched_notes(exploration, findings)), tuple(notes), "")


def _outlook(exploration: Exploration, findings: Findings) -> Iterator[tuple[str, str]]:
    """Yield the subject and the text of each prediction of a dry run. The text may be empty."""
    global_proxies = [reach.proxy for reach in findings.reach if _has_global_faults(exploration, reach)]
    header_proxies = [
        reach.proxy
        for reach in findings.reach
        if reach.passing in _HEADER_ARRIVES and reach.proxy not in global_proxies
    ]
    yield f"the header `{exploration.header}` arrives at", ", ".join(header_proxies) or "no proxy"
    yield "faults for all requests, one at a time, at", ", ".join(global_proxies)
    if not (header_proxies or global_proxies):
        yield "the search", "would find nothing, as no fault can reach a request"
        return
    request_count_by_proxy_set: dict[frozenset[str], int] = {
        frozenset(exploration.candidates[index].proxy for index in cell.faults): cell.touched for cell in findings.cells
    }
    for index, proxy in enumerate(header_proxies):
        partners = (
            other for other in header_proxies[index + 1 :] if request_count_by_proxy_set.get(frozenset((proxy, other)))
        )
        yield f"one request uses {proxy} together with", ", ".join(partners)
    separate_pairs = [
        " + ".join(pair)
        for pair in combinations(header_proxies, 2)
        if request_count_by_proxy_set.get(frozenset(pair)) == 0
    ]
    yield "not used together while nothing fails", format_names(separate_pairs)
    remaining_seconds = findings.remaining_seconds
    yield (
        "the search will take",
        "unknown, as there were too few requests" if remaining_seconds is None else _format_estimate(remaining_seconds),
    )


def _format_totals(exploration: Exploration, findings: Findings) -> str:
    suffix = _ENDING_SUFFIXES.get(findings.ending, "")
    spots = _count_noun(len(findings.weak_spots), "new weak spot" if exploration.known else "weak spot")
    if not findings.requests:
        return f"{spots} in {format_duration(findings.seconds)}; no request took part"
    failure_verb = "failed" if exploration.late_ms is None else "failed or took too long"
    return (
        f"{spots} in {format_duration(findings.seconds)}; "
        f"{format_count(findings.participants)} of {_count_noun(findings.requests, 'request')} took part, "
        f"and {format_count(findings.failed) if findings.failed else 'none'} {failure_verb} with a fault{suffix}"
    )


def _is_mostly_slow(spot: WeakSpot) -> bool:
    """Return whether more than half of the requests that failed under the weak spot were merely too slow."""
    if not spot.arms:
        return False
    full_set_arm = spot.arms[0]
    return 2 * full_set_arm.late > full_set_arm.failed


def _effect(spot: WeakSpot) -> str:
    endpoints = format_names(spot.endpoints) or "the service"
    return f"makes {endpoints} too slow" if _is_mostly_slow(spot) else f"breaks {endpoints}"


def _ordered_arms(spot: WeakSpot) -> list[ArmResult]:
    """Return the arm of the full set, followed by the arms of its subsets.

    For a pair, each subset is labeled with its only fault. For three faults, each subset is labeled with the fault that
    it omits. The subsets are sorted so that these labels follow the order of `spot.faults`.
    """
    return [*spot.arms[:1], *sorted(spot.arms[1:], key=lambda arm: arm.faults, reverse=len(spot.faults) > 2)]


def _format_arm(exploration: Exploration, spot: WeakSpot, arm: ArmResult) -> str:
    is_full_set = arm.faults == spot.faults
    if is_full_set:
        label = _FULL_SET_LABELS.get(len(arm.faults), "with it")
    elif len(arm.faults) == 1:
        label = f"only {format_fault_set(exploration, arm.faults)}"
    else:
        omitted_faults = tuple(index for index in spot.faults if index not in arm.faults)
        label = f"without {format_fault_set(exploration, omitted_faults) if arm.faults else 'it'}"
    counts = f"{label}: {format_count(arm.failed)} of {format_count(arm.requests)}"
    if not _is_mostly_slow(spot):
        return f"{counts} failed" if is_full_set else counts
    median = format_duration(arm.median_ms / 1000) if arm.median_ms >= 1000 else f"{arm.median_ms:.0f} ms"
    return f"{counts} late or failed, median {median}" if is_full_set else f"{counts}, {median}"


def _strain_notes(exploration: Exploration, findings: Findings) -> Iterator[SearchNote]:
    """Yield a note for each of the worst strains of each kind, and one combined note for the rest of that kind.

    The number of notes is limited because nearly every slow dependency causes some strain.
    """
    # A retry factor is the ratio of requests to the proxy with and without the fault. `open_factor` is the growth in
    # concurrent requests that would result if all requests had the fault.
    retry_factors = {
        strain.fault: strain.calls_with / strain.calls_without for strain in findings.strains if strain.calls_without
    }
    retry_factors = {index: factor for index, factor in retry_factors.items() if factor >= _MIN_RETRY_FACTOR}
    concurrency_factors = {strain.fault: strain.open_factor for strain in findings.strains if strain.may_exhaust_pools}
    for kind, factors in ((NoteKind.RETRIES, retry_factors), (NoteKind.WAITS, concurrency_factors)):
        headline, template, advice = _STRAIN_TEXTS[kind]
        by_severity = sorted(factors, key=lambda index: -factors[index])
        for index in by_severity[:_MAX_STRAIN_NOTES]:
            fault = exploration.candidates[index]
            detail = template.format(proxy=fault.proxy, times=_format_factor(factors[index]))
            yield SearchNote(kind, str(fault), f"{headline}: {detail}", advice if index == by_severity[0] else "")
        if lesser_faults := by_severity[_MAX_STRAIN_NOTES:]:
            names = format_names([str(exploration.candidates[index]) for index in lesser_faults])
            yield SearchNote(kind, names, f"{headline}, too, up to {_format_factor(factors[lesser_faults[0]])} times")


def _has_global_faults(exploration: Exploration, reach: ProxyReach) -> bool:
    has_global_candidate = any(
        candidate.everybody and candidate.proxy == reach.proxy for candidate in exploration.candidates
    )
    return has_global_candidate and reach.passing is not HeaderPropagation.UNUSED


def _unsearched_notes(exploration: Exploration, findings: Findings) -> Iterator[SearchNote]:
    """Yield a warning for each reason why proxies could not be searched."""
    warnings = _DRY_RUN_HEADER_WARNINGS if exploration.look_only else _HEADER_WARNINGS
    for propagation, templates in warnings.items():
        proxies = [
            reach.proxy
            for reach in findings.reach
            if reach.passing is propagation and not _has_global_faults(exploration, reach)
        ]
        if not proxies:
            continue
        arrives_nowhere = propagation is HeaderPropagation.DROPPED and findings.header_reaches_no_proxy
        text_template, advice_template = _ARRIVES_NOWHERE_WARNING if arrives_nowhere else templates
        text = text_template.format(header=exploration.header, entry=exploration.entry)
        advice = advice_template.format(header=exploration.header, entry=exploration.entry)
        yield SearchNote(NoteKind.NOT_SEARCHED, ", ".join(proxies), text, advice)
    if names := ", ".join(exploration.mutually_exclusive_proxies):
        text = "not tried together, as their faults are injected one at a time"
        yield SearchNote(
            NoteKind.NOT_SEARCHED, names, text, "if one is a fallback for another, test them together with `steps`"
        )


def _searchable_cells(exploration: Exploration, findings: Findings) -> list[FaultSetResult]:
    """Return the cells of the sets that the search has to settle.

    A set is omitted if one of its faults is at a proxy that could not be searched. `_unsearched_notes` warns about
    those proxies.
    """
    unsearched_proxies = {
        reach.proxy
        for reach in findings.reach
        if reach.passing not in _HEADER_ARRIVES and not _has_global_faults(exploration, reach)
    }
    unsearched_faults = {
        index for index, candidate in enumerate(exploration.candidates) if candidate.proxy in unsearched_proxies
    }
    return [cell for cell in fault_sets_to_settle(exploration, findings) if unsearched_faults.isdisjoint(cell.faults)]


def _cell_notes(exploration: Exploration, cells: Sequence[FaultSetResult]) -> Iterator[SearchNote]:
    """Yield the notes for the sets that are not weak spots, grouped by their state."""

    def format_sets(group: Sequence[FaultSetResult]) -> str:
        return format_names([format_fault_set(exploration, cell.faults) for cell in group])

    if held := [cell for cell in cells if cell.state is FaultSetState.HELD]:
        text = (
            f"{_count_sets(held)}: "
            f"less than {_percent(MAX_TOLERATED_FAILURE_SHARE)} of the requests affected by any one of them fail"
        )
        if global_proxies := sorted({candidate.proxy for candidate in exploration.candidates if candidate.everybody}):
            text += f"; every request counts as passing through {format_names(global_proxies)}"
        yield SearchNote(NoteKind.HELD, "held", text)
    for cause, (explanation, advice) in _UNDECIDED_TEXTS.items():
        if undecided := [cell for cell in cells if cell.state is FaultSetState.UNDECIDED and cell.doubt is cause]:
            # List single faults first. Every pair that contains an undecided fault is undecided too, and these pairs
            # would otherwise push the single fault out of the shortened list.
            undecided.sort(key=lambda cell: (len(cell.faults), -cell.failed, cell.touched))
            examples = [
                f"{format_fault_set(exploration, cell.faults)} ({_format_cell_counts(cell)})" for cell in undecided
            ]
            yield SearchNote(
                NoteKind.UNDECIDED,
                "undecided",
                f"{_count_sets(undecided)}, as {explanation}: {format_names(examples)}",
                advice,
            )
    if unsettled := [cell for cell in cells if cell.state in _UNSETTLED_STATES]:
        unsettled.sort(key=lambda cell: cell.state is not FaultSetState.SUSPECTED)
        yield SearchNote(NoteKind.OPEN, "not settled", f"{_count_sets(unsettled)}: {format_sets(unsettled)}")
    unreached = [cell for cell in cells if cell.state is FaultSetState.NEVER_TOGETHER]
    unreached_singles = [cell for cell in unreached if len(cell.faults) == 1]
    # If a single fault reaches no request, its proxy is a fallback, which is used only when another proxy fails.
    fallback_faults = {cell.faults[0] for cell in unreached_singles}
    fallback_pairs = [
        cell for cell in unreached if len(cell.faults) > 1 and not fallback_faults.isdisjoint(cell.faults)
    ]
    if unreached_singles:
        text = format_sets(unreached_singles)
        if fallback_pairs:
            pronoun = "them" if len(unreached_singles) > 1 else "it"
            text += f"; also {_count_sets(fallback_pairs)} with {pronoun}"
        yield SearchNote(NoteKind.NEVER_TOGETHER, "not reached without another fault", text)
    if pairs := [cell for cell in unreached if fallback_faults.isdisjoint(cell.faults)]:
        yield SearchNote(
            NoteKind.NEVER_TOGETHER, "never used by one request", f"{_count_sets(pairs)}: {format_sets(pairs)}"
        )
    if exploration.known:
        accepted = format_names([format_fault_set(exploration, faults) for faults in exploration.known])
        yield SearchNote(NoteKind.KNOWN, "known, and not tried", accepted)


def _format_cell_counts(cell: FaultSetResult) -> str:
    return (
        f"{format_count(cell.failed)} of {format_count(cell.touched)} failed"
        if cell.failed
        else _count_noun(cell.touched, "request")
    )


def _count_sets(cells: Sequence[FaultSetResult]) -> str:
    """Return a phrase such as `4 single faults and 5 pairs`."""
    pair_count = sum(1 for cell in cells if len(cell.faults) > 1)
    counts = ((len(cells) - pair_count, "single fault"), (pair_count, "pair"))
    return " and ".join(_count_noun(count, noun) for count, noun in counts if count) or "no fault"


def _count_noun(count: int, noun: str) -> str:
    plural = "s" if count > 1 else ""
    return f"{format_count(count) if count else 'no'} {noun}{plural}"


def _percent(share: float) -> str:
    return f"{100 * share:g} %"


def _format_factor(factor: float) -> str:
    return format_count(round(factor)) if factor >= 10 else f"{factor:.1f}".removesuffix(".0")


def _format_estimate(seconds: float) -> str:
    """Format an estimated duration, rounded so that it does not look more precise than it is."""
    if seconds < 100:
        unit_seconds = 10
    elif seconds < 1800:
        unit_seconds = 60
    else:
        unit_seconds = 600
    return f"about {format_duration(max(unit_seconds, round(seconds / unit_seconds) * unit_seconds))}"
