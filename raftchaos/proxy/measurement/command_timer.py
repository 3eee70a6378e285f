"""Measures the latency of database commands and queries, grouped by name.

This works for protocols in which responses arrive in the order of their requests.

These measurements do not enter a verdict. A `MOVED` or a violated constraint is an error, but not a failure of the
service.
"""

from collections import deque

from raftchaos.common import limits
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.operations import OTHER_OPERATIONS
from raftchaos.proxy.measurement.counters import SecondCounters


class CommandTimer:
    """Matches the responses of one connection to its requests, and records their latencies.

    The connection's parser (its *protocol filter*) calls `on_request` for each request that will get a response, and
    `on_response` when that response is complete. The latency is not recorded until `on_sent` is called, so that it
    includes any delay that faults add to the response.
    """

    __slots__ = ("_unit", "_unsent_responses", "counts", "latest_name", "now", "pending_requests")

    def __init__(self, unit: CallUnit) -> None:
        self._unit = unit
        self.counts: SecondCounters | None = None
        """The counters of the connection's proxy."""
        self.latest_name = ""
        """The name of the latest request."""
        self.now = 0.0
        """The arrival time of the data that the protocol filter is parsing."""
        self.pending_requests: deque[tuple[str, float, int]] = deque()
        """The requests without a response, oldest first.

        Each entry holds a name, an arrival time, and the number of requests that the entry represents (see
        `on_request`).
        """
        # The responses that have arrived but have not been sent to the client. Each entry holds the request's name, the
        # request's arrival time, whether the response is an error, and the response's arrival time.
        self._unsent_responses: deque[tuple[str, float, bool, float]] = deque()

    @property
    def pending_count(self) -> int:
        """The number of requests without a response."""
        return sum(count for _, _, count in self.pending_requests)

    def on_request(self, name: str) -> None:
        """Record a request from the client.

        `name` identifies the kind of command or query, and must not contain data values from the request. An empty name
        marks a request that gets a response but is not counted.

        Once there are `limits.MAX_PIPELINED_REQUESTS` entries, new requests are merged into the last entry. They share
        its arrival time, and the entry is renamed to `OTHER_OPERATIONS` if the names differ.
        """
        self.latest_name = name
        if len(self.pending_requests) < limits.MAX_PIPELINED_REQUESTS:
            self.pending_requests.append((name, self.now, 1))
        else:
            last_name, requested_at, count = self.pending_requests.pop()
            self.pending_requests.append((name if name == last_name else OTHER_OPERATIONS, requested_at, count + 1))

    def on_response(self, *, failed: bool) -> None:
        """Record the response to the oldest pending request, if any. `failed` means that the response is an error."""
        if not self.pending_requests:
            return
        name, requested_at, count = self.pending_requests.popleft()
        if count > 1:
            self.pending_requests.appendleft((name, requested_at, count - 1))
        if name:
            if len(self._unsent_responses) >= limits.MAX_PIPELINED_REQUESTS:
                self.on_sent(self.now, all_responses=False)
            self._unsent_responses.append((name, requested_at, failed, self.now))

    def on_sent(self, now: float, *, all_responses: bool) -> None:
        """Record the latencies of the responses that are being sent to the client.

        If `all_responses` is true, all unsent responses are recorded. Otherwise, only the oldest one is recorded,
        together with any others that arrived at the same time.
        """
        responses = self._unsent_responses
        if not responses:
            return
        _, _, _, oldest_response_time = responses[0]
        while responses:
            name, requested_at, failed, responded_at = responses[0]
            if not all_responses and responded_at != oldest_response_time:
                break
            responses.popleft()
            if self.counts is not None:
                self.counts.operation_unit = self._unit
                self.counts.record_operation(name, now - requested_at, failed=failed)

    def abandon_all(self) -> None:
        """Handle a closed connection: count all requests whose response has not reached the client as failed."""
        unanswered_counts = [(name, 1) for name, *_ in self._unsent_responses] + [
            (name, count) for name, _, count in self.pending_requests
        ]
        self._unsent_responses.clear()
        self.pending_requests.clear()
        for name, count in unanswered_counts:
            if name and self.counts is not None:
                self.counts.record_abandoned_operations(name, count)
