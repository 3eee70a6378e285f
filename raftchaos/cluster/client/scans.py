"""The client's side of a scan: a task on one peer, in which the client chooses the faults from moment to moment."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from typing import Final, Self, TypeVar

from raftchaos.cluster.client.base import ClientBase, path_segment
from raftchaos.cluster.client.transport import ATTEMPT_TIMEOUT_SECONDS, RETRY_DELAY_SECONDS, Transport
from raftchaos.cluster.messages.scans import ExchangeBody, ExchangeResponse, FinishScanBody, RenewalResponse, ScanBody
from raftchaos.common import limits
from raftchaos.common.errors import ProxyUnavailable, RaftchaosError, ScanEndCause, ScanEnded, UsageError
from raftchaos.common.schema.api_body import ApiRequestBody, ApiResponse
from raftchaos.experiments.results.scan_report import ScanReport
from raftchaos.experiments.results.tasks import CancelBody, TaskView
from raftchaos.proxy.spec.trials import Trace, TrialFault, merge_traces

_RENEWAL_INTERVAL_SECONDS: Final = limits.SCAN_LEASE / 10
"""Several renewals in a row may be late on a busy machine without ending the scan."""
_CANCEL_TIMEOUT_SECONDS: Final = 2.0
"""A peer that is slower than this must not delay the exit of a program. The scan's lease then expires."""
_MAX_PAGES: Final = 32
"""The most responses that one exchange collects, so that it ends even if calls arrive faster than they are fetched."""

A = TypeVar("A", bound=ApiResponse)

log = logging.getLogger(__name__)


class ScanSession(ClientBase):
    """A running scan, which `Client.start_scan` returns. It implements `raftchaos.scan.proxies.session.ScanSession`.

    Use it as an asynchronous context manager. It renews the scan in the background, which needs a responsive event
    loop. Leaving the block without `finish` cancels the task.
    """

    def __init__(self, transport: Transport, task_id: str) -> None:
        super().__init__(transport)
        self.task_id = task_id
        self.end_error: ScanEnded | None = None
        """The reason why the task ended before it had a result, once the session has learned of that."""
        self._peer = transport.peers[0]
        self._has_ended = False  # Whether the peer has confirmed the end of the task.
        self._lock = asyncio.Lock()
        self._sequence = 0
        self._renewed_at = asyncio.get_running_loop().time()
        # A cancelled exchange may have fetched calls from the proxies, so it is repeated before the next one.
        self._cancelled_exchange: ExchangeBody | None = None
        self._undelivered_traces: list[Trace] = []

    @classmethod
    async def start(cls, transport: Transport, body: ScanBody) -> Self:
        """Start a scan on the transport's first peer. `Client.start_scan` has the details."""
        session = cls(transport, body.id)
        timeout = limits.SCAN_START_TIMEOUT + ATTEMPT_TIMEOUT_SECONDS
        try:
            await session._post("/scans", TaskView, body, peer=session._peer, attempt_timeout=timeout)
        except asyncio.CancelledError:
            await session._cancel_task()
            raise
        return session

    async def __aenter__(self) -> Self:
        self._renewal = asyncio.create_task(self._renew_regularly())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._renewal.cancel()
        await asyncio.wait([self._renewal])
        if not self._has_ended:
            await self._cancel_task()

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        """Make exactly these faults active, and return the trace since the previous exchange once they are in effect.

        If the call is cancelled, the faults may or may not have been replaced, and the next call returns the trace.

        Raises:
            ScanEnded: The task has ended, or the peer does not respond. The error's `cause` says why.
            UsageError: A fault is invalid, or its proxy is not part of the scan. Nothing has changed.
        """
        async with self._lock:
            if self._cancelled_exchange is not None:
                with contextlib.suppress(UsageError):  # The error belongs to the cancelled call.
                    await self._send_exchange(self._cancelled_exchange)
            for _ in range(_MAX_PAGES):
                self._sequence += 1
                answer = await self._send_exchange(ExchangeBody(self._sequence, tuple(faults), tuple(sought_values)))
                if not answer.has_more:
                    break
            trace = merge_traces(self._undelivered_traces)
            self._undelivered_traces.clear()
            return trace

    async def finish(self, report: ScanReport) -> TaskView:
        """Store the report, revert all faults, and return the task with its verdict.

        If the scan was interrupted, the report is not stored, and `end_error` says why. The returned task is then
        inconclusive, or has no verdict yet.

        Raises:
            TooLarge: The report exceeds `raftchaos.peer.api.handlers.scans.MAX_SCAN_RESULT_BYTES`.
            Unreachable: The peer does not respond.
        """
        try:
            task = await self._call("finish", TaskView, FinishScanBody(report))
        except ScanEnded:
            return await self._get(f"/tasks/{path_segment(self.task_id)}", TaskView, peer=self._peer)
        self._has_ended = True
        return task

    async def _send_exchange(self, body: ExchangeBody) -> ExchangeResponse:
        self._cancelled_exchange = None
        try:
            answer = await self._call("exchange", ExchangeResponse, body)
        except asyncio.CancelledError:
            self._cancelled_exchange = body
            raise
        self._undelivered_traces.append(answer.trace)
        return answer

    async def _renew_regularly(self) -> None:
        """Renew the lease whenever no exchange has done so for a while."""
        loop = asyncio.get_running_loop()
        with contextlib.suppress(ScanEnded):  # The next exchange raises it again.
            while not self._has_ended:
                remaining_seconds = self._renewed_at + _RENEWAL_INTERVAL_SECONDS - loop.time()
                if remaining_seconds > 0:
                    await asyncio.sleep(remaining_seconds)
                else:
                    await self._call("renew", RenewalResponse)

    async def _call(self, operation: str, response_type: type[A], body: ApiRequestBody | None = None) -> A:
        """Send one of the scan's requests. Any error other than a `UsageError` ends the session."""
        if self.end_error is not None:
            raise self.end_error
        try:
            return await self._post_with_retries(
                f"/scans/{path_segment(self.task_id)}/{operation}", response_type, body
            )
        except UsageError:
            raise
        except ScanEnded as error:
            self._has_ended = True
            if error.cause is not ScanEndCause.FINISHED:
                self.end_error = error
            raise
        except RaftchaosError as error:
            details = {"task": self.task_id, "cause": ScanEndCause.INTERRUPTED.value}
            self.end_error = ScanEnded(f"the scan {self.task_id} cannot continue: {error}", details=details)
            raise self.end_error from error

    async def _post_with_retries(self, path: str, response_type: type[A], body: ApiRequestBody | None) -> A:
        """Send a request, and repeat it while the proxy process is busy or restarting, for as long as a lease lasts."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + limits.SCAN_LEASE
        while True:
            sent_at = loop.time()
            try:
                response = await self._post(path, response_type, body, peer=self._peer)
            except ProxyUnavailable:
                if loop.time() >= deadline:
                    raise
            else:
                self._renewed_at = sent_at
                return response
            await asyncio.sleep(RETRY_DELAY_SECONDS)

    async def _cancel_task(self) -> None:
        body = CancelBody("the scan was stopped before it had a result")
        try:
            async with asyncio.timeout(_CANCEL_TIMEOUT_SECONDS):
                await self._post(f"/tasks/{path_segment(self.task_id)}/cancel", TaskView, body, peer=self._peer)
        except (RaftchaosError, TimeoutError) as error:
            log.debug("the scan was not cancelled, so its lease will expire: %r", error)
