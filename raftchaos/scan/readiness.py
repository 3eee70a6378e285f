"""Waiting for a service to start, and sending each request once before the scan.

Services become ready in stages: the port opens, a reverse proxy or the framework answers 502 or 503, and some routes
fail until their connection pools are filled. The first requests also open lazy connections, which creates their
proxies, so that all targets are known before the first fault.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import Final

import aiohttp
from yarl import URL

from raftchaos.errors import UsageError
from raftchaos.http_client import describe_request_error, http_session
from raftchaos.model.http_requests import SequenceRequest
from raftchaos.model.scan.outcomes import Outcome, OutcomeKind
from raftchaos.scan.http_requests import HttpScanRequest, create_http_requests
from raftchaos.scan.sources import DeclaredRequest

_CONNECT_INTERVAL_SECONDS: Final = 0.02
_RETRY_INTERVAL_SECONDS: Final = 0.25
_LATE_ROUTE_SECONDS: Final = 2.0
"""How long requests may still fail with a server error once the service responds."""
_RUNNING_CHECK_SECONDS: Final = 2.0
_GATEWAY_STATUSES: Final = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)
_CHUNK_BYTES: Final = 64 * 1024


def _is_unanswered(outcome: Outcome) -> bool:
    """Return whether an outcome is what a service gives that has not started yet."""
    return outcome.kind in (OutcomeKind.NO_CONNECTION, OutcomeKind.NO_RESPONSE) or outcome.status in _GATEWAY_STATUSES


async def is_running(origin: str) -> bool:
    """Return whether a service is running at an origin. A reverse proxy whose service is down does not count."""
    (request,) = create_http_requests([DeclaredRequest("GET /", origin, (SequenceRequest(path="/"),))], None, None)
    outcome = await request.warm_up(_RUNNING_CHECK_SECONDS)
    return not _is_unanswered(outcome)


async def wait_until_running(origin: str, deadline: float) -> bool:
    """Wait until `is_running` holds or the deadline (monotonic) has passed, and return whether it holds."""
    if await wait_until_listening([origin], deadline) is not None:
        return False
    while not await is_running(origin):
        if time.monotonic() >= deadline:
            return False
        await asyncio.sleep(_RETRY_INTERVAL_SECONDS)
    return True


async def wait_until_listening(origins: Iterable[str], deadline: float) -> str | None:
    """Wait until all origins accept connections. Return one that does not by the deadline (monotonic), or None."""
    for origin in origins:
        try:
            async with asyncio.timeout(deadline - time.monotonic()):
                while not await _accepts_connection(URL(origin)):  # noqa: ASYNC110 - A port gives no notice.
                    await asyncio.sleep(_CONNECT_INTERVAL_SECONDS)
        except TimeoutError:
            return origin
    return None


async def _accepts_connection(origin: URL) -> bool:
    assert origin.host is not None, "an origin has a host"
    assert origin.port is not None, "HTTP and HTTPS have default ports"
    try:
        transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, origin.host, origin.port)
    except OSError:
        return False
    transport.close()
    return True


async def warm_up(requests: Sequence[HttpScanRequest], timeout: float, deadline: float) -> dict[str, Outcome]:
    """Send the requests one at a time, repeat those that fail as during a start, and return the outcomes by name.

    Args:
        timeout: The seconds for which each request may wait.
        deadline: The monotonic time after which no request is repeated.
    """
    outcomes: dict[str, Outcome] = {}
    pending = list(requests)
    while True:
        for request in pending:
            if request.name not in outcomes or request.session.failure is not None:
                await request.prepare()
            outcome = await request.warm_up(timeout)
            outcomes[request.name] = outcome
            if not _is_unanswered(outcome):
                deadline = min(deadline, time.monotonic() + _LATE_ROUTE_SECONDS)
        pending = [request for request in pending if _may_be_starting(request, outcomes[request.name])]
        if not pending or time.monotonic() >= deadline:
            return outcomes
        await asyncio.sleep(_RETRY_INTERVAL_SECONDS)


def _may_be_starting(request: HttpScanRequest, outcome: Outcome) -> bool:
    if outcome.is_good or request.is_misconfigured:
        return False
    is_server_error = (outcome.status or 0) >= HTTPStatus.INTERNAL_SERVER_ERROR
    return is_server_error or _is_unanswered(outcome)


async def fetch_document(url: str, headers: Mapping[str, str], max_bytes: int, deadline: float) -> bytes:
    """Download a document from a service that may still be starting. Reading stops soon after `max_bytes`.

    Raises:
        UsageError: The service refuses the request, or does not serve the document by the deadline (monotonic).
    """
    problem = "there was no response"
    try:
        async with asyncio.timeout(deadline - time.monotonic()), http_session() as session:
            while True:
                try:
                    # A redirect could take the headers to another host.
                    async with session.get(url, headers=headers, allow_redirects=False) as response:
                        if response.status == HTTPStatus.OK:
                            return await _read_body(response, max_bytes)
                        problem = f"got status {response.status}"
                        if response.status not in _GATEWAY_STATUSES:
                            break
                except aiohttp.ClientError as error:
                    problem = describe_request_error(error)
                await asyncio.sleep(_RETRY_INTERVAL_SECONDS)
    except TimeoutError:
        problem += ", and the time is up"
    raise UsageError(f"cannot download the OpenAPI document: {problem}", hint="check its URL, or name a file instead")


async def _read_body(response: aiohttp.ClientResponse, max_bytes: int) -> bytes:
    body = bytearray()
    while len(body) <= max_bytes and (chunk := await response.content.read(_CHUNK_BYTES)):
        body += chunk
    return bytes(body)
