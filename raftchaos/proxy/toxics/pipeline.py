"""The byte pipeline of one connection: delays, half-closes and backpressure in both directions.

Each toxic that shapes a direction is a *stage* with its own delay queue. Data passes through the stages in the order of
their faults. When a fault is reverted, the data queued in its stage moves on to the next stage. The queues of the other
stages are not flushed. The end of a stream (EOF) travels through the same stages after the data, as an empty chunk. The
caller sets `input_ended`, the next `advance` feeds the EOF into the first stage, and `eof_sent` is set when it has left
the last one. `cut` instead inserts an EOF behind the stage of one toxic.

While a fault needs to know the calls of the connection, data is labeled with its call as it enters the pipeline.

Methods append the resulting commands to the list `out`.
"""

from collections.abc import Sequence

from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command, Pause, Resume, Send, Shutdown
from raftchaos.proxy.measurement.command_timer import CommandTimer
from raftchaos.proxy.measurement.opaque_timer import OpaqueExchangeTimer
from raftchaos.proxy.toxics.call_tracker import CallTracker
from raftchaos.proxy.toxics.delay_queue import NEVER, BufferBudget, DelayQueue
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ShapeFunction, TimedChunks, Toxic

DIRECTIONS = (UPSTREAM, DOWNSTREAM)
_EOF_CHUNK = b""
_MAX_MERGED_BYTES = 16 * 1024  # Beyond this size, copying the data again costs more than it saves.


class PipelineStage:
    """A shaping toxic in one direction, with the data that it is delaying."""

    __slots__ = ("buffer_limit", "queue", "saw_eof", "toxic")

    def __init__(self, toxic: Toxic, direction: int, budget: BufferBudget) -> None:
        self.toxic = toxic
        self.buffer_limit = toxic.buffer_limit(direction)
        self.queue = DelayQueue(budget)
        self.saw_eof = False
        """Whether the end of the stream has reached this stage. Any later data is discarded."""


