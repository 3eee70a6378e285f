"""The interface of a target that the scan has started. A service that was already running has none."""

from __future__ import annotations

from typing import Protocol


class Target(Protocol):
    """A service that the scan can watch and restart."""

    def exit_code(self) -> int | None:
        """Return the exit code, or the negated number of the fatal signal, or None while the service is running."""

    async def restart(self) -> None:
        """Stop what is left of the service, and start it again. The caller then waits for a good response."""
