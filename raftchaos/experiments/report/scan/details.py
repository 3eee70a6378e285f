"""The details of a finding as lines of plain text, for a fixed-width font."""

from __future__ import annotations

import itertools
import textwrap
from collections.abc import Sequence
from typing import Final

from raftchaos.experiments.results.finding_details import FindingDetails, SourceLine, TimelineEvent

_MAX_TEXT_LENGTH: Final = 72
_COLUMN_OFFSET: Final = 39
_COLUMN_WIDTH: Final = 36
"""With these two, both columns fit into an indented line of 80 characters."""
_MAX_CALLS_PER_TURN: Final = 6
_NO_BREAK: Final = "\N{NO-BREAK SPACE}"


def detail_lines(details: FindingDetails, earlier: Sequence[FindingDetails] = ()) -> list[str]:
    """Return the location, the timelines and the log. The text comes from the service, and is not escaped.

    Args:
        earlier: The details of the numbered findings above this one, whose normal timelines are not repeated.
    """
    lines = location_lines(details)
    if has_copies(details):
        lines += copies_lines(details.timeline)
    elif details.timeline:
        lines += ["With the fault:", *_timeline_lines(details.timeline)]
    earlier_timelines = [other.normal_timeline for other in earlier]
    if details.normal_timeline and details.normal_timeline in earlier_timelines:
        lines.append(f"Normally: as in finding {earlier_timelines.index(details.normal_timeline) + 1}")
    elif details.normal_timeline:
        lines += ["Normally:", *_timeline_lines(details.normal_timeline)]
    return lines + [f"Service log: {line}" for line in details.log_lines]


def fix_code_lines(details: FindingDetails) -> list[str]:
    """Return the code of the fix as an indented block after an empty line, or no lines if there is none."""
    lines = [f"    {line}".rstrip() for line in details.fix_code.splitlines()]
    return ["", *lines] if lines else []


def location_lines(details: FindingDetails) -> list[str]:
    """Return the line that makes the call with its code, and the positions of its callers, or else a logged trace."""
    if not details.location:
        return [f"In a logged stack trace: {_position(line)} | {line.text}" for line in details.logged_trace]
    innermost, *callers = details.location
    lines = [_position(innermost), _code(innermost)]
    if (read := details.read_location) is not None:
        write = f"line {innermost.line}" if read.file == innermost.file else _position(innermost)
        lines = [f"{_position(read)} reads, and {write} writes", _code(read), _code(innermost)]
    return [*lines, *(f"  called from {_position(caller)}" for caller in callers)]


def has_copies(details: FindingDetails) -> bool:
    """Return whether the timeline is that of several copies of a request."""
    return any(event.copy is not None for event in details.timeline)


def copies_lines(events: Sequence[TimelineEvent]) -> list[str]:
    """Return the turns of two copies in two columns."""
    is_second = any(event.copy == 2 for event in events)
    lines = [f"  {'first copy':<{_COLUMN_OFFSET}}{'second' if is_second else 'last'} copy"]
    for copy, turn in itertools.groupby(events, lambda event: event.copy):
        text = " ".join(f"{label},".replace(" ", _NO_BREAK) for label in _turn_labels(list(turn))).removesuffix(",")
        indent = "  " if copy == 1 else "  " + " " * _COLUMN_OFFSET
        wrapped = textwrap.wrap(text, _COLUMN_WIDTH, break_long_words=False, break_on_hyphens=False)
        lines += (indent + line.replace(_NO_BREAK, " ") for line in wrapped)
    return lines


def _turn_labels(events: Sequence[TimelineEvent]) -> list[str]:
    """Return the labels of the first and the last events of a turn, and of those with a fault."""
    half = _MAX_CALLS_PER_TURN // 2
    labels: list[str] = []
    for index, event in enumerate(events):
        if event.fault:
            labels.append(f"{event_label(event)} [{event.fault}]")
        elif index <= half or index >= len(events) - half:
            labels.append(event_label(event))
        elif labels[-1] != "…":
            labels.append("…")
    return labels


def _code(source: SourceLine) -> str:
    return f"  {source.line:>5} | {source.text}"


def event_label(event: TimelineEvent) -> str:
    """Return the text of an event with its count. A long statement loses its middle, where the columns are."""
    half = _MAX_TEXT_LENGTH // 2
    text = event.text if len(event.text) <= _MAX_TEXT_LENGTH else f"{event.text[:half]}…{event.text[1 - half :]}"
    return text if event.count == 1 else f"{text} ({event.count} times)"


def _position(source: SourceLine) -> str:
    _, is_installed, path = source.file.rpartition("/site-packages/")
    position = f"…/{path}:{source.line}" if is_installed else f"{path}:{source.line}"
    return f"{position} in {source.function}" if source.function else position


def _timeline_lines(events: Sequence[TimelineEvent]) -> list[str]:
    width = max(len(event.dependency) for event in events)
    lines = []
    for event in events:
        subject = f"{event.dependency:<{width}}  " if event.dependency else ""
        fault = f"  <- {event.fault}" if event.fault else ""
        lines.append(f"  {event.offset_ms:>5} ms  {subject}{event_label(event)}{fault}")
    return lines
