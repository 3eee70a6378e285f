"""Kubernetes' SubjectAccessReview, which says whether a user may run experiments in a namespace."""

from typing import Final

from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.identity.service_accounts import NAMESPACE
from raftchaos.common.network.kubernetes import Json

ACCESS_REVIEWS_PATH: Final = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
"""The path of the SubjectAccessReview API, which checks a user's permissions."""
PERMISSION_GROUP: Final = "access.raftchaos.io"
"""The API group of the permissions. It is not that of the experiments, so no wildcard for those includes it."""
ADMINISTER: Final = {"namespace": NAMESPACE, "group": PERMISSION_GROUP, "resource": "peers", "verb": "administer"}
"""The permission that makes a Kubernetes user an admin of the peers."""


def build_access_review(impersonation: Impersonation, namespace: str) -> Json:
    """Build a SubjectAccessReview that checks whether a user may create ChaosOrchestrations in a namespace.

    A ChaosOrchestration is the resource that describes an experiment. An empty `namespace` stands for all namespaces. A
    user needs the permission in all namespaces to inject faults into a Kubernetes node.
    """
    attributes = {"verb": "create", "group": "raftchaos.io", "resource": "chaosorchestrations", "namespace": namespace}
    user = {
        "user": impersonation.user,
        "uid": impersonation.uid,
        "groups": list(impersonation.groups),
        "extra": dict(impersonation.extra),
    }
    return {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SubjectAccessReview",
        "spec": {**user, "resourceAttributes": attributes},
    }


def with_attributes(review: Json, attributes: Json) -> Json:
    """Return a review that asks about another permission of the same user."""
    return {**review, "spec": {**review["spec"], "resourceAttributes": attributes}}


def is_allowed(review: Json) -> bool:
    """Return whether the response to a SubjectAccessReview grants the permission."""
    status = review.get("status")
    return isinstance(status, dict) and status.get("allowed") is True


def describe_denial(user: str, namespace: str) -> str:
    """Return the message for a user who failed the access review."""
    scope = f"the namespace {namespace}" if namespace else "all namespaces, as faults on a node require"
    return f"{user} may not create ChaosOrchestrations in {scope}"
