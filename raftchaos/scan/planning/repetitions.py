"""Plans the trials in which the scan sends the same request again, and chooses the calls that get their faults.

A write is *optional* if the request has succeeded without it. The lasting resets show that, so they precede the other
interruptions, even in a replay. A single reset is not needed: the service either survives it, or reacts as to a lasting
one.
"""

import itertools
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, Final

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol, ValueKind, WriteOperation
from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.essential_writes import is_live_notification
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.row_effects import indirectly_changed_tables, rows_show
from raftchaos.scan.history.totals import TotalEffect
from raftchaos.scan.history.writes import NOT_A_WRITE, commit_points, is_job, may_manage_queue, stored_writes
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import CallKey, DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import Transaction, may_write, returns_data
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.data_writes import best_hold_point, writes_of_data
from raftchaos.scan.planning.interruptions import selector_of
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.sqlite import is_sqlite, with_transaction

HOLD_BEFORE_SERVER: Final = {"latencyMs": 60_000, "direction": "upstream"}
"""The parameters of a delay that keeps a call from its server until the procedure reverts it."""
_NO_DELAY: Final = {"latencyMs": 1}
"""The parameters of a delay that changes nothing, for a trial whose real fault is a lock."""
_CHECK_NAMES: Final = {
    ProcedureName.RACE: check_names.RACE_CONDITION,
    ProcedureName.TABLE_RACE: check_names.RACE_CONDITION,
    ProcedureName.RETRY: check_names.UNSAFE_RETRY,
    ProcedureName.CRASH: check_names.UNSAFE_RETRY_CRASH,
    ProcedureName.REDELIVER: check_names.REDELIVERY,
    ProcedureName.COMMIT_LATE: check_names.LATE_COMMIT,
    ProcedureName.CONFLICT: check_names.TRANSACTION_CONFLICT,
}
_NOT_REPEATED: Final = NotApplicable("not_repeated", "only an HTTP request that is meant to write is sent twice")
LATER_WORK: Final = NotTested(
    "later_work", "the write follows the response, and the scan does not make two jobs race", GapKind.OUT_OF_SCOPE
)
UNREADABLE_WRITE: Final = NotTested(
    "unreadable_write",
    "the scan cannot add up these writes, as with a script, a cache, a varying number of rows, or an upsert whose "
    "rows are not read",
    GapKind.UNTESTED,
    needs_verification=True,
    remedy="Check your data with `--verify`",
)
_NO_SUCH_POINT: Final = NotApplicable("no_such_point", "the check has no trial at this call")


Planner = Callable[[RequestProfile], Iterator[Trial]]


def plan_for(
    planner: Planner, profile: RequestProfile, call: DistinctCall, knowledge: Knowledge
) -> list[Trial | Exemption]:
    """Return those of a planner's trials that have their fault at a call, or the reason why there are none."""
    if not _is_repeated(profile):
        return [_NOT_REPEATED]
    if knowledge.is_replay:  # A fix may only have moved the weakness to another call.
        items: list[Trial | Exemption] = [*planner(profile)]
        if items and any(_is_uncounted(profile, other) for other in profile.last_calls):
            items.append(UNREADABLE_WRITE)
        return items or [_NO_SUCH_POINT]
    namesakes = [other for other in profile.last_calls if call_key(other) == call.key] or [call.example]
    if not any(may_write(other) or other.takes_lock or other.kind is CallKind.COMMIT for other in namesakes):
        return [NOT_A_WRITE]
    if isinstance(gap := commit_points(profile, call), Gap):
        return [gap] if planner in (races, retries) else [_NO_SUCH_POINT]
    all_trials = list(planner(profile))
    trials = [trial for trial in all_trials if (trial.dependency, trial.call) == call.key]
    if all_trials and any(_is_uncounted(profile, other) for other in namesakes):
        return [*trials, UNREADABLE_WRITE]
    if not trials:
        is_later_work = call.key in LaterWork.of(profile).writes and traits_of(call.protocol).is_database
        return [LATER_WORK if is_later_work and planner is races else _NO_SUCH_POINT]
    return [*trials] if _sampled_ids(profile) >= {other.id for other in namesakes} else [*trials, Gap.TOO_MANY_CALLS]


