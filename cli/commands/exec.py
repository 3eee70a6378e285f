"""`raftchaos exec`: run a program whose connections go through raftchaos proxies.

The proxies belong to the peer on this machine.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

import click

from raftchaos.cli.compose_options import parse_compose_options, with_compose_options
from raftchaos.cli.options import peer_option
from raftchaos.cli.peers.connection import call_peer
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import (
    describe_address_change,
    is_ip_address,
    is_loopback,
    is_wildcard_domain,
    parse_address,
    parse_service,
)
lazy from raftchaos.capture.unavailable import CaptureUnavailable
lazy from raftchaos.cli.captured_command import exit_like, note, run_captured, run_compose_service
lazy from raftchaos.cli.peers.local_peer import ensure_peer
lazy from raftchaos.client.messages.faults import ProxyView
lazy from raftchaos.common.subprocesses.host_override import exec_command, exec_with_overrides

_SHARED_LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
"""The usual loopback addresses. Other services listen on them too, so a proxy cannot have one of them to itself."""


@click.command("exec", context_settings={"allow_interspersed_args": False})
@click.argument("program", metavar="COMMAND [ARGUMENTS]...", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--ca-file",
    "ca_files",
    metavar="FILE",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="CA bundle that the program uses instead of the system's, such as one shipped in a package. May be repeated.",
)
@click.option(
    "--allow-host",
    "hosts",
    metavar="HOST[:PORT]",
    multiple=True,
    help="Also put a proxy in front of this host, although it is remote or behind a tunnel. May be repeated.",
)
@with_compose_options
@peer_option
def command(
    program: tuple[str, ...],
    ca_files: tuple[Path, ...],
    hosts: tuple[str, ...],
    compose: str,
    compose_options: str,
    docker_host: str,
    peers: str,
) -> int:
    """Run a program whose connections go through the proxies of the peer on this machine.

    The program needs no changes. Each server on this machine gets a proxy when the program first connects to it, and
    the proxy's name is printed. Experiments can use that name for as long as the program runs. Connections to other
    machines pass untouched, unless you name them with --allow-host or have added a proxy for them. The program
    is made to trust the certificates with which the proxies read its HTTPS calls to those hosts.

    With --compose, a service of your Compose project runs in this way until you press Ctrl-C.

    \b
    Examples:
      raftchaos exec -- python shop.py
      raftchaos exec --compose shop
      raftchaos exec --allow-host api.stripe.com -- npm start
      raftchaos exec --allow-host '*.s3.amazonaws.com' -- python backup.py
    """
    service = parse_compose_options(compose, compose_options, docker_host, program)
    if service is None and not program:
        raise UsageError("there is nothing to run", hint="put a command after `--`, or add --compose SERVICE")
    peers = ensure_peer(peers, (), for_capture=True)
    if service is not None:
        return call_peer(
            peers, lambda client: run_compose_service(client, service, hosts, ca_files), allow_fallback=False
        )
    # The program will trust the certificates that the peer returns. If no local peer runs, the call must therefore not
    # fall back to a stored login, which may be for another cluster.
    try:
        code = call_peer(peers, lambda client: run_captured(client, program, hosts, ca_files), allow_fallback=False)
        return exit_like(code)
    except CaptureUnavailable as error:
        note(f"{error.message}; only the proxies that you have added are used")
    proxies = call_peer(peers, lambda client: client.proxies(), allow_fallback=False)
    return _exec_without_capture(program, [proxy for proxy in proxies if not proxy.temporary], ca_files)


def _exec_without_capture(program: Sequence[str], proxies: Sequence[ProxyView], ca_files: Sequence[Path]) -> NoReturn:
    """Replace this process with the program, and point host names at the proxies that can stand in for a whole host."""
    proxies = [proxy for proxy in proxies if proxy.upstream]  # A spare port of a cluster has none.
    wildcard_proxies = [proxy for proxy in proxies if is_wildcard_domain(parse_service(proxy.upstream)[0])]
    for proxy in wildcard_proxies:
        note(f"the proxy {proxy.name} is not used, because /etc/hosts cannot hold a wildcard; add one for each host")
    proxies = [proxy for proxy in proxies if proxy not in wildcard_proxies]
    # Exclude the proxies that were created through the toxiproxy-compatible API (`managed_by_toxiproxy`). That API has
    # no authentication, so any local user could use it to point a host at their own listener.
    usable_proxies = [
        proxy
        for proxy in proxies
        if not proxy.managed_by_toxiproxy and (proxy.generated_certificate or _can_relay_whole_host(proxy))
    ]
    if not usable_proxies:
        for proxy in proxies:
            note(f"to use the proxy {proxy.name}, connect to {describe_address_change(proxy.listen, proxy.upstream)}")
        if not proxies and not wildcard_proxies:
            note("the peer has no proxies; add one with `raftchaos proxy add NAME LISTEN UPSTREAM`")
        exec_command(program, os.environ)
    overrides: dict[str, str] = {}  # Maps the host name of each upstream to the address of its proxy.
    for proxy in usable_proxies:
        upstream_host, port, _ = parse_service(proxy.upstream)
        host = upstream_host.lower()
        listen_host, listen_port = parse_address(proxy.listen)
        if listen_port != port:
            raise UsageError(
                f"without capture, the proxy {proxy.name} must listen on the port {port} of its service",
                hint=f"remove the proxy, and add it again at an address of its own, such as 127.1.0.1:{port}",
            )
        if overrides.setdefault(host, listen_host) != listen_host:
            raise UsageError(
                f"the proxies for {host} must share one address, but listen at {overrides[host]} and at {listen_host}",
                hint=f"remove the proxy {proxy.name}, and add it again at {overrides[host]} with its own port",
            )
    exec_with_overrides(program, overrides, [proxy.generated_certificate for proxy in usable_proxies], ca_files)


def _can_relay_whole_host(proxy: ProxyView) -> bool:
    """Return whether the upstream's host name can be pointed at this proxy, even if the proxy does not terminate TLS.

    The proxy needs a loopback address of its own and the same port as its upstream. The upstream must be given as the
    name of a remote host, without `https://`.
    """
    listen_host, listen_port = parse_address(proxy.listen)
    upstream_host, upstream_port, is_https = parse_service(proxy.upstream)
    has_own_address = is_loopback(listen_host) and listen_host not in _SHARED_LOOPBACK_HOSTS
    return (
        has_own_address
        and listen_port == upstream_port
        and not (is_https or is_ip_address(upstream_host) or is_loopback(upstream_host))
    )
