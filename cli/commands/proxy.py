"""`raftchaos proxy`: manage the proxies of one peer.

A proxy relays a service's connections to one of its dependencies. Network and protocol faults are injected into this
traffic.
"""

from pathlib import Path

import click

from raftchaos.cli.completion import complete_proxy
from raftchaos.cli.options import CommandGroup, client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, show, table
from raftchaos.common.network.address import parse_address, parse_port_range, parse_service
lazy from raftchaos.common.identity.certificates import certificate_to_pem, load_certificates, subject_alt_names
lazy from raftchaos.common.subprocesses.trust_stores import system_ca_bundles, write_trust_stores
lazy from raftchaos.common.system.files import read_bytes
lazy from raftchaos.proxy.tls import pod_certificates


@click.group("proxy", cls=CommandGroup)
def command() -> None:
    """List, add and remove the proxies of the first peer that --peer names."""


@command.command("list")
@client_options
def list_(peers: str, output: str) -> None:
    """List the proxies of the peer with their counters.

    \b
    Example:
      raftchaos proxy list --peer 127.0.0.1:7482
    """
    proxies = call_peer(peers, lambda client: client.proxies())
    counter_columns = ["connections", "open", "requests", "unreachable"]
    rows = table("node", "proxy", "listens on", "upstream", "protocol", *counter_columns, right=counter_columns)
    for proxy in proxies:
        if stats := proxy.stats:
            counters = [
                str(count) for count in (stats.connections, stats.active, stats.requests, stats.upstream_errors)
            ]
        else:
            counters = ["-"] * len(counter_columns)
        # A spare proxy belongs to a `--cluster` port range and has not been assigned a server yet.
        upstream = proxy.upstream or "(spare)"
        listen = "(captured)" if proxy.temporary else proxy.listen
        protocol = (stats and stats.protocol) or "-"
        rows.add_row(*map(escape, (proxy.node, proxy.name, listen, upstream, protocol)), *counters)
    certificate_warnings = [
        f"clients refused the certificate of {escape(proxy.name)} {count} {'times' if count > 1 else 'time'}; "
        f"connections passed through encrypted: {proxy.stats.passthrough_connections}"
        for proxy in proxies
        if proxy.stats and (count := proxy.stats.certificate_rejections)
    ]
    problems = [escape(f"{proxy.name}: {problem}") for proxy in proxies for problem in proxy.problems]
    show(output, {"proxies": proxies}, rows, *certificate_warnings, *problems)


