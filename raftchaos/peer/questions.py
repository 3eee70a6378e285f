"""Steady-state probes, hooks and notifiers share the probe process through `ProbeMultiplexer`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.probe_failures import ProbeFailure, ProbeProcessUnresponsive
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.probes.messages import ProbeResult

_ONCE: Final = 3600.0
"""A probe interval so long that the probe process in effect runs the probe only once."""


class Questions:
    """Merges the probes of several owners into the single set that the probe process runs."""

    def __init__(self, set_all_probes: Callable[[Mapping[str, ResolvedProbe]], None]) -> None:
        """Create the multiplexer. `set_all_probes` replaces the running probes, whose results go to `on_result`."""
        self._ask = set_all_probes
        self._of: dict[str, Mapping[str, ResolvedProbe]] = {}
        self._waiting: dict[str, asyncio.Future[ProbeFailure | None]] = {}
        self._count = 0

    def want(self, owner: str, probes: Mapping[str, ResolvedProbe]) -> None:
        """Replace the probes of one owner, and leave those of the others running."""
        self._of[owner] = probes
        if not probes:
            del self._of[owner]
        self._ask({key: probe for owned in self._of.values() for key, probe in owned.items()})

    async def once(self, probe: ResolvedProbe) -> ProbeFailure | None:
        """Run a probe once and return its failure, or None if it passed."""
        self._count += 1
        key = f"once/{self._count}"
        answer: asyncio.Future[ProbeFailure | None] = asyncio.get_running_loop().create_future()
        self._waiting[key] = answer
        self.want(key, {key: replace(probe, interval_seconds=_ONCE)})
        try:
            async with asyncio.timeout(probe.timeout_seconds + limits.PROBES_SILENT):
                return await answer
        except TimeoutError:
            return ProbeProcessUnresponsive()
        finally:
            del self._waiting[key]
            self.want(key, {})

    def answered(self, result: ProbeResult) -> None:
        """Deliver the result of a `run_once` probe, and ignore all others."""
        if result.key in self._waiting and not self._waiting[result.key].done():
            self._waiting[result.key].set_result(result.failure)
