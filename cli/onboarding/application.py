"""Generation of the Application document: the base URL, the login and the requests of the user's application.

Every request is tried before it is written down. That reveals a missing login, and yields the request's latency limit.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import re
import statistics
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from raftchaos.cli.onboarding.browser import Browser, Visit
from raftchaos.cli.onboarding.credentials import Secrets, basic_authorization, move_credentials_to_headers
from raftchaos.cli.onboarding.experiments import DEFAULT_LATENCY_LIMIT_MS, MAX_LATENCY_LIMIT_MS, HealthCriteria
from raftchaos.cli.onboarding.login import TOKEN_PLACEHOLDER, FormCredentials, Session, is_session_header, log_in
from raftchaos.cli.onboarding.recorded import Json, RecordedRequest, origin_of
from raftchaos.cli.onboarding.replay import CSRF_NAME, Replay, correlate, describe_request
from raftchaos.common.errors import Refused, Unreachable, UsageError
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.probes.catalog.base import validate_secret_transport

_IRRELEVANT_HEADER: Final = re.compile(
    r"sec-.*|if-.*|accept-(encoding|language)|user-agent|host|connection|content-length|cache-control|pragma|priority"
    r"|dnt|te|range|upgrade-insecure-requests|traceparent|tracestate|baggage|sentry-trace|x-request-id",
    re.IGNORECASE,
)
"""The recorded headers that describe the browser, its cache, its connection or a single request."""
_SAMPLE_COUNT: Final = 3
"""The number of response times that are measured. Their median ignores a first response that had to fill caches."""
_LATENCY_FACTOR: Final = 3
"""The multiple of its usual response time that a request may take, in addition to `DEFAULT_LATENCY_LIMIT_MS`."""
_LATENCY_STEP_MS: Final = 100
_MAX_NAME_LENGTH: Final = 40  # A probe's name may also need a number, and the name that its experiment gives it.


class ApplicationInput(NamedTuple):
    """The user's description of the application."""

    requests: Sequence[RecordedRequest]
    """The requests that the user chose one by one. They are kept even if they fail now."""
    recorded_requests: Sequence[RecordedRequest] = ()
    """The requests that were selected from a recording. They are omitted if they fail now."""
    headers: Mapping[str, str] = {}
    """The headers of all requests."""
    login: RecordedRequest | FormCredentials | None = None

    @property
    def all_requests(self) -> list[RecordedRequest]:
        """The requests of both kinds."""
        return [*self.requests, *self.recorded_requests]


class RequestAttempt(NamedTuple):
    """The outcome of trying one request."""

    request: RecordedRequest
    steps: list[Json]
    """The request as a document describes it, preceded by any request that fetches its CSRF token."""
    visit: Visit | None
    """The responses, or None if the application did not respond."""
    milliseconds: float = 0
    """The usual response time."""

    @property
    def needs_login(self) -> bool:
        """Whether the application refused the request, or redirected it to a login page."""
        return self.visit is not None and self.visit.needs_login

    @property
    def is_good(self) -> bool:
        """Whether the application served the request."""
        return self.visit is not None and self.visit.response.status < 400 and not self.visit.needs_login


class ApplicationDraft(NamedTuple):
    """An Application document with everything that was learned while generating it."""

    document: Json
    secrets: Mapping[str, str]
    """The credentials that the document refers to, by name."""
    trials: Sequence[RequestAttempt]
    """The trial of each request of the document, in the same order."""
    omitted: Sequence[RequestAttempt]
    """The trials of the recorded requests that no longer work."""


