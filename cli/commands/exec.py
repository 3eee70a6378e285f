"""`raftchaos exec`: run a program whose calls to external services go through raftchaos proxies.

The proxies belong to the *peer* (raftchaos server) on this machine. A proxy's *upstream* is the service to which it
forwards connections.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from raftchaos.address import is_ip_address, is_loopback, parse_address, parse_service
from raftchaos.cli.connection import call_peer
from raftchaos.cli.options import peer_option
from raftchaos.errors import NotFound, UsageError

if TYPE_CHECKING:
    from raftchaos.model.api.faults import ProxyView


_SHARED_LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
"""The usual loopback addresses. Other services listen on them too, so a proxy cannot have one of them to itself."""


@click.command("exec", context_settings={"allow_interspersed_args": False})
@click.argument("program", metavar="COMMAND [ARGUMENTS]...", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--ca-file",
    "ca_files",
    metavar="FILE",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="CA bundle that the program uses instead of the system's, such as one shipped in a package. May be repeated.",
)
@peer_option
def command(program: tuple[str, ...], ca_files: tuple[Path, ...], peers: str) -> None:
    """Run a program whose HTTPS calls go through the proxies of the peer on this machine.

    This applies to every service whose proxy was added with `--certificate auto`. The service's host name resolves to
    the proxy, and the program trusts the proxy's certificate. Other connections and other programs are not affected.

    A proxy without a certificate is also used if it has its own loopback address and the same port as its service. It
    passes TLS through, so the program sees the service's own certificate; connection-level faults still work.

    \b
    Examples:
      raftchaos proxy add stripe 127.1.0.1:443 https://api.stripe.com --certificate auto
      raftchaos proxy add bank 127.1.0.2:443 api.bank.example:443
      raftchaos exec -- python shop.py
    """
    from raftchaos.subprocesses.host_override import exec_with_overrides

    # The program will trust the certificates that the peer returns. If no local peer runs, the call must therefore not
    # fall back to a stored login, which may be for another cluster.
    proxies = call_peer(peers, lambda client: client.proxies(), allow_fallback=False)
    # Exclude the proxies that were created through the toxiproxy-compatible API (`of_toxiproxy`). That API has no
    # authentication, so any local user could use it to redirect a host to their own listener. `own_certificate` is the
    # certificate that the peer issued for `--certificate auto`, or empty.
    usable_proxies = [
        proxy for proxy in proxies if not proxy.of_toxiproxy and (proxy.own_certificate or _can_relay_whole_host(proxy))
    ]
    if not usable_proxies:
        raise NotFound(
            "the peer has no proxy that can transparently replace a service",
            hint="`raftchaos proxy add stripe 127.1.0.1:443 https://api.stripe.com --certificate auto`",
        )
    overrides: dict[str, str] = {}  # Maps the host name of each upstream to the address of its proxy.
    for proxy in usable_proxies:
        host = parse_service(proxy.upstream)[0].lower()
        listen_host = parse_address(proxy.listen)[0]
        if overrides.setdefault(host, listen_host) != listen_host:
            raise UsageError(
                f"the proxies for {host} must share one address, but listen at {overrides[host]} and at {listen_host}",
                hint=f"remove the proxy {proxy.name}, and add it again at {overrides[host]} with its own port",
            )
    exec_with_overrides(program, overrides, [proxy.own_certificate for proxy in usable_proxies], ca_files)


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
