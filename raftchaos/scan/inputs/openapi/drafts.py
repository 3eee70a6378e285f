"""Builds the request for an operation, and revises it after the service has refused it.

Each *field* of a request, whether a parameter or a part of its body, has a list of *alternatives*: the values that it
may have, and its absence. A *draft* chooses one alternative for each field. If the service names some fields in its
refusal, the next draft has the values that it suggests for them, or else their next alternatives. If it names none, the
next draft has the document's examples, and the one after that adds the optional fields.

The *extent* of a draft says how many optional fields it starts with. A nearly empty request skips most of what a
service does with its data, so the caller tries the largest extent first.

A draft does not know any record. It has a `Reference` wherever it may need one, which the caller fills in. Any text
or number may identify a record, so one that is unique to the run comes first in a request that writes. The draft lists
its other values as `FixedField`s, and the caller decides whether they may be sent.
"""

import datetime
import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Any, Final, NamedTuple

from raftchaos.probes.catalog.http_requests import PLACEHOLDER, SECRET_KEY
from raftchaos.probes.spec.destructive_requests import appears_destructive, names_destructive_action
from raftchaos.scan.inputs.declared_requests import FORM_MEDIA_TYPE
from raftchaos.scan.inputs.openapi import refusals, safeguards, values
from raftchaos.scan.inputs.openapi.document import (
    Document,
    Json,
    Operation,
    UnusableDefinitionError,
    as_list,
    as_mapping,
    branches_of,
)
from raftchaos.scan.inputs.openapi.nouns import names_identifier, words_of
from raftchaos.scan.inputs.openapi.values import File, Generated, type_of

_MAX_VALUES: Final = 2_000
"""The number of fields and parts of examples that one request may have. Schemas and YAML aliases can be recursive."""
_MAX_OPTIONAL_DEPTH: Final = 3
_MAX_BRANCHES: Final = 3
_MAX_EXAMPLE_ELEMENTS: Final = 5
_MAX_REFERENCE_RANKS: Final = 3
MULTIPART_MEDIA_TYPE: Final = "multipart/form-data"
_IGNORED_HEADERS: Final = ("accept", "content-type", "authorization")
"""The header parameters that the OpenAPI specification tells clients to ignore."""
_ENVELOPES: Final = ("data", "attributes")
"""The objects in which JSON:API has the fields of a record. Rails has them in the body's only member."""
_SCHEMA_TYPES: Final = {dict: "object", list: "array", str: "string", int: "integer", float: "number", bool: "boolean"}
_ABSENT = sentinel("_ABSENT")

Pointer = tuple[str, ...]
"""The location of a field, such as `query` or `body`, followed by the names on the path to it."""


class Purpose(Enum):
    """The purpose of a request, which decides the fields that it has at first."""

    READ = auto()
    CREATE = auto()
    CHANGE = auto()
    """The request changes one text of a record. It keeps the name, from which the record's address may be derived."""
    ACT = auto()


class Extent(Enum):
    """The optional fields of a body that a draft starts with, the largest extent first."""

    FULL = auto()
    """The fields of the examples, and the record's arrays, flags and enumerations."""
    EXAMPLE = auto()
    """The fields for which the document has an example, at any depth."""
    MINIMAL = auto()
    """The fields that a service often demands although its document does not, such as a name."""


class _Presence(Enum):
    """Whether the first draft has a field."""

    REQUIRED = auto()
    INCLUDED = auto()
    OMITTED = auto()


def _presence(*, is_required: bool, is_included: bool) -> _Presence:
    if is_required:
        return _Presence.REQUIRED
    return _Presence.INCLUDED if is_included else _Presence.OMITTED


@dataclass(frozen=True)
class Reference:
    """A value that is to be taken from a record, if the name of its field says from which."""

    pointer: Pointer
    name: str
    """The name of the field, such as `tag_ids`. For an identifier within an object, it includes that of the object."""
    schema: Json = field(compare=False)
    rank: int = 0
    """The index among the values of that record that might be meant, such as its ID and its name."""
    is_current_value: bool = False
    """Whether the value is the current one of the same field, in the record that the request changes."""


class FixedField(NamedTuple):
    """A text or a number that is not unique to the run, so that an existing record may have it too."""

    name: str
    schema: Json
    value: str | int | float | Generated


