"""Handlers for the commands that maintain the node registry and record the leader.

In commands, `directory` holds the ID of the peer's data directory. Commands about a node's status include the
incarnation, so that a late command cannot affect a peer that has since restarted.

An *incident* is a restart, failure or degraded period of a node. Recent incidents are kept because they may explain why
a service was unhealthy.
"""

from typing import Any

from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import results, run_reasons
from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason, FormerNode
from raftchaos.cluster.state.registry import Node, NodeIncident, NodeStatus, fit_degraded_reasons
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import autopilot, host_settings, outbox, reverts, transitions
from raftchaos.cluster.state_machine.apply.access import (
    admitted_key,
    expose_authorities,
    forget_identity,
    pin_key,
    revoke_directory,
)
from raftchaos.cluster.state_machine.apply.cells_of_0_5 import upgrade_cells
from raftchaos.cluster.state_machine.apply.damage import adopt_damage
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.events import EventType
from raftchaos.common.hints import InspectWith
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.names import is_label, is_name, is_proxy_name
from raftchaos.common.text import shorten_message

_MAX_LABEL_LENGTH_BEFORE_0_6 = 128
_MAX_ADDRESS_LENGTH = 300
_MAX_VERSION_LENGTH = 64
_SHA256_HEX_LENGTH = 64


def leader_started(transaction: Transaction, command: commands.LeaderStarted) -> CommandResult:
    """Record a leader and its term."""
    known_term, known_leader, _ = transaction.leadership
    if (command.term, command.leader) != (known_term, known_leader):
        data = {"leader": command.leader, "term": command.term}
        transaction.emit(EventType.LEADER_CHANGED, data, node=command.leader)
    transaction.leadership = (command.term, command.leader, transaction.context.wall_ms)
    upgrade_cells(transaction)
    return results.ok(term=command.term)


def admit_node(transaction: Transaction, command: commands.AdmitNode) -> CommandResult:
    """Bind a node name to a peer's data directory and to the hash of its public key (`command.key`).

    A peer must be admitted before it can vote. Its node has the status `FAILED` until the peer registers. This
    also readmits a node that was removed automatically.
    """
    problem = _identity_problem(command)
    if problem is None and len(command.key) not in (0, _SHA256_HEX_LENGTH):
        problem = "invalid key hash"
    if problem:
        return results.refuse(results.USAGE, problem)
    existing = transaction.nodes.get(command.name)
    if existing is not None:
        if existing.data_directory_id != command.directory:
            return _name_taken(command.name)
        if admitted_key(transaction, command.name) != command.key:
            return _key_mismatch(command.name)
        return results.ok(existing=True)
    if command.directory in transaction.access.revoked_directories:
        return results.refuse(
            results.REFUSED,
            f"the data directory of {command.name} belonged to a node that was removed",
            hint="start the peer with an empty data directory (--data-dir)",
        )
    former_node = transaction.autopilot.former_nodes.get(command.directory)
    if former_node is not None and (former_node.name, former_node.key_hash) != (command.name, command.key):
        return _key_mismatch(former_node.name)
    if len(transaction.nodes) >= limits.MAX_NODES:
        return results.refuse(results.REFUSED, f"the cluster has {len(transaction.nodes)} nodes, which is the maximum")
    node = Node(
        name=command.name,
        incarnation=0,
        data_directory_id=command.directory,
        raft_address=command.raft_address,
        api_address=command.api_address,
        status=NodeStatus.FAILED,
        failed_ms=transaction.context.wall_ms,
        drained=former_node is not None and former_node.drained,
        observer_only=command.observer_only or (former_node is not None and former_node.observer_only),
    )
    if admission.used_bytes(transaction.base) + admission.max_node_bytes(node) > limits.MAX_ACTIVE_STATE_BYTES:
        return results.refuse(results.REFUSED, f"the replicated state has no space for {command.name}")
    _update_former_nodes(transaction, node)
    if host_settings.take_drain(transaction, node.name):
        node = replace(node, drained=True)
    transaction.nodes.put(node.name, node)
    pin_key(transaction, command.name, command.key)
    return results.ok()


