"""Takes values from a response, for later requests of a sequence to use."""

import json
import re
from html.parser import HTMLParser
from typing import Final

from raftchaos.common import limits
from raftchaos.common.schema.json_paths import find_all
from raftchaos.common.schema.safe_regex import extract
from raftchaos.measurements.probe_failures import JsonBodyTooLarge
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.catalog.http_requests import Capture
from raftchaos.probes.http.cookies import CookieStore
from raftchaos.probes.http.response import HttpResponse

CapturedValue = str | int | float | bool

_MAX_VALUE_LENGTH: Final = 8192
"""The length of the longest value that is captured. Common servers accept no longer header or URL."""
_FIELD_TAG: Final = re.compile(r"""<(?:input|meta)\s(?:[^<>"']|"[^"]*+"|'[^']*+')*+>""", re.IGNORECASE)
"""The start tag of an element that may hold a form field. Parsing a whole page would exceed a check's CPU time."""


def as_text(value: CapturedValue) -> str:
    """Return a string unchanged, and any other value as JSON."""
    return value if isinstance(value, str) else json.dumps(value)


def capture_value(capture: Capture, response: HttpResponse, cookies: CookieStore) -> CapturedValue | None:
    """Return the captured value, or None if the response has no usable one.

    A value is unusable if it is empty or too long, or if it contains a control character, with which it could inject a
    header into a later request.

    Raises:
        ProbeUnavailableError: The body is too large to evaluate a JSONPath on it.
        TextTooLongError: The body is too long for the regular expression.
    """
    value: object
    if capture.header is not None:
        value = response.headers.get(capture.header)
        value = value if value is None or capture.regex is None else extract(capture.regex, value)
    elif capture.cookie is not None:
        value = cookies.get(capture.cookie)
    elif capture.form_field is not None:
        value = _find_form_field(capture.form_field, response.text)
    elif capture.regex is not None:
        value = extract(capture.regex, response.text)
    else:
        value = _find_json_value(capture.json_path or "", response)
    if not isinstance(value, CapturedValue):
        return None
    text = as_text(value)
    return value if 0 < len(text) <= _MAX_VALUE_LENGTH and text.isprintable() else None


def _find_json_value(path: str, response: HttpResponse) -> object:
    if not response.is_complete:
        raise ProbeUnavailableError(JsonBodyTooLarge(limits.MAX_PROBE_BODY_BYTES))
    try:
        document = json.loads(response.text)
    except ValueError, RecursionError:
        return None
    if isinstance(document, str):  # The JSONPath library would parse a string as JSON once more.
        return document if path == "$" else None
    return next(iter(find_all(path, document)), None)


class _TagParser(HTMLParser):
    """A parser for the attributes of one start tag."""

    def __init__(self) -> None:
        super().__init__()
        self.attributes: dict[str, str | None] = {}

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.attributes = dict(attrs)


def _find_form_field(name: str, page: str) -> str | None:
    for tag in _FIELD_TAG.finditer(page):
        if name not in tag[0]:
            continue
        parser = _TagParser()
        parser.feed(tag[0])
        value = parser.attributes.get("value") or parser.attributes.get("content")
        if parser.attributes.get("name") == name and value:
            return value
    return None
