"""The trials of requests, which checks plan and procedures carry out."""

from dataclasses import KW_ONLY, dataclass, replace
from enum import Enum, IntEnum, auto
from functools import cached_property

import msgspec

from raftchaos.common.records.record import pack
from raftchaos.scan.model.cases import Site
from raftchaos.scan.model.procedures import ProcedureName, ProcedureTraits, SendPattern
from raftchaos.scan.model.sqlite import FAILURE_FAULT, SELECTOR_PARAMETER
from raftchaos.scan.model.trace import TrialFault


class Impact(IntEnum):
    """How much a trial disturbs the service. Among trials of equal value, those with the least impact run first."""

    SINGLE_FAILURE = auto()
    """One call fails once."""
    HELD_CALL = auto()
    """One call gets no reply."""
    OUTAGE = auto()
    """A whole dependency is down."""
    LASTING_FAILURE = auto()
    """One call fails however often it is tried."""
    SLOW = auto()
    """The trial takes seconds, and cannot overlap with others."""


class Preparation(Enum):
    """The step that brings about a call that the request does not make every time."""

    NONE = auto()
    RECONNECT = auto()
    """Reset the open connections, and send the request until it needs a new one."""
    RESTART = auto()
    """Restart the service, which empties the caches in its memory."""


class JobState(Enum):
    """How far the job of a request has come when the service is stopped."""

    DONE = auto()
    """It has ended, or the request has no job."""
    RUNNING = auto()
    """It waits for a call that the scan holds."""
    QUEUED = auto()
    """It waits in its broker, because the scan holds the call with which the workers take jobs."""


@dataclass(frozen=True)
class Restart:
    """The way in which a trial stops the service, before it starts it again."""

    is_kill: bool
    """Whether all processes end at once. Otherwise the service gets its stop signal."""
    job_state: JobState = JobState.DONE


@dataclass(frozen=True)
class Pair:
    """The names of two steps of a flow. If they are equal, the step is sent by two runs, as of two users."""

    earlier: str
    later: str

    @property
    def is_of_two_users(self) -> bool:
        return self.earlier == self.later

    @property
    def steps(self) -> tuple[str, ...]:
        """The different names, in the order of the flow."""
        return (self.earlier,) if self.is_of_two_users else (self.earlier, self.later)

    def other_than(self, name: str) -> str:
        """Return the name of the request that races with one of the two."""
        return self.later if name == self.earlier else self.earlier


