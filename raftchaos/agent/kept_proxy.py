"""The settings of one proxy of this node, and which of them go together."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from raftchaos.address import HTTPS, format_address, is_address, is_loopback, parse_address, parse_ports, parse_service
from raftchaos.core.proxied import INNER_TLS, OWN, TlsFiles
from raftchaos.core.service_records import ProxyRecord
from raftchaos.errors import UsageError
from raftchaos.identity.tls_services import check_service_files
from raftchaos.identity.tls_termination import check_certificate
from raftchaos.model.names import PROXY_NAME_RULE, is_proxy_name

_HERE: Final = dict.fromkeys(("localhost", "0.0.0.0", "::"), "127.0.0.1")
"""Hosts that mean 127.0.0.1 as seen from this machine, for clients and for listeners."""


@dataclass(frozen=True, slots=True)
class KeptProxy:
    """A proxy as the data directory keeps it."""

    name: str
    asked: str
    """The requested address; its port may be 0."""
    listen: str
    """The address that it listens on."""
    upstream: str
    certificate: str = ""
    """This and the next four: see `TlsFiles`."""
    key: str = ""
    ca: str = ""
    client_certificate: str = ""
    tls: str = ""
    called: str = ""
    """Its name for the caller of the toxiproxy API who made or moved it; empty if none did."""
    own_certificate: str = ""
    """This and the next: see `ProxyRecord`."""
    cluster: str = ""

    @property
    def parts(self) -> dict[str, str]:
        """The addresses of the proxies for the servers of its cluster, by their names."""
        if not self.cluster:
            return {}
        host, ports = parse_ports(self.cluster)
        return {f"{self.name}-{number}": format_address(host, port) for number, port in enumerate(ports, 1)}

    @property
    def files(self) -> TlsFiles:
        """What it needs for TLS."""
        return TlsFiles(self.certificate, self.key, self.ca, self.client_certificate, self.tls)

    def record(self) -> ProxyRecord:
        """As the peer's API has it, without counters."""
        tls = self.certificate, self.own_certificate
        return ProxyRecord(self.name, self.listen, self.upstream, None, *tls, self.called, self.cluster)


def check(wanted: KeptProxy) -> None:
    """Raises `UsageError` for names, addresses or certificates that cannot be used. Reads the files that it names."""
    listen, upstream, files = wanted.listen, wanted.upstream, wanted.files
    for name in (wanted.name, *wanted.parts):
        if not is_proxy_name(name):
            raise UsageError(f"found the proxy name {name[:80]!r}, expected {PROXY_NAME_RULE}")
    if wanted.cluster and files.certificate == OWN:
        raise UsageError(f"found the certificate {OWN} for a cluster, expected a file: its servers have many names")
    ours, port = parse_address(listen, any_port=True)
    theirs, same, https = parse_service(upstream)
    if port == same and _HERE.get(ours, ours) == _HERE.get(theirs, theirs):
        raise UsageError(
            f"found {listen} as the address of both the proxy and its service, expected two different ones"
        )
    if files.tls:
        _check_inner_tls(wanted)
    if files.certificate != OWN:
        check_certificate(files.certificate, files.key)
    elif files.key or not https or is_address(theirs):
        raise UsageError(
            f"found the certificate {OWN} for {upstream}, expected https:// and a host name, without a key"
        )
    elif not is_loopback(ours) or port != same:
        raise UsageError(
            f"found {listen}, expected a loopback address with the port {same}, such as 127.1.0.1:{same}",
            hint=f"`raftchaos exec` lets programs find {theirs} at the proxy, always with the port of the service",
        )
    if https:
        check_service_files(files.ca, files.client_certificate)
    elif files.ca or files.client_certificate:
        raise UsageError(f"found files for TLS with the service {upstream}, expected https://{upstream}")


def _check_inner_tls(wanted: KeptProxy) -> None:
    tls = wanted.tls
    if tls not in INNER_TLS:
        raise UsageError(f"found {tls[:40]!r} for tls, expected {' or '.join(INNER_TLS)}")
    if wanted.cluster or wanted.upstream.startswith(HTTPS):
        other = "a cluster" if wanted.cluster else wanted.upstream
        raise UsageError(f"found tls {tls} for {other}, expected it only for HOST:PORT of one PostgreSQL or MySQL")
    if tls == "refuse" and wanted.certificate:
        raise UsageError("found tls refuse with a certificate, expected none; starttls would use it")
    if tls == "starttls" and wanted.certificate in ("", OWN):
        raise UsageError(
            "found tls starttls without the file of a certificate, expected certificate and key",
            hint="for clients that only require TLS any will do: "
            "`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -out tls.crt -keyout tls.key`",
        )
