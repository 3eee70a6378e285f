"""The Kubernetes namespace to which a request is limited, by the caller's rights or by the caller's choice."""

from collections.abc import Mapping
from contextvars import ContextVar
from typing import Final, NamedTuple

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.interface import KubernetesUserServices
from raftchaos.common import limits
from raftchaos.common.errors import Forbidden, UsageError
from raftchaos.common.identity.callers import KUBERNETES, Caller
from raftchaos.common.identity.impersonation import Confinement, Impersonation
from raftchaos.common.identity.kubernetes_login import DEFAULT_NAMESPACE_HEADER, NAMESPACE_HEADER
from raftchaos.common.identity.roles import Role
from raftchaos.common.schema.names import SYSTEM_NAMESPACES, is_name

_CLUSTER_RIGHTS: Final[Mapping[Role, str]] = {
    Role.VIEWER: "list ChaosOrchestrations in all namespaces",
    Role.OPERATOR: "create ChaosOrchestrations in all namespaces",
    Role.ADMIN: "`administer` peers.access.raftchaos.io in the namespace raftchaos",
}
_HALT_PATHS: Final = ("/api/v1/halt", "/api/v1/resume")
_NAMESPACE_HINT: Final = (
    "name another namespace with -n, or ask the cluster's admin to bind the ClusterRole raftchaos-edit in this one"
)
_CLUSTER_HINT: Final = (
    "in your namespace, end a run with `raftchaos task cancel` or `raftchaos suite cancel`, and save a suite or a "
    "schedule with `kubectl apply`; for anything else, ask the cluster's admin"
)


class NamespaceScope(NamedTuple):
    """The only namespace that a request sees and changes."""

    namespace: str
    tenant: Impersonation | None
    """The Kubernetes user whose rights end at this namespace, or None if the caller could also do without the limit."""

    @property
    def impersonation(self) -> Impersonation | None:
        """The identity under which the tenant's experiments run."""
        if self.tenant is None:
            return None
        protected = tuple(sorted(SYSTEM_NAMESPACES))
        return replace(self.tenant, protected_namespaces=protected, confinement=Confinement((self.namespace,)))

    def has(self, name: str) -> bool:
        """Return whether the name of a suite or a service is NAMESPACE/NAME with this namespace."""
        return name.startswith(f"{self.namespace}/")

    def full_name(self, name: str) -> str:
        """Return the name of a suite or a service with this namespace, unless it has one."""
        return name if "/" in name else f"{self.namespace}/{name}"


SCOPE: ContextVar[NamespaceScope | None] = ContextVar("SCOPE", default=None)
"""The scope of the current request, or None if it concerns the whole cluster."""


CLUSTER_USER: Final = web.RequestKey("cluster_user", Impersonation)
"""The key under which a request has its Kubernetes user, if that user's rights in all namespaces have admitted it."""


def is_tenant() -> bool:
    """Return whether the rights of the current caller end at a namespace."""
    scope = SCOPE.get()
    return scope is not None and scope.tenant is not None


class RouteRights(NamedTuple):
    """What a route asks of its callers."""

    role: Role
    is_namespaced: bool = False
    """Whether the route keeps to a `NamespaceScope`, so that it is enough to have the role in one namespace."""


def chosen_scope(request: web.Request, route: RouteRights) -> NamespaceScope | None:
    """Return the scope that a caller with rights in the whole cluster has asked for.

    Raises:
        UsageError: The namespace is invalid, or the request would change more than that. A halt is always welcome.
    """
    namespace = _namespace_in(request, NAMESPACE_HEADER)
    if namespace is not None and route.is_namespaced:
        return NamespaceScope(namespace, tenant=None)
    if namespace is not None and request.method != "GET" and request.path not in _HALT_PATHS:
        raise UsageError(
            f"this request would change the whole cluster, and not only the namespace {namespace}",
            hint="leave out -n. A namespace's schedules and saved suites are managed with kubectl",
        )
    return None


async def authorize_user(
    users: KubernetesUserServices, user: Impersonation, request: web.Request, route: RouteRights
) -> tuple[Caller, NamespaceScope | None]:
    """Return a Kubernetes user as a caller with the role that RBAC grants for a request, and the request's scope.

    Raises:
        Forbidden: The user has the route's role neither in the whole cluster nor, if that is enough, in the namespace.
        UsageError: The request names an invalid namespace.
        Busy: The API server cannot be asked.
    """

    def as_caller(role: Role) -> Caller:
        return Caller(user.user, role, (request.remote or "")[: limits.MAX_CALLER_LENGTH], KUBERNETES)

    required = Role.VIEWER if route.role is Role.OPEN else route.role
    cluster_role = await users.role_of(user, None) or Role.OPEN
    if not (route.is_namespaced or cluster_role.allows(required)):
        raise Forbidden(
            f"this request concerns the whole cluster, but {user.user} may not {_CLUSTER_RIGHTS[required]}",
            hint=_CLUSTER_HINT,
        )
    scope = chosen_scope(request, route)
    # Whoever may read everywhere does so, but may have a higher role in the namespace that a request is about.
    is_about_namespace = route.is_namespaced and (scope is not None or request.method != "GET")
    if cluster_role.allows(required) and (cluster_role.allows(Role.OPERATOR) or not is_about_namespace):
        request[CLUSTER_USER] = replace(user, is_cluster_wide=True)
        return as_caller(cluster_role), scope
    namespace = scope.namespace if scope else _namespace_in(request, DEFAULT_NAMESPACE_HEADER) or "default"
    role = await users.role_of(user, namespace)
    if role is None or not role.allows(required):
        verb = "list" if required is Role.VIEWER else "create"
        raise Forbidden(
            f"{user.user} may not {verb} ChaosOrchestrations in the namespace {namespace}", hint=_NAMESPACE_HINT
        )
    return as_caller(role), NamespaceScope(namespace, tenant=user)


def _namespace_in(request: web.Request, header: str) -> str | None:
    namespace = request.headers.get(header)
    if namespace is not None and not is_name(namespace):
        raise UsageError(f"found {namespace[:80]!r} as the namespace, expected lowercase letters, digits and hyphens")
    return namespace
