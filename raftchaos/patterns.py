"""Patterns that callers write, and the texts that they are looked for in: each search ends after a time that is known.

Regular expressions are those of RE2. It never backtracks, so it takes a time proportional to the length of the text and
to the size of the pattern, and what may be searched follows from that size.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from raftchaos.errors import Refused

if TYPE_CHECKING:
    import re2

_MEMORY: Final = 1 << 20
"""Bytes of a compiled pattern; `\\pL{900}` and the like need more, and are refused."""
_STEPS: Final = 16 << 20
"""Size of a pattern times bytes of a text: a tenth of a second at most. An ordinary pattern has twenty parts."""

_AROUND: Final = "look-arounds are not known; match what is around it too, or ask with a second probe"
_AGAIN: Final = "back-references are not known; write the text out again"
_GREEDY: Final = "no pattern backtracks here; leave out the second + or the ?>"
_FLAGS: Final = "only the flags i, m, s and U are known, as (?i)"
_NO_MORE: Final = {
    "(?=": _AROUND, "(?!": _AROUND, "(?<=": _AROUND, "(?<!": _AROUND, "(?P": _AGAIN, "++": _GREEDY, "*+": _GREEDY,
    "?+": _GREEDY, "(?>": _GREEDY, "(?(": "conditions are not known; write a pattern for each case, as a|b",
    "(?#": "comments are not known; leave it out", "\\Z": "the end of the text is $ or \\z",
    "\\u": "a character is itself, or \\x{20AC}", "\\N": "a character is itself, or \\x{20AC}",
}  # fmt: skip
"""What Python's expressions have and RE2's have not, and what to write instead."""

_NOTHING: Final = r"[^\x00-\x{10FFFF}]"


class TooLong(Refused):
    """Nobody knows whether the text matches: only its beginning was searched."""


class Glob:
    """A pattern in which each * stands for any characters, or none. Takes linear time."""

    __slots__ = ("_pieces",)

    def __init__(self, pattern: str) -> None:
        self._pieces = pattern.split("*")

    def matches(self, text: str) -> bool:
        """Whether the whole text matches."""
        first, *middle = self._pieces
        if not middle:
            return text == first
        last = middle.pop()
        if not text.startswith(first) or len(text) < len(first) + len(last) or not text.endswith(last):
            return False
        position, end = len(first), len(text) - len(last)
        for piece in middle:
            found = text.find(piece, position, end)
            if found < 0:
                return False
            position = found + len(piece)
        return True


def problem_of(pattern: str) -> str | None:
    """What is wrong with a regular expression, and what to write instead; None if nothing is."""
    import re2

    try:
        _compiled(pattern)
    except re2.error as error:
        told = error.args[0].decode(errors="replace") if isinstance(error.args[0], bytes) else str(error)
        part = told.rpartition(": ")[2]
        advice = next((words for start, words in _NO_MORE.items() if part.startswith(start)), "")
        if not advice and re.fullmatch(r"\\[1-9]", part):
            advice = _AGAIN
        if not advice and part.startswith("(?"):
            advice = _FLAGS
        return f"{part}: {advice}" if advice else told
    except UnicodeEncodeError:
        return "half a character"
    return None


def search(pattern: str, text: str, *, whole: bool = False) -> bool:
    """Whether a regular expression matches somewhere in a text, or the `whole` text.

    For `$` a line break at the very end of a text does not count, unless it has to match whole. Raises TooLong if the
    text is too long for so large a pattern, and its beginning does not tell.
    """
    found, data = _compiled(pattern), text.encode(errors="replace")
    look = found.fullmatch if whole else found.search
    most = _STEPS // found.programsize
    if len(data) > most:
        match = look(data[:most])
        if match is None or match.end() == most:  # what ends there may only do so because the rest is missing
            told = f"found a text of {len(data)} bytes, of which only {most} were searched"
            raise TooLong(told, hint="use a simpler pattern")
        return True
    return look(data) is not None or (not whole and data.endswith(b"\n") and look(data[:-1]) is not None)


def is_like(pattern: str, text: str) -> bool:
    """Whether a whole text is like a pattern of a shell: `*`, `?` and `[...]` stand for characters. Raises TooLong."""
    return search(_of_shell(pattern), text, whole=True)


@lru_cache(maxsize=256)
def _compiled(pattern: str) -> re2._Regexp[bytes]:
    import re2  # late: few documents have a pattern

    options = re2.Options()
    options.max_mem, options.log_errors = _MEMORY, False
    return re2.compile(pattern.encode(), options)


@lru_cache(maxsize=256)
def _of_shell(pattern: str) -> str:
    """The regular expression for a pattern of a shell. A [ without its ] is itself."""
    return "(?s)" + "".join(map(_part_of_shell, re.findall(r"\[!?+.[^\]]*\]|.", pattern, re.DOTALL)))


def _part_of_shell(part: str) -> str:
    if len(part) == 1:
        return {"*": ".*", "?": "."}.get(part) or _exactly(part)
    sides = re.findall(r"(.)-(.)|(.)", part[1:-1].removeprefix("!"), re.DOTALL)
    ranges = (f"{_exactly(low)}-{_exactly(high)}" if low else _exactly(one) for low, high, one in sides if low <= high)
    inner = "".join(ranges)
    if part.startswith("[!"):
        return f"[^{inner}]" if inner else "."
    return f"[{inner}]" if inner else _NOTHING


def _exactly(character: str) -> str:
    return f"\\x{{{ord(character):x}}}"
