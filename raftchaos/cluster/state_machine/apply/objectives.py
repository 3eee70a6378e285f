"""Handlers for the commands about objectives. An objective's owner is the API caller that last saved it."""

from msgspec.structs import replace

from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.analytics.spec.objective import Objective, PrometheusSource
from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import results
from raftchaos.cluster.state.objectives import (
    MAX_CANDIDATES,
    ObjectiveAccess,
    StoredObjective,
    assign,
    catalog_bytes,
    is_live,
)
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.hints import InspectWith
from raftchaos.common.schema.names import NAME_RULE, is_name


def save_objectives(transaction: Transaction, command: commands.SaveObjectives) -> CommandResult:
    """Add or replace objectives, and remove the rest of their group. If one is refused, nothing changes."""
    if refusal := _check_definitions(transaction, command):
        return refusal
    previous = transaction.base.objectives
    updated = {
        name: stored for name, stored in previous.items() if command.group is None or stored.group != command.group
    }
    for objective in command.objectives:
        updated[objective.name] = _to_stored(transaction, command, objective)
    if len(updated) > limits.MAX_CLUSTER_OBJECTIVES:
        return results.refuse(
            results.REFUSED,
            f"the cluster would have {len(updated)} objectives, expected at most {limits.MAX_CLUSTER_OBJECTIVES}",
            hint="combine similar objectives, since one query may return many series",
        )
    previous_bytes = sum(stored.max_bytes for stored in previous.values())
    extra_bytes = sum(stored.max_bytes for stored in updated.values()) - previous_bytes
    if command.group is not None and command.catalog is not None:
        previous_catalog = transaction.catalogs.get(command.group)
        extra_bytes += catalog_bytes(command.catalog) - catalog_bytes(previous_catalog)
    if extra_bytes > admission.free_bytes(transaction.base):
        return results.refuse(
            results.REFUSED,
            f"the replicated state has no space for the objectives ({extra_bytes} more bytes)",
            hint="wait until tasks have ended, or remove schedules or objectives",
        )
    for name in sorted(previous.keys() - updated.keys()):
        transaction.objectives.drop(name)
    for objective in command.objectives:
        transaction.objectives.put(objective.name, updated[objective.name])
    if command.group is not None and command.catalog is not None:
        _store_catalog(transaction, command.group, command.catalog)
    return results.ok()


def _store_catalog(transaction: Transaction, group: str, catalog: Catalog) -> None:
    if catalog != Catalog():
        transaction.catalogs.put(group, catalog)
    elif group in transaction.catalogs:
        transaction.catalogs.drop(group)


def _check_definitions(transaction: Transaction, command: commands.SaveObjectives) -> CommandResult | None:
    if command.group is not None and not is_name(command.group):
        return results.refuse(results.USAGE, f"found the group {results.quoted(command.group)}, expected {NAME_RULE}")
    for objective in command.objectives:
        if not is_name(objective.name) or not isinstance(objective.source, PrometheusSource):
            return results.refuse(
                results.USAGE, f"the objective {results.quoted(objective.name)} needs a query and {NAME_RULE}"
            )
        existing = transaction.objectives.get(objective.name)
        if existing is not None and existing.objective != objective and not command.may_replace:
            return results.refuse(
                results.CONFLICT,
                f"there is already a different objective named {objective.name}",
                hint=f"choose another name, or run `raftchaos objective remove {objective.name}` first",
            )
    return None


def _to_stored(transaction: Transaction, command: commands.SaveObjectives, objective: Objective) -> StoredObjective:
    """Return the record of a saved objective. With an unchanged source, it keeps its node and so its history."""
    existing = transaction.objectives.get(objective.name)
    if existing is not None and existing.source == objective.source:
        stored = replace(existing, objective=objective)
    else:
        stored = StoredObjective(
            objective=objective,
            revision=transaction.context.index,
            series_count=command.series_counts.get(objective.name),
        )
    group = command.group or (existing.group if existing else None)
    return replace(stored, group=group).owned_by(transaction.context.caller)


def drop_objective(transaction: Transaction, command: commands.DropObjective) -> CommandResult:
    """Remove an objective."""
    if command.name not in transaction.objectives:
        return results.refuse(
            results.NOT_FOUND,
            f"there is no objective {results.quoted(command.name)}",
            hint=InspectWith("raftchaos objective list", "the objectives"),
        )
    transaction.objectives.drop(command.name)
    return results.ok()


def report_objective_access(transaction: Transaction, command: commands.ReportObjectiveAccess) -> CommandResult:
    """Record which queries a node can run. A report about a removed objective or an earlier query is ignored."""
    node = transaction.nodes.get(command.node)
    if node is None or node.incarnation != command.incarnation:
        return results.refuse(
            results.NOT_FOUND, f"this incarnation of {results.quoted(command.node)} is not registered"
        )
    for report in command.reports:
        stored = transaction.objectives.get(report.name)
        if stored is None or stored.revision != report.revision:
            continue
        if stored.accepts_report_from(node.name, transaction.nodes):
            transaction.objectives.put(stored.name, _with_report(transaction, stored, node.name, report))
    return results.ok()


def _with_report(
    transaction: Transaction, stored: StoredObjective, node: str, report: ObjectiveAccess
) -> StoredObjective:
    others = [name for name in stored.candidates if name != node]
    if not report.can_query:
        return replace(stored, candidates=tuple(others))
    if len(others) >= MAX_CANDIDATES:
        others = stored.live_candidates(transaction.nodes)
    series_count = stored.series_count if report.series_count is None else report.series_count
    return replace(stored, candidates=tuple(sorted([*others, node])), series_count=series_count)


def reassign(transaction: Transaction) -> None:
    """Update the division of the objectives, if the command has changed objectives, nodes or tokens."""
    base = transaction.base
    if not transaction.objectives or (
        transaction.objectives.to_dict() is base.objectives
        and transaction.nodes.to_dict() is base.nodes
        and transaction.access is base.access
    ):
        return
    objectives = list(transaction.objectives.values())
    assignment = assign(
        [stored for stored in objectives if not stored.is_suspended(transaction.access)],
        {name for name, node in transaction.nodes.items() if is_live(node)},
    )
    for stored in objectives:
        # A new peer may take the name of a removed one, without having its secrets.
        candidates = tuple(name for name in stored.candidates if name in transaction.nodes)
        updated = replace(stored, candidates=candidates, node=assignment.get(stored.name))
        if updated != stored:
            transaction.objectives.put(stored.name, updated)
