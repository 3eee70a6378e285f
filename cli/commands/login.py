"""`raftchaos login`: verify and store the credentials for a cluster."""

import os
import sys
from pathlib import Path
lazy import asyncio

import click
lazy from msgspec.structs import replace

from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import escape, show
from raftchaos.client.contexts import TOKEN_VARIABLE, Login, contexts_file, require_addresses, write_context
from raftchaos.common.errors import UsageError
from raftchaos.common.system.files import read_text
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.endpoints import Credentials, fetch_authority
lazy from raftchaos.client.messages.cluster import ClusterStatus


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
    "--ca-file",
    "ca",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="File with the cluster's CA; default: identified by the token.",
)
@click.option(
    "--certificate",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="File with a certificate and its "
    "key from `raftchaos token create --certificate FILE`, instead of a token; with --ca-file.",
)
@output_option
def command(
    peers: str, name: str, token_file: Path | None, ca: Path | None, certificate: Path | None, output: str
) -> None:
    """Store a token for the cluster at these addresses, so that later commands on this machine use it automatically.

    The logins to other clusters are kept. Commands use the latest one, or the one whose address you give with --peer.

    \b
    Example:
      raftchaos login node-1.example:7480
    """
    peer_addresses = require_addresses(peers)
    if certificate is not None and ca is None:
        raise UsageError(
            "--certificate requires --ca-file", hint="`raftchaos ca show --pem` on a peer's machine prints the CA"
        )
    certificate_path = certificate.absolute() if certificate is not None else None
    token = _read_token(token_file) if certificate_path is None else ""
    ca_pem = read_text(ca) if ca is not None else ""

    async def verify_credentials() -> tuple[Credentials, ClusterStatus]:
        credentials = replace(Credentials.of(token, ca_pem), certificate=certificate_path)
        if not ca_pem:
            # The token includes the fingerprint of the cluster's CA, which authenticates the fetched certificate.
            pem = await fetch_authority(peer_addresses[0], credentials.fingerprint)
            credentials = Credentials(credentials.token, authorities=pem.decode())
        async with Client(peer_addresses, credentials=credentials) as client:
            return credentials, await client.status(other_nodes=False)

    credentials, status = asyncio.run(verify_credentials())
    write_context(name, Login(peer_addresses, credentials.token, credentials.authorities, str(certificate_path or "")))
    data = {"name": name, "peers": peer_addresses, "cluster": status.cluster, "file": str(contexts_file())}
    show(output, data, f"logged in to the cluster {escape(status.cluster)} at {escape(', '.join(peer_addresses))}")


def _read_token(file: Path | None) -> str:
    """Return the token from the first available source: `file`, the environment, a prompt, or standard input."""
    if file is not None:
        return read_text(file).strip()
    token = os.environ.get(TOKEN_VARIABLE)
    if not token and sys.stdin is not None and sys.stdin.isatty():
        return str(click.prompt("Token", hide_input=True, err=True))
    token = token or ("" if sys.stdin is None else sys.stdin.readline().strip())
    if not token:
        raise UsageError(
            "no token was given",
            hint=f"pass --token-file FILE, set {TOKEN_VARIABLE}, or pipe it in; `raftchaos token create NAME` on a "
            "peer's machine creates one",
        )
    return token
