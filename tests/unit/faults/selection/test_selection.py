"""The decisions that turn the names of services into clients, destinations and nodes."""

import contextlib
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.targeting import select_nodes
from raftchaos.common.errors import InvalidDocument, NodeTooSlow, NotFound, Refused
from raftchaos.common.network.address import parse_address
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.redirect.plan import plan_redirects
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results.inventory import (
    AddressTranslation,
    LocalNamespace,
    LocalService,
    NodeInventory,
    RelatedProcesses,
    ServiceKind,
    ServiceListener,
    name_checksum,
)
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.faults.selection import resolver as resolver_module
from raftchaos.faults.selection import target_resolver
from raftchaos.faults.selection.clients import exclusive_owner
from raftchaos.faults.selection.destinations import dependency_endpoints
from raftchaos.faults.selection.lookup import DependencyQuery, OtherNodes, find_instances, unknown_name
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.traffic import Cgroup, Selection, SocketOwner
from raftchaos.node.services.service_lookup import with_service_nodes
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane

HOST = 1
CONTAINER = 2


def address(text: str) -> TcpAddress:
    return TcpAddress(*parse_address(text))


def endpoints(*texts: str) -> frozenset[Endpoint]:
    return frozenset(Endpoint(ip_address(host), port) for host, port in map(parse_address, texts))


def service(name: str, *listening: str, namespace: int = HOST, **fields: Any) -> LocalService:
    listeners = tuple(ServiceListener(address(text)) for text in listening)
    return LocalService(name=name, kind=ServiceKind.UNIT, namespace=namespace, listeners=listeners, **fields)


def inventory(number: int, *services: LocalService, **fields: Any) -> NodeInventory:
    namespaces = (
        LocalNamespace(inode=HOST, is_host=True, addresses=(f"10.0.0.{number}", f"fd00::{number}", "172.17.0.1")),
        LocalNamespace(inode=CONTAINER, is_host=False, addresses=("172.17.0.2",)),
    )
    return NodeInventory(boot_id=str(number), services=services, namespaces=namespaces, **fields)


def program(starter: int | None, *user_ids: int, listens: bool = True) -> RelatedProcesses:
    return RelatedProcesses(starter=starter, user_ids=user_ids, pid=user_ids[0] + 100, listens=listens)


def cgroup(path: str) -> Cgroup:
    return Cgroup(path, path.count("/"), 1)


def experiment(fault: str, parameters: dict[str, str], **spec: object) -> ResolvedOrchestration:
    step = {"name": "step", "scenario": fault, "parameters": parameters}
    header = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "test"}}
    return parse_submission({**header, "spec": {"steps": [step], **spec}}, "test")


@pytest.mark.parametrize(
    ("neighbor_cgroup", "expected"),
    [
        ("/shopping", SocketOwner(cgroups=(cgroup("/shop"),))),
        ("/", SocketOwner(cgroups=(cgroup("/shop"),))),
        ("/shop", SocketOwner(uids=(7,))),
        ("/shop/other", SocketOwner(uids=(7,))),
    ],
)
def test_a_service_is_selected_by_its_cgroup_or_else_its_user(neighbor_cgroup: str, expected: SocketOwner) -> None:
    shop = service("shop", cgroups=("/shop", "/shop/workers"), user_ids=(7,))
    assert exclusive_owner(shop, [service("cron", cgroups=(neighbor_cgroup,), user_ids=(0,))], cgroup) == expected


def test_a_service_that_shares_its_user_is_refused_without_a_usable_cgroup() -> None:
    shop = service("shop", cgroups=("/shop",), user_ids=(0, 7))
    with pytest.raises(Refused, match="told apart from cron"):
        exclusive_owner(shop, [service("cron", cgroups=("/cron",), user_ids=(0,))], lambda path: None)


@pytest.mark.parametrize(("neighbor_cgroup", "needs_unit"), [("/shop", True), ("/cron", False)])
def test_only_a_service_that_shares_its_cgroup_is_advised_to_get_a_unit(neighbor_cgroup: str, needs_unit: bool) -> None:
    shop = service("shop", cgroups=("/shop",), user_ids=(0,))
    with pytest.raises(Refused) as refusal:
        exclusive_owner(shop, [service("cron", cgroups=(neighbor_cgroup,), user_ids=(0,))], lambda path: None)
    assert ("own user, systemd unit" in str(refusal.value.hint)) == needs_unit


