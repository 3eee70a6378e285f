"""Where the watchers of callers and of other instances run, and which instances they get."""

from collections.abc import Mapping, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.probe_assignment import probe_nodes
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.errors import Refused
from raftchaos.common.identity.impersonation import Confinement, Impersonation
from raftchaos.common.node_selection import NODE_LABEL, TargetRule
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.observation.instances import MAX_INSTANCES, Authorizer, InstanceFinder, Observation
from raftchaos.faults.results.inventory import LocalNamespace, LocalService, NodeInventory, ServiceKind
from raftchaos.faults.selection import resolver
from raftchaos.faults.spec.resolved import Pod, PodRule, ResolvedFault, ResolvedStep
from raftchaos.node.agent.observations import assigned_observation
from raftchaos.node.services.watcher_placement import (
    MAX_WATCHED_INSTANCES,
    count_instances,
    nodes_to_ask,
    with_watcher_nodes,
)
from raftchaos.probes.spec.resolved import ResolvedProbe, SourcePolicy

NODES = {name: Node(name, 1, name, "", "") for name in "abcdefgh"}
Services = Mapping[str, Sequence[LocalService]]


@pytest.fixture(autouse=True)
def _invented_namespaces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resolver, "namespace_of", lambda service: NetNamespace(service.namespace, "none"))
    monkeypatch.setattr("raftchaos.faults.netstack.netns.namespace_of_process", lambda _: NetNamespace(1, "none"))


def probe(service: str, role: str | None = None, **fields: Any) -> ResolvedProbe:
    parameters = {"service": service} | ({"role": role} if role else {})
    fields.setdefault("source_nodes", SourcePolicy.TARGETS)
    return ResolvedProbe(role or "tested", "service", parameters, {}, **fields)


def experiment(*probes: ResolvedProbe, pods: tuple[Pod, ...] = (), **fields: Any) -> ResolvedOrchestration:
    fault = ResolvedFault("partition", {"service": probes[0].watched_service})
    step = ResolvedStep("down", "partition", (fault,), 30.0, pods=pods, pod_rules=(PodRule("shop"),) if pods else ())
    return ResolvedOrchestration(
        name="cell",
        mode=CoordinationMode.PARALLEL,
        targets=TargetRule(count=1),
        steps=(step,),
        limits=SafetyLimits(),
        deadline_seconds=600,
        seed=1,
        steady_state=probes,
        **fields,
    )


def container(name: str, number: int) -> LocalService:
    alias = f"{name}-{number}"
    return LocalService(name=name, kind=ServiceKind.COMPOSE, aliases=(alias,), namespace=10 + number, container=alias)


def pod(name: str, number: int) -> LocalService:
    return LocalService(name=name, kind=ServiceKind.WORKLOAD, namespace=10 + number, pod_uid=str(number))


def inventory(services: Sequence[LocalService]) -> NodeInventory:
    namespaces = tuple(LocalNamespace(inode=service.namespace, is_host=False) for service in services)
    return NodeInventory(boot_id="1", services=tuple(services), namespaces=namespaces)


def allow_all(*_: object) -> None:
    """Authorize any instance."""


def place(
    written: ResolvedOrchestration, services: Services, authorize: Authorizer | None = None
) -> ResolvedOrchestration:
    counts = {
        node: count_instances(written, lambda local=local: inventory(local), authorize)  # type: ignore[misc]
        for node, local in services.items()
    }
    return with_watcher_nodes(written, NODES, counts)


def watched(
    placed: ResolvedOrchestration, target: str, services: Services, authorize: Authorizer | None = None
) -> dict[str, list[int]]:
    """Return the numbers of the instances that the only watcher gets on each of its nodes."""
    task = Task("t", placed, (target,), 1, 0, 0)
    (watcher,) = placed.watchers
    numbers = {}
    for node in probe_nodes(watcher, task, NODES):
        local = resolver.ServiceResolver(lambda node=node: inventory(services[node]))  # type: ignore[misc]
        instances = InstanceFinder(local, authorize).find(assigned_observation(watcher, task, node, NODES))
        numbers[node] = [instance.namespace.inode - 10 for instance in instances.values() if instance.namespace]
    return numbers


def test_a_caller_is_watched_on_all_of_its_nodes() -> None:
    services = {"a": [container("pool", 1), container("shop", 2)], "b": [container("shop", 3)], "c": []}
    written = experiment(probe("pool"), probe("shop", "caller"), service_nodes=("a",))
    placed = place(written, services)
    assert watched(placed, "a", services) == {"a": [2], "b": [3]}
    assert place(placed, services) == placed
    assert placed.digest == written.digest


def test_watchers_without_an_instance_are_dropped() -> None:
    tested = probe("pool")
    written = experiment(tested, probe("shop", "caller"), probe("pool", "otherInstances"), service_nodes=("a",))
    placed = place(written, {"a": [container("pool", 1), container("pool", 2)], "b": []})
    assert placed.steady_state == (tested,)
    assert placed.digest == written.digest


