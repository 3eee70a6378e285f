"""Keeps SIGTERM and SIGINT from ending a peer that is still starting.

Such a peer may have inherited proxy processes, which it must close when it is stopped. So a signal that arrives before
the event loop handles it is remembered. During a reload, the signals are blocked until the new code can remember them.
"""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator
from typing import Final

from raftchaos.common import limits

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


def set_shutdown_deadline() -> None:
    """Have the kernel kill this process if the shutdown hangs. The reaper then reverts the remaining faults."""
    signal.alarm(limits.SHUTDOWN_TIMEOUT)


@contextlib.contextmanager
def remember_stop_signals() -> Iterator[list[signal.Signals]]:
    """Yield a list, to which each stop signal is added until other handlers are installed."""
    received: list[signal.Signals] = []

    def remember(number: int, _frame: object) -> None:
        if not received:
            set_shutdown_deadline()
        received.append(signal.Signals(number))

    previous_handlers = {number: signal.signal(number, remember) for number in STOP_SIGNALS}
    try:
        yield received
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)
