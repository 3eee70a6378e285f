"""Tells the writes that may be the purpose of a request from those that services lose on purpose.

Caches, counters, logs and "last seen" columns are rightly best effort. Their names are only a guess at that, so a write
that is not essential makes its case *not tested*, and never lets it pass.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from http import HTTPStatus
from typing import Final

from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.history.writes import BOOKKEEPING_WORDS, surely_writes, words_of
from raftchaos.scan.model.profiles import RequestProfile, UsualWrite
from raftchaos.scan.model.protocols import traits_of

_REDIS_STORING_COMMANDS: Final = frozenset({"HSET", "HMSET", "SADD", "ZADD"})
"""The commands that add to a collection. The others, such as SET, DEL and INCR, mostly serve caches and rate limits."""
_ASSIGNMENTS: Final = re.compile(r"UPDATE .+? SET (.+?)(?: WHERE |$)", re.IGNORECASE)
_ASSIGNED_COLUMN: Final = re.compile(r"""(\w+)["`]? ?=""")
_LAST_USE_COLUMN: Final = re.compile(r"last_?(seen|login|sign_?in|used|activ|access|visit)", re.IGNORECASE)
_ROW_TIMESTAMP_COLUMN: Final = re.compile(r"updated_?at", re.IGNORECASE)
"""The column that ORMs add to every UPDATE."""


def assigned_columns(statement: str) -> set[str]:
    """Return the columns that an UPDATE sets, without the row's own timestamp. Any other statement has none."""
    assignments = _ASSIGNMENTS.match(statement)
    columns = _ASSIGNED_COLUMN.findall(assignments[1]) if assignments else ()
    return {name for name in columns if not _ROW_TIMESTAMP_COLUMN.fullmatch(name)}


def is_bookkeeping(write: Call, profile: RequestProfile) -> bool:
    """Return whether the table, the path or the columns of a write suggest that it merely keeps a record of use."""
    columns = assigned_columns(write.statement)
    if columns and all(map(_LAST_USE_COLUMN.match, columns)):
        return True
    # The words of the request's own name are its purpose: `POST /sessions` must store a session.
    return not (BOOKKEEPING_WORDS - set(words_of(profile.name))).isdisjoint(words_of(write.name))


def is_live_notification(write: Call) -> bool:
    """Return whether a write is a message that only the present subscribers get, so that it may always be lost."""
    return write.protocol is CallProtocol.REDIS and write.name.upper().endswith("PUBLISH")


def essential_writes(profile: RequestProfile, profiles: Iterable[RequestProfile]) -> list[UsualWrite]:
    """Return the writes of a request's usual effect that could be its purpose. `profiles` are those of all requests."""
    readers = [other for other in profiles if not other.writes]
    writes = [
        write
        for write in profile.effect
        if _shows_purpose(write.example, profile)
        and not is_bookkeeping(write.example, profile)
        and not any(reader.distinct_call(write.example) for reader in readers)
    ]
    # Beside any other store, Redis is taken to be a cache, unless it gets a job.
    stores = {write.example.protocol for write in profile.effect if surely_writes(write.example, profile)}
    if stores != {CallProtocol.REDIS}:
        return [each for each in writes if each.example.protocol is not CallProtocol.REDIS or each.example.is_message]
    return writes


def _shows_purpose(write: Call, profile: RequestProfile) -> bool:
    if not surely_writes(write, profile) or is_live_notification(write):
        return False
    if profile.is_batch_job:  # A batch job may only read and report, so the call must show that it stores data.
        return traits_of(write.protocol).is_database or write.is_message or write.status == HTTPStatus.CREATED
    if write.protocol is CallProtocol.REDIS and not write.is_message:
        is_stored = write.name.upper() in _REDIS_STORING_COMMANDS or profile.outcome.status == HTTPStatus.CREATED
        return profile.writes and is_stored
    return profile.writes
