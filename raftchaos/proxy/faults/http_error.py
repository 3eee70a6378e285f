"""The `http_error` fault, which answers HTTP requests with an error instead of forwarding them.

The service never sees those requests, and the connection stays open.
"""

from __future__ import annotations

from typing import ClassVar

from raftchaos.model.provider_errors import Shape, error_of
from raftchaos.model.proxy_faults.http_error import HttpErrorParameters
from raftchaos.proxy.calls import Call
from raftchaos.proxy.chance import draw
from raftchaos.proxy.heads import RequestHead
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.http_fault import TEXT, HttpFault, HttpToxic
from raftchaos.proxy.lru import LruTable
from raftchaos.proxy.matching import Key
from raftchaos.proxy.toxic import Answer, Client, Toxic

_BODY = "raftchaos: this error was injected by an experiment\n"


class HttpErrorToxic(HttpToxic["HttpError"]):
    """Answers the selected requests of one connection with an error."""

    __slots__ = ()

    def request(self, exchange: Exchange, now: float) -> Answer | None:
        if not self.picks(exchange):
            return None
        fault = self.fault
        fault.effect.touch("requests")
        response = fault.error(fault.status(self._position, self._count), exchange.head)
        return Answer(response, now + fault.delay if fault.delay else 0.0)


class HttpError(HttpFault):
    """Selects requests by a pattern and builds their error responses.

    The pattern `random` selects each request independently. With `burst`, each randomly selected request starts a
    series of errors. With `sequential`, each client gets a series of errors first, optionally alternating with a series
    of requests that pass.
    """

    type: ClassVar[str] = "http_error"

    def __init__(self, parameters: HttpErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._codes = parameters.codes()
        self._shape = Shape(parameters.content_type or TEXT, _BODY if parameters.body is None else parameters.body, {})
        self._provider = parameters.provider
        self._headers = parameters.headers or {}
        self.delay = parameters.delay_ms / 1000
        """The delay before the error is sent. If the fault is reverted meanwhile, it is sent immediately."""
        self._pattern = parameters.pattern
        self._errors = parameters.errors_in_row
        self._passes = parameters.passes_in_row or 0
        self._per = Key(parameters.per)
        self._errors_left_in_burst = 0
        self._requests_by_client = LruTable[int]()
        self._errors_made: dict[tuple[int, bool, bool], bytes] = {}

    def error(self, status: int, request: RequestHead) -> bytes:
        """Return the encoded response with this status. There are few distinct responses, so they are cached."""
        key = status, request.keep_alive, request.method == "HEAD"
        if key not in self._errors_made:
            content_type, body, provider_headers = (
                self._shape if self._provider is None else error_of(self._provider, status)
            )
            lines = {name.lower(): f"{name}: {value}" for name, value in {**provider_headers, **self._headers}.items()}
            self._errors_made[key] = self.answer(
                status, body.encode(), request, *lines.values(), content_type=content_type
            )
        return self._errors_made[key]

    def status(self, *position: int | str) -> int:
        """Return the status code for the request at this position."""
        if len(self._codes) == 1:
            return self._codes[0]
        return self._codes[int(draw(self.seed, "status", *position) * len(self._codes))]

    def picks_request(self, position: int, request_number: int, client: Client, exchange: Exchange | Call) -> bool:
        """Return whether the request matches, is in the sample, and is selected by the pattern."""
        if self._pattern == "burst":
            return self._in_burst(position, request_number, client, exchange)
        if not super().picks_request(position, request_number, client, exchange):
            return False
        if self._pattern == "sequential":
            return self._turn(self._per.of(client.address, position, exchange.head) or "") or self.passed()
        return True

    def _in_burst(self, position: int, request_number: int, client: Client, exchange: Exchange | Call) -> bool:
        if self._errors_left_in_burst and self.match.request(exchange.head):
            if not self.takes_in(position, client, exchange):
                return False
            self._errors_left_in_burst -= 1
            return True
        if not super().picks_request(position, request_number, client, exchange):
            return False
        self._errors_left_in_burst = self._errors - 1
        return True

    def _turn(self, client_key: str) -> bool:
        """Count a request of this client, and return whether the sequential pattern has an error at that point."""
        request_number = self._requests_by_client.get(client_key, 0)
        self._requests_by_client.put(client_key, request_number + 1)
        if self._passes:
            request_number %= self._errors + self._passes
        return request_number < self._errors

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return HttpErrorToxic(self, position, client)
