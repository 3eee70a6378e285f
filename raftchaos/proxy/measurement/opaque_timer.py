"""Latency and error measurement for opaque connections.

In Redis, PostgreSQL, MySQL and most other protocols, client and server take turns. Latency and hangs can therefore be
measured without a parser. An exchange is timed from the first bytes of its request to the first bytes of its response.
Regular expressions recognize two special cases: requests that the server answers late or never, and responses that
report an outage.
"""

import re
from typing import Final

from raftchaos.proxy.measurement.counters import SecondCounters

_LARGE_READ_BYTES: Final = 4 * 1024
"""A read of at least this size suggests that the client is still sending its request, as in an upload.

This is also the number of bytes that are searched for patterns at the start of a request or the end of a response.
"""
_GOODBYE_SECONDS: Final = 0.01
"""A client that half-closes within this time after sending data is assumed to log out, and to expect no response."""

_ACKNOWLEDGING_CLIENT_GREETING: Final = re.compile(rb"AMQP|\x10.{1,4}\0[\4\6]MQ|STOMP\n|CONNECT[\n ]|SSH-", re.DOTALL)
"""The first bytes that a client sends in AMQP, MQTT, STOMP, NATS and SSH.

These clients later send acknowledgments, which get no response and would look like unanswered requests.
"""
_NO_PROMPT_RESPONSE: Final = re.compile(
    rb"\r\n(?:B[LRZ][A-Z]+|BLOCK|REPLCONF)\r\n"  # Redis: blocking commands, and a replica's acknowledgment
    rb"| noreply\r\n"  # memcached
    rb"|\A\x05\0\0\0\x19"  # MySQL: COM_STMT_CLOSE
    rb"|maxAwaitTimeMS\0"  # MongoDB: a driver's long poll for topology changes, on a separate connection
    rb"|\Ad\0\0\0&r|\A\0\0\0\x10\x04\xd2\x16\x2e",  # PostgreSQL: a standby status update, and CancelRequest
    re.IGNORECASE,
)
"""Requests to which the server responds late or never."""
_POSTGRESQL_OUTAGE_ERROR: Final = re.compile(
    rb"E\0\0..S[^\0]+\0(?:V[^\0]+\0)?C(?:08|25006|40|53|55P03|57|58)", re.DOTALL
)
"""An ErrorResponse whose SQLSTATE means that the server cannot serve the request."""
_OUTAGE_RESPONSE: Final = re.compile(
    rb"(?:\+[A-Z]+\r\n)*-(?:LOADING|READONLY|OOM|CLUSTERDOWN|MASTERDOWN|NOREPLICAS|BUSY|TRYAGAIN|MISCONF|ERR max) "
    rb"|(?:R\0\0\0\x08\0{4})?%b"  # PostgreSQL: the server terminates or rejects a session
    rb"|..\0.\xff(?:%b)"  # MySQL: disk full, too many connections, shutdown, locks, read only, interrupted
    % (
        _POSTGRESQL_OUTAGE_ERROR.pattern,
        b"|".join(re.escape(code.to_bytes(2, "little")) for code in (1021, 1040, 1053, 1205, 1213, 1290, 1317)),
    ),
    re.DOTALL,
)
"""Database errors that correspond to an HTTP 5xx status. Errors such as a duplicate key are normal responses."""
_READY_AFTER_ERROR: Final = (b"\0\0Z\0\0\0\5I", b"\0\0Z\0\0\0\5E")
"""The end of a PostgreSQL ErrorResponse, followed by ReadyForQuery.

Only a response with this ending is searched for an error, so that ordinary result rows are not scanned.
"""
_PROMPT_RESPONSE_SECONDS: Final = 0.1
"""A response that arrives within this time is measured even if its request matches `_NO_PROMPT_RESPONSE`."""