class Pipeline:
    """The stages and the end-of-stream state of both directions. All two-element lists are indexed by direction."""

    __slots__ = (
        "_cut_modes",
        "_eof_entered",
        "_paused",
        "_stages",
        "budget",
        "calls",
        "close_mode",
        "command_timer",
        "eof_sent",
        "has_stages",
        "input_ended",
        "opaque_timer",
        "preshaped_chunks",
        "resets_client",
    )

    def __init__(self, budget: BufferBudget) -> None:
        self.budget = budget
        self.calls = CallTracker()
        self._paused = [False, False]
        self._eof_entered = [False, False]  # Whether the EOF has been fed into the first stage.
        # The close mode that was passed to `cut`, if any.
        self._cut_modes: list[CloseMode | None] = [None, None]
        self._stages: list[list[PipelineStage]] = [[], []]
        self.has_stages = False
        """Whether either direction has a stage. If not, no data is ever queued."""
        self.input_ended = [False, False]
        """Whether a direction accepts no more data. Queued data is still sent."""
        self.resets_client = False
        """Whether the client's connection ends with a reset once the data queued for the client has been sent."""
        self.eof_sent = [False, False]
        """Whether the EOF of a direction has left the pipeline."""
        self.close_mode: CloseMode | None = None
        """The way to close the connection. It is set when the EOF that `cut` inserted has left the pipeline."""
        self.preshaped_chunks: TimedChunks | None = None
        """The unsent part of a message that the fast path has already shaped, while the engine parses that message.

        `emit` then sends these chunks, once, and ignores its own data. At all other times, this is None.
        """
        self.opaque_timer: OpaqueExchangeTimer | None = None
        """The timer that estimates response times if the protocol is not parsed, or None if it is not in use."""
        self.command_timer: CommandTimer | None = None
        """The timer for database commands and queries, or None if no database protocol is being parsed."""

    def is_idle(self) -> bool:
        """Return whether no data is queued and no direction has ended or is paused."""
        return not (
            (self.has_stages and (self.has_queued_data(UPSTREAM) or self.has_queued_data(DOWNSTREAM)))
            or True in self.input_ended
            or True in self._paused
        )

    def needs_attention(self) -> bool:
        """Return whether `advance` has work even if no data is due: an EOF, a pause or a full queue."""
        if True in self.input_ended or True in self._paused:
            return True
        if not self.has_stages:
            return False
        for stages in self._stages:
            for stage in stages:
                if stage.queue.queued_bytes and stage.queue.is_full(stage.buffer_limit):
                    return True
        return False

    def has_queued_data(self, direction: int) -> bool:
        """Return whether data is queued in this direction."""
        for stage in self._stages[direction]:  # noqa: SIM110 - runs for each chunk, and is twice as fast as any()
            if stage.queue.chunks:
                return True
        return False

    def oldest_queued_exchange(self, direction: int) -> Exchange | None:
        """Return the exchange of the oldest queued data in this direction, or None if nothing is queued."""
        for stage in reversed(self._stages[direction]):
            if stage.queue.chunks:
                _, _, exchange, _ = stage.queue.chunks[0]
                return exchange
        return None

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Rebuild the stages for these toxics. The data of a removed stage moves on to the stages that follow it."""
        for direction in DIRECTIONS:
            old_stages = self._stages[direction]
            old_toxics = [stage.toxic for stage in old_stages]
            # The remaining stages keep their order. Otherwise, new data could overtake data that is queued.
            kept_stages = iter([stage for stage in old_stages if stage.toxic in toxics])
            shaping_toxics = [toxic for toxic in toxics if toxic.shapes(direction)]
            stages = [
                next(kept_stages) if toxic in old_toxics else PipelineStage(toxic, direction, self.budget)
                for toxic in shaping_toxics
            ]
            self._stages[direction] = stages
            self.has_stages = any(self._stages)
            # Later stages hold older data, so they are flushed first.
            for old_index, stage in reversed(list(enumerate(old_stages))):
                if stage not in stages:
                    preceding_stage = next(
                        (earlier for earlier in reversed(old_stages[:old_index]) if earlier in stages), None
                    )
                    index = 0 if preceding_stage is None else stages.index(preceding_stage) + 1
                    for _, data, exchange, call in stage.queue.flush():
                        self._feed_stages(index, direction, exchange, call, now, data, now, out)

    def emit(self, direction: int, exchange: Exchange | None, data: bytes, now: float, out: list[Command]) -> None:
        """Feed data into the pipeline, which sends it now or later. If the direction has ended, discard the data."""
        if not data or self.input_ended[direction]:
            return
        if self.preshaped_chunks is not None:
            for at, chunk in self.preshaped_chunks:
                self._send_or_queue(direction, exchange, at, chunk, now, out)
            self.preshaped_chunks = []
        elif self.calls.is_active:
            self._emit_for_call(direction, exchange, data, now, out)
        elif self._stages[direction]:
            self._feed_stages(0, direction, exchange, None, now, data, now, out)
        else:
            self._send(direction, data, now, out)

    def _emit_for_call(
        self, direction: int, exchange: Exchange | None, data: bytes, now: float, out: list[Command]
    ) -> None:
        """Feed data into the stages, labeled with its call."""
        if exchange is None:
            call = self.calls.current[direction]
        elif direction == DOWNSTREAM and not (exchange.request_complete or exchange.status):
            call = None  # `100 Continue` is not the reply. The client needs it in order to finish its request.
        else:
            call = exchange.call
        if call is not None and direction == call.description.reply_direction:
            call.undelivered_bytes += len(data)
        self._feed_stages(0, direction, exchange, call, now, data, now, out)

    def _send_or_queue(
        self, direction: int, exchange: Exchange | None, at: float, chunk: bytes, now: float, out: list[Command]
    ) -> None:
        """Send a chunk from `preshaped_chunks`, or queue it if it is not due. The direction has exactly one stage."""
        queue = self._stages[direction][0].queue
        if at <= now and not queue.chunks:
            self._send(direction, chunk, now, out)
        else:
            queue.push(at, chunk, exchange)

    def fast_path_shapers(self) -> tuple[ShapeFunction | None, ShapeFunction | None] | None:
        """Return the shape function of each direction for the fast path, or None if the fast path cannot be used.

        The fast path requires that the pipeline is idle, that each direction has at most one stage, and that no stage
        can close the connection. A direction without a stage has None as its function.
        """
        upstream_stages, downstream_stages = self._stages
        if len(upstream_stages) > 1 or len(downstream_stages) > 1 or not self.is_idle():
            return None
        if any(stage.saw_eof or stage.toxic.may_close for stage in upstream_stages + downstream_stages):
            return None
        upstream_shaper = upstream_stages[0].toxic.shape if upstream_stages else None
        downstream_shaper = downstream_stages[0].toxic.shape if downstream_stages else None
        return upstream_shaper, downstream_shaper

    def _send(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        if direction == DOWNSTREAM and self.opaque_timer is not None:
            self.record_response_data(data, now)
            if self.command_timer is not None:
                is_holding_data = self.has_stages and self.has_queued_data(DOWNSTREAM)
                self.command_timer.on_sent(now, all_responses=not is_holding_data)
        # Each `Send` costs a system call, so small ones are merged, unless a stage may have split the data on purpose.
        if out and not self._stages[direction]:
            previous = out[-1]
            if (
                type(previous) is Send
                and previous.direction == direction
                and len(previous.data) + len(data) <= _MAX_MERGED_BYTES
            ):
                out[-1] = Send(direction, previous.data + data)
                return
        out.append(Send(direction, data))

    def record_response_data(self, data: bytes, now: float) -> None:
        """Report data for the client to the opaque timer. Drop the timer if it needs no further data."""
        if self.opaque_timer is not None and not self.opaque_timer.on_server_data(data, now):
            self.opaque_timer = None

    def _feed_stages(
        self,
        index: int,
        direction: int,
        exchange: Exchange | None,
        call: ActiveCall | None,
        at: float,
        data: bytes,
        now: float,
        out: list[Command],
    ) -> None:
        """Pass data through the stages, starting at `index`. Empty data stands for an EOF.

        `at` is the time at which the data left the previous stage.
        """
        if not data:
            self._feed_eof(index, direction, at, now, out)
            return
        stages = self._stages[direction]
        while index < len(stages):
            stage = stages[index]
            if stage.saw_eof:
                return
            index += 1
            queue = stage.queue
            if call is None:
                chunks = stage.toxic.shape(direction, exchange, at, data)
            else:
                chunks = stage.toxic.shape_call(direction, call, exchange, at, data)
                if chunks != [(at, data)]:
                    self.calls.mark_affected(call, stage.toxic)
            # Each chunk is a tuple that starts with its due time.
            if len(chunks) == 1 and chunks[0][0] <= now and not queue.chunks:
                at, data = chunks[0]
                continue
            for chunk_at, chunk in chunks:
                if chunk_at <= now and not queue.chunks:
                    self._feed_stages(index, direction, exchange, call, chunk_at, chunk, now, out)
                else:
                    queue.push(chunk_at, chunk, exchange, call)
            return
        if not self.eof_sent[direction]:
            if call is not None and direction == call.description.reply_direction:
                call.undelivered_bytes -= len(data)
            self._send(direction, data, now, out)

    def _feed_eof(self, index: int, direction: int, at: float, now: float, out: list[Command]) -> None:
        """Pass an EOF through the stages, starting at `index`. Each stage accepts only one EOF."""
        for stage in self._stages[direction][index:]:
            if stage.saw_eof:
                return
            stage.saw_eof = True
            at = stage.toxic.eof_due_at(direction, at)
            if at > now or stage.queue.chunks:
                stage.queue.push(at, _EOF_CHUNK)
                return
        if self.eof_sent[direction]:
            return
        self.eof_sent[direction] = True
        self.close_mode = self.close_mode or self._cut_modes[direction]
        if not (self.resets_client and direction == DOWNSTREAM) and self.close_mode is not CloseMode.RESET:
            out.append(Shutdown(direction))

    def cut(self, toxic: Toxic, close_mode: CloseMode, now: float, out: list[Command]) -> None:
        """End the streams at the stages of `toxic`, and discard the data that those stages hold.

        Later stages receive an EOF after the data that the toxic has let through. When the EOF leaves the pipeline, the
        connection closes according to `close_mode`.
        """
        for direction in DIRECTIONS:
            stages = self._stages[direction]
            for next_index, stage in enumerate(stages, 1):
                if stage.toxic is toxic:
                    stage.saw_eof = True
                    stage.queue.flush()
                    self._cut_modes[direction] = close_mode
                    self._feed_eof(next_index, direction, now, now, out)

    def advance(self, direction: int, now: float, should_pause: bool, out: list[Command]) -> None:
        """Send due data, forward an EOF, and pause or resume reading.

        `should_pause` is true if the caller has its own reason to pause.
        """
        if self.input_ended[direction] and not self._eof_entered[direction]:
            self._eof_entered[direction] = True
            self._feed_eof(0, direction, now, now, out)
        may_resume = True  # As hysteresis, reading resumes only when every queue is at most half full.
        for index, stage in enumerate(self._stages[direction]):
            queue = stage.queue
            if queue.chunks and queue.chunks[0][0] <= now:
                for at, data, exchange, call in queue.pop_due(now):
                    self._feed_stages(index + 1, direction, exchange, call, at, data, now, out)
            if queue.queued_bytes:
                should_pause = should_pause or queue.is_full(stage.buffer_limit)
                may_resume = may_resume and queue.queued_bytes <= stage.buffer_limit // 2
        if self._paused[direction] is should_pause or (self._paused[direction] and not may_resume):
            return
        self._paused[direction] = should_pause
        out.append(Pause(direction) if should_pause else Resume(direction))

    def has_pending_eof(self) -> bool:
        """Return whether a direction has ended, but `advance` has not yet fed its EOF into the stages."""
        return self.input_ended != self._eof_entered

    def is_full(self, direction: int) -> bool:
        """Return whether a queue of this direction is full."""
        return any(stage.queue.is_full(stage.buffer_limit) for stage in self._stages[direction])

    def next_due_at(self) -> float:
        """Return the time at which the next chunk is due, or NEVER."""
        earliest = NEVER
        for stages in self._stages:
            for stage in stages:
                if stage.queue.chunks and stage.queue.chunks[0][0] < earliest:
                    earliest = stage.queue.chunks[0][0]
        return earliest

    def discard_all(self) -> None:
        """Discard all stages and their data."""
        for stages in self._stages:
            for stage in stages:
                stage.queue.flush()
        self._stages = [[], []]
        self.has_stages = False
