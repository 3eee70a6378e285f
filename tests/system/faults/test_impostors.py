"""A name selects only what really is that service, on three hosts with real peers."""

import json
import math
import sys
import time
from collections.abc import Callable, Iterator
from typing import Final

import msgspec
import pytest

from raftchaos.faults.results.service_map import ServiceMap
from tests.support.host.impostors import IMPOSTOR_UID, Claim, cluster_with_environments, start_impostor
from tests.support.host.named_programs import STOP_PROGRAMS, Program, is_fast, is_slow
from tests.support.host.simulated_hosts import Host
from tests.support.processes.shell import Result

pytestmark = [pytest.mark.root, pytest.mark.timeout(400)]

PROD: Final = "10.78.0.2"
STAGING: Final = "10.78.0.3"
INJECT: Final = "COLUMNS=500 raftchaos fault inject --environment prod --set service=shop"
REJECT: Final = "packet_reject"
REDIRECT: Final = "latency --set latencyMs=300 --allow closeDatabaseConnections"
MASTER_AND_WORKER: Final = """\
import os, socket, time
listener = socket.create_server(("0.0.0.0", 7002))
if not os.fork():
    os.setuid(2002)
    print("ready", flush=True)
    parent = os.getppid()
    while os.getppid() == parent:
        time.sleep(0.1)
else:
    os.wait()
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Host]]:
    """The host of the client, which is reserved for no environment, and one host each in prod and in staging."""
    environments = {"a": None, "b": "prod", "c": "staging"}
    with cluster_with_environments(tmp_path_factory.mktemp("hosts"), environments) as hosts:
        yield hosts


@pytest.fixture
def hosts(cluster: list[Host]) -> Iterator[list[Host]]:
    """The three hosts, with the real cache in prod."""
    Program(cluster[1], "cache", "serve 0.0.0.0 7000", uid=2000)
    yield cluster
    for host in cluster:
        host.attempt(STOP_PROGRAMS)


@pytest.fixture
def shop(hosts: list[Host]) -> Program:
    """The client of the real cache."""
    program = Program(hosts[0], "shop", f"call {PROD} 7000", uid=2001)
    program.wait_until_calls(is_fast)
    return program


def dry_run(host: Host, dependency: str = "cache", fault: str = REJECT) -> Result:
    return host.attempt(f"{INJECT} {fault} --set dependency={dependency} --dry-run")


def discover(host: Host) -> ServiceMap:
    host.run("raftchaos discover --seconds 1 -o json > map.json")
    return msgspec.json.decode((host.folder / "map.json").read_bytes(), type=ServiceMap)


@pytest.mark.parametrize(("fault", "is_affected"), [(REJECT, math.isinf), (REDIRECT, is_slow)], ids=["packet", "proxy"])
def test_a_fault_neither_selects_nor_follows_a_name_into_another_environment(
    hosts: list[Host], shop: Program, fault: str, is_affected: Callable[[float], bool]
) -> None:
    client, prod, staging = hosts
    Program(staging, "cache", "serve 0.0.0.0 7000", uid=IMPOSTOR_UID)
    spared = [
        Program(client, "shop", f"call {STAGING} 7000", uid=2001),
        Program(staging, "shop", f"call {PROD} 7000", uid=2001),
    ]
    for program in spared:
        program.wait_until_calls(is_fast)
    task = json.loads(client.run(f"{INJECT} {fault} --set dependency=cache --duration 300 -o json"))["id"]
    try:
        shop.wait_until_calls(is_affected)
        Program(prod, "cache", "serve 0.0.0.0 7001", uid=2000)
        Program(client, "shop", f"call {PROD} 7001", uid=2001).wait_until_calls(is_affected)
        assert not any(all(map(is_affected, program.next_durations())) for program in spared)
    finally:
        client.run(f"raftchaos fault revert {task}")
    shop.wait_until_calls(is_fast)


@pytest.mark.parametrize("claim", Claim)
def test_an_address_of_another_host_is_neither_selected_nor_shown(
    hosts: list[Host], shop: Program, claim: Claim
) -> None:
    client, prod, _ = hosts
    Program(prod, "payments", "serve 0.0.0.0 7001")
    Program(client, "shop", f"call {PROD} 7001", uid=2001).wait_until_calls(is_fast)
    start_impostor(client, "cache", PROD, 7001, claim)
    assert f"(user 2001) to {PROD}:7000\n" in dry_run(client).output
    links = discover(client).links_from("shop")
    assert {(link.dependency, link.port) for link in links} == {("cache", 7000), ("payments", 7001)}


def test_a_floating_address_is_selected_while_its_host_has_it(hosts: list[Host], shop: Program) -> None:
    client, prod, _ = hosts
    start_impostor(prod, "balancer", "10.78.0.9", 7001)
    assert "listens on no TCP address" in dry_run(client, "balancer").output
    prod.run("ip address add 10.78.0.9/32 dev wire", "ip route add 10.78.0.9/32 dev wire")
    try:
        client.repeat_until(f"{INJECT} {REJECT} --set dependency=balancer --dry-run", "to 10.78.0.9:7001")
    finally:
        prod.run("ip route del 10.78.0.9/32 dev wire", "ip address del 10.78.0.9/32 dev wire")


@pytest.mark.parametrize(("name", "node", "user"), [("shop", 0, 2001), ("cache", 1, 2000)])
def test_a_name_that_fits_programs_of_two_users_is_refused(
    hosts: list[Host], shop: Program, name: str, node: int, user: int
) -> None:
    start_impostor(hosts[node], name, "0.0.0.0", 7001)
    for fault in (REJECT, REDIRECT):
        refusal = dry_run(hosts[0], fault=fault)
        assert refusal.exit_code != 0
        assert f"several users run unrelated programs called {name}" in refusal.output
        assert f"user {user})" in refusal.output
        assert f"user {IMPOSTOR_UID})" in refusal.output


@pytest.mark.parametrize(("name", "node"), [("shop", 0), ("cache", 1)])
def test_a_program_that_takes_the_name_during_a_fault_is_spared_and_the_task_does_not_pass(
    hosts: list[Host], shop: Program, name: str, node: int
) -> None:
    client = hosts[0]
    client.run(f"{INJECT} {REJECT} --set dependency=cache --duration 12 --wait &> verdict & RUN=$!")
    shop.wait_until_calls(math.isinf)
    if name == "shop":
        bystander = Program(client, "shop", f"call {PROD} 7000", uid=IMPOSTOR_UID)
    else:
        Program(hosts[node], "cache", "serve 0.0.0.0 7001", uid=IMPOSTOR_UID)
        bystander = Program(client, "shop", f"call {PROD} 7001", uid=2001)
    bystander.wait_until_calls(is_fast)
    started_at = time.time()
    assert client.attempt("wait $RUN").exit_code != 0
    assert "several users run unrelated" in client.run("cat verdict")
    assert math.inf not in bystander.durations(started_at)


def test_a_master_and_its_worker_of_another_user_are_one_service(hosts: list[Host], shop: Program) -> None:
    client, prod, _ = hosts
    (prod.folder / "web.py").write_text(MASTER_AND_WORKER)
    prod.run(f'{sys.executable} web.py > web.log & PROGRAMS="$PROGRAMS $!"')
    prod.repeat_until("cat web.log", "ready")
    assert f"to {PROD}:7002" in dry_run(client, "web").output


def test_a_program_with_too_many_listeners_blocks_only_its_own_name(hosts: list[Host], shop: Program) -> None:
    client, prod, _ = hosts
    start_impostor(prod, "greedy", "0.0.0.0", 10_000, ports=15_000)
    assert "b has too many programs or addresses" in dry_run(client, "greedy").output
    assert dry_run(client).exit_code == 0
    service_map = discover(client)
    assert [link.dependency for link in service_map.links_from("shop")] == ["cache"]
    assert [node.name for node in service_map.nodes if node.gaps] == ["b"]
