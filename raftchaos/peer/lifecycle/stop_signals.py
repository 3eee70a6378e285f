"""Handles SIGTERM and SIGINT from the start of a peer until its process ends or is replaced.

A peer may own proxy processes before its event loop runs and after it has ended, and must close them when it is
stopped. So one handler covers all that time, rather than those of the event loop. The signals are blocked while the
command line starts and during a reload, until the new code has its own handler.
"""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Callable, Iterator
from typing import Final

from raftchaos.common import limits

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


def set_shutdown_deadline() -> None:
    """Have the kernel kill this process if the shutdown hangs. The reaper then reverts the remaining faults."""
    signal.alarm(limits.SHUTDOWN_TIMEOUT)


class StopSignals:
    """Remembers the first stop signal, and tells a listener about it."""

    def __init__(self) -> None:
        self.received: signal.Signals | None = None
        self._listener: Callable[[signal.Signals], object] | None = None

    @contextlib.contextmanager
    def handled(self) -> Iterator[StopSignals]:
        """Handle the stop signals during the block."""
        previous_handlers = {number: signal.signal(number, self._handle) for number in STOP_SIGNALS}
        try:
            yield self
        finally:
            for number, handler in previous_handlers.items():
                signal.signal(number, handler)

    @contextlib.contextmanager
    def reported_to(self, listener: Callable[[signal.Signals], object]) -> Iterator[None]:
        """Call `listener` if a signal has arrived or arrives during the block. It may run within a signal handler."""
        self._listener = listener
        try:
            if self.received is not None:
                listener(self.received)
            yield
        finally:
            self._listener = None

    def defer_to_next_program(self) -> None:
        """Block the stop signals, and make one that has arrived pending again, so that it outlasts `exec`."""
        signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
        if self.received is not None:
            signal.raise_signal(self.received)

    def _handle(self, number: int, _frame: object) -> None:
        if self.received is not None:
            return
        self.received = signal.Signals(number)
        set_shutdown_deadline()
        if self._listener is not None:
            self._listener(self.received)
