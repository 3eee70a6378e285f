"""Decides whether a run has created a record. Only then may a request of that run change or delete it.

A creation may return a record that existed before, and may do so in only some runs. So each run needs its own evidence:

1. An identifier that contains the run's unique text names no other record.
2. Otherwise the trace must show that the request has inserted a row into the record's table.
3. Where the trace cannot show that, the record must hold a value that is unique to the run, or the ID of another of the
   run's records. It may do so in the response to its creation, or when it is read back.

Nothing here performs I/O.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from http import HTTPStatus

from raftchaos.probes.catalog.http_requests import UNIQUE_NAME, UUID_NAME, Capture
from raftchaos.probes.http.captures import CapturedValue, capture_value
from raftchaos.probes.http.cookies import CookieStore
from raftchaos.probes.http.response import HttpResponse
from raftchaos.scan.inputs.openapi import intents, records
from raftchaos.scan.inputs.openapi.catalog import is_same_noun, record_noun
from raftchaos.scan.inputs.openapi.document import Json, Operation, as_mapping
from raftchaos.scan.inputs.openapi.nouns import Words, is_same_word, shared_ending, words_of
from raftchaos.scan.workloads.openapi.row_changes import RowChanges
from raftchaos.scan.workloads.openapi.steps import Claim, Step, render


@dataclass(eq=False, kw_only=True)
class Exchange:
    """A single send of a step. Times are on the clock of the calls."""

    step: Step
    values: Mapping[str, CapturedValue]
    """The values of the placeholders in its run."""
    sent_at: float
    ended_at: float | None = None
    response: HttpResponse | None = None
    captured_values: Mapping[str, CapturedValue] = field(default_factory=dict)
    """The values that its flow has taken from the response. They are masked in the response's Location."""
    rows: RowChanges = field(default_factory=RowChanges)
    returns_existing_record: bool = False
    """Whether the returned record has an ID that was listed before, or that another run has got."""

    @property
    def run_name(self) -> str:
        """The unique text of its run."""
        return str(self.values[UNIQUE_NAME])

    @property
    def status(self) -> int | None:
        """The status of the response, if there was one."""
        return None if self.response is None else self.response.status

    @property
    def is_accepted(self) -> bool:
        """Whether the service has answered as on success."""
        return self.status is not None and self.status < HTTPStatus.BAD_REQUEST

    @property
    def is_refused(self) -> bool:
        """Whether the service has answered that the request is wrong."""
        return self.status is not None and HTTPStatus.BAD_REQUEST <= self.status < HTTPStatus.INTERNAL_SERVER_ERROR

    @property
    def record(self) -> Json:
        """The members of the record in its response. Those of an error do not count."""
        if self.response is None or not self.is_accepted:
            return {}
        return records.record_in(self.response.text, record_noun(self.step.operation))

    @property
    def identifier(self) -> str | None:
        """The ID of `record`, if it shows one."""
        return records.identifier_of(self.record, record_noun(self.step.operation))

    @property
    def has_inserted(self) -> bool | None:
        """Whether the trace shows that the request has inserted its kind of record, or None if it cannot tell."""
        has_inserted = self.rows.has_inserted(record_noun(self.step.operation))
        return None if not has_inserted and self.status == HTTPStatus.ACCEPTED else has_inserted

    def captured(self, name: str) -> CapturedValue | None:
        """Return the value that its response has for a placeholder of its step."""
        if self.response is None or not self.is_accepted:
            return None
        if name in self.captured_values:
            return self.captured_values[name]
        return capture_value(self.step.captures[name], self.response, CookieStore())

    def is_unique_to_run(self, value: object) -> bool:
        """Return whether a value contains the run's unique text, or is another unique value of this request."""
        text = str(value).lower()
        if self.run_name in text or str(self.values[UUID_NAME]) in text:
            return True
        names = (name for name, generated in self.step.generators.items() if generated.is_unique)
        return any(text == str(self.values.get(name)).lower() for name in names)

    def holds_unique_value(self, record: Json) -> bool:
        """Return whether a record has a value that is unique to the run. One in a record within it does not count."""
        return any(self.is_unique_to_run(value) for value in record.values() if isinstance(value, str | int))

    def refers_to_own_record(self, record: Json) -> bool:
        """Return whether a record has the ID of one of the step's `own_records`, in a field that is named after it."""
        for name, member in record.items():
            noun = records.split_attribute(name)[0]
            identifier = records.identifier_of(as_mapping(member), noun) or str(member)
            for own_noun, value in self.step.own_records:
                if is_same_noun(noun, own_noun) and identifier == str(render(value.template, self.values)):
                    return True
        return False


