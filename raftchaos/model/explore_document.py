"""The `explore` section of an experiment, which describes an automatic search for weak spots."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.part import ONCE, Checked, Expected, Part
from raftchaos.model.steps import ScenarioFault
from raftchaos.model.values import Name, ProxyName, Token
from raftchaos.model.violations import InvalidValue, Violation

_KINDS: Final = 16
_KNOWN: Final = 200
_ERROR_TEXTS: Final = 16
_OF_HTTP: Final = ("authorization", "connection", "content-length", "cookie", "host", "transfer-encoding", "upgrade")

_Proxies = Annotated[list[ProxyName], Meta(max_length=limits.EXPLORE_PROXIES), ONCE]
_WeakSpot = Annotated[
    list[Annotated[str, Meta(max_length=256)]],
    Meta(min_length=1, max_length=limits.EXPLORE_AT_ONCE),
    Expected("a list of 1 to 3 faults for each weak spot: [[a.down, b.down]] is one, [[a.down], [b.down]] are two"),
]


def _no_identity(header: str) -> Violation | None:
    """Check that a trial token can be appended to this header."""
    if header.lower() == "traceparent":
        return InvalidValue(
            "tracestate, which W3C Trace Context passes on with it: traceparent cannot hold another member"
        )
    if header.lower() in _OF_HTTP:
        return InvalidValue("a header that may get one more member, such as baggage")
    return None


class DrawnFault(ScenarioFault):
    """A kind of fault that an exploration tries at its proxies."""

    name: Annotated[Name, "What findings call it, such as `down`; unique in the search."]
    proxies: Annotated[_Proxies, "The proxies of the search at which it is tried; if omitted, all of them."] = []


DEFAULT_FAULTS: Final = (
    DrawnFault(name="down", type="http_error", parameters={"statusCode": 503}),
    DrawnFault(name="slow", type="latency", parameters={"latencyMs": 3000}),
)


class Explore(Part):
    """A search for the smallest sets of faults that break a service. Each participating request gets its own faults."""

    entry: Annotated[
        ProxyName,
        "The proxy in front of the service. It selects the requests that take part, and sees whether they were served.",
    ]
    proxies: Annotated[
        _Proxies, Meta(min_length=1), "The proxies in front of what the service depends on; these get the faults."
    ]
    faults: Annotated[
        list[DrawnFault],
        Meta(min_length=1, max_length=_KINDS),
        "What is tried at each proxy, each {name, type, parameters}; if omitted, `down` (http_error with status "
        "503) and `slow` (latency of 3000 ms).",
    ] = []
    at_once: Annotated[
        int, Meta(ge=1, le=limits.EXPLORE_AT_ONCE), "How many faults a weak spot may need, 1 to 3; default 2."
    ] = 2
    identity: Annotated[
        Token,
        Checked(_no_identity),
        "The header that services copy into their own requests; default baggage. `none`: they pass nothing on, and all "
        "requests get one set of faults after another.",
    ] = "baggage"
    duration_seconds: Annotated[
        Annotated[float, Meta(ge=1, le=3600)] | None,
        "With `identity: none`: how long each set is active, unless the steady state breaks earlier; in seconds, "
        "1 to 3600; if omitted, 20. A quarter of that passes before each.",
    ] = None
    everybody: Annotated[
        _Proxies,
        "Those of `proxies` whose requests carry no such header, such as Redis or SQL. Their faults affect all "
        "requests, one set at a time, and reset_peer replaces http_error there.",
    ] = []
    known: Annotated[
        list[_WeakSpot],
        Meta(max_length=_KNOWN),
        "Accepted weak spots, each a list of PROXY.FAULT, as `[[payments.down]]`. They are not tried, and do not "
        "fail the task.",
    ] = []
    error_texts: Annotated[
        list[Annotated[str, Meta(min_length=1, max_length=limits.MATCH_TEXT)]],
        Meta(max_length=_ERROR_TEXTS),
        "A response of the entry has failed if its beginning, or the address of a redirect, has one of these texts.",
    ] = []
    look_only: Annotated[
        bool,
        "Whether it only checks, without injecting faults, which proxies the header reaches and which of them one "
        "request uses together; default false. Probes, assertions and hooks are left out then.",
    ] = False
