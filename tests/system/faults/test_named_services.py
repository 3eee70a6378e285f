"""Packet faults that name a service and its dependency, on two hosts with real peers. The programs measure them."""

import contextlib
import json
import math
import re
import secrets
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.host.named_programs import STOP_PROGRAMS, Program, is_fast, is_slow
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.processes.cluster_driver import wait_until
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.timeout(400)]

A: Final = "10.78.0.1"
B: Final = "10.78.0.2"
TIMEOUT: Final = 60
SHOP_TO_CACHE: Final = {"service": "shop", "dependency": "cache"}
STORE_PROBE: Final = {"name": "store", "type": "tcp", "parameters": {"address": f"{A}:7001"}}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Host]]:
    """The hosts a and b. On b, `in-unit NAME COMMAND` runs a command in a new cgroup, as systemd does."""
    require_programs("ip", "nft", "setpriv")
    with simulated_hosts(tmp_path_factory.mktemp("hosts"), "ab") as (a, b):
        for number, host in enumerate((a, b), 1):
            host.run(f"cd {host.folder}", f"export PATH={Path(sys.executable).parent}:$PATH OPENBLAS_NUM_THREADS=1")
            host.run(f"ip address add fd78::{number}/64 dev wire nodad")
        b.run(
            "mkdir /run/cgroup && mount -t cgroup2 none /run/cgroup",
            f"export SLICE=/run/cgroup/test-{secrets.token_hex(4)}.slice",
            "echo 'unit=$SLICE/$1.service; shift; rmdir $unit; mkdir -p $unit; echo 0 > $unit/cgroup.procs; "
            'exec "$@"\' > /usr/local/bin/in-unit; chmod +x /usr/local/bin/in-unit',
        )
        peer = "raftchaos peer --advertise $(hostname).example --listen 0.0.0.0:7480 --raft-listen 0.0.0.0:7481"
        await_peer = "timeout 180 sh -c 'until raftchaos status --wait; do sleep 2; done'"
        a.run(f"{peer} --name a &> peer.log &", await_peer)
        (token,) = re.findall(r"RAFTCHAOS_JOIN_TOKEN=\S+", a.run("raftchaos token create --join"))
        b.run(f"{token} {peer} --name b --join a.example:7480 &> peer.log &", await_peer)
        yield [a, b]


@pytest.fixture
def a(cluster: list[Host]) -> Iterator[Host]:
    """The host of the dependencies, on which `store` is running."""
    Program(cluster[0], "store", "serve :: 7001")
    yield cluster[0]
    cluster[0].attempt(STOP_PROGRAMS)


@pytest.fixture
def b(cluster: list[Host]) -> Iterator[Host]:
    """The host of the clients."""
    yield cluster[1]
    cluster[1].attempt(STOP_PROGRAMS)
    cluster[1].run("while [ -d $SLICE ]; do rmdir $SLICE/*.service $SLICE; sleep 0.1; done")


def inject_command(fault: str, **parameters: object) -> str:
    settings = " ".join(f"--set {name}={value}" for name, value in parameters.items())
    return f"COLUMNS=500 raftchaos fault inject {fault} {settings}"


@contextlib.contextmanager
def injected(host: Host, fault: str, options: str = "", /, **parameters: object) -> Iterator[None]:
    """Keep a fault active on whichever node the cluster chooses, and check that it leaves no rules on this host."""
    task = json.loads(host.run(f"{inject_command(fault, **parameters)} {options} --duration 300 -o json"))["id"]
    try:
        yield
    finally:
        host.run(f"raftchaos fault revert {task}")
    wait_until(lambda: not host.run("nft list ruleset"), TIMEOUT, "the rules are gone", 0.3)


def write_experiment(host: Host, parameters: dict[str, str], seconds: int, **spec: object) -> None:
    step = {"name": "down", "scenario": "packet_reject", "parameters": parameters, "durationSeconds": seconds}
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "down"},
        "spec": {"targetNodes": {"count": 1}, "steadyState": [STORE_PROBE], "steps": [step], **spec},
    }
    (host.folder / "experiment.json").write_text(json.dumps(document))


