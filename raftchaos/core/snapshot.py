"""The replicated state as bytes, and back.

Canonical: equal states give equal bytes on every peer (sorted if the order means nothing, else kept), so that their
hash shows whether replicas agree. `unpack` checks everything.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta, Struct

from raftchaos import limits
from raftchaos.core import history
from raftchaos.core.access import Access, ApiToken, JoinToken, NodeIdentity, TrustedAuthority
from raftchaos.core.invariants import belongs
from raftchaos.core.notices import Notice
from raftchaos.core.request_window import Pair, RequestWindow
from raftchaos.core.state import ClusterState, HaltRecord
from raftchaos.errors import UnsupportedFormat
from raftchaos.model.nodes import Node
from raftchaos.model.runs import Run
from raftchaos.model.schedules import Freeze, Schedule
from raftchaos.model.tasks import Task
from raftchaos.records.formats import EARLIER_BUILD_HINT, UPGRADE_HINT
from raftchaos.records.record import Count, Record
from raftchaos.records.record import pack as pack_record
from raftchaos.records.record import unpack as unpack_record

MAGIC: Final = "raftchaos-state"
VERSION: Final = 2
"""The format version of snapshots; see `raftchaos.records.formats` for when to raise it."""
_HASH: Final = 8  # bytes of the hash of a task's id

_Counts = dict[str, Count]
_Pairs = Annotated[tuple[Pair, ...], Meta(max_length=limits.REQUESTS_REMEMBERED)]


class Snapshot(NamedTuple):
    """A state, the requests that led to it, and the index of the last of them."""

    applied: int
    state: ClusterState
    requests: RequestWindow
    audited: int = 0
    """Index of the newest record of the audit trail."""
    wall_ms: int = 0
    """The time in the log."""


class _Head(Struct, frozen=True, array_like=True):
    """The beginning of every snapshot, in all releases."""

    magic: str
    version: int


class _Access(Record, frozen=True):
    tokens: tuple[ApiToken, ...]
    joins: tuple[JoinToken, ...]
    authorities: tuple[TrustedAuthority, ...]
    signer: str
    identities: tuple[NodeIdentity, ...]
    revoked: _Counts


class _Written(Record, frozen=True, array_like=True):
    """A snapshot as it is written: values without their keys, which they hold themselves."""

    magic: str
    version: int
    applied: Count
    term: Count
    leader: str
    leader_ms: Count
    nodes: tuple[Node, ...]
    tasks: tuple[Task, ...]
    runs: tuple[Run, ...]
    unreverted: tuple[Run, ...]
    finished: tuple[bytes, ...]
    forgotten: bytes
    halts: tuple[HaltRecord, ...]
    lifted: tuple[str, ...]
    completed: _Counts
    older: _Pairs
    younger: _Pairs
    access: _Access
    notices: tuple[Notice, ...]
    notices_dropped: Count
    audited: Count
    wall_ms: Count = 0
    schedules: tuple[Schedule, ...] = ()
    freezes: tuple[Freeze, ...] = ()


def pack(snapshot: Snapshot) -> bytes:
    """The canonical bytes of a snapshot."""
    state = snapshot.state
    access = snapshot.state.access
    older, younger = snapshot.requests.generations()
    return pack_record(
        _Written(
            magic=MAGIC,
            version=VERSION,
            applied=snapshot.applied,
            term=state.term,
            leader=state.leader,
            leader_ms=state.leader_ms,
            nodes=_sorted(state.nodes),
            tasks=_sorted(state.tasks),
            runs=_sorted(state.runs),
            unreverted=_sorted(state.unreverted),
            finished=tuple(state.finished.values()),
            forgotten=b"".join(state.forgotten),
            halts=_sorted(state.halts),
            lifted=tuple(state.lifted),
            completed=state.completed,
            older=tuple(older),
            younger=tuple(younger),
            access=_Access(
                _sorted(access.tokens),
                _sorted(access.joins),
                tuple(access.authorities.values()),
                access.signer,
                _sorted(access.identities),
                access.revoked,
            ),
            notices=tuple(state.notices.values()),
            notices_dropped=state.notices_dropped,
            audited=snapshot.audited,
            wall_ms=snapshot.wall_ms,
            schedules=_sorted(state.schedules),
            freezes=_sorted(state.freezes),
        )
    )


def unpack(data: bytes) -> Snapshot:
    """The snapshot in these bytes. Raises ValueError, with what was found, if they are invalid, and UnsupportedFormat
    for one of another version."""
    try:
        head = unpack_record(data, _Head)
    except ValueError as error:
        raise ValueError(f"not a snapshot of raftchaos: {error}") from None
    if head.magic != MAGIC:
        raise ValueError("not a snapshot of raftchaos")
    if head.version != VERSION:
        raise UnsupportedFormat(
            f"found a snapshot of version {head.version}, this release knows version {VERSION}",
            hint=UPGRADE_HINT if head.version > VERSION else EARLIER_BUILD_HINT,
        )
    try:
        snapshot = _believe(unpack_record(data, _Written))
    except ValueError as error:
        raise ValueError(f"the snapshot is damaged: {error}") from None
    wrong = belongs(snapshot.state)
    if wrong:
        raise ValueError(f"the snapshot contradicts itself: {wrong[0]}")
    return snapshot


def _believe(found: _Written) -> Snapshot:
    if len(found.forgotten) % _HASH:
        raise ValueError("the hashes of forgotten tasks are cut off")
    hashes = (found.forgotten[place : place + _HASH] for place in range(0, len(found.forgotten), _HASH))
    finished = {history.load(data).id: data for data in found.finished}
    if len(finished) != len(found.finished):
        raise ValueError("found a finished task twice")
    for _, result in found.older + found.younger:
        unpack_record(result, dict)
    state = ClusterState(
        nodes=_by("name", found.nodes),
        tasks=_by("id", found.tasks),
        runs=_by("id", found.runs),
        unreverted=_by("id", found.unreverted),
        finished=finished,
        forgotten=dict.fromkeys(hashes),
        halts=_by("id", found.halts),
        lifted=dict.fromkeys(found.lifted),
        term=found.term,
        leader=found.leader,
        leader_ms=found.leader_ms,
        completed=found.completed,
        access=Access(
            tokens=_by("id", found.access.tokens),
            joins=_by("id", found.access.joins),
            authorities=_by("fingerprint", found.access.authorities),
            signer=found.access.signer,
            identities=_by("name", found.access.identities),
            revoked=found.access.revoked,
        ),
        notices=_by("id", found.notices),
        notices_dropped=found.notices_dropped,
        schedules=_by("name", found.schedules),
        freezes=_by("id", found.freezes),
    )
    requests = RequestWindow(found.older, found.younger)
    return Snapshot(found.applied, state, requests, found.audited, found.wall_ms)


def _sorted(table: Mapping[Any, Any]) -> tuple[Any, ...]:
    return tuple(table[key] for key in sorted(table))


def _by(key: str, items: Iterable[Any]) -> dict[Any, Any]:
    found: dict[Any, Any] = {}
    for item in items:
        if found.setdefault(getattr(item, key), item) is not item:
            raise ValueError(f"found the {key} {getattr(item, key)!r} twice")
    return found
