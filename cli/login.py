"""`raftchaos login`: stores a token for a cluster."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.contexts import TOKEN_VARIABLE, Login, addresses, contexts_file, write_context
from raftchaos.cli.options import output_option
from raftchaos.cli.output import plain, show
from raftchaos.errors import UsageError
from raftchaos.files import read_text

if TYPE_CHECKING:
    from raftchaos.model.api.cluster import Status


@click.command("login")
@click.argument("peers", metavar="HOST:PORT[,…]")
@click.option(
    "--name", metavar="NAME", default="default", show_default=True, help="Name of this cluster on this machine."
)
@click.option(
    "--token-file",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="File with the token; default: RAFTCHAOS_TOKEN, or a prompt.",
)
@click.option(
    "--ca",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="File with the cluster's CA; default: identified by the token.",
)
@click.option(
    "--certificate",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="File with a certificate and its "
    "key from `raftchaos token create --certificate`, instead of a token; with --ca.",
)
@output_option
def command(
    peers: str, name: str, token_file: Path | None, ca: Path | None, certificate: Path | None, output: str
) -> None:
    """Store a token for the cluster of these peers, so that commands on this machine need no other option.

    \b
    Example:
      raftchaos login node-1.example:7480
    """
    import asyncio

    from msgspec.structs import replace

    from raftchaos.client import Client, Credentials

    found = addresses(peers)
    if certificate is not None and ca is None:
        raise UsageError(
            "found --certificate without --ca", hint="`raftchaos ca show --pem` on a peer's machine prints it"
        )
    holder = certificate.absolute() if certificate is not None else None
    text = _token(token_file) if holder is None else ""
    trusted = read_text(ca) if ca is not None else ""

    async def asking() -> tuple[Credentials, Status]:
        credentials = replace(Credentials.of(text, trusted), certificate=holder)
        if not trusted:
            from raftchaos.client.ways import authorities_of

            pem = await authorities_of(found[0], credentials.fingerprint)
            credentials = Credentials(credentials.token, authorities=pem.decode())
        async with Client(found, credentials=credentials) as client:
            return credentials, await client.status()

    credentials, status = asyncio.run(asking())
    write_context(name, Login(found, credentials.token, credentials.authorities, str(holder or "")))
    told = {"name": name, "peers": found, "cluster": status.cluster, "file": str(contexts_file())}
    show(output, told, f"logged in to the cluster {plain(status.cluster)} at {plain(', '.join(found))}")


def _token(file: Path | None) -> str:
    if file is not None:
        return read_text(file).strip()
    text = os.environ.get(TOKEN_VARIABLE)
    if not text and sys.stdin is not None and sys.stdin.isatty():
        return str(click.prompt("Token", hide_input=True, err=True))
    text = text or ("" if sys.stdin is None else sys.stdin.readline().strip())
    if not text:
        raise UsageError(
            "found no token",
            hint=f"say --token-file FILE, set {TOKEN_VARIABLE}, or pipe it in; `raftchaos token create NAME` on a "
            "peer's machine makes one",
        )
    return text
