"""Handlers that serve the static files of the web console.

The files contain no data about the cluster, so anonymous clients may fetch them. The console's page loads all its data
from the API.
"""

import asyncio
import gzip
import hashlib
import mimetypes
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from aiohttp import web

from raftchaos.api.context import Context
from raftchaos.common import limits
from raftchaos.common.errors import NotFound
from raftchaos.common.http_server.fair_queue import CpuBudget

STATIC_DIRECTORY: Final = Path(__file__).parents[1] / "console" / "static"
INDEX_FILE: Final = "index.html"

_CONTENT_SECURITY_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_HEADERS: Final = {
    "Content-Security-Policy": _CONTENT_SECURITY_POLICY,
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-cache",  # Browsers revalidate their copy each time, so they notice a new release.
}

_FAIR_QUEUE: Final = CpuBudget(cpu_share=0.05, burst_seconds=0.1)
"""Limits the CPU time spent on serving the static files, which anyone may request. Clients take turns.

Sending a large file over TLS takes about a millisecond.
"""


class _StaticFile(NamedTuple):
    """A file that is compressed and hashed in advance, so that anonymous requests are cheap to serve."""

    content: bytes
    compressed: bytes
    content_type: str
    etag: str


async def index(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the HTML page of the web console."""
    return await _FAIR_QUEUE.run(request.remote or "", serve_static_file(request, INDEX_FILE))


async def file(context: Context, request: web.Request) -> web.StreamResponse:
    """Return a static file of the web console."""
    return await _FAIR_QUEUE.run(request.remote or "", serve_static_file(request, request.match_info["file"]))


async def serve_static_file(request: web.Request, name: str) -> web.StreamResponse:
    """Send one of the console's files. Raise NotFound for any other name."""
    is_loaded = _load_files.cache_info().currsize > 0
    files = _load_files() if is_loaded else await asyncio.to_thread(_load_files)
    static_file = files.get(name)
    if static_file is None:
        raise NotFound(f"the console has no file {name[: limits.MAX_NAME_LENGTH]!r}", hint="the console is at /")
    headers = {**_HEADERS, "ETag": static_file.etag, "Vary": "Accept-Encoding"}
    response = web.Response(headers=headers, content_type=static_file.content_type)
    if static_file.etag in request.headers.get("If-None-Match", ""):
        response.set_status(304)
    elif "gzip" in request.headers.get("Accept-Encoding", ""):
        response.headers["Content-Encoding"] = "gzip"
        response.body = static_file.compressed
    else:
        response.body = static_file.content
    await response.prepare(request)
    await response.write_eof()  # Send the body here, so that the time counts against `_FAIR_QUEUE`.
    return response


@cache
def _load_files() -> Mapping[str, _StaticFile]:
    """Return all static files by name.

    A requested name is only looked up in this mapping, never on disk, which rules out path traversal.
    """
    files = {}
    for path in filter(Path.is_file, STATIC_DIRECTORY.iterdir()):
        content = path.read_bytes()
        content_type = mimetypes.guess_type(path.name)[0] or "application/octet-stream"
        files[path.name] = _StaticFile(
            content, gzip.compress(content), content_type, f'"{hashlib.sha256(content).hexdigest()[:32]}"'
        )
    return files