def test_a_name_wins_over_aliases_and_a_shared_alias_is_refused() -> None:
    projects = [service("a/redis", aliases=("redis",)), service("b/redis", aliases=("redis",))]
    assert find_instances("redis", [inventory(1, *projects, service("redis"))]) == [service("redis")]
    with pytest.raises(Refused, match="several services"):
        find_instances("redis", [inventory(1, *projects)])


@pytest.mark.parametrize(("starter", "is_refused"), [(8, True), (0, False), (None, False)])
def test_a_name_that_an_ordinary_user_has_chosen_does_not_win_over_an_alias_on_another_node(
    starter: int | None, is_refused: bool
) -> None:
    container = service("shop/cache", aliases=("cache",), programs=(program(None, 7),))
    named = service("cache", programs=(program(starter, 8),))
    inventories = [inventory(1, container), inventory(2, named)]
    with pytest.raises(Refused, match="several services") if is_refused else contextlib.nullcontext():
        assert find_instances("cache", inventories) == [named]
    assert find_instances("shop/cache", inventories) == [container]


@pytest.mark.parametrize(
    "other",
    [
        pytest.param(service("cache", programs=(program(8, 8),)), id="same name"),
        pytest.param(service("cache", programs=(program(None, 8),)), id="unit"),
        pytest.param(service("shop/cache", aliases=("cache",), programs=(program(None, 8),)), id="alias"),
    ],
)
def test_a_name_of_unrelated_programs_of_several_users_is_refused_on_one_node(other: LocalService) -> None:
    cache = service("cache", programs=(program(7, 7),))
    with pytest.raises(Refused, match=r"on b: cache \(process 107, user 7\), .*cache \(process 108, user 8\)"):
        find_instances("cache", [inventory(1, cache, other, node="b")])


@pytest.mark.parametrize("starter", [8, None])
def test_the_users_of_a_service_may_differ_from_node_to_node(starter: int | None) -> None:
    instances = [service("cache", programs=(related,)) for related in (program(7, 7), program(starter, 8))]
    assert find_instances("cache", [inventory(1, instances[0]), inventory(2, instances[1])]) == instances


@pytest.mark.parametrize(
    "programs",
    [
        pytest.param([program(0, 0, 33), program(33, 33)], id="a worker has outlived its master"),
        pytest.param([program(None, 7), program(None, 8)], id="two containers"),
        pytest.param([program(None, 7), program(7, 7)], id="a unit and a job of its user"),
    ],
)
def test_related_programs_are_one_service(programs: list[RelatedProcesses]) -> None:
    instances = [service("shop", namespace=inode, programs=(related,)) for inode, related in enumerate(programs, HOST)]
    assert find_instances("shop", [inventory(1, *instances)]) == instances


@pytest.mark.parametrize("listens", [True, False])
def test_only_programs_that_listen_compete_for_the_name_of_a_dependency(listens: bool) -> None:
    cache = service("cache", "10.0.0.1:1", programs=(program(7, 7), program(8, 8, listens=listens)))
    with pytest.raises(Refused, match="several users") if listens else contextlib.nullcontext():
        assert dependency_endpoints("cache", HOST, [inventory(1, cache)])[0] == endpoints("10.0.0.1:1")


@pytest.mark.parametrize(
    ("listening", "expected"),
    [("0.0.0.0:1", ["10.0.0.2:1"]), ("[::]:1", ["10.0.0.2:1", "[fd00::2]:1"]), ("127.0.0.1:1", [])],
)
def test_the_loopback_and_bridge_of_another_node_are_no_destinations(listening: str, expected: list[str]) -> None:
    current, _ = dependency_endpoints("redis", HOST, [inventory(1), inventory(2, service("redis", listening))])
    assert current == endpoints(*expected)


