"""Sends a sequence of HTTP requests once, and passes cookies and captured values from each response to the next.

A single request is a sequence of length one. `raftchaos.probes.http.session` adds the login.
"""

import copy
import time
import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote

from raftchaos.measurements.probe_failures import MAX_EXCERPT_LENGTH, CaptureFailed, RequestFailure, check_latency
from raftchaos.probes.access.cpu_limit import call_with_cpu_limit
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.catalog.http_requests import (
    UNIQUE_NAME,
    UUID_NAME,
    RequestPlan,
    ResponseExpected,
    SequenceRequest,
)
from raftchaos.probes.http.captures import CapturedValue, as_text, capture_value
from raftchaos.probes.http.cookies import CookieStore, cookie_values
from raftchaos.probes.http.redaction import redact_failure, redact_location, redact_response
from raftchaos.probes.http.request_rendering import RequestRenderer
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.http.response_checks import Expectation, ResponseChecker, check_response
from raftchaos.probes.http.service_client import HttpRequest, ServiceUnreachableError

Sender = Callable[[HttpRequest, SequenceRequest], Awaitable[HttpResponse]]
"""A function that sends a request. It also receives the declaration from which the request was rendered."""
ResponseCheck = Callable[[int, SequenceRequest, HttpResponse], RequestFailure | None]
"""A function that judges the response to the request at an index of the sequence."""

_NO_EXPECTATION: Final = ResponseExpected()
_UNIQUE_DIGITS: Final = 11
"""The number of random hexadecimal digits in `${unique}`. With a leading letter, it is valid as most kinds of names."""


def generated_values() -> dict[str, str]:
    """Return new values for `${unique}` and `${uuid}`, by their names."""
    identifier = uuid.uuid4()
    return {UUID_NAME: str(identifier), UNIQUE_NAME: f"u{identifier.hex[:_UNIQUE_DIGITS]}"}


def _generate_values(plan: RequestPlan) -> dict[str, CapturedValue]:
    """Return new values for the placeholders that need no capture, unless the plan captures a value of that name."""
    captured_names = plan.capture_names()
    return {name: value for name, value in generated_values().items() if name not in captured_names}


@dataclass
class ClientState:
    """The cookies and values that a client remembers from earlier responses."""

    cookies: CookieStore = field(default_factory=CookieStore)
    values: dict[str, CapturedValue] = field(default_factory=dict)

    def copy(self) -> ClientState:
        """Return an independent copy."""
        return ClientState(self.cookies.copy(), dict(self.values))


@dataclass(frozen=True)
class ExpectationCheck:
    """A `ResponseCheck` that applies each request's own `expect`, and compares its response with its own baseline."""

    checker: ResponseChecker
    request_count: int
    final_expectation: Expectation | None = None
    """The `expect` of the probe or load, which the last response must meet as well."""

    def __call__(self, index: int, request: SequenceRequest, response: HttpResponse) -> RequestFailure | None:
        own = request.expect
        final = self.final_expectation if index == self.request_count - 1 else None
        if own is None or final is None:
            return self.checker.check(own or final or _NO_EXPECTATION, response, method=request.method, position=index)
        # An aspect that either expectation names is not compared with the baseline.
        combined = ResponseExpected(
            status=own.status or final.status,
            headers={**(final.headers or {}), **(own.headers or {})},
            body=own.body or final.body,
        )
        final_only = ResponseExpected(
            status=final.status or own.status or [response.status], headers=final.headers, body=final.body
        )
        return check_response(final_only, response) or self.checker.check(
            combined, response, method=request.method, position=index
        )


