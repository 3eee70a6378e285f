"""The `rate_limit` fault: a proxy answers HTTP requests that exceed a rate with status 429."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common.schema.base import Constraint
from raftchaos.common.schema.values import is_client_key
from raftchaos.proxy.spec.fault_parameters import ProxyFaultType, RequestFaultParameters


def _is_rate_limit_scope(text: str) -> bool:
    return text in ("route", "proxy") or is_client_key(text)


class RateLimitParameters(RequestFaultParameters):
    """Limits the rate of HTTP requests with a token bucket. Excess requests get status 429 with Retry-After."""

    requests_per_second: Annotated[
        float, Meta(ge=1e-6, le=1e6), "Sustained number of requests per second that are allowed."
    ]
    burst: Annotated[
        int, Meta(ge=1, le=1_000_000), "Number of requests that are allowed at once after an idle period; default 1."
    ] = 1
    per: Annotated[
        str,
        Constraint(_is_rate_limit_scope, "proxy, route, clientAddress, connection, trace, header:NAME or cookie:NAME"),
        "Which requests share a limit. clientAddress (the default), connection, header:NAME or cookie:NAME: each "
        "client has its own limit; route: each combination of method and path has its own; proxy: all requests share "
        "one.",
    ] = "clientAddress"


FAULT = ProxyFaultType(
    type="rate_limit",
    parameters=RateLimitParameters,
    protocol="http",
    summary="HTTP requests above a rate get a 429 response",
    symptom="overloaded",
    activity_phrase="while its requests were limited",
    example={"requestsPerSecond": 10.0},
    affects_calls_unevenly=True,
    call_delay=None,
    depends_on_request_rate=True,
)
