"""The `http_error` fault: a proxy answers HTTP requests with an error instead of forwarding them."""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from msgspec import Meta

from raftchaos.common.schema.secrets import SECRET
from raftchaos.common.schema.values import Body, ClientKeySpec, HeaderValue, HttpToken, Milliseconds
from raftchaos.common.schema.violations import ExclusiveFields, FieldConflict, Violation
from raftchaos.proxy.spec.fault_parameters import ProxyFaultType, RequestFaultParameters
from raftchaos.proxy.spec.provider_errors import Provider

_MAX_STATUS_CODES: Final = 20
_MAX_HEADERS: Final = 32

DEFAULT_STATUS_CODE = 503
StatusCode = Annotated[int, Meta(ge=400, le=599)]
Count = Annotated[int, Meta(ge=1, le=1_000_000)]


class HttpErrorParameters(RequestFaultParameters):
    """Responds to HTTP requests with a client error (4xx) or a server error (5xx).

    The service never sees these requests. To change the service's own responses, use `http_modify`.
    """

    status_code: Annotated[
        StatusCode | None, "Status code of the responses, 400 to 599; default 503, unless statusCodes is given."
    ] = None
    status_codes: Annotated[
        Annotated[list[StatusCode], Meta(min_length=1, max_length=_MAX_STATUS_CODES)] | None,
        "Status codes, each 400 to 599; one is chosen at random for each response.",
    ] = None
    provider: Annotated[
        Provider | None,
        "The API provider whose errors are imitated, so that its client library recognizes them: anthropic, gemini, "
        "openai, s3 or stripe. The body, content type and headers match what the provider sends for the status (as of "
        "2026).",
    ] = None
    body: Annotated[
        Body | None,
        "Body of the responses: text, or data that is sent as JSON; if omitted, a line that names raftchaos.",
    ] = None
    content_type: Annotated[
        HeaderValue | None,
        "Content type of the body; if omitted, application/json for structured data and text/plain for text.",
    ] = None
    headers: Annotated[
        Annotated[dict[HttpToken, Annotated[HeaderValue, SECRET]], Meta(min_length=1, max_length=_MAX_HEADERS)] | None,
        "Headers of the responses, by name, such as Retry-After.",
    ] = None
    delay_ms: Annotated[
        Milliseconds,
        "Delay before the response, in milliseconds, 0 to 600000; default 0. A real gateway typically returns 504 "
        "after about 30000 ms.",
    ] = 0.0
    pattern: Annotated[
        Literal["random", "burst", "sequential"],
        "Which requests fail. random (the default): each request fails with the given probability; burst: with that "
        "probability, a request starts a burst of consecutiveErrors errors; sequential: the first "
        "consecutiveErrors requests of "
        "each client fail, and later ones pass.",
    ] = "random"
    consecutive_errors: Annotated[
        Count, "Number of consecutive errors when `pattern` is burst or sequential; default 3."
    ] = 3
    consecutive_passes: Annotated[
        Count | None,
        "Number of requests that pass before the errors begin again when `pattern` is sequential; if omitted, the "
        "errors do not repeat.",
    ] = None
    per: Annotated[
        ClientKeySpec,
        "How clients are identified when `pattern` is sequential: clientAddress (the default), connection, "
        "header:NAME or cookie:NAME.",
    ] = "clientAddress"

    @classmethod
    def normalize(cls, given: Mapping[str, Any]) -> Mapping[str, Any]:
        """Fill in the default status code if none is given, and the JSON content type for a dict or list body."""
        if given.get("statusCode") is None and given.get("statusCodes") is None:
            given = {**given, "statusCode": DEFAULT_STATUS_CODE}
        if isinstance(given.get("body"), dict | list):
            return {"contentType": "application/json", **given}
        return given

    def validate(self) -> Violation | None:
        if self.status_code is not None and self.status_codes is not None:
            return ExclusiveFields(("statusCode", "statusCodes"))
        if self.provider is not None and (self.body is not None or self.content_type is not None):
            return FieldConflict("either provider or a custom body and contentType, not both")
        if self.consecutive_passes is not None and self.pattern != "sequential":
            return FieldConflict("consecutivePasses only with pattern: sequential")
        return None

    @classmethod
    def merge(cls, defaults: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
        """Return `defaults` updated with `overrides`.

        `statusCode` and `statusCodes` are mutually exclusive. If `overrides` sets either, both are dropped from
        `defaults`.
        """
        status_fields = {"statusCode", "statusCodes"}
        if status_fields & overrides.keys():
            defaults = {key: value for key, value in defaults.items() if key not in status_fields}
        return {**defaults, **overrides}

    def possible_status_codes(self) -> list[int]:
        """Return all status codes that a response may have."""
        return list(self.status_codes) if self.status_codes else [self.status_code or DEFAULT_STATUS_CODE]


FAULT = ProxyFaultType(
    type="http_error",
    parameters=HttpErrorParameters,
    protocol="http",
    summary="HTTP requests through a proxy get an error instead of the service's response",
    symptom="wrong",
    activity_phrase="while it responded with errors",
    example={"statusCode": 503, "probability": 0.2},
    affects_calls_unevenly=False,
    call_delay=None,
)