def _update_former_nodes(transaction: Transaction, admitted_node: Node) -> None:
    """Record the return of a node that was removed automatically, and revoke any other that had its name."""
    for former_node in _former_nodes_named(transaction, admitted_node.name):
        if former_node.directory == admitted_node.data_directory_id:
            autopilot.forget_former_node(transaction, former_node.directory)
            autopilot.record_change(transaction, former_node.name, ChangeAction.REJOINED, ChangeReason.RETURNED)
        elif former_node.directory not in transaction.access.revoked_directories:
            # Raft knows its members only by name, so no earlier holder of this one may connect again.
            revoke_directory(transaction, former_node.directory)


def register_node(transaction: Transaction, command: commands.RegisterNode) -> CommandResult:
    """Register a new incarnation of a peer, which replaces any earlier one."""
    problem = _registration_problem(command, is_before_0_6=transaction.context.is_before_0_6)
    if problem:
        return results.refuse(results.USAGE, problem)
    existing = transaction.nodes.get(command.name)
    if (early_result := _check_registry(transaction, command, existing)) is not None:
        return early_result
    node = _build_node(command, existing)
    if existing is not None and existing.incarnation:
        now_ms = transaction.context.wall_ms
        node = replace(node, incidents=_updated_incidents(existing, now_ms, run_reasons.PEER_RESTARTED, now_ms))
    receiver_names = outbox.receiver_names(
        [*(other for name, other in transaction.nodes.items() if name != node.name), node]
    )
    if len(receiver_names) > limits.MAX_NOTIFIERS:
        return results.refuse(
            results.REFUSED,
            f"the nodes have notifiers with {len(receiver_names)} different names, "
            f"expected at most {limits.MAX_NOTIFIERS}",
            hint="give a notifier the same name in the config file of each peer",
        )
    if existing is None or admission.max_node_bytes(node) > admission.max_node_bytes(existing):
        extra_bytes = admission.max_node_bytes(node) - (admission.max_node_bytes(existing) if existing else 0)
        if extra_bytes > admission.free_bytes(transaction.base):
            return results.refuse(
                results.REFUSED,
                f"the replicated state has no space for {command.name}, which needs {extra_bytes} more bytes",
            )
    if not transaction.nodes and command.initial_voters is not None:
        autopilot.configure_autopilot(transaction, commands.ConfigureAutopilot(voters=command.initial_voters))
    if host_settings.take_drain(transaction, node.name):  # The founder of a restored cluster is never admitted.
        node = replace(node, drained=True)
    transaction.nodes.put(node.name, node)
    data = {"incarnation": node.incarnation, "version": node.version}
    transaction.emit(EventType.NODE_REGISTERED, data, node=node.name)
    _end_earlier_runs(transaction, node)
    adopt_damage(transaction, node, existing)
    outbox.drop_unknown_receivers(transaction)
    return results.ok(incarnation=node.incarnation)


def _check_registry(
    transaction: Transaction, command: commands.RegisterNode, existing: Node | None
) -> CommandResult | None:
    """Return the result of a registration that must leave the registry as it is, or None for a new incarnation."""
    if existing is None:
        if command.directory in transaction.autopilot.former_nodes:
            return _node_not_found(command.name)  # It has to be admitted again first.
        if len(transaction.nodes) >= limits.MAX_NODES:
            return results.refuse(
                results.REFUSED, f"the cluster has {len(transaction.nodes)} nodes, which is the maximum"
            )
    elif existing.data_directory_id != command.directory:
        return _name_taken(command.name)
    elif existing.incarnation == command.incarnation:
        return results.ok(incarnation=existing.incarnation, existing=True)
    elif existing.incarnation > command.incarnation:
        return results.refuse(
            results.CONFLICT,
            f"incarnation {command.incarnation} of {command.name} was superseded by {existing.incarnation}",
            hint="two peers run from copies of one data directory; stop one of them",
        )
    return None


