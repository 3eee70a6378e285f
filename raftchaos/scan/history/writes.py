"""Which writes took effect, judging by their replies and by the fate of their transactions."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol, WriteOperation
from raftchaos.scan.history.classifier import is_query
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.names import has_verb, object_of
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import Transaction, may_write, split_transactions

BACKGROUND_WORK_SECONDS: Final = 1.5
"""The time after a response in which a service may still retry a write, undo one, or roll back."""
NOT_A_WRITE: Final = NotApplicable("not_a_write", "the call stores nothing")


def is_script(call: Call) -> bool:
    """Return whether a call runs a script or a function in Redis."""
    return call.protocol is CallProtocol.REDIS and has_verb(call.name, ("EVAL", "FCALL"))


def is_job(call: Call) -> bool:
    """Return whether a call hands a message to a program, rather than a mail to a person."""
    return call.is_message and call.protocol is not CallProtocol.SMTP and not traits_of(call.protocol).is_http


def is_outside_write(call: Call) -> bool:
    """Return whether a write is a mail, a message, or a call to another service that has a new effect each time."""
    return call.is_message or (traits_of(call.protocol).is_http and may_write(call) and not call.is_idempotent)


def is_lasting_write(write: Call) -> bool:
    """Return whether a write goes to a database or leaves the service, unlike that of a cache."""
    return traits_of(write.protocol).is_database or is_outside_write(write)


def is_deletion(write: Call) -> bool:
    """Return whether a write removes rows, documents or keys."""
    return any(change.operation is WriteOperation.DELETE for change in write.changes)


def may_manage_queue(call: Call) -> bool:
    """Return whether a call is a script that adds no job. Workers run those on timers, under the same name as all."""
    return is_script(call) and not call.is_message


def resource_of(call: Call) -> tuple[str, str]:
    """Return the dependency of a call, and its table or path. That is empty if the name has none, as in Redis."""
    return (call.proxy, object_of(call.name))


def surely_writes(call: Call, profile: RequestProfile) -> bool:
    """Return whether a call writes. A statement shows that, whereas a POST may be a query."""
    if not traits_of(call.protocol).is_http:
        return call.kind is CallKind.WRITE
    is_for_query = not profile.writes or is_query(profile.name)
    return call.kind is CallKind.WRITE and not is_query(call.name) and not is_for_query


def transactions(calls: Iterable[Call]) -> list[tuple[Call, list[Call]]]:
    """Return each call that makes writes permanent if it succeeds, together with those writes.

    That is a COMMIT with the accepted writes of its transaction, or a write outside of a transaction with itself.
    """
    return _commits_with_writes(split_transactions(calls))


def _commits_with_writes(all_transactions: Iterable[Transaction]) -> list[tuple[Call, list[Call]]]:
    return [
        (transaction.commit, [] if transaction.is_aborted else transaction.writes)
        for transaction in all_transactions
        if transaction.commit is not None and not transaction.has_unknown_fate
    ]


def stored_writes(calls: Iterable[Call]) -> list[Call]:
    """Return the writes (see `may_write`) that are confirmed as permanent, and that changed something."""
    return [write for write in confirmed_writes(calls) if write.rows_changed != 0]


def confirmed_writes(calls: Iterable[Call]) -> list[Call]:
    """Return the writes (see `may_write`) that are confirmed as permanent, even if they changed nothing."""
    confirmed = (writes for final_call, writes in transactions(calls) if final_call.outcome is CallOutcome.ANSWERED)
    return [write for writes in confirmed for write in writes]


class CommitPoint(NamedTuple):
    """A call by which a request makes writes permanent."""

    call: DistinctCall
    selector: dict[str, str]
    """The fault parameters that select the call among those of its name. A COMMIT is selected by the call before it."""
    writes: Sequence[Call]


def commit_points(profile: RequestProfile, call: DistinctCall) -> list[CommitPoint] | Exemption:
    """Return the commit points that a call is, or that make it permanent, or else the reason why there are none."""
    if not may_write(call.example) and call.kind is not CallKind.COMMIT:
        return NOT_A_WRITE
    if call.kind is CallKind.UNKNOWN and (gap := traits_of(call.protocol).unreadable):
        return gap
    if not call.is_regular:
        return Gap.COLD_CALL
    points = []
    for final_call, writes in _commits_with_writes(profile.transactions):
        if writes and call.key in map(call_key, (final_call, *writes)):
            after = final_call.previous_name if final_call.kind is CallKind.COMMIT else ""
            points.append(
                CommitPoint(profile.all_calls[call_key(final_call)], {"after": after} if after else {}, writes)
            )
    if call.kind is CallKind.COMMIT:
        return points or NOT_A_WRITE
    return points or NotTested("never_committed", "the write was not committed even without faults", GapKind.NOTE)