@dataclass(eq=False)
class Run:
    """The exchanges of one run of a flow, in the order in which they were sent."""

    exchanges: list[Exchange] = field(default_factory=list)
    has_skipped_step: bool = False
    cascade_checks: dict[tuple[Step, int], bool] = field(default_factory=dict)
    """Whether a deletion might cascade, by its step and the number of the related writes that had ended by then."""

    def exchanges_of(self, step: Step) -> list[Exchange]:
        """Return the sends of a step. There are several in a race, and after a failure."""
        return [exchange for exchange in self.exchanges if exchange.step is step]

    def writes_related_to(self, deletion: Step) -> list[Exchange]:
        """Return the writes to the record that a step deletes, to those that name it, and to all that these name."""
        subjects = {deletion.subject} if deletion.subject else {value.step for _, value in deletion.own_records}
        related = set(deletion.with_needs())
        for exchange in self.exchanges:
            needs = exchange.step.with_needs()
            if not subjects.isdisjoint(needs) and not intents.deletes_record(exchange.step.operation):
                related.update(needs)
        related.discard(deletion)
        return [exchange for exchange in self.exchanges if exchange.step in related and exchange.step.operation.writes]

    def has_created(self, claim: Claim, value: CapturedValue | None) -> bool:
        """Return whether the value that this run has captured for a claim names a record that it has created."""
        sends = self.exchanges_of(claim.step)
        source = next((send for send in sends if value is not None and send.captured(claim.name) == value), None)
        if source is None:
            return False
        if source.is_unique_to_run(value):
            return True
        if not all(
            self.has_created(earlier_claim, source.values.get(earlier_claim.name))
            for earlier_claim in claim.step.claims
        ):
            return False
        if claim.step.operation.writes:
            if source.returns_existing_record:
                return False
            noun = _noun_of_capture(claim)
            # A retry or a second copy may get the record that the first one has inserted.
            has_inserted = any(send.rows.has_inserted(noun) for send in sends)
            if has_inserted and not _may_be_other_record(noun, claim.step.operation):
                return True
            if all(send.has_inserted is False for send in sends):
                return False
        shown_records = [_record_around(source, claim), *self._records_read_back(claim, value)]
        return any(source.holds_unique_value(record) or source.refers_to_own_record(record) for record in shown_records)

    def _records_read_back(self, claim: Claim, value: CapturedValue | None) -> list[Json]:
        reader = claim.step.readers.get(claim.name)
        reads = [] if reader is None else self.exchanges_of(reader)
        return [read.record for read in reads if read.values.get(claim.name) == value]


def _names_in(capture: Capture) -> list[str]:
    return [key for key in records.keys_of(capture.json_path or "") if isinstance(key, str)]


def _noun_of_capture(claim: Claim) -> Words:
    """Return the kind of record that a captured value names: a courier for `courier_id` and for `courier.id`."""
    names = _names_in(claim.step.captures[claim.name])
    if names and (owner := records.split_attribute(names[-1])[0]) and not records.is_envelope(names[-1]):
        return owner
    outer_names = [name for name in names[:-1] if not records.is_envelope(name)]
    return words_of(outer_names[-1]) if outer_names else record_noun(claim.step.operation)


def _may_be_other_record(noun: Words, operation: Operation) -> bool:
    """Return whether a noun may mean another record of the kind that an operation creates, as `parent_task` does."""
    own_noun = record_noun(operation)
    if is_same_noun(noun, own_noun) or not shared_ending(noun, own_noun):
        return False
    route_words = words_of(operation.route)
    return not all(any(is_same_word(word, route_word) for route_word in route_words) for word in noun[:-1])


def _record_around(source: Exchange, claim: Claim) -> Json:
    """Return the record in a response that a captured value identifies. It is empty if the value is a foreign key."""
    capture = claim.step.captures[claim.name]
    if capture.json_path is None or source.response is None:
        return source.record
    names = _names_in(capture)
    owner, attribute = records.split_attribute(names[-1]) if names else ((), None)
    nouns = [record_noun(claim.step.operation), *map(words_of, names[-2:-1])]
    if owner and attribute is not None:
        is_same_kind = any(shared_ending(owner, noun) for noun in nouns)
        if not is_same_kind or _may_be_other_record(owner, claim.step.operation):
            return {}
    return records.object_around(source.response.text, capture.json_path)
