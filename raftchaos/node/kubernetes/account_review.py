"""Authenticates pods by their service accounts, and lets Kubernetes' RBAC decide what they may do in the cluster.

A TokenReview tells which account and pod a token belongs to. A SubjectAccessReview then asks whether that account has a
`Permission`. No account is named here, so deleting a RoleBinding takes the access away.
"""

import asyncio
import hashlib
from dataclasses import dataclass
from enum import StrEnum
from typing import Final
from urllib.parse import urlencode

from raftchaos.client.messages.cluster import JoinBody
from raftchaos.common import limits
from raftchaos.common.errors import ApiServerFailed, Busy, Forbidden, Unauthenticated
from raftchaos.common.identity.access_review import ACCESS_REVIEWS_PATH, PERMISSION_GROUP, is_allowed
from raftchaos.common.identity.callers import SERVICE_ACCOUNT, Caller
from raftchaos.common.identity.roles import Role
from raftchaos.common.identity.service_accounts import AUDIENCE, NAMESPACE
from raftchaos.common.network.kubernetes import Json, Kubernetes
from raftchaos.common.node_selection import NODE_LABEL, peer_name_of
from raftchaos.common.system.clock import Clock

REVIEW_VALID_SECONDS: Final = 30.0
"""How long an operator's token is accepted without a new review, and so the delay of a revocation."""

_TOKEN_REVIEWS_PATH: Final = "/apis/authentication.k8s.io/v1/tokenreviews"
_ACCOUNT_PREFIX: Final = "system:serviceaccount:"
_POD_NAME_EXTRA: Final = "authentication.kubernetes.io/pod-name"
_POD_UID_EXTRA: Final = "authentication.kubernetes.io/pod-uid"
_MAX_CONCURRENT_REQUESTS: Final = 2  # Anyone can cause a review, which must not use up the peer's threads.
_ACCESS_HINT: Final = "apply the roles of deploy/kubernetes, and run the pod with the service account that they name"


class Permission(StrEnum):
    """The RBAC verbs on the resource `peers` of `PERMISSION_GROUP`, which exists only in roles."""

    JOIN_AS_VOTER = "join-as-voter"
    """Join under the name of the pod, as a peer that may vote."""
    JOIN_AS_OBSERVER = "join-as-observer"
    """Join under the name of the pod's node, with `--observer`."""
    OPERATE = "operate"
    """Call the API with the role operator."""


@dataclass(frozen=True, slots=True)
class _ReviewedPod:
    """The pod that a valid token belongs to."""

    user: Json
    """The service account, as the TokenReview describes it."""
    namespace: str
    account: str
    name: str
    uid: str

    def as_caller(self, role: Role, address: str) -> Caller:
        return Caller(f"{self.namespace}/{self.account}"[: limits.MAX_NAME_LENGTH], role, address, SERVICE_ACCOUNT)


