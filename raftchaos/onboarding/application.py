"""Generation of the Application document: the base URL, the login and the requests of the user's application.

Every request is tried before it is written down. That reveals a missing login, and yields the request's latency limit.
"""

import asyncio
import contextlib
import itertools
import math
import re
import statistics
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from raftchaos.common.errors import Refused, Unreachable, UsageError
from raftchaos.common.schema.yaml_writer import as_yaml
from raftchaos.common.system.files import read_text
from raftchaos.experiments.spec.documents import API_VERSION, Application
from raftchaos.experiments.validation.loader import Document, load_documents
from raftchaos.onboarding.browser import Browser, Visit
from raftchaos.onboarding.correlation import CorrelatedRequest, correlate, describe_request
from raftchaos.onboarding.credentials import Secrets, basic_authorization, move_credentials_to_headers
from raftchaos.onboarding.experiments import DEFAULT_LATENCY_LIMIT_MS, MAX_LATENCY_LIMIT_MS, HealthCriteria
from raftchaos.onboarding.http_request import HttpRequest, Json, origin_of
from raftchaos.onboarding.login import TOKEN_PLACEHOLDER, FormCredentials, Session, log_in
from raftchaos.probes.catalog.base import validate_secret_transport
from raftchaos.probes.spec.application import ApplicationSpec

_SAMPLE_COUNT: Final = 3
"""The number of response times that are measured. Their median ignores a first response that had to fill caches."""
_LATENCY_FACTOR: Final = 3
"""The multiple of its usual response time that a request may take, in addition to `DEFAULT_LATENCY_LIMIT_MS`."""
_LATENCY_STEP_MS: Final = 100
_MAX_NAME_LENGTH: Final = 40  # A probe's name may also need a number, and the name that its experiment gives it.


_APPLICATION_HEADER: Final = """\
# The experiments probe every request in this file. To test another URL, add it to `requests`.
"""


_SECRETS_COMMENT: Final = """\
# Each `valueFrom` names a file in the folder `secrets` of the peer's data directory, so this file holds no credentials.
"""


class ApplicationInput(NamedTuple):
    """The user's description of the application."""

    requests: Sequence[HttpRequest]
    """The requests that the user has named. They are kept even if they fail now."""
    headers: Mapping[str, str] = {}
    """The headers of all requests."""
    login: FormCredentials | None = None
    ca_file: Path | None = None
    """The CAs to trust instead of the system's."""


class RequestAttempt(NamedTuple):
    """The outcome of trying one request."""

    request: HttpRequest
    steps: list[Json]
    """The request as a document describes it, preceded by any request that fetches its CSRF token."""
    visit: Visit | None
    """The responses, or None if the application did not respond."""
    milliseconds: float = 0
    """The usual response time."""
    sent: HttpRequest | None = None
    """A read as it was sent, with the headers and cookies of its session. None for a write, or without a response."""
    error: Unreachable | None = None
    """The reason why there was no response."""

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


async def draft_application(name: str, given: ApplicationInput, criteria: HealthCriteria) -> ApplicationDraft:
    """Log in, try each request, and return the Application document.

    Raises:
        UsageError: The input is inconsistent, or its credentials cannot be sent safely.
        Refused: The login does not work.
        Unreachable: There is a login, and the application does not respond.
    """
    origin = _common_origin(given)
    if given.login is not None:
        _check_transport(origin)
    secrets = Secrets()
    async with contextlib.aclosing(Browser(origin, given.ca_file)) as browser:
        given = await _prefer_basic_authentication(browser, given)
        requests = [_without_replaced_headers(request, given) for request in given.requests]
        session = None if given.login is None else await log_in(browser, given.login, requests, given.headers, secrets)
        trials = [
            await _try_request(browser, request, given.headers, session, secrets, criteria) for request in requests
        ]
    # A repeated `init` names the earlier requests again, but by the pages to which they have redirected.
    trials = [trial for index, trial in enumerate(trials) if all(trial.steps != each.steps for each in trials[:index])]
    if session is not None and criteria.status is None:
        _check_logged_in(trials)
    headers = secrets.protect_headers({**given.headers, **(session.header_templates if session else {})})
    entries = [
        _request_entry(request_name, trial, criteria)
        for request_name, trial in zip(_request_names(trial.request for trial in trials), trials, strict=True)
    ]
    if session is None:
        headers |= _extract_common_headers(entries)
    if secrets.values:
        _check_transport(origin)
    optional_fields = {
        "caFile": given.ca_file and str(given.ca_file),
        "headers": headers,
        "login": session.steps if session else None,
    }
    spec = {
        "baseUrl": origin,
        **{key: value for key, value in optional_fields.items() if value},
        "requests": entries,
    }
    document = {"apiVersion": API_VERSION, "kind": "Application", "metadata": {"name": name}, "spec": spec}
    return ApplicationDraft(document, secrets.values, trials)


def application_text(draft: ApplicationDraft) -> str:
    """Return the Application document as YAML, with introductory comments for the user."""
    comments = _APPLICATION_HEADER + _SECRETS_COMMENT if draft.secrets else _APPLICATION_HEADER
    return comments + as_yaml([draft.document])


def parse_application(file: Path, text: str) -> ApplicationSpec:
    """Return the spec of the Application in a file. Raises `InvalidDocument`, or `UsageError` if there is none."""
    model = _find_application(file, text).model
    assert isinstance(model, Application)
    return model.spec


def read_application_spec(file: Path) -> Json:
    """Return the spec of the Application in a file as it is written. Raises as `parse_application` does."""
    return dict(_find_application(file, read_text(file)).source_data["spec"])


