"""Chooses the pairs of a flow, and the calls at which their requests are held.

Two requests can only race if one reads what the other writes. A writing step is paired with the next writing step, and
with itself in the run of another user. So the number of pairs grows linearly with the flow.

The clean runs show which tables a step uses, and that selects a pair. Its first serial run, in which the later step
comes first, then shows the rows, and the calls that the later step makes on the older data. The races follow from that.

Keys in Redis select no pair, and in SQLite a write stands for the read. The trace does not show a transaction's
isolation level, so in MySQL the default, REPEATABLE READ, is assumed.
"""

import itertools
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, ValueKind, WriteOperation
from raftchaos.scan.history.classifier import tables_written_by
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.serializability.anomalies import certain
from raftchaos.scan.history.serializability.baselines import MIN_SERIAL_RUNS, PairBaseline, route_of
from raftchaos.scan.history.serializability.comparison import Comparison
from raftchaos.scan.history.stale_reads import may_select_row, statement_of
from raftchaos.scan.history.writes import is_lasting_write, stored_writes
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import Exemption, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.transactions import returns_data, split_transactions
from raftchaos.scan.model.trials import Impact, Pair, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.data_writes import best_hold_point, writes_of_data
from raftchaos.scan.planning.interruptions import selector_of
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.repetitions import HOLD_BEFORE_SERVER
from raftchaos.scan.planning.sqlite import is_sqlite, with_transaction

_MAX_HELD_WRITES: Final = 3
"""The number of writes at which a request of a pair is held: its first ones, and its last.

A race at the writes in between finds little that is new.
"""
_NO_PAIR: Final = NotApplicable("no_pair", "no other request of a flow is tried beside this call")
ID_AT_RISK: Final = NotTested(
    "id_at_risk",
    "the step was not raced with the refused one after it, whose row the flow could not remove if it came first",
    GapKind.NOTE,
    remedy="Give these two a flow that uses nothing from their responses",
)


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> list[Trial | Exemption]:
    """Return the trials of the pairs that begin with a step. All trials of one pair belong to the same call."""
    if knowledge.is_replay:  # A fix may only have moved the weakness to another call.
        all_pairs = (pair for each in knowledge.working_profiles for pair in pairs_from(each, knowledge))
        pairs = [pair for pair in all_pairs if profile.name in pair.steps]
    else:
        pairs = [
            pair for pair, first_call in pairs_from(profile, knowledge).items() if call_key(first_call) == call.key
        ]
    items: list[Trial | Exemption] = [trial for pair in pairs for trial in trials_of(pair, knowledge)]
    is_first_write = call.key in map(call_key, _data_writes(profile, knowledge)[:1])
    if is_first_write and not knowledge.is_replay and _is_id_at_risk(profile, knowledge):
        items.append(ID_AT_RISK)
    return items or [_NO_PAIR]


def first_round(pair: Pair, knowledge: Knowledge) -> list[Trial]:
    """Return the first serial run of a pair and, once that has run, the most promising race in each order."""
    best_races = [races[0] for races in _races_by_order(pair, knowledge) if races]
    return [serial_run(pair, pair.later, knowledge), *best_races]


def trials_of(pair: Pair, knowledge: Knowledge) -> list[Trial]:
    """Return all trials of a pair that are known so far, the most promising first, beginning with its `first_round`."""
    trials = [serial_run(pair, pair.later, knowledge)]
    for turn in itertools.zip_longest(*_races_by_order(pair, knowledge)):
        trials += [race for race in turn if race is not None]
    return trials


def serial_run(pair: Pair, first: str, knowledge: Knowledge) -> Trial:
    """Return the trial that sends one request of a pair, and then the other."""
    write = next(write for name in (first, pair.earlier) for write in _data_writes(knowledge.profiles[name], knowledge))
    return Trial(
        first,
        write.proxy,
        (),
        Impact.SINGLE_FAILURE,
        write.name,
        ProcedureName.PAIR,
        only_for=check_names.RACE_CONDITION_PAIR,
        pair=pair,
    )


def missing_serial_run(pair: Pair, knowledge: Knowledge) -> Trial | None:
    """Return a serial run that the races of a pair still need, or None if each order has enough."""
    runs = knowledge.serial_orders(pair).runs
    for first in pair.steps:
        if len(runs[first]) < MIN_SERIAL_RUNS:
            return serial_run(pair, first, knowledge)
    return None


def has_gone_as_usual(history: History, knowledge: Knowledge) -> bool:
    """Return whether a run of a pair has left its flow as a normal run would, so that the flow can continue."""
    if len(history.copies) <= 1 or history.trial.pair is None:
        return False
    is_as_usual = knowledge.serial_orders(history.trial.pair).result_of(history).is_as_usual
    return is_as_usual and not differs_from_serial_runs(history, knowledge)


