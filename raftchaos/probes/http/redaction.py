"""Removes secrets, cookies and captured values from responses and from the failures that quote them.

Captured values are removed from the failures and not from a response's body, because replacing an ID could break valid
JSON.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.structs import asdict, replace
from multidict import CIMultiDict

from raftchaos.common import concealment
from raftchaos.common.concealment import MASK, MIN_SECRET_LENGTH
from raftchaos.measurements.probe_failures import ELLIPSIS, BodyPartlySearched, ProbeFailure, RedirectChanged
from raftchaos.probes.http.response import HttpResponse

_QUOTING_FIELDS: Final = ("actual", "body")
"""The names of the fields in which failures quote a response."""


def _spellings(values: Iterable[str]) -> list[str]:
    """Return the forms in which a response or an excerpt may repeat the values, with the longest first."""
    spellings = {spelling for value in values for spelling in concealment.spellings(value)}
    return sorted(spellings, key=len, reverse=True)


def _redact(text: str, spellings: Sequence[str]) -> str:
    for spelling in spellings:
        text = text.replace(spelling, MASK)
    return text


def redact_response(response: HttpResponse, secrets: Iterable[str]) -> HttpResponse:
    """Return a response without the secrets of its request, so that no expectation can test for their content."""
    spellings = _spellings(secrets)
    if not spellings:
        return response
    headers = CIMultiDict((name, _redact(value, spellings)) for name, value in response.headers.items())
    return response._replace(headers=headers, text=_redact(response.text, spellings))


def redact_location(response: HttpResponse, values: Iterable[str]) -> HttpResponse:
    """Redact the path segments of an HTTP redirect's target that are among the values, as the baseline stores it."""
    location = response.headers.get("Location")
    if location is None:
        return response
    spellings = set(_spellings(value for value in values if len(value) >= MIN_SECRET_LENGTH))
    path, separator, query = location.partition("?")
    segments = (MASK if segment in spellings else segment for segment in path.split("/"))
    headers = response.headers.copy()
    headers["Location"] = "/".join(segments) + separator + query
    return response._replace(headers=headers)


def redact_failure[FailureT: ProbeFailure](failure: FailureT, values: Iterable[str]) -> FailureT:
    """Return a failure whose excerpts contain none of the values, nor the beginning of one that was cut off."""
    if isinstance(failure, BodyPartlySearched):
        return replace(failure, mismatch=redact_failure(failure.mismatch, values))
    if isinstance(failure, RedirectChanged):
        return failure  # `redact_location` has covered the target.
    excerpts = {name: value for name, value in asdict(failure).items() if name in _QUOTING_FIELDS}
    if not any(isinstance(excerpt, str | tuple) for excerpt in excerpts.values()):
        return failure
    spellings = _spellings(value for value in values if len(value) >= MIN_SECRET_LENGTH)
    changes: dict[str, Any] = {}
    for name, excerpt in excerpts.items():
        if isinstance(excerpt, str):
            changes[name] = _redact_excerpt(excerpt, spellings)
        elif isinstance(excerpt, tuple):
            changes[name] = tuple(_redact_excerpt(text, spellings) for text in excerpt)
    return replace(failure, **changes)


def _redact_excerpt(excerpt: str, spellings: Sequence[str]) -> str:
    redacted = _redact(excerpt, spellings)
    text = redacted.removesuffix(ELLIPSIS)
    for start in range(len(text) - MIN_SECRET_LENGTH + 1):
        if any(spelling.startswith(text[start:]) for spelling in spellings):
            return text[:start] + MASK
    return redacted
