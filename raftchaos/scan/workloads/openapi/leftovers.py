"""Works out which of its records a run has left behind. Nothing here performs I/O.

A record whose path lies below that of a deleted one counts as deleted too. Where the responses and the trace leave it
open whether a record exists, as after a creation that timed out, it counts as a possible one. The result is reported
only for the tables that `row_audit` could not compare.
"""

from enum import Enum, auto
from http import HTTPStatus

from raftchaos.scan.inputs.openapi import intents, records
from raftchaos.scan.inputs.openapi.catalog import record_noun
from raftchaos.scan.inputs.openapi.drafts import Purpose
from raftchaos.scan.results.left_behind import LeftRecords
from raftchaos.scan.workloads.openapi.ownership import Exchange, Run
from raftchaos.scan.workloads.openapi.steps import Step


class _Fate(Enum):
    LEFT = auto()
    UNKNOWN = auto()
    GONE = auto()


def leftovers_of(run: Run) -> list[LeftRecords]:
    """Return an entry for each record that a run has left behind, or may have."""
    leftovers = []
    fates_by_step: dict[Step, set[_Fate]] = {}
    for creation in _creations(run):
        fate = _fate_of(creation, run, fates_by_step)
        fates_by_step.setdefault(creation.step, set()).add(fate)
        operation = creation.step.operation.name
        tables = _tables_of(creation)
        if fate is _Fate.UNKNOWN:
            leftovers.append(LeftRecords(operation=operation, possible_count=1, tables=tables))
        elif fate is _Fate.LEFT:
            identifier = creation.identifier
            identifiers = (identifier,) if identifier and records.is_path_segment(identifier) else ()
            leftovers.append(LeftRecords(operation=operation, count=1, identifiers=identifiers, tables=tables))
    return leftovers


def _tables_of(creation: Exchange) -> tuple[str, ...]:
    """Return the tables that a creation has added to, or only those among them that are named like its record."""
    rows = creation.rows
    tables = {*rows.inserted, *rows.undecided_tables}
    return tuple(sorted(tables & rows.tables_of(record_noun(creation.step.operation)) or tables))


def _creations(run: Run) -> list[Exchange]:
    """Return the exchanges that may have created a record. Of those that return the same one, the first counts."""
    creations: dict[object, Exchange] = {}
    for exchange in run.exchanges:
        if exchange.step.purpose is not Purpose.CREATE and exchange.status != HTTPStatus.CREATED:
            continue
        has_failed = exchange.status is not None and not exchange.is_accepted
        has_stored_nothing = (
            exchange.has_inserted is False
            or (exchange.is_refused and not exchange.has_inserted)
            or (has_failed and exchange.rows.has_added_nothing)
            or _shows_no_record(exchange)
        )
        if not (has_stored_nothing or exchange.returns_existing_record):
            creations.setdefault((exchange.step, exchange.identifier or exchange), exchange)
    return list(creations.values())


def _shows_no_record(exchange: Exchange) -> bool:
    """Return whether a POST has succeeded without any sign of a record, as one that only sends a message does."""
    if not exchange.is_accepted or exchange.status in (HTTPStatus.CREATED, HTTPStatus.ACCEPTED):
        return False
    rows = exchange.rows
    has_written = bool(rows.inserted or rows.undecided_tables or rows.has_unreadable_write)
    return not has_written and exchange.identifier is None and not exchange.step.captures


def _fate_of(creation: Exchange, run: Run, fates_by_step: dict[Step, set[_Fate]]) -> _Fate:
    is_shown = creation.status == HTTPStatus.CREATED or creation.holds_unique_value(creation.record)
    fate = _Fate.LEFT if creation.has_inserted or is_shown else _Fate.UNKNOWN
    for later in run.exchanges:
        if later.step.subject is not creation.step or not _concerns(later, creation):
            continue
        if intents.deletes_record(later.step.operation):
            if later.is_accepted or later.status in (HTTPStatus.NOT_FOUND, HTTPStatus.GONE):
                fate = _Fate.GONE
            elif fate is _Fate.LEFT and (later.status or HTTPStatus.BAD_GATEWAY) >= HTTPStatus.INTERNAL_SERVER_ERROR:
                fate = _Fate.UNKNOWN
        elif later.step.purpose is Purpose.ACT and later.is_accepted:
            fate = _Fate.UNKNOWN  # An action may use a record up, or restore it.
    parent = creation.step.subject
    if parent is not None and _Fate.GONE in fates_by_step.get(parent, ()):
        return _Fate.GONE if creation.step.purpose is Purpose.CREATE or fate is _Fate.GONE else _Fate.UNKNOWN
    may_have_cascaded = any(fates_by_step.get(need, set()) - {_Fate.LEFT} for need in creation.step.needs)
    return _Fate.UNKNOWN if fate is _Fate.LEFT and may_have_cascaded else fate


def _concerns(later: Exchange, creation: Exchange) -> bool:
    """Return whether a request names the record of one creation, rather than that of another copy of it."""
    names = [claim.name for claim in later.step.claims if claim.step is creation.step]
    return all(later.values.get(name) == creation.captured(name) for name in names)