class AccountReviewer:
    """Checks the tokens of pods with the API server. Implements the protocol `ServiceAccountServices`.

    Both checks raise `Unauthenticated` for a token that is not a pod's valid token for raftchaos, `Forbidden` if the
    account lacks the permission, and `Busy` if the API server cannot be asked.
    """

    def __init__(self, server: Kubernetes, clock: Clock) -> None:
        self._server = server
        self._clock = clock
        self._request_slots = asyncio.Semaphore(_MAX_CONCURRENT_REQUESTS)
        self._operators: dict[bytes, tuple[_ReviewedPod, float]] = {}  # With the review's time, by the token's hash.

    async def authenticate_operator(self, token: str, address: str) -> Caller:
        """Return the caller that presents a token in a request to the API."""
        now = self._clock.boot()
        self._operators = {
            digest: (pod, reviewed_at)
            for digest, (pod, reviewed_at) in self._operators.items()
            if now - reviewed_at < REVIEW_VALID_SECONDS
        }
        digest = hashlib.sha256(token.encode()).digest()
        if digest not in self._operators:
            reviewed_pod = await self._review(token, Permission.OPERATE)
            self._operators[digest] = reviewed_pod, now
        pod, _ = self._operators[digest]
        return pod.as_caller(Role.OPERATOR, address)

    async def authenticate_joiner(self, token: str, body: JoinBody, address: str) -> Caller:
        """Return the caller that presents a token in a join request, if the request has the name that is its due."""
        if body.observer:
            pod = await self._review(token, Permission.JOIN_AS_OBSERVER)
            allowed_name = peer_name_of(await self._node_of(pod))
        else:
            pod = await self._review(token, Permission.JOIN_AS_VOTER)
            allowed_name = pod.name
        if body.name != allowed_name:
            raise Forbidden(
                f"the pod {pod.namespace}/{pod.name} may join only as {allowed_name}, not as {body.name}",
                hint=f"name a voter after its pod; give an observer no --name, but --label {NODE_LABEL}=NODE",
            )
        return pod.as_caller(Role.VIEWER, address)

    async def _review(self, token: str, permission: Permission) -> _ReviewedPod:
        token_review = await self._request(
            "POST", _TOKEN_REVIEWS_PATH, {"spec": {"token": token, "audiences": [AUDIENCE]}}
        )
        pod = _parse_token_review(token_review.get("status", {}))
        access = {
            "user": pod.user["username"],
            "uid": pod.user.get("uid", ""),
            "groups": pod.user.get("groups", []),
            "extra": pod.user["extra"],
            "resourceAttributes": {
                "namespace": NAMESPACE,
                "group": PERMISSION_GROUP,
                "resource": "peers",
                "verb": permission,
            },
        }
        if not is_allowed(await self._request("POST", ACCESS_REVIEWS_PATH, {"spec": access})):
            raise Forbidden(
                f"the service account {pod.namespace}/{pod.account} lacks the verb {permission} on "
                f"peers.{PERMISSION_GROUP} in the namespace {NAMESPACE}",
                hint=_ACCESS_HINT,
            )
        return pod

    async def _node_of(self, pod: _ReviewedPod) -> str:
        """Return the name of a pod's node. A TokenReview has it only from Kubernetes 1.30."""
        query = urlencode({"fieldSelector": f"metadata.name={pod.name}"})
        listing = await self._request("GET", f"/api/v1/namespaces/{pod.namespace}/pods?{query}")
        for manifest in listing["items"]:
            if manifest["metadata"]["uid"] == pod.uid:
                return str(manifest["spec"].get("nodeName", ""))
        raise Unauthenticated(f"the pod {pod.namespace}/{pod.name} no longer exists", hint=_ACCESS_HINT)

    async def _request(self, method: str, path: str, body: Json | None = None) -> Json:
        try:
            async with self._request_slots:
                return await asyncio.to_thread(self._server.request, method, path, body)
        except ApiServerFailed as error:
            raise Busy(f"the service account cannot be checked: {error.message}", hint=error.hint) from error


def _parse_token_review(status: Json) -> _ReviewedPod:
    """Return the pod in the status of a TokenReview. Raises `Unauthenticated`."""
    # An authenticator that knows nothing of audiences accepts a token without naming any.
    is_for_raftchaos = status.get("authenticated") is True and AUDIENCE in (status.get("audiences") or ())
    user = status.get("user", {})
    username = user.get("username", "")
    extra = user.get("extra", {})
    if not (is_for_raftchaos and username.startswith(_ACCOUNT_PREFIX) and _POD_UID_EXTRA in extra):
        raise Unauthenticated(
            f"token not accepted: expected the service account token of a running pod, with the audience {AUDIENCE}",
            hint="project such a token into the pod, as deploy/kubernetes does",
        )
    namespace, _, account = username.removeprefix(_ACCOUNT_PREFIX).partition(":")
    return _ReviewedPod(
        user=user, namespace=namespace, account=account, name=extra[_POD_NAME_EXTRA][0], uid=extra[_POD_UID_EXTRA][0]
    )
