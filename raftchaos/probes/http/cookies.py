"""A cookie store for the requests to one origin (RFC 6265).

aiohttp's cookie jar is not used, because every iteration of a load needs a cheap copy of the login's cookies. With a
single origin, the attributes `Domain` and `Secure` are irrelevant. A cookie is sent until the service deletes it or
rejects it.
"""

import time
from collections.abc import Iterable
from email.utils import mktime_tz, parsedate_tz
from typing import Final, NamedTuple
from urllib.parse import unquote, urlsplit

_MAX_COOKIES: Final = 50
"""The number of cookies for one host that RFC 6265 requires a client to keep. Further ones are ignored."""


class _CookieId(NamedTuple):
    name: str
    path: str


class CookieStore:
    """The cookies that one origin has set."""

    def __init__(self) -> None:
        self._values: dict[_CookieId, str] = {}

    def copy(self) -> CookieStore:
        """Return an independent store with the same cookies."""
        store = CookieStore()
        store._values = dict(self._values)
        return store

    def values(self) -> list[str]:
        """Return the decoded values of all cookies, and the values as they are sent."""
        return [*map(decode_cookie_value, self._values.values()), *self._values.values()]

    def get(self, name: str) -> str | None:
        """Return the decoded value of a cookie, or None if there is no such cookie."""
        values = (value for cookie, value in self._values.items() if cookie.name == name)
        return next(map(decode_cookie_value, values), None)

    def header_for(self, url: str) -> str | None:
        """Return the value of the Cookie header for a request, which is None if no cookie applies."""
        if not self._values:
            return None
        path = urlsplit(url).path or "/"
        cookies = [cookie for cookie in self._values if _path_matches(path, cookie.path)]
        cookies.sort(key=lambda cookie: -len(cookie.path))
        return "; ".join(f"{cookie.name}={self._values[cookie]}" for cookie in cookies) or None

    def receive(self, url: str, set_cookie_headers: Iterable[str]) -> None:
        """Store or delete cookies as the Set-Cookie headers of the response from `url` demand."""
        for header in set_cookie_headers:
            pair, *attribute_texts = header.split(";")
            name, separator, value = (part.strip() for part in pair.partition("="))
            if not name or not separator or not pair.isprintable():
                continue
            attribute_parts = (text.partition("=") for text in attribute_texts)
            attributes = {key.strip().lower(): text.strip() for key, _, text in attribute_parts}
            path = attributes.get("path", "")
            if not path.startswith("/"):
                path = urlsplit(url).path.rpartition("/")[0] or "/"
            cookie = _CookieId(name, path)
            if _is_expired(attributes):
                self._values.pop(cookie, None)
            elif cookie in self._values or len(self._values) < _MAX_COOKIES:
                self._values[cookie] = value

    def adopt_changes(self, before: CookieStore, after: CookieStore) -> None:
        """Take over the new values of the cookies that changed between two stores. No cookie is added or deleted."""
        for cookie, old_value in before._values.items():
            new_value = after._values.get(cookie, old_value)
            if new_value != old_value:
                self._values[cookie] = new_value


def decode_cookie_value(value: str) -> str:
    """Return a cookie's value without quotes and percent-encoding, as a page's script sends it in a CSRF header."""
    return unquote(value.strip('"'))


def cookie_values(header: str) -> list[str]:
    """Return the values in a Cookie header, both decoded and as they are sent."""
    values = [pair.partition("=")[2].strip() for pair in header.split(";")]
    return [*map(decode_cookie_value, values), *values]


def _path_matches(request_path: str, cookie_path: str) -> bool:
    return request_path == cookie_path or request_path.startswith(cookie_path.removesuffix("/") + "/")


def _is_expired(attributes: dict[str, str]) -> bool:
    """Return whether a cookie has expired on arrival, which is how a server deletes it."""
    try:
        if "max-age" in attributes:
            return int(attributes["max-age"]) <= 0
        expiry = parsedate_tz(attributes.get("expires", ""))
        return expiry is not None and mktime_tz(expiry) <= time.time()
    except ValueError, OverflowError:
        return False  # RFC 6265 says to ignore an invalid attribute.
