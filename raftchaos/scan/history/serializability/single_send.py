"""Compares the rows of a trial that sends its request once with those of the normal sends."""

from collections.abc import Iterable
from dataclasses import replace
from functools import cached_property

from raftchaos.proxy.results.calls import Call, WriteOperation
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.history.row_effects import RowEffect, common_quantities, usual_row_effects
from raftchaos.scan.history.serializability.anomalies import Anomaly, AnomalyKind, RowEvidence, row_evidence
from raftchaos.scan.history.serializability.readings import ReadingComparison
from raftchaos.scan.history.serializability.runs import Run
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.model.profiles import Background, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.rows import RowChanges


class SingleSendRows:
    """The rows that one send has changed under faults. Only the data that every normal send changes is compared."""

    def __init__(
        self, history: History, profile: RequestProfile, classifier: Classifier, background: Background
    ) -> None:
        self._profile = profile
        self._classifier = classifier
        send = Response(profile.name, history.outcome, history.seconds, history.sent_at)
        calls = history.trace if history.rows.tables else ()  # They only tell which tables the background has written.
        self._run = Run(replace(history, copies=(send,), calls=calls, trace=calls), {profile.name: profile}, background)
        self._usual_effects = usual_row_effects(profile)
        self._comparison = ReadingComparison(self._run, [self._usual_effects] if self._usual_effects else [])

    @cached_property
    def _quantities(self) -> list[Quantity]:
        return list(filter(self._is_data, common_quantities(self._usual_effects)))

    def _is_data(self, quantity: Quantity) -> bool:
        roles = [self._classifier.classify_table(quantity.name, self._profile).role]
        if quantity.column is not None:
            roles.append(self._classifier.classify_column(quantity.name, quantity.column).role)
        may_be_sequence = self._classifier.may_be_sequence((*quantity.table, quantity.column or ""), self._profile)
        return not may_be_sequence and not any(role.is_incidental for role in roles)

    @cached_property
    def anomalies(self) -> list[Anomaly]:
        """The differences from the normal sends, without those that may be a gap in a sequence."""
        anomalies = filter(None, map(self._comparison.anomaly, self._quantities))
        return [anomaly for anomaly in anomalies if not anomaly.is_doubtful]

    def duplicates(self, dependency: str) -> list[Anomaly]:
        """Return the rows and the numbers of a dependency that have changed more than in a normal send."""
        anomalies = (anomaly for anomaly in self.anomalies if anomaly.kind is AnomalyKind.DUPLICATE)
        return [anomaly for anomaly in anomalies if anomaly.quantity.dependency == dependency]

    def is_as_usual(self, write: Call) -> bool:
        """Return whether the rows prove that a write has left what it leaves in a normal send, and nothing else."""
        effects = (self._run.rows, *self._usual_effects)
        if not self._usual_effects or not all(effect.shows(write) for effect in effects):
            return False
        if any(anomaly.quantity.dependency == write.proxy for anomaly in self.anomalies):
            return False
        written = {self._run.rows.key_of((write.proxy, table)) for table in write.tables_written}
        tables = written or {each.table for each in self._quantities if each.dependency == write.proxy}
        for table in tables:
            if not self._comparison.matching_orders(Quantity(Measure.ROWS, *table)):
                return False
        columns = [each for each in self._quantities if each.table in tables and each.measure is Measure.VALUE]
        return bool(tables) and all(map(self._comparison.has_same_updates, columns)) and self._shows_updates(write)

    def _shows_updates(self, write: Call) -> bool:
        """Return whether the columns that a write updates are equal. A time may be a deadline that has moved twice."""
        if not write.changes:
            times = (column for effect in self._usual_effects for column in effect.columns_with_new_time(write.proxy))
            return not any(map(self._is_data, times))
        for change in write.changes:
            columns = [Quantity(Measure.VALUE, write.proxy, change.table, name) for name in change.updated_columns]
            data_columns = list(filter(self._is_data, columns))
            if change.operation is WriteOperation.UPDATE and not data_columns:
                return False
            if not all(map(self._comparison.has_same_updates, data_columns)):
                return False
        return True

    def is_read(self, write: Call) -> bool:
        """Return whether the trial has the rows of all data that the normal sends change at the server of a write."""
        quantities = (quantity for quantity in self._quantities if quantity.dependency == write.proxy)
        return all(map(self._comparison.is_read, quantities))

    def is_undone(self, write: Call) -> bool:
        """Return whether the rows prove that a write has left nothing, although it does in every normal send."""
        tables = [(write.proxy, table) for table in write.tables_written]
        rows = self._run.rows
        if not tables or not self._usual_effects or not all(map(rows.has_whole_table, tables)):
            return False
        # An update may store a value that the row has already, so only new rows are certain to show.
        is_usual = all(each.rows_of(table, WriteOperation.INSERT) for each in self._usual_effects for table in tables)
        return is_usual and not any(map(rows.rows_of, tables))

    def evidence(self, writes: Iterable[Call], *, expects_nothing: bool = False) -> RowEvidence | None:
        """Return the rows behind a weakness of some writes, or None if none of those goes to a database.

        Args:
            expects_nothing: Whether the request should have stored nothing, rather than its usual data.
        """
        dependencies = {write.proxy for write in writes if traits_of(write.protocol).is_database}
        if not dependencies:
            return None
        anomalies = self.anomalies
        if expects_nothing:
            nothing = RowEffect(RowChanges(tables=self._run.history.rows.tables))
            anomalies = list(filter(None, map(ReadingComparison(self._run, [[nothing]]).anomaly, self._quantities)))
        own_anomalies = [anomaly for anomaly in anomalies if anomaly.quantity.dependency in dependencies]
        return row_evidence(own_anomalies, is_read=all(map(self._run.rows.has_dependency, dependencies)))
