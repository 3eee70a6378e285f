"""The requests that `init` sends: those that the user has named, and those of a login."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, urljoin, urlsplit

from raftchaos.probes.catalog.http_requests import PLACEHOLDER, parse_json_body

Json = dict[str, Any]

PASSWORD_NAME: Final = re.compile(r"passw|pwd|(?<![a-z])pass(?![a-z])|client_?secret", re.IGNORECASE)
"""The pattern for the names of fields that hold a password."""
FORM_MEDIA_TYPE: Final = "application/x-www-form-urlencoded"
_FORM_FIELD: Final = re.compile(r"""[^\s=<>{}"']+=.*|[\w.-]*""", re.DOTALL)
"""The pattern for the text between two ampersands of a URL-encoded form."""
_SAFE_METHODS: Final = ("GET", "HEAD")
"""The methods that only read (RFC 9110, section 9.2.1). OPTIONS is omitted, because it does not reach dependencies."""
_DEFAULT_PORTS: Final = {"http": ":80", "https": ":443"}


class HttpRequest(NamedTuple):
    """An HTTP request, which may contain credentials."""

    url: str
    method: str = "GET"
    headers: Mapping[str, str] = {}
    body: str | None = None

    @property
    def origin(self) -> str:
        """The scheme, host and port of the URL."""
        return origin_of(self.url)

    @property
    def path(self) -> str:
        """The path and query of the URL."""
        return path_of(self.url)

    @property
    def is_safe(self) -> bool:
        """Whether the method promises that the request changes nothing."""
        return self.method in _SAFE_METHODS

    @property
    def json(self) -> Json | list[Any] | None:
        """The JSON object or array in the body, or None if the body is something else."""
        return parse_json_body(self.body)

    @property
    def form(self) -> dict[str, str] | None:
        """The fields of the URL-encoded form in the body, or None if the body is something else."""
        if not self.body or not self.header("Content-Type").startswith(FORM_MEDIA_TYPE):
            return None
        # `--url` labels any body but JSON as a form, even XML or SQL.
        if "=" not in self.body or not all(map(_FORM_FIELD.fullmatch, self.body.split("&"))):
            return None
        return dict(parse_qsl(self.body, keep_blank_values=True))

    def with_values(self, values: Mapping[str, str]) -> HttpRequest:
        """Return the request with these values in place of their placeholders."""

        def fill(text: str) -> str:
            return PLACEHOLDER.sub(lambda match: values.get(match[1], match[0]), text)

        headers = {name: fill(value) for name, value in self.headers.items()}
        return self._replace(url=fill(self.url), headers=headers, body=self.body and fill(self.body))

    def header(self, name: str) -> str:
        """Return the value of a header, or an empty string. The case of the name is ignored."""
        return next((value for key, value in self.headers.items() if key.lower() == name.lower()), "")


def iter_strings(data: object, path: tuple[str | int, ...] = ()) -> Iterator[tuple[tuple[str | int, ...], str]]:
    """Yield the path and the value of every string in JSON data."""
    if isinstance(data, str):
        yield path, data
    elif isinstance(data, dict | list):
        for key, child in data.items() if isinstance(data, dict) else enumerate(data):
            yield from iter_strings(child, (*path, key))


def origin_of(url: str) -> str:
    """Return the scheme, host and port of a URL, without credentials and without a default port."""
    parts = urlsplit(url)
    authority = parts.netloc.rpartition("@")[2].lower()
    return f"{parts.scheme}://{authority.removesuffix(_DEFAULT_PORTS.get(parts.scheme, ''))}"


def resolve_link(page_url: str, link: str) -> str | None:
    """Return the absolute URL of a link on a page, or None if the link is malformed."""
    try:
        return urljoin(page_url, link)
    except ValueError:
        return None


def path_of(url: str) -> str:
    """Return the path and query of a URL."""
    parts = urlsplit(url)
    path = parts.path or "/"
    return f"{path}?{parts.query}" if parts.query else path
