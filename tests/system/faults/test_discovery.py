"""`raftchaos discover` on hosts that are made of namespaces."""

import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from raftchaos.client.messages.suite_plans import LeftOutEvent, SuitePlanView, SuiteProposal
from raftchaos.experiments.suite_plan import ServiceSettings
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.faults.discovery.connection_use import MIN_IDLE_SECONDS
from raftchaos.faults.discovery.watch import MAX_CALLS
from raftchaos.faults.results.inventory import DiscoveryGapKind
from raftchaos.faults.results.service_map import DependencyKind, ServiceMap
from raftchaos.suites.planning.discovery_memory import remember
from tests.support.host.simulated_hosts import Host, simulated_hosts
from tests.support.requirements import require_programs

pytestmark = [pytest.mark.root, pytest.mark.timeout(600)]

SECRET = "swordfish"
AS_NOBODY = "setpriv --reuid=nobody --clear-groups --inh-caps=+dac_read_search --ambient-caps=+dac_read_search"
"""The capability lets the user run an interpreter in root's home."""
SERVER = """
server = socket.create_server(("::", {port}), family=socket.AF_INET6, dualstack_ipv6=True)
print("ready", flush=True)
connections = []
while True:
    connections.append(server.accept())
"""
POOL = """
pool = [socket.create_connection({address}) for _ in range(3)]
print("ready", flush=True)
time.sleep(600)
"""
SHORT_CALLS = """
while True:
    socket.create_connection({address}).close()
    print("ready", flush=True)
    time.sleep(1)
"""
BACK_TO_BACK_CALLS = """
server = socket.create_server(("127.0.0.1", 8000))
print("ready", flush=True)
while True:
    with socket.create_connection(("127.0.0.1", 8000)), server.accept()[0]:
        time.sleep(0.002)
"""
WEB_SERVER = """
import socketserver
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(b"HTTP/1.1 204 No Content\\r\\n\\r\\n" if line.startswith(b"GET") else b"+HTTP/1.1\\r\\n")
socketserver.ThreadingTCPServer.address_family = socket.AF_INET6
server = socketserver.ThreadingTCPServer(("::", {port}), Handler)
print("ready", flush=True)
server.serve_forever()
"""
"""A server that answers GET in HTTP, and anything else in another protocol."""
REQUESTS = """
while True:
    with socket.create_connection({address}) as connection:
        for _ in range({per_connection}):
            connection.sendall(b"{request}\\n")
            connection.recv(100)
            print("ready", flush=True)
            time.sleep(0.2)
"""
STANDBY = """
import os
server = socket.create_server(("0.0.0.0", 8000))
print("ready", flush=True)
while True:
    if os.path.exists("/run/active"):
        socket.create_connection({address}).close()
    time.sleep(0.2)
"""
BROKER = """
server = socket.create_server(("127.0.0.1", 5672))
print("ready", flush=True)
connection, _ = server.accept()
while connection.recv(100):
    connection.sendall(bytes.fromhex("{reply}"))
"""
AMQP_REPLIES = {
    "amqp": "0100010000000d003c0050000000000000000100ce",
    "amqp-1.0": "0000001602000000005315c009054143404100532445",
}
"""The frames with which a broker accepts a message."""
POOLED = 1_000_000
BURST = """
print("ready", flush=True)
while True:
    for port in range(1, 20_000):
        with socket.socket() as client:
            client.connect_ex(("127.0.0.1", port))
        time.sleep(0 if port % 5000 else 0.5)
"""


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[list[Host]]:
    """Provide the hosts a, b and c, at 10.78.0.N and fd78::N."""
    require_programs("ip", "nft", "curl", "setpriv")
    with simulated_hosts(tmp_path, "abc") as started:
        for number, host in enumerate(started, 1):
            host.run(
                f"cd {host.folder} && export PATH={Path(sys.executable).parent}:$PATH",
                f"ip address add fd78::{number}/64 dev wire nodad",
            )
        yield started


def wait_for(host: Host, command: str) -> None:
    host.run(f"timeout 180 bash -c {shlex.quote(f'until {command}; do sleep 0.5; done')}")


