"""The snapshot format: encodes the replicated state as bytes, and validates it when decoding.

The encoding is canonical: equal states give equal bytes on every peer. Peers can therefore compare their states by
hashing the bytes. Collections are sorted by key unless their order has a meaning.
"""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta, Struct, field

from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.cluster.state import task_summary
from raftchaos.cluster.state.access import Access, ApiToken, JoinToken, NodeIdentity, TrustedAuthority
from raftchaos.cluster.state.autopilot import AutopilotState
from raftchaos.cluster.state.cells import StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState, HaltRecord
from raftchaos.cluster.state.damage import Dismissal, StoredDamage
from raftchaos.cluster.state.dedup import CachedResult, ResultCache
from raftchaos.cluster.state.host_settings import HostSettings
from raftchaos.cluster.state.notices import Notice
from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.cluster.state.open_warnings import OpenWarning
from raftchaos.cluster.state.problems import BrokenService, Suspension
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.runs import Run, UnrevertedRun
from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.cluster.state.suite_runs import SuiteRun
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine.invariants import check_integrity
from raftchaos.common import limits
from raftchaos.common.errors import UnsupportedFormat
from raftchaos.common.records import migrations
from raftchaos.common.records.formats import EARLIER_BUILD_HINT, UPGRADE_HINT
from raftchaos.common.records.record import Count, Record
from raftchaos.common.records.record import pack as pack_record
from raftchaos.common.records.record import unpack as unpack_record
from raftchaos.experiments.schedules import Freeze, Schedule
from raftchaos.experiments.suites import SavedSuite

MAGIC: Final = "raftchaos-state"
VERSION: Final = 19
"""The format version of snapshots; see `raftchaos.common.records.formats` for when to increment it."""

_Counts = dict[str, Count]
_CachedResults = Annotated[tuple[CachedResult, ...], Meta(max_length=limits.MAX_DEDUP_REQUESTS)]


class Snapshot(NamedTuple):
    """A state, together with its log index and the cached results of recent requests."""

    applied_index: int
    state: ClusterState
    requests: ResultCache
    last_audited_index: int = 0
    """The log index of the newest audit record."""
    wall_ms: int = 0
    """The timestamp of the newest log entry, in milliseconds since the Unix epoch."""


class _Header(Struct, frozen=True, array_like=True):
    """The first fields of a snapshot, which are the same in all releases."""

    magic: str
    version: int


class _StoredAccess(Record, frozen=True):
    """The stored layout of `Access`, the access control state."""

    tokens: tuple[ApiToken, ...]
    join_tokens: tuple[JoinToken, ...]
    authorities: tuple[TrustedAuthority, ...]
    signer: str
    """The fingerprint of the CA that signs new certificates."""
    identities: tuple[NodeIdentity, ...]
    revoked_directories: _Counts
    """The data directory IDs of removed nodes, each with the log index of the removal."""


class _StoredSnapshot(Record, frozen=True, array_like=True):
    """The stored layout of a snapshot.

    Most dicts of `ClusterState` are stored as tuples of their values, since each value contains its own key.
    """

    magic: str
    version: int
    applied_index: Count
    """The log index of the last applied entry."""
    term: Count
    leader: str
    leader_ms: Count
    """The time at which the leader announced its election in the log."""
    nodes: tuple[Node, ...]
    tasks: tuple[Task, ...]
    runs: tuple[Run, ...]
    unreverted: tuple[UnrevertedRun, ...]
    """The runs that have ended without a confirmed revert."""
    finished: tuple[bytes, ...]
    """The encoded summaries of the finished tasks."""
    retired_task_hashes: bytes
    """The concatenated ID hashes of old tasks whose summaries were evicted from `finished`."""
    halts: tuple[HaltRecord, ...]
    lifted_halts: tuple[str, ...]
    """The IDs of recently lifted halts."""
    outcome_counts: _Counts
    """The number of finished tasks by outcome and coordination mode."""
    older_results: _CachedResults
    """The older of the two generations of `ResultCache`, which holds the results of recent requests."""
    younger_results: _CachedResults
    """The younger generation of `ResultCache`."""
    access: _StoredAccess
    notices: tuple[Notice, ...]
    """The notifications that have not been delivered yet."""
    notices_dropped: Count
    last_audited_index: Count
    """The log index of the newest audit record."""
    wall_ms: Count = 0
    schedules: tuple[Schedule, ...] = ()
    freezes: tuple[Freeze, ...] = ()
    objectives: tuple[StoredObjective, ...] = ()
    task_revisions: _Counts = field(default_factory=dict)
    autopilot: AutopilotState = field(default_factory=AutopilotState)
    cells: tuple[StoredCell, ...] = ()
    catalogs: dict[str, Catalog] = field(default_factory=dict)
    damage: tuple[StoredDamage, ...] = ()
    suites: tuple[SavedSuite, ...] = ()
    suite_runs: tuple[SuiteRun, ...] = ()
    finished_suite_runs: tuple[SuiteRun, ...] = ()
    judged_cells: tuple[tuple[str, bytes], ...] = ()
    open_warnings: tuple[OpenWarning, ...] = ()
    host_settings: tuple[HostSettings, ...] = ()
    seen_services: tuple[SeenService, ...] = ()
    suspensions: tuple[Suspension, ...] = ()
    broken_services: tuple[BrokenService, ...] = ()
    announced_problems: tuple[str, ...] = ()
    dismissals: tuple[Dismissal, ...] = ()


