"""What the process that asks probes does."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec import convert

from raftchaos.model.probe_failures import (
    MeasurementFailure,
    MeasurementTimeout,
    ProbeCrashed,
    ProbeFailure,
    ResponseTimeout,
    UnsupportedProbe,
)
from raftchaos.model.probes import declared
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.probes.asking import Allowed, CannotAsk, Means, Question
from raftchaos.probes.http import HttpQuestion
from raftchaos.probes.kubernetes import KubernetesQuestion
from raftchaos.probes.local import CommandQuestion, FileQuestion, ProcessQuestion
from raftchaos.probes.main_line import Main
from raftchaos.probes.means import Own
from raftchaos.probes.messages import Answered, Asked, ProbeResult
from raftchaos.probes.monitoring import AlertQuestion, PrometheusQuestion
from raftchaos.probes.tcp import TcpQuestion

log = logging.getLogger(__name__)

QUESTIONS: Final[dict[str, Callable[[Any, Any, Means], Question]]] = {
    "http": HttpQuestion,
    "tcp": TcpQuestion,
    "prometheus": PrometheusQuestion,
    "alert": AlertQuestion,
    "kubernetes": KubernetesQuestion,
    "command": CommandQuestion,
    "process": ProcessQuestion,
    "file": FileQuestion,
}
"""The types that are asked here; main itself knows what the others ask."""

_LATE: Final = 0.5
"""Seconds by which this process may wake too late and still blame the service for an answer that did not come."""


class Asker:
    """Asks probes, each at once and then at its interval, never twice at a time."""

    def __init__(self, allowed: Allowed | Means, tell: Callable[[ProbeResult], None]) -> None:
        """`allowed` as for `question_of`."""
        self._allowed, self._tell = allowed, tell
        self._asked: dict[str, tuple[ResolvedProbe, asyncio.Task[None]]] = {}

    def ask(self, probes: Mapping[str, ResolvedProbe]) -> None:
        """Ask these from now on, and no others."""
        for key, (probe, task) in list(self._asked.items()):
            if probes.get(key) != probe:
                task.cancel()
                del self._asked[key]
        new = sorted(probes.keys() - self._asked.keys())
        for place, key in enumerate(new):
            task = asyncio.create_task(self._repeat(key, probes[key], place / len(new)))
            self._asked[key] = probes[key], task

    async def _repeat(self, key: str, probe: ResolvedProbe, sooner: float) -> None:
        """The second reading comes `sooner` by that part of the interval: probes that are always asked together would
        wait for each other, and their services seem slow."""
        question = question_of(probe, self._allowed)
        due = time.monotonic() - sooner * probe.interval_seconds
        try:
            while True:
                self._tell(await reading(key, probe, question))
                due = max(due + probe.interval_seconds, time.monotonic())
                await asyncio.sleep(due - time.monotonic())
        finally:
            await question.close()


class _Unreadable(Question):
    """A probe that a peer of a newer release has read."""

    async def ask(self) -> ProbeFailure | None:
        raise CannotAsk(UnsupportedProbe())


def question_of(probe: ResolvedProbe, allowed: Allowed | Means) -> Question:
    """What asks this probe: with the rights of this process, as far as they are `allowed`, or by other means."""
    if probe.type not in QUESTIONS:
        return _Unreadable()
    known = declared(probe.type)
    try:
        parameters, expect = convert(probe.parameters, known.parameters), convert(probe.expect, known.expect)
    except ValueError:
        return _Unreadable()
    means = Own(allowed, probe) if isinstance(allowed, Allowed) else allowed
    return QUESTIONS[probe.type](parameters, expect, means)


async def reading(key: str, probe: ResolvedProbe, question: Question) -> ProbeResult:
    """Run a probe once, within its timeout."""
    started = time.monotonic()
    question.found = None
    question.key = key
    try:
        async with asyncio.timeout(probe.timeout_seconds) as question.patience:
            failure = await question.ask()
    except CannotAsk as error:
        failure = error.failure
    except TimeoutError:
        failure = _timeout_failure(probe, question, time.monotonic() - started)
    except Exception as error:  # An unforeseen response must not end the other probes.
        log.exception("the probe %s could not be asked", probe.name)
        failure = ProbeCrashed(repr(error))
    value = question.found
    if isinstance(failure, MeasurementFailure) or not math.isfinite(value or 0):
        value = None
    return ProbeResult(key, failure, 1000 * (time.monotonic() - started), value)


def _timeout_failure(probe: ResolvedProbe, question: Question, elapsed_seconds: float) -> ProbeFailure:
    """Blame a timeout on the service, unless this process woke up late or was waiting for something else."""
    if elapsed_seconds > probe.timeout_seconds + _LATE:
        return MeasurementTimeout(probe.timeout_seconds, "cpu")
    operation = question.pending_operation()
    if operation is not None:
        return MeasurementTimeout(probe.timeout_seconds, operation)
    return ResponseTimeout(probe.timeout_seconds)


async def ask_probes(main: Main, means: Means) -> None:
    """Ask what main says, until it is gone."""
    asker = Asker(means, lambda result: main.tell(Answered((result,))))
    await main.hear(Asked, lambda message: asker.ask(message.probes), Answered)
