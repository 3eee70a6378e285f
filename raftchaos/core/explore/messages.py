"""The messages that the search for weak spots exchanges with the proxies.

A *weak spot* is a minimal set of faults that breaks a service. The search runs on the cluster's leader, and the proxies
run on the nodes. A *trial* is one request with a chosen set of faults, and its *token* names those faults.

The leader sends each node an `Assignment` of tokens. The *entry* is the proxy in front of the service. It attaches each
token to one request, in a header that the service copies into its own outgoing requests. The other proxies read the
token and inject its faults. Nodes send the outcomes back in a `TrialReport`.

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
"""The placeholder in an endpoint's path for a variable segment, such as a product name."""
TOKEN_KEY_BYTES: Final = 32
_MAX_PATH_SEGMENTS: Final = 8


class TrialToken(Record, frozen=True, array_like=True):
    """The number and the faults of one trial. A token is attached to at most one request."""

    number: Count
    """A number that is unique within the search, even if the leader changes."""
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
    """The tokens in the order of use. The entry selects a request without regard to the faults of the next token."""


class TokenKey(Record, frozen=True, array_like=True):
    """The key with which the entry signs tokens and the other proxies verify them. Each leader chooses a new one."""

    secret: Annotated[bytes, Meta(min_length=TOKEN_KEY_BYTES, max_length=TOKEN_KEY_BYTES)]
    age: Finite
    """The seconds since the leader chose the key. Tokens expire by this clock, so nodes need no common wall clock."""


class Assignment(Record, frozen=True, omit_defaults=True):
    """A node's instructions for the next `limits.TRIAL_LIFETIME` seconds, which replace the previous ones."""

    endpoints: Annotated[tuple[EndpointAssignment, ...], Meta(max_length=limits.MAX_EXPLORE_ENDPOINTS)] = ()
    global_fault: FaultIndex | None = None
    """The global fault to activate, if any."""
    key: TokenKey | None = None
    """The key for tokens, or None to keep the last one. Without any key, no token is attached or obeyed."""


class ResponseClass(IntEnum):
    """The entry's classification of a finished request."""

    SERVED = 0
    FAILED = 1
    """The response contains one of the experiment's error texts, or is a failure by the rules of a traffic probe.

    A *traffic probe* is a health check that observes live requests.
    """
    LATE = 2
    """The request exceeded the experiment's latency limit."""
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
    """The counts of one endpoint's finished requests that had no trial token.

    The requests of probes (the health checks of raftchaos) are not counted.
    """

    endpoint: Text
    """The endpoint's name. Only the busiest endpoints are reported individually.

    The others are summed under the name `raftchaos.core.stats.traffic_bucket.OTHER`, and get no trials.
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
    """The amount of traffic in other protocols, counted in request-response exchanges or in connections."""
    trial_numbers: tuple[Count, ...]
    """The trial number of each request with a token, recorded on arrival. A repeated number indicates a retry."""
    grpc_calls: Count = 0
    """The number of `requests` that were gRPC calls."""


class InjectionCounts(Record, frozen=True, array_like=True):
    """How often one fault had an effect. A fault that does not apply to the proxy's traffic has none."""

    fault: FaultIndex
    effect_count: Count
    """The number of times that the fault altered the traffic."""
    completed_requests: Count
    """The number of requests whose token named the fault and whose client received a complete response."""


class TrialReport(Record, frozen=True, omit_defaults=True):
    """The observations of a node's proxies since its last report. A report may be lost, but is never duplicated."""

    outcomes: tuple[TrialOutcome, ...] = ()
    unused_trial_numbers: tuple[Count, ...] = ()
    """The numbers of the trials whose tokens expired or were replaced before they were attached to a request."""
    endpoints: tuple[NonParticipantCounts, ...] = ()
    proxies: tuple[ProxyObservation, ...] = ()
    injection_counts: tuple[InjectionCounts, ...] = ()
    """The effects of the faults. If a fault appears more than once, its counts must be added."""
    global_fault: FaultIndex | None = None
    """The global fault that has been active on this node without interruption since the last report."""
    oldest_open_trial: Count | None = None
    """The lowest trial number in flight at the entry, or None if that is unknown.

    The leader considers a trial with a lower number lost if its token has expired and no outcome has arrived.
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
        pattern
        for pattern in dict.fromkeys((*single_wildcards, *trailing_wildcards))
        if len(pattern) <= limits.MAX_ENDPOINT_LENGTH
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
