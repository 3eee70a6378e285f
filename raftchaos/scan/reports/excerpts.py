"""Select the part of a finding's details that the terminal shows by default."""

import itertools
from collections.abc import Collection, Sequence
from difflib import SequenceMatcher
from typing import Final

from msgspec.structs import replace

from raftchaos.scan.reports.details import has_copies, has_overlap, turns
from raftchaos.scan.results.finding_details import EventKind, FindingDetails, TimelineEvent

# With these limits, a finding fits into a terminal of 24 lines, together with its text and its fix.
_MAX_SOURCE_LINES: Final = 3
_MAX_CALLS: Final = 5
_MAX_NORMAL_CALLS: Final = 2
_MAX_WRITES_PER_TURN: Final = 2


def excerpt(details: FindingDetails, subjects: Collection[str] = ()) -> FindingDetails:
    """Return the details with the writes, the commits and the fault, and with the normal run only where it differs.

    Args:
        subjects: What the finding is about. If copies of a request write to many tables, the calls to these are kept.
    """
    if has_copies(details):
        timeline = _copies_excerpt(details.timeline, subjects)
    else:
        timeline = _around_fault(_significant_events(details.timeline))
    location_length = _MAX_SOURCE_LINES if details.read_location is None else _MAX_SOURCE_LINES - 1
    return replace(
        details,
        location=details.location[:location_length],
        timeline=tuple(timeline),
        normal_timeline=tuple(_normal_differences(details)),
        log_lines=details.log_lines[-1:],
    )


def _identity(event: TimelineEvent) -> tuple[str, str]:
    """Return what is equal for the same call in two runs, whatever its result."""
    return event.dependency, event.call or event.text


def _significant_events(events: Sequence[TimelineEvent]) -> list[TimelineEvent]:
    """Leave out the calls that change nothing, unless they have a fault or repeat one that had."""
    faulted = set()
    significant = []
    for event in events:
        if event.fault:
            faulted.add(_identity(event))
        if event.kind not in (EventKind.OTHER_CALL, EventKind.OMISSION) or _identity(event) in faulted:
            significant.append(event)
    return significant


def _around_fault(events: Sequence[TimelineEvent]) -> list[TimelineEvent]:
    """Keep the calls that are closest to the first fault, its first retry, and the commit on either side of it."""
    fault = next((index for index, event in enumerate(events) if event.fault), 0)
    calls = [index for index, event in enumerate(events) if event.dependency]
    commits = [index for index in calls if events[index].kind is EventKind.TRANSACTION_END]
    selected_indexes = {
        *sorted(calls, key=lambda index: abs(index - fault))[:_MAX_CALLS],
        *[index for index in calls if index > fault and _identity(events[index]) == _identity(events[fault])][:1],
        *[index for index in commits if index < fault][-1:],
        *[index for index in commits if index > fault][:1],
    }
    return _keep_calls(events, selected_indexes)


def _normal_differences(details: FindingDetails) -> list[TimelineEvent]:
    """Return the first events of the normal run that the trial lacks, or has in another order."""
    trial = _significant_events(details.timeline)
    normal = _significant_events(details.normal_timeline)
    matcher = SequenceMatcher(None, list(map(_identity, normal)), list(map(_identity, trial)), autojunk=False)
    events = [event for tag, start, end, _, _ in matcher.get_opcodes() if tag != "equal" for event in normal[start:end]]
    calls = [index for index, event in enumerate(events) if event.dependency]
    return _keep_calls(events, calls[:_MAX_NORMAL_CALLS])


def _copies_excerpt(events: Sequence[TimelineEvent], subjects: Collection[str]) -> list[TimelineEvent]:
    """Shorten each turn, which is a series of consecutive events of one copy.

    The first turn also keeps the cause of the finding: the reads of a race, or the writes that a failure has left.
    """
    first_turn, *other_turns = turns([event for event in events if event.copy is not None])
    if has_overlap(events):
        reads = [event for event in first_turn if event.kind is EventKind.OTHER_CALL]
        causes = reads[-1:] + [read for read in reads if read.subject in subjects][-1:]
        # Keep the same reads in the second copy too, because they show the race.
        for identity in set(map(_identity, causes)):
            causes += [event for turn in other_turns[:1] for event in turn if _identity(event) == identity][:1]
    else:
        causes = [event for event in first_turn if event.kind is EventKind.WRITE][:_MAX_WRITES_PER_TURN]
    return [event for turn in turns(events) for event in _turn_excerpt(turn, subjects, causes)]


def _turn_excerpt(
    turn: Sequence[TimelineEvent], subjects: Collection[str], causes: Collection[TimelineEvent]
) -> list[TimelineEvent]:
    """Keep the fault, the causes, a few writes to the subjects, at least one to each dependency, and their commits."""
    events = [event for event in turn if event.kind is not EventKind.OTHER_CALL or event.fault or event in causes]
    writes = [index for index, event in enumerate(events) if event.kind is EventKind.WRITE]
    commits = [index for index, event in enumerate(events) if event.kind is EventKind.TRANSACTION_END]
    selected_indexes = {index for index, event in enumerate(events) if event.fault or event in causes}
    selected_indexes.update([index for index in writes if events[index].subject in subjects][:_MAX_WRITES_PER_TURN])
    for write in writes:
        same_server = {index for index, event in enumerate(events) if event.dependency == events[write].dependency}
        if write in selected_indexes or not selected_indexes.intersection(writes, same_server):
            selected_indexes.update(
                [write], [commit for commit in commits if commit > write and commit in same_server][:1]
            )
    return _keep_calls(events, selected_indexes)


def _keep_calls(events: Sequence[TimelineEvent], indexes: Collection[int]) -> list[TimelineEvent]:
    """Replace each series of other calls by an ellipsis, unless that saves no line. Milestones always stay."""
    result = []
    for is_kept, pairs in itertools.groupby(
        enumerate(events), lambda pair: pair[0] in indexes or not pair[1].dependency
    ):
        run = [event for _, event in pairs]
        if is_kept or (len(run) == 1 and run[0].copy is None):
            result += run
        else:
            omission = replace(run[0], dependency="", text="…", fault="", count=1, call=None, subject=None)
            result.append(replace(omission, kind=EventKind.OMISSION))
    return result
