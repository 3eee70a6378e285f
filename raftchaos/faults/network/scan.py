"""Read back from the kernel which of this peer's rules are active. The functions block."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Final

from raftchaos.errors import MachineUnusable
from raftchaos.faults.network import nftables, places, rules
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone

_NAMESPACES: Final = 32
"""The limit on scanned namespaces, since each takes a few milliseconds. Those in use come first."""


def live_uses(table: str, fault: str, in_use: Iterable[Place]) -> dict[str, str]:
    """Return the key of each active injection of a fault type, by injection name.

    The scan covers the peer's own namespace, the namespaces in `in_use`, and the named namespaces.

    Raises:
        HostEnvironmentError: The rules in the peer's own namespace cannot be read.
    """
    peer_namespace = places.own()
    try:
        keys = places.inside(peer_namespace, partial(_live, table, fault))
    except (CommandFailed, PlaceGone) as error:
        raise MachineUnusable(f"the rules in nftables cannot be read: {error}") from None
    namespaces = dict.fromkeys([*in_use, *_with_names()])
    for namespace in list(namespaces)[:_NAMESPACES]:
        if namespace.inode != peer_namespace.inode:
            with contextlib.suppress(CommandFailed, PlaceGone):
                keys.update(places.inside(namespace, partial(_live, table, fault)))
    return keys


def _live(table: str, fault: str) -> dict[str, str]:
    comments = {name: rules.described(comment) for name, comment in nftables.live(table).items()}
    return {name: key for name, (fault_type, key) in comments.items() if fault_type == fault}


def _with_names() -> list[Place]:
    namespaces = []
    with contextlib.suppress(OSError):
        for path in sorted(Path(places.NAMED).iterdir()):
            with contextlib.suppress(PlaceGone, PermissionError):
                namespaces.append(places.named(path.name))
    return namespaces
