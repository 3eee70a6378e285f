"""The configuration file of the service: which addresses a new peer gets, and how they enter the file."""

import contextlib
import ipaddress
import socket
from collections.abc import Mapping, Sequence
from typing import Any, Final

import psutil
import yaml

from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.common.network.address import DEFAULT_API, format_address, is_loopback, is_wildcard, parse_address
from raftchaos.node.config import DEFAULT_RAFT_LISTEN, default_name, parse_config
from raftchaos.peer.system_service.unit import CONFIG_FILE

_DEFAULT_ROUTE_DESTINATIONS: Final = ("203.0.113.1:1", "[2001:db8::1]:1")
"""Addresses that are reserved for documentation (RFC 5737 and 3849), so that only a default route leads to them."""


def complete_settings(config: Mapping[str, Any], options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a new peer: the options, then the existing configuration, then what is chosen here.

    The name is always set, so that it survives a change of the host name. Only `options` say whether the peer joins.

    Raises:
        UsageError: No address to advertise is given, and the host has no obvious one.
    """
    settings = {key: value for key, value in config.items() if key != "join"} | dict(options)
    settings.setdefault("name", default_name())
    if "advertise" not in settings:
        listen_host = parse_address(settings["listen"], what="listen")[0] if "listen" in settings else None
        if listen_host is None or is_wildcard(listen_host):
            settings["advertise"] = own_address(settings.get("join", ()))
        else:
            settings["advertise"] = listen_host
    all_interfaces = "::" if ":" in settings["advertise"] else "0.0.0.0"
    for key, default in (("listen", DEFAULT_API), ("raft-listen", DEFAULT_RAFT_LISTEN)):
        settings.setdefault(key, format_address(all_interfaces, parse_address(default)[1]))
    return settings


def own_address(peer_addresses: Sequence[str]) -> str:
    """Return the IP address from which this host reaches these peers, or else that of its default route.

    A host that has neither route must have a single address. Otherwise, this raises `UsageError`.
    """
    for destination in (*peer_addresses, *_DEFAULT_ROUTE_DESTINATIONS):
        if source := _source_address(destination):
            return source
    candidates = _interface_addresses()
    if len(candidates) != 1:
        found = f"the addresses {', '.join(candidates)}" if candidates else "no address"
        raise UsageError(
            f"found no default route and {found} on this host, expected one address",
            hint="add --advertise HOST: the name or address at which other peers reach this host",
        )
    return candidates[0]


def _source_address(destination: str) -> str | None:
    """Return the address from which the kernel would send to `HOST:PORT`, unless that is a loopback address."""
    host, port = parse_address(destination, what="the address of a peer")
    try:
        records = socket.getaddrinfo(host.encode(), port, type=socket.SOCK_DGRAM)
    except OSError:  # The peer reports this when it tries to join.
        return None
    for family, kind, _, _, socket_address in records:
        # Connecting a UDP socket selects a route, and sends nothing. It fails if there is no route.
        with contextlib.suppress(OSError), socket.socket(family, kind) as probe:
            probe.connect(socket_address)
            source: str = probe.getsockname()[0]
            if _is_reachable_by_others(source):
                return source
    return None


def _interface_addresses() -> list[str]:
    return [
        address.address
        for addresses in psutil.net_if_addrs().values()
        for address in addresses
        if address.family in (socket.AF_INET, socket.AF_INET6) and _is_reachable_by_others(address.address)
    ]


def _is_reachable_by_others(ip: str) -> bool:
    return not is_loopback(ip) and not ipaddress.ip_address(ip).is_link_local


def config_text(old_text: str, settings: Mapping[str, Any]) -> str:
    """Return a configuration file with these settings. If they only add to the old file, its comments are kept."""
    old_settings = parse_config(old_text, CONFIG_FILE)
    additions = {key: value for key, value in settings.items() if key not in old_settings}
    extended_text = "".join(f"{line}\n" for line in old_text.splitlines())
    if additions:
        extended_text += yaml.safe_dump(additions, sort_keys=False)
    with contextlib.suppress(InvalidDocument):  # Nothing can be appended to a file in the style of JSON.
        if parse_config(extended_text, CONFIG_FILE) == settings:
            return extended_text
    return yaml.safe_dump(dict(settings), sort_keys=False)
