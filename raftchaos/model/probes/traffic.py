"""The `traffic` probe, which evaluates the requests that the proxies relay. It sends none of its own."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.probes.base import Latency, ProbeType, Share
from raftchaos.model.schema.base import SpecModel
from raftchaos.model.schema.violations import FieldConflict, MissingField, Violation

_Endpoint = Annotated[str, Meta(min_length=1, max_length=limits.MAX_EVENT_NAME_LENGTH)]


class TrafficParameters(SpecModel):
    """The requests to evaluate, combined across all nodes."""

    proxy: Annotated[
        Annotated[str, Meta(min_length=1, max_length=limits.MAX_PROXY_NAME_LENGTH)] | None,
        "Only what comes through the proxies of this name; if omitted, through all, also those with faults.",
    ] = None
    endpoint: Annotated[
        _Endpoint | None, "Only requests of this endpoint, as `raftchaos analytics` names it; if omitted, all."
    ] = None
    load: Annotated[
        _Endpoint | None,
        "Only the requests of this load (`spec.load`), as it sees them, also those that go through no proxy.",
    ] = None

    def validate(self) -> Violation | None:
        selectors = [selector for selector in (self.proxy, self.endpoint, self.load) if selector is not None]
        return FieldConflict("only one of proxy, endpoint and load") if len(selectors) > 1 else None


class LatencyObjective(SpecModel):
    """A latency objective: the share of requests that must be answered within a time limit."""

    below_ms: Annotated[Latency, "Milliseconds in which they get their whole response."]
    for_share: Annotated[Share, "Share of the requests that must be so fast, above 0 and below 1; default 0.95."] = 0.95


class TrafficExpected(SpecModel):
    """The objectives that the traffic must meet. At least one is required."""

    error_share_below: Annotated[
        Share | None,
        "At most this share of the requests fails, above 0 and below 1, such as 0.01. A request counts once, when "
        "it ends. A status of 500 or above is a failure (for a load, 400 or above), so 404 and 429 through a "
        "proxy are not failures. An error with which Redis, PostgreSQL or MySQL say that they cannot serve, such "
        "as READONLY, is a failure. One burst of `hiccupSeconds` does not count.",
    ] = None
    latency: Annotated[LatencyObjective | None, "Latency objective: {belowMs, forShare}."] = None
    requests_per_second_above: Annotated[
        Annotated[float, Meta(gt=0, le=1e9)] | None, "More than this many requests per second succeed."
    ] = None

    def validate(self) -> Violation | None:
        objectives = (self.error_share_below, self.latency, self.requests_per_second_above)
        if all(objective is None for objective in objectives):
            return MissingField("at least one expectation, as errorShareBelow: 0.01")
        return None


PROBE = ProbeType(
    type="traffic",
    parameters=TrafficParameters,
    expect=TrafficExpected,
    summary="what the peers' proxies relay: share of errors, latency, requests per second",
    example={"expect": {"errorShareBelow": 0.01}},
)
