"""A flow that any program sends: a script, a test suite or a browser.

The program's connections to the service are captured, and go to a `Relay`. Its requests wait in a queue and are sent
one at a time, so that even the parallel requests of a browser do not share their calls. All of its other connections,
such as one to a database, get no faults. Those to other machines pass through a `TrafficRelay`.
"""

import asyncio
import contextlib
import shlex
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import cached_property, partial
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qsl

import h11

from raftchaos.capture.addresses import split_address
from raftchaos.capture.listeners import ListenerTable, is_local_host
from raftchaos.capture.messages import Route
from raftchaos.capture.notifications import check_support
from raftchaos.capture.process import ProcessOptions, SupervisedProcess
from raftchaos.capture.traffic_relay import TrafficRelay
from raftchaos.capture.untouched import UntouchedReason
from raftchaos.common.network.address import unix_socket_name
from raftchaos.measurements.probe_failures import ResponseTimeout
from raftchaos.probes.catalog.http_requests import ResponseExpected, SequenceRequest
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.scan.inputs.declared_requests import body_fields, is_writing, named_texts
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.procedures.learn import Period
from raftchaos.scan.proxies.addresses import AddressLog
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.secrets.known_secrets import secrets_in_data
from raftchaos.scan.secrets.redaction import Redactor, assigned_secrets, secrets_in
from raftchaos.scan.targets.process import LoggedCommand, public_name
from raftchaos.scan.wording.sentences import describe_exit, describe_outcome
from raftchaos.scan.workloads.flows.patterns import RequestPattern, StepCounter, StepKey
from raftchaos.scan.workloads.flows.prediction import Messages, PredictedRead, predict_reads
from raftchaos.scan.workloads.flows.relay import Relay, RelayedRequest, RelayedResponse, send_request
from raftchaos.scan.workloads.flows.runner import StepDescription
from raftchaos.scan.workloads.flows.values import Exchange, words_in
from raftchaos.scan.workloads.http.content import UsualContent
from raftchaos.scan.workloads.http.requests import LOGIN_HEADER, bad_status_outcome, failure_outcome

_MAX_PAUSE_SECONDS: Final = 120.0
"""How long a program may neither send a request nor end. Playwright and Cypress give up on a page much sooner."""
_OTHER_REQUEST_SECONDS: Final = 1.0
"""How long a request that is no step keeps the following ones waiting. It may be a long poll."""
_MAX_QUEUED_REQUESTS: Final = 1024
_MAX_REMEMBERED_REQUESTS: Final = 5000
_MAX_LISTED_DESTINATIONS: Final = 5
_MAX_PARSED_BODY_BYTES: Final = 1024 * 1024


class StepBaseline:
    """The usual responses to one step, and the values of its previous request."""

    def __init__(self, responses: Sequence[RelayedResponse], first: Exchange, second: Exchange) -> None:
        """Use the responses of successful runs as the baseline, whatever their status.

        Args:
            first, second: The words of the step in the two runs before the scan.
        """
        self.constant_words = first.request & second.request
        """The words that the step's request has had in every run so far."""
        self.previous_values: frozenset[str] = frozenset()
        self._checker = ResponseChecker()
        self._usual_content = UsualContent()
        for response in map(RelayedResponse.decoded, responses):
            self._checker.check(ResponseExpected(status=[response.status]), response, method="")
        self._checker.baseline = self._checker.take_new_shapes()
        self.last_good_response = responses[-1] if responses else None
        self._early_response = self.last_good_response
        """A good response from before the scan. Its small IDs can be told from those of the current run."""
        self._early_values = set(second.response - first.response)
        """The words of `_early_response` that the run before lacked.

        Later responses may have them too, as in a list.
        """

    def recorded_response(self) -> tuple[RelayedResponse | None, set[bytes]]:
        """Return a response of an earlier run that sets no cookies, and its values that belong to that run."""
        response = self._early_response
        stale_values = self._early_values.union(words_in(response) - words_in(self.last_good_response))
        return response and response.without_cookies(), stale_values

    def judge(self, response: RelayedResponse) -> Outcome:
        decoded = response.decoded()
        if failure := self._checker.check(ResponseExpected(), decoded, method=""):
            return failure_outcome(failure, decoded.status, decoded)
        self.last_good_response = response
        return self._usual_content.outcome_of(decoded)


