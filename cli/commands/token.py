"""`raftchaos token`: manage the tokens that grant access to a cluster.

A token is issued either to a caller or, as a join token, to a new peer.
"""

from pathlib import Path

import click

from raftchaos.cli.completion import complete_token
from raftchaos.cli.options import CommandGroup, client_options, duration_seconds
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, format_utc, print_note, show, table
from raftchaos.common.errors import Conflict, UsageError
from raftchaos.common.network.address import is_loopback, parse_address
from raftchaos.common.system.files import write_atomically
from raftchaos.common.text import join_names
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.access import IssuedToken, JoinTokenView, Role, TokenView
lazy from raftchaos.common.identity.certificates import create_csr, key_to_pem, new_key
lazy from raftchaos.node.config import join_command


@click.group("token", cls=CommandGroup)
def command() -> None:
    """Create, list and revoke tokens for callers and joining peers.

    \b
    Example:
      raftchaos token create ci --role operator --ttl 30d
    """


@command.command("create")
@click.argument("name", required=False)
@click.option(
    "--role",
    type=click.Choice(["viewer", "operator", "admin"]),
    default="viewer",
    show_default=True,
    help="A viewer can read, an operator can also run experiments, and an admin can do everything.",
)
@click.option("--join", is_flag=True, help="Create a token for joining peers, instead of one for a caller.")
@click.option("--single-use", is_flag=True, help="With --join: valid for one peer only.")
@click.option(
    "--ttl",
    "lifetime",
    type=duration_seconds,
    metavar="TIME",
    help="Lifetime, such as 30m, 12h or 90d; default: 90d, or 1h for a join token.",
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
    single_use: bool,
    lifetime: float | None,
    certificate: Path | None,
    peers: str,
    output: str,
) -> None:
    """Create a token and show it; it is shown only once.

    \b
    Example:
      raftchaos token create ci --role operator
      raftchaos token create --join --single-use
    """
    if single_use and not join:
        raise UsageError("--single-use applies only to join tokens", hint="use `--join --single-use` without a NAME")
    if join and name is not None:
        raise UsageError("NAME and --join cannot be used together", hint="give only one of them")
    if not join and name is None:
        raise UsageError("either NAME or --join is required", hint="give one of them")
    if certificate is not None:
        if name is None:
            raise UsageError("--certificate and --join cannot be used together")
        _create_certificate(name, role, lifetime, certificate, peers, output)
        return

    if name is None:
        _create_join_token(lifetime, single_use, peers, output)
        return
    issued = call_peer(peers, lambda client: client.create_token(name, role, lifetime))
    show(output, issued, escape(issued.token))
    if output == "table":  # Standard output has only the token, so that it can be redirected to a file.
        print_note(
            f"This token for the {role} {name} is shown only once: "
            "store it where only its owner can read it, or use it with `raftchaos login HOST:PORT`."
        )


def _create_join_token(lifetime: float | None, single_use: bool, peers: str, output: str) -> None:
    """Create a join token, and print the command that uses it."""

    async def request(client: Client) -> tuple[IssuedToken, list[str]]:
        """Return the token, and the API addresses of the peer that was called and of the other voters."""
        own_address = (await client.status(other_nodes=False)).api_address
        voter_addresses = [node.api_address for node in await client.nodes() if node.voter]
        issued = await client.create_join_token(ttl_seconds=lifetime, single_use=single_use)
        return issued, list(dict.fromkeys([own_address, *voter_addresses]))

    issued, addresses = call_peer(peers, request)
    if is_loopback(parse_address(addresses[0])[0]):  # Only further peers on this machine can join.
        show(output, issued, escape(join_command(issued.token, addresses[0])))
        return
    show(output, issued, escape(f"RAFTCHAOS_JOIN_TOKEN={issued.token} raftchaos cluster join {' '.join(addresses)}"))
    if output == "table":
        print_note(
            "Run this as root on a host with the .deb or the .rpm. With sudo, leave out the variable, and paste the "
            "token when asked. Without the package, use `raftchaos peer --join`."
        )


def _create_certificate(name: str, role: Role, lifetime: float | None, file: Path, peers: str, output: str) -> None:
    """Generate a key, have the cluster certify it, and write the key and the certificate to `file`."""
    if file.exists():
        raise Conflict(f"{file} already exists", hint="name another file")
    key = new_key()

    issued = call_peer(
        peers, lambda client: client.create_certificate(name, role, create_csr(key, name).decode(), lifetime)
    )
    write_atomically(file, key_to_pem(key) + issued.certificate.encode())
    data = {"name": name, "role": role, "file": str(file)}
    show(output, data, f"wrote {escape(file)}: a certificate for the {role} {escape(name)}, with its key")


@command.command("list")
@client_options
def list_tokens(peers: str, output: str) -> None:
    """Show all tokens, without their secrets, and the suites, schedules and objectives that each owns.

    \b
    Example:
      raftchaos token list
    """
    response = call_peer(peers, lambda client: client.tokens())
    rows = table("id", "name", "role", "ends", "made by", "used by")
    for token in response.tokens:
        rows.add_row(token.id, escape(token.name), token.role, _format_expiry(token), escape(token.created_by), "")
    for join_token in response.join_tokens:
        kind = "join once" if join_token.single_use else "join"
        rows.add_row(
            join_token.id,
            "",
            kind,
            _format_expiry(join_token),
            escape(join_token.created_by),
            escape(join_token.used_by),
        )
    owners = [_describe_ownership(token) for token in response.tokens if token.owns]
    show(output, response, rows, *owners)


@command.command("revoke")
@click.argument("token", metavar="NAME|ID|TOKEN", shell_complete=complete_token)
@client_options
def revoke(token: str, peers: str, output: str) -> None:
    """Revoke a token at once, on every peer. That cancels its tasks, and suspends what it owns.

    \b
    Example:
      raftchaos token revoke ci
    """

    async def request(client: Client) -> tuple[str, list[TokenView]]:
        listed = (await client.tokens()).tokens
        revoked_id = await client.revoke_token(token)
        return revoked_id, [view for view in listed if view.owns and (view.id == revoked_id or view.name == token)]

    revoked, owners = call_peer(peers, request)
    notes = [f"It owned {_list_work(owner)}. `raftchaos status` shows what is suspended." for owner in owners]
    show(output, {"revoked": revoked}, f"revoked {escape(revoked)}", *notes)


def _describe_ownership(token: TokenView) -> str:
    subject = f"{escape(token.name)} ({token.id})"
    if token.expired:
        return f"{subject} has expired and opens nothing. Until it is revoked, it still owns {_list_work(token)}."
    return f"{subject} owns {_list_work(token)}."


def _list_work(token: TokenView) -> str:
    return escape(join_names([f"the {work.kind} {work.name}" for work in token.owns]))


def _format_expiry(token: TokenView | JoinTokenView) -> str:
    return format_utc(token.expires_ms / 1000) + (" (ended)" if token.expired else "")
