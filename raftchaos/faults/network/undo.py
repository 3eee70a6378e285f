"""The undo steps of the faults of the kernel's network. The reaper imports this: standard library only."""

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
    """Delete uses of faults (`name`) from tables (`table`) of namespaces (`inode`, `path`), those of a table together.
    Returns for each its counts, or why it is still there. One that is gone is a success."""
    together: dict[tuple[int, str], list[int]] = {}
    for index, step in enumerate(steps):
        together.setdefault((int(step["inode"]), str(step["table"])), []).append(index)
    results: list[dict[str, int] | RevertFailed] = [{} for _ in steps]
    for (_, table), indexes in together.items():
        names = [str(steps[index]["name"]) for index in indexes]
        try:
            counts, left = places.inside(place_of(steps[indexes[0]]), partial(_delete, table, names))
        except PlaceGone:
            continue
        except CommandFailed as error:
            counts, left = {}, dict.fromkeys(names, str(error))
        for index, name in zip(indexes, names, strict=True):
            why = left.get(name)
            results[index] = (
                RevertFailed(f"the rules {name} in the nftables table {table} cannot be deleted: {why}")
                if why
                else counts.pop(name, {})  # the counts of a repeated step are returned once
            )
    return results


def _delete(table: str, names: list[str]) -> tuple[dict[str, dict[str, int]], dict[str, str]]:
    """The counts of the uses, as far as they can be read, and why some are still there."""
    found = {}
    with contextlib.suppress(CommandFailed):  # deleting it matters more
        alone = len(names) == 1
        found = {names[0]: nftables.counters_of(table, names[0], rules.COUNTERS)} if alone else nftables.counters(table)
    left = nftables.delete(table, names)
    return {name: rules.effect_of(found[name]) for name in names if name in found}, left


def delete_use(step: dict[str, Any]) -> dict[str, int]:
    """`delete_rules` for one. Raises `RevertFailed`."""
    (result,) = delete_rules([step])
    if isinstance(result, RevertFailed):
        raise result
    return result


def end_calls(step: dict[str, Any]) -> dict[str, int]:
    """`delete_use` for rules that turn the connections of a pod to a `port`. These would hang without the rules, so
    they are closed first. Then the copies of the pod's keys in a `folder` go. Raises `RevertFailed`."""
    with contextlib.suppress(RevertFailed, CommandFailed, PlaceGone):  # deleting the rules matters more
        stop_turning(step)
        places.inside(place_of(step), lambda: connections.close(connections.through_proxy(int(step["port"]))))
    shutil.rmtree(step["folder"], ignore_errors=True)
    return delete_use(step)


def stop_turning(step: dict[str, Any]) -> None:
    """End the lease of a use now; its rules stay. Raises `RevertFailed`."""
    try:
        with contextlib.suppress(PlaceGone):
            places.inside(place_of(step), partial(nftables.lapse, str(step["table"]), str(step["name"])))
    except CommandFailed as error:
        raise RevertFailed(f"the rules {step['name']} cannot be turned off: {error}") from None


def remove_queue(step: dict[str, Any]) -> dict[str, int]:
    """Remove one part (`part`) of our queueing discipline (`handle`), and all of it with the last part. The interface
    is found by its number (`index`) in a namespace, as it may be renamed. What is gone is a success; others' are left
    alone."""
    place, index = place_of(step), int(step["index"])
    interface: str | None = str(step["interface"])
    try:
        interface = queues.name_of(place, index)
        if interface is not None:
            _remove_queue(place, index, interface, step)
    except PlaceGone:
        return {}
    except CommandFailed as error:
        raise RevertFailed(f"the queueing discipline of {interface} cannot be reverted: {error}") from None
    return {}


def _remove_queue(place: Place, index: int, interface: str, step: dict[str, Any]) -> None:
    try:
        queues.remove(place, interface, str(step["handle"]), str(step["part"]))
    except CommandFailed as error:
        if not error.nothing_there or queues.name_of(place, index) not in (None, interface):
            raise  # it was renamed just now: the next try finds it


def counted(place: Place, table: str, name: str) -> dict[str, int]:
    """What a use has counted so far. Raises `PlaceGone` and `CommandFailed`."""
    return rules.effect_of(places.inside(place, partial(nftables.counters_of, table, name, rules.COUNTERS)))


def place_of(step: dict[str, Any]) -> Place:
    """The namespace that a step names."""
    return Place(int(step["inode"]), str(step["path"]))
