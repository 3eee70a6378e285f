"""Adds newly tried requests to an application that the user may have edited."""

import itertools
from collections.abc import Collection
from typing import Final

from raftchaos.common.errors import UsageError
from raftchaos.onboarding.http_request import Json, origin_of

_REQUEST_FIELDS: Final = ("method", "path", "headers", "body", "form", "sequence")


def merge_applications(
    earlier: Json, tried: Json, *, renews_login: bool, renewed_expectations: Collection[str]
) -> Json:
    """Return the spec of an application with the requests of another. Raises `UsageError` if their hosts differ.

    A request with the method and the path of an earlier one keeps the name and the expectations of that.

    Args:
        renews_login: Whether the login and the common headers are those of `tried`, which then has all requests.
        renewed_expectations: The fields of `expect` that `tried` decides for the earlier requests too.
    """
    if origin_of(earlier["baseUrl"]) != origin_of(tried["baseUrl"]):
        raise UsageError(
            f"found requests to both {earlier['baseUrl']} and {tried['baseUrl']}, expected one scheme, host and port",
            hint="to replace the earlier requests, delete the service's `application`",
        )
    merged = _with_fields_of(earlier, tried, ("headers", "login")) if renews_login else dict(earlier)
    merged = _with_fields_of(merged, tried, ["caFile"])
    common_headers = merged.get("headers") or {}
    requests = list(earlier["requests"])
    # Requests may differ only in their bodies, so each earlier one is matched once.
    unmatched = {index: _method_and_path(request) for index, request in enumerate(requests)}
    for tried_request in tried["requests"]:
        request = tried_request if renews_login else _with_own_headers(tried_request, tried, common_headers)
        index = next((index for index, key in unmatched.items() if key == _method_and_path(request)), None)
        if index is None:
            requests.append({**request, "name": _free_name(request["name"], [each["name"] for each in requests])})
            continue
        del unmatched[index]
        requests[index] = _renewed(requests[index], request, renewed_expectations)
    return {**merged, "requests": requests}


def _renewed(earlier: Json, tried: Json, renewed_expectations: Collection[str]) -> Json:
    request = _with_fields_of(earlier, tried, _REQUEST_FIELDS)
    if "sequence" not in tried and earlier.get("headers"):
        request["headers"] = {**earlier["headers"], **tried.get("headers", {})}
    if renewed_expectations:
        request["expect"] = _with_fields_of(earlier.get("expect") or {}, tried["expect"], renewed_expectations)
    return request


def _with_fields_of(earlier: Json, tried: Json, keys: Collection[str]) -> Json:
    """Return a mapping in which some fields are present, and have their values, as in another."""
    kept = {key: value for key, value in earlier.items() if key in tried or key not in keys}
    return kept | {key: tried[key] for key in keys if key in tried}


def _with_own_headers(request: Json, tried: Json, common_headers: Json) -> Json:
    """Return a request with those common headers of its application that the merged one lacks."""
    missing = {name: value for name, value in tried.get("headers", {}).items() if common_headers.get(name) != value}
    if not missing or "sequence" in request:
        return request
    return {**request, "headers": {**missing, **request.get("headers", {})}}


def _method_and_path(request: Json) -> tuple[str, str]:
    step = (request.get("sequence") or [request])[-1]
    return str(step.get("method", "GET")).upper(), step.get("path", "/")


def _free_name(name: str, taken: Collection[str]) -> str:
    candidates = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
    return next(candidate for candidate in candidates if candidate not in taken)
