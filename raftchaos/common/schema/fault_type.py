"""The base classes of all fault parameters, and `FaultType`, the catalog entry that describes a fault.

A *continuous* fault stays active until it is reverted, and can pulse. A one-shot fault can be repeated.

Before a node injects a continuous fault, it writes an *undo record* to the undo journal. The record says how to revert
the fault.
"""

from collections.abc import Mapping
from typing import Annotated, Any, ClassVar, Final, Literal

from msgspec import Meta, Struct, field

from raftchaos.common import limits
from raftchaos.common.schema.base import SpecModel, document_keys
from raftchaos.common.schema.violations import FieldConflict, Violation

_MIN_INTERVAL_SECONDS: Final = 0.1
"""The shortest pulse or repetition interval. There is a minimum because every injection locks the undo journal."""
_IntervalSeconds = Annotated[float, Meta(ge=_MIN_INTERVAL_SECONDS, le=limits.MAX_STEP_DURATION)]


class Pulse(SpecModel):
    """Switches a continuous fault on and off.

    Clients tend to give up when errors are constant, whereas a flapping fault exposes retry storms. A pulsing fault is
    still one run with one undo record, and the run stays active for the whole step, including the dormant periods.
    """

    active_seconds: Annotated[_IntervalSeconds, "Length of each active period, in seconds, 0.1 to a day."]
    dormant_seconds: Annotated[
        _IntervalSeconds, "Length of each pause between active periods, in seconds, 0.1 to a day."
    ]
    initial_delay_seconds: Annotated[
        float,
        Meta(ge=0, le=limits.MAX_STEP_DURATION),
        "Delay from the start of the run to the first active period, in seconds; default 0.",
    ] = 0.0


class Every(SpecModel):
    """Repeats a one-shot fault for as long as its step lasts. The first injection is immediate."""

    seconds: Annotated[_IntervalSeconds | None, "A fixed interval, in seconds, 0.1 to a day."] = None
    mean_seconds: Annotated[
        _IntervalSeconds | None,
        "Mean of random intervals, in seconds, 0.1 to a day. The intervals follow a Poisson process that is "
        "determined by the task's seed.",
    ] = None

    def validate(self) -> Violation | None:
        if (self.seconds is None) is (self.mean_seconds is None):
            return FieldConflict("either seconds (a fixed interval) or meanSeconds (random intervals)")
        return None


