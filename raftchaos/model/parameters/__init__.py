"""What every fault says about itself, and what the parameters of all faults have in common."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, ClassVar, Final, Literal

from msgspec import Meta, Struct, field

from raftchaos import limits
from raftchaos.model.part import Part, words_of
from raftchaos.model.violations import FieldConflict, Violation

_RHYTHM_SHORTEST: Final = 0.1  # of a pulse or a repetition: an injection takes the undo journal's lock each time
_Span = Annotated[float, Meta(ge=_RHYTHM_SHORTEST, le=limits.STEP_DURATION)]


class Pulse(Part):
    """A continuous fault that comes and goes: constant errors are what clients give up on, flapping finds retry storms.

    It is one run with one undo record; the run is active as long as its step says, dormant or not.
    """

    active_seconds: Annotated[_Span, "How long the fault is active each time, in seconds, 0.1 to a day."]
    dormant_seconds: Annotated[_Span, "How long it is off in between, in seconds, 0.1 to a day."]
    initial_delay_seconds: Annotated[
        float,
        Meta(ge=0, le=limits.STEP_DURATION),
        "How long the run is active before the fault is active for the first time; default 0.",
    ] = 0.0


class Every(Part):
    """A one-shot fault that is done again and again as long as its step lasts, the first time at once."""

    seconds: Annotated[_Span | None, "A fixed interval, in seconds, 0.1 to a day."] = None
    mean_seconds: Annotated[
        _Span | None,
        "Intervals drawn at random with this mean (a Poisson process of the task's seed), in seconds, 0.1 to a day.",
    ] = None

    def validate(self) -> Violation | None:
        if (self.seconds is None) is (self.mean_seconds is None):
            return FieldConflict("either seconds (a fixed interval) or meanSeconds (random intervals)")
        return None


class Parameters(Part):
    """Parameters of any fault, in camelCase with the unit in the name. Nothing is converted: "5" is no number."""

    in_pods: ClassVar[bool] = False
    """Whether the fault can be done to pods of Kubernetes."""
    only_in_pods: ClassVar[bool] = False
    """Whether it can be done to nothing else."""
    of_makers: ClassVar[bool] = False
    """Whether it is done to what has made the pods. One pod of each is chosen then: else several nodes would do it."""

    @classmethod
    def merged(cls, defaults: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
        """The parameters of a scenario with those of a step over them, both by their names in documents."""
        return {**defaults, **overrides}

    @classmethod
    def all_inside(cls, parameters: dict[str, Any]) -> dict[str, Any]:
        """These parameters, by their names in documents, for a fault that is done to all that is in a pod unless they
        say more."""
        return parameters

    @classmethod
    def field_names(cls) -> list[str]:
        """The names that documents use: the fault's own in the order of the class, then those that all faults have."""
        return sorted(words_of(cls), key=lambda name: name in SHARED)


Pulses = Annotated[
    Pulse | None,
    "Turns the fault on and off: {activeSeconds, dormantSeconds, initialDelaySeconds}; absent: it is always on.",
]
"""The parameter `pulse` of every continuous fault."""

Repetitions = Annotated[
    Every | None,
    "Repeats it while the step lasts: {seconds} for a fixed interval, {meanSeconds} for random ones; absent: it is "
    "done once, and the step ends when its targets serve again.",
]
"""The parameter `every` of every one-shot fault."""


class FaultParameters(Parameters):
    """Parameters of a continuous fault."""

    pulse: Pulses = None


class OneShotParameters(Parameters):
    """Parameters of a one-shot fault."""

    every: Repetitions = None


SHARED: Final = ("pulse", "every")
"""Parameters that say when a fault is active, not what it does."""

WHERE: Final = ("namespace", "container", "pidFile", "proxy")
"""Parameters that say where on a node; a fault in a pod has none of them."""

ParametersClass = type[Parameters]
Shows = Literal["slow", "down", "wrong", "overloaded", "other"]
"""What users of a service notice of a fault."""


class FaultType(Struct, frozen=True, kw_only=True):
    """An entry of the catalogue.

    `kind` is "continuous" (has an undo, lives on a lease; its parameters have a `pulse`) or "oneShot" (no undo and no
    lease; they have an `every`). `needs` are names of `faults.needs`. `protocol` is what the proxied bytes must be,
    if the fault is done by a proxy. `revert_seconds` is how long the revert takes at most; with the lateness of
    `limits` it fits into `limits.REVERT`. `deed` ends the sentence "no request reached proxy payments while it was
    slowed". `shows` is how users notice it, by which lists are grouped. `example` are the fewest parameters that make
    sense, by their names in documents.
    """

    type: str
    kind: Literal["continuous", "oneShot"]
    parameters: ParametersClass
    summary: str
    shows: Shows = "other"
    needs: tuple[str, ...] = ()
    protocol: Literal["tcp", "http"] | None = None
    revert_seconds: float
    deed: str = "under the fault"
    example: Mapping[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        expected = "every" if self.kind == "oneShot" else "pulse"
        if expected not in self.parameters.__struct_fields__:
            raise TypeError(f"the parameters of the {self.kind} fault {self.type} have no field `{expected}`")
