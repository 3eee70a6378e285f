"""The `http_error` fault, which answers HTTP requests with an error instead of forwarding them.

The service never sees those requests, and the connection stays open.

A *decision ID* identifies one random decision, so that the same seed reproduces it.
"""

from typing import ClassVar

from raftchaos.proxy.catalog.http_error import HttpErrorParameters
from raftchaos.proxy.faults.base.http import PLAIN_TEXT, HttpFault, HttpToxic
from raftchaos.proxy.spec.provider_errors import ProviderErrorResponse, provider_error_response
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.hash_random import draw
from raftchaos.proxy.toxics.http2_stream import Http2Stream
from raftchaos.proxy.toxics.lru import LruTable
from raftchaos.proxy.toxics.matcher import ClientKey
from raftchaos.proxy.toxics.toxic import ClientInfo, FaultResponse, Toxic
from raftchaos.proxy.wire.http1 import RequestHead

_DEFAULT_BODY = "raftchaos: this error was injected by an experiment\n"


class HttpErrorToxic(HttpToxic["HttpError"]):
    """Answers the selected requests of one connection with an error."""

    __slots__ = ()

    def on_request(self, exchange: Exchange, now: float) -> FaultResponse | None:
        if not self.selects(exchange):
            return None
        fault = self.fault
        fault.effect.add_affected("requests")
        response = fault.error_response(fault.draw_status(self._connection_number, self._request_number), exchange.head)
        return FaultResponse(response, now + fault.delay_seconds if fault.delay_seconds else 0.0)


class HttpError(HttpFault):
    """Selects requests by a pattern and builds their error responses.

    The pattern `random` selects each request independently. With `burst`, each randomly selected request starts a
    series of `consecutiveErrors` errors. With `sequential`, the first `consecutiveErrors` requests of each client fail.
    If `consecutivePasses` is set, the next `consecutivePasses` requests succeed, and the cycle repeats.
    """

    type: ClassVar[str] = "http_error"

    def __init__(self, parameters: HttpErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._status_codes = parameters.possible_status_codes()
        self._custom_error = ProviderErrorResponse(
            parameters.content_type or PLAIN_TEXT, _DEFAULT_BODY if parameters.body is None else parameters.body, {}
        )
        self._provider = parameters.provider
        self._headers = parameters.headers or {}
        self.delay_seconds = parameters.delay_ms / 1000
        """The delay before the error is sent. Reverting the fault ends the delay."""
        self._pattern = parameters.pattern
        self._errors_in_row = parameters.consecutive_errors
        self._passes_in_row = parameters.consecutive_passes or 0
        # The parameter `per` defines what identifies a client, such as its address or a header.
        self._client_key = ClientKey(parameters.per)
        self._errors_left_in_burst = 0
        self._requests_by_client = LruTable[int]()
        self._response_cache: dict[tuple[int, bool, bool], bytes] = {}

    def error_response(self, status: int, request: RequestHead) -> bytes:
        """Return the encoded response with this status. There are few distinct responses, so they are cached."""
        key = status, request.keep_alive, request.method == "HEAD"
        if key not in self._response_cache:
            content_type, body, provider_headers = (
                self._custom_error if self._provider is None else provider_error_response(self._provider, status)
            )
            header_lines = {
                name.lower(): f"{name}: {value}" for name, value in {**provider_headers, **self._headers}.items()
            }
            self._response_cache[key] = self.encode_response(
                status, body.encode(), request, *header_lines.values(), content_type=content_type
            )
        return self._response_cache[key]

    def draw_status(self, *decision_id: int | str) -> int:
        """Return the status code for the request that `decision_id` identifies."""
        if len(self._status_codes) == 1:
            return self._status_codes[0]
        return self._status_codes[int(draw(self.seed, "status", *decision_id) * len(self._status_codes))]

    def selects_request(
        self, connection_number: int, request_number: int, client: ClientInfo, exchange: Exchange | Http2Stream
    ) -> bool:
        """Return whether the request gets an error.

        The request must satisfy the parameter `match`, come from a client that the parameter `sample` includes, and be
        selected by the pattern.
        """
        if self._pattern == "burst":
            return self._selects_for_burst(connection_number, request_number, client, exchange)
        if not super().selects_request(connection_number, request_number, client, exchange):
            return False
        if self._pattern == "sequential":
            client_key = self._client_key.extract(client.address, connection_number, exchange.head) or ""
            # `count_unaffected` counts the request as not selected, and returns False.
            return self._advance_sequence(client_key) or self.count_unaffected()
        return True

    def _selects_for_burst(
        self, connection_number: int, request_number: int, client: ClientInfo, exchange: Exchange | Http2Stream
    ) -> bool:
        """Return whether the request continues the current burst of errors or starts a new one."""
        if (
            self._errors_left_in_burst
            and not self.skips_call(exchange.call)
            and self.match.matches_request(exchange.head)
        ):
            if not self.samples_request(connection_number, client, exchange):
                return False
            self._errors_left_in_burst -= 1
            return True
        if not super().selects_request(connection_number, request_number, client, exchange):
            return False
        self._errors_left_in_burst = self._errors_in_row - 1
        return True

    def _advance_sequence(self, client_key: str) -> bool:
        """Count a request of this client, and return whether the sequential pattern makes that request fail."""
        request_number = self._requests_by_client.get(client_key, 0)
        self._requests_by_client.put(client_key, request_number + 1)
        if self._passes_in_row:
            request_number %= self._errors_in_row + self._passes_in_row
        return request_number < self._errors_in_row

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        return HttpErrorToxic(self, connection_number, client)
