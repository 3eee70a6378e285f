"""The targets of an experiment: nodes of the cluster, or Kubernetes pods."""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.schema.base import UNIQUE_ITEMS, Constraint, Shorthand, SpecModel
from raftchaos.common.schema.names import FORBIDDEN_NAMESPACE
from raftchaos.common.schema.values import Label, Name, NodeCount, PodName, WholePercent
from raftchaos.common.schema.violations import ExclusiveFields, MissingField, Violation
from raftchaos.faults.spec.resolved import PodRule


class TargetNodes(SpecModel):
    """The nodes to target: by `names`, by `selector`, or all active ones. `count` or `percent` picks a subset."""

    names: Annotated[
        Annotated[list[Name], UNIQUE_ITEMS, Meta(min_length=1, max_length=limits.MAX_NODES)] | None, "Names of nodes."
    ] = None
    selector: Annotated[
        Annotated[dict[Label, Label], Meta(max_length=limits.MAX_LABELS)] | None,
        "Selects the nodes that have all of these labels.",
    ] = None
    count: Annotated[
        NodeCount | None,
        "Number of matching nodes to target. In peerToPeer mode, the number of nodes that run each step.",
    ] = None
    percent: Annotated[
        WholePercent | None, "Percentage of the matching nodes to target, 1 to 100, rounded up to at least one node."
    ] = None
    on_no_targets: Annotated[
        Literal["fail", "skip"], "What to do if no node matches: fail the task (the default), or skip it."
    ] = "fail"

    def validate(self) -> Violation | None:
        if self.names is not None and self.selector is not None:
            return ExclusiveFields(("names", "selector"))
        if self.count is not None and self.percent is not None:
            return ExclusiveFields(("count", "percent"))
        return super().validate()

    def to_rule(self) -> TargetRule:
        """Return the selection in the form that the replicated log stores."""
        return TargetRule(tuple(self.names or ()), dict(self.selector or {}), self.count, self.percent)


POD_TARGET_FIELDS: Final = ("targetPods", "targetServices")
"""The fields that select pods. They can occur both in an experiment's `spec` and in a step."""

RESOURCE_ANNOTATION: Final = "raftchaos.io/kubernetes-resource"
"""The annotation with which the operator marks a document that it has made from a Kubernetes resource.

In such a document, a step without a target acts on pods instead of nodes.
"""

_Namespace = Annotated[
    Name,
    Constraint(
        lambda name: name != FORBIDDEN_NAMESPACE,
        f"another namespace: raftchaos never injects faults into {FORBIDDEN_NAMESPACE}",
    ),
]


def _reject_deployment_selector(selector: Any) -> Any:
    # A Kubernetes Deployment nests its selector under these keys, and users might copy that syntax by mistake.
    if isinstance(selector, Mapping) and selector.keys() & {"matchLabels", "matchExpressions"}:
        raise ValueError("the labels themselves, such as {app: web}")
    return selector


_Selector = Annotated[dict[Label, Label], Meta(max_length=limits.MAX_LABELS), Shorthand(_reject_deployment_selector)]


class PodSelection(SpecModel):
    """The fields that select pods, and a container and port within them."""

    selector: Annotated[
        _Selector,
        "Selects the pods that have all of these labels; if omitted, all pods in `namespace`.",
    ] = {}
    namespace: Annotated[
        _Namespace | None, "Namespace of the pods; if omitted, the document's namespace, or `default`."
    ] = None
    node_selector: Annotated[
        dict[Label, Label],
        Meta(max_length=limits.MAX_LABELS),
        "Selects the pods whose Kubernetes node has all of these labels, such as topology.kubernetes.io/zone or "
        "kubernetes.io/hostname; if omitted, any node.",
    ] = {}
    count: Annotated[
        Annotated[int, Meta(ge=1, le=limits.MAX_STEP_PODS)] | None,
        "Number of matching pods to target; if omitted, one.",
    ] = None
    percent: Annotated[
        WholePercent | None, "Percentage of the matching pods to target, 1 to 100, rounded up to at least one pod."
    ] = None
    container: Annotated[
        Name | None,
        "The container into which process and resource faults are injected; if omitted, the pod's first container.",
    ] = None

    port: Annotated[
        Annotated[int, Meta(ge=1, le=65_535)] | None,
        "The TCP port that is affected by proxy faults such as latency or http_error; if omitted, all ports declared "
        "by the service or the containers.",
    ] = None

    def validate(self) -> Violation | None:
        if self.count is not None and self.percent is not None:
            return ExclusiveFields(("count", "percent"))
        return super().validate()

    def to_rule(self, namespace: str) -> PodRule:
        """Return the selection in the form that the replicated log stores.

        `namespace` is the default, which applies if the selection has no namespace of its own.
        """
        effective_namespace = self.namespace or namespace
        return PodRule(
            effective_namespace,
            dict(self.selector),
            node_selector=dict(self.node_selector),
            count=self.count,
            percent=self.percent,
            container=self.container or "",
            port=self.port or 0,
        )


class TargetPods(PodSelection):
    """Kubernetes pods, selected by labels or names.

    A pod is eligible only if it or its namespace has the annotation `raftchaos.io/chaos: enabled`.
    """

    names: Annotated[
        Annotated[list[PodName], UNIQUE_ITEMS, Meta(min_length=1, max_length=limits.MAX_STEP_PODS)] | None,
        "Alternative to `selector`: names of pods, such as database-0 of a StatefulSet. All named pods are targeted, "
        "unless `count` or `percent` selects fewer.",
    ] = None

    def validate(self) -> Violation | None:
        if self.names is not None and self.selector:
            return ExclusiveFields(("names", "selector"))
        if self.names is None and not self.selector and self.namespace is None:
            return MissingField("names, selector or namespace")
        return super().validate()

    def to_rule(self, namespace: str) -> PodRule:
        """Return the selection like `PodSelection.to_rule`, and add the pod names."""
        return replace(super().to_rule(namespace), names=tuple(self.names or ()))


class TargetService(PodSelection):
    """The pods behind a Kubernetes service."""

    name: Annotated[Name, "Name of the service."]
    selector: Annotated[
        _Selector,
        "Labels that a pod must have, in addition to the service's selector.",
    ] = {}

    def to_rule(self, namespace: str) -> PodRule:
        """Return the selection like `PodSelection.to_rule`, and add the service's name."""
        return replace(super().to_rule(namespace), service=self.name)


def validate_pod_targets(pods: TargetPods | None, services: list[TargetService]) -> Violation | None:
    """Check that `targetPods` and `targetServices` are not both set."""
    return ExclusiveFields(("targetPods", "targetServices")) if pods is not None and services else None