@dataclass(frozen=True)
class Choices:
    """The alternatives of a draft."""

    extent: Extent = Extent.MINIMAL
    is_second_edit: bool = False
    """Whether the draft changes other fields than the record's first edit, so that their race can lose an update."""
    current_values: Json = field(default_factory=dict)
    """The fields of the record that the draft changes. An edit prefers other values."""
    indexes: Mapping[Pointer, int] = field(default_factory=dict)
    """The index of each field's alternative, unless that is 0."""
    has_optional_fields: bool = False
    has_examples: bool = False
    """Whether ordinary texts come before unique ones, since the service has not said which field is wrong."""
    has_varying_values: bool = False
    """Whether all texts, numbers and dates are new in each run, since a second request was refused."""
    has_empty_body: bool = False
    """Whether a request without a body has an empty object, since the service demands JSON in any case."""
    complaints: Mapping[Pointer, str] = field(default_factory=dict)
    """The service's message about each field, if it suggests values. Those become the field's first alternatives."""
    added: frozenset[Pointer] = frozenset()
    """The fields that the service demands, although the document does not have them."""
    removed: frozenset[Pointer] = frozenset()
    """The fields that the service forbids."""
    lookups: frozenset[Pointer] = frozenset()
    """The fields that may have been used to look up a record, since the service has reported a missing one."""
    limited: frozenset[Pointer] = frozenset()
    """The numbers for which the service has stated an upper limit."""


class Draft(NamedTuple):
    """The fields of a request, apart from those in its path."""

    fields: dict[str, dict[str, Any]]
    """The parameters by their location and name, and the body under `body` and an empty name."""
    media_type: str | None
    choices: Choices
    alternative_counts: Mapping[Pointer, int]
    open_object: Pointer
    """The object to which an undocumented field belongs: one without any documented field, or else the body."""
    fixed_fields: Mapping[Pointer, FixedField]
    extras: frozenset[Pointer]
    """The optional fields that its extent calls for."""

    def leaves(self) -> list[Any]:
        """Return the values that are neither objects nor arrays."""
        leaves: list[Any] = []
        map_leaves(self.fields, leaves.append)
        return leaves

    def advance(self, pointers: Collection[Pointer]) -> Choices | None:
        """Return the choices with the next alternative of these fields, or None if none of them has one."""
        indexes = {pointer: self.choices.indexes.get(pointer, 0) + 1 for pointer in pointers}
        possible = {pointer: index for pointer, index in indexes.items() if index < self.alternative_counts[pointer]}
        return replace(self.choices, indexes={**self.choices.indexes, **possible}) if possible else None

    def revise(self, refusal: str, *, is_not_found: bool = False) -> Choices | None:
        """Return the choices for the next draft, given the body of a refusal. Return None if there are no more.

        Args:
            is_not_found: Whether the status of the refusal says that a record is missing.
        """
        text = refusals.refusal_text(refusal)
        choices = self.choices
        known_names = {pointer[-1] for pointer in self.alternative_counts if len(pointer) > 1}
        complaints = refusals.complaints_by_field(text, known_names)
        named = [pointer for pointer in self.alternative_counts if pointer[-1] in complaints]
        innermost = [
            outer for outer in named if not any(inner != outer and inner[: len(outer)] == outer for inner in named)
        ]
        known_words = set(map(words_of, known_names))
        if missing := [name for name in refusals.missing_fields(text) if words_of(name) not in known_words]:
            added = ((*self.open_object, name) for name in missing)
            choices = replace(choices, added=choices.added.union(added)) if self.open_object else choices
        for pointer in innermost:
            complaint = complaints[pointer[-1]]
            if refusals.is_unwanted(complaint):
                choices = replace(choices, removed=choices.removed | {pointer})
            elif pointer not in choices.complaints and values.suggested_values(pointer[-1], complaint, ""):
                choices = replace(choices, complaints={**choices.complaints, pointer: complaint})
                choices = replace(choices, indexes={**choices.indexes, pointer: 0})
        is_revised = choices != self.choices
        lookups = {pointer for pointer in innermost if refusals.reports_missing_record(complaints[pointer[-1]])}
        if is_not_found or (not lookups and refusals.reports_missing_record(text)):
            lookups = set(innermost or self.alternative_counts).difference(self.fixed_fields)
        limited = {pointer for pointer in innermost if refusals.states_limit(complaints[pointer[-1]])}
        choices = replace(choices, lookups=choices.lookups | lookups, limited=choices.limited | limited)
        if is_revised:
            return choices
        draft = self._replace(choices=choices)
        if advanced := draft.advance(innermost) or draft.advance(named):
            return advanced
        if not choices.has_examples:
            return replace(choices, indexes={}, has_examples=True)
        if choices.has_optional_fields or choices.extent is not Extent.MINIMAL:
            return None
        return replace(choices, indexes={}, has_optional_fields=True)


