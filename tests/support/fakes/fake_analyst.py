"""An analyst that runs in the test's process instead of a child process."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftchaos.analytics.analyst.desk import Desk
from raftchaos.analytics.analyst.protocol import Answer, Question, Refusal
from raftchaos.clock import Clock
from raftchaos.errors import error_of_code
from raftchaos.records.record import pack, unpack


class Analyst:
    """Implements `core.services.AnalystServices`."""

    def __init__(self, folder: Path, node: str, clock: Clock) -> None:
        self.desk = Desk(folder, node, clock)
        self._clock = clock

    async def ask(self, what: str, **fields: Any) -> bytes:
        return self.answer(what, **fields)

    def answer(self, what: str, **fields: Any) -> bytes:
        question = Question(1, self._clock.boot() + 60, what, fields)
        answer = self.desk.take(unpack(pack(question), Question))
        if isinstance(answer, Refusal):
            raise error_of_code(answer.code, answer.message, hint=answer.hint)
        assert isinstance(answer, Answer)
        return answer.found