def first_round(profile: RequestProfile, knowledge: Knowledge) -> list[Trial]:
    """Return the most promising race and the most promising retry of a request, as far as it has any.

    If one transaction stores all of the request's data, a retry has little to repeat. The likelier weakness is then a
    success although the database has aborted that transaction, so a conflict trial is added.
    """
    if not _is_repeated(profile):
        return []
    data_writes = writes_of_data(stored_writes(profile.calls_until_response), profile, knowledge)
    trials = []
    if points := _hold_points(profile):
        trials.append(_race(profile, best_hold_point(points, profile.last_calls, data_writes)))
    commits = _commits(profile)
    data_ids = {write.id for write in data_writes}
    data_commits = []
    for commit, transaction in commits:
        if any(write.id in data_ids for write in transaction.writes):
            data_commits.append((commit, transaction))
    if commits:
        # When the last commit of data fails, a retry has the most to repeat, or to mistake for the whole work.
        last_commit, _ = (data_commits or commits)[-1]
        trials.append(_failed_commit(profile, last_commit))
    if len(data_commits) == 1:
        trials += _conflicts_of(profile, *data_commits[0])[:1]
    return trials


def in_order(profile: RequestProfile, knowledge: Knowledge) -> list[Trial]:
    """Return all trials of a request, the most promising first, beginning with its `first_round`.

    Of the other races, those at the last calls come first, because they have the widest windows. They take turns with
    the retries, so that a long series of one kind does not delay the other.
    """
    if not _is_repeated(profile):
        return []
    first_trials = first_round(profile, knowledge)
    other_races = [trial for trial in races(profile) if trial not in first_trials]
    other_retries = [trial for trial in retries(profile) if trial not in first_trials]
    trials = [*first_trials, *redeliveries(profile)]
    for turn in itertools.zip_longest(reversed(other_races), other_retries):
        trials += [trial for trial in turn if trial is not None]
    other_conflicts = [trial for trial in conflicts(profile) if trial not in first_trials]
    return [*trials, *late_commits(profile), *other_conflicts, *crashes(profile)]


def _is_repeated(profile: RequestProfile) -> bool:
    return profile.writes and not profile.is_batch_job and not profile.is_refused


def as_single_send(trial: Trial) -> Trial:
    """Return a trial with the same faults that sends the request only once, and that every check judges."""
    return replace(trial, procedure=ProcedureName.SEND, only_for=None)


# ---- The planners


def redeliveries(profile: RequestProfile) -> Iterator[Trial]:
    """Yield the trial that sends a request again after its success, if it has an idempotency key or a webhook's ID."""
    if profile.has_delivery_id and profile.effect:
        yield _trial(profile, profile.effect[0].example, ProcedureName.REDELIVER)


def races(profile: RequestProfile) -> Iterator[Trial]:
    """Yield the races behind a locked table, and a race at each call where a second copy could change the outcome."""
    yield from _table_races(profile)
    for call in _hold_points(profile):
        yield _race(profile, call)


def _table_races(profile: RequestProfile) -> Iterator[Trial]:
    """Yield a trial for each table that a trigger or a procedure writes, since no call can be held within those.

    A trigger that only adds rows keeps a log, whereas a procedure may first check that a row does not exist. Each table
    is locked alone, because copies that wait for one table have not yet read the next.
    """
    if not profile.row_changes:
        return
    writes_by_dependency: defaultdict[str, list[Call]] = defaultdict(list)
    sampled_ids = _sampled_ids(profile)
    for _, transaction in _commits(profile):
        for write in transaction.writes:
            if write.id in sampled_ids and traits_of(write.protocol).has_routines:
                writes_by_dependency[write.proxy].append(write)
    for dependency, writes in writes_by_dependency.items():
        routines = [write for write in writes if not write.tables_written]
        tables = indirectly_changed_tables(profile, dependency, WriteOperation.UPDATE)
        if routines:
            tables += indirectly_changed_tables(profile, dependency, WriteOperation.INSERT)
        trial = _trial(profile, (routines or writes)[0], ProcedureName.TABLE_RACE, "latency", _NO_DELAY)
        for table in dict.fromkeys(tables):
            yield replace(trial, locked_table=table)


