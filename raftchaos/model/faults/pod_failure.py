"""The `pod_failure` fault: pods continue to exist, but none of their containers runs."""

from __future__ import annotations

from raftchaos.model.parameters import FaultParameters, FaultType


class PodFailureParameters(FaultParameters):
    """Replaces the containers' images with one that does not exist, so that they stop and the pod is not ready."""

    in_pods = True
    only_in_pods = True


FAULT = FaultType(
    type="pod_failure",
    kind="continuous",
    parameters=PodFailureParameters,
    summary="pods stop running without being deleted",
    shows="down",
    needs=("kubernetes",),
    revert_seconds=1.5,
    deed="while it was to be down",
)
