"""Sends a request without faults, and watches the service until all that the request has caused is over."""

import asyncio
import random
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.databases.reader import RowReader
from raftchaos.scan.history.effects import count_calls, seconds_after_response
from raftchaos.scan.history.essential_writes import is_live_notification
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.writes import may_manage_queue, stored_writes
from raftchaos.scan.model.profiles import CallKey, RequestKind, Sample, call_key
from raftchaos.scan.procedures.in_flight import run_earlier_steps, send_until_admitted
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.procedures.row_watch import RowWatch
from raftchaos.scan.proxies.tracer import Tracer, now

LINGER_SECONDS: Final = 0.06
"""How long after a response, or after its later work, further calls are awaited, such as one that saves the session."""
_QUIET_SECONDS: Final = 0.5
"""The time without calls after which the work of a request counts as over."""
_QUIET_AFTER_PROMISE_SECONDS: Final = 2.0
"""The time without calls that is required after status 202 or a message, which announce later work.

Many workers poll their queue once a second.
"""
_MAX_WORK_SECONDS: Final = 6.0
"""How long the work of a request is watched. A flow is paused meanwhile, and its client must not give up."""
_MAX_DRAIN_SECONDS: Final = 3.0
"""The longest wait for earlier work to end. A service that keeps writing for longer has a periodic writer."""


class Sampler:
    """Takes the samples of requests, and records their usual later work in the tracer."""

    def __init__(self, tracer: Tracer, rows: RowReader | None = None) -> None:
        self._tracer = tracer
        self._rows = rows
        self.idle_keys: set[CallKey] = set()
        """The calls that the service repeats by itself, which are no sign of a request's work."""

    async def wait_for_earlier_work(self) -> None:
        """Wait for the end of what the start and the very first sends have caused. This precedes the first sample."""
        started_at = now()
        await self._wait_until_quiet(started_at, stored_writes, _QUIET_SECONDS, _MAX_DRAIN_SECONDS)
        idle_seconds = max(_QUIET_SECONDS, (now() - started_at) / 2)
        self.idle_keys = set(map(call_key, self._tracer.calls_since(now() - idle_seconds)))

    async def take(
        self, request: ScanRequest, timeout: float, max_jitter_seconds: float = 0.0, *, learns: bool = True
    ) -> Sample:
        """Send a request after a random pause, and return its calls.

        The first sample of a request that writes lasts until the service is quiet. The others wait only for the writes
        that all earlier ones had. A send that has failed is repeated once if there is a new token for it: some services
        do not say when their tokens expire.

        Args:
            learns: Whether the send is a normal one, which counts for the request's later work.
        """
        sample = await self._take_once(request, timeout, max_jitter_seconds, learns=learns)
        if not sample.outcome.is_good and await self._tracer.renew_token():
            return await self._take_once(request, timeout, max_jitter_seconds, learns=learns)
        return sample

    async def _take_once(
        self, request: ScanRequest, timeout: float, max_jitter_seconds: float, *, learns: bool
    ) -> Sample:
        tracer = self._tracer
        await run_earlier_steps(request, tracer)
        await tracer.wait_for_later_work()
        await asyncio.sleep(random.uniform(0.0, max_jitter_seconds))
        row_watch = await RowWatch.start(self._rows if request.writes and learns else None)
        await tracer.look_for(request.unique_values)
        await tracer.refresh()
        tracer.forget()
        response = await send_until_admitted(tracer, request, timeout)
        responded_at = response.sent_at + response.seconds
        await tracer.wait_for_later_work()
        await tracer.watch(LINGER_SECONDS)
        if request.writes and response.outcome.is_good and request.name not in tracer.expected_work.usual:
            has_message = any(
                call.is_message and call_key(call) not in self.idle_keys
                for call in tracer.calls_since(response.sent_at)
            )
            is_promise = has_message or response.outcome.status == HTTPStatus.ACCEPTED
            quiet_seconds = _QUIET_AFTER_PROMISE_SECONDS if is_promise else _QUIET_SECONDS
            await self._wait_until_quiet(responded_at, self._own_calls, quiet_seconds, _MAX_WORK_SECONDS)
        sample = Sample(
            outcome=response.outcome,
            sent_at=response.sent_at,
            responded_at=responded_at,
            watched_until=now(),
            calls=tuple(tracer.calls_since(response.sent_at)),
            rows=await row_watch.changes(),
        )
        if request.kind is RequestKind.BATCH_JOB or not request.writes or not learns:
            return sample
        return sample.until(responded_at + self._learn_later_work(request.name, sample).seconds + LINGER_SECONDS)

    def _own_calls(self, calls: Sequence[Call]) -> list[Call]:
        """Return the calls that show work in progress. A worker's waits, heartbeats and scripts do not."""
        return [
            call
            for call in calls
            if call_key(call) not in self.idle_keys
            and call.kind is not CallKind.BLOCKING
            and not is_live_notification(call)
            and not may_manage_queue(call)
        ]

    async def _wait_until_quiet(
        self, since: float, select: Callable[[Sequence[Call]], Sequence[Call]], quiet_seconds: float, max_seconds: float
    ) -> None:
        """Wait until none of the selected calls has been in progress for `quiet_seconds`."""
        deadline = now() + max_seconds

        def remaining_seconds() -> float:
            calls = select(self._tracer.calls_since(since))
            ends = (now() if call.outcome is CallOutcome.PENDING else call.ended_at or since for call in calls)
            return min(max(ends, default=since) + quiet_seconds, deadline) - now()

        while (seconds := remaining_seconds()) > 0:
            await self._tracer.watch(seconds)

    def _learn_later_work(self, name: str, sample: Sample) -> LaterWork:
        """Keep the later writes that this sample shares with all earlier ones, and return them."""
        usual = self._tracer.expected_work.usual
        delays = seconds_after_response(sample)
        writes = self._own_calls(stored_writes(sample.calls))
        if name in usual:
            counts = count_calls(writes) & usual[name].writes
        else:
            counts = count_calls(write for write in writes if call_key(write) in delays)
        work = LaterWork(counts, max((delays.get(key, 0.0) for key in counts), default=0.0))
        longest_seconds = max(work.seconds, usual.get(name, work).seconds)
        usual[name] = work._replace(seconds=longest_seconds)
        return work