@pytest.mark.parametrize(
    ("fault", "direction", "address", "identity"),
    [
        ("partition", "both", A, {"uid": 2001}),
        ("partition", "incoming", "127.0.0.1", {"uid": 2001}),
        ("partition", "incoming", "fd78::1", {"launcher": "in-unit shop"}),
        ("packet_reject", "both", "::1", {"launcher": "in-unit shop"}),
    ],
)
def test_only_the_calls_from_the_service_to_its_dependency_fail(
    a: Host, b: Host, fault: str, direction: str, address: str, identity: dict[str, Any]
) -> None:
    Program(b if address in ("127.0.0.1", "::1") else a, "cache", "serve :: 7000")
    shop = Program(b, "shop", f"call {address} 7000", **identity)
    spared = [Program(b, "billing", f"call {address} 7000"), Program(b, "shop", f"call {A} 7001", **identity)]
    for program in (shop, *spared):
        program.wait_until_calls(is_fast)
    started_at = time.time()
    with injected(b, fault, **SHOP_TO_CACHE, direction=direction):
        shop.wait_until_calls(math.isinf)
    shop.wait_until_calls(is_fast)
    assert [math.inf in program.durations(started_at) for program in spared] == [False, False]


@pytest.mark.parametrize("fault", ["packet_reject", "dead_connections"])
@pytest.mark.parametrize(
    ("address", "identity"),
    [(A, {"uid": 2001}), ("fd78::1", {"launcher": "in-unit shop"})],
    ids=["user", "cgroup"],
)
def test_only_the_idle_connections_from_the_service_to_its_dependency_are_closed(
    a: Host, b: Host, fault: str, address: str, identity: dict[str, Any]
) -> None:
    Program(a, "cache", "serve :: 7000")
    shop = Program(b, "shop", f"idle {address} 7000", **identity)
    spared = [Program(b, "billing", f"idle {address} 7000"), Program(b, "shop", f"idle {A} 7001", **identity)]
    wait_until(lambda: all(program.durations() for program in (shop, *spared)), TIMEOUT, "all are connected")
    with injected(b, fault, **SHOP_TO_CACHE):
        wait_until(lambda: a.run("ss -Htn sport = :7000").count("ESTAB") == 1, TIMEOUT, "the server's end is closed")
        if fault == "dead_connections":
            assert shop.durations() == [0]
    wait_until(lambda: shop.durations() == [0, math.inf], TIMEOUT, "the client's end is closed")
    assert [program.durations() for program in spared] == [[0], [0]]


def test_only_one_instance_of_the_dependency_is_frozen(a: Host, b: Host) -> None:
    for host in (a, b):
        Program(host, "cache", "serve :: 7000")
    to_first, to_second = (Program(b, "shop", f"call {address} 7000", uid=2001) for address in (A, B))
    for number, frozen, spared in ((1, to_first, to_second), (2, to_second, to_first)):
        spared.wait_until_calls(is_fast)
        started_at = time.time()
        with injected(b, "frozen_server", **SHOP_TO_CACHE, instance=number):
            frozen.wait_until_calls(math.isinf)
        assert math.inf not in spared.durations(started_at)


def test_reconnect_needs_a_consent_and_closes_only_the_connections_of_the_service(a: Host, b: Host) -> None:
    Program(a, "cache", "serve :: 7000")
    shop = Program(b, "shop", f"idle {A} 7001", uid=2001)
    billing = Program(b, "billing", f"idle {A} 7001")
    wait_until(lambda: shop.durations() and billing.durations(), TIMEOUT, "both are connected")
    parameters = {**SHOP_TO_CACHE, "reconnect.dependencies": "store"}
    refusal = b.attempt(f"{inject_command('partition', **parameters)} 2>&1")
    assert "reconnect must close the connections from shop to store" in refusal.output
    assert shop.durations() == [0]
    with injected(b, "partition", "--allow closeDatabaseConnections", **parameters):
        wait_until(lambda: shop.durations() == [0, math.inf], TIMEOUT, "the client's end is closed")
        wait_until(lambda: a.run("ss -Htn sport = :7001").count("ESTAB") == 1, TIMEOUT, "the server's end is closed")
        Program(b, "shop", f"call {A} 7001", uid=2001).wait_until_calls(is_fast)
    assert billing.durations() == [0]