def read_application_name(file: Path) -> str:
    """Return the name of the Application in a file. Raises as `parse_application` does."""
    return str(_find_application(file, read_text(file)).source_data["metadata"]["name"])


def _find_application(file: Path, text: str) -> Document:
    for document in load_documents(text, str(file)):
        if isinstance(document.model, Application):
            return document
    raise UsageError(f"found no Application in {file}", hint="replace it with --url URL --force")


def _common_origin(given: ApplicationInput) -> str:
    """Return the origin of all requests and of the login, or raise `UsageError` if there are several."""
    origins = [request.origin for request in given.requests]
    if given.login is not None:
        origins.append(origin_of(given.login.page_url))
    first_origin, *other_origins = dict.fromkeys(origins)
    if other_origins:
        raise UsageError(
            f"found requests to both {first_origin} and {other_origins[0]}, expected one scheme, host and port",
            hint="name another folder for each application; to replace the earlier requests, add --forget url",
        )
    return first_origin


def _check_transport(origin: str) -> None:
    """Raise `UsageError` if a peer would refuse to send secrets to the application."""
    if validate_secret_transport(origin, (), verify=True, proxy_url=None):
        raise UsageError(
            f"cannot send credentials to {origin}: that needs HTTPS with a verified certificate, or this machine",
            hint="publish or forward the application's port on 127.0.0.1, and use that address",
        )


async def _prefer_basic_authentication(browser: Browser, given: ApplicationInput) -> ApplicationInput:
    """Replace a form login by an Authorization header if the application takes that instead of showing a form."""
    if given.login is None:
        return given
    authorization = basic_authorization(f"{given.login.user}:{given.login.password}")
    with_header = given._replace(headers={**given.headers, "Authorization": authorization}, login=None)
    visit = await browser.visit(HttpRequest(given.login.page_url, headers=given.headers))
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
    for request in given.requests:
        anonymous = HttpRequest(request.url, headers=given.headers)
        if request.is_safe and (await browser.visit(anonymous)).needs_login:
            visit = await browser.visit(anonymous._replace(headers={**given.headers, "Authorization": authorization}))
            return visit.destination.status < 400 and not visit.needs_login
    return False


def _without_replaced_headers(request: HttpRequest, given: ApplicationInput) -> HttpRequest:
    """Return a request with its token in a header, and without the headers that the user's or a login replace."""
    request = move_credentials_to_headers(request)
    replaced_names = {name.lower() for name in given.headers}
    if given.login is not None:
        replaced_names.add("authorization")
    headers = {name: value for name, value in request.headers.items() if name.lower() not in replaced_names}
    return request._replace(headers=headers)


async def _try_request(
    browser: Browser,
    request: HttpRequest,
    user_headers: Mapping[str, str],
    session: Session | None,
    secrets: Secrets,
    criteria: HealthCriteria,
) -> RequestAttempt:
    """Send a request in the current session, and measure its response time."""
    shared_headers = {name: value for name, value in user_headers.items() if TOKEN_PLACEHOLDER not in value}
    if session is not None:
        shared_headers |= session.headers
    correlated = CorrelatedRequest([describe_request(request, secrets)], request)
    try:
        if session is not None and not request.is_safe:
            correlated = await correlate(browser, request, secrets, shared_headers)
        current_request = correlated.request._replace(headers={**correlated.request.headers, **shared_headers})
        visit = await browser.visit(current_request)
        if not request.is_safe or visit.needs_login:
            return RequestAttempt(request, correlated.steps, visit, visit.response.milliseconds)
        if criteria.status is None and visit.destination.status < 300 <= visit.response.status:
            # The redirect itself would reach no dependency, so the page behind it is probed instead.
            request = request._replace(url=visit.destination.url)
            current_request = current_request._replace(url=visit.destination.url)
            correlated = CorrelatedRequest([describe_request(request, secrets)], request)
            visit = Visit(visit.destination, visit.destination)
        times = [(await browser.send(current_request)).milliseconds for _ in range(_SAMPLE_COUNT)]
    except Unreachable as error:
        # The application may not be running yet. The check of the written documents reports the reason.
        return RequestAttempt(request, correlated.steps, None, error=error)
    sent = current_request._replace(headers={**browser.cookie_header(current_request.url), **current_request.headers})
    return RequestAttempt(request, correlated.steps, visit, statistics.median(times), sent)


async def while_reading[T](drafts: Sequence[ApplicationDraft], discovery: Awaitable[T]) -> T:
    """Await a discovery, and send the applications' reads meanwhile: an idle service may have no connection at all."""
    task = asyncio.ensure_future(discovery)
    reading_drafts = [draft for draft in drafts if any(trial.sent is not None for trial in draft.trials)]
    while reading_drafts and not task.done():
        for draft in reading_drafts:
            await _repeat_reads(draft)
        await asyncio.wait([task], timeout=1)
    return await task


async def _repeat_reads(draft: ApplicationDraft) -> None:
    """Send reads once more, so that the service calls its dependencies. Raises `Unreachable` if it does not respond."""
    spec = draft.document["spec"]
    ca_file = Path(spec["caFile"]) if "caFile" in spec else None
    async with contextlib.aclosing(Browser(spec["baseUrl"], ca_file)) as browser:
        for trial in draft.trials:
            if trial.sent is not None:
                await browser.send(trial.sent)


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
        expect["status"] = "3xx"  # A form confirms its submission with an HTTP redirect.
    expect["maxLatencyMs"] = criteria.max_latency_ms or latency_limit_ms(trial.milliseconds * len(trial.steps))
    fields = trial.steps[0] if len(trial.steps) == 1 else {"sequence": trial.steps}
    return {"name": name, **fields, "expect": expect}


def _request_names(requests: Iterable[HttpRequest]) -> list[str]:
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
