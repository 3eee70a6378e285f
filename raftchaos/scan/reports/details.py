"""The details of a finding as lines of plain text, for a fixed-width font."""

import itertools
import textwrap
from collections.abc import Sequence
from typing import Final

from raftchaos.scan.results.finding_details import FindingDetails, NoLocation, SourceLine, TimelineEvent

_MAX_TEXT_LENGTH: Final = 72
_MAX_EXCERPT_TEXT_LENGTH: Final = 52
"""With its time and its dependency, such a statement fits into 80 columns."""
_HEAD_LENGTH: Final = 36
"""The start of a statement that is always shown, because it names the table."""
_COLUMN_OFFSET: Final = 39
_COLUMN_WIDTH: Final = 36
"""The width of a copy's column. With `_COLUMN_OFFSET`, both columns fit into an indented line of 80 characters."""
_BACKGROUND_LABEL: Final = "(background) "
"""The prefix of the calls that belong to no copy. It is as wide as the label of a copy."""
_NO_BREAK: Final = "\N{NO-BREAK SPACE}"
_NO_LOCATION_TEXTS: Final = {
    NoLocation.TURNED_OFF: "--no-locations has turned the search off",
    NoLocation.HOOK_FAILED: "the service started only without the hook that finds them",
    NoLocation.NOT_STARTED_BY_SCAN: "for that, give the scan the service's command after --",
    NoLocation.WORKER_OR_BATCH_JOB: "the scan looks for none in a worker or a batch job",
    NoLocation.REMOTE_ENGINE: "for that, the Docker engine must run on this machine",
    NoLocation.UNSUPPORTED_RUNTIME: "the scan can ask only Python, Node.js and a JDK for one",
    NoLocation.NO_SINGLE_CALL: "the scan cannot tie this finding to a single call",
    NoLocation.NOT_HELD: "the scan could not pause the request at this call",
    NoLocation.NO_STACKS: "the service was blocked or too busy to report its stacks",
    NoLocation.UNCERTAIN: "the stacks point to no single line of your own code",
    NoLocation.SOURCE_UNREADABLE: "the scan cannot read the file that makes the call",
    NoLocation.POSTPONED: "the scan looks for it after the trials",
    NoLocation.OUT_OF_TIME: "no time was left. A replay looks for it again",
    NoLocation.SCAN_STOPPED: "the scan had to stop first. A replay looks for it again",
    NoLocation.INTERNAL_ERROR: "the search failed, which is a bug in raftchaos",
}
"""The reasons why a finding has no source line. Each fits into one line, since it may stand under every finding."""


def detail_lines(details: FindingDetails) -> list[str]:
    """Return the location, the timelines and the log. The text comes from the service, and is not escaped."""
    return location_lines(details) + trial_lines(details)


def trial_lines(details: FindingDetails, *, is_excerpt: bool = False) -> list[str]:
    """Return the timelines and the log."""
    return timeline_lines(details, is_excerpt=is_excerpt) + [f"Service log: {line}" for line in details.log_lines]


def timeline_lines(details: FindingDetails, *, is_excerpt: bool = False) -> list[str]:
    """Return the timelines. The normal timeline of an excerpt has only what differs from the trial."""
    text_length = _MAX_EXCERPT_TEXT_LENGTH if is_excerpt else _MAX_TEXT_LENGTH
    lines = []
    if has_copies(details):
        lines += copies_lines(details.timeline, details.pair)
    elif details.timeline:
        lines += ["With the fault:", *_event_lines(details.timeline, text_length)]
    if details.normal_timeline:
        lines += [
            "Normally, where it differs:" if is_excerpt else "Normally:",
            *_event_lines(details.normal_timeline, text_length),
        ]
    return lines


def fix_code_lines(details: FindingDetails) -> list[str]:
    """Return the code of the fix as an indented block after an empty line, or no lines if there is none."""
    lines = [f"    {line}".rstrip() for line in details.fix_code.splitlines()]
    return ["", *lines] if lines else []


def location_lines(details: FindingDetails) -> list[str]:
    """Return the line that makes the call and its callers, or else why there is none, and any logged trace."""
    if details.location:
        innermost, *callers = details.location
        lines = _call_lines(innermost, details.read_location)
        lines += [f"  called from {_position(caller)}" for caller in callers]
    else:
        lines = [] if details.no_location is None else [f"No source line: {_NO_LOCATION_TEXTS[details.no_location]}."]
        lines += [f"In a logged stack trace: {_position(line)} | {line.text}" for line in details.logged_trace]
    if details.location and (details.partner_location, details.partner_read_location) == (
        details.location[0],
        details.read_location,
    ):
        lines.append("The second request runs the same code.")
    elif details.partner_location is not None:
        heading, *code = _call_lines(details.partner_location, details.partner_read_location)
        lines += [f"The second request: {heading}", *code]
    return lines


