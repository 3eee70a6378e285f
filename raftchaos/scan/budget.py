"""Ends the trials of a scan when its time is up or it is canceled."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Coroutine
from typing import Any

from raftchaos.errors import ScanEnded
from raftchaos.model.scan.results import NotReachedReason
from raftchaos.scan.tracer import Tracer


async def run_within_budget(
    trials: Coroutine[Any, Any, NotReachedReason | None], canceled: asyncio.Event, budget_seconds: float, tracer: Tracer
) -> NotReachedReason | None:
    """Run the trials, revert all faults, and return why the trials ended early, or None if they did not."""
    scanning = asyncio.create_task(trials)
    cancellation = asyncio.create_task(canceled.wait())
    try:
        await asyncio.wait([scanning, cancellation], timeout=budget_seconds, return_when=asyncio.FIRST_COMPLETED)
    finally:
        scanning.cancel()
        cancellation.cancel()
        await asyncio.wait([scanning, cancellation])
        with contextlib.suppress(ScanEnded):  # The peer has reverted the faults in that case.
            await tracer.revert_all()
    if not scanning.cancelled():
        return scanning.result()
    return NotReachedReason.CANCELED if canceled.is_set() else NotReachedReason.OUT_OF_TIME