def pack(snapshot: Snapshot) -> bytes:
    """Return the canonical encoding of a snapshot."""
    state = snapshot.state
    access = snapshot.state.access
    older, younger = snapshot.requests.generations()
    return pack_record(
        _StoredSnapshot(
            magic=MAGIC,
            version=VERSION,
            applied_index=snapshot.applied_index,
            term=state.term,
            leader=state.leader,
            leader_ms=state.leader_ms,
            nodes=_values_sorted_by_key(state.nodes),
            tasks=_values_sorted_by_key(state.tasks),
            runs=_values_sorted_by_key(state.runs),
            unreverted=_values_sorted_by_key(state.unreverted_runs),
            finished=tuple(state.finished_tasks.values()),
            retired_task_hashes=b"".join(state.retired_task_hashes),
            halts=_values_sorted_by_key(state.halts),
            lifted_halts=tuple(state.lifted_halts),
            outcome_counts=state.outcome_counts,
            older_results=tuple(older),
            younger_results=tuple(younger),
            access=_StoredAccess(
                tokens=_values_sorted_by_key(access.tokens),
                join_tokens=_values_sorted_by_key(access.join_tokens),
                authorities=tuple(access.authorities.values()),
                signer=access.signer,
                identities=_values_sorted_by_key(access.identities),
                revoked_directories=access.revoked_directories,
            ),
            notices=tuple(state.notices.values()),
            notices_dropped=state.notices_dropped,
            open_warnings=_values_sorted_by_key(state.open_warnings),
            suspensions=_values_sorted_by_key(state.suspensions),
            broken_services=_values_sorted_by_key(state.broken_services),
            announced_problems=tuple(sorted(state.announced_problems)),
            last_audited_index=snapshot.last_audited_index,
            wall_ms=snapshot.wall_ms,
            schedules=_values_sorted_by_key(state.schedules),
            freezes=_values_sorted_by_key(state.freezes),
            objectives=_values_sorted_by_key(state.objectives),
            catalogs=state.catalogs,
            task_revisions=state.task_revisions,
            autopilot=state.autopilot,
            cells=tuple(state.cells.values()),
            damage=_values_sorted_by_key(state.damage),
            dismissals=_values_sorted_by_key(state.dismissals),
            suites=_values_sorted_by_key(state.suites),
            suite_runs=tuple(state.suite_runs.values()),
            finished_suite_runs=tuple(state.finished_suite_runs.values()),
            judged_cells=tuple(state.judged_cells.items()),
            seen_services=_values_sorted_by_key(state.seen_services),
            host_settings=tuple(state.host_settings.values()),
        )
    )


def hash_state(state: ClusterState) -> str:
    """Return the SHA-256 hash of a state's canonical encoding, in hexadecimal.

    Cached results are left out.
    """
    return hashlib.sha256(pack(Snapshot(0, state, ResultCache()))).hexdigest()


