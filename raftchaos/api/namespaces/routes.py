"""The routes that keep to a namespace. Any other one needs rights in the whole cluster."""

from dataclasses import replace
from functools import wraps
from typing import Final, cast

from aiohttp import web

from raftchaos.api.context import Context
from raftchaos.api.interface import PeerServices
from raftchaos.api.namespaces.services import NamespaceServices
from raftchaos.api.route_spec import Route, RouteHandler
from raftchaos.api.scope import SCOPE, NamespaceScope

_PATHS: Final = {
    "GET": """
        /session /status /nodes /nodes/{name} /events /faults /templates /openapi.json /freezes /objectives /reverts
        /tasks /tasks/{id} /tasks/{id}/report /tasks/{id}/page /tasks/{id}/moved-metrics /schedules /schedules/{name}
        /suites /suites/{name} /suites/{name}/document /suites/{name}/matrix /suites/{name}/report /suites/{name}/plan
        /suite-runs /suite-runs/{id} /suite-runs/{id}/report /matrix /discovery
    """,
    "POST": """
        /tasks /tasks/preview /documents/check
        /tasks/{id}/cancel /tasks/{id}/rerun /tasks/{id}/pause /tasks/{id}/resume /tasks/{id}/approve
        /suites /suites/{name}/start /suites/{name}/suspend /suites/{name}/resume /suite-plans
        /suite-runs /suite-runs/{id}/renew /suite-runs/{id}/cancel /discovery/watch /discovery/suite /repairs
    """,
}
NAMESPACED_ROUTES: Final = frozenset(
    (method, f"/api/v1{path}") for method, paths in _PATHS.items() for path in paths.split()
)
"""The method and the path of each route that a tenant may call."""


def is_namespaced(route: Route) -> bool:
    """Return whether a route keeps to the scope of its request, if its handler is wrapped by `within_scope`."""
    return (route.method, route.path) in NAMESPACED_ROUTES


def within_scope(handler: RouteHandler) -> RouteHandler:
    """Wrap a handler so that it sees and changes only the namespace of `SCOPE`, if the request has one."""

    @wraps(handler)
    async def scoped_handler(context: Context, request: web.Request) -> web.StreamResponse:
        scope = SCOPE.get()
        if scope is None:
            return await handler(context, request)
        services = cast("PeerServices", NamespaceServices(context.services, scope))
        return await handler(replace(context, services=services), _with_full_suite_name(request, scope))

    return scoped_handler


def _with_full_suite_name(request: web.Request, scope: NamespaceScope) -> web.Request:
    """Return a request in which the bare name of a suite stands for NAMESPACE/NAME."""
    if request.path.startswith("/api/v1/suites/"):
        request.match_info["name"] = scope.full_name(request.match_info["name"])
    if "suite" in request.query:
        return request.clone(rel_url=request.rel_url.update_query(suite=scope.full_name(request.query["suite"])))
    return request