def differs_from_serial_runs(history: History, knowledge: Knowledge) -> bool:
    """Return whether a race of a pair has stored what no serial run has."""
    if history.hold is None or history.trial.pair is None:
        return False
    return bool(certain(Comparison(history, knowledge.serial_orders(history.trial.pair)).anomalies))


# ---- The pairs


def pairs_from(profile: RequestProfile, knowledge: Knowledge) -> dict[Pair, Call]:
    """Return the pairs that begin with a step, each with the call of that step under which its trials are planned."""
    writes = _data_writes(profile, knowledge)
    if not writes:
        return {}
    pairs = {}
    for neighbor in _neighbors_of(profile, knowledge):
        has_stale_read = _reads_of(profile.calls_until_response, _data_writes(neighbor, knowledge))
        if has_stale_read or _reads_of(neighbor.calls_until_response, writes):
            pairs[Pair(profile.name, neighbor.name)] = writes[0]
    reads = _reads_of(profile.calls_until_response, writes)
    shared = [read for read in reads if read.digest in profile.all_calls[call_key(read)].stable_digests]
    if shared := shared or _reads_of(reads, [write for write in writes if _sets_shared_number(write, profile)]):
        pairs[Pair(profile.name, profile.name)] = shared[0]
    elif _fails_if_locked(profile, knowledge):
        pairs[Pair(profile.name, profile.name)] = writes[0]
    return {pair: call for pair, call in pairs.items() if _gets_races(pair, knowledge)}


def _gets_races(pair: Pair, knowledge: Knowledge) -> bool:
    """Return whether a pair has no set-up step, and is not one that an earlier flow has too."""
    if not knowledge.set_up_steps.isdisjoint(pair.steps):
        return False
    earlier = knowledge.shared_steps.get(pair.earlier)
    later = knowledge.shared_steps.get(pair.later)
    if earlier is None or later is None:
        return True
    return Pair(earlier, later) not in pairs_from(knowledge.profiles[earlier], knowledge)


