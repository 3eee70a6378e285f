"""Monitors active runs for events that end them before their duration is over.

A fault can end without being reverted, for example if its stressor is killed or its rules are deleted. The run then
fails.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence

from raftchaos import limits
from raftchaos.errors import RaftchaosError, Refused
from raftchaos.faults.base import EndedInjections, Fault
from raftchaos.faults.defects import wrap_unexpected_errors
from raftchaos.faults.uses import Injection

log = logging.getLogger(__name__)


async def find_ended_faults(injections_by_run: Mapping[str, Sequence[Injection]]) -> dict[str, str]:
    """Return the reason for each run with a fault that ended by itself. Unresponsive faults are skipped."""
    active = [
        (run, injection)
        for run, injections in injections_by_run.items()
        for injection in injections
        if injection.confirmed_active
    ]
    reason_by_run: dict[str, str] = {}

    async def check_fault(fault: Fault) -> None:
        ended = await _query_ended_injections(fault)
        for run, injection in active:
            reason = ended.get((injection.key, injection.target)) if injection.fault is fault else None
            if reason and injection.confirmed_active:  # A revert may have begun during the query.
                reason_by_run[run] = f"{fault.type} ended by itself during its run: {reason} ({injection.target})"

    await asyncio.gather(*map(check_fault, {injection.fault.type: injection.fault for _, injection in active}.values()))
    return reason_by_run


async def _query_ended_injections(fault: Fault) -> EndedInjections:
    try:
        async with asyncio.timeout(limits.OBSERVE_TIMEOUT):
            with wrap_unexpected_errors(Refused, fault.type):
                return await fault.ended_early()
    except (RaftchaosError, TimeoutError) as error:
        log.debug(
            "could not check whether the fault %s is still active: %s", fault.type, str(error) or "it took too long"
        )
        return {}
