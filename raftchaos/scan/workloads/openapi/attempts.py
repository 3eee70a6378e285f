"""Revises the request for an operation until the service accepts it, and sends only what the scan may send."""

import contextlib
import itertools
import string
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any, Final, NamedTuple

import msgspec

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.inputs.declared_requests import with_default_headers
from raftchaos.scan.inputs.openapi import intents, key_fields
from raftchaos.scan.inputs.openapi.catalog import Catalog, noun_of, record_noun
from raftchaos.scan.inputs.openapi.document import Document, Json, Operation, UnusableDefinitionError, names_collection
from raftchaos.scan.inputs.openapi.drafts import (
    Choices,
    Draft,
    Extent,
    Pointer,
    Purpose,
    Reference,
    build_draft,
    map_leaves,
    record_fields,
)
from raftchaos.scan.inputs.openapi.encoding import to_request
from raftchaos.scan.inputs.openapi.nouns import Words, shared_ending, words_of
from raftchaos.scan.inputs.openapi.records import record_in, split_attribute
from raftchaos.scan.inputs.openapi.values import Generated
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.workloads.http.login import REFUSALS
from raftchaos.scan.workloads.openapi.steps import (
    WITHHELD_DELETION,
    Refusal,
    Reply,
    RunPair,
    Step,
    Value,
    new_placeholder_name,
)

_MAX_REQUESTS: Final = 8
"""The number of different requests for one operation. Each refusal usually settles all the fields that it names."""
_MAX_LARGER_REQUESTS: Final = 3
"""The number of different requests for each extent above the minimal one, which the operation can do without."""
_MAX_DRAFTS: Final = 60
"""The number of drafts for one operation.

It exceeds `_MAX_REQUESTS`, since many drafts are revised without a request.
"""
_REVISABLE_STATUSES: Final = (
    HTTPStatus.BAD_REQUEST,
    HTTPStatus.NOT_FOUND,
    HTTPStatus.CONFLICT,
    HTTPStatus.PRECONDITION_FAILED,
    HTTPStatus.UNSUPPORTED_MEDIA_TYPE,
    HTTPStatus.UNPROCESSABLE_ENTITY,
    HTTPStatus.INTERNAL_SERVER_ERROR,
)
"""The statuses that a wrong value may cause. Many services answer a violated constraint with 500."""
GUESS: Final = Value("1", 1)
"""The value that a read tries for a variable if no record is known."""


class Failure(NamedTuple):
    """The reason why an operation has no step."""

    gap: Gap
    reply: Reply | None = None
    cause: Operation | None = None
    """The operation that this one needs, if this one has failed only because that one has."""
    broken_reference: str | None = None
    """The `$ref` that its request needs, and that cannot be followed."""

    @classmethod
    def of_repetition(cls, reply: Reply | None) -> Failure:
        """Return the failure of a step that has worked before."""
        if reply is not None and reply.outcome == WITHHELD_DELETION:
            return cls(Gap.MAY_CASCADE)
        return cls(Gap.FAILS_WHEN_REPEATED, reply)

    @property
    def status(self) -> int | None:
        """The status of the response, if there was one."""
        return None if self.reply is None else self.reply.outcome.status

    @property
    def is_forbidden(self) -> bool:
        """Whether the service does not let this caller use the operation."""
        return self.status in REFUSALS

    @property
    def may_depend_on_state(self) -> bool:
        """Whether the operation may work on a record in another state."""
        is_refused = self.status in (*_REVISABLE_STATUSES, HTTPStatus.FORBIDDEN, HTTPStatus.LOCKED)
        return is_refused or self.gap is Gap.MAY_CASCADE


@dataclass(frozen=True)
class Goal:
    """An operation, together with the records in its path."""

    operation: Operation
    purpose: Purpose
    path_values: Mapping[str, Value] = field(default_factory=dict)
    subject: Value | None = None
    """The identifier of the record that the operation concerns, or within which it creates one."""
    headers: Mapping[str, Value] = field(default_factory=dict)
    is_second_edit: bool = False
    """Whether the request is to change other fields than the first step of the same operation."""

    @property
    def has_own_subject(self) -> bool:
        """Whether the run has created the record of `subject`."""
        return self.subject is not None and self.subject.is_own


