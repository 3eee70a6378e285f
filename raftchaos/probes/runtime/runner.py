"""The main loop of the probe process: runs each assigned probe at its interval and reports the results."""

import asyncio
import logging
import math
import random
import time
from collections.abc import Callable, Mapping
from functools import partial
from importlib import import_module
from typing import Any, Final

from msgspec import convert
from msgspec.structs import replace

from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.call_log import RequestPeriod
from raftchaos.measurements.probe_failures import (
    MeasurementFailure,
    MeasurementTimeout,
    ProbeCrashed,
    ProbeFailure,
    ResponseTimeout,
    UnsupportedProbe,
)
from raftchaos.probes import probers
from raftchaos.probes.access.interface import ProbeAccess, ProbePolicy, ProbeUnavailableError
from raftchaos.probes.catalog import PROBES, probe_type
from raftchaos.probes.catalog.base import EvidenceSource, ProbeType
from raftchaos.probes.probers.base import Prober
from raftchaos.probes.probers.http import HttpProber
from raftchaos.probes.probers.simple import SimpleProber
from raftchaos.probes.results.response_shapes import ResponseBaseline
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.ipc import MainProcessChannel, ProbeAssignment, ProbeReport, ProbeResult
from raftchaos.probes.spec.check_schedule import MAX_JITTER_SHARE, CheckSchedule
from raftchaos.probes.spec.resolved import ResolvedProbe

log = logging.getLogger(__name__)

_ProberFactory = Callable[[Any, Any, ProbeAccess], Prober]


def _prober_factory(declaration: ProbeType) -> _ProberFactory:
    """Return the function that creates a type's prober from its parameters, its expectation and the access object."""
    if declaration.check is not None:
        return partial(SimpleProber, declaration.check)
    factory: _ProberFactory = import_module(f"{probers.__name__}.{declaration.type}").PROBER
    return factory


PROBERS: Final = {
    declaration.type: _prober_factory(declaration)
    for declaration in map(probe_type, PROBES)
    if declaration.source is not EvidenceSource.OWN_MEASUREMENTS
}
"""The prober of each type that makes checks. All are loaded at once, because the sandbox forbids imports."""

_MAX_WAKEUP_DELAY_SECONDS: Final = 0.5
"""The maximum delay between the expiry of a timeout and the moment at which this process notices it.

After a longer delay, the timeout is attributed to a lack of CPU time on this machine, not to the service.
"""


class ProbeRunner:
    """Runs each probe immediately and then as its `CheckSchedule` says. The checks of one probe never overlap."""

    def __init__(self, access: ProbePolicy | ProbeAccess, on_result: Callable[[ProbeResult], None]) -> None:
        """Create a runner without probes. `access` is passed to `create_prober`."""
        self._access = access
        self._on_result = on_result
        self._running: dict[str, tuple[ResolvedProbe, asyncio.Task[None]]] = {}
        self._baselines: Mapping[str, ResponseBaseline] = {}

    def assign(self, message: ProbeAssignment) -> None:
        """Apply an assignment from the main process. A baseline takes effect with its probe's next check."""
        self._baselines = message.baselines
        self.set_probes(message.probes)

    def set_probes(self, probes: Mapping[str, ResolvedProbe]) -> None:
        """Replace the set of probes. One keeps running, logged in and connected, if only its timing has changed."""
        for key, (probe, task) in list(self._running.items()):
            if key in probes and _differs_only_in_timing(probes[key], probe):
                self._running[key] = probes[key], task
            else:
                task.cancel()
                del self._running[key]
        new_keys = sorted(probes.keys() - self._running.keys())
        for index, key in enumerate(new_keys):
            task = asyncio.create_task(self._run_repeatedly(key, probes[key], index / len(new_keys)))
            self._running[key] = probes[key], task

    async def _run_repeatedly(self, key: str, probe: ResolvedProbe, stagger_fraction: float) -> None:
        """Run a probe until this task is cancelled.

        Args:
            stagger_fraction: The fraction by which the first interval is shortened. Probes that always ran at the same
                moment would delay each other, which would make their services seem slow.
        """
        prober = create_prober(probe, self._access)
        schedule = CheckSchedule(probe, time.monotonic() - stagger_fraction * probe.interval_seconds)
        try:
            while True:
                probe, _ = self._running[key]  # The timing may have changed.
                schedule.follow(probe)
                if isinstance(prober, HttpProber):
                    prober.response_checker.baseline = self._baselines.get(key)
                started_at = time.monotonic()
                result = await run_probe_once(key, probe, prober)
                schedule.have_faults_begun = key in self._baselines
                jitter_share = random.uniform(0, MAX_JITTER_SHARE)
                is_extra = schedule.on_check(started_at, time.monotonic(), result.failure, jitter_share)
                self._on_result(replace(result, is_extra=is_extra))
                await asyncio.sleep(schedule.next_check_at - time.monotonic())
        finally:
            await prober.close()