def record_fields(body: object) -> dict[str, Any]:
    """Return the members of a body, together with those of any envelope in it."""
    fields = dict(as_mapping(body))
    for name, member in as_mapping(body).items():
        if len(as_mapping(body)) == 1 or name in _ENVELOPES:
            fields |= record_fields(member)
    return fields


def _names_version(name: str) -> bool:
    """Return whether a field appears to serve optimistic locking, so that a change must send its current value."""
    return words_of(name) in (("version",), ("lock", "version"), ("row", "version"), ("revision",), ("rev",), ("etag",))


def map_leaves(data: Any, function: Callable[[Any], Any]) -> Any:
    """Return nested objects and arrays with a function applied to all other values."""
    if isinstance(data, dict):
        return {key: map_leaves(value, function) for key, value in data.items()}
    return [map_leaves(element, function) for element in data] if isinstance(data, list) else function(data)


def build_draft(document: Document, operation: Operation, purpose: Purpose, suffix: str, choices: Choices) -> Draft:
    """Return a draft. `suffix` is passed to `values.scalar_values`. Raises `UnusableDefinitionError`."""
    try:
        return _DraftBuilder(document, operation, purpose, suffix, choices).build()
    except RecursionError:
        raise UnusableDefinitionError from None


def stated_values(document: Document, node: Json) -> list[Any]:
    """Return the examples and the default of a parameter, a media type or a schema, the most suitable one first."""
    examples = node.get("examples")
    stated = [node.get("example"), node.get("x-example"), *as_list(examples)]
    stated += [document.resolve_or_ignore(example).get("value") for example in as_mapping(examples).values()]
    return [value for value in (*stated, node.get("default")) if value is not None]


def body_description(document: Document, operation: Operation) -> tuple[str | None, Json]:
    """Return the media type of the body and its description, or None if the request has no body.

    Raises:
        UnusableDefinitionError: The request needs a body of another type.
    """
    parameters = operation.parameters
    request_body = document.resolve(operation.definition.get("requestBody"))
    content = {str(key): as_mapping(media) for key, media in as_mapping(request_body.get("content")).items()}
    if form := {name: parameter for (location, name), parameter in parameters.items() if location == "formData"}:
        schema = {
            "properties": form,
            "required": [name for name, parameter in form.items() if parameter.get("required")],
        }
        content[FORM_MEDIA_TYPE] = {"schema": schema}
    if body := next((parameter for (location, _), parameter in parameters.items() if location == "body"), None):
        content["application/json"] = body
    for media_type, description in content.items():
        if media_type.partition(";")[0].endswith("json") or media_type == "*/*":
            return ("application/json" if "*" in media_type else media_type), description
    for media_type in (FORM_MEDIA_TYPE, MULTIPART_MEDIA_TYPE, "text/plain", "application/octet-stream"):
        if media_type in content:
            return media_type, content[media_type]
    if request_body.get("required"):
        raise UnusableDefinitionError
    return None, {}


