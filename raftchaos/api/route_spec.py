"""The definition of an API route, from which both the server and the OpenAPI document are built."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

from raftchaos.api.context import Context
from raftchaos.model.api.base import ApiRequestBody
from raftchaos.model.state.roles import Role

RouteHandler = Callable[[Context, web.Request], Awaitable[web.StreamResponse]]


@dataclass(frozen=True, slots=True)
class Route:
    """An HTTP method and a path, with their handler, the required role, and the types of their bodies."""

    method: str
    path: str
    """The absolute path, in which `{name}` is a parameter."""
    role: Role
    handler: RouteHandler
    """The first paragraph of the handler's docstring is published as the summary of the route."""
    response_type: Any = dict[str, Any]
    """The type of the response body, if that is JSON."""
    body: type[ApiRequestBody] | None = None
    """The type of the request body, or None if the route takes none."""
    query: Mapping[str, str] = field(default_factory=dict)
    """The description of each query parameter, by name."""
    media_type: str = "application/json"
    """The media type of the response."""
    allows_metrics_scrapers: bool = False
    """Whether requests from the networks in `--metrics-allow` need no credentials."""

    @property
    def summary(self) -> str:
        """The first paragraph of the handler's docstring, on one line and without its final period."""
        first_paragraph, _, _ = (self.handler.__doc__ or "").partition("\n\n")
        return " ".join(first_paragraph.split()).removesuffix(".")
