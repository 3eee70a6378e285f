"""Weighs the rows of a run against its statements.

| the statements show | the rows | the result |
|---|---|---|
| an anomaly | differ too | that anomaly, with the rows as its evidence |
| an anomaly | are proven to be equal | none |
| an anomaly | were not read whole, or vary from run to run | that anomaly |
| none, and cannot show one | differ | the anomaly of the rows |
| none, although they could | differ | none |

Statements cannot show the work of triggers, procedures and foreign keys, the result of an upsert or of a write without
a reply, and the values that the server computes. Nor can they show by how much a retry has changed a number that the
service sets, since they have only its digest. Of new rows, they are compared only in numbers. Where they can judge,
they know more than the rows, such as who has written what, and after which read.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallProtocol, ValueKind
from raftchaos.scan.history.requests import is_refusal
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect, ChangeDifference
from raftchaos.scan.history.serializability.baselines import Baseline
from raftchaos.scan.history.serializability.readings import ReadingComparison
from raftchaos.scan.history.serializability.row_updates import counter_of
from raftchaos.scan.history.serializability.runs import Order, Run
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.model.rows import TableKey


class RowJudge:
    """Decides each quantity of one run by both kinds of evidence. Without rows, the statements decide alone."""

    def __init__(self, run: Run, orders: Sequence[Order], baseline: Baseline) -> None:
        self._run = run
        self._baseline = baseline
        self._has_rows = bool(run.history.rows.tables and orders)
        self._orders = baseline.row_orders_for(run, orders) if self._has_rows else []
        self._comparison = ReadingComparison(run, [[serial.rows for serial in order] for order in self._orders])
        self._runs = [run, *(serial for order in self._orders for serial in order)]

    # ---- The quantities

    @cached_property
    def _changed_quantities(self) -> list[Quantity]:
        """The quantities that the requests change regularly, under the names that their statements use."""
        statement_names: dict[TableKey, str] = {}
        for run in self._runs:
            for quantity in (*run.effect.writes, *run.effect.uncountable):
                statement_names[self._run.rows.key_of(quantity.table)] = quantity.name
        quantities = self._baseline.changed_quantities() if self._has_rows else []
        return [replace(quantity, name=statement_names.get(quantity.table, quantity.name)) for quantity in quantities]

    def with_unwritten_quantities(self, written: Mapping[Quantity, Call]) -> dict[Quantity, Call]:
        """Return the written quantities, and the lasting data that only the rows show, each with its likely write."""
        quantities = dict(written)
        written_quantities = set(map(_as_in_rows, written))
        for quantity in self._changed_quantities:
            if _as_in_rows(quantity) in written_quantities or (write := self._likely_cause(quantity)) is None:
                continue
            if self._baseline.is_lasting_data(quantity, [write]):
                quantities[quantity] = write
        return quantities

    def _likely_cause(self, quantity: Quantity) -> Call | None:
        """Return a write to the table of a quantity, or else the last one that may have a routine behind it."""
        writes = [write for write in self._runs[-1].effect.all_writes if write.proxy == quantity.dependency]
        # A write of only a time of the last use would make all that a trigger does to its table look as unimportant.
        writes = [write for write in writes if not self._only_sets_bookkeeping(write)] or writes
        of_table = [write for write in writes if quantity.name in write.tables_written]
        own_writes = [write for write in writes if not self._baseline.is_foreign(write)]
        return next(iter(of_table or reversed(own_writes)), None)

    def _only_sets_bookkeeping(self, write: Call) -> bool:
        classify = self._baseline.classifier.classify_column
        roles = [classify(change.table, name).role for change in write.changes for name in change.updated_columns]
        return bool(roles) and all(role.may_be_lost for role in roles)

    def has_usual_count(self, quantity: Quantity) -> bool:
        """Return whether the table of a quantity was read, and each order has a fixed number of its rows."""
        return self._comparison.has_usual_count(Quantity(Measure.ROWS, *quantity.table))

    def has_uncompared_update(self, column: Quantity) -> bool:
        """Return whether neither the statements nor the rows can compare the update of a number or a document."""
        if column.measure is not Measure.VALUE or not self._comparison.has_uncompared_update(column):
            return False
        assignments = (run.effect.updates(each) for run in self._runs for each in (column, counter_of(column)))
        return not any(assignments)

    def replaces_statements(self, quantity: Quantity) -> bool:
        """Return whether the rows show what became of all writes to the table of a quantity."""
        return (
            not quantity.is_outside
            and self._run.rows.has_whole_table(quantity.table)
            and self.has_usual_count(quantity)
        )

    # ---- The decision

    def decide(self, quantity: Quantity, of_statements: Anomaly | None) -> Anomaly | None:
        """Return the anomaly of a quantity, given the one that the statements show."""
        column_or_rows = replace(quantity, measure=Measure.VALUE) if quantity.measure is Measure.COUNTER else quantity
        if not self._has_rows or not self._comparison.is_read(quantity):
            return of_statements
        of_rows = self._comparison.anomaly(column_or_rows)
        if self._has_unknown_fate(quantity) and self.replaces_statements(quantity):
            of_statements = None
        if of_statements is not None and self._is_refuted(of_statements, column_or_rows):
            of_statements = None
        if of_statements is not None:
            return self._with_rows(of_statements, of_rows)
        if of_rows is None:
            return None
        anomaly = replace(of_rows, quantity=quantity, is_only_in_rows=True)
        if self._is_hidden(quantity, of_rows):
            return anomaly
        if not self._is_amount_of_retry(anomaly):
            return None
        # A number that each copy raises by one may be a sequence, although the scan has not seen where it is stored.
        return replace(anomaly, is_doubtful=True) if _has_steps_of_one(anomaly) else anomaly

    def _with_rows(self, of_statements: Anomaly, of_rows: Anomaly | None) -> Anomaly:
        """Return an anomaly of the statements with its rows. If their counts of rows differ, the reading decides."""
        quantity = of_statements.quantity
        if of_statements.kind is AnomalyKind.LOST_UPDATE and self._run.is_of_copies:  # It matches a single copy.
            return replace(of_statements, difference=self._comparison.difference_from_last_order(quantity))
        if of_rows is None:
            return of_statements
        if quantity.measure is Measure.ROWS and self._is_miscounted(quantity) and self.replaces_statements(quantity):
            return of_rows
        return replace(of_statements, difference=of_rows.difference)

    def _is_refuted(self, anomaly: Anomaly, quantity: Quantity) -> bool:
        """Return whether the rows prove that a quantity matches an order, although its statements do not."""
        if self._has_further_success():
            return False
        matching_orders = self._comparison.matching_orders(quantity)
        if anomaly.kind is AnomalyKind.UNBALANCED:
            return len(matching_orders) == len(self._orders) > 1
        if anomaly.kind in (AnomalyKind.LOST_UPDATE, AnomalyKind.REPEATED_NUMBER) and self._run.is_of_copies:
            return len(self._orders) - 1 in matching_orders  # Both copies have written, so one alone is no excuse.
        if anomaly.kind is AnomalyKind.MISSING and not self._changes_data_in(quantity.table):
            return False  # An earlier send may have stored the same values, so that the rows cannot lack them.
        return bool(matching_orders)

    def _has_further_success(self) -> bool:
        """Return whether both requests of a race have succeeded, although every order refuses one."""
        if not self._run.is_race or any(map(is_refusal, self._run.outcomes)):
            return False
        return all(any(map(is_refusal, order[-1].outcomes)) for order in self._baseline.all_orders(self._run))

    def _changes_data_in(self, table: TableKey) -> bool:
        classifier = self._baseline.classifier
        for quantity in self._changed_quantities:
            if quantity.table != table:
                continue
            if quantity.column is None or not classifier.classify_column(table[1], quantity.column).role.is_incidental:
                return True
        return False

    # ---- What the statements cannot show

    def _is_hidden(self, quantity: Quantity, of_rows: Anomaly) -> bool:
        """Return whether the statements could not have shown an anomaly of the rows."""
        if self._has_unknown_fate(quantity):
            return True
        if quantity.measure is Measure.ROWS:
            return self._is_miscounted(quantity)
        if quantity.measure is Measure.COUNTER:
            return False
        if of_rows.aspect in (Aspect.NEW_VALUES, Aspect.NEW_NUMBERS) and not self._run.is_race:
            return True
        values = [value for run in self._runs for value in run.effect.values(quantity)]
        if of_rows.aspect not in (Aspect.NEW_VALUES, Aspect.NEW_NUMBERS, Aspect.DISTINCT_NUMBERS):
            values = [value for value in values if not value.is_new_row]
            if any(run.effect.values(counter_of(quantity)) for run in self._runs):
                return False
        # The writes of SQLite are only derived from its rows.
        is_derived = any(value.write.protocol is CallProtocol.SQLITE for value in values)
        return not values or is_derived or any(value.kind is ValueKind.COMPUTED for value in values)

    def _is_amount_of_retry(self, anomaly: Anomaly) -> bool:
        """Return whether a number that the service sets has changed as with one copy, or as with two, but not both."""
        is_set = anomaly.quantity.measure is Measure.VALUE
        return is_set and anomaly.kind is AnomalyKind.UNBALANCED and not self._run.is_race

    def _is_miscounted(self, rows: Quantity) -> bool:
        """Return whether the statements of any run add up to another number of rows than was read."""
        for run in self._runs:
            if rows in run.effect.uncountable or run.effect.counts[rows] != run.rows.count(rows.table):
                return True
        return False

    def _has_unknown_fate(self, quantity: Quantity) -> bool:
        unknown = self._run.unknown_effect
        return any(other.table == quantity.table for other in (*unknown.writes, *unknown.uncountable))


def _has_steps_of_one(anomaly: Anomaly) -> bool:
    """Return whether a number has changed as with two copies, where a single copy adds one to it."""
    return isinstance(anomaly.difference, ChangeDifference) and anomaly.difference.expected == (1,)


def _as_in_rows(quantity: Quantity) -> Quantity:
    """Return a quantity in a form that is the same for the statements and the rows."""
    if quantity.column is None:
        return quantity
    return Quantity(Measure.VALUE, *quantity.table, quantity.column.lower())