def update_proxies(transaction: Transaction, command: commands.UpdateProxies) -> CommandResult:
    """Update the names of a node's proxies."""
    node = transaction.nodes.get(command.name)
    if node is None or node.incarnation != command.incarnation:
        return _incarnation_not_found(command.name, command.incarnation)
    name_lists = command.proxies, command.recently_used_proxies
    if not all(len(names) <= limits.MAX_PROXIES and all(map(is_proxy_name, names)) for names in name_lists):
        return results.refuse(
            results.USAGE, f"a proxy name is invalid, or there are more than {limits.MAX_PROXIES} proxies"
        )
    updated = replace(
        node,
        proxies=tuple(sorted(set(command.proxies))),
        recently_used_proxies=tuple(sorted(set(command.recently_used_proxies))),
    )
    extra_bytes = admission.max_node_bytes(updated) - admission.max_node_bytes(node)
    if extra_bytes > 0 and extra_bytes > admission.free_bytes(transaction.base):
        return results.refuse(results.REFUSED, "the replicated state has no space for more proxies")
    transaction.nodes.put(node.name, updated)
    return results.ok()


def node_failed(transaction: Transaction, command: commands.NodeFailed) -> CommandResult:
    """Mark a node as failed and end its runs. Its lease has expired, but only the node can confirm its reverts."""
    node = transaction.nodes.get(command.name)
    if node is None or node.incarnation != command.incarnation:
        return _incarnation_not_found(command.name, command.incarnation)
    if node.status is NodeStatus.FAILED:
        return results.ok(existing=True)
    incidents = _updated_incidents(node, transaction.context.wall_ms, run_reasons.NODE_FAILED)
    context = transaction.context
    _set_status(
        transaction, node, NodeStatus.FAILED, (), incidents, failed_index=context.index, failed_ms=context.wall_ms
    )
    for run_id in sorted(transaction.runs):
        run = transaction.runs[run_id]
        if run.node != node.name:
            continue
        if run.live:
            transaction.transition_run(run, command.kind, RunStatus.INTERRUPTED, reason=run_reasons.NODE_FAILED)
            reverts.record_lost_run(transaction, run)
        elif run.status is RunStatus.PLANNED:
            skip_reason = run_reasons.NODE_DRAINED if node.drained else run_reasons.NODE_FAILED
            transaction.transition_run(run, command.kind, RunStatus.SKIPPED, reason=skip_reason)
    return results.ok()


def node_active(transaction: Transaction, command: commands.NodeActive) -> CommandResult:
    """Mark a failed node as active again."""
    node = transaction.nodes.get(command.name)
    if node is None or node.incarnation != command.incarnation:
        return _incarnation_not_found(command.name, command.incarnation)
    if node.status is not NodeStatus.FAILED:
        return results.ok(existing=True)
    _set_status(transaction, node, NodeStatus.ACTIVE, (), _updated_incidents(node, transaction.context.wall_ms))
    return results.ok()


def node_degraded(transaction: Transaction, command: commands.NodeDegraded) -> CommandResult:
    """Mark a node as degraded, or as active again if `command.reasons` is empty. A failed node stays failed."""
    node = transaction.nodes.get(command.name)
    if node is None or node.incarnation != command.incarnation:
        return _incarnation_not_found(command.name, command.incarnation)
    if node.status is NodeStatus.FAILED:
        return results.refuse(results.REFUSED, f"{node.name} is marked as failed")
    status_reasons = fit_degraded_reasons(command.reasons)
    status = NodeStatus.DEGRADED if status_reasons else NodeStatus.ACTIVE
    if (status, status_reasons) != (node.status, node.reasons):
        incident_reason = shorten_message(status_reasons[0], limits.MAX_INCIDENT_REASON_BYTES) if status_reasons else ""
        incidents = _updated_incidents(node, transaction.context.wall_ms, incident_reason)
        _set_status(transaction, node, status, status_reasons, incidents)
    return results.ok()


