"""Compares a run with its baseline. Races of copies and of pairs, retries and redeliveries all use this algorithm:

1. The baseline names the orders that the run may match, and the quantities that are compared.
2. Each quantity is compared with all of those orders, by `counts` or by `values`. One that matches none is an anomaly.
3. `row_judge` lets the rows confirm or refute that, and lets them judge what the statements cannot show.
4. An anomaly becomes doubtful if one of the `premises` may not hold for it, or if a later step repairs it.
5. A quantity that matches only one order is fine by itself. But if another one matches only the other order, no serial
   run has both, and they are *unbalanced*.

Each check then selects the kinds of anomaly that are weaknesses in its trials.
"""

from collections.abc import Sequence
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from raftchaos.scan.history.requests import History
from raftchaos.scan.history.serializability.anomalies import (
    Anomaly,
    AnomalyKind,
    Aspect,
    RowEvidence,
    certain,
    row_evidence,
)
from raftchaos.scan.history.serializability.baselines import Baseline, CopyBaseline, PairBaseline
from raftchaos.scan.history.serializability.counts import compare_count
from raftchaos.scan.history.serializability.premises import Premises
from raftchaos.scan.history.serializability.row_judge import RowJudge
from raftchaos.scan.history.serializability.runs import shortest_runs
from raftchaos.scan.history.serializability.values import compare_values
from raftchaos.scan.history.totals import Measure, Quantity, TotalEffect
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import Role

UNFINISHED_KINDS: Final = (AnomalyKind.MISSING, AnomalyKind.OVERWRITTEN, AnomalyKind.UNBALANCED)
"""The kinds of anomaly that further work could still repair."""


