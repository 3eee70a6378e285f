"""The `http` probe, which sends a request or a sequence of requests, and checks the responses and their latency."""

import contextlib
import json
from itertools import cycle

from raftchaos.common.schema.json_paths import find_all
from raftchaos.measurements.probe_failures import (
    PendingOperation,
    ProbeFailure,
    ResponseTimeout,
    ServiceFailure,
    check_latency,
    is_slowness,
)
from raftchaos.probes.access.cpu_limit import call_with_cpu_limit
from raftchaos.probes.access.interface import ProbeAccess
from raftchaos.probes.catalog.http import HttpExpected, HttpParameters
from raftchaos.probes.http.response import HttpResponse, retry_after_seconds
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.probes.http.sequence import ExpectationCheck
from raftchaos.probes.http.service_client import fetch_secrets
from raftchaos.probes.http.session import HttpSession, Iteration
from raftchaos.probes.probers.base import Prober
from raftchaos.probes.probers.kept_connection import KeptConnection


class HttpProber(Prober):
    """The prober for `http` probes."""

    def __init__(self, parameters: HttpParameters, expect: HttpExpected, access: ProbeAccess) -> None:
        self._expect = expect
        self.response_checker = ResponseChecker()
        self._session = HttpSession(
            parameters.request_plan(),
            access,
            lambda: fetch_secrets(access, self.key),
            reuse="keepAlive" if parameters.keep_alive and not parameters.alternate else "never",
        )
        self._second_connection = KeptConnection(self._session.plan, access) if parameters.alternate else None
        self._turns = cycle([self._second_connection, None])
        self._connection: KeptConnection | None = None
        """The connection of the current check, or None if the session chooses it."""
        self._iteration: Iteration | None = None

    async def prepare(self, timeout_seconds: float) -> None:
        """Read the secrets, and log in if necessary."""
        await self._session.prepare(timeout_seconds)

    async def check(self) -> ProbeFailure | None:
        """Send the requests and check their responses."""
        self._iteration = self._session.begin()
        check = ExpectationCheck(self.response_checker, len(self._session.plan.requests), self._expect)
        self._connection = next(self._turns)
        failure = await self._iteration.run(check, send=None if self._connection is None else self._connection.send)
        sequence = self._iteration.sequence
        if failure is not None:
            self.retry_after_seconds = retry_after_seconds(sequence.response)
        json_path = self._expect.body and self._expect.body.json_path
        if json_path and sequence.response is not None and sequence.is_at_last_request:
            self.measured_value = call_with_cpu_limit(number_at, json_path, sequence.response)
        is_error = isinstance(failure, ServiceFailure) and not is_slowness(failure)
        if is_error and self._expect.allow_errors:
            failure = None
        return failure or check_latency(self._expect.max_latency_ms, sequence.elapsed_ms)

    def pending_operation(self) -> PendingOperation | None:
        """Return the preparatory operation that is still in progress, such as a DNS lookup, or None."""
        return (self._connection or self._session).client.pending_operation

    def attribute_timeout(self, timeout: ResponseTimeout) -> ProbeFailure:
        """Name the request of the sequence that was not answered in time."""
        return timeout if self._iteration is None else self._iteration.name_request(timeout)

    async def close(self) -> None:
        """Close the session."""
        await self._session.close()
        if self._second_connection is not None:
            await self._second_connection.close()


def number_at(path: str, response: HttpResponse) -> float | None:
    """Return the first value at a JSONPath in the response's body, or None if that is not a number."""
    with contextlib.suppress(ValueError, RecursionError, OverflowError):
        value = next(iter(find_all(path, json.loads(response.text))), None)
        if isinstance(value, int | float) and not isinstance(value, bool):
            return float(value)
    return None


PROBER = HttpProber
