"""`raftchaos doctor`: what does not work on this machine, and how to fix it."""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from raftchaos.address import DEFAULT_API, INSECURE
from raftchaos.cli.contexts import addresses, credentials_for
from raftchaos.cli.options import client_options
from raftchaos.cli.output import plain, show, table, word
from raftchaos.config import peer_settings, read_config
from raftchaos.errors import MachineUnusable, RaftchaosError, Unreachable
from raftchaos.identity.local import socket_of

if TYPE_CHECKING:
    from raftchaos.first_steps.machine import Check

_PATIENCE: Final = 2.0
"""Seconds for the answer of a peer."""
_ASKING: Final = ("commands that ask it",)


@click.command("doctor")
@click.option(
    "--config",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Config file of the peer that is to run here; default: a peer without options.",
)
@client_options
def command(config: Path | None, peers: str, output: str) -> int:
    """Show what a peer needs on this machine, what does not work without it, and how to fix it. Changes nothing.

    Checks as the current user; root can do more. Exit code 0: a peer can run here, and those that --peer
    names answer, even if some faults do not work; 5: something failed.

    \b
    Examples:
      raftchaos doctor
      raftchaos doctor --config chaos/peer.yaml
    """
    from raftchaos.first_steps.machine import Check, check_disk, check_machine

    said = read_config(config) if config is not None else {}
    try:
        settings = peer_settings({}, said)
        disk, used = check_disk(settings.data_dir), os.path.isdir(settings.data_dir)
    except MachineUnusable as error:  # a user without a home, as in many containers
        settings = peer_settings({"data-dir": "."}, said)
        disk = Check("data directory", "failed", error.message, ("peers",), str(error.hint))
        used = False
    named = peers != DEFAULT_API
    start = "raftchaos peer" if named or config is None else f"raftchaos peer --config {shlex.quote(str(config))}"
    way = INSECURE if settings.insecure or peers.startswith(INSECURE) else ""
    found = [way + address for address in (addresses(peers) if named else [settings.listen])]
    asked = asyncio.run(_ask(found, named, start))
    running = socket_of(settings.listen) is not None
    elsewhere = running and not used and config is None  # as in a pod: the peer was given another folder
    checks = [*([] if elsewhere else [disk]), *check_machine(settings, running=running), *asked]
    rows = table("check", "", "found", "does not work", "how to fix it", firm=["check", ""])
    for one in checks:
        if one.state != "ok":
            rows.add_row(one.name, word(one.state), plain(one.found), ", ".join(one.affects), plain(one.fix))
    working = ", ".join(one.name for one in checks if one.state == "ok")
    failed = any(one.state == "failed" for one in checks)
    data = {"usable": not failed, "checks": [one._asdict() for one in checks]}
    show(output, data, f"ok: {plain(working)}", rows)
    return MachineUnusable.spec.exit_code if failed else 0


async def _ask(peers: Sequence[str], named: bool, start: str) -> list[Check]:
    return await asyncio.gather(*(_peer(address, named, start) for address in peers))


async def _peer(address: str, named: bool, start: str) -> Check:
    """Whether a peer answers there. One that somebody has named must. `start` is the command that starts it."""
    from raftchaos.client import Client
    from raftchaos.first_steps.machine import Check

    what = f"peer {address}"
    _, credentials = credentials_for(address, other=False)
    try:
        async with Client([address], credentials=credentials, timeout=_PATIENCE) as client:
            status = await client.status()
    except Unreachable as error:
        fix = f"start it: {start}; if it runs as another user, log in: raftchaos login {address}"
        return Check(what, "failed" if named else "limited", str(error), _ASKING, fix)
    except RaftchaosError as error:
        return Check(what, "limited", str(error), _ASKING, str(error.hint))
    found = f"{status.name} ({status.role}, {status.version})"
    if status.unsafe:
        return Check(what, "limited", found, ("new experiments",), "; ".join(status.unsafe))
    return Check(what, "ok", found)