async def draft_application(name: str, given: ApplicationInput, criteria: HealthCriteria) -> ApplicationDraft:
    """Log in, try each request, and return the Application document.

    Raises:
        UsageError: The input is inconsistent, or its credentials cannot be sent safely.
        Refused: The login does not work.
        Unreachable: There is a login, and the application does not respond.
    """
    origin = _common_origin(given)
    verify = all(request.verify for request in given.all_requests)
    if given.login is not None:
        _check_transport(origin, verify)
    secrets = Secrets()
    async with contextlib.aclosing(Browser(origin, verify=verify)) as browser:
        given = await _prefer_basic_authentication(browser, given)
        requests = [_without_browser_state(request, given) for request in given.all_requests]
        login = _without_browser_state(given.login, given) if isinstance(given.login, RecordedRequest) else given.login
        session = None if login is None else await log_in(browser, login, requests, given.headers, secrets)
        trials = [
            await _try_request(browser, request, given.headers, session, secrets, criteria) for request in requests
        ]
    chosen_trials = trials[: len(given.requests)]
    recorded_trials = trials[len(given.requests) :]
    included = [*chosen_trials, *(trial for trial in recorded_trials if trial.is_good)] or trials
    if session is not None and criteria.status is None:
        _check_logged_in(included)
    headers = secrets.protect_headers({**given.headers, **(session.header_templates if session else {})})
    entries = [
        _request_entry(request_name, trial, criteria)
        for request_name, trial in zip(_request_names(trial.request for trial in included), included, strict=True)
    ]
    if session is None:
        headers |= _extract_common_headers(entries)
    if secrets.values:
        _check_transport(origin, verify)
    optional_fields = {"headers": headers, "login": session.steps if session else None}
    spec = {
        "baseUrl": origin,
        **({} if verify else {"verify": False}),
        **{key: value for key, value in optional_fields.items() if value},
        "requests": entries,
    }
    document = {"apiVersion": API_VERSION, "kind": "Application", "metadata": {"name": name}, "spec": spec}
    return ApplicationDraft(document, secrets.values, included, [trial for trial in trials if trial not in included])


def _common_origin(given: ApplicationInput) -> str:
    """Return the origin of all requests and of the login, or raise `UsageError` if there are several."""
    origins = [request.origin for request in given.all_requests]
    if given.login is not None:
        origins.append(origin_of(given.login.page_url if isinstance(given.login, FormCredentials) else given.login.url))
    first_origin, *other_origins = dict.fromkeys(origins)
    if other_origins:
        raise UsageError(
            f"found requests to both {first_origin} and {other_origins[0]}, expected one scheme, host and port",
            hint="run `raftchaos init` with another folder for each application",
        )
    return first_origin


def _check_transport(origin: str, verify: bool) -> None:
    """Raise `UsageError` if a peer would refuse to send secrets to the application."""
    if validate_secret_transport(origin, (), verify=verify, proxy_url=None):
        raise UsageError(
            f"cannot send credentials to {origin}: that needs HTTPS with a verified certificate, or this machine",
            hint="publish or forward the application's port on 127.0.0.1, and use that address",
        )


async def _prefer_basic_authentication(browser: Browser, given: ApplicationInput) -> ApplicationInput:
    """Replace a form login by an Authorization header if the application takes that instead of showing a form."""
    if not isinstance(given.login, FormCredentials):
        return given
    authorization = basic_authorization(f"{given.login.user}:{given.login.password}")
    with_header = given._replace(headers={**given.headers, "Authorization": authorization}, login=None)
    visit = await browser.visit(RecordedRequest(given.login.page_url, headers=given.headers))
    if visit.response.asks_for_basic_authentication:
        return with_header
    shows_login = visit.destination.html.login_form is not None or visit.destination.redirect_url is not None
    if not shows_login and await _is_admitted_with(browser, given, authorization):
        return with_header
    return given


async def _is_admitted_with(browser: Browser, given: ApplicationInput, authorization: str) -> bool:
    """Return whether an Authorization header opens the first page that needs a login.

    Many APIs accept Basic authentication without asking for it, because a challenge makes browsers show a dialog.
    Only one page is tried, so that a wrong password does not lock the account.
    """
    for request in given.all_requests:
        anonymous = RecordedRequest(request.url, headers=given.headers)
        if request.is_safe and (await browser.visit(anonymous)).needs_login:
            visit = await browser.visit(anonymous._replace(headers={**given.headers, "Authorization": authorization}))
            return visit.destination.status < 400 and not visit.needs_login
    return False


def _without_browser_state(request: RecordedRequest, given: ApplicationInput) -> RecordedRequest:
    """Return a request without the headers that are irrelevant, that the user overrides, or that a login replaces."""
    request = move_credentials_to_headers(request)
    dropped_names = {name.lower() for name in given.headers}
    if request.is_safe:
        dropped_names |= {"origin", "referer", *(name.lower() for name in request.headers if CSRF_NAME.search(name))}
    if given.login is not None:
        dropped_names.add("cookie")
    headers = {
        name: value
        for name, value in request.headers.items()
        if value and name.lower() not in dropped_names and not _IRRELEVANT_HEADER.fullmatch(name)
    }
    return request._replace(headers=headers)


