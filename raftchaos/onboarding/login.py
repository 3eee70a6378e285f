"""Logging in to an application once, to find out how its probes can log in.

A login either sets a session cookie or returns a token. Probes keep cookies by themselves. For a token, this module
finds where the response carries it, and which header the application accepts it in.
"""

import json
import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple
from urllib.parse import urlencode, urlsplit

from raftchaos.common.errors import Refused, UsageError
from raftchaos.onboarding.browser import Browser, Page, Visit
from raftchaos.onboarding.correlation import correlate
from raftchaos.onboarding.credentials import Secrets
from raftchaos.onboarding.http_request import FORM_MEDIA_TYPE, HttpRequest, Json, iter_strings, origin_of, resolve_link
from raftchaos.probes.catalog.http_requests import parse_json_body

TOKEN_PLACEHOLDER: Final = "${token}"
_TOKEN_NAMES: Final = (
    re.compile(r"access([-_]?token)?", re.IGNORECASE),
    re.compile(r"(?!.*(refresh|[cx]srf)).*(token|jwt)|authorization", re.IGNORECASE),
    re.compile(r"(api[-_]?)?key|session([-_]?id)?", re.IGNORECASE),
)
"""The patterns for the name of the field or header that holds a session's token, most likely first."""
_MIN_TOKEN_LENGTH: Final = 8  # A shorter value is more likely to be a type or a flag.
COMMON_TOKEN_HEADERS: Final = (
    ("Authorization", f"Bearer {TOKEN_PLACEHOLDER}"),
    ("Authorization", f"Token {TOKEN_PLACEHOLDER}"),
    ("Authorization", f"JWT {TOKEN_PLACEHOLDER}"),
    ("Authorization", TOKEN_PLACEHOLDER),
    ("X-Auth-Token", TOKEN_PLACEHOLDER),
)


class FormCredentials(NamedTuple):
    """A user name and password, and the place of the form that takes them."""

    page_url: str
    """The URL of the form, or of a page that redirects to it."""
    user: str
    password: str


class Session(NamedTuple):
    """A successful login."""

    steps: list[Json]
    """The `login` of the Application document."""
    header_templates: Mapping[str, str] = {}
    """The header that carries the token, with `TOKEN_PLACEHOLDER` in its value. It is empty if a cookie suffices."""
    token: str = ""

    @property
    def headers(self) -> dict[str, str]:
        """The header that carries the token, with the token's current value."""
        return {name: value.replace(TOKEN_PLACEHOLDER, self.token) for name, value in self.header_templates.items()}


class _Token(NamedTuple):
    capture: Json
    value: str


async def log_in(
    browser: Browser,
    credentials: FormCredentials,
    requests: Sequence[HttpRequest],
    headers: Mapping[str, str],
    secrets: Secrets,
) -> Session:
    """Log in, and return the steps that repeat this login.

    Args:
        requests: The requests that need the login.
        headers: The user's headers for all requests. One may contain `TOKEN_PLACEHOLDER`.

    Raises:
        UsageError: There is no login form at the URL.
        Refused: The application did not accept the login.
        Unreachable: The application does not respond.
    """
    plain_headers = {name: value for name, value in headers.items() if TOKEN_PLACEHOLDER not in value}
    login, password_field = await _fill_in_form(browser, credentials, plain_headers)
    correlated = await correlate(browser, login, secrets, plain_headers, password_field)
    visit = await browser.visit(correlated.request._replace(headers={**plain_headers, **correlated.request.headers}))
    token = _find_token(visit.response)
    _check_accepted(login, visit, has_session=token is not None or bool(browser.cookies))
    *first_steps, last_step = correlated.steps
    if visit.response.redirect_url is not None:
        # A form that is shown again with an error has the status 200, which must not count as a login later on.
        last_step["expect"] = {"status": "3xx"}
    if token is None:
        return Session([*first_steps, last_step])
    steps = [*first_steps, {**last_step, "capture": {"token": token.capture}}]
    if user_templates := {name: value for name, value in headers.items() if name not in plain_headers}:
        return Session(steps, user_templates, token.value)
    session = await _choose_token_header(browser, Session(steps, {}, token.value), requests, plain_headers)
    return session if session.header_templates else Session([*first_steps, last_step])


