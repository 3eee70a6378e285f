"""The console's page. Its files hold no data, so everybody gets them; what the page shows, it asks the API for."""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import mimetypes
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from aiohttp import web

from raftchaos import limits
from raftchaos.api.context import Context
from raftchaos.errors import NotFound
from raftchaos.http_server.shares import Times
from raftchaos.report.html import SCRIPT, STYLE

FILES: Final = Path(__file__).parents[1] / "console" / "static"
INDEX: Final = "index.html"

_POLICY: Final = (  # also that of a report, to which this page leads
    f"default-src 'none'; script-src 'self' {SCRIPT}; style-src 'self' {STYLE}; img-src 'self' data:; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_HEADERS: Final = {
    "Content-Security-Policy": _POLICY,
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-cache",  # a browser asks each time whether its copy is still good, so a new release shows
}

_TIMES: Final = Times(cpu_share=0.05, burst_seconds=0.1)
"""Nobody knows who asks for the files, and TLS for a large one takes a millisecond."""


class _File(NamedTuple):
    """A file of the page, ready to be sent: anybody may ask for it, so that must cost a peer little."""

    content: bytes
    compressed: bytes
    type: str
    tag: str


async def index(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the console, a page for browsers."""
    return await _TIMES.fair(request.remote or "", static(request, INDEX))


async def file(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a file of the console."""
    return await _TIMES.fair(request.remote or "", static(request, request.match_info["file"]))


async def static(request: web.Request, name: str) -> web.StreamResponse:
    """Answer with one of the page's files. Raises NotFound for any other name."""
    found = (_files() if _files.cache_info().currsize else await asyncio.to_thread(_files)).get(name)
    if found is None:
        raise NotFound(f"the console has no file {name[: limits.NAME]!r}", hint="/ is its page")
    answer = web.Response(headers={**_HEADERS, "ETag": found.tag, "Vary": "Accept-Encoding"}, content_type=found.type)
    if found.tag in request.headers.get("If-None-Match", ""):
        answer.set_status(304)
    elif "gzip" in request.headers.get("Accept-Encoding", ""):
        answer.headers["Content-Encoding"], answer.body = "gzip", found.compressed
    else:
        answer.body = found.content
    await answer.prepare(request)
    await answer.write_eof()  # now, so that its time counts
    return answer


@cache
def _files() -> Mapping[str, _File]:
    """By name; a name that is none of these may lead anywhere."""
    found = {}
    for each in filter(Path.is_file, FILES.iterdir()):
        content = each.read_bytes()
        kind = mimetypes.guess_type(each.name)[0] or "application/octet-stream"
        found[each.name] = _File(content, gzip.compress(content), kind, f'"{hashlib.sha256(content).hexdigest()[:32]}"')
    return found
