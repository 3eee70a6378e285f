"""The file in which a worker process reports the progress of its stressor.

The process that reverts the fault can read the file even after the worker has been killed.
"""

import contextlib
import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

_FILE_SIZE_BYTES: Final = 512
"""Every write is padded to this size, so later writes need no new space and succeed even on a full disk."""
_FILE_NAME: Final = "counts"
_READ_ATTEMPTS: Final = 3
"""A read is retried because it may overlap with a write."""


@dataclass(frozen=True, slots=True)
class StressorProgress:
    """The state and counters of a stressor at one moment."""

    is_running: bool = False
    error: str | None = None
    """The reason why the stressor failed, or None."""
    effect: Mapping[str, int] = field(default_factory=dict)
    """The counters that record what the stressor has consumed."""


class ProgressWriter:
    """The writer of a progress file. Each update is a single `pwrite` of a fixed size."""

    def __init__(self, folder: Path) -> None:
        self._fd = os.open(folder / _FILE_NAME, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def write(self, progress: StressorProgress) -> None:
        """Replace the file's contents."""
        text = json.dumps(
            {
                "on": progress.is_running,
                "problem": (progress.error or "")[: _FILE_SIZE_BYTES // 2],
                "effect": dict(progress.effect),
            }
        )
        with contextlib.suppress(OSError):  # On failure the previous contents remain.
            os.pwrite(self._fd, text.encode().ljust(_FILE_SIZE_BYTES), 0)

    def close(self) -> None:
        """Close the file."""
        os.close(self._fd)


def read_progress(folder: Path) -> StressorProgress:
    """Return the latest progress, or a default `StressorProgress` if nothing has been written."""
    for _ in range(_READ_ATTEMPTS):
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
            document = json.loads((folder / _FILE_NAME).read_bytes())
            effect = {str(name): int(count) for name, count in document["effect"].items()}
            error = str(document["problem"]) or None
            return StressorProgress(is_running=bool(document["on"]), error=error, effect=effect)
    return StressorProgress()
