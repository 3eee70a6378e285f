"""The HTTP requests that a user declares for a scan: with `--url`, or in an Application document.

`raftchaos.scan.workloads.openapi` makes further ones from an OpenAPI document. Nothing here performs I/O.
"""

import itertools
import re
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from msgspec.structs import replace

from raftchaos.common.errors import UsageError
from raftchaos.probes.catalog.base import SecretReference, is_url
from raftchaos.probes.catalog.http import HttpExpected
from raftchaos.probes.catalog.http_requests import PLACEHOLDER, SequenceRequest, parse_json_body, split_origin
from raftchaos.probes.spec.application import ApplicationRequest, ApplicationSpec
from raftchaos.scan.inputs.remote_calls import remote_call

SAFE_METHODS: Final = ("GET", "HEAD", "OPTIONS")
"""The methods that only read (RFC 9110, section 9.2.1)."""
MAX_NAME_LENGTH: Final = 100
"""The length at which the name of a request is cut off, because every finding and every table repeats it."""
FORM_MEDIA_TYPE: Final = "application/x-www-form-urlencoded"
_URL_OPTION: Final = re.compile(r"(?:(?P<method>[A-Za-z]+)\s+)?(?P<url>\S+)(?:\s+(?P<body>.+))?", re.DOTALL)
_SELECTOR_FIELDS: Final = frozenset(
    [
        "action",
        "controller",
        "format",
        "list",
        "method",
        "mode",
        "op",
        "page",
        "route",
        "sort",
        "task",
        "title",
        "type",
        "view",
    ]
)
"""The query fields whose values may appear in a name. Any other value may be a secret."""
_TOKEN: Final = re.compile(
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[\w.:=-]*(?=[a-z]*[0-9])(?=[0-9]*[a-z])[a-z0-9]{16,}[\w.:=-]*",
    re.IGNORECASE,
)
"""A UUID, or a word with a long run of letters and digits. The path of a webhook or a share link has such a secret."""
_WEBHOOK_PATH: Final = re.compile(r"(?<![a-z])(web_?hooks?|callbacks?|ipn)(?![a-z])", re.IGNORECASE)
_WEBHOOK_HEADER: Final = re.compile(r"[\w-]+-signature[\w-]*|[\w-]*webhook[\w-]*|x-\w+-(delivery|event)", re.IGNORECASE)
"""The headers with which providers sign or identify a delivery, such as `Stripe-Signature` and `X-GitHub-Delivery`."""
_DELIVERY_ID_NAME: Final = re.compile(
    r".*idempoten.*|(.*-)?((webhook|svix|event|delivery|transmission)-(uu)?id|delivery)|repeatability-request-id",
    re.IGNORECASE,
)
"""The headers that a redelivery repeats, such as `Idempotency-Key`, `Webhook-Id` and `X-GitHub-Delivery`."""
_EVENT_ID_FIELD: Final = re.compile(r"((event|webhook|delivery|message|notification|update)_?)?id", re.IGNORECASE)

Headers = Mapping[str, str | SecretReference]


class StepRole(NamedTuple):
    """The part that a step has in a sequence which was made from an OpenAPI document."""

    name: str
    is_scanned: bool
    """Whether the step gets faults. Otherwise it only provides or removes a record."""
    needed_positions: frozenset[int]


class DeclaredRequest(NamedTuple):
    """An HTTP request, or a sequence of them. A scan runs a sequence as a flow."""

    name: str
    origin: str
    """The scheme, host and port of the service."""
    steps: tuple[SequenceRequest, ...]
    expect: HttpExpected | None = None
    """What the user expects of the last response. Other aspects are compared with the baseline."""
    roles: tuple[StepRole, ...] = ()
    """The role of each step, if the request comes from an OpenAPI document."""
    generate: Callable[[], Mapping[str, str | int | float]] = dict
    """A function that returns new values for the placeholders other than `${unique}` and `${uuid}`."""

    @property
    def scanned_names(self) -> list[str]:
        """The names of its operations that get faults, or else its own name."""
        return [role.name for role in self.roles if role.is_scanned] or [self.name]

    @property
    def writes(self) -> bool:
        """Whether any step may change data."""
        return any(map(is_writing, self.steps))

    @property
    def is_webhook(self) -> bool:
        """Whether the last step looks like the delivery of a webhook."""
        return looks_like_webhook(self.steps[-1])


