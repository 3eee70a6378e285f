"""How the command line says a mistake: one sentence, from what was found to the command to type.

Errors keep their message and their hint apart, for the API and for `-o json`. They are joined here alone.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from typing import Final

_QUESTION: Final = re.compile(r"(?:, expected one of [^;]+)?[,;.] [Dd](id you mean [^?]+\?)$")
"""A guess makes the list of all that is possible needless."""
_MEANT: Final = re.compile(r"(?P<found>[^']*'(?P<wrong>[^']+)')[,.] [Dd]id you mean ['`]?(?P<right>[^'`]+)['`]?\?")
_SHOWS: Final = re.compile(r"(^|; )(`[^`]+`) (?:shows|lists|says) ([^`;]+)$")


def sentence(message: str, hint: str) -> str:
    """The message and its hint on one line. A list of several problems keeps its lines, with the hint below them."""
    hint = _SHOWS.sub(r"\1to see \3: \2", hint)
    if not hint:
        return message
    if "\n" in message:
        return f"{message}\nhint: {hint}"
    found = _QUESTION.sub(r" (d\1)", message)
    return f"{found}; {hint}"


def of_usage(message: str, hint: str, words: Sequence[str], command: str) -> tuple[str, str]:
    """Message and hint for wrong `words` of a command line. The hint names a command: the words with the one corrected
    that was misspelled, else at least the help of `command`."""
    if "`" in hint:
        return message, hint
    meant = _MEANT.fullmatch(f"{message}, {hint}" if hint else message)
    if meant and meant["wrong"] in words:
        place = words.index(meant["wrong"])
        right = ["raftchaos", *words[:place], *meant["right"].split(), *words[place + 1 :]]
        return meant["found"], f"you may mean `{shlex.join(right)}`"
    return message, "; ".join(filter(None, (hint, f"`{command} --help` shows how to use it")))
