"""The HTTP requests of a scan. They are sent and judged like those of a probe (see `raftchaos.probes.http`).

All requests to the origin of the application share its login. The login happens only in `prepare`, which is never
called during a fault. A 401 that a fault causes is therefore reported, and the calls of a login are attributed to no
request. Secrets are read by this process, and are sent only to the service.
"""

import asyncio
import contextlib
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.error_text import format_expectation
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import (
    AddressForbidden,
    CaptureFailed,
    CertificatesUnreadable,
    HeaderMismatch,
    InvalidHttpResponse,
    JsonPathNotFound,
    JsonValueMismatch,
    LoginFailed,
    PatternNotMatched,
    ProbeFailure,
    RedirectChanged,
    ResponseFailure,
    ResponseTimeout,
    SecretUnavailable,
    SequenceFailed,
    TextNotFound,
    TlsHandshakeFailed,
    UnexpectedStatus,
)
from raftchaos.probes.access.interface import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.catalog.http_requests import PLACEHOLDER, RequestPlan, SequenceRequest
from raftchaos.probes.http.captures import CapturedValue
from raftchaos.probes.http.response import HttpResponse, retry_after_seconds
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.probes.http.sequence import ExpectationCheck, generated_values
from raftchaos.probes.http.service_client import HttpRequest, ServiceClient, ServiceUnreachableError
from raftchaos.probes.http.session import HttpSession, Iteration
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.runtime.secret_files import read_secrets_for_url
from raftchaos.probes.spec.application import ApplicationSpec
from raftchaos.scan.inputs.declared_requests import DeclaredRequest, has_delivery_id
from raftchaos.scan.inputs.openapi.refusals import refusal_text
from raftchaos.scan.model.outcomes import ClientFailure, Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.procedures.learn import Period
from raftchaos.scan.procedures.request import IdenticalCopies, ResponseListener
from raftchaos.scan.proxies.addresses import AddressLog
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.workloads.http.content import UsualContent
from raftchaos.scan.workloads.http.login import TokenLogin

_SECRETS_TIMEOUT_SECONDS: Final = 10.0
LOGIN_HEADER: Final = re.compile(r"cookie|auth|token|session|key", re.IGNORECASE)
"""The pattern for the names of the headers that carry a login."""
ACCESS: Final = DirectAccess(ProbePolicy())
_UnmetExpectation = HeaderMismatch | TextNotFound | PatternNotMatched | JsonPathNotFound | JsonValueMismatch


class _Rendered(Exception):
    """Stops a pass as soon as its request is built. Going on to a response could change the shared login."""


class OriginSession:
    """The login and the secrets that all requests to one origin share."""

    def __init__(self, plan: RequestPlan, secret_dir: Path | None) -> None:
        self._secret_dir = secret_dir
        self._is_prepared = False
        self.http = HttpSession(plan, ACCESS, self._read_secrets)
        self.addresses = AddressLog()
        self.token_login: TokenLogin | None = None
        """The login that an OpenAPI document describes."""
        self.failure: ProbeFailure | None = None
        """Why there is no session yet, or None if there is one."""
        self.may_have_expired = False
        """Whether the latest request failed, so that the service may have forgotten the session."""

    async def _read_secrets(self) -> Mapping[str, str]:
        plan = self.http.plan
        return await asyncio.to_thread(read_secrets_for_url, self._secret_dir, plan.origin, plan.secret_names())

    async def prepare(self) -> None:
        """Log in if there is no session yet, or if it may have expired. No login is in progress when this returns."""
        if not self._is_prepared:
            try:
                await self.http.prepare(_SECRETS_TIMEOUT_SECONDS)
            except ProbeUnavailableError as error:
                self.failure = error.failure
                return
            self.failure = None
            self._is_prepared = True
        elif self.may_have_expired:
            await self.http.renew_login()
        self.may_have_expired = False
        await self.renew_token()

    def expire(self) -> None:
        """Note that the service was restarted, and may have forgotten the session and the token."""
        self.may_have_expired = True
        if self.token_login is not None:
            self.token_login.note_restart()

    async def renew_token(self) -> bool:
        """Get a new token if the current one is old or was refused, and return whether there is a new one."""
        return self.token_login is not None and await self.token_login.renew()

    async def send(self, request: HttpRequest, *, is_anonymous: bool = False) -> HttpResponse:
        """Send a request with the current token, unless it is anonymous. Raises like `ServiceClient.send`."""
        login = None if is_anonymous else self.token_login
        # A client performs only one DNS lookup at a time, so concurrent requests cannot share one.
        response = await ServiceClient(ACCESS).send(self.http.plan, login.authorize(request) if login else request)
        if login is not None:
            login.note(response)
        return response