@pytest.mark.parametrize(("target", "expected"), [("a", {"b": [2]}), ("b", {"a": [1]})])
def test_the_other_instances_depend_on_the_target(target: str, expected: dict[str, list[int]]) -> None:
    services = {"a": [container("pool", 1)], "b": [container("pool", 2)]}
    written = experiment(probe("pool"), probe("pool", "otherInstances"), service_nodes=("a", "b"))
    assert watched(place(written, services), target, services) == expected


def test_a_watcher_is_dropped_if_the_only_node_that_can_run_it_may_become_the_target() -> None:
    written = experiment(probe("pool"), probe("pool", "otherInstances"), service_nodes=("a", "b"))
    assert not place(written, {"a": [container("pool", 1)]}).watchers
    assert place(replace(written, service_nodes=("b",)), {"a": [container("pool", 1)]}).watchers


def test_the_other_instances_avoid_the_node_that_a_probe_has_chosen() -> None:
    services = {"a": [container("pool", 1)], "b": [container("pool", 2)]}
    tested = probe("pool", source_nodes=SourcePolicy.ONE, preferred_nodes=("a", "b"))
    placed = place(experiment(tested, probe("pool", "otherInstances"), service_nodes=("a",)), services)
    assert watched(placed, "a", services) == {"a": [1]}


def test_the_containers_beside_one_that_is_cut_off_are_other_instances() -> None:
    services = {node: [container("pool", 1), container("pool", 2)] for node in "ab"}
    written = experiment(probe("pool-1"), probe("pool", "otherInstances"), service_nodes=("a", "b"))
    assert watched(place(written, services), "a", services) == {"a": [2], "b": [1, 2]}


def test_the_pods_without_a_fault_are_other_instances() -> None:
    services = {"a": [pod("shop/web", 1), pod("shop/web", 2)], "b": [pod("shop/web", 3)]}
    target = Pod("shop", "web-1", "1", "web", "a")
    written = experiment(probe("shop/web"), probe("shop/web", "otherInstances"), pods=(target,))
    assert watched(place(written, services, allow_all), "a", services, allow_all) == {"a": [2], "b": [3]}
    assert not place(written, {"a": services["a"][:1]}, allow_all).watchers


def test_pods_that_the_user_may_not_watch_are_passed_over() -> None:
    def authorize(service: LocalService, _: Observation) -> None:
        if service.pod_uid != "2":
            raise Refused("no")

    services = {"a": [pod("edge/front", 1), pod("edge/front", 2)], "b": [pod("edge/front", 3)]}
    written = experiment(probe("shop/web"), probe("edge/front", "caller"), namespace="shop")
    assert watched(place(written, services, authorize), "a", services, authorize) == {"a": [2]}


@pytest.mark.parametrize(("namespaces", "is_kept"), [(("shop",), False), (("shop", "edge"), True), (("",), True)])
def test_a_confined_user_watches_only_in_its_namespaces(namespaces: tuple[str, ...], is_kept: bool) -> None:
    user = Impersonation("ann", confinement=Confinement(namespaces))
    written = experiment(probe("shop/web"), probe("edge/front", "caller"), impersonation=user)
    assert bool(place(written, {"a": [pod("edge/front", 1)]}, allow_all).watchers) is is_kept


def test_a_user_of_pods_gets_no_watcher_on_a_host_that_cannot_check_rights() -> None:
    nodes = {"a": replace(NODES["a"], labels={NODE_LABEL: "a"}), "b": NODES["b"]}
    written = experiment(probe("shop/web"), probe("front", "caller"), pods=(Pod("shop", "web-1", "1", "web", "a"),))
    assert nodes_to_ask(written, nodes) == ["a", "b"]
    assert nodes_to_ask(replace(written, impersonation=Impersonation("ann")), nodes) == ["a"]


def test_of_too_many_instances_some_are_watched() -> None:
    services = {node: [container("shop", number) for number in range(20)] for node in NODES}
    numbers = watched(place(experiment(probe("pool"), probe("shop", "caller")), services), "a", services)
    assert [len(on_node) for on_node in numbers.values()] == [MAX_INSTANCES] * (MAX_WATCHED_INSTANCES // MAX_INSTANCES)


def test_a_new_instance_is_watched_only_in_place_of_one_that_is_gone() -> None:
    running = [container("shop", 1)]
    task = Task("t", experiment(probe("pool"), probe("shop", "caller")), ("a",), 1, 0, 0)
    observation = assigned_observation(task.orchestration.watchers[0], task, "a", NODES)
    finder = InstanceFinder(resolver.ServiceResolver(lambda: inventory(running)), None)
    finder.find(observation)
    running.append(container("shop", 2))
    assert [instance.namespace for instance in finder.find(observation).values()] == [NetNamespace(11, "none")]
    del running[0]
    assert [instance.namespace for instance in finder.find(observation).values()] == [NetNamespace(12, "none")]
