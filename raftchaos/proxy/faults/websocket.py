"""The `websocket` fault, which drops, delays or corrupts WebSocket messages, or closes the connection."""

from __future__ import annotations

from typing import ClassVar

from raftchaos.model.proxy_faults.websocket import WebsocketParameters
from raftchaos.proxy.chance import Damage, draw
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Ending
from raftchaos.proxy.editing import Edit, Head
from raftchaos.proxy.frames import FramePiece, close_frame
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.http_fault import HttpFault, HttpToxic
from raftchaos.proxy.toxic import DIRECTIONS, Chunks, Client, Directed, Toxic


class Uncompressed(Edit):
    """Removes the extensions from an upgrade request, because a compressed message depends on all earlier ones."""

    def head(self, head: Head) -> None:
        head.remove(b"Sec-WebSocket-Extensions")


class WebsocketToxic(HttpToxic["Websocket"]):
    """Applies the fault's action to the selected messages of one connection."""

    __slots__ = ("_damage", "_delay", "_on", "_present")

    frames: ClassVar[bool] = True
    ends: ClassVar[bool] = True

    def __init__(self, fault: Websocket, position: int, client: Client) -> None:
        super().__init__(fault, position, client)
        # Whether the connection is a WebSocket that matches and is in the sample.
        self._on = False
        # The following lists have one element for each direction. A message index of -1 means none.
        self._present = [-1, -1]
        self._delay = [0.0, 0.0]
        self._damage: list[Damage | None] = [None, None]

    def not_http(self, kind: str, count: int = 1) -> None:
        if kind != "skipped_websock":
            super().not_http(kind, count)

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        if direction != UPSTREAM:
            return None
        is_matching_upgrade = exchange.head.upgrade and self.fault.match.request(exchange.head)
        return Uncompressed() if is_matching_upgrade or self.fault.unmatched() else None

    def upgraded(self, exchange: Exchange) -> None:
        fault = self.fault
        self._on = fault.match.request(exchange.head)
        if self._on and fault.sample is not None:
            self._on = fault.sample.has(self.client.address, self._position, exchange.head)
            if not self._on:
                fault.effect.add("control")

    @property
    def midway(self) -> bool:
        return self.fault.action == "drop" and max(self._present) >= 0

    def frame(self, direction: int, piece: FramePiece, between: tuple[bool, bool]) -> Directed:
        fault = self.fault
        if piece.message < 0 or not self._on or direction not in fault.directions:
            return [(direction, piece.data)]
        if piece.opens and not self.gone:
            self._open(direction, piece)
        if self._present[direction] != piece.message:
            return [(direction, piece.data)]
        if piece.closes:
            self._present[direction] = -1
        if fault.action == "drop":
            return []
        if fault.action == "close":
            return self._close(direction, between)
        return [(direction, self._changed(direction, piece))]

    def _open(self, direction: int, piece: FramePiece) -> None:
        """Decide whether the fault affects the message that starts with this piece."""
        fault = self.fault
        self._present[direction] = -1
        self._delay[direction] = 0.0
        is_empty = piece.closes and len(piece.data) == piece.head
        has_no_effect = (fault.action == "delay" and not fault.delay) or (fault.action == "corrupt" and is_empty)
        if has_no_effect or not fault.hits(self._position, direction, piece.message):
            fault.passed()
            return
        if fault.action == "drop" and piece.compressed:
            fault.effect.add("skipped_deflate")
            return
        fault.effect.touch("messages")
        self._present[direction] = piece.message
        self._delay[direction] = fault.delay
        if fault.action == "corrupt":
            message_position = (self._position, direction, piece.message)
            self._damage[direction] = corruptor = Damage(fault.rate, "bitFlips", fault.seed, *message_position)
            corruptor.first()

    def _changed(self, direction: int, piece: FramePiece) -> bytes:
        corruptor = self._damage[direction]
        if corruptor is None:
            return piece.data
        payload, corrupted_bytes = corruptor.apply(piece.data[piece.head :])
        self.fault.effect.add("bytes", corrupted_bytes)
        return piece.data[: piece.head] + payload

    def _close(self, direction: int, between: tuple[bool, bool]) -> Directed:
        """End the connection, and return a close frame for each direction that is not in the middle of a frame."""
        self.ending = Ending.CLOSE
        code = self.fault.code
        mask = int(draw(self.fault.seed, self._position, "mask") * (1 << 32)).to_bytes(4, "big")
        frames = [(UPSTREAM, close_frame(code, mask)), (DOWNSTREAM, close_frame(code))]
        return [
            (frame_direction, frame)
            for frame_direction, frame in frames
            if frame_direction == direction or between[frame_direction]
        ]

    def shapes(self, direction: int) -> bool:
        return self.fault.action == "delay" and direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        return [(at + self._delay[direction], data)]


class Websocket(HttpFault):
    """Disturbs WebSocket messages. `probability` is the share of messages that it affects."""

    type: ClassVar[str] = "websocket"

    def __init__(self, parameters: WebsocketParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.action = parameters.action
        self.code = parameters.close_code
        self.delay = parameters.delay_ms / 1000
        self.rate = parameters.rate
        self.directions = DIRECTIONS[parameters.direction]

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return WebsocketToxic(self, position, client)
