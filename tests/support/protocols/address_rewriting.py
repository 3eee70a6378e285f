"""Helpers for tests of the proxies that rewrite the addresses of clustered servers."""

from raftchaos.proxy.protocols.address_rewrite import HostPort


def proxied_address(server: HostPort) -> HostPort:
    """Return the address under which clients reach a server through the proxy."""
    return "proxy.example", server[1] + 10_000
