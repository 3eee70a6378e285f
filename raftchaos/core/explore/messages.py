"""The messages between the search for weak spots, which runs on the leader, and the proxies.

A *weak spot* is a minimal set of faults that breaks a service. A *trial* is one request with a chosen set of faults.
The leader sends each node an `Assignment` of trial tokens. The *entry*, the proxy in front of the service, attaches
each token to one request in a header that the services propagate, and the other proxies inject the faults that the
token names. Nodes send the outcomes back in a `TrialReport`.

A *global fault* cannot be limited to single requests, so it affects all requests while an assignment names it.
Assignments expire, so no request gets a fault once the leader is gone.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Annotated, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.explore.findings import FaultIndex, FaultSet
from raftchaos.records.record import Count, Finite, Record, Text

WILDCARD: Final = "{any}"
"""The placeholder in an endpoint's name for words that vary like identifiers, such as product names."""
_MAX_PATH_SEGMENTS: Final = 8


class TrialToken(Record, frozen=True, array_like=True):
    """The number and the faults of one trial. A token is attached to at most one request."""

    number: Count
    """A number that is unique within the task, across all leaders."""
    faults: FaultSet
    """The faults to inject, which never include a global fault."""


class EndpointAssignment(Record, frozen=True, array_like=True):
    """The trials for one endpoint of the entry."""

    endpoint: Text
    """The HTTP method and path pattern, or a wildcard pattern from `endpoint_families`.

    A wildcard pattern covers all matching endpoints that have no assignment of their own.
    """
    share: Annotated[float, Meta(ge=0, le=1)]
    """The share of the endpoint's requests that should become trials. The experiment's limits apply regardless."""
    tokens: Annotated[tuple[TrialToken, ...], Meta(max_length=limits.MAX_ASSIGNED_TRIALS)]
    """The tokens in the order of use. The choice of a request never depends on the token's faults."""


class Assignment(Record, frozen=True, omit_defaults=True):
    """A node's instructions for the next `limits.TRIAL_LIFETIME` seconds, which replace the previous ones."""

    endpoints: Annotated[tuple[EndpointAssignment, ...], Meta(max_length=limits.MAX_EXPLORE_ENDPOINTS)] = ()
    global_fault: FaultIndex | None = None
    """The global fault to activate, if any."""


class ResponseClass(IntEnum):
    """The entry's classification of a finished request."""

    SERVED = 0
    FAILED = 1
    """The request failed by the rules of a traffic probe, or its response contains one of the document's error texts.
    """
    LATE = 2
    LOOKS_WRONG = 3
    """The response is *suspicious*: a redirect, a 4xx status or a body that resembles an error.

    The experiment does not define it as a failure, so the search compares it with the responses to requests without
    faults.
    """


class TrialOutcome(Record, frozen=True, array_like=True):
    """The outcome of a trial. It is reported once, when the request ends or when it exceeds the latency limit."""

    trial_number: Count
    result: ResponseClass
    duration_ms: Finite
    fingerprint: Count = 0
    """A checksum of a suspicious response's status and redirect target."""


class NonParticipantCounts(Record, frozen=True, array_like=True):
    """The finished requests of one endpoint that had no trial token. Requests of probes are not counted."""

    endpoint: Text
    """The endpoint's name. Only the busiest endpoints are named.

    The rest are summed under `raftchaos.core.stats.traffic_bucket.OTHER`, and get no trials.
    """
    requests: Count
    failed: Count
    """The number of requests that failed or were late."""


class ProxyObservation(Record, frozen=True, array_like=True):
    """The traffic that arrived at one proxy behind the entry."""

    proxy: Text
    requests: Count
    """The number of HTTP/1.1 requests and gRPC calls, with or without a trial token."""
    with_altered_token: Count
    """The number of requests whose token was altered on the way, and was therefore ignored."""
    other_protocols: Count
    """The number of exchanges or connections of other protocols."""
    trial_numbers: tuple[Count, ...]
    """The trial number of each request with a token, recorded on arrival. A repeated number indicates a retry."""
    grpc_calls: Count = 0
    """The number of `requests` that were gRPC calls."""


