"""The *entry* of an exploration: the proxy in front of the service.

An *exploration* is the automatic search for faults that break a service. It consists of *trials*, each of which is one
request with a chosen set of faults. The entry attaches a *trial token* to some requests, the *participants*. The token
names the faults that the other proxies inject into that request.

The entry reports the outcome of each participant, and counts all other requests by *endpoint* (method and path
pattern). It also removes any trial token that a client has sent, and never selects a health check as a participant.

The leader of the raftchaos cluster sends the trial tokens in batches, called *assignments*. `ParticipantSelector`
chooses the requests that get a token. It limits the share of participants even if an assignment asks for more. For
this, requests earn *credit*, and each participant costs one unit of credit.

A *toxic* is the part of a fault that is attached to one connection.
"""

from __future__ import annotations

import math
import re
from collections import deque
from collections.abc import Callable, Sequence
from typing import ClassVar, Final

from raftchaos import limits
from raftchaos.core.explore.messages import (
    WILDCARD,
    Assignment,
    EndpointAssignment,
    NonParticipantCounts,
    ResponseClass,
    TrialOutcome,
    TrialReport,
    TrialToken,
    endpoint_families,
)
from raftchaos.core.stats.traffic_bucket import OTHER
from raftchaos.model.explore.findings import PROBE_HEADER, Exploration
from raftchaos.model.faults.proxy_base import ProxyParameters
from raftchaos.proxy.engine.hash_random import RandomSequence
from raftchaos.proxy.engine.matcher import path_of
from raftchaos.proxy.engine.toxic import ClientInfo, FaultResponse, Toxic, TrafficFault
from raftchaos.proxy.explore.baggage import TrialHeaderCodec
from raftchaos.proxy.explore.classifier import INSPECTED_BODY_BYTES, classify_response, response_fingerprint
from raftchaos.proxy.protocols.http1.framing import Exchange, ExchangeObserver
from raftchaos.proxy.protocols.http1.parser import RequestHead
from raftchaos.proxy.protocols.http2.stream import Http2Stream, StreamAction
from raftchaos.proxy.stats.counters import endpoint_of, is_failure
from raftchaos.records.record import MAX_INT64

_MAX_BURST: Final = 2
"""The maximum shared credit that can accumulate while no endpoint is spending it."""
_MAX_ENDPOINT_CREDIT: Final = 2.0
"""The maximum credit that one endpoint can accumulate."""
_MAX_REMEMBERED_ENDPOINTS: Final = 1_000
"""The maximum number of endpoints whose credit is kept. The least recently assigned endpoint is dropped first."""
_EPSILON: Final = 1e-9
"""The tolerance for rounding errors: twenty times 0.05 must count as 1."""

_MAX_COUNTED_ENDPOINTS: Final = 1_000
"""The maximum number of endpoints counted between two reports. Requests to further endpoints count as `OTHER`."""
_MAX_REPORTED_ENDPOINTS: Final = 4 * limits.MAX_EXPLORE_ENDPOINTS
_FIND_HEALTH_CHECK_HEADER: Final = re.compile(
    rb"\n(?:%s:|user-agent: *(?:kube-probe|elb-healthchecker|googlehc|envoy/hc|consul health))"
    % PROBE_HEADER.lower().encode(),
    re.I,
).search
"""Finds the headers that mark raftchaos's own probes and the health checks of other systems.

Failing a probe would distort the experiment's result. Failing a health check could get a server restarted or taken out
of service.
"""
_GRPC_HEALTH: Final = b"/grpc.health."


class _EndpointBucket:
    """An endpoint's credit toward its next participant, and its unused trial tokens.

    The credit is kept across assignments, because a rarely used endpoint may earn less than one unit per assignment.
    """

    __slots__ = ("credit", "queue_position", "required_credit", "share", "tokens")

    def __init__(self) -> None:
        self.share = 0.0
        """The fraction of the endpoint's requests that should take part. Each request earns this much credit."""
        self.tokens: deque[TrialToken] = deque()
        self.credit = 0.0
        """The unspent credit that the endpoint's requests have earned. One participant costs 1."""
        self.required_credit = 0.0
        """The randomized credit at which the next participant is due, or 0 if it has not been chosen yet."""
        self.queue_position = 0.0
        """The endpoint's position in the queue for shared credit, or 0 if the endpoint is not waiting.

        The endpoint's turn comes when the total shared credit ever earned reaches this value.
        """