def is_writing(request: SequenceRequest) -> bool:
    """Return whether a request may change data. Its method says so, unless it has the text of a GraphQL operation."""
    call = remote_call(request)
    return request.method.upper() not in SAFE_METHODS if call is None or call.writes is None else call.writes


def looks_like_webhook(request: SequenceRequest) -> bool:
    """Return whether a request has the path or a header of a webhook, whose sender reads only the status."""
    has_path = _WEBHOOK_PATH.search(request.path.partition("?")[0]) is not None
    return request.method.upper() == "POST" and (has_path or any(map(_WEBHOOK_HEADER.fullmatch, request.headers or ())))


def has_delivery_id(request: SequenceRequest) -> bool:
    """Return whether a request has an idempotency key or a webhook's ID, in a header or at the top of its body."""
    body = body_fields(request)
    fields = [str(name) for name, value in body.items() if value] if isinstance(body, dict) else []
    if any(map(_DELIVERY_ID_NAME.fullmatch, request.headers or ())):
        return True
    has_event_id = looks_like_webhook(request) and any(map(_EVENT_ID_FIELD.fullmatch, fields))
    return has_event_id or any("idempotency" in name.lower() for name in fields)


def body_fields(request: SequenceRequest) -> object:
    """Return the body of a request as a JSON document or, failing that, as the fields of a form."""
    return parse_json_body(request.body) or dict(parse_qsl(str(request.body)))


def named_texts(data: object, name: str = "") -> Iterator[tuple[str, str]]:
    """Yield each text within nested mappings and lists, together with the name of its field."""
    if isinstance(data, str):
        yield name, data
    elif isinstance(data, dict):
        for key, value in data.items():
            yield from named_texts(value, str(key))
    elif isinstance(data, list):
        for item in data:
            yield from named_texts(item, name)


def parse_url_options(texts: Iterable[str], headers: Mapping[str, str]) -> list[DeclaredRequest]:
    """Parse requests of the form `[METHOD ]URL[ BODY]`. After the first, the URL may be a path.

    As with `curl --data`, the default method for a body is POST. A body is sent as a form unless it is JSON.

    Raises:
        UsageError: A text has another form. The message does not quote it, because it may contain credentials.
    """
    requests: list[DeclaredRequest] = []
    origin = ""
    for position, text in enumerate(texts, start=1):
        parts = _URL_OPTION.fullmatch(text.strip())
        url = parts["url"] if parts else ""
        if origin and url.startswith("/"):
            url = origin + url
        elif "://" not in url:
            url = f"http://{url}"
        if parts is None or not is_url(url):
            raise UsageError(
                f"--url number {position} is not of the form '[METHOD ]URL[ BODY]'",
                hint="the first one needs a host, and later ones may be paths, as in "
                """--url http://localhost:8000/cart --url 'POST /orders {"item": 7}'""",
            )
        if urlsplit(url).username is not None:
            raise UsageError(
                f"--url number {position} contains a user name",
                hint="pass credentials with --header 'Authorization: …'",
            )
        requests.append(_declare_url(parts["method"], url, parts["body"], headers))
        origin = requests[-1].origin
    return requests


def _declare_url(method: str | None, url: str, body: str | None, headers: Mapping[str, str]) -> DeclaredRequest:
    origin, rest = split_origin(url)
    path = "/" + rest.partition("#")[0].removeprefix("/")
    default_method = "GET" if body is None else "POST"
    step = SequenceRequest(path=path, method=(method or default_method).upper(), headers=dict(headers), body=body)
    if body is not None and parse_json_body(body) is None:
        step = with_default_headers(step, {"Content-Type": FORM_MEDIA_TYPE})
    return DeclaredRequest(mask_tokens(f"{step.method} {path.partition('?')[0]}"), origin, (step,))


def with_default_headers(step: SequenceRequest, defaults: Headers) -> SequenceRequest:
    """Return a request that also has those of the default headers that it does not set itself."""
    own_headers = step.headers or {}
    own_names = {name.lower() for name in own_headers}
    added_headers = {name: value for name, value in defaults.items() if name.lower() not in own_names}
    return replace(step, headers={**added_headers, **own_headers})


