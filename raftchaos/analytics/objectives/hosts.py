"""Makes the names and addresses of hosts comparable, whether they come from a label or from the node registry."""

import functools
import ipaddress
import re
from typing import Final

_WITH_PORT: Final = re.compile(r"\[(.*)\](?::\d+)?|([^:]*):\d+")


def host_key(text: str) -> str | None:
    """Return the IP address, or the first part of the name, in a text such as `db1.example.com:9100`.

    The result is None for an empty text and for loopback, which can stand for any host.
    """
    match = _WITH_PORT.fullmatch(text)
    host = (match[1] or match[2] or "") if match else text
    if is_address(host):
        address = ipaddress.ip_address(host)
        return None if address.is_loopback or address.is_unspecified else str(address)
    name = host.lower().partition(".")[0]
    return None if name in ("", "localhost") else name


@functools.lru_cache(4096)
def is_address(host: str) -> bool:
    """Return whether a host is given as an IP address, and not by its name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