class HttpScanRequest:
    """A declared request or sequence. Each send has its own connections.

    A single request is a `ScanRequest`. A sequence is sent as a whole only to see that it works. In trials, it is a
    flow (`raftchaos.scan.workloads.flows.sequence`), which takes it one step at a time.
    """

    kind = RequestKind.STANDALONE

    def __init__(self, declared: DeclaredRequest, session: OriginSession) -> None:
        self.name = declared.name
        self.writes = declared.writes
        self.is_webhook = declared.is_webhook
        self.has_delivery_id = has_delivery_id(declared.steps[-1])
        self.declared = declared
        self.session = session
        self.addresses = session.addresses
        self.is_misconfigured = False
        """Whether the latest sending failed for a reason that waiting cannot remove, such as a missing secret."""
        self.first_sends: dict[int, Period] = {}
        """The time of the first good send at each position, when the caches of the service were still cold."""
        self._checker = ResponseChecker()
        self._usual_contents = [UsualContent() for _ in declared.steps]
        self._next_values: dict[str, CapturedValue] = dict(generated_values())

    @property
    def unique_values(self) -> list[str]:
        """The generated values that the next send will have."""
        return self.unique_values_of(self._next_values, 0)

    def unique_values_of(self, values: Mapping[str, CapturedValue], position: int) -> list[str]:
        """Return those of the generated values that the request at a position contains."""
        templates = self.declared.steps[position].templates()
        names = {name for template in templates for name in PLACEHOLDER.findall(template)}
        return [str(value) for name, value in values.items() if name in names]

    async def prepare(self) -> None:
        """Read the secrets, and log in if necessary."""
        await self.session.prepare()

    def begin(self) -> Iteration:
        """Return a new pass through the requests."""
        iteration = self.session.http.begin(self.declared.steps)
        values = iteration.sequence.generated_values
        values.update({name: self._next_values[name] for name in values})
        iteration.sequence.state.values.update(self.declared.generate())
        self._next_values = dict(generated_values())
        return iteration

    async def send(self, timeout: float) -> Outcome:
        """Send the request once. The first good response completes the baseline."""
        outcome = await self.warm_up(timeout)
        self._complete_baseline(outcome)
        return outcome

    async def identical_copies(self, on_response: ResponseListener) -> IdenticalCopies:
        """Return the next send of a single request as one that can be repeated."""
        iteration = self.begin()
        return IdenticalCopies(self.name, lambda timeout: self.send_step(iteration.identical_copy(), 0, timeout))

    async def send_step(self, iteration: Iteration, position: int, timeout: float) -> Outcome:
        """Send one request of a pass. The first good response to the last one completes the baseline."""
        outcome = await self.exchange(iteration, position, timeout)
        if position == len(self.declared.steps) - 1:
            self._complete_baseline(outcome)
        return outcome

    def _complete_baseline(self, outcome: Outcome) -> None:
        if outcome.is_good and self._checker.baseline is None:
            self._checker.baseline = self._checker.take_new_shapes()

    async def warm_up(self, timeout: float) -> Outcome:
        """Send the request once, and leave the baseline open for a further response.

        The very first response is often not typical. For example, a PUT creates its resource only once.
        """
        iteration = self.begin()
        for position in range(len(self.declared.steps)):
            outcome = await self.exchange(iteration, position, timeout)
            if not outcome.is_good:
                step_names = [role.name for role in self.declared.roles[position : position + 1]]
                return outcome.with_detail(": ".join([*step_names, outcome.detail]))
        return outcome

    async def next_position(self, iteration: Iteration, position: int) -> int:
        """Return the position of the first request from `position` on that a pass sends, or else the number of all."""
        return position

    async def fetch(
        self, iteration: Iteration, position: int, timeout: float, *, is_anonymous: bool
    ) -> HttpResponse | None:
        """Send one request of a pass, and return its response, if any. It is not judged, and nothing is learned."""
        request = await self.render(iteration, position)
        if request is None or (is_anonymous and not _remove_login(request)):
            return None
        try:
            async with asyncio.timeout(timeout):
                return await self.session.send(request, is_anonymous=is_anonymous)
        except TimeoutError, ProbeUnavailableError, ServiceUnreachableError:
            return None

    async def render(self, iteration: Iteration, position: int) -> HttpRequest | None:
        """Return one request of a pass without sending it, or None if it cannot be built. It lacks the token."""
        requests: list[HttpRequest] = []

        async def keep_request(request: HttpRequest, _declaration: SequenceRequest) -> HttpResponse:
            requests.append(request)
            raise _Rendered

        with contextlib.suppress(_Rendered, TimeoutError, ProbeUnavailableError, ServiceUnreachableError):
            check = ExpectationCheck(ResponseChecker(), len(self.declared.steps), self.declared.expect)
            await iteration.run(check, send=keep_request, only=position)
        return requests[0] if requests else None

    async def exchange(self, iteration: Iteration, position: int, timeout: float) -> Outcome:
        """Send one request of a pass, and judge its response. All sends of trials go through this method."""
        if self.session.failure is not None:
            self.is_misconfigured = _is_permanent(self.session.failure)
            return failure_outcome(self.session.failure, status=None)
        check = ExpectationCheck(self._checker, len(self.declared.steps), self.declared.expect)
        responses: list[HttpResponse] = []
        is_first_run = position not in self.first_sends

        async def send_request(request: HttpRequest, _declaration: SequenceRequest) -> HttpResponse:
            self.addresses.note(f"{request.url} {request.body or ''}", is_first_run=is_first_run)
            responses.append(await self.session.send(request))
            return responses[-1]

        sent_at = now()
        failure: ProbeFailure | None
        try:
            async with asyncio.timeout(timeout):
                failure = await iteration.run(check, send=send_request, only=position)
        except TimeoutError:
            failure = iteration.name_request(ResponseTimeout(timeout))
        except ProbeUnavailableError as error:
            failure = error.failure
        self.session.may_have_expired = failure is not None
        self.is_misconfigured = failure is not None and _is_permanent(failure)
        if isinstance(failure, SequenceFailed) and self.declared.roles:
            failure = failure.cause  # The user has not written the sequence, and knows its steps by their names.
        if failure is not None:
            return failure_outcome(failure, iteration.status or None, responses[-1] if responses else None)
        (response,) = responses
        self.addresses.note(response.text, is_first_run=is_first_run)
        self.first_sends.setdefault(position, Period(sent_at, now()))
        return self._usual_contents[position].outcome_of(response)


