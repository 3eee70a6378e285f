"""Supervises the analyst from the main process: runs it while it is needed, and replaces it if it exits or is stuck.

The main process takes the host's readings. While the analyst is *paused*, no analyst process exists: the readings wait
in the backlog, and are checked against the cached insights that the last process has left.
"""

import asyncio
import functools
import logging
import math
import os
import socket
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final
from weakref import WeakValueDictionary

from msgspec.structs import replace

from raftchaos.analytics.analyst.backlog import MAX_BACKLOG, Backlog, load_backlog, save_backlog
from raftchaos.analytics.analyst.niceness import set_priority
from raftchaos.analytics.analyst.progress import CpuProgress
from raftchaos.analytics.analyst.protocol import (
    HOST_READING_INTERVAL_SECONDS,
    TO_MAIN,
    Delivery,
    FromMain,
    HostReading,
    ObjectiveInput,
    Observation,
    Pause,
    PauseReply,
    PauseRequest,
    Query,
    QueryResult,
    Start,
    ToMain,
)
from raftchaos.analytics.analyst.saved_warnings import load_warnings
from raftchaos.analytics.insights.cached_insight import Reading, carried_forward, latest_components, needs_assessment
from raftchaos.analytics.objectives.messages import ObjectiveReport
from raftchaos.analytics.recording.file_systems import FileSystemSampler
from raftchaos.analytics.recording.host_metrics import HostSampler
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.objectives import ObjectiveAnalysis
from raftchaos.analytics.results.recorded_metrics import RECORDING_FILE_NAME, file_system_readings
from raftchaos.common import limits
from raftchaos.common.errors import AnalystUnavailable, TooLarge, error_from_code
from raftchaos.common.http_server.fair_queue import SlotPool
from raftchaos.common.identity.callers import caller_key, caller_queue_class
from raftchaos.common.records.frames import encode_frame, frame_receiver
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.child import ChildProcess
from raftchaos.common.system.clock import Clock

log = logging.getLogger("raftchaos.analytics")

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

The analyst normally reports every second, but a busy host or a backlog delays its reports. The seconds are counted in
iterations of the main process's own loop, so that a main process that was itself stalled does not conclude that the
analyst hangs.
"""
MAX_SILENT_CPU_SECONDS: Final = 300.0
"""Using more CPU time than this between two reports is no progress, but an endless loop."""
LINGER_SECONDS: Final = 60.0
"""The analyst is not paused for this long after a query or traffic, since more are likely to follow."""
_FIRST_FIT_SECONDS: Final = 320.0  # A new peer has the thirty complete readings for a forecast after this time.
_BACKLOG_SAVE_INTERVAL_SECONDS: Final = 60.0
_MAX_REPORT_AGE_SECONDS: Final = 120.0  # An older report does not describe the present.
_DELIVERY_TIMEOUT: Final = 120.0  # Unlike a query, a delivery does not raise the priority of the analyst.
_THREAD_LIMIT_VARIABLES: Final = ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS")
"""The environment variables that set the number of threads in numpy's math libraries."""


