"""Asks the kernel which of this peer's nftables rules are active. All functions in this module are blocking.

The names of an injection's nftables objects all start with the same prefix, the *injection name*. An nftables comment
records the fault's type and its key.
"""

import contextlib
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Final

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.faults.netstack import netns, nftables
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.rules import ruleset

_MAX_NAMESPACES: Final = 32
"""The maximum number of network namespaces to scan. It is limited because each scan takes a few milliseconds.

The namespaces that are known to have faults are scanned first.
"""


def find_live_injections(table: str, fault: str, in_use: Iterable[NetNamespace]) -> dict[str, str]:
    """Return a mapping from injection name to key for the active injections of the fault type `fault`.

    The scan covers the peer's own network namespace, the namespaces in `in_use` (those known to have faults), and the
    namespaces that were created with `ip netns`.

    Raises:
        HostEnvironmentError: If the rules in the peer's own namespace cannot be read.
    """
    peer_namespace = netns.own_namespace()
    try:
        key_by_name = netns.call_in(peer_namespace, partial(_live_keys, table, fault))
    except (CommandError, NamespaceGoneError) as error:
        raise HostEnvironmentError(f"the rules in nftables cannot be read: {error}") from None
    namespaces = dict.fromkeys([*in_use, *_named_namespaces()])
    for namespace in list(namespaces)[:_MAX_NAMESPACES]:
        if namespace.inode != peer_namespace.inode:
            with contextlib.suppress(CommandError, NamespaceGoneError):
                key_by_name.update(netns.call_in(namespace, partial(_live_keys, table, fault)))
    return key_by_name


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
