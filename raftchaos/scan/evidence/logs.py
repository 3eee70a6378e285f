"""Finds the output that only a trial has caused, by comparing it with the output without faults."""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from raftchaos.scan.evidence.stacks import Frame

_MAX_LINES_PER_TRIAL: Final = 200
_MAX_LINE_LENGTH: Final = 4_000
_SHOWN_LINES: Final = 2
_COLOR: Final = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_WORD_WITH_DIGIT: Final = re.compile(r"\b(?=[\w-]*\d)[\w-]+")
_TIMESTAMP: Final = re.compile(r"^\[?(\d{4}[-/]\d\d[-/]\d\d[T ])?\d\d:\d\d:\d\d[\d.,:+Z-]*( [+-]\d{4})?\]?[\s|]*")
_TRACE_LINE: Final = re.compile(r"\s|Traceback|During handling|The above exception|\(Background on|\W*$")
_EXCEPTION: Final = re.compile(r"(Error|Exception|panic)\w*:")
_TRACEBACK_START: Final = "Traceback (most recent call last):"
_HANDLED: Final = "During handling of the above exception"
_CAUSED: Final = "The above exception was the direct cause"
_RAISED: Final = re.compile(r"(?:(?P<package>\w+)\.)?[\w.]+(?::|$)")
"""The line that ends a traceback of Python, such as `redis.exceptions.TimeoutError: Timeout reading from socket`."""
_EXCEPTION_REPR: Final = re.compile(r"(Error)\('([^' ]* [^']*)'\)$")
"""Python's `repr` of an exception with a message, which would otherwise be masked as a quoted value."""
_PROBLEM: Final = re.compile(r"(?i)error|exception|fail|warn|fatal|time.?out|refused|reset|closed")
_LOGFMT_FIELD: Final = re.compile(r'\b(?:msg|message|err|error)="((?:[^"\\]|\\.)*)"')
_MESSAGE_FIELDS: Final = ("msg", "message", "event", "err", "error")
_TRACE_FRAME: Final = re.compile(
    r"(?:\s+(?:from |at .* in )?|#\d+ |(?=\S+:\d+:in ))"
    r"(?P<file>[\w./@+-]+\.(?:go|rb|php|cs))(?::line |:|\()(?P<line>\d+)"
)
"""A frame of Go, Ruby, PHP or .NET, which have no snapshots. All of them print the innermost frame first."""


class TrialLogs:
    """The lines that each trial has caused every time it ran."""

    def __init__(self) -> None:
        self._normal_patterns: set[str] = set()
        self._lines: dict[bytes, dict[str, str]] = {}
        """For each trial, one line of each pattern."""

    def add_normal(self, output: str) -> None:
        """Record output that no fault has caused."""
        self._normal_patterns.update(_by_pattern(output))

    def add(self, trial_key: bytes, output: str) -> None:
        """Record the output during one run of a trial."""
        lines = _by_pattern(output)
        new_patterns = [pattern for pattern in lines if pattern not in self._normal_patterns]
        patterns = self._lines.get(trial_key, new_patterns[:_MAX_LINES_PER_TRIAL])
        self._lines[trial_key] = {pattern: lines[pattern] for pattern in patterns if pattern in lines}

    def lines(self, trial_key: bytes) -> list[str]:
        """Return the lines of a trial in their order. They may contain secrets."""
        return list(self._lines.get(trial_key, {}).values())


def _by_pattern(output: str) -> dict[str, str]:
    """Return the first line of each pattern. Lines of one pattern differ only in their times, numbers and IDs."""
    lines: dict[str, str] = {}
    for text in _without_handled_exceptions(_COLOR.sub("", output).splitlines()):
        line = text[:_MAX_LINE_LENGTH]
        lines.setdefault(line if _TRACE_FRAME.match(line) else _WORD_WITH_DIGIT.sub("0", line), line)
    return lines


def _without_handled_exceptions(lines: Sequence[str]) -> list[str]:
    """Leave out the exceptions that Python prints only because a later one was raised within their `except` block.

    One from the same package as the last exception stays, as when a rollback fails after a lost connection.
    """
    dropped: set[int] = set()
    # Both have the packages of the current chain's exceptions, by the indexes of their lines.
    raised: dict[int, str | None] = {}
    handled: dict[int, str | None] = {}
    is_in_traceback = False
    is_chained = False
    for index, line in enumerate(lines):
        if line.startswith((_HANDLED, _CAUSED)):
            is_chained = True
            if line.startswith(_HANDLED):
                handled |= raised
        elif line.endswith(_TRACEBACK_START):
            if not is_chained:
                handled = {}
                raised = {}
            is_in_traceback = True
            is_chained = False
        elif is_in_traceback and (match := _RAISED.match(line)):
            is_in_traceback = False
            package = match["package"]
            raised[index] = package
            dropped -= handled.keys()
            dropped.update(earlier for earlier, other in handled.items() if package is None or other != package)
    return [line for index, line in enumerate(lines) if index not in dropped]


def error_messages(lines: Sequence[str]) -> list[str]:
    """Return the few messages that say most about a failure: exceptions, or else other problems."""
    messages = list(dict.fromkeys(_message_of(line) for line in lines if not _TRACE_LINE.match(line)))
    return (list(filter(_EXCEPTION.search, messages)) or list(filter(_PROBLEM.search, messages)))[:_SHOWN_LINES]


def has_unhandled_error_event(lines: Sequence[str]) -> bool:
    """Return whether Node.js has ended because an `error` event had no listener."""
    return any("Unhandled 'error' event" in line for line in lines)


def _message_of(line: str) -> str:
    """Return a line without its time or, for a structured log, only its message and its error."""
    try:
        entry = msgspec.json.decode(line, type=dict[str, object])
    except msgspec.DecodeError, RecursionError:
        return ": ".join(_LOGFMT_FIELD.findall(line)) or _EXCEPTION_REPR.sub(r"\1: \2", _TIMESTAMP.sub("", line))
    values = (value.get("message") if isinstance(value, dict) else value for value in map(entry.get, _MESSAGE_FIELDS))
    return ": ".join(dict.fromkeys(value.partition("\n")[0] for value in values if isinstance(value, str)))


def logged_frames(lines: Sequence[str]) -> list[Frame]:
    """Return the frames of the stack trace among some lines, except for those of vendored libraries."""
    # In Go, the frames above `panic` are those of the middleware that has recovered from it.
    lines = lines[max((index for index, line in enumerate(lines) if line.startswith("panic(")), default=0) :]
    matches = filter(None, map(_TRACE_FRAME.match, lines))
    return [Frame(match["file"], int(match["line"])) for match in matches if "vendor" not in match["file"].split("/")]
