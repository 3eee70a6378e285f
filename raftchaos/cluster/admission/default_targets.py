"""Keeps an experiment that names no target from hitting several hosts at once.

The rule applies to a document when it arrives, and is no part of the state machine. What the cluster has stored, such
as a schedule, therefore keeps its targets.
"""

from collections.abc import Mapping

from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.targeting import select_nodes
from raftchaos.common.errors import Refused
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.spec.registry import traits_of
from raftchaos.faults.spec.resolved import ResolvedFault


def check_default_targets(nodes: Mapping[str, Node], experiment: ResolvedOrchestration) -> None:
    """Raise `Refused` if a fault would hit several hosts at once, only because the experiment does not say where."""
    if _bounds_its_nodes(experiment):
        return
    faults = (fault for step in experiment.steps for fault in step.faults)
    unaimed_fault = next((fault for fault in faults if not _selects_its_target(fault)), None)
    node_count = len(select_nodes(nodes, experiment).names)
    if unaimed_fault is not None and node_count > 1:
        raise Refused(
            f"the experiment names no target, so {unaimed_fault.type} would hit all {node_count} nodes at once",
            hint="add `targetNodes: {count: 1}` to its spec, or `targetNodes: {percent: 100}` if you mean all of them",
        )


def _bounds_its_nodes(experiment: ResolvedOrchestration) -> bool:
    """Return whether the author has said which nodes get faults, or how many at once."""
    return (
        experiment.targets != TargetRule()
        or experiment.targets_pods
        or bool(experiment.services)  # Only the nodes that run these are targets.
        or experiment.mode is not CoordinationMode.PARALLEL
        or experiment.rollout is not None
        or experiment.limits.max_nodes is not None
        or experiment.limits.max_percent is not None
    )


def _selects_its_target(fault: ResolvedFault) -> bool:
    """Return whether a fault affects only the traffic through proxies, or the calls to one dependency."""
    return traits_of(fault.type).protocol is not None or fault.common.called is not None