def test_only_the_published_port_of_the_right_container_is_a_destination() -> None:
    published = (AddressTranslation(address=address("0.0.0.0:9"), targets=(address("172.17.0.2:1"),)),)
    inventories = [
        inventory(number, service(name, "0.0.0.0:1", namespace=CONTAINER), translations=published)
        for number, name in enumerate(("sessions", "redis"), 1)
    ]
    current, _ = dependency_endpoints("redis", HOST, inventories)
    assert current == endpoints("10.0.0.2:9")


def test_a_wildcard_does_not_claim_the_addresses_of_a_more_specific_listener() -> None:
    remote = inventory(2, service("cache", "[::]:1"), service("payments", "0.0.0.0:1"))
    current, _ = dependency_endpoints("cache", HOST, [inventory(1), remote])
    assert current == endpoints("[fd00::2]:1")


def test_a_listener_does_not_claim_a_port_that_is_forwarded_to_another_service() -> None:
    node_port = AddressTranslation(address=address("[::]:9"), targets=(address("172.17.0.2:1"),), name="shop/payments")
    remote = inventory(2, service("cache", "0.0.0.0:8", "0.0.0.0:9"), translations=(node_port,))
    current, _ = dependency_endpoints("cache", HOST, [inventory(1), remote])
    assert current == endpoints("10.0.0.2:8")


def test_a_former_address_is_kept_until_another_service_takes_it() -> None:
    remote = inventory(2, service("redis", "10.0.0.2:3"), service("other", "0.0.0.0:2"))
    found = dependency_endpoints("redis", HOST, [inventory(1), remote], endpoints("10.0.0.2:1", "10.0.0.2:2"))
    assert found == (endpoints("10.0.0.2:3"), endpoints("10.0.0.2:1"))


def test_a_missing_dependency_may_be_on_a_failed_node() -> None:
    resolver = ServiceResolver(lambda: inventory(1), lambda _: OtherNodes(failed=["c"]))
    with pytest.raises(NotFound, match="a peer has failed: c"):
        resolver.resolve(Selection(dependency="redis"))


@pytest.mark.parametrize("fault_type", ["partition", "latency"])
@pytest.mark.parametrize("is_poll", [False, True])
def test_only_a_poll_makes_do_with_the_last_readings_of_other_nodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault_type: str, is_poll: bool
) -> None:
    queries = []

    def read_others(query: DependencyQuery) -> OtherNodes:
        queries.append(query)
        return OtherNodes()

    monkeypatch.setattr(capabilities, "require", lambda *_: None)
    services = ServiceResolver(lambda: inventory(1), read_others)
    fault = build_fault(Host(proxy=FakeDataPlane(FakeClock()), data_dir=tmp_path, services=services), fault_type)
    with pytest.raises(NotFound, match="redis"):
        fault.resolve(fault.decode({"dependency": "redis"}), NodeContext("a", (), is_poll=is_poll))
    assert [query.needs_new_readings for query in queries] == [not is_poll]


def test_a_pod_finds_a_dependency_in_its_own_namespace_first(monkeypatch: pytest.MonkeyPatch) -> None:
    pod = Pod("shop", "web", "uid-1", "app", "a")
    namespace = netns.NetNamespace(CONTAINER, "/proc/7/ns/net", str(pod))
    monkeypatch.setattr(target_resolver, "resolve_namespaces", lambda *_: [namespace])
    workloads = [
        replace(service(f"{tenant}/redis", listening, aliases=("redis",)), kind=ServiceKind.WORKLOAD)
        for tenant, listening in (("shop", "10.1.0.1:1"), ("other", "10.1.0.2:1"))
    ]
    resolver = ServiceResolver(lambda: inventory(1, *workloads, service("redis", "10.0.0.1:1")))
    for name, expected in (("redis", "10.1.0.1:1"), ("other/redis", "10.1.0.2:1")):
        (traffic,) = resolver.resolve(Selection(dependency=name), [pod])
        assert traffic.destinations == endpoints(expected)


def test_the_peer_is_spared_while_a_user_runs_the_command_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("peer", "session"):
        (tmp_path / name).mkdir()
    monkeypatch.setattr(resolver_module, "unified_mount_point", lambda: tmp_path)
    monkeypatch.setattr(resolver_module, "read_cgroup_file", lambda _: "0::/peer")
    own = netns.own_namespace().inode
    peer_and_command = service("raftchaos", namespace=own, cgroups=("/peer", "/session"), user_ids=(0,))
    shell = service("bash", namespace=own, cgroups=("/session",), user_ids=(0,))
    resolver = ServiceResolver(lambda: inventory(1, peer_and_command, shell))
    (traffic,) = resolver.resolve(Selection(external_host="10.0.0.2:1"))
    assert traffic.client.spared is not None
    assert [spared.directory for spared in traffic.client.spared.cgroups] == [str(tmp_path / "peer")]


