"""Reads what a service says when it refuses a request: the fields that are at fault, and what it expects of them.

Validation errors have no standard form, but nearly all name the field, and many quote the values that they allow.
Whatever is read here is only a suggestion for the next request, which the service then accepts or refuses.
"""

import json
import re
from collections.abc import Collection, Iterator
from typing import Any, Final

from raftchaos.scan.inputs.openapi.nouns import words_of

_MAX_TEXT_LENGTH: Final = 4_000
_MAX_PARTS: Final = 200
_LONG: Final = 30
_MAX_SUGGESTIONS: Final = 2
_ECHOED_KEYS: Final = ("input", "body", "ctx", "stack", "trace", "instance", "url")
"""The parts of an error that repeat the request or the service's code, and so name fields that are not at fault."""
_CODE_KEYS: Final = ("type", "code", "value")
_MESSAGE_KEYS: Final = ("detail", "details", "error", "errors", "message", "msg", "loc", "path", "field", "pointer")
_UNWANTED: Final = re.compile(
    r"not (allowed|permitted) *($|[.;,]|\w+:)|should not exist|read.?only|(unknown|unexpected|unrecognized) (field|key)"
    r"|additional propert|extra (input|field)|must be (null|empty)",
    re.IGNORECASE,
)
_MISSING: Final = re.compile(
    r"(?:required (?:property|field|parameter|key)|missing (?:required )?(?:property|field|parameter|key)):? \W?(\w+)"
    r"|(\w+)\W{1,3}(?:this field is required|field required|is required|is a required|missing data|is missing"
    r"|should not be empty|must not be (?:null|blank|empty))",
    re.IGNORECASE,
)
_NO_SUCH_RECORD: Final = re.compile(r"not found|not exist|n't exist|must exist|no such|foreign key", re.IGNORECASE)
_TOO_LARGE: Final = re.compile(r"less than|at most|between|exceed|maximum|too (large|big|high)|<=|range", re.IGNORECASE)
_NOT_FIELD_NAMES: Final = frozenset(["field", "body", "value", "it", "query", "parameter", "this"])
_CHOICES: Final = re.compile(
    r"""\b(?:one of|(?:allowed|valid|possible) (?:values|options|choices))[^:\['"]{0,25}[:\['"]\W*([\w.-]+)"""
)
_EXPECTED_VALUE: Final = re.compile(r"""(?:should be|must be|[Ee]xpected) ['"]([\w.-]+)['"]""")
_PATTERN: Final = re.compile(r"""(?:match|pattern:?) ['"/](\^\S+\$)""")
_PREFIX: Final = re.compile(r"""(?:begin|start)s? with (?:an? )?(?:['"]([^'"$\s]+)['"]|(/))""")
_SEPARATOR: Final = re.compile(
    r"""(?:delimiter|separator|separated by|contain(?: an?)?):? ['"]?([=:/@.-])|\w([=:])val"""
)


def refusal_text(body: str) -> str:
    """Return the message of an error as one line, with the names of the fields that it is about. A page has none."""
    try:
        content = json.loads(body)
        # Beside a message, `name` and `title` describe the error. Without one, all keys may be fields.
        has_only_fields = isinstance(content, dict) and content.keys().isdisjoint((*_MESSAGE_KEYS, "status"))
        parts = list(_message_parts("", content, depth=int(has_only_fields)))
    except ValueError, RecursionError:
        parts = [] if body.lstrip().startswith("<") else [body]
    # A long message is often there twice. A short one such as "required" may concern another field.
    distinct = (part for index, part in enumerate(parts[:_MAX_PARTS]) if len(part) < _LONG or part not in parts[:index])
    return " ".join(" ".join(distinct).split())[:_MAX_TEXT_LENGTH]


def _message_parts(key: str, value: Any, depth: int) -> Iterator[str]:
    """Yield the texts of an error, and the keys that may be fields, as in `{"title": ["missing"]}`."""
    if depth > 1 and key in _CODE_KEYS and not isinstance(value, dict | list):
        return
    is_field = key and key not in _MESSAGE_KEYS and not key.isdecimal()
    if is_field and (isinstance(value, dict | list) or (depth > 1 and isinstance(value, str))):
        yield f"{key}:"
    if isinstance(value, dict):
        for name, member in value.items():
            if name not in _ECHOED_KEYS:
                yield from _message_parts(name, member, depth + 1)
    elif isinstance(value, list):
        for element in value:
            yield from _message_parts("", element, depth + 1)
    elif isinstance(value, str) and not (depth == 1 and key in ("id", "path", "timestamp", "type")):
        yield value


def complaints_by_field(text: str, names: Collection[str]) -> dict[str, str]:
    """Return the fields that a refusal names, each with the text up to the next one. A single field gets all of it."""
    patterns = {name: r"(?<![a-z0-9])" + r"[ _-]?".join(words_of(name)) + r"(?![a-z0-9])" for name in names}
    starts: dict[str, int] = {}
    for ending in (":", ""):  # If some are keys, the others are just words in their messages.
        matches = {name: re.search(pattern + ending, text, re.IGNORECASE) for name, pattern in patterns.items()}
        starts = starts or {name: match.start() for name, match in matches.items() if match and words_of(name)}
    if len(starts) == 1:
        return dict.fromkeys(starts, text)
    return {
        name: text[start : min((other for other in starts.values() if other > start), default=None)]
        for name, start in starts.items()
    }


def is_unwanted(complaint: str) -> bool:
    """Return whether a service says that a field must be left out, although its document may require it."""
    return _UNWANTED.search(complaint) is not None


def reports_missing_record(complaint: str) -> bool:
    """Return whether a service says that it has looked for a record with some value, and has found none."""
    return _NO_SUCH_RECORD.search(complaint) is not None


def states_limit(complaint: str) -> bool:
    """Return whether a service says that a number is too large, which it would not say of an identifier."""
    return _TOO_LARGE.search(complaint) is not None and not reports_missing_record(complaint)


def missing_fields(text: str) -> list[str]:
    """Return the names of the fields that a refusal calls required."""
    names = (before or after for before, after in _MISSING.findall(text))
    return [name for name in dict.fromkeys(names) if name.lower() not in _NOT_FIELD_NAMES]


def demanded_pattern(complaint: str) -> str | None:
    """Return the regular expression that a complaint quotes, if any."""
    match = _PATTERN.search(complaint)
    return None if match is None else match[1]


def suggested_texts(complaint: str, unique: str) -> list[str]:
    """Return the texts that a complaint about a field suggests. `unique` stands for any part that it leaves open."""
    texts = [*_CHOICES.findall(complaint), *_EXPECTED_VALUE.findall(complaint)]
    texts += [f"{quoted or slash}{unique}" for quoted, slash in _PREFIX.findall(complaint)]
    texts += [f"{unique}{named or in_example}{unique}" for named, in_example in _SEPARATOR.findall(complaint)]
    return list(dict.fromkeys(texts))[:_MAX_SUGGESTIONS]
