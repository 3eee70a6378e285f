"""Identifies the people who log in with their kubeconfig, and lets Kubernetes' RBAC decide which role they have.

`raftchaos.common.identity.kubernetes_login` explains the proof of identity. A user who may create ChaosOrchestrations
is an operator, and one who may list them is a viewer, in one namespace or in all.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from datetime import datetime
from typing import Final, NamedTuple

from raftchaos.common.errors import ApiServerFailed, Busy, Unauthenticated
from raftchaos.common.identity.access_review import (
    ACCESS_REVIEWS_PATH,
    ADMINISTER,
    build_access_review,
    is_allowed,
    with_attributes,
)
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.identity.kubernetes_login import (
    LOGIN_SECONDS,
    SIGNER_NAME,
    SIGNING_REQUESTS_PATH,
    signing_request_name,
)
from raftchaos.common.identity.roles import Role
from raftchaos.common.network.kubernetes import HTTP_NOT_FOUND, Json, Kubernetes
from raftchaos.common.records.record import pack
from raftchaos.common.system.clock import Clock
from raftchaos.node.kubernetes.account_review import REVIEW_VALID_SECONDS
from raftchaos.operator.authorization import parse_user_info

_MAX_CONCURRENT_REQUESTS: Final = 2  # Anyone can cause a review, which must not use up the peer's threads.
_MAX_REMEMBERED: Final = 1000  # A user chooses the namespaces, and can create any number of logins.
_LOGIN_HINT: Final = "run the command again, which logs in anew"


class _Login(NamedTuple):
    user: Impersonation
    expires_at: float
    """In seconds since the Unix epoch."""


class _RecentAnswers[T]:
    """The answers of the API server that are younger than `REVIEW_VALID_SECONDS`. An error is not remembered."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._answers: dict[Hashable, tuple[T, float]] = {}  # With the time of the question, oldest first.

    async def get(self, key: Hashable, ask: Callable[[], Awaitable[T]]) -> T:
        now = self._clock.boot()
        if key in self._answers and now - self._answers[key][1] < REVIEW_VALID_SECONDS:
            return self._answers[key][0]
        answer = await ask()
        self._answers.pop(key, None)
        self._answers[key] = answer, now
        if len(self._answers) > _MAX_REMEMBERED:
            del self._answers[next(iter(self._answers))]
        return answer


class UserReviewer:
    """Asks the API server about users. Implements the protocol `KubernetesUserServices`."""

    def __init__(self, server: Kubernetes, clock: Clock) -> None:
        self._server = server
        self._clock = clock
        self._request_slots = asyncio.Semaphore(_MAX_CONCURRENT_REQUESTS)
        self._logins = _RecentAnswers[_Login](clock)
        self._roles = _RecentAnswers[Role | None](clock)

    async def identify(self, secret: str) -> Impersonation:
        """Return the user who has logged in with a secret. Raises `Unauthenticated` or `Busy`."""
        name = signing_request_name(secret)
        login = await self._logins.get(name, lambda: self._read_login(name))
        if self._clock.wall() >= login.expires_at:
            raise Unauthenticated("the Kubernetes login has expired", hint=_LOGIN_HINT)
        return login.user

    async def role_of(self, user: Impersonation, namespace: str | None) -> Role | None:
        """Return a user's role in a namespace or, for None, in the whole cluster. Raises `Busy`."""
        return await self._roles.get((pack(user), namespace), lambda: self._review_role(user, namespace))

    async def _read_login(self, name: str) -> _Login:
        signing_request = await self._request("GET", f"{SIGNING_REQUESTS_PATH}/{name}")
        if signing_request is None or signing_request["spec"]["signerName"] != SIGNER_NAME:
            raise Unauthenticated("Kubernetes knows no such login", hint=_LOGIN_HINT)
        spec = signing_request["spec"]
        user = parse_user_info(spec)
        if user is None or not user.user:
            raise Unauthenticated("the Kubernetes user's name is empty or too long", hint="use a token instead")
        created_at = datetime.fromisoformat(signing_request["metadata"]["creationTimestamp"]).timestamp()
        return _Login(user, created_at + LOGIN_SECONDS)

    async def _review_role(self, user: Impersonation, namespace: str | None) -> Role | None:
        review = build_access_review(user, namespace or "")
        may_create = review["spec"]["resourceAttributes"]
        permissions = {Role.OPERATOR: may_create, Role.VIEWER: {**may_create, "verb": "list"}}
        if namespace is None:
            permissions = {Role.ADMIN: ADMINISTER, **permissions}
        for role, attributes in permissions.items():
            question = with_attributes(review, attributes)
            if is_allowed(await self._request("POST", ACCESS_REVIEWS_PATH, question) or {}):
                return role
        return None

    async def _request(self, method: str, path: str, body: Json | None = None) -> Json | None:
        """Return the API server's response, or None if the resource does not exist."""
        try:
            async with self._request_slots:
                return await asyncio.to_thread(self._server.request, method, path, body)
        except ApiServerFailed as error:
            if error.status == HTTP_NOT_FOUND:
                return None
            raise Busy(f"the Kubernetes user cannot be checked: {error.message}", hint=error.hint) from error
