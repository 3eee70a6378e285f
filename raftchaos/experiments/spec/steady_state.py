"""The `steadyState` of an experiment: the probes that define when the service is healthy."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal

from msgspec import Meta, field

from raftchaos.common import limits
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.schema.base import UNIQUE_ITEMS, ErrorMessage, SpecModel
from raftchaos.common.schema.values import Label, Name, StepName
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.probes.catalog import ProbeName, probe_traits
from raftchaos.probes.catalog.base import SampleKind
from raftchaos.probes.spec.application import RequestReference
from raftchaos.probes.spec.resolved import DEFAULT_MAX_OUTAGE_SECONDS, SourcePolicy
lazy from raftchaos.probes.catalog import prometheus

_Threshold = Annotated[int, Meta(ge=1, le=100)]


class SourceNodeSelection(SpecModel):
    """The nodes that run a probe or send a load, selected by names or by labels."""

    names: Annotated[
        Annotated[list[Name], UNIQUE_ITEMS, Meta(min_length=1, max_length=limits.MAX_NODES)] | None, "Names of nodes."
    ] = None
    selector: Annotated[
        Annotated[dict[Label, Label], Meta(min_length=1, max_length=limits.MAX_LABELS)] | None,
        "Selects the nodes that have all of these labels.",
    ] = None

    def validate(self) -> Violation | None:
        if (self.names is None) == (self.selector is None):
            return FieldConflict("names or selector")
        return super().validate()


SourceNodes = Annotated[
    Literal["one", "targets"] | SourceNodeSelection,
    ErrorMessage("one, targets, {names: [...]} or {selector: {...}}"),
]
"""The type of the field `from`, which says where a probe or load runs."""


def resolve_source_nodes(nodes: Literal["one", "targets"] | SourceNodeSelection) -> SourcePolicy | TargetRule:
    """Convert the value of a `from` field to the form that the replicated log stores."""
    if isinstance(nodes, SourceNodeSelection):
        return TargetRule(tuple(nodes.names or ()), dict(nodes.selector or {}))
    return SourcePolicy(nodes)


class Probe(SpecModel):
    """A repeated check of the service. The probe's type determines the fields of `parameters` and `expect`."""

    name: Annotated[StepName, "Name of the probe, unique within the experiment."]
    type: Annotated[ProbeName, "Type of the probe, see below."]
    request: Annotated[
        RequestReference,
        'Name of a request of the experiment\'s `application`, or "*" for one probe of each request. It supplies the '
        "name, the type, and defaults for parameters and expect. A null in expect removes such a default.",
    ] = None
    objective: Annotated[
        Name | None,
        "Name of an objective of the cluster, all of whose series must stay within its limits. It supplies the name, "
        "the type prometheus, the parameters and the limits.",
    ] = None
    parameters: Annotated[dict[str, Any], "Parameters of this type of probe."] = {}
    expect: Annotated[dict[str, Any], "The expected result. Its fields depend on the type of the probe."] = {}
    during: Annotated[
        list[Literal["before", "chaos", "after"]],
        Meta(min_length=1),
        UNIQUE_ITEMS,
        "When the probe must pass: before (before the first fault), chaos (while the steps run), after (after the "
        "steps); default "
        "all three.",
    ] = field(default_factory=lambda: ["before", "chaos", "after"])
    from_: Annotated[
        SourceNodes | None,
        "The nodes that run the probe: one (the default; another node takes over if that one is lost), targets, "
        "{names} or {selector}. For a `service` probe, the default is targets. An `http` or `tcp` probe of a loopback "
        "address runs where the `service` probe does, or else on the targets.",
    ] = field(default=None, name="from")
    interval_seconds: Annotated[
        Annotated[float, Meta(ge=0.1, le=3600)] | None,
        "How often the probe runs, in seconds, 0.1 to 3600. If omitted, it runs once a second, and an `http` probe "
        "that only reads runs up to five times a second while it sees or expects scattered errors.",
    ] = None
    timeout_seconds: Annotated[
        Annotated[float, Meta(gt=0, le=60)] | Literal["baseline"],
        ErrorMessage("a number above 0 and at most 60, or baseline"),
        "How long to wait for a response, in seconds, above 0, at most 60; default 1. With `baseline`, the limit is "
        "twice the response time before the first fault, plus one second.",
    ] = 1.0
    max_outage_seconds: Annotated[
        int,
        Meta(ge=0, le=600),
        "Longest burst of failures that is tolerated, in seconds, 0 to 600; default 5. A lower value detects an "
        "unhealthy service sooner, but aborts more tasks whose service is healthy.",
    ] = DEFAULT_MAX_OUTAGE_SECONDS
    failure_threshold: Annotated[
        _Threshold,
        "Number of consecutive bad or missing results after which a step ends early because the service is broken, 1 "
        "to 100; default 3.",
    ] = 3
    success_threshold: Annotated[
        _Threshold,
        "Number of consecutive good results that are required for the service to count as healthy, 1 to 100; default "
        "1.",
    ] = 1

    @classmethod
    def normalize(cls, data: Mapping[str, Any]) -> Mapping[str, Any]:
        type_name = data.get("type")
        if isinstance(type_name, str) and probe_traits(type_name).samples is SampleKind.SERVICE_ACTIVITY:
            return {"from": "targets", **data}
        if data.get("objective") is None:
            return data
        return {"name": data["objective"], "type": prometheus.PROBE.type, **data}

    def validate(self) -> Violation | None:
        if self.objective is not None and (self.type != prometheus.PROBE.type or self.parameters):
            return FieldConflict("either objective, or type and parameters")
        return None
