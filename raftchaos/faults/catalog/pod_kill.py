"""The `pod_kill` fault: Kubernetes pods are deleted."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from raftchaos.common.schema.fault_type import FaultType, OneShotParameters


class PodKillParameters(OneShotParameters):
    """Deletes the pods; their controller creates new ones."""

    supports_pods = True
    requires_pods = True

    grace_seconds: Annotated[
        Annotated[int, Meta(ge=0, le=3600)] | None,
        "Time that the pod's processes have to exit, in seconds, 0 to 3600; if omitted, the pod's own grace period.",
    ] = None


FAULT = FaultType(
    type="pod_kill",
    kind="oneShot",
    parameters=PodKillParameters,
    summary="pods are deleted, once or repeatedly",
    symptom="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    activity_phrase="when deleting it",
)
