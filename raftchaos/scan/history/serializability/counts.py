"""Compares a quantity that adds up, such as the rows of a table or the mails, with that of each order.

A count is negative if rows are deleted or a counter is decremented. "More" and "less" then concern its magnitude.
"""

from collections.abc import Sequence

from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect
from raftchaos.scan.history.serializability.row_updates import is_hidden_by_deletion, may_have_cascaded
from raftchaos.scan.history.serializability.runs import Order, Run, agreed
from raftchaos.scan.history.totals import Measure, Quantity


def usual_count(quantity: Quantity, order: Order) -> int | None:
    """Return the count that all runs of an order have, or None if they differ or do not show it."""
    return agreed(order, lambda run: _count_in(run, quantity))


def compare_count(quantity: Quantity, run: Run, orders: Sequence[Order]) -> Anomaly | None:
    """Return how the count of a run differs from all orders, or from all but one, or else None."""
    count = _count_in(run, quantity)
    if count is None:
        return None
    usual_counts = []
    for order in orders:
        usual = usual_count(quantity, order)
        if usual is None or not _is_comparable(quantity, run, order[-1]):
            return None
        usual_counts.append(usual)

    if run.is_of_copies and usual_counts == [count] and _has_unusual_amount(quantity, run, orders[0]):
        return Anomaly(AnomalyKind.DUPLICATE, quantity, Aspect.FINAL_VALUE)
    return compare_with_counts(quantity, count, usual_counts, run)


def compare_with_counts(quantity: Quantity, count: int, usual_counts: Sequence[int], run: Run) -> Anomaly | None:
    """Return how a count differs from that of each order, whether the statements have shown them or the rows."""
    if count not in usual_counts:
        return _unusual_count(quantity, count, run, usual_counts)
    if len(set(usual_counts)) > 1:
        return _count_of_one_order(quantity, count, usual_counts)
    return None


def _count_in(run: Run, quantity: Quantity) -> int | None:
    is_hidden = quantity in run.effect.uncountable or is_hidden_by_deletion(run, quantity)
    return None if is_hidden else run.effect.counts[quantity]


def _is_comparable(quantity: Quantity, run: Run, serial: Run) -> bool:
    # A request that deletes the children itself may also rely on a foreign key.
    deletes_rows = serial.effect.last_write(quantity, WriteOperation.DELETE) is not None
    return not (deletes_rows and may_have_cascaded(run.effect, quantity))


def _unusual_count(quantity: Quantity, count: int, run: Run, usual_counts: Sequence[int]) -> Anomaly | None:
    """Return the anomaly of a count that no order has, or None if copies have only deleted more rows."""
    lowest = min(usual_counts)
    highest = max(usual_counts)
    is_removal = lowest < 0 and highest <= 0
    is_rows = quantity.measure is Measure.ROWS

    if lowest < count < highest:
        return _anomaly(AnomalyKind.DUPLICATE, quantity, count, highest if is_removal else lowest)
    if not is_removal:
        if count > highest:
            return _anomaly(AnomalyKind.DUPLICATE, quantity, count, highest)
        return _anomaly(AnomalyKind.MISSING, quantity, count, lowest)
    if count < lowest:  # No row can be deleted twice, so a copy has only found further ones to delete.
        return None if is_rows and run.is_of_copies else _anomaly(AnomalyKind.DUPLICATE, quantity, count, lowest)
    if count > 0 and is_rows:
        return _anomaly(AnomalyKind.DUPLICATE, quantity, count, 0)
    return _anomaly(AnomalyKind.MISSING, quantity, count, highest)


def _anomaly(kind: AnomalyKind, quantity: Quantity, count: int, expected_count: int) -> Anomaly:
    return Anomaly(kind, quantity, count=count, expected_count=expected_count)


def _count_of_one_order(quantity: Quantity, count: int, usual_counts: Sequence[int]) -> Anomaly:
    """Return the anomaly of a count that only one of two orders has. The other quantities must match that order."""
    first, second = usual_counts
    return Anomaly(
        AnomalyKind.UNBALANCED,
        quantity,
        count=count,
        expected_count=second if count == first else first,
        matched_order=usual_counts.index(count),
    )


def _has_unusual_amount(counter: Quantity, run: Run, order: Order) -> bool:
    """Return whether an increment has another amount than in all serial runs, as when an object was changed twice."""

    def amounts_in(run: Run) -> frozenset[str]:
        return frozenset(amount.digest for amount in run.effect.values(counter))

    usual_amounts = agreed(order, amounts_in)
    return usual_amounts is not None and not amounts_in(run) <= usual_amounts
