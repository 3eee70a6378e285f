"""The names of services, and the join of inventories."""

from collections.abc import Mapping, Sequence

import pytest
from msgspec.structs import replace

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.inventory import ServiceProcess, find_starters
from raftchaos.faults.discovery.join import join_inventories
from raftchaos.faults.discovery.naming import NO_CONTAINERS, CgroupMembership, name_service, parse_cgroups, program_name
from raftchaos.faults.results.inventory import (
    AddressTranslation,
    LocalNamespace,
    LocalProxy,
    LocalService,
    NodeInventory,
    OutboundCall,
    ServiceKind,
    ServiceListener,
    WireProtocol,
)
from raftchaos.faults.results.service_map import DependencyKind

HOST = 1
CONTAINER = 2


@pytest.mark.parametrize(
    ("process_name", "command_line", "expected"),
    [
        ("nginx", "nginx: worker process", "nginx"),
        ("gunicorn: worke", "gunicorn: worker [shop]", "gunicorn"),
        ("gunicorn", "/opt/bin/python3.11 /opt/bin/gunicorn shop:app", "gunicorn"),
        ("shop", "/usr/bin/python3 ./shop", "shop"),
        ("python3", "python3 -X dev /srv/shop.py --password secret", "shop"),
        ("python3", "python3 -m http.server", "http.server"),
        ("python3", "python3 -c secret.py", "python3"),
        ("python3", "python3 -uc run(['/bin/curl','shop/secret'])", "python3"),
        ("node", "node --unknown https://shop/bin/secret", "node"),
        ("python3", "python3 - secret.py", "python3"),
        ("python", "python -P -m raftchaos.proxy", "raftchaos"),
        ("MainThread", "node -r tracing.js dist/cart.js", "cart"),
        ("node", "node --unknown secret cart.js", "node"),
        ("java", "java -Dpassword=secret -jar /srv/orders.jar", "orders"),
        ("java", "java -cp library.jar kafka.Kafka", "kafka.Kafka"),
        ("prometheus-node", "/usr/bin/prometheus-node-exporter", "prometheus-node-exporter"),
        pytest.param("x" * 15, "x" * 1000, "x" * 128, id="long name"),
    ],
)
def test_the_name_of_a_program(process_name: str, command_line: str, expected: str) -> None:
    assert program_name(process_name, command_line.split()) == expected


@pytest.mark.parametrize(
    ("cgroups", "expected"),
    [
        ("0::/system.slice/shop.service/workers", "shop"),
        ("1:name=systemd:/system.slice/shop.service\n0::/", "shop"),
        ("0::/system.slice/system-shop.slice/shop@2.service", "shop"),
        ("0::/system.slice/gunicorn@billing.service", "gunicorn@billing"),
        ("0::/user.slice/user@1000.service/app.slice/terminal.scope", "program"),
        ("0::/system.slice/cron.service", "program"),
        ("0::/system.slice/my\\x2dshop.service", "my\\x2dshop"),
        ("0::/system.slice/shop\a.service", "program"),
        ("0::/system.slice/${shop}.service", "program"),
        ("0::/system.slice/shop\u2028.service", "program"),
        ("0::/system.slice/@1.service", "program"),
        ("0::/system.slice/shop:80.service", "shop:80.service"),
        pytest.param(f"0::/system.slice/{'x' * 247}.service", "x" * 128, id="long name"),
        ("0::/system.slice/runner.service", "program"),
        (f"0::/system.slice/docker-{'a' * 64}.scope", "a" * 12),
    ],
)
def test_the_name_of_a_service(cgroups: str, expected: str) -> None:
    own_cgroups = parse_cgroups("0::/system.slice/runner.service")
    assert name_service("program", parse_cgroups(cgroups), own_cgroups, NO_CONTAINERS).name == expected


