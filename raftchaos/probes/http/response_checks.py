"""Decides whether an HTTP response is good. Probes, loads and write audits all use these rules.

A response is good if it meets the user's expectations, and resembles the baseline in every aspect about which the user
has said nothing. The baseline is the shape of the good responses before the experiment's first fault (see
`raftchaos.probes.http.response_shape`).

| aspect                                       | is not compared with the baseline if the user expects |
|----------------------------------------------|-------------------------------------------------------|
| status class                                 | a `status`                                            |
| redirect target                              | a `Location` header                                   |
| media type                                   | a `Content-Type` header                               |
| a sign of an error, an empty body, a prefix  | a `body` without `complete`                           |
| valid JSON, the end of a page or of a stream | (always compared)                                     |

Until there is a baseline, a response needs a 2xx status, or must be the HTTP redirect with which a form confirms a
submission. Other requests may not be confirmed that way: a page that redirects from the start is usually behind a
login, and would look the same if the service were broken. Nothing here performs I/O.
"""

import json
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.schema.json_paths import find_all
from raftchaos.common.schema.safe_regex import Glob
from raftchaos.measurements.probe_failures import (
    BodyPartlySearched,
    CompletenessUnknown,
    HeaderMismatch,
    InvalidJsonBody,
    JsonBodyTooLarge,
    JsonPathNotFound,
    JsonValueMismatch,
    RedirectChanged,
    ResponseFailure,
    UnexpectedStatus,
    excerpt,
)
from raftchaos.probes.access.cpu_limit import call_with_cpu_limit, check_text
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.catalog.http import HttpExpected
from raftchaos.probes.catalog.http_requests import BodyExpected, ResponseExpected
from raftchaos.probes.http import response_shape
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.results.response_shapes import ResponseBaseline, ResponseShape, merge_baselines

Expectation = ResponseExpected | HttpExpected

_SUCCESS_CLASS: Final = "2xx"
_READ_METHODS: Final = ("GET", "HEAD", "OPTIONS")
_CONFIRMING_REDIRECTS: Final = (302, 303)
"""The statuses of the Post/Redirect/Get pattern. Other HTTP redirects mean that the request must be sent elsewhere."""


class ResponseChecker:
    """Checks the responses of one probe or load, and collects their shapes until it is given the baseline.

    The cluster's leader merges the shapes from all nodes, and stores the result before the first fault. A checker never
    makes its own baseline, so one that starts during a fault cannot mistake broken responses for normal ones.
    """

    def __init__(self) -> None:
        self.baseline: ResponseBaseline | None = None
        """The baseline of the experiment, or None while it is being collected."""
        self._new_shapes: ResponseBaseline = ()
        self._body_size: int | None = None

    def check(
        self, expected: Expectation, response: HttpResponse, *, method: str, position: int = 0
    ) -> ResponseFailure | None:
        """Return why a response is not good, or None if it is. The latency is not checked.

        Args:
            method: The method of the request.
            position: The index of the request in its sequence. Each request has a baseline of its own.

        Raises:
            ProbeUnavailableError: The expectation about the body could not be evaluated.
        """
        if self.baseline is not None:
            shape = self.baseline[position] if position < len(self.baseline) else None
            failure = check_response(expected, response, baseline=shape)
        else:
            failure = check_response(expected, response, may_redirect=method.upper() not in _READ_METHODS)
            if failure is None:
                shapes = (*(None,) * position, response_shape.shape_of(response))
                self._new_shapes = merge_baselines(self._new_shapes, shapes)
        has_content = failure is None and _status_class(response.status) == _SUCCESS_CLASS
        self._body_size = len(response.text) if has_content and not _states_content(expected) else None
        return failure

    def take_body_size(self) -> int | None:
        """Return the length of the latest body once, or None if its response was bad or the user says what it holds.

        A short body may be a sensible fallback, so it fails no check. The `service` probe judges the series of lengths.
        """
        size = self._body_size
        self._body_size = None
        return size

    def take_new_shapes(self) -> ResponseBaseline:
        """Return the shapes that were collected since the last call."""
        shapes = self._new_shapes
        self._new_shapes = ()
        return shapes


def check_response(
    expected: Expectation, response: HttpResponse, *, baseline: ResponseShape | None = None, may_redirect: bool = False
) -> ResponseFailure | None:
    """Check the status, headers and body of a response, and return the first failure, or None if all checks pass.

    Args:
        baseline: The shape of the good responses to the same request before the first fault, if it is known.
        may_redirect: Whether an HTTP redirect can confirm the request if there is neither a baseline nor an expected
            status.

    Raises:
        ProbeUnavailableError: The expectation about the body could not be evaluated.
    """
    failure: ResponseFailure | None = _check_status(expected, response, baseline, may_redirect)
    if failure is None and (expected.headers or expected.body):
        failure = call_with_cpu_limit(_check_content, expected, response)
    if failure is None and baseline is not None and _is_comparable(expected, response, baseline):
        failure = _compare_with_baseline(expected, response, baseline)
    return failure


