"""Which HTTPS hosts get faults, and which forward proxies and certificates are involved.

A *forward proxy* is the HTTP proxy of a company network, as named by `HTTPS_PROXY`. It is a tunnel to any host, so it
never gets faults itself.
"""

import contextlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from raftchaos.capture.hosts import HostPattern
from raftchaos.capture.process import ProcessOptions
from raftchaos.capture.proxies import ProxyProvider
from raftchaos.common.network.address import (
    HTTP_PREFIX,
    HTTPS_PREFIX,
    UNIX_PREFIX,
    is_ip_address,
    is_loopback,
    matches_host,
    parse_service,
)
from raftchaos.common.subprocesses.trust_stores import configured_bundles
from raftchaos.proxy.spec.temporary import ProxyEndpoint

_HTTPS_PORT: Final = 443
_FORWARD_PROXY_VARIABLES: Final = ("https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY", "http_proxy", "HTTP_PROXY")
"""The variables that name forward proxies. If two name the same address, the credentials of the first are used."""
_DEFAULT_PORTS: Final = {"http": 80, "https": _HTTPS_PORT}
_SOCKS_PORT: Final = 1080


@dataclass(frozen=True, slots=True)
class HttpsPlan:
    """The settings for routing the HTTPS connections of a command."""

    hosts: Mapping[HostPattern, ProxyEndpoint | None] = field(default_factory=dict)
    """The hosts that get faults, each with the proxy that the user has added for it, or None for a temporary one."""
    forward_proxies: Mapping[HostPattern, str] = field(default_factory=dict)
    """The URL of each forward proxy, by its address."""
    ca_files: tuple[str, ...] = ()
    """The CA bundles that the command is known to use. Temporary proxies trust them on its behalf."""
    smtp_hosts: tuple[HostPattern, ...] = ()
    """The mail servers whose STARTTLS is terminated. The command trusts their proxies in the same way."""

    @classmethod
    def create(
        cls,
        named_hosts: Collection[HostPattern],
        configured_proxies: Iterable[ProxyEndpoint],
        environment: Mapping[str, str],
        options: ProcessOptions,
    ) -> HttpsPlan:
        """Combine the hosts that the user has named with those that have configured proxies."""
        hosts: dict[HostPattern, ProxyEndpoint | None] = {}
        # A proxy that decrypts is preferred to one that only relays.
        for proxy in sorted(configured_proxies, key=lambda proxy: not proxy.generated_certificate):
            host, port, is_https = parse_service(proxy.upstream)
            relays_https = port == _HTTPS_PORT and _is_remote_name(host) and not (is_https or proxy.terminates_tls)
            if proxy.generated_certificate or relays_https:
                hosts.setdefault(HostPattern(host.lower(), port), proxy)
        for pattern in named_hosts:
            is_usual_https = pattern.port in (None, _HTTPS_PORT) and _is_remote_name(pattern.host)
            if is_usual_https or (pattern.is_https and not is_ip_address(pattern.host)):
                hosts.setdefault(HostPattern(pattern.host, pattern.port or _HTTPS_PORT), None)
        bundles = [*options.ca_files, *configured_bundles(environment, options.directory or Path()).values()]
        return cls(
            hosts=hosts,
            forward_proxies=find_forward_proxies(environment),
            ca_files=tuple(sorted({str(file.absolute()) for file in bundles})),
            smtp_hosts=tuple(pattern for pattern in named_hosts if pattern.is_smtp),
        )

    def find(self, host: str, port: int) -> HostPattern | None:
        """Return the key of `hosts` that covers a host, or None. An exact name takes precedence over a wildcard."""
        if HostPattern(host, port) in self.hosts:
            return HostPattern(host, port)
        matching = (pattern for pattern in self.hosts if pattern.port == port and matches_host(pattern.host, host))
        return next(matching, None)

    async def fetch_certificates(self, provider: ProxyProvider) -> str:
        """Return the certificates (PEM) that the proxies for the hosts present. Raises RaftchaosError."""
        certificates = []
        for pattern, proxy in (*self.hosts.items(), *dict.fromkeys(self.smtp_hosts).items()):
            if proxy is None:
                certificates.append(await provider.certificates_for(https_upstream(pattern.host, pattern.port)))
            else:
                certificates.append(proxy.generated_certificate)
        return "".join(certificates)


def https_upstream(host: str, port: int | None) -> str:
    """Return the upstream of the proxy for an HTTPS host."""
    return HTTPS_PREFIX + (host if port in (None, _HTTPS_PORT) else f"{host}:{port}")


def _is_remote_name(host: str) -> bool:
    return not (host.startswith(UNIX_PREFIX) or is_ip_address(host) or is_loopback(host))


def find_forward_proxies(environment: Mapping[str, str]) -> dict[HostPattern, str]:
    """Return the URLs of the forward proxies that an environment names, by their addresses."""
    urls_by_address: dict[HostPattern, str] = {}
    for url in filter(None, map(environment.get, _FORWARD_PROXY_VARIABLES)):
        with contextlib.suppress(ValueError):  # The command cannot use an invalid URL either.
            parts = urlsplit(url if "://" in url else HTTP_PREFIX + url)
            port = parts.port or _DEFAULT_PORTS.get(parts.scheme, _SOCKS_PORT)
            if parts.hostname:
                urls_by_address.setdefault(HostPattern(parts.hostname, port), url)
    return urls_by_address