class AnalystProcess(ChildProcess):
    """Sends data and queries to the analyst process.

    Sending data never blocks; only queries wait for a reply. Both end a pause. After a restart, the analyst continues
    from the metrics that it last saved, and from the backlog.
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
        self._started = asyncio.Event()
        self._backlog = Backlog()
        for observation in load_backlog(data_dir):
            self._backlog.add(observation)
        self._file_systems: dict[str, float | None] | None = None  # The latest reading of each, by metric.
        self._is_connected = False
        self._needed_until = -math.inf
        self._is_assessment_pending = False
        self._pause_request_id: int | None = None
        self._pause: Pause | None = None  # It is kept until the next process takes over its state.
        self._paused_at = clock.boot()

    # ---- Interface for other components

    def start(self) -> None:
        """Begin to take readings. If there are earlier ones, run the analyst, and report its saved warnings."""
        if self.is_started:
            return
        self._started.set()
        self._report = AnalystReport(insights=load_warnings(self._data_dir, self._clock.wall()))
        self._reported_at = self._paused_at = self._clock.boot()
        if self._is_restoring or self._report.insights or self._backlog.observations:
            self._should_run.set()
        else:
            self._pause = Pause(seconds=_FIRST_FIT_SECONDS)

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
        """Whether readings are being taken. The analyst is then either running or paused."""
        return self._started.is_set()

    @property
    def is_running(self) -> bool:
        """Whether the analyst's process is running or about to start."""
        return self._should_run.is_set()

    @property
    def disk_percents(self) -> dict[str, float]:
        """The usage of the blocks and the inodes of each file system that could be read, by metric."""
        return {metric: percent for metric, percent in (self._file_systems or {}).items() if percent is not None}

    def request_report(self) -> AnalystReport:
        """Return the latest report without waiting for a new one, and start the analyst if it is not running."""
        self._keep_running()
        return self.report

    def observe(self, observation: Observation) -> None:
        """Pass a reading or an event to the analyst. A pause ends only if the analyst is needed for it.

        Each task has several events, so these are sent together: once a second, or before a query.
        """
        if self._backlog.add(observation):
            self.dropped += 1
        if isinstance(observation, HostReading):
            self._send_observations()
            file_systems = file_system_readings(observation.file_systems, observation.inodes)
            has_same_mounts = self._file_systems is None or self._file_systems.keys() == file_systems.keys()
            self._file_systems = file_systems
            if has_same_mounts:
                self._check_reading(observation)
            else:
                self._keep_running()
        if self.is_started and len(self._backlog.observations) > MAX_BACKLOG // 2:
            self._should_run.set()

    def send(self, message: FromMain, *, start: bool = True) -> None:
        """Queue a message without waiting.

        With `start=False`, the message neither starts the analyst nor keeps it running, and is lost if it pauses.
        """
        if len(self._queue) >= MAX_ANALYST_QUEUE:
            self._withdraw_pause_request()  # It may be the message that is dropped.
        self._enqueue(encode_frame(message))
        if start:
            self._keep_running()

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
                self._keep_running()
                self._send_observations()
                self._enqueue(frame)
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
        """Give the analyst low priority, except while a query or a possible warning waits for it."""
        if self.pid is not None:
            set_priority(self.pid, low=not (self._pending_queries or self._is_assessment_pending))

    # ---- Readings and pauses

    async def _take_readings(self) -> None:
        """Read the host's usage and save the backlog, both in threads, since a file system may not answer."""
        await self._started.wait()
        host_sampler = HostSampler(self._data_dir)
        file_system_sampler = functools.cache(lambda: FileSystemSampler(self._data_dir))

        def read() -> HostReading:
            return HostReading(self._clock.wall(), host_sampler.read(), *file_system_sampler().read())

        saved_at = self._clock.boot()
        while True:
            await asyncio.sleep(HOST_READING_INTERVAL_SECONDS)
            try:
                self.observe(await asyncio.to_thread(read))
                if self._clock.boot() - saved_at >= _BACKLOG_SAVE_INTERVAL_SECONDS:
                    saved_at = self._clock.boot()
                    await asyncio.to_thread(save_backlog, self._data_dir, tuple(self._backlog.observations))
            except (OSError, RuntimeError) as error:  # A host that has run out of processes starts no thread.
                log.warning("cannot read the host's resource usage: %s", error)

    def _send_observations(self) -> None:
        # After its reply to a request to pause, the analyst must get nothing that the backlog would repeat.
        if self._is_connected and self._pause_request_id is None:
            observations = self._backlog.take_unsent()
            if observations.items:
                self._enqueue(encode_frame(observations))

    def _keep_running(self) -> None:
        """Run the analyst for at least `LINGER_SECONDS`."""
        self.start()
        self._needed_until = self._clock.boot() + LINGER_SECONDS
        self._should_run.set()
        self._withdraw_pause_request()

    def _withdraw_pause_request(self) -> None:
        if self._pause_request_id is not None:
            self._pause_request_id = None
            self._send_observations()

    def _check_reading(self, reading: HostReading) -> None:
        """During a pause, either bring the report up to date with a reading, or run the analyst."""
        if self._pause is None or self.is_running:
            return
        values = reading.by_metric()
        cached_insights = []
        for cached in self._pause.cached_insights:
            value = values.get(cached.insight.metric)
            cached_insights.append(cached if value is None else cached.with_reading(Reading(reading.at, value)))
        self._pause = replace(self._pause, cached_insights=tuple(cached_insights))
        self._reported_at = self._clock.boot()
        # At low priority, a new process would need ten times as long for its imports on a busy host.
        self._is_assessment_pending = any(needs_assessment(cached, reading.at) for cached in cached_insights)
        is_over = self._clock.boot() - self._paused_at >= self._pause.seconds
        if is_over or self._is_assessment_pending:
            self._should_run.set()
            return
        self._report = replace(
            self._report,
            insights=tuple(carried_forward(cached, reading.at) for cached in cached_insights if cached.is_reported),
            components={cached.insight.metric: latest_components(cached, reading.at) for cached in cached_insights},
        )

    def _request_pause_if_unused(self) -> None:
        is_in_use = self._pending_queries or self._pending_deliveries or self._clock.boot() < self._needed_until
        if not is_in_use and self._pause_request_id is None:
            self._last_query_number += 1
            self._pause_request_id = self._last_query_number
            self._enqueue(encode_frame(PauseRequest(self._pause_request_id)))

    def _on_pause_reply(self, reply: PauseReply) -> None:
        if reply.query_id != self._pause_request_id:
            return  # The analyst has been needed since the request.
        self._pause_request_id = None
        if reply.pause is None:
            self._send_observations()
            return
        self._stop_process()
        self._is_connected = False
        self._queue.clear()
        self._pause = reply.pause
        self._paused_at = self._clock.boot()
        self._backlog.discard_saved(reply.pause.saved_observations)
        for observation in self._backlog.observations:
            if isinstance(observation, HostReading):
                self._check_reading(observation)

    # ---- Lifecycle

    async def run(self) -> None:
        """Take readings once started, and run the analyst whenever it is needed, until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(super().run())
                group.create_task(self._take_readings())
        finally:
            if self.is_started:
                await asyncio.to_thread(save_backlog, self._data_dir, tuple(self._backlog.observations))

    async def _write_loop(self, sock: socket.socket) -> None:
        await asyncio.get_running_loop().sock_sendall(sock, encode_frame(self._connect()))
        await super()._write_loop(sock)

    def _connect(self) -> Start:
        """Return the first message for a new process. A state is used only once, since it may cause a crash."""
        state = self._pause.state if self._pause else None
        self._pause = None
        self._is_connected = True
        return Start(self._backlog.take_all(), state)

    def _timeouts(self) -> tuple[int, float]:
        """Return how many seconds the analyst may stay silent, and how many it may take to exit."""
        return ANALYST_SILENCE_TIMEOUT, ANALYST_EXIT_TIMEOUT

    def _create_receiver(self) -> Callable[[bytes], None]:
        return frame_receiver(TO_MAIN, self._on_message, limits.MAX_ANALYST_MESSAGE_BYTES)

    def _on_tick(self) -> None:
        self._send_observations()
        if self._pending_queries or self._is_assessment_pending:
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
            # An analyst that starts without a recording has no models either, but no warning can be missing.
            self._is_restoring = self._is_restoring and message.is_restoring
            self._backlog.discard_saved(message.saved_observations)
            if self._is_assessment_pending and self._is_connected:
                self._is_assessment_pending = False
                self._update_priority()
            if message.can_pause and self._is_connected:
                self._request_pause_if_unused()
            return
        if isinstance(message, PauseReply):
            self._on_pause_reply(message)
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
        self._is_connected = False
        self._pause_request_id = None
        self.objectives = {}
        for future in [*self._pending_queries.values(), *self._pending_deliveries.values()]:
            if not future.done():
                future.set_exception(AnalystUnavailable(f"the analyst process is gone: {reason}"))
