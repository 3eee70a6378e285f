"""New rules are still encoded by `nft`. So that it has no existing rules to read, it runs in an empty network
namespace, from which the encoded rules are exported and sent to the real one.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from functools import partial

from raftchaos.faults.network import nftables, places
from raftchaos.faults.network.netlink import NetlinkMessage
from raftchaos.faults.network.places import CommandError, NamespaceGoneError, NetNamespace

NamespacedScript = tuple[NetNamespace, str]
"""A namespace and the `nft -f` script that creates rules in it."""


def install_rules(scripts: Sequence[NamespacedScript], fds: Sequence[int] = ()) -> list[Exception | None]:
    """Install several scripts, in one batch per namespace. `nft` inherits `fds`.

    Returns:
        For each script, None or its `NamespaceGoneError` or `CommandError`. A failing script does not affect the
        others.
    """
    errors: list[Exception | None] = [None] * len(scripts)
    for namespace in dict.fromkeys(namespace for namespace, _ in scripts):
        indexes = [index for index, (script_namespace, _) in enumerate(scripts) if script_namespace == namespace]
        try:
            _install_script(namespace, "".join(scripts[index][1] for index in indexes), fds)
        except (CommandError, NamespaceGoneError) as error:
            for index in indexes:
                errors[index] = error if len(indexes) == 1 else install_rules([scripts[index]], fds)[0]
    return errors


def _install_script(namespace: NetNamespace, script: str, fds: Sequence[int]) -> None:
    with contextlib.suppress(CommandError):
        messages = places.call_in_empty_namespace(partial(_compile_script, script, fds))
        places.call_in(namespace, partial(nftables.import_ruleset, messages))
        return
    # Fall back to plain `nft`, which needs no new namespace and gives better error messages.
    places.run(namespace, ["nft", "-f", "-"], script, fds)


def refill_sets(namespace: NetNamespace, script: str, fds: Sequence[int] = ()) -> None:
    """Replace the elements of existing sets with those of a script that creates only these sets.

    Raises `NamespaceGoneError` or `CommandError`.
    """
    with contextlib.suppress(CommandError):
        messages = places.call_in_empty_namespace(partial(_compile_script, script, fds))
        places.call_in(namespace, partial(nftables.import_set_elements, messages))
        return
    lines = [line for line in script.splitlines() if not line.startswith(("add table ", "add set "))]
    places.run(namespace, ["nft", "-f", "-"], "\n".join([*lines, ""]), fds)


def _compile_script(script: str, fds: Sequence[int]) -> list[NetlinkMessage]:
    places.run(places.own_namespace(), ["nft", "-f", "-"], script, fds)
    return nftables.export_ruleset()