def application_requests(application: ApplicationSpec) -> list[DeclaredRequest]:
    """Return the requests of an application, without its login and its common headers."""
    requests = []
    for request in application.requests:
        plan = application.request_plan(request)
        steps = []
        for index, step in enumerate(plan.requests):
            pending_names = {name for later_step in plan.requests[index:] for name in later_step.capture or {}}
            pending_names -= {
                name for earlier in (*plan.login, *plan.requests[:index]) for name in earlier.capture or {}
            }
            headers = _headers_without(request.headers or {}, pending_names)
            steps.append(_without_latency_limit(with_default_headers(step, headers)))
        requests.append(DeclaredRequest(_display_name(request), plan.origin, tuple(steps), request.expect))
    return requests


def _display_name(request: ApplicationRequest) -> str:
    """Return a request's method and path if its name only repeats them, as a generated name does, or else its name."""
    if request.path is None:
        return request.name
    method_and_path = f"{request.method.upper()} {request.path.partition('?')[0]}"
    is_derived = all(word in method_and_path.lower() for word in re.findall("[a-z]+", request.name.lower()))
    return mask_tokens(method_and_path) if is_derived else request.name


def _headers_without(headers: Headers, pending_names: set[str]) -> Headers:
    """Return the headers that need none of the values that are still to be captured."""
    return {
        name: value
        for name, value in headers.items()
        if not isinstance(value, str) or pending_names.isdisjoint(PLACEHOLDER.findall(value))
    }


def _without_latency_limit(step: SequenceRequest) -> SequenceRequest:
    """Remove `maxLatencyMs`. A scan delays calls on purpose, and judges the duration of a request itself."""
    return step if step.expect is None else replace(step, expect=replace(step.expect, max_latency_ms=None))


def without_duplicates(requests: Iterable[DeclaredRequest]) -> list[DeclaredRequest]:
    """Leave out each request that sends the same as an earlier one, and expects nothing else."""
    distinct: list[DeclaredRequest] = []
    for request in requests:
        if not any(
            (request.origin, request.steps) == (earlier.origin, earlier.steps)
            and request.expect in (None, earlier.expect)
            for earlier in distinct
        ):
            distinct.append(request)
    return distinct


def mask_tokens(name: str) -> str:
    """Return a name with `{token}` in place of each part that looks randomly generated."""
    return _TOKEN.sub("{token}", name)


def with_unique_names(requests: Iterable[DeclaredRequest], taken_names: Collection[str] = ()) -> list[DeclaredRequest]:
    """Add the remote call to each name, as in `POST /graphql (Pay)`, unless the user has chosen the name.

    Equal names are extended by what tells their requests apart, as in `GET /index.php?action=edit`, or by a number.
    """
    named = [(request, _call_suffix(request)) for request in requests]
    requests_by_name: dict[str, DeclaredRequest] = {}
    for request, suffix in named:
        namesakes = [other.steps[0] for other, others in named if (other.name, others) == (request.name, suffix)]
        stem = request.name + _distinction(request.steps[0], namesakes)
        name = unique_name(stem + suffix, {*taken_names, *requests_by_name})
        requests_by_name[name] = request._replace(name=name)
    return list(requests_by_name.values())


def unique_name(name: str, taken_names: Container[str]) -> str:
    """Shorten a long name, and number it if it is taken, as in `GET /search (2)`."""
    stem = name[:MAX_NAME_LENGTH]
    candidates = itertools.chain([stem], (f"{stem} ({number})" for number in itertools.count(2)))
    return next(candidate for candidate in candidates if candidate not in taken_names)


def _call_suffix(request: DeclaredRequest) -> str:
    step = request.steps[0]
    call = remote_call(step) if request.name.startswith(f"{step.method.upper()} /") else None
    return "" if call is None else f" ({call.name})"


def _distinction(step: SequenceRequest, namesakes: list[SequenceRequest]) -> str:
    """Return a suffix with the query fields that tell a request from others with the same name."""
    fields = [field for field in public_query(step) if any(field not in public_query(other) for other in namesakes)]
    return "?" + "&".join(fields) if fields else ""


def public_query(step: SequenceRequest) -> list[str]:
    """Return the names of the query's fields, with the values of those that select a handler."""
    fields = parse_qsl(step.path.partition("?")[2])
    # What precedes the padding of a bare Base64 token is not the name of a field.
    fields = [(name, value) for name, value in fields if value != "="]
    return [f"{name}={value}" if name.lstrip("_") in _SELECTOR_FIELDS else name for name, value in fields]
