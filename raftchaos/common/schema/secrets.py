"""Redaction of secrets in the parameters of an experiment.

A field whose value may be a credential is annotated with a `Secret`. Such values are redacted in API responses and
reports. The cluster's replicated state keeps the original values, because they are needed to run the experiment.
"""

import re
from collections.abc import Callable, Mapping
from functools import cache, partial
from types import UnionType
from typing import Annotated, Any, Final, NamedTuple, Union, get_args, get_origin

from msgspec import Struct, structs

from raftchaos.common import limits

HIDDEN: Final = "(hidden)"
"""The text that replaces a secret."""
_URL_USERINFO: Final = r"(?<=://)[^/?#\s]*@"
_URL_QUERY: Final = r"(?<=\?).+"

Redactor = Callable[[Any], Any]


class Secret(NamedTuple):
    """The annotation of a type whose values may be credentials."""

    redact: Redactor
    """A function that takes a value and returns its redacted form, which is safe to show to users."""


def _redact_url(url: str) -> str:
    """Redact the credentials and the query of a URL.

    The replacement text can make the URL longer, so the result is truncated to the length that validation allows.
    """
    return re.sub(_URL_QUERY, HIDDEN, re.sub(_URL_USERINFO, f"{HIDDEN}@", url))[: limits.MAX_PROBE_TEXT_LENGTH]


SECRET: Final = Secret(lambda _: HIDDEN)
"""The annotation of a value that is hidden completely."""
SECRET_OR_NAME: Final = Secret(lambda value: value if isinstance(value, Mapping) else HIDDEN)
"""The annotation of a value that is either a literal secret or a mapping that refers to a secret by name.

A literal secret is hidden. A mapping is shown unchanged.
"""
SECRET_URL: Final = Secret(_redact_url)
"""The annotation of a URL, whose credentials and query are hidden."""
SECRET_ARGUMENTS: Final = Secret(lambda words: [*words[:1], *[HIDDEN] * len(words[1:])])
"""The annotation of a command line, of which only the program's name stays visible."""


def redact_secrets(model: type[Struct], parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of the parameters in which all fields that `model` declares as secret are redacted."""
    redacted = {
        name: redact(parameters[name])
        for name, redact in _field_redactors(model).items()
        if parameters.get(name) is not None
    }
    return {**parameters, **redacted}


@cache
def _field_redactors(model: type[Struct]) -> Mapping[str, Redactor]:
    """Return the redactor of each field that may contain secrets, by the field's name in documents."""
    redactors = {field.encode_name: _redactor_for_type(field.type) for field in structs.fields(model)}
    return {name: redact for name, redact in redactors.items() if redact is not None}


def _redactor_for_type(hint: Any) -> Redactor | None:
    """Return the redactor for values of a type, or None if they contain no secrets."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is Annotated:
        redactors = (marker.redact for marker in arguments[1:] if isinstance(marker, Secret))
        return next(redactors, None) or _redactor_for_type(arguments[0])
    if origin in (Union, UnionType):
        return next(filter(None, map(_redactor_for_type, arguments)), None)
    if origin in (list, dict):
        redact_element = _redactor_for_type(arguments[-1])
        return None if redact_element is None else partial(_redact_elements, redact_element)
    if isinstance(hint, type) and issubclass(hint, Struct):
        return partial(redact_secrets, hint) if _field_redactors(hint) else None
    return None


def _redact_elements(redact: Redactor, values: Any) -> Any:
    """Redact each element of a list, or each value of a mapping."""
    return (
        {name: redact(value) for name, value in values.items()} if isinstance(values, dict) else [*map(redact, values)]
    )
