"""Target selection: which nodes an experiment may affect, and how many at once.

Targets are selected once, when the experiment is submitted.
"""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.common import limits
from raftchaos.common.node_selection import CONTROL_PLANE_LABEL, NODE_LABEL, TargetRule
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.spec.resolved import PodRule


@dataclass(frozen=True, slots=True)
class NodeSelection:
    """The nodes that a target rule selects. All fields are sorted by name."""

    names: tuple[str, ...]
    """The selected nodes."""
    unknown: tuple[str, ...] = ()
    """The names in the rule that no node has."""
    unavailable: tuple[tuple[str, str], ...] = ()
    """The named nodes that accept no new runs, each with the reason."""


def schedulable_nodes(nodes: Mapping[str, Node]) -> list[str]:
    """Return the sorted names of the nodes that accept new runs."""
    return sorted(name for name, node in nodes.items() if node.schedulable)


def select_nodes(nodes: Mapping[str, Node], orchestration: ResolvedOrchestration) -> NodeSelection:
    """Select the nodes that an experiment may affect.

    In the coordination mode `peerToPeer`, the target rule's `count` and `percent` do not narrow the selection. Instead,
    they set how many of the selected nodes run each step.
    """
    rule = orchestration.targets
    if orchestration.targets_pods:
        return _select_by_name(nodes, tuple(node for step in orchestration.steps for node in step.nodes))
    if rule.names:
        return _select_by_name(nodes, rule.names)
    names = [name for name in schedulable_nodes(nodes) if matches(nodes[name], rule)]
    names = [name for name in names if not is_spared(nodes[name], rule)]
    if orchestration.service_nodes is not None:
        names = [name for name in names if name in orchestration.service_nodes]
    count = selection_size(rule, len(names))
    if count is not None and orchestration.mode is not CoordinationMode.PEER_TO_PEER:
        names = sort_by_hash(orchestration.seed, names)[:count]
    return NodeSelection(tuple(sorted(names)))


def is_spared(node: Node, rule: TargetRule) -> bool:
    """Return whether a node belongs to Kubernetes' control plane, and the rule has not named it.

    A selector with the name of the Kubernetes node counts as naming it.
    """
    return CONTROL_PLANE_LABEL in node.labels and node.name not in rule.names and NODE_LABEL not in rule.selector


def selection_size(rule: TargetRule | PodRule, matching_count: int) -> int | None:
    """Return how many of the matching nodes or pods a rule selects, or None if it has no count or percentage.

    A percentage is converted to a count by rounding up, and selects at least one.
    """
    if rule.count is not None:
        return rule.count
    if rule.percent is not None:
        return max(1, (matching_count * rule.percent + 99) // 100)
    return None


def sort_by_hash(seed: int, names: list[str]) -> list[str]:
    """Sort names by a seeded hash of each name, as in rendezvous hashing.

    The relative order of two names does not depend on the other names. With the same seed, a 10% selection is therefore
    a subset of a 50% selection, and a node that leaves and rejoins the cluster regains its position.
    """
    return sorted(names, key=lambda name: (hashlib.sha256(f"{seed}/{name}".encode()).digest(), name))


def assign_rollout_stages(
    nodes: Mapping[str, Node], names: tuple[str, ...], orchestration: ResolvedOrchestration
) -> dict[str, int]:
    """Return the rollout stage (starting at 1) in which each node first takes part, or {} without a rollout.

    Nodes that belong to no stage are omitted. A stage that adds no node is skipped in the numbering.
    """
    if (rollout := orchestration.rollout) is None:
        return {}
    group_by_node = {name: nodes[name].labels.get(rollout.group_by, "") for name in names}
    ordered_names: list[str] = []
    for group in sort_by_hash(orchestration.seed, sorted(set(group_by_node.values()))):
        ordered_names += sort_by_hash(orchestration.seed, [name for name in names if group_by_node[name] == group])
    stage_by_node: dict[str, int] = {}
    for stage in rollout.stages:
        added_nodes = ordered_names[len(stage_by_node) : selection_size(stage, len(ordered_names))]
        stage_by_node |= dict.fromkeys(added_nodes, max(stage_by_node.values(), default=0) + 1)
    return dict(sorted(stage_by_node.items()))


def max_nodes(rule: SafetyLimits, active_nodes: int) -> int:
    """Return how many nodes may have faults at once. If `rule` sets no limit, return `limits.MAX_NODES`.

    A percentage of `active_nodes` is converted to a count by rounding down, and allows at least one node.
    """
    limit = limits.MAX_NODES
    if rule.max_nodes is not None:
        limit = min(limit, rule.max_nodes)
    if rule.max_percent is not None:
        limit = min(limit, max(1, active_nodes * rule.max_percent // 100))
    return limit


def unavailable_reason(node: Node) -> str | None:
    """Return why a node accepts no new runs, or None if it accepts them."""
    if node.status is not NodeStatus.ACTIVE:
        return f"{node.status} ({node.status_reasons[0]})" if node.status_reasons else str(node.status)
    return "drained" if node.drained else None


def _select_by_name(nodes: Mapping[str, Node], names: tuple[str, ...]) -> NodeSelection:
    requested_names = sorted(set(names))
    registered_names = [name for name in requested_names if name in nodes]
    reasons = [(name, unavailable_reason(nodes[name])) for name in registered_names]
    return NodeSelection(
        names=tuple(name for name, reason in reasons if not reason),
        unknown=tuple(name for name in requested_names if name not in nodes),
        unavailable=tuple((name, reason) for name, reason in reasons if reason),
    )


def matches(node: Node, rule: TargetRule) -> bool:
    """Return whether a node matches a rule's names or label selector, ignoring its count and percentage."""
    if rule.names:
        return node.name in rule.names
    return all(node.labels.get(key) == value for key, value in rule.selector.items())
