"""Derives the shape of an HTTP response, and compares a response with the shape of earlier ones.

A shape (see `raftchaos.probes.results.response_shapes`) ignores content, so a fallback page or a shorter list has the
same shape as the usual response. An HTTP redirect to a login page, an error message or half a response does not. Only
the content of a plain text that never varied counts, since nothing else shows that its end is missing. Its shape holds
at most 256 bits of running checksums, which is enough to recognize a prefix.

All functions are pure, and their time is linear in the size of the response.
"""

import math
import re
import zlib
from collections.abc import Iterator
from typing import Final

import msgspec

from raftchaos.common.network.sse import JSON_LINES_TYPES
from raftchaos.measurements.probe_failures import ErrorInResponse, IncompleteBody, MediaTypeChanged
from raftchaos.probes.http.error_signs import ErrorSign, signs_in_json, signs_in_page, signs_in_text
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.results.response_shapes import (
    MAX_FINGERPRINT_LENGTH,
    MAX_LABEL_LENGTH,
    BodyShape,
    ErrorSignKind,
    ResponseShape,
    matches_label,
)

REDIRECT_STATUSES: Final = frozenset({301, 302, 303, 307, 308})

_URL_PARTS: Final = re.compile(r"(?:(?:[A-Za-z]+:)?//(?:[^/?#@]*@)?(?P<host>[^/?#:]*)[^/?#]*)?(?P<path>[^?#]*)")
_WORD_SEGMENT: Final = re.compile(r"(?:[A-Za-z][a-z]{0,15}(?:[-_.][a-z]{1,16}){0,2})?")
"""A path segment that a programmer has written, such as `sign_in`. Any other is taken for an identifier or a token."""
_WORD_HOST: Final = re.compile(r"[a-z.-]+")
_ID_PLACEHOLDER: Final = "{id}"
_LETTER_ID: Final = re.compile(r"(?!create)[a-z]{6,}")
_ERROR_PATH: Final = re.compile(r"/(?:error|fail|expired|denied|forbidden|maintenance|unavailable|unauth)[a-z]*$")
_ERROR_PARAMETER: Final = re.compile(r"[?&](errors?)(?:$|&|=(?!$|&|0|false))")
_LOGIN_PATH: Final = re.compile(
    r"(?:^|[/._-])(?:log[-_]?[io]n|sign[-_]?in|sso|authorize|authenticate)(?:$|[/._-])|/(?:auth|sessions?/new)/?$",
    re.IGNORECASE,
)

_MEDIA_TYPE: Final = re.compile(r"[a-z0-9.+-]+/[a-z0-9.+-]+")
_EVENT_STREAM_TYPE: Final = "text/event-stream"
_MARKUP_TYPES: Final = ("html", "xml")
_HTML_END: Final = "</html>"
_HTML_TAIL_LENGTH: Final = 16_384
"""How much of a page's end is searched for its closing tag. Scripts and comments often follow the tag."""

_JSON_VALUE: Final = msgspec.json.Decoder(msgspec.Raw)

_FINAL_EVENTS: Final = 3
"""The number of events at a stream's end among which its final event is sought. Statistics or pings may follow it."""
_EVENT_NAME: Final = re.compile(r"^event: ?([A-Za-z_.-]{1,40})$", re.MULTILINE)
_EVENT_DATA: Final = re.compile(r"^data: ?(.*)$", re.MULTILINE)
_END_WORD: Final = r"(?:done|end|eof|stop|finish(?:ed)?|final|completed?)"
_END_SENTINEL: Final = re.compile(rf"\[{_END_WORD}\]|(?-i:DONE|END|EOF)", re.IGNORECASE)
_END_FIELD: Final = re.compile(
    rf'"{_END_WORD}"\s*:\s*true|"(?:type|event)"\s*:\s*"(?:[a-z]{{1,20}}[._-])?{_END_WORD}"|"finish_?reason"(?=\s*:\s*")',
    re.IGNORECASE,
)
"""The ways in which a JSON event says that it is the last one."""
_ERROR_EVENT: Final = "event: error"