class _DraftBuilder:
    def __init__(
        self, document: Document, operation: Operation, purpose: Purpose, suffix: str, choices: Choices
    ) -> None:
        self._document = document
        self._operation = operation
        self._purpose = purpose
        self._suffix = suffix
        self._choices = choices
        self._counts: dict[Pointer, int] = {}
        self._fixed_fields: dict[Pointer, FixedField] = {}
        self._remaining_values = _MAX_VALUES
        self._open_object: Pointer = ()
        self._record_pointers: set[Pointer] = {("body",)}
        """The objects that have the fields of the record itself: the body, and any envelope in it."""
        self._documented: set[Pointer] = set()
        """The members that have a schema, as opposed to those that only an example shows."""
        self._free_form_objects: set[Pointer] = set()
        """The documented objects that may have any members. A service stores such *content* as it is."""
        self._extras: set[Pointer] = set()
        self._has_change = False

    def build(self) -> Draft:
        fields: dict[str, dict[str, Any]] = {"query": {}, "header": {}, "body": {}}
        for (location, name), parameter in self._operation.parameters.items():
            if location == "header" and name.lower() == "if-match" and self._operation.writes:
                fields[location][name] = "*"  # It matches any version (RFC 9110, section 13.1.1).
            elif location == "query" or (location == "header" and name.lower() not in _IGNORED_HEADERS):
                # Without its optional `id`, a write to a collection might concern all records.
                selects_record = self._purpose in (Purpose.CHANGE, Purpose.ACT) and words_of(name) in (
                    ("id",),
                    ("ids",),
                )
                value = self._field(
                    (location, name),
                    parameter.get("schema", parameter),  # In Swagger 2, most parameters are their own schema.
                    stated_values(self._document, parameter),
                    presence=_presence(is_required=bool(parameter.get("required")), is_included=selects_record),
                )
                fields[location] |= {} if value is _ABSENT else {name: value}
        media_type, description = body_description(self._document, self._operation)
        if media_type is None and self._choices.has_empty_body:
            media_type = "application/json"
            description = {"schema": {"type": "object"}}
        if media_type is not None:
            schema = description.get("schema", {})
            body = self._field(("body",), schema, stated_values(self._document, description), _Presence.REQUIRED)
            fields["body"] = {"": {} if body is _ABSENT else body}
        if self._choices.is_second_edit and not (self._has_change or self._extras):
            raise UnusableDefinitionError
        return Draft(
            fields=fields,
            media_type=media_type,
            choices=self._choices,
            alternative_counts=self._counts,
            open_object=self._open_object,
            fixed_fields=self._fixed_fields,
            extras=frozenset(self._extras),
        )

    def _field(self, pointer: Pointer, node: object, examples: list[Any], presence: _Presence, name: str = "") -> Any:
        """Return the chosen alternative of a field. The last is its absence or, if it is required, an empty array."""
        self._count_value()
        if pointer in self._choices.removed:
            self._counts[pointer] = 1
            return _ABSENT
        is_included = presence is not _Presence.OMITTED or pointer in self._choices.complaints
        index = self._choices.indexes.get(pointer, 0) - (not is_included)
        self._counts[pointer] = 2  # The schema of a field that is absent may be unusable or endless.
        if index < 0:
            return _ABSENT
        schema = self._schema_of(node, examples)
        if type_of(schema) in ("object", "array"):
            count = min(len(branches_of(self._document.resolve(node))), _MAX_BRANCHES) or 1
            alternatives = None
        else:
            alternatives = self._scalars(pointer, name or pointer[-1], schema, examples, presence)
            count = len(alternatives)
        is_required = presence is _Presence.REQUIRED
        if is_required and count == 0:  # The safeguards rule out all values of the field.
            raise UnusableDefinitionError
        self._counts[pointer] = count + (not is_required or type_of(schema) == "array")
        if index >= count:
            return [] if is_required and type_of(schema) == "array" else _ABSENT
        if alternatives is not None:
            # A field without a type may be an object, whose members only the service knows.
            if alternatives[index] == {}:
                return self._object(pointer, schema, {})
            return self._chosen(pointer, name or pointer[-1], schema, alternatives[index])
        schema = self._schema_of(node, examples, branch=index)
        examples = [*examples, *stated_values(self._document, schema)]
        if type_of(schema) == "array":
            # The minimal extent has an optional array only because the service may demand it.
            is_needed = is_required or self._choices.extent is Extent.MINIMAL
            elements = self._array(pointer, name or pointer[-1], schema, examples, is_required=is_needed)
            return elements if elements or is_needed else _ABSENT
        if type_of(schema) == "object":
            return self._object(pointer, schema, next(filter(None, map(as_mapping, examples)), {}))
        alternatives = self._scalars(pointer, name or pointer[-1], schema, examples, presence)
        plain_values = [value for value in alternatives if value is not _ABSENT and not isinstance(value, Reference)]
        if not plain_values:
            raise UnusableDefinitionError
        return self._chosen(pointer, name or pointer[-1], schema, plain_values[0])

    def _chosen(self, pointer: Pointer, name: str, schema: Json, value: Any) -> Any:
        """Return the chosen value of a scalar, and record it as a `FixedField` if it is not unique to the run."""
        if type(value) in (str, int, float, Generated) and not values.is_unique(value):
            self._fixed_fields[pointer] = FixedField(name, schema, value)
        return value

    def _schema_of(self, node: object, examples: list[Any], branch: int = 0) -> Json:
        """Return a flattened schema. If it has no type, it gets the type of its first example."""
        schema = self._document.flatten(node, branch)
        example = next(iter([*examples, *stated_values(self._document, schema)]), None)
        return schema if type_of(schema) else {**schema, "type": _SCHEMA_TYPES.get(type(example))}

    def _is_content(self, pointer: Pointer) -> bool:
        """Return whether a field is a free-form object, or lies within one."""
        return any(pointer[:length] in self._free_form_objects for length in range(1, len(pointer) + 1))

    def _array(self, pointer: Pointer, name: str, schema: Json, examples: list[Any], *, is_required: bool) -> list[Any]:
        example = next(filter(None, map(as_list, examples)), [])
        length = min(max(1, int(values.number_at(schema, "minItems") or 0)), values.MAX_GENERATED_LENGTH)
        item_schema = self._flatten_or_ignore(schema.get("items"))
        has_free_form_items = type_of(item_schema) == "object" and not item_schema["properties"]
        if has_free_form_items and pointer in self._documented:
            self._free_form_objects.add(pointer)
        if self._is_content(pointer) and examples:  # Any other elements would get equal unique values.
            length = max(min(len(example), _MAX_EXAMPLE_ELEMENTS), length if is_required else 0)
        presence = _Presence.REQUIRED if is_required else _Presence.INCLUDED
        elements = []
        for index, node in enumerate(as_list(schema.get("prefixItems")) or [schema.get("items")] * length):
            element = self._field((*pointer, f"[{index}]", name), node, example[index : index + 1], presence, name)
            if element is not _ABSENT and (is_required or element != {}):
                elements.append(element)
        return elements

    def _object(self, pointer: Pointer, schema: Json, example: Json) -> dict[str, Any]:
        nodes = {**{str(name): {} for name in example}, **schema["properties"]}
        if pointer == ("body",) or (not nodes and len(self._open_object) <= 1):
            self._open_object = pointer
        if pointer == ("body",) and not nodes and self._purpose is Purpose.CHANGE:
            nodes = _texts_of(self._choices.current_values)
        is_record = pointer in self._record_pointers
        self._documented.update((*pointer, name) for name in schema["properties"])
        if pointer in self._documented and not (is_record or schema["properties"]):
            self._free_form_objects.add(pointer)
        added = sorted(added[-1] for added in self._choices.added if added[:-1] == pointer)
        nodes |= {name: {} for name in added}
        writable = {}
        for name, node in nodes.items():
            member_schema = self._flatten_or_ignore(node)
            if not member_schema.get("readOnly") and name != SECRET_KEY:
                writable[name] = member_schema
        required = {*schema["required"], *added}
        included, changed_name = self._select_members(pointer, writable, required, example)
        members = {}
        for name in writable:
            is_nested_id = not is_record and len(words_of(name)) == 1 and names_identifier(name)
            members[name] = self._field(
                (*pointer, name),
                {"allOf": [nodes[name]], "x-changed": True} if name == changed_name else nodes[name],
                [] if example.get(name) is None else [example[name]],
                presence=_presence(is_required=name in required, is_included=name in included),
                name=f"{pointer[-1]}_{name}" if is_nested_id else name,
            )
        return {name: value for name, value in members.items() if value is not _ABSENT}

    def _select_members(
        self, pointer: Pointer, schemas: Mapping[str, Json], required: set[str], example: Json
    ) -> tuple[set[str], str | None]:
        """Return the optional members that an object starts with, and the member that an edit changes, if any."""
        is_record = pointer in self._record_pointers
        objects = (name for name, schema in schemas.items() if is_record and type_of(schema) == "object")
        envelopes = {name for name in objects if len(schemas) == 1 or name in _ENVELOPES}
        self._record_pointers.update((*pointer, name) for name in envelopes)
        included = envelopes | {name for name in schemas if self._is_included(pointer, name, schemas[name], example)}
        extras = {name for name in schemas.keys() - required if self._is_extra(pointer, name, schemas[name], example)}
        has_own_fields = is_record and not envelopes and self._purpose is not Purpose.READ
        candidates = _changeable_fields(schemas, example) if has_own_fields else []
        if self._choices.is_second_edit and candidates:
            first_edit = candidates.pop(0)
            included.discard(first_edit)
            extras.discard(first_edit)
            # The address of a record may be derived from its name.
            is_found_by_id = any(names_identifier(variable.name) for variable in self._operation.variables[-1:])
            names = [name for name in candidates if values.names_record(name)]
            candidates = [name for name in candidates if name not in names] + (names if is_found_by_id else [])
        self._extras.update((*pointer, name) for name in extras)
        if candidates and self._purpose is Purpose.CHANGE:
            self._has_change = True
            return {*included, *extras, candidates[0]}, candidates[0]
        if not (included or required):  # A service may refuse an empty body.
            included.update(candidates[:1])
        return included | extras, None

    def _flatten_or_ignore(self, node: object) -> Json:
        try:
            return self._document.flatten(node)
        except UnusableDefinitionError:
            return {}

    def _is_included(self, parent: Pointer, name: str, schema: Json, example: Json) -> bool:
        """Return whether a request of any extent has an optional property at first."""
        if len(parent) > _MAX_OPTIONAL_DEPTH or _is_ruled_out(name, schema, example):
            return False
        is_record = parent in self._record_pointers
        if self._purpose is Purpose.CHANGE and _names_version(name):
            return is_record
        if words_of(name) in (("id",), ("ids",)):  # A new record gets its own.
            return self._purpose is not Purpose.CREATE or not is_record
        if self._choices.has_optional_fields:
            return type_of(schema) not in ("object", "array", None) or name in example
        if names_identifier(name):
            return name in example or (self._purpose is Purpose.ACT and is_record)
        is_name = words_of(name) in (("name",), ("title",), ("username",), ("email",)) and is_record
        is_whole_record = self._operation.method != "PATCH"
        has_example = name in example or "example" in schema or "examples" in schema
        return is_whole_record and (is_name or has_example)

    def _is_extra(self, parent: Pointer, name: str, schema: Json, example: Json) -> bool:
        """Return whether the extent of the draft calls for an optional property."""
        is_record = parent in self._record_pointers
        is_own_identifier = is_record and words_of(name) in (("id",), ("ids",))
        if self._choices.extent is Extent.MINIMAL or parent[0] != "body" or is_own_identifier:
            return False
        if _is_ruled_out(name, schema, example):
            return False
        if example.get(name) is not None:
            return True
        # Many documents give each foreign key an example, which says nothing about its importance.
        if ("example" in schema or "examples" in schema) and not names_identifier(name):
            return len(parent) <= _MAX_OPTIONAL_DEPTH
        # The fields of an action are options whose effects are unknown, and not data.
        if self._choices.extent is not Extent.FULL or not is_record or self._purpose is Purpose.ACT:
            return False
        if type_of(schema) == "boolean":
            # A flag of a new record without a parent is set by its edit. All other flows depend on that record.
            return self._purpose is Purpose.CHANGE or bool(self._operation.variables)
        return type_of(schema) == "array" or "enum" in schema

    def _scalars(
        self, pointer: Pointer, name: str, schema: Json, examples: list[Any], presence: _Presence
    ) -> list[Any]:
        """Return the alternatives of a field that is neither an object nor an array."""
        stated = [self._copy(value) for value in (*examples, *stated_values(self._document, schema))]
        stated = [value for value in stated if value is not _ABSENT]
        is_changed = bool(schema.get("x-changed"))
        own_values = self._own_values(pointer, name, schema, [] if is_changed else stated)
        absence = [_ABSENT] if presence is _Presence.INCLUDED else []
        has_current_value = pointer[:-1] in self._record_pointers and self._purpose is Purpose.CHANGE
        current = [Reference(pointer, name, schema, is_current_value=True)] if has_current_value else []
        references = [Reference(pointer, name, schema, rank) for rank in range(_MAX_REFERENCE_RANKS)]
        is_file = any(isinstance(value, File) for value in own_values)
        if is_file or self._is_choice(name, schema):
            alternatives = [*own_values[:1], *absence, *own_values[1:], *current]
        elif names_identifier(name):
            is_lookup = self._purpose is Purpose.READ and len(words_of(name)) > 1
            alternatives = [*current, *references, *absence, *(stated if is_lookup else ())]
            alternatives.append(values.unused_identifier(schema))
        elif self._is_content(pointer) and stated:
            # The caller rejects a value that may identify a record, but cannot recognize a real address.
            has_format = isinstance(stated[0], str) and values.has_format(name, schema)
            verbatim = [] if has_format or safeguards.may_name_person_or_role(name, stated[0]) else stated[:1]
            alternatives = [*verbatim, *own_values[:2], *references[:1], *absence]
        elif is_changed:
            is_plain = type_of(schema) == "string" or values.is_measure(name, schema)
            alternatives = [*([] if is_plain else references[:1]), *own_values, *stated, *current]
        elif values.names_record(name) or _names_version(name):
            alternatives = [*current, *references[:1], *own_values[:1], *absence, *own_values[1:]]
        elif type_of(schema) in ("integer", "number") and values.is_unique(own_values[0]):
            # Such a number is large, which does not suit an amount. So it is left out if it may be.
            alternatives = [*current, *references[:1], *absence, *own_values[:1], *references[1:], *own_values[1:]]
        else:
            first = own_values[: 2 if pointer in self._extras and stated else 1]  # The second one is the example.
            alternatives = [*references[:1], *first, *absence, *current, *references[1:], *own_values[1:]]
        if pointer in self._choices.complaints:
            suggested = values.suggested_values(name, self._choices.complaints[pointer], self._suffix)
            # The identifier of a record has the right form anyway, and a made-up one names none.
            alternatives = [*alternatives, *suggested] if names_identifier(name) else [*suggested, *alternatives]
        distinct = [value for index, value in enumerate(alternatives) if value not in alternatives[:index]]
        return [value for value in distinct if self._purpose is Purpose.READ or not safeguards.is_forbidden(value)]

    def _is_choice(self, name: str, schema: Json) -> bool:
        """Return whether a field is a flag or an enumeration whose values can be sent without asking what they name."""
        listed = values.listed_values(schema)
        if not listed or self._purpose is Purpose.READ:
            return bool(listed) or type_of(schema) == "boolean"
        # A number counts as an ID until the service has refused a unique one, and has not looked for a record.
        may_be_id = type(listed[0]) is int and 0 not in listed and not values.is_measure(name, schema)
        return not (may_be_id or names_identifier(name))

    def _choice_values(self, pointer: Pointer, name: str, schema: Json, stated: list[Any]) -> list[Any]:
        """Return the values of a flag or an enumeration, the preferred one first."""
        writes = self._purpose is not Purpose.READ
        if allowed := values.listed_values(schema):
            preferred = [value for value in stated if value in allowed]
            ordered = safeguards.lowest_role_first(name, [*preferred, *allowed])
            ordered = [value for value in ordered if not (writes and safeguards.is_forbidden(value))]
            if writes and safeguards.are_flag_values(allowed) and safeguards.must_stay_false(name):
                ordered = [value for value in ordered if safeguards.means_false(value)]
            if pointer in self._extras:
                ordered = [value for value in ordered if not names_destructive_action(str(value))]
        elif writes and safeguards.must_stay_false(name):
            return [False]
        else:
            examples = [value for value in stated if isinstance(value, bool) and value != schema.get("default")]
            is_true = examples[0] if examples else pointer in self._extras or values.is_usually_true(name)
            ordered = [is_true, not is_true]
        is_free_to_change = schema.get("x-changed") or (allowed and pointer in self._extras)
        if self._purpose is Purpose.CHANGE and is_free_to_change:
            current_value = self._choices.current_values.get(name, schema.get("default", False))
            ordered.sort(key=lambda value: (safeguards.is_dead_end(value), value == current_value))
        distinct = [value for index, value in enumerate(ordered) if value not in ordered[:index]]
        return distinct[: values.MAX_ENUM_VALUES]

    def _own_values(self, pointer: Pointer, name: str, schema: Json, stated: list[Any]) -> list[Any]:
        """Return the values of a field that come from no record."""
        if self._is_choice(name, schema):
            return self._choice_values(pointer, name, schema, stated)
        if values.listed_values(schema):
            listed = self._choice_values(pointer, name, schema, stated)
            unique = values.unique_to_run(name, {"type": "integer"}, self._suffix)
            return [*listed, *unique] if self._choices.has_examples else [*unique, *listed]
        own_values = values.scalar_values(name, schema, stated, self._suffix, is_change=bool(schema.get("x-changed")))
        if self._choices.has_varying_values:
            own_values = [*values.varying_values(name, schema, self._suffix), *own_values]
        else:
            # With a new short text in each run, an upsert would overwrite one existing record after the other.
            own_values = list(map(_without_chance, own_values))
        is_harmless = isinstance(own_values[0], File) or values.is_measure(name, schema)
        if self._purpose is Purpose.READ or is_harmless or values.is_unique(own_values[0]):
            return own_values
        unique = values.unique_to_run(name, schema, self._suffix)
        is_text = type_of(schema) not in ("integer", "number")
        # An example such as `"action": "destroy"` stays first, so that the caller withholds the request.
        is_warning = own_values[0] in stated and appears_destructive("POST", "", {}, json.dumps({name: own_values[0]}))
        if own_values[0] == schema.get("default") or is_warning or (is_text and self._choices.has_examples):
            return [*own_values[:1], *unique, *own_values[1:]]
        return [*unique, *own_values]

    def _copy(self, value: Any) -> Any:
        """Return an example or a default as JSON data, or `_ABSENT` if it could name a secret, a capture or a host."""
        if isinstance(value, datetime.date):  # YAML reads an unquoted date as such.
            return value.isoformat()
        if isinstance(value, int | float):
            return value
        is_text = isinstance(value, str) and "".join(value.split()).isprintable()
        if not is_text or PLACEHOLDER.search(value) or safeguards.is_bare_address(value):
            return _ABSENT
        return safeguards.with_reserved_addresses(value)

    def _count_value(self) -> None:
        self._remaining_values -= 1
        if self._remaining_values < 0:
            raise UnusableDefinitionError


