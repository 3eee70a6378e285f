"""The stored configuration of a proxy, and its validation.

A *clustered* upstream, such as Kafka, has several servers and needs one extra proxy for each.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from raftchaos.cluster.state.host_settings import ProxyDefinition
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import (
    HTTPS_PREFIX,
    format_address,
    is_ip_address,
    is_loopback,
    is_wildcard_domain,
    parse_address,
    parse_port_range,
    parse_service,
)
from raftchaos.common.schema.names import PROXY_NAME_RULE, is_proxy_name
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import AUTO_CERTIFICATE, INNER_TLS_MODES, TlsFiles
from raftchaos.proxy.tls.termination import check_certificate
from raftchaos.proxy.tls.upstream import check_upstream_tls_files

_LOOPBACK_ALIASES: Final = dict.fromkeys(("localhost", "0.0.0.0", "::"), "127.0.0.1")
"""Host names and wildcard addresses that count as 127.0.0.1 when a proxy's address is compared with its upstream's."""


@dataclass(frozen=True, slots=True)
class ProxyRecord:
    """A proxy of this node."""

    name: str
    listen: str
    """The `HOST:PORT` that the proxy listens on."""
    upstream: str
    """The `HOST:PORT` that the proxy forwards to."""
    stats: ProxyStatistics | None
    """The traffic counters since the proxy process started, or None while that process is down."""
    certificate: str = ""
    """The path of the certificate with which the proxy terminates TLS.

    It is `auto` if the peer generates the certificate, and empty if the proxy does not terminate TLS.
    """
    generated_certificate: str = ""
    """The certificate that the peer generated for `auto`, in PEM format."""
    toxiproxy_name: str = ""
    """The proxy's name in the toxiproxy API, or empty if the proxy was neither created nor changed through that API."""
    cluster_ports: str = ""
    """For a clustered upstream, the port range (`HOST:FIRST-LAST`) for the proxies of its servers. Otherwise empty."""
    bootstrap_proxy: str = ""
    """If this proxy serves one server of a clustered upstream, the name of the proxy that clients contact first.

    This proxy's port lies within the bootstrap proxy's `cluster_ports`. This proxy's `upstream` is empty until a server
    is assigned to it.
    """
    problems: tuple[str, ...] = ()
    """The reasons why clients of a clustered upstream may bypass the proxies."""
    is_temporary: bool = False
    """Whether the proxy was created for a captured program. Its addresses may then have the form `unix:PATH`."""
    listen_ipv6: str = ""
    """The second address of a temporary proxy, for clients whose sockets support only IPv6."""

    @property
    def sees_decrypted_traffic(self) -> bool:
        """Whether the proxy sees the plaintext of TLS traffic, because it uses TLS with its clients or its upstream."""
        return bool(self.certificate) or self.upstream.startswith(HTTPS_PREFIX)


@dataclass(frozen=True, slots=True)
class ProxyConfig:
    """The configuration of a proxy, as stored in the data directory."""

    name: str
    requested_listen: str
    """The requested listen address, whose port may be 0."""
    listen: str
    """The actual listen address."""
    upstream: str
    certificate: str = ""
    """The path of the certificate that the proxy presents to clients, or `AUTO_CERTIFICATE` to generate one."""
    key: str = ""
    """The path of that certificate's private key."""
    ca: str = ""
    """The path of the CA certificates with which the proxy verifies the upstream."""
    client_certificate: str = ""
    """The path of the client certificate that the proxy presents to the upstream."""
    tls: str = ""
    """How the proxy handles a PostgreSQL or MySQL client that asks to upgrade its connection to TLS.

    The value is one of `INNER_TLS_MODES`, or empty. This TLS is called *inner* because it is negotiated within the
    database protocol.
    """
    toxiproxy_name: str = ""
    """The proxy's name in the toxiproxy-compatible API, or empty if that API has never created or changed the proxy."""
    own_certificate: str = ""
    """The certificates (PEM) that clients must trust, if this peer has generated the proxy's certificate."""
    cluster: str = ""
    """For a clustered upstream, the host and port range on which the extra proxies listen. Otherwise empty."""

    @property
    def server_proxies(self) -> dict[str, str]:
        """The listen addresses, by proxy name, of the extra proxies for the servers of a clustered upstream."""
        if not self.cluster:
            return {}
        host, ports = parse_port_range(self.cluster)
        return {f"{self.name}-{number}": format_address(host, port) for number, port in enumerate(ports, 1)}

    @property
    def tls_files(self) -> TlsFiles:
        """The proxy's TLS settings."""
        return TlsFiles(self.certificate, self.key, self.ca, self.client_certificate, self.tls)

    def to_definition(self) -> ProxyDefinition:
        """Return the proxy as the replicated state keeps it."""
        return ProxyDefinition(**{name: getattr(self, name) for name in ProxyDefinition.__struct_fields__})

    def to_record(self) -> ProxyRecord:
        """Return the proxy as the API shows it, without statistics."""
        return ProxyRecord(
            name=self.name,
            listen=self.listen,
            upstream=self.upstream,
            stats=None,
            certificate=self.certificate,
            generated_certificate=self.own_certificate,
            toxiproxy_name=self.toxiproxy_name,
            cluster_ports=self.cluster,
        )


