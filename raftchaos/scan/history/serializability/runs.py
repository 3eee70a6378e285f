"""One trial as the oracle sees it: its responses, its total effect, and the sender of each call.

The *sender* of a call is the position of its request among those that the trial has sent. No call names its request, so
the sender follows from the time: while only one request is in progress and not held, all calls are its own.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.history.effects import Effects, count_calls
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.row_effects import RowEffect, without_background
from raftchaos.scan.history.serializability.repeated_updates import with_repeated_updates
from raftchaos.scan.history.totals import TotalEffect
from raftchaos.scan.history.writes import is_lasting_write
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import Background, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import Transaction, returns_data, split_transactions


class Run:
    """A history in which at least one request was sent.

    Args:
        profiles: The profiles of its requests, by their names.
    """

    def __init__(self, history: History, profiles: Mapping[str, RequestProfile], background: Background) -> None:
        self.history = history
        self.profiles = [profiles[copy.request] for copy in history.copies]
        """The profile of each sender."""
        self._profiles_by_name = {profile.name: profile for profile in self.profiles}
        self._background = background

        own_ids: set[int] = set()
        for profile in self._profiles_by_name.values():
            own_ids.update(call.id for call in profile.own_calls(history.trace, background))
        self.calls = with_repeated_updates([call for call in history.calls if call.id in own_ids], history)
        """The calls that background traffic does not explain."""

        replaced_ids = {call.id for call in self.calls}
        other_calls = [call for call in history.trace if call.id not in replaced_ids]
        trace = tuple(sorted([*self.calls, *other_calls], key=lambda call: call.id))
        transactions = Effects.of(replace(history, calls=tuple(self.calls), trace=trace))
        self.effect = _effect_of(transactions.committed)
        self.has_lost_transaction = bool(transactions.failed)
        """Whether a write was attempted, but has not become permanent."""
        self.unknown_effect = _effect_of(transactions.unknown)
        """The writes of which the trace does not show whether they were committed."""

    @cached_property
    def rows(self) -> RowEffect:
        """The effect as the rows show it, without the tables that the background has written meanwhile."""
        return RowEffect(without_background(self.history.rows, self.history.calls, self.calls, self._background))

    @cached_property
    def first_request(self) -> Run:
        """The part of a serial run that precedes its second request."""
        first, second = self.history.copies
        calls = tuple(call for call in self.history.calls if call.started_at < second.sent_at)
        history = replace(self.history, copies=(first,), calls=calls, rows=self.history.rows_of_first_copy)
        return Run(history, self._profiles_by_name, self._background)

    # ---- The responses

    @property
    def outcomes(self) -> list[Outcome]:
        """The outcome of each sender."""
        return [copy.outcome for copy in self.history.copies]

    @property
    def statuses(self) -> frozenset[tuple[str, int | None]]:
        """The name of each request with its status, whatever their order."""
        return frozenset((copy.request, copy.outcome.status) for copy in self.history.copies)

    @property
    def is_race(self) -> bool:
        """Whether a second request has run while the first was held."""
        return self.history.hold is not None and self.history.hold.second_copy is not None

    @property
    def is_of_copies(self) -> bool:
        """Whether the same request was sent again, byte for byte. Two users send different values."""
        return self.history.trial.pair is None

    @property
    def has_different_requests(self) -> bool:
        """Whether the requests are different steps, rather than two copies of one, or one step of two users."""
        return len(self._profiles_by_name) > 1

    @property
    def is_as_usual(self) -> bool:
        """Whether all requests have got their usual responses, and have made their usual writes to databases."""
        usual_writes = []
        for profile in self.profiles:
            usual_writes += [write.example for write in profile.effect if traits_of(write.example.protocol).is_database]
        has_succeeded = all(outcome.is_good for outcome in self.outcomes)
        return has_succeeded and count_calls(usual_writes) <= count_calls(self.effect.all_writes)

    # ---- The senders

    def sender_of(self, call: Call) -> int | None:
        """Return the sender of a call, or None if that is not certain or the call follows the responses."""
        begun_at = self._calls_of_transaction(call)[0].started_at
        senders = []
        for sender, copy in enumerate(self.history.copies):
            is_held = sender == 0 and self._is_first_held_at(begun_at)
            if copy.sent_at <= begun_at <= copy.sent_at + copy.seconds and not is_held:
                senders.append(sender)
        return senders[0] if len(senders) == 1 else None

    def calls_of(self, sender: int) -> list[Call]:
        """Return the calls that one request has certainly made."""
        return [call for call in self.calls if self.sender_of(call) == sender]

    def writes_of(self, sender: int) -> list[Call]:
        """Return the permanent writes of one request that have found their rows, without those to a cache."""
        lasting_writes = filter(is_lasting_write, self.effect.all_writes)
        return [write for write in lasting_writes if self.sender_of(write) == sender]

    def _is_first_held_at(self, time: float) -> bool:
        hold = self.history.hold
        return hold is not None and self.is_race and self.history.copies[1].sent_at <= time < hold.released_at

    @cached_property
    def _transactions(self) -> dict[int, Transaction]:
        """The transaction of each call that has one, by the ID of the call."""
        return {call.id: transaction for transaction in split_transactions(self.calls) for call in transaction.calls}

    def _calls_of_transaction(self, call: Call) -> Sequence[Call]:
        transaction = self._transactions.get(call.id)
        return [call] if transaction is None else transaction.calls

    # ---- What a request of a race can have seen of the other

    def follows_fresh_read(self, write: Call) -> bool:
        """Return whether a race has read data that it changes, between the release and a write."""
        if self.history.hold is None:
            return False
        changed_tables = {table for change in self.effect.all_writes for table in change.tables_written}
        # The reads of a request in a transaction have a certain sender, so any other is that of its partner.
        senders = {self.sender_of(write)} if write.in_transaction else {None, self.sender_of(write)}
        for read in filter(returns_data, self.calls):
            if read.id >= write.id or self.sender_of(read) not in senders:
                continue
            if write.tables_written:
                may_see_change = not changed_tables.isdisjoint(read.tables_read)
            else:  # The reads of Redis do not show their keys.
                may_see_change = read.proxy == write.proxy
            if may_see_change and self._may_follow_first_change(read):
                return True
        return False

    def _may_follow_first_change(self, read: Call) -> bool:
        """Return whether a read may be later than the release or, if both were sent at once, than the first write."""
        assert self.history.hold is not None, "the run is a race"
        if not self.history.is_simultaneous:
            return self._read_at(read) >= self.history.hold.released_at
        first_write = min(self.effect.all_writes, key=lambda write: write.id)
        if read.connection == first_write.connection:  # A server executes the calls of one connection in order.
            return read.id > first_write.id
        return self._read_at(read) >= first_write.started_at

    def _read_at(self, read: Call) -> float:
        """Return the latest time whose data a read may have seen.

        By default, all plain reads of a MySQL transaction see the snapshot of the first. The trace does not show the
        isolation level, so that is assumed only of the second request. The first may have read committed data.
        """
        if read.protocol is CallProtocol.MYSQL and _is_plain_read(read) and self.sender_of(read) == 1:
            read = next(filter(_is_plain_read, self._calls_of_transaction(read)))
        return read.ended_at or math.inf


Order = Sequence[Run]
"""The serial runs in which the same requests were sent in the same order. There is at least one."""


def agreed[AnyRun, Value: Hashable](runs: Iterable[AnyRun], observe: Callable[[AnyRun], Value | None]) -> Value | None:
    """Return what is observed in all of some runs, or None if they differ or do not show it."""
    observations = set(map(observe, runs))
    return observations.pop() if len(observations) == 1 else None


def shortest_runs(orders: Sequence[Order]) -> list[Run]:
    """Return the serial runs with the fewest requests. Work that all of those have done is owed in any order."""
    runs = [run for order in orders for run in order]
    fewest = min(len(run.profiles) for run in runs)
    return [run for run in runs if len(run.profiles) == fewest]


def _effect_of(transactions: Iterable[Transaction]) -> TotalEffect:
    return TotalEffect(write for transaction in transactions for write in transaction.writes)


def _is_plain_read(call: Call) -> bool:
    return call.kind is CallKind.READ and bool(call.tables_read) and not call.takes_lock
