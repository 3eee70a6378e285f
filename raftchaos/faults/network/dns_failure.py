"""The `dns_failure` fault, which makes DNS lookups time out or fail.

Its parameters are defined in `raftchaos.faults.catalog.dns_failure`.
"""

from collections.abc import Sequence
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from raftchaos.common.errors import NotFound
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.dns_failure import FAULT, DnsFailureParameters
from raftchaos.faults.discovery import service_dns
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.rule_names import KEYWORD_BY_IP_VERSION
from raftchaos.faults.network import self_isolation_check
from raftchaos.faults.network.nft_fault import NetworkInjection, NftFault
from raftchaos.faults.rules import payload_match
from raftchaos.faults.rules.ruleset import PacketAction, PacketMatch, RuleSpec, drop_action, reject_action
from raftchaos.faults.selection.target_resolver import target_name
from raftchaos.faults.selection.wording import describe_client
from raftchaos.faults.target_cache import TargetCache
from raftchaos.faults.traffic import Selection, Traffic

DNS_PORTS: Final = ((53, 53), (853, 853))
"""The port ranges, as (first, last), of DNS (RFC 1035) and DNS over TLS (RFC 7858)."""
_HOSTS_FILE: Final = Path("/etc/hosts")


class DnsFailure(NftFault[DnsFailureParameters]):
    """A fault that blocks DNS traffic.

    A target's name starts with `network:` and identifies the network namespace, the interface and the DNS servers.
    """

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, DnsFailureParameters, host)
        self._first_servers: TargetCache[str] = TargetCache()
        """The condition for the packets to the first name server of each target."""

    def packet_match(self, parameters: DnsFailureParameters, interface: str | None) -> PacketMatch:
        """Match either the incoming responses or the outgoing queries.

        To cause a timeout, the fault drops responses rather than queries. If a query were dropped locally, its sender
        would notice at once and would give up without waiting. Only a query shows which program it belongs to, so those
        of a single service are led astray instead.
        """
        drops_responses = parameters.mode == "timeout" and parameters.service is None
        questions = []
        for name in parameters.names or ():
            conditions = payload_match.dns_question(name)
            questions += conditions["udp"] + conditions["tcp"]
        return PacketMatch(
            interface,
            ports=DNS_PORTS,
            incoming=drops_responses,
            outgoing=not drops_responses,
            loopback=True,
            payloads=tuple(questions),
        )

    def packet_action(self, parameters: DnsFailureParameters) -> PacketAction:
        """Drop the packets if the mode is `timeout`. Otherwise, reject them as a closed port would."""
        return (
            drop_action(parameters.percent)
            if parameters.mode == "timeout"
            else reject_action("closed", parameters.percent)
        )

    def narrow_traffic(
        self, parameters: DnsFailureParameters, node: NodeContext, target: str, selection: Selection, traffic: Traffic
    ) -> tuple[Selection, Traffic]:
        """Find the first name server, if only that is to fail. Raises `NotFound` unless the client has another."""
        if parameters.only_first_server:
            client = traffic.client
            pid = service_dns.choose_process(client.pids or netns.list_processes(client.namespace))
            servers = [] if pid is None else service_dns.read_name_servers(pid)
            if len(servers) <= 1:
                raise NotFound(f"{selection.service} has no second name server in its /etc/resolv.conf")
            first = ip_address(servers[0].packed)  # A scope ID may be any text, and must not reach the rules.
            self._first_servers[target] = f"{KEYWORD_BY_IP_VERSION[first.version]} daddr {first}"
        return selection, traffic

    async def install(self, injection: NetworkInjection, parameters: DnsFailureParameters, rule_spec: RuleSpec) -> None:
        """Install the rules, for the first name server alone if the parameters say so."""
        if parameters.only_first_server:
            target = target_name("network", injection.original_location.namespace, parameters, None)
            packet_match = replace(rule_spec.packet_match, payloads=(self._first_servers[target],))
            rule_spec = replace(rule_spec, packet_match=packet_match)
        await super().install(injection, parameters, rule_spec)

    def describe_selected(self, selection: Selection, traffic: Traffic) -> str:
        """Return a phrase for the lookups of the selected service."""
        return f"the lookups of {describe_client(selection, traffic.client)}"

    def check_self_isolation(
        self,
        parameters: DnsFailureParameters,
        packet_match: PacketMatch,
        is_own_namespace: bool,
        cluster: Sequence[tuple[self_isolation_check.Address, int]],
    ) -> None:
        """Refuse the fault if it would cut this peer off from the other peers of its cluster.

        In addition to the base class's check, this refuses the fault if the peer needs DNS to resolve their names.
        """
        super().check_self_isolation(parameters, packet_match, is_own_namespace, cluster)
        _, named_endpoints = self_isolation_check.split_cluster_addresses(self._host.cluster_addresses())
        static_names = _HOSTS_FILE.read_text().split() if _HOSTS_FILE.exists() else []
        peer_names = {name for name, _ in named_endpoints} - set(static_names)
        if is_own_namespace:
            self_isolation_check.check_peer_names(name for name in peer_names if _may_block(parameters.names, name))


def _may_block(failing_names: Sequence[str] | None, name: str) -> bool:
    """Return whether `name` is among the failing names, with or without a search domain. None stands for all names."""
    prefix = f"{name.lower().removesuffix('.')}."
    return failing_names is None or any(f"{failing.lower()}.".startswith(prefix) for failing in failing_names)


def make(host: Host) -> DnsFailure:
    """Create the fault."""
    return DnsFailure(host)
