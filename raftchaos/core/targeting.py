"""Which nodes an orchestration may touch, and how many at once. Decided once, when the task is submitted."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass

from raftchaos import limits
from raftchaos.model.nodes import Node, NodeStatus
from raftchaos.model.resolved import PodRule, ResolvedOrchestration, SafetyLimits, TargetRule
from raftchaos.model.statuses import CoordinationMode


@dataclass(frozen=True, slots=True)
class Targets:
    """The result of a rule."""

    names: tuple[str, ...]
    """The chosen nodes in name order."""
    unknown: tuple[str, ...] = ()
    """Names of the rule that no node has, in name order."""
    unavailable: tuple[tuple[str, str], ...] = ()
    """Names of the rule whose node takes no new runs, each with the reason, in name order."""


def available(nodes: Mapping[str, Node]) -> list[str]:
    """The names of the nodes that take new runs, sorted."""
    return sorted(name for name, node in nodes.items() if node.schedulable)


def choose(nodes: Mapping[str, Node], orchestration: ResolvedOrchestration) -> Targets:
    """The nodes that the orchestration may touch.

    In peerToPeer `count` and `percent` say how many of them take a step, not which may.
    """
    rule = orchestration.targets
    if orchestration.in_pods:
        return _named(nodes, tuple(node for step in orchestration.steps for node in step.nodes))
    if rule.names:
        return _named(nodes, rule.names)
    names = [name for name in available(nodes) if matches(nodes[name], rule)]
    wanted = wanted_of(rule, len(names))
    if wanted is not None and orchestration.mode is not CoordinationMode.PEER_TO_PEER:
        names = by_hash(orchestration.seed, names)[:wanted]
    return Targets(tuple(sorted(names)))


def wanted_of(rule: TargetRule | PodRule, matching: int) -> int | None:
    """How many of the matching nodes or pods the rule takes: percent is rounded up, at least one. None: not said."""
    if rule.count is not None:
        return rule.count
    if rule.percent is not None:
        return max(1, -(-matching * rule.percent // 100))
    return None


def by_hash(seed: int, names: list[str]) -> list[str]:
    """Names in an order that depends on the seed and each name alone, so that 10 % is part of 50 %, and a returning
    node has its old place."""
    return sorted(names, key=lambda name: (hashlib.sha256(f"{seed}/{name}".encode()).digest(), name))


def joining(nodes: Mapping[str, Node], names: tuple[str, ...], wanted: ResolvedOrchestration) -> dict[str, int]:
    """The first stage of a rollout that each of these nodes is in, by name; without those that are in none, and without
    stages that add no node. Empty if there is no rollout."""
    if (rollout := wanted.rollout) is None:
        return {}
    group = {name: nodes[name].labels.get(rollout.group_by, "") for name in names}
    order = [
        name
        for one in by_hash(wanted.seed, sorted(set(group.values())))
        for name in by_hash(wanted.seed, [name for name in names if group[name] == one])
    ]
    first: dict[str, int] = {}
    for rule in rollout.stages:
        more = order[len(first) : wanted_of(rule, len(order))]
        first |= dict.fromkeys(more, max(first.values(), default=0) + 1)
    return dict(sorted(first.items()))


def max_nodes(rule: SafetyLimits, active: int) -> int:
    """How many nodes may be under faults at once: percent is of the active nodes, rounded down, at least one.
    `limits.NODES` without a limit."""
    most = limits.NODES
    if rule.max_nodes is not None:
        most = min(most, rule.max_nodes)
    if rule.max_percent is not None:
        most = min(most, max(1, active * rule.max_percent // 100))
    return most


def why_unavailable(node: Node) -> str:
    """Why a node takes no new runs; empty if it does."""
    if node.status is not NodeStatus.ACTIVE:
        return f"{node.status} ({node.reasons[0]})" if node.reasons else str(node.status)
    return "drained" if node.drained else ""


def _named(nodes: Mapping[str, Node], names: tuple[str, ...]) -> Targets:
    wanted = sorted(set(names))
    present = [name for name in wanted if name in nodes]
    reasons = [(name, why_unavailable(nodes[name])) for name in present]
    return Targets(
        names=tuple(name for name, reason in reasons if not reason),
        unknown=tuple(name for name in wanted if name not in nodes),
        unavailable=tuple((name, reason) for name, reason in reasons if reason),
    )


def matches(node: Node, rule: TargetRule) -> bool:
    """Whether a rule names this node, by its name or its labels; how many it takes is not looked at."""
    if rule.names:
        return node.name in rule.names
    return all(node.labels.get(key) == value for key, value in rule.selector.items())
