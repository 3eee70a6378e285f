"""The independent client: it uses an application as a customer would, and records which responses were right.

This module imports only the standard library, so that no defect of raftchaos or its libraries can also affect it.
"""

import contextlib
import http.client
import http.cookies
import json
import threading
import time
import urllib.parse
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

USER = "alice"
PASSWORD = "only-for-this-test-1"
INTERVAL_SECONDS = 0.5
"""The time between two requests for a page. A request does not wait for the previous one."""
_OBSERVATION_TIMEOUT_SECONDS = 4.0
"""Twice the experiments' time limit, so that a late response can be told from a missing one."""
_SETUP_TIMEOUT_SECONDS = 60.0
_MAX_CONCURRENT_REQUESTS = 64


@dataclass(frozen=True)
class Page:
    """A request, and the response that the application gives while it works."""

    path: str
    content: str
    """Text that only the right response contains. For a download, this is the end of the file."""
    method: str = "GET"
    body: Mapping[str, Any] | None = None
    status: int = 200


@dataclass(frozen=True)
class Response:
    """A complete HTTP response."""

    status: int
    body: bytes
    location: str | None = None
    etag: str | None = None

    def text(self) -> str:
        return self.body.decode(errors="replace")

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass(frozen=True)
class Observation:
    """The outcome of one request for a page."""

    sent_at: float
    """Unix time."""
    seconds: float
    problem: str | None
    """What was wrong with the response, or None if it had the right status and content."""


class UnexpectedResponse(Exception):
    """The application has rejected a request that prepares it for the experiments, or a step of a flow."""


class Client:
    """A user's session. It follows no HTTP redirects, and opens a new connection for each request."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.headers: dict[str, str] = {}
        self.cookies: dict[str, str] = {}

    def send(
        self,
        method: str,
        path: str,
        body: Mapping[str, Any] | bytes | None = None,
        *,
        form: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Response:
        """Send a request that logs in or creates data, and keep the cookies of its response.

        Raises:
            UnexpectedResponse: The status is 400 or above.
        """
        all_headers = dict(headers or {})
        if form is not None:
            body = urllib.parse.urlencode(form).encode()
            all_headers["Content-Type"] = "application/x-www-form-urlencoded"
        response, cookie_headers = self._exchange(method, path, body, all_headers, _SETUP_TIMEOUT_SECONDS)
        if response.status >= http.HTTPStatus.BAD_REQUEST:
            raise UnexpectedResponse(f"{method} {path} got {response.status}: {response.text()[:500]}")
        for header in cookie_headers:
            for name, cookie in http.cookies.SimpleCookie(header).items():
                self.cookies[name] = cookie.value
        return response

    def observe(self, page: Page) -> Observation:
        """Request a page once. Its cookies are ignored, so that an error page cannot end the session."""
        sent_at = time.time()
        try:
            response, _ = self._exchange(page.method, page.path, page.body, {}, _OBSERVATION_TIMEOUT_SECONDS)
        except (OSError, http.client.HTTPException) as error:
            return Observation(sent_at, time.time() - sent_at, type(error).__name__)
        problem = None
        if response.status != page.status:
            problem = f"status {response.status}"
        elif page.content.encode() not in response.body:
            problem = "wrong content"
        return Observation(sent_at, time.time() - sent_at, problem)

    @contextlib.contextmanager
    def watching(self, page: Page) -> Iterator[Sequence[Future[Observation]]]:
        """Request a page at a constant rate during the block. Yield the growing list of requests."""
        requests: list[Future[Observation]] = []
        stopped = threading.Event()

        def send_requests() -> None:
            while not stopped.wait(INTERVAL_SECONDS):
                requests.append(pool.submit(self.observe, page))

        with ThreadPoolExecutor(_MAX_CONCURRENT_REQUESTS) as pool:
            sender = pool.submit(send_requests)
            try:
                yield requests
            finally:
                stopped.set()
                sender.result()

    def _exchange(
        self, method: str, path: str, body: Mapping[str, Any] | bytes | None, headers: Mapping[str, str], timeout: float
    ) -> tuple[Response, list[str]]:
        all_headers = {**self.headers, **headers}
        if self.cookies:
            all_headers["Cookie"] = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        if isinstance(body, Mapping):
            body = json.dumps(body).encode()
            all_headers["Content-Type"] = "application/json"
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=timeout)) as connection:
            connection.request(method, path, body, all_headers)
            response = connection.getresponse()
            cookie_headers = response.headers.get_all("Set-Cookie", [])
            location = response.getheader("Location")
            return Response(response.status, response.read(), location, response.getheader("ETag")), cookie_headers
