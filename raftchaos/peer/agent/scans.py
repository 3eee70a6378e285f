"""Connects the scans of this node to their clients.

A *scan* is a task with a single run, during which a client chooses the faults. `ScanRelay` passes the client's messages
to the proxy process without involving the leader, and ends the task when the client delivers a result or falls silent.

The relay itself keeps no fault active. The trial faults are parts of the run's `scan` fault, so they end with it: at a
halt, at a cancellation, or when the node's lease expires.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Final, NoReturn

from msgspec.structs import replace

from raftchaos.cluster.messages.scans import ExchangeResponse
from raftchaos.cluster.state_machine.commands import AbandonScan, CancelTask, FinishScan
from raftchaos.cluster.state_machine.task_summary import decode_summary
from raftchaos.common import limits
from raftchaos.common.errors import Forbidden, NotFound, RaftchaosError, Refused, ScanEndCause, ScanEnded, UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.callers import CALLER
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import DeadlinePassed
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.sentences import describe_explanation
from raftchaos.experiments.results.scan_report import ScanReport
from raftchaos.experiments.state.runs import Run
from raftchaos.experiments.state.statuses import TaskStatus
from raftchaos.experiments.state.tasks import Task
from raftchaos.experiments.validation.trial_faults import parse_trial_fault
from raftchaos.peer.agent.context import PeerContext
from raftchaos.peer.agent.wakeups import wait_for_event, watch_state
from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.control.scan_messages import ScanCommand, ScanReply
from raftchaos.proxy.results.scan_obstacles import ScanClientLost, ScanDisturbed, ScanObstacle, ScanTraceLost
from raftchaos.proxy.spec.proxy_spec import encode_for_proxy
from raftchaos.proxy.spec.trials import TrialFault

_WATCH_INTERVAL_SECONDS: Final = 0.5
_END_TIMEOUT_SECONDS: Final = limits.REVERT_BUDGET
"""How long a response waits for the end of a task, so that it can state the verdict or the cause."""

_CAUSE_BY_STATUS: Final = {
    TaskStatus.COMPLETED: ScanEndCause.FINISHED,
    TaskStatus.HALTED: ScanEndCause.HALTED,
    TaskStatus.CANCELLED: ScanEndCause.CANCELLED,
}
_CAUSE_BY_REASON: Final[dict[type, ScanEndCause]] = {
    DeadlinePassed: ScanEndCause.DEADLINE,
    ScanClientLost: ScanEndCause.CLIENT_LOST,
    ScanTraceLost: ScanEndCause.TRACE_LOST,
    ScanDisturbed: ScanEndCause.DISTURBED,
}

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Client:
    """The relay's record of a scan's client."""

    expires_at: float
    """The time, in seconds since boot, at which the client counts as lost."""
    has_opened: bool = False
    validated_faults: dict[str, tuple[TrialFault, TrialFault]] = field(default_factory=dict)
    """The faults of the last exchange by ID, as received and as sent on. Most exchanges repeat them."""


class ScanRelay:
    """The implementation of `raftchaos.peer.api.scan_interface.ScanServices`, which documents the public methods."""

    def __init__(
        self,
        peer: PeerContext,
        proxy: ProxyControl,
        *,
        is_halted: Callable[[], bool],
        proxies_with_own_certificate: Callable[[], Collection[str]],
        keep_result: Callable[[str, ScanReport], None],
    ) -> None:
        """Create the relay.

        Args:
            is_halted: Returns whether this node obeys a halt, which may not have reached the replicated log.
            proxies_with_own_certificate: Returns the proxies that terminate TLS with a certificate that the peer has
            issued.
            keep_result: Receives a task's ID and result, for the task's report.
        """
        self._peer = peer
        self._proxy = proxy
        self._is_halted = is_halted
        self._proxies_with_own_certificate = proxies_with_own_certificate
        self._keep_result = keep_result
        self._clients: dict[str, _Client] = {}  # By task.
        self._tasks_changed = watch_state(peer, lambda state: state.tasks)
        self._waiters: set[asyncio.Event] = set()
        peer.log.on_applied(self._wake_waiters)

    # ---- The requests of clients

    async def open(self, task_id: str) -> None:
        await self._authorize(task_id)
        client = self._client_of(task_id)
        client.expires_at = self._peer.clock.boot() + limits.SCAN_START_TIMEOUT + limits.SCAN_LEASE
        await self._wait_until(lambda: not self._is_starting(task_id), limits.SCAN_START_TIMEOUT)
        run = self._run_of(task_id)
        if self._is_starting(task_id) or (run is not None and run.status is RunStatus.PLANNED):
            problem = run.reason if run is not None and run.reason else "the node did not start it in time"
            message = f"the scan cannot start: {problem}"
            await self._peer.propose(CancelTask(task_id, message))
            raise Refused(message, hint=InspectWith("raftchaos task list", "the other tasks"))
        await self._send(task_id, is_first=not client.has_opened)
        client.has_opened = True

    async def exchange(
        self, task_id: str, sequence: int, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()
    ) -> ExchangeResponse:
        await self._authorize(task_id)
        validated_faults = self._validate(self._client_of(task_id), faults)
        try:
            reply = await self._send(
                task_id, sequence=sequence, faults=validated_faults, sought_values=tuple(sought_values)
            )
        except Refused as error:
            raise UsageError(error.message) from None
        return ExchangeResponse(reply.trace, reply.has_more)

    async def renew(self, task_id: str) -> None:
        await self._authorize(task_id)
        await self._send(task_id)

    async def finish(self, task_id: str, scan: ScanReport) -> None:
        await self._authorize(task_id)
        await self._send(task_id)  # A result is accepted only if the scan is still intact in the proxy process.
        self._keep_result(task_id, scan)
        outcome = await self._peer.propose(FinishScan(task_id, scan.counts))
        if not outcome.result["ok"]:
            await self._raise_ended(task_id)
        await self._wait_until(lambda: task_id not in self._peer.state.tasks, _END_TIMEOUT_SECONDS)

    async def _authorize(self, task_id: str) -> None:
        """Check that the task is an unfinished scan on this node, and that the current caller has submitted it."""
        state = self._peer.state
        if task_id in state.finished_tasks and decode_summary(state.finished_tasks[task_id]).is_scan:
            await self._raise_ended(task_id)
        task = state.tasks.get(task_id)
        if task is None or not self._is_local_scan(task):
            raise NotFound(f"there is no scan {task_id!r} on the node {self._peer.name}")
        caller = CALLER.get()
        if caller is None or not task.is_submitted_by(caller.name, caller.token):
            raise Forbidden(
                f"the scan {task_id} belongs to {task.submitted_by}", hint="you can cancel it, or start your own"
            )

    def _validate(self, client: _Client, faults: Sequence[TrialFault]) -> tuple[TrialFault, ...]:
        """Return the faults with their parameters in the form that the proxy process takes. Raises `UsageError`."""
        validated_faults: dict[str, tuple[TrialFault, TrialFault]] = {}
        for fault in faults:
            if fault.id in validated_faults:
                raise UsageError(f"two faults have the id {fault.id!r}")
            received, encoded = client.validated_faults.get(fault.id, (None, fault))
            validated_faults[fault.id] = (fault, encoded if received == fault else self._encode(fault))
        client.validated_faults = validated_faults
        return tuple(encoded for _, encoded in validated_faults.values())

    def _encode(self, fault: TrialFault) -> TrialFault:
        parameters = parse_trial_fault(fault)
        if parameters.needs_issued_certificate and fault.proxy not in self._proxies_with_own_certificate():
            raise UsageError(f"the fault {fault.id!r} needs a proxy whose certificate the peer has issued")
        return replace(fault, parameters=encode_for_proxy(parameters))

    async def _send(
        self,
        task_id: str,
        *,
        is_first: bool = False,
        sequence: int | None = None,
        faults: tuple[TrialFault, ...] = (),
        sought_values: tuple[str, ...] = (),
    ) -> ScanReply:
        """Send a `ScanCommand` to the proxy process, or raise `ScanEnded` if the scan cannot continue."""
        run = self._run_of(task_id)
        if run is None or run.status is not RunStatus.ACTIVE or self._is_halted():
            await self._raise_ended(task_id)
        now = self._peer.clock.boot()
        self._client_of(task_id).expires_at = now + limits.SCAN_LEASE
        # The key `RUN#0` identifies the run's first and only fault.
        reply = await self._proxy.exchange_scan(
            ScanCommand(f"{run.id}#0", now, is_first, sequence, faults, sought_values)
        )
        if reply.obstacle is not None:
            await self._abandon(task_id, reply.obstacle)
            raise _ended_error(task_id, TaskStatus.FAILED, Explanation.of(None, reply.obstacle))
        if not reply.is_active:
            await self._raise_ended(task_id)
        return reply

    # ---- The end of a scan

    async def run(self) -> None:
        """End the scans whose clients have fallen silent, until cancelled."""
        while True:
            self._tasks_changed.clear()
            scans = [task for task in self._peer.state.tasks.values() if self._is_local_scan(task)]
            self._clients = {task.id: self._client_of(task.id) for task in scans}
            now = self._peer.clock.boot()
            lost_scans = [task for task in scans if now >= self._clients[task.id].expires_at]
            for task in lost_scans:
                if task.final_status is None and task.scan_counts is None:
                    await self._abandon(task.id, ScanClientLost())
            await wait_for_event(self._tasks_changed, _WATCH_INTERVAL_SECONDS if scans else None)

    async def _abandon(self, task_id: str, obstacle: ScanObstacle) -> None:
        try:
            await self._peer.propose(AbandonScan(task_id, obstacle))
        # The trial faults have already ended. Once the client is silent, `run` repeats the attempt to end the task.
        except RaftchaosError as error:
            log.debug("could not end the scan task=%s yet: %s", task_id, error)

    async def _raise_ended(self, task_id: str) -> NoReturn:
        """Raise `ScanEnded`, once the replicated state shows why the scan has ended."""
        await self._wait_until(lambda: self._ending_of(task_id) is not None or self._is_halted(), _END_TIMEOUT_SECONDS)
        default_status = TaskStatus.HALTED if self._is_halted() else TaskStatus.FAILED
        status, explanation = self._ending_of(task_id) or (default_status, Explanation())
        raise _ended_error(task_id, status, explanation)

    def _ending_of(self, task_id: str) -> tuple[TaskStatus, Explanation] | None:
        """Return the final status of a task with its explanation, or None if they are not decided yet."""
        state = self._peer.state
        if task_id in state.finished_tasks:
            summary = decode_summary(state.finished_tasks[task_id])
            return summary.status, summary.explanation
        task = state.tasks.get(task_id)
        if task is None:
            return None
        if task.final_status is not None:
            return task.final_status, task.explanation
        return None if task.scan_counts is None else (TaskStatus.COMPLETED, Explanation())

    # ---- Helpers

    def _is_local_scan(self, task: Task) -> bool:
        return task.orchestration.is_scan and self._peer.name in task.targets

    def _client_of(self, task_id: str) -> _Client:
        if task_id not in self._clients:
            self._clients[task_id] = _Client(self._peer.clock.boot() + limits.SCAN_LEASE)
        return self._clients[task_id]

    def _run_of(self, task_id: str) -> Run | None:
        return next(iter(self._peer.state.runs_of(task_id)), None)

    def _is_starting(self, task_id: str) -> bool:
        """Return whether the scan's run is on its way to becoming active, and is not waiting for other runs."""
        if self._ending_of(task_id) is not None:
            return False
        run = self._run_of(task_id)
        if run is None:
            return True
        return run.status is RunStatus.GRANTED or (run.status is RunStatus.PLANNED and not run.deferred_ms)

    async def _wait_until(self, condition: Callable[[], bool], timeout: float) -> None:
        """Wait until a condition on the replicated state holds, or until `timeout` seconds have passed."""
        applied = asyncio.Event()
        self._waiters.add(applied)
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    while not condition():
                        await applied.wait()
                        applied.clear()
        finally:
            self._waiters.discard(applied)

    def _wake_waiters(self) -> None:
        for waiter in self._waiters:
            waiter.set()


def _ended_error(task_id: str, status: TaskStatus, explanation: Explanation) -> ScanEnded:
    causes = (_CAUSE_BY_REASON.get(type(reason)) for reason in explanation.reasons)
    cause = _CAUSE_BY_STATUS.get(status) or next(filter(None, causes), ScanEndCause.INTERRUPTED)
    description = describe_explanation(explanation, plain=True) or cause
    return ScanEnded(f"the scan {task_id} has ended: {description}", details={"task": task_id, "cause": cause.value})