def parse_configured_proxy(entry: tuple[str, ...]) -> ProxyConfig:
    """Return a proxy of the configuration file, without validating it.

    Args:
        entry: The name, the listen address, the upstream, the fields of `TlsFiles`, and, for a cluster, the host and
            port range of the server proxies.
    """
    name, listen, upstream, *options = entry
    tls_field_count = len(TlsFiles._fields)
    return ProxyConfig(
        name=name,
        requested_listen=listen,
        listen=listen,
        upstream=upstream,
        cluster="".join(options[tls_field_count:]),
        **TlsFiles(*options[:tls_field_count])._asdict(),
    )


def validate_proxy(config: ProxyConfig) -> None:
    """Raise `UsageError` if a name, address or certificate is invalid. This reads the proxy's TLS files."""
    listen = config.listen
    upstream = config.upstream
    tls_settings = config.tls_files
    for name in (config.name, *config.server_proxies):
        if not is_proxy_name(name):
            raise UsageError(
                f"found the proxy name {name[:80]!r}, expected {PROXY_NAME_RULE}", details={"field": "name"}
            )
    if config.cluster and tls_settings.certificate == AUTO_CERTIFICATE:
        raise UsageError(
            f"a cluster needs a certificate file instead of {AUTO_CERTIFICATE}, "
            "because its servers have different names"
        )
    listen_host, listen_port = parse_address(listen, any_port=True)
    upstream_host, upstream_port, uses_https = parse_service(upstream)
    canonical_listen_host = _LOOPBACK_ALIASES.get(listen_host, listen_host)
    canonical_upstream_host = _LOOPBACK_ALIASES.get(upstream_host, upstream_host)
    if listen_port == upstream_port and canonical_listen_host == canonical_upstream_host:
        raise UsageError(f"the proxy and its service must have different addresses, but both are {listen}")
    if is_wildcard_domain(upstream_host) and (config.cluster or not tls_settings.certificate):
        raise UsageError(
            f"a proxy for {upstream} needs a certificate and cannot be a cluster, because it learns the host from each "
            "client's TLS handshake",
            hint=f"add --certificate {AUTO_CERTIFICATE} and use `raftchaos exec`, or name a single host",
        )
    if tls_settings.tls:
        _validate_inner_tls(config)
    if tls_settings.certificate != AUTO_CERTIFICATE:
        check_certificate(tls_settings.certificate, tls_settings.key)
    elif tls_settings.key or not uses_https or is_ip_address(upstream_host):
        raise UsageError(
            f"cannot use the certificate {AUTO_CERTIFICATE} for {upstream}: "
            "it requires an https:// service address with a host name, and no key file"
        )
    elif not is_loopback(listen_host):
        raise UsageError(
            f"found {listen}, expected a loopback address, such as 127.0.0.1:0",
            hint="only programs that `raftchaos exec` starts on this machine trust the certificate",
        )
    if uses_https:
        check_upstream_tls_files(tls_settings.ca, tls_settings.client_certificate)
    elif tls_settings.ca or tls_settings.client_certificate:
        raise UsageError(f"TLS files were given for the plaintext service {upstream}; use https://{upstream}")


def validate_proxy_names(configs: Iterable[ProxyConfig]) -> None:
    """Raise `UsageError` if these are too many proxies for one node, or if a name occurs twice."""
    names: list[str] = []
    for config in configs:
        names += [config.name, *config.server_proxies]
    if len(names) > limits.MAX_PROXIES:
        raise UsageError(f"found {len(names)} proxies, but at most {limits.MAX_PROXIES} are allowed")
    if duplicates := [name for name, count in Counter(names).items() if count > 1]:
        raise UsageError(f"the proxy name {min(duplicates)} is also used for a part of a cluster")


def _validate_inner_tls(config: ProxyConfig) -> None:
    tls = config.tls
    if tls not in INNER_TLS_MODES:
        raise UsageError(f"found {tls[:40]!r} for tls, expected {' or '.join(INNER_TLS_MODES)}")
    if config.cluster or config.upstream.startswith(HTTPS_PREFIX):
        upstream = "a cluster" if config.cluster else config.upstream
        raise UsageError(
            f"cannot use the TLS mode {tls!r} for {upstream}: "
            "the service must be the HOST:PORT of one PostgreSQL or MySQL server"
        )
    if tls == "refuse" and config.certificate:
        raise UsageError("the TLS mode 'refuse' takes no certificate; remove the certificate, or use 'starttls'")
    if tls == "starttls" and config.certificate in ("", AUTO_CERTIFICATE):
        raise UsageError(
            "the TLS mode 'starttls' requires certificate and key files",
            hint="if clients do not verify the certificate, a self-signed one is enough: on the peer's machine, run "
            "`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -out tls.crt -keyout tls.key`, "
            'and give the absolute paths: `--certificate "$PWD/tls.crt" --key "$PWD/tls.key"`',
        )