class InjectionCounts(Record, frozen=True, array_like=True):
    """The effect of one candidate fault. There may be no effect if the fault does not apply to the traffic."""

    fault: FaultIndex
    effect_count: Count
    """The number of times that the fault changed anything."""
    completed_requests: Count
    """The number of requests whose token named the fault and whose client received a complete response."""


class TrialReport(Record, frozen=True, omit_defaults=True):
    """The observations of a node's proxies since its last report. A report may be lost, but is never duplicated."""

    outcomes: tuple[TrialOutcome, ...] = ()
    unused_trial_numbers: tuple[Count, ...] = ()
    """The numbers of the trials that were replaced or expired before any request got them."""
    endpoints: tuple[NonParticipantCounts, ...] = ()
    proxies: tuple[ProxyObservation, ...] = ()
    injection_counts: tuple[InjectionCounts, ...] = ()
    """The effects of the candidate faults. Several items for the same fault add up."""
    global_fault: FaultIndex | None = None
    """The global fault that has been active on this node without interruption since the last report."""
    oldest_open_trial: Count | None = None
    """The lowest trial number in flight at the entry, or None if that is unknown.

    A trial with a lower number was lost if it has expired and has no outcome.
    """


def endpoint_families(endpoint: str) -> list[str]:
    """Return the patterns that cover an endpoint, narrowest first.

    Each pattern has `WILDCARD` in place of one path segment, or of several trailing segments.
    """
    segments = endpoint.split("/", _MAX_PATH_SEGMENTS)
    last_index = len(segments) - 1
    single_wildcards = [
        "/".join((*segments[:index], WILDCARD, *segments[index + 1 :])) for index in range(last_index, 0, -1)
    ]
    trailing_wildcards = ["/".join((*segments[:index], WILDCARD, WILDCARD)) for index in range(last_index - 1, 0, -1)]
    return [
        name
        for name in dict.fromkeys((*single_wildcards, *trailing_wildcards))
        if len(name) <= limits.MAX_ENDPOINT_LENGTH
    ]


def merge_reports(reports: Sequence[TrialReport]) -> TrialReport:
    """Merge several reports of one node. The result names a global fault only if all reports name the same one."""
    global_faults = {report.global_fault for report in reports}
    endpoints: dict[str, NonParticipantCounts] = {}
    proxies: dict[str, ProxyObservation] = {}
    for report in reports:
        for counts in report.endpoints:
            total = endpoints.get(counts.endpoint, NonParticipantCounts(counts.endpoint, 0, 0))
            endpoints[counts.endpoint] = NonParticipantCounts(
                counts.endpoint, total.requests + counts.requests, total.failed + counts.failed
            )
        for observation in report.proxies:
            earlier = proxies.get(observation.proxy, ProxyObservation(observation.proxy, 0, 0, 0, ()))
            proxies[observation.proxy] = ProxyObservation(
                observation.proxy,
                earlier.requests + observation.requests,
                earlier.with_altered_token + observation.with_altered_token,
                earlier.other_protocols + observation.other_protocols,
                earlier.trial_numbers + observation.trial_numbers,
                earlier.grpc_calls + observation.grpc_calls,
            )
    return TrialReport(
        outcomes=tuple(outcome for report in reports for outcome in report.outcomes),
        unused_trial_numbers=tuple(number for report in reports for number in report.unused_trial_numbers),
        endpoints=tuple(endpoints.values()),
        proxies=tuple(proxies.values()),
        injection_counts=tuple(counts for report in reports for counts in report.injection_counts),
        global_fault=global_faults.pop() if len(global_faults) == 1 else None,
        oldest_open_trial=min(
            (report.oldest_open_trial for report in reports if report.oldest_open_trial is not None), default=None
        ),
    )
