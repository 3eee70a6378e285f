"""Recognizes the steps of a program in each of its runs, although paths contain new IDs and the order may vary.

A step is a pattern of requests together with a count, such as the second `POST /carts/*/items`. The patterns come from
two runs: what differs between them is a value. Nothing here performs I/O.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftchaos.probes.catalog.http_requests import SequenceRequest
from raftchaos.proxy.protocols.http_calls import http_call_name
from raftchaos.scan.inputs.declared_requests import public_query
from raftchaos.scan.inputs.remote_calls import remote_call
from raftchaos.scan.model.names import object_of

_ANY_VALUE: Final = "*"


class RequestPattern(NamedTuple):
    """A request without its values."""

    method: str
    segments: tuple[str, ...]
    """The segments of the path, with `*` for each one that is a value."""
    selectors: frozenset[str]
    """The fields of the query, which may select the handler too."""
    call: str | None
    """The method of JSON-RPC or the operation of GraphQL. Requests that differ in it are never the same step."""

    @classmethod
    def of(cls, request: SequenceRequest) -> RequestPattern:
        """Return the pattern of a request, as far as a single one shows it."""
        path = object_of(http_call_name(request.method, request.path.partition("?")[0]))
        call = remote_call(request)
        return cls(
            request.method,
            tuple(path.split("/")),
            frozenset(public_query(request)),
            None if call is None else call.name,
        )

    def __str__(self) -> str:
        return self.name(())

    def name(self, selectors: Iterable[str]) -> str:
        """Return a name such as `POST /api?v (Pay)`, with only these selectors."""
        query = "&".join(sorted(selectors))
        address = f"{self.method} {'/'.join(self.segments)}{'?' if query else ''}{query}"
        return address if self.call is None else f"{address} ({self.call})"

    @property
    def specificity(self) -> int:
        """The number of segments and selectors that a request must have."""
        return len(self.segments) - self.segments.count(_ANY_VALUE) + len(self.selectors)

    def is_comparable(self, other: RequestPattern) -> bool:
        return (self.method, len(self.segments), self.call) == (other.method, len(other.segments), other.call)

    def merged_with(self, other: RequestPattern) -> RequestPattern:
        """Return the most specific pattern that includes this one and a comparable one."""
        pairs = zip(self.segments, other.segments, strict=True)
        segments = tuple(own if own == others else _ANY_VALUE for own, others in pairs)
        return RequestPattern(self.method, segments, self.selectors & other.selectors, self.call)

    def includes(self, other: RequestPattern) -> bool:
        return self.is_comparable(other) and self.merged_with(other) == self


StepKey = tuple[RequestPattern, int]
"""A pattern, and the number of requests with that pattern that a run has sent up to and including the step."""


def common_patterns(first_run: Sequence[RequestPattern], second_run: Sequence[RequestPattern]) -> list[RequestPattern]:
    """Return the patterns of the requests that two runs share.

    A request that only one run has is paired with the most similar one that only the other has. That reveals the IDs
    that look like words, such as the slug of a project.
    """
    patterns = [request for request in second_run if request in first_run]
    unpaired = [request for request in first_run if request not in second_run]
    for request in (request for request in second_run if request not in first_run):
        candidates = [other for other in unpaired if other.is_comparable(request)]
        if candidates:
            partner = max(candidates, key=lambda other: other.merged_with(request).specificity)
            unpaired.remove(partner)
            patterns.append(partner.merged_with(request))
    return list(dict.fromkeys(patterns))


class StepCounter:
    """Assigns the requests of one run to steps."""

    def __init__(self, patterns: Iterable[RequestPattern]) -> None:
        self._patterns = sorted(patterns, key=lambda pattern: -pattern.specificity)
        self._counts: Counter[RequestPattern] = Counter()

    def count(self, request: RequestPattern) -> StepKey | None:
        """Return the key of the next request, or None if no pattern includes it."""
        pattern = next((pattern for pattern in self._patterns if pattern.includes(request)), None)
        if pattern is None:
            return None
        self._counts[pattern] += 1
        return pattern, self._counts[pattern]


def display_name(pattern: RequestPattern, patterns: Iterable[RequestPattern]) -> str:
    """Return the name of a pattern, with the selectors that tell it from others of the same name."""
    namesakes = [other.selectors for other in patterns if str(other) == str(pattern)]
    return pattern.name(pattern.selectors - pattern.selectors.intersection(*namesakes))
