"""Decides which fields of a request that writes may identify a record.

Such a field gets only a value that is unique to the run, or the ID of one of the run's records. With any other value,
the request might overwrite an existing record, or attach it to a new one whose deletion then takes it along. The name
of a foreign key need not show what it is, so a number counts as one unless something says otherwise. It makes
no difference whether the document offers an ID as an example, as a default or in an enumeration.

No name shows whether the words of an enumeration are states or records. So they are sent, but `offered_values` lists
them, and the record that has got them is deleted only if the rows show that they name no existing one.
"""

import contextlib
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final
from urllib.parse import parse_qsl

from raftchaos.probes.catalog.http_requests import PLACEHOLDER, SequenceRequest
from raftchaos.scan.inputs.declared_requests import body_fields
from raftchaos.scan.inputs.openapi import safeguards, values
from raftchaos.scan.inputs.openapi.catalog import Catalog
from raftchaos.scan.inputs.openapi.document import Document, Operation, UnusableDefinitionError, as_mapping, branches_of
from raftchaos.scan.inputs.openapi.drafts import Draft, FixedField, Pointer, Reference, body_description
from raftchaos.scan.inputs.openapi.nouns import names_identifier
from raftchaos.scan.inputs.openapi.records import is_unguessable, split_attribute

_HEXADECIMAL_ID: Final = re.compile(r"[0-9a-f-]{24,}", re.IGNORECASE)
"""A text in an enumeration that is no word, such as a UUID."""


def unsafe_fields(catalog: Catalog, operation: Operation, draft: Draft, *, has_own_path: bool) -> list[Pointer]:
    """Return the fields of a draft whose values may identify an existing record.

    Args:
        has_own_path: Whether the path of the request names one of the run's records.
    """
    is_tied_to_run = has_own_path or any(
        isinstance(leaf, Reference) or values.is_unique(leaf) for leaf in draft.leaves()
    )
    unsafe = []
    for pointer, field in draft.fixed_fields.items():
        # If nothing ties a request to its run, any of its texts may be the key of the record that it writes.
        may_be_key = pointer[0] == "body" and not is_tied_to_run
        if catalog.is_key_of(operation, field.name) or _is_unsafe(catalog, draft, pointer, may_be_key=may_be_key):
            unsafe.append(pointer)
    return unsafe


def _is_unsafe(catalog: Catalog, draft: Draft, pointer: Pointer, *, may_be_key: bool) -> bool:
    field = draft.fixed_fields[pointer]
    is_fraction = isinstance(field.value, float) and not field.value.is_integer()
    if field.value == 0 or is_fraction:
        return False
    if field.value in values.listed_values(field.schema):
        return pointer in draft.choices.lookups or _lists_records(catalog, field)
    if _is_amount_or_time(catalog, field):
        return False
    is_default = field.value == field.schema.get("default")
    return (may_be_key and not is_default) or _may_identify(catalog, draft, pointer)


def _lists_records(catalog: Catalog, field: FixedField) -> bool:
    """Return whether an enumeration appears to list existing records, rather than states or kinds."""
    if not isinstance(field.value, str):
        return _names_other_record(catalog, field.name)
    # The words of a list that nobody can add to, such as that of `GET /currencies`, are no data of a user.
    has_creator = bool(catalog.creators_named(split_attribute(field.name)[0], ""))
    return has_creator or names_identifier(field.name) or _HEXADECIMAL_ID.fullmatch(field.value) is not None


def _is_amount_or_time(catalog: Catalog, field: FixedField) -> bool:
    # A `priority` is an ID if the document has priorities.
    is_foreign_key = values.type_of(field.schema) == "integer" and _names_other_record(catalog, field.name)
    return values.is_measure(field.name, field.schema) and not (is_foreign_key or names_identifier(field.name))


def _may_identify(catalog: Catalog, draft: Draft, pointer: Pointer) -> bool:
    field = draft.fixed_fields[pointer]
    if pointer in draft.choices.lookups or _names_other_record(catalog, field.name):
        return True
    is_quoted_number = str(field.value).isdecimal() and "pattern" not in field.schema
    if (
        values.type_of(field.schema) in ("integer", "number")
        or isinstance(field.value, int | float)
        or is_quoted_number
    ):
        return pointer not in draft.choices.limited
    noun, attribute = split_attribute(field.name)
    return (attribute is not None and not noun) or is_unguessable(field.value)


