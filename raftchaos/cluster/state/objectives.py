"""The objectives in the replicated state, and their division among the nodes.

The state holds no readings, since Prometheus keeps the history. A *candidate* of an objective is a node that has
reported that it can run the query: it has the secrets, and reaches the address.

Nodes report their own access, since nobody else knows their secrets and routes.

The division is part of the state. Computed from the nodes alone, it would move unrelated objectives whenever a node or
a number of series changes, and each move costs a history and a fit. It is updated in the command that fails a node, so
a takeover needs no further proposal.

A suspension is derived from the owner's token, so a revocation and a restored backup need no rules of their own.
"""

from collections.abc import Mapping, Sequence, Set
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.analytics.spec.objective import Objective, PrometheusSource
from raftchaos.cluster.state.access import Access
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.common import limits
from raftchaos.common.identity.callers import Caller
from raftchaos.common.records.record import Count, Record, pack

MAX_CANDIDATES: Final = 8
"""This bounds both the size of the state and the number of nodes that test their access to one Prometheus."""
_MIN_GAIN_PERCENT: Final = 10
"""By how much the receiving node must stay below the load of the giving one. A move costs a new history and fit."""
_OVERHEAD_BYTES: Final = 256
"""The space for the field names, the numbers and the token's ID of a stored objective."""


class ObjectiveAccess(Record, frozen=True):
    """A node's report of whether it can run the query of an objective."""

    name: str
    revision: Count
    can_query: bool
    series_count: Count | None = None
    """The number of series that the query has returned, if the node knows it."""


class StoredObjective(Record, frozen=True, kw_only=True):
    """An objective in PromQL, with its owner and the node that analyzes it."""

    objective: Objective
    revision: Count
    """The log index at which the source was last changed. Reports and readings of another revision do not apply."""
    group: str | None = None
    """The name of the set of objectives with which this one was applied, and is removed."""
    saved_by: str | None = None
    token_id: str | None = None
    """The ID of the API token with which the objective was saved, if any."""
    series_count: Count | None = None
    """The latest reported number of series."""
    candidates: tuple[str, ...] = ()
    """The sorted names of the candidates, which may have failed since their report."""
    node: str | None = None
    """The node that analyzes the objective. There is none if the token was revoked, or if no node is live."""

    def __post_init__(self) -> None:
        if not isinstance(self.objective.source, PrometheusSource):
            raise ValueError(f"the objective {self.name!r} has no query")

    @property
    def name(self) -> str:
        """The objective's name."""
        return self.objective.name

    @property
    def source(self) -> PrometheusSource:
        """The objective's query."""
        assert isinstance(self.objective.source, PrometheusSource)
        return self.objective.source

    @property
    def weight(self) -> int:
        """The load that the objective puts on its node, in series."""
        return self.series_count or 1

    @property
    def max_bytes(self) -> int:
        """The worst-case size in a snapshot, whichever nodes report their access."""
        node_name_bytes = (MAX_CANDIDATES + 1) * (limits.MAX_NAME_LENGTH + 2)
        return _OVERHEAD_BYTES + len(pack((self.objective, self.group, self.saved_by))) + node_name_bytes

    def owned_by(self, caller: Caller | None) -> StoredObjective:
        """Return a copy whose owner is this caller."""
        if caller is None:
            return replace(self, saved_by=None, token_id=None)
        return replace(self, saved_by=caller.name, token_id=caller.token or None)

    def is_suspended(self, access: Access) -> bool:
        """Return whether the owner's token no longer exists, so that the query must not run. Its expiry is harmless."""
        return self.token_id is not None and self.token_id not in access.tokens

    def live_candidates(self, nodes: Mapping[str, Node]) -> list[str]:
        """Return the candidates that could take over now."""
        return [name for name in self.candidates if name in nodes and is_live(nodes[name])]

    def accepts_report_from(self, node: str, nodes: Mapping[str, Node]) -> bool:
        """Return whether a node is a candidate or could become one. Any other node need not test its access."""
        return node in self.candidates or len(self.live_candidates(nodes)) < MAX_CANDIDATES


def catalog_bytes(catalog: Catalog | None) -> int:
    """Return the size in a snapshot of the choices that are stored with a group, and of the group's name."""
    return 0 if catalog is None or catalog == Catalog() else limits.MAX_NAME_LENGTH + 2 + len(pack(catalog))


def is_live(node: Node) -> bool:
    """Return whether a node has started and has not failed. Draining concerns only faults."""
    return node.incarnation > 0 and node.status is not NodeStatus.FAILED


def assign(objectives: Sequence[StoredObjective], live_nodes: Set[str]) -> dict[str, str]:
    """Return the node of each objective by name, balanced by the number of series. It is empty without live nodes.

    An objective stays where it is if it can. The others go to their least loaded candidate, the largest first (Graham's
    LPT rule, 1969). A local search then moves objectives for as long as that clearly improves the balance.

    An objective without a live candidate gets a node as well, which keeps trying and reports the objective as unknown.
    So nothing moves for as long as Prometheus is down.
    """
    if not live_nodes:
        return {}
    largest_first = sorted(objectives, key=lambda stored: (-stored.weight, stored.name))
    live_candidates = {stored.name: live_nodes & set(stored.candidates) for stored in objectives}
    loads = dict.fromkeys(live_nodes, 0)
    assignment: dict[str, str] = {}

    def least_loaded(nodes: Set[str]) -> str:
        return min(nodes, key=lambda node: (loads[node], node))

    def place(stored: StoredObjective, node: str) -> None:
        if stored.name in assignment:
            loads[assignment[stored.name]] -= stored.weight
        assignment[stored.name] = node
        loads[node] += stored.weight

    for stored in largest_first:
        if stored.node is not None and stored.node in (live_candidates[stored.name] or live_nodes):
            place(stored, stored.node)
    for stored in largest_first:
        if stored.name not in assignment:
            place(stored, least_loaded(live_candidates[stored.name] or live_nodes))

    # Each move lowers the sum of the squared loads, so the search ends.
    movable = [stored for stored in largest_first if live_candidates[stored.name]]
    has_moved = True
    while has_moved:
        has_moved = False
        for stored in movable:
            target = least_loaded(live_candidates[stored.name])
            if 100 * (loads[target] + stored.weight) <= (100 - _MIN_GAIN_PERCENT) * loads[assignment[stored.name]]:
                place(stored, target)
                has_moved = True
    return assignment