@pytest.mark.parametrize("fault", ["packet_reject", "dead_connections"])
def test_the_connections_of_a_container_are_closed_through_nat(a: Host, b: Host, fault: str) -> None:
    (b.folder / "in-container").write_text(
        "ip link add inner type veth peer bridged$1 netns 1; ip address add 10.80.$1.2/24 dev inner\n"
        'nsenter -t 1 -n sh -c "ip address add 10.80.$1.1/24 dev bridged$1; ip link set bridged$1 up"\n'
        'ip link set inner up; ip link set lo up; ip route add default via 10.80.$1.1; shift; exec "$@"'
    )
    b.run(
        "echo 1 > /proc/sys/net/ipv4/ip_forward",
        "nft 'add table ip engine { chain out { type nat hook postrouting priority 100; masquerade; }; "
        "chain pass { type filter hook forward priority 0; ct state invalid drop; }; }'",
    )
    Program(a, "cache", f"serve {A} 7000")
    shop = Program(b, "shop", f"idle {A} 7000", launcher=f"unshare --net sh in-container {len(fault)}")
    wait_until(shop.durations, TIMEOUT, "it is connected")
    with injected(b, fault, **SHOP_TO_CACHE):
        try:
            wait_until(lambda: "ESTAB" not in a.run("ss -Htn sport = :7000"), TIMEOUT, "the server's end is closed")
        finally:
            b.run("nft delete table ip engine")
    wait_until(lambda: shop.durations() == [0, math.inf], TIMEOUT, "the client's end is closed")


def test_a_redirected_connection_goes_silent_in_a_failover(a: Host, b: Host) -> None:
    Program(a, "cache", f"serve {A} 7000")
    caller = Program(b, "shop", f"call {A} 7000", uid=2001)
    caller.wait_until_calls(is_fast)
    with injected(b, "latency", "--allow closeDatabaseConnections", **SHOP_TO_CACHE, latencyMs=300):
        caller.wait_until_calls(is_slow)
        shop = Program(b, "shop", f"idle {A} 7000", uid=2001)
        wait_until(shop.durations, TIMEOUT, "it is connected")
        started_at = time.time()
        failover = inject_command("dead_connections", **SHOP_TO_CACHE)
        task = json.loads(b.run(f"{failover} --duration 300 -o json"))["id"]
        try:
            wait_until(lambda: math.inf in caller.durations(started_at), TIMEOUT, "a call times out")
            caller.wait_until_calls(is_slow)
            assert a.run("ss -Htn sport = :7000").count("ESTAB") == 1, "only the new connection is left"
            assert shop.durations() == [0]
        finally:
            b.run(f"raftchaos fault revert {task}")
        wait_until(lambda: shop.durations() == [0, math.inf], TIMEOUT, "the client's end is closed")


@pytest.mark.parametrize("address", [A, "127.0.0.1"])
def test_a_delay_reaches_an_open_connection_without_closing_it(a: Host, b: Host, address: str) -> None:
    Program(a if address == A else b, "cache", "serve :: 7000")
    shop = Program(b, "shop", f"call {address} 7000", uid=2001)
    billing = Program(b, "billing", f"call {address} 7000")
    shop.wait_until_calls(is_fast)
    started_at = time.time()
    with injected(b, "network_delay", **SHOP_TO_CACHE, delayMs=300):
        shop.wait_until_calls(is_slow)
        billing.wait_until_calls(is_fast)
    shop.wait_until_calls(is_fast)
    assert math.inf not in shop.durations(started_at)