Resolver = Callable[[Goal, list[Reference]], Awaitable[Mapping[Reference, Value]]]
"""A function that returns the values of those references that mean a record."""


class Attempts:
    """Finds a working request for one operation after the other.

    Args:
        headers: The user's headers, which take precedence over header parameters.
        given_requests: The user's own requests by their names. Such a request shows how to create a record.
        is_out_of_time: Returns whether no further operation may be tried, apart from those that clean up.
    """

    def __init__(
        self,
        document: Document,
        catalog: Catalog,
        headers: Mapping[str, str],
        given_requests: Mapping[str, SequenceRequest],
        *,
        allow_writes: bool,
        is_out_of_time: Callable[[], bool],
    ) -> None:
        self._document = document
        self._catalog = catalog
        self._headers = headers
        self._given_requests = given_requests
        self.allow_writes = allow_writes
        self._is_out_of_time = is_out_of_time
        self._suffixes = itertools.cycle(map("".join, itertools.product(string.ascii_lowercase, repeat=2)))

    async def find_step(self, goal: Goal, runs: RunPair, resolve: Resolver) -> Step | Failure:
        """Return a step that has worked in both runs, or else the most telling failure."""
        if goal.operation.writes and not self.allow_writes:
            return Failure(Gap.WRITES_NOT_ALLOWED)
        if self._is_out_of_time() and not intents.deletes_record(goal.operation):
            return Failure(Gap.OUT_OF_TIME)
        if (request := self._given_requests.get(goal.operation.name_with_constants)) is not None:
            has_existing = key_fields.names_existing_record(self._catalog, request)
            step = Step(goal.operation, request, purpose=goal.purpose, is_given=True, has_existing_record=has_existing)
            step.offered_values = self._offered_values(goal, key_fields.fields_of(request))
            refusal = await runs.send(step)
            return step if refusal is None else _failure_of(goal, refusal)
        for choices in self._larger_choices(goal):
            result = await self._revise_until_accepted(goal, choices, runs, resolve, _MAX_LARGER_REQUESTS)
            if isinstance(result, Step):
                return result
        return await self._revise_until_accepted(goal, _first_choices(goal), runs, resolve, _MAX_REQUESTS)

    def _larger_choices(self, goal: Goal) -> list[Choices]:
        """Return the first choices of the extents that are tried before the minimal one, the largest first."""
        operation = goal.operation
        # The first PATCH changes a single field, and leaves the others to the second.
        is_first_patch = goal.purpose is Purpose.CHANGE and operation.method == "PATCH" and not goal.is_second_edit
        concerns_own_record = goal.purpose is Purpose.CREATE or goal.has_own_subject
        if not (operation.writes and concerns_own_record) or is_first_patch or intents.is_destructive(operation):
            return []
        by_extras: dict[frozenset[Pointer], Choices] = {}
        for extent in (Extent.FULL, Extent.EXAMPLE):
            choices = replace(_first_choices(goal), extent=extent)
            with contextlib.suppress(UnusableDefinitionError):  # An optional part may be endless, or unreadable.
                by_extras.setdefault(build_draft(self._document, operation, goal.purpose, "", choices).extras, choices)
        return [choices for extras, choices in by_extras.items() if extras]

    async def _revise_until_accepted(
        self, goal: Goal, first_choices: Choices, runs: RunPair, resolve: Resolver, max_requests: int
    ) -> Step | Failure:
        failure = refusal = None
        suffix = next(self._suffixes)
        choices: Choices | None = first_choices
        sent_fields: list[object] = []
        gap_without_request = Gap.CANNOT_BUILD
        for _ in range(_MAX_DRAFTS):
            if choices is None or len(sent_fields) == max_requests:
                break
            try:
                draft = build_draft(self._document, goal.operation, goal.purpose, suffix, choices)
            except UnusableDefinitionError as error:
                if error.broken_reference is not None:
                    return failure or Failure(Gap.CANNOT_BUILD, broken_reference=error.broken_reference)
                break
            references = [leaf for leaf in draft.leaves() if isinstance(leaf, Reference)]
            values = await resolve(goal, references)
            if unresolved := [reference.pointer for reference in references if reference not in values]:
                choices = draft.advance(unresolved)
                continue
            if refusal is not None and draft.fields in sent_fields:
                choices = _revise(draft, refusal)
                continue
            step = self._step_for(goal, draft, values)
            if (gap := _reason_to_withhold(goal, step, values)) is not None:
                return failure or Failure(gap)
            if unsafe := self._unsafe_fields(goal, draft):
                gap_without_request = Gap.NO_UNIQUE_VALUE
                choices = _without(draft, unsafe, refusal)
                continue
            sent_fields.append(draft.fields)
            if (refusal := await runs.send(step)) is None:
                return step
            # The first refusal often lists what is missing, and the last one that names a field says what remains.
            choices = _revise(draft, refusal) if refusal.step is step else None
            if failure is None or not draft.choices.has_optional_fields:
                failure = _failure_of(goal, refusal)
        return failure or Failure(gap_without_request)

    def _unsafe_fields(self, goal: Goal, draft: Draft) -> list[Pointer]:
        if not goal.operation.writes:
            return []
        has_own_path = goal.has_own_subject or any(value.is_own for value in goal.path_values.values())
        return key_fields.unsafe_fields(self._catalog, goal.operation, draft, has_own_path=has_own_path)

    def _offered_values(self, goal: Goal, fields: Mapping[str, Mapping[str, Any]]) -> frozenset[str]:
        """Return the values from enumerations and defaults in a request that writes, including those in its path."""
        operation = goal.operation
        if not operation.writes:
            return frozenset()
        offered = key_fields.offered_values(self._document, self._catalog, operation, fields)
        return offered.union(value for name, value in operation.constants.items() if not names_collection(name))

    def _step_for(self, goal: Goal, draft: Draft, values: Mapping[Reference, Value]) -> Step:
        names: dict[Generated, str] = {}

        def fill_in(leaf: Any) -> Any:
            if isinstance(leaf, Generated):
                return f"${{{names.setdefault(leaf, new_placeholder_name())}}}"
            return values[leaf].template if isinstance(leaf, Reference) else leaf

        filled = draft._replace(fields=map_leaves(draft.fields, fill_in))
        path = {name: value.template for name, value in goal.path_values.items()}
        request = to_request(self._document, goal.operation, path, filled)
        own_headers = {**self._headers, **{name: str(value.template) for name, value in goal.headers.items()}}
        used_values = [*goal.path_values.values(), *goal.headers.values(), *values.values()]
        own_records = _own_records(goal, values)
        needs = [value.step for value in used_values]
        if goal.operation.writes:
            claims = (value.claim for _, value in own_records if value.claim is not None)
            needs += [claim.step.readers.get(claim.name) for claim in claims]
        offered_values = self._offered_values(goal, draft.fields) | key_fields.suggested_values(self._catalog, draft)
        return Step(
            operation=goal.operation,
            request=with_default_headers(
                msgspec.structs.replace(request, headers=dict(own_headers)), request.headers or {}
            ),
            needs=tuple(dict.fromkeys(filter(None, needs))),
            purpose=goal.purpose,
            is_second_edit=goal.is_second_edit,
            has_extras=bool(draft.extras),
            subject=None if goal.subject is None else goal.subject.step,
            own_records=tuple(own_records),
            offered_values=offered_values,
            generators={name: generated for generated, name in names.items()},
            inputs={**filled.fields["query"], **record_fields(filled.fields["body"].get(""))},
        )