def drain_node(transaction: Transaction, command: commands.DrainNode) -> CommandResult:
    """Drain a node so that it gets no new runs, or undo that if `command.drained` is false."""
    node = transaction.nodes.get(command.name)
    if node is None:
        return _node_not_found(command.name)
    if node.drained != command.drained:
        transaction.nodes.put(node.name, replace(node, drained=command.drained))
        status = str(node.status)
        data = {"from": status, "to": status, "drained": command.drained, "reasons": list(node.status_reasons)}
        transaction.emit(EventType.NODE_STATUS, data, node=node.name)
    return results.ok(drained=command.drained)


def remove_node(transaction: Transaction, command: commands.RemoveNode) -> CommandResult:
    """Remove a node from the registry, which frees its name for a new peer. Its unconfirmed faults stay listed."""
    node = transaction.nodes.get(command.name)
    if node is None and not command.directory:
        return _revoke_former_nodes(transaction, command.name)
    if node is None or command.directory not in ("", node.data_directory_id):
        return _node_not_found(command.name)
    live_run_count = sum(1 for run in transaction.runs.values() if run.node == node.name and run.live)
    if live_run_count:
        return results.refuse(
            results.REFUSED,
            f"{node.name} is {node.status} and has {live_run_count} runs whose faults may be active",
            hint=f"run `raftchaos node drain {node.name}`, and remove the node once its runs have ended",
        )
    if len(transaction.nodes) == 1:
        return results.refuse(results.REFUSED, f"{node.name} is the last node", hint="stop its peer instead")
    _drop_node(transaction, node, exposes_ca_key=command.exposes_ca_key)
    transaction.host_settings.drop(node.name)
    revoke_directory(transaction, node.data_directory_id)
    return results.ok(removed=node.name)


def remove_failed_node(transaction: Transaction, command: commands.RemoveFailedNode) -> CommandResult:
    """Remove a failed node automatically, and remember it. Its unconfirmed faults stay listed."""
    node = transaction.nodes.get(command.name)
    if node is None or node.data_directory_id != command.directory:
        return _node_not_found(command.name)
    if node.status is not NodeStatus.FAILED:
        return results.refuse(results.CONFLICT, f"{node.name} is {node.status} again, so it is not removed")
    if len(transaction.nodes) == 1:
        return results.refuse(results.REFUSED, f"{node.name} is the last node")
    former_node = FormerNode(
        name=node.name,
        directory=node.data_directory_id,
        key_hash=admitted_key(transaction, node.name),
        drained=node.drained,
        observer_only=node.observer_only,
        removed_index=transaction.context.index,
        exposed_ca_ms=transaction.context.wall_ms if command.exposes_ca_key else None,
    )
    _drop_node(transaction, node, exposes_ca_key=command.exposes_ca_key)
    host_settings.keep_for_successor(transaction, node.name, drained=node.drained and command.keeps_drain)
    autopilot.remember_former_node(transaction, former_node)
    autopilot.record_change(transaction, node.name, ChangeAction.REMOVED, command.reason)
    if command.reason is ChangeReason.NAME_TAKEN:
        revoke_directory(transaction, node.data_directory_id)
    return results.ok(removed=node.name)


