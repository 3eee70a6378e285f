"""Notices that a creation has changed a record which existed before. No rule for requests can exclude that.

The calls of an edit or an action with optional fields are inspected too, since a flag such as `homepage` may be taken
away from another record.

Each of these is evidence:

- The request has updated or deleted more rows of a table than the service has inserted since the scan began.
- The first two runs have updated the same columns of the same row, so it is not the own record of both.
- The request has updated a row of its record's table in the place of an INSERT.
- Its response has the ID of an existing record, but with new values.

Only the tables count that are named like a kind of record in the document. A counter of invoice numbers does not. Nor
do columns such as `last_seen`, and the writes that the service also makes during reads or by itself. Many services
note the time of a user's last activity, and an ORM may then write the whole row again. So an update of a user counts
only once another run has written other values to it, apart from times.
"""

from collections import Counter
from collections.abc import Iterable
from http import HTTPStatus

from raftchaos.proxy.results.calls import Assignment, Call, Change, ValueKind, WriteOperation
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.inputs.openapi import records
from raftchaos.scan.inputs.openapi.catalog import Catalog, record_noun
from raftchaos.scan.inputs.openapi.document import Json
from raftchaos.scan.inputs.openapi.drafts import Purpose
from raftchaos.scan.inputs.openapi.nouns import shared_ending, words_of
from raftchaos.scan.model.roles import TableOverrides
from raftchaos.scan.results.left_behind import ChangedRecord
from raftchaos.scan.workloads.openapi.ownership import Exchange
from raftchaos.scan.workloads.openapi.row_changes import RowChange, changes_of
from raftchaos.scan.workloads.openapi.steps import render