class ProgramRequest:
    """A request of a program. It is the `PendingRequest` of a step once `assign` has been called."""

    def __init__(
        self, request: RelayedRequest, note_addresses: Callable[[str], None], stale_values: set[bytes]
    ) -> None:
        """Take a request of a run. `stale_values` are those of the recorded responses that the run has got."""
        self.address = request.address
        self.declaration = SequenceRequest(
            path=request.head.target.decode(),
            method=request.head.method.decode(),
            headers={name.decode(): value.decode("latin-1") for name, value in request.head.headers},
            body=request.body[:_MAX_PARSED_BODY_BYTES].decode(errors="replace"),
        )
        self.pattern = RequestPattern.of(self.declaration)
        self.writes = is_writing(self.declaration)
        self.position = 0
        self.unique_values: Collection[str] = ()
        self.outcome = Outcome(OutcomeKind.NO_RESPONSE)
        self.response: RelayedResponse | None = None
        self.is_answered = asyncio.Event()
        self.period: Period | None = None
        """For a request that is no step, the time from its send to its response, or None if that took too long."""
        self.relayed = request
        self._baseline: StepBaseline | None = None
        self._note_addresses = note_addresses
        self._stale_values = stale_values
        note_addresses(f"{self.declaration.path} {self.declaration.body}")

    def assign(self, position: int, baseline: StepBaseline) -> None:
        """Make this the request of a step."""
        values = frozenset(value for _, value in named_texts(body_fields(self.declaration)))
        self.position = position
        self.unique_values = values - baseline.previous_values
        self._baseline = baseline
        baseline.previous_values = values
        baseline.constant_words &= words_in(self.relayed)

    @property
    def is_step(self) -> bool:
        return self._baseline is not None

    @cached_property
    def exchange(self) -> Exchange:
        """The words of the request and of its response, once it has been answered."""
        return Exchange(words_in(self.relayed), words_in(self.response))

    def has_stale_value(self, baseline: StepBaseline | None) -> bool:
        """Return whether the request has a value from a recorded response, apart from its step's constant words."""
        if not self._stale_values:
            return False
        words = words_in(self.relayed)
        return not self._stale_values.isdisjoint(words if baseline is None else words - baseline.constant_words)

    def keep_back(self) -> None:
        self.answer_without_sending(self._baseline)

    def answer_without_sending(self, baseline: StepBaseline | None) -> None:
        """Give the program a recorded response to a step or, without one, close its connection."""
        if baseline is not None:
            self.response, stale_values = baseline.recorded_response()
            self._stale_values |= stale_values
        self.is_answered.set()

    def secrets(self) -> list[str]:
        """Return the credentials in the headers, and the values in the query and the body."""
        headers = {name: str(value) for name, value in (self.declaration.headers or {}).items()}
        query = dict(parse_qsl(self.declaration.path.partition("?")[2]))
        return secrets_in(headers) + secrets_in_data([query, body_fields(self.declaration)])

    async def send(self, timeout: float) -> Outcome:
        outcome, response = await self._exchange(timeout)
        if not self.outcome.is_good:
            self.outcome = outcome
            self.response = response
        return outcome

    async def send_copy(self, timeout: float) -> Outcome:
        outcome, _ = await self._exchange(timeout)
        return outcome

    def forget_response(self) -> None:
        self.outcome = Outcome(OutcomeKind.NO_RESPONSE)
        self.response = None

    def answer(self, *, hides_failure: bool) -> None:
        if hides_failure and not self.outcome.is_good and self._baseline is not None:
            self.response = self._baseline.last_good_response or self.response
        self.is_answered.set()

    async def _exchange(self, timeout: float | None) -> tuple[Outcome, RelayedResponse | None]:
        try:
            async with asyncio.timeout(timeout):
                response = await send_request(self.relayed)
        except TimeoutError:
            return failure_outcome(ResponseTimeout(timeout or 0.0), status=None), None
        except OSError, h11.ProtocolError:
            return Outcome(OutcomeKind.NO_CONNECTION, detail="the service sent no complete response"), None
        status = response.head.status_code
        if status < HTTPStatus.BAD_REQUEST:  # An error page may name the operators.
            self._note_addresses(response.body[:_MAX_PARSED_BODY_BYTES].decode(errors="replace"))
        if self._baseline is not None:
            return self._baseline.judge(response), response
        if status < HTTPStatus.BAD_REQUEST:
            return Outcome(OutcomeKind.GOOD, status), response
        return bad_status_outcome(status, response.decoded()), response

    async def pass_on(self, turn_seconds: float, rate_limit: RateLimit | None) -> None:
        """Send a request that is no step, and answer it. The end of the run limits the wait."""
        while True:
            sent_at = now()
            self.outcome, self.response = await self._exchange(None)
            if rate_limit is None or not await rate_limit.wait(str(self.pattern), self.outcome):
                break
        if self.response is not None and now() - sent_at <= turn_seconds:
            self.period = Period(sent_at, now())
        self.answer(hides_failure=False)


