"""The `http` probe, which sends a request and checks the status, headers, body and latency of the response."""

from __future__ import annotations

import contextlib
import json
import time

from raftchaos.json_paths import find_all
from raftchaos.model.probes.http import HttpExpected, HttpParameters
from raftchaos.model.state.probe_failures import (
    PendingOperation,
    ProbeFailure,
)
from raftchaos.probes.base import ProbeAccess, Prober, call_with_cpu_limit
from raftchaos.probes.response import HttpResponse
from raftchaos.probes.response_checks import ResponseChecker, check_latency
from raftchaos.probes.service_client import ServiceClient, ServiceUnreachableError


class HttpProber(Prober):
    """The prober for `http` probes."""

    def __init__(self, parameters: HttpParameters, expect: HttpExpected, access: ProbeAccess) -> None:
        self._parameters = parameters
        self._expect = expect
        self._client = ServiceClient(access)
        self.response_checker = ResponseChecker()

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
        failure = self.response_checker.check(self._expect, response, method=request.method)
        if self._expect.body is not None and self._expect.body.json_path is not None:
            self.measured_value = call_with_cpu_limit(number_at, self._expect.body.json_path, response)
        return failure or check_latency(self._expect.below_ms, elapsed_ms)

    def pending_operation(self) -> PendingOperation | None:
        """Return the preparatory operation that is still in progress, such as a DNS lookup, or None."""
        return self._client.pending_operation

    async def close(self) -> None:
        """Close the keep-alive connection, if there is one."""
        await self._client.close()


def number_at(path: str, response: HttpResponse) -> float | None:
    """Return the first value at a JSONPath in the response's body, or None if that is not a number."""
    with contextlib.suppress(ValueError, RecursionError, OverflowError):
        value = next(iter(find_all(path, json.loads(response.text))), None)
        if isinstance(value, int | float) and not isinstance(value, bool):
            return float(value)
    return None