def test_a_delay_is_refused_if_it_would_reach_the_redirected_calls_of_a_neighbor(a: Host, b: Host) -> None:
    Program(b, "shop", f"call {A} 7001", uid=2001)
    billing = Program(b, "billing", f"call {A} 7001", uid=2002)
    billing.wait_until_calls(is_fast)
    with injected(
        b, "latency", "--allow closeDatabaseConnections", service="billing", dependency="store", latencyMs=300
    ):
        billing.wait_until_calls(is_slow)
        b.run(f"{inject_command('network_delay', service='billing', dependency='store')} --dry-run")
        refusal = b.attempt(f"{inject_command('network_delay', service='shop', dependency='store')} --dry-run")
        billing.stop()
    assert "shop cannot be told apart from billing" in refusal.output


def test_a_delay_yields_to_a_later_redirect_of_a_neighbor_until_that_has_ended(a: Host, b: Host) -> None:
    shop = Program(b, "shop", f"call {A} 7001", uid=2001)
    billing = Program(b, "billing", f"call {A} 7001", uid=2002)
    billing.wait_until_calls(is_fast)
    delay = inject_command("network_delay", service="shop", dependency="store", delayMs=300)
    b.run(f"{delay} --duration 300")
    shop.wait_until_calls(is_slow)
    redirect = inject_command("latency", service="billing", dependency="store", latencyMs=1)
    b.run(f"{redirect} --allow closeDatabaseConnections --duration 10")
    wait_until(lambda: "shop cannot be told apart" in b.attempt(f"{delay} --dry-run").output, TIMEOUT, "it is refused")
    shop.wait_until_calls(is_fast)
    billing.wait_until_calls(is_fast)
    b.repeat_until(f"{delay} --dry-run", "the calls of shop")


def test_a_reload_leaves_no_connection_relayed(a: Host, b: Host) -> None:
    shop = Program(b, "shop", f"call {A} 7001", uid=2001)
    shop.wait_until_calls(is_fast)
    command = inject_command("latency", service="shop", dependency="store", latencyMs=300)
    b.run(f"{command} --allow closeDatabaseConnections --duration 300")
    shop.wait_until_calls(is_slow)
    b.run("raftchaos reload")
    shop.wait_until_calls(is_fast)
    assert (b.run("nft list ruleset"), "fwmark" in b.run("ss -Htne")) == ("", False)


def test_a_schedule_finds_its_service_when_it_fires(a: Host, b: Host) -> None:
    schedule = {"cron": "* * * * *", "runDespiteWarnings": True}
    write_experiment(b, {"service": "shop", "dependency": "store"}, 5, schedule=schedule)
    b.run("raftchaos run experiment.json")
    try:
        shop = Program(b, "shop", f"call {A} 7001", uid=2001)
        wait_until(lambda: shop.durations().count(math.inf) > 10, 3 * TIMEOUT, "the schedule fires")
    finally:
        b.run("raftchaos schedule remove down")
    shop.wait_until_calls(is_fast)


def test_both_ends_are_followed(a: Host, b: Host) -> None:
    cache = Program(a, "cache", f"serve {A} 7000")
    shop = Program(b, "shop", f"call {A} 7000", launcher="in-unit shop")
    shop.wait_until_calls(is_fast)
    with injected(b, "packet_reject", **SHOP_TO_CACHE):
        shop.wait_until_calls(math.isinf)
        shop.stop()
        shop = Program(b, "shop", f"call {A} 7000", launcher="in-unit shop")
        shop.wait_until_calls(math.isinf)

        cache.stop()
        Program(a, "cache", "serve fd78::1 7002")
        Program(a, "successor", f"serve {A} 7000")
        Program(b, "billing", "call fd78::1 7002").wait_until_calls(is_fast)
        moved_shop = Program(b, "shop", "call fd78::1 7002", launcher="in-unit shop")
        moved_shop.wait_until_calls(math.isinf)
        shop.wait_until_calls(is_fast)
    moved_shop.wait_until_calls(is_fast)