class Parameters(SpecModel):
    """The parameters of any fault.

    Names are in camelCase and include their unit. Values are never converted, so "5" is not a number.
    """

    supports_pods: ClassVar[bool] = False
    """Whether the fault can target Kubernetes pods."""
    requires_pods: ClassVar[bool] = False
    """Whether the fault can target only pods."""
    allows_default_pods: ClassVar[bool] = False
    """Whether the fault may go without a target in a Kubernetes resource, and then acts on the namespace's pods.

    This is true for the faults that only disturb traffic, and leave processes, their resources and their data alone.
    """
    targets_controllers: ClassVar[bool] = False
    """Whether the fault acts on the controllers of the pods, such as their Deployments.

    If so, only one pod of each controller is selected. Selecting several pods would make several nodes inject the same
    fault into the same controller.
    """

    @classmethod
    def merge(cls, defaults: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
        """Return `defaults` updated with `overrides`. Both are keyed by the camelCase names that documents use.

        The defaults come from a *scenario*, a reusable fault definition. The overrides come from a step that uses it.
        """
        return {**defaults, **overrides}

    @classmethod
    def with_pod_defaults(cls, parameters: dict[str, Any]) -> dict[str, Any]:
        """Return the parameters, with any defaults added that are needed for the fault to affect a whole pod.

        The parameters are keyed by their camelCase document names. If they already select only part of a pod, that
        selection is kept. The base implementation adds nothing.
        """
        return parameters

    @classmethod
    def ends_connections(cls, parameters: Mapping[str, Any]) -> bool:
        """Return whether the fault does nothing but end connections, given its parameters by their document names."""
        return False

    @classmethod
    def field_names(cls) -> list[str]:
        """Return the parameter names that documents use, in declaration order but with `pulse` and `every` last."""
        return sorted(document_keys(cls), key=lambda name: name in TIMING_PARAMETERS)


PulseParameter = Annotated[
    Pulse | None,
    "Switches the fault on and off repeatedly: {activeSeconds, dormantSeconds, initialDelaySeconds}; if omitted, "
    "the fault is always active.",
]
"""The parameter `pulse` of every continuous fault."""

EveryParameter = Annotated[
    Every | None,
    "Repeats the fault while the step lasts: {seconds} for a fixed interval, {meanSeconds} for random intervals; "
    "if omitted, the fault is injected once, and the step ends when its targets are serving again.",
]
"""The parameter `every` of every one-shot fault."""


class FaultParameters(Parameters):
    """The parameters of a continuous fault."""

    pulse: PulseParameter = None


class OneShotParameters(Parameters):
    """The parameters of a one-shot fault."""

    every: EveryParameter = None


TIMING_PARAMETERS: Final = ("pulse", "every")
"""The parameters that determine when a fault is active, rather than what it does."""

LOCATION_PARAMETERS: Final = ("namespace", "container", "pidFile", "proxy")
"""The parameters that locate a target on a node. They do not apply to a fault that targets pods."""

SELECTION_PARAMETERS: Final = ("service", "dependency", "externalHost")
"""The parameters that select the traffic of running programs by name."""
SPEAKS_HTTP_PARAMETER: Final = "speaksHttp"
"""The parameter of a proxy fault that says that the calls which it redirects are known to be HTTP."""
REDIRECT_PARAMETERS: Final = (*SELECTION_PARAMETERS, SPEAKS_HTTP_PARAMETER)
"""The parameters of a proxy fault that concern only the redirect, and mean nothing to the proxy itself."""

ParametersClass = type[Parameters]
Symptom = Literal["slow", "down", "wrong", "overloaded", "other"]
"""The way in which the users of a service notice a fault."""
Resource = Literal["cpuTime", "diskSpace", "files", "memory", "other"]
"""The resource that a fault consumes."""
Storage = Literal["memory", "disk"]
"""A resource that fills up, unlike a load that comes and goes with the traffic. A disk includes its inodes."""
ALL_STORAGE: Final[frozenset[Storage]] = frozenset({"memory", "disk"})


class FaultType(Struct, frozen=True, kw_only=True):
    """An entry in the catalog of faults.

    The fields from `stays_in_pods` on are the type's *traits*. Validation and verdicts ask for a trait, and never for
    the name of a type. Every trait has a default here, so that a new one breaks no plug-in. If that default could let
    an experiment pass wrongly, the entries of built-in faults (`HostFaultType`, `ProxyFaultType`) require the trait.
    """

    type: str
    kind: Literal["continuous", "oneShot"]
    """Whether the fault stays active until it is reverted.

    A continuous fault has an undo record and the parameter `pulse`. It is also reverted automatically if the node's
    lease expires, that is, if the node has not heard from the cluster's leader for too long. A one-shot fault has the
    parameter `every`. It has no undo record, and the lease does not apply to it.
    """
    parameters: ParametersClass
    summary: str
    symptom: Symptom = "other"
    """The symptom that users notice. Lists of faults are grouped by it."""
    needs: tuple[str, ...] = ()
    """The capabilities that a node must have. `raftchaos.faults.requirements.capabilities` defines their names."""
    protocol: Literal["tcp", "http"] | None = None
    """The protocol that the proxied traffic must use, or None if the fault is not injected by a proxy."""
    revert_seconds: float
    """The longest time that reverting the fault takes.

    It must not exceed `limits.REVERT_BUDGET` minus `raftchaos.node.agent.agent.REVERT_SLACK`.
    """
    activity_phrase: str = "under the fault"
    """A phrase that describes the time during which the fault was active, for use in messages.

    An example is "while it was slowed", as in "no request reached proxy web while it was slowed".
    """
    example: Mapping[str, Any] = field(default_factory=dict)
    """The smallest useful set of parameters, by their names in documents."""

    stays_in_pods: bool = False
    """Whether the fault acts only inside the pods that it targets, and uses up nothing that they share with others.

    A fault that consumes a node's CPU, memory or disks, acts on the node itself, or runs arbitrary commands does not.
    It may then be the cause of a failure in any other experiment.
    """
    stays_on_host: bool = False
    """Whether the fault acts only on the host of the node that injects it, and not through a remote API."""
    moved_storage: frozenset[Storage] = ALL_STORAGE
    """The storage that the fault itself can fill or free. Forecasts of other storage keep the readings of its time."""
    acts_on_node_of_pods: bool = False
    """Whether the fault acts on a whole node even if its step selects pods."""
    affects_calls_unevenly: bool = False
    """Whether the fault by its nature spares some calls or connections, so that one call says little about the next."""
    depends_on_request_rate: bool = False
    """Whether the effect depends on the rate of requests, to which the probes contribute."""
    call_delay: Literal["latencyMs", "unbounded"] | None = None
    """How long a proxy holds every call that the fault selects: for the parameter `latencyMs`, or until the fault ends.

    None if no least delay is known. A probe that does not show this delay has not reached the dependency.
    """
    refuses_connections: bool = False
    """Whether the fault refuses new connections, so that another fault of the step may find none to end."""
    counts_open_connections: bool = False
    """Whether the fault counts every open connection as affected, so that no effect means that there was none."""
    breaks_lookups: bool = False
    """Whether the fault makes lookups of names fail, so that no effect means that there was no lookup."""
    replaces_pods: bool = False
    """Whether Kubernetes replaces the pods of `service` as in its daily work, so that no request may fail."""
    consumed_resource: Resource = "other"
    """The resource whose amounts the counters `requested` and `reached` give."""
    competes_for_resource: bool = False
    """Whether the fault competes with the service for its resource, and thus cannot get all that it requests."""

    def __post_init__(self) -> None:
        timing_field = "every" if self.kind == "oneShot" else "pulse"
        if timing_field not in self.parameters.__struct_fields__:
            raise TypeError(f"the parameters of the {self.kind} fault {self.type} have no field `{timing_field}`")
