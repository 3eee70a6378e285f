"""Finds the values by which later requests can name a record, in the response that has returned it.

RESTler calls this a producer-consumer dependency (Atlidakis et al., ICSE 2019). It infers them from the document
alone. Here the real responses count, since many documents do not describe theirs.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from raftchaos.probes.catalog.http_requests import Capture
from raftchaos.scan.inputs.openapi.document import (
    Document,
    Json,
    Operation,
    PathVariable,
    as_list,
    as_mapping,
    pointer_tokens,
)
from raftchaos.scan.inputs.openapi.nouns import ID_WORDS, Words, is_same_word, names_identifier, shared_ending, words_of

ATTRIBUTE_WORDS: Final = (*ID_WORDS, "slug", "key", "name", "number", "code", "username", "email", "title", "url")
"""The fields by which a request may name a record, the most common first."""
LOCATION: Final = Capture(header="Location", regex=r"([^/?#]+)/?(?:[?#].*)?$")
"""The identifier at the end of the URL of a new record."""
_ENVELOPES: Final = ("data", "items", "results", "result", "content", "records", "value", "attributes", "docs", "rows")
_MAX_ENVELOPE_DEPTH: Final = 3
_PATH_SEGMENT: Final = re.compile(r"\w[\w.@:~ +=-]{0,199}")
"""A value that cannot turn a path into another one, as `..` or a slash could."""
_JSON_PATH_KEY: Final = re.compile(r'\[("(?:[^"\\]|\\.)*"|[0-9]+)]')
_UUID: Final = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE)
_RANDOM_TEXT: Final = re.compile(r"(?=.*[a-z])(?=.*[0-9])[\w-]{12,}|[0-9]{16,}", re.IGNORECASE)


class RecordField(NamedTuple):
    """A text or a number in a response."""

    json_path: str
    name: Words
    value: str | int | float | bool


class Link(NamedTuple):
    """The document's statement that a response has the value for a variable (a Link Object of OpenAPI 3)."""

    producer: Operation
    variable: PathVariable
    keys: list[str]
    """The keys on the path to the value in the body."""

    @property
    def json_path(self) -> str:
        """The `keys` as a JSONPath."""
        return "$" + "".join(f"[{key if key.isdecimal() else json.dumps(key)}]" for key in self.keys)


def fields_of(body: str, noun: Words, *, must_be_named: bool = False) -> list[RecordField]:
    """Return the fields of the record in a JSON body. The first item of a list stands for all.

    Args:
        noun: The kind of record. A part of the body with such a name comes first, as `items` does in a whole cart.
        must_be_named: Whether only such a part counts.
    """
    content = parse_json(body)
    if type(content) in (str, int):
        return [] if must_be_named else [RecordField("$", ("id",), content)]
    records = sorted(_records(content, "$", noun, depth=0, is_named=False), key=lambda record: not record[0])
    return [
        RecordField(f"{path}[{json.dumps(key)}]", words_of(key), value)
        for is_named, path, record in records
        if is_named or not must_be_named
        for key, value in record.items()
        if isinstance(value, str | int | float)
    ]


def _records(content: Any, path: str, noun: Words, *, depth: int, is_named: bool) -> Iterator[tuple[bool, str, Json]]:
    """Yield each object that may be the record, with its JSONPath and whether a key names it as such."""
    if isinstance(content, list) and content:
        content = content[0]
        path += "[0]"
    if not isinstance(content, dict) or depth > _MAX_ENVELOPE_DEPTH:
        return
    yield is_named, path, content
    lacks_identifier = not any(names_identifier(key) and len(words_of(key)) == 1 for key in content)
    for key, member in content.items():
        has_noun = shared_ending(words_of(key), noun) > 0 and (lacks_identifier or isinstance(member, list))
        if has_noun or key == "attributes" or (lacks_identifier and (key in _ENVELOPES or len(content) <= 2)):
            member_path = f"{path}[{json.dumps(key)}]"
            yield from _records(member, member_path, noun, depth=depth + 1, is_named=is_named or has_noun)


def parse_json(body: str) -> Any:
    """Return the content of a JSON body, or None if it is something else."""
    try:
        return json.loads(body)
    except ValueError, RecursionError:
        return None


def record_in(body: str, noun: Words) -> Json:
    """Return the members of the record in a JSON body: the first object of `fields_of` with an ID, or else all."""
    candidates = sorted(_records(parse_json(body), "$", noun, depth=0, is_named=False), key=lambda entry: not entry[0])
    members: dict[str, Any] = {}
    for _, _, candidate in candidates:
        if identifier_of(candidate, noun) is not None:
            return _with_attributes(candidate)
        members = {**candidate, **members}
    return members


def listed_records(body: str) -> list[Json]:
    """Return the records in the body of a list, which may have envelopes."""
    level = [parse_json(body)]
    for _ in range(_MAX_ENVELOPE_DEPTH):
        for content in level:
            if items := [_with_attributes(item) for item in as_list(content) if isinstance(item, dict)]:
                return items
        level = [member for content in level for member in as_mapping(content).values()]
    return []


