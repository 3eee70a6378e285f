"""The *baseline* of a request: its total effect when it is sent once, and when it is sent twice in sequence.

A *serial run* sends two copies without faults, one after the other, and so measures both. Only what all serial runs
agree on is ever compared, which leaves out IDs, times and most background work.

It also leaves out the writes of the idle service and of reading requests, rows that expire or are deleted again, and
keys that are set in Redis beside a database.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeVar

from raftchaos.proxy.results.calls import Call, CallProtocol, WriteOperation
from raftchaos.scan.history.classifier import Classifier, sets_deadline
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.totals import Measure, Quantity, TotalEffect
from raftchaos.scan.history.writes import confirmed_writes, is_job, resource_of, stored_writes, surely_writes
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import Background, CallKey, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import NO_OVERRIDES, Role, TableOverrides
from raftchaos.scan.model.transactions import returns_data

MIN_SERIAL_RUNS: Final = 2
"""The number of runs that must agree before the first trial. The control of each new weakness adds another."""
MAX_LEASE_SECONDS: Final = 900.0
"""A key that expires within this time is a lease. A longer one outlasts the retries of most clients."""
_NAME_NUMBER: Final = re.compile(r" \(\d+(, with [^()]+)?\)$")

_Value = TypeVar("_Value", bound=Hashable)


def agreed(values: Iterable[_Value]) -> _Value | None:
    """Return the value that all runs have, or None if they differ."""
    distinct = set(values)
    return distinct.pop() if len(distinct) == 1 else None


def _leases(writes: Sequence[Call]) -> Iterator[tuple[str, str, float]]:
    """Yield the table, the row digest and the duration of each new key, and of each deadline that is released again."""
    for claim in writes:
        if (change := claim.change) is not None and change.operation is WriteOperation.INSERT and change.ttl_seconds:
            yield change.table, change.row_digest, change.ttl_seconds
        later = (write for write in writes if resource_of(write) == resource_of(claim) and write.id > claim.id)
        if sets_deadline(claim) and (releases := [write for write in later if not sets_deadline(write)]):
            changes = (write.change for write in (claim, *releases) if write.change is not None)
            yield from ((change.table, change.row_digest, MAX_LEASE_SECONDS) for change in changes)


class SerialRun(NamedTuple):
    """The result of two copies in sequence."""

    once: TotalEffect
    twice: TotalEffect
    second_outcome: Outcome
    second_reads: frozenset[CallKey]
    """The reads of the second copy. One of them is the check by which it notices the first."""

    @classmethod
    def of(cls, history: History) -> SerialRun:
        """Return the result of a trial with two copies and without faults."""
        _, second = history.copies
        writes = confirmed_writes(history.trace)
        first_writes = (write for write in writes if write.started_at < second.sent_at)
        reads = (call for call in history.trace if returns_data(call) and call.started_at >= second.sent_at)
        return cls(TotalEffect(first_writes), TotalEffect(writes), second.outcome, frozenset(map(call_key, reads)))

    def writes_after_jobs(self) -> Iterator[Call]:
        """Yield the writes that have followed a job of the same copy, other than those to its queue."""
        second_writes = [write for write in self.twice.all_writes if write not in self.once.all_writes]
        for writes in (self.once.all_writes, second_writes):
            if (job := next(filter(is_job, writes), None)) is not None:
                yield from (write for write in writes if write.id > job.id and write.proxy != job.proxy)


class UsualCounts(NamedTuple):
    """The size of a quantity after one copy, and after two in sequence."""

    once: int
    twice: int

    def after(self, copy_count: int) -> int:
        """Return the size after any number of copies in sequence."""
        return self.once + (self.twice - self.once) * (copy_count - 1)


@dataclass
class Baseline:
    """The serial runs of a request, and what the scan knows about the purpose of its writes."""

    profile: RequestProfile
    action: str
    """The name of the first request with the same path and the same writes. Such requests share their findings."""
    background: Background
    classifier: Classifier
    foreign_writes: frozenset[CallKey] = frozenset()
    """The writes that the idle service or a reading request makes too, and that are therefore never compared."""
    runs: list[SerialRun] = field(default_factory=list)
    optional: set[Quantity] = field(default_factory=set)
    """The quantities without which the request has succeeded, such as a welcome mail."""

    @classmethod
    def of(
        cls,
        profile: RequestProfile,
        profiles: Sequence[RequestProfile],
        background: Background,
        overrides: TableOverrides = NO_OVERRIDES,
    ) -> Baseline:
        """Return a baseline without runs. `profiles` are those of all requests, in order."""
        classifier = Classifier.of(profiles, background, overrides)
        own_keys = {call_key(each) for each in profile.last_calls if not classifier.is_write_of_readers(each)}
        writes = [write for write in profile.last_calls if call_key(write) not in own_keys]
        writes += stored_writes(background.calls)
        return cls(
            profile=profile,
            action=next(other.name for other in profiles if _action_of(other) == _action_of(profile)),
            background=background,
            classifier=classifier,
            # The name of a Redis command has no key, so equal names say little.
            foreign_writes=frozenset(call_key(each) for each in writes if each.protocol is not CallProtocol.REDIS),
        )

    @property
    def once(self) -> TotalEffect:
        """The effect of the latest single copy."""
        return self.runs[-1].once

    @property
    def second_status(self) -> int | None:
        """The status that a second copy always gets, or None if that varies."""
        return agreed(run.second_outcome.status for run in self.runs)

    def counts(self) -> dict[Quantity, UsualCounts]:
        """Return the quantities that add up, and that have the same size in all runs."""
        counts = {}
        for quantity, once in self.single_counts().items():
            twice = agreed(run.twice.counts[quantity] for run in self.runs)
            if twice is not None:
                counts[quantity] = UsualCounts(once, twice)
        return counts

    def single_counts(self) -> dict[Quantity, int]:
        """Return the quantities that add up, and that have the same size after the first copy of all runs."""
        counts = {}
        for quantity in self.once.counts:
            once = agreed(run.once.counts[quantity] for run in self.runs)
            is_countable = not any(quantity in run.twice.uncountable for run in self.runs)
            if once is not None and is_countable and self._is_own(quantity):
                counts[quantity] = once
        return counts

    def varying_quantities(self) -> list[Quantity]:
        """Return the request's own data of which the runs have stored different amounts before their responses."""
        later_writes = LaterWork.with_quick_jobs(self.profile).writes
        comparable = self.counts()
        return [
            quantity
            for quantity in self.once.counts
            if quantity not in comparable and self._is_own(quantity) and not self.may_grow(quantity)
            if call_key(self.first_write(quantity)) not in later_writes
        ]

    def columns(self) -> list[Quantity]:
        """Return the columns of the request's own data that every run sets."""
        columns = (quantity for quantity in self.once.writes if quantity.measure is Measure.VALUE)
        return [column for column in columns if self._is_own(column)]

    def shared_lease_seconds(self) -> float:
        """Return the duration of the longest lease that all runs take under the same key, or 0 if there is none.

        The trace does not have the value of a column, so a lease in a table counts as the longest possible one.
        """
        leases = Counter(lease for run in self.runs for lease in set(_leases(run.once.all_writes)))
        durations = (seconds for (_, row, seconds), count in leases.items() if row and count >= MIN_SERIAL_RUNS)
        return max((seconds for seconds in durations if seconds <= MAX_LEASE_SECONDS), default=0.0)

    def first_write(self, quantity: Quantity) -> Call:
        """Return the first write of a quantity that a single copy has."""
        return self.once.writes[quantity][0]

    def usual_write(self, quantity: Quantity) -> Call | None:
        """Return the write of the profile that determines a quantity. The report can show the line of such a call."""
        writes = TotalEffect(stored_writes(self.profile.last_calls)).writes[quantity]
        return next(reversed(writes) if quantity.measure is Measure.VALUE else iter(writes), None)

    def role_of(self, quantity: Quantity) -> Role:
        """Return the role of a quantity in this request."""
        if quantity not in self.once.writes:
            return self.classifier.classify_table(quantity.name, self.profile).role
        return role_of(quantity, self.first_write(quantity), self.profile, self.classifier)

    def is_incidental(self, quantity: Quantity) -> bool:
        """Return whether a quantity only keeps a record of requests."""
        return self.role_of(quantity).is_incidental

    def may_grow(self, quantity: Quantity) -> bool:
        """Return whether each attempt may add to a quantity, as to a log, a queue, or a sequence with gaps."""
        is_sequence = (*quantity.table, quantity.column) in self.profile.sequences
        return is_sequence or self.is_incidental(quantity) or self.role_of(quantity) is Role.QUEUE

    def _is_own(self, quantity: Quantity) -> bool:
        """Return whether every run has a quantity as lasting data of this request."""
        if not all(quantity in run.once.writes for run in self.runs):
            return False
        write = self.first_write(quantity)
        if call_key(write) in self.foreign_writes or self._is_temporary(quantity):
            return False
        if self.classifier.overrides.role_of(quantity.name) is Role.BOOKKEEPING:
            return False
        if quantity.measure is Measure.CALLS:
            return surely_writes(write, self.profile)
        if write.protocol is CallProtocol.REDIS and not quantity.is_outside:
            # Beside a database, keys that are set or deleted are taken to be a cache.
            has_database = any(traits_of(call.protocol).is_database for call in self.profile.calls)
            return not has_database or quantity.measure is Measure.COUNTER or self.once.counts[quantity] > 0
        return True

    def _is_temporary(self, quantity: Quantity) -> bool:
        """Return whether the rows of a quantity expire, or are deleted again, as those of a lock or a queue are."""
        if self.first_write(quantity).change is None or quantity.is_outside:
            return False
        changes = [each for call in self.profile.last_calls for each in call.changes if each.table == quantity.name]
        if any(other.ttl_seconds is not None for other in changes):
            return True
        rows = Quantity(Measure.ROWS, *quantity.table)
        if not changes or self.once.counts[rows] > 0:
            return False
        begins_with_insert = changes[0].operation in (WriteOperation.INSERT, WriteOperation.UPSERT)
        return begins_with_insert and changes[-1].operation is WriteOperation.DELETE


def role_of(quantity: Quantity, write: Call, profile: RequestProfile, classifier: Classifier) -> Role:
    """Return the role of a quantity. A column has its own, unless its whole table is incidental or a queue."""
    role = classifier.classify(write, profile, None if quantity.is_outside else quantity.name).role
    if quantity.column is None or role.is_incidental or role is Role.QUEUE:
        return role
    return classifier.classify_column(quantity.name, quantity.column).role


def _action_of(profile: RequestProfile) -> tuple[str, frozenset[CallKey]]:
    return route_of(profile), frozenset(write.key for write in profile.effect)


def route_of(profile: RequestProfile) -> str:
    """Return the name of a request without the number that tells it from others with the same method and path."""
    return _NAME_NUMBER.sub("", profile.name)
