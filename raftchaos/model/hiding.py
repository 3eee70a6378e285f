"""What people do not get to see of an experiment. It is marked with a `Secret` where it is declared, and hidden here
before it leaves a peer in an answer or a report. The cluster's state keeps it, since peers need it to work.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import cache, partial
from types import UnionType
from typing import Annotated, Any, Final, NamedTuple, Union, get_args, get_origin

from msgspec import Struct, structs

from raftchaos import limits

HIDDEN: Final = "(hidden)"
_LOGIN: Final = r"(?<=://)[^/?#\s]*@"  # of a URL
_QUERY: Final = r"(?<=\?).+"

Hide = Callable[[Any], Any]


class Secret(NamedTuple):
    """The mark of a type whose values may let somebody in."""

    hide: Hide
    """Makes of a value what people see."""


def _bare_url(url: str) -> str:
    """Without login and query; no longer than a URL may be, since its reader checks that."""
    return re.sub(_QUERY, HIDDEN, re.sub(_LOGIN, f"{HIDDEN}@", url))[: limits.PROBE_TEXT]


SECRET: Final = Secret(lambda _: HIDDEN)
SECRET_OR_NAME: Final = Secret(lambda value: value if isinstance(value, Mapping) else HIDDEN)
"""Of a value that may be the name of a secret instead."""
SECRET_URL: Final = Secret(_bare_url)
SECRET_ARGUMENTS: Final = Secret(lambda words: [*words[:1], *[HIDDEN] * len(words[1:])])
"""Of a command: everything but its name."""


def shown(kind: type[Struct], said: Mapping[str, Any]) -> dict[str, Any]:
    """The parameters of a document as people may see them; `kind` declares them."""
    secret = {name: hide(said[name]) for name, hide in _fields(kind).items() if said.get(name) is not None}
    return {**said, **secret}


@cache
def _fields(kind: type[Struct]) -> Mapping[str, Hide]:
    """How to hide what is secret in each field that may have such, by its name in documents."""
    found = {field.encode_name: _hide(field.type) for field in structs.fields(kind)}
    return {name: hide for name, hide in found.items() if hide is not None}


def _hide(hint: Any) -> Hide | None:
    """How to hide what is secret in a value of this type; None if nothing is."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is Annotated:
        marks = (mark.hide for mark in arguments[1:] if isinstance(mark, Secret))
        return next(marks, None) or _hide(arguments[0])
    if origin in (Union, UnionType):
        return next(filter(None, map(_hide, arguments)), None)
    if origin in (list, dict):
        inner = _hide(arguments[-1])
        return None if inner is None else partial(_each, inner)
    if isinstance(hint, type) and issubclass(hint, Struct):
        return partial(shown, hint) if _fields(hint) else None
    return None


def _each(hide: Hide, values: Any) -> Any:
    """Of a list or mapping."""
    return {name: hide(value) for name, value in values.items()} if isinstance(values, dict) else [*map(hide, values)]
