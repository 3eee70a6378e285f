"""Lets the ledger read the trace of a scan, without taking any call away from the trials."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.scan.model.trace import Trace, TrialFault, merge_traces
from raftchaos.scan.proxies.session import ScanEnded, ScanSession
from raftchaos.scan.proxies.tracer import now

log = logging.getLogger(__name__)

_MAX_UNDELIVERED_CALLS: Final = 50_000
"""The number of calls that are kept for the next exchange, which take about 20 MB. Later ones count as dropped."""


class SharedTrace:
    """A `ScanSession` that shows each part of the trace to a listener as well."""

    def __init__(self, session: ScanSession) -> None:
        self._session = session
        self._on_trace: Callable[[Trace, float], None] = lambda _trace, _complete_until: None
        self._lock = asyncio.Lock()
        self._faults: Sequence[TrialFault] = ()
        self._sought_values: Sequence[str] = ()
        self._undelivered: list[Trace] = []
        self._undelivered_call_count = 0

    def listen(self, on_trace: Callable[[Trace, float], None]) -> None:
        """Set the listener before the first exchange, and show it the parts that were fetched so far.

        It is called with each part, and with the time until which the parts so far have all calls.
        """
        self._on_trace = on_trace
        if self._undelivered:
            on_trace(merge_traces(self._undelivered), 0.0)

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        """Make exactly these faults active, and return the trace since the previous exchange."""
        async with self._lock:
            previous = (self._faults, self._sought_values)
            self._faults = tuple(faults)
            self._sought_values = tuple(sought_values)
            try:
                trace = await self._fetch()
            except UsageError:  # Nothing has changed at the proxies.
                self._faults, self._sought_values = previous
                raise
            traces = [*self._undelivered, trace]
            self._undelivered = []
            self._undelivered_call_count = 0
            return merge_traces(traces) if len(traces) > 1 else trace

    async def refresh(self) -> None:
        """Fetch the latest calls for the listener, and keep them for the next exchange. The faults stay as they are."""
        async with self._lock:
            try:
                trace = await self._fetch()
            except ScanEnded as error:  # The next exchange raises it again, and a flow may still clean up.
                log.debug("the trace is no longer available: %r", error)
                return
            calls = trace.calls[: _MAX_UNDELIVERED_CALLS - self._undelivered_call_count]
            self._undelivered_call_count += len(calls)
            dropped_calls = trace.dropped_calls + len(trace.calls) - len(calls)
            self._undelivered.append(replace(trace, calls=calls, dropped_calls=dropped_calls))

    async def _fetch(self) -> Trace:
        requested_at = now()
        trace = await self._session.exchange(self._faults, self._sought_values)
        self._on_trace(trace, requested_at)
        return trace
