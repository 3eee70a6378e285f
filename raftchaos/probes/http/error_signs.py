"""Finds the conventional ways in which a response with a good status reports an error.

A sign proves nothing by itself, because a page may always have a password field, and an API may always report a `code`.
A response fails only if it has a kind of sign that no response of the baseline had. Only places that speak for the
whole response are examined, such as the top level of a JSON object or the title of a page. A note about a fallback
further down is therefore no sign.

A description consists of fixed words, conventional field names and error codes, so it cannot reveal a secret.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import msgspec

from raftchaos.probes.results.response_shapes import ErrorSignKind

_JSON_OBJECT: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])
_EMPTY_JSON_VALUE: Final = re.compile(rb'null|false|0|"0?"|\[\s*\]|\{\s*\}')
_ERROR_FIELDS: Final = re.compile(r"errors?|exception", re.IGNORECASE | re.ASCII)
_ERROR_DETAIL_FIELDS: Final = re.compile(r"err(?:or)?_?(?:code|no|message|msg)", re.IGNORECASE | re.ASCII)
_NO_ERROR_VALUE: Final = re.compile(rb'"(?:ok|none|success)"', re.IGNORECASE)
_SUCCESS_FIELDS: Final = re.compile(r"success|ok", re.IGNORECASE | re.ASCII)
_STATUS_FIELDS: Final = re.compile(r"status", re.IGNORECASE | re.ASCII)
_ERROR_STATUS: Final = re.compile(rb'"(?:error|fail|failed|failure|down|unhealthy)"', re.IGNORECASE)
_CODE_FIELDS: Final = re.compile(r"code|status|status_?code", re.IGNORECASE | re.ASCII)
_ERROR_CODE: Final = re.compile(rb'"?(?:-[1-9]\d{0,5}|[45]\d{2,4})"?')
"""A negative code, an HTTP error status, or such a status with further digits, as in 50001."""
_MESSAGE_FIELDS: Final = re.compile(r"message|msg|detail", re.IGNORECASE | re.ASCII)

_ERROR_WORDS: Final = re.compile(
    r"\b(?:error|exception|went wrong|(?:under|for) maintenance|maintenance mode|not found|access denied|forbidden"
    r"|unauthori[sz]ed|bad gateway|(?:service|site|server|database) (?:is )?(?:temporarily |currently )?unavailable)\b"
)
_HEADINGS: Final = (re.compile(r"<title\b[^<>]*+>([^<]*)"), re.compile(r"<h1\b[^<>]*+>([^<]*)"))
_PASSWORD_FIELD: Final = re.compile(r"""<input\s[^<>]*?\btype=["']?password\b""")
_ERROR_TEXT: Final = re.compile(r"\s*+(?:(?:fatal |internal server )?error|traceback)\b", re.IGNORECASE)


class ErrorSign(NamedTuple):
    """A sign of an error in one response."""

    kind: ErrorSignKind
    description: str
    """A phrase that completes "got status 200 with"."""


def signs_in_json(text: str) -> Iterator[ErrorSign]:
    """Yield the signs at the top level of a JSON object. Any other text has none."""
    try:
        fields = {name: bytes(value) for name, value in _JSON_OBJECT.decode(text).items()}
    except ValueError, RecursionError:
        return
    has_message = any(map(_MESSAGE_FIELDS.fullmatch, fields))
    for name, value in fields.items():
        states_error = not (_EMPTY_JSON_VALUE.fullmatch(value) or _NO_ERROR_VALUE.fullmatch(value))
        if states_error and _ERROR_FIELDS.fullmatch(name):
            yield ErrorSign(ErrorSignKind.ERROR_FIELD, f'"{name}"')
        elif states_error and _ERROR_DETAIL_FIELDS.fullmatch(name):
            yield ErrorSign(ErrorSignKind.ERROR_DETAIL, f'"{name}"')
        elif value == b"false" and _SUCCESS_FIELDS.fullmatch(name):
            yield ErrorSign(ErrorSignKind.NO_SUCCESS, f'"{name}": false')
        elif _STATUS_FIELDS.fullmatch(name) and _ERROR_STATUS.fullmatch(value):
            yield ErrorSign(ErrorSignKind.ERROR_STATUS, f'"{name}": {value.decode()}')
        elif has_message and _CODE_FIELDS.fullmatch(name) and _ERROR_CODE.fullmatch(value):
            # Without a message, a code is more likely data, such as an area code.
            yield ErrorSign(ErrorSignKind.ERROR_CODE, f'"{name}": {value.decode()}')
    if has_message and _is_only_error_message(fields):
        yield ErrorSign(ErrorSignKind.ERROR_MESSAGE, "nothing but an error message")


def _is_only_error_message(fields: Mapping[str, bytes]) -> bool:
    """Return whether every field is either null or a message, and a message speaks of an error."""
    values = {name: value for name, value in fields.items() if value != b"null"}
    if not all(map(_MESSAGE_FIELDS.fullmatch, values)):
        return False
    return any(value.startswith(b'"') and _ERROR_WORDS.search(value.decode().lower()) for value in values.values())


def signs_in_page(page: str) -> Iterator[ErrorSign]:
    """Yield the signs that an HTML page is an error page or a login page."""
    lowercase_page = page.lower()
    headings = (pattern.search(lowercase_page) for pattern in _HEADINGS)
    if any(heading and _ERROR_WORDS.search(heading[1]) for heading in headings):
        yield ErrorSign(ErrorSignKind.ERROR_HEADING, "an error in the page's title or heading")
    if _PASSWORD_FIELD.search(lowercase_page):
        yield ErrorSign(ErrorSignKind.PASSWORD_FIELD, "a page that asks for a password")


def signs_in_text(text: str) -> Iterator[ErrorSign]:
    """Yield a sign if a text begins like an error message."""
    if _ERROR_TEXT.match(text):
        yield ErrorSign(ErrorSignKind.ERROR_MESSAGE, "a text that begins like an error message")