def start(host: Host, name: str, source: str, prefix: str = "") -> None:
    (host.folder / f"{name}.py").write_text(f"import socket, time\n{source}")
    host.run(f"{prefix} python {name}.py --password {SECRET} > {name}.log &")
    wait_for(host, f"grep ready {name}.log")


def discover(host: Host, prefix: str = "") -> ServiceMap:
    host.run(f"{prefix} raftchaos discover --seconds 3 -o json > map.json")
    text = (host.folder / "map.json").read_text()
    assert SECRET not in text
    return msgspec.json.decode(text, type=ServiceMap)


def pairs(service_map: ServiceMap) -> set[tuple[str | None, str]]:
    return {(link.service, link.dependency) for link in service_map.links}


def test_a_cluster_is_mapped_from_a_peer_and_from_a_workstation(hosts: list[Host]) -> None:
    a, b, workstation = hosts
    start(a, "cache", SERVER.format(port=6379))
    start(workstation, "provider", SERVER.format(port=443))
    start(b, "shop", POOL.format(address=("10.78.0.1", 6379)))
    start(b, "reports", SHORT_CALLS.format(address=("fd78::1", 6379)))
    start(b, "billing", SHORT_CALLS.format(address=("10.78.0.3", 443)))
    peer = "raftchaos peer --advertise $(hostname).example --listen 0.0.0.0:7480 --raft-listen 0.0.0.0:7481"
    a.run(f"{peer} &> peer.log &")
    wait_for(a, "raftchaos status --wait")
    (join_token,) = re.findall(r"RAFTCHAOS_JOIN_TOKEN=\S+", a.run("raftchaos token create --join"))
    b.run(f"{join_token} {peer} --join a.example:7480 &> peer.log &")
    wait_for(b, "raftchaos status --wait")

    service_map = discover(a)
    assert pairs(service_map) == {("billing", "c.example:443"), ("reports", "cache"), ("shop", "cache")}
    billing, reports, shop = service_map.links
    assert billing.dependency_kind is DependencyKind.EXTERNAL
    assert [str(address) for address in reports.addresses] == ["[fd78::1]:6379"]
    assert (shop.nodes, shop.dependency_nodes, shop.protocol, shop.open_connections) == (("b",), ("a",), "redis", 3)
    assert [(node.name, node.gaps) for node in service_map.nodes] == [("a", ()), ("b", ())]

    tokens = {}
    for role in ("viewer", "operator"):
        tokens[role] = re.findall(r"[^\s=]+@\S+", a.run(f"raftchaos token create {role} --role {role}"))[0]
    refusal = workstation.attempt(f"RAFTCHAOS_TOKEN={tokens['viewer']} raftchaos discover --peer a.example:7480")
    assert refusal.exit_code != 0
    assert "operator" in refusal.output
    workstation.run(f"echo {tokens['operator']} | raftchaos login a.example:7480")
    assert pairs(discover(workstation)) == pairs(service_map)

    b.power_off()
    assert "Could not see the node b" in a.run("raftchaos discover --seconds 0")
    a.power_off()
    assert workstation.attempt("raftchaos discover").exit_code != 0, "a login must not fall back to this machine"


def test_other_namespaces_and_processes_that_have_exited(hosts: list[Host]) -> None:
    host = hosts[0]
    host.run("ip netns add private", "ip -n private link set lo up")
    start(host, "outer", SERVER.format(port=8000))
    start(host, "inner", SERVER.format(port=8000), "ip netns exec private")
    start(host, "worker", SHORT_CALLS.format(address=("::1", 8000)), "ip netns exec private")
    host.run("while sleep 0.5; do curl -s 127.0.0.1:81; (: < /dev/tcp/127.0.0.1/8000); done &")
    service_map = discover(host)
    assert pairs(service_map) == {("worker", "inner"), ("curl", "127.0.0.1:81"), ("bash", "outer")}
    seen = remember({}, service_map, now_ms=0)
    assert [seen[name].server_program for name in ("inner", "worker")] == ["inner", None]


