"""Translation of a request into the requests of a document, which can be repeated in a new session.

A form contains values that belong to one session, above all its token against cross-site request
forgery (CSRF). Repeating it needs what load testing tools call *correlation*: a first request fetches the form's page
and captures the current values, and the second request submits them.
"""

import json
import re
from collections.abc import Mapping
from typing import Final, NamedTuple
from urllib.parse import urlencode

from raftchaos.common import limits
from raftchaos.onboarding.browser import Browser
from raftchaos.onboarding.credentials import Secrets, looks_random
from raftchaos.onboarding.http_request import HttpRequest, Json, origin_of, path_of

_CSRF_NAME: Final = re.compile(r"[cx]srf(?!-param)|authenticity|verificationtoken|nonce|^_token$", re.IGNORECASE)
"""The pattern for the names under which common frameworks send their CSRF tokens."""


class CorrelatedRequest(NamedTuple):
    """A request, adapted to the current session."""

    steps: list[Json]
    """The requests as a document describes them. The last one is the request itself."""
    request: HttpRequest
    """The request with the values of the current session."""


class _Source(NamedTuple):
    """The place from which a session-specific value can be captured, and its current value."""

    capture: Json
    value: str


def describe_request(request: HttpRequest, secrets: Secrets, fields: Json | None = None) -> Json:
    """Return a request as a document describes it, with references in place of its credentials.

    Args:
        fields: Values that replace those of the form, or those at the top level of the JSON body.
    """
    step: Json = {"path": request.path}
    if request.method != "GET":
        step["method"] = request.method
    is_form = request.form is not None
    headers = {name: value for name, value in request.headers.items() if not is_form or name.lower() != "content-type"}
    # The query of the page from which the request was sent is not needed, and may contain credentials.
    headers |= {name: value.partition("?")[0] for name, value in headers.items() if name.lower() == "referer"}
    if headers:
        step["headers"] = secrets.protect_headers(headers)
    data = request.form if is_form else request.json
    if isinstance(data, dict):
        data = {**data, **(fields or {})}
    if request.body is not None:
        step["form" if is_form else "body"] = request.body if data is None else secrets.protect_data(data)
    return step


async def correlate(
    browser: Browser,
    request: HttpRequest,
    secrets: Secrets,
    page_headers: Mapping[str, str],
    password_field: str | None = None,
) -> CorrelatedRequest:
    """Fetch the page from which a request was sent, and take the request's session-specific values from there.

    Args:
        page_headers: The headers with which to fetch the page.
        password_field: A field that holds a password, whatever its name suggests.

    Raises:
        Unreachable: The application does not respond.
    """
    data = request.form or request.json
    given_fields = data if isinstance(data, dict) else {}
    referer = request.header("Referer")
    page_url = referer if origin_of(referer) == request.origin else request.url
    hidden_values: Mapping[str, str] = {}
    page_step: Json | None = None
    if request.form is not None or any(map(_CSRF_NAME.search, given_fields)):
        page = (await browser.visit(HttpRequest(page_url, headers=page_headers))).destination
        if page.status < 300:
            hidden_values = page.html.hidden_values
            page_step = {"path": path_of(page.url)}
    cookies = browser.cookies if page_step else {}
    field_sources = _find_sources(given_fields, hidden_values, cookies)

    captures: Json = {}
    placeholders: dict[str, str] = {}
    for source in field_sources.values():
        if source.value not in placeholders and len(captures) < limits.MAX_CAPTURES:
            name = f"csrf{len(captures) + 1}" if captures else "csrf"
            captures[name] = source.capture
            placeholders[source.value] = f"${{{name}}}"
    described_fields: Json = {name: placeholders.get(value, value) for name, (_, value) in field_sources.items()}
    if password_field is not None:
        described_fields[password_field] = secrets.add("password", given_fields[password_field])
    step = describe_request(request, secrets, described_fields)
    current_request = _with_current_values(request, field_sources)
    if page_step is None or not (captures or cookies):
        return CorrelatedRequest([step], current_request)
    return CorrelatedRequest([{**page_step, "capture": captures} if captures else page_step, step], current_request)


def _find_sources(
    fields: Mapping[str, object], hidden: Mapping[str, str], cookies: Mapping[str, str]
) -> dict[str, _Source]:
    """Return the source of each session-specific value among the fields of a request, by its name."""
    csrf_sources = [
        *(_Source({"formField": name}, value) for name, value in hidden.items() if value and _CSRF_NAME.search(name)),
        *(_Source({"cookie": name}, value) for name, value in cookies.items() if value and _CSRF_NAME.search(name)),
    ]
    sources = {}
    for name in fields:
        value = hidden.get(name, "")
        if value and (_CSRF_NAME.search(name) or looks_random(value)):
            sources[name] = _Source({"formField": name}, value)
        elif _CSRF_NAME.search(name) and csrf_sources:
            # By convention, a token named XSRF repeats a cookie. Other tokens are preferably in the page.
            sources[name] = csrf_sources[-1] if "xsrf" in name.lower() else csrf_sources[0]
    return sources


def _with_current_values(request: HttpRequest, field_sources: Mapping[str, _Source]) -> HttpRequest:
    fields = {name: source.value for name, source in field_sources.items()}
    body = request.body
    if request.form is not None:
        body = urlencode({**request.form, **fields})
    elif isinstance(request.json, dict):
        body = json.dumps({**request.json, **fields})
    return request._replace(body=body)