def _is_ruled_out(name: str, schema: Json, example: Json) -> bool:
    """Return whether the safeguards keep an optional property out of a request, unless the service asks for it.

    Args:
        example: The example of the object that has the property.
    """
    listed = values.listed_values(schema)
    if any(map(safeguards.has_real_address, listed)):  # The service would refuse a reserved one.
        return True
    examples = [value for value in (example.get(name), schema.get("example")) if value is not None]
    is_flag = type_of(schema) == "boolean" or safeguards.are_flag_values(listed or examples)
    return safeguards.must_stay_false(name) if is_flag else safeguards.is_sensitive(name)


def _texts_of(record: Json) -> dict[str, Any]:
    """Return a schema for each name and each prose in a record, for an edit whose document names no field."""
    names = (name for name, value in record.items() if isinstance(value, str))
    return {name: {"type": "string"} for name in names if values.names_record(name) or values.is_prose(name)}


def _changeable_fields(schemas: Mapping[str, Json], example: Json) -> list[str]:
    """Return the properties that an edit may set, the best first: prose, a name, an amount, a text, and a flag."""

    def rank(name: str) -> tuple[bool, ...]:
        is_text = values.is_free_text(name, schemas[name])
        is_number = type_of(schemas[name]) in ("integer", "number")
        return (
            is_text and values.is_prose(name),
            is_text and values.names_record(name),
            is_number and values.is_measure(name, schemas[name]),
            is_text,
            not is_number,
        )

    names = []
    for name, schema in schemas.items():
        is_scalar = type_of(schema) not in ("object", "array", None)
        if is_scalar and not (names_identifier(name) or _names_version(name) or _is_ruled_out(name, schema, example)):
            names.append(name)
    return sorted(names, key=rank, reverse=True)


def _without_chance(value: Any) -> Any:
    """Replace a generated value that is not unique with one fixed sample. Return any other value as it is."""
    return value.generate() if isinstance(value, Generated) and not value.is_unique else value
