"""Handlers that remember what tasks have left broken, until a later task or the user finds it repaired."""

from collections.abc import Iterable

from raftchaos.cluster.state.damage import MAX_DAMAGE_BYTES, Damage, StoredDamage, short_name
from raftchaos.cluster.state.probe_assignment import assigned_nodes
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common.records.record import pack
from raftchaos.experiments.resolved import ResolvedOrchestration


def forget_repaired(transaction: Transaction, experiment: ResolvedOrchestration) -> None:
    """Forget the damage of the services that the submitter of an experiment has repaired in its environment."""
    services = set(map(short_name, experiment.repaired_services))
    if not services:
        return
    for stored in list(transaction.damage.values()):
        node = transaction.nodes.get(stored.damage.node)
        is_elsewhere = node is not None and node.environment not in ("", experiment.environment)
        if stored.damage.service in services and not is_elsewhere:
            transaction.damage.drop(stored.key)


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
