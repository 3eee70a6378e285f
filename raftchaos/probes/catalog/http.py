"""The `http` probe, which sends a request and checks the response."""

from collections.abc import Mapping
from typing import Annotated, Any

from raftchaos.common.schema.values import HttpToken, RequestBody, StatusPatterns
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.probes.catalog.base import EvidenceSource, Latency, PolledExpected, ProbeType, WebParameters
from raftchaos.probes.catalog.http_requests import (
    ExpectedBody,
    ExpectedHeaders,
    Form,
    Login,
    RequestPlan,
    RequestSequence,
    SequenceRequest,
    SessionSeconds,
    split_origin,
    validate_sequence_base,
)


class HttpParameters(WebParameters):
    """The request to send, or a sequence of requests. No request is retried."""

    method: Annotated[HttpToken, "Method of the request; default GET."] = "GET"
    body: Annotated[
        RequestBody | None,
        "Body of the request: text, or data that is sent as JSON. Any value in the data may be `{valueFrom: NAME}`.",
    ] = None
    keep_alive: Annotated[
        bool,
        "Whether the connection is reused for the next request, as long-running clients do; default false. Some "
        "faults affect only new connections, and others only existing ones.",
    ] = False
    alternate: Annotated[
        bool | None,
        "With keepAlive: whether every second check opens a new connection instead; if omitted, false. The kept "
        "connection then outlasts a timeout by up to 20 s, as it does for clients with HTTP/2.",
    ] = None

    form: Form = None
    login: Login = None
    sequence: RequestSequence = None
    session_seconds: SessionSeconds = None

    def _single_request(self) -> SequenceRequest:
        _, path = split_origin(self.url)
        return SequenceRequest(path=path, method=self.method, form=self.form, body=self.body)

    def request_plan(self) -> RequestPlan:
        """Return the requests of this probe."""
        origin, _ = split_origin(self.url)
        return RequestPlan(
            origin=origin,
            headers=self.headers or {},
            login=self.login or (),
            requests=self.sequence or (self._single_request(),),
            session_seconds=self.session_seconds,
            ca_file=self.ca_file,
            verify=self.verify,
            proxy_url=self.proxy_url,
        )

    def secret_names(self) -> set[str]:
        return self.request_plan().secret_names()

    def validate(self) -> Violation | None:
        if self.alternate and not self.keep_alive:
            return FieldConflict("keepAlive: true together with alternate")
        if self.sequence is not None and (violation := validate_sequence_base(self._single_request())):
            return violation
        return self.request_plan().validate() or super().validate()


class HttpExpected(PolledExpected):
    """The expected response. All given fields must match.

    For a sequence, they describe the last response, except that `maxLatencyMs` limits the time of all requests
    together.
    """

    status: Annotated[
        StatusPatterns | None,
        "Expected status code, such as 200 or 2xx, or a list; if omitted, as before the first fault.",
    ] = None
    max_latency_ms: Annotated[Latency | None, "Time limit for receiving the whole response, in milliseconds."] = None
    headers: ExpectedHeaders = None
    body: ExpectedBody = None
    allow_errors: Annotated[
        bool | None,
        "Whether only a timeout or `maxLatencyMs` fails a check, so that the service may "
        "fail as long as it fails fast; if omitted, false.",
    ] = None


def _only_reads(parameters: Mapping[str, Any]) -> bool:
    return parameters["method"] in ("GET", "HEAD") and not parameters.get("sequence")


_EXAMPLE: dict[str, Any] = {"parameters": {"url": "http://127.0.0.1:8080/health"}, "expect": {"status": 200}}

PROBE = ProbeType(
    type="http",
    source=EvidenceSource.REQUEST,
    parameters=HttpParameters,
    expect=HttpExpected,
    summary="an HTTP request gets the expected response",
    example=_EXAMPLE,
    found_description="the number at `jsonPath`",
    only_reads=_only_reads,
)
