"""Tests of nftables and tc rules, the self-isolation check and name lookups. None of them needs the kernel."""

import ipaddress
import socket
import threading
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.faults.netstack import netns, tc
from raftchaos.faults.network import self_isolation_check
from raftchaos.faults.rules.ruleset import (
    PacketAction,
    PacketMatch,
    RuleSpec,
    classifying_statements,
    drop_action,
    effect_from_counters,
    format_comment,
    injection_name,
    merge_port_ranges,
    needs_renewal,
    parse_comment,
    reject_action,
    render_host_sets,
    render_rules,
    table_name,
)
from raftchaos.faults.selection import host_resolver
from raftchaos.faults.selection.host_resolver import resolve_names_blocking

EPHEMERAL = (32_768, 60_999)
CLUSTER = [(ipaddress.ip_address("192.0.2.7"), 7480), (ipaddress.ip_address("2001:db8::7"), 7481)]
LEASE_GUARD = "meta nfproto != @u.live accept"
SINGLE_HOST = (ipaddress.ip_network("198.51.100.7"),)


def render_ruleset(traffic: PacketMatch, action: PacketAction | None = None) -> str:
    """Render the rules of an injection `u` in the table `t`. The default action is a partition."""
    return render_rules(RuleSpec("t", "u", "partition r#0", traffic, action or drop_action(100)), 2.9876)


def chain_rules(traffic: PacketMatch, chain: str) -> list[str]:
    """Return the rules of one chain for a partition of the given traffic."""
    prefix = f"add rule inet t u.{chain} "
    return [line.removeprefix(prefix) for line in render_ruleset(traffic).splitlines() if line.startswith(prefix)]


def test_rules_live_as_long_as_the_lease() -> None:
    lines = render_ruleset(PacketMatch(ports=((80, 80),))).splitlines()
    assert "add element inet t u.live { ipv4 timeout 2987ms, ipv6 timeout 2987ms }" in lines
    hooked = {line.split()[4].removeprefix("u.") for line in lines if " hook " in line} - {"swallow"}
    assert len(hooked) == 4
    assert {chain_rules(PacketMatch(ports=((80, 80),)), chain)[0] for chain in hooked} == {LEASE_GUARD}


def test_existing_sets_and_chains_are_flushed() -> None:
    lines = render_ruleset(PacketMatch(hosts=(*SINGLE_HOST, *SINGLE_HOST))).splitlines()
    for line in (line for line in lines if line.startswith(("add set", "add chain"))):
        assert " ".join(["flush", *line.split()[1:5]]) == lines[lines.index(line) + 1]


def test_lease_ends_in_the_same_second_are_renewed_at_the_same_time() -> None:
    ends = [number / 2 for number in range(200, 220)]
    renewals = {first: next(end for end in ends if needs_renewal(first, end)) for first in (100.1, 100.6, 100.9)}
    assert set(renewals.values()) == {101.0}
    assert not needs_renewal(101.0, 101.5)


def test_remote_and_local_ports_are_matched() -> None:
    remote = PacketMatch(ports=((80, 80), (90, 99), (95, 120)))
    assert chain_rules(remote, "output") == [
        LEASE_GUARD,
        "meta l4proto != @with_ports accept",
        'oifname != "lo" th dport @u.ports counter name u.outgoing meta mark set 1918985844 notrack goto away',
    ]
    assert chain_rules(remote, "input") == [
        LEASE_GUARD,
        "meta l4proto != @with_ports accept",
        'iifname != "lo" th sport @u.ports counter name u.incoming drop',
    ]
    assert "add element inet t u.ports { 80, 90-120 }" in render_ruleset(remote)
    local = PacketMatch(local_ports=((80, 80),), protocol="tcp", interface="eth0")
    assert chain_rules(local, "output") == [
        LEASE_GUARD,
        'oifname "eth0" meta l4proto tcp th sport 80 counter name u.outgoing '
        "meta mark set 1918985844 notrack goto away",
    ]
    assert chain_rules(local, "forward_in") == [
        LEASE_GUARD,
        'iifname "eth0" meta l4proto tcp th dport 80 counter name u.incoming drop',
    ]


