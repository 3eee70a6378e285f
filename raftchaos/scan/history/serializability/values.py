"""Compares the values that a run has given to a column with those of each order.

The trace has only digests of values, and many values differ from run to run. So no single rule is enough. Each of these
looks at another property, and applies only if the serial runs agree on it. The first difference is reported.

These are the rules, in their order. "Copies" stands for races and retries of one request, and "pairs" for races of two.

| rule                    | holds for       | the column …                                                      |
|-------------------------|-----------------|-------------------------------------------------------------------|
| `_is_undone`            | every run       | has got the value in which all orders end, and then another       |
| `_lacks_update`         | every run       | has not got the value, or the update, that all orders give it     |
| `_is_applied_again`     | copies          | has got more different numbers than any order gives it            |
| `_follows_both_copies`  | retries         | is a running balance, and has changed as often as by two copies   |
| `_repeated_number`      | races           | has the same number in two rows, where the order has two numbers  |
| `_other_new_numbers`    | races           | has other numbers in its new rows                                 |
| `_other_final_state`    | races           | ends with another size or value (if known, else the next two)     |
| `_has_other_writers`    | races of a pair | was last written by other requests                                |
| `_repeats_stale_value`  | races           | has got the same value twice, where the order has two values      |
| `_further_rows`         | races           | was updated in more rows, although the order refuses a request    |

The first three demand only what all orders have in common, so they hold even if a request has failed. The others
compare a run with one order at a time. It is an anomaly if it differs from each order. If a pair or a balance matches
just one order, the result is `UNBALANCED`: harmless by itself, but the other data must then fit the same order.
"""

from collections.abc import Callable, Hashable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.results.calls import ValueKind
from raftchaos.scan.history.classifier import names_state
from raftchaos.scan.history.serializability import row_updates
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect
from raftchaos.scan.history.serializability.baselines import Baseline
from raftchaos.scan.history.serializability.runs import Order, Run, agreed, shortest_runs
from raftchaos.scan.history.totals import Quantity, WrittenValue

_Content = Callable[[WrittenValue], Hashable | None]
"""Returns what is compared of a value, or None if it has no such property."""


def _value_of(value: WrittenValue) -> Hashable | None:
    """Return the digest of a value. Of a time, as of a payment, it only matters that it is set."""
    if value.kind is ValueKind.COMPUTED:
        return None
    return value.kind if value.kind is ValueKind.TIME else value.digest


def _size_of(value: WrittenValue) -> Hashable | None:
    return value.item_count


_CONTENTS: Final = {Aspect.ITEM_COUNT: _size_of, Aspect.FINAL_VALUE: _value_of}


def compare_values(column: Quantity, run: Run, orders: Sequence[Order], baseline: Baseline) -> Anomaly | None:
    """Return how a column differs from all orders, or from all but one, or else None."""
    if row_updates.is_hidden_by_deletion(run, column):
        return None
    comparison = _ColumnComparison(column, run, orders, baseline)
    anomaly = comparison.with_all_orders()
    if anomaly is None and run.is_race:
        anomaly = comparison.with_each_order()
    elif anomaly is None:
        anomaly = comparison.with_two_copies()
    return None if anomaly is None else _with_last_update(anomaly, run)


