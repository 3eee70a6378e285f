"""The HTTP session of a probe or load: its login, its secrets, and the iterations that use them.

Here an *iteration* is one check of a probe, or one scheduled request of a load. It may be a whole sequence of requests.
All iterations share one login. Typical use:

    session = HttpSession(parameters.request_plan(), access, read_secrets)
    await session.prepare(timeout_seconds)  # This logs in if necessary, and is not part of the latency.
    iteration = session.begin()
    async with asyncio.timeout(timeout_seconds):
        failure = await iteration.run(ExpectationCheck(ResponseChecker(), len(session.plan.requests)))
    await session.close()

A login never hides a failure. A rejected iteration has failed and is not repeated; only the *next* one logs in again.
If that login fails, the previous session stays in use, so the result is always what a user who had logged in before the
fault would see.

A rejected iteration is not repeated because an expired session and a fault look alike from outside. An expiry costs one
failure, which a probe tolerates, whereas a fault causes many. Keeping the previous session also means that a recovery
does not have to wait for a login.

One login runs at a time, in the background and with back-off, so that a login that hangs does not interrupt the
results.
"""

import asyncio
import copy
import logging
import math
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Final

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.measurements.probe_failures import (
    LoginFailed,
    MeasurementTimeout,
    ProbeFailure,
    RequestFailure,
    ResponseTimeout,
    SequenceFailed,
    SlowResponse,
)
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.catalog.http_requests import RequestPlan, ResponseExpected, SequenceRequest
from raftchaos.probes.http.response import HttpResponse, read_and_drain_response, read_response, retry_after_seconds
from raftchaos.probes.http.response_checks import check_response
from raftchaos.probes.http.sequence import ClientState, ResponseCheck, Sender, SequenceRun
from raftchaos.probes.http.service_client import (
    PROBE_HEADERS,
    ConnectionReuse,
    HttpRequest,
    ResponseReader,
    ServiceClient,
)

log = logging.getLogger(__name__)

MAX_LOAD_BODY_BYTES: Final = 256 * 1024
"""A load keeps this much of a response to check that it is complete. Thousands of responses may be in progress."""

SecretReader = Callable[[], Awaitable[Mapping[str, str]]]
"""A function that returns the secrets of a plan by name. It raises ProbeUnavailableError."""

_LOGIN_TIMEOUT_SECONDS: Final = 10.0
"""The time for a whole login. It is not the request timeout, because password hashes are slow on purpose."""
_RELOGIN_WAIT_SECONDS: Final = 2.0
"""How long iterations wait for a repeated login. Then they use the previous session, so that results still come."""
_RETRY_DELAYS_SECONDS: Final = (1.0, 2.0, 4.0)
"""The pauses after consecutive logins that did not help. The last one repeats, and may delay the recovery."""
_UNPROVEN_RETRY_DELAYS_SECONDS: Final = (5.0, 20.0, 60.0)
"""The pauses while the credentials may be wrong. They are long, because a few wrong passwords can lock an account."""
_MAX_RETRY_AFTER_SECONDS: Final = 60.0
"""The longest Retry-After that is obeyed. An experiment does not wait much longer for its first login."""
_RENEWAL_SHARE: Final = 0.8
"""The share of `sessionSeconds` after which the login is repeated, so that it ends before the session expires."""
_SECRET_CACHE_SECONDS: Final = 0.5
"""How long secrets are reused. A replaced file takes effect soon, but is not read for every request of a load."""


@dataclass
class _Login:
    """The outcome of a login that succeeded."""

    state: ClientState
    started_at: float
    was_accepted: bool = False
    """Whether any iteration has passed with this login. Some services answer a wrong password with status 200."""
    is_rejected: bool = False
    """Whether the latest result suggests that the service no longer knows this login."""


def _check_login_response(_index: int, request: SequenceRequest, response: HttpResponse) -> RequestFailure | None:
    """Check a response of a login, which has no baseline. Any of its requests may be answered with an HTTP redirect."""
    expected = request.expect or ResponseExpected()
    return check_response(replace(expected, status=expected.status or ["2xx", "3xx"]), response)