def process(pid: int, program: str, *, parent: int, user: int, cgroup: str = "/") -> ServiceProcess:
    cgroups = parse_cgroups(f"0::{cgroup}")
    return ServiceProcess(
        pid=pid,
        parent=parent,
        user_id=0,
        real_user_id=user,
        namespace=HOST,
        cgroups=cgroups,
        service=name_service(program, cgroups, CgroupMembership(), NO_CONTAINERS),
        program=program,
        product=None,
        is_peer=False,
    )


def test_a_process_is_attributed_to_the_user_who_has_started_its_program() -> None:
    processes = [
        process(2, "nginx", parent=3, user=33),
        process(3, "nginx", parent=1, user=0),
        process(4, "nginx", parent=2, user=34),
        process(5, "bash", parent=3, user=7),
        process(6, "nginx", parent=5, user=7),
        process(7, "nginx", parent=1, user=33, cgroup="/system.slice/nginx.service"),
        process(8, "nginx", parent=1, user=9, cgroup="/user.slice/user@8.service/app.slice/nginx.service"),
        process(9, "nginx", parent=1, user=9, cgroup=f"/system.slice/docker-{'a' * 64}.scope"),
    ]
    assert find_starters(processes) == {2: 0, 3: 0, 4: 0, 5: 7, 6: 7, 7: None, 8: 8, 9: None}


def server(name: str, host: str = "0.0.0.0", namespace: int = HOST) -> LocalService:
    listener = ServiceListener(TcpAddress(host, 80))
    return LocalService(name=name, kind=ServiceKind.PROGRAM, namespace=namespace, listeners=(listener,))


def call(client: str | None, host: str, port: int = 80, namespace: int = HOST) -> OutboundCall:
    return OutboundCall(service=client, namespace=namespace, destination=TcpAddress(host, port), new_connections=1)


def node(number: int, services: Sequence[LocalService] = (), calls: Sequence[OutboundCall] = ()) -> NodeInventory:
    namespaces = (
        LocalNamespace(inode=HOST, is_host=True, addresses=(f"10.0.0.{number}", f"fd00::{number}")),
        LocalNamespace(inode=CONTAINER, is_host=False, addresses=("172.17.0.2",)),
    )
    return NodeInventory(boot_id=str(number), services=tuple(services), namespaces=namespaces, calls=tuple(calls))


def links(inventories: Mapping[str, NodeInventory]) -> list[tuple[str | None, str, tuple[str, ...]]]:
    return [(link.service, link.dependency, link.dependency_nodes) for link in join_inventories(inventories).links]


@pytest.mark.parametrize(("upstream", "expected"), [("10.0.0.2", ("db", ("b",))), ("db.test", ("db.test:80", ()))])
def test_a_proxy_stands_for_its_upstream(upstream: str, expected: tuple[str, tuple[str, ...]]) -> None:
    proxy = LocalProxy(name="db", listen=TcpAddress("127.0.0.1", 80), upstream=TcpAddress(upstream, 80))
    client = replace(node(1, [server("raftchaos", "127.0.0.1")], [call("shop", "127.0.0.1")]), proxies=(proxy,))
    assert links({"a": client, "b": node(2, [server("db")])}) == [("shop", *expected)]


def test_a_program_without_a_socket_is_known_to_run() -> None:
    service_map = join_inventories({"a": node(1, [replace(server("worker"), listeners=())])})
    assert (service_map.services, service_map.lacks("worker"), service_map.lacks("shop")) == ((), False, True)


def test_the_instances_of_a_dependency_share_one_link() -> None:
    balancer = node(1, calls=[call("nginx", "10.0.0.2"), call("nginx", "fd00::3")])
    inventories = {"a": balancer, "b": node(2, [server("shop")]), "c": node(3, [server("shop", "::")])}
    assert links(inventories) == [("nginx", "shop", ("b", "c"))]


