"""Supervises the analyst from the main process: starts it, and replaces it if it exits or is stuck."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final
from weakref import WeakValueDictionary

from msgspec.structs import replace

from raftchaos.analytics.analyst.niceness import set_priority
from raftchaos.analytics.analyst.progress import CpuProgress
from raftchaos.analytics.analyst.protocol import (
    TO_MAIN,
    Delivery,
    FromMain,
    ObjectiveInput,
    ObjectiveReport,
    Query,
    QueryResult,
    ToMain,
)
from raftchaos.analytics.analyst.saved_warnings import load_warnings
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.objectives import ObjectiveAnalysis
from raftchaos.analytics.results.recorded_metrics import RECORDING_FILE_NAME
from raftchaos.common import limits
from raftchaos.common.errors import AnalystUnavailable, TooLarge, error_from_code
from raftchaos.common.http_server.fair_queue import SlotPool
from raftchaos.common.identity.callers import caller_key, caller_queue_class
from raftchaos.common.records.frames import encode_frame, frame_receiver
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.child import ChildProcess
from raftchaos.common.system.clock import Clock

MAX_ANALYST_QUEUE: Final = 256
"""The maximum number of messages that wait for the analyst.

The queue holds over a minute of traffic buckets while a busy host starves the analyst.
"""
MAX_ANALYST_QUERIES: Final = 32
"""The maximum number of queries that wait for a response."""
ANALYST_EXIT_TIMEOUT: Final = 5.0
"""The analyst has this long to save its recording when the main process stops it."""
ANALYST_SILENCE_TIMEOUT: Final = 120
"""An analyst is replaced if it neither reports nor makes progress for this many seconds.

The analyst normally reports every second, but a busy host or a backlog delays its reports.
"""
MAX_SILENT_CPU_SECONDS: Final = 300.0
"""Using more CPU time than this between two reports is no progress, but an endless loop."""
_MAX_REPORT_AGE_SECONDS: Final = 120.0  # An older report does not describe the present.
_DELIVERY_TIMEOUT: Final = 120.0  # Unlike a query, a delivery does not raise the priority of the analyst.
_THREAD_LIMIT_VARIABLES: Final = ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS")
"""The environment variables that set the number of threads in numpy's math libraries."""


