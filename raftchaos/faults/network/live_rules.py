"""Read back from the kernel which of this peer's nftables rules are active. The functions block.

A *peer* is the raftchaos daemon on a node. An *injection* is one fault on one target. Its nftables objects share a
*name* as their prefix, and have a comment with the fault's type and its *key*, which identifies the fault within its
task.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Final

from raftchaos.errors import HostEnvironmentError
from raftchaos.faults.network import netns, nftables, ruleset
from raftchaos.faults.network.netns import CommandError, NamespaceGoneError, NetNamespace

_MAX_NAMESPACES: Final = 32
"""The most namespaces to scan, since each takes a few milliseconds. Namespaces with known faults come first."""


def find_live_injections(table: str, fault: str, in_use: Iterable[NetNamespace]) -> dict[str, str]:
    """Return the key of each active injection of a fault type, by injection name.

    The scan covers the peer's own namespace, the namespaces in `in_use`, and the named namespaces.

    Raises:
        HostEnvironmentError: The rules in the peer's own namespace cannot be read.
    """
    peer_namespace = netns.own_namespace()
    try:
        keys = netns.call_in(peer_namespace, partial(_live_keys, table, fault))
    except (CommandError, NamespaceGoneError) as error:
        raise HostEnvironmentError(f"the rules in nftables cannot be read: {error}") from None
    namespaces = dict.fromkeys([*in_use, *_named_namespaces()])
    for namespace in list(namespaces)[:_MAX_NAMESPACES]:
        if namespace.inode != peer_namespace.inode:
            with contextlib.suppress(CommandError, NamespaceGoneError):
                keys.update(netns.call_in(namespace, partial(_live_keys, table, fault)))
    return keys


def _live_keys(table: str, fault: str) -> dict[str, str]:
    comments = {name: ruleset.parse_comment(comment) for name, comment in nftables.list_live(table).items()}
    return {name: key for name, (fault_type, key) in comments.items() if fault_type == fault}


def _named_namespaces() -> list[NetNamespace]:
    namespaces = []
    with contextlib.suppress(OSError):
        for path in sorted(Path(netns.NAMED_NAMESPACES_DIR).iterdir()):
            with contextlib.suppress(NamespaceGoneError, PermissionError):
                namespaces.append(netns.named_namespace(path.name))
    return namespaces
