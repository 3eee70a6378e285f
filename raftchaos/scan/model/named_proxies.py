"""The proxies whose addresses the user chooses, for a service whose connections the scan cannot capture."""

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import is_loopback, is_wildcard_domain, parse_address, parse_service
from raftchaos.common.schema.names import PROXY_NAME_RULE, is_proxy_name

PROXY_EXAMPLE: Final = "--proxy 'redis 127.0.0.1:16379 127.0.0.1:6379'"
_WILDCARD_HOSTS: Final = ("0.0.0.0", "::")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class NamedProxy(NamedTuple):
    """A proxy at which the user points the service."""

    name: str
    """The name of the dependency in the results."""
    listen: str
    """The `HOST:PORT` of the proxy."""
    upstream: str
    """The `HOST:PORT` of the dependency, or `https://HOST[:PORT]` if the proxy is to add TLS."""


def parse_named_proxies(texts: Iterable[str]) -> tuple[NamedProxy, ...]:
    """Parse the values of `--proxy`, each of the form `NAME LISTEN UPSTREAM`. Raises `UsageError`."""
    proxies: dict[str, NamedProxy] = {}
    for text in texts:
        proxy = _parse_named_proxy(text)
        if proxy.name in proxies:
            raise UsageError(f"found two proxies named {proxy.name}", hint="give each --proxy another name")
        proxies[proxy.name] = proxy
    if len(proxies) > limits.MAX_PROXIES:
        raise UsageError(f"found {len(proxies)} proxies, expected at most {limits.MAX_PROXIES}")
    return tuple(proxies.values())


def refuse_proxies_of_service(proxies: Iterable[NamedProxy], origins: Collection[str]) -> None:
    """Raise `UsageError` if the scan would send its own requests to a proxy, whose faults would then fail them.

    Args:
        origins: The origins of the requests, such as `http://localhost:8000`.
    """
    for proxy in proxies:
        listen_host, listen_port = parse_address(proxy.listen)
        is_on_loopback = is_loopback(listen_host) or listen_host in _WILDCARD_HOSTS
        for origin in map(urlsplit, origins):
            host = origin.hostname or ""
            port = origin.port or _DEFAULT_PORTS.get(origin.scheme)
            if port == listen_port and (host == listen_host or (is_on_loopback and is_loopback(host))):
                raise UsageError(
                    f"found requests to the proxy {proxy.name}, expected only calls of the service there",
                    hint="send the requests to the service itself, and give --proxy the address of a dependency",
                )


def _parse_named_proxy(text: str) -> NamedProxy:
    words = text.split()
    if len(words) != len(NamedProxy._fields):
        raise UsageError(
            f"found {text!r} for --proxy, expected a name, the address for the proxy, and that of the dependency",
            hint=f"write it like {PROXY_EXAMPLE}",
        )
    proxy = NamedProxy(*words)
    if not is_proxy_name(proxy.name):
        raise UsageError(f"found the proxy name {proxy.name!r}, expected {PROXY_NAME_RULE}")
    listen_host, _ = parse_address(proxy.listen, what=f"the address of the proxy {proxy.name}")
    upstream_host, _, _ = parse_service(proxy.upstream, what=f"the dependency of the proxy {proxy.name}")
    if is_wildcard_domain(upstream_host):
        raise UsageError(f"found {proxy.upstream} for the proxy {proxy.name}, expected a single host")
    for host in (listen_host, upstream_host):
        try:
            host.encode("idna")  # Python encodes a host name in this way before each lookup.
        except UnicodeError:
            expected = "a name whose parts have 1 to 63 characters"
            raise UsageError(f"found the host {host!r} for the proxy {proxy.name}, expected {expected}") from None
    return proxy
