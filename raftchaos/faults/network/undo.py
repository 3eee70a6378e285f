"""The undo steps of the network faults.

The reaper imports this module, so it may use only the standard library.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Sequence
from functools import partial
from typing import Any

from raftchaos.errors import RevertFailed
from raftchaos.faults.network import connections, nftables, places, queues, rules
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone


def delete_rules(steps: Sequence[dict[str, Any]]) -> list[dict[str, int] | RevertFailed]:
    """Delete the rules of several injections, in one batch per table.

    Each step gives the injection's `name`, its `table`, and the `inode` and `path` of its namespace.

    Returns:
        For each step, the injection's effect or the error that prevented its deletion. A missing injection counts as
        deleted.
    """
    by_table: dict[tuple[int, str], list[int]] = {}
    for index, step in enumerate(steps):
        by_table.setdefault((int(step["inode"]), str(step["table"])), []).append(index)
    results: list[dict[str, int] | RevertFailed] = [{} for _ in steps]
    for (_, table), indexes in by_table.items():
        names = [str(steps[index]["name"]) for index in indexes]
        try:
            counts, failures = places.inside(place_of(steps[indexes[0]]), partial(_delete, table, names))
        except PlaceGone:
            continue
        except CommandFailed as error:
            counts = {}
            failures = dict.fromkeys(names, str(error))
        for index, name in zip(indexes, names, strict=True):
            if reason := failures.get(name):
                results[index] = RevertFailed(
                    f"the rules {name} in the nftables table {table} cannot be deleted: {reason}"
                )
            else:
                # If a step is repeated, its counts are returned only once.
                results[index] = counts.pop(name, {})
    return results


def _delete(table: str, names: list[str]) -> tuple[dict[str, dict[str, int]], dict[str, str]]:
    """Delete injections, and return the effects that could be read and the errors of failed deletions."""
    counters = {}
    with contextlib.suppress(CommandFailed):  # Deleting the rules matters more than their counters.
        if len(names) == 1:
            counters = {names[0]: nftables.counters_of(table, names[0], rules.COUNTERS)}
        else:
            counters = nftables.counters(table)
    failures = nftables.delete(table, names)
    return {name: rules.effect_of(counters[name]) for name in names if name in counters}, failures


def delete_use(step: dict[str, Any]) -> dict[str, int]:
    """Delete the rules of one injection and return its effect. Raises `RevertFailed`."""
    (result,) = delete_rules([step])
    if isinstance(result, RevertFailed):
        raise result
    return result


def end_calls(step: dict[str, Any]) -> dict[str, int]:
    """Delete the rules that redirect a pod's outgoing connections to the step's `port`.

    The redirected connections would hang without the rules, so they are closed first. The copies of the pod's keys in
    the step's `folder` are deleted too. Raises `RevertFailed`.
    """
    with contextlib.suppress(RevertFailed, CommandFailed, PlaceGone):  # Deleting the rules matters more.
        stop_turning(step)
        places.inside(place_of(step), lambda: connections.close(connections.through_proxy(int(step["port"]))))
    shutil.rmtree(step["folder"], ignore_errors=True)
    return delete_use(step)


def stop_turning(step: dict[str, Any]) -> None:
    """Deactivate an injection's rules without deleting them. Raises `RevertFailed`."""
    try:
        with contextlib.suppress(PlaceGone):
            places.inside(place_of(step), partial(nftables.lapse, str(step["table"]), str(step["name"])))
    except CommandFailed as error:
        raise RevertFailed(f"the rules {step['name']} cannot be turned off: {error}") from None


def remove_queue(step: dict[str, Any]) -> dict[str, int]:
    """Remove the step's `part` of the qdisc with the step's `handle`, and the qdisc with its last part.

    The interface is found by its `index`, because it may have been renamed. A missing interface or qdisc counts as
    reverted, and a foreign qdisc is left alone.
    """
    namespace = place_of(step)
    index = int(step["index"])
    interface: str | None = str(step["interface"])
    try:
        interface = queues.name_of(namespace, index)
        if interface is not None:
            _remove_queue(namespace, index, interface, step)
    except PlaceGone:
        return {}
    except CommandFailed as error:
        raise RevertFailed(f"the queueing discipline of {interface} cannot be reverted: {error}") from None
    return {}


def _remove_queue(namespace: Place, index: int, interface: str, step: dict[str, Any]) -> None:
    try:
        queues.remove(namespace, interface, str(step["handle"]), str(step["part"]))
    except CommandFailed as error:
        if not error.nothing_there or queues.name_of(namespace, index) not in (None, interface):
            raise  # The interface has just been renamed. The next attempt will find it.


def counted(namespace: Place, table: str, name: str) -> dict[str, int]:
    """Return an injection's effect so far. Raises `NamespaceGoneError` or `CommandError`."""
    return rules.effect_of(places.inside(namespace, partial(nftables.counters_of, table, name, rules.COUNTERS)))


def place_of(step: dict[str, Any]) -> Place:
    """Return the network namespace that an undo step refers to."""
    return Place(int(step["inode"]), str(step["path"]))
