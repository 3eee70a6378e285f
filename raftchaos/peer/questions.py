"""Steady-state probes, hooks and notifiers share the probe process through `ProbeMultiplexer`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.probes.failures import ProbeFailure, ProbeProcessUnresponsive
from raftchaos.model.state.resolved import ResolvedProbe
from raftchaos.probes.messages import ProbeResult

_NO_REPEAT_INTERVAL_SECONDS: Final = 3600.0
"""A probe interval so long that the probe process in effect runs the probe only once."""


class ProbeMultiplexer:
    """Merges the probes of several owners into the single set that the probe process runs."""

    def __init__(self, set_all_probes: Callable[[Mapping[str, ResolvedProbe]], None]) -> None:
        """Create the multiplexer. `set_all_probes` replaces the running probes, whose results go to `on_result`."""
        self._set_all_probes = set_all_probes
        self._probes_by_owner: dict[str, Mapping[str, ResolvedProbe]] = {}
        self._pending_results: dict[str, asyncio.Future[ProbeFailure | None]] = {}
        self._one_off_count = 0

    def set_probes(self, owner: str, probes: Mapping[str, ResolvedProbe]) -> None:
        """Replace the probes of one owner, and leave those of the others running."""
        self._probes_by_owner[owner] = probes
        if not probes:
            del self._probes_by_owner[owner]
        self._set_all_probes({key: probe for owned in self._probes_by_owner.values() for key, probe in owned.items()})

    async def run_once(self, probe: ResolvedProbe) -> ProbeFailure | None:
        """Run a probe once and return its failure, or None if it passed."""
        self._one_off_count += 1
        key = f"once/{self._one_off_count}"
        answer: asyncio.Future[ProbeFailure | None] = asyncio.get_running_loop().create_future()
        self._pending_results[key] = answer
        self.set_probes(key, {key: replace(probe, interval_seconds=_NO_REPEAT_INTERVAL_SECONDS)})
        try:
            async with asyncio.timeout(probe.timeout_seconds + limits.PROBES_SILENCE_TIMEOUT):
                return await answer
        except TimeoutError:
            return ProbeProcessUnresponsive()
        finally:
            del self._pending_results[key]
            self.set_probes(key, {})

    def on_result(self, result: ProbeResult) -> None:
        """Deliver the result of a `run_once` probe, and ignore all others."""
        if result.key in self._pending_results and not self._pending_results[result.key].done():
            self._pending_results[result.key].set_result(result.failure)
