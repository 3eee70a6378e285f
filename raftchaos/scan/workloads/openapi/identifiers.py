"""Finds values in the exchanges of a step, and decides whether one is the identifier of a record that it has created.

A wrong guess would make a later request change someone else's record. Two tables may both have a row 7, and a response
may have the ID of a job or of the parent in the place of the new record's. So the record is read back where possible.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from http import HTTPStatus
from typing import Final

from raftchaos.probes.catalog.http_requests import Capture
from raftchaos.probes.http.captures import capture_value
from raftchaos.probes.http.cookies import CookieStore
from raftchaos.scan.inputs.openapi import records
from raftchaos.scan.inputs.openapi.catalog import record_noun
from raftchaos.scan.inputs.openapi.document import Json
from raftchaos.scan.inputs.openapi.nouns import Words, names_identifier, words_of
from raftchaos.scan.inputs.openapi.values import UNIQUE
from raftchaos.scan.workloads.openapi.steps import Step, Value

_UNIQUE_TEXT: Final = re.compile(re.escape(UNIQUE) + "[a-z]*")


def _fields_of(step: Step) -> list[records.RecordField]:
    return records.fields_of(step.samples[0].response.text, record_noun(step.operation))


def values_in(step: Step, name: str, noun: Words, schema: Json, *, must_be_named: bool = False) -> Iterator[Value]:
    """Yield the values in a response that a variable or a field may mean, the most likely first."""
    fields = records.fields_of(step.samples[0].response.text, noun, must_be_named=must_be_named)
    for field in records.identifying_fields(fields, name, noun):
        if records.fits_schema(field.value, schema) and (value := step.captured(Capture(json_path=field.json_path))):
            yield value


def identifiers_of(steps: Sequence[Step], name: str, schema: Json) -> list[Value]:
    """Return the values by which a record may be named. The first step creates or lists it, and others read it."""
    source = steps[0]
    noun = record_noun(source.operation)
    values = [value for step in steps for value in values_in(step, name, noun, schema)]
    if source.operation.writes:
        sent_fields = [records.RecordField(key, words_of(key), "sent") for key in source.inputs]
        others = [source.captured(records.LOCATION)]
        others += [source.sent(field.json_path) for field in records.identifying_fields(sent_fields, name, noun)]
        values += [value for value in others if value is not None and records.fits_schema(value.example, schema)]
    return distinct(values)


def unlikely_identifiers(step: Step) -> list[Value]:
    """Return whatever in a response might be an identifier. Only reading the record back can tell."""
    paths = records.paths_of_identifiers(step.samples[0].response.text)
    return [value for path in paths if (value := step.captured(Capture(json_path=path))) is not None]


def same_field(step: Step, name: str) -> Value | None:
    """Return the field with some name of the record in a response."""
    match = next((field for field in _fields_of(step) if field.name == words_of(name)), None)
    return None if match is None else step.captured(Capture(json_path=match.json_path))


def varies(value: Value) -> bool:
    """Return whether a captured value differs between the two samples."""
    if value.claim is None:
        return False
    step, name = value.claim
    return len({capture_value(step.captures[name], sample.response, CookieStore()) for sample in step.samples}) > 1


def proved_by_read(key: Value, read: Step) -> Value | None:
    """Return a key marked as the run's own if reading its record back proves that, or else None.

    Each later run must then read the record back before it writes.
    """
    assert key.claim is not None, "the key is captured"
    step, name = key.claim
    step.readers[name] = read
    proved_key = step.captured(step.captures[name])
    if proved_key is not None and proved_key.is_own:
        return proved_key
    del step.readers[name]
    return None


def distinct(values: Iterable[Value]) -> list[Value]:
    """Return the first of each group of equal values."""
    by_example: dict[str, Value] = {}
    for value in values:
        by_example.setdefault(str(value.example), value)
    return list(by_example.values())


def unique_texts(step: Step) -> list[str]:
    """Return the templates of the texts that a step sends in only one run."""
    return [match[0] for template in step.request.templates() for match in _UNIQUE_TEXT.finditer(template)]


def has_unique_field(creation: Step, read: Step) -> bool:
    """Return whether the record in a response has a text that only its creation has sent, in a field of its own."""
    texts = [str(read.samples[0].render(template)) for template in unique_texts(creation)]
    return any(text in str(field.value).lower() for field in _fields_of(read) for text in texts)


def agrees_with(creation: Step, read: Step) -> bool:
    """Return whether a read has other fields than its identifier in common with a creation, and all are equal."""
    sample = read.samples[0]
    response = sample.run_responses.get(creation, creation.samples[0].response)
    created = {
        words_of(name): sample.render(template)
        for name, template in creation.inputs.items()
        if isinstance(template, str | int)
    }
    created |= {field.name: field.value for field in records.fields_of(response.text, record_noun(creation.operation))}
    shared = {field.name: field.value for field in _fields_of(read) if field.name in created}
    has_content = any(len(name) > 1 or not names_identifier("".join(name)) for name in shared)
    return has_content and all(str(value) == str(created[name]) for name, value in shared.items())


def may_name_something_else(creation: Step, key: Value, parent_key: Value | None) -> bool:
    """Return whether the likeliest identifier in a response may be that of a background job or of the parent."""
    if has_unique_field(creation, creation):
        return False
    parent_value = None if parent_key is None else str(creation.samples[0].render(parent_key.template))
    is_parents = parent_value == str(key.example) and key.template != key.example
    is_sent = key.template in creation.inputs.values()
    return not is_sent and (is_parents or creation.samples[0].response.status == HTTPStatus.ACCEPTED)
