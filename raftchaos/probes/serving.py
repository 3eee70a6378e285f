"""The main loop of the probe process: runs each assigned probe at its interval and reports the results."""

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
"""The prober for each probe type that runs in this process. The main process handles the other types itself."""

_LATE: Final = 0.5
"""If this process notices a timeout later than this, it does not blame the service for the missing response."""


class Asker:
    """Runs each probe immediately and then at its interval. The checks of one probe never overlap."""

    def __init__(self, access: Allowed | Means, on_result: Callable[[ProbeResult], None]) -> None:
        """Create a runner without probes. `access` is passed to `create_prober`."""
        self._allowed = access
        self._tell = on_result
        self._asked: dict[str, tuple[ResolvedProbe, asyncio.Task[None]]] = {}

    def ask(self, probes: Mapping[str, ResolvedProbe]) -> None:
        """Replace the set of probes. Unchanged probes keep running."""
        for key, (probe, task) in list(self._asked.items()):
            if probes.get(key) != probe:
                task.cancel()
                del self._asked[key]
        new_keys = sorted(probes.keys() - self._asked.keys())
        for index, key in enumerate(new_keys):
            task = asyncio.create_task(self._repeat(key, probes[key], index / len(new_keys)))
            self._asked[key] = probes[key], task

    async def _repeat(self, key: str, probe: ResolvedProbe, stagger: float) -> None:
        """Run a probe until this task is canceled.

        Args:
            stagger: The fraction by which the first interval is shortened. Probes that always ran at the same moment
                would delay each other, which would make their services seem slow.
        """
        prober = question_of(probe, self._allowed)
        next_check_at = time.monotonic() - stagger * probe.interval_seconds
        try:
            while True:
                self._tell(await reading(key, probe, prober))
                next_check_at = max(next_check_at + probe.interval_seconds, time.monotonic())
                await asyncio.sleep(next_check_at - time.monotonic())
        finally:
            await prober.close()


class _Unreadable(Question):
    """The prober for a probe that only a newer release understands. Its result is always unknown."""

    async def ask(self) -> ProbeFailure | None:
        raise CannotAsk(UnsupportedProbe())


def question_of(probe: ResolvedProbe, access: Allowed | Means) -> Question:
    """Create the prober for a probe.

    Args:
        access: The prober's `ProbeAccess`, or a `ProbePolicy` under which it uses the rights of this process.
    """
    if probe.type not in QUESTIONS:
        return _Unreadable()
    probe_type = declared(probe.type)
    try:
        parameters = convert(probe.parameters, probe_type.parameters)
        expect = convert(probe.expect, probe_type.expect)
    except ValueError:
        return _Unreadable()
    if isinstance(access, Allowed):
        access = Own(access, probe)
    return QUESTIONS[probe.type](parameters, expect, access)


async def reading(key: str, probe: ResolvedProbe, prober: Question) -> ProbeResult:
    """Run a probe once, within its timeout."""
    started = time.monotonic()
    prober.found = None
    prober.key = key
    try:
        async with asyncio.timeout(probe.timeout_seconds) as prober.patience:
            failure = await prober.ask()
    except CannotAsk as error:
        failure = error.failure
    except TimeoutError:
        failure = _timeout_failure(probe, prober, time.monotonic() - started)
    except Exception as error:  # An unforeseen response must not end the other probes.
        log.exception("the probe %s could not be run", probe.name)
        failure = ProbeCrashed(repr(error))
    value = prober.found
    if isinstance(failure, MeasurementFailure) or not math.isfinite(value or 0):
        value = None
    return ProbeResult(key, failure, 1000 * (time.monotonic() - started), value)


def _timeout_failure(probe: ResolvedProbe, prober: Question, elapsed_seconds: float) -> ProbeFailure:
    """Blame a timeout on the service, unless this process woke up late or was waiting for something else."""
    if elapsed_seconds > probe.timeout_seconds + _LATE:
        return MeasurementTimeout(probe.timeout_seconds, "cpu")
    operation = prober.pending_operation()
    if operation is not None:
        return MeasurementTimeout(probe.timeout_seconds, operation)
    return ResponseTimeout(probe.timeout_seconds)


async def ask_probes(channel: Main, access: Means) -> None:
    """Run the probes that the main process assigns, until it disconnects."""
    runner = Asker(access, lambda result: channel.tell(Answered((result,))))
    await channel.hear(Asked, lambda message: runner.ask(message.probes), Answered)