def _names_other_record(catalog: Catalog, field_name: str) -> bool:
    """Return whether a field is named like an identifier, or after a kind of record, as `invoice` or `tag_slug`."""
    return names_identifier(field_name) or catalog.has_collection(split_attribute(field_name)[0])


def offered_values(
    document: Document, catalog: Catalog, operation: Operation, fields: Mapping[str, Mapping[str, Any]]
) -> frozenset[str]:
    """Return the values from enumerations and defaults that a request gives, apart from flags, amounts and times.

    The default of a field that is not sent counts too, since the service fills it in.

    Args:
        fields: The fields of the request, as in a `Draft`.
    """
    offered: list[FixedField] = []
    for (location, name), parameter in operation.parameters.items():
        if location in ("query", "header"):
            offered += _offered_in(document, name, parameter.get("schema", parameter), fields[location].get(name))
    with contextlib.suppress(UnusableDefinitionError):  # Only a request of the user can have such a body.
        _, description = body_description(document, operation)
        offered += _offered_in(document, "", description.get("schema"), fields["body"].get(""))
    return frozenset(str(field.value) for field in offered if _may_be_name(catalog, field))


def suggested_values(catalog: Catalog, draft: Draft) -> frozenset[str]:
    """Return the values that the service has offered in a refusal, as in "must be one of laser, plotter"."""
    complaints = draft.choices.complaints
    fields = (field for pointer, field in draft.fixed_fields.items() if str(field.value) in complaints.get(pointer, ""))
    return frozenset(str(field.value) for field in fields if _may_be_name(catalog, field))


def fields_of(request: SequenceRequest) -> dict[str, dict[str, Any]]:
    """Return the fields of a request of the user, as in a `Draft`."""
    query = dict(parse_qsl(request.path.partition("?")[2]))
    return {"query": query, "header": dict(request.headers or {}), "body": {"": body_fields(request)}}


def _offered_in(document: Document, name: str, node: object, sent: object) -> Iterator[FixedField]:
    """Yield the offered values within a field. `sent` is None if the request lacks it."""
    for branch in range(len(branches_of(document.resolve_or_ignore(node))) or 1):
        try:
            schema = document.flatten(node, branch)
        except UnusableDefinitionError:
            continue
        if isinstance(sent, dict):
            for member, member_node in as_mapping(schema.get("properties")).items():
                yield from _offered_in(document, member, member_node, sent.get(member))
        elif isinstance(sent, list):
            for element in sent:
                yield from _offered_in(document, name, schema.get("items"), element)
        listed = [*values.listed_values(schema), schema.get("default")] if sent is not None else schema.get("default")
        sent_texts = {str(value) for _, value in _named_scalars(sent)}
        for _, value in _named_scalars(listed):
            if isinstance(value, str | int | float) and (sent is None or str(value) in sent_texts):
                yield FixedField(name, schema, value)


def _may_be_name(catalog: Catalog, field: FixedField) -> bool:
    is_flag = safeguards.are_flag_values([field.value]) and not str(field.value).isdecimal()
    is_fraction = isinstance(field.value, float) and not field.value.is_integer()
    return bool(field.value) and not (is_flag or is_fraction) and not _is_amount_or_time(catalog, field)


def names_existing_record(catalog: Catalog, request: SequenceRequest) -> bool:
    """Return whether a request of the user has a fixed value in a field that refers to a record."""
    fields = fields_of(request)
    for name, value in _named_scalars([fields["query"], fields["body"]]):
        if value and not PLACEHOLDER.search(str(value)) and _names_other_record(catalog, name):
            return True
    return False


def _named_scalars(data: object, name: str = "") -> Iterator[tuple[str, object]]:
    if isinstance(data, dict):
        for key, member in data.items():
            yield from _named_scalars(member, str(key))
    elif isinstance(data, list):
        for element in data:
            yield from _named_scalars(element, name)
    elif not isinstance(data, bool):
        yield name, data
