"""Tests of the check for firewalls that could tell the proxy from a client, with real rules and BPF programs."""

import contextlib
import ctypes
import os
import struct
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from raftchaos.common.errors import Refused
from raftchaos.common.system import syscalls
from raftchaos.faults.machine import cgroups
from raftchaos.faults.netstack import netns, nftables
from raftchaos.faults.netstack.rule_names import NftScriptBuilder
from raftchaos.faults.redirect.cgroup_firewalls import CgroupFirewall
from raftchaos.faults.redirect.firewall import check_firewall, inspect_firewall
from raftchaos.faults.redirect.firewall_rules import SocketProperty, SocketRule
from raftchaos.faults.traffic import Client
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.requirements import require, require_programs

pytestmark = pytest.mark.root

CGROUP = SocketProperty.CGROUP
GROUPS = SocketProperty.SUPPLEMENTARY_GROUPS
IPTABLES = ["iptables-nft", "ip6tables-nft", "iptables-legacy", "ip6tables-legacy"]

ORDINARY_IPTABLES_RULES = """
*filter
:ufw-user-output - [0:0]
:cgroup - [0:0]
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o docker0 -m addrtype --dst-type LOCAL -j ACCEPT
-A OUTPUT -m mark --mark 0x4000/0x4000 -m comment --comment cgroup -j cgroup
-A ufw-user-output -p tcp --dport 23 -m comment --comment owner -j REJECT
COMMIT
*nat
:ISTIO_OUTPUT - [0:0]
-A OUTPUT -p tcp -j ISTIO_OUTPUT
-A ISTIO_OUTPUT -m owner --uid-owner 1337 -j RETURN
-A ISTIO_OUTPUT -m owner ! --gid-owner 1337 -j RETURN
-A ISTIO_OUTPUT -m owner --socket-exists -j RETURN
COMMIT
*mangle
-A PREROUTING -p tcp -m socket --transparent -j MARK --set-mark 1
COMMIT
"""
ORDINARY_NFTABLES_RULES = """
table inet firewalld {
    chain by_owner { type filter hook output priority 10; policy accept;
        ct state established,related accept
        meta skuid 23 meta skgid 23 accept comment "owner"
        meta mark 23 socket transparent 1 accept
    }
}
"""

BPF_PROG_LOAD = 5
BPF_PROG_ATTACH = 8
BPF_PROG_TYPE_CGROUP_SKB = 8
INGRESS = 0
EGRESS = 1
ACCEPT_EVERY_PACKET = struct.pack("=BBhi", 0xB7, 0, 0, 1) + struct.pack("=BBhi", 0x95, 0, 0, 0)  # r0 = 1; exit

IDLE = "pass"
LISTEN = "sock = socket.create_server(('127.0.0.1', 0))"
CONNECT = f"sock = socket.create_connection(('{TwoHosts.THERE[0]}', {PORT}))"
PRINT_REFUSAL = """
import sys
from raftchaos.common.errors import Refused
from raftchaos.faults.netstack import netns
from raftchaos.faults.redirect.firewall import check_firewall
from raftchaos.faults.traffic import Client
try:
    check_firewall(Client(netns.own_namespace(), pids=frozenset(map(int, sys.argv[1:])) or None))
except Refused as refusal:
    print(refusal)
"""


def all_programs(hosts: TwoHosts) -> Client:
    return Client(netns.named_namespace(hosts.here))


def whole_pod(hosts: TwoHosts) -> Client:
    return Client(replace(netns.named_namespace(hosts.here), pod="shop/web"))


def service(hosts: TwoHosts, *pids: int) -> Client:
    return Client(netns.named_namespace(hosts.here), pids=frozenset(pids), name="shop")


def check_in_new_peer(hosts: TwoHosts, wrapper: list[str], *pids: int) -> str:
    """Run the check in a process that `wrapper` starts, and return the message of its refusal, if any."""
    return hosts.run(*wrapper, sys.executable, "-c", PRINT_REFUSAL, *map(str, pids)).strip()


def iptables_rule(program: str, table: str, chain: str, matches: SocketProperty) -> SocketRule:
    if program.endswith("legacy"):
        return SocketRule(program, table, chain, matches)
    return SocketRule("nft", f"{program.removesuffix('tables-nft')} {table}", chain, matches)


