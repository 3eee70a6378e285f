"""The definition of an API route, from which both the server and the OpenAPI document are built."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

from raftchaos.api.context import Context
from raftchaos.common.identity.roles import Role
from raftchaos.common.schema.api_body import ApiRequestBody

RouteHandler = Callable[[Context, web.Request], Awaitable[web.StreamResponse]]


@dataclass(frozen=True, slots=True)
class Route:
    """An API endpoint: its HTTP method, path, required role, handler, and request and response types."""

    method: str
    path: str
    """The absolute path, in which `{name}` is a parameter."""
    role: Role
    handler: RouteHandler
    """The function that handles requests. The first paragraph of its docstring is published as the route's summary."""
    response_type: Any = dict[str, Any]
    """The type of the response body. It applies only to JSON responses."""
    body: type[ApiRequestBody] | None = None
    """The type of the request body, or None if the route takes none."""
    query: Mapping[str, str] = field(default_factory=dict)
    """The description of each query parameter, by name."""
    media_type: str = "application/json"
    """The media type of the response."""
    allows_metrics_scrapers: bool = False
    """Whether the route needs no credentials from clients in the networks listed in `--metrics-allow`."""

    @property
    def summary(self) -> str:
        """The first paragraph of the handler's docstring, on one line and without its final period."""
        first_paragraph, _, _ = (self.handler.__doc__ or "").partition("\n\n")
        return " ".join(first_paragraph.split()).removesuffix(".")
