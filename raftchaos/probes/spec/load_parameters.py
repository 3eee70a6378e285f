"""The parameters of a load: the requests that raftchaos sends to a service, and their rate."""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.values import HttpToken, RequestBody
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.probes.catalog.base import Address, FilePath, ProbeHeaders
from raftchaos.probes.catalog.http_requests import (
    Form,
    Login,
    RequestPlan,
    RequestSequence,
    ResponseExpected,
    SequenceRequest,
    SessionSeconds,
    split_origin,
    validate_sequence_base,
)
from raftchaos.probes.spec.write_audit import LoadUrl, WriteAuditSpec

MAX_LOAD_RATE: Final = 1_000.0
"""The maximum number of requests per second of one load. One core can send about twice as many."""
_MAX_REQUEST_TIMEOUT_SECONDS: Final = 60.0


class LoadParameters(SpecModel):
    """Requests that are sent at a constant rate, whether or not the service responds (an open-loop load)."""

    url: Annotated[
        LoadUrl | None,
        "URL of the requests, such as http://shop.example:8080/checkout; HTTP redirects are not followed.",
    ] = None
    address: Annotated[
        Address | None, "HOST:PORT to use instead of a URL; each request only opens and closes a connection."
    ] = None
    requests_per_second: Annotated[
        float,
        Meta(gt=0, le=MAX_LOAD_RATE),
        "Requests per second, in total over all sending nodes, above 0, at most 1000.",
    ]
    method: Annotated[HttpToken, "Method of the requests; default GET."] = "GET"
    headers: Annotated[
        ProbeHeaders | None,
        "Headers of the requests by name. A value may be `{valueFrom: NAME}`, which refers to a secret on the "
        "sending node. Each request also gets an X-Request-ID.",
    ] = None
    body: Annotated[
        RequestBody | None,
        "Body of the requests: text, or data that is sent as JSON. Any value in the data may be `{valueFrom: NAME}`.",
    ] = None
    form: Form = None
    login: Login = None
    sequence: RequestSequence = None
    session_seconds: SessionSeconds = None
    expect: Annotated[
        ResponseExpected | None,
        "The expected response, as in an `http` probe: {status, maxLatencyMs, headers, body}. In all other respects, a "
        "response must resemble those before the first fault. With `audit`, such a response confirms a write.",
    ] = None
    ca_file: Annotated[
        FilePath | None, "File on the sending node with the trusted certificates (PEM), instead of the system's."
    ] = None
    verify: Annotated[bool, "Whether the server's certificate is verified; default true."] = True
    timeout_seconds: Annotated[
        float,
        Meta(gt=0, le=_MAX_REQUEST_TIMEOUT_SECONDS),
        "Request timeout in seconds, from the scheduled send time to the complete response; above 0, at most "
        "60; default 5.",
    ] = 5.0
    audit: Annotated[
        WriteAuditSpec | None,
        "Write audit: each request writes a numbered record, and every confirmed record must still exist after "
        "the faults. Requires `read`, and may set any of {ordered, allow, retries, settleSeconds}.",
    ] = None

    def _single_request(self) -> SequenceRequest:
        _, path = split_origin(self.url or "")
        return SequenceRequest(path=path, method=self.method, form=self.form, body=self.body)

    def _read_requests(self) -> tuple[SequenceRequest, ...]:
        if self.audit is None:
            return ()
        _, path = split_origin(self.audit.read)
        return (*(self.audit.before_read or ()), SequenceRequest(path=path))

    def request_plan(self) -> RequestPlan:
        """Return the requests of this load, which must have a `url`."""
        origin, _ = split_origin(self.url or "")
        return RequestPlan(
            origin=origin,
            headers=self.headers or {},
            login=self.login or (),
            requests=self.sequence or (self._single_request(),),
            session_seconds=self.session_seconds,
            ca_file=self.ca_file,
            verify=self.verify,
            read_requests=self._read_requests(),
        )

    def secret_names(self) -> set[str]:
        """Return the names of the secret files that the requests refer to."""
        return set() if self.url is None else self.request_plan().secret_names()

    def validate(self) -> Violation | None:
        """Return the first conflict between the fields, or None. A conflict's text says what was expected instead."""
        if (self.url is None) == (self.address is None):
            return FieldConflict("either url or address")
        optional_http_fields = (self.body, self.form, self.login, self.sequence, self.session_seconds, self.expect)
        has_http_fields = (
            self.method != "GET" or self.headers or any(field is not None for field in optional_http_fields)
        )
        if self.url is None and has_http_fields:
            return FieldConflict("url together with method, headers or body: without it, no request is sent")
        if self.ca_file is not None and not self.verify:
            return FieldConflict("caFile or verify: false, not both")
        if self.url is None:
            if self.audit is not None:
                return FieldConflict("url together with audit: with `address`, no record is written")
            return None
        if self.sequence is not None and (violation := validate_sequence_base(self._single_request())):
            return violation
        return self.request_plan().validate() or self._validate_audit(self.url)

    def _validate_audit(self, url: str) -> Violation | None:
        if self.audit is None:
            return None
        if self.expect is not None and self.expect.max_latency_ms is not None:
            return FieldConflict(
                "no expect.maxLatencyMs together with audit, because a slow write is confirmed all the same: limit the "
                "latency with a traffic probe"
            )
        plan = self.request_plan()
        templates = [value for value in plan.headers.values() if isinstance(value, str)]
        templates += [template for request in plan.requests for template in request.templates()]
        if violation := self.audit.validate_for(" ".join([url, *templates])):
            return violation
        read_origin, _ = split_origin(self.audit.read)
        if read_origin != plan.origin and (plan.login or plan.secret_names() or self.audit.before_read):
            return FieldConflict("audit.read with the same scheme, host and port as url, where the session is valid")
        return None