def start_requests(
    host: Host, name: str, address: tuple[str, int], per_connection: int, request: str = "GET", prefix: str = ""
) -> None:
    start(host, name, REQUESTS.format(address=address, per_connection=per_connection, request=request), prefix)


def test_only_the_links_on_which_http_is_observed_are_http(hosts: list[Host]) -> None:
    host, other, _ = hosts
    host.run(
        "ip netns add private",
        "ip -n private link set lo up",
        "nft 'add table ip nat; add chain ip nat output { type nat hook output priority -100; }'",
        "nft add rule ip nat output tcp dport 81 dnat to 10.78.0.2:5000",
    )
    in_private = "ip netns exec private"
    start(other, "remote", WEB_SERVER.format(port=5000))
    start(host, "local", WEB_SERVER.format(port=6379))
    start(host, "inner", WEB_SERVER.format(port=8000), in_private)
    start_requests(host, "pooled", ("fd78::2", 5000), POOLED)
    start_requests(host, "short", ("10.78.0.2", 5000), 1)
    start_requests(host, "other_protocol", ("10.78.0.2", 5000), POOLED, request="PING")
    start_requests(host, "translated", ("10.78.0.3", 81), 1)
    start_requests(host, "loopback", ("127.0.0.1", 6379), POOLED)
    start_requests(host, "contained", ("::1", 8000), 1, prefix=in_private)
    start(host, "idle", POOL.format(address=("::1", 8000)), in_private)
    protocols = {link.service: link.protocol for link in discover(host).links}
    observed = dict.fromkeys(["pooled", "short", "translated", "loopback", "contained"], "http")
    assert protocols == {**observed, "other_protocol": None, "idle": None}


@pytest.mark.parametrize("protocol", AMQP_REPLIES)
def test_only_the_version_of_amqp_that_the_proxy_reads_gets_errors(hosts: list[Host], protocol: str) -> None:
    host = hosts[0]
    start(host, "broker", BROKER.format(reply=AMQP_REPLIES[protocol]))
    start_requests(host, "shop", ("127.0.0.1", 5672), POOLED, prefix=AS_NOBODY)
    host.run("export RAFTCHAOS_PEER=127.0.0.1:7480", "raftchaos peer &> peer.log &")
    wait_for(host, "raftchaos status --wait")
    output = host.run("COLUMNS=500 raftchaos init --all --seconds 3 --allow closeDatabaseConnections < /dev/null 2>&1")
    plan = host.run("raftchaos suite plan chaos -o json")
    assert "shop-broker-short-outage" in plan, output
    assert ("shop-broker-errors" in plan) == (protocol == "amqp"), output


def test_lasting_and_idle_connections_are_told_apart(hosts: list[Host]) -> None:
    host = hosts[0]
    start(host, "local", WEB_SERVER.format(port=7000))
    start_requests(host, "pooled", ("127.0.0.1", 7000), POOLED)
    start_requests(host, "short", ("127.0.0.1", 7000), 1)
    start(host, "idle", POOL.format(address=("127.0.0.1", 7000)))
    host.run(f"raftchaos discover --seconds {MIN_IDLE_SECONDS:.0f} -o json > map.json")
    links = msgspec.json.decode((host.folder / "map.json").read_text(), type=ServiceMap).links
    uses = {link.service: (link.has_lasting_connections, link.is_idle) for link in links}
    assert uses == {"pooled": (True, False), "short": (False, False), "idle": (True, True)}


def test_a_dependency_behind_a_proxy_is_shown_as_its_upstream(hosts: list[Host]) -> None:
    host = hosts[0]
    start(host, "cache", SERVER.format(port=6379))
    host.run("raftchaos peer &> peer.log &")
    wait_for(host, "raftchaos status --wait")
    host.run("raftchaos proxy add redis 127.0.0.1:16379 localhost:6379")
    start(host, "shop", POOL.format(address=("127.0.0.1", 16379)))
    (link,) = discover(host).links_from("shop")
    assert (link.dependency, link.port, link.protocol, link.proxy) == ("cache", 6379, "redis", "redis")


