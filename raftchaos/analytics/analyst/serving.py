"""The main loop of the analyst process: it handles messages, samples the host and sends a report every second."""

from __future__ import annotations

import contextlib
import logging
import select
import socket
from pathlib import Path
from typing import Final

from raftchaos import limits, logs
from raftchaos.analytics.analyst.desk import Desk
from raftchaos.analytics.analyst.protocol import FROM_MAIN, Answer, FromMain, Refusal
from raftchaos.analytics.recording.readings import Machine
from raftchaos.clock import Clock, SystemClock
from raftchaos.errors import RaftchaosError, UsageError
from raftchaos.records.frames import framed, listener
from raftchaos.records.wire import BadFrame

log = logging.getLogger("raftchaos.analytics")

LOOK: Final = 1.0
READ: Final = 10.0


def run(socket_number: int, data_dir: Path, node: str) -> int:
    """Serve the main process on this socket until it disconnects, save the recording, and return the exit code."""
    logs.set_up_child("analyst")
    clock = SystemClock()
    try:
        service = Desk(data_dir, node, clock)
        with socket.socket(fileno=socket_number) as sock:
            try:
                serve(service, sock, clock, Machine(data_dir))
            except BadFrame as error:
                log.error("the analyst ends and will be replaced: %s", error)
        service.save()
    except RaftchaosError as error:
        log.error("%s", error)
        return error.spec.exit_code
    return 0


def serve(service: Desk, sock: socket.socket, clock: Clock, sampler: Machine) -> None:
    """Handle messages and run the periodic work until the connection ends."""

    def on_message(message: FromMain) -> None:
        if (reply := service.take(message)) is not None:
            sock.sendall(answered(reply))

    on_data = listener(FROM_MAIN, on_message, limits.ANALYST_MESSAGE)
    last_tick = last_sample = clock.boot()
    with contextlib.suppress(OSError):  # The main process has exited. The caller saves the recording.
        while True:
            if select.select([sock], [], [], max(0.0, last_tick + LOOK - clock.boot()))[0]:
                data = sock.recv(65_536)
                if not data:
                    return
                on_data(data)
            if clock.boot() >= last_sample + READ:
                last_sample = clock.boot()
                service.read(sampler)
            if clock.boot() >= last_tick + LOOK:
                sock.sendall(framed(service.look()))
                last_tick = clock.boot()


def answered(reply: Answer | Refusal) -> bytes:
    """Encode a reply, or a failure in its place if it exceeds the message size limit."""
    data = framed(reply)
    if len(data) <= limits.ANALYST_MESSAGE:
        return data
    message = f"found a response of {len(data)} bytes, expected a shorter range or longer steps"
    return framed(Refusal(reply.number, UsageError.spec.code, message))
