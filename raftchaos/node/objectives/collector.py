"""The collector, which runs a reader for each objective that the replicated state assigns to this peer."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Final
from weakref import WeakValueDictionary

from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus, QueryCheck, QueryProblem
from raftchaos.analytics.results.resources import SeriesValue
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.system.clock import Backoff
from raftchaos.node.context import PeerContext
from raftchaos.node.objectives.access import AccessReporter, active_objectives
from raftchaos.node.objectives.analyst_input import AnalystInput
from raftchaos.node.objectives.cluster_check import ClusterQueryChecker
from raftchaos.node.objectives.query_check import query_parameters, read_values
from raftchaos.node.objectives.reader import ObjectiveReader
from raftchaos.node.wakeups import wait_for_state, watch_state
from raftchaos.probes.runtime.query_process import MAX_OPEN_QUERIES_PER_SERVER, MAX_QUERIES_PER_SECOND, QueryProcess

log = logging.getLogger(__name__)

_TICK_SECONDS: Final = 1.0
_POLL_INTERVAL_SECONDS: Final = 15.0
_MAX_POLLS_PER_SECOND: Final = MAX_QUERIES_PER_SECOND / 4
"""A poll takes two queries, so this leaves half of the rate to histories, checks and reports."""
_MAX_HISTORIES_PER_SERVER: Final = MAX_OPEN_QUERIES_PER_SERVER // 2
"""The other queries that may be open are left to new readings, so that a takeover delays no breach."""
_MAX_HISTORY_RETRY_SECONDS: Final = 300.0

_LOADING: Final = CollectionState(CollectionStatus.LOADING)
_UNASSIGNED: Final = CollectionState(CollectionStatus.UNASSIGNED, "no node is available; see `raftchaos status`")
_SUSPENDED: Final = CollectionState(
    CollectionStatus.SUSPENDED, "the token that added it was revoked; add it again to resume it"
)


@dataclass
class _Collection:
    """The work for one revision of an objective and one analyst process."""

    revision: int
    analyst_restarts: int
    reader: ObjectiveReader | None = None
    tasks: list[asyncio.Task[None]] = field(default_factory=list)
    failure: CollectionState | None = None
    """The state while the reader cannot work."""

    @property
    def state(self) -> CollectionState:
        return self.failure or (self.reader.state if self.reader else _LOADING)


class Collector:
    """Fetches the readings of this peer's objectives for its analyst, and tries the queries of new objectives."""

    def __init__(self, peer: PeerContext, queries: QueryProcess, analyst: AnalystProcess) -> None:
        self._peer = peer
        self._queries = queries
        self._analyst = analyst
        self._analyst_input = AnalystInput(peer, analyst)
        self._checker = ClusterQueryChecker(peer, queries)
        self._access_reporter = AccessReporter(peer, queries, self._checker, self._series_count)
        self._collections: dict[str, _Collection] = {}
        self._history_slots: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def check(self, source: PrometheusSource, objective_limits: Mapping[str, float]) -> QueryCheck:
        """Try a query on a node that has access to its server, within `limits.QUERY_CHECK_TIMEOUT` seconds."""
        return await self._checker.check(source, objective_limits)

    async def read_values(self, source: PrometheusSource) -> tuple[SeriesValue, ...] | QueryProblem:
        """Run a query on this peer, and return its present, finite values."""
        return await read_values(self._queries, source)

    def states(self) -> dict[str, CollectionState]:
        """Return the states of this peer's objectives, and of those that no peer collects, by name."""
        states = uncollected_states(self._peer.state)
        for name, stored in self._peer.state.objectives.items():
            if name not in states and stored.node == self._peer.name:
                collection = self._current_collection(stored)
                states[name] = _LOADING if collection is None else collection.state
        return states

    async def run(self) -> None:
        """Follow the assignment until cancelled."""
        changed = watch_state(self._peer, lambda state: state.objectives)
        async with asyncio.TaskGroup() as group:
            for component in (self._analyst_input, self._checker, self._access_reporter):
                group.create_task(component.run())
            while True:
                self._reconcile(group)
                await wait_for_state(changed, lambda: self._peer.state.objectives)
                await asyncio.sleep(_TICK_SECONDS)

    def _reconcile(self, group: asyncio.TaskGroup) -> None:
        assigned = {stored.name: stored for stored in active_objectives(self._peer) if stored.node == self._peer.name}
        self._analyst_input.objectives = tuple(stored.objective for stored in assigned.values())
        for name in list(self._collections):
            if name not in assigned or self._current_collection(assigned[name]) is None:
                for task in self._collections.pop(name).tasks:
                    task.cancel()
        for name, stored in assigned.items():
            if name not in self._collections:
                self._collections[name] = self._start(stored, group)

    def _current_collection(self, stored: StoredObjective) -> _Collection | None:
        """Return an objective's collection, unless the query has changed or the analyst has lost the readings."""
        collection = self._collections.get(stored.name)
        if collection is None or collection.revision != stored.revision:
            return None
        return collection if collection.analyst_restarts == self._analyst.restarts else None

    def _start(self, stored: StoredObjective, group: asyncio.TaskGroup) -> _Collection:
        collection = _Collection(stored.revision, self._analyst.restarts)
        parameters = query_parameters(stored.source)
        if isinstance(parameters, QueryProblem):
            collection.failure = parameters.state
            return collection
        reader = ObjectiveReader(
            stored.name,
            parameters,
            self._queries,
            deliver=self._analyst_input.deliver,
            free_capacity=self._free_capacity,
            current_limits=lambda: self._limits_of(stored.name),
        )
        collection.reader = reader
        collection.tasks = [
            group.create_task(self._keep_polling(stored.name, collection, reader)),
            group.create_task(self._keep_history(stored, collection, reader)),
        ]
        return collection

    async def _keep_polling(self, name: str, collection: _Collection, reader: ObjectiveReader) -> None:
        while True:
            await _attempt(name, collection, reader.poll)
            await asyncio.sleep(max(_POLL_INTERVAL_SECONDS, len(self._collections) / _MAX_POLLS_PER_SECOND))

    async def _keep_history(self, stored: StoredObjective, collection: _Collection, reader: ObjectiveReader) -> None:
        slots = self._history_slots.setdefault(stored.source.url, asyncio.Semaphore(_MAX_HISTORIES_PER_SERVER))
        backoff = Backoff(_POLL_INTERVAL_SECONDS, _MAX_HISTORY_RETRY_SECONDS)
        while True:
            await reader.needs_history.wait()
            async with slots:
                await _attempt(stored.name, collection, reader.load_history)
            if not reader.needs_history.is_set():
                backoff.reset()
            await asyncio.sleep(backoff.next())

    def _series_count(self, stored: StoredObjective) -> int | None:
        collection = self._current_collection(stored)
        return collection.reader.series_count if collection and collection.reader else None

    def _limits_of(self, name: str) -> Mapping[str, float]:
        stored = self._peer.state.objectives.get(name)
        return {} if stored is None else stored.objective.limits

    def _free_capacity(self) -> int:
        readers = [collection.reader for collection in self._collections.values() if collection.reader]
        return limits.MAX_PEER_SERIES - sum(reader.used_capacity for reader in readers)


def uncollected_states(state: ClusterState) -> dict[str, CollectionState]:
    """Return the states of the objectives that are suspended or unassigned, by name."""
    states = {}
    for name, stored in state.objectives.items():
        if stored.is_suspended(state.access):
            states[name] = _SUSPENDED
        elif stored.node is None:
            states[name] = _UNASSIGNED
    return states


async def _attempt(name: str, collection: _Collection, read: Callable[[], Awaitable[None]]) -> None:
    """Let a reader work, and make its objective unknown if that fails."""
    previous_status = collection.state.status
    try:
        await read()
        collection.failure = None
    except RaftchaosError as error:
        collection.failure = CollectionState(CollectionStatus.LOADING, error.message)
    except Exception:  # What a server returns must not be able to stop one peer after the other.
        log.exception("the objective %s could not be read", name)
        collection.failure = CollectionState(CollectionStatus.INVALID, "an internal error; see the log of its node")
    state = collection.state
    if state.status is not previous_status and state.problem is not None:
        log.warning("the state of the objective %s is unknown: %s", name, state.problem)
