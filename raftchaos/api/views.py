"""Conversion of the peer's state into the API's response types, without side effects."""

import functools
from collections.abc import Iterator, Mapping, Sequence
from typing import TypedDict

from msgspec.structs import replace

from raftchaos._version import VERSION
from raftchaos.analytics.health import MIN_HEALTHY_SCORE, SATURATED_SHARE
from raftchaos.analytics.results.recorded_metrics import metric_label
from raftchaos.analytics.results.views import UncheckedCause
from raftchaos.api.interface import PeerServices
from raftchaos.client.messages.autopilot import AutopilotView, MemberChangeView
from raftchaos.client.messages.cluster import (
    ClusterStatus,
    ExposedCaKey,
    HaltView,
    NodeCounts,
    NodeView,
    NotificationCounts,
)
from raftchaos.client.messages.faults import FaultTypeView, ProxyView
from raftchaos.client.messages.problems import ProblemView, UnfinishedSuiteRun
from raftchaos.client.next_limits import next_limits_note
from raftchaos.cluster.state.access import Access
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.ownership import all_schedules
from raftchaos.cluster.state.problems import WorkKind
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault, UnconfirmedStatus, left_behind, node_names
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.identity.certificates import load_certificates, remaining_cross_signings
from raftchaos.common.schema.json_schema import schema_of
from raftchaos.common.text import format_names
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.monitoring.problem_text import describe_problem, describe_remedy
from raftchaos.node.health.survey import Survey
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.raft.no_quorum import no_quorum_hint, no_quorum_message
from raftchaos.raft.replicated_log import ReplicaStatus
from raftchaos.suites.problems import find_problems


def staleness_reason(status: ReplicaStatus) -> str | None:
    """Return the reason why this peer's state may be out of date, or None if there is no sign of that."""
    if not status.quorum.has_quorum or status.leader is None:
        message = no_quorum_message(status)
        return f"{message}; {no_quorum_hint(status)}" if status.quorum.recovering else message
    if not status.ready:
        return "this peer has not caught up with the cluster yet"
    return None


class EnvelopeFields(TypedDict, total=False):
    """The metadata of a response: the Raft index of its data, and whether that data may be stale."""

    index: int
    stale: bool
    stale_reason: str


def envelope(index: int, stale_reason: str | None) -> EnvelopeFields:
    """Return the metadata of a response to a read: its Raft index and whether it may be stale."""
    return {"index": index, "stale": stale_reason is not None, "stale_reason": stale_reason or ""}