class Unit:
    """A new cgroup below that of this process."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.processes: list[subprocess.Popen[bytes]] = []

    @property
    def path(self) -> str:
        return f"/{self.directory.relative_to(str(cgroups.unified_mount_point()))}"

    @property
    def wrapper(self) -> list[str]:
        """The words that run a command in the cgroup, and with the mounts of cgroups that `ip netns exec` hides."""
        script = f'echo $$ > {self.directory}/cgroup.procs; exec "$@"'
        return ["nsenter", f"--mount=/proc/{os.getpid()}/ns/mnt", "sh", "-ec", script, "sh"]

    def start(self, hosts: TwoHosts, statement: str = IDLE, where: str | None = None) -> int:
        """Start a process that runs a Python statement and then waits. Return its PID."""
        script = f"import socket; {statement}; print('ready', flush=True); input()"
        process = hosts.start("ip", "netns", "exec", where or hosts.here, *self.wrapper, sys.executable, "-c", script)
        self.processes.append(process)
        assert hosts.line(process) == "ready"
        return process.pid

    def attach_program(self, attach_type: int = EGRESS) -> None:
        """Attach a program that accepts every packet. It ends with the cgroup."""
        instructions = ctypes.create_string_buffer(ACCEPT_EVERY_PACKET)
        license_name = ctypes.create_string_buffer(b"")
        load = struct.pack(
            "=IIQQ", BPF_PROG_TYPE_CGROUP_SKB, 2, ctypes.addressof(instructions), ctypes.addressof(license_name)
        )
        with contextlib.ExitStack() as cleanup:
            program_fd = syscalls.bpf(BPF_PROG_LOAD, ctypes.create_string_buffer(load))
            cleanup.callback(os.close, program_fd)
            cgroup_fd = os.open(self.directory, os.O_RDONLY)
            cleanup.callback(os.close, cgroup_fd)
            attach = struct.pack("=III", cgroup_fd, program_fd, attach_type)
            syscalls.bpf(BPF_PROG_ATTACH, ctypes.create_string_buffer(attach))

    def remove(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self.directory.rmdir()


@pytest.fixture
def own_cgroup() -> Path:
    """The directory of this process's cgroup."""
    ancestry = cgroups.cgroup_ancestry(cgroups.UNIFIED)
    require(bool(ancestry), "a mount of cgroup v2")
    return ancestry[0]


@pytest.fixture
def own_path(own_cgroup: Path) -> str:
    """The path of this process's cgroup."""
    return str(Path("/", own_cgroup.relative_to(str(cgroups.unified_mount_point()))))


@pytest.fixture
def unit(hosts: TwoHosts, own_cgroup: Path) -> Iterator[Unit]:
    """A cgroup without programs."""
    new_unit = Unit(own_cgroup / f"test-{uuid.uuid4().hex[:8]}")
    yield new_unit
    new_unit.remove()


@pytest.fixture
def child(unit: Unit) -> Iterator[Unit]:
    """A cgroup below `unit`."""
    new_unit = Unit(unit.directory / "child")
    yield new_unit
    new_unit.remove()


# ---- Rules


def test_ordinary_rules_are_accepted(hosts: TwoHosts) -> None:
    require_programs(*IPTABLES)
    hosts.run("nft", "-f", "-", text=ORDINARY_NFTABLES_RULES)
    for program in IPTABLES:
        hosts.run(f"{program}-restore", text=ORDINARY_IPTABLES_RULES)
    check_firewall(whole_pod(hosts))
    with pytest.raises(Refused, match="matches the caller's user"):
        check_firewall(all_programs(hosts))


def test_the_check_creates_no_table(hosts: TwoHosts) -> None:
    require_programs("iptables-legacy")
    hosts.run("iptables-legacy", "-t", "raw", "-A", "OUTPUT", "-j", "ACCEPT")
    list_tables = ("cat", "/proc/net/ip_tables_names", "/proc/net/ip6_tables_names")
    before = (hosts.look(), hosts.run(*list_tables))
    check_firewall(all_programs(hosts))
    assert (hosts.look(), hosts.run(*list_tables)) == before