def unpack(data: bytes) -> Snapshot:
    """Decode and validate a snapshot.

    Raises:
        ValueError: If the bytes are damaged or inconsistent, or are not a snapshot.
        UnsupportedFormat: If the snapshot has another format version, and cannot be converted.
    """
    try:
        header = unpack_record(data, _Header)
    except ValueError as error:
        raise ValueError(f"not a raftchaos snapshot: {error}") from None
    if header.magic != MAGIC:
        raise ValueError("not a raftchaos snapshot")
    if migrations.can_migrate("snapshot", header.version, VERSION):
        data = migrations.migrate("snapshot", header.version, VERSION, data)
    elif header.version != VERSION:
        raise UnsupportedFormat(
            f"cannot read a snapshot of version {header.version}: this release knows version {VERSION}",
            hint=UPGRADE_HINT if header.version > VERSION else EARLIER_BUILD_HINT,
        )
    try:
        snapshot = _from_stored(unpack_record(data, _StoredSnapshot))
    except ValueError as error:
        if header.version != VERSION:  # A release may have kept tasks of a development build, which no longer fit.
            message = f"cannot convert a snapshot of version {header.version}: {error}"
            raise UnsupportedFormat(message, hint=EARLIER_BUILD_HINT) from None
        raise ValueError(f"the snapshot is damaged: {error}") from None
    violations = check_integrity(snapshot.state)
    if violations:
        raise ValueError(f"the snapshot is inconsistent: {violations[0]}")
    return snapshot


def _from_stored(stored: _StoredSnapshot) -> Snapshot:
    hash_bytes = task_summary.HASH_BYTES
    if len(stored.retired_task_hashes) % hash_bytes:
        raise ValueError("the list of evicted task hashes is truncated")
    hashes = (
        stored.retired_task_hashes[offset : offset + hash_bytes]
        for offset in range(0, len(stored.retired_task_hashes), hash_bytes)
    )
    finished_tasks = {task_summary.decode_summary(data).id: data for data in stored.finished}
    if len(finished_tasks) != len(stored.finished):
        raise ValueError("a finished task occurs twice")
    for _, result in stored.older_results + stored.younger_results:
        # This raises `ValueError` if a cached result is damaged.
        unpack_record(result, dict)
    state = ClusterState(
        nodes=_index_by("name", stored.nodes),
        tasks=_index_by("id", stored.tasks),
        runs=_index_by("id", stored.runs),
        unreverted_runs=_index_by("id", stored.unreverted),
        finished_tasks=finished_tasks,
        retired_task_hashes=dict.fromkeys(hashes),
        halts=_index_by("id", stored.halts),
        lifted_halts=dict.fromkeys(stored.lifted_halts),
        term=stored.term,
        leader=stored.leader,
        leader_ms=stored.leader_ms,
        outcome_counts=stored.outcome_counts,
        access=Access(
            tokens=_index_by("id", stored.access.tokens),
            join_tokens=_index_by("id", stored.access.join_tokens),
            authorities=_index_by("fingerprint", stored.access.authorities),
            signer=stored.access.signer,
            identities=_index_by("name", stored.access.identities),
            revoked_directories=stored.access.revoked_directories,
        ),
        notices=_index_by("id", stored.notices),
        notices_dropped=stored.notices_dropped,
        open_warnings=_index_by("key", stored.open_warnings),
        suspensions=_index_by("key", stored.suspensions),
        broken_services=_index_by("service_key", stored.broken_services),
        announced_problems=dict.fromkeys(stored.announced_problems),
        schedules=_index_by("name", stored.schedules),
        freezes=_index_by("id", stored.freezes),
        objectives=_index_by("name", stored.objectives),
        catalogs=stored.catalogs,
        task_revisions=stored.task_revisions,
        autopilot=stored.autopilot,
        cells=_index_by("key", stored.cells),
        damage=_index_by("key", stored.damage),
        dismissals=_index_by("key", stored.dismissals),
        suites=_index_by("name", stored.suites),
        suite_runs=_index_by("id", stored.suite_runs),
        finished_suite_runs=_index_by("id", stored.finished_suite_runs),
        judged_cells=dict(stored.judged_cells),
        seen_services=_index_by("name", stored.seen_services),
        host_settings=_index_by("name", stored.host_settings),
    )
    requests = ResultCache(stored.older_results, stored.younger_results)
    return Snapshot(stored.applied_index, state, requests, stored.last_audited_index, stored.wall_ms)


def _values_sorted_by_key(table: Mapping[Any, Any]) -> tuple[Any, ...]:
    return tuple(table[key] for key in sorted(table))


def _index_by(field_name: str, records: Iterable[Any]) -> dict[Any, Any]:
    """Index records by one of their fields, and raise `ValueError` for a duplicate."""
    index: dict[Any, Any] = {}
    for record in records:
        if index.setdefault(getattr(record, field_name), record) is not record:
            raise ValueError(f"the {field_name} {getattr(record, field_name)!r} occurs twice")
    return index
