"""Who has questions for the process that asks them: the observer, the hooks and the notifiers."""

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
"""Seconds until that process would repeat a question by itself."""


class Questions:
    """All of them are one set for that process."""

    def __init__(self, ask: Callable[[Mapping[str, ResolvedProbe]], None]) -> None:
        """`ask` has these asked until it is told others; each answer goes to `answered`."""
        self._ask = ask
        self._of: dict[str, Mapping[str, ResolvedProbe]] = {}
        self._waiting: dict[str, asyncio.Future[ProbeFailure | None]] = {}
        self._count = 0

    def want(self, who: str, probes: Mapping[str, ResolvedProbe]) -> None:
        """Have these probes asked for somebody from now on, and those of others."""
        self._of[who] = probes
        if not probes:
            del self._of[who]
        self._ask({key: probe for some in self._of.values() for key, probe in some.items()})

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

    def answered(self, found: ProbeResult) -> None:
        """Each knows its own."""
        if found.key in self._waiting and not self._waiting[found.key].done():
            self._waiting[found.key].set_result(found.failure)
