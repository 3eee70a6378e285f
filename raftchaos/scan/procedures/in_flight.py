"""Requests in flight, which a procedure waits for while it keeps reading the trace."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Self

from raftchaos.scan.history.requests import Response
from raftchaos.scan.model.outcomes import ClientFailure, Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.procedures.request import FlowStep, ResponseListener, ScanRequest, Sendable
from raftchaos.scan.proxies.tracer import IDLE_POLL_SECONDS, Tracer, now


class Send:
    """A single send of a request, which runs in its own task."""

    def __init__(self, request: Sendable, timeout: float, on_response: ResponseListener) -> None:
        self._name = request.name
        self._on_response = on_response
        self.sent_at = now()
        self.task = asyncio.create_task(self._send(request, timeout))

    async def _send(self, request: Sendable, timeout: float) -> Response:
        outcome = await request.send(timeout)
        response = Response(self._name, outcome, now() - self.sent_at, self.sent_at)
        self._on_response(response)
        return response

    @property
    def has_ended(self) -> bool:
        return self.task.done()

    def response(self) -> Response:
        """Return the response or, if there is none yet, the time that the request has waited."""
        if self.has_ended:
            return self.task.result()
        return Response(self._name, Outcome(OutcomeKind.NO_RESPONSE), now() - self.sent_at, self.sent_at)


class Sends:
    """The sends of one trial. Leaving the context cancels those that have not ended."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer
        self.started: list[Send] = []

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        unfinished = [send.task for send in self.started if send.task.cancel()]
        if unfinished:
            await asyncio.wait(unfinished)

    def start(self, request: Sendable, timeout: float) -> Send:
        self.started.append(Send(request, timeout, self._tracer.expected_work.expect))
        return self.started[-1]

    async def start_admitted(
        self, request: ScanRequest, timeout: float, follow: Callable[[Send], Awaitable[object]]
    ) -> Send:
        """Start a send and await `follow` with it, repeatedly while a rate limit refuses it. Return the last send."""
        while True:
            send = self.start(request, timeout)
            await follow(send)
            if not await wait_for_rate_limit(request, send.response().outcome, send.sent_at, self._tracer):
                return send

    async def wait(self, sends: Iterable[Send], timeout: float) -> None:
        """Wait until all of these sends have ended, or `timeout` seconds have passed."""
        deadline = now() + timeout
        tasks = {send.task for send in sends}
        while tasks and now() < deadline:
            _, tasks = await asyncio.wait(tasks, timeout=min(IDLE_POLL_SECONDS, deadline - now()))
            if tasks:
                await self._tracer.refresh()


async def run_earlier_steps(request: ScanRequest, tracer: Tracer) -> bool:
    """Run the flow up to the request, if that is a step of one. Return whether that succeeded."""
    await tracer.renew_token()
    if not isinstance(request, FlowStep):
        return True
    return await _while_tracing(request.set_up(tracer.expected_work.expect), tracer)


async def set_up_pair(earlier: FlowStep, later: FlowStep, tracer: Tracer) -> tuple[Sendable, Sendable] | None:
    """Return both requests of a pair, unsent, or None if the flow fails. See `FlowStep.pair_with`."""
    return await _while_tracing(earlier.pair_with(later, tracer.expected_work.expect), tracer)


async def tear_down_flows(
    requests: Iterable[ScanRequest],
    tracer: Tracer,
    *,
    may_repeat: bool = True,
    on_response: ResponseListener = lambda response: None,
) -> ClientFailure | None:
    """Let the paused flow end, if there is one, and return the result of `FlowStep.tear_down`."""

    def note_response(response: Response) -> None:
        tracer.expected_work.expect(response)
        on_response(response)

    step = next((request for request in requests if request.kind is RequestKind.STEP), None)
    if not isinstance(step, FlowStep):
        return None
    return await _while_tracing(step.tear_down(note_response, may_repeat=may_repeat), tracer)


async def _while_tracing[Result](work: Coroutine[None, None, Result], tracer: Tracer) -> Result:
    """Return the result of some work, and keep reading the trace meanwhile."""
    task = asyncio.create_task(work)
    try:
        while not (await asyncio.wait([task], timeout=IDLE_POLL_SECONDS))[0]:
            await tracer.refresh()
    finally:
        if task.cancel():
            await asyncio.wait([task])
    return task.result()


async def wait_for_rate_limit(request: ScanRequest, outcome: Outcome, sent_at: float, tracer: Tracer) -> bool:
    """Wait if a send has got status 429 without meeting a fault, and return whether to send it again."""
    if outcome.is_rate_limited:
        await tracer.refresh()
        if any(call.fault_ids for call in tracer.calls_since(sent_at)):
            return False
    has_waited = await _while_tracing(tracer.rate_limit.wait(request.name, outcome), tracer)
    if has_waited and isinstance(request, FlowStep):
        request.take_back()
    return has_waited


async def send_once(tracer: Tracer, request: ScanRequest, timeout: float) -> Response:
    """Set up and send a request, and read the trace until it has ended, or has given up after `timeout` seconds."""
    await run_earlier_steps(request, tracer)
    return await send_until_admitted(tracer, request, timeout)


async def send_until_admitted(tracer: Tracer, request: ScanRequest, timeout: float) -> Response:
    """Send a request that is set up, and again for as long as a rate limit refuses it. Return the last response."""
    async with Sends(tracer) as sends:
        send = await sends.start_admitted(request, timeout, lambda send: sends.wait([send], math.inf))
    return send.response()
