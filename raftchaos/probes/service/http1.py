"""Reads the requests and the responses of a connection in HTTP/1."""

import re
from dataclasses import dataclass
from typing import Final

from raftchaos.probes.service.http2 import Http2Reader
from raftchaos.probes.service.ledger import (
    HALF_CLOSE_SECONDS,
    Ending,
    Request,
    RouteCounts,
    ending_of_status,
    has_whole_page,
)
from raftchaos.probes.service.reader import Reader, ServedPort
from raftchaos.probes.service.responses import Completeness, Response
from raftchaos.probes.service.routes import METHODS, PATH
from raftchaos.probes.service.turns import TurnReader

REQUEST_LINE: Final = re.compile(rb"(%b) (?:https?://[^/ ]*)?(%b)" % (b"|".join(METHODS), PATH.pattern))
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.[01] (101|[2-9][0-9][0-9])")
"""The beginning of a final answer. Interim ones, such as 100 Continue, do not match."""
_VERSION: Final = b"HTTP/1."
_SWITCHING_PROTOCOLS: Final = b"101"
_UPGRADE_TO_HTTP2: Final = re.compile(rb"\nupgrade:[ \t]*h2c\b.*?\r\n\r\n", re.IGNORECASE | re.DOTALL)
_STATUSES_WITHOUT_BODY: Final = (b"204", b"304")
_KUBELET_AGENT: Final = b"\r\nUser-Agent: kube-probe/"
"""The kubelet goes on probing a pod that stops, on any path. To cut off such a request harms no client."""


@dataclass(slots=True)
class _Answer:
    """An answer that was counted as good at its status line, and that may still break off."""

    route: str
    ending: Ending
    counted_in: RouteCounts
    response: Response
    needs_size: bool
    """Whether the size of its body is still to be counted."""


class Http1Reader(Reader):
    """Follows one request at a time. Its duration ends with the status line."""

    __slots__ = ("_answer", "_is_head", "_is_of_kubelet", "_port", "_request")

    def __init__(self, port: ServedPort) -> None:
        self._port = port
        self._request: Request | None = None
        self._is_head = False
        self._is_of_kubelet = False
        self._answer: _Answer | None = None
        """The latest answer, until the next request shows that it was complete."""

    def on_data(self, is_sent: bool, new_bytes: int, size: int, data: bytes, now: float) -> Reader:
        port = self._port
        request = self._request
        if not is_sent:
            if request is None and (request_line := REQUEST_LINE.match(data)):
                if self._answer is not None and self._answer.needs_size:
                    port.requests.add_body(self._answer.route, self._answer.response.sent_body_bytes)
                self._answer = None
                self._request = port.requests.begin(port.route_names.name(request_line[1], request_line[2]), now)
                self._is_head = request_line[1] == b"HEAD"
                self._is_of_kubelet = _KUBELET_AGENT in data
            return self
        if request is not None:
            if status_line := _STATUS_LINE.match(data):
                status = status_line[1]
                port.is_http = True
                self._request = None
                if status == _SWITCHING_PROTOCOLS:
                    return self._switch_protocols(request, size, data, now)
                ending = ending_of_status(status)
                counts = port.requests.end(request, ending, now)
                if not (self._is_head or status in _STATUSES_WITHOUT_BODY or ending is Ending.SERVER_ERROR):
                    self._answer = _Answer(request.route, ending, counts, Response(), has_whole_page(status))
            elif not port.is_http and not _VERSION.startswith(data[: len(_VERSION)]):
                # Another protocol has a command that looks like a request, as Redis has in `GET /key`.
                self.forget()
                return TurnReader(port)
        if (answer := self._answer) is not None:
            answer.response.add(new_bytes, size, data)
            if answer.needs_size and (body_bytes := answer.response.final_body_bytes()) is not None:
                port.requests.add_body(answer.route, body_bytes)
                answer.needs_size = False
        return self

    def on_close(self, is_sent: bool, is_reset: bool, has_client_ended: bool, now: float) -> None:
        if self._answer is not None:
            self._end_answer(self._answer, by_service=is_sent, is_reset=is_reset)
            self._answer = None
        request = self._request
        if request is not None and (is_sent or is_reset or now - request.began_at > HALF_CLOSE_SECONDS):
            if self._is_of_kubelet and not has_client_ended:
                self._port.requests.forget(request)
            else:
                self._port.requests.end(request, Ending.ABANDONED if has_client_ended else Ending.CUT_OFF, now)
            self._request = None

    def forget(self) -> None:
        if self._request is not None:
            self._port.requests.forget(self._request)
            self._request = None

    def _switch_protocols(self, request: Request, size: int, data: bytes, now: float) -> Reader:
        upgrade = _UPGRADE_TO_HTTP2.search(data)
        if upgrade is None or self._port.quota.connections <= 0:
            self._port.has_missed_requests |= upgrade is not None
            self._port.requests.end(request, Ending.SUCCESS, now)
            return Reader()
        reader = Http2Reader(self._port)
        reader.adopt(request, has_page=not self._is_head)
        frame_bytes = size - upgrade.end()
        return reader.on_data(True, frame_bytes, frame_bytes, data[upgrade.end() :], now) if frame_bytes else reader

    def _end_answer(self, answer: _Answer, *, by_service: bool, is_reset: bool) -> None:
        """Check an answer whose connection ends. A client that leaves has either got all of it, or lost interest."""
        ledger = self._port.requests
        completeness = answer.response.completeness(is_reset=is_reset)
        if by_service and completeness is Completeness.BROKEN_OFF:
            answer.counted_in.endings[answer.ending] -= 1  # This has no effect if that second has been reported.
            ledger.routes[answer.route].endings[Ending.CUT_OFF] += 1
        elif completeness is (Completeness.UNKNOWN if by_service else Completeness.BROKEN_OFF):
            ledger.routes[answer.route].unverified += 1
        # A client that leaves unread data behind resets the connection. So after a FIN, it has got what was sent.
        if answer.needs_size and not is_reset and completeness is not Completeness.BROKEN_OFF:
            ledger.add_body(answer.route, answer.response.sent_body_bytes)