def _status_class(status: int) -> str:
    return f"{status // 100}xx"


def _check_status(
    expected: Expectation, response: HttpResponse, baseline: ResponseShape | None, may_redirect: bool
) -> UnexpectedStatus | None:
    baseline_statuses: tuple[str, ...] = ()
    if expected.status:
        patterns = tuple(map(str, expected.status))
    elif baseline is not None:
        patterns = tuple(sorted(set(map(_status_class, baseline.statuses))))
        baseline_statuses = tuple(map(str, baseline.statuses))
    elif may_redirect and response.status in _CONFIRMING_REDIRECTS and not response_shape.redirects_to_login(response):
        return None
    else:
        patterns = (_SUCCESS_CLASS,)
    if str(response.status) in patterns or _status_class(response.status) in patterns:
        return None
    # An HTTP redirect is reported, not followed: it might loop, or lead to another service.
    return UnexpectedStatus(response.status, patterns, response_shape.redirect_target(response), baseline_statuses)


def _states_content(expected: Expectation) -> bool:
    return expected.body is not None and not expected.body.complete


def _is_comparable(expected: Expectation, response: HttpResponse, baseline: ResponseShape) -> bool:
    """Return whether the baseline says anything about a response with an acceptable status.

    It does not if the user allows a kind of response that did not occur before the faults, such as a 503 or a 204.
    """
    if _status_class(response.status) not in map(_status_class, baseline.statuses):
        return False
    is_named_status = str(response.status) in map(str, expected.status or ())
    is_redirect = response.status in response_shape.REDIRECT_STATUSES
    return response.status in baseline.statuses or is_redirect or not is_named_status


def _compare_with_baseline(
    expected: Expectation, response: HttpResponse, baseline: ResponseShape
) -> ResponseFailure | None:
    """Compare the aspects of a response about which the user has said nothing."""
    expected_headers = {name.lower() for name in expected.headers or {}}
    target = response_shape.redirect_target(response)
    if target is not None:
        if "location" in expected_headers:
            return None
        if not response_shape.is_usual_target(baseline, target):
            return RedirectChanged(response.status, target, baseline.redirects)
    must_be_complete = expected.body is not None and expected.body.complete
    states_content = _states_content(expected)
    if error := response_shape.compare_reported_errors(baseline, response):
        # A response that reports an error does not pretend to be complete, so the user's expectation alone decides.
        return None if states_content else error
    if target is not None or baseline.body is None:
        return None
    if not states_content and (failure := response_shape.compare_length(baseline, response)):
        return failure
    if changed_media_type := response_shape.compare_media_type(baseline.body, response):
        return None if "content-type" in expected_headers else changed_media_type
    if not states_content and (error := response_shape.compare_content(baseline, response)):
        return error
    if failure := response_shape.compare_structure(baseline.body, response):
        return failure
    if failure := response_shape.compare_compression(baseline, response):
        return failure
    if must_be_complete and not response_shape.reveals_missing_content(baseline):
        raise ProbeUnavailableError(CompletenessUnknown())
    return None


def _check_content(expected: Expectation, response: HttpResponse) -> ResponseFailure | None:
    for name, globs in (expected.headers or {}).items():
        values = response.headers.getall(name, [])
        if not any(Glob(glob).matches(value) for glob in globs for value in values):
            return HeaderMismatch(name, tuple(map(excerpt, values)), tuple(globs))
    return None if expected.body is None else _check_body(expected.body, response)


def _check_body(expected: BodyExpected, response: HttpResponse) -> ResponseFailure | None:
    mismatch = check_text(expected, response.text)
    if mismatch is not None:
        if not response.is_complete:
            raise ProbeUnavailableError(BodyPartlySearched(mismatch, limits.MAX_PROBE_BODY_BYTES))
        return mismatch
    if expected.json_path is None:
        return None
    if not response.is_complete:
        raise ProbeUnavailableError(JsonBodyTooLarge(limits.MAX_PROBE_BODY_BYTES))
    try:
        document = json.loads(response.text)
    except ValueError, RecursionError:
        return InvalidJsonBody(excerpt(response.text))
    values = find_all(expected.json_path, document)
    if not values:
        return JsonPathNotFound(expected.json_path, excerpt(response.text))
    for value in values:
        if expected.equals is not None and not _json_equal(value, expected.equals):
            return JsonValueMismatch(
                expected.json_path,
                actual=excerpt(json.dumps(value, ensure_ascii=False)),
                expected=json.dumps(expected.equals, ensure_ascii=False),
            )
    return None


def _json_equal(actual: Any, expected: str | bool | float) -> bool:
    """Compare two JSON values. Unlike in Python, true does not equal 1."""
    return bool(actual == expected) and isinstance(actual, bool) == isinstance(expected, bool)
