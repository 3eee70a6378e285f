"""Waiting for a service to start, and sending each request once before the scan.

Services become ready in stages: the port opens, a reverse proxy or the framework answers 404 or 503, and some routes
fail until their connection pools are filled. The first requests also open lazy connections, which creates their
proxies, so that all targets are known before the first fault.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Final

import aiohttp

from raftchaos.common.errors import UsageError
from raftchaos.common.network.http_client import describe_request_error, http_session
from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.targets.ports import wait_until_listening
from raftchaos.scan.workloads.http.login import REFUSALS
from raftchaos.scan.workloads.http.requests import HttpScanRequest, create_http_requests

_RETRY_INTERVAL_SECONDS: Final = 0.25
_LATE_ROUTE_SECONDS: Final = 2.0
"""How long requests may still fail once another one has shown that the service is up."""
_ERROR_NOTICE_SECONDS: Final = 3.0
"""How long all requests get errors before a notice appears, which lets the user spot a mistyped URL."""
_CREDENTIAL_REJECTIONS: Final = (
    HTTPStatus.BAD_REQUEST,
    HTTPStatus.UNAUTHORIZED,
    HTTPStatus.FORBIDDEN,
    HTTPStatus.UNPROCESSABLE_ENTITY,
    HTTPStatus.TOO_MANY_REQUESTS,
)
"""The statuses after which credentials are not sent again, because that could lock the account."""
_RUNNING_CHECK_SECONDS: Final = 2.0
GATEWAY_STATUSES: Final = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
_CHUNK_BYTES: Final = 64 * 1024


def is_unanswered(outcome: Outcome) -> bool:
    """Return whether an outcome is what a service gives that has not started yet."""
    return outcome.kind in (OutcomeKind.NO_CONNECTION, OutcomeKind.NO_RESPONSE) or outcome.status in GATEWAY_STATUSES


async def get_root(origin: str) -> Outcome:
    """Return the outcome of `GET /`."""
    (request,) = create_http_requests([DeclaredRequest("GET /", origin, (SequenceRequest(path="/"),))], None, None)
    return await request.warm_up(_RUNNING_CHECK_SECONDS)


async def is_running(origin: str) -> bool:
    """Return whether a service is running at an origin. A reverse proxy whose service is down does not count."""
    return not is_unanswered(await get_root(origin))


async def wait_until_running(origin: str, deadline: float) -> bool:
    """Wait until `is_running` holds or the deadline (monotonic) has passed, and return whether the origin responds.

    At the deadline, any status counts, because some services always answer `GET /` with 503.
    """
    if await wait_until_listening([origin], deadline) is not None:
        return False
    while is_unanswered(outcome := await get_root(origin)):
        if time.monotonic() >= deadline:
            return outcome.status is not None
        await asyncio.sleep(_RETRY_INTERVAL_SECONDS)
    return True


async def server_header(origin: str) -> str | None:
    """Return the header `Server` of a service, or None if it sends none or does not respond."""
    try:
        async with (
            asyncio.timeout(_RUNNING_CHECK_SECONDS),
            http_session() as session,
            session.options(origin, allow_redirects=False) as response,
        ):
            return response.headers.get("Server")
    except aiohttp.ClientError, TimeoutError:
        return None


async def warm_up(
    requests: Sequence[HttpScanRequest],
    timeout: float,
    deadline: float,
    error_seconds: float = math.inf,
    on_lasting_error: Callable[[str, Outcome], None] = lambda name, outcome: None,
    rate_limit: RateLimit | None = None,
    before_repeat: Callable[[], Awaitable[None]] | None = None,
    *,
    precedes_login: bool = False,
) -> dict[str, Outcome]:
    """Send the requests one at a time, repeat those that fail as during a start, and return the outcomes by name.

    Args:
        timeout: The seconds for which each request may wait.
        deadline: The monotonic time after which no request is repeated.
        error_seconds: How long requests are repeated after the first error that a mistyped URL would also cause.
        on_lasting_error: Called once, with a request's name and its outcome, if such errors last for a few seconds.
        rate_limit: Waits after status 429, unless a login has got it. More attempts could lock the account.
        before_repeat: Is awaited before the failed requests are sent again. Its time does not count.
        precedes_login: Whether the requests may still lack a token, so that its refusal shows a service that is up.
    """

    def may_be_starting(request: HttpScanRequest, outcome: Outcome) -> bool:
        return _may_be_starting(request, outcome) and not (precedes_login and outcome.status in REFUSALS)

    outcomes: dict[str, Outcome] = {}
    pending = list(requests)
    first_error_at = math.inf
    has_notified = False
    while True:
        for request in pending:
            if request.name not in outcomes or request.session.failure is not None:
                await request.prepare()
            outcome = await request.warm_up(timeout)
            if not outcome.is_good and await request.session.renew_token():
                outcome = await request.warm_up(timeout)
            while rate_limit and not request.session.failure and await rate_limit.wait(request.name, outcome):
                outcome = await request.warm_up(timeout)
            outcomes[request.name] = outcome
            if is_unanswered(outcome):
                continue
            if not may_be_starting(request, outcome):
                deadline = min(deadline, time.monotonic() + _LATE_ROUTE_SECONDS)
                continue
            first_error_at = min(first_error_at, time.monotonic())
            is_up = any(earlier.is_good for earlier in outcomes.values())
            if not (has_notified or is_up) and time.monotonic() >= first_error_at + _ERROR_NOTICE_SECONDS:
                has_notified = True
                on_lasting_error(request.name, outcome)
        pending = [request for request in pending if may_be_starting(request, outcomes[request.name])]
        is_silent = any(is_unanswered(outcomes[request.name]) for request in pending)
        give_up_at = deadline if is_silent else min(deadline, first_error_at + error_seconds)
        if not pending or time.monotonic() >= give_up_at:
            return outcomes
        await asyncio.sleep(_RETRY_INTERVAL_SECONDS)
        if before_repeat is not None:
            paused_at = time.monotonic()
            await before_repeat()
            deadline += time.monotonic() - paused_at
            first_error_at += time.monotonic() - paused_at


def _may_be_starting(request: HttpScanRequest, outcome: Outcome) -> bool:
    """Return whether a request is worth repeating. A front proxy may give any error until its backend is up."""
    if outcome.is_good or request.is_misconfigured:
        return False
    plan = request.session.http.plan
    may_have_credentials = (
        request.writes or plan.login or plan.headers or any(step.headers for step in request.declared.steps)
    )
    return not (may_have_credentials and outcome.status in _CREDENTIAL_REJECTIONS)


async def fetch_document(
    url: str, header_choices: Sequence[Mapping[str, str]], max_bytes: int, deadline: float, error_seconds: float
) -> tuple[bytes, Mapping[str, str]]:
    """Download a document from a service that may still be starting. Reading stops soon after `max_bytes`.

    Args:
        header_choices: The sets of headers to try. Each is sent only once the service has refused the previous one.
        error_seconds: The same as for `warm_up`.

    Returns:
        The document, and the headers with which it was served.

    Raises:
        UsageError: The service refuses the request, or does not serve the document by the deadline (monotonic).
    """
    problem = "there was no response"
    give_up_at = math.inf
    headers, *further_choices = header_choices
    try:
        async with asyncio.timeout(deadline - time.monotonic()), http_session() as session:
            while True:
                try:
                    # A redirect could take the headers to another host.
                    async with session.get(url, headers=headers, allow_redirects=False) as response:
                        if response.status == HTTPStatus.OK:
                            return await _read_body(response, max_bytes), headers
                        problem = f"got status {response.status}"
                    is_rejected = response.status in _CREDENTIAL_REJECTIONS
                    if is_rejected and further_choices:
                        headers = further_choices.pop(0)
                    elif response.status not in GATEWAY_STATUSES:
                        give_up_at = min(give_up_at, time.monotonic() + error_seconds)
                        if time.monotonic() >= give_up_at or (is_rejected and any(header_choices)):
                            break
                except aiohttp.ClientError as error:
                    problem = describe_request_error(error)
                await asyncio.sleep(_RETRY_INTERVAL_SECONDS)
    except TimeoutError:
        problem += ", and the time is up"
    hint = "check its URL and the credentials" if any(header_choices) else "check its URL"
    raise UsageError(f"cannot download the OpenAPI document: {problem}", hint=f"{hint}, or name a file instead")


async def _read_body(response: aiohttp.ClientResponse, max_bytes: int) -> bytes:
    body = bytearray()
    while len(body) <= max_bytes and (chunk := await response.content.read(_CHUNK_BYTES)):
        body += chunk
    return bytes(body)
