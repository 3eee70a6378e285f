"""The `explore` section of an experiment, which describes an automatic search for weak spots.

A *weak spot* is a minimal set of faults that breaks a service. The search is also called an *exploration*.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.schema.base import UNIQUE_ITEMS, ErrorMessage, SpecModel, Validator
from raftchaos.model.schema.values import HttpToken, Name, ProxyName
from raftchaos.model.schema.violations import InvalidValue, Violation
from raftchaos.model.spec.steps import ScenarioFault

_MAX_FAULT_KINDS: Final = 16
_MAX_KNOWN_WEAK_SPOTS: Final = 200
_MAX_ERROR_TEXTS: Final = 16
_RESERVED_HEADERS: Final = (
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "host",
    "transfer-encoding",
    "upgrade",
)
"""The headers to which no value can be appended, and which therefore cannot serve as the `identity` header."""

_Proxies = Annotated[list[ProxyName], Meta(max_length=limits.MAX_EXPLORE_PROXIES), UNIQUE_ITEMS]
_WeakSpot = Annotated[
    list[Annotated[str, Meta(max_length=256)]],
    Meta(min_length=1, max_length=limits.MAX_WEAK_SPOT_FAULTS),
    ErrorMessage(
        "a list of 1 to 3 faults for each weak spot: [[a.down, b.down]] is one weak spot, [[a.down], [b.down]] are two"
    ),
]


def _validate_identity_header(header: str) -> Violation | None:
    """Check that raftchaos can append a token to this header. The token tells proxies which faults a request gets."""
    if header.lower() == "none":
        return InvalidValue("the name of a header; if the services propagate none, use `raftchaos scan` instead")
    if header.lower() == "traceparent":
        return InvalidValue(
            "tracestate, which is propagated along with traceparent; no value can be appended to traceparent"
        )
    if header.lower() in _RESERVED_HEADERS:
        return InvalidValue("a header to which a value can be appended, such as baggage")
    return None


class ExploreFault(ScenarioFault):
    """A kind of fault that an exploration tries at its proxies."""

    name: Annotated[Name, "Name of the fault in findings, such as `down`; unique within the search."]
    proxies: Annotated[_Proxies, "The proxies at which this fault is tried; if omitted, all of `explore.proxies`."] = []


DEFAULT_FAULTS: Final = (
    ExploreFault(name="down", type="http_error", parameters={"statusCode": 503}),
    ExploreFault(name="slow", type="latency", parameters={"latencyMs": 3000}),
)


class Explore(SpecModel):
    """A search for the smallest sets of faults that break a service. Each participating request gets its own faults."""

    entry: Annotated[
        ProxyName,
        "The proxy in front of the service. It selects the requests that take part, and sees whether they were served.",
    ]
    proxies: Annotated[
        _Proxies, Meta(min_length=1), "The proxies in front of the service's dependencies, where faults are injected."
    ]
    faults: Annotated[
        list[ExploreFault],
        Meta(min_length=1, max_length=_MAX_FAULT_KINDS),
        "The faults to try at each proxy, as {name, type, parameters}; if omitted, `down` (http_error with status "
        "503) and `slow` (latency of 3000 ms).",
    ] = []
    at_once: Annotated[
        int, Meta(ge=1, le=limits.MAX_WEAK_SPOT_FAULTS), "Maximum number of faults in a weak spot, 1 to 3; default 2."
    ] = 2
    identity: Annotated[
        HttpToken,
        Validator(_validate_identity_header),
        "The header that services copy into their own requests; default baggage. If they propagate no header, "
        "use `raftchaos scan` instead.",
    ] = "baggage"
    everybody: Annotated[
        _Proxies,
        "The members of `proxies` whose requests cannot carry the `identity` header, such as Redis or SQL. "
        "Their faults affect all "
        "requests, one set at a time, and reset_peer replaces http_error there.",
    ] = []
    known: Annotated[
        list[_WeakSpot],
        Meta(max_length=_MAX_KNOWN_WEAK_SPOTS),
        "Accepted weak spots, each a list of PROXY.FAULT, as `[[payments.down]]`. They are not tried, and do not "
        "fail the task.",
    ] = []
    error_texts: Annotated[
        list[Annotated[str, Meta(min_length=1, max_length=limits.MAX_MATCH_LENGTH)]],
        Meta(max_length=_MAX_ERROR_TEXTS),
        "A response at the entry proxy counts as failed if its beginning or its redirect URL contains one of "
        "these strings.",
    ] = []
    look_only: Annotated[
        bool,
        "Dry run: inject no faults, and only report which proxies the header reaches and which of them a single "
        "request uses together; default false. A dry run skips probes, assertions and hooks.",
    ] = False
