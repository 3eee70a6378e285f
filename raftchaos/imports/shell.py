"""Command lines of other tools: what a shell does in them, and what curl asks."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any, Final

from raftchaos.imports.experiment import name_of
from raftchaos.imports.foreign import Part
from raftchaos.imports.http_requests import FORM_TYPE, JSON_TYPE

SHELLS: Final = ("sh", "bash")
_OPERATOR: Final = re.compile(r"\d?[|;&<>]+.*|.*;|.*(?:\$[\w({]|`|\n).*", re.DOTALL)
"""A word that only a shell understands."""

_CURL: Final = {"X": "method", "H": "headers", "d": "arguments", "m": "timeout"}
_CURL_LONG: Final = {
    **{"request": "X", "header": "H", "data": "d", "data-raw": "d", "json": "d", "max-time": "m", "insecure": "k"},
    **{"output": "o", "write-out": "w", "silent": "s", "show-error": "S", "fail": "f", "verbose": "v"},
    **dict.fromkeys(("user", "user-agent", "connect-timeout", "retry", "cacert"), "u"),
}
_CURL_OUTPUT: Final = "owsSfv"
"""Options that say what curl writes, and that a bad status is a failure."""
_CURL_VALUE: Final = re.compile(r"([XHdmowuAbcexrT])(.*)", re.DOTALL)
"""The first short option that has a value, which may follow at once."""


def needs_shell(words: Sequence[str]) -> bool:
    """Whether the words are more than a program and its arguments."""
    return words[0].rpartition("/")[2] in SHELLS or any(map(_OPERATOR.fullmatch, words))


def allowed(part: Part, words: Sequence[str], name: str) -> list[str]:
    """The same command as peers run it, with a remark about what their operators must allow."""
    if needs_shell(words):
        script = name_of(name)
        part.leave_out(
            f"no shell runs this: make it the executable {script} in the peer's --plugins folder, which exits with 0"
        )
        return [script]
    program = words[0].rpartition("/")[2]
    part.leave_out(f"only programs in the peer's --plugins folder are run: put {program} there")
    return [program, *words[1:]]


def curl(words: Sequence[str]) -> dict[str, Any]:
    """The request that this command sends, in the fields of the Chaos Toolkit; empty if it is no curl. An option that
    has no such field becomes one of its own, which nobody takes."""
    if not words or words[0].rpartition("/")[2] != "curl" or needs_shell(words):
        return {}
    found: dict[str, Any] = {"headers": {}}
    left = list(words[1:])
    while left:
        word = left.pop(0)
        if not word.startswith("-"):
            found["url"] = word if "://" in word else f"http://{word}"
            continue
        long, _, value = word[2:].partition("=")
        flags = _CURL_LONG.get(long, "?") if word.startswith("--") else word[1:]
        if found_option := _CURL_VALUE.search(flags):  # as in -sfo FILE or -XPOST
            flags, option, value = flags[: found_option.start()], found_option[1], found_option[2] or value
            value = value or (left.pop(0) if left else "")
        else:
            option = ""
        if set(flags + option) - {*_CURL, *_CURL_OUTPUT, "k"}:
            found[f"curl {word.partition('=')[0] if word.startswith('--') else '-' + flags + option}"] = True
        if "k" in flags:
            found["verify_tls"] = False
        if option == "H":
            name, _, value = value.partition(":")
            found["headers"][name.strip()] = value.strip()
        elif option in _CURL:
            found[_CURL[option]] = value
    if "arguments" in found:
        found.setdefault("method", "POST")
        try:
            found["arguments"] = json.loads(found["arguments"])
            found["headers"].setdefault("Content-Type", JSON_TYPE)
        except ValueError:
            found["headers"].setdefault("Content-Type", FORM_TYPE)
    return found if found.get("url") else {}
