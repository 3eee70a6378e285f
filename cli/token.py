"""`raftchaos token`: tokens for callers and for joining peers."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.names import TOKENS
from raftchaos.cli.options import Noun, client_options, span
from raftchaos.cli.output import moment, plain, show, table
from raftchaos.errors import Conflict, UsageError
from raftchaos.files import write_atomically

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.access import IssuedToken, JoinTokenView, Role, TokenView


@click.group("token", cls=Noun)
def command() -> None:
    """Create, list and revoke tokens for callers and joining peers.

    \b
    Example:
      raftchaos token create ci --role operator --for 30d
    """


@command.command("create")
@click.argument("name", required=False)
@click.option(
    "--role",
    type=click.Choice(["viewer", "operator", "admin"]),
    default="viewer",
    show_default=True,
    help="What its holder may do: read, also run experiments, or everything.",
)
@click.option("--join", is_flag=True, help="Create a token for joining peers, instead of one for a caller.")
@click.option("--single", is_flag=True, help="With --join: valid for one peer only.")
@click.option(
    "--for",
    "lifetime",
    type=span,
    metavar="TIME",
    help="How long it is valid, such as 30m, 12h or 90d; default 90d, for a join token 1h.",
)
@click.option(
    "--certificate",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Create a certificate instead, and write it with its key to this file (mode 600).",
)
@client_options
def create(
    name: str | None,
    role: Role,
    join: bool,
    single: bool,
    lifetime: float | None,
    certificate: Path | None,
    peers: str,
    output: str,
) -> None:
    """Create a token and show it; it is shown only once.

    \b
    Example:
      raftchaos token create ci --role operator
      raftchaos token create --join --single
    """
    if single and not join:
        raise UsageError("--single applies only to join tokens", hint="use `--join --single` without a NAME")
    if join and name is not None:
        raise UsageError("found both a NAME and --join", hint="give only one of them")
    if not join and name is None:
        raise UsageError("found neither a NAME nor --join", hint="give one of them")
    if certificate is not None:
        if name is None:
            raise UsageError("found --certificate and --join, expected one of them")
        _certificate(name, role, lifetime, certificate, peers, output)
        return

    async def request(client: Client) -> tuple[IssuedToken, str]:
        if name is not None:
            return await client.create_token(name, role, lifetime), ""
        issued = await client.create_join_token(seconds=lifetime, single=single)
        return issued, (await client.status()).api_address

    from raftchaos.config import join_command

    issued, address = ask(peers, request)
    if name is not None:
        lines = [
            plain(issued.token),
            "",
            f"This token for the {role} {plain(name)} is shown only once: "
            "store it where only its owner can read it, or use it with `raftchaos login HOST:PORT`.",
        ]
    else:
        lines = [plain(join_command(issued.token, address))]
    show(output, issued, *lines)


def _certificate(name: str, role: Role, lifetime: float | None, file: Path, peers: str, output: str) -> None:
    """Generate a key, have the cluster certify it, and write the key and the certificate to `file`."""
    from raftchaos.identity.certificates import key_bytes, new_key, request_for

    if file.exists():
        raise Conflict(f"{file} already exists", hint="name another file")
    key = new_key()

    issued = ask(peers, lambda client: client.create_certificate(name, role, request_for(key, name).decode(), lifetime))
    write_atomically(file, key_bytes(key) + issued.certificate.encode())
    data = {"name": name, "role": role, "file": str(file)}
    show(output, data, f"wrote {plain(file)}: a certificate for the {role} {plain(name)}, with its key")


@command.command("list")
@client_options
def list_tokens(peers: str, output: str) -> None:
    """Show all tokens, without their secrets.

    \b
    Example:
      raftchaos token list
    """
    response = ask(peers, lambda client: client.tokens())
    rows = table("id", "name", "role", "ends", "made by", "used by")
    for token in response.tokens:
        rows.add_row(token.id, plain(token.name), token.role, _ends(token), plain(token.created_by), "")
    for join_token in response.join_tokens:
        kind = "join once" if join_token.single else "join"
        rows.add_row(
            join_token.id, "", kind, _ends(join_token), plain(join_token.created_by), plain(join_token.used_by)
        )
    show(output, response, rows)


@command.command("revoke")
@click.argument("token", metavar="NAME|ID|TOKEN", shell_complete=TOKENS)
@client_options
def revoke(token: str, peers: str, output: str) -> None:
    """Revoke a token at once, on every peer.

    \b
    Example:
      raftchaos token revoke ci
    """
    revoked = ask(peers, lambda client: client.revoke_token(token))
    show(output, {"revoked": revoked}, f"revoked {plain(revoked)}")


def _ends(token: TokenView | JoinTokenView) -> str:
    return moment(token.expires_ms / 1000) + (" (ended)" if token.ended else "")
