"""A reader for HTTP Archive (HAR 1.2) files, in which browsers export the requests of a session."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote_plus, urlencode

import msgspec

from raftchaos.cli.onboarding.recorded import RecordedRequest, is_login
from raftchaos.common.errors import UsageError
from raftchaos.probes.catalog.base import is_url

MAX_RECORDING_BYTES: Final = 256 * 1024 * 1024
"""The size of the largest file that is read. An archive contains every response, so it easily has many megabytes."""
_UNSUITABLE_MEDIA_TYPE: Final = re.compile(
    r"^(image|font|audio|video)/|css|javascript|ecmascript|wasm|font|manifest|event-stream"
)
"""The media types of static assets, which reach no dependency, and of streams, which never end."""
_MAX_RESPONSE_MS: Final = 10_000
"""The response time above which a request is taken for long polling, which waits for an event on purpose."""


class _NameValue(msgspec.Struct):
    name: str
    value: str = ""


class _PostData(msgspec.Struct):
    text: str = ""
    params: list[_NameValue] = []


class _Request(msgspec.Struct, rename="camel"):
    method: str
    url: str
    headers: list[_NameValue] = []
    post_data: _PostData | None = None


class _Content(msgspec.Struct, rename="camel"):
    mime_type: str | None = None


class _Response(msgspec.Struct):
    status: int = 0
    content: _Content = msgspec.field(default_factory=_Content)


class _Entry(msgspec.Struct):
    request: _Request
    response: _Response = msgspec.field(default_factory=_Response)
    time: float | None = None
    """The duration of the request in milliseconds."""


class _Log(msgspec.Struct):
    entries: list[_Entry]


class _Archive(msgspec.Struct):
    log: _Log


def parse_har(data: bytes, file: str) -> list[RecordedRequest]:
    """Return the requests of an archive, except those whose responses show that they are unsuitable as probes.

    Raises:
        UsageError: The data is not an archive.
    """
    try:
        archive = msgspec.json.decode(data.removeprefix(b"\xef\xbb\xbf"), type=_Archive)
    except (ValueError, RecursionError) as error:
        hint = "in the browser's network panel, export all requests as HAR"
        raise UsageError(f"{file} is not a HAR file ({error})", hint=hint) from None
    entries = [entry for entry in archive.log.entries if is_url(entry.request.url)]
    requests = [_to_request(entry.request) for entry in entries]
    return [request for entry, request in zip(entries, requests, strict=True) if _is_suitable(entry, request)]


def _is_suitable(entry: _Entry, request: RecordedRequest) -> bool:
    status = entry.response.status
    if not 200 <= status < 400:
        return False
    if is_login(request):
        return True
    # The target of a redirect has an entry of its own. A form, however, confirms its submission with a redirect.
    if request.is_safe and status >= 300 and status != 304:
        return False
    is_long_polling = (entry.time or 0) > _MAX_RESPONSE_MS
    return not is_long_polling and not _UNSUITABLE_MEDIA_TYPE.search(entry.response.content.mime_type or "")


def _to_request(request: _Request) -> RecordedRequest:
    headers: dict[str, str] = {}
    for header in request.headers:
        if header.name.lower() == "cookie" and header.name in headers:
            headers[header.name] += f"; {header.value}"  # HTTP/2 may send each cookie in a header of its own.
        elif not header.name.startswith(":"):  # The pseudo-headers of HTTP/2 repeat the method and the URL.
            headers[header.name] = header.value
    body = None
    if request.post_data is not None:
        fields = [(unquote_plus(field.name), unquote_plus(field.value)) for field in request.post_data.params]
        body = request.post_data.text or urlencode(fields) or None
    return RecordedRequest(request.url, request.method.upper(), headers, body)