def test_a_dependency_is_an_address_only_with_a_port() -> None:
    assert Selection(dependency="redis").called_address is None
    assert Selection(dependency="[fd00::2]:1").called_address == ("fd00::2", 1)
    assert Selection(external_host="redis").called_address == ("redis", 443)


@pytest.mark.parametrize(
    ("fault", "parameters"),
    [
        ("partition", {"dependency": "redis", "externalHost": "redis:1"}),
        ("partition", {"service": "shop", "hosts": "10.0.0.1"}),
        ("partition", {"dependency": "redis", "protocol": "udp"}),
        ("partition", {"externalHost": "10.0.0.256:1"}),
        ("partition", {"dependency": "10.0.0.256:1"}),
        ("partition", {"dependency": "redis:99999"}),
        ("http_error", {"service": "shop"}),
        ("http_error", {"dependency": "redis", "proxy": "redis"}),
    ],
)
def test_a_contradictory_selection_is_invalid(fault: str, parameters: dict[str, str]) -> None:
    with pytest.raises(InvalidDocument):
        experiment(fault, parameters)


@pytest.mark.parametrize(("spec", "expected"), [({}, True), ({"retarget": "never"}, False)])
def test_a_named_service_is_retargeted_unless_the_experiment_forbids_it(spec: dict[str, str], expected: bool) -> None:
    assert experiment("partition", {"service": "shop"}, **spec).steps[0].retarget is expected


INVENTORIES = {"a": inventory(1), "b": inventory(2, service("shop")), "c": inventory(3, service("shop"))}
NODES = {
    name: Node(name=name, incarnation=1, data_directory_id=name, raft_address=f"{name}:1", api_address=f"{name}:2")
    for name in INVENTORIES
}


def test_a_count_is_taken_from_the_nodes_of_the_service() -> None:
    chosen = set()
    for seed in range(20):
        written = experiment("partition", {"service": "shop"}, targetNodes={"count": 1}, seed=seed)
        resolved = with_service_nodes(written, NODES, INVENTORIES)
        assert resolved.digest == written.digest
        chosen.add(select_nodes(NODES, resolved).names)
    assert chosen == {("b",), ("c",)}


def test_a_node_without_the_service_is_refused() -> None:
    written = experiment("partition", {"service": "shop"}, targetNodes={"names": ["a"]})
    with pytest.raises(Refused, match="shop runs on b"):
        with_service_nodes(written, NODES, INVENTORIES)


@pytest.mark.parametrize(("target", "error"), [("a", Refused), ("b", NodeTooSlow)])
def test_a_degraded_node_with_the_service_is_worth_another_attempt(target: str, error: type[Refused]) -> None:
    written = experiment("partition", {"service": "shop"}, targetNodes={"names": [target]})
    nodes = {**NODES, target: replace(NODES[target], status=NodeStatus.DEGRADED)}
    with pytest.raises(Refused) as raised:
        with_service_nodes(written, nodes, INVENTORIES)
    assert raised.type is error


def in_environments(**environments: str) -> dict[str, Node]:
    return {name: replace(node, environment=environments.get(name, "")) for name, node in NODES.items()}


@pytest.mark.parametrize(("spec", "expected"), [({"environment": "prod"}, ("b",)), ({"environment": "test"}, ("c",))])
def test_a_service_is_looked_for_only_in_the_environment_of_the_task(
    spec: dict[str, str], expected: tuple[str, ...]
) -> None:
    written = experiment("partition", {"service": "shop"}, **spec)
    assert with_service_nodes(written, in_environments(b="prod", c="test"), INVENTORIES).service_nodes == expected


