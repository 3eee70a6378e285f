"""The `traffic` probe, which evaluates existing requests instead of sending its own.

It evaluates either the requests that the proxies relay or the requests of a load, which is declared in `spec.load`
independently of any probe.
"""

from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.violations import FieldConflict, MissingField, Violation
from raftchaos.probes.catalog.base import EvidenceSource, Latency, ProbeType, SampleKind, Share

_Endpoint = Annotated[str, Meta(min_length=1, max_length=limits.MAX_EVENT_NAME_LENGTH)]


class TrafficParameters(SpecModel):
    """The requests to evaluate, combined across all nodes."""

    proxy: Annotated[
        Annotated[str, Meta(min_length=1, max_length=limits.MAX_PROXY_NAME_LENGTH)] | None,
        "Evaluates only traffic through the proxies with this name; if omitted, all proxies, including those with "
        "faults.",
    ] = None
    endpoint: Annotated[
        _Endpoint | None,
        "Evaluates only requests to this endpoint, named as in `raftchaos analytics`; if omitted, all endpoints.",
    ] = None
    load: Annotated[
        _Endpoint | None,
        "Evaluates only the requests of this load (`spec.load`), as measured by their sender. Requests that do not "
        "pass through a proxy are included.",
    ] = None

    def validate(self) -> Violation | None:
        selectors = [selector for selector in (self.proxy, self.endpoint, self.load) if selector is not None]
        return FieldConflict("only one of proxy, endpoint and load") if len(selectors) > 1 else None


class LatencyExpected(SpecModel):
    """A latency expectation: the share of requests that must get a response within a time limit."""

    max_latency_ms: Annotated[Latency, "Time limit for receiving the whole response, in milliseconds."]
    quantile: Annotated[
        Share, "Share of the requests that must meet the time limit, above 0 and below 1; default 0.95."
    ] = 0.95


class TrafficExpected(SpecModel):
    """The expectations that the traffic must meet. At least one is required."""

    max_error_rate: Annotated[
        Share | None,
        "Maximum share of the requests that may fail, above 0 and below 1, such as 0.01. Each request is counted "
        "once, when it ends. At a proxy, a status of 500 or above is a failure, and so are 3xx and 4xx statuses "
        "beyond their share before the first fault. For a load, a "
        "response fails if it misses the load's `expect` or differs from the baseline. Redis, PostgreSQL and MySQL "
        "errors that mean the server cannot serve requests, such as READONLY, are failures too. One burst of failures "
        "of up to `maxOutageSeconds` is not counted.",
    ] = None
    latency: Annotated[LatencyExpected | None, "Latency expectation: {maxLatencyMs, quantile}."] = None
    min_requests_per_second: Annotated[
        Annotated[float, Meta(gt=0, le=1e9)] | None,
        "The number of successful requests per second must exceed this value.",
    ] = None

    def validate(self) -> Violation | None:
        expectations = (self.max_error_rate, self.latency, self.min_requests_per_second)
        if all(expectation is None for expectation in expectations):
            return MissingField("at least one expectation, such as maxErrorRate: 0.01")
        return None


PROBE = ProbeType(
    type="traffic",
    source=EvidenceSource.OWN_MEASUREMENTS,
    parameters=TrafficParameters,
    expect=TrafficExpected,
    summary="the traffic through the proxies meets expectations for errors, latency or throughput",
    example={"expect": {"maxErrorRate": 0.01}},
    samples=SampleKind.TRAFFIC,
)
