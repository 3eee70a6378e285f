"""The `websocket` fault, which drops, delays or corrupts WebSocket messages, or closes the connection."""

from typing import ClassVar

from raftchaos.proxy.catalog.websocket import WebsocketParameters
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode
from raftchaos.proxy.faults.base.http import HttpFault, HttpToxic
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.exchange import Exchange
from raftchaos.proxy.toxics.hash_random import ByteCorruptor, draw
from raftchaos.proxy.toxics.toxic import DIRECTIONS, ClientInfo, DirectedChunks, TimedChunks, Toxic
from raftchaos.proxy.wire.http1_edits import Edit, MutableHead
from raftchaos.proxy.wire.websocket import FrameSlice, close_frame


class DisableCompression(Edit):
    """Removes the extensions from an upgrade request, which disables compression.

    A compressed message depends on all earlier messages. With compression, changing one message would therefore also
    damage those that follow it.
    """

    def edit_head(self, head: MutableHead) -> None:
        head.remove(b"Sec-WebSocket-Extensions")


class WebsocketToxic(HttpToxic["Websocket"]):
    """Applies the fault's action to the selected messages of one connection."""

    __slots__ = ("_affected_message", "_corruptors", "_delays", "_is_selected")

    acts_on_frames: ClassVar[bool] = True
    may_close: ClassVar[bool] = True

    def __init__(self, fault: Websocket, connection_number: int, client: ClientInfo) -> None:
        super().__init__(fault, connection_number, client)
        # Whether the connection is a WebSocket that the parameters `match` and `sample` both select.
        self._is_selected = False
        # The following lists have one element for each direction. `_affected_message` holds the index of the message
        # that the fault is acting on, or -1 if there is none.
        self._affected_message = [-1, -1]
        self._delays = [0.0, 0.0]
        self._corruptors: list[ByteCorruptor | None] = [None, None]

    def on_unsupported_traffic(self, kind: str, count: int = 1) -> None:
        if kind != "skipped_websocket":  # "skipped_websocket" reports a WebSocket, which this fault does support.
            super().on_unsupported_traffic(kind, count)

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        """Disable compression if the request is a matching WebSocket upgrade."""
        if direction != UPSTREAM:
            return None
        is_matching_upgrade = exchange.head.upgrade and self.fault.match.matches_request(exchange.head)
        if not is_matching_upgrade:
            self.fault.count_unmatched()
            return None
        return DisableCompression()

    def on_upgrade(self, exchange: Exchange) -> None:
        fault = self.fault
        self._is_selected = fault.match.matches_request(exchange.head)
        if self._is_selected and fault.sample is not None:
            self._is_selected = fault.sample.contains(self.client.address, self._connection_number, exchange.head)
            if not self._is_selected:
                # Count the client in the control group, which the fault leaves unaffected.
                fault.effect.add("control")

    @property
    def is_dropping_message(self) -> bool:
        return self.fault.action == "drop" and max(self._affected_message) >= 0

    def on_frame(self, direction: int, piece: FrameSlice, at_frame_boundary: tuple[bool, bool]) -> DirectedChunks:
        fault = self.fault
        # Control frames, such as pings, have a negative message index and always pass.
        if piece.message_index < 0 or not self._is_selected or direction not in fault.directions:
            return [(direction, piece.data)]
        if piece.starts_message and not self.is_reverted:
            self._on_message_start(direction, piece)
        if self._affected_message[direction] != piece.message_index:
            return [(direction, piece.data)]
        if piece.ends_message:
            self._affected_message[direction] = -1
        if fault.action == "drop":
            return []
        if fault.action == "close":
            return self._close_connection(direction, at_frame_boundary)
        return [(direction, self._corrupt(direction, piece))]

    def _on_message_start(self, direction: int, piece: FrameSlice) -> None:
        """Decide whether the fault affects the message that starts with this piece."""
        fault = self.fault
        self._affected_message[direction] = -1
        self._delays[direction] = 0.0
        is_empty = piece.ends_message and len(piece.data) == piece.header_size
        has_no_effect = (fault.action == "delay" and not fault.delay_seconds) or (
            fault.action == "corrupt" and is_empty
        )
        if has_no_effect or not fault.is_selected_by_probability(
            self._connection_number, direction, piece.message_index
        ):
            # Count the message as one that the fault let through.
            fault.count_unaffected()
            return
        if fault.action == "drop" and piece.compressed:
            # Dropping a compressed message would damage the following ones.
            fault.effect.add(MissCause.COMPRESSED_MESSAGE)
            return
        fault.effect.add_affected("messages")
        self._affected_message[direction] = piece.message_index
        self._delays[direction] = fault.delay_seconds
        if fault.action == "corrupt":
            decision_id = (self._connection_number, direction, piece.message_index)
            self._corruptors[direction] = corruptor = ByteCorruptor(
                fault.corrupt_rate, "bitFlips", fault.seed, *decision_id
            )
            # Ensure that at least one byte changes, however low the rate is.
            corruptor.corrupt_next_byte()

    def _corrupt(self, direction: int, piece: FrameSlice) -> bytes:
        corruptor = self._corruptors[direction]
        if corruptor is None:
            return piece.data
        payload, corrupted_byte_count = corruptor.apply(piece.data[piece.header_size :])
        self.fault.effect.add("bytes", corrupted_byte_count)
        return piece.data[: piece.header_size] + payload

    def _close_connection(self, direction: int, at_frame_boundary: tuple[bool, bool]) -> DirectedChunks:
        """End the connection, and return the close frames to send.

        The close frame for `direction` replaces the affected message. The opposite direction gets a close frame only if
        it is not in the middle of a frame.
        """
        self.close_mode = CloseMode.CLOSE
        code = self.fault.close_code
        mask = int(draw(self.fault.seed, self._connection_number, "mask") * (1 << 32)).to_bytes(4, "big")
        frames = [(UPSTREAM, close_frame(code, mask)), (DOWNSTREAM, close_frame(code))]
        return [
            (frame_direction, frame)
            for frame_direction, frame in frames
            if frame_direction == direction or at_frame_boundary[frame_direction]
        ]

    def shapes(self, direction: int) -> bool:
        return self.fault.action == "delay" and direction in self.fault.directions

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> TimedChunks:
        return [(at + self._delays[direction], data)]


class Websocket(HttpFault):
    """Disturbs WebSocket messages. `probability` is the share of messages that it affects."""

    type: ClassVar[str] = "websocket"

    def __init__(self, parameters: WebsocketParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.action = parameters.action
        self.close_code = parameters.close_code
        self.delay_seconds = parameters.delay_ms / 1000
        self.corrupt_rate = parameters.rate
        self.directions = DIRECTIONS[parameters.direction]

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        return WebsocketToxic(self, connection_number, client)
