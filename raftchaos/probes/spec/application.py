"""The `spec` of an Application document: the address, login and requests of the application under test.

Experiments refer to an application, and the client replaces these references before it submits an experiment (see
`raftchaos.experiments.validation.application`). A reference that is still present when an experiment is validated could
therefore not be resolved, and is always an error.
"""

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Constraint, SpecModel, Validator
from raftchaos.common.schema.values import Description, HttpToken, RequestBody, StepName
from raftchaos.common.schema.violations import DuplicateName, FieldConflict, InvalidValue, Violation
from raftchaos.probes.catalog.base import FilePath, ProbeHeaders, Url
from raftchaos.probes.catalog.http import HttpExpected
from raftchaos.probes.catalog.http_requests import (
    Form,
    Login,
    RequestPath,
    RequestPlan,
    RequestSequence,
    SequenceRequest,
    SessionSeconds,
    split_origin,
    validate_sequence_base,
)

EVERY_REQUEST: Final = "*"
"""The `request` of a probe that stands for one probe of each request."""

_NOT_THE_WILDCARD: Final = Constraint(lambda name: name != EVERY_REQUEST, f"a name other than {EVERY_REQUEST}")
_UNRESOLVED_APPLICATION: Final = InvalidValue(
    "probes and loads that are written out: only `raftchaos run` and `raftchaos validate` read an application's file"
)
_UNRESOLVED_REQUEST: Final = InvalidValue(
    "a url instead, or an application from `spec.application` or `raftchaos run --application`"
)

ApplicationReference = Annotated[str | None, Validator(lambda _: _UNRESOLVED_APPLICATION)]
"""The type of an experiment's `application`."""
RequestReference = Annotated[str | None, Validator(lambda _: _UNRESOLVED_REQUEST)]
"""The type of the `request` of a probe or load."""


class ApplicationRequest(SpecModel):
    """Something that users do with the application: either a single request or a sequence."""

    name: Annotated[
        StepName,
        _NOT_THE_WILDCARD,
        "Name by which probes and loads refer to the request, and which reports show.",
    ]
    path: Annotated[RequestPath | None, "Path and query of a single request, such as /api/cart."] = None
    method: Annotated[HttpToken, "Method of a single request; default GET."] = "GET"
    headers: Annotated[ProbeHeaders | None, "Headers in addition to those of the application."] = None
    form: Form = None
    body: Annotated[
        RequestBody | None,
        "Body of a single request: text, or data that is sent as JSON. Any value in the data may be "
        "`{valueFrom: NAME}`.",
    ] = None
    sequence: RequestSequence = None
    expect: Annotated[HttpExpected | None, "The expected response, as in an `http` probe."] = None

    def single_request(self) -> SequenceRequest:
        """Return the request that the fields beside `sequence` describe."""
        return SequenceRequest(path=self.path or "/", method=self.method, form=self.form, body=self.body)

    def validate(self) -> Violation | None:
        if (self.path is None) == (self.sequence is None):
            return FieldConflict("either path or sequence")
        if self.path is not None and not self.path.startswith("/"):
            return InvalidValue("a path that starts with /")
        return None if self.sequence is None else validate_sequence_base(self.single_request())


def _is_origin(url: str) -> bool:
    _, path = split_origin(url)
    return path in ("", "/")


class ApplicationSpec(SpecModel):
    """The address of an application, its login, and the requests by which experiments judge it."""

    description: Annotated[Description, "Free text that describes the application."] = ""
    base_url: Annotated[
        Url,
        Constraint(_is_origin, "a URL without a path, such as http://127.0.0.1:3000"),
        "Scheme, host and port of all requests, such as http://127.0.0.1:3000.",
    ]
    headers: Annotated[
        ProbeHeaders | None,
        "Headers of all requests, by name. A value may be `{valueFrom: NAME}`, or contain a value that the login "
        "captured, as in `Bearer ${token}`.",
    ] = None
    login: Login = None
    session_seconds: SessionSeconds = None
    ca_file: Annotated[
        FilePath | None, "PEM file on the sending node with the CA certificates to trust instead of the system's."
    ] = None
    verify: Annotated[bool, "Whether the server's certificate is verified; default true."] = True
    requests: Annotated[
        list[ApplicationRequest],
        Meta(min_length=1, max_length=limits.MAX_PROBES),
        "The requests. Together they should use all dependencies of the application.",
    ]

    def validate(self) -> Violation | None:
        if len({request.name for request in self.requests}) < len(self.requests):
            return DuplicateName("a unique name for each request")
        if self.ca_file is not None and not self.verify:
            return FieldConflict("caFile or verify: false, not both")
        violations = (self.request_plan(request).validate() for request in self.requests)
        return next(filter(None, violations), None)

    def request_plan(self, request: ApplicationRequest) -> RequestPlan:
        """Return everything that determines how one of the application's requests is sent."""
        return RequestPlan(
            origin=self.base_url.rstrip("/"),
            headers={**(self.headers or {}), **(request.headers or {})},
            login=self.login or (),
            requests=request.sequence or (request.single_request(),),
            session_seconds=self.session_seconds,
            ca_file=self.ca_file,
            verify=self.verify,
        )