def _first_choices(goal: Goal) -> Choices:
    """Return the choices of the minimal extent, before any refusal."""
    creation = None if goal.subject is None else goal.subject.step
    current_values: Json = {}
    if creation is not None and creation.samples:
        shown = record_in(creation.samples[0].response.text, record_noun(creation.operation))
        current_values = {**creation.inputs, **shown}
    return Choices(is_second_edit=goal.is_second_edit, current_values=current_values)


def _own_records(goal: Goal, values: Mapping[Reference, Value]) -> list[tuple[Words, Value]]:
    """Return the run's records that a request names, each with the noun of its variable or its field."""
    named = []
    for variable in goal.operation.variables:
        noun = split_attribute(variable.name)[0] or noun_of(variable.collection)
        named.append((noun, goal.path_values[variable.name]))
    for reference, value in values.items():
        if not reference.is_current_value:
            named.append((split_attribute(reference.name)[0], value))
    return [(noun, value) for noun, value in named if value.is_own]


def _without(draft: Draft, unsafe: list[Pointer], refusal: Refusal | None) -> Choices | None:
    """Return the choices with other values for some fields or, if they have none left, those after the last refusal."""
    choices = draft.advance(unsafe)
    may_add_fields = draft.choices.extent is Extent.MINIMAL and not draft.choices.has_optional_fields
    if choices is None and refusal is not None and may_add_fields:
        return replace(draft.choices, indexes={}, has_examples=True, has_optional_fields=True)
    return choices


