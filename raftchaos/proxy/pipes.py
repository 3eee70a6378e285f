"""The two directions of one connection below the messages: shaping, delaying, half-closing and back-pressure.

Each toxic that shapes is a stage with its own queue, in the order in which the faults began. So when one ends, its data
moves to the next stage, and the others keep theirs. The end of a direction takes the same way, after the data, as a
chunk without bytes.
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
    """One toxic in one direction, and what waits for it."""

    __slots__ = ("line", "over", "toxic", "window")

    def __init__(self, toxic: Toxic, direction: int, budget: Budget) -> None:
        self.toxic = toxic
        self.window = toxic.window(direction)
        self.line = DelayLine(budget)
        self.over = False
        """The end has come here: nothing follows it."""


class Pipes:
    """What has been sent, what waits, and what has ended, in both directions."""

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
        self._entered = [False, False]  # by direction: its end is on its way through the stages
        self._cuts: list[Ending | None] = [None, None]  # by direction: how it ends, if a toxic ended it
        self._stages: list[list[Stage]] = [[], []]  # by direction
        self.ended = [False, False]
        """By direction: nothing more is sent but what waits."""
        self.broken = False
        """The client's connection is reset, after what waits for it, as the service's is."""
        self.shut = [False, False]
        """By direction: its end has been passed on."""
        self.over: Ending | None = None
        """The end that a toxic has made of a direction has come out: the connection ends so."""
        self.decided: Chunks | None = None
        """What is left to send of the data that comes next, if its toxic has been asked already (`shaping`)."""
        self.turns: Turns | None = None
        """The exchanges, if nobody reads this protocol and they count."""
        self.timed: Timed | None = None
        """The commands or queries, if their protocol is followed."""

    def idle(self) -> bool:
        """Whether no data waits, and no direction has ended or is paused."""
        return not (self.waits(UPSTREAM) or self.waits(DOWNSTREAM) or True in self.ended or True in self._paused)

    def strained(self) -> bool:
        """Whether there is something to settle though no data is due: an end, a pause, or too much that waits."""
        if True in self.ended or True in self._paused:
            return True
        for stages in self._stages:
            for stage in stages:
                if stage.line.held and stage.line.full(stage.window):
                    return True
        return False

    def waits(self, direction: int) -> bool:
        """Whether data waits in this direction."""
        for stage in self._stages[direction]:  # noqa: SIM110 - half the time of any(): this is done for each chunk
            if stage.line.chunks:
                return True
        return False

    def oldest(self, direction: int) -> Exchange | None:
        """The exchange of the data that has waited longest in this direction; None if nothing waits."""
        for stage in reversed(self._stages[direction]):
            if stage.line.chunks:
                return stage.line.chunks[0][2]
        return None

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Use these toxics from now on, in this order. Data that an ended one held moves to the stages behind it."""
        for direction in DIRECTIONS:
            before = self._stages[direction]
            known = [stage.toxic for stage in before]
            # those that stay keep their order, or later data would overtake what they hold
            kept = iter([stage for stage in before if stage.toxic in toxics])
            shaping = [toxic for toxic in toxics if toxic.shapes(direction)]
            stages = [next(kept) if toxic in known else Stage(toxic, direction, self.budget) for toxic in shaping]
            self._stages[direction] = stages
            for place, stage in reversed(list(enumerate(before))):
                if stage not in stages:
                    last = next((one for one in reversed(before[:place]) if one in stages), None)
                    index = 0 if last is None else stages.index(last) + 1
                    for _, data, exchange in stage.line.flush():
                        self._through(index, direction, exchange, now, data, now, out)

    def emit(self, direction: int, exchange: Exchange | None, data: bytes, now: float, out: list[Command]) -> None:
        """Send data, now or when the stages let it go. Nothing follows an end."""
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
        """A chunk of the only stage of a direction."""
        line = self._stages[direction][0].line
        if at <= now and not line.chunks:
            self._send(direction, chunk, now, out)
        else:
            line.push(at, chunk, exchange)

    def shapes(self) -> tuple[Shape | None, Shape | None] | None:
        """By direction, what says when data continues. None unless that is all there is to do: nothing waits or has
        ended, and at most one toxic shapes, which does not end the connection."""
        up, down = self._stages
        if len(up) > 1 or len(down) > 1 or not self.idle():
            return None
        if any(stage.over or stage.toxic.ends for stage in up + down):
            return None
        return up[0].toxic.shape if up else None, down[0].toxic.shape if down else None

    def _send(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        if direction == DOWNSTREAM and self.turns is not None:
            self.answered(data, now)
            if self.timed is not None:
                self.timed.sent(now, everything=not self.waits(DOWNSTREAM))
        out.append(Send(direction, data))

    def answered(self, data: bytes, now: float) -> None:
        """The client gets bytes from the service."""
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
        """Bytes, or an end, reach stage `index`; they left the one before at the instant `at`."""
        if not data:
            self._end_through(index, direction, at, now, out)
            return
        stages = self._stages[direction]
        while index < len(stages):
            stage = stages[index]
            if stage.over:
                return
            index += 1
            line = stage.line
            chunks = stage.toxic.shape(direction, exchange, at, data)
            if len(chunks) == 1 and chunks[0][0] <= now and not line.chunks:
                at, data = chunks[0]
                continue
            for chunk_at, chunk in chunks:
                if chunk_at <= now and not line.chunks:
                    self._through(index, direction, exchange, chunk_at, chunk, now, out)
                else:
                    line.push(chunk_at, chunk, exchange)
            return
        if not self.shut[direction]:
            self._send(direction, data, now, out)

    def _end_through(self, index: int, direction: int, at: float, now: float, out: list[Command]) -> None:
        """The end of a direction reaches stage `index`. Only the first end counts."""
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

    def cut(self, toxic: Toxic, how: Ending, now: float, out: list[Command]) -> None:
        """A toxic ends its stream. The stages behind it get that end after the data it let through; once it is out, the
        connection is over. Data that the toxic holds is lost."""
        for direction in DIRECTIONS:
            stages = self._stages[direction]
            for index, stage in enumerate(stages, 1):
                if stage.toxic is toxic:
                    stage.over = True
                    stage.line.flush()
                    self._cuts[direction] = how
                    self._end_through(index, direction, now, now, out)

    def settle(self, direction: int, now: float, full: bool, out: list[Command]) -> None:
        """Send what is due and pass on an end. `full`: reading should pause for other reasons too."""
        if self.ended[direction] and not self._entered[direction]:
            self._entered[direction] = True
            self._end_through(0, direction, now, now, out)
        slack = True  # reading may resume after a pause
        for index, stage in enumerate(self._stages[direction]):
            line = stage.line
            if line.chunks and line.chunks[0][0] <= now:
                for at, data, exchange in line.due(now):
                    self._through(index + 1, direction, exchange, at, data, now, out)
            if line.held:
                full = full or line.full(stage.window)
                slack = slack and line.held <= stage.window // 2
        if self._paused[direction] is full or (self._paused[direction] and not slack):
            return
        self._paused[direction] = full
        out.append(Pause(direction) if full else Resume(direction))

    def unsettled(self) -> bool:
        """Whether a direction has ended since `settle`."""
        return self.ended != self._entered

    def full(self, direction: int) -> bool:
        """Whether too much waits in this direction."""
        return any(stage.line.full(stage.window) for stage in self._stages[direction])

    def next(self) -> float:
        """When the next data is due."""
        earliest = NEVER
        for stages in self._stages:
            for stage in stages:
                if stage.line.chunks and stage.line.chunks[0][0] < earliest:
                    earliest = stage.line.chunks[0][0]
        return earliest

    def drop(self) -> None:
        """Forget what waits."""
        for stages in self._stages:
            for stage in stages:
                stage.line.flush()
        self._stages = [[], []]