def identifier_of(record: Json, noun: Words) -> str | None:
    """Return the ID of a record of some kind, or None if it shows none."""
    # The shortest name comes first, because `parent_task_id` beside `id` names another task.
    for name in sorted(record, key=lambda name: len(words_of(name))):
        value = record[name]
        owner, attribute = split_attribute(name)
        if attribute in ID_WORDS and (not owner or shared_ending(owner, noun)) and type(value) in (str, int) and value:
            return str(value)
    return None


def is_envelope(key: str) -> bool:
    """Return whether a key, such as `data`, says nothing about the kind of record in it."""
    return key in _ENVELOPES


def keys_of(json_path: str) -> list[str | int]:
    """Return the keys and the indexes in a JSONPath that this module has made."""
    return [json.loads(key) for key in _JSON_PATH_KEY.findall(json_path)]


def object_around(body: str, json_path: str) -> Json:
    """Return the members of the object that has the value at a JSONPath from this module."""
    content = parse_json(body)
    for key in keys_of(json_path)[:-1]:
        members = dict(enumerate(content)) if isinstance(content, list) else as_mapping(content)
        content = members.get(key)  # type: ignore[arg-type]
    return _with_attributes(as_mapping(content))


def _with_attributes(record: Json) -> Json:
    """Return a record together with the fields that JSON:API has in a member of their own."""
    return {**as_mapping(record.get("attributes")), **record}


def paths_of_identifiers(body: str) -> list[str]:
    """Return the JSONPaths of all values near the top of a body that are named like an identifier, or `data`."""
    level: list[tuple[str, Any]] = [("$", parse_json(body))]
    paths = []
    for _ in range(_MAX_ENVELOPE_DEPTH):
        members = [
            (f"{path}[{json.dumps(key)}]", key, member)
            for path, content in level
            for key, member in as_mapping(content).items()
        ]
        paths += [
            path
            for path, key, member in members
            if type(member) in (str, int) and (names_identifier(key) or key in _ENVELOPES)
        ]
        level = [(path, member) for path, _, member in members]
    return paths


def split_attribute(name: str) -> tuple[Words, str | None]:
    """Split the name of a field or a variable, such as `team_slug`, into the kind of record and its attribute."""
    words = words_of(name)
    attribute = next((word for word in ATTRIBUTE_WORDS if words and is_same_word(words[-1], word)), None)
    return (words, None) if attribute is None else (words[:-1], attribute)


def identifying_fields(fields: list[RecordField], name: str, noun: Words) -> list[RecordField]:
    """Return the fields of a record that a variable or a field with some name may mean, the most likely first."""
    words = words_of(name)
    attribute = split_attribute(name)[1]

    def rank(field: RecordField) -> int | None:
        # Within an order, `order_id` is the same as `id`, but `customer_id` is not.
        own_attribute = field.name[-1] if len(field.name) == 1 or shared_ending(field.name[:-1], noun) else None
        if field.name == words and (own_attribute or not names_identifier(name)):
            return 0
        if own_attribute is not None and own_attribute == attribute:
            return 1
        if field.name == words:
            return 2
        return 3 + ATTRIBUTE_WORDS.index(own_attribute) if own_attribute in ATTRIBUTE_WORDS else None

    ranks = {
        field: rank(field) for field in fields if field.name and type(field.value) in (str, int) and field.value != ""
    }
    return sorted((field for field in ranks if ranks[field] is not None), key=lambda field: ranks[field] or 0)


def fits_schema(value: object, schema: Json) -> bool:
    """Return whether an identifier has the type and the format that a flattened schema states."""
    text_format = str(schema.get("format"))
    if schema.get("type") in ("integer", "number"):
        return str(value).isdecimal()
    if text_format.startswith("uuid"):
        return _UUID.fullmatch(str(value)) is not None
    return "://" in str(value) if text_format in ("uri", "url") else True


def is_path_segment(value: object) -> bool:
    """Return whether a value can stand for a variable without changing the rest of the path."""
    return _PATH_SEGMENT.fullmatch(str(value)) is not None


def is_unguessable(value: object) -> bool:
    """Return whether an identifier is so random that no record of another kind has it too."""
    return _RANDOM_TEXT.fullmatch(str(value)) is not None


def links_of(document: Document) -> Iterator[Link]:
    """Yield the links that fill a path variable from the body of a response."""
    for producer in document.operations:
        for response in document.success_responses(producer).values():
            for link in map(document.resolve_or_ignore, as_mapping(response.get("links")).values()):
                target = _target_of(document, link)
                for name, expression in as_mapping(link.get("parameters")).items():
                    variables = [] if target is None else target.variables
                    variable = next(
                        (known for known in variables if known.name == str(name).removeprefix("path.")), None
                    )
                    if variable is not None and str(expression).startswith("$response.body#"):
                        yield Link(producer, variable, pointer_tokens(expression))


def _target_of(document: Document, link: Json) -> Operation | None:
    if "operationId" in link:
        with_id = (
            operation
            for operation in document.operations
            if operation.definition.get("operationId") == link["operationId"]
        )
        return next(with_id, None)
    definition = document.resolve_or_ignore({"$ref": link.get("operationRef")})
    return next((operation for operation in document.operations if operation.definition is definition), None)
