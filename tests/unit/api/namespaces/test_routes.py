"""Tests of which routes a tenant may call."""

import re

from raftchaos.api.namespaces.routes import NAMESPACED_ROUTES, is_namespaced
from raftchaos.api.routes import ROUTES
from raftchaos.common.identity.kubernetes_login import NAMESPACE_HEADER
from raftchaos.common.identity.roles import Role
from tests.support.api.kubernetes_users import shared
from tests.support.api.secured_peer import bearer_header

__all__ = ["shared"]  # a fixture


def test_each_listed_route_exists_and_none_is_an_admins():
    routes = list(filter(is_namespaced, ROUTES))
    assert {(route.method, route.path) for route in routes} == NAMESPACED_ROUTES
    assert Role.ADMIN not in {route.role for route in routes}


async def test_any_other_route_is_forbidden(shared):
    headers = bearer_header(shared.rbac.log_in("ann")) | {NAMESPACE_HEADER: "shop"}
    statuses = {}
    for route in ROUTES:
        if not is_namespaced(route):
            path = re.sub(r"\{\w+\}", "any", route.path)
            statuses[route.method, route.path], _ = await shared.secured.ask(route.method, path, headers=headers)
    assert ("POST", "/api/v1/halt") in statuses
    assert {route: status for route, status in statuses.items() if status != 403} == {}
