"""The baseline of a trial: the serial runs that it is compared with, and the quantities that are compared.

For copies, the effect of a single one is valid whatever their statuses. So they are always judged, but only by the
writes that a single copy makes. For a pair, no order shows what a request may leave if it fails in a new way. So all of
its writes are compared, but only if each status occurs in some order.

The invariant concerns the lasting work of the requests. That excludes the writes of the idle service and of reading
requests, rows that expire or are deleted again, and keys that are set in Redis beside a database.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from raftchaos.proxy.results.calls import Call, CallProtocol, WriteOperation
from raftchaos.scan.history.classifier import Classifier, sets_deadline
from raftchaos.scan.history.effects import count_calls, normal_transactions
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History, is_refusal
from raftchaos.scan.history.row_effects import common_quantities
from raftchaos.scan.history.sequences import CounterKind
from raftchaos.scan.history.serializability.counts import usual_count
from raftchaos.scan.history.serializability.runs import Order, Run, agreed
from raftchaos.scan.history.totals import Measure, Quantity, TotalEffect
from raftchaos.scan.history.writes import is_lasting_write, resource_of, stored_writes, surely_writes
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.profiles import Background, CallKey, RequestProfile, call_key, route_of_step
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import Role
from raftchaos.scan.model.sqlite import may_change_nothing
from raftchaos.scan.model.transactions import returns_data
from raftchaos.scan.model.trials import Pair

MIN_SERIAL_RUNS: Final = 2
"""The number of runs that must agree before the first trial. The control of each new weakness adds another."""
MAX_LEASE_SECONDS: Final = 900.0
"""A key that expires within this time is a lease. A longer one outlasts the retries of most clients."""


@dataclass(kw_only=True)
class Baseline(ABC):
    """The serial runs of one or two requests, and what the scan knows about the purpose of their writes."""

    profiles: Mapping[str, RequestProfile]
    """The profiles of all requests that are known so far, by their names."""
    background: Background
    classifier: Classifier
    optional: set[Quantity] = field(default_factory=set)
    """The quantities without which a request has succeeded after a fault, such as a welcome mail."""

    @property
    @abstractmethod
    def own_profiles(self) -> Sequence[RequestProfile]:
        """The profiles of the one or two requests."""

    @property
    @abstractmethod
    def serial_runs(self) -> Sequence[Run]:
        """All complete serial runs, whatever their order."""

    @abstractmethod
    def all_orders(self, run: Run) -> list[Order]:
        """Return the orders of two requests, beginning with that in which a run has begun."""

    @abstractmethod
    def orders_for(self, run: Run) -> list[Order]:
        """Return the orders that a run may match. There are none if its effect cannot be judged."""

    @abstractmethod
    def compared_writes(self, run: Run) -> dict[Quantity, Call]:
        """Return the quantities in which a run is compared, each with its first write."""

    @abstractmethod
    def row_orders_for(self, run: Run, orders: Sequence[Order]) -> Sequence[Order]:
        """Return those of a run's orders that its rows are compared with."""

    @abstractmethod
    def changed_quantities(self) -> list[Quantity]:
        """Return the quantities that the requests change regularly, as the rows show them."""

    def result_of(self, history: History) -> Run:
        """Return the run of a history."""
        return Run(history, self.profiles, self.background)

    def role_of(self, quantity: Quantity, write: Call) -> Role:
        """Return the role of a quantity. If the names of two requests suggest two, it is the more important one."""
        table = None if quantity.is_outside else quantity.name
        roles = [self.classifier.classify(write, profile, table).role for profile in self.own_profiles]
        role = max(roles, key=list(Role).index)
        if quantity.column is None or role.is_incidental or role is Role.QUEUE:
            return role
        return self.classifier.classify_column(quantity.name, quantity.column).role

    def counter_kind(self, quantity: Quantity) -> CounterKind | None:
        """Return the kind of a column that seems to hand out numbers. Either request may show what it is."""
        column = (*quantity.table, quantity.column or "")
        kinds = {self.classifier.classify_counter(column, profile) for profile in self.own_profiles}
        return next((kind for kind in CounterKind if kind in kinds), None)

    def may_grow(self, quantity: Quantity, write: Call) -> bool:
        """Return whether each attempt may add to a quantity, as to a log, a queue, or a sequence with gaps."""
        role = self.role_of(quantity, write)
        return role.is_incidental or role is Role.QUEUE or self.counter_kind(quantity) is CounterKind.SEQUENCE

    def is_foreign(self, write: Call) -> bool:
        """Return whether the idle service or a reading request makes a write too."""
        if write.protocol is CallProtocol.REDIS:  # The name of a command has no key, so equal names say little.
            return False
        return call_key(write) in self._idle_writes or self.classifier.is_write_of_readers(write)

    def is_occasional(self, write: Call) -> bool:
        """Return whether only some clean runs make a write, so that its absence says nothing about a request."""
        is_regular = any(profile.distinct_call(write) for profile in self.own_profiles)
        return not is_regular and any(call_key(write) in profile.occasional_calls for profile in self.own_profiles)

    def is_pending_record(self, quantity: Quantity) -> bool:
        """Return whether a request commits some rows and updates them later, so that they can show a failed attempt."""
        if quantity.measure is not Measure.ROWS:
            return False
        for profile in self.own_profiles:
            is_inserted = False
            for transaction in normal_transactions(profile):
                effect = TotalEffect(transaction.writes)
                columns = [column for column in effect.writes if column.table == quantity.table]
                if is_inserted and any(map(effect.updates, columns)):
                    return True
                is_inserted |= quantity in effect.counts
        return False

    def is_lasting_data(self, quantity: Quantity, writes: Sequence[Call]) -> bool:
        """Return whether a quantity belongs to the requests, and is meant to last. `writes` have changed it."""
        if all(map(self.is_foreign, writes)) or self.classifier.overrides.role_of(quantity.name) is Role.BOOKKEEPING:
            return False
        if quantity.measure is Measure.CALLS:
            return any(surely_writes(writes[0], profile) for profile in self.own_profiles)
        return quantity.is_outside or not self._is_temporary(quantity)

    def _is_temporary(self, quantity: Quantity) -> bool:
        """Return whether the rows of a quantity expire, or are deleted again, as those of a lock or a queue are."""
        rows = Quantity(Measure.ROWS, *quantity.table)
        leaves_rows = any(run.first_request.effect.counts[rows] > 0 for run in self.serial_runs)
        verdicts = []
        for profile in self.own_profiles:
            changes = profile.changes_by_table.get(quantity.name)
            if not changes:
                continue
            expires = any(change.ttl_seconds is not None for change in changes)
            begins_with_insert = changes[0].operation in (WriteOperation.INSERT, WriteOperation.UPSERT)
            is_deleted = begins_with_insert and changes[-1].operation is WriteOperation.DELETE and not leaves_rows
            verdicts.append(expires or is_deleted)
        return bool(verdicts) and all(verdicts)

    @cached_property
    def _idle_writes(self) -> frozenset[CallKey]:
        return frozenset(map(call_key, stored_writes(self.background.calls)))


