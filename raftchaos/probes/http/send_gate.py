"""A gate at which HTTP requests wait between their connection and their first byte, so that they can leave together.

A server may accept only one connection in each turn of its event loop, as Node.js does. It reads two requests in the
same turn only if it has accepted both of their connections before.
"""

import asyncio
import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Final

import aiohttp

_current_gate: Final[ContextVar[SendGate | None]] = ContextVar("send_gate", default=None)


class SendGate:
    """Keeps back the requests of some tasks until it is opened."""

    def __init__(self) -> None:
        self.arrivals = 0
        """The number of requests that have connected, and have come to the gate."""
        self._is_open = asyncio.Event()

    @contextlib.contextmanager
    def for_new_tasks(self) -> Iterator[None]:
        """Apply the gate to the tasks that are created within a block."""
        with _current_gate.set(self):
            yield

    def open(self) -> None:
        """Let the waiting requests and all later ones pass."""
        self._is_open.set()

    async def wait(self) -> None:
        """Count an arrival, and wait until the gate is open."""
        self.arrivals += 1
        await self._is_open.wait()


async def pass_gate() -> None:
    """Wait at the gate of the current task, if it has one. A client calls this once it has connected."""
    if (gate := _current_gate.get()) is not None:
        await gate.wait()


def gate_hooks() -> list[aiohttp.TraceConfig]:
    """Return the `trace_configs` with which an aiohttp session obeys the current task's gate. Without one, none."""
    if _current_gate.get() is None:
        return []
    hooks = aiohttp.TraceConfig()
    hooks.on_connection_create_end.append(lambda _session, _context, _parameters: pass_gate())
    return [hooks]
