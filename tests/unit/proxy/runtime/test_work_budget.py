"""The work budget, on real sockets and with a simulated clock: processing a byte takes a fixed time."""

import asyncio
import socket
from collections.abc import AsyncIterator
from itertools import pairwise

import pytest

from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.runtime.endpoints import SocketEndpoint
from raftchaos.proxy.runtime.work_budget import MAX_SLICE_BYTES, MIN_SLICE_BYTES, PROXY_WORK_BUDGET_SECONDS

DATA = bytes(range(251)) * 800
SLOW = PROXY_WORK_BUDGET_SECONDS / (1.5 * MIN_SLICE_BYTES)
"""The seconds per byte at which the second of the smallest slices uses up the budget."""


class Handler:
    """Records the events of an endpoint, and the bytes that it has received by each iteration of the event loop."""

    def __init__(self) -> None:
        self.is_ended = False
        self.time = 0.0
        self.seconds_per_byte = SLOW
        self.skippable = 0
        self.fails_after_slices: int | None = None
        self.slices: list[bytes] = []
        self.ends: list[tuple[str, int]] = []
        self.endpoint = SocketEndpoint(self, UPSTREAM, lambda data, now: False, lambda now: None, lambda: self.time)

    @property
    def received(self) -> bytes:
        return b"".join(self.slices)

    async def bytes_by_iteration(self) -> list[int]:
        """Let the event loop run until the backlog is empty."""
        totals = [0, len(self.received)]
        async with asyncio.timeout(10):
            while self.endpoint.backlog:
                await asyncio.sleep(0)
                totals.append(len(self.received))
        return [after - before for before, after in pairwise(totals)]

    def on_connected(self, direction: int) -> None:
        pass

    def on_data(self, direction: int, data: bytes, now: float) -> None:
        if len(self.slices) == self.fails_after_slices:
            raise RuntimeError("a bug in a parser")
        self.slices.append(data)
        self.time += len(data) * self.seconds_per_byte

    def on_eof(self, direction: int) -> None:
        self.ends.append(("eof", len(self.received)))

    def on_disconnected(self, direction: int) -> None:
        self.ends.append(("disconnected", len(self.received)))

    def skippable_bytes(self, direction: int) -> int:
        return self.skippable

    def abort(self) -> None:
        self.is_ended = True


@pytest.fixture
async def handler() -> AsyncIterator[Handler]:
    handler = Handler()
    own_socket, other_socket = socket.socketpair()
    with other_socket:
        transport, _ = await asyncio.get_running_loop().create_connection(lambda: handler.endpoint, sock=own_socket)
        yield handler
        transport.abort()
        await asyncio.sleep(0)


async def test_an_expensive_read_is_spread_over_iterations_while_reading_is_paused(handler: Handler) -> None:
    transport = handler.endpoint.transport
    assert transport is not None
    handler.endpoint.data_received(DATA)
    assert not transport.is_reading()
    assert max(await handler.bytes_by_iteration()) == 2 * MIN_SLICE_BYTES
    assert handler.received == DATA
    await asyncio.sleep(0)
    assert transport.is_reading()


async def test_several_reads_in_one_iteration_share_the_budget(handler: Handler) -> None:
    for _ in range(10):
        handler.endpoint.data_received(DATA[: MIN_SLICE_BYTES + 1])
    assert max(await handler.bytes_by_iteration()) < 3 * MIN_SLICE_BYTES


async def test_slices_grow_while_they_are_cheap_and_shrink_at_once(handler: Handler) -> None:
    handler.seconds_per_byte = 0
    handler.endpoint.data_received(DATA)
    assert handler.received == DATA
    assert max(map(len, handler.slices)) == MAX_SLICE_BYTES
    handler.slices.clear()
    handler.seconds_per_byte = SLOW
    handler.endpoint.data_received(DATA)
    assert (await handler.bytes_by_iteration())[:2] == [MAX_SLICE_BYTES, 2 * MIN_SLICE_BYTES]


async def test_bytes_that_need_no_inspection_are_not_divided(handler: Handler) -> None:
    handler.skippable = len(DATA)
    handler.endpoint.data_received(DATA)
    assert handler.slices == [DATA]


async def test_later_events_wait_for_the_backlog(handler: Handler) -> None:
    handler.endpoint.data_received(DATA)
    handler.endpoint.data_received(b"last")
    handler.endpoint.eof_received()
    handler.endpoint.connection_lost(None)
    assert max(await handler.bytes_by_iteration()) == 2 * MIN_SLICE_BYTES
    assert handler.received == DATA + b"last"
    assert handler.ends == [("eof", len(DATA) + 4), ("disconnected", len(DATA) + 4)]


async def test_postponed_reads_come_before_the_backlog(handler: Handler) -> None:
    handler.endpoint.data_received(DATA)
    postponed_reads = handler.slices
    handler.slices = []
    handler.endpoint.report_again(postponed_reads)
    assert max(await handler.bytes_by_iteration()) == 2 * MIN_SLICE_BYTES
    assert handler.received == DATA


async def test_an_error_aborts_the_connection_and_its_end_is_still_reported(
    handler: Handler, caplog: pytest.LogCaptureFixture
) -> None:
    handler.fails_after_slices = 3
    handler.endpoint.data_received(DATA)
    handler.endpoint.connection_lost(None)
    await handler.bytes_by_iteration()
    assert handler.is_ended
    assert handler.ends == [("disconnected", 3 * MIN_SLICE_BYTES)]
    assert "a bug in a parser" in caplog.text
