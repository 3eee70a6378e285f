"""The `grpc` fault, which fails gRPC calls with a status, aborts them after some messages, or delays them.

It acts on HTTP/2 that is unencrypted or whose TLS the proxy terminates.
"""

from __future__ import annotations

from typing import ClassVar

from raftchaos.model.proxy_faults.grpc import DELAY_MS, GrpcParameters, code_of
from raftchaos.proxy.calls import Call, Touch
from raftchaos.proxy.chance import draw
from raftchaos.proxy.editing import NAME_HEADER
from raftchaos.proxy.http2 import Fields
from raftchaos.proxy.http_fault import HttpFault
from raftchaos.proxy.toxic import DIRECTIONS, Client, Toxic


class GrpcTouch(Touch):
    """The action of the fault on one call."""

    __slots__ = ("_counted", "_place", "_toxic")

    def __init__(self, toxic: GrpcToxic, call_position: tuple[int, int]) -> None:
        fault = toxic.fault
        super().__init__(() if fault.action == "status" and not fault.delays else fault.directions)
        self._toxic = toxic
        self._place = call_position
        self._counted = [-1, -1]  # One index for each direction.
        self.at_once = fault.action == "status"
        self.delays = fault.delays
        self.after = fault.after if fault.action == "abort" else 0
        self.trailers = fault.trailers
        self.name = fault.name if self.delays else []

    @property
    def gone(self) -> bool:
        return self._toxic.gone

    def due(self, direction: int, message_index: int, now: float) -> float:
        fault = self._toxic.fault
        delay = fault.delay(*self._place, direction, message_index)
        if delay and message_index > self._counted[direction]:
            self._counted[direction] = message_index
            fault.effect.touch("messages")
            fault.effect.delay(delay)
        return now + delay

    def done(self) -> None:
        self._toxic.fault.effect.touch("calls")


class GrpcToxic(Toxic):
    """Selects the gRPC calls of one connection."""

    __slots__ = ("_client", "_count", "_position", "fault")

    calls: ClassVar[bool] = True

    def __init__(self, fault: Grpc, position: int, client: Client) -> None:
        super().__init__()
        self.fault = fault
        self._position = position
        self._client = client
        self._count = -1

    def not_http(self, kind: str, count: int = 1) -> None:
        if kind != "skipped_http2":
            self.fault.effect.add(kind, count)

    def call(self, call: Call, *, fresh: bool) -> Touch | None:
        fault = self.fault
        if not call.is_grpc:
            fault.unmatched()
            return None
        if fault.action == "status" and not fresh:
            return None
        self._count += 1
        if not fault.picks_request(self._position, self._count, self._client, call):
            return None
        return GrpcTouch(self, (self._position, self._count))


class Grpc(HttpFault):
    """Fails, aborts or delays calls. `probability` is the share of calls that it affects."""

    type: ClassVar[str] = "grpc"

    def __init__(self, parameters: GrpcParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.action = parameters.action
        self.delays = self.action == "delay" or (self.action == "status" and bool(parameters.delay_ms))
        self.after = parameters.after_messages
        self._delay = (DELAY_MS if parameters.delay_ms is None else parameters.delay_ms) / 1000
        self._jitter = parameters.jitter_ms / 1000
        self.directions = DIRECTIONS[parameters.direction]
        self.name: Fields = [(NAME_HEADER.lower(), self.type.encode())] if self.names_itself else []
        status = parameters.status or (None if self.action == "abort" else "UNAVAILABLE")
        self.trailers = None if status is None else self._trailers(status, parameters.message)

    def _trailers(self, status: str | int, message: str) -> Fields:
        return [(b"grpc-status", b"%d" % code_of(status)), (b"grpc-message", percent_encoded(message)), *self.name]

    def delay(self, *position: int) -> float:
        """Return the delay in seconds for the message at this position. It is never negative."""
        if not self._jitter:
            return self._delay
        return max(0.0, self._delay + self._jitter * (2 * draw(self.seed, *position) - 1))

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return GrpcToxic(self, position, client)


def percent_encoded(text: str) -> bytes:
    """Encode a `grpc-message` value: UTF-8, with %XX for the percent sign and all bytes outside printable ASCII."""
    return b"".join(
        bytes([byte]) if 0x20 <= byte <= 0x7E and byte != 0x25 else b"%%%02X" % byte for byte in text.encode()
    )
