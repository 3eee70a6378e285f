"""Tests of which nodes take part in tasks, and so may not rest."""

from typing import Any

from msgspec.structs import replace

from raftchaos.cluster.leases.participants import ParticipantCache, participants
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad
from tests.support.core.state_machine_driver import orchestration, probe

NODES = {name: Node(name, 1, name, "", "") for name in "abcd"}


def state_with_task(status: TaskStatus = TaskStatus.RUNNING, **fields: Any) -> ClusterState:
    """Return a state with one task, whose only target is `c`."""
    task = Task("t", replace(orchestration(), **fields), ("c",), 1, 0, 0, status)
    return ClusterState(nodes=NODES, tasks={"t": task})


def test_a_task_needs_only_its_targets_and_only_once_it_is_approved() -> None:
    assert participants(state_with_task()) == {"c"}
    assert not participants(state_with_task(TaskStatus.AWAITING_APPROVAL))


def test_the_sender_of_a_load_takes_part() -> None:
    parameters = LoadParameters(requests_per_second=1, url="http://127.0.0.1/")
    load = ResolvedLoad("load", parameters, source_nodes=TargetRule(names=("d",)))
    assert participants(state_with_task(load=(load,))) == {"c", "d"}


def test_the_node_that_takes_over_a_probe_takes_part() -> None:
    cache = ParticipantCache()
    state = state_with_task(steady_state=(probe(),))
    assert cache.of(state) == {"a", "c"}
    assert cache.of(replace(state, nodes=NODES | {"a": replace(NODES["a"], status=NodeStatus.FAILED)})) == {"b", "c"}


def test_a_node_whose_proxies_have_clients_takes_part_in_every_task() -> None:
    nodes = NODES | {"d": replace(NODES["d"], recently_used_proxies=("web",))}
    assert participants(replace(state_with_task(), nodes=nodes)) == {"c", "d"}
    assert not participants(ClusterState(nodes=nodes))
