"""`raftchaos exec`: runs a program whose calls to services outside go through the peer's proxies."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from raftchaos.address import is_address, is_loopback, parse_address, parse_service
from raftchaos.cli.connection import ask
from raftchaos.cli.options import peer_option
from raftchaos.errors import NotFound, UsageError

if TYPE_CHECKING:
    from raftchaos.model.api.faults import ProxyView


_SHARED: Final = ("localhost", "127.0.0.1", "::1")
"""Where other services listen, too."""


@click.command("exec", context_settings={"allow_interspersed_args": False})
@click.argument("words", metavar="COMMAND [ARGUMENTS]...", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--ca-file",
    "files",
    metavar="FILE",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="CA bundle that the program uses instead of the system's, such as a package's. May be repeated.",
)
@peer_option
def command(words: tuple[str, ...], files: tuple[Path, ...], peers: str) -> None:
    """Run a program whose HTTPS calls go through the proxies of the peer on this machine.

    This applies to the services of all proxies with `--certificate auto`. Their names resolve to the proxies, whose
    certificates the program trusts. Its other connections, and other programs, do not change.

    A proxy without a certificate is found, too, if it has a loopback address for itself and the port of its service. It
    relays TLS unread, so that the program sees the service's own certificate; faults of connections work.

    \b
    Examples:
      raftchaos proxy add stripe 127.1.0.1:443 https://api.stripe.com --certificate auto
      raftchaos proxy add bank 127.1.0.2:443 api.bank.example:443
      raftchaos exec -- python shop.py
    """
    from raftchaos.subprocesses.elsewhere import become

    # never of a cluster that this user is only logged in to: the program trusts what is answered here
    proxies = ask(peers, lambda client: client.proxies(), other=False)
    # every user of this machine may call toxiproxy's API, and could lead any host to an address where he listens
    found = [one for one in proxies if not one.of_toxiproxy and (one.own_certificate or _stands_alone(one))]
    if not found:
        raise NotFound(
            "the peer has no proxy that programs can find in place of a service",
            hint="`raftchaos proxy add stripe 127.1.0.1:443 https://api.stripe.com --certificate auto`",
        )
    hosts: dict[str, str] = {}
    for proxy in found:
        host = parse_service(proxy.upstream)[0].lower()
        place = parse_address(proxy.listen)[0]
        if hosts.setdefault(host, place) != place:
            raise UsageError(
                f"found proxies for {host} at {hosts[host]} and at {place}, expected all at one address",
                hint=f"remove the proxy {proxy.name}, and add it again at {hosts[host]} with its own port",
            )
    become(words, hosts, [proxy.own_certificate for proxy in found], files)


def _stands_alone(proxy: ProxyView) -> bool:
    """Whether all that a program says to the host of a service may go to this proxy, which does not end TLS."""
    (ours, port) = parse_address(proxy.listen)
    (theirs, same, https) = parse_service(proxy.upstream)
    alone = is_loopback(ours) and ours not in _SHARED
    return alone and port == same and not (https or is_address(theirs) or is_loopback(theirs))
