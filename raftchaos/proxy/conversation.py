"""The HTTP/1.1 filter, which lets toxics reply to requests and edit messages in transit.

A *local reply* (Envoy's term) is a response that a fault sends instead of the server. Local replies keep their place
among pipelined responses (RFC 9112, 9.3.2). An incomplete head is held back only while a toxic needs to see it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command, Ending
from raftchaos.proxy.delayline import NEVER
from raftchaos.proxy.editing import EditedMessage
from raftchaos.proxy.framed import is_websocket
from raftchaos.proxy.heads import REQUEST_LINES, begins_request
from raftchaos.proxy.http1 import EndlessBody, LengthBody, request_body, response_body
from raftchaos.proxy.http1_messages import HEAD, RAW, Exchange, Piece
from raftchaos.proxy.pipes import Pipes
from raftchaos.proxy.stats import Stats
from raftchaos.proxy.toxic import Toxic
from raftchaos.proxy.tracking import Tracker

_CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
_STATUS_CODE = slice(9, 12)
"""The position of the status code in a response, after "HTTP/1.1 "."""


class Conversation(Tracker):
    """Extends the passive tracker by applying toxics to the requests and responses of one connection."""

    __slots__ = ("_client_over", "_on_bytes", "_responders", "closing", "ending", "service_over", "toxics")

    def __init__(self, stats: Stats, pipes: Pipes, changed: Callable[[], None]) -> None:
        super().__init__(stats, pipes, changed)
        self._responders: list[Toxic] = []
        self._on_bytes = False  # Such a toxic affects all data on the connection.
        self._client_over = False  # Whether the client closed its direction while requests were still paused.
        self.toxics: list[Toxic] = []
        """The active toxics that act on requests."""
        self.closing = False
        """Whether the final local reply has been sent. Further data from the client is discarded."""
        self.service_over: Ending | None = None
        """How the server closed the connection, if that close is deferred until the local replies have been sent."""
        self.ending: Ending | None = None
        """If set, the connection must be closed in this way, because of an edit or of data that cannot be parsed."""

    # ---- Toxics

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Replace the active toxics, and release the data and local replies that removed toxics were delaying."""
        self.toxics = [toxic for toxic in toxics if toxic.http]
        self._responders = [toxic for toxic in toxics if toxic.responds]
        self._watching = toxics
        self._on_bytes = any(toxic.on_bytes for toxic in toxics)
        if self._followed is not None:
            self._followed.set_toxics(toxics, now, out)
            self.owed = self._followed.held
            self.ending = self._followed.ending or self.ending
            return
        for exchange in self._exchanges:
            if isinstance(exchange.answered_by, Toxic) and exchange.answered_by.gone:
                exchange.answer_at = 0.0
        self.settle(now, out)
        self._release_unwatched(now, out)

    def _release_unwatched(self, now: float, out: list[Command]) -> None:
        """Relay the incomplete heads that no toxic needs to see."""
        requests = self._requests
        if requests.passes:
            # The server may need this data before it responds. Only WebSocket frames are held for a toxic.
            upgrade = requests.current
            must_hold = any(toxic.frames for toxic in self._watching) and upgrade is not None and is_websocket(upgrade)
        else:
            must_hold = requests.waiting or (bool(self.toxics) and begins_request(requests.part))
        if not must_hold:
            self._release(UPSTREAM, now, out)
        if not self._responders:
            self._release(DOWNSTREAM, now, out)

    def _release(self, direction: int, now: float, out: list[Command]) -> None:
        """Relay the bytes of an incomplete head that have not been relayed yet."""
        if self._followed is not None:
            self._followed.release(direction, now, out)
            return
        buffer = self._requests.part
        exchange = None
        if direction == DOWNSTREAM:
            buffer = self._responses.part
            exchange = self._exchanges[0] if self._exchanges else None
        already_sent = self._released[direction]
        self._released[direction] = len(buffer)
        self._pipes.emit(direction, exchange, buffer[already_sent:], now, out)

    # ---- Data from the client

    def from_client(self, data: bytes, now: float, out: list[Command]) -> None:
        """Parse data from the client, apply the toxics, and forward the result."""
        if self.closing:
            return
        if self.kind:
            self._raw(UPSTREAM, data, now, out)
            return
        exchange = self._requests.single(data, allow_body=not self.toxics)
        if exchange is not None and self.toxics:
            self._request_piece(Piece(HEAD, exchange, data, True), now, out)
            return
        if exchange is not None:
            self._begin(exchange, now)
            self._pipes.emit(UPSTREAM, exchange, data, now, out)
            return
        for fragment in self._requests.feed(data):
            self._request_piece(fragment, now, out)
            if self.ending is not None or self.closing:
                return
        self._release_unwatched(now, out)

    def client_ended(self, now: float, out: list[Command]) -> bool:
        """Handle the end of the client's stream, and return whether it can be passed on now.

        If requests are paused behind a delayed local reply, the filter ends the direction itself once it has processed
        them.
        """
        if self.owed and self._requests.waiting:
            self._client_over = True
            return False
        self._release(UPSTREAM, now, out)
        return True

    def _request_piece(self, fragment: Piece, now: float, out: list[Command]) -> None:
        exchange = fragment.exchange
        data = fragment.data
        already_sent = min(self._released[UPSTREAM], len(data))
        self._released[UPSTREAM] -= already_sent
        if fragment.kind == RAW:
            self._leave_http(UPSTREAM, data, already_sent, now, out)
            return
        if fragment.kind == HEAD and exchange is not None:
            self._begin(exchange, now)
            if not already_sent:  # A request cannot be intercepted once the server has received part of it.
                original_head = exchange.head
                self._intercept(exchange, now)
                if exchange.head is not original_head and isinstance(exchange.head.fields, bytes):
                    data = exchange.head.fields
                if exchange.answer is None:
                    data = self._edited_head(UPSTREAM, exchange, data, now)
        elif exchange is not None and exchange.edited is not None and (editor := exchange.edited[UPSTREAM]) is not None:
            data = editor.feed(data, fragment.end)
        if self.ending is not None:
            return
        if exchange is None or exchange.answer is None:
            self._pipes.emit(UPSTREAM, exchange, data[already_sent:] if already_sent else data, now, out)
        else:
            self.settle(now, out)

    def _intercept(self, exchange: Exchange, now: float) -> None:
        """Offer the request to the toxics until one of them provides a local reply."""
        for toxic in self.toxics:
            reply = toxic.request(exchange, now)
            if reply is not None:
                exchange.answer, exchange.answer_at = reply
                exchange.answered_by = toxic
                exchange.touched = True
                self.owed += 1
                self._requests.waiting = exchange.complete and exchange.answer_at > 0
                return

    def _edited_head(self, direction: int, exchange: Exchange, head: bytes, now: float) -> bytes:
        """Collect the toxics' edits for a message, and return the bytes to send in place of its head."""
        toxics = self.toxics if direction == UPSTREAM else self._responders
        edits = {toxic: edit for toxic in toxics if (edit := toxic.edit(direction, exchange, now)) is not None}
        if not edits:
            return head
        parsed_head = exchange.head if direction == UPSTREAM else (exchange.response or exchange.head)
        if not parsed_head.plain:
            for toxic in edits:
                toxic.not_http("unchanged")
            return head
        if direction == UPSTREAM:
            body = request_body(exchange.head)
        else:
            assert exchange.response is not None
            body = response_body(exchange.response, exchange.head.method)
            if body is None and exchange.head.method != "HEAD":
                body = LengthBody(0)  # The server sent no body, but a fault may add one.
        editor = EditedMessage(list(edits.values()), body)
        exchange.touched = True
        if exchange.edited is None:
            exchange.edited = [None, None]
        exchange.edited[direction] = editor
        data = editor.start(head)
        if direction == DOWNSTREAM and data[_STATUS_CODE].isdigit():
            exchange.status = int(data[_STATUS_CODE])
        self.ending = editor.ending
        return data

    # ---- Local replies

    def settle(self, now: float, out: list[Command]) -> None:
        """Send the local replies that are due. Each waits for its whole request and for all earlier responses."""
        if self._followed is not None:
            self._followed.settle(now, out)
            self.owed = self._followed.held
        exchanges = self._exchanges
        pipes = self._pipes
        while exchanges and exchanges[0].answer is not None and not self.closing:
            exchange = exchanges[0]
            if pipes.ended[DOWNSTREAM]:
                return
            if not exchange.complete:
                if exchange.head.expect_continue and not exchange.continued:
                    exchange.continued = True
                    pipes.emit(DOWNSTREAM, exchange, _CONTINUE, now, out)
                return
            if exchange.answer_at > now:
                return
            exchanges.popleft()
            self.owed -= 1
            reply = exchange.answer or b""
            pipes.emit(DOWNSTREAM, exchange, reply, now, out)
            exchange.status = int(reply[_STATUS_CODE] or 0)
            self.leaving.append(exchange)
            if not exchange.head.keep_alive:
                pipes.ended[DOWNSTREAM] = True
                self.closing = True
        if self.service_over is not None and not self._answering():
            self.ending = self.service_over
        elif self._requests.waiting and not exchanges:
            self._go_on(now, out)

    def _answering(self) -> bool:
        """Return whether the client's next data is a local reply or a frame that a fault has delayed."""
        if self._followed is not None:
            return self.owed > 0
        return bool(self._exchanges) and self._exchanges[0].answer is not None and not self.closing

    def next(self) -> float:
        """Return the time at which the next delayed reply or frame is due, or `NEVER`."""
        if self._followed is not None:
            return self._followed.next()
        exchanges = self._exchanges
        if not self._answering() or not exchanges[0].complete or self._pipes.ended[DOWNSTREAM]:
            return NEVER
        return exchanges[0].answer_at

    def service_ended(self, close_mode: Ending, now: float, out: list[Command]) -> bool:
        """Handle the server's close, and return whether it is deferred until the pending replies have been sent."""
        self._broke = now
        self._release(DOWNSTREAM, now, out)
        if self._answering():
            self.service_over = close_mode
            return True
        if close_mode is Ending.CLOSE and self._exchanges and isinstance(self._responses.body, EndlessBody):
            self.leaving.append(self._exchanges.popleft())
        return False

    # ---- Data from the server

    def from_service(self, data: bytes, now: float, out: list[Command]) -> None:
        """Parse data from the server, apply the toxics, and forward the result."""
        if self.kind:
            self._raw(DOWNSTREAM, data, now, out)
            return
        exchanges = self._exchanges
        if exchanges and not self._responders and exchanges[0].answer is None and exchanges[0].edited is None:
            exchange = exchanges[0]
            if self._responses.single(data):
                if exchange.watcher is not None:
                    exchange.watcher.hear(exchange, data)
                self._pipes.emit(DOWNSTREAM, exchange, data, now, out)
                if self._responses.body is None:
                    self._response_ended(now, out)
                return
        for fragment in self._responses.feed(data):
            self._response_piece(fragment, now, out)
            if self.ending is not None:
                return
        self._release_unwatched(now, out)

    def _response_piece(self, fragment: Piece, now: float, out: list[Command]) -> None:
        exchange = fragment.exchange
        data = fragment.data
        if self.kind:
            self._raw(DOWNSTREAM, data, now, out)
            return
        already_sent = min(self._released[DOWNSTREAM], len(data))
        self._released[DOWNSTREAM] -= already_sent
        if fragment.kind == RAW:
            self._leave_http(DOWNSTREAM, data, already_sent, now, out)
            return
        if exchange is not None:
            editor = None if exchange.edited is None else exchange.edited[DOWNSTREAM]
            if fragment.kind == HEAD and not already_sent and self._responders:
                data = self._edited_head(DOWNSTREAM, exchange, data, now)
            elif editor is not None:
                data = editor.feed(data, fragment.end)
                self.ending = editor.ending
            if exchange.watcher is not None:
                exchange.watcher.hear(exchange, data)
        self._pipes.emit(DOWNSTREAM, exchange, data[already_sent:] if already_sent else data, now, out)
        if self.ending is not None:
            return
        if fragment.end:
            self.leaving.append(self._exchanges.popleft())
        if self._responses.switched:
            self._upgrade(fragment, now, out)
        elif fragment.end:
            self._response_ended(now, out, dequeued=True)

    def _response_ended(self, now: float, out: list[Command], *, dequeued: bool = False) -> None:
        if not dequeued:
            self.leaving.append(self._exchanges.popleft())
        if self.owed:
            self.settle(now, out)
        if self._requests.waiting:
            self._go_on(now, out)

    def _go_on(self, now: float, out: list[Command]) -> None:
        """Resume parsing the requests that were paused behind a declined upgrade or a delayed local reply."""
        if self._exchanges or self.closing:
            return
        self._requests.waiting = False
        self.from_client(b"", now, out)
        if self._client_over and not self._requests.waiting:
            self._release(UPSTREAM, now, out)
            self._pipes.ended[UPSTREAM] = True

    # ---- Other protocols

    def _raw(self, direction: int, data: bytes, now: float, out: list[Command], already_sent: int = 0) -> None:
        """Forward data of another protocol. Its first `already_sent` bytes were relayed earlier and are only parsed."""
        if direction == UPSTREAM and self.unfollowed:
            self._count_unfollowed(data)
        self._follow(direction, data[:already_sent], now)
        protocol_filter = self._followed
        if protocol_filter is None:
            if direction == UPSTREAM and self._pipes.turns is not None:
                self._pipes.turns.asks(data[already_sent:], now)
            self._pipes.emit(direction, None, data[already_sent:], now, out)
            return
        protocol_filter.data(direction, data[already_sent:], now, out)
        self.owed = protocol_filter.held
        self.ending = protocol_filter.ending or self.ending
        if protocol_filter.broken:
            if protocol_filter.lost:
                self.ending = Ending.RESET
            self._give_up()
            for toxic in self._watching:
                if toxic.calls:
                    toxic.not_http("skipped_not_http")

    def _upgrade(self, fragment: Piece, now: float, out: list[Command]) -> None:
        """Switch protocols, and forward the data that the client has already sent in the new one."""
        already_sent = self._released[UPSTREAM]
        client_data = self._switch(fragment)
        self._watch(now, out)
        self._raw(UPSTREAM, client_data, now, out, already_sent)

    def _watch(self, now: float, out: list[Command]) -> None:
        if self._followed is not None:
            self._followed.set_toxics(self._watching, now, out)

    def _leave_http(self, direction: int, data: bytes, already_sent: int, now: float, out: list[Command]) -> None:
        """Stop parsing HTTP/1.1 while toxics are active, because `data` is not HTTP/1.1."""
        editors = [editor for exchange in self._exchanges for editor in exchange.edited or () if editor is not None]
        if self.owed or any(editor.midway for editor in editors):
            # A fault has taken over a message that can no longer be completed in order.
            self.ending = Ending.RESET
            return
        self._release(UPSTREAM, now, out)
        self._release(DOWNSTREAM, now, out)
        client_data = self._go_raw(direction, data)
        if not self.unfollowed:
            for toxic in self._watching:
                toxic.not_http(self.kind)
        self._watch(now, out)
        if direction == DOWNSTREAM:
            self._follow(UPSTREAM, client_data, now)
        self._raw(direction, data, now, out, already_sent)

    def _count_unfollowed(self, data: bytes) -> None:
        if not self._watching:
            return
        count = len(REQUEST_LINES.findall(data))
        if count:
            for toxic in self._watching:
                toxic.not_http(self.unfollowed, count)

    def let_go(self, now: float) -> None:
        """Record the exchanges whose responses have been sent to the client completely."""
        oldest_queued = self._pipes.oldest(DOWNSTREAM)
        while self.leaving and (oldest_queued is None or oldest_queued.number > self.leaving[0].number):
            exchange = self.leaving.popleft()
            self._ended(exchange, exchange.status, now - exchange.began)
            self._count_touched(exchange)

    def _count_touched(self, exchange: Exchange) -> None:
        """Count the request as touched if a fault acted on it, or on all bytes of the connection."""
        if exchange.touched or self._on_bytes:
            self._stats.counts.touch(exchange.head)

    def drop(self) -> None:
        """Record the unfinished exchanges of a closed connection, and release its references."""
        for exchange in (*self.leaving, *self._exchanges):
            self._cut(exchange)
            self._count_touched(exchange)
        self.leaving.clear()
        if self._pipes.turns is not None:
            self._pipes.turns.over()
        self._changed = _nothing
        if self._followed is not None:
            self._followed.drop()
            self._followed = None
        self._exchanges.clear()
        self.owed = 0
        self.toxics = []
        self._responders = []
        self._watching = ()
        self._on_bytes = False


def _nothing() -> None:
    pass