@pytest.mark.parametrize("family", ["ip", "ip6", "inet", "arp", "bridge", "netdev"])
def test_a_rule_for_a_class_of_cgroup_v1_is_found_in_every_family(hosts: TwoHosts, family: str) -> None:
    hosts.run("nft", f"table {family} fence {{ chain out {{ meta mark 1 meta cgroup != 7 drop; }}; }}")
    assert inspect_firewall(all_programs(hosts)) == [SocketRule("nft", f"{family} fence", "out", CGROUP)]
    assert inspect_firewall(Client(netns.named_namespace(hosts.there))) == []


@pytest.mark.parametrize("rule", ["socket cgroupv2 level 1 @units accept", "socket cgroupv2 level 2 vmap @verdicts"])
def test_a_rule_for_cgroup_v2_is_found_unless_it_is_our_own(hosts: TwoHosts, rule: str) -> None:
    contents = f"set units {{ type cgroupsv2; }}; map verdicts {{ type cgroupsv2 : verdict; }}; chain out {{ {rule}; }}"
    for table in ("raftchaos_0123abcd", "fence"):
        hosts.run("nft", f"table inet {table} {{ {contents}; }}")
    assert inspect_firewall(all_programs(hosts)) == [SocketRule("nft", "inet fence", "out", CGROUP)]


@pytest.mark.parametrize("program", IPTABLES)
def test_the_matches_of_iptables_are_found_with_their_chains(hosts: TwoHosts, program: str) -> None:
    require_programs(program)
    hosts.run(f"{program}-restore", text=ORDINARY_IPTABLES_RULES)
    for rule in (
        "-t filter -A OUTPUT -p tcp --dport 5432 -m cgroup --cgroup 7 -j ACCEPT",
        "-t mangle -A POSTROUTING -m cgroup ! --path / -j ACCEPT",
        "-t nat -A ISTIO_OUTPUT -m comment --comment admins -m owner --gid-owner 4 --suppl-groups -j RETURN",
    ):
        hosts.run(program, *rule.split())
    assert set(inspect_firewall(whole_pod(hosts))) == {
        iptables_rule(program, "filter", "OUTPUT", CGROUP),
        iptables_rule(program, "mangle", "POSTROUTING", CGROUP),
        iptables_rule(program, "nat", "ISTIO_OUTPUT", GROUPS),
    }


@pytest.mark.parametrize("program", ["iptables-nft", "iptables-legacy"])
def test_the_last_of_many_rules_is_found_while_a_fault_is_renewed(hosts: TwoHosts, program: str) -> None:
    require_programs(program)
    rules = [f"-A OUTPUT -p tcp --dport {port} -j ACCEPT" for port in range(1, 5_000)]
    hosts.run(f"{program}-restore", text="\n".join(["*filter", *rules, "-A OUTPUT -m cgroup --cgroup 7", "COMMIT\n"]))
    builder = NftScriptBuilder("raftchaos_0123abcd", "fault")
    builder.add_live_set("fault", 60)
    hosts.run("nft", "-f", "-", text=builder.render())
    client = all_programs(hosts)
    is_done = threading.Event()

    def renew() -> None:
        while not is_done.is_set():
            assert not nftables.renew("raftchaos_0123abcd", ["fault"], 60)

    with ThreadPoolExecutor(1) as pool:
        renewals = pool.submit(netns.call_in, client.namespace, renew)
        try:
            findings = inspect_firewall(client)
        finally:
            is_done.set()
        renewals.result()
    assert findings == [iptables_rule(program, "filter", "OUTPUT", CGROUP)]


def test_a_refusal_names_the_table_and_the_chain(hosts: TwoHosts) -> None:
    hosts.run("nft", "table inet fence { chain out { meta cgroup 7 drop; }; }")
    with pytest.raises(Refused) as refusal:
        check_firewall(service(hosts))
    assert refusal.value.message_with_remedy == (
        "the calls of shop cannot be intercepted: a rule in the chain 'out' of the table 'inet fence' (nft) matches "
        "the caller's cgroup, which the proxy cannot keep; "
        "use a packet fault such as network_delay, which needs no interception"
    )


