"""The HTTP requests of a probe or load: a single request or a *sequence*, and an optional *login* that precedes them.

A request can *capture* a value from its response, and later requests insert that value with a *placeholder* such as
`${token}`. A *secret* is a file on the peer that sends the request, and `{valueFrom: NAME}` refers to it (see
`raftchaos.probes.runtime.secret_files`). The placeholders `${unique}` and `${uuid}` get generated values.

Probes and loads declare these fields in their own classes. Both convert them to a `RequestPlan`, which holds the rules
that involve several fields, and which `raftchaos.probes.http.session` executes.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Constraint, ErrorMessage, SpecModel, Validator
from raftchaos.common.schema.secrets import SECRET_OR_NAME, SECRET_URL
from raftchaos.common.schema.values import Globs, HttpToken, RequestBody, StatusPatterns
from raftchaos.common.schema.violations import FieldConflict, InvalidValue, MissingField, Violation
from raftchaos.probes.catalog.base import (
    SECRET_NAME,
    Latency,
    ProbeHeaders,
    Regex,
    SecretReference,
    Text,
    TextExpected,
    validate_secret_transport,
)
lazy from raftchaos.common.schema.json_paths import validate_json_path

_CAPTURE_NAME: Final = r"[A-Za-z_][A-Za-z0-9_]{0,62}"
PLACEHOLDER: Final = re.compile(rf"\$\{{({_CAPTURE_NAME})\}}")
"""The pattern of a placeholder. Its group is the name of the captured value."""
UNIQUE_NAME: Final = "unique"
"""The name of the placeholder for a short word that is new in each pass through the requests."""
UUID_NAME: Final = "uuid"
"""The name of the placeholder for a UUID that is new in each pass through the requests."""
SECRET_KEY: Final = "valueFrom"
"""The key of an object in a JSON body that stands for a secret."""
FIELDS_WITH_SECRETS: Final = ("headers", "form", "body", "login", "sequence", "audit")
"""The fields of a probe or load in which `{valueFrom: NAME}` may occur."""
_ORIGIN: Final = re.compile(r"[^/]*//[^/?#]*")


def _validate_json_path(text: str) -> Violation | None:
    problem = validate_json_path(text)
    return InvalidValue(f"a JSONPath, such as $.status or $.items[0].name ({problem})") if problem else None


JsonPath = Annotated[Text, Validator(_validate_json_path)]


class BodyExpected(TextExpected):
    """The expected content of the response body. All given fields must match."""

    json_path: Annotated[
        JsonPath | None,
        "JSONPath (RFC 9535) that must select a value, such as $.status. If `equals` is set, the value must equal it.",
    ] = None
    equals: Annotated[
        str | bool | int | float | None, "Expected value at jsonPath: a string, a number, true or false."
    ] = None
    complete: Annotated[
        bool,
        "Whether the baseline must show that no part of a response is missing; default false. It can if the responses "
        "before the first fault were streams with a final event, or always the same plain text. Otherwise the verdict "
        "is inconclusive.",
    ] = False

    def validate(self) -> Violation | None:
        if self.equals is not None and self.json_path is None:
            return FieldConflict("jsonPath together with equals, to select the value to compare")
        if self.contains is None and self.matches is None and self.json_path is None and not self.complete:
            return MissingField("contains, matches or jsonPath")
        return None


ExpectedHeaders = Annotated[
    Annotated[dict[HttpToken, Globs], Meta(max_length=limits.MAX_MATCH_VALUES)] | None,
    "Expected response headers, each with its value or a list of allowed values; * matches any characters.",
]
ExpectedBody = Annotated[
    BodyExpected | None,
    "Expected content of the body: {contains, matches, jsonPath, equals}. Only the first MiB is read.",
]


class ResponseExpected(SpecModel):
    """The expected response to one request. All given fields must match."""

    status: Annotated[StatusPatterns | None, "Expected status code, such as 200 or 2xx, or a list."] = None
    max_latency_ms: Annotated[Latency | None, "Time limit for receiving the whole response, in milliseconds."] = None
    headers: ExpectedHeaders = None
    body: ExpectedBody = None


class Capture(SpecModel):
    """The place in a response from which a value is taken. Set one field, or `header` and `regex`."""

    header: Annotated[HttpToken | None, "Name of a response header."] = None
    json_path: Annotated[JsonPath | None, "JSONPath (RFC 9535) of a string or number in the body."] = None
    form_field: Annotated[Text | None, "Name of an `input` or `meta` element in the HTML of the body."] = None
    cookie: Annotated[HttpToken | None, "Name of a cookie that this response or an earlier one has set."] = None
    regex: Annotated[
        Regex | None,
        "Regular expression (RE2) for the body or `header`. The value is its first group, or else the whole match.",
    ] = None

    def validate(self) -> Violation | None:
        if len(self.to_document()) != 1 and set(self.to_document()) != {"header", "regex"}:
            return FieldConflict("exactly one of header, jsonPath, formField, cookie and regex")
        return None


def _is_request_path(text: str) -> bool:
    if PLACEHOLDER.fullmatch(text):
        return True
    return text.startswith("/") and text.isprintable() and " " not in text


RequestPath = Annotated[
    str,
    Meta(max_length=limits.MAX_PROBE_TEXT_LENGTH),
    Constraint(_is_request_path, "a path that starts with /, such as /api/cart?id=${cart}"),
    SECRET_URL,
]

FormFields = Annotated[
    dict[
        Text,
        Annotated[
            Annotated[str, Meta(max_length=limits.MAX_PROBE_TEXT_LENGTH)] | SecretReference,
            ErrorMessage("text, or {valueFrom: NAME}"),
            SECRET_OR_NAME,
        ],
    ],
    Meta(max_length=limits.MAX_MATCH_VALUES),
]
Form = Annotated[
    FormFields | None,
    "Fields of an HTML form, which are sent URL-encoded instead of `body`. A value may be `{valueFrom: NAME}`.",
]

CaptureName = Annotated[
    str, Constraint(re.compile(_CAPTURE_NAME).fullmatch, "a name of letters, digits and underscores")
]


def parse_json_body(body: str | None) -> dict[str, Any] | list[Any] | None:
    """Return the JSON object or array that a request's body holds, or None if the body is any other text."""
    try:
        document = json.loads(body or "")
    except ValueError, RecursionError:
        return None
    return document if isinstance(document, dict | list) else None