class _ColumnComparison:
    """The rules for one column of one run."""

    def __init__(self, column: Quantity, run: Run, orders: Sequence[Order], baseline: Baseline) -> None:
        self._column = column
        self._run = run
        self._orders = orders
        self._baseline = baseline
        self._serial_runs = [serial for order in orders for serial in order]
        self._updates = run.effect.updates(column)

    # ---- The rules for every run

    def with_all_orders(self) -> Anomaly | None:
        """Return how the column lacks what all orders have in common."""
        if self._is_undone():
            return Anomaly(AnomalyKind.OVERWRITTEN, self._column, Aspect.FINAL_VALUE)
        if self._lacks_update():
            return Anomaly(AnomalyKind.MISSING, self._column, Aspect.FINAL_VALUE)
        if self._is_applied_again():
            kind = AnomalyKind.LOST_UPDATE if self._replaces_usual_result() else AnomalyKind.DUPLICATE
            return Anomaly(kind, self._column, Aspect.CHANGE_COUNT)
        return None

    def _is_undone(self) -> bool:
        """Return whether a row has got the state in which all serial runs leave it, and then another one."""
        if not self._updates or self._updates[-1].kind is not ValueKind.CONSTANT or not self._updates[-1].row_digest:
            return False
        final = self._usual_final_digest()
        digests = self._digests_of_last_row()
        return final in digests and digests[-1] != final

    def _lacks_update(self) -> bool:
        """Return whether the column has not got its usual final state or, if that varies, no update at all."""
        serial_runs = shortest_runs(self._orders)
        if not all(serial.effect.updates(self._column) for serial in serial_runs):
            return False
        values = self._run.effect.values(self._column)
        final = agreed(serial_runs, lambda serial: _last_digest(serial.effect.updates(self._column)))
        latest = serial_runs[-1].effect
        if final is not None and latest.updates(self._column)[-1].kind is ValueKind.CONSTANT:
            return not any(value.digest == final or value.kind is ValueKind.COMPUTED for value in values)
        # A retry may insert a row in its final state, where a single copy updates one.
        usual_inserts = sum(value.is_new_row for value in latest.values(self._column))
        return not self._updates and len(values) <= usual_inserts

    def _is_applied_again(self) -> bool:
        """Return whether a number that the service computes, such as a balance, has changed more often than usual."""
        if not self._run.is_of_copies:  # Each of two requests may set its own number, and the last writer may win.
            return False
        if not self._updates or self._updates[-1].kind is not ValueKind.NUMBER:
            return False
        usual_changes = agreed(self._serial_runs, lambda serial: len(_digests(serial.effect.updates(self._column))))
        if not usual_changes or self._ends_as_usual():
            return False
        if len(self._run.profiles) == 1:  # A transaction that was run again has changed the same object twice.
            usual_digests = agreed(self._serial_runs, lambda serial: _digests(serial.effect.values(self._column)))
            if usual_digests is not None and not _digests(self._run.effect.values(self._column)) <= usual_digests:
                return True
        return len(set(self._digests_of_last_row())) > usual_changes

    def _replaces_usual_result(self) -> bool:
        """Return whether a race has made only the usual updates, and the last has replaced the right value."""
        has_usual_updates = len(self._updates) == len(self._orders[-1][-1].effect.updates(self._column))
        return self._run.is_race and has_usual_updates and self._usual_final_digest() in self._digests_of_last_row()

    def _ends_as_usual(self) -> bool:
        """Return whether the last value is an earlier or the usual one, as after a change that was undone."""
        *earlier, last = self._updates
        usual = _last_digest(shortest_runs(self._orders)[-1].effect.updates(self._column))
        return last.digest == usual or last.digest in _digests(earlier)

    def _usual_final_digest(self) -> str | None:
        return agreed(self._serial_runs, lambda serial: _last_digest(serial.effect.values(self._column)))

    def _digests_of_last_row(self) -> list[str]:
        return [update.digest for update in self._updates if update.row_digest == self._updates[-1].row_digest]

    # ---- The rule for retries

    def with_two_copies(self) -> Anomaly | None:
        """Return an unbalanced anomaly if a running balance matches only the order of two copies."""
        if not self._follows_both_copies():
            return None
        return Anomaly(AnomalyKind.UNBALANCED, self._column, Aspect.CHANGE_COUNT, matched_order=1)

    def _follows_both_copies(self) -> bool:
        """Return whether a number that is copied to new rows has got as many values as two copies give it."""
        has_both_orders = self._run.is_of_copies and len(self._orders) > 1
        if not (has_both_orders and self._updates) or self._baseline.counter_kind(self._column) is None:
            return False
        once, twice = (
            agreed(order, lambda serial: len(_digests(serial.effect.updates(self._column)))) for order in self._orders
        )
        if not once or once == twice:
            return False
        return len(set(self._digests_of_last_row())) == twice and not self._ends_as_usual()

    # ---- The rules for races

    def with_each_order(self) -> Anomaly | None:
        """Return how the final state differs from all orders, or an unbalanced anomaly if it matches just one."""
        orders = self._orders_with_as_many_writes()
        anomalies = [self._with_order(order) for order in orders]
        anomaly = next(filter(None, anomalies), None)
        if anomaly is None:
            return None
        if None not in anomalies:
            return anomaly if anomaly.aspect is not Aspect.WRITERS or self._has_value_of_both() else None
        if self._run.is_of_copies or not self._must_fit_other_data(anomaly.aspect):
            return None
        return replace(anomaly, kind=AnomalyKind.UNBALANCED, matched_order=anomalies.index(None))

    def _orders_with_as_many_writes(self) -> Sequence[Order]:
        """Return the orders, without that of a single copy if both copies have evidently written the column."""
        if not self._run.is_of_copies:
            return self._orders
        runs = (self._orders[0][-1], self._orders[-1][-1], self._run)
        once, twice, actual = (len(run.effect.values(self._column)) for run in runs)
        return self._orders[-1:] if once < twice <= actual else self._orders

    def _with_order(self, order: Order) -> Anomaly | None:
        return (
            self._repeated_number(order)
            or self._other_new_numbers(order)
            or self._other_final_state(order)
            or self._further_rows(order)
        )

    def _repeated_number(self, order: Order) -> Anomaly | None:
        """Report the same number in two rows, where the order has different ones."""
        numbers = row_updates.final_numbers(self._run.effect, self._column)
        usual = agreed(order, lambda serial: len(_digests(row_updates.final_numbers(serial.effect, self._column))))
        if usual is None or len(_digests(numbers)) >= usual or not self._has_as_many_numbers(order):
            return None
        if self._run.follows_fresh_read(numbers[-1].write):  # Both requests may rightly have computed the same.
            return None
        kind = AnomalyKind.REPEATED_NUMBER if numbers[-1].is_new_row else AnomalyKind.LOST_UPDATE
        return Anomaly(kind, self._column, Aspect.DISTINCT_NUMBERS)

    def _other_new_numbers(self, order: Order) -> Anomaly | None:
        """Report other numbers in new rows than the order has."""

        def new_numbers(run: Run) -> tuple[str, ...] | None:
            if row_updates.updated_rows(run.effect, self._column):
                return None
            return tuple(sorted(number.digest for number in row_updates.final_numbers(run.effect, self._column)))

        actual = new_numbers(self._run)
        usual = agreed(order, new_numbers)
        if actual is None or usual is None or actual == usual or not self._has_as_many_numbers(order):
            return None
        return Anomaly(AnomalyKind.WRONG_VALUE, self._column, Aspect.NEW_NUMBERS)

    def _has_as_many_numbers(self, order: Order) -> bool:
        actual, usual = (row_updates.final_numbers(run.effect, self._column) for run in (self._run, order[-1]))
        return len(actual) == len(usual)

    def _other_final_state(self, order: Order) -> Anomaly | None:
        """Report another final size or value. If those vary from run to run, report other writers or a stale value."""
        unknown_contents = []
        for aspect, content in _CONTENTS.items():
            actual = self._final_state(self._run, content)
            usual = self._usual_final_state(order, content)
            if actual is None or usual is None or not (usual or self._is_change_of_other_order(actual, content)):
                unknown_contents.append(content)
            elif actual != usual:
                return self._wrong_final_state(aspect, order)
            elif aspect is Aspect.FINAL_VALUE:  # It does not matter who has written a value that is known to be right.
                return None
        for content in unknown_contents:
            if self._has_other_writers(order, content):
                return Anomaly(AnomalyKind.LOST_UPDATE, self._column, Aspect.WRITERS)
        for content in unknown_contents:
            if self._repeats_stale_value(order, content):
                return Anomaly(AnomalyKind.LOST_UPDATE, self._column, Aspect.CHANGE_COUNT)
        return None

    def _final_state(self, run: Run, content: _Content) -> frozenset[tuple[Hashable, int]] | None:
        """Return the last content of each updated row with the number of later increments, or None if it is unknown."""
        states = set()
        for row in row_updates.updated_rows(run.effect, self._column):
            last_content = content(row_updates.last_set(row))
            if last_content is None:
                return None
            states.add((last_content, row_updates.count_later_increments(row)))
        return frozenset(states)

    def _usual_final_state(self, order: Order, content: _Content) -> frozenset[tuple[Hashable, int]] | None:
        return agreed(order, lambda serial: self._final_state(serial, content))

    def _is_change_of_other_order(self, state: frozenset[tuple[Hashable, int]], content: _Content) -> bool:
        """Return whether the opposite order ends with a state that this order does not write at all.

        Only then is the race's update known to be a change. Otherwise it may have stored what the column had before.
        """
        usual_states = [self._usual_final_state(order, content) for order in self._orders]
        return content is _value_of and bool(state) and state in usual_states

    def _wrong_final_state(self, aspect: Aspect, order: Order) -> Anomaly:
        row = _most_updated_row(self._run, self._column)
        usual_row = _most_updated_row(order[-1], self._column)
        contents = [_CONTENTS[aspect](update) for update in row]
        usual_contents = [_CONTENTS[aspect](update) for update in usual_row]
        # The row has got the same content twice, or the right one and then another.
        is_lost_update = len(row) == len(usual_row) > 1 and (
            len(set(contents)) < len(set(usual_contents)) or usual_contents[-1] in contents[:-1]
        )
        anomaly = Anomaly(AnomalyKind.LOST_UPDATE if is_lost_update else AnomalyKind.WRONG_VALUE, self._column, aspect)
        if aspect is Aspect.ITEM_COUNT and row and usual_row:
            return replace(anomaly, count=row[-1].item_count, expected_count=usual_row[-1].item_count)
        return anomaly

    def _has_other_writers(self, order: Order, content: _Content) -> bool:
        """Return whether other requests than in the order have written the final content.

        A request that writes back the whole row repeats the other's value in sequence, but an older one in a race.
        """

        def writers_in(run: Run) -> frozenset[tuple[Hashable, int]] | None:
            states = set()
            for row in row_updates.updated_rows(run.effect, self._column):
                writers = _writers_of(row, run, content)
                if writers is None:
                    return None
                states.add((writers, row_updates.count_later_increments(row)))
            return frozenset(states)

        if not self._run.has_different_requests:
            return False
        actual = writers_in(self._run)
        usual = agreed(order, writers_in)
        return actual is not None and bool(usual) and actual != usual

    def _has_value_of_both(self) -> bool:
        """Return whether both requests write the same value in some run, which shows that one of them has read it."""
        for run in (self._run, *self._baseline.serial_runs):
            for row in row_updates.updated_rows(run.effect, self._column):
                if any(len(_writers_of(row, run, content) or ()) > 1 for content in _CONTENTS.values()):
                    return True
        return False

    def _repeats_stale_value(self, order: Order, content: _Content) -> bool:
        """Return whether a row has got the same content twice, where it gets different ones in the order."""

        def count_repetitions(run: Run) -> int:
            repetitions = 0
            for row in row_updates.updated_rows(run.effect, self._column):
                contents = [content(update) for update in row_updates.values_set(row) if content(update) is not None]
                repetitions += len(contents) - len(set(contents))
            return repetitions

        repetitions = count_repetitions(self._run)
        for serial in order:
            has_as_many_updates = len(serial.effect.updates(self._column)) == len(self._updates)
            if not has_as_many_updates or count_repetitions(serial) >= repetitions:
                return False
        # After a fresh read, both requests may rightly have computed the same total.
        return not self._run.follows_fresh_read(self._updates[-1].write)

    def _further_rows(self, order: Order) -> Anomaly | None:
        """Report updates in more rows than the order has, if that refuses a request."""
        count = row_updates.count_updated_rows(self._run.effect, self._column)
        usual = agreed(order, lambda serial: row_updates.count_updated_rows(serial.effect, self._column))
        if not usual or count <= usual or self._run.statuses == order[-1].statuses:
            return None
        return Anomaly(AnomalyKind.WRONG_VALUE, self._column, Aspect.UPDATED_ROWS, count, usual)

    def _must_fit_other_data(self, aspect: Aspect) -> bool:
        """Return whether other data must match the same order as this column. Otherwise the last writer may win."""
        if aspect in (Aspect.WRITERS, Aspect.CHANGE_COUNT, Aspect.DISTINCT_NUMBERS):
            return False
        if aspect is Aspect.NEW_NUMBERS or self._is_state():
            return True
        content = _CONTENTS.get(aspect, _value_of)
        first, second = (self._updates_by_request(order[-1], content) for order in self._orders)
        return first != second

    def _updates_by_request(self, serial: Run, content: _Content) -> set[tuple[str, Hashable]]:
        """Return the contents to which each request of a serial run has set the column, with the request's name."""
        updates = set()
        for update in serial.effect.updates(self._column):
            if (sender := serial.sender_of(update.write)) is not None:
                updates.add((serial.profiles[sender].name, content(update)))
        return updates

    def _is_state(self) -> bool:
        """Return whether the column is named like a state, or some request selects rows by it."""
        column = self._column
        if names_state(column.column or ""):
            return True
        for profile in self._baseline.profiles.values():
            for call in profile.last_calls:
                if column.name in call.tables_read and any(test.column == column.column for test in call.conditions):
                    return True
        return False


