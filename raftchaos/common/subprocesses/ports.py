"""Loopback ports for servers that start as child processes.

A port is unused between its choice and the start of its server, and again while the server restarts. Two measures keep
others from taking it in that time:

- The ports lie below the kernel's ephemeral range, so no outgoing connection gets one.
- Each process takes its ports from blocks that it has reserved, so parallel demos or test workers never share one. To
  reserve a block, a process binds the block's first port for UDP. The kernel ends that reservation when the process
  exits, so there is no lock file to clean up.
"""

import random
import socket
import threading
from typing import Final

from raftchaos.common.errors import HostEnvironmentError

_LOOPBACK: Final = "127.0.0.1"
_BLOCK_SIZE: Final = 100
_BLOCK_STARTS: Final = range(12_000, 32_000, _BLOCK_SIZE)

_lock: Final = threading.Lock()
_unused_ports: Final[list[int]] = []
"""The rest of the block that this process has reserved last."""


def free_port() -> int:
    """Return a free TCP port on loopback. See `free_ports` for the guarantees and errors."""
    return free_ports(1)[0]


def free_ports(count: int) -> list[int]:
    """Return `count` consecutive free TCP ports on loopback.

    No other call returns one of them while this process runs, whether in this process or in another one. The exception
    is a child that was forked without starting a new program, because it shares the parent's block.

    Raises:
        ValueError: `count` is not between 1 and 99.
        HostEnvironmentError: No block of ports can be reserved.
    """
    if not 0 < count < _BLOCK_SIZE:
        raise ValueError(f"found a request for {count} consecutive ports, expected 1 to {_BLOCK_SIZE - 1}")
    with _lock:
        while True:
            if len(_unused_ports) < count:
                _unused_ports[:] = _reserve_block()
            ports = _unused_ports[:count]
            del _unused_ports[:count]
            if all(map(_is_free, ports)):
                return ports


def _reserve_block() -> range:
    """Reserve a block until this process exits, and return its ports except the one that holds the reservation."""
    last_error = None
    # A random order makes it unlikely to get the block of a process that has just exited, whose servers may restart.
    # The global generator would repeat the order if the user's tests seed it.
    for first_port in random.SystemRandom().sample(_BLOCK_STARTS, len(_BLOCK_STARTS)):
        with socket.socket(type=socket.SOCK_DGRAM) as reservation:
            try:
                reservation.bind((_LOOPBACK, first_port))
            except OSError as error:
                last_error = error
                continue
            reservation.detach()  # The descriptor stays open. Child processes do not inherit it.
        return range(first_port + 1, first_port + _BLOCK_SIZE)
    raise HostEnvironmentError(
        f"found no free ports on {_LOOPBACK} between {_BLOCK_STARTS.start} and {_BLOCK_STARTS.stop}: {last_error}",
        hint="check that the loopback interface is up, and stop other demos or tests",
    )


def _is_free(port: int) -> bool:
    with socket.socket() as candidate:
        try:
            candidate.bind((_LOOPBACK, port))
        except OSError:
            return False
    return True
