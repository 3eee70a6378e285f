"""Tests of the nodes that the experiments of `init` get, since they name none."""

from msgspec.structs import replace

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.results.inventory import LocalService, NodeInventory, ServiceKind
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.node.services.link_nodes import find_busy_pods, has_choice_of_nodes, has_choice_of_pods, with_link_nodes
from raftchaos.node.services.service_lookup import with_probe_nodes
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from tests.support.service_maps import APPLICATION, map_of_links, resolved_experiments, seen_service, service_link

PLAN = ServicePlan(
    seen_service("shop", "ab"),
    [Dependency("db", None, "a", kind=ServiceKind.UNIT), Dependency("10.0.0.9:1", None, "a", restart_command=("go",))],
    application=APPLICATION,
    consents=frozenset({Consent.RESTART_DEPENDENCY}),
    instance_parameters={"url": "http://127.0.0.1:8000"},
)
LINK_FROM_B_TO_D = map_of_links(service_link("shop", "db", nodes=("b",), dependency_nodes=("d",)))


def with_shop_on(nodes: str, name: str) -> ResolvedOrchestration:
    shop = LocalService(name="shop", kind=ServiceKind.UNIT, namespace=1)
    inventories = {
        node: NodeInventory(boot_id=node, services=(shop,) if node in nodes else (), namespaces=()) for node in "abcd"
    }
    return with_probe_nodes(resolved_experiments(PLAN)[name], inventories, list(inventories))


def test_the_fault_goes_to_an_instance_that_calls_the_dependency() -> None:
    experiment = replace(with_shop_on("ab", "shop-db-slow"), service_nodes=("a", "b"))
    assert has_choice_of_nodes(experiment)
    assert with_link_nodes(experiment, LINK_FROM_B_TO_D).service_nodes == ("b",)
    assert with_link_nodes(experiment, map_of_links()).service_nodes == ("a", "b")
    assert not has_choice_of_nodes(replace(experiment, service_nodes=("a",)))


def test_a_restart_goes_to_the_server_that_is_called_and_is_observed_at_its_caller() -> None:
    written = resolved_experiments(PLAN)["shop-db-restart"]
    experiment = replace(with_shop_on("ab", "shop-db-restart"), service_nodes=("c", "d"))
    experiment = with_link_nodes(experiment, LINK_FROM_B_TO_D)
    assert experiment.service_nodes == ("d",)
    nodes = {probe.name: probe.preferred_nodes for probe in experiment.steady_state}
    assert nodes == {"service shop": ("b",), "other instances": (), "cart": (), "instance: cart": ("b",)}
    assert experiment.digest == written.digest


def test_the_restart_of_a_server_on_each_host_is_observed_on_its_own_host() -> None:
    experiment = replace(with_shop_on("ab", "shop-db-restart"), service_nodes=("a", "b"))
    local_links = map_of_links(service_link("shop", "db", nodes=("a", "b"), dependency_nodes=("a", "b")))
    for service_map in (local_links, map_of_links()):
        chosen = with_link_nodes(experiment, service_map)
        nodes = {probe.name: probe.preferred_nodes for probe in chosen.steady_state}
        assert (chosen.service_nodes, nodes["service shop"], nodes["instance: cart"]) == (("a",), ("a",), ("a",))


def test_the_command_for_a_server_without_a_peer_runs_beside_the_service() -> None:
    assert with_shop_on("c", "shop-10-0-0-9-1-restart").service_nodes == ("c",)


def pod_experiments(instance_count: int) -> dict[str, ResolvedOrchestration]:
    service = replace(seen_service("shop/web"), kind=ServiceKind.WORKLOAD, instance_count=instance_count)
    return resolved_experiments(ServicePlan(service, [Dependency("shop/db", None, "a")]))


def test_the_fault_goes_to_a_pod_that_has_traffic() -> None:
    service_map = map_of_links(
        service_link("shop/web", "shop/db", busy_pod_uids=("1",)),
        service_link("shop/web", "shop/cache", busy_pod_uids=("2",)),
        service_link("shop/mail", "shop/db", busy_pod_uids=("3",)),
    )
    experiments = pod_experiments(3)
    assert all(map(has_choice_of_pods, experiments.values()))
    assert find_busy_pods(experiments["shop-web-shop-db-slow"], service_map) == {"1"}
    assert find_busy_pods(experiments["shop-web-instance-cut-off"], service_map) == {"1", "2"}
    assert not any(map(has_choice_of_pods, pod_experiments(1).values()))


def test_the_experiments_of_a_service_choose_the_same_node() -> None:
    assert len({experiment.seed for experiment in resolved_experiments(PLAN).values()}) == 1