def _secret_objects(document: Any) -> Iterator[dict[str, Any]]:
    """Yield the objects in a JSON document that have the key `valueFrom`."""
    unvisited = [document]
    while unvisited:
        value = unvisited.pop()
        if isinstance(value, dict) and SECRET_KEY in value:
            yield value
        elif isinstance(value, dict):
            unvisited.extend(value.values())
        elif isinstance(value, list):
            unvisited.extend(value)


class SequenceRequest(SpecModel):
    """A request of a sequence or login. `${NAME}` in its path, headers, form or body inserts a captured value."""

    path: Annotated[
        RequestPath,
        "Path and query on the host of `url`, such as /api/cart. It may also be just `${NAME}`, to request a captured "
        "link such as a Location header.",
    ]
    method: Annotated[HttpToken, "Method of the request; default GET."] = "GET"
    headers: Annotated[
        ProbeHeaders | None, "Headers in addition to those of all requests. A value may be `{valueFrom: NAME}`."
    ] = None
    form: Form = None
    body: Annotated[
        RequestBody | None,
        "Body of the request: text, or data that is sent as JSON. Any value in the data may be `{valueFrom: NAME}`.",
    ] = None
    capture: Annotated[
        Annotated[dict[CaptureName, Capture], Meta(max_length=limits.MAX_CAPTURES)] | None,
        "Values to take from the response, by name: {header}, {jsonPath}, {formField}, {cookie} or {regex}. The "
        "request fails if one is missing. Captured values are treated as secrets.",
    ] = None
    expect: Annotated[ResponseExpected | None, "The expected response: {status, maxLatencyMs, headers, body}."] = None

    def validate(self) -> Violation | None:
        if self.form is not None and self.body is not None:
            return FieldConflict("form or body, not both")
        for reference in _secret_objects(parse_json_body(self.body)):
            name = reference[SECRET_KEY]
            if len(reference) > 1 or not isinstance(name, str) or not SECRET_NAME.fullmatch(name):
                return InvalidValue("{valueFrom: NAME} in the body, with the name of a file and no other field")
        return None

    def templates(self) -> list[str]:
        """Return the texts of this request that may contain placeholders."""
        values = [self.path, self.body, *(self.headers or {}).values(), *(self.form or {}).values()]
        return [value for value in values if isinstance(value, str)]

    def secret_names(self) -> set[str]:
        """Return the names of the secrets that this request refers to."""
        values = [*(self.headers or {}).values(), *(self.form or {}).values()]
        names = {value.value_from for value in values if isinstance(value, SecretReference)}
        return names | {reference[SECRET_KEY] for reference in _secret_objects(parse_json_body(self.body))}


Requests = Annotated[list[SequenceRequest], Meta(min_length=1, max_length=limits.MAX_SEQUENCE_REQUESTS)]