class OverwriteDetector:
    """The knowledge of a scan about the records that are not its own. It performs no I/O."""

    def __init__(self, catalog: Catalog, overrides: TableOverrides) -> None:
        self._catalog = catalog
        self._overrides = overrides
        self._classifier = Classifier(overrides)
        self._inserted_rows: Counter[str] = Counter()
        self._first_inserts: dict[str, int] = {}
        """The ID of the first call that has inserted into each table."""
        self._uncounted_tables: set[str] = set()
        """The tables that may have got any number of new rows."""
        self._has_missed_calls = False
        self._background_writes: set[tuple[str, frozenset[str]]] = set()
        """The table and the columns of each write that was made while no request of the scan was writing."""
        self._existing_records: dict[str, dict[str | None, Json]] = {}
        """The records that each path has listed before the first creation there, by their IDs."""

    def note_calls(self, calls: Iterable[Call], *, has_missed_calls: bool) -> None:
        """Count the rows that some calls have inserted."""
        self._has_missed_calls |= has_missed_calls
        for call in calls:
            if not call.changes:
                self._uncounted_tables.update(call.tables_written)
            for change, row_count, call_id in changes_of(call):
                if change.operation is WriteOperation.INSERT and row_count is not None:
                    self._inserted_rows[change.table] += row_count
                    self._first_inserts.setdefault(change.table, call_id)
                elif change.operation in (WriteOperation.INSERT, WriteOperation.UPSERT):
                    self._uncounted_tables.add(change.table)

    def note_background_call(self, call: Call) -> None:
        """Learn from a call that no writing request has made."""
        self._background_writes.update((change.table, change.updated_columns) for change in call.changes)

    def note_read(self, read: Exchange) -> None:
        """Remember the records of a list that needs none of the scan's."""
        path = _path_of(read)
        if read.step.is_static and read.response is not None and path not in self._existing_records:
            noun = record_noun(read.step.operation)
            listed = records.listed_records(read.response.text)
            self._existing_records[path] = {records.identifier_of(record, noun): record for record in listed}

    def inspect(self, creation: Exchange, earlier: Exchange | None) -> ChangedRecord | None:
        """Return the change that a creation has made to an existing record, if any, and note whether it returns one.

        Args:
            earlier: The same step in the run before, if that has ended and its record has not been deleted.
        """
        name = creation.step.operation.name
        has_overwritten_record = creation.step.purpose is Purpose.CREATE and self._inspect_response(creation, earlier)
        for overwrite in creation.rows.overwrites:
            if self._changes_record(overwrite.change) and self._meets_existing_row(overwrite, creation, earlier):
                return ChangedRecord(operation=name, table=overwrite.change.table)
        if has_overwritten_record:
            is_printable = records.is_path_segment(creation.identifier)
            return ChangedRecord(operation=name, identifier=creation.identifier if is_printable else None)
        return None

    def overwritten_tables(self, write: Exchange, earlier: Exchange | None) -> set[str]:
        """Return the tables in which a write may have given an existing row a key, whatever their names are."""
        tables = set()
        for overwrite in write.rows.overwrites:
            change = overwrite.change
            if (
                _may_set_key(change)
                and self._changes_content(change)
                and self._meets_existing_row(overwrite, write, earlier)
            ):
                tables.add(change.table)
        return tables

    def _inspect_response(self, creation: Exchange, earlier: Exchange | None) -> bool:
        """Return whether a response shows an existing record with new values."""
        path = _path_of(creation)
        existing_records = self._existing_records.setdefault(path, {})
        identifier = creation.identifier
        # The ID in a response with status 202 may be that of a job.
        if identifier is None or creation.has_inserted or creation.status == HTTPStatus.ACCEPTED:
            return False
        before = existing_records.get(identifier)
        if before is None and earlier is not None and (_path_of(earlier), earlier.identifier) == (path, identifier):
            before = earlier.record
            earlier.returns_existing_record = not earlier.has_inserted
        if before is None:
            return False
        creation.returns_existing_record = True
        after = creation.record
        sent_names = creation.step.inputs.keys() & before.keys() & after.keys()
        return creation.holds_unique_value(after) or any(before[name] != after[name] for name in sent_names)

    def _changes_record(self, change: Change) -> bool:
        """Return whether a write changes the content of a record of the API."""
        return self._changes_content(change) and self._catalog.has_collection(words_of(change.table))

    def _changes_content(self, change: Change) -> bool:
        """Return whether a write is neither bookkeeping, nor one that the service also makes by itself."""
        is_log = (role := self._overrides.role_of(change.table)) is not None and role.is_incidental
        if is_log or (change.table, change.updated_columns) in self._background_writes:
            return False
        roles = [self._classifier.classify_column(change.table, column).role for column in change.updated_columns]
        return not (roles and all(role.is_incidental for role in roles))

    def _meets_existing_row(self, overwrite: RowChange, creation: Exchange, earlier: Exchange | None) -> bool:
        change, row_count, call_id = overwrite
        step = creation.step
        is_own_table = change.table in creation.rows.tables_of(record_noun(step.operation))
        if not is_own_table and _may_only_touch_user(change, earlier):
            return False
        is_counted = not self._has_missed_calls and change.table not in self._uncounted_tables
        is_before_inserts = call_id < self._first_inserts.get(change.table, call_id)
        new_row_count = 0 if is_before_inserts else self._inserted_rows[change.table]
        if is_counted and row_count is not None and row_count > new_row_count:
            return True
        if change.row_digest and _same_writes(change, earlier):
            return True
        if not (is_own_table and creation.is_accepted) or step.own_records or step.purpose is not Purpose.CREATE:
            return False
        if change.operation is WriteOperation.UPSERT:
            return earlier is not None and not step.has_unique_value  # Both runs have sent the same key.
        return creation.has_inserted is False


def _may_set_key(change: Change) -> bool:
    """Return whether a write sets anything but times and counters."""
    if change.operation is WriteOperation.DELETE:
        return False
    contents = _content_of(change)
    return not change.assignments or any(not assignment.is_step_of_one for assignment in contents)


def _same_writes(change: Change, earlier: Exchange | None) -> list[Change]:
    """Return the changes of an earlier request that set the same columns of the same row."""
    changes = [] if earlier is None else [overwrite.change for overwrite in earlier.rows.overwrites]
    target = (change.row_digest, change.updated_columns)
    return [other for other in changes if (other.row_digest, other.updated_columns) == target]


def _may_only_touch_user(change: Change, earlier: Exchange | None) -> bool:
    """Return whether a write to a user may have changed nothing but times, judging by the same step in another run."""
    if change.operation is not WriteOperation.UPDATE or not shared_ending(("user",), words_of(change.table)):
        return False
    if any(assignment.kind in (ValueKind.INCREMENT, ValueKind.DECREMENT) for assignment in change.assignments):
        return False
    earlier_contents = list(map(_content_of, _same_writes(change, earlier)))
    return not earlier_contents or _content_of(change) in earlier_contents


def _content_of(change: Change) -> list[Assignment]:
    return [assignment for assignment in change.assignments if assignment.kind is not ValueKind.TIME]


def _path_of(exchange: Exchange) -> str:
    return str(render(exchange.step.request.path, exchange.values)).partition("?")[0].rstrip("/")
