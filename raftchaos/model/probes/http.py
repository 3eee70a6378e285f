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
        "Whether the connection is reused for the next request, as long-running clients do; default false. Some "
        "faults affect only new connections, and others only existing ones.",
    ] = False


class BodyExpected(TextExpected):
    """The expected content of the response body. All given fields must match."""

    json_path: Annotated[
        Annotated[Text, Validator(_validate_json_path)] | None,
        "JSONPath (RFC 9535) that must select a value, such as $.status. If `equals` is set, the value must equal it.",
    ] = None
    equals: Annotated[
        str | bool | int | float | None, "Expected value at jsonPath: a string, a number, true or false."
    ] = None

    def validate(self) -> Violation | None:
        if self.equals is not None and self.json_path is None:
            return FieldConflict("jsonPath together with equals, to select the value to compare")
        if self.contains is None and self.matches is None and self.json_path is None:
            return MissingField("contains, matches or jsonPath")
        return None


class HttpExpected(PolledExpected):
    """The expected response. All given fields must match."""

    status: Annotated[
        StatusPatterns | None, "Expected status code, such as 200 or 2xx, or a list; default: any 2xx status."
    ] = None
    below_ms: Annotated[Latency | None, "Time limit for receiving the whole response, in milliseconds."] = None
    headers: Annotated[
        Annotated[dict[HttpToken, Globs], Meta(max_length=limits.MAX_MATCH_VALUES)] | None,
        "Expected response headers, each with its value or a list of allowed values; * matches any characters.",
    ] = None
    body: Annotated[
        BodyExpected | None,
        "Expected content of the body: {contains, matches, jsonPath, equals}. Only the first MiB is read.",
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
