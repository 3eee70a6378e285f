"""The main loop of the *analyst*, the child process that records and analyzes metrics.

The loop handles messages from its parent, the main process of raftchaos. It also samples the host's resource usage
every ten seconds, and sends a report to the main process every second.
"""

from __future__ import annotations

import contextlib
import logging
import select
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raftchaos.analytics.analyst.protocol import FROM_MAIN, FromMain, QueryFailure, QueryResult
from raftchaos.analytics.analyst.service import AnalystService
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.common.records.frames import encode_frame, frame_receiver
from raftchaos.common.records.wire import FrameError
from raftchaos.common.system import logs
from raftchaos.common.system.clock import Clock, SystemClock

log = logging.getLogger("raftchaos.analytics")

TICK_INTERVAL_SECONDS: Final = 1.0
HOST_SAMPLE_INTERVAL_SECONDS: Final = 10.0
_READ_BYTES: Final = 65_536


def run(socket_number: int, data_dir: Path, node: str, objectives: Mapping[str, float]) -> int:
    """Serve the main process until it disconnects, then save the recorded metrics and return the exit code.

    `socket_number` is the file descriptor of a socket that is connected to the main process.
    """
    logs.set_up_child("analyst")
    clock = SystemClock()
    try:
        service = AnalystService(data_dir, node, clock, objectives)
        with socket.socket(fileno=socket_number) as sock, contextlib.closing(service):
            try:
                serve(service, sock, clock)
            except FrameError as error:
                log.error("the analyst is exiting and will be restarted: %s", error)
        service.save()
    except RaftchaosError as error:
        log.error("%s", error)
        return error.spec.exit_code
    return 0


def serve(service: AnalystService, sock: socket.socket, clock: Clock) -> None:
    """Handle messages and run the periodic work until the connection ends."""

    def on_message(message: FromMain) -> None:
        if (reply := service.handle_message(message)) is not None:
            sock.sendall(encode_reply(reply))

    on_data = frame_receiver(FROM_MAIN, on_message, limits.MAX_ANALYST_MESSAGE_BYTES)
    last_tick = last_sample = clock.boot()
    with contextlib.suppress(OSError):  # A socket error means that the main process has exited.
        while True:
            seconds_until_tick = max(0.0, last_tick + TICK_INTERVAL_SECONDS - clock.boot())
            descriptors = [sock.fileno(), *(process.fileno() for process in service.busy_processes)]
            readable, _, _ = select.select(descriptors, [], [], seconds_until_tick)
            if sock.fileno() in readable:
                data = sock.recv(_READ_BYTES)
                if not data:
                    return
                on_data(data)
            for reply in service.advance_queries():
                sock.sendall(encode_reply(reply))
            service.advance_fits()
            if clock.boot() >= last_sample + HOST_SAMPLE_INTERVAL_SECONDS:
                last_sample = clock.boot()
                service.sample_host()
            if clock.boot() >= last_tick + TICK_INTERVAL_SECONDS:
                sock.sendall(encode_frame(service.tick()))
                for report in service.take_objective_reports():
                    sock.sendall(encode_frame(report))
                last_tick = clock.boot()


def encode_reply(reply: QueryResult | QueryFailure) -> bytes:
    """Encode a reply. If it exceeds the message size limit, encode a `QueryFailure` instead."""
    data = encode_frame(reply)
    if len(data) <= limits.MAX_ANALYST_MESSAGE_BYTES:
        return data
    message = f"the response is too large ({len(data)} bytes); use a shorter time range or longer steps"
    return encode_frame(QueryFailure(reply.query_id, UsageError.spec.code, message))
