"""What it takes to ask a probe of any type."""

from __future__ import annotations

import asyncio
import signal
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, NamedTuple, Protocol, TypeVar

from raftchaos import limits
from raftchaos.model.probe_failures import (
    EvaluationTimeout,
    PatternNotMatched,
    PatternTooExpensive,
    PendingOperation,
    ProbeFailure,
    TextNotFound,
    excerpt,
)
from raftchaos.model.probes.base import TextExpected
from raftchaos.patterns import TooLong, search
from raftchaos.subprocesses.apart import Apart

T = TypeVar("T")


class CannotAsk(Exception):
    """A probe could not be run or its response could not be evaluated, so the state of the service is unknown."""

    def __init__(self, failure: ProbeFailure) -> None:
        super().__init__(failure)
        self.failure = failure


class Allowed(NamedTuple):
    """What the operator of this peer allows probes to do."""

    plugins: Path | None = None
    """Folder of the commands that they may run."""
    link_local: bool = False
    """They may reach link-local addresses, and with them the metadata of a cloud."""
    secrets: Path | None = None
    """Folder of the secrets that their requests may bear, in one for each host."""
    closed: frozenset[int] = frozenset()
    """Ports of this machine that they may not ask: those of the peer itself."""


class Means(Protocol):
    """How questions get what they need."""

    def connecting(self, host: str, port: int) -> socket.socket:
        """A socket that connects already to an IP address. Raises OSError."""
        ...

    def apart(self, what: str) -> Apart:
        """Runs functions of `opening` that may hang; `what` names them in errors."""
        ...

    async def power(self, key: str) -> Any:
        """What the question with this key needs of the rights of the peer's user; see `powers`. Raises CannotAsk and
        OSError."""
        ...


class Question(ABC):
    """A probe that is asked again and again, one reading at a time."""

    key = ""
    """Names it in the whole cluster: whoever is called twice for one hook can tell by it."""
    patience: asyncio.Timeout | None = None
    """Ends the present reading when the service has had its time."""
    found: float | None = None
    """The number that the last reading has found, if its type finds one (`ProbeType.finds`)."""

    @abstractmethod
    async def ask(self) -> ProbeFailure | None:
        """Run the probe once and return how the service failed it, or None if it passed. Raises CannotAsk."""

    def pending_operation(self) -> PendingOperation | None:
        """Return what the probe is waiting for, or None if that is the service. Only then is a timeout its fault."""
        return None

    async def close(self) -> None:  # noqa: B027 - most have nothing to close
        """It is asked no more."""


class _Endless(BaseException):
    """The time for a judgement is over. No `except Exception` on the way catches it."""


def judged(judge: Callable[..., T], *arguments: object) -> T:
    """What `judge` says, if a CPU needs no more than `limits.PROBE_JUDGING` seconds for it. Raises CannotAsk.

    A JSONPath can take very long on an answer that somebody else writes. Works in the main thread only.
    """
    before = signal.signal(signal.SIGVTALRM, _stop)
    try:
        try:
            signal.setitimer(signal.ITIMER_VIRTUAL, limits.PROBE_JUDGING)
            return judge(*arguments)
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    except _Endless:
        raise CannotAsk(EvaluationTimeout(1000 * limits.PROBE_JUDGING)) from None
    except TooLong as error:
        raise CannotAsk(PatternTooExpensive(str(error))) from None
    finally:
        signal.signal(signal.SIGVTALRM, before)


def _stop(_number: int, _frame: FrameType | None) -> None:
    raise _Endless


def check_text(expected: TextExpected, text: str) -> TextNotFound | PatternNotMatched | None:
    """Check that a text contains the expected substring and matches the expected pattern."""
    if expected.contains is not None and expected.contains not in text:
        return TextNotFound(excerpt(text), excerpt(expected.contains))
    if expected.matches is not None and not search(expected.matches, text):
        return PatternNotMatched(excerpt(text), excerpt(expected.matches))
    return None
