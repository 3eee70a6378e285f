"""The trials that interrupt the writes of a request. The checks for damaged data share them."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.writes import commit_points
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import Exemption, Gap
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import CallKey, DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import FaultTemplate, traits_of
from raftchaos.scan.model.transactions import Transaction, may_write
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge

_MAX_RELAY_REQUESTS: Final = 3
"""The number of requests that are tried for each dependency of an outbox relay.

Each request that gives the relay no work costs a whole timeout.
"""


def transactions_at(profile: RequestProfile, call: DistinctCall) -> list[Transaction] | Exemption:
    """Return the writing transactions that a failure of a call interrupts, or the reason why none can be tried."""
    transactions = [each for each in normal_transactions(profile) if _statements(each, call)]
    points = commit_points(profile, call)
    if not isinstance(points, list) and (may_write(call.example) or not transactions):
        return points
    return transactions


def at_each_statement(
    profile: RequestProfile, call: DistinctCall, transactions: list[Transaction]
) -> Iterator[Trial | Gap]:
    """Yield the trials in which one statement with the name of a call gets a reset, an error, or loses its reply."""
    statements = [statement for transaction in transactions for statement in _statements(transaction, call)]
    if len(statements) > faults.MAX_CALLS_PER_NAME:
        del statements[faults.MAX_CALLS_PER_NAME - 1 : -1]
        yield Gap.TOO_MANY_CALLS
    for statement in statements:
        selector = selector_of(profile, statement)
        yield faults.single_failure(profile, call, "reset_peer", {}, **selector)
        if error := _statement_error(call):
            yield faults.single_failure(profile, call, error.type, error.parameters, **selector)
        if not _is_lost_reply_like_reset(statement):
            yield faults.single_failure(profile, call, "lose_reply", {}, **selector)


def _is_lost_reply_like_reset(statement: Call) -> bool:
    """Return whether a lost reply has the same effect as a reset, so that it needs no trial of its own.

    This holds for a read, and for a statement that the server rolls back when the connection ends.

    Redis only queues the commands of a transaction. If EXEC has been sent along with one, the loss of that command's
    reply is like the loss of EXEC's, which has a trial of its own.
    """
    is_redis = statement.protocol is CallProtocol.REDIS
    is_rolled_back = statement.in_transaction and (is_redis or traits_of(statement.protocol).is_sql)
    may_commit = statement.kind is CallKind.COMMIT or statement.commits or statement.has_unknown_fate
    return statement.kind is CallKind.READ or (is_rolled_back and not may_commit)


def lasting_failures(profile: RequestProfile, call: DistinctCall, **selector: str) -> list[Trial]:
    """Return the trials in which a write or a COMMIT never succeeds."""
    trials = faults.lasting_failures(profile, call, **selector)
    if call.kind is CallKind.COMMIT and (error := _statement_error(call)):
        trials.append(replace(trials[0], faults=(faults.fault_at(call, error.type, error.parameters, **selector),)))
    return trials


def failed_reads(profile: RequestProfile, call: DistinctCall) -> list[Trial | Gap]:
    """Return the trials in which a read fails, on which the writes of a request may depend."""
    return [*faults.resets(profile, call), *faults.lasting_failures(profile, call)]


def late_reply(profile: RequestProfile, statement: Call) -> Trial:
    """Return the trial in which the reply to a statement arrives well after its client has given up."""
    call = profile.all_calls[call_key(statement)]
    trial = faults.single_failure(profile, call, "blackhole", {}, **selector_of(profile, statement))
    return replace(trial, impact=Impact.SLOW, procedure=ProcedureName.REPLY_LATE)


def readers_of(dependency: str, knowledge: Knowledge) -> tuple[str, ...]:
    """Return the names of the reading requests that call a dependency."""
    profiles = knowledge.available_profiles
    return tuple(other.name for other in profiles if not other.writes and other.calls_to(dependency))


def read_back(failure: Trial, readers: tuple[str, ...]) -> Trial:
    """Return the trial in which other requests show what a failed write has changed."""
    return replace(failure, impact=Impact.SLOW, procedure=ProcedureName.READ_BACK, bystanders=readers)


def conditional_trials(profile: RequestProfile, key: CallKey, knowledge: Knowledge) -> list[Trial]:
    """Return the trials at a call that a scan plans only after a simpler trial, or only for some orders of calls."""
    statements = [call for call in profile.last_calls if call_key(call) == key]
    if not statements:
        return []
    readers = readers_of(statements[0].proxy, knowledge)
    failures = faults.lasting_failures(profile, profile.all_calls[key])
    resets = [item for item in faults.resets(profile, profile.all_calls[key]) if isinstance(item, Trial)]
    # A fix may put a write into a transaction, where its lost reply is no longer planned.
    lost_reply = faults.single_failure(profile, profile.all_calls[key], "lose_reply", {})
    return [
        late_reply(profile, statements[0]),
        lost_reply,
        *resets,
        *(read_back(failure, readers) for failure in failures),
    ]


def relay_outages(knowledge: Knowledge) -> Iterator[Trial]:
    """Yield outages of the dependencies that get writes only some time after a request, as from an outbox."""
    writers = [profile for profile in knowledge.scanned_profiles if profile.writes and not profile.is_batch_job]
    calls = [call.example for call in knowledge.background_calls.values()]
    calls += [call.example for profile in writers for call in profile.other_calls]
    direct = {dependency for profile in knowledge.working_profiles for dependency in profile.dependencies}
    for dependency in sorted({call.proxy for call in calls if may_write(call)} - direct):
        for profile in writers[:_MAX_RELAY_REQUESTS]:
            outage = faults.outage(profile, [dependency])
            yield replace(
                outage, impact=Impact.SLOW, procedure=ProcedureName.AWAIT_RELAY, only_for=check_names.RECOVERY
            )


def has_no_timeout_to_exceed(trial: Trial, knowledge: Knowledge) -> bool:
    """Return whether a late-reply trial is pointless, because earlier trials have shown no timeout at its call."""
    if trial.procedure is not ProcedureName.REPLY_LATE:
        return False
    if may_outlive_transaction(knowledge.profiles[trial.request], trial.dependency, knowledge):
        return False
    held = [past for past in knowledge.held_call_trials if past.trial.dependency == trial.dependency]
    similar = [past for past in held if past.trial.site == trial.site] or held
    return any(past.outcome.kind is OutcomeKind.NO_RESPONSE for past in similar)


def may_outlive_transaction(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> bool:
    """Return whether held calls suggest that a request continues after its transaction has timed out.

    A standalone request is judged by its own held calls. For a step, it is enough that a transaction of any request has
    timed out.
    """
    held = [past for past in knowledge.held_call_trials if past.trial.dependency == dependency]
    if profile.is_concurrent:
        return any(past.has_doubtful_transaction and past.trial.request == profile.name for past in held)
    return any(past.has_expired_transaction for past in held)


def _statements(transaction: Transaction, call: DistinctCall) -> list[Call]:
    """Return the statements of a transaction that have the name of a call.

    Statements before the first write are left out, unless the transaction begins with Redis's WATCH.
    """
    first = transaction.calls[0] if transaction.is_guarded else transaction.writes[0]
    if call.kind is CallKind.CONTROL:
        return []
    return [each for each in transaction.calls if each.id >= first.id and call_key(each) == call.key]


def _statement_error(call: DistinctCall) -> FaultTemplate | None:
    traits = traits_of(call.protocol)
    if call.protocol is CallProtocol.REDIS:
        return None if call.kind is CallKind.BEGIN else traits.error_reply
    return traits.error_reply if traits.is_database else None


def selector_of(profile: RequestProfile, statement: Call) -> dict[str, int | str]:
    """Return the parameters that select one of a profile's `last_calls` among those of its name."""
    selector: dict[str, int | str] = {}
    namesakes = [call for call in profile.last_calls if call_key(call) == call_key(statement)]
    if statement.kind is CallKind.COMMIT and statement.previous_name:
        selector["after"] = statement.previous_name
        namesakes = [call for call in namesakes if call.previous_name == statement.previous_name]
    if position := namesakes.index(statement):
        selector["number"] = position + 1
    return selector