@dataclass(frozen=True)
class Trial:
    """A request with a chosen set of faults."""

    request: str
    dependency: str
    """The dependency that a finding would name."""
    faults: tuple[TrialFault, ...]
    impact: Impact
    call: str = ""
    """The name of the call that the faults select, or an empty string if they affect the whole dependency."""
    procedure: ProcedureName = ProcedureName.SEND
    needs_outcome: bool = True
    """Whether the faults stay until the request has ended. Otherwise its first second or two tell enough."""
    bystanders: tuple[str, ...] = ()
    """Other requests, which show whether the faults affect them too."""
    preparation: Preparation = Preparation.NONE
    context: tuple[TrialFault, ...] = ()
    """Faults that only make the request reach the call, such as an outage of a cache. The control has them too."""
    only_for: str | None = None
    """The only check that judges the trial, because others would misread it, apart from those with `judges_all_trials`.

    An exit or late damage still counts.
    """
    is_optional: bool = False
    """Whether the trial runs last, and only if there is time to spare. A scan can pass without it."""

    # ---- The argument of the procedure. A trial has at most one, and recordings store each under its own name.
    _: KW_ONLY
    pair: Pair | None = None
    """The steps of a `ProcedureName.PAIR`. `request` is the one that is sent first."""
    locked_table: str | None = None
    """The table of a `ProcedureName.TABLE_RACE`. The trial's fault at the proxy then only names its site."""
    restart: Restart | None = None
    """The stop of a `ProcedureName.RESTART`. It is None in the control."""

    @property
    def traits(self) -> ProcedureTraits:
        """The traits of the trial's procedure."""
        return self.procedure.traits

    @cached_property
    def site(self) -> Site:
        """The site of the faults."""
        return Site("" if self.traits.sends is SendPattern.NONE else self.request, self.dependency, self.call)

    @property
    def name(self) -> str:
        """The procedure, the request and the faults, such as "hold GET /cart: blackhole at redis (name=GET)"."""
        faults = " + ".join(map(_fault_name, (*self.context, *self.faults)))
        action = f"{self.procedure.name.lower()} {self.site.request}".rstrip()
        if argument := self._describe_argument():
            action += f" {argument}"
        return f"{action}: {faults}" if faults else action

    def _describe_argument(self) -> str | None:
        if self.pair is not None:
            return f"with {self.pair.other_than(self.request)}"
        if self.locked_table is not None:
            return f"on {self.locked_table}"
        if self.restart is None:
            return None
        stop = "by a kill" if self.restart.is_kill else "by the stop signal"
        job = f"a {self.restart.job_state.name.lower()} job at {self.dependency}"
        return f"{stop} with {job}" if self.dependency else stop

    @cached_property
    def key(self) -> bytes:
        """A value that is equal for trials that do the same, so that checks can share them."""
        common = (self.request, self.faults, self.procedure.name, self.preparation.name, self.context)
        # A restart has no fault that names the dependency of the job.
        job_dependency = (self.dependency,) if self.follows_response else ()
        return pack((*common, *job_dependency, *self._argument_values()))

    def _argument_values(self) -> tuple[object, ...]:
        if self.pair is not None:
            return self.pair.steps
        if self.locked_table is not None:
            return (self.locked_table,)
        if self.restart is not None:
            return (self.restart.is_kill, self.restart.job_state.name)
        return ()

    @property
    def replay_key(self) -> bytes:
        """Like `key`, but without the position of the faults among the calls, which a fix may change.

        All trials of a pair have the same one, since a fix may remove the very call at which one of them has waited.
        """
        if self.pair is not None:
            return pack(self.pair.steps)
        return replace(self, faults=tuple(map(_without_position, self.faults))).key

    @property
    def dependencies(self) -> tuple[str, ...]:
        """The dependencies that have a fault."""
        return tuple(fault.proxy for fault in (*self.context, *self.faults))

    @property
    def requests(self) -> tuple[str, ...]:
        """All requests that the trial sends."""
        return (self.request, *self.bystanders)

    @property
    def sends_once(self) -> bool:
        """Whether the calls in the trial's history are those of a single send to the warm service."""
        return self.traits.sends is SendPattern.ONCE and self.preparation is Preparation.NONE

    @property
    def traces_one_send(self) -> bool:
        """Whether the trace in the trial's history is that of a single send. A restart may have preceded it."""
        is_single = self.traits.sends in (SendPattern.ONCE, SendPattern.ONCE_WITH_FOLLOW_UP)
        return is_single and self.preparation is not Preparation.RECONNECT

    @property
    def is_repetition(self) -> bool:
        """Whether the trial's total effect is compared with that of serial runs."""
        return self.traits.sends is SendPattern.COPIES

    @property
    def follows_response(self) -> bool:
        """Whether the fault begins only after the request has had its response."""
        return self.traits.sends is SendPattern.BEFORE_FAULT

    @property
    def loses_reply(self) -> bool:
        """Whether a fault lets the server carry out a call, and keeps the reply from the service."""
        return self.has_fault("lose_reply", "blackhole")

    def has_fault(self, *fault_types: str) -> bool:
        return any(fault.type in fault_types for fault in self.faults)


def _without_position(fault: TrialFault) -> TrialFault:
    if "call" not in fault.parameters:
        return fault
    selector = {"count": fault.parameters["call"].get("count")}
    parameters = {name: value for name, value in fault.parameters.items() if name != SELECTOR_PARAMETER}
    return msgspec.structs.replace(fault, parameters={**parameters, "call": selector})


def _fault_name(fault: TrialFault) -> str:
    selector = ", ".join(f"{key}={value}" for key, value in fault.parameters.get("call", {}).items())
    label = "disk_full" if fault.type == FAILURE_FAULT and SELECTOR_PARAMETER in fault.parameters else fault.type
    return f"{label} at {fault.proxy} ({selector})" if selector else f"{label} at {fault.proxy}"