def _hold_points(profile: RequestProfile) -> list[Call]:
    """Return the calls at which the first copy of a race is held, in order.

    These are the commits, and each write or lock that follows a read or a commit. Between two other writes, the first
    copy has learned nothing new, and has made nothing visible.
    """
    commits = _commits(profile)
    commit_ids = {commit.id for commit, _ in commits}
    write_ids = {write.id for _, transaction in commits for write in transaction.writes if not returns_data(write)}
    sampled_ids = _sampled_ids(profile)
    points = []
    has_new_state = True
    for call in profile.last_calls:
        is_write_or_lock = call.id in write_ids or call.takes_lock
        # A transaction of SQLite is held as a whole, before its first write.
        is_hold_point = (call.id in commit_ids and not is_sqlite(call)) or (is_write_or_lock and has_new_state)
        if is_hold_point and call.id <= max(commit_ids, default=-1) and call.id in sampled_ids:
            points.append(call)
        if call.id in commit_ids or returns_data(call) or call.takes_lock:
            has_new_state = True
        elif call.id in write_ids:
            has_new_state = False
    return points


def _race(profile: RequestProfile, call: Call) -> Trial:
    return _trial(profile, call, ProcedureName.RACE, "latency", HOLD_BEFORE_SERVER)


def _failed_commit(profile: RequestProfile, commit: Call) -> Trial:
    return _trial(profile, commit, ProcedureName.RETRY, "reset_peer", is_lasting=True)


def failed_commits(profile: RequestProfile, before: Trial | None = None) -> Iterator[Trial]:
    """Yield the trials in which a commit or an outside write is reset, however often the service tries it.

    They also show which writes are optional. The last commit comes first, because the failure of an earlier one can
    only be judged with that knowledge.

    Args:
        before: Limits the trials to those that this one needs. A SELECT of a function stores nothing countable.
    """
    for commit, transaction in reversed(_commits(profile)):
        trial = _failed_commit(profile, commit)
        if trial == before:
            return
        if before is None or not all(map(returns_data, transaction.writes)):
            yield trial
        if before is not None and before in _conflicts_of(profile, commit, transaction):
            return  # The earlier commits have succeeded by the time of the conflict.


def retries(profile: RequestProfile) -> Iterator[Trial]:
    """Yield the trials in which a commit or an outside write fails or loses its reply, and the client tries again."""
    yield from failed_commits(profile)
    for commit, _ in _commits(profile):
        yield _trial(profile, commit, ProcedureName.RETRY, "lose_reply")


def crashes(profile: RequestProfile) -> Iterator[Trial]:
    """Yield the trials in which the service is killed while it waits for the reply to a commit or an outside write."""
    for commit, _ in _commits(profile):
        yield _trial(profile, commit, ProcedureName.CRASH, "blackhole")


def late_commits(profile: RequestProfile) -> Iterator[Trial]:
    """Yield the trials that delay a commit of a request that enqueues a job.

    Each commit after the job gets one. If there is none, the request's last commit does.
    """
    commits = [commit for commit, _ in _commits(profile) if traits_of(commit.protocol).is_database]
    if any(map(is_job, profile.last_calls)):
        for commit in [commit for commit in commits if _follows_job(profile, commit)] or commits[-1:]:
            yield _trial(profile, commit, ProcedureName.COMMIT_LATE, "latency", HOLD_BEFORE_SERVER)


def conflicts(profile: RequestProfile) -> Iterator[Trial]:
    """Yield the trials in which the database aborts a transaction near its end, when a retry repeats the most."""
    for commit, transaction in _commits(profile):
        yield from _conflicts_of(profile, commit, transaction)


def _conflicts_of(profile: RequestProfile, commit: Call, transaction: Transaction) -> list[Trial]:
    if not transaction.is_explicit or (commit.protocol is CallProtocol.REDIS and not transaction.is_guarded):
        return []
    traits = traits_of(commit.protocol)
    errors = ((transaction.writes[-1], traits.write_conflict), (commit, traits.commit_conflict))
    return [_trial(profile, call, ProcedureName.CONFLICT, *error) for call, error in errors if error is not None]


