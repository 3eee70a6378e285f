"""The messages about redirects, which send the connections of running programs to a transparent proxy."""

from raftchaos.common.records.record import Record
from raftchaos.proxy.spec.proxy_spec import ProxySpec


class CallerMaps(Record, frozen=True, forbid_unknown_fields=False):
    """The nftables maps that lead from the ports and the source address of a connection to its user and group."""

    table: str
    name_by_ip_version: dict[int, str]


class RedirectSpec(Record, frozen=True, forbid_unknown_fields=False):
    """A redirect, which is known by the name of its proxy."""

    proxy: ProxySpec
    callers: CallerMaps | None = None
    """The maps in the NAT table of an outbound redirect, or None for the inbound connections of a pod."""


class RedirectRules(Record, frozen=True, forbid_unknown_fields=False):
    """The description that accompanies the netlink socket which owns the rules of a redirect."""

    proxy: str
    renewal: bytes
    """The nftables transaction that extends the rules by the length of a lease. The kernel replies only on failure."""


class DrainRequest(Record, frozen=True, forbid_unknown_fields=False):
    """A request to switch off a fault on a redirect, and to close the idle connections if no other fault is on."""

    key: str
    needs_long_pause: bool
    """Whether a connection counts as idle only after a longer pause, because calls tend to come in bursts."""