def _drop_node(transaction: Transaction, node: Node, *, exposes_ca_key: bool) -> None:
    transaction.nodes.drop(node.name)
    if exposes_ca_key:
        expose_authorities(transaction, node.name)
    forget_identity(transaction, node.name)
    reverts.mark_node_removed(transaction, node.name)
    _remove_from_tasks(transaction, node)
    for run_id in sorted(transaction.runs):
        run = transaction.runs[run_id]
        if run.node == node.name and run.status is RunStatus.PLANNED:
            transaction.transition_run(
                run, commands.RemoveNode.kind, RunStatus.SKIPPED, reason=run_reasons.NODE_REMOVED
            )
    transaction.emit(EventType.NODE_REMOVED, {"incarnation": node.incarnation}, node=node.name)
    outbox.drop_unknown_receivers(transaction)


def _revoke_former_nodes(transaction: Transaction, name: str) -> CommandResult:
    """Turn the automatic removal of a node, or its loss in a restore, into a final removal."""
    former_nodes = _former_nodes_named(transaction, name)
    if not former_nodes and name not in transaction.host_settings:
        return _node_not_found(name)
    transaction.host_settings.drop(name)
    for former_node in former_nodes:
        autopilot.forget_former_node(transaction, former_node.directory)
        revoke_directory(transaction, former_node.directory)
    return results.ok(removed=name)


def _former_nodes_named(transaction: Transaction, name: str) -> list[FormerNode]:
    return [node for _, node in sorted(transaction.autopilot.former_nodes.items()) if node.name == name]


def _remove_from_tasks(transaction: Transaction, node: Node) -> None:
    """Record in each unfinished task that it has lost this target, so that no new node with its name stands in."""
    absence = NodeIncident(run_reasons.NODE_REMOVED, transaction.context.wall_ms)
    if node.status is NodeStatus.FAILED and node.incidents:
        absence = node.incidents[-1]
    for task_id in sorted(transaction.tasks):
        task = transaction.tasks[task_id]
        if task.may_affect(node.name):
            removed_targets = dict(sorted({**task.removed_targets, node.name: absence}.items()))
            transaction.tasks.put(task_id, replace(task, removed_targets=removed_targets))


def _build_node(command: commands.RegisterNode, existing: Node | None) -> Node:
    return Node(
        name=command.name,
        incarnation=command.incarnation,
        data_directory_id=command.directory,
        raft_address=command.raft_address,
        api_address=command.api_address,
        drained=existing.drained if existing else False,
        labels={key: command.labels[key] for key in sorted(command.labels)},
        capabilities=tuple(sorted(set(command.capabilities))),
        proxies=tuple(sorted(set(command.proxies))),
        version=command.version,
        failed_index=existing.failed_index if existing else 0,
        notifiers=tuple(sorted(set(command.notifiers))),
        environment=command.environment,
        observer_only=command.observer_only or (existing is not None and existing.observer_only),
    )


def _identity_problem(command: commands.AdmitNode | commands.RegisterNode) -> str | None:
    """Return why the identity that a peer claims is invalid, or None."""
    checks: list[tuple[Any, str]] = [
        (is_name(command.name), "invalid node name, expected a DNS label"),
        (0 < len(command.directory) <= limits.MAX_NAME_LENGTH * 2, "invalid data directory id"),
        (
            max(len(command.raft_address), len(command.api_address)) <= _MAX_ADDRESS_LENGTH,
            "the Raft or API address is too long",
        ),
    ]
    return next((problem for passed, problem in checks if not passed), None)


