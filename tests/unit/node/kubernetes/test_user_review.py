"""Tests of how a peer learns from Kubernetes who has logged in, and which role they have."""

import pytest

from raftchaos.common.errors import Busy, Unauthenticated
from raftchaos.common.identity.kubernetes_login import LOGIN_PREFIX, LOGIN_SECONDS, new_login_secret
from raftchaos.common.identity.roles import Role
from raftchaos.node.kubernetes.account_review import REVIEW_VALID_SECONDS
from raftchaos.node.kubernetes.user_review import UserReviewer
from tests.support.api.kubernetes_users import ALL_NAMESPACES, RbacModel


@pytest.fixture
def rbac():
    return RbacModel()


@pytest.fixture
def reviewer(rbac):
    return UserReviewer(rbac, rbac)


async def test_a_login_is_the_user_whom_the_api_server_has_recorded(rbac, reviewer):
    user = await reviewer.identify(rbac.log_in("ann@example.com", groups=("developers",)))
    assert (user.user, user.groups) == ("ann@example.com", ("developers",))


async def test_only_the_secret_opens_a_login(rbac, reviewer):
    rbac.log_in("ann")
    [public_name] = rbac.signing_requests
    other_purpose = rbac.log_in("ann", signer="kubernetes.io/kube-apiserver-client")
    for secret in (new_login_secret(), public_name, LOGIN_PREFIX + public_name.rpartition("-")[2], other_purpose):
        with pytest.raises(Unauthenticated, match="no such login"):
            await reviewer.identify(secret)


async def test_a_login_expires_even_while_its_review_is_remembered(rbac, reviewer):
    secret = rbac.log_in("ann")
    rbac.elapsed_seconds = LOGIN_SECONDS - 20
    await reviewer.identify(secret)
    rbac.elapsed_seconds = LOGIN_SECONDS
    with pytest.raises(Unauthenticated, match="expired"):
        await reviewer.identify(secret)


@pytest.mark.parametrize(
    ("verbs", "bound_in", "in_cluster", "in_shop"),
    [
        ("administer create list", ALL_NAMESPACES, Role.ADMIN, Role.OPERATOR),
        ("create list", ALL_NAMESPACES, Role.OPERATOR, Role.OPERATOR),
        ("list", ALL_NAMESPACES, Role.VIEWER, Role.VIEWER),
        ("administer create list", "shop", None, Role.OPERATOR),
        ("list", "shop", None, Role.VIEWER),
        ("create list", "bank", None, None),
    ],
)
async def test_the_role_follows_the_rights_of_the_users_groups(rbac, reviewer, verbs, bound_in, in_cluster, in_shop):
    rbac.grant("developers", verbs, bound_in)
    user = await reviewer.identify(rbac.log_in("ann", groups=("developers",)))
    assert (await reviewer.role_of(user, None), await reviewer.role_of(user, "shop")) == (in_cluster, in_shop)
    assert await reviewer.role_of(await reviewer.identify(rbac.log_in("ann")), "shop") is None


async def test_rights_and_logins_that_are_taken_away_end_with_their_review(rbac, reviewer):
    rbac.grant("ann", "create", "shop")
    secret = rbac.log_in("ann")
    user = await reviewer.identify(secret)
    await reviewer.role_of(user, "shop")
    rbac.rights.clear()
    rbac.signing_requests.clear()
    assert await reviewer.role_of(user, "shop") is Role.OPERATOR
    rbac.elapsed_seconds = REVIEW_VALID_SECONDS
    assert await reviewer.role_of(user, "shop") is None
    with pytest.raises(Unauthenticated):
        await reviewer.identify(secret)


async def test_nobody_gets_in_while_the_api_server_is_down(rbac, reviewer):
    secret = rbac.log_in("ann")
    rbac.is_down = True
    with pytest.raises(Busy):
        await reviewer.identify(secret)