def test_without_the_right_to_observe_no_link_is_http(hosts: list[Host]) -> None:
    host = hosts[0]
    start(host, "nginx", WEB_SERVER.format(port=8080), AS_NOBODY)
    start_requests(host, "shop", ("127.0.0.1", 8080), POOLED, prefix=AS_NOBODY)
    (link,) = discover(host, f"HOME=/nonexistent {AS_NOBODY}").links
    assert (link.service, link.dependency, link.protocol) == ("shop", "nginx", None)


def test_a_connection_that_closes_during_the_snapshot_has_no_unknown_client(hosts: list[Host]) -> None:
    start(hosts[0], "shop", BACK_TO_BACK_CALLS)
    assert pairs(discover(hosts[0])) == {("shop", "shop")}


def test_an_open_connection_of_a_hidden_process_has_an_unknown_client(hosts: list[Host]) -> None:
    host = hosts[0]
    start(host, "cache", SERVER.format(port=6379), AS_NOBODY)
    start(host, "shop", POOL.format(address=("127.0.0.1", 6379)))
    (link,) = discover(host, f"HOME=/nonexistent {AS_NOBODY}").links
    assert (link.service, link.open_connections) == (None, 3)


def test_without_root_it_shows_what_is_visible_and_names_the_rest(hosts: list[Host]) -> None:
    host = hosts[0]
    start(host, "database", SERVER.format(port=5432))
    start(host, "cache", SERVER.format(port=6379), AS_NOBODY)
    start(host, "shop", POOL.format(address=("127.0.0.1", 5432)), AS_NOBODY)
    start(host, "reports", SHORT_CALLS.format(address=("127.0.0.1", 6379)))
    service_map = discover(host, f"HOME=/nonexistent {AS_NOBODY}")
    assert pairs(service_map) == {("shop", "127.0.0.1:5432"), (None, "cache")}
    assert service_map.links[0].dependency_kind is DependencyKind.UNIDENTIFIED
    gaps = {gap.kind: gap.details for gap in service_map.nodes[0].gaps}
    assert gaps.keys() == {DiscoveryGapKind.HIDDEN_USERS, DiscoveryGapKind.NO_TRACING}
    assert gaps[DiscoveryGapKind.HIDDEN_USERS] == ("root",)


def test_too_many_destinations_are_reported_as_such(hosts: list[Host]) -> None:
    start(hosts[0], "crawler", BURST)
    service_map = discover(hosts[0])
    assert 0 < len(service_map.links) <= MAX_CALLS
    assert {link.service for link in service_map.links} == {"crawler"}
    assert [gap.kind for gap in service_map.nodes[0].gaps] == [DiscoveryGapKind.TRUNCATED]


def test_the_host_is_unchanged_during_a_watch_and_after_sigkill(hosts: list[Host]) -> None:
    host = hosts[0]
    describe_host = "nft list ruleset; ip rule; ls /proc/sys/net/ipv4/conf /run; cat /proc/mounts"
    list_subscriptions = "ls -l /proc/[0-9]*/fd 2> /dev/null | grep perf_event"
    before = host.run(describe_host)
    host.run("raftchaos discover --seconds 300 &")
    wait_for(host, list_subscriptions)
    assert host.run(describe_host) == before
    host.run("kill -KILL $!; wait")
    assert host.run(describe_host) == before
    host.run(list_subscriptions, exit_code=1)


def test_init_records_observed_http_in_the_experiment(hosts: list[Host]) -> None:
    host = hosts[0]
    start(host, "rates", WEB_SERVER.format(port=7000))
    start(host, "database", SERVER.format(port=5000))
    pool = 'database = socket.create_connection(("127.0.0.1", 5000))'
    start(host, "shop", pool + REQUESTS.format(address=("127.0.0.1", 7000), per_connection=1, request="GET"), AS_NOBODY)
    host.run("python -m http.server 8080 &> page.log &", "raftchaos peer &> peer.log &")
    wait_for(host, "raftchaos status --wait && curl -f 127.0.0.1:8080")
    host.run("raftchaos init --service shop --url http://127.0.0.1:8080/ --seconds 3 < /dev/null")
    (errors,) = (host.folder / "chaos/experiments").glob("*-errors.yaml")
    assert errors.name == "3-shop-rates-errors.yaml"
    assert "speaksHttp: true" in errors.read_text()


