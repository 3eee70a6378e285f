"""A one-shot run lasts until the targets that it terminated are serving again (`wait_for_recovery`)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Final

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.errors import RaftchaosError, Refused
from raftchaos.faults.defects import wrap_unexpected_errors
from raftchaos.faults.uses import Injection
from raftchaos.model.runs import AWAY_MS_COUNTER

_SURVIVAL_SECONDS: Final = 3.0
"""A target that keeps serving for this long has survived the fault. A program may finish its work before it exits."""
_MIN_POLL_SECONDS = 0.1
_MAX_POLL_SECONDS = 1.0
_POLL_FRACTION = 0.1
"""The poll interval is this fraction of the elapsed time, within the two bounds above."""

log = logging.getLogger(__name__)


async def wait_for_recovery(injections: Sequence[Injection], clock: Clock) -> None:
    """Wait until all targets of the injections, or their replacements, are serving as before.

    The counter `away_ms` of each fault records how long its slowest target has been down.
    """
    started_at = clock.boot()
    injection_by_fault = {injection.index: injection for injection in injections}
    await asyncio.gather(
        *(_wait_for_fault_recovery(injection, clock, started_at) for injection in injection_by_fault.values())
    )


async def _wait_for_fault_recovery(injection: Injection, clock: Clock, started_at: float) -> None:
    while True:
        is_down = await _has_targets_down(injection)
        elapsed = clock.boot() - started_at
        if is_down or AWAY_MS_COUNTER in injection.past_effect:
            injection.past_effect[AWAY_MS_COUNTER] = int(1000 * elapsed)
        if not is_down and (AWAY_MS_COUNTER in injection.past_effect or elapsed >= _SURVIVAL_SECONDS):
            return
        await asyncio.sleep(min(max(_POLL_FRACTION * elapsed, _MIN_POLL_SECONDS), _MAX_POLL_SECONDS))


async def _has_targets_down(injection: Injection) -> bool:
    """Return whether a target of the fault is down. A target whose state is unknown counts as down."""
    try:
        async with asyncio.timeout(limits.OBSERVE_TIMEOUT):
            with wrap_unexpected_errors(Refused, injection.fault.type):
                return await injection.fault.has_targets_down(injection.key)
    except (RaftchaosError, TimeoutError) as error:
        log.debug("could not check whether %s is back: %s", injection.target, str(error) or "it took too long")
        return True