class ParticipantSelector:
    """A two-level rate limiter that selects the participants among the entry's requests.

    Each request earns credit for its own endpoint, and also *shared credit*, which all endpoints draw on. A request
    takes part when one unit of each kind is available. Endpoints queue for the shared credit, so that a busy endpoint
    cannot take all of it.
    """

    def __init__(self, customers_share: float, seed: int) -> None:
        """Create a selector. `customers_share` is the largest fraction of all requests that may take part."""
        self._total_share = customers_share
        self._max_endpoint_share = max(customers_share, limits.MAX_ENDPOINT_SHARE)
        self._random: Callable[[], float] = RandomSequence(seed, "participants").next
        self._buckets: dict[str, _EndpointBucket] = {}
        self._assigned: dict[str, _EndpointBucket] = {}
        self._has_wildcards = False
        self._requests = 0
        self._last_queue_position = 0.0

    def replace(self, assignments: Sequence[EndpointAssignment]) -> list[int]:
        """Replace all trial tokens, and return the trial numbers of the old tokens that were not used."""
        unused_trial_numbers: list[int] = []
        for old_bucket in self._assigned.values():
            unused_trial_numbers += (token.number for token in old_bucket.tokens)
            old_bucket.tokens.clear()
        self._assigned = {}
        self._has_wildcards = any(WILDCARD in assignment.endpoint for assignment in assignments)
        for assignment in assignments:
            bucket = self._buckets.pop(assignment.endpoint, None) or _EndpointBucket()
            self._assigned[assignment.endpoint] = self._buckets[assignment.endpoint] = bucket
            bucket.share = min(assignment.share, self._max_endpoint_share)
            bucket.tokens.extend(assignment.tokens)
        while len(self._buckets) > _MAX_REMEMBERED_ENDPOINTS:
            del self._buckets[next(iter(self._buckets))]
        return unused_trial_numbers

    def select(self, name: str) -> TrialToken | None:
        """Count a request to the named endpoint, and return its trial token if it takes part."""
        self._requests += 1
        bucket = self._assigned.get(name)
        if bucket is None and self._has_wildcards:
            # Use the narrowest wildcard pattern that covers the endpoint and has been assigned.
            bucket = next(filter(None, map(self._assigned.get, endpoint_families(name))), None)
        if bucket is None or not bucket.tokens:
            return None
        bucket.credit = credit = min(bucket.credit + bucket.share, _MAX_ENDPOINT_CREDIT)
        if credit + _EPSILON < 1:
            return None
        total_credit = self._requests * self._total_share + _EPSILON
        if not bucket.queue_position:
            # Randomize the interval between participants. If clients repeat a cycle of requests, a fixed interval could
            # select the same step of that cycle every time.
            if not bucket.required_credit:
                bucket.required_credit = 1 + (1 - bucket.share) * self._random()
            if credit + _EPSILON < bucket.required_credit:
                return None
            bucket.queue_position = self._last_queue_position = (
                max(self._last_queue_position, total_credit - _MAX_BURST) + 1
            )
        if total_credit < bucket.queue_position:
            return None
        bucket.credit -= 1
        bucket.required_credit = bucket.queue_position = 0.0
        return bucket.tokens.popleft()


class _RequestCounts:
    """The counts of one endpoint's finished requests that had no trial token."""

    __slots__ = ("failed_or_late", "requests")

    def __init__(self) -> None:
        self.requests = 0
        self.failed_or_late = 0


