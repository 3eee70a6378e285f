"""The base classes of faults that affect single HTTP requests."""

from typing import ClassVar, Final

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.proxy.spec.fault_parameters import ProxyParameters
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.toxic import ClientInfo, Toxic, TrafficFault
from raftchaos.proxy.wire.http1 import RequestHead, reason_phrase
from raftchaos.proxy.wire.http1_edits import FAULT_NAME_HEADER, MutableHead, accepting_decodable_codings

PLAIN_TEXT: Final = "text/plain; charset=utf-8"


class HttpFault(TrafficFault):
    """A fault that decides for each request. `probability` is the share of requests that it affects."""

    def __init__(self, parameters: ProxyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.sends_name_header = getattr(parameters, "add_fault_header", False)

    def can_affect(self, call: CallDescription) -> bool:
        return call.protocol is CallProtocol.HTTP

    def add_name_header(self, head: MutableHead) -> None:
        """If the parameter `addFaultHeader` is set, add a response header that identifies this fault."""
        if self.sends_name_header:
            head.add(FAULT_NAME_HEADER, self.type.encode())

    def encode_response(
        self, status: int, body: bytes, request: RequestHead, *header_lines: str, content_type: str = PLAIN_TEXT
    ) -> bytes:
        """Return a complete HTTP/1.1 response. Its `Connection` header is "keep-alive" if the request asked for that.

        Args:
            header_lines: Additional headers, each as "Name: value".
        """
        name_header = [f"{FAULT_NAME_HEADER.decode()}: {self.type}"] if self.sends_name_header else []
        head_lines = [
            f"HTTP/1.1 {status} {reason_phrase(status)}",
            f"Content-Type: {content_type}",
            f"Content-Length: {len(body)}",
            f"Connection: {'keep-alive' if request.keep_alive else 'close'}",
            *header_lines,
            *name_header,
            "\r\n",
        ]
        encoded_head = "\r\n".join(head_lines).encode("ascii")
        return encoded_head if request.method == "HEAD" else encoded_head + body


class HttpToxic[HttpFaultT: "HttpFault"](Toxic):
    """The state of an `HttpFault` on one connection."""

    __slots__ = ("_connection_number", "_request_number", "client", "fault")

    acts_on_requests: ClassVar[bool] = True

    def __init__(self, fault: HttpFaultT, connection_number: int, client: ClientInfo) -> None:
        super().__init__()
        self.fault = fault
        self.client = client
        self._connection_number = connection_number
        self._request_number = -1

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        self.fault.effect.add(kind, count)

    @property
    def request_id(self) -> tuple[int, int]:
        """The connection number, and the number of the last request that `selects` has seen on the connection."""
        return self._connection_number, self._request_number

    def selects(self, exchange: Exchange) -> bool:
        """Return whether the fault affects this request. Call this exactly once for each request."""
        self._request_number += 1
        return self.fault.selects_request(self._connection_number, self._request_number, self.client, exchange)

    def request_decodable_response(self, exchange: Exchange) -> None:
        """Keep the server from choosing a coding that the proxy cannot decode, if the fault may select the response."""
        if not self.fault.skips_call(exchange.call) and self.fault.match.matches_request(exchange.head):
            exchange.head = accepting_decodable_codings(exchange.head)
