"""A one-shot run lasts until the targets that it terminated are serving again (`wait_for_recovery`)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Final

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.errors import RaftchaosError, Refused
from raftchaos.faults.defects import told_as
from raftchaos.faults.uses import Use
from raftchaos.model.runs import AWAY

_HARMLESS: Final = 3.0
"""A target that keeps serving for this long has survived the fault. A program may finish its work before it exits."""
_SOONEST = 0.1
_LATEST = 1.0
_SHARE = 0.1
"""The poll interval is this fraction of the elapsed time, within the two bounds above."""

log = logging.getLogger(__name__)


async def until_back(injections: Sequence[Use], clock: Clock) -> None:
    """Wait until all targets of the injections, or their replacements, are serving as before.

    The counter `away_ms` of each fault records how long its slowest target has been down.
    """
    started_at = clock.boot()
    injection_by_fault = {injection.index: injection for injection in injections}
    await asyncio.gather(*(_until_back(injection, clock, started_at) for injection in injection_by_fault.values()))


async def _until_back(injection: Use, clock: Clock, started_at: float) -> None:
    while True:
        is_down = await _is_away(injection)
        elapsed = clock.boot() - started_at
        if is_down or AWAY in injection.past:
            injection.past[AWAY] = int(1000 * elapsed)
        if not is_down and (AWAY in injection.past or elapsed >= _HARMLESS):
            return
        await asyncio.sleep(min(max(_SHARE * elapsed, _SOONEST), _LATEST))


async def _is_away(injection: Use) -> bool:
    """Return whether a target of the fault is down. A target whose state is unknown counts as down."""
    try:
        async with asyncio.timeout(limits.OBSERVE_TIMEOUT):
            with told_as(Refused, injection.fault.type):
                return await injection.fault.away(injection.key)
    except (RaftchaosError, TimeoutError) as error:
        log.debug("could not check whether %s is back: %s", injection.target, str(error) or "it took too long")
        return True
