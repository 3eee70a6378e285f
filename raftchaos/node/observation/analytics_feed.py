"""Feeds proxy traffic, cluster events and active faults to the analyst process and to the health score."""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.analyst.protocol import ClusterEvent, FaultUpdate, TrafficUpdate
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.cluster.state.runs import ENDED_RUN_STATUSES
from raftchaos.common.errors import UsageError
from raftchaos.common.events import Event, EventType
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.fault_type import ALL_STORAGE, Storage
from raftchaos.measurements.traffic_bucket import decode_totals
from raftchaos.node.health.score import NodeHealth
from raftchaos.node.observation.public_traffic import PublicTraffic
from raftchaos.proxy.control.interface import ProxyControl

BUCKET_INTERVAL: Final = 1.0
"""Traffic buckets are passed to the analyst this often."""
LOGGER = logging.getLogger(__name__)
_ENDED_STATUSES = frozenset(map(str, ENDED_RUN_STATUSES))


class AnalyticsFeed:
    """Forwards this node's data to the analyst, without ever waiting for the analyst.

    A test run's peer starts its analyst only on demand, as for the first traffic. Until then, its faults and events
    stay queued. Any other peer runs a paused analyst for traffic and for faults.
    """

    def __init__(
        self, analyst: AnalystProcess, health: NodeHealth, proxy: ProxyControl, public_traffic: PublicTraffic, node: str
    ) -> None:
        self._analyst = analyst
        self._health = health
        self._proxy = proxy
        self._public_traffic = public_traffic
        self._node = node
        self._active_faults: dict[str, KnownFault] = {}
        self.on_bucket: Callable[[bytes, bytes], None] = lambda bucket, public_bucket: None
        """Called with each traffic bucket of the proxies, and with the form of it that may be shown or saved."""
        self.run_ended_at: Callable[[str], float | None] = lambda run: None
        """Returns the Unix time at which a run ended, according to the replicated state, or None if it is still active.
        """
        self.storage_moved_by: Callable[[str], frozenset[Storage]] = lambda run: ALL_STORAGE
        """Returns the storage that the faults of a run can fill or free."""

    def on_load(self, bucket: bytes) -> None:
        """Forward one traffic bucket of a load."""
        self._analyst.send(TrafficUpdate(bucket, from_load=True))

    async def run(self) -> None:
        """Forward the proxies' traffic buckets every second, until cancelled.

        If the analyst has restarted or messages to it were dropped, also send it the full list of active faults. The
        analyst might otherwise assume that a fault never ended.
        """
        last_pid_and_drop_count: tuple[int | None, int] = None, 0
        while True:
            await asyncio.sleep(BUCKET_INTERVAL)
            if (self._analyst.pid, self._analyst.dropped) != last_pid_and_drop_count:
                last_pid_and_drop_count = self._analyst.pid, self._analyst.dropped
                if self._analyst.pid is not None:
                    self._analyst.send(FaultUpdate(tuple(self._active_faults.values()), complete=True), start=False)
            for bucket in self._proxy.take_buckets():
                try:
                    public_bucket = self._public_traffic.bucket(bucket)
                    has_traffic = _has_traffic(bucket)
                    if has_traffic or self._analyst.is_running:
                        self._analyst.send(TrafficUpdate(public_bucket), start=has_traffic)
                    self._health.on_bucket(bucket)
                    self.on_bucket(bucket, public_bucket)
                except UsageError as error:
                    LOGGER.warning("the proxy process sent invalid measurements: %s", error)
            self._health.tick()
            self._end_missed_faults()

    @property
    def dropped(self) -> int:
        """The number of buckets and messages that were dropped because the analyst or this process fell behind."""
        return self._analyst.dropped + self._proxy.dropped_buckets

    def on_event(self, event: Event) -> None:
        """Forward a cluster event to the health score and the analyst. Ignore the events of other nodes' runs."""
        self._health.on_event(event)
        if event.type is EventType.RUN_STATUS:
            if event.node == self._node:
                self._on_run(event)
            return
        self._send_event(event, str(event.type))

    def _on_run(self, event: Event) -> None:
        status = str(event.data["to"])
        if status == event.data["from"]:
            return
        if status == RunStatus.ACTIVE:
            storage = self.storage_moved_by(event.run)
            fault = KnownFault(event.run, event.wall_ms / 1000, nodes=frozenset({self._node}), moved_storage=storage)
            self._active_faults[event.run] = fault
            self._analyst.send(FaultUpdate((fault,)), start=self._analyst.is_started)
        elif status in _ENDED_STATUSES and event.run in self._active_faults:
            self._end_fault(event.run, event.wall_ms / 1000)
        self._send_event(event, f"run_{status}")

    def _end_fault(self, run: str, ended_at: float) -> None:
        fault = replace(self._active_faults.pop(run), end=ended_at)
        self._analyst.send(FaultUpdate((fault,)), start=self._analyst.is_started)

    def _end_missed_faults(self) -> None:
        """End the faults of runs that ended without this node seeing the event.

        A node misses events when it catches up from a Raft snapshot instead of the log.
        """
        for run in list(self._active_faults):
            ended_at = self.run_ended_at(run)
            if ended_at is not None:
                self._end_fault(run, ended_at)
                self._health.forget(run)

    def _send_event(self, event: Event, kind: str) -> None:
        is_failure = kind in ("run_failed", "run_revertFailed")
        self._analyst.observe(ClusterEvent(kind, event.wall_ms / 1000, event.node or self._node, is_failure))


def _has_traffic(bucket: bytes) -> bool:
    """Return whether a request ended or was pending in this bucket. Raises `UsageError` if it is invalid."""
    summary = decode_totals(bucket)
    return summary.requests > 0 or summary.waiting.oldest_age_seconds > 0
