"""The table of routes in docs/api.md; the rest of that page is written by hand."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from msgspec.structs import fields

from raftchaos.api.route_spec import Route
from raftchaos.api.routes import PREFIX, ROUTES

_TABLE: Final = re.compile(r"(?<=\n\|---\|---\|---\|---\|---\|\n)(\|.*\n)*")
_EVERYWHERE: Final = {"consistency", "atLeast"}
"""Parameters that the page explains once."""


def api_page(written: str) -> str:
    """The page with the rows of today."""
    return _TABLE.sub(lambda _: "".join(map(_row, ROUTES)), written, count=1)


def _row(route: Route) -> str:
    path = route.path.removeprefix(PREFIX)
    return f"| {route.method} | `{path}` | {route.role} | {' '.join(_parameters(route))} | {route.summary} |\n"


def _parameters(route: Route) -> Iterator[str]:
    if route.body is not None:
        yield f"`{{{', '.join(one.encode_name + '?' * (not one.required) for one in fields(route.body))}}}`"
    if query := [name for name in route.query if name not in _EVERYWHERE]:
        yield f"`?{'&'.join(query)}`"
