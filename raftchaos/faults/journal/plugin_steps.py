"""Finds the function that executes the undo steps of a package plug-in.

The reaper imports this module, so it looks at the entry points alone, and needs no catalog of faults.
"""

import importlib
from collections.abc import Callable
from importlib.metadata import entry_points
from typing import Any, Final

from raftchaos.common.errors import RevertFailed

ENTRY_POINT_GROUP: Final = "raftchaos.faults"


def find_undo_handler(fault: str) -> Callable[[dict[str, Any]], dict[str, int]]:
    """Return the `undo` function of a plug-in's fault. Raises `RevertFailed` if its package is not installed."""
    for entry_point in entry_points(group=ENTRY_POINT_GROUP, name=fault):
        handler: Callable[[dict[str, Any]], dict[str, int]] = importlib.import_module(entry_point.value).undo
        return handler
    raise RevertFailed(f"cannot revert the fault {fault}: no installed package provides it")
