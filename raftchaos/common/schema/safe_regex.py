"""Matching of user-supplied regular expressions and globs in bounded time.

Regular expressions use RE2, which never backtracks and so prevents ReDoS. RE2's running time is proportional to the
length of the text times the size of the pattern. This module limits that product: the larger the pattern, the less text
is searched.
"""

import re
from functools import lru_cache
from typing import Final

lazy import re2

from raftchaos.common.errors import Refused

_MAX_PATTERN_BYTES: Final = 1 << 20
"""The memory limit of a compiled pattern. Patterns such as `\\pL{900}` exceed it and are rejected."""
_MAX_SEARCH_STEPS: Final = 16 << 20
"""The limit on the product of the pattern's size and the text's length in bytes.

A search at this limit takes at most 0.1 s. A pattern's size is the size of RE2's compiled program, typically about 20.
"""

_LOOKAROUND_ADVICE: Final = "look-arounds are not supported; match the surrounding text too, or use a second probe"
_BACKREFERENCE_ADVICE: Final = "back-references are not supported; write the text out again"
_POSSESSIVE_ADVICE: Final = (
    "possessive matching is not supported, since patterns never backtrack; leave out the second + or the ?>"
)
_FLAGS_ADVICE: Final = "only the flags i, m, s and U are supported, as in (?i)"
_ADVICE_BY_SYNTAX: Final = {
    "(?=": _LOOKAROUND_ADVICE,
    "(?!": _LOOKAROUND_ADVICE,
    "(?<=": _LOOKAROUND_ADVICE,
    "(?<!": _LOOKAROUND_ADVICE,
    "(?P": _BACKREFERENCE_ADVICE,
    "++": _POSSESSIVE_ADVICE,
    "*+": _POSSESSIVE_ADVICE,
    "?+": _POSSESSIVE_ADVICE,
    "(?>": _POSSESSIVE_ADVICE,
    "(?(": "conditionals are not supported; write a pattern for each case, as in a|b",
    "(?#": "comments are not supported; remove the comment",
    "\\Z": "the end of the text is $ or \\z",
    "\\u": "write the character itself, or \\x{20AC}",
    "\\N": "write the character itself, or \\x{20AC}",
}
"""The syntax that Python supports and RE2 does not, with advice on what to write instead."""

_NEVER_MATCHES: Final = r"[^\x00-\x{10FFFF}]"


class TextTooLongError(Refused):
    """Only the start of the text could be searched, so it is unknown whether the text matches."""


class Glob:
    """A pattern in which each `*` matches zero or more characters. Matching takes linear time."""

    __slots__ = ("_first", "_last", "_middle")

    def __init__(self, pattern: str) -> None:
        self._first, *self._middle = pattern.split("*")
        self._last = self._middle.pop() if self._middle else None  # None if the pattern has no `*`.

    def matches(self, text: str) -> bool:
        """Return whether the whole text matches."""
        first = self._first
        last = self._last
        if last is None:
            return text == first
        position = len(first)
        end = len(text) - len(last)
        if end < position or not text.startswith(first) or not text.endswith(last):
            return False
        for literal in self._middle:
            index = text.find(literal, position, end)
            if index < 0:
                return False
            position = index + len(literal)
        return True


def validate_regex(pattern: str) -> str | None:
    """Return why a regular expression is invalid and what to write instead, or None if it is valid."""
    try:
        _compile(pattern)
    except re2.error as error:
        message = error.args[0].decode(errors="replace") if isinstance(error.args[0], bytes) else str(error)
        bad_syntax = message.rpartition(": ")[2]
        advice = next(
            (suggestion for prefix, suggestion in _ADVICE_BY_SYNTAX.items() if bad_syntax.startswith(prefix)), ""
        )
        if not advice and re.fullmatch(r"\\[1-9]", bad_syntax):
            advice = _BACKREFERENCE_ADVICE
        if not advice and bad_syntax.startswith("(?"):
            advice = _FLAGS_ADVICE
        return f"{bad_syntax}: {advice}" if advice else message
    except UnicodeEncodeError:
        return "incomplete Unicode character (a lone surrogate)"
    return None


def search(pattern: str, text: str, *, full_match: bool = False) -> bool:
    """Return whether a regular expression matches anywhere in a text.

    If `full_match` is set, the whole text must match. Otherwise, `$` also matches before a newline that ends the text.

    Raises:
        TextTooLongError: The text is too long for a pattern of this size, and the part that could be searched has no
            definite match.
    """
    return _find(pattern, text, full_match=full_match) is not None


def extract(pattern: str, text: str) -> str | None:
    """Return the first group of the first match, or the match if there is no group. Raises like `search`."""
    match = _find(pattern, text, full_match=False)
    value = None if match is None else match.group(min(1, _compile(pattern).groups))
    return None if value is None else value.decode(errors="replace")


def _find(pattern: str, text: str, *, full_match: bool) -> re2._Match | None:
    regex = _compile(pattern)
    data = text.encode(errors="replace")
    find_match = regex.fullmatch if full_match else regex.search
    max_bytes = _MAX_SEARCH_STEPS // regex.programsize
    if len(data) > max_bytes:
        match = find_match(data[:max_bytes])
        # A match that ends exactly where the text was truncated might not be a match in the full text.
        if match is None or match.end() == max_bytes:
            message = f"the text is too long ({len(data)} bytes): only the first {max_bytes} were searched"
            raise TextTooLongError(message, hint="use a simpler pattern")
        return match
    match = find_match(data)
    if match is None and not full_match and data.endswith(b"\n"):
        return find_match(data[:-1])
    return match


def matches_shell_pattern(pattern: str, text: str) -> bool:
    """Return whether the whole text matches a shell pattern with `*`, `?` and `[...]`.

    Raises:
        TextTooLongError: The text is too long for a pattern of this size.
    """
    return search(_translate_shell_pattern(pattern), text, full_match=True)


@lru_cache(maxsize=256)
def _compile(pattern: str) -> re2._Regexp:
    options = re2.Options()
    options.max_mem = _MAX_PATTERN_BYTES
    options.log_errors = False
    return re2.compile(pattern.encode(), options)


@lru_cache(maxsize=256)
def _translate_shell_pattern(pattern: str) -> str:
    """Translate a shell pattern into a regular expression. A `[` without a closing `]` is a literal."""
    return "(?s)" + "".join(map(_translate_shell_token, re.findall(r"\[!?+.[^\]]*\]|.", pattern, re.DOTALL)))


def _translate_shell_token(token: str) -> str:
    """Translate a single character or a bracket expression."""
    if len(token) == 1:
        return {"*": ".*", "?": "."}.get(token) or _escape(token)
    members = ""
    for low, high, character in re.findall(r"(.)-(.)|(.)", token[1:-1].removeprefix("!"), re.DOTALL):
        if character:
            members += _escape(character)
        elif low <= high:
            members += f"{_escape(low)}-{_escape(high)}"
    if token.startswith("[!"):
        return f"[^{members}]" if members else "."
    return f"[{members}]" if members else _NEVER_MATCHES


def _escape(character: str) -> str:
    return f"\\x{{{ord(character):x}}}"