def _fails_if_locked(profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether a step does not wait for SQLite's write lock, which all users share whatever their rows."""
    return any(past.fails_if_locked for past in knowledge.past_of_request(profile.name))


def _sets_shared_number(write: Call, profile: RequestProfile) -> bool:
    """Return whether a write sets a number in a row that all runs change, such as a stock that a join has read."""
    fixed_rows = {row for usual in profile.effect for row in usual.fixed_rows}
    values = (value for change in write.changes if change.row_digest in fixed_rows for value in change.assignments)
    return any(value.kind is ValueKind.NUMBER for value in values)


def _neighbors_of(profile: RequestProfile, knowledge: Knowledge) -> Iterator[RequestProfile]:
    """Yield the later steps with which a step is paired.

    These are the next writing step and, if that one stores no data in a clean run, the next step that does.

    A step is left out if it needs the response to this one. The search ends at a read from which the flow may take the
    row that this step inserts.
    """
    inserts = [write for write in _data_writes(profile, knowledge) if _may_add_row(write)]
    following = _steps_after(profile, knowledge)
    next_writer = next((step for step in following if step.writes), None)
    if _is_id_at_risk(profile, knowledge):
        next_writer = None
    for step in following:
        stores_data = bool(_data_writes(step, knowledge))
        if (stores_data or step is next_writer) and profile.name not in step.needed_steps:
            yield step
        # While this step is kept back, a listing lacks its new row. The flow might then pick a row that is not its own.
        is_needed = any(step.name in later.needed_steps for later in following)
        if stores_data or (is_needed and _reads_of(step.last_calls, inserts)):
            return


def _steps_after(profile: RequestProfile, knowledge: Knowledge) -> list[RequestProfile]:
    flow = [step for step in knowledge.working_profiles if step.flow == profile.flow]
    return flow[[step.name for step in flow].index(profile.name) + 1 :]


def _is_id_at_risk(profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether the flow uses the response to an insert, and then sends that request again only to be refused.

    If the second request came first, it would add the row, and the flow would not learn the ID that it needs to remove
    that row.
    """
    if not any(map(_may_add_row, _data_writes(profile, knowledge))):
        return False
    following = _steps_after(profile, knowledge)
    next_writer = next((step for step in following if step.writes), None)
    if next_writer is None or route_of(next_writer) != route_of(profile) or _data_writes(next_writer, knowledge):
        return False
    return any(profile.name in step.needed_steps for step in following)


def _may_add_row(write: Call) -> bool:
    return write.change is None or write.change.operation in (WriteOperation.INSERT, WriteOperation.UPSERT)


def _data_writes(profile: RequestProfile, knowledge: Knowledge) -> list[Call]:
    """Return what a writing step of a flow stores in databases, without logs and the like."""
    if profile.flow is None or not profile.writes or profile.is_refused:
        return []
    cache = knowledge.data_writes_by_step
    if profile.name not in cache:
        cache[profile.name] = writes_of_data(stored_writes(profile.calls_until_response), profile, knowledge)
    return cache[profile.name]


def _reads_of(calls: Iterable[Call], writes: Collection[Call]) -> list[Call]:
    """Return the reads of the tables that some writes change. In SQLite, a write stands for the reads of its table."""
    tables = {(write.proxy, table) for write in writes for table in tables_written_by(write)}
    reads = (call for call in calls if returns_data(call) or is_sqlite(call))
    return [read for read in reads if any((read.proxy, table) in tables for table in read.tables_read)]


# ---- The races


def calls_when_first(name: str, orders: PairBaseline) -> Sequence[Call]:
    """Return the calls that one request of a pair makes if it runs before the other."""
    if name == orders.pair.earlier:
        return orders.profiles[name].calls_until_response
    # A write that only one of the first runs has made, as on the first use in a minute, cannot be held again.
    return min(orders.runs[name][:MIN_SERIAL_RUNS], key=lambda run: len(run.writes_of(0))).calls_of(0)


def relevant_reads(name: str, orders: PairBaseline, knowledge: Knowledge) -> list[Call]:
    """Return the reads among `calls_when_first` of rows which the other request of the pair may change."""
    pair = orders.pair
    run = orders.runs[pair.later][0]
    other = orders.profiles[pair.other_than(name)]
    sender = 0 if name == pair.later else 1
    other_writes = writes_of_data(run.writes_of(1 - sender), other, knowledge)
    # The IDs of rows can only be compared within one run.
    reads = _reads_of(run.calls_of(sender), other_writes)
    related = [read for read in reads if any(may_select_row(read, write) for write in other_writes)]
    if pair.is_of_two_users and _fails_if_locked(other, knowledge):
        related = reads
    elif pair.is_of_two_users:
        digests = {call.digest for call in run.calls_of(1 - sender)}
        of_shared_rows = _reads_of(related, [write for write in other_writes if _sets_shared_number(write, other)])
        related = [read for read in related if read.digest in digests or read in of_shared_rows]
    unrelated = set(map(statement_of, reads)) - set(map(statement_of, related))
    candidates = _reads_of(calls_when_first(name, orders), [*_data_writes(other, knowledge), *other_writes])
    return [read for read in candidates if statement_of(read) not in unrelated]


def _races_by_order(pair: Pair, knowledge: Knowledge) -> list[list[Trial]]:
    """Return the races in which each request of a pair is held. There are none before its first serial run."""
    orders = knowledge.serial_orders(pair)
    if not orders.runs[pair.later]:
        return []
    return [_races_holding(name, orders, knowledge) for name in pair.steps]


def _races_holding(name: str, orders: PairBaseline, knowledge: Knowledge) -> list[Trial]:
    """Return the races in which one request of a pair is held, the most promising first."""
    profile = orders.profiles[name]
    calls = calls_when_first(name, orders)
    points = _hold_points(profile, calls, relevant_reads(name, orders, knowledge))
    if not points:
        return []
    best = best_hold_point(points, calls, writes_of_data(stored_writes(calls), profile, knowledge))
    without_hold = serial_run(orders.pair, name, knowledge)
    races = []
    for call in sorted(points, key=lambda point: point is not best):
        selector = selector_of(replace(profile, last_calls=tuple(calls)), call)
        fault = faults.fault_at(DistinctCall(call), "latency", HOLD_BEFORE_SERVER, **selector, count=1)
        fault = with_transaction(fault, name, calls, has_rival=True)
        races.append(replace(without_hold, dependency=call.proxy, faults=(fault,), call=call.name))
    return races


def _hold_points(profile: RequestProfile, calls: Sequence[Call], reads: Collection[Call]) -> list[Call]:
    """Return the first write or lock after each of some reads, and the COMMIT after the last of those.

    While a request waits there, the other reads the old data, and then waits for its locks.
    """
    writes = (write for write in stored_writes(calls) if is_lasting_write(write) and not returns_data(write))
    # Writes of later work are left out, although a quick worker may have made them before the response.
    write_ids = {write.id for write in writes if call_key(write) not in LaterWork.of(profile).writes}
    points = []
    has_read = False
    for call in calls:
        if has_read and (call.id in write_ids or call.takes_lock):
            points.append(call)
            has_read = False
        has_read |= call in reads
    points = [point for point in points if not is_sqlite(point)]
    for transaction in split_transactions(filter(is_sqlite, calls)):
        if any(call in reads for call in transaction.calls):
            points.append(transaction.calls[0])
    points.sort(key=lambda point: point.id)
    points[_MAX_HELD_WRITES - 1 : -1] = []
    held = [transaction for transaction in split_transactions(calls) if set(points) & set(transaction.calls)]
    commits = [transaction.commit for transaction in held if transaction.commit is not None]
    if commits and commits[-1].kind is CallKind.COMMIT and not is_sqlite(commits[-1]):
        points.append(commits[-1])
    return points