def _differs_only_in_timing(new: ResolvedProbe, old: ResolvedProbe) -> bool:
    return old == replace(
        new,
        timeout_seconds=old.timeout_seconds,
        allows_extra_checks=old.allows_extra_checks,
        expects_scattered_errors=old.expects_scattered_errors,
    )


class _UnsupportedProber(Prober):
    """The prober for a probe whose type or parameters require a newer release. It neither passes nor fails."""

    async def check(self) -> ProbeFailure | None:
        raise ProbeUnavailableError(UnsupportedProbe())


def create_prober(probe: ResolvedProbe, access: ProbePolicy | ProbeAccess) -> Prober:
    """Create the prober for a probe.

    Args:
        access: The interface through which the prober obtains sockets, files and secrets. If a `ProbePolicy` is passed
            instead, the prober obtains them directly in this process, subject to that policy.
    """
    if probe.type not in PROBERS:
        return _UnsupportedProber()
    definition = probe_type(probe.type)
    try:
        parameters = convert(probe.parameters, definition.parameters)
        expect = convert(probe.expect, definition.expect)
    except ValueError:
        return _UnsupportedProber()
    if isinstance(access, ProbePolicy):
        access = DirectAccess(access, probe)
    return PROBERS[probe.type](parameters, expect, access)


async def run_probe_once(key: str, probe: ResolvedProbe, prober: Prober) -> ProbeResult:
    """Run a probe once, within its timeout. Its preparation, such as a login, is not timed."""
    started_at = time.monotonic()
    prober.measured_value = None
    prober.metric_reading = None
    prober.retry_after_seconds = None
    prober.key = key
    try:
        await prober.prepare(probe.timeout_seconds)
        started_at = time.monotonic()
        async with asyncio.timeout(probe.timeout_seconds) as prober.timeout:
            failure = await prober.check()
    except ProbeUnavailableError as error:
        failure = error.failure
    except TimeoutError:
        failure = _timeout_failure(probe, prober, time.monotonic() - started_at)
    except Exception as error:  # An unexpected error in one probe must not stop the other probes.
        log.exception("the probe %s could not be run", probe.name)
        failure = ProbeCrashed(repr(error))
    value = prober.measured_value
    if isinstance(failure, MeasurementFailure) or not math.isfinite(value or 0):
        value = None
    ended_at = SystemClock.boot()
    took_seconds = time.monotonic() - started_at
    period = RequestPeriod.of_request(ended_at, took_seconds, failed=failure is not None)
    shapes = prober.response_checker.take_new_shapes() if isinstance(prober, HttpProber) else None
    body_size = prober.response_checker.take_body_size() if isinstance(prober, HttpProber) else None
    return ProbeResult(
        key=key,
        failure=failure,
        took_ms=1000 * took_seconds,
        measured_value=value,
        response_shapes=shapes or None,
        body_size=None if failure else body_size,
        period=period,
        metric_reading=prober.metric_reading,
        retry_after_seconds=prober.retry_after_seconds,
    )


def _timeout_failure(probe: ResolvedProbe, prober: Prober, elapsed_seconds: float) -> ProbeFailure:
    """Attribute a timeout to the service, unless this process woke up late or was waiting for something else."""
    if elapsed_seconds > probe.timeout_seconds + _MAX_WAKEUP_DELAY_SECONDS:
        return MeasurementTimeout(probe.timeout_seconds, "cpu")
    operation = prober.pending_operation()
    if operation is not None:
        return MeasurementTimeout(probe.timeout_seconds, operation)
    return prober.attribute_timeout(ResponseTimeout(probe.timeout_seconds))


async def run_probes(channel: MainProcessChannel, access: ProbeAccess) -> None:
    """Run the probes that the main process assigns, until the main process disconnects."""
    runner = ProbeRunner(access, lambda result: channel.send(ProbeReport((result,))))
    await channel.serve(ProbeAssignment, runner.assign, ProbeReport)
