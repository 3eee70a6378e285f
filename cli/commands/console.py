"""`raftchaos console`: serve the web console locally, with the rights of the current user."""

import asyncio
import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import click

from raftchaos.cli.options import namespace_option, peer_option
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import emit
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import is_loopback, parse_address
lazy from raftchaos.api.console.server import ConsoleServer
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.common.subprocesses.spawn import start


@click.command("console")
@click.option("--listen", metavar="HOST:PORT", default="127.0.0.1:0", help="Local address; default: a free port.")
@click.option("--no-browser", is_flag=True, help="Only print the link.")
@peer_option
@namespace_option
def command(listen: str, no_browser: bool, peers: str) -> None:
    """Serve the console on this machine until Ctrl-C, and open it in a browser.

    The browser needs no token, because it acts with your permissions. Requests go to any reachable peer, so the console
    keeps working if a peer is lost. The printed link works once, for you only, and expires after five minutes.

    \b
    Examples:
      raftchaos console
      raftchaos console -n shop
      raftchaos console --no-browser --listen 127.0.0.1:8080     then on your machine: ssh -L 8080:127.0.0.1:8080 HOST
    """
    host, port = parse_address(listen, what="--listen", any_port=True)
    host = "127.0.0.1" if host == "localhost" else host
    if not is_loopback(host) or ":" in host:
        raise UsageError(
            f"--listen {listen} is not an IPv4 loopback address such as 127.0.0.1:8080; this console is for you only",
            hint="other users with a token can open the console that each peer serves at https://HOST:7480/",
        )

    async def serve(client: Client) -> None:
        session = await client.session()
        server = ConsoleServer(client)
        async with server.serving(host, port):
            link = server.link()
            scope = "" if session.namespace is None else f" of the namespace {session.namespace}"
            emit(f"the console{scope}, as {session.name} ({session.role}), until Ctrl-C:\n  {link}")
            with contextlib.nullcontext() if no_browser else _open_in_browser(link):
                await asyncio.Event().wait()

    call_peer(peers, serve, warn_if_stale=False)


@contextlib.contextmanager
def _open_in_browser(link: str) -> Iterator[None]:
    """Open `link` in the desktop's browser, if there is one.

    The link is a secret, and every user of a machine can read a browser's command line. The browser is therefore given
    a temporary file that forwards the browser to the link. Only the current user can read the file, which is deleted
    when the `with` block ends.
    """
    if not (os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")):
        yield  # Open nothing without a desktop, because a text-mode browser would take over this terminal.
        return
    with contextlib.ExitStack() as stack, open(os.devnull, "w") as devnull:
        try:  # The file is in the home folder because sandboxed browsers have a private /tmp.
            file = stack.enter_context(
                tempfile.NamedTemporaryFile("w", dir=Path.home(), prefix="raftchaos-console-", suffix=".html")
            )
            file.write(f'<meta http-equiv="refresh" content="0; url={link}">')
            file.flush()
            start(["xdg-open", file.name], os.environ, stdout=devnull, stderr=devnull, start_new_session=True)
        except OSError, RuntimeError:
            emit("cannot open a browser: open the link yourself")
        yield
