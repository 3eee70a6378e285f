"""Parses the proxies that toxiproxy's clients define, and reads their addresses as toxiproxy does."""

import contextlib
import socket
from dataclasses import dataclass
from typing import Any

from raftchaos.api.toxiproxy.errors import (
    Json,
    bad_body,
    bool_field,
    format_value,
    missing_field,
    object_fields,
    string_field,
)
from raftchaos.common import limits
from raftchaos.common.network.address import is_ip_address, parse_address

_WILDCARD_HOSTS = frozenset({"::", "0.0.0.0"})


@dataclass(frozen=True, slots=True)
class ProxyDefinition:
    """A proxy as a client has defined it."""

    name: str
    listen: str
    upstream: str
    enabled: bool


def proxy_entries(value: Any) -> list[Any]:
    """Return the entries of a JSON list of proxies. Raise UsageError if the value is not a list, or is too long."""
    if not isinstance(value, list) or len(value) > limits.MAX_PROXIES:
        raise bad_body(f"expected a list of at most {limits.MAX_PROXIES} proxies")
    return value


def parse_proxies(body: Any) -> list[ProxyDefinition]:
    """Return the proxies in the body of `POST /populate`. Raise UsageError if the body is invalid."""
    return [
        parse_proxy(object_fields(entry, f"proxy {number}"), f" at proxy {number}")
        for number, entry in enumerate(proxy_entries(body), 1)
    ]


def parse_proxy(fields: Json, location: str = "") -> ProxyDefinition:
    """Return the proxy that the fields define. Raise UsageError, with `location` after the field's name, if invalid."""
    for field_name in ("name", "upstream"):
        if not string_field(fields, field_name):
            raise missing_field(f"{field_name}{location}")
    if not fields["name"].isprintable():
        raise bad_body(f"name{location} is {format_value(fields['name'])}, expected printable characters")
    return ProxyDefinition(
        fields["name"], string_field(fields, "listen"), fields["upstream"], bool_field(fields, "enabled", True)
    )


def listen_address(listen: str) -> str:
    """Return the address to bind. A missing host or `0.0.0.0` means all IPv4 and IPv6 addresses, as in toxiproxy."""
    listen = _with_numeric_port(listen)
    host, colon, port = listen.rpartition(":")
    has_wildcard_host = host in ("", "0.0.0.0")
    is_single_word = bool(listen) and not colon  # Such an address is invalid, and is rejected later.
    return f"[::]:{port or 0}" if has_wildcard_host and not is_single_word else listen


def upstream_address(upstream: str) -> str:
    """Return the address to connect to. A missing host means this machine."""
    return _with_numeric_port(f"127.0.0.1{upstream}" if upstream.startswith(":") else upstream)


def _with_numeric_port(address: str) -> str:
    """Replace a service name such as `redis` with its port number. An unknown name is kept, and is rejected later."""
    host, colon, port = address.rpartition(":")
    if colon and port[:1].isalpha():
        with contextlib.suppress(OSError, ValueError):
            return f"{host}:{socket.getservbyname(port, 'tcp')}"
    return address


def addresses_overlap(first: str, second: str) -> bool:
    """Return whether two numeric addresses have the same port, and either the same host or a wildcard host."""
    first_host, first_port = parse_address(first, any_port=True)
    second_host, second_port = parse_address(second, any_port=True)
    has_wildcard_host = first_host in _WILDCARD_HOSTS or second_host in _WILDCARD_HOSTS
    return first_port == second_port and (first_host == second_host or has_wildcard_host)


def has_numeric_host(listen: str) -> bool:
    host, _, _ = listen.rpartition(":")
    return is_ip_address(host.strip("[]"))
