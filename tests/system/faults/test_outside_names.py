"""A dependency without a peer is known by its name, with all its addresses. The peer runs on a, the server on b."""

import contextlib
import json
import math
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest

from raftchaos.faults.results.service_map import ServiceLink, ServiceMap
from tests.support.host import name_server, web_program
from tests.support.host.named_programs import STOP_PROGRAMS, Program
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.release, pytest.mark.timeout(600)]

NAME_SERVER: Final = "10.78.0.2"
FIRST: Final = "10.78.0.12"
SECOND: Final = "10.78.0.13"
IPV6: Final = "fd78::2"
TIMEOUT: Final = 60
URL: Final = "http://127.0.0.1:8080/"


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Host]]:
    require_programs("ip", "nft", "setpriv", "curl")
    with simulated_hosts(tmp_path_factory.mktemp("hosts"), "ab") as (a, b):
        for number, host in enumerate((a, b), 1):
            host.run(f"cd {host.folder}", f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1")
            host.run(f"ip address add fd78::{number}/64 dev wire nodad")
        b.run(*(f"ip address add {address}/24 dev wire" for address in (FIRST, SECOND)))
        a.run(f"rm -f /etc/resolv.conf; printf 'nameserver {NAME_SERVER}\\nsearch test\\n' > /etc/resolv.conf")
        a.run("raftchaos peer --name a &> peer.log &")
        a.run("timeout 180 sh -c 'until raftchaos status --wait; do sleep 2; done'")
        yield [a, b]


@pytest.fixture
def a(hosts: list[Host]) -> Iterator[Host]:
    yield hosts[0]
    hosts[0].attempt(f"{STOP_PROGRAMS}; rm -rf /run/shop.py chaos")


@pytest.fixture
def b(hosts: list[Host]) -> Iterator[Host]:
    """The host with the server. Each test calls a port of its own, because the peer remembers names."""
    yield hosts[1]
    hosts[1].attempt(f"{STOP_PROGRAMS}; kill $NAMES; wait $NAMES")


def serve_names(a: Host, b: Host, *addresses: str) -> None:
    """Make all names in the domain `test` lead to these addresses."""
    b.attempt("[ -z $NAMES ] || { kill $NAMES; wait $NAMES; }")
    b.run(f"{sys.executable} -S {name_server.__file__} {NAME_SERVER} {','.join(addresses)} 5 & NAMES=$!")
    wait_until(lambda: addresses[0] in a.attempt("getent ahosts store").output, TIMEOUT, "the name server answers")


def succeeds(seconds: float) -> bool:
    return seconds < math.inf


def fails(seconds: float) -> bool:
    return seconds == math.inf


def link_of(host: Host, service: str) -> ServiceLink:
    service_map = msgspec.json.decode(host.run("raftchaos discover --seconds 4 -o json"), type=ServiceMap)
    (link,) = service_map.links_from(service)
    return link


@contextlib.contextmanager
def outage(host: Host, dependency: str) -> Iterator[None]:
    selection = f"--set service=shop --set dependency={dependency}"
    task = json.loads(host.run(f"raftchaos fault inject packet_reject {selection} --duration 200 -o json"))["id"]
    try:
        yield
    finally:
        host.run(f"raftchaos fault revert {task}")


def run_cell(host: Host, port: int, event: str) -> dict[str, Any]:
    host.attempt(f"raftchaos run chaos/experiments/*-{port}-{event}.yaml --wait --report report.json", timeout=400)
    cell: dict[str, Any] = json.loads((host.folder / "report.json").read_text())["cell"]
    return cell


@pytest.mark.parametrize(
    ("port", "addresses", "events"),
    [(7001, (FIRST, IPV6), ["short-outage", "new-address", "dns-failure"]), (7002, (FIRST, SECOND), ["short-outage"])],
)
def test_the_experiments_of_init_reach_a_name_with_two_addresses(
    a: Host, b: Host, port: int, addresses: tuple[str, ...], events: list[str]
) -> None:
    serve_names(a, b, *addresses)
    Program(b, "cache", f"cache {port}", script=web_program.__file__)
    (a.folder / "shop.py").write_text(
        Path(web_program.__file__).read_text().replace("if Shop.cache is None:", "if True:")  # It has no pool.
    )
    Program(a, "shop", f"shop 8080 cache.test {port}", uid=2001, script=str(a.folder / "shop.py"))
    Program(a, "customers", f"browse {URL}", uid=2002, script=web_program.__file__)
    wait_until(lambda: a.attempt(f"curl -fs -o /dev/null {URL}").exit_code == 0, TIMEOUT, "the shop works")

    link = link_of(a, "shop")
    assert (link.dependency, link.host_names) == (f"cache.test:{port}", ("cache.test",))
    assert {address.host for address in link.addresses} == set(addresses)
    a.run(f"raftchaos init --service shop --url {URL} --outage-seconds 10 < /dev/null")
    for event in events:
        cell = run_cell(a, port, event)
        assert cell["verdict"] == "passed", (event, cell)
        assert event == "new-address" or cell["outcome"] == "degradedAndRecovered", (event, cell)


def test_a_name_that_only_the_user_knows_is_cut_off_at_all_its_addresses(a: Host, b: Host) -> None:
    serve_names(a, b, FIRST, SECOND)
    Program(b, "cache", "cache 7008", script=web_program.__file__)
    Program(a, "shop", "shop 8080 cache.test 7008", uid=2001, script=web_program.__file__)
    Program(a, "customers", f"browse {URL}", uid=2002, script=web_program.__file__)
    wait_until(lambda: a.attempt(f"curl -fs -o /dev/null {URL}").exit_code == 0, TIMEOUT, "the shop works")

    address = link_of(a, "shop").dependency
    assert address in (f"{FIRST}:7008", f"{SECOND}:7008")
    a.run(f"raftchaos init --service shop --url {URL} --dns-name {address} cache.test < /dev/null")
    cell = run_cell(a, 7008, "short-outage")
    assert (cell["position"]["dependency"], cell["outcome"]) == ("cache.test:7008", "degradedAndRecovered"), cell


def test_a_pool_is_named_by_its_configuration_and_keeps_the_name_when_that_moves(a: Host, b: Host) -> None:
    serve_names(a, b, FIRST)
    Program(b, "store", "serve :: 7003")
    shop = Program(a, "shop", "call store 7003", uid=2001, launcher="env STORE_URL=redis://user:secret@store:7003/0")
    neighbor = Program(a, "billing", f"call {FIRST} 7003", uid=2002)
    shop.wait_until_calls(succeeds)
    neighbor.wait_until_calls(succeeds)
    link = link_of(a, "shop")
    assert (link.dependency, link.host_names) == ("store.test:7003", ())
    assert link_of(a, "billing").dependency == f"{FIRST}:7003"

    serve_names(a, b, SECOND)
    link = link_of(a, "shop")
    assert (link.dependency, [address.host for address in link.addresses]) == ("store.test:7003", [FIRST, SECOND])
    with outage(a, "store.test:7003"):
        shop.wait_until_calls(fails)
        assert all(map(succeeds, neighbor.next_durations()))
    shop.wait_until_calls(succeeds)
    with outage(a, f"{SECOND}:7003"):  # An address still means only itself, and the name has no other.
        shop.wait_until_calls(fails)


@pytest.mark.parametrize(
    ("port", "path", "text"),
    [
        (7004, "/etc/hosts", f"{SECOND} private.test\n{IPV6} private.test\n"),
        (7005, "/etc/resolv.conf", f"nameserver {SECOND}\n"),
    ],
    ids=["hosts", "resolv.conf"],
)
def test_a_name_means_what_it_means_to_the_service(a: Host, b: Host, port: int, path: str, text: str) -> None:
    serve_names(a, b, FIRST)
    b.run(f'{sys.executable} -S {name_server.__file__} {SECOND} {SECOND},{IPV6} 5 & PROGRAMS="$PROGRAMS $!"')
    Program(b, "store", f"serve :: {port}")
    (a.folder / "own-file").write_text(text)
    launcher = f"""unshare --mount sh -c 'mount --bind own-file {path} && exec "$@"' sh env DB_HOST=private.test"""
    shop = Program(a, "shop", f"call private.test {port}", uid=2001, launcher=launcher)
    shop.wait_until_calls(succeeds)

    link = link_of(a, "shop")
    assert link.dependency == f"private.test:{port}"
    assert [address.host for address in link.addresses] == [SECOND, IPV6]
    with outage(a, link.dependency):
        shop.wait_until_calls(fails)
        assert all(map(fails, shop.next_durations()))
    shop.wait_until_calls(succeeds)


def test_a_name_is_looked_up_from_the_network_of_the_service(a: Host, b: Host) -> None:
    """As with Docker, the name server is on the loopback of a network namespace."""
    serve_names(a, b, FIRST)
    Program(b, "store", "serve :: 7007")
    a.run(
        "ip netns add box && mkdir -p /etc/netns/box && echo nameserver 127.0.0.11 > /etc/netns/box/resolv.conf",
        "ip link add box type veth peer wire netns box && ip address add 10.79.0.1/24 dev box && ip link set box up",
        "ip -n box address add 10.79.0.2/24 dev wire && ip -n box link set wire up && ip -n box link set lo up",
        "ip -n box route add default via 10.79.0.1 && echo 1 > /proc/sys/net/ipv4/ip_forward",
    )
    b.run("ip route add 10.79.0.0/24 via 10.78.0.1")
    addresses = [NAME_SERVER, SECOND]
    names = f"{sys.executable} -S {name_server.__file__} 127.0.0.11 {','.join(addresses)} 5"
    a.run(f'ip netns exec box {names} & PROGRAMS="$PROGRAMS $!"')
    shop = Program(a, "shop", "call db.test 7007", uid=2001, launcher="ip netns exec box env DB_HOST=db.test")
    shop.wait_until_calls(succeeds)

    link = link_of(a, "shop")
    assert (link.dependency, [address.host for address in link.addresses]) == ("db.test:7007", sorted(addresses))
    with outage(a, link.dependency):
        shop.wait_until_calls(fails)
        assert all(map(fails, shop.next_durations()))
    shop.wait_until_calls(succeeds)


def test_a_release_outlasts_a_restart_but_not_a_deployment(a: Host) -> None:
    def start_and_read_release() -> str | None:
        shop = Program(a, "shop", "serve :: 7006", uid=2001)
        wait_until(lambda: a.attempt("bash -c '< /dev/tcp/127.0.0.1/7006'").exit_code == 0, TIMEOUT, "it listens")
        service_map = msgspec.json.decode(a.run("raftchaos discover --seconds 1 -o json"), type=ServiceMap)
        shop.stop()
        return service_map.services_named("shop")[0].release

    first = start_and_read_release()
    assert first is not None
    assert start_and_read_release() == first
    a.run("echo 'VERSION = 2' >> /run/shop.py")
    assert start_and_read_release() not in (first, None)