def _remove_login(request: HttpRequest) -> bool:
    """Remove the headers that carry a login, and return whether there were any."""
    names = list(filter(LOGIN_HEADER.search, request.headers))
    for name in names:
        request.headers.popall(name, None)
    return bool(names)


def _cause_of(failure: ProbeFailure) -> ProbeFailure:
    return failure.cause if isinstance(failure, SequenceFailed | LoginFailed) else failure


def _is_permanent(failure: ProbeFailure) -> bool:
    cause = _cause_of(failure)
    if isinstance(cause, TlsHandshakeFailed):
        return cause.verify_error is not None
    return isinstance(cause, SecretUnavailable | CertificatesUnreadable | AddressForbidden | InvalidHttpResponse)


def bad_status_outcome(status: int, response: HttpResponse | None, detail: str = "") -> Outcome:
    """Return the outcome for an unexpected status. A server error gets no message, since that may be a traceback."""
    outcome = Outcome(OutcomeKind.BAD_STATUS, status, detail=detail, retry_after_seconds=retry_after_seconds(response))
    if response is None or not outcome.blames_client:
        return outcome
    return outcome.with_message(refusal_text(response.text))


def failure_outcome(failure: ProbeFailure, status: int | None, response: HttpResponse | None = None) -> Outcome:
    """Classify a failure. `status` is that of the response to the request that failed, if there was one."""
    cause = _cause_of(failure)
    if isinstance(failure, UnexpectedStatus) and failure.baseline:
        # A probe calls its baseline the time before the fault, but a scan also words failures without one.
        failure = replace(failure, expected=failure.baseline, baseline=())
    detail = describe_failure(failure)
    if isinstance(cause, UnexpectedStatus):
        return bad_status_outcome(cause.actual, response, detail)
    if isinstance(cause, RedirectChanged):
        return Outcome(OutcomeKind.BAD_STATUS, status=cause.status, detail=detail)
    if isinstance(cause, ResponseTimeout):
        return Outcome(OutcomeKind.NO_RESPONSE, detail=detail)
    if status is not None or isinstance(cause, ResponseFailure | CaptureFailed):
        client_failure = ClientFailure.AT_ONCE if isinstance(cause, _UnmetExpectation) else None
        return Outcome(OutcomeKind.BAD_CONTENT, status, detail=detail, client_failure=client_failure)
    return Outcome(OutcomeKind.NO_CONNECTION, detail=detail)


def create_http_requests(
    requests: Sequence[DeclaredRequest], application: ApplicationSpec | None, secret_dir: Path | None
) -> list[HttpScanRequest]:
    """Return requests that can be sent. Those to the application's origin get its login and its headers.

    Raises:
        UsageError: A request uses a value that nothing captures, or would send a secret over an unsafe connection.
    """
    sessions = {}
    for origin in {request.origin for request in requests}:
        plan = _shared_plan(origin, application)
        origin_requests = [request for request in requests if request.origin == origin]
        for request in origin_requests:
            if violation := plan._replace(requests=request.steps).validate():
                raise UsageError(f"{request.name} cannot be sent, expected {format_expectation(violation)}")
        all_steps = [step for request in origin_requests for step in request.steps]
        sessions[origin] = OriginSession(plan._replace(requests=all_steps), secret_dir)
    return [HttpScanRequest(request, sessions[request.origin]) for request in requests]


def session_for(origin: str, requests: Sequence[HttpScanRequest]) -> OriginSession:
    """Return the session of the requests to an origin, or a new one if there are none."""
    sessions = (request.session for request in requests if request.declared.origin == origin)
    return next(sessions, None) or OriginSession(_shared_plan(origin, None), None)


def _shared_plan(origin: str, application: ApplicationSpec | None) -> RequestPlan:
    """Return the settings that all requests to an origin have in common."""
    if application is not None:
        plan = application.request_plan(application.requests[0])
        if plan.origin == origin:
            return plan._replace(headers=application.headers or {}, requests=())
    return RequestPlan(origin, headers={}, login=(), requests=())
