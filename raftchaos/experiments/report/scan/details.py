"""The details of a finding as lines of plain text, for a fixed-width font."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.experiments.results.finding_details import FindingDetails, SourceLine, TimelineEvent

_MAX_TEXT_LENGTH: Final = 72


def detail_lines(details: FindingDetails, earlier: Sequence[FindingDetails] = ()) -> list[str]:
    """Return the location, the timelines and the log. The text comes from the service, and is not escaped.

    Args:
        earlier: The details of the numbered findings above this one, whose normal timelines are not repeated.
    """
    lines = location_lines(details)
    if details.timeline:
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
    code = f"  {innermost.line:>5} | {innermost.text}"
    return [_position(innermost), code, *(f"  called from {_position(caller)}" for caller in callers)]


def event_label(event: TimelineEvent) -> str:
    """Return the text of an event with its count. A long statement loses its middle, where the columns are."""
    half = _MAX_TEXT_LENGTH // 2
    text = event.text if len(event.text) <= _MAX_TEXT_LENGTH else f"{event.text[:half]}…{event.text[1 - half :]}"
    return text if event.count == 1 else f"{text} ({event.count} times)"


def _position(source: SourceLine) -> str:
    return f"{source.file}:{source.line} in {source.function}" if source.function else f"{source.file}:{source.line}"


def _timeline_lines(events: Sequence[TimelineEvent]) -> list[str]:
    width = max(len(event.dependency) for event in events)
    lines = []
    for event in events:
        subject = f"{event.dependency:<{width}}  " if event.dependency else ""
        fault = f"  <- {event.fault}" if event.fault else ""
        lines.append(f"  {event.offset_ms:>5} ms  {subject}{event_label(event)}{fault}")
    return lines