_MIN_CONSTANT_RESPONSES: Final = 3
"""The number of identical bodies after which a body counts as constant."""
_MIN_PREFIX_CHECKSUMS: Final = 6
"""The number of checksums that must match in a prefix. Another text matches them with probability 1 in 4,096."""
_CHECKSUM_MASK: Final = 0b11


def shape_of(response: HttpResponse) -> ResponseShape:
    """Return the shape of a single response."""
    signs = 0
    for sign in (*_reported_errors(response), *_signs_of_wrong_content(response)):
        signs |= sign.kind.value
    if response.is_compression_unfinished:
        signs |= ErrorSignKind.UNFINISHED_COMPRESSION.value
    target = redirect_target(response)
    if target is not None:
        return ResponseShape((response.status,), redirects=(target,), error_signs=signs)
    return ResponseShape((response.status,), body=_body_shape(response), error_signs=signs)


def _body_shape(response: HttpResponse) -> BodyShape:
    media_type = _media_type(response)
    if not response.is_complete:
        return BodyShape((media_type,), has_content=True)
    is_json = _is_json(response)
    end_marker = _end_marker(response)
    # Structured text is not compared by its prefix: a page with less content is whole if it has its end.
    is_plain_text = not (is_json or end_marker or media_type.endswith(_MARKUP_TYPES + JSON_LINES_TYPES))
    plain_text = response.text.encode() if is_plain_text else b""
    return BodyShape(
        (media_type,),
        has_content=bool(response.text.strip()),
        is_json=is_json,
        end_marker=end_marker,
        length=len(plain_text),
        fingerprint=_fingerprint(plain_text, len(plain_text)),
        ends_with_newline=plain_text.endswith(b"\n"),
    )


# ---- HTTP redirects


def redirect_target(response: HttpResponse) -> str | None:
    """Return the target of an HTTP redirect without its varying or secret parts, or None for other responses.

    For example, `/orders/17/?token=x` becomes `/orders/{id}`. A host is kept only if its name has no digits, because
    addresses and numbered hosts differ between the replicas of a service.
    """
    if response.status not in REDIRECT_STATUSES or "Location" not in response.headers:
        return None
    host, path = _split_location(response)
    segments = (segment if _WORD_SEGMENT.fullmatch(segment) else _ID_PLACEHOLDER for segment in path.split("/"))
    template = "/".join(segments).rstrip("/") or "/"
    if _WORD_HOST.fullmatch(host):
        template = host + template
    return template[:MAX_LABEL_LENGTH]


def is_usual_target(baseline: ResponseShape, target: str) -> bool:
    """Return whether an HTTP redirect target occurs in the baseline.

    A short random identifier sometimes has no digit, so `/orders/qhzkwe` matches `/orders/{id}`. `/orders/new` and
    `/orders/failed` do not. A login page or an error page matches only itself, and not even a wildcard.
    """
    if _LOGIN_PATH.search(target) or _ERROR_PATH.search(target):
        return target in baseline.redirects
    parent, _, name = target.rpartition("/")
    if parent and _LETTER_ID.fullmatch(name) and f"{parent}/{_ID_PLACEHOLDER}" in baseline.redirects:
        return True
    return matches_label(baseline.redirects, target)


def redirects_to_login(response: HttpResponse) -> bool:
    """Return whether the target of an HTTP redirect is named like a login page."""
    _, path = _split_location(response)
    return _LOGIN_PATH.search(path) is not None


def _split_location(response: HttpResponse) -> tuple[str, str]:
    """Return the host (empty if there is none) and the path of the Location header."""
    parts = _URL_PARTS.match(response.headers.get("Location", ""))
    assert parts is not None, "every part of the pattern is optional"
    return (parts["host"] or "").lower(), parts["path"]


# ---- Media types and errors


