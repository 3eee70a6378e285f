"""Error responses in the formats of well-known API providers, according to their public documentation as of 2026.

The providers' client libraries use the error types and codes to choose an exception, and to decide whether to retry.
The human-readable message is not imitated: it says that raftchaos injected the error.
"""

import json
from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple

Provider = Literal["anthropic", "gemini", "openai", "s3", "stripe"]
ModelProvider = Literal["anthropic", "gemini", "openai"]
"""The providers that stream their responses as server-sent events."""

_MESSAGE: Final = "raftchaos: this error was injected by an experiment"
_TOO_MANY_REQUESTS: Final = 429
_OVERLOADED_STATUSES: Final[Mapping[ModelProvider, int]] = {"anthropic": 529, "gemini": 503, "openai": 503}

_ERROR_TYPES: Final[Mapping[Provider, Mapping[int, str]]] = {
    "anthropic": {
        400: "invalid_request_error",
        401: "authentication_error",
        402: "billing_error",
        403: "permission_error",
        404: "not_found_error",
        413: "request_too_large",
        429: "rate_limit_error",
        500: "api_error",
        504: "timeout_error",
        529: "overloaded_error",
    },
    "gemini": {
        400: "INVALID_ARGUMENT",
        401: "UNAUTHENTICATED",
        403: "PERMISSION_DENIED",
        404: "NOT_FOUND",
        429: "RESOURCE_EXHAUSTED",
        500: "INTERNAL",
        503: "UNAVAILABLE",
        504: "DEADLINE_EXCEEDED",
    },
    "openai": {400: "invalid_request_error", 429: "requests", 500: "server_error"},
    "s3": {
        400: "InvalidRequest",
        403: "AccessDenied",
        404: "NoSuchKey",
        429: "SlowDown",
        500: "InternalError",
        503: "SlowDown",
    },
    "stripe": {400: "invalid_request_error", 402: "card_error", 500: "api_error"},
}
"""Each provider's error type by HTTP status. The entries for 400 and 500 are the defaults for 4xx and 5xx."""

_ERROR_CODES: Final = {
    ("openai", 401): "invalid_api_key",
    ("openai", 429): "rate_limit_exceeded",
    ("stripe", 402): "card_declined",
    ("stripe", 429): "rate_limit",
}
"""The value of the error's `code` field, by provider and HTTP status."""

_RATE_LIMIT_HEADERS: Final[Mapping[Provider, Mapping[str, str]]] = {
    "anthropic": {"anthropic-ratelimit-requests-limit": "50", "anthropic-ratelimit-requests-remaining": "0"},
    "openai": {"x-ratelimit-limit-requests": "500", "x-ratelimit-remaining-requests": "0"},
    "stripe": {"Stripe-Rate-Limited-Reason": "global-rate"},
}
"""The headers that each provider sends with status 429."""


class ProviderErrorResponse(NamedTuple):
    """The content type, body and headers of an error response."""

    content_type: str
    body: str
    headers: Mapping[str, str]


def provider_error_response(provider: Provider, status: int) -> ProviderErrorResponse:
    """Return the response that a provider sends for an HTTP status, which must be between 400 and 599."""
    error_type = _ERROR_TYPES[provider].get(status) or _ERROR_TYPES[provider][status // 100 * 100]
    if provider == "s3":
        text = f"<Error><Code>{error_type}</Code><Message>{_MESSAGE}</Message><RequestId>raftchaos</RequestId></Error>"
        return ProviderErrorResponse("application/xml", f'<?xml version="1.0" encoding="UTF-8"?>\n{text}', {})
    error = {"type": error_type, "message": _MESSAGE}
    code = _ERROR_CODES.get((provider, status))
    bodies: dict[Provider, Any] = {
        "anthropic": {"type": "error", "error": error, "request_id": "req_raftchaos"},
        "gemini": {"error": {"code": status, "message": _MESSAGE, "status": error_type}},
        "openai": {"error": {**error, "param": None, "code": code}},
        "stripe": {"error": {**error, "code": code} if code else error},
    }
    headers = _RATE_LIMIT_HEADERS.get(provider, {}) if status == _TOO_MANY_REQUESTS else {}
    return ProviderErrorResponse("application/json", json.dumps(bodies[provider]), headers)


def provider_error_event(provider: ModelProvider, status: int | None, path: str, sequence_number: int) -> str:
    """Return the text with which a provider ends a stream of server-sent events that fails after its status 200.

    Args:
        status: The HTTP status that the error would have had before the stream began, or None for an overload.
        path: The path of the request, because the APIs of one provider may differ in their format.
        sequence_number: The number of events that precede the error.
    """
    body = provider_error_response(provider, status or _OVERLOADED_STATUSES[provider]).body
    if provider == "anthropic":
        return f"event: error\ndata: {body}\n\n"
    if provider == "gemini":  # It appends the body of an error response, without the framing of an event.
        return json.dumps(json.loads(body), indent=2) + "\n"
    if "responses" not in path.split("/"):
        return f"data: {body}\n\n"
    # The Responses API nests the error, although its reference shows the fields at the top level
    # (https://github.com/openai/openai-dotnet/issues/881).
    error = json.loads(body)["error"]
    error["code"] = error["code"] or error["type"]
    event = {"type": "error", "sequence_number": sequence_number, "error": error}
    return f"event: error\ndata: {json.dumps(event)}\n\n"