class ProgramFlow(LoggedCommand):
    """The `Flow` that a shell command sends. It has no steps until `learn_steps` has been called.

    Args:
        is_service_port: Tells whether a port of this machine belongs to the service.
        budget_seconds: The time limit of the whole scan. No pause of the program may be longer.
    """

    is_written_by_user = True

    def __init__(
        self,
        command: str,
        is_service_port: Callable[[int], Awaitable[bool]],
        budget_seconds: float,
        rate_limit: RateLimit,
        traffic: TrafficRelay,
    ) -> None:
        super().__init__(("/bin/sh", "-c", command))
        self.subject = "the flow"
        self._create_duplicate = partial(ProgramFlow, command, is_service_port, budget_seconds, rate_limit, traffic)
        self._traffic = traffic
        self._duplicate: ProgramFlow | None = None
        self._stale_values: set[bytes] = set()
        self.name = _public_name(command)
        self.steps: list[StepDescription] = []
        self.addresses = AddressLog()
        self.irregular_writes: list[str] = []
        """The names of the requests that write, but are no steps, because they were slow or not part of both runs."""
        self.slow_requests: list[str] = []
        """The names of the requests that are no steps, because their response came only after the timeout."""
        self.failure: Outcome | None = None
        self.requests: list[ProgramRequest] = []
        """The requests of the latest run."""
        self.other_destinations: dict[str, bool] = {}
        """The first few other addresses to which the program has connected, each with whether its port is closed."""
        self.other_request_seconds = _OTHER_REQUEST_SECONDS
        self.usual_refusals: set[int] | None = None
        """The indexes of the requests that have got status 429 in a good run, or None before the first one."""
        self._rate_limit = rate_limit
        self._is_service_port = is_service_port
        self._max_pause_seconds = min(budget_seconds, _MAX_PAUSE_SECONDS)
        self._baselines: dict[StepKey, StepBaseline] = {}
        self._counter = StepCounter(())
        self._good_runs: deque[Messages] = deque(maxlen=2)
        """The latest runs in which all went well. What differs between them belongs to a single run."""
        self._listeners = ListenerTable()
        self._relays: dict[str, Relay] = {}
        self._queue: asyncio.Queue[ProgramRequest] = asyncio.Queue(_MAX_QUEUED_REQUESTS)
        self._other_requests: set[asyncio.Task[None]] = set()
        self.has_unreadable_traffic = False
        """Whether the program has used another protocol than HTTP/1 with the service."""

    def learn_steps(self, steps: Mapping[StepKey, tuple[StepDescription, StepBaseline]]) -> None:
        """Recognize these steps in all further runs."""
        self.steps = [description for description, _ in steps.values()]
        self._baselines = {key: baseline for key, (_, baseline) in steps.items()}
        self.other_request_seconds = _OTHER_REQUEST_SECONDS

    async def duplicate(self) -> ProgramFlow:
        if self._duplicate is None:
            duplicate = await self._duplicate_cleanup.enter_async_context(self._create_duplicate())
            duplicate.steps = self.steps
            duplicate.addresses = self.addresses
            duplicate.redactor = self.redactor
            duplicate.usual_refusals = self.usual_refusals
            duplicate._baselines = self._baselines
            self._duplicate = duplicate
        return self._duplicate

    # ---- The process

    async def _acquire_resources(self, cleanup: contextlib.AsyncExitStack) -> None:
        cleanup.callback(self._listeners.close)
        await super()._acquire_resources(cleanup)
        self._duplicate_cleanup = await cleanup.enter_async_context(contextlib.AsyncExitStack())

    async def _start_first_instance(self, options: ProcessOptions) -> SupervisedProcess:
        check_support()
        process = SupervisedProcess(self.arguments, options, routing=self)
        await process.start()
        return process

    async def stop(self) -> None:
        """End what is left of the run."""
        await super().stop()
        for request in self._other_requests:
            request.cancel()
        await asyncio.gather(*self._other_requests, return_exceptions=True)
        while self._relays:
            _, relay = self._relays.popitem()
            await relay.close()
            self.has_unreadable_traffic |= relay.has_unreadable_traffic

    async def route(self, destination: str) -> Route:
        """Route the connections to the service and to other machines through relays, and leave all others alone."""
        if unix_socket_name(destination) is not None:
            return Route(is_reusable=True)
        host, port = split_address(destination)
        is_closed = is_local_host(host) and self._listeners.find(destination) is None
        if is_local_host(host) and not is_closed and await self._is_service_port(port):
            relay = self._relays.setdefault(destination, Relay(destination, self._await_turn))
            return Route(await relay.listen(), is_reusable=True)
        if len(self.other_destinations) < _MAX_LISTED_DESTINATIONS:
            self.other_destinations[destination] = is_closed
        if not is_closed and await self._traffic.is_elsewhere(destination):
            return await self._traffic.route(destination)
        return Route(is_reusable=True)

    def record_untouched(self, destination: str, reason: UntouchedReason) -> None:
        """Note a connection that cannot be captured, such as one from a container."""
        self._traffic.record_untouched(destination, reason)
        if len(self.other_destinations) < _MAX_LISTED_DESTINATIONS:
            self.other_destinations[destination] = False

    async def _await_turn(self, relayed: RelayedRequest) -> RelayedResponse | None:
        request = ProgramRequest(relayed, partial(self.addresses.note, is_first_run=not self.steps), self._stale_values)
        await self._queue.put(request)
        await request.is_answered.wait()
        return request.response

    # ---- A run

    @property
    def has_given_up(self) -> bool:
        return self.exit_code() is not None

    def describe_output(self) -> str:
        """Quote the output without the credentials in it. Clients print responses, and verbose ones requests too."""
        output = super().describe_output()
        secrets = [secret for request in self.requests for secret in request.secrets()]
        return Redactor([*secrets, *assigned_secrets(output)]).known_secrets(output)

    @property
    def may_have_login(self) -> bool:
        return any(LOGIN_HEADER.search(name) for each in self.requests for name in each.declaration.headers or ())

    def later_reads(self, position: int) -> list[PredictedRead]:
        reads = {later: step.name for later, step in enumerate(self.steps) if later > position and not step.writes}
        return predict_reads(reads, self._messages(), self._good_runs)

    def _messages(self) -> Messages:
        """Return the requests of the steps that have had a response in the latest run, each with that response."""
        steps = (request for request in self.requests if request.is_step)
        return {step.position: (step.relayed, step.response) for step in steps if step.response is not None}

    async def prepare(self) -> None:
        """Do nothing, because a program logs in by itself."""

    async def begin(self) -> None:
        await self.stop()
        self.clear_log()
        self.failure = None
        self.requests = []
        self._stale_values = set()
        self.other_destinations = {}
        self._counter = StepCounter(dict.fromkeys(pattern for pattern, _ in self._baselines))
        self._queue = asyncio.Queue(_MAX_QUEUED_REQUESTS)
        await self.start()

    async def next_request(self, is_work_lost: Callable[[], bool] | None = None) -> ProgramRequest | None:
        while (request := await self._receive()) is not None:
            self.requests.append(request)
            key = self._counter.count(request.pattern)
            baseline = None if key is None else self._baselines.get(key)
            if request.has_stale_value(baseline):
                # The request would concern another run's data. A read gets a recorded response. A write ends the run.
                request.answer_without_sending(None if request.writes else baseline)
                continue
            if key is not None and baseline is not None:
                request.assign(list(self._baselines).index(key), baseline)
                return request
            if request.writes:  # Further polls may wait for its work.
                is_work_lost = None
            if is_work_lost is not None and _is_poll_without_progress(self.requests) and is_work_lost():
                request.answer_without_sending(None)
                continue
            may_expect_refusal = self.usual_refusals is None or len(self.requests) - 1 in self.usual_refusals
            rate_limit = None if may_expect_refusal else self._rate_limit
            passing = asyncio.create_task(request.pass_on(self.other_request_seconds, rate_limit))
            self._other_requests.add(passing)
            passing.add_done_callback(self._other_requests.discard)
            await asyncio.wait([passing], timeout=self.other_request_seconds)
        exit_code = self.exit_code()
        await self.stop()
        if exit_code != 0:
            self.failure = self._describe_failure(exit_code)
        elif all(request.outcome.is_good for request in self.requests if request.is_step):
            self._good_runs.append(self._messages())
        return None

    async def _receive(self) -> ProgramRequest | None:
        """Return the next request, or None if the program has ended, has stalled, or seems to send without end."""
        assert self._process is not None, "a run has begun"
        if len(self.requests) >= _MAX_REMEMBERED_REQUESTS:
            return None
        if not self._queue.empty():
            return self._queue.get_nowait()
        receiving = asyncio.create_task(self._queue.get())
        exiting = asyncio.create_task(self._process.wait())
        try:
            await asyncio.wait(
                [receiving, exiting], timeout=self._max_pause_seconds, return_when=asyncio.FIRST_COMPLETED
            )
            return receiving.result() if receiving.done() else None
        finally:
            receiving.cancel()
            exiting.cancel()

    def _describe_failure(self, exit_code: int | None) -> Outcome:
        """Describe a failed run by its last failed request, or else by its last request. `/favicon.ico` is ignored."""
        detail = "the flow did not end" if exit_code is None else f"the flow {describe_exit(exit_code)}"
        requests = [request for request in self.requests if request.declaration.path != "/favicon.ico"]
        if not requests:
            return Outcome(OutcomeKind.NOT_REACHED, detail=f"{detail} before its first request")
        last = ([request for request in requests if not request.outcome.is_good] or requests)[-1]
        detail += f" after {last.pattern} {describe_outcome(last.outcome)}"
        return Outcome(OutcomeKind.NOT_REACHED, last.outcome.status, detail=detail).with_message(last.outcome.message)


def _is_poll_without_progress(requests: Sequence[ProgramRequest]) -> bool:
    """Return whether the last request repeats the two before it, which have had the same response."""
    if len(requests) < 3:
        return False
    first, second, last = requests[-3:]
    if first.response is None or second.response is None:
        return False
    return first.pattern == second.pattern == last.pattern and first.response.body == second.response.body


def _public_name(command: str) -> str:
    try:
        return public_name(["env", *shlex.split(command)])
    except ValueError:  # The shell reports what is wrong with the quotes.
        return "sh"
