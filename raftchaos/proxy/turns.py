"""The exchanges of a connection in a protocol that nobody reads here: the client asks, the service answers.

Redis, PostgreSQL, MySQL and most others take turns, so how long each exchange takes, and whether the service hangs, can
be seen without their language. An exchange lasts from the client's first bytes until the first ones of the answer.
"""

from __future__ import annotations

import re
from typing import Final

from raftchaos.proxy.counts import Counts

_MUCH: Final = 4 * 1024  # bytes at a time: the client is still saying it, as in an upload
_LAST_WORDS: Final = 0.01  # seconds; a client that ends its direction this soon after it spoke needs no answer

# AMQP, MQTT, STOMP, NATS: their clients confirm what they got, and hear nothing until there is more. So it is with SSH.
_BROKER: Final = re.compile(rb"AMQP|\x10.{1,4}\0[\4\6]MQ|STOMP\n|CONNECT[\n ]|SSH-", re.DOTALL)
_UNANSWERED: Final = re.compile(
    rb"\r\n(?:B[LRZ][A-Z]+|BLOCK|REPLCONF)\r\n"  # Redis: commands that wait for something to happen; a replica's report
    rb"| noreply\r\n"  # memcached
    rb"|\A\x05\0\0\0\x19"  # MySQL: a statement is closed
    rb"|maxAwaitTimeMS\0"  # MongoDB: a driver waits for news of the replica set, on a connection of its own
    rb"|\Ad\0\0\0&r|\A\0\0\0\x10\x04\xd2\x16\x2e",  # PostgreSQL: a replica's report; a query is cancelled
    re.IGNORECASE,
)
"""What the service answers late or never."""
# How databases say that they cannot serve, as a status of 500 does. A duplicate key and the like are answers.
_SQLSTATE: Final = re.compile(rb"E\0\0..S[^\0]+\0(?:V[^\0]+\0)?C(?:08|25006|40|53|55P03|57|58)", re.DOTALL)
_UNAVAILABLE: Final = re.compile(
    rb"(?:\+[A-Z]+\r\n)*-(?:LOADING|READONLY|OOM|CLUSTERDOWN|MASTERDOWN|NOREPLICAS|BUSY|TRYAGAIN|MISCONF|ERR max) "
    rb"|(?:R\0\0\0\x08\0{4})?%b"  # PostgreSQL ends a session, or refuses one
    rb"|..\0.\xff(?:%b)"  # MySQL: disk full, too many connections, shutdown, locks, read only, interrupted
    % (
        _SQLSTATE.pattern,
        b"|".join(re.escape(code.to_bytes(2, "little")) for code in (1021, 1040, 1053, 1205, 1213, 1290, 1317)),
    ),
    re.DOTALL,
)
_READY_AFTER_ERROR: Final = (b"\0\0Z\0\0\0\5I", b"\0\0Z\0\0\0\5E")  # PostgreSQL: spares looking at rows
_PATIENTLY: Final = 0.1  # seconds; a quicker answer counts whatever was asked


class Turns:
    """The exchanges of one connection."""

    __slots__ = ("_counts", "_left", "_moved", "_once", "_protocol", "_said", "_since", "_stood")

    def __init__(self, counts: Counts, *, tls: bool = False) -> None:
        self._counts = counts
        self._protocol = "tls" if tls else "tcp"
        self._since = 0.0  # when the client said what has no answer yet; 0: nothing
        self._said = b""
        self._moved = False  # the kernel has moved more of it
        self._left = False  # the client has ended its direction with what it said
        self._stood = 0.0  # what had no answer at the last `look`, if the client had left later
        # Only the first exchange counts if the client may say later what needs no answer, as nobody knows of TLS.
        self._once = tls

    @property
    def lasting(self) -> bool:
        """Whether all exchanges are known to count."""
        return bool(self._said) and not self._once

    def asks(self, data: bytes, now: float) -> None:
        """The client says something."""
        if not self._since or len(data) >= _MUCH or _UNANSWERED.search(self._said):
            if not self._said:
                self._once = self._once or _BROKER.match(data) is not None
            self._since = now
            self._said = data[:_MUCH]

    def answers(self, data: bytes, now: float) -> bool:
        """The service says something. Returns whether what comes next counts, too."""
        if self._since:
            seconds = now - self._since
            self._since = 0.0
            if seconds < _PATIENTLY or not _UNANSWERED.search(self._said):
                self._counts.exchanged(self._protocol, seconds, failed=_unavailable(data))
            return not self._once
        return True

    def moved(self) -> None:
        """More that the client says has passed unseen."""
        self._moved = True

    def leaves(self, now: float) -> None:
        """The client ends its direction. What it said just before may be a goodbye, which needs no answer."""
        self._left = now - self._since < _LAST_WORDS

    def over(self, *, in_order: bool = False) -> None:
        """There will be no answer any more. `in_order`: the client had left, and the service followed, as one does that
        only listens."""
        if self._waits and (self._counts.answers or not in_order):
            self._counts.unanswered(self._protocol)
        self._since = 0.0

    def look(self, now: float, *, left: bool) -> float:
        """For how many seconds the client has waited; 0 if it does not. To be called once a second. `left`: it has
        ended its direction; it may still read, so it has given up only if nothing has come until the next look."""
        if self._moved and self._since:
            self._since = now
        self._moved = False
        if left and self._since and self._since == self._stood:
            self.over()
        self._stood = self._since if left else 0.0
        return now - self._since if self._waits and self._counts.answers else 0.0

    @property
    def _waits(self) -> bool:
        """Whether the client waits for an answer."""
        return self._since > 0 and not self._left and not _UNANSWERED.search(self._said)


def _unavailable(answer: bytes) -> bool:
    late = answer.endswith(_READY_AFTER_ERROR) and _SQLSTATE.search(answer[-_MUCH:])
    return bool(late or _UNAVAILABLE.match(answer))