class SequenceRun:
    """A single pass through a sequence."""

    def __init__(
        self, plan: RequestPlan, requests: Sequence[SequenceRequest], state: ClientState, secrets: Mapping[str, str]
    ) -> None:
        """Prepare a pass that starts from `state` and updates it."""
        self._plan = plan
        self._requests = requests
        self._secrets = secrets
        self._urls: dict[int, str] = {}
        """The URL of each request that was sent, by its index."""
        self.state = state
        self.generated_values = _generate_values(plan)
        """The values of `${unique}` and `${uuid}`, which all requests of the pass share."""
        self.index = 0
        """The index of the request that is in progress, or that was sent last."""
        self.response: HttpResponse | None = None
        """The response to that request, or None if there is none."""
        self.elapsed_ms = 0.0
        """The time that the answered requests took together."""

    def copy(self) -> SequenceRun:
        """Return an independent pass with the same cookies and captured values, but with new generated ones."""
        other = copy.copy(self)
        other.state = self.state.copy()
        other.generated_values = _generate_values(self._plan)
        other._urls = dict(self._urls)
        return other

    @property
    def is_at_last_request(self) -> bool:
        """Whether the pass has reached the last request."""
        return self.index == len(self._requests) - 1

    @property
    def request_label(self) -> str:
        """The method and path of the current request, as written in the document. The query may be secret."""
        request = self._requests[self.index]
        path = quote(request.path.partition("?")[0] or "/", safe="/%${}:@!,;=+")
        return f"{request.method} {path}"[:MAX_EXCERPT_LENGTH]

    async def run(
        self, send: Sender, check: ResponseCheck, default_headers: Mapping[str, str], only: int | None = None
    ) -> RequestFailure | None:
        """Send the requests until one fails, and return its failure. The caller sets the timeout.

        Args:
            only: The index of the only request to send, for a caller that takes the pass one step at a time.

        Raises:
            ProbeUnavailableError: This machine could not send a request or evaluate its response.
        """
        for index in range(len(self._requests)) if only is None else [only]:
            request = self._requests[index]
            self.index = index
            self.response = None
            renderer = RequestRenderer(self._plan, self.generated_values | self.state.values, self._secrets)
            rendered = renderer.render(request, default_headers, self._urls.get(index - 1, self._plan.origin))
            self._urls[index] = rendered.url
            if cookies := self.state.cookies.header_for(rendered.url):
                rendered.headers["Cookie"] = "; ".join([cookies, *rendered.headers.getall("Cookie", [])])
            started_at = time.monotonic()
            try:
                response = await send(rendered, request)
            except ServiceUnreachableError as error:
                return error.failure
            elapsed_ms = 1000 * (time.monotonic() - started_at)
            self.elapsed_ms += elapsed_ms
            if failure := self._process(request, rendered.url, response, renderer.used_secrets, check):
                return failure
            if failure := check_latency((request.expect or _NO_EXPECTATION).max_latency_ms, elapsed_ms):
                return failure
        return None

    def _process(
        self, request: SequenceRequest, url: str, response: HttpResponse, used_secrets: set[str], check: ResponseCheck
    ) -> RequestFailure | None:
        """Remember the cookies and captured values of a response, and check it."""
        earlier_values = self.confidential_values()
        self.state.cookies.receive(url, response.headers.getall("Set-Cookie", []))
        # Capture before checking, so that a failure cannot quote a value that was about to be captured.
        capture_failure = None
        for name, capture in (request.capture or {}).items():
            value = call_with_cpu_limit(capture_value, capture, response, self.state.cookies)
            if value is None:
                capture_failure = capture_failure or CaptureFailed(name, response.status)
            else:
                self.state.values[name] = value
        private_values = [*self._secrets.values(), *map(as_text, self.state.values.values())]
        self.response = redact_location(redact_response(response, used_secrets), private_values)
        try:
            failure = check(self.index, request, self.response)
        except ProbeUnavailableError as error:
            raise ProbeUnavailableError(
                redact_failure(error.failure, earlier_values + self.confidential_values())
            ) from None
        if failure is None:
            return capture_failure
        return redact_failure(failure, earlier_values + self.confidential_values())

    def confidential_values(self) -> list[str]:
        """Return the secrets, cookies and captured values, none of which may leave this process."""
        secrets = self._secrets.values()
        # A secret may be a whole Cookie header, of which a response repeats a single value.
        cookies = [*self.state.cookies.values(), *(value for secret in secrets for value in cookie_values(secret))]
        return [*secrets, *cookies, *map(as_text, self.state.values.values())]
