"""The changes to a manifest after which an eviction or a rollout costs no request. Each is one line of YAML."""

from collections.abc import Mapping
from typing import Final

from raftchaos.experiments.reasons.service import Suspect

PRE_STOP: Final = "lifecycle: {preStop: {sleep: {seconds: 5}}}"
"""This needs no program in the image, but Kubernetes 1.30."""
REPLICAS: Final = "replicas: 2"
BUDGET: Final = "maxUnavailable: 1"
SURGE: Final = "strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}"

_ACCEPTANCE: Final = "If this loss is acceptable, accept the failure."
_ALSO_PRE_STOP: Final = f"The container also needs `{PRE_STOP}`, if it has no such hook."
REPLACEMENT_FIXES: Final[Mapping[Suspect, str]] = {
    Suspect.ONE_REPLICA: (
        "The only pod stops before its replacement is ready. Unless it keeps data of its own, as a cache does, "
        f"set `{REPLICAS}`, and add a PodDisruptionBudget with `{BUDGET}`, so that a drain spares one."
    ),
    Suspect.ONE_REPLICA_WITH_DATA: (
        "The service is down until a new pod has its volume, and more replicas would not share that data. "
        f"{_ACCEPTANCE}"
    ),
    Suspect.STOPS_FIRST: f"The old pods stop before a new one is ready. Give the Deployment `{SURGE}`.",
    Suspect.NO_READINESS_PROBE: "The container lacks a `readinessProbe`, so it may get requests before it listens.",
    Suspect.NO_PRE_STOP: (
        "A pod is told to stop while requests are still sent to it. Let it go on until they have ended: give its "
        f"container `{PRE_STOP}`, and keep `terminationGracePeriodSeconds` above that."
    ),
    Suspect.ABRUPT_END: (
        "Requests fail in spite of the preStop hook. It has to outlast the longest request, and does not move the "
        "clients that keep a connection. Check whether the program finishes their requests at SIGTERM."
    ),
}
"""The one change that a report's card shows."""
FURTHER_STEPS: Final[Mapping[Suspect, tuple[str, ...]]] = {
    Suspect.ONE_REPLICA: (_ALSO_PRE_STOP, _ACCEPTANCE),
    Suspect.ONE_REPLICA_WITH_DATA: (
        "Only replication with a failover, or callers that retry for this long, can hide the outage.",
    ),
    Suspect.STOPS_FIRST: (_ALSO_PRE_STOP, _ACCEPTANCE),
    Suspect.NO_READINESS_PROBE: (_ALSO_PRE_STOP,),
}
"""What a card folds away."""