def _blames_client(response: HttpResponse | None) -> bool:
    """Return whether a wrong response may be due to the credentials or the session.

    Services reject a session with 401 or 403, but also with an HTTP redirect, with 400 or 404, or with a login page. A
    5xx status or a timeout causes no login, because that would add load to a service that is already failing.
    """
    if response is None:
        return False
    return response.status < HTTPStatus.INTERNAL_SERVER_ERROR and response.status != HTTPStatus.TOO_MANY_REQUESTS


def _requested_delay_seconds(response: HttpResponse | None) -> float | None:
    """Return how long a refusal asks the client to wait, or None if it does not. It is 0 if it names no time."""
    if response is None or response.status < HTTPStatus.BAD_REQUEST:
        return None
    if "Retry-After" not in response.headers:
        return 0.0 if response.status == HTTPStatus.TOO_MANY_REQUESTS else None
    return min(retry_after_seconds(response) or 0.0, _MAX_RETRY_AFTER_SECONDS)


class HttpSession:
    """The login and the connections of one probe or load. Iterations may run concurrently."""

    def __init__(
        self,
        plan: RequestPlan,
        access: ProbeAccess,
        read_secrets: SecretReader,
        *,
        reuse: ConnectionReuse = "never",
        default_headers: Mapping[str, str] = PROBE_HEADERS,
    ) -> None:
        self.plan = plan
        self.client = ServiceClient(access)
        self.default_headers = default_headers
        self._reuse = reuse
        # A login may overlap with an iteration, and a client performs only one DNS lookup at a time.
        self._login_client = ServiceClient(access)
        self._read_secrets = read_secrets
        self._uses_secrets = bool(plan.secret_names())
        self._secrets: Mapping[str, str] = {}
        self._secrets_failure: ProbeFailure | None = None
        self._secrets_read_at = -math.inf
        self._secrets_lock = asyncio.Lock()
        self._login: _Login | None = None
        self._login_task: asyncio.Task[None] | None = None
        self._login_failure: ProbeFailure | None = None
        self._wait_for_login_until = 0.0
        self._next_login_at = 0.0
        self._fruitless_logins = 0  # The number of logins since one last proved to work.
        self._has_passed = False

    # ---- Before an iteration

    async def prepare(self, secrets_timeout_seconds: float) -> None:
        """Read the secrets, and log in if necessary. Call this before each `begin`.

        Raises:
            ProbeUnavailableError: A secret is unavailable, or no login has succeeded yet. Without a session, nothing is
                known about what users see who are logged in.
        """
        if self._uses_secrets:
            await self._refresh_secrets(secrets_timeout_seconds)
        if not self.plan.login:
            return
        now = time.monotonic()
        if self._login_task is None and now >= self._next_login_at and self._needs_login(now):
            # Waiting helps if the session has just expired. After a login that did not help, it only delays results.
            is_worth_waiting = not self._fruitless_logins and self._is_session_over(now)
            self._wait_for_login_until = now + _RELOGIN_WAIT_SECONDS if is_worth_waiting else now
            self._login_task = asyncio.create_task(self._log_in())
        if (task := self._login_task) is not None:
            if self._login is None:
                await asyncio.wait([task])  # The login has its own timeout.
            elif now < self._wait_for_login_until:
                await asyncio.wait([task], timeout=self._wait_for_login_until - now)
            if task.done():
                task.result()  # This raises an unexpected error of the login.
        if self._login is None:
            assert self._login_failure is not None, "a login was attempted"
            raise ProbeUnavailableError(self._login_failure)

    async def renew_login(self) -> None:
        """Log in again at once, and wait for the result. If the login fails, the previous session stays in use.

        This is for callers that must know when a login is in progress, and therefore call `prepare` only until it has
        succeeded. Nothing happens until an iteration has passed, because wrong credentials could lock the account.
        """
        if self.plan.login and self._has_passed:
            await self._log_in()

    async def _refresh_secrets(self, timeout_seconds: float) -> None:
        try:
            async with asyncio.timeout(timeout_seconds), self._secrets_lock:
                if time.monotonic() - self._secrets_read_at >= _SECRET_CACHE_SECONDS:
                    try:
                        self._secrets = await self._read_secrets()
                        self._secrets_failure = None
                    except ProbeUnavailableError as error:
                        self._secrets_failure = error.failure
                    self._secrets_read_at = time.monotonic()
        except TimeoutError:
            raise ProbeUnavailableError(MeasurementTimeout(timeout_seconds, "secret")) from None
        if self._secrets_failure is not None:
            raise ProbeUnavailableError(self._secrets_failure)

    def _needs_login(self, now: float) -> bool:
        # Only the user can tell a lost session from an expired one, through `sessionSeconds`. The lifetime of a cookie
        # says little about that of the session on the server.
        login = self._login
        lifetime = self.plan.session_seconds
        if login is None:
            return True
        if lifetime is None:
            return login.is_rejected
        # A session that worked and is rejected before its time has been lost. A new login would hide that.
        return now - login.started_at >= _RENEWAL_SHARE * lifetime or (login.is_rejected and not login.was_accepted)

    def _is_session_over(self, now: float) -> bool:
        login = self._login
        return login is None or login.is_rejected or now - login.started_at >= (self.plan.session_seconds or math.inf)

    async def _log_in(self) -> None:
        started_at = time.monotonic()
        sequence = SequenceRun(self.plan, self.plan.login, ClientState(), self._secrets)
        failure: RequestFailure | None
        try:
            try:
                async with asyncio.timeout(_LOGIN_TIMEOUT_SECONDS):
                    failure = await sequence.run(self._send_login_request, _check_login_response, PROBE_HEADERS)
            except TimeoutError:
                failure = ResponseTimeout(_LOGIN_TIMEOUT_SECONDS)
            if failure is None:
                self._login = _Login(sequence.state, started_at)
            else:
                is_rate_limited = _requested_delay_seconds(sequence.response) is not None
                self._note_login_failure(LoginFailed(sequence.request_label, failure, is_rate_limited))
        except ProbeUnavailableError as error:
            self._note_login_failure(error.failure)
        finally:
            self._next_login_at = time.monotonic() + self._retry_delay_seconds(sequence.response)
            self._fruitless_logins += 1
            self._login_task = None

    def _retry_delay_seconds(self, response: HttpResponse | None) -> float:
        """Return the pause after a login that ended with this response.

        `Retry-After` is obeyed only until the first login has succeeded, and then delays the first fault. All probes
        and loads log in at once, so a rate limit at that time says nothing about the health of the service.
        """
        may_be_wrong_password = not self._has_passed and _blames_client(response)
        delays = _UNPROVEN_RETRY_DELAYS_SECONDS if may_be_wrong_password else _RETRY_DELAYS_SECONDS
        delay = delays[min(self._fruitless_logins, len(delays) - 1)]
        if self._login is not None:
            return delay  # A Retry-After from the time of a fault must not delay the recovery.
        return max(delay, _requested_delay_seconds(response) or 0.0)

    def _note_login_failure(self, failure: ProbeFailure) -> None:
        if self._login is not None and failure != self._login_failure:
            # The details may quote a secret of the experiment, and this process cannot tell.
            log.info("the previous session stays in use: %s", failure.code)
        self._login_failure = failure

    async def _send_login_request(self, request: HttpRequest, _declaration: SequenceRequest) -> HttpResponse:
        return await self._login_client.send(self.plan, request)

    # ---- Iterations

    def begin(self, requests: Sequence[SequenceRequest] | None = None) -> Iteration:
        """Return a new iteration through the plan's requests, or through other requests to the same origin.

        The iteration gets a copy of the login's cookies. Concurrent iterations would otherwise share a cart, and a
        response during a fault could delete the session cookie for all of them.
        """
        return Iteration(self, requests or self.plan.requests, self._login, self._secrets)

    async def send(self, request: HttpRequest, declaration: SequenceRequest) -> HttpResponse:
        """Send a request of an iteration. A load reads every response to its end, even if it keeps only a part."""
        read: ResponseReader = read_response
        if self._reuse == "pool":
            needs_body = declaration.capture or (declaration.expect is not None and declaration.expect.body is not None)
            max_bytes = limits.MAX_PROBE_BODY_BYTES if needs_body else MAX_LOAD_BODY_BYTES
            read = partial(read_and_drain_response, max_bytes=max_bytes)
            if needs_body:
                request.headers.setdefault("Accept-Encoding", "identity")
        return await self.client.send(self.plan, request, self._reuse, read)

    def record_pass(self, login: _Login) -> None:
        """Note that an iteration has passed with a login. The first such iteration ends the back-off."""
        is_first_pass = not login.was_accepted
        login.was_accepted = True
        login.is_rejected = False
        self._has_passed = True
        if is_first_pass and login is self._login:
            self._fruitless_logins = 0
            self._next_login_at = min(self._next_login_at, time.monotonic() + _RETRY_DELAYS_SECONDS[0])

    async def close(self) -> None:
        """Cancel a login that is in progress, and close the connections."""
        if (task := self._login_task) is not None:
            task.cancel()
            await asyncio.wait([task])
        await self.client.close()