@pytest.mark.parametrize(
    ("targets", "expected"),
    [({"count": 1}, "the nodes of prod, test do not count"), ({"names": ["b"]}, "b accepts only experiments for prod")],
)
def test_a_refusal_says_that_the_environment_is_missing(targets: dict[str, object], expected: str) -> None:
    written = experiment("partition", {"service": "shop"}, targetNodes=targets)
    with pytest.raises((NotFound, Refused), match=expected):
        with_service_nodes(written, in_environments(b="prod", c="test"), {"a": INVENTORIES["a"]})


@pytest.mark.parametrize("fault", ["partition", "http_error"])
def test_a_node_learns_the_environment_from_each_step_and_redirect(fault: str) -> None:
    resolved = experiment(fault, {"dependency": "cache"}, environment="prod")
    assert {step.environment for step in (*resolved.steps_for_nodes, *resolved.redirects)} == {"prod"}


@pytest.mark.parametrize(
    ("from_c", "problem"),
    [
        pytest.param({}, "the services of c could not be listed", id="silent"),
        pytest.param({"c": inventory(3, node="c", omitted_names=(name_checksum("shop"),))}, "c has too many", id="cut"),
    ],
)
@pytest.mark.parametrize(
    ("targets", "is_blocked"),
    [
        ({"names": ["b"]}, False),
        ({"count": 1}, False),
        ({"names": ["b", "c"]}, True),
        ({"count": 2}, True),
        ({"percent": 100}, True),
    ],
)
def test_a_node_without_a_list_of_its_services_blocks_only_tasks_that_may_need_it(
    from_c: dict[str, NodeInventory], problem: str, targets: dict[str, object], is_blocked: bool
) -> None:
    written = experiment("partition", {"service": "shop"}, targetNodes=targets)
    inventories = {"a": INVENTORIES["a"], "b": INVENTORIES["b"], **from_c}
    with pytest.raises(NotFound if from_c else NodeTooSlow, match=problem) if is_blocked else contextlib.nullcontext():
        assert with_service_nodes(written, NODES, inventories).service_nodes == ("b",)
    if "names" not in targets:
        assert with_service_nodes(written, in_environments(c="test"), inventories).service_nodes == ("b",)


def test_an_alias_is_not_resolved_while_a_possible_target_is_silent() -> None:
    written = experiment("partition", {"service": "cart"}, targetNodes={"count": 1})
    with pytest.raises(NodeTooSlow, match="the services of c"):
        with_service_nodes(written, NODES, {"a": inventory(1), "b": inventory(2, service("a/cart", aliases=("cart",)))})


def test_unrelated_programs_block_a_submission_only_on_a_possible_target() -> None:
    inventories = INVENTORIES | {"c": inventory(3, service("shop", programs=(program(7, 7), program(8, 8))))}
    on_b, anywhere = (
        experiment("partition", {"service": "shop"}, targetNodes=rule) for rule in ({"names": ["b"]}, {"count": 1})
    )
    assert with_service_nodes(on_b, NODES, inventories).service_nodes == ("b",)
    with pytest.raises(Refused, match="several users"):
        with_service_nodes(anywhere, NODES, inventories)


def test_errors_do_not_reveal_the_workloads_of_other_tenants() -> None:
    units = [service(f"{tenant}/ledger", aliases=("ledger",)) for tenant in ("bank", "fund")]
    workloads = [replace(unit, kind=ServiceKind.WORKLOAD) for unit in units]
    pod = replace(workloads[0], programs=(program(None, 0),))
    with pytest.raises(Refused, match=r"node: a pod \(process 100, user 0\), ledger "):
        find_instances("ledger", [inventory(1, pod, service("ledger", programs=(program(7, 7),)))])
    assert "bank/ledger" in unknown_name("not found", "bank/led", units).message
    assert unknown_name("not found", "bank/led", workloads).message == "not found"
    with pytest.raises(Refused) as refusal:
        find_instances("ledger", [inventory(1, *workloads)])
    assert refusal.value.message == "the name ledger fits several services"


def test_a_redirect_without_a_service_has_a_readable_name() -> None:
    resolver = ServiceResolver(lambda: inventory(1, service("postgres", "10.0.0.1:5432")))
    (plan,) = plan_redirects(Selection(dependency="postgres"), (), resolver, fault_types=["latency"])
    assert plan.name == "all-programs:postgres"
