"""Trials, which checks plan, and observations, which they judge."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, IntEnum, auto
from functools import cached_property

from raftchaos.model.scan.calls import Call
from raftchaos.model.scan.outcomes import Outcome
from raftchaos.model.scan.trials import TrialFault
from raftchaos.records.record import pack


class Stage(IntEnum):
    """The order in which trials run. Early trials are quick, and do the least damage that could disturb later ones."""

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


class Procedure(Enum):
    """The way in which the runner carries out a trial."""

    SEND = auto()
    """Send the request once, and wait for it to end."""
    HOLD = auto()
    """Send the request, and wait while its call is held. Trials of this kind overlap with each other."""
    KEEP_SENDING = auto()
    """Send the request again and again, until it succeeds or the time for recovery has passed."""
    SATURATE = auto()
    """Send the request many times at once, and then send the trial's bystanders."""


@dataclass(frozen=True)
class Trial:
    """A request with a chosen set of faults."""

    request: str
    dependency: str
    """The dependency that a finding would name."""
    faults: tuple[TrialFault, ...]
    stage: Stage
    call: str = ""
    """The name of the call that the faults select, or an empty string if they affect the whole dependency."""
    procedure: Procedure = Procedure.SEND
    needs_outcome: bool = True
    """Whether the faults stay until the request has ended. Otherwise its first second or two tell enough."""
    bystanders: tuple[str, ...] = ()
    """Other requests, which do not use the dependency."""

    @cached_property
    def key(self) -> bytes:
        """A value that is equal for trials that do the same, so that checks can share them."""
        return pack((self.request, self.faults, self.procedure.name))

    @property
    def dependencies(self) -> tuple[str, ...]:
        """The dependencies that have a fault."""
        return tuple(fault.proxy for fault in self.faults)

    @property
    def requests(self) -> tuple[str, ...]:
        """All requests that the trial sends."""
        return (self.request, *self.bystanders)

    def has_fault(self, *fault_types: str) -> bool:
        return any(fault.type in fault_types for fault in self.faults)


@dataclass(frozen=True)
class Response:
    """How one send of a request ended, and after how long."""

    request: str
    outcome: Outcome
    seconds: float


@dataclass(frozen=True)
class Recovery:
    """How a request fared when it was sent again and again after the faults had been reverted."""

    seconds: float = 0.0
    failed_requests: int = 0
    last_failure: Outcome | None = None
    succeeds: bool = True
    """Whether the request succeeded in the end."""
    is_disconnected: bool = False
    """Whether the request succeeded only without a dependency, to which the service no longer even connected."""
    exit_code: int | None = None

    @property
    def is_complete(self) -> bool:
        return self.succeeds and not self.is_disconnected and self.exit_code is None


@dataclass(frozen=True)
class Observation:
    """The events of one trial."""

    trial: Trial
    outcome: Outcome
    """The outcome of the request. It is `NO_RESPONSE` if the request had not ended when the faults were reverted."""
    seconds: float
    """How long the request took or, without a response, how long it waited under the faults."""
    took_effect: bool
    """Whether the faults affected what they were meant for, and not only background traffic."""
    calls: tuple[Call, ...] = ()
    """The request's calls, in order. It is empty if requests overlapped, because calls cannot be attributed then."""
    sent_at: float = 0.0
    """When the request was sent, on the clock of `calls`."""
    bystanders: tuple[Response, ...] = ()
    recovery: Recovery = Recovery()
    failed_sends: int = 0
    """The number of sends that failed, if the trial keeps sending."""
    has_pending_call: bool = False
    """Whether the client had neither closed the connection of a held call, nor canceled the call, by the end."""
    was_repeated: bool = False
    """Whether a repetition ran at the same time, and was also still waiting at the end."""

    @property
    def affected_calls(self) -> list[Call]:
        return [call for call in self.calls if call.fault_ids]
