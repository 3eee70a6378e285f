"""Tells which of an instance's calls to its dependency get a reply, in any protocol and also under TLS.

A *call* is data that the instance sends while none is pending on that connection, and the first data from the server
answers it. As in `turns`, whatever may need no answer is no call. So the count of lost calls is a lower bound.
"""

import re
from typing import Final

from raftchaos.probes.service.packets import ConnectionKey
from raftchaos.probes.service.turns import MAX_NOTICE_BYTES, is_tls_notice
from raftchaos.proxy.wire.http2 import DATA, HEADERS

_SERVER_ERROR: Final = re.compile(rb"HTTP/1\.[01] 5")
_FRAME_KIND_OFFSET: Final = 3
_CONNECT_SECONDS: Final = 2.5
"""An attempt has failed if neither its SYN nor the repetition after a second got a reply. A refusal by ICMP, as for a
Service without endpoints, looks the same."""
_GIVEN_UP_SECONDS: Final = 1.0
"""An instance that closes its end sooner than this after a call has said goodbye, or still waits for the reply."""


class CallLedger:
    """Counts the answered and the lost calls between two reports. All times are seconds on one monotonic clock."""

    def __init__(self) -> None:
        self._connecting_since: dict[ConnectionKey, float] = {}
        self._waiting_since: dict[ConnectionKey, float] = {}
        self._answered = 0
        self._lost = 0

    def on_attempt(self, key: ConnectionKey, now: float) -> None:
        """Note that the instance begins to connect."""
        self._connecting_since[key] = now

    def on_accepted(self, key: ConnectionKey) -> None:
        """Note that a connection is established."""
        self._connecting_since.pop(key, None)

    def on_data(self, key: ConnectionKey, is_sent: bool, size: int, data: bytes, now: float, *, is_http2: bool) -> None:
        """Note a segment with new data, of which `data` is the beginning."""
        self.on_accepted(key)
        if is_sent:
            if _is_call(size, data, is_http2=is_http2):
                self._waiting_since.setdefault(key, now)
        elif self._waiting_since.pop(key, None) is not None:
            if _SERVER_ERROR.match(data):
                self._lost += 1
            else:
                self._answered += 1

    def on_close(self, key: ConnectionKey, is_sent: bool, now: float) -> None:
        """Note that either end closes or resets a connection, which may be any of the instance's."""
        since = self._waiting_since.get(key, self._connecting_since.get(key))
        if since is not None and (not is_sent or now - since >= _GIVEN_UP_SECONDS):
            self._lost += 1
        self.forget(key)

    def forget(self, key: ConnectionKey) -> None:
        """Stop waiting on a connection, without counting anything."""
        self._connecting_since.pop(key, None)
        self._waiting_since.pop(key, None)

    def take_counts(self, now: float) -> tuple[int, int]:
        """Return the numbers of answered and of lost calls since the previous report."""
        unanswered = [key for key, since in self._connecting_since.items() if now - since >= _CONNECT_SECONDS]
        for key in unanswered:
            del self._connecting_since[key]
        counts = self._answered, self._lost + len(unanswered)
        self._answered = 0
        self._lost = 0
        return counts


def _is_call(size: int, data: bytes, *, is_http2: bool) -> bool:
    if is_http2:  # A client acknowledges the pings of a server that is about to close.
        return data[_FRAME_KIND_OFFSET : _FRAME_KIND_OFFSET + 1] in (bytes([HEADERS]), bytes([DATA]))
    return size > MAX_NOTICE_BYTES and not is_tls_notice(size, data)