@dataclass(kw_only=True)
class CopyBaseline(Baseline):
    """The baseline of a request that is sent again. Each serial run sends two copies, and so shows both orders."""

    profile: RequestProfile
    runs: list[Run] = field(default_factory=list)

    @property
    def own_profiles(self) -> Sequence[RequestProfile]:
        return [self.profile]

    @property
    def serial_runs(self) -> Sequence[Run]:
        return self.runs

    @property
    def single_runs(self) -> Order:
        """The first copy of each serial run."""
        return [run.first_request for run in self.runs]

    def all_orders(self, run: Run) -> list[Order]:
        return [self.runs]

    def orders_for(self, run: Run) -> list[Order]:
        """Return the order of one copy and, unless the run has no more than that, the order of two."""
        return [self.single_runs] if len(run.profiles) == 1 else [self.single_runs, self.runs]

    def compared_writes(self, run: Run) -> dict[Quantity, Call]:
        """Return the quantities that a single copy changes. Any other write reacts to the fault or the other copy."""
        return {quantity: write for quantity, write in self.own_writes().items() if not self.varies(quantity)}

    def row_orders_for(self, run: Run, orders: Sequence[Order]) -> Sequence[Order]:
        """Return only the order of two copies if both of a race were accepted, and have made their writes.

        A lost update within a trigger leaves the rows of a single copy. Behind a table lock, a service that refuses
        one copy must likewise leave no more than its accepted ones leave in sequence.
        """
        if not run.is_race or len(orders) == 1:
            return orders
        accepted_count = _count_accepted(run)
        # A second copy in sequence may make further writes because it sees the first, which no copy of a race does.
        regular = (each for each in self.once.all_writes if not (self.is_occasional(each) or may_change_nothing(each)))
        writes_of_one = count_calls(write for write in regular if traits_of(write.protocol).is_database)
        writes_of_both = (writes_of_one + writes_of_one) & count_calls(self.twice.all_writes)
        has_all_writes = writes_of_both <= count_calls(run.effect.all_writes)
        if accepted_count == len(run.outcomes) and has_all_writes:
            return orders[-1:]
        if run.history.trial.locked_table is not None and accepted_count < len(run.outcomes):
            return [order for order in orders if _count_accepted(order[-1]) == accepted_count] or orders
        return orders

    def changed_quantities(self) -> list[Quantity]:
        return common_quantities([run.rows for run in self.single_runs])

    def own_writes(self) -> dict[Quantity, Call]:
        """Return the lasting data that the first copy of every serial run has written, each with its first write."""
        own_writes = {}
        for quantity, writes in self.once.writes.items():
            is_regular = all(run.effect.writes.get(quantity) for run in self.single_runs)
            if is_regular and self.is_lasting_data(quantity, writes) and not self._is_cache(quantity, writes[0]):
                own_writes[quantity] = writes[0]
        return own_writes

    def varies(self, quantity: Quantity) -> bool:
        """Return whether the serial runs do not agree on the count of a quantity, or do not show it."""
        if quantity.measure is Measure.VALUE:
            return False
        return usual_count(quantity, self.single_runs) is None or usual_count(quantity, self.runs) is None

    def _is_cache(self, quantity: Quantity, write: Call) -> bool:
        """Return whether a key in Redis is set or deleted beside a database."""
        if write.protocol is not CallProtocol.REDIS or quantity.is_outside or quantity.measure is Measure.COUNTER:
            return False
        has_database = any(traits_of(call.protocol).is_database for call in self.profile.calls)
        return has_database and self.once.counts[quantity] <= 0

    # ---- What the checks and the procedures learn from the serial runs

    @property
    def once(self) -> TotalEffect:
        """The effect of the latest single copy."""
        return self.runs[-1].first_request.effect

    @property
    def twice(self) -> TotalEffect:
        """The effect of the latest two copies in sequence."""
        return self.runs[-1].effect

    @property
    def second_status(self) -> int | None:
        """The status that a second copy always gets, or None if that varies."""
        return agreed(self.runs, lambda run: run.outcomes[1].status)

    @property
    def second_reads(self) -> set[CallKey]:
        """The reads of a second copy. One of them is the check by which it notices the first."""
        history = self.runs[-1].history
        reads = filter(returns_data, history.trace)
        return {call_key(read) for read in reads if read.started_at >= history.copies[1].sent_at}

    @property
    def action(self) -> str:
        """The name of the first request with the same path and the same writes. Such requests share their findings."""
        action = _action_of(self.profile)
        working_profiles = (profile for profile in self.profiles.values() if profile.outcome.is_good)
        return next(profile.name for profile in working_profiles if _action_of(profile) == action)

    def usual_write(self, quantity: Quantity) -> Call | None:
        """Return the write of the profile that determines a quantity. The report can show the line of such a call."""
        writes = TotalEffect(stored_writes(self.profile.last_calls)).writes[quantity]
        if not writes:
            return None
        return writes[-1] if quantity.measure is Measure.VALUE else writes[0]

    def shared_lease_seconds(self) -> float:
        """Return the duration of the longest lease that all runs take under the same key, or 0 if there is none.

        The trace does not have the value of a column, so a lease in a table counts as the longest possible one.
        """
        run_counts: Counter[tuple[str, str, float]] = Counter()
        for run in self.single_runs:
            run_counts.update(set(_leases(run.effect.all_writes)))
        longest = 0.0
        for (_, row_digest, seconds), run_count in run_counts.items():
            if row_digest and run_count >= MIN_SERIAL_RUNS and seconds <= MAX_LEASE_SECONDS:
                longest = max(longest, seconds)
        return longest


