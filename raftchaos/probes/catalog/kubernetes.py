"""The `kubernetes` probe, which checks that pods are ready and that their containers do not restart."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Constraint, SpecModel
from raftchaos.common.schema.names import LABEL_RULE, NAME_RULE, is_label, is_name
from raftchaos.probes.catalog.base import EvidenceSource, PolledExpected, ProbeType

_Count = Annotated[int, Meta(ge=0, le=1_000_000)]
_Name = Annotated[str, Constraint(is_name, NAME_RULE)]
_Label = Annotated[str, Constraint(is_label, LABEL_RULE)]


class KubernetesParameters(SpecModel):
    """The pods to check. The peer that runs the probe must itself run in Kubernetes."""

    selector: Annotated[
        Annotated[dict[_Label, _Label], Meta(min_length=1, max_length=limits.MAX_LABELS)] | None,
        "Selects the pods that have all of these labels; if omitted, all pods in the namespace.",
    ] = None
    namespace: Annotated[_Name, "Namespace of the pods; default: `default`."] = "default"


class KubernetesExpected(PolledExpected):
    """The expected state of the selected pods as a group."""

    min_ready: Annotated[_Count, "Minimum number of ready pods; default 1."] = 1
    max_not_ready: Annotated[
        _Count | None,
        "Maximum number of pods that are not ready, not counting pods of finished jobs; if omitted, there is no limit.",
    ] = None
    max_restarts: Annotated[
        _Count | None,
        "Maximum number of container restarts in the pods since the probe began; if omitted, there is no limit.",
    ] = None


PROBE = ProbeType(
    type="kubernetes",
    source=EvidenceSource.INSPECTION,
    parameters=KubernetesParameters,
    expect=KubernetesExpected,
    summary="pods are ready, and do not restart",
    example={"parameters": {"namespace": "shop", "selector": {"app": "web"}}, "expect": {"minReady": 2}},
    found_description="the number of ready pods",
)
