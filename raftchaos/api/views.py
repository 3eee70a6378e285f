"""The views of the API: pure functions from frozen values to the answers of `model.api`."""

from __future__ import annotations

import functools
from collections.abc import Iterator, Mapping
from typing import TypedDict

from msgspec.structs import asdict

from raftchaos._version import VERSION
from raftchaos.core.answers import listing
from raftchaos.core.counting import counted, nodes_of
from raftchaos.core.interfaces import ReplicaStatus
from raftchaos.core.measures.health import SICK
from raftchaos.core.service_records import ProxyRecord
from raftchaos.core.services import PeerServices, no_quorum_hint, no_quorum_message
from raftchaos.core.state import ClusterState
from raftchaos.model.api.analytics import HealthScore
from raftchaos.model.api.cluster import HaltView, NodeCounts, NodeView, Notices, Status
from raftchaos.model.api.faults import FaultTypeView, ProxyView
from raftchaos.model.faults import FAULTS
from raftchaos.model.nodes import Node, NodeStatus
from raftchaos.model.schemas import schema_of


def staleness(status: ReplicaStatus) -> str:
    """Why answers of this peer may be out of date; empty if there is no sign of it."""
    if not status.quorum.has_quorum or status.leader is None:
        message = no_quorum_message(status)
        return f"{message}; {no_quorum_hint(status)}" if status.quorum.recovering else message
    if not status.ready:
        return "this peer has not caught up with the cluster yet"
    return ""


class EnvelopeFields(TypedDict, total=False):
    """The keyword arguments with which an `Answer` says which state it shows."""

    index: int
    stale: bool
    stale_reason: str


def envelope(index: int, stale_reason: str) -> EnvelopeFields:
    """The fields that every answer to a read has."""
    return {"index": index, "stale": bool(stale_reason), "stale_reason": stale_reason}


def status_view(services: PeerServices, envelope_fields: EnvelopeFields) -> Status:
    """The peer and the cluster at a glance."""
    replica, state, health = services.status(), services.state, services.health()
    score = services.health_score(unexplained=True)  # what an experiment did speaks against no other
    local = [halt for halt in services.local_halts() if halt.id not in state.halts]
    halts = sorted([*state.halts.values(), *local], key=lambda halt: (halt.wall_ms, halt.id))
    node = state.nodes.get(services.name)
    faulty = sorted(nodes_of(counted(state)))
    return Status(
        name=services.name,
        version=VERSION,
        cluster=services.cluster,
        insecure=services.insecure,
        api_address=node.api_address if node is not None else "",
        role=replica.role,
        leader=replica.leader or "",
        term=replica.term,
        quorum=replica.quorum,
        observers=replica.observers,
        ready=health.ready,
        reasons=health.reasons,
        confirmed_ms=int(services.confirmed * 1000),
        halted=bool(halts),
        halts=tuple(HaltView(halt.id, halt.reason, halt.origin, halt.wall_ms) for halt in halts),
        unsafe=tuple(_unsafe(state, replica, faulty, halted=bool(halts), score=score)),
        faulty=tuple(faulty),
        nodes=node_counts(state),
        tasks_unfinished=len(state.tasks),
        tasks_finished=len(state.finished),
        notices=Notices(len(state.notices), state.notices_dropped),
        active_faults=tuple(services.active_faults()),
        commit_index=replica.commit_index,
        last_term=replica.last_term,
        last_index=replica.last_index,
        state_hash=services.state_hash(),
        **envelope_fields,
    )


def _unsafe(
    state: ClusterState, replica: ReplicaStatus, faulty: list[str], *, halted: bool, score: HealthScore | None
) -> Iterator[str]:
    """Why no experiment should begin now. `score` is the health of the asked node: nobody waits for the others."""
    quorum = replica.leader is not None and replica.quorum.has_quorum
    if not quorum:
        yield "there is no quorum"
    elif not replica.ready:
        yield "this peer has not caught up with the cluster yet"
    if halted:
        yield "a halt is in force"
    if quorum:  # without one the rest is past: every fault ends by itself
        yield from _busy(state, faulty)
    if score is not None and score.score is not None and score.score < SICK:
        yield f"the health of {score.target} is {score.score:.0f} of 100"


def _busy(state: ClusterState, faulty: list[str]) -> Iterator[str]:
    """What happens in the cluster already."""
    failed = sorted(name for name, node in state.nodes.items() if node.status is NodeStatus.FAILED)
    if failed:
        yield f"failed: {listing(failed)}"
    if state.tasks:
        yield f"{len(state.tasks)} experiment{' is' if len(state.tasks) == 1 else 's are'} under way"
    if faulty:
        yield f"faults are active at {listing(faulty)}"


def node_counts(state: ClusterState) -> NodeCounts:
    """How many nodes there are of each status."""
    of = [node.status for node in state.nodes.values()]
    drained = sum(node.drained for node in state.nodes.values())
    return NodeCounts(len(of), drained, *map(of.count, (NodeStatus.ACTIVE, NodeStatus.DEGRADED, NodeStatus.FAILED)))


def nodes_view(services: PeerServices, state: ClusterState) -> tuple[NodeView, ...]:
    """All nodes by name."""
    replica, behind = services.status(), services.behind()
    live: dict[str, list[str]] = {}
    for key in sorted(state.runs):
        if state.runs[key].live:
            live.setdefault(state.runs[key].node, []).append(str(key))
    return tuple(
        _node_view(node, live.get(name, []), replica, behind, {}) for name, node in sorted(state.nodes.items())
    )


def node_view(services: PeerServices, state: ClusterState, node: Node, envelope_fields: EnvelopeFields) -> NodeView:
    """A node, its part in the cluster and its live runs."""
    live = [str(key) for key in sorted(key for key, run in state.runs.items() if run.node == node.name and run.live)]
    return _node_view(node, live, services.status(), services.behind(), envelope_fields)


def _node_view(
    node: Node, live: list[str], replica: ReplicaStatus, behind: Mapping[str, int], envelope_fields: EnvelopeFields
) -> NodeView:
    name, quorum, observes = node.name, replica.quorum, node.name in replica.observers
    known = {field: value for field, value in asdict(node).items() if field != "troubles"}  # which verdicts tell
    return NodeView(
        **known,
        role="voter" if name in quorum.voters else "observer" if observes else "",
        leader=name == replica.leader,
        voter=name in quorum.voters,
        # An observer is connected only to the leader, which marks it as failed when it is silent.
        reachable=node.status is not NodeStatus.FAILED if observes else name in quorum.reachable,
        behind=0 if name == replica.leader else behind.get(name),
        live_runs=tuple(live),
        **envelope_fields,
    )


def proxy_view(node: str, proxy: ProxyRecord, envelope_fields: EnvelopeFields) -> ProxyView:
    """A proxy of the node, with its counters."""
    more = proxy.certificate, proxy.own_certificate, proxy.cluster, proxy.part_of, proxy.problems
    return ProxyView(
        node, proxy.name, proxy.listen, proxy.upstream, proxy.stats, *more, bool(proxy.called), **envelope_fields
    )


@functools.cache
def fault_types() -> tuple[FaultTypeView, ...]:
    """The types of fault, with the JSON schemas of their parameters."""
    return tuple(
        FaultTypeView(
            type=fault.type,
            kind=fault.kind,
            summary=fault.summary,
            needs=fault.needs,
            protocol=fault.protocol,
            revert_seconds=fault.revert_seconds,
            parameters=schema_of(fault.parameters),
        )
        for fault in FAULTS.values()
    )