def status_view(services: PeerServices, survey: Survey, envelope_fields: EnvelopeFields, now_ms: int) -> ClusterStatus:
    """Return the status of this peer and its cluster, with the warnings and health scores of the survey."""
    replica = services.status()
    state = services.state
    health = services.health()
    local_halts = [halt for halt in services.local_halts() if halt.id not in state.halts]
    halts = sorted([*state.halts.values(), *local_halts], key=lambda halt: (halt.wall_ms, halt.id))
    node = state.nodes.get(services.name)
    faults = unconfirmed_faults(state)
    unsafe_reasons = list(_unsafe_reasons(state, replica, faults, survey, halted=bool(halts)))
    if health.is_expected_by_other_cluster:
        unsafe_reasons.append("another cluster takes this peer for one of its members")
    if services.state_difference is not None:
        unsafe_reasons.append(f"the replicated state differs at {format_names(services.state_difference.nodes)}")
    status = ClusterStatus(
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
        failed_observers=tuple(
            name for name in replica.observers if name in state.nodes and state.nodes[name].status is NodeStatus.FAILED
        ),
        autopilot=autopilot_view(state, {}),
        ready=health.ready,
        reasons=health.reasons,
        incompatible_voters=health.incompatible_voters,
        last_quorum_contact_ms=int(services.last_confirmed_at * 1000),
        halted=bool(halts),
        halts=tuple(HaltView(halt.id, halt.reason, halt.origin, halt.wall_ms) for halt in halts),
        unsafe_reasons=tuple(unsafe_reasons),
        nodes_with_faults=tuple(
            node_names(fault for fault in faults if fault.status is not UnconfirmedStatus.DISMISSED)
        ),
        unconfirmed_faults=faults,
        nodes=node_counts(state),
        tasks_unfinished=len(state.tasks),
        tasks_finished=len(state.finished_tasks),
        notifications=NotificationCounts(len(state.notices), state.notices_dropped),
        active_faults=tuple(services.active_faults()),
        commit_index=replica.commit_index,
        last_term=replica.last_term,
        last_index=replica.last_index,
        state_hash=services.state_hash(),
        state_difference=services.state_difference,
        exposed_ca_key=exposed_ca_key(state.access),
        problems=tuple(
            ProblemView(problem, describe_problem(problem), describe_remedy(problem))
            for problem in find_problems(state, now_ms)
        ),
        suite_runs=tuple(
            UnfinishedSuiteRun(run.id, run.name, waiting=run.began_ms is None) for run in state.suite_runs.values()
        ),
        suspended_suites=tuple(
            schedule.name for kind, schedule in all_schedules(state) if kind is WorkKind.SUITE and schedule.suspended
        ),
        warnings=survey.warnings,
        objectives=survey.objectives(state.objectives.values()),
        unchecked_nodes=survey.unchecked_nodes,
        report_ages=survey.report_ages,
        next_limits=survey.next_limits,
        nodes_without_traffic=tuple(sorted(answer.node for answer in survey.answers if not answer.has_traffic)),
        nodes_without_forecasts=tuple(
            sorted(answer.node for answer in survey.answers if not (answer.has_forecasts or answer.is_analyst_down))
        ),
        unknown_resources={
            answer.node: answer.unknown_resources for answer in survey.answers if answer.unknown_resources
        },
        health_scores={
            answer.node: answer.health_score for answer in survey.answers if answer.health_score is not None
        },
        **envelope_fields,
    )
    return replace(status, next_limits_note=next_limits_note(status))


def exposed_ca_key(access: Access) -> ExposedCaKey | None:
    """Return which removed node may have the key of a trusted CA, and whether a user has to act."""
    for authority in access.authorities.values():
        if authority.exposed_by is not None:
            is_rotating = len(access.authorities) > 1
            can_cross_sign = remaining_cross_signings(load_certificates(authority.certificate.encode())[0]) > 0
            return ExposedCaKey(authority.exposed_by, needs_rotation=not (is_rotating or can_cross_sign))
    return None


def _unsafe_reasons(
    state: ClusterState,
    replica: ReplicaStatus,
    faults: Sequence[UnconfirmedFault],
    survey: Survey,
    *,
    halted: bool,
) -> Iterator[str]:
    """Yield the reasons not to start an experiment now."""
    has_quorum = replica.leader is not None and replica.quorum.has_quorum
    if replica.quorum.disk_full:
        yield f"the disk is full at {format_names(replica.quorum.disk_full)}"
    if not has_quorum:
        if not replica.disk_full:
            yield "there is no quorum"
    elif not replica.ready:
        yield "this peer has not caught up with the cluster yet"
    if halted:
        yield "a halt is in force"
    # Without a quorum, nodes revert their faults but cannot record this in the replicated state. The state would then
    # list disruptions that have already ended.
    if has_quorum:
        yield from _ongoing_disruptions(state, replica.quorum.voters, faults)
    if nodes := node_names(left_behind(faults)):
        yield f"a revert is not confirmed at {format_names(nodes)}"
    yield from _service_problems(survey)
    yield from _saturated_hosts(survey)
    if has_quorum:  # Otherwise, the first reason already says that nodes are missing.
        yield from _unknown_conditions(survey)