Login = Annotated[
    Requests | None,
    "Requests that log in. They run first, and again after the service has rejected the session. Their cookies and "
    "captured values are available to all other requests.",
]
RequestSequence = Annotated[
    Requests | None,
    "Requests that are sent one after the other, with cookies, instead of a single request. `url` is then only the "
    "scheme, host and port.",
]
SessionSeconds = Annotated[
    Annotated[float, Meta(ge=1, le=limits.MAX_STEP_DURATION)] | None,
    "Time for which a login must stay valid, in seconds. The login is repeated shortly before this time is over and "
    "never earlier, so a session that the service loses keeps failing. If omitted, a rejected request causes a new "
    "login.",
]


def split_origin(url: str) -> tuple[str, str]:
    """Split a valid URL into its scheme and authority, such as `http://shop:8080`, and the rest."""
    origin = _ORIGIN.match(url)
    assert origin is not None, "a valid URL has an authority"
    return origin[0], url[origin.end() :]


class RequestPlan(NamedTuple):
    """Everything that determines the HTTP requests of a probe or load."""

    origin: str
    """The scheme and authority to which every request is sent."""
    headers: Mapping[str, str | SecretReference]
    """The headers of all requests. A request omits those whose placeholders have no value yet."""
    login: Sequence[SequenceRequest]
    requests: Sequence[SequenceRequest]
    """The requests of one check of a probe, or of one iteration of a load."""
    session_seconds: float | None = None
    ca_file: str | None = None
    verify: bool = True
    proxy_url: str | None = None
    read_requests: Sequence[SequenceRequest] = ()
    """The requests with which a write audit reads records back. They use the login, but nothing from `requests`."""

    def all_requests(self) -> tuple[SequenceRequest, ...]:
        """Return every request of the plan."""
        return (*self.login, *self.requests, *self.read_requests)

    def capture_names(self) -> set[str]:
        """Return the names of the values that any request captures."""
        return {name for request in self.all_requests() for name in request.capture or {}}

    def secret_names(self) -> set[str]:
        """Return the names of the secrets that the requests refer to."""
        names = {value.value_from for value in self.headers.values() if isinstance(value, SecretReference)}
        return names.union(*(request.secret_names() for request in self.all_requests()))

    def validate(self) -> Violation | None:
        """Return the first violation of the rules that involve several requests, or None."""
        requests = self.all_requests()
        if violation := next(filter(None, (request.validate() for request in requests)), None):
            return violation
        if self.session_seconds is not None and not self.login:
            return FieldConflict("login together with sessionSeconds")
        if PLACEHOLDER.search(self.origin):
            return FieldConflict("no ${...} in the host of url: a captured value cannot choose the host")
        if violation := self._validate_placeholders():
            return violation
        if not self.secret_names():
            return None
        header_names = [*self.headers, *(name for request in requests for name in request.headers or {})]
        return validate_secret_transport(self.origin, header_names, verify=self.verify, proxy_url=self.proxy_url)

    def _validate_placeholders(self) -> Violation | None:
        """Check that each value is captured before it is used. Without any sequence, `${...}` is ordinary text."""
        # A path that is only a placeholder has no leading slash, so as text it would become a part of the host.
        has_link = any(PLACEHOLDER.fullmatch(request.path) for request in self.requests)
        if not self.login and len(self.requests) == 1 and len(self.read_requests) <= 1 and not has_link:
            return None
        for requests in (self.requests, self.read_requests):
            captured_names: set[str] = set()
            for request in (*self.login, *requests):
                if violation := _validate_captured(request.templates(), captured_names):
                    return violation
                captured_names.update(request.capture or {})
        header_values = [value for value in self.headers.values() if isinstance(value, str)]
        return _validate_captured(header_values, self.capture_names())


def _validate_captured(templates: Sequence[str], captured_names: set[str]) -> Violation | None:
    used_names = {name for template in templates for name in PLACEHOLDER.findall(template)}
    if missing_names := sorted(used_names - captured_names - {UNIQUE_NAME, UUID_NAME}):
        return FieldConflict(
            f"an earlier request that captures {missing_names[0]}, because ${{{missing_names[0]}}} is used"
        )
    return None


def validate_sequence_base(request: SequenceRequest) -> Violation | None:
    """Check that the fields which describe a single request are unset, as they must be beside `sequence`."""
    if request.method != "GET" or request.body is not None or request.form is not None:
        return FieldConflict("method, form and body in the requests of `sequence`, not beside it")
    if request.path not in ("", "/"):
        return FieldConflict("a url without a path together with `sequence`: each request has its complete path")
    return None
