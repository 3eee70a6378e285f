"""Assigns each probe and load to the nodes that run it.

The assignment is a function of the replicated state, so all nodes agree on it without exchanging messages.
"""

from collections.abc import Collection, Mapping
from urllib.parse import urlsplit

from msgspec.structs import replace

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.targeting import matches
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.network.address import is_loopback, parse_address
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe, SourcePolicy


class ProbeAssignmentCache:
    """A cache of probe assignments, which are recomputed when the cluster's nodes or a task's targets change."""

    def __init__(self) -> None:
        self._nodes: Mapping[str, Node] = {}
        self._by_task: dict[str, tuple[tuple[str, ...], list[list[str]]]] = {}

    def nodes_by_probe(self, task: Task, nodes: Mapping[str, Node]) -> list[list[str]]:
        """Return the names of the assigned nodes for each probe of a task."""
        if nodes is not self._nodes or len(self._by_task) > limits.MAX_UNFINISHED_TASKS:
            self._nodes = nodes
            self._by_task = {}
        if task.id in self._by_task:
            cached_targets, assignments = self._by_task[task.id]
            if cached_targets is task.targets:
                return assignments
        assignments = [probe_nodes(probe, task, nodes) for probe in task.orchestration.steady_state]
        self._by_task[task.id] = (task.targets, assignments)
        return assignments


def place_loopback_probes(experiment: ResolvedOrchestration, nodes: Mapping[str, Node]) -> ResolvedOrchestration:
    """Return an experiment, as it is submitted, whose probes of loopback addresses run on the hosts of its targets.

    A `service` probe may say that the service runs elsewhere, as when the targets are the hosts of its dependency.
    If the peers reach each other over loopback, such an address means the same to all, and one node is enough.
    """
    if not any(probe.calls_loopback for probe in experiment.steady_state):
        return experiment
    hosts = (parse_address(node.raft_address)[0] for node in nodes.values() if node.raft_address)
    service_nodes = (probe.source_nodes for probe in experiment.tested_probes)
    placement = SourcePolicy.ONE if all(map(is_loopback, hosts)) else next(service_nodes, SourcePolicy.TARGETS)
    probes = tuple(
        replace(probe, source_nodes=placement) if probe.calls_loopback else probe for probe in experiment.steady_state
    )
    return replace(experiment, steady_state=probes)


def probe_nodes(probe: ResolvedProbe, task: Task, nodes: Mapping[str, Node]) -> list[str]:
    """Return the nodes that run a probe. A watcher of other instances avoids those where a tested probe takes all."""
    names = assigned_nodes(probe.source_nodes, task, nodes, probe.preferred_nodes)
    if probe.watch_role != "otherInstances":
        return names
    taken = {name for tested in task.orchestration.tested_probes for name in probe_nodes(tested, task, nodes)}
    return [name for name in names if name not in taken or name in probe.shared_nodes]


def load_senders(load: ResolvedLoad, task: Task, nodes: Mapping[str, Node]) -> list[str]:
    """Return the nodes that send a load. One to a loopback address follows a `service` probe with `from: one`."""
    url = load.parameters.url or f"//{load.parameters.address}"
    tested = task.orchestration.tested_probes
    follows_service = bool(tested) and is_loopback(urlsplit(url).hostname or "")
    return assigned_nodes(load.source_nodes, task, nodes, tested[0].preferred_nodes if follows_service else ())


def assigned_nodes(
    placement: SourcePolicy | TargetRule, task: Task, nodes: Mapping[str, Node], preferred_nodes: Collection[str] = ()
) -> list[str]:
    """Return the sorted names of the nodes that currently run a probe or send a load.

    Failed nodes are never assigned, so another node takes over when one fails. Nodes that are restricted to a different
    environment (such as `prod`) than the task's are not assigned either.

    If a single node is needed, a node that is not a target is preferred, because faults on the probing machine would
    distort the results. Among equally suitable nodes, the one that led the cluster when the task was submitted comes
    last. The service is then still observed if that leader fails. The tasks of a suite run all choose the same node
    instead, so that each can adopt the checks of the one before.

    Args:
        placement: Where the probe or load is configured to run.
        preferred_nodes: The nodes that are known to have access. A single node is chosen among them if possible.
    """
    if not task.targets:  # The task is skipped, and only waits for the leader to finish it.
        return []
    eligible_nodes = sorted(
        name
        for name, node in nodes.items()
        if node.incarnation  # The number of times that the node has started. 0 means never.
        and node.status is not NodeStatus.FAILED
        and node.environment in ("", task.orchestration.environment)
    )
    if isinstance(placement, SourcePolicy):
        if placement is SourcePolicy.TARGETS:
            return [name for name in eligible_nodes if task.may_affect(name)]
        if not preferred_nodes and _shares_checks(task.orchestration):
            return eligible_nodes[:1]
        choices = [name for name in eligible_nodes if name in preferred_nodes] or eligible_nodes
        return sorted(choices, key=lambda name: (name in task.targets, name == task.leader_at_submission))[:1]
    return [name for name in eligible_nodes if matches(nodes[name], placement)]


def _shares_checks(experiment: ResolvedOrchestration) -> bool:
    """Return whether an experiment is a cell of a suite run, or a restart, whose faults act on services only."""
    if experiment.cell is None:
        is_of_run = Consent.RESTART_SERVICE in experiment.consents
    else:
        is_of_run = experiment.cell.run_started_ms is not None
    faults = (fault for step in experiment.steps for fault in step.faults)
    watches_service = any(probe.watches_service for probe in experiment.steady_state)
    return is_of_run and watches_service and all(fault.target_service for fault in faults)