def _service_problems(survey: Survey) -> Iterator[str]:
    """Yield descriptions of the nodes that have warnings about the next hour, or a low health score."""
    imminent = [warning for warning in survey.warnings if warning.is_imminent]
    if objectives := sorted({warning.objective for warning in imminent if warning.objective is not None}):
        yield f"objectives at risk: {format_names(objectives)}"
    warnings = [warning for warning in imminent if warning.objective is None]
    if warnings:
        nodes = format_names(sorted({warning.node for warning in warnings}))
        yield f"there is a warning at {nodes}" if len(warnings) == 1 else f"there are warnings at {nodes}"
    # The effects of one experiment must not count against the next.
    low_scores = {
        answer.node: (score, answer.fault_free_health_proxy)
        for answer in survey.answers
        if (score := answer.fault_free_health_score) is not None and score < MIN_HEALTHY_SCORE
    }
    if len(low_scores) == 1:
        ((name, (lowest, proxy)),) = low_scores.items()
        yield f"the health of {name} is {lowest:.0f} of 100" + (f" at proxy {proxy}" if proxy else "")
    elif low_scores:
        yield f"the health of {format_names(sorted(low_scores))} is below {MIN_HEALTHY_SCORE:g} of 100"


def _saturated_hosts(survey: Survey) -> Iterator[str]:
    """Yield a description of the hosts that have almost used up a resource before they could forecast it."""
    saturated = {answer.node: answer.saturated_resource for answer in survey.answers if answer.saturated_resource}
    if len(saturated) == 1:
        ((name, resource),) = saturated.items()
        yield f"the {metric_label(resource.metric)} at {name} is {resource.percent:.0f} %, and has no forecast yet"
    elif saturated:
        labels = format_names(sorted({metric_label(resource.metric) for resource in saturated.values()}))
        nodes = format_names(sorted(saturated))
        yield f"the {labels} at {nodes} is at least {100 * SATURATED_SHARE:.0f} %, and has no forecast yet"


def _unknown_conditions(survey: Survey) -> Iterator[str]:
    """Yield descriptions of the nodes and objectives that could have warnings, apart from failed nodes."""
    for cause, prefix in ((UncheckedCause.UNREACHABLE, "unreachable"), (UncheckedCause.ANALYST_DOWN, "no analytics")):
        if names := [unchecked.node for unchecked in survey.unchecked_nodes if unchecked.cause is cause]:
            yield f"{prefix}: {format_names(names)}"
    if names := [summary.name for summary in survey.unchecked_objectives]:
        yield f"unknown objectives: {format_names(names)}"


def _ongoing_disruptions(
    state: ClusterState, voters: Sequence[str], faults: Sequence[UnconfirmedFault]
) -> Iterator[str]:
    """Yield descriptions of the failed voters, unfinished experiments and active faults in the cluster.

    A failed observer is no disruption: the quorum does not need it, and an experiment that names it is refused.
    """
    failed_nodes = {name for name, node in state.nodes.items() if node.status is NodeStatus.FAILED}
    if failed_voters := sorted(failed_nodes.intersection(voters)):
        yield f"failed: {format_names(failed_voters)}"
    if state.tasks:
        subject = "1 experiment is" if len(state.tasks) == 1 else f"{len(state.tasks)} experiments are"
        yield f"{subject} under way"
    if nodes := node_names(fault for fault in faults if fault.status is UnconfirmedStatus.LIVE):
        yield f"faults are active at {format_names(nodes)}"


def autopilot_view(state: ClusterState, envelope_fields: EnvelopeFields) -> AutopilotView:
    """Return the autopilot's settings and its latest changes."""
    settings = state.autopilot.settings
    changes = [
        MemberChangeView(change.node, change.action, change.reason, change.wall_ms)
        for change in state.autopilot.changes
    ]
    return AutopilotView(
        enabled=settings.enabled,
        voters=settings.voters,
        remove_after_seconds=settings.remove_after_seconds,
        changes=tuple(changes),
        **envelope_fields,
    )


def node_counts(state: ClusterState) -> NodeCounts:
    """Return the number of nodes with each status."""
    statuses = [node.status for node in state.nodes.values()]
    return NodeCounts(
        total=len(statuses),
        drained=sum(node.drained for node in state.nodes.values()),
        active=statuses.count(NodeStatus.ACTIVE),
        degraded=statuses.count(NodeStatus.DEGRADED),
        failed=statuses.count(NodeStatus.FAILED),
    )


