"""The fault dns_failure: names cannot be looked up. Its parameters are in `model.faults.dns_failure`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.faults.base import Host
from raftchaos.faults.network import guard
from raftchaos.faults.network.fault import RulesFault
from raftchaos.faults.network.rules import Deed, Traffic, dropping, rejecting
from raftchaos.model.faults.dns_failure import FAULT, DnsFailureParameters

PORTS: Final = ((53, 53), (853, 853))
"""DNS (RFC 1035) and DNS over TLS (RFC 7858)."""
_HOSTS_FILE: Final = Path("/etc/hosts")


class DnsFailure(RulesFault[DnsFailureParameters]):
    """The target is `network:<namespace, interface, servers>`."""

    def traffic(self, wanted: DnsFailureParameters, interface: str) -> Traffic:
        """For a timeout, incoming answers are dropped: the sender would notice a dropped question, and not wait as long
        as for an answer lost in the network. To refuse, outgoing questions are rejected."""
        silent = wanted.mode == "timeout"
        return Traffic(interface, ports=PORTS, incoming=silent, outgoing=not silent, loopback=True)

    def deed(self, wanted: DnsFailureParameters) -> Deed:
        """Silence, or a closed port."""
        return dropping(wanted.percent) if wanted.mode == "timeout" else rejecting("closed", wanted.percent)

    def look_at_net(
        self, wanted: DnsFailureParameters, traffic: Traffic, own: bool, cluster: Sequence[tuple[guard.Address, int]]
    ) -> None:
        """Also refuses if this peer would not find other peers by name any more."""
        super().look_at_net(wanted, traffic, own, cluster)
        _, named = guard.split_cluster(self._host.cluster_addresses())
        in_file = _HOSTS_FILE.read_text().split() if _HOSTS_FILE.exists() else []
        if own:
            guard.check_names({name for name, _ in named} - set(in_file))


def make(host: Host) -> DnsFailure:
    """The fault, done by nftables."""
    return DnsFailure(FAULT, DnsFailureParameters, host)