async def _fill_in_form(
    browser: Browser, credentials: FormCredentials, headers: Mapping[str, str]
) -> tuple[HttpRequest, str]:
    """Return the request that submits a login form, and the name of its password field."""
    page = (await browser.visit(HttpRequest(credentials.page_url, headers=headers))).destination
    form = page.html.login_form
    action = (resolve_link(page.url, form.action) if form else page.redirect_url) or page.url
    if origin_of(action) != origin_of(page.url):
        raise UsageError(
            f"the login is at {origin_of(action)}, but probes can log in only at the application's own address",
            hint="log in with a browser, and pass its session cookie with --header 'Cookie: NAME=VALUE'",
        )
    if form is None:
        raise UsageError(
            f"found no form with a password field at {page.url} (status {page.status})",
            hint="name the form's page with --login; for Basic authentication, check the password; if a script sends "
            "the login, pass its token or its session cookie with --header, or scan with a --flow that logs in",
        )
    body = urlencode(form.fill_in(credentials.user, credentials.password))
    request = HttpRequest(action, "POST", {"Content-Type": FORM_MEDIA_TYPE, "Referer": page.url}, body)
    return request, form.password_fields[0]


def _check_accepted(login: HttpRequest, visit: Visit, *, has_session: bool) -> None:
    """Raise `Refused` if the response to a login shows that it failed."""
    login_paths = (urlsplit(login.url).path, urlsplit(login.header("Referer")).path)
    if visit.response.status >= 400:
        outcome = f"returned {visit.response.status}"
    elif urlsplit(visit.destination.url).path in login_paths and visit.destination.html.login_form is not None:
        outcome = "led to the login form again"
    elif not has_session:
        outcome = "returned neither a cookie nor a token"
    else:
        return
    raise Refused(
        f"the login does not work: {login.method} {urlsplit(login.url).path} {outcome}",
        hint="check the user name and the password",
    )


def _find_token(response: Page) -> _Token | None:
    """Return the value in the JSON body or the headers of a response that is most likely the session's token."""
    fields = sorted(iter_strings(parse_json_body(response.text)), key=lambda field: len(field[0]))
    candidates = [(str(path[-1]), _Token({"jsonPath": _json_path(path)}, value)) for path, value in fields]
    candidates += [(name, _Token({"header": name}, value)) for name, value in response.headers.items()]
    matches = (
        token
        for pattern in _TOKEN_NAMES
        for name, token in candidates
        if pattern.fullmatch(name) and len(token.value) >= _MIN_TOKEN_LENGTH
    )
    return next(matches, None)


def _json_path(path: Sequence[str | int]) -> str:
    selectors = (f".{key}" if isinstance(key, str) and key.isidentifier() else f"[{json.dumps(key)}]" for key in path)
    return "$" + "".join(selectors)


async def _choose_token_header(
    browser: Browser, session: Session, requests: Sequence[HttpRequest], headers: Mapping[str, str]
) -> Session:
    """Return the session with the first header in which the application accepts the token.

    If no request needs the token, the choice cannot be tested.
    """
    candidates = [session._replace(header_templates={name: template}) for name, template in COMMON_TOKEN_HEADERS]
    for request in requests:
        without_token = request._replace(headers={**request.headers, **headers})
        if not request.is_safe or (await browser.send(without_token)).status < 300:
            continue
        for candidate in candidates:
            with_token = without_token._replace(headers={**without_token.headers, **candidate.headers})
            if (await browser.send(with_token)).status < 300:
                return candidate
    return session if browser.cookies else candidates[0]
