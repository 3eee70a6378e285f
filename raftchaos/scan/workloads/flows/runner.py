"""Runs flows one request at a time, and presents their steps as the requests of a scan.

A flow waits for the response to each request. The runner pauses it by keeping a request or a response back:

    set_up      passes the earlier requests on, and keeps the step's own request back
    send        sends that request, and keeps its response back
    take_back   forgets the send, so that the same request can be sent again
    pair_with   lets the flow go on to a later step with a recorded response, or starts a second run
    tear_down   hands the response over, and passes the remaining requests on

So the earlier steps and their later work are over before a fault is injected, and the later steps begin after it is
reverted. The exceptions are the starts and the readiness during an outage, which concern the whole service, and prefer
a standalone request.

If a step has no good response even without faults, a program gets that of an earlier run. This suits the flows that use
fixed names, and only those are spoiled by what a run leaves behind. If a trial has kept such a flow from its clean-up,
and an earlier step of the next run is then refused, one further run continues to the end in spite of all failures.

A cancellation stops the caller, but not the flow's move to its next request. So a run can always be continued.
"""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol

from raftchaos.scan.history.requests import Response, is_server_error
from raftchaos.scan.model.outcomes import ClientFailure, Outcome, OutcomeKind
from raftchaos.scan.model.profiles import NextStep, RequestKind
from raftchaos.scan.procedures.learn import Period
from raftchaos.scan.procedures.request import FlowRun, FlowStep, IdenticalCopies, LaterRead, ResponseListener, Sendable
from raftchaos.scan.proxies.addresses import AddressLog
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.proxies.tracer import now

_FIRST_PAUSE_SECONDS: Final = 3.0
"""How long a flow is kept waiting for further trials at first. Most clients wait for at least 5 s."""
_MIN_PAUSE_SECONDS: Final = 0.5
_MAX_PAUSE_SECONDS: Final = 20.0
_PAUSE_SHARE: Final = 0.75
"""The share of the longest pause that a flow has survived for which it is kept waiting. The rest is for a last send."""
_RUNS_AFTER_WAIT: Final = 3
"""How often a run is begun if its client gives up while the scan waits for a rate limit."""
_CLEAN_UP_PAUSES_SECONDS: Final = (0.0, 0.2, 1.0)
"""The pause before each attempt at a step of the last run, which may meet what the last trial has broken."""


class PendingRequest(Protocol):
    """A request for whose response a flow is waiting."""

    @property
    def position(self) -> int:
        """The index of the request among the steps of its flow."""

    @property
    def unique_values(self) -> Collection[str]:
        """The values of the request that differ from run to run."""

    async def send(self, timeout: float) -> Outcome:
        """Send the request, also again or several times at once, and keep the first good response for the flow."""

    async def send_copy(self, timeout: float) -> Outcome:
        """Send the same request independently of the flow. Several copies may be in progress at once."""

    def forget_response(self) -> None:
        """Drop the kept response, so that the flow gets that of a later send."""

    def answer(self, *, hides_failure: bool) -> None:
        """Let the flow go on with the kept response, or with that of an earlier run in place of a failure."""

    def keep_back(self) -> None:
        """Let the flow go on as if the request had been sent. No request that needs its real response is then sent."""


@dataclass(frozen=True, kw_only=True)
class StepDescription:
    """The properties of a step that are known before the scan."""

    name: str
    writes: bool
    is_webhook: bool
    has_delivery_id: bool
    may_be_copied: bool
    """Whether a copy of the request leaves nothing behind that later steps would have to clean up."""
    first_send: Period | None
    """The time of the step's very first send, when the caches of the service were still cold."""
    needed_positions: frozenset[int] = frozenset()
    """The positions of the steps from whose responses this step takes a value."""
    is_scanned: bool = True
    """Whether the step gets faults. Otherwise another flow has a step with the same name that does."""


