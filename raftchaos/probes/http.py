"""The `http` probe, which sends a request and checks the status, headers, body and latency of the response."""

from __future__ import annotations

import contextlib
import json
import time
from typing import Any

from raftchaos import limits
from raftchaos.json_paths import find_all
from raftchaos.model.http_requests import BodyExpected
from raftchaos.model.probes.http import HttpExpected, HttpParameters
from raftchaos.model.state.probe_failures import (
    BodyPartlySearched,
    HeaderMismatch,
    InvalidJsonBody,
    JsonBodyTooLarge,
    JsonPathNotFound,
    JsonValueMismatch,
    PendingOperation,
    ProbeFailure,
    SlowResponse,
    UnexpectedStatus,
    excerpt,
)
from raftchaos.probes.base import ProbeAccess, Prober, ProbeUnavailableError, call_with_cpu_limit, check_text
from raftchaos.probes.response import HttpResponse
from raftchaos.probes.service_client import ServiceClient, ServiceUnreachableError
from raftchaos.safe_regex import Glob


class HttpProber(Prober):
    """The prober for `http` probes."""

    def __init__(self, parameters: HttpParameters, expect: HttpExpected, access: ProbeAccess) -> None:
        self._parameters = parameters
        self._expect = expect
        self._client = ServiceClient(access)

    async def check(self) -> ProbeFailure | None:
        """Send one request and check its response."""
        request = self._parameters
        started_at = time.monotonic()
        try:
            response = await self._client.fetch(
                request, request.url, request.method, request.body, key=self.key, keep_alive=request.keep_alive
            )
        except ServiceUnreachableError as error:
            return error.failure
        elapsed_ms = 1000 * (time.monotonic() - started_at)
        failure = call_with_cpu_limit(check_response, self._expect, response)
        if self._expect.body is not None and self._expect.body.json_path is not None:
            self.measured_value = call_with_cpu_limit(number_at, self._expect.body.json_path, response)
        return failure or check_latency(self._expect.below_ms, elapsed_ms)

    def pending_operation(self) -> PendingOperation | None:
        """Return the preparatory operation that is still in progress, such as a DNS lookup, or None."""
        return self._client.pending_operation

    async def close(self) -> None:
        """Close the keep-alive connection, if there is one."""
        await self._client.close()


def check_latency(limit_ms: float | None, elapsed_ms: float) -> SlowResponse | None:
    """Check that a response took less than the limit, if there is one."""
    if limit_ms is None or elapsed_ms < limit_ms:
        return None
    return SlowResponse(elapsed_ms, limit_ms)


def check_response(expected: HttpExpected, response: HttpResponse) -> ProbeFailure | None:
    """Check the status, headers and body of a response, and return the first failure, or None if all checks pass.

    Raises:
        ProbeUnavailableError: The body was truncated, so the check has no definite result.
    """
    expected_statuses = tuple(str(status) for status in expected.status or ["2xx"])
    if str(response.status) not in expected_statuses and f"{response.status // 100}xx" not in expected_statuses:
        # A redirect is reported, not followed: it might loop, or lead to another service.
        location = response.headers.get("Location")
        return UnexpectedStatus(response.status, expected_statuses, None if location is None else excerpt(location))
    for name, globs in (expected.headers or {}).items():
        values = response.headers.getall(name, [])
        if not any(Glob(glob).matches(value) for glob in globs for value in values):
            return HeaderMismatch(name, tuple(map(excerpt, values)), tuple(globs))
    if expected.body is None:
        return None
    return _check_body(expected.body, response)


def number_at(path: str, response: HttpResponse) -> float | None:
    """Return the first value at a JSONPath in the response's body, or None if that is not a number."""
    with contextlib.suppress(ValueError, RecursionError, OverflowError):
        value = next(iter(find_all(path, json.loads(response.text))), None)
        if isinstance(value, int | float) and not isinstance(value, bool):
            return float(value)
    return None


def _check_body(expected: BodyExpected, response: HttpResponse) -> ProbeFailure | None:
    mismatch = check_text(expected, response.text)
    if mismatch is not None:
        if not response.is_complete:
            raise ProbeUnavailableError(BodyPartlySearched(mismatch, limits.MAX_PROBE_BODY_BYTES))
        return mismatch
    if expected.json_path is None:
        return None
    if not response.is_complete:
        raise ProbeUnavailableError(JsonBodyTooLarge(limits.MAX_PROBE_BODY_BYTES))
    try:
        document = json.loads(response.text)
    except (ValueError, RecursionError):
        return InvalidJsonBody(excerpt(response.text))
    values = find_all(expected.json_path, document)
    if not values:
        return JsonPathNotFound(expected.json_path, excerpt(response.text))
    for value in values:
        if expected.equals is not None and not _json_equal(value, expected.equals):
            return JsonValueMismatch(
                expected.json_path,
                actual=excerpt(json.dumps(value, ensure_ascii=False)),
                expected=json.dumps(expected.equals, ensure_ascii=False),
            )
    return None


def _json_equal(actual: Any, expected: str | bool | float) -> bool:
    """Compare two JSON values. Unlike in Python, true does not equal 1."""
    return bool(actual == expected) and isinstance(actual, bool) == isinstance(expected, bool)
