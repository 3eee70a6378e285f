"""Delivers the pending notices in the replicated state to one receiver, while this process is the Raft leader.

A *notifier* is the client that sends to one receiver.

Delivery is at least once: a notice is sent first, and a command in the Raft log then records the delivery. If the
leader dies in between, its successor sends the notice again with the same ID. A failing notice blocks only later
ones about the same warning, and a failing receiver does not block other receivers.
"""

import asyncio
import logging
import math
from collections.abc import Callable

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import RequestIdGenerator
from raftchaos.cluster.state.notices import Notice
from raftchaos.cluster.state_machine.commands import NoticesDelivered, encode
from raftchaos.common import limits
from raftchaos.common.counters.interface import Meter
from raftchaos.common.system.clock import Clock
from raftchaos.monitoring.notifiers.notifier import DeliveryError, Notifier
from raftchaos.monitoring.notifiers.retries import RetrySchedule
from raftchaos.raft.replicated_log import ReplicatedLog
from raftchaos.suites.report.run_view import run_view

log = logging.getLogger(__name__)


class NoticeDispatcher:
    """Delivers the notices of one receiver. All methods run in the event loop's thread."""

    def __init__(
        self,
        notifier: Notifier,
        *,
        replicated: ReplicatedLog,
        is_active_leader: Callable[[], bool],
        state: Callable[[], ClusterState],
        request_ids: RequestIdGenerator,
        clock: Clock,
        meter: Meter,
    ) -> None:
        """Create a dispatcher.

        `is_active_leader` returns whether this process is the leader and has applied all log entries of earlier terms.
        """
        self._notifier = notifier
        self._log = replicated
        self._is_active_leader = is_active_leader
        self._state = state
        self._request_ids = request_ids
        self._clock = clock
        self._meter = meter
        self._wake = asyncio.Event()
        self._unrecorded: dict[str, bool] = {}
        """For each notice that is done but still pending in the state, whether it was delivered or else abandoned."""
        self._proposed_ids: list[str] = []
        """The notice IDs in the `NoticesDelivered` command that was last proposed to the Raft log."""
        self._proposed_at = float("-inf")
        # The `position` of the notice that was tried last: its log index, and its number among the events at that
        # index.
        self._last_attempted_position = (0, 0)
        self._retries = RetrySchedule()
        replicated.on_applied(self._wake.set)
        replicated.on_change(self._wake.set)

    async def run(self) -> None:
        """Deliver notices until this task is cancelled."""
        while True:
            self._wake.clear()
            sendable = self._sendable_notices() if self._is_active_leader() else []
            notice = self._next_notice(sendable)
            self._record_deliveries(has_more=notice is not None)
            if notice is not None:
                await self._deliver(notice)
            else:
                await self._wait_for_work(sendable)

    async def _wait_for_work(self, sendable: list[Notice]) -> None:
        """Wait for a change of state, for the next retry, or for the time to propose the deliveries again."""
        due_at = min((self._retries.due_at(notice.id) for notice in sendable), default=math.inf)
        seconds = min(due_at - self._clock.boot(), limits.PROPOSAL_RETRY_DELAY if self._unrecorded else math.inf)
        try:
            async with asyncio.timeout(None if seconds == math.inf else max(seconds, 0.0)):
                await self._wake.wait()
        except TimeoutError:
            return

    def _pending_notices(self) -> list[Notice]:
        """Return the notices that the state lists as pending for this receiver, oldest first."""
        name = self._notifier.name
        return [notice for notice in self._state().notices.values() if name in notice.pending_receivers]

    def _sendable_notices(self) -> list[Notice]:
        """Return the notices that are not done, oldest first.

        Of the notices about one warning, only the oldest is returned, so that an end never overtakes its beginning.
        """
        oldest_by_subject: dict[str, Notice] = {}
        for notice in self._pending_notices():
            if notice.id not in self._unrecorded:
                oldest_by_subject.setdefault(notice.id if notice.warning is None else notice.warning.report.key, notice)
        return list(oldest_by_subject.values())

    def _next_notice(self, sendable: list[Notice]) -> Notice | None:
        """Return the next due notice in round-robin order, so that a failing one does not block the others."""
        now = self._clock.boot()
        due = [notice for notice in sendable if self._retries.due_at(notice.id) <= now]
        return next(
            (notice for notice in due if notice.position > self._last_attempted_position), due[0] if due else None
        )

    async def _deliver(self, notice: Notice) -> None:
        self._last_attempted_position = notice.position
        if not self._notifier.wants(notice):  # That is no sign of life from the receiver.
            self._unrecorded[notice.id] = True
            return
        state = self._state()
        leader = state.nodes.get(state.leader)
        try:
            await self._notifier.send(notice, self._view_for(notice), None if leader is None else leader.api_address)
        except DeliveryError as error:
            self._meter.notified(self._notifier.type, "failed")
            self._on_failure(notice, error)
        else:
            self._retries.record_success()
            self._unrecorded[notice.id] = True
            self._meter.notified(self._notifier.type, "sent")
        self._retries.keep_only({pending.id for pending in self._pending_notices()})

    def _on_failure(self, notice: Notice, error: DeliveryError) -> None:
        now = self._clock.boot()
        age_seconds = self._clock.wall() - notice.wall_ms / 1000
        if self._retries.record_failure(notice.id, error, age_seconds=age_seconds, now=now):
            outlook = f"trying again in {self._retries.due_at(notice.id) - now:.0f} s"
        else:
            outlook = "giving up"
            self._unrecorded[notice.id] = False
        name = self._notifier.name
        log.warning("the notifier %s could not deliver %s (%s): %s; %s", name, notice.id, notice.kind, error, outlook)

    def _view_for(self, notice: Notice) -> SuiteRunView | None:
        """Return the view of a notice's suite run, or None if it has none or the cluster has dropped that."""
        state = self._state()
        run = None if notice.suite_run is None else state.finished_suite_runs.get(notice.suite_run.id)
        return None if run is None else run_view(state, run, notice.wall_ms)

    def _record_deliveries(self, *, has_more: bool) -> None:
        """Propose a Raft command that records the delivered and the abandoned notices.

        `has_more` says whether further notices are waiting to be sent. The proposal is rate-limited if `has_more` is
        true, or if the same command was already proposed. Otherwise, it is made immediately.
        """
        if not self._unrecorded:
            return
        pending_ids = {notice.id for notice in self._pending_notices()}
        self._unrecorded = {key: was_delivered for key, was_delivered in self._unrecorded.items() if key in pending_ids}
        now = self._clock.boot()
        is_repeat = self._proposed_ids == list(self._unrecorded)
        min_interval = limits.PROPOSAL_RETRY_DELAY if has_more or is_repeat else 0.0
        if not self._unrecorded or now - self._proposed_at < min_interval or not self._is_active_leader():
            return
        delivered = [key for key, was_delivered in self._unrecorded.items() if was_delivered]
        abandoned = [key for key, was_delivered in self._unrecorded.items() if not was_delivered]
        command = encode(NoticesDelivered(self._notifier.name, delivered, abandoned))
        if self._log.propose_as_leader(self._request_ids.next(), command, self._log.status().term):
            self._proposed_ids = list(self._unrecorded)
            self._proposed_at = now
