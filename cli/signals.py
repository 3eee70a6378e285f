"""Turns the signals that end a command into a cancellation or an exception, so that the command can clean up."""

import asyncio
import contextlib
import errno
import os
import signal
import termios
import threading
from collections.abc import Awaitable, Iterator
from typing import Final

SIGNAL_EXIT_BASE: Final = 128
"""Shells report a fatal signal as this plus the signal's number."""
CLEANUP_GRACE_SECONDS: Final = 2.0
"""How long cleanup may continue after a second Ctrl-C. This is enough to finish a submission and cancel its task."""
_OUTPUT_DESCRIPTORS: Final = (1, 2)


async def cancel_on_signal[T](work: Awaitable[T]) -> T:
    """Await `work`. On SIGINT, SIGTERM or SIGHUP, cancel it and raise `SystemExit` once it has cleaned up.

    A second Ctrl-C limits the cleanup to `CLEANUP_GRACE_SECONDS` instead of exiting immediately. Many users press
    Ctrl-C twice, and an immediate exit would keep the cancellation request from reaching the cluster.
    """
    current_asyncio_task = asyncio.current_task()
    loop = asyncio.get_running_loop()
    received_signals: list[int] = []

    def cancel(*, repeat: bool) -> None:
        if current_asyncio_task is not None:
            current_asyncio_task.cancel()
            if repeat:
                loop.call_later(CLEANUP_GRACE_SECONDS, lambda: cancel(repeat=True))

    def on_signal(signal_number: int) -> None:
        if signal_number == signal.SIGHUP:
            _discard_output_to_closed_terminal()
        if not received_signals:
            cancel(repeat=False)
        # Only a repeated SIGINT shortens the cleanup, because the `timeout` program always sends SIGTERM twice.
        elif signal_number == signal.SIGINT:
            loop.call_later(CLEANUP_GRACE_SECONDS, lambda: cancel(repeat=True))
        received_signals.append(signal_number)

    for signal_number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        is_ignored = signal.getsignal(signal_number) is signal.SIG_IGN  # For example, `nohup` ignores SIGHUP.
        if not is_ignored and threading.current_thread() is threading.main_thread():
            loop.add_signal_handler(signal_number, on_signal, signal_number)
    try:
        return await work
    except asyncio.CancelledError:
        if not received_signals:
            raise
        raise SystemExit(SIGNAL_EXIT_BASE + received_signals[0]) from None
    finally:
        current_asyncio_task = None  # The command is ending, so later signals have nothing to cancel.


@contextlib.contextmanager
def exit_on_signal() -> Iterator[None]:
    """Raise `SystemExit` in blocking code on the first SIGTERM or SIGHUP, so that its `finally` clauses run."""
    handled = [number for number in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(number) is signal.SIG_DFL]

    def on_signal(signal_number: int, _frame: object) -> None:
        for number in handled:
            signal.signal(number, signal.SIG_IGN)
        _discard_output_to_closed_terminal()
        raise SystemExit(SIGNAL_EXIT_BASE + signal_number)

    for number in handled:
        signal.signal(number, on_signal)
    try:
        yield
    finally:
        for number in handled:
            signal.signal(number, signal.SIG_DFL)


def _discard_output_to_closed_terminal() -> None:
    """Send output to /dev/null if its terminal is closed, since each write would fail and end the cleanup."""
    for descriptor in _OUTPUT_DESCRIPTORS:
        try:
            termios.tcgetattr(descriptor)
        except termios.error as error:
            if error.args[0] == errno.EIO:  # A file or a pipe gives another error.
                with open(os.devnull, "wb") as null:
                    os.dup2(null.fileno(), descriptor)