class OpaqueExchangeTimer:
    """Measures the exchanges of one connection without parsing them."""

    __slots__ = (
        "_bytes_spliced",
        "_client_said_goodbye",
        "_counts",
        "_first_exchange_only",
        "_protocol",
        "_request_prefix",
        "_request_time",
        "_request_time_at_last_poll",
    )

    def __init__(self, counts: SecondCounters, *, tls: bool = False) -> None:
        self._counts = counts
        self._protocol = "tls" if tls else "tcp"
        self._request_time = 0.0  # When the pending request was sent, or 0 if there is none.
        self._request_prefix = b""
        self._bytes_spliced = False  # Whether the kernel has forwarded client data since the last poll.
        self._client_said_goodbye = False  # Whether the client half-closed right after its last data.
        # `_request_time` at the last poll, or 0 if the client had not half-closed by then.
        self._request_time_at_last_poll = 0.0
        # If the client may later send data that gets no response, only the first exchange is measured. This applies to
        # all TLS connections, because the protocol inside is unknown.
        self._first_exchange_only = tls

    @property
    def measures_all_exchanges(self) -> bool:
        """Whether the first request has shown that all exchanges can be measured, not only the first."""
        return bool(self._request_prefix) and not self._first_exchange_only

    def on_client_data(self, data: bytes, now: float) -> None:
        """Start timing a request, unless the data continues the pending one.

        A large read restarts the timer, so that the time spent on an upload does not count as latency.
        """
        if not self._request_time or len(data) >= _LARGE_READ_BYTES or _NO_PROMPT_RESPONSE.search(self._request_prefix):
            if not self._request_prefix:
                self._first_exchange_only = (
                    self._first_exchange_only or _ACKNOWLEDGING_CLIENT_GREETING.match(data) is not None
                )
            self._request_time = now
            self._request_prefix = data[:_LARGE_READ_BYTES]

    def on_server_data(self, data: bytes, now: float) -> bool:
        """Finish the pending exchange, and return whether later exchanges should be measured."""
        if self._request_time:
            seconds = now - self._request_time
            self._request_time = 0.0
            if seconds < _PROMPT_RESPONSE_SECONDS or not _NO_PROMPT_RESPONSE.search(self._request_prefix):
                self._counts.record_opaque_exchange(self._protocol, seconds, failed=_reports_outage(data))
            return not self._first_exchange_only
        return True

    def on_spliced(self) -> None:
        """Record that client data has bypassed this timer, because the kernel forwarded it with splice(2)."""
        self._bytes_spliced = True

    def on_client_close(self, now: float) -> None:
        """Record that the client has half-closed. Its last data may be a logout message that needs no response."""
        self._client_said_goodbye = now - self._request_time < _GOODBYE_SECONDS

    def abandon_request(self, *, orderly: bool = False) -> None:
        """Discard the pending request because no response can arrive anymore. Count a failure if one was expected.

        Args:
            orderly: Whether the client closed the connection first, and the server closed it afterward. Such a close
                counts as a failure only if the service has responded before, because some services, such as log
                collectors, never respond.
        """
        if self._awaits_response and (self._counts.service_has_responded or not orderly):
            self._counts.record_opaque_failure(self._protocol)
        self._request_time = 0.0

    def poll(self, now: float, *, client_closed: bool) -> float:
        """Return how many seconds the client has been waiting for a response, or 0. Call this once per second.

        The result is always 0 for a service that has never responded.

        Args:
            client_closed: Whether the client has half-closed. The client may still be reading, so its request is
                abandoned only if nothing arrives before the next poll.
        """
        if self._bytes_spliced and self._request_time:
            self._request_time = now
        self._bytes_spliced = False
        if client_closed and self._request_time and self._request_time == self._request_time_at_last_poll:
            self.abandon_request()
        self._request_time_at_last_poll = self._request_time if client_closed else 0.0
        return now - self._request_time if self._awaits_response and self._counts.service_has_responded else 0.0

    @property
    def _awaits_response(self) -> bool:
        """Whether the client is waiting for a response."""
        return (
            self._request_time > 0
            and not self._client_said_goodbye
            and not _NO_PROMPT_RESPONSE.search(self._request_prefix)
        )


def _reports_outage(response: bytes) -> bool:
    ends_with_error = response.endswith(_READY_AFTER_ERROR) and _POSTGRESQL_OUTAGE_ERROR.search(
        response[-_LARGE_READ_BYTES:]
    )
    return bool(ends_with_error or _OUTAGE_RESPONSE.match(response))
