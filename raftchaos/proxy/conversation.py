"""The HTTP/1.1 messages of one connection under faults: answered in place of the service, or changed on their way.

Heads that are incomplete are held only while a toxic wants to see them.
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


class Conversation(Tracker):
    """Requests and responses of one connection under faults."""

    __slots__ = ("_client_over", "_on_bytes", "_responders", "closing", "ending", "service_over", "toxics")

    def __init__(self, stats: Stats, pipes: Pipes, changed: Callable[[], None]) -> None:
        super().__init__(stats, pipes, changed)
        self._responders: list[Toxic] = []
        self._on_bytes = False  # one of them touches all data of the connection
        self._client_over = False  # the client has ended its direction while some of its requests still wait
        self.toxics: list[Toxic] = []
        """Those that act on requests."""
        self.closing = False
        """The last answer was given; what the client sends now goes nowhere."""
        self.service_over: Ending | None = None
        """The service has ended the connection while answers of faults are still to come; then it ends so."""
        self.ending: Ending | None = None
        """A message, or what is no message, ends the connection so."""

    # ---- toxics

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """These toxics act on messages from now on. What an ended one held is sent on; its answers are given."""
        self.toxics = [toxic for toxic in toxics if toxic.http]
        self._responders = [toxic for toxic in toxics if toxic.responds]
        self._watching = toxics
        self._on_bytes = any(toxic.on_bytes for toxic in toxics)
        if self._followed is not None:
            self._followed.set_toxics(toxics, now, out)
            self.owed, self.ending = self._followed.held, self._followed.ending or self.ending
            return
        for exchange in self._exchanges:
            if isinstance(exchange.answered_by, Toxic) and exchange.answered_by.gone:
                exchange.answer_at = 0.0
        self.settle(now, out)
        self._release_unwatched(now, out)

    def _release_unwatched(self, now: float, out: list[Command]) -> None:
        requests = self._requests
        if requests.passes:  # the service may need it before it answers, but for the frames of a WebSocket
            asked = requests.current
            held = any(toxic.frames for toxic in self._watching) and asked is not None and is_websocket(asked)
        else:
            held = requests.waiting or (bool(self.toxics) and begins_request(requests.part))
        if not held:
            self._release(UPSTREAM, now, out)
        if not self._responders:
            self._release(DOWNSTREAM, now, out)

    def _release(self, direction: int, now: float, out: list[Command]) -> None:
        """Relay what is held of an incomplete head."""
        if self._followed is not None:
            self._followed.release(direction, now, out)
            return
        part = self._requests.part
        exchange = None
        if direction == DOWNSTREAM:
            part = self._responses.part
            exchange = self._exchanges[0] if self._exchanges else None
        known = self._released[direction]
        self._released[direction] = len(part)
        self._pipes.emit(direction, exchange, part[known:], now, out)

    # ---- from the client

    def from_client(self, data: bytes, now: float, out: list[Command]) -> None:
        """Data from the client."""
        if self.closing:
            return
        if self.kind:
            self._raw(UPSTREAM, data, now, out)
            return
        single = self._requests.single(data, bodies=not self.toxics)
        if single is not None and self.toxics:
            self._request_piece(Piece(HEAD, single, data, True), now, out)
            return
        if single is not None:
            self._begin(single, now)
            self._pipes.emit(UPSTREAM, single, data, now, out)
            return
        for piece in self._requests.feed(data):
            self._request_piece(piece, now, out)
            if self.ending is not None or self.closing:
                return
        self._release_unwatched(now, out)

    def client_ended(self, now: float, out: list[Command]) -> bool:
        """The client sends nothing more: what is held of a head is all of it. False: some of its requests still wait
        for a fault's answer; then this ends the direction after them.
        """
        if self.owed and self._requests.waiting:
            self._client_over = True
            return False
        self._release(UPSTREAM, now, out)
        return True

    def _request_piece(self, piece: Piece, now: float, out: list[Command]) -> None:
        exchange = piece.exchange
        data = piece.data
        known = min(self._released[UPSTREAM], len(data))
        self._released[UPSTREAM] -= known
        if piece.kind == RAW:
            self._leave_http(UPSTREAM, data, known, now, out)
            return
        if piece.kind == HEAD and exchange is not None:
            self._begin(exchange, now)
            if not known:  # the service has seen a part of a request that began before the fault
                head = exchange.head
                self._intercept(exchange, now)
                if exchange.head is not head and isinstance(exchange.head.fields, bytes):
                    data = exchange.head.fields
                if exchange.answer is None:
                    data = self._edited_head(UPSTREAM, exchange, data, now)
        elif exchange is not None and exchange.edited is not None and (edited := exchange.edited[UPSTREAM]) is not None:
            data = edited.feed(data, piece.end)
        if self.ending is not None:
            return
        if exchange is None or exchange.answer is None:
            self._pipes.emit(UPSTREAM, exchange, data[known:] if known else data, now, out)
        else:
            self.settle(now, out)

    def _intercept(self, exchange: Exchange, now: float) -> None:
        for toxic in self.toxics:
            answer = toxic.request(exchange, now)
            if answer is not None:
                exchange.answer, exchange.answer_at = answer
                exchange.answered_by = toxic
                exchange.touched = True
                self.owed += 1
                self._requests.waiting = exchange.complete and exchange.answer_at > 0
                return

    def _edited_head(self, direction: int, exchange: Exchange, head: bytes, now: float) -> bytes:
        """What to send on for a complete head, after the toxics have seen it."""
        toxics = self.toxics if direction == UPSTREAM else self._responders
        edits = {toxic: edit for toxic in toxics if (edit := toxic.edit(direction, exchange, now)) is not None}
        if not edits:
            return head
        if not (exchange.head if direction == UPSTREAM else exchange.response or exchange.head).plain:
            for toxic in edits:
                toxic.not_http("unchanged")
            return head
        if direction == UPSTREAM:
            body = request_body(exchange.head)
        else:
            assert exchange.response is not None
            body = response_body(exchange.response, exchange.head.method)
            if body is None and exchange.head.method != "HEAD":
                body = LengthBody(0)  # the service sent none, but a fault may
        edited = EditedMessage(list(edits.values()), body)
        exchange.touched = True
        if exchange.edited is None:
            exchange.edited = [None, None]
        exchange.edited[direction] = edited
        data = edited.start(head)
        if direction == DOWNSTREAM and data[9:12].isdigit():
            exchange.status = int(data[9:12])
        self.ending = edited.ending
        return data

    # ---- answers

    def settle(self, now: float, out: list[Command]) -> None:
        """Give the answers whose turn it is: those of faults wait for the responses to earlier requests."""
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
            answer = exchange.answer or b""
            pipes.emit(DOWNSTREAM, exchange, answer, now, out)
            exchange.status = int(answer[9:12] or 0)
            self.leaving.append(exchange)
            if not exchange.head.keep_alive:
                pipes.ended[DOWNSTREAM] = True
                self.closing = True
        if self.service_over is not None and not self._answering():
            self.ending = self.service_over
        elif self._requests.waiting and not exchanges:
            self._go_on(now, out)

    def _answering(self) -> bool:
        """Whether the next thing that the client gets is the answer of a fault, or was held back by one."""
        if self._followed is not None:
            return self.owed > 0
        return bool(self._exchanges) and self._exchanges[0].answer is not None and not self.closing

    def next(self) -> float:
        """When the next delayed answer is due."""
        if self._followed is not None:
            return self._followed.next()
        exchanges = self._exchanges
        if not self._answering() or not exchanges[0].complete or self._pipes.ended[DOWNSTREAM]:
            return NEVER
        return exchanges[0].answer_at

    def service_ended(self, ending: Ending, now: float, out: list[Command]) -> bool:
        """The service has ended the connection. True: answers of faults come first, and then it ends."""
        self._broke = now
        self._release(DOWNSTREAM, now, out)
        if self._answering():
            self.service_over = ending
            return True
        if ending is Ending.CLOSE and self._exchanges and isinstance(self._responses.body, EndlessBody):
            self.leaving.append(self._exchanges.popleft())
        return False

    # ---- from the service

    def from_service(self, data: bytes, now: float, out: list[Command]) -> None:
        """Data from the service."""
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
        for piece in self._responses.feed(data):
            self._response_piece(piece, now, out)
            if self.ending is not None:
                return
        self._release_unwatched(now, out)

    def _response_piece(self, piece: Piece, now: float, out: list[Command]) -> None:
        exchange = piece.exchange
        data = piece.data
        if self.kind:
            self._raw(DOWNSTREAM, data, now, out)
            return
        known = min(self._released[DOWNSTREAM], len(data))
        self._released[DOWNSTREAM] -= known
        if piece.kind == RAW:
            self._leave_http(DOWNSTREAM, data, known, now, out)
            return
        if exchange is not None:
            edited = None if exchange.edited is None else exchange.edited[DOWNSTREAM]
            if piece.kind == HEAD and not known and self._responders:
                data = self._edited_head(DOWNSTREAM, exchange, data, now)
            elif edited is not None:
                data = edited.feed(data, piece.end)
                self.ending = edited.ending
            if exchange.watcher is not None:
                exchange.watcher.hear(exchange, data)
        self._pipes.emit(DOWNSTREAM, exchange, data[known:] if known else data, now, out)
        if self.ending is not None:
            return
        if piece.end:
            self.leaving.append(self._exchanges.popleft())
        if self._responses.switched:
            self._upgrade(piece, now, out)
        elif piece.end:
            self._response_ended(now, out, taken=True)

    def _response_ended(self, now: float, out: list[Command], *, taken: bool = False) -> None:
        if not taken:
            self.leaving.append(self._exchanges.popleft())
        if self.owed:
            self.settle(now, out)
        if self._requests.waiting:
            self._go_on(now, out)

    def _go_on(self, now: float, out: list[Command]) -> None:
        """A request was answered that might have switched the protocol, but did not: continue with those behind it."""
        if self._exchanges or self.closing:
            return
        self._requests.waiting = False
        self.from_client(b"", now, out)
        if self._client_over and not self._requests.waiting:
            self._release(UPSTREAM, now, out)
            self._pipes.ended[UPSTREAM] = True

    # ---- not HTTP

    def _raw(self, direction: int, data: bytes, now: float, out: list[Command], known: int = 0) -> None:
        """Data of another protocol, of which `known` bytes have been relayed already."""
        if direction == UPSTREAM and self.unfollowed:
            self._count_unfollowed(data)
        self._follow(direction, data[:known], now)
        followed = self._followed
        if followed is None:
            if direction == UPSTREAM and self._pipes.turns is not None:
                self._pipes.turns.asks(data[known:], now)
            self._pipes.emit(direction, None, data[known:], now, out)
            return
        followed.data(direction, data[known:], now, out)
        self.owed, self.ending = followed.held, followed.ending or self.ending
        if followed.broken:
            self.ending = Ending.RESET if followed.lost else self.ending
            self._give_up()
            for toxic in self._watching:
                if toxic.calls:
                    toxic.not_http("skipped_not_http")

    def _upgrade(self, piece: Piece, now: float, out: list[Command]) -> None:
        """The response has switched to another protocol: send on what the client has already sent in it."""
        known = self._released[UPSTREAM]
        part = self._switch(piece)
        self._watch(now, out)
        self._raw(UPSTREAM, part, now, out, known)

    def _watch(self, now: float, out: list[Command]) -> None:
        if self._followed is not None:
            self._followed.set_toxics(self._watching, now, out)

    def _leave_http(self, direction: int, data: bytes, known: int, now: float, out: list[Command]) -> None:
        """With this data the stream, seen by a fault, turned out not to be HTTP/1.1."""
        edited = [message for exchange in self._exchanges for message in exchange.edited or () if message is not None]
        if self.owed or any(message.midway for message in edited):
            self.ending = Ending.RESET  # a fault took a request that can no longer be answered in order
            return
        self._release(UPSTREAM, now, out)
        self._release(DOWNSTREAM, now, out)
        part = self._go_raw(direction, data)
        for toxic in () if self.unfollowed else self._watching:
            toxic.not_http(self.kind)
        self._watch(now, out)
        if direction == DOWNSTREAM:
            self._follow(UPSTREAM, part, now)
        self._raw(direction, data, now, out, known)

    def _count_unfollowed(self, data: bytes) -> None:
        count = len(REQUEST_LINES.findall(data)) if self._watching else 0
        for toxic in self._watching if count else ():
            toxic.not_http(self.unfollowed, count)

    def let_go(self, now: float) -> None:
        """Count the exchanges whose responses have been sent to the client completely."""
        waits = self._pipes.oldest(DOWNSTREAM)
        while self.leaving and (waits is None or waits.number > self.leaving[0].number):
            exchange = self.leaving.popleft()
            self._ended(exchange, exchange.status, now - exchange.began)
            self._count_touched(exchange)

    def _count_touched(self, exchange: Exchange) -> None:
        """Count the request as touched if a fault acts on bytes: that touches all data of its connection."""
        if exchange.touched or self._on_bytes:
            self._stats.counts.touch(exchange.head)

    def drop(self) -> None:
        """The connection is over; requests without a complete answer will not get one."""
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
