"""The limit on the CPU time for evaluating an untrusted response, and the check of a text that runs under it."""

import signal
from collections.abc import Callable
from types import FrameType
from typing import Final

from raftchaos.common.schema.safe_regex import TextTooLongError, search
from raftchaos.measurements.probe_failures import (
    EvaluationTimeout,
    PatternNotMatched,
    PatternTooExpensive,
    TextNotFound,
    excerpt,
)
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.catalog.base import TextExpected

PROBE_CHECK_CPU_SECONDS: Final = 0.05
"""The CPU time for checking one response. It is limited because a regular expression might never finish.

The timer counts CPU time and not elapsed time, so that a busy machine does not change the result of a check.
"""


class _CpuLimitInterrupt(BaseException):
    """An evaluation has used up its CPU time. As a BaseException, this passes through any `except Exception`."""


def call_with_cpu_limit[T](function: Callable[..., T], *arguments: object) -> T:
    """Call a function, and interrupt it after `PROBE_CHECK_CPU_SECONDS` seconds of CPU time.

    The limit is needed because a JSONPath query can take very long on an untrusted response. It is implemented with a
    signal, so it works only in the main thread.

    Raises:
        ProbeUnavailableError: The function ran out of time, or a pattern was too expensive to match.
    """
    previous_handler = signal.signal(signal.SIGVTALRM, _on_cpu_timer)
    try:
        try:
            signal.setitimer(signal.ITIMER_VIRTUAL, PROBE_CHECK_CPU_SECONDS)
            return function(*arguments)
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    except _CpuLimitInterrupt:
        raise ProbeUnavailableError(EvaluationTimeout(1000 * PROBE_CHECK_CPU_SECONDS)) from None
    except TextTooLongError as error:
        raise ProbeUnavailableError(PatternTooExpensive(str(error))) from None
    finally:
        signal.signal(signal.SIGVTALRM, previous_handler)


def _on_cpu_timer(_signal_number: int, _frame: FrameType | None) -> None:
    raise _CpuLimitInterrupt


def check_text(expected: TextExpected, text: str) -> TextNotFound | PatternNotMatched | None:
    """Check that a text contains the expected substring and matches the expected pattern."""
    if expected.contains is not None and expected.contains not in text:
        return TextNotFound(excerpt(text), excerpt(expected.contains))
    if expected.matches is not None and not search(expected.matches, text):
        return PatternNotMatched(excerpt(text), excerpt(expected.matches))
    return None
