"""Tests of the role and the namespace that a request of a Kubernetes user gets."""

import asyncio
from contextlib import aclosing

import pytest

from raftchaos.api import events
from raftchaos.common.errors import Forbidden, UsageError
from raftchaos.common.identity.callers import KUBERNETES
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.identity.kubernetes_login import DEFAULT_NAMESPACE_HEADER, new_login_secret
from raftchaos.node.kubernetes.account_review import REVIEW_VALID_SECONDS
from tests.support.api.kubernetes_users import ALL_NAMESPACES, pause_of_web, shared
from tests.support.api.secured_peer import bearer_header

__all__ = ["shared"]  # a fixture


async def test_the_contexts_namespace_limits_only_a_user_who_lacks_rights_in_the_cluster(shared):
    sessions = {}
    for user in ("root", "ann"):
        headers = bearer_header(shared.rbac.log_in(user)) | {DEFAULT_NAMESPACE_HEADER: "shop"}
        _, session = await shared.secured.ask("GET", "/api/v1/session", headers=headers)
        sessions[session["name"]] = session["role"], session.get("namespace")
    assert sessions == {"root": ("admin", None), "ann": ("operator", "shop")}


@pytest.mark.parametrize("namespace", ["bank", None])
async def test_naming_a_namespace_gives_no_rights_there(shared, namespace):
    with pytest.raises(
        Forbidden, match=f"ann may not list ChaosOrchestrations in the namespace {namespace or 'default'}"
    ):
        await shared.client("ann", namespace).tasks()


@pytest.mark.parametrize("namespace", ["", "shop/web", "*"])
async def test_an_invalid_namespace_does_not_stand_for_all(shared, namespace):
    with pytest.raises(UsageError, match="as the namespace"):
        await shared.client("ann", namespace).tasks()


async def test_an_unknown_login_is_not_authenticated(shared):
    status, _ = await shared.secured.ask("GET", "/api/v1/status", headers=bearer_header(new_login_secret()))
    assert status == 401


async def test_a_reader_of_all_namespaces_writes_only_where_that_is_granted(shared):
    shared.rbac.grant("ann", "list", ALL_NAMESPACES)
    await shared.client("bob", "bank").submit(pause_of_web(), task_id="of-bank")
    await shared.client("ann", "shop").submit(pause_of_web(), task_id="of-shop")
    assert {task.id for task in (await shared.client("ann").tasks()).tasks} == {"of-bank", "of-shop"}
    with pytest.raises(Forbidden, match="may not create ChaosOrchestrations in the namespace bank"):
        await shared.client("ann", "bank").cancel("of-bank")
    with pytest.raises(Forbidden, match="in all namespaces"):
        await shared.client("ann").halt("no right")


@pytest.mark.parametrize(("user", "namespace"), [("root", None), ("ann", "shop")])
async def test_nobody_acts_in_the_name_of_another(shared, user, namespace):
    with pytest.raises(Forbidden, match="on behalf of another user"):
        await shared.client(user, namespace).submit(pause_of_web(), impersonation=Impersonation("bob"))


async def test_a_command_is_written_in_the_name_of_the_kubernetes_user(shared):
    await shared.client("ann", "shop").submit(pause_of_web())
    _, _, caller = shared.secured.peer._log.commands[-1]
    assert (caller.name, caller.auth_method) == ("ann", KUBERNETES)


async def test_a_stream_ends_with_the_users_rights(shared, monkeypatch):
    monkeypatch.setattr(events, "REVIEWED_STREAM_SECONDS", 0.05)
    monkeypatch.setattr(events, "IDLE_CHECK_INTERVAL_SECONDS", 0.05)
    async with asyncio.timeout(30), aclosing(shared.client("ann", "shop").messages()) as messages:
        await anext(messages)
        shared.rbac.rights.clear()
        shared.rbac.elapsed_seconds = REVIEW_VALID_SECONDS
        with pytest.raises(Forbidden):
            [message async for message in messages]