def _commits(profile: RequestProfile) -> list[tuple[Call, Transaction]]:
    """Return the calls that make a change permanent before the response, in order, each with its transaction."""
    sampled_ids = _sampled_ids(profile)
    commits = [
        (transaction.commit, transaction)
        for transaction in normal_transactions(profile)
        if transaction.commit is not None
        and transaction.commit.id in sampled_ids
        and transaction.commit.started_at <= profile.last_responded_at
        and any(_may_change_data(write) and not _may_fill_cache(profile, write) for write in transaction.writes)
        and not all(_may_come_from_worker(profile, write) for write in transaction.writes)
    ]
    return sorted(commits, key=lambda pair: pair[0].id)


def _is_uncounted(profile: RequestProfile, call: Call) -> bool:
    """Return whether the effect of a call is unknown, because neither its reply nor the rows show what it has added."""
    return needs_rows(profile, call) and not rows_show(call, profile)


def needs_rows(profile: RequestProfile, call: Call) -> bool:
    """Return whether the request makes a call whose reply does not say what it has added."""
    is_sql_routine = call.kind is CallKind.UNKNOWN and traits_of(call.protocol).is_sql
    is_unreadable = bool(TotalEffect([call]).uncountable) or may_manage_queue(call) or is_sql_routine
    return is_unreadable and not _may_come_from_worker(profile, call)


def _follows_job(profile: RequestProfile, call: Call) -> bool:
    return any(is_job(other) and other.id < call.id for other in profile.last_calls)


def _may_come_from_worker(profile: RequestProfile, write: Call) -> bool:
    """Return whether a write may be later work, which a quick worker has done before the response.

    A worker has its own connection to the queue, which is silent before the job and active after the response.
    """
    queued = [call for call in profile.last_calls if is_job(call) and call.proxy == write.proxy]
    times = [call.started_at for call in profile.last_calls if call.connection == write.connection]
    takes_job = bool(queued and times) and queued[0].started_at < times[0] and profile.last_responded_at < times[-1]
    is_later_work = takes_job or may_manage_queue(write) or call_key(write) in LaterWork.of(profile).writes
    return is_later_work and not write.is_message and _follows_job(profile, write)


def _may_change_data(write: Call) -> bool:
    is_unreadable = write.kind is CallKind.UNKNOWN and traits_of(write.protocol).unreadable is not None
    is_lasting = write.kind is not CallKind.BLOCKING and not is_live_notification(write)
    return is_lasting and write.rows_changed != 0 and not is_unreadable


def _may_fill_cache(profile: RequestProfile, write: Call) -> bool:
    """Return whether a write to Redis neither adds nor counts anything, and is too late to guard a database's data."""
    if write.protocol is not CallProtocol.REDIS or write.is_message or TotalEffect([write]).counts.total() > 0:
        return False
    if write.change is not None and any(value.kind is ValueKind.DECREMENT for value in write.change.assignments):
        return False
    return any(
        call.id < write.id and call.kind is CallKind.WRITE and traits_of(call.protocol).is_database
        for call in profile.last_calls
    )


def _sampled_ids(profile: RequestProfile) -> set[int]:
    """Return the IDs of the first calls of each name. The later ones usually come from a loop."""
    namesakes: defaultdict[tuple[CallKey, str | None], list[int]] = defaultdict(list)
    for call in profile.last_calls:
        namesakes[call_key(call), call.previous_name if call.kind is CallKind.COMMIT else None].append(call.id)
    return {call_id for ids in namesakes.values() for call_id in ids[: faults.MAX_CALLS_PER_NAME]}


def _trial(
    profile: RequestProfile,
    call: Call,
    procedure: ProcedureName,
    fault_type: str | None = None,
    parameters: dict[str, Any] | None = None,
    *,
    is_lasting: bool = False,
) -> Trial:
    selector = selector_of(profile, call) if is_lasting else {**selector_of(profile, call), "count": 1}
    distinct = profile.all_calls[call_key(call)]
    fault = None if fault_type is None else faults.fault_at(distinct, fault_type, parameters or {}, **selector)
    is_race = procedure is ProcedureName.RACE
    return Trial(
        request=profile.name,
        dependency=call.proxy,
        faults=() if fault is None else (with_transaction(fault, profile.name, profile.last_calls, has_rival=is_race),),
        impact=Impact.SINGLE_FAILURE,
        call=call.name,
        procedure=procedure,
        only_for=_CHECK_NAMES[procedure],
    )
