"""The Eviction API, through which a pod is deleted only if its PodDisruptionBudget allows that."""

import re
from typing import Final, NamedTuple

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.network.kubernetes import Json, Kubernetes
from raftchaos.proxy.results.coverage import MissCause

RETRY_SECONDS: Final = 5.0
"""The delay before an eviction that a budget has blocked is tried again, as in `kubectl drain`."""
_BUDGET_NAME: Final = re.compile(r"The disruption budget (\S+)")
"""The name of the budget in a refusal. The API server provides it only as a part of this message."""


class Obstacle(NamedTuple):
    """The reason why a pod has not been evicted."""

    cause: MissCause
    source: str = ""
    """The disruption budget as NAMESPACE/NAME, or the error message."""


def evict(server: Kubernetes, pod: Json) -> None:
    """Request the eviction of a pod, but not of a later one with its name. Raises `ApiServerFailed`."""
    metadata = {name: pod["metadata"][name] for name in ("name", "namespace")}
    path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}/eviction"
    options = {"preconditions": {"uid": pod["metadata"]["uid"]}}
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options}
    server.request("POST", path, eviction)


def obstacle_for(error: ApiServerFailed, namespace: str) -> Obstacle:
    """Return the obstacle that a failed eviction of a pod in a namespace stands for."""
    for cause in error.causes:
        if budget := _BUDGET_NAME.match(cause):
            return Obstacle(MissCause.DISRUPTION_BUDGET, f"{namespace}/{budget[1]}")
    return Obstacle(MissCause.EVICTION_FAILED, str(error))