class Flow(Protocol):
    """A flow, of which at most one run is in progress."""

    @property
    def name(self) -> str:
        """The name by which the user knows it."""

    @property
    def addresses(self) -> AddressLog:
        """The mail addresses that its runs have sent and received."""

    @property
    def steps(self) -> Sequence[StepDescription]:
        """The steps, in their usual order."""

    @property
    def failure(self) -> Outcome | None:
        """The failure of the latest run, as an outcome of the kind `NOT_REACHED`, or None if there is none."""

    @property
    def has_given_up(self) -> bool:
        """Whether the run has ended while a response was kept back, as by its own timeout."""

    @property
    def is_written_by_user(self) -> bool:
        """Whether the user has written the flow. If so, its success shows that the service does what they expect."""

    @property
    def may_have_login(self) -> bool:
        """Whether its latest run may depend on a session or a token."""

    def later_reads(self, position: int) -> Sequence[LaterRead]:
        """Return the reading steps after a position whose requests are known. The run waits there with a response."""

    async def prepare(self) -> None:
        """Log in, unless that is a part of the flow."""

    async def begin(self) -> None:
        """Begin a new run."""

    async def next_request(self, is_work_lost: Callable[[], bool] | None = None) -> PendingRequest | None:
        """Wait for the next step, and return None once the run has ended.

        Args:
            is_work_lost: While this holds, a poll whose response no longer changes is refused.
        """

    async def duplicate(self) -> Flow:
        """Return a flow with the same steps, which may run at the same time. Each call returns the same object."""


