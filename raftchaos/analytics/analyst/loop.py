"""The main loop of the analyst.

The loop handles messages from its parent, the main process of raftchaos. It also sends a report to the main
process every second.
"""

import contextlib
import logging
import math
import select
import socket
from collections import deque
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raftchaos.analytics.analyst.protocol import FROM_MAIN, FromMain, PauseReply, QueryFailure, QueryResult, Start
from raftchaos.analytics.analyst.service import AnalystService
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.common.records.frames import encode_frame, frame_receiver
from raftchaos.common.records.wire import FrameError
from raftchaos.common.system import logs
from raftchaos.common.system.clock import Clock, SystemClock

log = logging.getLogger("raftchaos.analytics")

TICK_INTERVAL_SECONDS: Final = 1.0
_READ_BYTES: Final = 65_536


def run(socket_number: int, data_dir: Path, node: str, objectives: Mapping[str, float]) -> int:
    """Serve the main process until it disconnects, then save the recorded metrics and return the exit code.

    `socket_number` is the file descriptor of a socket that is connected to the main process.
    """
    logs.set_up_child("analyst")
    clock = SystemClock()
    try:
        with socket.socket(fileno=socket_number) as sock:
            inbox = _Inbox(sock)
            start = inbox.wait_for_start()
            if start is None:
                return 0
            with contextlib.closing(AnalystService(data_dir, node, clock, objectives, start)) as service:
                serve(service, sock, inbox, clock)
        service.save()
    except RaftchaosError as error:
        log.error("%s", error)
        return error.spec.exit_code
    return 0


class _Inbox:
    """The messages that have arrived from the main process."""

    def __init__(self, sock: socket.socket) -> None:
        self.messages: deque[FromMain] = deque()
        self._socket = sock
        self._on_data = frame_receiver(FROM_MAIN, self.messages.append, limits.MAX_ANALYST_MESSAGE_BYTES)

    def receive(self) -> bool:
        """Wait for more data, and return whether the connection can still be used."""
        try:
            data = self._socket.recv(_READ_BYTES)
            self._on_data(data)
        except FrameError as error:
            log.error("the analyst is exiting and will be restarted: %s", error)
            return False
        except OSError:  # The main process has exited.
            return False
        return bool(data)

    def wait_for_start(self) -> Start | None:
        """Return the first message, or None if the connection ends before it."""
        while not self.messages:
            if not self.receive():
                return None
        start = self.messages.popleft()
        assert isinstance(start, Start)
        return start


def serve(service: AnalystService, sock: socket.socket, inbox: _Inbox, clock: Clock) -> None:
    """Handle messages and run the periodic work until the connection ends."""
    last_tick = -math.inf
    with contextlib.suppress(OSError):  # A socket error means that the main process has exited.
        while True:
            while inbox.messages:
                if (reply := service.handle_message(inbox.messages.popleft())) is not None:
                    sock.sendall(encode_reply(reply))
            for reply in service.advance_queries():
                sock.sendall(encode_reply(reply))
            service.advance_fits()
            if clock.boot() >= last_tick + TICK_INTERVAL_SECONDS:
                sock.sendall(encode_frame(service.tick()))
                for report in service.take_objective_reports():
                    sock.sendall(encode_frame(report))
                last_tick = clock.boot()
            seconds_until_tick = max(0.0, last_tick + TICK_INTERVAL_SECONDS - clock.boot())
            descriptors = [sock.fileno(), *(process.fileno() for process in service.busy_processes)]
            readable, _, _ = select.select(descriptors, [], [], seconds_until_tick)
            if sock.fileno() in readable and not inbox.receive():
                return


def encode_reply(reply: QueryResult | QueryFailure | PauseReply) -> bytes:
    """Encode a reply. If it exceeds the message size limit, encode a refusal instead."""
    data = encode_frame(reply)
    if len(data) <= limits.MAX_ANALYST_MESSAGE_BYTES:
        return data
    if isinstance(reply, PauseReply):
        return encode_frame(PauseReply(reply.query_id, None))
    message = f"the response is too large ({len(data)} bytes); use a shorter time range or longer steps"
    return encode_frame(QueryFailure(reply.query_id, UsageError.spec.code, message))
