"""Handlers that remember what tasks have left broken, until a later task or the user finds it repaired."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state import results
from raftchaos.cluster.state.damage import (
    MAX_DAMAGE_BYTES,
    MAX_DISMISSALS,
    MAX_DISMISSED_KINDS,
    Certainty,
    Damage,
    Dismissal,
    StoppedWork,
    StoredDamage,
    short_name,
)
from raftchaos.cluster.state.probe_assignment import probe_nodes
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
    for dismissal in list(transaction.dismissals.values()):
        if dismissal.service in services and dismissal.environment == experiment.environment:
            transaction.dismissals.drop(dismissal.key)
    _end_adopted(transaction)


def declare_repaired(transaction: Transaction, command: commands.DeclareRepaired) -> CommandResult:
    """Forget that a service is broken, and its damage. The traffic that was dismissed is expected of it again."""
    service = short_name(command.service)
    broken_keys = [key for key, broken in transaction.broken_services.items() if broken.name == service]
    damage_keys = [key for key, stored in transaction.damage.items() if stored.damage.service == service]
    dismissal_keys = [key for key, dismissal in transaction.dismissals.items() if dismissal.service == service]
    if not (broken_keys or damage_keys or dismissal_keys):
        return results.refuse(
            results.NOT_FOUND,
            f"no service {results.quoted(command.service)} is known to be broken",
            hint=InspectWith("raftchaos status", "the broken services"),
        )
    for broken_key in broken_keys:
        transaction.broken_services.drop(broken_key)
    for damage_key in damage_keys:
        transaction.damage.drop(damage_key)
    for dismissal_key in dismissal_keys:
        transaction.dismissals.drop(dismissal_key)
    return results.ok()


def note_damage(transaction: Transaction, task: Task, new_damage: Iterable[Damage], *, has_recovered: bool) -> None:
    """Store what a task has left broken. A task that got past its baseline has seen the earlier damage repaired.

    A restart has no baseline. It reports again whatever it has not seen repaired, but that list is complete only if it
    has watched the system recover.

    Args:
        has_recovered: Whether the users were well at the end. Otherwise, their harm may explain any missing traffic.
    """
    watched = {
        (node, short_name(probe.watched_service))
        for probe in task.orchestration.steady_state
        if probe.watched_service is not None
        for node in probe_nodes(probe, task, transaction.base.nodes)
    }
    restarted = _restarted_for_damage(transaction, task)
    ends_marks = has_recovered or _service_to_restart(transaction, task) is None
    for stored in list(transaction.damage.values()):
        place = stored.damage.node, stored.damage.service
        if ends_marks and stored.since_ms <= task.started_ms and place in watched:
            transaction.damage.drop(stored.key)
        elif stored.damage.service in restarted and stored.damage.node in task.targets:
            transaction.damage.put(stored.key, replace(stored, was_restarted=True))
    for damage in new_damage:
        if damage.certainty is Certainty.DISMISSED:
            if has_recovered:
                _dismiss(transaction, task.orchestration.environment, damage)
            continue
        stored = StoredDamage(transaction.context.wall_ms, damage, was_restarted=damage.service in restarted)
        if restarted and (earlier := transaction.base.damage.get(stored.key)) is not None:
            stored = replace(stored, was_restarted=stored.was_restarted or earlier.was_restarted)
        transaction.damage.put(stored.key, stored)
    total_bytes = sum(len(pack(stored)) for stored in transaction.damage.values())
    while total_bytes > MAX_DAMAGE_BYTES:
        oldest = min(transaction.damage.values(), key=lambda stored: (stored.since_ms, stored.key))
        transaction.damage.drop(oldest.key)
        total_bytes -= len(pack(oldest))


def _service_to_restart(transaction: Transaction, task: Task) -> str | None:
    """Return the service of a task that is a suite run's restart, and None for any other task."""
    attempts = (run.current for run in transaction.base.suite_runs.values() if run.current_task == task.id)
    return next((attempt.service for attempt in attempts if attempt is not None), None)


def _restarted_for_damage(transaction: Transaction, task: Task) -> set[str]:
    """Return the service that a task has restarted, if the task is a suite run's restart and has begun."""
    service = _service_to_restart(transaction, task)
    return {short_name(service)} if service is not None and task.may_have_injected else set()


def _dismiss(transaction: Transaction, environment: str, damage: Damage) -> None:
    table = transaction.dismissals
    dismissal = Dismissal(transaction.context.wall_ms, environment, damage.service, damage.dependency, kinds=())
    earlier = table.get(dismissal.key) or dismissal
    kinds = dict.fromkeys([*earlier.kinds, *(defect for defect in damage.defects if isinstance(defect, StoppedWork))])
    table.put(dismissal.key, replace(dismissal, kinds=tuple(kinds)[-MAX_DISMISSED_KINDS:]))
    if len(table) > MAX_DISMISSALS:
        table.drop(min(table, key=lambda key: (table[key].since_ms, key)))


def withdraw_dismissals(transaction: Transaction, environment: str, services: Iterable[str], since_ms: int) -> None:
    """Expect the recently dismissed traffic of some services again, because another has turned out to be broken."""
    names = set(map(short_name, services))
    for dismissal in list(transaction.dismissals.values()):
        if dismissal.environment == environment and dismissal.service in names and dismissal.since_ms > since_ms:
            transaction.dismissals.drop(dismissal.key)


def forget_broken_by(transaction: Transaction, task: str) -> None:
    """Forget the services that a task has left broken, because a restart has ended the harm."""
    for known in list(transaction.broken_services.values()):
        if known.task == task:
            transaction.broken_services.drop(known.service_key)


def note_health(transaction: Transaction, task: Task, health: ServiceHealth) -> None:
    """Update the broken services at the end of a task, after `note_damage`."""
    environment = task.orchestration.environment
    table = transaction.broken_services
    well_services = [service for service in health.seen_well if not _is_damaged(transaction, environment, service)]
    for service in (*well_services, *health.restarted):
        known = table.get((environment, service))
        if known is not None and (known.since_ms or 0) <= task.started_ms:
            table.drop(known.service_key)
    # A restart that has not helped says nothing against its service, if an earlier task has already named one.
    links = ((probe.watched_service, probe.watched_dependency) for probe in task.orchestration.steady_state)
    watched = {short_name(service) for link in links for service in link if service}
    restarted = _restarted_for_damage(transaction, task)
    is_named = bool(restarted) and any((environment, service) in table for service in watched | restarted)
    for service in () if is_named else health.broken:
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
    """Return whether an instance of a service on a registered node has proven damage that no task has seen repaired."""
    marks = (stored.damage for stored in transaction.damage.values() if stored.damage.service == service)
    node_names = (damage.node for damage in marks if damage.certainty is Certainty.PROVEN)
    nodes = (transaction.nodes.get(name) for name in node_names)
    return any(node is not None and node.environment in ("", environment) for node in nodes)
