"""The `http` probe, which sends a request and checks the response."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.probes.base import Latency, PolledExpected, ProbeType, Text, TextExpected, WebParameters
from raftchaos.model.schema.base import Validator
from raftchaos.model.schema.values import Globs, HttpToken, RequestBody, StatusPatterns
from raftchaos.model.schema.violations import FieldConflict, InvalidValue, MissingField, Violation


def _validate_json_path(text: str) -> Violation | None:
    from raftchaos.json_paths import validate_json_path  # Deferred, because few documents contain a JSONPath.

    problem = validate_json_path(text)
    return InvalidValue(f"a JSONPath, such as $.status or $.items[0].name ({problem})") if problem else None


class HttpParameters(WebParameters):
    """The request to send. It is not retried."""

    method: Annotated[HttpToken, "Method of the request; default GET."] = "GET"
    body: Annotated[RequestBody | None, "Body of the request: text, or data that is sent as JSON."] = None
    keep_alive: Annotated[
        bool,
        "Whether the connection is kept for the next request, as long-running clients do; default false: each "
        "request has a new one. Some faults hit only new connections, others only old ones.",
    ] = False


class BodyExpected(TextExpected):
    """The expected content of the response body. All given fields must match."""

    json_path: Annotated[
        Annotated[Text, Validator(_validate_json_path)] | None,
        "JSONPath (RFC 9535) that must find something, such as $.status; with `equals`, that value.",
    ] = None
    equals: Annotated[
        str | bool | int | float | None, "The value that jsonPath must find: a text, a number, true or false."
    ] = None

    def validate(self) -> Violation | None:
        if self.equals is not None and self.json_path is None:
            return FieldConflict("jsonPath together with equals, to say where that value is")
        if self.contains is None and self.matches is None and self.json_path is None:
            return MissingField("contains, matches or jsonPath")
        return None


class HttpExpected(PolledExpected):
    """The expected response. All given fields must match."""

    status: Annotated[
        StatusPatterns | None, "Status code of the response, such as 200 or 2xx, or a list; default: any of 2xx."
    ] = None
    below_ms: Annotated[Latency | None, "The whole response arrives in less than this many milliseconds."] = None
    headers: Annotated[
        Annotated[dict[HttpToken, Globs], Meta(max_length=limits.MAX_MATCH_VALUES)] | None,
        "Headers of the response, each with its value or a list of allowed values; * stands for any characters.",
    ] = None
    body: Annotated[
        BodyExpected | None,
        "What the body must contain: {contains, matches, jsonPath, equals}; only the first MiB is read.",
    ] = None


_EXAMPLE: dict[str, Any] = {"parameters": {"url": "http://127.0.0.1:8080/health"}, "expect": {"status": 200}}

PROBE = ProbeType(
    type="http",
    parameters=HttpParameters,
    expect=HttpExpected,
    summary="an HTTP request gets the expected response",
    example=_EXAMPLE,
    found_description="the number at `jsonPath`",
)
