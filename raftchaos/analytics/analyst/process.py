"""The main process's supervisor of the analyst: it starts the analyst on first use and restarts it if it exits."""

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
    """Sends data and queries to the analyst process.

    Only queries wait for the analyst. After a restart, the analyst loads the recording as of its last save.
    """

    def __init__(self, data_dir: Path, node: str, clock: Clock) -> None:
        command = starting.python("-m", "raftchaos.analytics.analyst", "--data-dir", str(data_dir.absolute()))
        super().__init__(
            "analyst",
            [*command, "--node", node],
            max_queued=limits.ANALYST_QUEUE,
            environment=starting.inherited(dict.fromkeys(_ONE_THREAD, "1")),
        )
        self._clock = clock
        self._asked: dict[int, asyncio.Future[bytes]] = {}
        self._number = 0
        self._places = Places()
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self.report = AnalystReport()
        """The analyst's latest report, or an empty one while the analyst is not running."""

    # ---- Interface for other components

    @property
    def wanted(self) -> bool:
        """Whether the analyst is running or about to start."""
        return self._wanted.is_set()

    def findings(self) -> AnalystReport:
        """Return `report`, and start the analyst if it is not running."""
        self._wanted.set()
        return self.report

    def tell(self, message: FromMain, *, start: bool = True) -> None:
        """Queue a message without waiting.

        With `start=False`, a stopped analyst is not started. It receives the message when it starts for another reason.
        """
        self._put(framed(message))
        if start:
            self._wanted.set()

    async def ask(self, what: str, *, timeout: float = limits.ANALYST_ANSWER, **fields: Any) -> bytes:
        """Run a query and return its result as JSON (see `AnalystServices`).

        The analyst gets only one query per caller at a time.

        Raises:
            AnalystUnavailable: No reply arrived within `timeout` seconds.
            TooLarge: The query exceeds the message size limit, for example with the data of many peers.
        """
        caller_lock = self._turns.setdefault(caller_key(), asyncio.Lock())
        query = self._answer(caller_lock, what, timeout, fields)
        return await self._places.answer(limits.ANALYST_QUESTIONS, caller_share(), query)

    async def _answer(self, caller_lock: asyncio.Lock, operation: str, timeout: float, fields: dict[str, Any]) -> bytes:
        self._number += 1
        number = self._number
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        data = framed(Question(number, self._clock.boot() + timeout, operation, fields))
        if len(data) > limits.ANALYST_MESSAGE:
            raise TooLarge(f"{operation!r} is too large: found {len(data)} bytes", hint="request a shorter time range")
        try:
            async with asyncio.timeout(timeout), caller_lock:
                self._asked[number] = future
                self._put(data)
                self._wanted.set()
                self._hurry()
                return await future
        except TimeoutError:
            raise AnalystUnavailable(
                f"the analyst process did not respond to {operation!r} within {timeout:g} s"
            ) from None
        finally:
            self._asked.pop(number, None)
            self._hurry()

    def _hurry(self) -> None:
        """Give the analyst low priority, except while a query is pending."""
        if self.pid is not None:
            give_way(self.pid, low=not self._asked)

    # ---- Lifecycle

    def _patience(self) -> tuple[int, float]:
        return limits.ANALYST_SILENT, limits.ANALYST_END

    def _listener(self) -> Callable[[bytes], None]:
        return listener(TO_MAIN, self._take, limits.ANALYST_MESSAGE)

    def _second(self) -> None:
        if self._asked:
            self._hurry()  # A newly started analyst lowers its own priority.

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
        """Discard the analyst's last report, and fail all pending queries."""
        self.report = AnalystReport()
        for future in self._asked.values():
            if not future.done():
                future.set_exception(AnalystUnavailable(f"the analyst process is gone: {reason}"))
