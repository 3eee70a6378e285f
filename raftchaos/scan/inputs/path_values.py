"""Finds values for the path parameters of OpenAPI operations in the responses of other operations.

The value for `/flows/{id}` comes from its collection: from `/flows` itself, or from an operation directly below it,
such as `/flows/filter`. RESTler calls this a producer-consumer dependency (Atlidakis et al., ICSE 2019).
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

_VARIABLE: Final = re.compile(r"\{[^{}]*\}")
_WORD: Final = re.compile(r"[A-Z]?[a-z0-9]+|[A-Z]+")
_IDENTIFIER: Final = re.compile(r"\w[\w.@:~ -]{0,199}")
"""A value that cannot lead to another path, as `..` or a slash could."""


class EarlierResponse(NamedTuple):
    """A good response, which may name records."""

    path: str
    """The path of its request, or the template of that path."""
    body: str
    is_creation: bool
    """Whether the scan's own request has created the record."""


def find_path_value(template: str, name: str, responses: Iterable[EarlierResponse]) -> str | None:
    """Return a value for the parameter `name` of a path template, or None. Created records are preferred."""
    # In `/flows/name/{name}`, the segment before the parameter only says which field it is.
    collection = _segments(template.partition(f"{{{name}}}")[0].removesuffix(f"/{name}/"))
    words = _words(name)
    for response in sorted(responses, key=lambda response: (not response.is_creation, len(response.path))):
        segments = _segments(response.path)
        # What is created below a collection, as by `/users/invitations`, is not one of its records.
        if segments != collection and (response.is_creation or segments[:-1] != collection):
            continue
        for record in _records(response.body):
            fields = {_words(key): value for key, value in record.items()}
            for value in (fields.get(words), fields.get(words[-1:])):  # `flowId` is `flow_id`, or else `id`.
                if type(value) in (str, int) and _IDENTIFIER.fullmatch(str(value)):
                    return str(value)
    return None


def _segments(path: str) -> list[str]:
    return _VARIABLE.sub("{}", path).strip("/").split("/")


def _words(name: str) -> tuple[str, ...]:
    return tuple(word.lower() for word in _WORD.findall(name))


def _records(body: str) -> Iterator[Mapping[str, Any]]:
    """Yield the object of a JSON body, and then the one in its envelope. The first item stands for a list."""
    try:
        content = json.loads(body)
    except (ValueError, RecursionError):
        return
    members = [content]
    if isinstance(content, dict):
        members += [content.get(key) for key in ("data", "items", "results", "content", "records", "value")]
        members += content.values() if len(content) == 1 else ()
    for member in members:
        record = member[0] if isinstance(member, list) and member else member
        if isinstance(record, dict):
            yield record
