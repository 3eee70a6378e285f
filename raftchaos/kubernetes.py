"""The API server of Kubernetes, asked by a process that runs in one of its pods, under the pod's service account.

Every request goes through `Kubernetes.ask`, and is sent once. It blocks and uses the standard library only,
since the reaper reverts faults with it; whoever has a loop calls it in a thread.
"""

from __future__ import annotations

import json
import os
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlencode, urlsplit

from raftchaos.blocking_http import HttpEndpoint, fetch
from raftchaos.errors import ApiServerFailed, UsageError

if TYPE_CHECKING:
    from raftchaos.model.mandate import Mandate

SERVICE_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
"""Where a pod finds who it is: `token`, which is renewed, and `ca.crt`."""
GONE: Final = 404
"""The HTTP status for what is not there."""
JSON_PATCH: Final = "application/json-patch+json"
NODE_LABEL: Final = "kubernetes-node"
"""The label by which a peer says on which node of Kubernetes it is."""
CONSENT: Final = "raftchaos.io/chaos"
"""The annotation that says whether faults are `enabled`: of a namespace, of a pod, or of a node."""
REVIEWS: Final = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
"""Where the API server says what somebody may do."""

_ANSWER: Final = 5.0  # seconds; it mostly answers within milliseconds
_BYTES: Final = 32 * 1024 * 1024  # of an answer: some thousand pods

Json = dict[str, Any]


def server_of_pod() -> str:
    """The URL of the API server, as a pod is told it. Raises UsageError elsewhere."""
    host, port = os.environ.get("KUBERNETES_SERVICE_HOST", ""), os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    if not host:
        raise UsageError(
            "found no API server: this is not a pod of Kubernetes",
            hint="start `kubectl proxy`, and say --kubernetes http://127.0.0.1:8001",
        )
    return f"https://{f'[{host}]' if ':' in host else host}:{port}"


def pods_with(server: Kubernetes, namespace: str, labels: Mapping[str, str]) -> list[Json]:
    """The pods of a namespace that have all these labels. Raises ApiServerFailed."""
    return _with(server, f"/api/v1/namespaces/{namespace}/pods", labels)


def nodes_with(server: Kubernetes, labels: Mapping[str, str]) -> frozenset[str]:
    """The names of the nodes that have all these labels. Raises ApiServerFailed."""
    return frozenset(node["metadata"]["name"] for node in _with(server, "/api/v1/nodes", labels))


def _with(server: Kubernetes, path: str, labels: Mapping[str, str]) -> list[Json]:
    found: list[Json] = server.get(f"{path}?{urlencode({'labelSelector': labels_text(labels)})}")["items"]
    return found


def labels_text(labels: Mapping[str, str]) -> str:
    """Labels as kubectl takes them."""
    return ",".join(f"{key}={value}" for key, value in sorted(labels.items()))


def consent(resource: Json, default: str = "") -> str:
    """What a resource says about faults; `enabled` allows them."""
    return str((resource["metadata"].get("annotations") or {}).get(CONSENT, default))


def maker_of(metadata: Json) -> tuple[str, str]:
    """Kind and name of what has made a resource, and makes it again; "" if nothing has."""
    owners = (owner for owner in metadata.get("ownerReferences", []) if owner.get("controller"))
    return next(((owner["kind"], owner["name"]) for owner in owners), ("", ""))


def review_of(who: Mandate, namespace: str) -> Json:
    """Asks at `REVIEWS` whether a user may create ChaosOrchestrations in a namespace; "" stands for all of them, and so
    for the nodes."""
    wanted = {"verb": "create", "group": "raftchaos.io", "resource": "chaosorchestrations", "namespace": namespace}
    user = {"user": who.user, "uid": who.uid, "groups": list(who.groups), "extra": dict(who.extra)}
    return {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SubjectAccessReview",
        "spec": {**user, "resourceAttributes": wanted},
    }


def is_allowed(answer: Json) -> bool:
    """What the API server answers to such a question."""
    found = answer.get("status")
    return isinstance(found, dict) and found.get("allowed") is True


def may_not(user: str, namespace: str) -> str:
    """In words, that a user may not."""
    where = f"the namespace {namespace}" if namespace else "all namespaces, which is needed for what belongs to a node"
    return f"{user} may not create ChaosOrchestrations in {where}"


def refusal(status: int, data: bytes) -> ApiServerFailed:
    """The error for an answer with a status of failure."""
    try:
        told = json.loads(data)["message"]
    except (ValueError, TypeError, KeyError):
        told = f"it answers with the HTTP status {status}"
    return ApiServerFailed(f"the API server: {told}", status)


def parsed(data: bytes) -> Json:
    """An answer, or one event of a watch. Raises ApiServerFailed."""
    try:
        found = json.loads(data)
    except ValueError:
        found = None
    if not isinstance(found, dict):
        raise ApiServerFailed("the API server: it answers, but not with an object in JSON")
    return found


@dataclass(frozen=True, slots=True)
class Kubernetes:
    """One API server, and the service account that asks it."""

    url: str
    account: Path | None = SERVICE_ACCOUNT
    """Its folder. None: no TLS and no token, as for `kubectl proxy`, which knows its user itself."""
    patience: float = _ANSWER
    """Seconds for an answer."""
    largest: int = _BYTES
    """Bytes of an answer."""

    def get(self, path: str) -> Json:
        """A resource or a list. Raises ApiServerFailed."""
        return self.ask("GET", path)

    def ask(self, method: str, path: str, body: object = None, kind: str = "application/json") -> Json:
        """Send one request, with a body of plain data; returns the answer. Raises ApiServerFailed."""
        try:
            url = urlsplit(self.url)
            response = fetch(
                HttpEndpoint(url.netloc, self.tls()),
                method,
                url.path + path,
                headers={**self.credentials(), "Content-Type": kind},
                body=None if body is None else json.dumps(body).encode(),
                timeout=self.patience,
                max_bytes=self.largest,
            )
        except (OSError, ValueError) as error:
            raise self.failed(str(error) or type(error).__name__) from error
        if response.status >= 300:
            raise refusal(response.status, response.body)
        return parsed(response.body)

    def credentials(self) -> dict[str, str]:
        """The headers that say who asks; read each time, as the token is renewed every hour. Raises OSError."""
        if self.account is None:
            return {}
        return {"Authorization": f"Bearer {(self.account / 'token').read_text().strip()}"}

    def tls(self) -> ssl.SSLContext | None:
        """What verifies the server; None without an account. Raises OSError."""
        return None if self.account is None else ssl.create_default_context(cafile=self.account / "ca.crt")

    def failed(self, why: str) -> ApiServerFailed:
        """The error for a request without an answer."""
        return ApiServerFailed(f"the API server at {self.url}: {why}")
