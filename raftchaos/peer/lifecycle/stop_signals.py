"""Handles SIGTERM, SIGINT and SIGHUP from the start of a peer until its process ends or is replaced.

A peer may own proxy processes before its event loop runs and after it has ended, and must close them when it is
stopped. So one handler covers all that time, rather than those of the event loop. With uvloop 0.23.0, a signal that
had one of those is even ignored once the loop has closed.

The signals are blocked while the command line starts and during a reload, until the new code has its own handler.
"""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from enum import StrEnum
from typing import Final

from raftchaos.common import limits

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
_HANGUP_VARIABLE: Final = "RAFTCHAOS_ON_SIGHUP"
"""Keeps the `HangupAction` of the first start across reloads, because the terminal may be gone by then."""
_STANDARD_STREAMS: Final = (0, 1, 2)


class HangupAction(StrEnum):
    """What SIGHUP does to a peer."""

    RELOAD = "reload"
    """The peer has no terminal, so the signal has its usual meaning for a daemon."""
    STOP = "stop"
    """The peer has a terminal, so the signal says that the terminal has been closed."""
    IGNORE = "ignore"
    """The peer has a terminal, but was started with `nohup` in order to outlive it."""


def defer_signals() -> None:
    """Block the signals until the peer has its handler, and decide what SIGHUP means before a terminal can close."""
    signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    os.environ[_HANGUP_VARIABLE] = hangup_action()


def hangup_action() -> HangupAction:
    """Return what SIGHUP means for this process, according to the way in which it was started."""
    with contextlib.suppress(KeyError, ValueError):
        return HangupAction(os.environ[_HANGUP_VARIABLE])
    if not _has_terminal():
        return HangupAction.RELOAD
    return HangupAction.IGNORE if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else HangupAction.STOP


def _has_terminal() -> bool:
    try:
        os.close(os.open(os.ctermid(), os.O_RDONLY | os.O_NONBLOCK))
    except OSError:
        return any(map(os.isatty, _STANDARD_STREAMS))
    return True


def set_shutdown_deadline() -> None:
    """Have the kernel kill this process if the shutdown hangs. The reaper then reverts the remaining faults."""
    signal.alarm(limits.SHUTDOWN_TIMEOUT)


class StopSignals:
    """Remembers the first signal to stop and any signal to reload, and tells a listener about them."""

    def __init__(self, on_hangup: HangupAction = HangupAction.STOP) -> None:
        self.received: signal.Signals | None = None
        """The first signal that told the peer to stop."""
        self.wants_reload = False
        """Whether a signal to reload is waiting. The code that begins to serve it resets this."""
        self._on_hangup = on_hangup
        self._listener: Callable[[], object] | None = None

    @contextlib.contextmanager
    def handled(self) -> Iterator[StopSignals]:
        """Handle the signals during the block."""
        previous_handlers = {number: signal.signal(number, self._handle) for number in _SIGNALS}
        try:
            yield self
        finally:
            for number, handler in previous_handlers.items():
                signal.signal(number, handler)

    @contextlib.contextmanager
    def reported_to(self, listener: Callable[[], object]) -> Iterator[None]:
        """Call `listener` if a signal has arrived or arrives during the block. It may run within a signal handler."""
        self._listener = listener
        try:
            if self.received is not None or self.wants_reload:
                listener()
            yield
        finally:
            self._listener = None

    def defer_to_next_program(self) -> None:
        """Block the signals, and make one that has arrived pending again, so that it outlasts `exec`."""
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        if self.received is not None:
            signal.raise_signal(self.received)
        elif self.wants_reload:
            signal.raise_signal(signal.SIGHUP)

    def _handle(self, number: int, _frame: object) -> None:
        if self.received is not None:
            return
        if number != signal.SIGHUP or self._on_hangup is HangupAction.STOP:
            self.received = signal.Signals(number)
            set_shutdown_deadline()
        elif self._on_hangup is HangupAction.RELOAD:
            self.wants_reload = True
        if self._listener is not None:
            self._listener()