class _NonParticipantWatcher(ExchangeObserver):
    """Counts a request without a trial token when it ends."""

    __slots__ = ("_endpoint", "_entry")

    def __init__(self, entry: SearchEntry, endpoint: str) -> None:
        self._entry = entry
        self._endpoint = endpoint

    def on_complete(self, status: int, seconds: float) -> None:
        counts_by_endpoint = self._entry.non_participants
        counts = counts_by_endpoint.get(self._endpoint)
        if counts is None:
            counts = counts_by_endpoint.setdefault(
                self._endpoint if len(counts_by_endpoint) < _MAX_COUNTED_ENDPOINTS else OTHER, _RequestCounts()
            )
        counts.requests += 1
        if is_failure(status) or seconds > self._entry.late_seconds:
            counts.failed_or_late += 1


class _ParticipantWatcher(ExchangeObserver):
    """Captures the start of the response to a request with a trial token, and records the trial's outcome."""

    __slots__ = (
        "_capture_limit",
        "_chunked",
        "_entry",
        "_response_start",
        "excluded_from_stats",
        "number",
        "started_at",
    )

    def __init__(self, entry: SearchEntry, number: int, now: float, excluded_from_stats: bool) -> None:
        self._entry = entry
        self.number = number
        self.started_at = now
        # Requests with injected faults are left out of the proxy's traffic statistics.
        self.excluded_from_stats = excluded_from_stats  # type: ignore[misc]
        self._response_start = b""
        self._capture_limit = 0
        self._chunked = False

    def on_response_data(self, exchange: Exchange, data: bytes) -> None:
        if self._response_start:
            self._response_start += data[: self._capture_limit - len(self._response_start)]
        elif exchange.status:  # The status is not set for an interim (1xx) response, which is skipped.
            self._capture_limit = data.find(b"\r\n\r\n") + 4 + INSPECTED_BODY_BYTES
            self._response_start = data[: self._capture_limit]
            self._chunked = exchange.response is not None and exchange.response.chunked

    def on_complete(self, status: int, seconds: float) -> None:
        entry = self._entry
        if entry.in_flight.pop(self.number, None) is None:  # The trial has already been reported as late.
            return
        result = ResponseClass.FAILED
        if not is_failure(status):
            result = classify_response(
                self._response_start, status=status, chunked=self._chunked, error_texts=entry.error_texts
            )
        if seconds > entry.late_seconds and result is not ResponseClass.FAILED:
            result = ResponseClass.LATE
        fingerprint = response_fingerprint(self._response_start, status) if result is ResponseClass.LOOKS_WRONG else 0
        entry.outcomes.append(TrialOutcome(self.number, result, seconds * 1000, fingerprint))