def nodes_view(services: PeerServices, state: ClusterState) -> tuple[NodeView, ...]:
    """Return the views of all nodes, sorted by name."""
    replica = services.status()
    replication_lag = services.replication_lag()
    faults_by_node: dict[str, list[UnconfirmedFault]] = {}
    for fault in unconfirmed_faults(state):
        faults_by_node.setdefault(fault.node, []).append(fault)
    return tuple(
        _node_view(node, faults_by_node.get(name, []), replica, replication_lag, {})
        for name, node in sorted(state.nodes.items())
    )


def node_view(services: PeerServices, state: ClusterState, node: Node, envelope_fields: EnvelopeFields) -> NodeView:
    """Return the view of a node, with its Raft role and its live runs."""
    faults = unconfirmed_faults(state, node=node.name)
    return _node_view(node, faults, services.status(), services.replication_lag(), envelope_fields)


def _node_view(
    node: Node,
    faults: Sequence[UnconfirmedFault],
    replica: ReplicaStatus,
    replication_lag: Mapping[str, int],
    envelope_fields: EnvelopeFields,
) -> NodeView:
    """Build the view of a node."""
    name = node.name
    quorum = replica.quorum
    is_observer = node.name in replica.observers
    if name in quorum.voters:
        role = "voter"
    elif is_observer:
        role = "observer"
    else:
        role = ""
    # The view omits `node.incidents`, because the verdicts of tasks already report those incidents.
    return NodeView(
        name=name,
        incarnation=node.incarnation,
        directory_id=node.data_directory_id,
        raft_address=node.raft_address,
        api_address=node.api_address,
        status=node.status,
        drained=node.drained,
        labels=node.labels,
        capabilities=node.capabilities,
        proxies=node.proxies,
        recently_used_proxies=node.recently_used_proxies,
        version=node.version,
        failed_index=node.failed_index,
        reasons=("its disk is full",) if name in quorum.disk_full else node.status_reasons,
        notifiers=node.notifiers,
        environment=node.environment,
        role=role,
        leader=name == replica.leader,
        voter=name in quorum.voters,
        # Only the leader has connections to observers, so other peers cannot tell whether one is reachable. Use the
        # node's status instead: the leader marks an unresponsive observer as failed.
        reachable=node.status is not NodeStatus.FAILED if is_observer else name in quorum.reachable,
        lag_entries=0 if name == replica.leader else replication_lag.get(name),
        live_runs=tuple(fault.run for fault in faults if fault.status is UnconfirmedStatus.LIVE),
        unconfirmed_faults=tuple(faults),
        observer_only=node.observer_only,
        **envelope_fields,
    )


def proxy_view(node: str, proxy: ProxyRecord, envelope_fields: EnvelopeFields) -> ProxyView:
    """Return the view of one of the node's proxies, with its counters."""
    return ProxyView(
        node=node,
        name=proxy.name,
        listen=proxy.listen,
        upstream=proxy.upstream,
        stats=proxy.stats,
        certificate=proxy.certificate,
        generated_certificate=proxy.generated_certificate,
        cluster=proxy.cluster_ports,
        part_of=proxy.bootstrap_proxy,
        problems=proxy.problems,
        managed_by_toxiproxy=bool(proxy.toxiproxy_name),
        temporary=proxy.is_temporary,
        listen_ipv6=proxy.listen_ipv6,
        **envelope_fields,
    )


@functools.cache
def fault_types() -> tuple[FaultTypeView, ...]:
    """Return all fault types, with the JSON schemas of their parameters."""
    return tuple(
        FaultTypeView(
            type=fault.type,
            kind=fault.kind,
            summary=fault.summary,
            symptom=fault.symptom,
            needs=fault.needs,
            protocol=fault.protocol,
            revert_seconds=fault.revert_seconds,
            parameters=schema_of(fault.parameters),
        )
        for fault in FAULTS.values()
    )