def _media_type(response: HttpResponse) -> str:
    media_type = _MEDIA_TYPE.match(response.headers.get("Content-Type", "").lower())
    return media_type[0][:MAX_LABEL_LENGTH] if media_type else ""


def compare_media_type(baseline: BodyShape, response: HttpResponse) -> MediaTypeChanged | None:
    """Check that a response has one of the media types of the baseline."""
    media_type = _media_type(response)
    if matches_label(baseline.media_types, media_type):
        return None
    return MediaTypeChanged(media_type, baseline.media_types)


def compare_reported_errors(baseline: ResponseShape, response: HttpResponse) -> ErrorInResponse | None:
    """Check that a response reports no error in its JSON, at the end of its stream, or in its HTTP redirect's query."""
    return _first_new_sign(baseline, response, _reported_errors(response))


def compare_content(baseline: ResponseShape, response: HttpResponse) -> ErrorInResponse | None:
    """Check that an error page, a login page or an error text has not replaced the usual content."""
    return _first_new_sign(baseline, response, _signs_of_wrong_content(response))


def _first_new_sign(
    baseline: ResponseShape, response: HttpResponse, signs: Iterator[ErrorSign]
) -> ErrorInResponse | None:
    sign = next((sign for sign in signs if not baseline.error_signs & sign.kind), None)
    return ErrorInResponse(response.status, sign.description) if sign else None


def _reported_errors(response: HttpResponse) -> Iterator[ErrorSign]:
    if response.status in REDIRECT_STATUSES:
        if parameter := _ERROR_PARAMETER.search(response.headers.get("Location", "")):
            yield ErrorSign(ErrorSignKind.ERROR_PARAMETER, f"?{parameter[1]}")
    elif events := _events(response):
        for event in events[-_FINAL_EVENTS:]:
            if _event_name(event) == _ERROR_EVENT:
                yield ErrorSign(ErrorSignKind.ERROR_EVENT, _ERROR_EVENT)
            yield from signs_in_json(_event_data(event))
    else:
        yield from signs_in_json(response.text)


def _signs_of_wrong_content(response: HttpResponse) -> Iterator[ErrorSign]:
    if response.status in REDIRECT_STATUSES:
        return
    yield from signs_in_text(response.text)
    media_type = _media_type(response)
    # Without a media type, a browser shows a body that begins with a tag as a page.
    if "html" in media_type or (not media_type and response.text.lstrip().startswith("<")):
        yield from signs_in_page(response.text)


# ---- Completeness


def compare_structure(baseline: BodyShape, response: HttpResponse) -> IncompleteBody | None:
    """Check that a body is valid JSON and has its end marker, if all bodies of the baseline did.

    A body that was too large to read is not checked.
    """
    if not response.is_complete:
        return None
    if baseline.is_json and not _is_json(response):
        return IncompleteBody("invalidJson")
    if baseline.end_marker and baseline.end_marker not in _end_markers(response):
        return IncompleteBody("missingEnd", baseline.end_marker)
    return None


def compare_compression(baseline: ResponseShape, response: HttpResponse) -> IncompleteBody | None:
    """Check that a compressed body has its end, unless the service left that out before the faults too."""
    if response.is_compression_unfinished and not baseline.error_signs & ErrorSignKind.UNFINISHED_COMPRESSION:
        return IncompleteBody("unfinishedCompression")
    return None


def compare_length(baseline: ResponseShape, response: HttpResponse) -> IncompleteBody | None:
    """Check that a body is neither unusually empty, nor only the beginning of a text that used to be constant."""
    body = baseline.body
    if body is None or not response.is_complete:
        return None
    if body.has_content and not response.text.strip():
        return IncompleteBody("empty")
    if baseline.count < _MIN_CONSTANT_RESPONSES or len(response.text) >= body.length:
        return None
    text = response.text.encode()
    # A text that still ends with a line break is more likely a list with fewer entries.
    if len(text) >= body.length or (body.ends_with_newline and text.endswith(b"\n")):
        return None
    fingerprint = _fingerprint(text, body.length)
    is_prefix = len(fingerprint) >= _MIN_PREFIX_CHECKSUMS and body.fingerprint.startswith(fingerprint)
    return IncompleteBody("prefix") if is_prefix else None