async def _try_request(
    browser: Browser,
    request: RecordedRequest,
    user_headers: Mapping[str, str],
    session: Session | None,
    secrets: Secrets,
    criteria: HealthCriteria,
) -> RequestAttempt:
    """Send a request in the current session, and measure its response time."""
    shared_headers = {name: value for name, value in user_headers.items() if TOKEN_PLACEHOLDER not in value}
    if session is not None:
        shared_headers |= session.headers
        own_headers = {name: value for name, value in request.headers.items() if not is_session_header(name, value)}
        request = request._replace(headers=own_headers)
    replay = Replay([describe_request(request, secrets)], request)
    try:
        if session is not None and not request.is_safe:
            replay = await correlate(browser, request, secrets, shared_headers)
        current_request = replay.request._replace(headers={**replay.request.headers, **shared_headers})
        visit = await browser.visit(current_request)
        if not request.is_safe or visit.needs_login:
            return RequestAttempt(request, replay.steps, visit, visit.response.milliseconds)
        if criteria.status is None and visit.destination.status < 300 <= visit.response.status:
            # The redirect itself would reach no dependency, so the page behind it is probed instead.
            request = request._replace(url=visit.destination.url)
            current_request = current_request._replace(url=visit.destination.url)
            replay = Replay([describe_request(request, secrets)], request)
            visit = Visit(visit.destination, visit.destination)
        times = [(await browser.send(current_request)).milliseconds for _ in range(_SAMPLE_COUNT)]
    except Unreachable:
        # The application may not be running yet. The check of the written documents reports the reason.
        return RequestAttempt(request, replay.steps, None)
    return RequestAttempt(request, replay.steps, visit, statistics.median(times))


def _check_logged_in(trials: Iterable[RequestAttempt]) -> None:
    """Raise `Refused` if the application refused a request despite the login."""
    for trial in trials:
        if trial.visit is not None and trial.needs_login:
            path = urlsplit(trial.request.url).path
            raise Refused(
                f"the login does not work: after it, {trial.request.method} {path} returned "
                f"{trial.visit.response.status}",
                hint="check the user's password and permissions; if the login returns a token, name the header for "
                f"it: --header 'NAME: {TOKEN_PLACEHOLDER}'",
            )


def latency_limit_ms(usual_ms: float) -> int:
    """Return the latency limit of a request with this usual response time."""
    steps = math.ceil((DEFAULT_LATENCY_LIMIT_MS + _LATENCY_FACTOR * usual_ms) / _LATENCY_STEP_MS)
    return min(steps * _LATENCY_STEP_MS, MAX_LATENCY_LIMIT_MS)


def _request_entry(name: str, trial: RequestAttempt, criteria: HealthCriteria) -> Json:
    """Return an entry of the document's `requests`."""
    expect: Json = {}
    if criteria.status is not None:
        expect["status"] = criteria.status
    elif trial.is_good and not trial.request.is_safe and trial.visit and trial.visit.response.redirect_url:
        expect["status"] = "3xx"  # A form confirms its submission with a redirect.
    expect["maxLatencyMs"] = criteria.max_latency_ms or latency_limit_ms(trial.milliseconds * len(trial.steps))
    fields = trial.steps[0] if len(trial.steps) == 1 else {"sequence": trial.steps}
    return {"name": name, **fields, "expect": expect}


def _request_names(requests: Iterable[RecordedRequest]) -> list[str]:
    """Return a unique name for each request, such as `api-orders` for /api/orders."""
    names: list[str] = []
    for request in requests:
        stem = re.sub(r"[^a-z0-9]+", "-", urlsplit(request.url).path.lower())[-_MAX_NAME_LENGTH:].strip("-") or "home"
        if not request.is_safe:
            stem = f"{request.method.lower()}-{stem}"
        candidates = itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2)))
        names.append(next(candidate for candidate in candidates if candidate not in names))
    return names


def _extract_common_headers(entries: Sequence[Json]) -> Json:
    """Remove the headers that all entries share from the entries, and return them."""
    common_headers = {
        name: value
        for name, value in entries[0].get("headers", {}).items()
        if all(entry.get("headers", {}).get(name) == value for entry in entries)
    }
    for entry in entries:
        own_headers = {name: value for name, value in entry.pop("headers", {}).items() if name not in common_headers}
        if own_headers:
            entry["headers"] = own_headers
    return common_headers
