"""Main's side of the analyst process: started on first use, fed without waiting, started again when it is gone."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final
from weakref import WeakValueDictionary

from raftchaos import limits
from raftchaos.analytics.analyst.niceness import give_way
from raftchaos.analytics.analyst.protocol import TO_MAIN, Answer, FromMain, Question, ToMain
from raftchaos.clock import Clock
from raftchaos.core.callers import caller_key, caller_share
from raftchaos.core.foretold import AnalystReport
from raftchaos.errors import AnalystUnavailable, TooLarge, error_of_code
from raftchaos.http_server.shares import Places
from raftchaos.records.frames import framed, listener
from raftchaos.subprocesses import starting
from raftchaos.subprocesses.child import ChildProcess

_ONE_THREAD: Final = ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS")


class AnalystProcess(ChildProcess):
    """Tells an analyst process what happens here, and asks it questions.

    Nothing here waits for it but `ask`. One that is started again reads back what was recorded up to its last save.
    """

    def __init__(self, data_dir: Path, node: str, clock: Clock) -> None:
        command = starting.python("-m", "raftchaos.analytics.analyst", "--data-dir", str(data_dir.absolute()))
        super().__init__(
            "analyst",
            [*command, "--node", node],
            queue=limits.ANALYST_QUEUE,
            environment=starting.inherited(dict.fromkeys(_ONE_THREAD, "1")),
        )
        self._clock = clock
        self._asked: dict[int, asyncio.Future[bytes]] = {}
        self._number = 0
        self._places = Places()
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self.report = AnalystReport()
        """What it said last of its own accord; nothing while it is not there."""

    # ---- what others call

    @property
    def wanted(self) -> bool:
        """Whether it runs, or is about to."""
        return self._wanted.is_set()

    def findings(self) -> AnalystReport:
        """`report`, for one who waits for it: a process that is not there is started."""
        self._wanted.set()
        return self.report

    def tell(self, message: FromMain, *, start: bool = True) -> None:
        """Tell it something, without waiting. Without `start` a process that is not there is not started for it: it
        hears of it once there is another reason."""
        self._put(framed(message))
        if start:
            self._wanted.set()

    async def ask(self, what: str, *, timeout: float = limits.ANALYST_ANSWER, **fields: Any) -> bytes:
        """See `AnalystServices`. Raises AnalystUnavailable if no answer comes in time, and TooLarge for more than the
        analyst takes at once (the answers of many peers). It gets one question of each caller at a time."""
        turn = self._turns.setdefault(caller_key(), asyncio.Lock())
        work = self._answer(turn, what, timeout, fields)
        return await self._places.answer(limits.ANALYST_QUESTIONS, caller_share(), work)

    async def _answer(self, turn: asyncio.Lock, what: str, timeout: float, fields: dict[str, Any]) -> bytes:
        self._number += 1
        number = self._number
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        data = framed(Question(number, self._clock.boot() + timeout, what, fields))
        if len(data) > limits.ANALYST_MESSAGE:
            raise TooLarge(f"{what!r} cannot be answered: found {len(data)} bytes", hint="ask for a shorter time")
        try:
            async with asyncio.timeout(timeout), turn:
                self._asked[number] = future
                self._put(data)
                self._wanted.set()
                self._hurry()
                return await future
        except TimeoutError:
            raise AnalystUnavailable(f"the analyst process did not answer {what!r} within {timeout:g} s") from None
        finally:
            self._asked.pop(number, None)
            self._hurry()

    def _hurry(self) -> None:
        """It has low priority only while nobody waits for it."""
        if self.pid is not None:
            give_way(self.pid, back=not self._asked)

    # ---- its life

    def _patience(self) -> tuple[int, float]:
        return limits.ANALYST_SILENT, limits.ANALYST_END

    def _listener(self) -> Callable[[bytes], None]:
        return listener(TO_MAIN, self._take, limits.ANALYST_MESSAGE)

    def _second(self) -> None:
        if self._asked:
            self._hurry()  # one that is new has stood back by itself

    def _take(self, message: ToMain) -> None:
        if isinstance(message, AnalystReport):
            self.report = message
            return
        future = self._asked.get(message.number)
        if future is None or future.done():
            return
        if isinstance(message, Answer):
            future.set_result(message.found)
        else:
            future.set_exception(error_of_code(message.code, message.message, hint=message.hint))

    def _lost(self, reason: str) -> None:
        """Nobody waits for it, and what it knew by itself is known no more."""
        self.report = AnalystReport()
        for future in self._asked.values():
            if not future.done():
                future.set_exception(AnalystUnavailable(f"the analyst process is gone: {reason}"))