@dataclass(kw_only=True)
class PairBaseline(Baseline):
    """The baseline of two different requests, or of one step that two users send."""

    pair: Pair
    histories: Sequence[History]
    """The histories of all attempts at a serial run, including the failed ones."""

    @property
    def own_profiles(self) -> Sequence[RequestProfile]:
        return [self.profiles[name] for name in self.pair.steps]

    @property
    def serial_runs(self) -> Sequence[Run]:
        return [run for order in self.runs.values() for run in order]

    @cached_property
    def runs(self) -> dict[str, list[Run]]:
        """The runs that can serve as controls, by the request that was sent first."""
        runs: dict[str, list[Run]] = {name: [] for name in self.pair.steps}
        for history in self.histories:
            if len(history.copies) > 1 and self._is_control(run := self.result_of(history)):
                runs[history.trial.request].append(run)
        return runs

    def all_orders(self, run: Run) -> list[Order]:
        return [self.runs[name] for name in dict.fromkeys(profile.name for profile in run.profiles)]

    def orders_with_same_statuses(self, run: Run) -> list[Order]:
        """Return the orders that may give the statuses of a run."""
        return [order for order in self.all_orders(run) if any(serial.statuses == run.statuses for serial in order)]

    def new_statuses(self, run: Run) -> set[int | None]:
        """Return the statuses that a request has got in a run but gets in no order, such as 409 for a conflict."""
        new_statuses = run.statuses.difference(*(serial.statuses for serial in self.serial_runs))
        return {status for _, status in new_statuses}

    def orders_for(self, run: Run) -> list[Order]:
        """Return the orders with the statuses of a run, or else all. No order shows what a new status may leave."""
        if self.new_statuses(run):
            return []
        return self.orders_with_same_statuses(run) or self.all_orders(run)

    def compared_writes(self, run: Run) -> dict[Quantity, Call]:
        """Return all that the run or any serial run has stored in a database, or has sent."""
        effects = [run.unknown_effect, run.effect, *(serial.effect for serial in self.serial_runs)]
        compared_writes = {}
        for effect in effects:
            for quantity, writes in effect.writes.items():
                if writes and is_lasting_write(writes[0]) and self.is_lasting_data(quantity, writes):
                    compared_writes[quantity] = writes[0]
        return compared_writes

    def row_orders_for(self, run: Run, orders: Sequence[Order]) -> Sequence[Order]:
        return orders

    def changed_quantities(self) -> list[Quantity]:
        quantities = []
        for order in self.runs.values():
            quantities += common_quantities([run.rows for run in order])
        return list(dict.fromkeys(quantities))

    @property
    def obstacle(self) -> Gap | None:
        """The reason why the flow cannot support the pair, if most serial runs of an order have failed."""
        # Once the flow has reached the pair, a single failure says nothing about the other order.
        min_tolerated = 1 if self.serial_runs else 0
        for name, runs in self.runs.items():
            failure_count = sum(history.trial.request == name for history in self.histories) - len(runs)
            if failure_count > max(len(runs), min_tolerated):
                return Gap.ONE_RUN_AT_A_TIME if self.pair.is_of_two_users else Gap.NEEDS_EARLIER_STEP
        return None

    def _is_control(self, run: Run) -> bool:
        """Return whether a serial run is usable: both requests work in the flow's order, or the first in the other."""
        if run.history.trial.request == self.pair.earlier:
            return all(outcome.is_good for outcome in run.outcomes) and not self._is_one_user(run)
        has_responses = all(outcome.status is not None for outcome in run.outcomes)
        return has_responses and not is_refusal(run.history.outcome) and bool(run.writes_of(0))

    def _is_one_user(self, run: Run) -> bool:
        """Return whether the second of two users has made other writes than the first, as if on the same account.

        Their race would only be that of two copies.
        """
        return self.pair.is_of_two_users and self._regular_writes(run, 0) != self._regular_writes(run, 1)

    def _regular_writes(self, run: Run, sender: int) -> set[CallKey]:
        profile = run.profiles[sender]
        later_writes = LaterWork.with_quick_jobs(profile).writes
        regular_writes = set()
        for write in run.writes_of(sender):
            is_incidental = self.classifier.classify(write, profile).role.is_incidental
            if not (is_incidental or call_key(write) in later_writes or self.is_occasional(write)):
                regular_writes.add(call_key(write))
        return regular_writes


def route_of(profile: RequestProfile) -> str:
    """Return the `route_of_step` of a request."""
    return route_of_step(profile.name)


def _count_accepted(run: Run) -> int:
    return sum(not is_refusal(outcome) for outcome in run.outcomes)


def _action_of(profile: RequestProfile) -> tuple[str, frozenset[CallKey]]:
    return route_of(profile), frozenset(write.key for write in profile.effect)


def _leases(writes: Sequence[Call]) -> Iterator[tuple[str, str, float]]:
    """Yield the table, the row digest and the duration of each new key, and of each deadline that is released again."""
    for claim in writes:
        if (change := claim.change) is not None and change.operation is WriteOperation.INSERT and change.ttl_seconds:
            yield change.table, change.row_digest, change.ttl_seconds
        if not sets_deadline(claim):
            continue
        later_writes = [write for write in writes if resource_of(write) == resource_of(claim) and write.id > claim.id]
        releases = [write for write in later_writes if not sets_deadline(write)]
        if not releases:
            continue
        for write in (claim, *releases):
            if write.change is not None:
                yield write.change.table, write.change.row_digest, MAX_LEASE_SECONDS