class FlowRunner:
    """Runs the flows of a scan one after the other, since they may work on the same data.

    Args:
        timeout: The seconds for which a step without faults may wait for its response.
    """

    def __init__(self, timeout: float, rate_limit: RateLimit) -> None:
        self.timeout = timeout
        self._rate_limit = rate_limit
        self._move: asyncio.Task[None] | None = None
        """The task that takes the flow to its next request. It outlasts a cancellation of its caller."""
        self._flow: Flow | None = None
        self._pending: PendingRequest | None = None
        self._outcome: Outcome | None = None
        """The outcome of the pending request, or None while it has not been sent."""
        self._has_met_trial = False
        """Whether a trial has sent the pending request, as opposed to the set-up or the tear-down of another step."""
        self._sent_positions: set[int] = set()
        self._waited_seconds_before_run = 0.0
        self._was_cut_off = False
        """Whether a run may have left its data behind, so that the next one must reach its clean-up in any case."""
        self._unfinished_flows: set[Flow] = set()
        """The flows whose clean-up a trial may have prevented, as by opening a circuit breaker."""
        self._has_run_met_trial = False
        self._kept_back: PendingRequest | None = None
        """The request that the flow believes to be answered although it has not been sent, or None."""
        self._swapped_flows: set[Flow] = set()
        """The flows in whose latest run a step may have followed the one that should have removed its data."""
        self.run = FlowRun()
        self._paused_at = 0.0
        self._longest_pause = 0.0
        self._failures: list[Outcome] = []
        """The outcomes of the steps that have failed in this run."""
        self._pause_limits: dict[Flow, float] = {}
        """For each flow, the seconds after which a step gets no further trial in the same run."""
        self._second_runner: FlowRunner | None = None
        """The runner of the second user, once a pair has needed one."""

    async def advance_to(self, flow: Flow, position: int, on_response: ResponseListener) -> PendingRequest | None:
        """Run a flow until it waits at a step, and return None if it ends before. A paused run continues if it can."""
        await self._complete_move()
        for attempt in range(_RUNS_AFTER_WAIT):
            if flow is not self._flow or position in self._sent_positions or self._has_failed_step:
                await self.finish(on_response)
                await self._make_move(self._begin(flow))
            if await self._continue_to(flow, position, on_response) is None:
                self._note_end_of_run(flow)
                if attempt == 0 and self._is_blocked_by_leftover(flow):
                    await self._remove_leftover(flow, on_response)
                    continue
            if self._pending is not None or not self._was_cut_off:
                break
        return self._pending

    async def _continue_to(self, flow: Flow, position: int, on_response: ResponseListener) -> PendingRequest | None:
        while self._pending is not None and self._pending.position != position:
            await self._make_move(self._pass_on(flow, self._pending, on_response))
        return self._pending

    async def keep_back_until(self, flow: Flow, position: int, on_response: ResponseListener) -> PendingRequest | None:
        """Keep back the pending request, and go on to a later step. Return None if the run ends or skips that."""
        assert self._pending is not None, "the flow waits at a step"
        self._has_run_met_trial = True
        self.run.has_trial_data = True
        self._sent_positions.add(self._pending.position)
        self._swapped_flows.add(flow)
        await self._make_move(self._keep_back(flow, self._pending))
        while (pending := self._pending) is not None and pending.position != position:
            if pending.position > position and flow.steps[pending.position].writes:
                return None  # The request that was kept back must precede this one, which may be the clean-up.
            await self._make_move(self._pass_on(flow, pending, on_response))
        return pending

    async def _keep_back(self, flow: Flow, request: PendingRequest) -> None:
        request.keep_back()
        self._kept_back = request
        self._pending = None
        await self._await_request(flow)

    async def send_kept_back(self, request: PendingRequest, timeout: float) -> Outcome:
        """Send a request that `keep_back_until` has kept back."""
        self._kept_back = None
        return await request.send(timeout)

    async def _catch_up(self, on_response: ResponseListener) -> None:
        """Send the request that a pair has kept back. Without its data, the clean-up might remove other data."""
        if self._kept_back is not None and self._flow is not None and self._pending is not None:
            name = self._flow.steps[self._kept_back.position].name
            sent_at = now()
            outcome = await self.send_kept_back(self._kept_back, self.timeout)
            on_response(Response(name, outcome, now() - sent_at, sent_at))

    async def start_second_run(self, flow: Flow, position: int, on_response: ResponseListener) -> FlowRunner | None:
        """Take another run of a flow up to a step, and return its runner, or None if one of its steps fails."""
        second = self._second_runner = self._second_runner or FlowRunner(self.timeout, self._rate_limit)
        duplicate = await flow.duplicate()
        self._has_run_met_trial = True
        self.run.has_trial_data = True
        if not second.is_ahead(duplicate, position):
            await second.finish(on_response)
            await second._make_move(second._begin(duplicate))
        is_reached = await second._continue_to(duplicate, position, on_response) is not None
        return second if is_reached and not second._failures else None

    async def run_through(self, flow: Flow) -> None:
        """Run a flow from its beginning to its end."""
        await self.advance_to(flow, len(flow.steps), ignore_response)

    async def _make_move(self, move: Coroutine[None, None, None]) -> None:
        self._move = asyncio.create_task(move)
        await self._complete_move()

    async def _complete_move(self) -> None:
        if (move := self._move) is not None:
            await asyncio.wait([move])
            self._move = None
            move.result()

    async def _begin(self, flow: Flow) -> None:
        self._flow = flow
        self._sent_positions.clear()
        self._failures.clear()
        self._has_run_met_trial = False
        self._kept_back = None
        self._swapped_flows.discard(flow)
        self._waited_seconds_before_run = self._rate_limit.waited_seconds
        await flow.begin()
        await self._await_request(flow)

    def _is_blocked_by_leftover(self, flow: Flow) -> bool:
        is_refused = flow.failure is not None and any(failure.blames_client for failure in self._failures)
        return is_refused and flow in self._unfinished_flows and not self._has_run_met_trial

    async def _remove_leftover(self, flow: Flow, on_response: ResponseListener) -> None:
        """Run a flow to its end despite failures, so that it cleans up.

        No trial uses this run, whose data is unusual.
        """
        self._was_cut_off = True
        await self._make_move(self._begin(flow))
        await self.finish(on_response)
        if not any(map(is_server_error, self._failures)):
            self._unfinished_flows.discard(flow)

    def _note_end_of_run(self, flow: Flow) -> None:
        if flow.failure is None and not (self._failures or flow in self._swapped_flows):
            self._unfinished_flows.discard(flow)
        elif self._has_run_met_trial:
            self._unfinished_flows.add(flow)
        has_waited = self._rate_limit.waited_seconds > self._waited_seconds_before_run
        self._was_cut_off = has_waited and flow.failure is not None and flow.has_given_up
        self._learn_pause_limit(flow)
        self._flow = None
        self.run = FlowRun()

    def _learn_pause_limit(self, flow: Flow) -> None:
        """Learn from a run how long its flow can be kept waiting. One that gives up may skip its clean-up."""
        limit = self._pause_limits.get(flow, _FIRST_PAUSE_SECONDS)
        if flow.failure is None:
            self._pause_limits[flow] = max(limit, min(_PAUSE_SHARE * self._longest_pause, _MAX_PAUSE_SECONDS))
        elif not (self._failures or self.run.has_trial_data or self.run.is_work_lost):  # Only a pause explains it.
            self._pause_limits[flow] = min(limit, max(self._longest_pause / 2, _MIN_PAUSE_SECONDS))
        self._longest_pause = 0.0

    def is_ahead(self, flow: Flow, position: int) -> bool:
        """Return whether the paused run has yet to send a step, and its client can be trusted to wait for that."""
        if flow is not self._flow or self._pending is None or self._has_failed_step or position in self._sent_positions:
            return False
        if position != self._pending.position:
            return position > self._pending.position
        return now() - self._paused_at < self._pause_limits.get(flow, _FIRST_PAUSE_SECONDS)

    def waits_with(self, request: PendingRequest | None) -> bool:
        """Return whether the flow waits with a request that has not been sent."""
        return request is not None and request is self._pending and self._outcome is None

    def take_back(self) -> None:
        """Forget the sends of the request at which the flow waits."""
        if self._pending is not None:
            self._pending.forget_response()
            self._sent_positions.discard(self._pending.position)
            self._outcome = None

    @property
    def needs_clean_up(self) -> bool:
        """Whether a run has begun and has not ended, or may have left data because of a pair."""
        is_second_paused = self._second_runner is not None and self._second_runner.needs_clean_up
        return self._pending is not None or self._move is not None or is_second_paused or bool(self._swapped_flows)

    @property
    def _has_failed_step(self) -> bool:
        return self._outcome is not None and not self._outcome.is_good

    async def send(self, timeout: float) -> Outcome:
        """Send the request at which the flow waits. Of several sends, the first good one counts."""
        self._has_met_trial = True
        self._has_run_met_trial = True
        return await self._send(timeout)

    async def _send(self, timeout: float) -> Outcome:
        assert self._flow is not None, "a run has begun"
        assert self._pending is not None, "the flow waits at a step"
        if self._flow.steps[self._pending.position].writes:  # Further polls may wait for the work of this send.
            self.run.is_work_lost = None
        self._sent_positions.add(self._pending.position)
        self._outcome = self._outcome or Outcome(OutcomeKind.NO_RESPONSE)  # This remains if the caller gives up.
        outcome = await self._pending.send(timeout)
        if self._has_failed_step:
            self._outcome = outcome
        return outcome

    async def finish(self, on_response: ResponseListener, *, may_repeat: bool = True) -> ClientFailure | None:
        """Let the paused run end. Return a `ClientFailure` if the flow then fails although its response seemed good.

        The flow must reach the steps that clean up, or it may leave data behind that makes its next run fail. A step
        that has failed is therefore sent once more if `may_repeat` allows, and the flow does not see its failure.
        """
        await self._complete_move()
        if self._second_runner is not None:
            await self._second_runner.finish(on_response, may_repeat=may_repeat)
        flow = self._flow
        if flow is None:
            return None
        await self._make_move(self._catch_up(on_response))
        is_judged = self._outcome is not None and self._outcome.is_good and not flow.has_given_up
        if self._has_failed_step and may_repeat:
            self._outcome = None
        passed_count = 0
        while self._pending is not None:
            await self._make_move(self._pass_on(flow, self._pending, on_response, is_ending=True))
            passed_count += 1
        self._note_end_of_run(flow)
        if not is_judged or flow.failure is None:
            return None
        if passed_count == 1:
            return ClientFailure.AT_ONCE
        return None if self._was_cut_off else ClientFailure.LATER

    async def clean_up(self) -> bool:
        """Let the last run of a scan end. Return whether it has succeeded, and the service has taken all its writes.

        A flow whose steps a pair has swapped runs once more, to remove what that has left.
        """
        is_clean = await self._end_last_run()
        while self._swapped_flows:
            await self._remove_leftover(self._swapped_flows.pop(), ignore_response)
            is_clean &= not any(map(is_server_error, self._failures))
        return is_clean

    async def _end_last_run(self) -> bool:
        await self._complete_move()
        await self._make_move(self._catch_up(ignore_response))
        flow = self._flow
        is_clean = self._second_runner is None or await self._second_runner.clean_up()
        while flow is not None and self._pending is not None:
            for pause in _CLEAN_UP_PAUSES_SECONDS:
                if self._outcome is None or self._may_succeed_later:
                    await asyncio.sleep(pause)
                    await self._make_move(self._send_without_faults(flow, self._pending, ignore_response))
            is_clean &= not (self._may_succeed_later and flow.steps[self._pending.position].writes)
            await self._make_move(self._pass_on(flow, self._pending, ignore_response))
        self._flow = None
        return is_clean and (flow is None or flow.failure is None)

    @property
    def _may_succeed_later(self) -> bool:
        outcome = self._outcome
        return outcome is not None and not outcome.is_good and (is_server_error(outcome) or outcome.is_rate_limited)

    async def close(self) -> None:
        """Give up the runs that are in progress."""
        if self._second_runner is not None:
            await self._second_runner.close()
        if self._move is not None:
            self._move.cancel()
            await asyncio.wait([self._move])

    async def _send_without_faults(self, flow: Flow, request: PendingRequest, on_response: ResponseListener) -> None:
        name = flow.steps[request.position].name
        while True:
            sent_at = now()
            outcome = await self._send(self.timeout)
            if not await self._rate_limit.wait(name, outcome):
                break
        on_response(Response(name, outcome, now() - sent_at, sent_at))

    async def _pass_on(
        self, flow: Flow, request: PendingRequest, on_response: ResponseListener, *, is_ending: bool = False
    ) -> None:
        """Let the flow go on to its next step. A run that is still needed may poll for as long as it likes."""
        if self._outcome is None:
            await self._send_without_faults(flow, request, on_response)
        self._longest_pause = max(self._longest_pause, now() - self._paused_at)
        if self._outcome is not None and self._has_failed_step:
            self._failures.append(self._outcome)
        request.answer(hides_failure=self._has_met_trial or self._was_cut_off)
        self._pending = None
        self._outcome = None
        self._has_met_trial = False
        await self._await_request(flow, self.run.is_work_lost if is_ending else None)

    async def _await_request(self, flow: Flow, is_work_lost: Callable[[], bool] | None = None) -> None:
        self._pending = await flow.next_request(is_work_lost)
        self._paused_at = now()


