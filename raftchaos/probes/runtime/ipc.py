"""The messages and the channel between the main process and its child processes for probes, loads and queries.

The two sides exchange framed records over a socket. The main process sends *assignments*, which list the probes or
loads to run. Each assignment replaces the previous one. A child process sends results, and sends at least one message
per second as a heartbeat.
"""

import asyncio
import logging
import socket
import time
from collections.abc import Callable, Mapping
from typing import Any, Final, Literal

from raftchaos.common import limits
from raftchaos.common.records.frames import encode_frame, frame_receiver
from raftchaos.common.records.record import Count, Finite, Record
from raftchaos.common.records.wire import FrameError
from raftchaos.measurements.call_log import RequestPeriod
from raftchaos.measurements.probe_failures import MeasurementFailure, ProbeFailure
from raftchaos.probes.metrics.queries import MetricQuery, QueryOutcome
from raftchaos.probes.results.metric_timing import MetricReading
from raftchaos.probes.results.response_shapes import ResponseBaseline
from raftchaos.probes.results.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe

log = logging.getLogger(__name__)

CheckOutcome = Literal["ok", "bad", "unknown"]
"""The outcome of a check: "ok" if it passed, "bad" if it failed, "unknown" if it says nothing about the service."""

_READ_BYTES: Final = 65_536
_TICK_MARGIN_SECONDS: Final = 0.001
"""A short extra delay, so that each report is made just after the end of a second rather than just before it."""


class MainProcessChannel:
    """A child process's connection to the main process."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self.observer: Callable[[Any], None] = lambda message: None
        """A function that sees each incoming message before it is handled."""

    @classmethod
    async def from_socket(cls, main_socket: socket.socket) -> MainProcessChannel:
        """Create a channel on a connected socket."""
        return cls(*await asyncio.open_connection(sock=main_socket))

    def send(self, message: Record) -> None:
        """Send a message without waiting."""
        self._writer.write(encode_frame(message))

    async def serve[T](
        self, message_type: type[T], on_message: Callable[[T], None], make_report: Callable[[], Record]
    ) -> None:
        """Pass incoming messages to `on_message` until the main process disconnects.

        Args:
            make_report: Called at the end of each second to create a report for the main process. The report is sent
                even if it is empty, because it also serves as a heartbeat.
        """

        def handle(message: T) -> None:
            self.observer(message)
            on_message(message)

        on_data = frame_receiver(message_type, handle, limits.MAX_PROBES_MESSAGE_BYTES)
        heartbeat = asyncio.create_task(self._send_every_second(make_report))
        try:
            while data := await self._reader.read(_READ_BYTES):
                on_data(data)
        except FrameError as error:
            log.error("this process is exiting and will be restarted: %s", error)
        except OSError:
            return  # The main process has died.
        finally:
            heartbeat.cancel()

    async def _send_every_second(self, make_report: Callable[[], Record]) -> None:
        while True:
            await asyncio.sleep(1 + _TICK_MARGIN_SECONDS - time.time() % 1)
            self.send(make_report())


class ProbeResult(Record, frozen=True):
    """The result of one check of a probe."""

    key: str
    """The key under which the probe was assigned."""
    failure: ProbeFailure | None
    """The reason why the check did not pass, or None if it passed."""
    took_ms: Finite
    measured_value: Finite | None = None
    """The number that the probe measured, if any."""
    response_shapes: ResponseBaseline | None = None
    """The shapes of the good responses, if this is an HTTP probe that has no baseline yet."""
    period: RequestPeriod | None = None
    """When the check was in progress, on the boot clock."""
    is_extra: bool = False
    """Whether this was an extra check between the regular ones (see `raftchaos.probes.spec.check_schedule`)."""
    metric_reading: MetricReading | None = None
    """For a query of metrics, the times that its value describes, if they are known."""
    body_size: Count | None = None
    """For an HTTP probe that has passed, the length of the last body, unless the probe says what that must hold."""
    retry_after_seconds: Finite | None = None
    """The pause that the response to a failed HTTP probe has asked for."""

    @property
    def outcome(self) -> CheckOutcome:
        """Whether the probe passed, failed, or could not check the service."""
        if self.failure is None:
            return "ok"
        return "unknown" if isinstance(self.failure, MeasurementFailure) else "bad"


class ProbeAssignment(Record, frozen=True):
    """A message from the main process with all probes to run from now on, by key."""

    probes: Mapping[str, ResolvedProbe]
    baselines: Mapping[str, ResponseBaseline] = {}
    """The response baselines, by probe key. A probe that has none reports the shapes of its responses instead."""


class ProbeReport(Record, frozen=True):
    """A message to the main process with new results. An empty one is sent every second as a heartbeat."""

    results: tuple[ProbeResult, ...] = ()


class LoadAssignment(Record, frozen=True):
    """A message from the main process with all loads to send from now on, by key."""

    loads: Mapping[str, ResolvedLoad]
    lease_end: Finite
    """The time at which the lease expires, in seconds since boot.

    The *lease* is the cluster leader's time-limited permission for this machine to send loads.
    """
    audits: Mapping[str, WriteAuditRequest] = {}
    """The write audits, by load key. A paused load is absent from `loads`, but its audit is still listed here."""
    baselines: Mapping[str, ResponseBaseline] = {}
    """The response baselines, by load key. A load that has none reports the shapes of its responses instead."""


class QueryAssignment(Record, frozen=True):
    """A message from the main process with all queries of metrics whose outcomes it awaits, by key."""

    queries: Mapping[str, MetricQuery]


class QueryReport(Record, frozen=True):
    """A message to the main process with the outcomes of queries, by key. An empty one is a heartbeat."""

    outcomes: Mapping[str, QueryOutcome] = {}


AnyAssignment = ProbeAssignment | LoadAssignment | QueryAssignment


class LoadResult(Record, frozen=True):
    """The results of one load in one second."""

    key: str
    """The key under which the load was assigned."""
    bucket: bytes
    """The encoded statistics of the requests."""
    last_failure: ProbeFailure | None = None
    response_shapes: ResponseBaseline | None = None
    """The shapes of the good responses, if this is an HTTP load that has no baseline yet."""


class LoadReport(Record, frozen=True):
    """A message to the main process, sent every second, with the results of the loads."""

    results: tuple[LoadResult, ...] = ()
    audit_reports: tuple[tuple[str, WriteAuditStatus], ...] = ()
    """The load key and the new status of each write audit whose status has changed."""
