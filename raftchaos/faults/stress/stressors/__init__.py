"""Stressors: the code that a worker process runs to consume a resource.

The worker calls `start` once, `work` repeatedly, and finally `stop`. Parameters arrive already validated.

- `cpu` and `disk_io` keep CPUs and disks busy, using subprocesses that the `workers` module manages.
- `memory`, `disk_space` and `descriptors` acquire a resource step by step, and always leave a reserve.
- `full_disk` leaves none, for experiments that ask for that.
- `target_folder` lets the stressors of disks notice that their disk is gone.
- `faketime` runs a command with a shifted clock.
"""

import importlib
from collections.abc import Mapping
from typing import Any, Protocol


class StressorError(Exception):
    """A stressor cannot start or continue. The message gives the reason."""


class Stressor(Protocol):
    """The interface between a worker process and its stressor."""

    def start(self) -> None:
        """Start consuming the resource. Raises `StressorError` or `OSError`."""
        ...

    def work(self) -> float:
        """Do a small step of work, and return the seconds to wait before the next step."""
        ...

    def stop(self) -> None:
        """Release all resources."""
        ...

    def effect(self) -> dict[str, int]:
        """Return the counters so far. The counter `affected` is zero if the stressor has consumed nothing."""
        ...


def make_stressor(reference: str, parameters: Mapping[str, Any]) -> Stressor:
    """Import and create the stressor whose class is given as `module:class`."""
    module, _, class_name = reference.partition(":")
    stressor: Stressor = getattr(importlib.import_module(module), class_name)(parameters)
    return stressor