class Comparison[BaselineT: Baseline]:
    """The anomalies of one trial.

    Args:
        takes_effect_once: Whether all copies together may do only as much as one, as with an idempotency key.
    """

    def __init__(self, history: History, baseline: BaselineT, *, takes_effect_once: bool = False) -> None:
        self.history = history
        self.baseline: Final = baseline
        self.run = baseline.result_of(history)
        orders = baseline.orders_for(self.run)
        self.orders = orders[:1] if takes_effect_once else orders
        self._rows = RowJudge(self.run, self.orders, baseline)
        self._written = baseline.compared_writes(self.run)
        self.writes = self._rows.with_unwritten_quantities(self._written)
        """The compared quantities, each with its first write or, if no statement shows one, with its likely cause."""

    @cached_property
    def anomalies(self) -> list[Anomaly]:
        """All anomalies: those of counts, then those of values, and then the unbalanced quantities."""
        if not self.orders:
            return []
        premises = Premises(self.run, self.orders, self.baseline, self.writes)
        anomalies = []
        of_one_order = []
        for quantity in sorted(self.writes, key=lambda quantity: quantity.measure is Measure.VALUE):
            anomaly = self._rows.decide(quantity, self._compare(quantity) if quantity in self._written else None)
            if anomaly is None or not self._matters(anomaly):
                continue
            if not premises.hold_for(anomaly) or self.is_repaired(anomaly):
                anomaly = replace(anomaly, is_doubtful=True)
            if anomaly.kind is AnomalyKind.UNBALANCED:
                of_one_order.append(anomaly)
            else:
                anomalies.append(anomaly)
        return [*anomalies, *_if_unbalanced(of_one_order)]

    def _compare(self, quantity: Quantity) -> Anomaly | None:
        if quantity.measure is Measure.VALUE:
            return compare_values(quantity, self.run, self.orders, self.baseline)
        anomaly = compare_count(quantity, self.run, self.orders)
        if anomaly is None or anomaly.kind is AnomalyKind.UNBALANCED or self.run.is_of_copies:
            return anomaly
        serial_counts = {serial.effect.counts[quantity] for serial in self.baseline.serial_runs}
        return replace(anomaly, contradicts_statuses=anomaly.count in serial_counts)

    def _matters(self, anomaly: Anomaly) -> bool:
        """Return whether a difference is worth at least a note. It is not if the quantity is plainly no work.

        That holds for the metadata of a row, for an ID or a duration, for a log that counts more attempts than there is
        work, and for work that the requests do not owe: because it is optional, or because all of them have failed.
        """
        quantity = anomaly.quantity
        role = self.role_of(quantity)
        if quantity.measure is Measure.VALUE and role.is_incidental:  # Such as `last_seen`, or the version of a row.
            is_collision = anomaly.kind in (AnomalyKind.LOST_UPDATE, AnomalyKind.REPEATED_NUMBER)
            return is_collision and anomaly.is_repeated_value and anomaly.aspect is not Aspect.WRITERS
        if role is Role.ARBITRARY_NUMBER and anomaly.kind is AnomalyKind.DUPLICATE:
            return quantity.measure is not Measure.VALUE
        if anomaly.kind is AnomalyKind.UNBALANCED and self.may_grow(quantity):
            return False
        if anomaly.kind is AnomalyKind.MISSING and self.run.is_race:
            return any(outcome.is_good for outcome in self.run.outcomes)
        is_optional = self.history.hold is None and quantity in self.baseline.optional  # A hold makes no write fail.
        return not (is_optional and anomaly.kind in UNFINISHED_KINDS)

    def is_repaired(self, anomaly: Anomaly) -> bool:
        """Return whether the later steps of the flow make a missing write, or delete the surplus rows."""
        repair = self.history.repair
        quantity = anomaly.quantity
        if repair is None:
            return False
        if anomaly.kind is AnomalyKind.MISSING:
            usual_writes = shortest_runs(self.orders)[-1].effect.writes.get(quantity) or [self.writes[quantity]]
            return call_key(usual_writes[-1]) in repair.writes
        if anomaly.kind is not AnomalyKind.DUPLICATE or quantity.measure is not Measure.ROWS:
            return False
        return (quantity.table, (anomaly.count or 0) - (anomaly.expected_count or 0)) in repair.deleted_rows

    # ---- Selecting anomalies

    def duplicates(self) -> list[Anomaly]:
        """Return what was done more often than in any order."""
        return [anomaly for anomaly in self.anomalies if anomaly.kind is AnomalyKind.DUPLICATE]

    def missing(self) -> list[Anomaly]:
        """Return the usual work that is not there or was undone, in the order in which it is usually done."""
        kinds = (AnomalyKind.MISSING, AnomalyKind.OVERWRITTEN)
        anomalies = [anomaly for anomaly in self.anomalies if anomaly.kind in kinds]
        return sorted(anomalies, key=self._position_of)

    def _position_of(self, anomaly: Anomaly) -> int:
        usual_writes = shortest_runs(self.orders)[-1].effect.writes.get(anomaly.quantity, ())
        return max((write.id for write in usual_writes), default=0)

    def unbalanced(self) -> list[Anomaly]:
        """Return the quantities that match different orders. For copies, those that were doubled come first."""

        def rank(anomaly: Anomaly) -> tuple[bool, bool, bool]:
            # Stored data matters most, and a call such as a charge matters more than a message.
            quantity = anomaly.quantity
            return (anomaly.matched_order == 0, quantity.is_outside, quantity.measure is Measure.MESSAGES)

        return sorted((anomaly for anomaly in self.anomalies if anomaly.kind is AnomalyKind.UNBALANCED), key=rank)

    # ---- The quantities

    def role_of(self, quantity: Quantity) -> Role:
        """Return the role of a quantity."""
        if quantity not in self.writes:
            return self.baseline.classifier.classify_table(quantity.name, self.run.profiles[0]).role
        return self.baseline.role_of(quantity, self.writes[quantity])

    def may_grow(self, quantity: Quantity) -> bool:
        """Return whether a compared quantity may count attempts rather than work."""
        return self.baseline.may_grow(quantity, self.writes[quantity])

    def has_stored_data(self, effect: TotalEffect) -> bool:
        """Return whether some writes include any of the requests' own data in a database."""
        stored = [quantity for quantity in self.writes if effect.writes.get(quantity) and not quantity.is_outside]
        return any(not self.role_of(quantity).is_incidental for quantity in stored)

    @cached_property
    def tables(self) -> set[tuple[str, str]]:
        """The tables and the outside calls that are compared, other than by their metadata alone."""
        tables = set()
        for quantity in self.writes:
            is_metadata = quantity.measure is Measure.VALUE and self.role_of(quantity).is_incidental
            if not is_metadata and (quantity not in self.run.effect.uncountable or self.has_counted_rows(quantity)):
                tables.add(quantity.table)
        return tables

    @property
    def is_uncertain(self) -> bool:
        """Whether neither the trace nor the rows show if a write to a compared table was committed."""
        unknown = self.run.unknown_effect
        quantities = (quantity for quantity in (*unknown.writes, *unknown.uncountable) if quantity.table in self.tables)
        return not all(map(self._rows.replaces_statements, quantities))

    # ---- The rows

    def has_counted_rows(self, quantity: Quantity) -> bool:
        """Return whether the rows of a quantity's table were read, and each order has a fixed number of them."""
        return self._rows.has_usual_count(quantity)

    @property
    def has_uncompared_update(self) -> bool:
        """Whether a routine updates a document of the data, or a number by an amount that varies or is private."""
        columns = filter(self._rows.has_uncompared_update, self.writes)
        return any(self.role_of(column) is Role.DATA for column in columns)

    def row_evidence(self, anomalies: Sequence[Anomaly]) -> RowEvidence | None:
        """Return the rows behind some anomalies, or None if none of them concerns a database."""
        dependencies = set()
        for anomaly in anomalies:
            write = self.writes.get(anomaly.quantity)
            if write is not None and traits_of(write.protocol).is_database and not anomaly.quantity.is_outside:
                dependencies.add(write.proxy)
        if not dependencies:
            return None
        return row_evidence(anomalies, is_read=all(map(self.run.rows.has_dependency, dependencies)))


CopyComparison = Comparison[CopyBaseline]
PairComparison = Comparison[PairBaseline]


def _if_unbalanced(anomalies: Sequence[Anomaly]) -> list[Anomaly]:
    """Return the anomalies of quantities that each match one order, or none if all of them match the same.

    They are all doubtful unless each of the two orders is matched by a quantity whose anomaly is certain.
    """
    if len({anomaly.matched_order for anomaly in anomalies}) <= 1:
        return []
    if len({anomaly.matched_order for anomaly in certain(anomalies)}) <= 1:
        return [replace(anomaly, is_doubtful=True) for anomaly in anomalies]
    return list(anomalies)