def _with_last_update(anomaly: Anomaly, run: Run) -> Anomaly:
    """Add what the wording and the advice need to know about the last update of a column."""
    column = anomaly.quantity
    row = _most_updated_row(run, column)
    values = row_updates.values_set(row) or run.effect.values(column)
    if not values:
        return anomaly
    is_repeated = len(values) > 1 and values[-1].digest == values[-2].digest
    anomaly = replace(anomaly, value_kind=values[-1].kind, is_repeated_value=is_repeated)
    if row and run.has_different_requests:
        last_sender = run.sender_of(values[-1].write)
        replaced_senders = {run.sender_of(update.write) for update in row[: row.index(values[-1])]}
        if last_sender is not None and 1 - last_sender in replaced_senders:
            return replace(anomaly, last_writer=run.profiles[last_sender].name)
    return anomaly


def _most_updated_row(run: Run, column: Quantity) -> row_updates.Row:
    return max(row_updates.updated_rows(run.effect, column), key=len, default=())


def _writers_of(row: row_updates.Row, run: Run, content: _Content) -> tuple[str, ...] | None:
    """Return the names of the requests that have given a row its final content, or None if they are not known."""
    last = row_updates.last_set(row)
    if content(last) is None:
        return None
    senders = set()
    for update in row:
        if update.kind is last.kind and content(update) == content(last):
            sender = run.sender_of(update.write)
            if sender is None:
                return None
            senders.add(sender)
    if len(senders) > 1 and run.follows_fresh_read(last.write):  # Both may rightly have computed the same total.
        return None
    return tuple(sorted(run.profiles[sender].name for sender in senders))


def _digests(values: Sequence[WrittenValue]) -> frozenset[str]:
    return frozenset(value.digest for value in values)


def _last_digest(values: Sequence[WrittenValue]) -> str | None:
    return values[-1].digest if values else None