def test_a_link_names_the_pods_that_use_it() -> None:
    busy = replace(call("web", "192.0.2.1", namespace=CONTAINER), new_connections=0, open_connections=1)
    inventories = {
        uid: node(number, [replace(server("web", namespace=CONTAINER), pod_uid=uid)], [each])
        for number, (uid, each) in enumerate([("busy", busy), ("quiet", replace(busy, quiet_connections=1))], 1)
    }
    assert [link.busy_pod_uids for link in join_inventories(inventories).links] == [("busy",)]


def test_observed_http_overrides_a_guess() -> None:
    observed = replace(call("shop", "192.0.2.1", 6379), protocols=(WireProtocol.HTTP,))
    service_map = join_inventories({"a": node(1, calls=[observed, call("worker", "192.0.2.1", 6379)])})
    assert [(link.service, link.protocol) for link in service_map.links] == [("shop", "http"), ("worker", "redis")]


@pytest.mark.parametrize(("idle_address", "expected"), [("10.0.0.3", "http"), ("fd00::3", None)])
def test_http_must_be_observed_at_each_address_of_a_link(idle_address: str, expected: str | None) -> None:
    inventories = {
        "a": node(1, calls=[replace(call("shop", "10.0.0.3"), protocols=(WireProtocol.HTTP,))]),
        "b": node(2, calls=[call("shop", idle_address)]),
        "c": node(3, [server("haproxy", "::")]),
    }
    assert [link.protocol for link in join_inventories(inventories).links] == [expected]


@pytest.mark.parametrize(("listens_at", "dialed"), [("127.0.0.1", "10.0.0.1"), ("0.0.0.0", "fd00::1")])
def test_a_listener_at_another_address_is_not_the_server(listens_at: str, dialed: str) -> None:
    (link,) = join_inventories({"a": node(1, [server("shop", listens_at)], [call("nginx", dialed)])}).links
    assert link.dependency_kind is DependencyKind.NOT_LISTENING


@pytest.mark.parametrize(
    ("environments", "expected"),
    [({"a": "prod", "b": "prod"}, "shop"), ({"b": "prod"}, "shop"), ({"a": "prod", "b": "test"}, "10.0.0.2:80")],
)
def test_a_server_in_another_environment_is_shown_by_its_address(environments: dict[str, str], expected: str) -> None:
    inventories = {"a": node(1, calls=[call("nginx", "10.0.0.2")]), "b": node(2, [server("shop")])}
    (link,) = join_inventories(inventories, environments=environments).links
    assert link.dependency == expected


def test_an_address_that_repeats_on_each_node_is_that_of_the_clients_node() -> None:
    first = node(1, [server("blog", namespace=CONTAINER)])
    second = node(2, [server("shop", namespace=CONTAINER)], [call("nginx", "172.17.0.2")])
    assert links({"a": first, "b": second}) == [("nginx", "shop", ("b",))]


def test_a_published_port_leads_to_the_container_and_its_relay_is_no_client() -> None:
    published = AddressTranslation(address=TcpAddress("0.0.0.0", 8080), targets=(TcpAddress("172.17.0.2", 80),))
    engine = node(2, [server("shop", namespace=CONTAINER)], [call("docker-proxy", "172.17.0.2")])
    client = node(1, calls=[call("nginx", "10.0.0.2", 8080)])
    assert links({"a": client, "b": replace(engine, translations=(published,))}) == [("nginx", "shop", ("b",))]


def test_an_unseen_client_is_named_only_in_a_container() -> None:
    calls = [call(None, "192.0.2.1"), call(None, "192.0.2.2", namespace=CONTAINER)]
    inventory = node(1, [server("nginx"), server("shop", namespace=CONTAINER)], calls)
    assert links({"a": inventory}) == [("shop", "192.0.2.2:80", ()), (None, "192.0.2.1:80", ())]


def test_peers_on_one_machine_do_not_multiply_its_services() -> None:
    inventory = node(1, [server("shop")], [call("nginx", "127.0.0.1")])
    service_map = join_inventories({"a": inventory, "b": inventory})
    assert [link.new_connections for link in service_map.links] == [1]
    assert [service.nodes for service in service_map.services] == [("a",)]
