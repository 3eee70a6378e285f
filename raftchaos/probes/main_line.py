"""The communication between the main process and its child processes for probes and loads.

The two sides exchange framed records over a socket. The main process sends assignments, each of which replaces the
previous one. A child process sends results, and at least one message per second as a heartbeat.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from collections.abc import Callable
from typing import Final, TypeVar

from raftchaos import limits
from raftchaos.records.frames import encode_frame, frame_receiver
from raftchaos.records.record import Record
from raftchaos.records.wire import FrameError

log = logging.getLogger(__name__)
T = TypeVar("T")

_READ_BYTES: Final = 65_536
_TICK_MARGIN_SECONDS: Final = 0.001
"""Makes a tick fall just after the end of a second, not just before it."""


class MainProcessChannel:
    """A child process's connection to the main process."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def from_socket(cls, main_socket: socket.socket) -> MainProcessChannel:
        """Create a channel on a connected socket."""
        return cls(*await asyncio.open_connection(sock=main_socket))

    def send(self, message: Record) -> None:
        """Send a message without waiting."""
        self._writer.write(encode_frame(message))

    async def serve(
        self, message_type: type[T], on_message: Callable[[T], None], make_report: Callable[[], Record]
    ) -> None:
        """Pass incoming messages to `on_message` until the main process disconnects.

        Args:
            make_report: Is called at the end of each second. Its result is sent even if empty, as a heartbeat.
        """
        on_data = frame_receiver(message_type, on_message, limits.MAX_PROBES_MESSAGE_BYTES)
        heartbeat = asyncio.create_task(self._send_every_second(make_report))
        try:
            while data := await self._reader.read(_READ_BYTES):
                on_data(data)
        except FrameError as error:
            log.error("this process ends and will be replaced: %s", error)
        except OSError:
            return  # The main process has died.
        finally:
            heartbeat.cancel()

    async def _send_every_second(self, make_report: Callable[[], Record]) -> None:
        while True:
            await asyncio.sleep(1 + _TICK_MARGIN_SECONDS - time.time() % 1)
            self.send(make_report())
