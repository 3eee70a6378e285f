"""Generate the table of routes in docs/reference/api.md. The rest of that page is written by hand."""

import re
from collections.abc import Iterator
from typing import Final

from msgspec.structs import fields

from raftchaos.api.route_spec import Route
from raftchaos.api.routes import PREFIX, ROUTES

_TABLE: Final = re.compile(r"(?<=\n\|---\|---\|---\|---\|---\|\n)(\|.*\n)*")
_COMMON_PARAMETERS: Final = {"consistency", "atLeast"}
"""Query parameters that the page explains once instead of in every row."""


def api_page(page: str) -> str:
    """Return the page with its table of routes updated."""
    return _TABLE.sub(lambda _: "".join(map(_row, ROUTES)), page, count=1)


def _row(route: Route) -> str:
    path = route.path.removeprefix(PREFIX)
    return f"| {route.method} | `{path}` | {route.role} | {' '.join(_parameters(route))} | {route.summary} |\n"


def _parameters(route: Route) -> Iterator[str]:
    if route.body is not None:
        names = (field.encode_name if field.required else f"{field.encode_name}?" for field in fields(route.body))
        yield f"`{{{', '.join(names)}}}`"
    if query := [name for name in route.query if name not in _COMMON_PARAMETERS]:
        yield f"`?{'&'.join(query)}`"