def test_hosts_have_a_rule_for_each_family_and_may_be_on_loopback() -> None:
    networks = (ipaddress.ip_network("10.0.0.0/8"), ipaddress.ip_network("fd00::/8"))
    traffic = PacketMatch(hosts=networks, protocol="icmp")
    assert chain_rules(traffic, "input") == [
        LEASE_GUARD,
        "meta l4proto != @any_icmp accept",
        "ip saddr @u.hosts4 counter name u.incoming drop",
        "ip6 saddr @u.hosts6 counter name u.incoming drop",
    ]
    assert "add element inet t u.hosts4 { 10.0.0.0/8 }" in render_ruleset(traffic).splitlines()
    assert render_host_sets("t", "u", networks[:1]).splitlines() == [
        "add table inet t",
        "add set inet t u.hosts4 { type ipv4_addr; flags interval; auto-merge; }",
        "flush set inet t u.hosts4",
        "add element inet t u.hosts4 { 10.0.0.0/8 }",
        "add set inet t u.hosts6 { type ipv6_addr; flags interval; auto-merge; }",
        "flush set inet t u.hosts6",
    ]


def test_a_single_address_needs_no_set_unless_it_comes_from_a_host_name() -> None:
    _, rule = chain_rules(PacketMatch(hosts=SINGLE_HOST), "input")
    assert rule == "ip saddr 198.51.100.7 counter name u.incoming drop"
    assert len(chain_rules(PacketMatch(hosts=SINGLE_HOST, has_host_names=True), "input")[1:]) == 2


def test_a_one_way_fault_has_no_chains_for_the_other_direction() -> None:
    text = render_ruleset(PacketMatch(ports=((1, 1),), incoming=False))
    assert "hook output" in text
    assert "hook input" not in text


def test_outgoing_packets_are_dropped_without_an_error_for_the_sender() -> None:
    lines = render_ruleset(PacketMatch(ports=((1, 1),)), drop_action(12.5)).splitlines()
    assert "add chain inet t u.output { type route hook output priority -300; policy accept; }" in lines
    loss_match = "numgen random mod 1000000 < 125000 counter name u.outgoing"
    assert f"add rule inet t u.do_outgoing {loss_match} drop" in lines, "forwarded"
    assert f"add rule inet t u.do_own {loss_match} meta mark set 1918985844 notrack goto away" in lines
    assert sum(line.endswith(" counter name u.passed") for line in lines) == 3


def test_resets_are_not_answered() -> None:
    assert reject_action("tcpReset").outgoing == (
        "meta l4proto tcp tcp flags & rst == 0 counter name outgoing reject with tcp reset",
    )
    assert reject_action("closed", 50).incoming[1] == (
        "meta l4proto udp numgen random mod 1000000 < 500000 counter name incoming "
        "reject with icmpx type port-unreachable"
    )


def test_names_differ_between_peers_and_between_injections() -> None:
    names = {injection_name("partition", key, target) for key in "cd" for target in "ef"}
    assert len(names) == 4
    assert table_name("a") != table_name("b")
    assert table_name("a").startswith("raftchaos_")


def test_a_comment_is_one_quoted_string() -> None:
    comment = format_comment('task/1/"a step" ä' + "ü" * 200, "partition")
    assert '"' not in comment
    assert len(comment.encode()) <= 120


def test_a_comment_holds_the_fault_and_the_key() -> None:
    assert parse_comment(format_comment("task/1/0/here/1#0", "partition")) == ("partition", "task/1/0/here/1#0")
    assert parse_comment("") == ("", "")


def test_counters_are_the_effect() -> None:
    counters = {"incoming": (2, 120), "outgoing": (3, 180), "passed": (7, 1), "dropped": (0, 0)}
    assert effect_from_counters(counters) == {
        "affected": 5,
        "packets_in": 2,
        "packets_out": 3,
        "bytes": 300,
        "passed": 7,
    }
    assert effect_from_counters({}) == {"affected": 0}


def test_port_ranges_are_merged() -> None:
    assert merge_port_ranges(((5, 9), (1, 3), (4, 4), (8, 12), (20, 20))) == ((1, 12), (20, 20))


# ---- queues


def test_a_packet_that_is_both_limited_and_delayed_gets_the_combined_class() -> None:
    assert tc.class_transitions("9abc:", tc.LIMIT) == [("9abc:20", "9abc:30"), ("", "9abc:10")]
    assert classifying_statements(tc.class_transitions("9abc:", tc.DELAY)) == (
        "counter name outgoing",
        "meta priority 9abc:10 meta priority set 9abc:30 accept",
        "meta priority set 9abc:20 accept",
    )


def test_two_peers_have_two_handles() -> None:
    handles = {tc.handle_of(f"/var/lib/raftchaos/{number}") for number in range(20)}
    assert len(handles) > 15
    assert all(0x8000 <= int(handle.removesuffix(":"), 16) < 0xFFFF for handle in handles)