def _failure_of(goal: Goal, refusal: Refusal) -> Failure:
    if refusal.step.operation is not goal.operation:
        return Failure(Gap.NO_RECORD, cause=refusal.step.operation)
    if refusal.reply is None:
        return Failure(Gap.NO_RECORD)
    if refusal.reply.outcome == WITHHELD_DELETION:
        return Failure(Gap.MAY_CASCADE)
    if refusal.reply.outcome.kind is OutcomeKind.NOT_REACHED:
        return Failure(Gap.NOT_OWN_RECORD)
    if refusal.is_repetition:
        return Failure(Gap.FAILS_WHEN_REPEATED, refusal.reply)
    return Failure(Gap.NO_RECORD if GUESS in goal.path_values.values() else Gap.OPERATION_FAILS, refusal.reply)


def _revise(draft: Draft, refusal: Refusal) -> Choices | None:
    response = None if refusal.reply is None else refusal.reply.response
    if response is None or response.status not in _REVISABLE_STATUSES:
        return None
    choices = draft.choices
    if response.status == HTTPStatus.UNSUPPORTED_MEDIA_TYPE:
        return replace(choices, has_empty_body=True) if draft.media_type is None else None
    if (refusal.is_repetition or response.status == HTTPStatus.CONFLICT) and not choices.has_varying_values:
        return replace(choices, has_varying_values=True)
    if refusal.is_repetition:  # Each attempt leaves another record behind, so only one more follows.
        is_last = choices.has_optional_fields or choices.extent is not Extent.MINIMAL
        return None if is_last else replace(choices, has_optional_fields=True)
    return draft.revise(response.text, is_not_found=response.status == HTTPStatus.NOT_FOUND)


def _reason_to_withhold(goal: Goal, step: Step, values: Mapping[Reference, Value]) -> Gap | None:
    """Return why a request must not be sent. One that writes may concern only own records, or must add one."""
    operation = goal.operation
    is_destructive = intents.is_destructive(operation, step.request)
    if not operation.writes:
        return Gap.NOT_REPEATABLE if is_destructive else None
    if is_destructive and any(need.has_existing_record for need in step.with_needs()):
        return Gap.MAY_CASCADE
    if goal.has_own_subject:
        return None
    if intents.concerns_credentials(operation):
        return Gap.OWN_ACCOUNT
    if goal.purpose is Purpose.CREATE and not is_destructive:
        return None
    if intents.concerns_account(operation):
        return Gap.OWN_ACCOUNT
    if goal.subject is not None or intents.concerns_all_records(operation):
        return Gap.NOT_OWN_RECORD
    if any(_selects_record(operation, reference, step) for reference in values):
        return None
    # An action such as a transfer concerns the records that it names.
    is_action = operation.method == "POST" and not (is_destructive or intents.appears_to_change(operation))
    return None if is_action and values else Gap.NOT_OWN_RECORD


def _selects_record(operation: Operation, reference: Reference, step: Step) -> bool:
    """Return whether a field says which record of the operation's collection is meant, as `id` or `order_ids` do."""
    noun = split_attribute(reference.name)[0]
    segments = map(words_of, operation.route.split("/")[-2:])
    is_whole_name = not noun or any(shared_ending(noun, words) == shared_ending(noun, noun) for words in segments)
    # An array in the body of a PUT may replace the whole collection.
    is_in_array = "[0]" in reference.pointer
    return is_whole_name and (operation.method != "PUT" if is_in_array else reference.pointer[-1] in step.inputs)
