"""The byte pipeline of one connection: delays, half-closes and backpressure in both directions.

Each toxic that *shapes* a direction, meaning that it decides when bytes are sent, is a stage with its own delay queue.
Data passes through the stages in the order of their faults. When a fault is reverted, the data of its stage moves on to
the next stage, and the other stages keep theirs.

The end of a stream (EOF) travels through the same stages after the data, as an empty chunk. Methods append the
resulting commands to the list `out`.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command, Ending, Pause, Resume, Send, Shutdown
from raftchaos.proxy.delayline import NEVER, Budget, DelayLine
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.timed import Timed
from raftchaos.proxy.toxic import Chunks, Shape, Toxic
from raftchaos.proxy.turns import Turns

DIRECTIONS = (UPSTREAM, DOWNSTREAM)
_END = b""


class Stage:
    """A shaping toxic in one direction, with the data that it is delaying."""

    __slots__ = ("line", "over", "toxic", "window")

    def __init__(self, toxic: Toxic, direction: int, budget: Budget) -> None:
        self.toxic = toxic
        self.window = toxic.window(direction)
        self.line = DelayLine(budget)
        self.over = False
        """Whether the end of the stream has reached this stage. Any later data is discarded."""


class Pipes:
    """The stages and the end-of-stream state of both directions. All two-element lists are indexed by direction."""

    __slots__ = (
        "_cuts",
        "_entered",
        "_paused",
        "_stages",
        "broken",
        "budget",
        "decided",
        "ended",
        "over",
        "shut",
        "timed",
        "turns",
    )

    def __init__(self, budget: Budget) -> None:
        self.budget = budget
        self._paused = [False, False]
        self._entered = [False, False]  # The end of the stream has entered the stages.
        self._cuts: list[Ending | None] = [None, None]  # This is set when a toxic has cut the stream.
        self._stages: list[list[Stage]] = [[], []]
        self.ended = [False, False]
        """Whether a direction accepts no more data. Queued data is still sent."""
        self.broken = False
        """Whether the client's connection is reset, like the service's, once its queued data has been sent."""
        self.shut = [False, False]
        """Whether the end of a direction has left the pipeline."""
        self.over: Ending | None = None
        """The way to close the connection, set once the end from a toxic's cut has left the pipeline."""
        self.decided: Chunks | None = None
        """The chunks to use for the next `emit`, if the fast path has already called the toxic for that data."""
        self.turns: Turns | None = None
        """The tracker that times the exchanges of a protocol that is not parsed, while they are being counted."""
        self.timed: Timed | None = None
        """The timer of commands and queries, if a protocol filter parses them."""

    def idle(self) -> bool:
        """Return whether no data is queued and no direction has ended or is paused."""
        return not (self.waits(UPSTREAM) or self.waits(DOWNSTREAM) or True in self.ended or True in self._paused)

    def strained(self) -> bool:
        """Return whether `advance` has work even if no data is due: an end, a pause or a full queue."""
        if True in self.ended or True in self._paused:
            return True
        for stages in self._stages:
            for stage in stages:
                if stage.line.held and stage.line.full(stage.window):
                    return True
        return False

    def waits(self, direction: int) -> bool:
        """Return whether data is queued in this direction."""
        for stage in self._stages[direction]:  # noqa: SIM110 - runs for each chunk, and is twice as fast as any()
            if stage.line.chunks:
                return True
        return False

    def oldest(self, direction: int) -> Exchange | None:
        """Return the exchange of the oldest queued data in this direction, or None if nothing is queued."""
        for stage in reversed(self._stages[direction]):
            if stage.line.chunks:
                return stage.line.chunks[0][2]
        return None

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Rebuild the stages for these toxics. The data of a removed stage moves on to the stages that follow it."""
        for direction in DIRECTIONS:
            old_stages = self._stages[direction]
            old_toxics = [stage.toxic for stage in old_stages]
            # The remaining stages keep their order, or later data would overtake the data that they hold.
            kept_stages = iter([stage for stage in old_stages if stage.toxic in toxics])
            shaping_toxics = [toxic for toxic in toxics if toxic.shapes(direction)]
            stages = [
                next(kept_stages) if toxic in old_toxics else Stage(toxic, direction, self.budget)
                for toxic in shaping_toxics
            ]
            self._stages[direction] = stages
            for old_index, stage in reversed(list(enumerate(old_stages))):
                if stage not in stages:
                    preceding_stage = next(
                        (earlier for earlier in reversed(old_stages[:old_index]) if earlier in stages), None
                    )
                    index = 0 if preceding_stage is None else stages.index(preceding_stage) + 1
                    for _, data, exchange in stage.line.flush():
                        self._through(index, direction, exchange, now, data, now, out)

    def emit(self, direction: int, exchange: Exchange | None, data: bytes, now: float, out: list[Command]) -> None:
        """Feed data into the pipeline, which sends it now or later. Data after the end of a direction is discarded."""
        if not data or self.ended[direction]:
            return
        if self.decided is not None:
            for at, chunk in self.decided:
                self._take(direction, exchange, at, chunk, now, out)
            self.decided = []
        elif self._stages[direction]:
            self._through(0, direction, exchange, now, data, now, out)
        else:
            self._send(direction, data, now, out)

    def _take(
        self, direction: int, exchange: Exchange | None, at: float, chunk: bytes, now: float, out: list[Command]
    ) -> None:
        """Send a chunk that the only stage has already shaped, or queue it if it is not due."""
        queue = self._stages[direction][0].line
        if at <= now and not queue.chunks:
            self._send(direction, chunk, now, out)
        else:
            queue.push(at, chunk, exchange)

    def shapes(self) -> tuple[Shape | None, Shape | None] | None:
        """Return the shape function of each direction (None if it has no stage), for use by the fast path.

        Return None instead unless the pipeline is idle, each direction has at most one stage, and no stage can close
        the connection.
        """
        upstream_stages, downstream_stages = self._stages
        if len(upstream_stages) > 1 or len(downstream_stages) > 1 or not self.idle():
            return None
        if any(stage.over or stage.toxic.ends for stage in upstream_stages + downstream_stages):
            return None
        return upstream_stages[0].toxic.shape if upstream_stages else None, downstream_stages[
            0
        ].toxic.shape if downstream_stages else None

    def _send(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        if direction == DOWNSTREAM and self.turns is not None:
            self.answered(data, now)
            if self.timed is not None:
                self.timed.sent(now, everything=not self.waits(DOWNSTREAM))
        out.append(Send(direction, data))

    def answered(self, data: bytes, now: float) -> None:
        """Tell the opaque tracker that the client receives data, and drop the tracker once it stops counting."""
        if self.turns is not None and not self.turns.answers(data, now):
            self.turns = None

    def _through(
        self,
        index: int,
        direction: int,
        exchange: Exchange | None,
        at: float,
        data: bytes,
        now: float,
        out: list[Command],
    ) -> None:
        """Pass data, or an end, through the stages from `index` on. It left the previous stage at time `at`."""
        if not data:
            self._end_through(index, direction, at, now, out)
            return
        stages = self._stages[direction]
        while index < len(stages):
            stage = stages[index]
            if stage.over:
                return
            index += 1
            queue = stage.line
            chunks = stage.toxic.shape(direction, exchange, at, data)
            if len(chunks) == 1 and chunks[0][0] <= now and not queue.chunks:
                at, data = chunks[0]
                continue
            for chunk_at, chunk in chunks:
                if chunk_at <= now and not queue.chunks:
                    self._through(index, direction, exchange, chunk_at, chunk, now, out)
                else:
                    queue.push(chunk_at, chunk, exchange)
            return
        if not self.shut[direction]:
            self._send(direction, data, now, out)

    def _end_through(self, index: int, direction: int, at: float, now: float, out: list[Command]) -> None:
        """Pass the end of a direction through the stages from `index` on. Each stage accepts only one end."""
        for stage in self._stages[direction][index:]:
            if stage.over:
                return
            stage.over = True
            if stage.line.chunks:
                stage.toxic.ends_behind(direction, stage.line)
            at = stage.toxic.end(direction, at)
            if at > now or stage.line.chunks:
                stage.line.push(at, _END)
                return
        if self.shut[direction]:
            return
        self.shut[direction] = True
        self.over = self.over or self._cuts[direction]
        if not (self.broken and direction == DOWNSTREAM) and self.over is not Ending.RESET:
            out.append(Shutdown(direction))

    def cut(self, toxic: Toxic, close_mode: Ending, now: float, out: list[Command]) -> None:
        """End the streams at the stages of `toxic`, and discard the data that they hold.

        Later stages receive the end after the data that the toxic has let through. When the end leaves the pipeline,
        the connection closes as `close_mode` says.
        """
        for direction in DIRECTIONS:
            stages = self._stages[direction]
            for index, stage in enumerate(stages, 1):
                if stage.toxic is toxic:
                    stage.over = True
                    stage.line.flush()
                    self._cuts[direction] = close_mode
                    self._end_through(index, direction, now, now, out)

    def settle(self, direction: int, now: float, should_pause: bool, out: list[Command]) -> None:
        """Send due data, forward an end, and pause or resume reading.

        `should_pause` is true if the caller has its own reason to pause.
        """
        if self.ended[direction] and not self._entered[direction]:
            self._entered[direction] = True
            self._end_through(0, direction, now, now, out)
        may_resume = True  # As hysteresis, reading resumes only when every queue is at most half full.
        for index, stage in enumerate(self._stages[direction]):
            queue = stage.line
            if queue.chunks and queue.chunks[0][0] <= now:
                for at, data, exchange in queue.due(now):
                    self._through(index + 1, direction, exchange, at, data, now, out)
            if queue.held:
                should_pause = should_pause or queue.full(stage.window)
                may_resume = may_resume and queue.held <= stage.window // 2
        if self._paused[direction] is should_pause or (self._paused[direction] and not may_resume):
            return
        self._paused[direction] = should_pause
        out.append(Pause(direction) if should_pause else Resume(direction))

    def unsettled(self) -> bool:
        """Return whether a direction has ended since the last `advance`."""
        return self.ended != self._entered

    def full(self, direction: int) -> bool:
        """Return whether a queue of this direction is full."""
        return any(stage.line.full(stage.window) for stage in self._stages[direction])

    def next(self) -> float:
        """Return the time at which the next chunk is due, or NEVER."""
        earliest = NEVER
        for stages in self._stages:
            for stage in stages:
                if stage.line.chunks and stage.line.chunks[0][0] < earliest:
                    earliest = stage.line.chunks[0][0]
        return earliest

    def drop(self) -> None:
        """Discard all stages and their data."""
        for stages in self._stages:
            for stage in stages:
                stage.line.flush()
        self._stages = [[], []]
