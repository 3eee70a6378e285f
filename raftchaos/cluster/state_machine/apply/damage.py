"""Handlers that remember what tasks have left broken, until a later task or the user finds it repaired."""

from collections.abc import Iterable
from typing import Final

from raftchaos.cluster.state import results
from raftchaos.cluster.state.damage import MAX_DAMAGE_BYTES, Damage, StoredDamage, short_name
from raftchaos.cluster.state.probe_assignment import assigned_nodes
from raftchaos.cluster.state.problems import MAX_BROKEN_SERVICES, BrokenService, ServiceHealth
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.cluster.state_machine.version_gate import parse_version
from raftchaos.common.hints import InspectWith
from raftchaos.common.records.record import pack
from raftchaos.experiments.resolved import ResolvedOrchestration

_FIRST_RELEASE_WITH_PROBLEMS: Final = (0, 6, 0)


def forget_repaired(transaction: Transaction, experiment: ResolvedOrchestration) -> None:
    """Forget the damage of the services that the submitter of an experiment has repaired in its environment."""
    services = set(map(short_name, experiment.repaired_services))
    if not services:
        return
    for service in sorted(services):
        transaction.broken_services.drop((experiment.environment, service))
    for stored in list(transaction.damage.values()):
        node = transaction.nodes.get(stored.damage.node)
        is_elsewhere = node is not None and node.environment not in ("", experiment.environment)
        if stored.damage.service in services and not is_elsewhere:
            transaction.damage.drop(stored.key)
    _end_adopted(transaction)


def declare_repaired(transaction: Transaction, command: commands.DeclareRepaired) -> CommandResult:
    """Forget that a service is broken, and its damage."""
    service = short_name(command.service)
    broken_keys = [key for key, broken in transaction.broken_services.items() if broken.name == service]
    damage_keys = [key for key, stored in transaction.damage.items() if stored.damage.service == service]
    if not broken_keys and not damage_keys:
        return results.refuse(
            results.NOT_FOUND,
            f"no service {results.quoted(command.service)} is known to be broken",
            hint=InspectWith("raftchaos status", "the broken services"),
        )
    for broken_key in broken_keys:
        transaction.broken_services.drop(broken_key)
    for damage_key in damage_keys:
        transaction.damage.drop(damage_key)
    return results.ok()


def note_damage(transaction: Transaction, task: Task, new_damage: Iterable[Damage]) -> None:
    """Store what a task has left broken. A task that got past its baseline has seen the earlier damage repaired."""
    watched = {
        (node, short_name(probe.watched_service))
        for probe in task.orchestration.steady_state
        if probe.watched_service is not None
        for node in assigned_nodes(probe.source_nodes, task, transaction.base.nodes, probe.preferred_nodes)
    }
    for stored in list(transaction.damage.values()):
        if stored.since_ms <= task.started_ms and (stored.damage.node, stored.damage.service) in watched:
            transaction.damage.drop(stored.key)
    for damage in new_damage:
        stored = StoredDamage(transaction.context.wall_ms, damage)
        transaction.damage.put(stored.key, stored)
    total_bytes = sum(len(pack(stored)) for stored in transaction.damage.values())
    while total_bytes > MAX_DAMAGE_BYTES:
        oldest = min(transaction.damage.values(), key=lambda stored: (stored.since_ms, stored.key))
        transaction.damage.drop(oldest.key)
        total_bytes -= len(pack(oldest))


def note_health(transaction: Transaction, task: Task, health: ServiceHealth) -> None:
    """Update the broken services at the end of a task, after `note_damage`."""
    environment = task.orchestration.environment
    table = transaction.broken_services
    well_services = [service for service in health.seen_well if not _is_damaged(transaction, environment, service)]
    for service in (*well_services, *health.restarted):
        known = table.get((environment, service))
        if known is not None and (known.since_ms or 0) <= task.started_ms:
            table.drop(known.service_key)
    for service in health.broken:
        broken = BrokenService(
            name=service,
            since_ms=transaction.context.wall_ms,
            environment=environment,
            task=task.id,
            experiment=task.orchestration.name,
        )
        table.put(broken.service_key, broken)
    _end_adopted(transaction)
    _drop_oldest(transaction)


def adopt_damage(transaction: Transaction, node: Node, earlier: Node | None) -> None:
    """Count the damaged services of a node as broken, once it comes from a release that had no such record.

    A restored backup has no nodes, so a new node counts too.
    """
    is_upgraded = earlier is None or parse_version(earlier.version) < _FIRST_RELEASE_WITH_PROBLEMS
    if transaction.context.is_before_0_6 or not is_upgraded:
        return
    known_services = {
        known.name for known in transaction.broken_services.values() if node.environment in ("", known.environment)
    }
    for key in sorted(transaction.damage):
        stored = transaction.damage[key]
        if stored.damage.node == node.name and stored.damage.service not in known_services:
            broken = BrokenService(name=stored.damage.service, since_ms=stored.since_ms, environment=node.environment)
            transaction.broken_services.put(broken.service_key, broken)
    _drop_oldest(transaction)


def _end_adopted(transaction: Transaction) -> None:
    """Drop the adopted records whose damage is gone. Their environment may differ from that of any task."""
    for known in list(transaction.broken_services.values()):
        if known.task is None and all(stored.damage.service != known.name for stored in transaction.damage.values()):
            transaction.broken_services.drop(known.service_key)


def _drop_oldest(transaction: Transaction) -> None:
    table = transaction.broken_services
    while len(table) > MAX_BROKEN_SERVICES:
        table.drop(min(table, key=lambda key: (table[key].since_ms or 0, key)))


def _is_damaged(transaction: Transaction, environment: str, service: str) -> bool:
    """Return whether an instance of a service on a registered node has damage that no task has seen repaired."""
    node_names = (stored.damage.node for stored in transaction.damage.values() if stored.damage.service == service)
    nodes = (transaction.nodes.get(name) for name in node_names)
    return any(node is not None and node.environment in ("", environment) for node in nodes)