class SearchEntry(TrafficFault):
    """The component of the `explore` fault that runs on the entry proxy."""

    def __init__(self, exploration: Exploration, codec: TrialHeaderCodec, seed: int) -> None:
        super().__init__(ProxyParameters(), seed)
        self._codec = codec
        self._selector = ParticipantSelector(exploration.customers_share, seed)
        self._expires_at = 0.0  # The trial tokens expire at this time.
        late_ms = exploration.late_ms or 1000 * limits.TRIAL_GRACE_SECONDS
        self._request_timeout = late_ms / 1000 + limits.TRIAL_GRACE_SECONDS
        self.late_seconds = math.inf if exploration.late_ms is None else exploration.late_ms / 1000
        """A response that takes longer than this counts as late."""
        self.error_texts = [text.encode() for text in exploration.error_texts]
        """The texts that mark a response as failed if they occur in it."""
        self.in_flight: dict[int, _ParticipantWatcher] = {}
        """The unfinished participants, by trial number."""
        self.outcomes: list[TrialOutcome] = []
        self.non_participants: dict[str, _RequestCounts] = {}
        """The counts of the requests without a token, by endpoint."""

    def exchange(self, assignment: Assignment | None, now: float, sent_at: float) -> TrialReport:
        """Apply a new assignment, if any, and return the entry's part of the report for the leader.

        `sent_at` is the time at which the assignment was sent to this process. Its trial tokens expire a fixed time
        after that.
        """
        unused_trial_numbers: list[int] = []
        if assignment is not None:
            unused_trial_numbers = self._selector.replace(assignment.endpoints)
            self._expires_at = sent_at + limits.TRIAL_LIFETIME
        elif now >= self._expires_at:
            unused_trial_numbers = self._selector.replace(())
        overdue = [
            participant
            for participant in self.in_flight.values()
            if now - participant.started_at > self._request_timeout
        ]
        for participant in overdue:
            del self.in_flight[participant.number]
            self.outcomes.append(
                TrialOutcome(participant.number, ResponseClass.LATE, (now - participant.started_at) * 1000)
            )
        outcomes = self.outcomes
        self.outcomes = []
        oldest_open_trial = min(self.in_flight, default=MAX_INT64)
        return TrialReport(
            outcomes=tuple(outcomes),
            unused_trial_numbers=tuple(unused_trial_numbers),
            endpoints=self._take_non_participants(),
            oldest_open_trial=oldest_open_trial,
        )

    def _take_non_participants(self) -> tuple[NonParticipantCounts, ...]:
        """Return and reset the counts of the busiest endpoints, with all others summed up as `OTHER`."""
        counts_by_endpoint = self.non_participants
        self.non_participants = {}
        remainder = [counts_by_endpoint.pop(OTHER)] if OTHER in counts_by_endpoint else []
        busiest = sorted(counts_by_endpoint.items(), key=lambda item: -item[1].requests)
        remainder += [counts for _, counts in busiest[_MAX_REPORTED_ENDPOINTS:]]
        reported = [
            NonParticipantCounts(endpoint, counts.requests, counts.failed_or_late)
            for endpoint, counts in busiest[:_MAX_REPORTED_ENDPOINTS]
        ]
        if remainder:
            requests = sum(counts.requests for counts in remainder)
            failed_or_late = sum(counts.failed_or_late for counts in remainder)
            reported.append(NonParticipantCounts(OTHER, requests, failed_or_late))
        return tuple(reported)

    def admit(self, request: Exchange | Http2Stream, now: float) -> None:
        """Remove any existing tokens from an incoming request, and attach a trial token if the request takes part."""
        request.head = head = self._codec.remove_tokens(request.head)
        if head.upgrade or not head.well_formed or _is_health_check(head):
            return
        endpoint = endpoint_of(head.method, path_of(head))
        # Without usable tokens, pass "", which matches no endpoint. The request still earns shared credit, but cannot
        # be selected.
        token = self._selector.select(endpoint if now < self._expires_at and self._codec.has_key else "")
        if token is None:
            request.observer = _NonParticipantWatcher(self, endpoint)
            return
        # The nodes' estimates of the leader's clock differ by less than the lifetime of an assignment.
        expires_at = now + self._request_timeout + limits.TRIAL_LIFETIME
        request.head = self._codec.add_token(head, self._codec.encode_token(token, expires_at))
        request.observer = self.in_flight[token.number] = _ParticipantWatcher(
            self, token.number, now, excluded_from_stats=bool(token.faults)
        )
        self.effect.add_affected("participants")

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic:
        return _EntryToxic(self)


def _is_health_check(head: RequestHead) -> bool:
    if isinstance(head.fields, bytes):
        return _FIND_HEALTH_CHECK_HEADER(head.fields) is not None
    return head.target.startswith(_GRPC_HEALTH) or any(
        _FIND_HEALTH_CHECK_HEADER(b"\n%s:%s" % field) for field in head.fields
    )


class _EntryToxic(Toxic):
    __slots__ = ("_entry",)

    acts_on_requests: ClassVar[bool] = True
    acts_on_streams: ClassVar[bool] = True

    def __init__(self, entry: SearchEntry) -> None:
        super().__init__()
        self._entry = entry

    def on_request(self, exchange: Exchange, now: float) -> FaultResponse | None:
        self._entry.admit(exchange, now)
        return None

    def on_stream(self, stream: Http2Stream, *, can_intercept: bool) -> StreamAction | None:
        if can_intercept:
            self._entry.admit(stream, stream.started_at)
        return None
