"""The messages about *redirects*, which send the outbound connections of running programs to a transparent proxy."""

from __future__ import annotations

from raftchaos.common.records.record import Record
from raftchaos.proxy.spec.proxy_spec import ProxySpec


class RedirectSpec(Record, frozen=True, forbid_unknown_fields=False):
    """A redirect, which is known by the name of its proxy."""

    proxy: ProxySpec
    client: str
    """The redirected programs, in the user's words."""
    destination: str
    """What they call, in the user's words."""
    is_http: bool
    """Whether the calls are known to be HTTP, so that even an encrypted connection holds no transaction."""


class RedirectedCalls(Record, frozen=True, forbid_unknown_fields=False):
    """What the rules of a redirect select. The proxy process remembers it for as long as it relays those calls."""

    namespace: int
    """The inode of the clients' network namespace."""
    service: str | None
    """The full name of the calling service, or None for all programs."""
    destinations: tuple[tuple[str, int], ...]
    """The IP addresses and ports that the clients dial."""


class RedirectRules(Record, frozen=True, forbid_unknown_fields=False):
    """The description that accompanies the netlink socket which owns the rules of a redirect."""

    proxy: str
    renewal: bytes
    """The nftables transaction that extends the rules by the length of a lease. The kernel replies only on failure."""
    calls: RedirectedCalls


class RedirectStatus(Record, frozen=True, forbid_unknown_fields=False):
    """A redirect that is active, or that has ended and may still relay connections."""

    client: str
    destination: str
    has_ended: bool
    connections: int
    calls: RedirectedCalls | None = None
    """What the latest rules selected, or None if there were none yet."""