def test_the_api_proposes_the_suite_that_init_writes_and_pages_reach_a_new_link(hosts: list[Host]) -> None:
    host = hosts[0]
    start(host, "rates", WEB_SERVER.format(port=7000))
    start(host, "database", SERVER.format(port=5000))
    second_link = 'import os, threading\ndef later():\n    while not os.path.exists("/run/released"): time.sleep(0.2)\n'
    second_link += '    kept.append(socket.create_connection(("127.0.0.1", 5000)))\n'
    second_link += "kept = []\nthreading.Thread(target=later).start()"
    calls = REQUESTS.format(address=("127.0.0.1", 7000), per_connection=1, request="GET")
    start(host, "shop", second_link + calls, AS_NOBODY)
    host.run("python -m http.server 8080 &> page.log &", "raftchaos peer --insecure &> peer.log &")
    wait_for(host, "curl -f 127.0.0.1:7480/api/v1/status && curl -f 127.0.0.1:8080")
    host.run("export RAFTCHAOS_PEER=http://127.0.0.1:7480")
    wait_for(host, "raftchaos status --wait")
    request = """-H 'Content-Type: application/json' -d '{"seconds": 3}' 127.0.0.1:7480/api/v1/discovery/suite"""
    host.run(f"curl -s --fail-with-body {request} > proposal.json || (cat proposal.json; false)")
    proposal = msgspec.json.decode((host.folder / "proposal.json").read_text(), type=SuiteProposal)
    assert LeftOutEvent("shop", "rates", "failoverWithoutConnections") in proposal.left_out_events
    proposed = parse_suite(proposal.suite, "proposal").suite
    assert proposed.plan.services == (ServiceSettings("shop", dependencies=("rates",)),)

    def planned_cells() -> list[str]:
        host.run("raftchaos suite plan chaos -o json > plan.json")
        plan = msgspec.json.decode((host.folder / "plan.json").read_text(), type=SuitePlanView)
        return [cell.experiment for cell in plan.cells]

    host.run("raftchaos init --all --url shop=http://127.0.0.1:8080/ --seconds 3 < /dev/null")
    assert planned_cells() == [cell.experiment for cell in proposal.cells]
    host.run("touch /run/released", "raftchaos init --all < /dev/null", "raftchaos validate chaos")
    assert "http://127.0.0.1:8080" in host.run("raftchaos suite plan chaos shop database slow")


@pytest.mark.release
def test_an_experiment_of_init_follows_the_instance_that_calls_the_dependency(hosts: list[Host]) -> None:
    a, b, _ = hosts
    start(a, "rates", WEB_SERVER.format(port=7000))
    for host in (a, b):
        start(host, "shop", STANDBY.format(address=("10.78.0.1", 7000)), AS_NOBODY)
    peer = "raftchaos peer --advertise $(hostname).example --listen 0.0.0.0:7480 --raft-listen 0.0.0.0:7481"
    a.run(f"{peer} &> peer.log &")
    wait_for(a, "raftchaos status --wait")
    (join_token,) = re.findall(r"RAFTCHAOS_JOIN_TOKEN=\S+", a.run("raftchaos token create --join"))
    b.run(f"{join_token} {peer} --join a.example:7480 &> peer.log &")
    wait_for(b, "raftchaos status --wait")
    a.run("touch /run/active", "raftchaos init --service shop < /dev/null")
    dry_run = "raftchaos run chaos/experiments/*-slow.yaml --dry-run -o json | tr -d ' \\n'"
    assert '"targets":["a"]' in a.run(dry_run)
    a.run("rm /run/active")
    b.run("touch /run/active")
    wait_for(a, f"""{dry_run} | grep -F '"targets":["b"]'""")