def _registration_problem(command: commands.RegisterNode, *, is_before_0_6: bool) -> str | None:
    """Return why a registration is invalid, or None."""
    label_texts = [text for label in command.labels.items() for text in label]
    checks: list[tuple[Any, str]] = [
        (command.incarnation > 0, "the incarnation must be at least 1"),
        (len(command.labels) <= limits.MAX_LABELS, f"the node has more than {limits.MAX_LABELS} labels"),
        (all(map(is_label, label_texts)), "invalid label"),
        (not is_before_0_6 or all(len(text) <= _MAX_LABEL_LENGTH_BEFORE_0_6 for text in label_texts), "invalid label"),
        (len(command.capabilities) <= limits.MAX_PROXIES, "the node has too many capabilities"),
        (
            all(0 < len(capability) <= limits.MAX_NAME_LENGTH for capability in command.capabilities),
            "invalid capability",
        ),
        (len(command.proxies) <= limits.MAX_PROXIES, f"the node has more than {limits.MAX_PROXIES} proxies"),
        (all(is_proxy_name(name) for name in command.proxies), "invalid proxy name"),
        (len(command.version) <= _MAX_VERSION_LENGTH, "the version string is too long"),
        (len(command.notifiers) <= limits.MAX_NOTIFIERS, f"the node has more than {limits.MAX_NOTIFIERS} notifiers"),
        (all(is_name(name) for name in command.notifiers), "invalid notifier name"),
        (not command.environment or is_name(command.environment), "invalid environment name"),
        (command.initial_voters in (None, *limits.VOTER_COUNTS), "invalid number of voters"),
    ]
    return _identity_problem(command) or next((problem for passed, problem in checks if not passed), None)


def _end_earlier_runs(transaction: Transaction, node: Node) -> None:
    """End the runs of a node's earlier incarnations.

    A peer registers only after it has reverted the faults of those runs.
    """
    for run_id in sorted(transaction.runs):
        run = transaction.runs[run_id]
        if run.node == node.name and run.live and run.incarnation < node.incarnation:
            transaction.transition_run(
                run, transitions.REGISTER, RunStatus.INTERRUPTED, reason=run_reasons.PEER_RESTARTED
            )
    reverts.drop_records_of(transaction, node.name)


def _updated_incidents(node: Node, now_ms: int, new_reason: str = "", until_ms: int = 0) -> tuple[NodeIncident, ...]:
    """Return a node's recent incidents, after ending any ongoing incident at `now_ms`.

    Args:
        new_reason: The reason for a new incident that starts at `now_ms`, or empty to add none.
        until_ms: The end of the new incident, or 0 if it is ongoing.
    """
    ended_incidents = tuple(
        incident if incident.until_ms else replace(incident, until_ms=now_ms) for incident in node.incidents
    )
    if not new_reason:
        return ended_incidents
    new_incident = NodeIncident(new_reason, now_ms, until_ms, had_clients=bool(node.recently_used_proxies))
    return (*ended_incidents, new_incident)[-limits.MAX_NODE_PROBLEMS :]


def _set_status(
    transaction: Transaction,
    node: Node,
    status: NodeStatus,
    degraded_reasons: tuple[str, ...],
    incidents: tuple[NodeIncident, ...],
    **changes: Any,
) -> None:
    updated = replace(node, status=status, reasons=degraded_reasons, incidents=incidents, **changes)
    transaction.nodes.put(node.name, updated)
    data = {
        "from": str(node.status),
        "to": str(status),
        "drained": node.drained,
        "reasons": list(updated.status_reasons),
    }
    transaction.emit(EventType.NODE_STATUS, data, node=node.name)


def _key_mismatch(name: str) -> CommandResult:
    return results.refuse(
        results.CONFLICT,
        f"{name} is already a node, and this request is not signed with its key",
        hint=f"keep `identity` in the data directory of {name}, or run `raftchaos node remove {name}` and join with an "
        "empty data directory",
    )


def _name_taken(name: str) -> CommandResult:
    return results.refuse(
        results.CONFLICT,
        f"the name {name} is taken by a peer with another data directory",
        hint=f"choose another name, or remove the old peer with `raftchaos node remove {name}`",
    )


def _node_not_found(name: str) -> CommandResult:
    return results.refuse(
        results.NOT_FOUND,
        f"there is no node {results.quoted(name)}",
        hint=InspectWith("raftchaos node list", "the nodes"),
    )


def _incarnation_not_found(name: str, incarnation: int) -> CommandResult:
    return results.refuse(
        results.NOT_FOUND, f"incarnation {incarnation} of {results.quoted(name)} is not the registered one"
    )