class AnalystProcess(ChildProcess):
    """Sends data and queries to the analyst process.

    Sending data never blocks; only queries wait for a reply. After a restart, the analyst continues from the metrics
    that it last saved.
    """

    def __init__(self, data_dir: Path, node: str, clock: Clock, objectives: Mapping[str, float] | None = None) -> None:
        command = spawn.python_command("-m", "raftchaos.analytics.analyst", "--data-dir", str(data_dir.absolute()))
        command += [f"--objective={metric}={limit}" for metric, limit in (objectives or {}).items()]
        super().__init__(
            "analyst",
            [*command, "--node", node],
            max_queued=MAX_ANALYST_QUEUE,
            environment=spawn.inherited_environment(dict.fromkeys(_THREAD_LIMIT_VARIABLES, "1")),
        )
        self._clock = clock
        self._pending_queries: dict[int, asyncio.Future[bytes]] = {}
        self._pending_deliveries: dict[int, asyncio.Future[bytes]] = {}
        self._last_query_number = 0
        self._query_slots = SlotPool()
        self._caller_locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()
        self.objectives: dict[str, ObjectiveAnalysis] = {}
        """The latest results of this peer's objectives, by name. There are none while the analyst is not running."""
        self._data_dir = data_dir
        self._report = AnalystReport()
        self._reported_at = clock.boot()
        self._progress: CpuProgress | None = None  # This is measured only while a report is late.
        # A recording from before this peer's start may hold warnings. Without one, there can be none yet.
        self._is_restoring = os.path.exists(data_dir / RECORDING_FILE_NAME)

    # ---- Interface for other components

    def start(self) -> None:
        """Start the analyst if it is not running, and report its saved warnings in the meantime."""
        if not self.is_started:
            self._report = AnalystReport(insights=load_warnings(self._data_dir, self._clock.wall()))
            self._reported_at = self._clock.boot()
            self._should_run.set()

    @property
    def report(self) -> AnalystReport:
        """The analyst's latest report. While the analyst is being restarted, it has only the earlier warnings."""
        if self.is_started and self._clock.boot() - self._reported_at > _MAX_REPORT_AGE_SECONDS:
            return replace(self._report, is_stuck=True)
        return self._report

    @property
    def is_down(self) -> bool:
        """Whether the current warnings are unknown, because the analyst is stuck or is being restarted."""
        return self.is_started and (self._is_restoring or self.report.is_stuck)

    @property
    def is_started(self) -> bool:
        """Whether the analyst is running or about to start."""
        return self._should_run.is_set()

    def request_report(self) -> AnalystReport:
        """Return the latest report without waiting for a new one, and start the analyst if it is not running."""
        self.start()
        return self.report

    def send(self, message: FromMain, *, start: bool = True) -> None:
        """Queue a message without waiting.

        With `start=False`, a stopped analyst is not started. The message then stays queued until the analyst starts for
        another reason.
        """
        self._enqueue(encode_frame(message))
        if start:
            self.start()

    async def deliver(self, content: ObjectiveInput) -> None:
        """Send input for the objectives, and wait until the analyst has stored it, so that the sender cannot outrun it.

        Raises:
            AnalystUnavailable: The analyst has exited, or has not confirmed the input in time.
            NotFound: The readings belong to an objective that the analyst does not know, as after its restart.
        """
        self._last_query_number += 1
        query_id = self._last_query_number
        self._pending_deliveries[query_id] = asyncio.get_running_loop().create_future()
        try:
            self.send(Delivery(query_id, content))
            async with asyncio.timeout(_DELIVERY_TIMEOUT):
                await self._pending_deliveries[query_id]
        except TimeoutError:
            raise AnalystUnavailable(f"the analyst process took no input for {_DELIVERY_TIMEOUT:g} s") from None
        finally:
            del self._pending_deliveries[query_id]

    async def query(self, what: str, *, timeout: float = limits.ANALYST_QUERY_TIMEOUT, **fields: Any) -> bytes:
        """Run the operation named `what` with the arguments `fields`, and return its result as JSON.

        `AnalystServices` describes the operations. The analyst gets only one query of each operation at a time from
        each API client; that client's further queries wait.

        Raises:
            AnalystUnavailable: No reply arrived within `timeout` seconds.
            TooLarge: The query exceeds the message size limit, for example because it carries data from many nodes.
        """
        caller_lock = self._caller_locks.setdefault((caller_key(), what), asyncio.Lock())
        query = self._run_query(caller_lock, what, timeout, fields)
        return await self._query_slots.run(MAX_ANALYST_QUERIES, caller_queue_class(), query)

    async def _run_query(
        self, caller_lock: asyncio.Lock, operation: str, timeout: float, fields: dict[str, Any]
    ) -> bytes:
        self._last_query_number += 1
        query_id = self._last_query_number
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        frame = encode_frame(Query(query_id, self._clock.boot() + timeout, operation, fields))
        if len(frame) > limits.MAX_ANALYST_MESSAGE_BYTES:
            raise TooLarge(
                f"the query {operation!r} is too large ({len(frame)} bytes)", hint="request a shorter time range"
            )
        try:
            async with asyncio.timeout(timeout), caller_lock:
                self._pending_queries[query_id] = future
                self._enqueue(frame)
                self.start()
                self._update_priority()
                return await future
        except TimeoutError:
            raise AnalystUnavailable(
                f"the analyst process did not respond to {operation!r} within {timeout:g} s"
            ) from None
        finally:
            self._pending_queries.pop(query_id, None)
            self._update_priority()

    def _update_priority(self) -> None:
        """Give the analyst low priority, except while a query is pending."""
        if self.pid is not None:
            set_priority(self.pid, low=not self._pending_queries)

    # ---- Lifecycle

    def _timeouts(self) -> tuple[int, float]:
        """Return how many seconds the analyst may stay silent, and how many it may take to exit."""
        return ANALYST_SILENCE_TIMEOUT, ANALYST_EXIT_TIMEOUT

    def _create_receiver(self) -> Callable[[bytes], None]:
        return frame_receiver(TO_MAIN, self._on_message, limits.MAX_ANALYST_MESSAGE_BYTES)

    def _on_tick(self) -> None:
        if self._pending_queries:
            # A newly started analyst lowers its own priority, so restore normal priority.
            self._update_priority()
        if self._progress is None:
            if self._silent_seconds > 1 and self.pid is not None:
                self._progress = CpuProgress(self.pid, MAX_SILENT_CPU_SECONDS)
        elif self._progress.has_advanced():
            self._silent_seconds = 0

    def _on_message(self, message: ToMain) -> None:
        if isinstance(message, AnalystReport):
            self._report = message
            self._reported_at = self._clock.boot()
            self._progress = None
            self._is_restoring = message.is_restoring
            return
        if isinstance(message, ObjectiveReport):
            if message.analysis is None:
                self.objectives.pop(message.name, None)
            else:
                self.objectives[message.name] = message.analysis
            return
        future = self._pending_queries.get(message.query_id) or self._pending_deliveries.get(message.query_id)
        if future is None or future.done():
            return
        if isinstance(message, QueryResult):
            future.set_result(message.body)
        else:
            future.set_exception(error_from_code(message.code, message.message, hint=message.hint))

    def _on_process_lost(self, reason: str) -> None:
        """Discard the analyst's last report except for its warnings, and fail all pending queries."""
        warnings = tuple(insight for insight in self._report.insights if insight.is_alerting)
        self._report = AnalystReport(insights=warnings, is_stuck=self._report.is_stuck)
        self._progress = None
        self._is_restoring = True
        self.objectives = {}
        for future in [*self._pending_queries.values(), *self._pending_deliveries.values()]:
            if not future.done():
                future.set_exception(AnalystUnavailable(f"the analyst process is gone: {reason}"))
