"""Latency and error measurement for connections whose protocol is not parsed.

In Redis, PostgreSQL, MySQL and most other protocols, client and server take turns. Latency and hangs can therefore be
measured without a parser. An *exchange* lasts from the first bytes of a request to the first bytes of its response. A
few patterns recognize requests that expect no prompt response, and responses that report an outage.
"""

from __future__ import annotations

import re
from typing import Final

from raftchaos.proxy.counts import Counts

_MUCH: Final = 4 * 1024
"""A read of this size suggests that the client is still sending its request, as in an upload."""
_LAST_WORDS: Final = 0.01
"""A client that closes its direction this soon after sending data expects no response."""

_BROKER: Final = re.compile(rb"AMQP|\x10.{1,4}\0[\4\6]MQ|STOMP\n|CONNECT[\n ]|SSH-", re.DOTALL)
"""The first bytes of AMQP, MQTT, STOMP, NATS and SSH, whose clients send acknowledgments that get no response."""
_UNANSWERED: Final = re.compile(
    rb"\r\n(?:B[LRZ][A-Z]+|BLOCK|REPLCONF)\r\n"  # Redis: blocking commands, and a replica's acknowledgment
    rb"| noreply\r\n"  # memcached
    rb"|\A\x05\0\0\0\x19"  # MySQL: COM_STMT_CLOSE
    rb"|maxAwaitTimeMS\0"  # MongoDB: a driver's long poll for topology changes, on a separate connection
    rb"|\Ad\0\0\0&r|\A\0\0\0\x10\x04\xd2\x16\x2e",  # PostgreSQL: a standby status update, and CancelRequest
    re.IGNORECASE,
)
"""Requests to which the server responds late or never."""
_SQLSTATE: Final = re.compile(rb"E\0\0..S[^\0]+\0(?:V[^\0]+\0)?C(?:08|25006|40|53|55P03|57|58)", re.DOTALL)
"""An ErrorResponse whose SQLSTATE means that the server cannot serve the request."""
_UNAVAILABLE: Final = re.compile(
    rb"(?:\+[A-Z]+\r\n)*-(?:LOADING|READONLY|OOM|CLUSTERDOWN|MASTERDOWN|NOREPLICAS|BUSY|TRYAGAIN|MISCONF|ERR max) "
    rb"|(?:R\0\0\0\x08\0{4})?%b"  # PostgreSQL terminates or rejects a session.
    rb"|..\0.\xff(?:%b)"  # MySQL: disk full, too many connections, shutdown, locks, read only, interrupted
    % (
        _SQLSTATE.pattern,
        b"|".join(re.escape(code.to_bytes(2, "little")) for code in (1021, 1040, 1053, 1205, 1213, 1290, 1317)),
    ),
    re.DOTALL,
)
"""Database errors that correspond to an HTTP 5xx status. Errors such as a duplicate key are normal responses."""
_READY_AFTER_ERROR: Final = (b"\0\0Z\0\0\0\5I", b"\0\0Z\0\0\0\5E")
"""The end of a PostgreSQL ErrorResponse followed by ReadyForQuery. Checking for it avoids scanning result rows."""
_PATIENTLY: Final = 0.1
"""A response that arrives faster than this is counted regardless of the request."""


class Turns:
    """Measures the exchanges of one connection without parsing them."""

    __slots__ = ("_counts", "_left", "_moved", "_once", "_protocol", "_said", "_since", "_stood")

    def __init__(self, counts: Counts, *, tls: bool = False) -> None:
        self._counts = counts
        self._protocol = "tls" if tls else "tcp"
        self._since = 0.0  # When the pending request was sent, or 0 if there is none.
        self._said = b""
        self._moved = False  # Whether the kernel has spliced more of the request since the last poll.
        self._left = False  # Whether the client closed its direction right after its last data.
        self._stood = 0.0  # Set only once the client has closed its direction.
        # If the client may later send data that gets no response, only the first exchange is measured. With TLS, that
        # cannot be ruled out.
        self._once = tls

    @property
    def lasting(self) -> bool:
        """Whether later exchanges are known to be measured, too."""
        return bool(self._said) and not self._once

    def asks(self, data: bytes, now: float) -> None:
        """Start timing a request, unless the data continues the pending one."""
        if not self._since or len(data) >= _MUCH or _UNANSWERED.search(self._said):
            if not self._said:
                self._once = self._once or _BROKER.match(data) is not None
            self._since = now
            self._said = data[:_MUCH]

    def answers(self, data: bytes, now: float) -> bool:
        """Finish the pending exchange, and return whether later exchanges should be measured."""
        if self._since:
            seconds = now - self._since
            self._since = 0.0
            if seconds < _PATIENTLY or not _UNANSWERED.search(self._said):
                self._counts.exchanged(self._protocol, seconds, failed=_unavailable(data))
            return not self._once
        return True

    def moved(self) -> None:
        """Record that client data has bypassed the proxy through the kernel."""
        self._moved = True

    def leaves(self, now: float) -> None:
        """Record that the client closed its direction. Its last data may be a goodbye that needs no response."""
        self._left = now - self._since < _LAST_WORDS

    def over(self, *, orderly: bool = False) -> None:
        """Count the pending request as unanswered, because no response can arrive anymore.

        Args:
            orderly: Whether the client closed first and the server followed, which is normal for a server that only
                receives.
        """
        if self._waits and (self._counts.answers or not orderly):
            self._counts.unanswered(self._protocol)
        self._since = 0.0

    def look(self, now: float, *, client_closed: bool) -> float:
        """Return how many seconds the client has been waiting for a response, or 0. Call this once per second.

        Args:
            client_closed: Whether the client has closed its direction. It may still be reading, so its request is
                abandoned only if nothing arrives before the next poll.
        """
        if self._moved and self._since:
            self._since = now
        self._moved = False
        if client_closed and self._since and self._since == self._stood:
            self.over()
        self._stood = self._since if client_closed else 0.0
        return now - self._since if self._waits and self._counts.answers else 0.0

    @property
    def _waits(self) -> bool:
        """Whether the client is waiting for a response."""
        return self._since > 0 and not self._left and not _UNANSWERED.search(self._said)


def _unavailable(response: bytes) -> bool:
    ends_with_error = response.endswith(_READY_AFTER_ERROR) and _SQLSTATE.search(response[-_MUCH:])
    return bool(ends_with_error or _UNAVAILABLE.match(response))
