"""Redaction of secrets in the parameters of an experiment.

A field whose value may be a credential is annotated with a `Secret`. Such values are redacted before they leave a peer
in an API response or a report. The replicated state keeps them, because the peers need them to run the experiment.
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
_LOGIN: Final = r"(?<=://)[^/?#\s]*@"
_QUERY: Final = r"(?<=\?).+"

Hide = Callable[[Any], Any]


class Secret(NamedTuple):
    """The annotation of a type whose values may be credentials."""

    hide: Hide
    """A function that returns the form of a value that users may see."""


def _bare_url(url: str) -> str:
    """Redact the credentials and the query of a URL. The result is truncated, so that it still passes validation."""
    return re.sub(_QUERY, HIDDEN, re.sub(_LOGIN, f"{HIDDEN}@", url))[: limits.PROBE_TEXT]


SECRET: Final = Secret(lambda _: HIDDEN)
SECRET_OR_NAME: Final = Secret(lambda value: value if isinstance(value, Mapping) else HIDDEN)
"""The annotation of a value that is either a secret, or a mapping that merely names one and stays visible."""
SECRET_URL: Final = Secret(_bare_url)
SECRET_ARGUMENTS: Final = Secret(lambda words: [*words[:1], *[HIDDEN] * len(words[1:])])
"""The annotation of a command line, of which only the program's name stays visible."""


def shown(model: type[Struct], parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of the parameters in which all fields that `model` declares as secret are redacted."""
    redacted = {
        name: redact(parameters[name]) for name, redact in _fields(model).items() if parameters.get(name) is not None
    }
    return {**parameters, **redacted}


@cache
def _fields(model: type[Struct]) -> Mapping[str, Hide]:
    """Return the redactor of each field that may contain secrets, by the field's name in documents."""
    redactors = {field.encode_name: _hide(field.type) for field in structs.fields(model)}
    return {name: redact for name, redact in redactors.items() if redact is not None}


def _hide(hint: Any) -> Hide | None:
    """Return the redactor for values of a type, or None if they contain no secrets."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is Annotated:
        redactors = (marker.hide for marker in arguments[1:] if isinstance(marker, Secret))
        return next(redactors, None) or _hide(arguments[0])
    if origin in (Union, UnionType):
        return next(filter(None, map(_hide, arguments)), None)
    if origin in (list, dict):
        redact_element = _hide(arguments[-1])
        return None if redact_element is None else partial(_each, redact_element)
    if isinstance(hint, type) and issubclass(hint, Struct):
        return partial(shown, hint) if _fields(hint) else None
    return None


def _each(redact: Hide, values: Any) -> Any:
    """Redact each element of a list, or each value of a mapping."""
    return (
        {name: redact(value) for name, value in values.items()} if isinstance(values, dict) else [*map(redact, values)]
    )