# ---- the self-isolation check


@pytest.mark.parametrize(
    "traffic",
    [
        PacketMatch(ports=((7000, 8000),)),
        PacketMatch(local_ports=((7481, 7481),)),
        PacketMatch(hosts=(ipaddress.ip_network("0.0.0.0/0"),), ports=((7480, 7480),)),
        PacketMatch(hosts=(ipaddress.ip_network("192.0.2.7"),), ports=(EPHEMERAL,)),
        PacketMatch(interface="eth0", ports=((7480, 7480),)),
    ],
)
def test_traffic_of_the_peers_own_cluster_is_refused(traffic: PacketMatch) -> None:
    with pytest.raises(Refused, match="cut this peer off from its own cluster") as refused:
        self_isolation_check.check_packet_match(traffic, own=True, cluster=CLUSTER, ephemeral=EPHEMERAL)
    assert "disableSafeguards: [selfHarm]" in refused.value.hint
    self_isolation_check.check_packet_match(traffic, own=False, cluster=CLUSTER, ephemeral=EPHEMERAL)


@pytest.mark.parametrize(
    "traffic",
    [
        PacketMatch(),
        PacketMatch(hosts=(ipaddress.ip_network("192.0.2.0/24"),)),
        PacketMatch(hosts=SINGLE_HOST),
        PacketMatch(hosts=(ipaddress.ip_network("192.0.2.0/24"),), ports=((5432, 5432),)),
        PacketMatch(hosts=(ipaddress.ip_network("192.0.2.0/24"),), protocol="udp"),
        PacketMatch(ports=((80, 80), (50_051, 50_051))),
        PacketMatch(local_ports=((8080, 8080),)),
        PacketMatch(interface="lo", ports=((7480, 7480),)),
        PacketMatch(hosts=(ipaddress.ip_network("127.0.0.1"),), ports=((5432, 5432),)),
    ],
)
def test_other_traffic_is_allowed(traffic: PacketMatch) -> None:
    self_isolation_check.check_packet_match(traffic, own=True, cluster=CLUSTER, ephemeral=EPHEMERAL)


@pytest.mark.parametrize("text", ["127.0.0.0/8", "127.0.0.53", "::1", "::/0"])
def test_loopback_is_not_cut_off(text: str) -> None:
    with pytest.raises(Refused, match="loopback"):
        self_isolation_check.check_packet_match(
            PacketMatch(hosts=(ipaddress.ip_network(text),)), own=True, cluster=[], ephemeral=EPHEMERAL
        )


def test_cluster_ports_are_protected_on_loopback_too() -> None:
    addresses, host_names = self_isolation_check.split_cluster_addresses(
        ["192.0.2.7:7480", "[2001:db8::7]:7481", "node-2.test:7482"]
    )
    assert host_names == [("node-2.test", 7482)]
    assert (ipaddress.ip_address("2001:db8::7"), 7481) in addresses
    loopback = PacketMatch(hosts=(ipaddress.ip_network("127.0.0.1"),), ports=((7482, 7482),))
    with pytest.raises(Refused, match="own cluster"):
        self_isolation_check.check_packet_match(loopback, own=True, cluster=addresses, ephemeral=EPHEMERAL)


# ---- names


def test_a_hanging_name_lookup_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """A run cannot be cancelled while it waits for the resolver."""
    release = threading.Event()
    lookups = []
    monkeypatch.setattr(socket, "getaddrinfo", lambda *name, **_: lookups.append(name) or (release.wait(30) and []))
    monkeypatch.setattr("raftchaos.faults.selection.host_resolver.HOST_LOOKUP_TIMEOUT", 0.05)
    try:
        with pytest.raises(NotFound, match=r"db\.test cannot be resolved: the lookup timed out"):
            resolve_names_blocking(["db.test"] * 60)
    finally:
        release.set()
    host_resolver._RESOLVER_POOL.submit(int).result()
    assert len(lookups) <= limits.MAX_TARGET_LOOKUPS, "the next caller does not wait for the remaining lookups"


def test_a_stale_namespace_name_is_detected_before_injection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(netns, "NAMED_NAMESPACES_DIR", str(tmp_path))
    (tmp_path / "stale").touch()  # This is how `ip netns add` in another mount namespace appears here.
    with pytest.raises(netns.NamespaceGoneError, match="stale appears to this process as an empty file"):
        netns.named_namespace("stale")
