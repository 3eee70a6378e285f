"""Which writes took effect, judging by their replies and by the fate of their transactions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.core.scan.faults import DATABASE_PROTOCOLS, HTTP_PROTOCOLS, targets
from raftchaos.core.scan.learning import DistinctCall, RequestProfile
from raftchaos.model.scan.calls import Call, CallKind, CallOutcome, CallProtocol

_QUERY_WORDS: Final = frozenset(
    {
        *("search", "msearch", "query", "graphql", "find", "filter", "list", "lookup", "get", "mget", "count"),
        *("check", "verify", "validate", "introspect", "token", "login", "auth", "preview", "render", "embeddings"),
    }
)
"""Words that mark a POST as one that only reads, or whose effect does not matter if it happens twice."""
_UNREADABLE_PROTOCOLS: Final = frozenset({CallProtocol.TCP, CallProtocol.TLS, CallProtocol.HTTP2})


def words_of(name: str) -> list[str]:
    """Split a name such as `POST /v1/getUser` or `INSERT audit_log` into lowercase words."""
    spaced = "".join(
        f" {letter}" if letter.isupper() and before.islower() else letter
        for before, letter in zip(f" {name}", name, strict=False)
    )
    return "".join(letter if letter.isalpha() else " " for letter in spaced).lower().split()


def is_query(name: str) -> bool:
    """Return whether the last segment of a path, as in `POST /products/_search`, says that nothing is stored."""
    return name.startswith("POST ") and not _QUERY_WORDS.isdisjoint(words_of(name.rpartition("/")[2]))


def is_write(call: Call) -> bool:
    return call.kind is CallKind.WRITE and not (call.protocol in HTTP_PROTOCOLS and is_query(call.name))


def is_unreadable(profile: RequestProfile, dependency: str) -> bool:
    """Return whether writes may hide among a request's calls: in an opaque protocol, or in SQL such as `CALL`."""
    calls = profile.calls_to(dependency)
    if any(call.protocol in DATABASE_PROTOCOLS and call.kind is CallKind.UNKNOWN for call in calls):
        return True
    return all(call.protocol in _UNREADABLE_PROTOCOLS and call.kind is CallKind.UNKNOWN for call in calls)


def transactions(calls: Iterable[Call]) -> list[tuple[Call, list[Call]]]:
    """Return each call that makes writes permanent if it succeeds, together with those writes.

    That is a COMMIT with the accepted writes of its transaction, or a write outside of a transaction with itself.
    """
    result: list[tuple[Call, list[Call]]] = []
    uncommitted: dict[int, list[Call]] = defaultdict(list)
    for call in calls:
        if is_write(call) and not call.in_transaction:
            result.append((call, [call]))
        elif is_write(call) and call.outcome is CallOutcome.ANSWERED:
            uncommitted[call.connection].append(call)
        elif call.kind is CallKind.COMMIT:
            result.append((call, uncommitted.pop(call.connection, [])))
        elif call.kind is CallKind.ROLLBACK or (call.outcome is CallOutcome.ERROR and call.in_transaction):
            # After an error, PostgreSQL answers COMMIT by rolling back.
            uncommitted.pop(call.connection, None)
    return result


def stored_writes(calls: Iterable[Call]) -> list[Call]:
    """Return the writes that the dependency has confirmed as permanent, and that changed something."""
    return [
        write
        for final_call, writes in transactions(calls)
        if final_call.outcome is CallOutcome.ANSWERED
        for write in writes
        if write.rows_changed != 0
    ]


def commit_points(
    profile: RequestProfile, dependency: str
) -> list[tuple[DistinctCall, dict[str, str], Sequence[Call]]]:
    """Return the distinct calls by which a request makes writes permanent.

    Each comes with the fields that select it among the calls of its name, and with its writes. A COMMIT is selected by
    the call before it, since a request may have several transactions.
    """
    candidates = targets(profile, dependency)
    points: dict[tuple[str, str], tuple[DistinctCall, dict[str, str], Sequence[Call]]] = {}
    for final_call, writes in transactions(profile.last_calls):
        distinct = profile.distinct_call(final_call)
        if distinct is None or distinct not in candidates or not writes:
            continue
        after = final_call.previous_name if final_call.kind is CallKind.COMMIT else ""
        points.setdefault((final_call.name, after), (distinct, {"after": after} if after else {}, writes))
    return list(points.values())