class Iteration:
    """A pass through the requests of a session, with its own copy of the login's cookies and captured values."""

    def __init__(
        self,
        session: HttpSession,
        requests: Sequence[SequenceRequest],
        login: _Login | None,
        secrets: Mapping[str, str],
    ) -> None:
        self._session = session
        self._login = login
        self._is_sequence = len(requests) > 1
        self._initial_state = ClientState() if login is None else login.state.copy()
        self.sequence = SequenceRun(session.plan, requests, self._initial_state.copy(), secrets)

    def copy(self) -> Iteration:
        """Return an iteration that continues independently from the same point; see `SequenceRun.copy`."""
        other = copy.copy(self)
        other.sequence = self.sequence.copy()
        return other

    def identical_copy(self) -> Iteration:
        """Return a `copy` that keeps the generated values, and so sends the very same requests."""
        other = self.copy()
        other.sequence.generated_values = dict(self.sequence.generated_values)
        return other

    @property
    def status(self) -> int:
        """The status of the response to the latest request, or 0 if there is none."""
        return 0 if self.sequence.response is None else self.sequence.response.status

    async def run(
        self,
        check: ResponseCheck,
        *,
        send: Sender | None = None,
        request_id: str | None = None,
        only: int | None = None,
    ) -> RequestFailure | SequenceFailed | None:
        """Send the requests, and return the first failure or None. The caller sets the timeout.

        Args:
            send: A replacement for the session's way of sending a request and reading its response.
            request_id: The X-Request-ID of the first request. Later ones get their number as a suffix.
            only: The index of the only request to send.

        Raises:
            ProbeUnavailableError: This machine could not send a request or evaluate its response.
        """

        async def send_with_id(request: HttpRequest, declaration: SequenceRequest) -> HttpResponse:
            if request_id is not None:
                index = self.sequence.index
                request.headers["X-Request-ID"] = f"{request_id}.{index + 1}" if index else request_id
            return await (send or self._session.send)(request, declaration)

        failure = await self.sequence.run(send_with_id, check, self._session.default_headers, only)
        if self._login is not None:
            self._update_login(self._login, failure)
        return None if failure is None else self.name_request(failure)

    def _update_login(self, login: _Login, failure: RequestFailure | None) -> None:
        if failure is None:
            self._session.record_pass(login)
        elif _blames_client(self.sequence.response) and not isinstance(failure, SlowResponse):
            login.is_rejected = True
            return
        # Some services replace the session cookie as it is used, even if the request then fails. Other cookies, such as
        # a cart, are not shared.
        login.state.cookies.adopt_changes(self._initial_state.cookies, self.sequence.state.cookies)

    def name_request(self, failure: RequestFailure) -> RequestFailure | SequenceFailed:
        """Attribute a failure, such as a timeout, to the latest request if there are several."""
        if not self._is_sequence:
            return failure
        return SequenceFailed(self.sequence.index + 1, self.sequence.request_label, failure)
