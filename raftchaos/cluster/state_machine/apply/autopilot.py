"""Handlers for the autopilot's settings and for its record of changes. `nodes` removes and readmits nodes."""

from msgspec.structs import replace

from raftchaos.cluster.state import results
from raftchaos.cluster.state.autopilot import (
    MAX_FORMER_NODES,
    MAX_RECORDED_CHANGES,
    ChangeAction,
    ChangeReason,
    FormerNode,
    RecordedChange,
)
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits


def configure_autopilot(transaction: Transaction, command: commands.ConfigureAutopilot) -> CommandResult:
    """Change the settings that the command gives, and keep the others."""
    settings = transaction.autopilot.settings
    if command.enabled is not None:
        settings = replace(settings, enabled=command.enabled)
    if command.voters is not None:
        settings = replace(settings, voters=command.voters)
    if command.remove_after_seconds is not None:
        settings = replace(settings, remove_after_seconds=command.remove_after_seconds)
    if settings.voters not in limits.VOTER_COUNTS:
        return results.refuse(results.USAGE, f"found {settings.voters} voters, expected 3, 5 or 7")
    if not limits.MIN_REMOVE_AFTER <= settings.remove_after_seconds <= limits.MAX_REMOVE_AFTER:
        return results.refuse(
            results.USAGE,
            f"found {settings.remove_after_seconds:g} s as the time until a failed node is removed, "
            f"expected {limits.MIN_REMOVE_AFTER:g} s to ten years",
        )
    transaction.autopilot = replace(transaction.autopilot, settings=settings)
    return results.ok()


def record_voter_change(transaction: Transaction, command: commands.RecordVoterChange) -> CommandResult:
    """Record why the preceding entry of the log has promoted or demoted a node."""
    node = transaction.nodes.get(command.name)
    if node is None:
        return results.refuse(results.NOT_FOUND, f"there is no node {results.quoted(command.name)}")
    if command.reason is ChangeReason.REQUESTED:
        transaction.nodes.put(node.name, replace(node, observer_only=False))
    record_change(transaction, node.name, command.action, command.reason)
    return results.ok()


def record_change(transaction: Transaction, name: str, action: ChangeAction, reason: ChangeReason) -> None:
    """Add a change of the node `name` to the latest changes."""
    changes = (*transaction.autopilot.changes, RecordedChange(name, action, reason, transaction.context.wall_ms))
    transaction.autopilot = replace(transaction.autopilot, changes=changes[-MAX_RECORDED_CHANGES:])


def remember_former_node(transaction: Transaction, node: FormerNode) -> None:
    """Remember an automatically removed node. If too many are remembered, the oldest is forgotten."""
    former_nodes = dict(transaction.autopilot.former_nodes)
    if len(former_nodes) >= MAX_FORMER_NODES:
        oldest = min(former_nodes.values(), key=lambda former: former.removed_index)
        del former_nodes[oldest.directory]
    former_nodes[node.directory] = node
    transaction.autopilot = replace(transaction.autopilot, former_nodes=former_nodes)


def forget_former_node(transaction: Transaction, directory: str) -> None:
    """Forget the automatically removed node that has this data directory ID."""
    former_nodes = {key: node for key, node in transaction.autopilot.former_nodes.items() if key != directory}
    transaction.autopilot = replace(transaction.autopilot, former_nodes=former_nodes)
