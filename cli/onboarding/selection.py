"""Selection of the requests that are worth probing from a browser's recording of a whole session."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from raftchaos.cli.onboarding.recorded import RecordedRequest, is_login
from raftchaos.common import limits
from raftchaos.probes.spec.destructive_requests import appears_destructive

MAX_SELECTED_REQUESTS: Final = 8
"""The maximum number of selected requests. Each becomes a probe that logs in and then runs every second."""
_SESSION_PATH: Final = re.compile(r"(?<![a-z])(log|sign)[-_]?(in|on|out|off)(?![a-z])", re.IGNORECASE)
"""The pattern for the paths of pages that begin or end a session."""
_STATIC_PATH: Final = re.compile(
    r"\.(m?js|css|map|png|jpe?g|gif|svg|ico|webp|avif|woff2?|ttf|otf|eot|mp[34]|webm|wasm|webmanifest)$"
    r"|^/(static|assets|_next/static|\.well-known)/|/manifest\.json$",
    re.IGNORECASE,
)
_ID_SEGMENT: Final = re.compile(r"(?<=/)(\d+|[0-9a-fA-F-]{16,})(?=/|$)")
"""The pattern for a number, hash or UUID in a path. Paths that differ only in these belong to the same endpoint."""


class Selection(NamedTuple):
    """The useful part of a recording."""

    requests: list[RecordedRequest]
    login: RecordedRequest | None
    omitted_write_count: int
    """The number of endpoints that were omitted because their requests may change something."""
    omitted_excess_count: int
    """The number of endpoints that were omitted because of `MAX_SELECTED_REQUESTS`."""
    omitted_destructive: list[RecordedRequest]
    """One request for each endpoint that was omitted because it appears destructive."""


def select_requests(recording: Sequence[RecordedRequest], origin: str | None, *, allow_writes: bool) -> Selection:
    """Return the login of a recording, and one request for each of the application's endpoints.

    Args:
        origin: The application's scheme, host and port, or None to infer them.
        allow_writes: Whether to select requests that may change something, such as POST.
    """
    dynamic_requests = [request for request in recording if not _STATIC_PATH.search(urlsplit(request.url).path)]
    if not dynamic_requests:
        return Selection([], None, 0, 0, [])
    origin = origin or _infer_origin(dynamic_requests)
    own_requests = [request for request in dynamic_requests if request.origin == origin]
    login = _find_login(own_requests)
    if login is not None:
        # The requests that follow the login come first, because they show what users came for.
        login_index = own_requests.index(login)
        own_requests = own_requests[login_index:] + own_requests[:login_index]
    by_endpoint: dict[tuple[str, str], RecordedRequest] = {}
    destructive: dict[tuple[str, str], RecordedRequest] = {}
    for request in filter(_can_be_repeated, own_requests):
        is_destructive = appears_destructive(request.method, request.path, request.headers, request.body)
        group = destructive if is_destructive else by_endpoint
        group.setdefault((request.method, _ID_SEGMENT.sub("*", urlsplit(request.url).path)), request)
    allowed = [request for request in by_endpoint.values() if request.is_safe or allow_writes]
    selected = allowed[:MAX_SELECTED_REQUESTS]
    return Selection(
        selected, login, len(by_endpoint) - len(allowed), len(allowed) - len(selected), list(destructive.values())
    )


def _infer_origin(requests: Sequence[RecordedRequest]) -> str:
    """Return the busiest origin on the host of the first request. A page and its API may be on different ports."""
    host = urlsplit(requests[0].url).hostname
    origins = [request.origin for request in requests if urlsplit(request.url).hostname == host]
    logins = [request for request in requests if is_login(request) and request.origin in origins]
    return logins[0].origin if logins else Counter(origins).most_common(1)[0][0]


def _find_login(requests: Sequence[RecordedRequest]) -> RecordedRequest | None:
    """Return the last attempt at the first login form, since earlier attempts had a wrong password."""
    attempts = [request for request in requests if is_login(request)]
    first_path = urlsplit(attempts[0].url).path if attempts else None
    return next((attempt for attempt in reversed(attempts) if urlsplit(attempt.url).path == first_path), None)


def _can_be_repeated(request: RecordedRequest) -> bool:
    """Return whether a request fits into a probe and leaves the probe's session alone."""
    is_upload = request.header("Content-Type").startswith("multipart/")
    return not (
        request.method == "OPTIONS"
        or is_upload
        or is_login(request)
        or _SESSION_PATH.search(urlsplit(request.url).path)
        or len(request.url) > limits.MAX_PROBE_TEXT_LENGTH
    )
