"""Refuses a redirect under which the host's firewall would change its meaning. All calls block.

The proxy connects from the client's namespace and address, with its user and primary group. It has neither the client's
cgroups, nor its supplementary groups, nor a mark that it sets. A firewall that looks at those could admit a call that
it refuses without the redirect, or refuse one that it admits. Rules are not evaluated: any such match counts.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, assert_never

from raftchaos.common.errors import Refused
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import CommandError
from raftchaos.faults.netstack.sock_diag import TcpSocket
from raftchaos.faults.redirect.cgroup_firewalls import CgroupFirewall, UnreadableCgroup, find_cgroup_firewalls
from raftchaos.faults.redirect.firewall_rules import SocketProperty, SocketRule, find_legacy_rules, find_nftables_rules
from raftchaos.faults.traffic import Client

_PROPERTY_NAMES: Final = {
    SocketProperty.CGROUP: "cgroup",
    SocketProperty.SUPPLEMENTARY_GROUPS: "supplementary groups",
    SocketProperty.MARK: "socket mark",
    SocketProperty.USER: "user, in a user namespace of its own",
}
_USE_PACKET_FAULT: Final = "use a packet fault such as network_delay, which needs no interception"
_NAME_SERVICE: Final = f"select one program with `service`, or {_USE_PACKET_FAULT}"


@dataclass(frozen=True, slots=True)
class UnreadableFirewall:
    """A firewall that could not be read, and may therefore have any rule."""

    error: str


@dataclass(frozen=True, slots=True)
class MarkedSocket:
    """A connection on which the client has set a firewall mark, which rules and routes may depend on."""

    mark: int


Finding = SocketRule | MarkedSocket | CgroupFirewall | UnreadableCgroup | UnreadableFirewall


def check_firewall(client: Client, connections: Sequence[TcpSocket] = ()) -> None:
    """Check that no firewall in the client's namespace could tell the proxy's connections from the client's.

    Args:
        connections: The client's open connections to the selected servers.

    Raises:
        Refused: A firewall could, or its rules cannot be read.
        NamespaceGoneError: The client's namespace no longer exists.
    """
    if findings := inspect_firewall(client, connections):
        raise _refusal(findings[0], client)


def inspect_firewall(client: Client, connections: Sequence[TcpSocket] = ()) -> list[Finding]:
    """Return all reasons for which `check_firewall` refuses a client. Raises `NamespaceGoneError`."""
    findings: list[Finding] = [MarkedSocket(connection.mark) for connection in connections if connection.mark]
    try:
        rules = netns.call_in(client.namespace, find_nftables_rules)
        rules += netns.call_in(client.namespace, find_legacy_rules)
        # A rule for users may block the way to the proxy, which can be tried only for users who are known.
        keeps_user = not client.is_whole_host and netns.shares_user_namespace(client.namespace)
        findings += [rule for rule in rules if not (keeps_user and rule.matches is SocketProperty.USER)]
        findings += find_cgroup_firewalls(client)
    except (CommandError, OSError) as error:
        findings.append(UnreadableFirewall(str(error)))
    return findings


def _refusal(finding: Finding, client: Client) -> Refused:
    callers = client.namespace.pod or client.name or "all programs"
    hint = _USE_PACKET_FAULT
    match finding:
        case SocketRule(matches=SocketProperty.USER) if client.is_whole_host:
            problem = (
                f"a rule in the chain {finding.chain!r} of the table {finding.table!r} ({finding.firewall}) matches "
                "the caller's user, and may block the way to the proxy for some of them"
            )
            hint = _NAME_SERVICE
        case SocketRule():
            problem = (
                f"a rule in the chain {finding.chain!r} of the table {finding.table!r} ({finding.firewall}) matches "
                f"the caller's {_PROPERTY_NAMES[finding.matches]}, which the proxy cannot keep"
            )
        case MarkedSocket():
            problem = f"they have the firewall mark {finding.mark:#x}, which the proxy cannot keep"
        case CgroupFirewall():
            problem = (
                f"a BPF program, such as that of systemd's IPAddressDeny=, filters the packets of the cgroup "
                f"{finding.filtered_cgroup!r} but not those of {finding.other_cgroup!r}, so it would treat the proxy "
                "and the caller differently"
            )
            if client.is_whole_host:
                hint = _NAME_SERVICE
        case UnreadableCgroup():
            problem = (
                f"the BPF programs of the cgroup {finding.cgroup!r} cannot be compared with the proxy's "
                f"({finding.error}), so a firewall might treat the proxy and the caller differently"
            )
            hint = f"start the peer as root and with the host's cgroups visible, or {_USE_PACKET_FAULT}"
        case UnreadableFirewall():
            problem = (
                f"the firewall's rules cannot be read ({finding.error}), "
                "so they might treat the proxy and the caller differently"
            )
            hint = f"start the peer as root if it lacks a permission, or {_USE_PACKET_FAULT}"
        case _:
            assert_never(finding)
    return Refused(f"the calls of {callers} cannot be intercepted: {problem}", hint=hint)