def ignore_response(response: Response) -> None:
    """Drop the response to another step."""


class StepRequest:
    """The `FlowStep` at one position of a flow."""

    kind = RequestKind.STEP

    def __init__(self, runner: FlowRunner, flow: Flow, position: int) -> None:
        description = flow.steps[position]
        self.name = description.name
        self.writes = description.writes
        self.is_webhook = description.is_webhook
        self.has_delivery_id = description.has_delivery_id
        self.first_send = description.first_send
        self.addresses = flow.addresses
        self.flow = next(step.name for step in flow.steps if step.is_scanned)
        self.flow_name = flow.name if flow.is_written_by_user else None
        self.needed_steps = frozenset(flow.steps[each].name for each in description.needed_positions)
        self.next_step = NextStep.NOTHING
        if flow.is_written_by_user and position + 1 < len(flow.steps):
            self.next_step = NextStep.WRITE if flow.steps[position + 1].writes else NextStep.READ
        self._may_be_copied = description.may_be_copied
        self._runner = runner
        self._flow = flow
        self.position = position
        self._pending: PendingRequest | None = None
        self._first_request: PendingRequest | None = None
        self._usual_outcome = Outcome(OutcomeKind.GOOD)

    @property
    def unique_values(self) -> Collection[str]:
        return () if self._pending is None else self._pending.unique_values

    @property
    def run(self) -> FlowRun:
        return self._runner.run

    @property
    def is_ahead(self) -> bool:
        return self._runner.is_ahead(self._flow, self.position)

    @property
    def is_waiting(self) -> bool:
        return self._runner.waits_with(self._pending)

    @property
    def has_given_up(self) -> bool:
        return self._flow.has_given_up

    @property
    def may_have_login(self) -> bool:
        return self._flow.may_have_login

    def later_reads(self) -> Sequence[LaterRead]:
        return self._flow.later_reads(self.position) if self._flow.is_written_by_user else ()

    def take_back(self) -> None:
        self._runner.take_back()

    async def prepare(self) -> None:
        await self._flow.prepare()

    async def set_up(self, on_response: ResponseListener) -> bool:
        self._pending = await self._runner.advance_to(self._flow, self.position, on_response)
        return self._pending is not None or self._outcome_without_send().is_good

    def _outcome_without_send(self) -> Outcome:
        """Return the outcome of a run that has ended before the step. Only a read, such as a poll, may be skipped."""
        if self._flow.failure is None and self.writes:
            return Outcome(OutcomeKind.NOT_REACHED, detail="the flow ended without it")
        return self._flow.failure or self._usual_outcome

    async def send(self, timeout: float) -> Outcome:
        """Send the step, after `set_up`."""
        if self._pending is None:
            return self._outcome_without_send()
        outcome = await self._runner.send(timeout)
        if outcome.is_good and self._first_request is None:
            self._first_request = self._pending
            self._usual_outcome = outcome
        return outcome

    async def identical_copies(self, on_response: ResponseListener) -> IdenticalCopies:
        await self.set_up(on_response)
        return IdenticalCopies(self.name, self.send)

    async def pair_with(self, later: FlowStep, on_response: ResponseListener) -> tuple[Sendable, Sendable] | None:
        if self._pending is None:
            return None
        if later is self:
            second = await self._runner.start_second_run(self._flow, self.position, on_response)
            if second is None:
                return None
            return IdenticalCopies(self.name, self._runner.send), IdenticalCopies(self.name, second.send)
        if await self._runner.keep_back_until(self._flow, later.position, on_response) is None:
            return None
        send_earlier = partial(self._runner.send_kept_back, self._pending)
        return IdenticalCopies(self.name, send_earlier), IdenticalCopies(later.name, self._runner.send)

    async def tear_down(self, on_response: ResponseListener, *, may_repeat: bool = True) -> ClientFailure | None:
        return await self._runner.finish(on_response, may_repeat=may_repeat)

    def standalone_copy(self) -> StandaloneStep | None:
        """Return the step as a standalone request from its earliest good run, or None if it must not be copied."""
        if not self._may_be_copied or self._first_request is None:
            return None
        return StandaloneStep(self, self._first_request, self._runner.timeout)

    async def record_request(self) -> PendingRequest | None:
        """Run the whole flow, and return the step's request, or None if the flow did not send it."""
        await self.prepare()
        await self.set_up(ignore_response)
        await self.tear_down(ignore_response)
        return self._pending


class StandaloneStep:
    """A `ScanRequest` that repeats a step without its flow."""

    kind = RequestKind.STANDALONE
    unique_values = ()

    def __init__(self, step: StepRequest, request: PendingRequest, timeout: float) -> None:
        self.name = step.name
        self.writes = step.writes
        self.is_webhook = step.is_webhook
        self.has_delivery_id = step.has_delivery_id
        self.step = step
        self._request = request
        self._timeout = timeout
        self._has_failed = False

    async def prepare(self) -> None:
        """Take the request from a new run if the old one has failed, since its session may have ended.

        A read that works again is kept. The read of a new run would get other data, which looks like a wrong response.
        """
        if self._has_failed and not self.writes:
            await self.send(self._timeout)
        if self._has_failed:
            self._request = await self.step.record_request() or self._request
            self._has_failed = False

    async def send(self, timeout: float) -> Outcome:
        outcome = await self._request.send_copy(timeout)
        self._has_failed = not outcome.is_good
        return outcome

    async def identical_copies(self, on_response: ResponseListener) -> IdenticalCopies:
        """Return the step of a new run, whose data no earlier send has touched."""
        return await self.step.identical_copies(on_response)