@command.command("add")
@click.argument("name")
@click.argument("listen", metavar="LISTEN")
@click.argument("upstream", metavar="UPSTREAM")
@click.option(
    "--certificate",
    default="",
    metavar="FILE|auto",
    help="Terminate TLS with this chain (PEM, on the peer's machine); auto generates one for `raftchaos exec`.",
)
@click.option(
    "--key",
    default="",
    metavar="FILE",
    help="Key of --certificate (PEM, on the peer's machine, readable only by the peer).",
)
@click.option(
    "--ca-file", "ca", default="", metavar="FILE", help="CAs of an https:// service, instead of the system's."
)
@click.option(
    "--client-certificate", default="", metavar="FILE", help="Client certificate and key (PEM) for an https:// service."
)
@click.option(
    "--tls",
    default="",
    metavar="starttls|refuse",
    help="For PostgreSQL and MySQL: terminate their TLS with --certificate, or decline it.",
)
@click.option(
    "--cluster",
    default="",
    metavar="HOST:FIRST-LAST",
    help="Ports for the servers that UPSTREAM announces (Kafka, MongoDB, Redis Cluster, Sentinel), one each.",
)
@client_options
def add(name: str, listen: str, upstream: str, cluster: str, peers: str, output: str, **tls_options: str) -> None:
    """Add the proxy NAME, which relays TCP from LISTEN (HOST:PORT) to UPSTREAM (HOST:PORT, or https://HOST).

    The peer stores the proxy in its data directory, so the proxy survives a restart. With --certificate, the proxy
    terminates TLS, so that HTTP and gRPC faults work. Renewed certificate files are used for new connections.

    The proxy connects to UPSTREAM without TLS, unless UPSTREAM begins with https://. In that case the proxy verifies
    the certificate of UPSTREAM, and clients can speak plain HTTP to the proxy.

    With --cluster, each server that UPSTREAM announces gets its own proxy (NAME-1, NAME-2 and so on), and clients are
    given the addresses of these proxies. A fault on NAME affects all servers; a fault on NAME-2 affects only one.

    \b
    Examples:
      raftchaos proxy add payments 127.0.0.1:9101 127.0.0.1:9001
      raftchaos proxy add kafka 127.0.0.1:19092 broker-1:9092 --cluster 127.0.0.1:19093-19100
      raftchaos proxy add stripe 127.0.0.1:19443 https://api.stripe.com
      raftchaos proxy add stripe 127.0.0.1:0 https://api.stripe.com --certificate auto
      raftchaos proxy add shop 0.0.0.0:8443 127.0.0.1:8080 --certificate /etc/shop/tls.crt --key /etc/shop/tls.key
    """
    parse_address(listen, what="LISTEN", any_port=True)
    parse_service(upstream, what="UPSTREAM")
    if cluster:
        parse_port_range(cluster, what="--cluster")
    proxy = call_peer(peers, lambda client: client.add_proxy(name, listen, upstream, cluster=cluster, **tls_options))
    message = f"{escape(proxy.node)} relays {escape(proxy.listen)} to {escape(proxy.upstream)} as {escape(name)}"
    if proxy.generated_certificate:
        message += ", for programs that `raftchaos exec -- COMMAND` starts"
    if cluster:
        message += f"; the servers that it announces get {escape(cluster)}, as {escape(name)}-1 and so on"
    show(output, proxy, message)


@command.command("trust")
@click.argument("hosts", metavar="HOST...", nargs=-1, required=True)
@click.option(
    "--volume",
    default="/raftchaos",
    show_default=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Where the pod's emptyDir with the name raftchaos is mounted.",
)
@click.option(
    "--ca-file",
    "files",
    metavar="FILE",
    multiple=True,
    type=click.Path(path_type=Path),
    help="CAs that the pod trusts besides the public ones (PEM). May be repeated.",
)
def trust(hosts: tuple[str, ...], volume: Path, files: tuple[Path, ...]) -> None:
    """Let faults read and change this pod's HTTPS calls to HOST. Run this as an init container.

    Creates a certificate for each host. Only this pod trusts these certificates. They are written, with the public CAs,
    to the folder `trusted` of the volume, for the application to use. Needs no privileges and no peer.

    \b
    Example:
      raftchaos proxy trust api.stripe.com api.openai.com
    """
    subject_alt_names(hosts)  # This raises an error if a host name is invalid.
    trusted_pem = Path(system_ca_bundles()[0]).read_bytes() + b"\n"
    trusted_pem += b"".join(
        certificate_to_pem(certificate)
        for file in files
        for certificate in load_certificates(read_bytes(file), str(file))
    )
    write_trust_stores(
        volume / pod_certificates.TRUSTED_DIRECTORY,
        trusted_pem + pod_certificates.create_in_volume(volume, hosts, trusted_pem),
    )
    click.echo(f"this pod trusts the proxies of raftchaos as {', '.join(hosts)}")


@command.command("remove")
@click.argument("name", shell_complete=complete_proxy)
@client_options
def remove(name: str, peers: str, output: str) -> None:
    """Remove the proxy NAME, and any proxies that --cluster created for it. Refused while it has an active fault.

    \b
    Example:
      raftchaos proxy remove payments
    """
    call_peer(peers, lambda client: client.remove_proxy(name))
    show(output, {"removed": name}, f"the proxy {escape(name)} was removed")