def reveals_missing_content(baseline: ResponseShape) -> bool:
    """Return whether a comparison with this baseline would notice that the end of an answer is missing.

    Valid JSON and the end of an HTML page do not suffice, because a service can wrap half an answer in either.
    """
    body = baseline.body
    if body is None:
        return False
    is_constant_text = body.length > 0 and baseline.count >= _MIN_CONSTANT_RESPONSES
    return is_constant_text or body.end_marker not in ("", _HTML_END)


def _fingerprint(text: bytes, full_length: int) -> str:
    """Return two bits of a running checksum at evenly spaced positions of a text, as one digit per position.

    The fingerprint of a prefix is a prefix of the fingerprint, so a prefix can be recognized without storing the text.

    Args:
        full_length: The length of the whole text, which determines the spacing.
    """
    stride = max(1, math.ceil(full_length / MAX_FINGERPRINT_LENGTH))
    checksum = 0
    digits = []
    for end in range(stride, len(text) + 1, stride):
        checksum = zlib.crc32(text[end - stride : end], checksum)
        digits.append(str(checksum & _CHECKSUM_MASK))
    return "".join(digits)


def _is_json(response: HttpResponse) -> bool:
    """Return whether a body is JSON. A bare number or string counts only if the media type says so."""
    if not (_media_type(response).endswith("json") or response.text.lstrip().startswith(("{", "["))):
        return False
    if _media_type(response).endswith(JSON_LINES_TYPES):
        return False  # A stream with a single event would be valid JSON, although the next stream need not be.
    try:
        _JSON_VALUE.decode(response.text)
    except ValueError, RecursionError:
        return False
    return True


def _end_marker(response: HttpResponse) -> str:
    """Return the marker that shows that a body is complete, or an empty string if it has none."""
    events = _events(response)
    # What the first of several events also has is a property of ordinary events.
    ordinary_markers = _event_markers(events[:1]) if len(events) > 1 else []
    return next((marker for marker in _end_markers(response) if marker not in ordinary_markers), "")


def _end_markers(response: HttpResponse) -> list[str]:
    """Return the possible markers near the end of a body, the most telling one first."""
    if events := _events(response):
        return _event_markers(events[-_FINAL_EVENTS:])
    return [_HTML_END] if _HTML_END in response.text[-_HTML_TAIL_LENGTH:].lower() else []


def _event_markers(events: list[str]) -> list[str]:
    """Return the explicit end markers of some events, and then their names. Later events come first."""
    explicit_ends = [_explicit_end(_event_data(event)) for event in reversed(events)]
    names = [_event_name(event) for event in reversed(events)]
    return [marker for marker in explicit_ends + names if marker]


def _explicit_end(data: str) -> str | None:
    """Return the part of an event's data that announces the end of the stream, or None."""
    marker = _END_SENTINEL.fullmatch(data) or _END_FIELD.search(data)
    return None if marker is None or not marker[0].isascii() else "".join(marker[0].split())


def _events(response: HttpResponse) -> list[str]:
    """Split a stream of server-sent events or JSON lines into its events. Any other body has none."""
    media_type = _media_type(response)
    if media_type.endswith(JSON_LINES_TYPES):
        return [line for line in response.text.split("\n") if line.strip()]
    if media_type != _EVENT_STREAM_TYPE:
        return []
    blocks = response.text.replace("\r\n", "\n").split("\n\n")
    return [block for block in blocks if "data:" in block or "event:" in block]


def _event_name(event: str) -> str | None:
    """Return the line that names a server-sent event, or None."""
    name = _EVENT_NAME.search(event)
    return f"event: {name[1]}" if name else None


def _event_data(event: str) -> str:
    """Return the data of a server-sent event. A JSON line is its own data."""
    return "\n".join(_EVENT_DATA.findall(event)).strip() or event
