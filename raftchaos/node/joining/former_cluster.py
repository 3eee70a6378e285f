"""Keeps a first peer that has lost its data directory from founding a second cluster.

The first peer of a cluster has no `--join`, so its settings alone cannot tell a first start from one after a loss. A
peer without `--join` therefore notes the other members outside of its data directory, in its user's state directory.
"""

import asyncio
import contextlib
import hashlib
import os
import shlex
from collections.abc import Collection
from pathlib import Path

from raftchaos.client.endpoints import is_listening
from raftchaos.common.errors import Conflict, HostEnvironmentError, UsageError
from raftchaos.common.hints import RunCommand
from raftchaos.common.network.address import is_loopback, parse_address
from raftchaos.common.system.files import state_home, write_atomically
from raftchaos.common.text import join_names


def note_members(data_dir: Path, addresses: Collection[str]) -> None:
    """Record the API addresses of the other members, or delete the note if there are none.

    Errors are ignored, because a peer in a container usually has no state directory.
    """
    with contextlib.suppress(HostEnvironmentError, OSError):
        note = _note_file(data_dir)
        if addresses:
            note.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(note, "".join(f"{address}\n" for address in sorted(addresses)).encode())
        else:
            note.unlink(missing_ok=True)


async def refuse_second_cluster(data_dir: Path) -> None:
    """Raise `Conflict` if an empty data directory had a cluster that may still exist.

    This also deletes the notes of all clusters that have ended, because each one in a temporary folder leaves its own.
    """
    try:
        note = _note_file(data_dir)
        notes = await asyncio.to_thread(lambda: list(note.parent.iterdir()))
    except HostEnvironmentError, OSError:  # There are no notes.
        return
    members_by_note = {path: await _remaining_members(path) for path in notes}
    addresses = members_by_note.get(note)
    if not addresses:
        return
    raise Conflict(
        f"{data_dir} has no data, but its peer was in a cluster with {join_names(addresses)}, "
        "and would now create a second one",
        hint=RunCommand(
            "to join that cluster again, run the command that `raftchaos token create --join` prints there; "
            "to create a new cluster, first run",
            f"rm {shlex.quote(str(note))}",
        ),
    )


async def _remaining_members(note: Path) -> list[str]:
    """Return the addresses in a note. If its cluster has ended or it is unusable, return none.

    A member on another machine may only be down, so its silence proves nothing. A cluster that was all on this machine
    has ended once none of its peers listens, and its note is then deleted.
    """
    with contextlib.suppress(OSError, UsageError, ValueError):
        addresses = (await asyncio.to_thread(note.read_text)).split()
        hosts = [parse_address(address)[0] for address in addresses]
        if not all(map(is_loopback, hosts)) or any(await asyncio.gather(*map(is_listening, addresses))):
            return addresses
        if addresses:  # An empty file is a note that another peer is writing.
            await asyncio.to_thread(note.unlink)
    return []


def _note_file(data_dir: Path) -> Path:
    name = hashlib.sha256(os.fsencode(data_dir.absolute())).hexdigest()[:16]
    return state_home() / "raftchaos-members" / name