def test_a_service_is_followed_into_a_new_network_namespace(b: Host) -> None:
    (b.folder / "in-namespace").write_text(
        "ip link add inner type veth peer outer$1 netns 1; ip address add 10.79.$1.2/24 dev inner\n"
        'nsenter -t 1 -n sh -c "ip address add 10.79.$1.1/24 dev outer$1; ip link set outer$1 up"\n'
        'ip link set inner up; ip link set lo up; ip route add default via 10.79.$1.1; shift; exec "$@"'
    )
    Program(b, "cache", f"serve {B} 7000")
    shop = Program(b, "shop", f"call {B} 7000", launcher="unshare --net sh in-namespace 1")
    shop.wait_until_calls(is_fast)
    with injected(b, "packet_reject", **SHOP_TO_CACHE):
        shop.wait_until_calls(math.isinf)
        shop.stop()
        shop = Program(b, "shop", f"call {B} 7000", launcher="unshare --net sh in-namespace 2")
        shop.wait_until_calls(math.isinf)
    shop.wait_until_calls(is_fast)


@pytest.mark.parametrize("identity", [{"uid": 2001}, {"launcher": "in-unit shop"}])
def test_a_service_without_a_dependency_is_cut_off(a: Host, b: Host, identity: dict[str, Any]) -> None:
    Program(b, "shop", "serve :: 8000", **identity)
    affected = [
        Program(b, "shop", f"call {A} 7001", **identity),
        Program(a, "browser", f"call {B} 8000"),
        Program(b, "gateway", "call 127.0.0.1 8000"),
    ]
    billing = Program(b, "billing", f"call {A} 7001")
    for program in (*affected, billing):
        program.wait_until_calls(is_fast)
    started_at = time.time()
    with injected(b, "partition", service="shop"):
        for program in affected:
            program.wait_until_calls(math.isinf)
    assert math.inf not in billing.durations(started_at)


def test_an_external_host_fails_for_every_program_but_the_peer(a: Host, b: Host) -> None:
    programs = [Program(a, "billing", f"call {A} 7001"), Program(b, "shop", f"call {A} 7001", uid=2001)]
    for program in programs:
        program.wait_until_calls(is_fast)
    started_at = time.time()
    everywhere = {"targetNodes": {"names": ["a", "b"]}, "coordinationMode": "parallel"}
    write_experiment(b, {"externalHost": f"{A}:7001"}, 8, **everywhere)
    assert "passed" in b.run("raftchaos run experiment.json --wait")
    assert [math.inf in program.durations(started_at) for program in programs] == [True, True]


def test_a_dry_run_says_what_the_names_select_or_why_they_do_not(a: Host, b: Host) -> None:
    Program(b, "billing", f"call {A} 7001")
    Program(b, "shop", f"call {A} 7001", uid=2001).wait_until_calls(is_fast)
    for service, dependency, expected in [
        ("shop", "store", f"the calls of shop (user 2001) to {A}:7001"),
        ("shopp", "store", "no node runs the service shopp (did you mean shop?)"),
        ("shop", "stor", "no node runs the dependency stor (did you mean store?)"),
        ("billing", "store", "billing cannot be told apart from"),
    ]:
        result = a.attempt(f"{inject_command('partition', service=service, dependency=dependency)} --dry-run")
        assert expected in result.output
        assert (result.exit_code == 0) is ((service, dependency) == ("shop", "store"))