def test_rules_that_cannot_be_read_are_refused(hosts: TwoHosts) -> None:
    require_programs("setpriv")
    assert check_in_new_peer(hosts, []) == ""
    refusal = check_in_new_peer(hosts, ["setpriv", "--bounding-set", "-net_admin"])
    assert "the firewall's rules cannot be read" in refusal
    assert "CAP_NET_ADMIN" in refusal


# ---- BPF programs


@pytest.mark.parametrize("attach_type", [INGRESS, EGRESS])
def test_a_program_on_an_ancestor_of_the_services_cgroup_is_found(
    hosts: TwoHosts, unit: Unit, child: Unit, own_path: str, attach_type: int
) -> None:
    client = service(hosts, child.start(hosts))
    assert inspect_firewall(client) == []
    unit.attach_program(attach_type)
    assert inspect_firewall(client) == [CgroupFirewall(child.path, own_path)]
    with pytest.raises(Refused, match=f"filters the packets of the cgroup '{child.path}'"):
        check_firewall(client)


def test_the_program_of_another_service_or_namespace_does_not_count(hosts: TwoHosts, unit: Unit, child: Unit) -> None:
    child.attach_program()
    child.start(hosts, LISTEN, where=hosts.there)
    assert inspect_firewall(whole_pod(hosts)) == []
    child.start(hosts, LISTEN)
    assert inspect_firewall(service(hosts, unit.start(hosts))) == []


def test_every_process_of_a_pod_counts(hosts: TwoHosts, unit: Unit, own_path: str) -> None:
    unit.attach_program()
    unit.start(hosts)
    assert inspect_firewall(whole_pod(hosts)) == [CgroupFirewall(unit.path, own_path)]


@pytest.mark.parametrize("statement", [LISTEN, CONNECT], ids=["listener", "connection"])
def test_among_all_programs_only_those_with_a_tcp_socket_count(
    hosts: TwoHosts, unit: Unit, own_path: str, statement: str
) -> None:
    unit.attach_program()
    unit.start(hosts, "sock = socket.socket(socket.AF_UNIX)")
    assert inspect_firewall(all_programs(hosts)) == []
    unit.start(hosts, statement)
    assert inspect_firewall(all_programs(hosts)) == [CgroupFirewall(unit.path, own_path)]


def test_a_program_that_also_filters_the_peer_is_accepted(hosts: TwoHosts, unit: Unit, child: Unit) -> None:
    unit.attach_program()
    assert check_in_new_peer(hosts, unit.wrapper, child.start(hosts)) == ""


def test_a_program_that_filters_only_the_peer_is_refused(hosts: TwoHosts, unit: Unit, child: Unit) -> None:
    child.attach_program()
    refusal = check_in_new_peer(hosts, child.wrapper, unit.start(hosts))
    assert f"the cgroup '{child.path}' but not those of '{unit.path}'" in refusal


def test_a_peer_in_a_cgroup_namespace_finds_the_cgroups_outside_it(hosts: TwoHosts, unit: Unit, child: Unit) -> None:
    require_programs("unshare")
    in_container = [*child.wrapper, "unshare", "--cgroup"]
    pid = unit.start(hosts)
    assert check_in_new_peer(hosts, in_container, pid) == ""
    child.attach_program()
    assert "the cgroup '/' but not those of '/..'" in check_in_new_peer(hosts, in_container, pid)


def test_a_process_that_has_exited_does_not_count(hosts: TwoHosts, unit: Unit) -> None:
    unit.attach_program()
    pid = unit.start(hosts)
    unit.processes[0].kill()
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    assert inspect_firewall(service(hosts, pid)) == []


def test_a_cgroup_that_cannot_be_read_is_refused(hosts: TwoHosts, unit: Unit) -> None:
    # `ip netns exec` hides the mounts of cgroups, and those of init need this capability.
    require_programs("setpriv")
    refusal = check_in_new_peer(hosts, ["setpriv", "--bounding-set", "-sys_ptrace"], unit.start(hosts))
    assert f"the BPF programs of the cgroup '{unit.path}' cannot be compared" in refusal
