"""Checks the three premises under which an anomaly violates the invariant in the package's docstring.

A false finding costs more than a missed one. So a premise is in doubt as soon as a sound service could have left the
same trace, however unlikely that is. The docstring of each exception names a scan recording that needs it.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol, ValueKind, WriteOperation
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.sequences import CounterKind
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, Aspect
from raftchaos.scan.history.serializability.baselines import Baseline
from raftchaos.scan.history.serializability.readings import number_changes
from raftchaos.scan.history.serializability.runs import Order, Run, agreed, shortest_runs
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.history.writes import is_job, resource_of
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.model.roles import Role

_SURPLUS_KINDS: Final = (AnomalyKind.DUPLICATE, AnomalyKind.UNBALANCED)
_DERIVED_KINDS: Final = (ValueKind.NUMBER, ValueKind.DOCUMENT)
"""The kinds of value that services compute from what they have read."""


class Premises:
    """The premises of the invariant, for the anomalies of one run.

    Args:
        writes: The compared quantities, each with its first write.
    """

    def __init__(self, run: Run, orders: Sequence[Order], baseline: Baseline, writes: Mapping[Quantity, Call]) -> None:
        self._run = run
        self._orders = orders
        self._baseline = baseline
        self._writes = writes

    def hold_for(self, anomaly: Anomaly) -> bool:
        """Return whether an anomaly certainly violates the invariant. Otherwise a sound service may have caused it."""
        return self._is_work(anomaly) and self._is_final(anomaly) and self._is_determined(anomaly)

    def _role_of(self, anomaly: Anomaly) -> Role:
        return self._baseline.role_of(anomaly.quantity, self._writes[anomaly.quantity])

    # ---- The quantity is the requests' work

    def _is_work(self, anomaly: Anomaly) -> bool:
        """Return whether a quantity counts work, rather than attempts as a log does (`hotel/copies`)."""
        is_log = self._role_of(anomaly).is_incidental
        return not (is_log or self._is_further_job(anomaly) or self._is_gap(anomaly) or self._is_rate_limit(anomaly))

    def _is_further_job(self, anomaly: Anomaly) -> bool:
        """Return whether only the number of jobs differs. The worker's writes show any harm (`hotel/copies`)."""
        is_message = is_job(self._writes[anomaly.quantity])
        if not is_message and self._role_of(anomaly) is not Role.QUEUE:
            return False
        if not self._run.is_race:
            return anomaly.kind in _SURPLUS_KINDS
        is_lost = is_message and anomaly.kind is AnomalyKind.MISSING and anomaly.count == 0
        return not is_lost  # The requests of a race may share a job.

    def _is_gap(self, anomaly: Anomaly) -> bool:
        """Return whether a sequence may have skipped a number.

        That is either a counter of the service (`workshop/sound`), or a sequence of the database from which a routine
        has drawn a number before a rollback (`hotel/copies`). SQLite has none of the latter.
        """
        if anomaly.kind not in _SURPLUS_KINDS:
            return False
        if self._baseline.counter_kind(anomaly.quantity) in (CounterKind.SEQUENCE, CounterKind.UNDECIDED):
            return True
        has_sequences = self._writes[anomaly.quantity].protocol is not CallProtocol.SQLITE
        is_hidden_amount = anomaly.is_only_in_rows and anomaly.aspect is Aspect.AMOUNT
        if not (has_sequences and is_hidden_amount and self._run.has_lost_transaction):
            return False
        # An unbalanced amount is that of two copies, which is a mere gap only if just one has written.
        orders = self._orders[:1] if anomaly.kind is AnomalyKind.UNBALANCED else self._orders
        stored = count_calls(self._run.effect.all_writes)
        return any(stored <= count_calls(order[-1].effect.all_writes) for order in orders)

    def _is_rate_limit(self, anomaly: Anomaly) -> bool:
        """Return whether each copy has incremented a counter and read its value, as for a quota (`hotel/copies`)."""
        is_doubled = self._run.is_of_copies and anomaly.kind is AnomalyKind.UNBALANCED and anomaly.matched_order != 0
        is_increment = anomaly.quantity.measure is Measure.COUNTER and (anomaly.count or 0) > 0
        returns_result = any(change.returns_result for change in self._writes[anomaly.quantity].changes)
        return is_doubled and is_increment and returns_result

    # ---- Its value is final

    def _is_final(self, anomaly: Anomaly) -> bool:
        """Return whether a difference lasts, because nothing may still complete the work or may have taken it back."""
        may_be_completed = self._is_later_work(anomaly) or self._is_set_by_next_request(anomaly)
        return not (may_be_completed or self._may_be_compensated(anomaly) or self._is_pending_row(anomaly))

    def _is_later_work(self, anomaly: Anomaly) -> bool:
        """Return whether missing work follows the response, so that it may only be slow (`repetitions/synapse`)."""
        waits_for_worker = self._run.history.hold is not None and not self._run.is_race
        if anomaly.kind is AnomalyKind.DUPLICATE or waits_for_worker:
            return False
        usual_writes = shortest_runs(self._orders)[-1].effect.writes.get(anomaly.quantity)
        last_write = usual_writes[-1] if usual_writes else self._writes[anomaly.quantity]
        return any(call_key(last_write) in LaterWork.of(profile).writes for profile in self._baseline.own_profiles)

    def _is_set_by_next_request(self, anomaly: Anomaly) -> bool:
        """Return whether a missing update is one that all requests make to one row, without reading it.

        Such a row, as with the position of a stream, is right again after the next request (`repetitions/synapse`).
        """
        column = anomaly.quantity
        if anomaly.kind is not AnomalyKind.MISSING or column.measure is not Measure.VALUE or anomaly.is_only_in_rows:
            return False
        serial_runs = shortest_runs(self._orders)
        update = serial_runs[0].effect.updates(column)[-1]
        is_shared = bool(agreed(serial_runs, lambda serial: serial.effect.updates(column)[-1].row_digest))
        usual_calls = [call for profile in self._baseline.own_profiles for call in profile.last_calls]
        read_tables = {resource_of(call) for call in usual_calls if call.kind is CallKind.READ}
        return is_shared and update.kind is not ValueKind.CONSTANT and resource_of(update.write) not in read_tables

    def _may_be_compensated(self, anomaly: Anomaly) -> bool:
        """Return whether another call than usual went to the same service, as a refund does (`hotel/copies`)."""
        if not anomaly.quantity.is_outside or not (self._run.is_race or anomaly.kind is AnomalyKind.DUPLICATE):
            return False
        unusual = set(self._run.effect.writes).difference(*(run.effect.writes for run in self._baseline.serial_runs))
        return any(quantity.dependency == anomaly.quantity.dependency for quantity in unusual)

    def _is_pending_row(self, anomaly: Anomaly) -> bool:
        """Return whether an unfinished attempt may have left a row from which its work is completed or written off.

        The difference is then either that row (`hotel/copies`), or an outside call that does not fit the rows yet
        (`samples/pending-record-repaired`).
        """
        if anomaly.kind is AnomalyKind.UNBALANCED and anomaly.quantity.is_outside:
            return self._run.is_of_copies
        has_failed_request = not all(outcome.is_good for outcome in self._run.outcomes)
        is_surplus = anomaly.kind in _SURPLUS_KINDS
        return has_failed_request and is_surplus and self._baseline.is_pending_record(anomaly.quantity)

    # ---- The order determines that value

    def _is_determined(self, anomaly: Anomaly) -> bool:
        """Return whether a value follows from the order of the requests, and not from how their attempts have gone."""
        if anomaly.kind is AnomalyKind.MISSING:
            return True
        if not self._run.is_race:
            return not self._may_record_failure(anomaly)
        return not (self._lacks_stale_read(anomaly) or self._is_drawn_number(anomaly) or self._is_longer_list(anomaly))

    def _may_record_failure(self, anomaly: Anomaly) -> bool:
        """Return whether a value may say that an attempt has failed, as all but new data may (`hotel/copies`)."""
        if anomaly.kind is not AnomalyKind.WRONG_VALUE or not anomaly.is_only_in_rows:
            return False
        role = self._role_of(anomaly)
        # A key that is the same in every run selects a kind, such as the template of a mail.
        is_fixed_key = role is Role.ARBITRARY_NUMBER and anomaly.aspect is Aspect.NEW_VALUES
        return anomaly.aspect is Aspect.FINAL_VALUE or not (role is Role.DATA or is_fixed_key)

    def _lacks_stale_read(self, anomaly: Anomaly) -> bool:
        """Return whether a value of a race may report that race, as an error text does (`repetitions/djstripe-old`).

        Copies send the same flags and texts, and rows do not show who has written them. So in both cases, only a value
        that was computed from a read shows that the read was stale.
        """
        if anomaly.kind is AnomalyKind.LOST_UPDATE:
            return self._run.is_of_copies and anomaly.value_kind not in _DERIVED_KINDS
        is_of_unknown_writer = anomaly.is_only_in_rows and anomaly.aspect is not Aspect.NEW_NUMBERS
        return anomaly.kind is AnomalyKind.WRONG_VALUE and (self._run.is_of_copies or is_of_unknown_writer)

    def _is_drawn_number(self, anomaly: Anomaly) -> bool:
        """Return whether the rows have a number that no request stores in a serial run (`hotel/sequence`).

        After a stale read, a request stores a usual number. Any other may come from a sequence or from a clock.
        """
        if not anomaly.is_only_in_rows or anomaly.aspect not in (Aspect.AMOUNT, Aspect.NEW_NUMBERS):
            return False
        column = anomaly.quantity
        serial_effects = [serial.rows for serial in self._baseline.serial_runs]
        single_effects = [serial.first_request.rows for serial in self._baseline.serial_runs]
        if anomaly.aspect is Aspect.NEW_NUMBERS:
            usual_values = {value for rows in (*serial_effects, *single_effects) for value in rows.new_values(column)}
            return not usual_values.issuperset(self._run.rows.new_values(column))
        usual_changes = {change for rows in serial_effects for change in number_changes(rows, column) or ()}
        for rows in single_effects:
            for change in number_changes(rows, column) or ():
                usual_changes |= {change, 2 * change}  # Both requests may have done what the first one does.
        return not usual_changes.issuperset(number_changes(self._run.rows, column) or ())

    def _is_longer_list(self, anomaly: Anomaly) -> bool:
        """Return whether the usual inserts only have more rows, as for a list of concurrent events (`hotel/pairs`)."""
        rows = anomaly.quantity
        effect = self._run.effect
        is_surplus = anomaly.kind is AnomalyKind.DUPLICATE and rows.measure is Measure.ROWS
        if not is_surplus or anomaly.is_only_in_rows or effect.last_write(rows, WriteOperation.DELETE):
            return False
        statements = count_calls(effect.writes.get(rows, ()))
        return all(count_calls(order[-1].effect.writes.get(rows, ())) == statements for order in self._orders)
