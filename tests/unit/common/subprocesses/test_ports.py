"""Tests that no two callers get the same port, even if they are in different processes."""

import contextlib
import random
import socket
import subprocess
import sys

import pytest

from raftchaos.common.subprocesses.ports import free_port, free_ports

PORTS_PER_PROCESS = 500
"""Two processes that chose this many ports independently would share about twelve."""
# This program prints its ports, and keeps running until its input is closed.
PROGRAM = f"""
import sys
from raftchaos.common.subprocesses.ports import free_port
print(*(free_port() for _ in range({PORTS_PER_PROCESS})), flush=True)
sys.stdin.read()
"""


def test_processes_that_run_at_the_same_time_share_no_port() -> None:
    ports: list[str] = []
    with contextlib.ExitStack() as stack:
        for _ in range(4):
            command = [sys.executable, "-c", PROGRAM]
            process = stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            )
            assert process.stdout is not None
            ports += process.stdout.readline().split()
    assert len(set(ports)) == 4 * PORTS_PER_PROCESS


def test_choosing_ports_does_not_advance_the_global_random_generator() -> None:
    state = random.getstate()
    free_ports(99)  # This takes a whole new block.
    assert random.getstate() == state


def test_consecutive_ports_are_not_returned_again() -> None:
    """The second range does not fit into the rest of the first one's block."""
    ranges = [free_ports(60), free_ports(60)]
    for ports in ranges:
        assert ports == list(range(ports[0], ports[0] + 60))
    assert len({*ranges[0], *ranges[1], free_port()}) == 121


def test_a_port_that_another_program_uses_is_skipped() -> None:
    # No block has room for two such ranges, so the second starts a block, and the port after it comes next.
    free_ports(60)
    next_port = free_ports(60)[-1] + 1
    with socket.socket() as server:
        with contextlib.suppress(OSError):  # Another program does use it.
            server.bind(("127.0.0.1", next_port))
        assert free_port() != next_port


@pytest.mark.parametrize("count", [0, 100])
def test_a_range_must_fit_into_a_block(count: int) -> None:
    with pytest.raises(ValueError, match="expected 1 to 99"):
        free_ports(count)