def _call_lines(call: SourceLine, read: SourceLine | None) -> list[str]:
    if read is None:
        return [_position(call), _code(call)]
    write = f"line {call.line}" if read.file == call.file else _position(call)
    return [f"{_position(read)} reads, and {write} writes", _code(read), _code(call)]


def has_copies(details: FindingDetails) -> bool:
    """Return whether the timeline is that of several copies of a request."""
    return any(event.copy is not None for event in details.timeline)


def turns(events: Sequence[TimelineEvent]) -> list[list[TimelineEvent]]:
    """Split the timeline of several copies wherever another copy takes over."""
    return [list(turn) for _, turn in itertools.groupby(events, lambda event: (event.copy, event.job_of_copy))]


def has_overlap(events: Sequence[TimelineEvent]) -> bool:
    """Return whether a copy of the request went on after a later one had begun."""
    copies = [event.copy for event in events if event.copy is not None]
    return copies != sorted(copies)


def copies_lines(events: Sequence[TimelineEvent], pair: Sequence[str] = ()) -> list[str]:
    """Return the turns of two copies: in two columns if they overlap, and otherwise one below the other."""
    other_copy = "second copy" if any(event.copy == 2 for event in events) else "last copy"
    has_columns = has_overlap(events)
    left, right = _column_titles(pair) if pair else ("first copy", other_copy)
    lines = [f"  {left:<{_COLUMN_OFFSET}}{right}"] if has_columns else []
    for turn in turns(events):
        is_first = turn[0].copy == 1
        if has_columns and turn[0].job_of_copy not in (None, 1):
            # In the left column, this job would seem to belong to the first copy.
            lines += _turn_lines(turn, " " * _COLUMN_OFFSET + _BACKGROUND_LABEL, _COLUMN_WIDTH - len(_BACKGROUND_LABEL))
        elif turn[0].copy is None:
            lines += _turn_lines(turn, _BACKGROUND_LABEL, _COLUMN_OFFSET + _COLUMN_WIDTH - len(_BACKGROUND_LABEL))
        elif has_columns:
            lines += _turn_lines(turn, "" if is_first else " " * _COLUMN_OFFSET, _COLUMN_WIDTH)
        else:
            label = ("first copy:" if is_first else f"{other_copy}:").ljust(len("second copy: "))
            lines += _turn_lines(turn, label, _COLUMN_OFFSET + _COLUMN_WIDTH - len(label))
    return lines


def _column_titles(pair: Sequence[str]) -> list[str]:
    """Return the names of a pair's requests. A long one loses the beginning of its path."""
    if pair[0] == pair[1]:
        return ["first user", "second user"]
    titles = []
    for name in pair:
        method = name.partition(" ")[0]
        is_long = len(name) > _COLUMN_WIDTH
        titles.append(f"{method} …{name[len(method) + 2 - _COLUMN_WIDTH :]}" if is_long else name)
    return titles


def _turn_lines(events: Sequence[TimelineEvent], prefix: str, width: int) -> list[str]:
    labels = (f"{event_label(event)} [{event.fault}]" if event.fault else event_label(event) for event in events)
    text = ", ".join(label.replace(" ", _NO_BREAK) for label in labels)
    wrapped = textwrap.wrap(text, width, break_long_words=False, break_on_hyphens=False)
    prefixes = itertools.chain([prefix], itertools.repeat(" " * len(prefix)))
    return [f"  {start}{line.replace(_NO_BREAK, ' ')}" for start, line in zip(prefixes, wrapped, strict=False)]


def _code(source: SourceLine) -> str:
    return f"  {source.line:>5} | {source.text}"


def event_label(event: TimelineEvent, max_length: int = _MAX_TEXT_LENGTH) -> str:
    """Return the text of an event with its count. A long statement loses its middle, where the columns are."""
    text = event.text
    if len(text) > max_length:
        text = f"{text[:_HEAD_LENGTH]}…{text[_HEAD_LENGTH + 1 - max_length :]}"
    return text if event.count == 1 else f"{text} ({event.count} times)"


def _position(source: SourceLine) -> str:
    _, is_installed, path = source.file.rpartition("/site-packages/")
    position = f"…/{path}:{source.line}" if is_installed else f"{path}:{source.line}"
    return f"{position} in {source.function}" if source.function else position


def _event_lines(events: Sequence[TimelineEvent], text_length: int) -> list[str]:
    width = max(len(event.dependency) for event in events)
    lines = []
    for event in events:
        subject = f"{event.dependency:<{width}}  " if event.dependency else ""
        fault = f"  <- {event.fault}" if event.fault else ""
        lines.append(f"  {event.offset_ms:>5} ms  {subject}{event_label(event, text_length)}{fault}")
    return lines
