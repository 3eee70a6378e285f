"""Completes a stored experiment just before its task starts, since its services and objectives may have changed."""

from collections.abc import Awaitable, Callable

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.probe_assignment import place_loopback_probes
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.leader.planning.objective_probes import resolve_objectives

TargetResolver = Callable[[ResolvedOrchestration], Awaitable[ResolvedOrchestration]]
"""A function that returns an experiment with its target pods, or with the nodes that run its services."""


async def look_up_targets(
    experiment: ResolvedOrchestration, state: ClusterState, resolve_pods: TargetResolver
) -> ResolvedOrchestration:
    """Return an experiment with the nodes of its probes, its objectives and its targets. Raises `RaftchaosError`."""
    placed = place_loopback_probes(experiment, state.nodes)
    return await resolve_pods(resolve_objectives(placed, state))