@pytest.mark.parametrize("event", ["no calls", "service stops", "dependency stops", "neighbor starts"])
def test_a_fault_that_reaches_nothing_or_loses_an_end_does_not_pass(a: Host, b: Host, event: str) -> None:
    cache = Program(a, "cache", "serve :: 7000")
    shop = Program(b, "shop", f"call {A} {7001 if event == 'no calls' else 7000}", uid=2001)
    shop.wait_until_calls(is_fast)
    write_experiment(b, SHOP_TO_CACHE, 5 if event == "no calls" else 15)
    b.run("COLUMNS=500 raftchaos run experiment.json --wait &> verdict & RUN=$!")
    expected = "nothing was affected"
    if event != "no calls":
        shop.wait_until_calls(math.isinf)
    if event == "service stops":
        shop.stop()
        expected = "the service shop has stopped"
    elif event == "dependency stops":
        cache.stop()
        expected = "no node runs the dependency cache"
    elif event == "neighbor starts":
        Program(b, "billing", f"call {A} 7000", uid=2001).wait_until_calls(is_fast)
        assert b.run("nft list tables")
        expected = "cannot be told apart"
    assert b.attempt("wait $RUN").exit_code != 0
    verdict = b.run("cat verdict")
    assert "inconclusive" in verdict
    assert expected in verdict
    assert "retarget" not in verdict


@pytest.mark.parametrize("address", [A, "127.0.0.1", "fd78::1"])
@pytest.mark.parametrize("delayed", [SHOP_TO_CACHE, {"service": "shop"}], ids=["calls", "service"])
def test_a_redirected_call_is_delayed_once(a: Host, b: Host, address: str, delayed: dict[str, str]) -> None:
    Program(b if address == "127.0.0.1" else a, "cache", "serve :: 7000")
    earlier = Program(b, "shop", f"call {address} 7000", uid=2001)
    earlier.wait_until_calls(is_fast)
    with injected(b, "latency", "--allow closeDatabaseConnections", **SHOP_TO_CACHE, latencyMs=300):
        earlier.wait_until_calls(is_slow)
        started_at = time.time()
        command = inject_command("network_delay", **delayed, delayMs=200)
        task = json.loads(b.run(f"{command} --duration 300 -o json"))["id"]
        try:
            earlier.wait_until_calls(lambda seconds: 0.5 <= seconds < 0.7)
            later = Program(b, "shop", f"call {address} 7000", uid=2001)
            later.wait_until_calls(lambda seconds: 0.5 <= seconds < 0.7)
        finally:
            b.run(f"raftchaos fault revert {task}")
        earlier.wait_until_calls(lambda seconds: 0.3 <= seconds < 0.5)
        assert math.inf not in earlier.durations(started_at)
        b.attempt(STOP_PROGRAMS)


@pytest.mark.servers
@pytest.mark.parametrize("parameters", [{}, {"service": "shop"}], ids=["host", "service"])
def test_prometheus_still_scrapes_what_is_cut_off(a: Host, b: Host, parameters: dict[str, str]) -> None:
    """The metrics share their port with the service, and Prometheus shares its host with a client."""
    require_programs("prometheus", "curl")
    in_background = '&> /dev/null & PROGRAMS="$PROGRAMS $!"'
    b.run("mkdir -p site && echo 'orders 1' > site/metrics")
    b.run(f"in-unit shop {sys.executable} -m http.server -d site 8000 {in_background}")
    job = {"job_name": "shop", "scrape_interval": "2s", "static_configs": [{"targets": [f"{B}:8000"]}]}
    (a.folder / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    a.run(f"prometheus --config.file=prometheus.yml --storage.tsdb.path=$(mktemp -dp .) {in_background}")
    a.repeat_until(f"curl -sg '{A}:9090/api/v1/query?query=count_over_time(orders[1m])>3'", "shop")
    client = f"while sleep 0.2; do curl -so /dev/null -m 1 {B}:8000 || echo lost >> lost; done"
    a.run(f": > lost; {client} {in_background}")
    query = {"url": "http://a.example:9090", "query": "up"}
    write_experiment(
        a,
        parameters,
        15,
        targetNodes={"names": ["b"]},
        steadyState=[{"name": "up", "type": "prometheus", "parameters": query, "expect": {"equals": 1}}],
        steps=[{"name": "cut", "scenario": "partition", "parameters": parameters, "durationSeconds": 15}],
    )
    a.run("raftchaos run experiment.json --wait")
    assert (a.folder / "lost").read_text().count("lost") >= 7, "the fault lasted longer than a lease"
