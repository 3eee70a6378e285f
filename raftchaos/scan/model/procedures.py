"""The names of the procedures, each with the traits that the planning and the checks need to know about it.

The procedures themselves perform I/O, so they are in a higher layer: `raftchaos.scan.procedures.kinds`.
"""

from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from typing import Self


class SendPattern(Enum):
    """How a procedure sends the request of a trial, which decides what the calls in its history stand for."""

    NONE = auto()
    """No request meets the faults, which are meant for the background work."""
    ONCE = auto()
    """The history has the calls of a single send."""
    ONCE_WITH_FOLLOW_UP = auto()
    """The trace is that of a single send, but the trial is about what follows it, such as later reads."""
    SERIES = auto()
    """One send follows another under the same faults. The history has the outcome of the last one."""
    OVERLAPPING = auto()
    """Several sends may be in progress at once, of this trial or of others."""
    COPIES = auto()
    """The total effect of the sends is compared with that of serial runs."""
    BEFORE_FAULT = auto()
    """The fault begins only after the request has had its response."""


@dataclass(frozen=True)
class ProcedureTraits:
    """The facts about a procedure. A trait has a default only if it merely saves time, or allows a further test."""

    sends: SendPattern
    _: KW_ONLY
    needs_independent_sends: bool
    """Whether it needs several new requests under its faults, and not only the retries of a failed one."""
    can_share_run: bool = False
    """Whether it needs no more than a working request, and does not disturb the service for long."""
    runs_early: bool = False
    """Whether its first trial at each dependency is worth running early, although it is slow."""
    works_with_sqlite: bool = False
    """Whether its fault needs to act only once, which is all that a fault in a SQLite file can do."""
    withholds_reply: bool = False
    """Whether a call gets no reply for so long that the trial shows whether its client has a timeout."""
    shows_response_time: bool = False
    """Whether the time in its history is that of one send, which nothing but the faults has slowed down."""
    ends_with_lone_send: bool = False
    """Whether the trace in its history is that of its last send, which ran alone, even if others came before."""
    begins_as_single_send: bool = False
    """Whether its first copy meets the faults just as the request of `ProcedureName.SEND` would."""


class ProcedureName(Enum):
    """The name of the procedure that carries out a trial. Each is declared with its `traits`."""

    traits: ProcedureTraits

    def __new__(cls, traits: ProcedureTraits) -> Self:
        member = object.__new__(cls)
        member._value_ = len(cls.__members__) + 1  # Two procedures may have equal traits.
        member.traits = traits
        return member

    SEND = ProcedureTraits(
        SendPattern.ONCE,
        needs_independent_sends=False,
        can_share_run=True,
        works_with_sqlite=True,
        shows_response_time=True,
        ends_with_lone_send=True,
    )
    """Send the request once, and wait for it to end."""
    REPLY_LATE = ProcedureTraits(SendPattern.ONCE, needs_independent_sends=False, withholds_reply=True)
    """Send the request once, and deliver a held reply well after the request has ended, or else after `--timeout`."""
    AWAIT_RELAY = ProcedureTraits(SendPattern.ONCE_WITH_FOLLOW_UP, needs_independent_sends=False)
    """Send the request once, and keep the faults until the background work that it causes has met them."""
    READ_BACK = ProcedureTraits(SendPattern.ONCE_WITH_FOLLOW_UP, needs_independent_sends=True, works_with_sqlite=True)
    """Send the request once, and compare the responses to the trial's bystanders before and after it."""
    REFILL = ProcedureTraits(SendPattern.ONCE_WITH_FOLLOW_UP, needs_independent_sends=True)
    """Send the request while the trial's context makes it miss a cache, and compare its later responses."""
    HOLD = ProcedureTraits(
        SendPattern.OVERLAPPING,
        needs_independent_sends=False,
        withholds_reply=True,
        shows_response_time=True,
        runs_early=True,
    )
    """Send the request, and wait while its call is held. Trials of this kind overlap with each other."""
    KEEP_SENDING = ProcedureTraits(
        SendPattern.SERIES, needs_independent_sends=False, ends_with_lone_send=True, runs_early=True
    )
    """Send the request again and again, until it succeeds or the time for recovery has passed."""
    SATURATE = ProcedureTraits(SendPattern.OVERLAPPING, needs_independent_sends=True)
    """Send the request many times at once, and then send the trial's bystanders."""
    FAIL_REPEATEDLY = ProcedureTraits(SendPattern.SERIES, needs_independent_sends=False)
    """Send the request until its call has failed more often than a large pool has slots."""
    IDLE = ProcedureTraits(SendPattern.NONE, needs_independent_sends=False)
    """Send no request during the faults, which are meant for the background work. The site names no request."""
    RACE = ProcedureTraits(
        SendPattern.COPIES, needs_independent_sends=False, can_share_run=True, works_with_sqlite=True
    )
    """Send a second copy of the request while a call of the first one is held."""
    TABLE_RACE = ProcedureTraits(SendPattern.COPIES, needs_independent_sends=False, can_share_run=True)
    """Send two copies while a table is locked, so that both wait within the trigger or procedure that writes it."""
    PAIR = ProcedureTraits(SendPattern.COPIES, needs_independent_sends=False, works_with_sqlite=True)
    """Do the same as `RACE` with the other request of the trial's pair. Without faults, send both in sequence."""
    RETRY = ProcedureTraits(
        SendPattern.COPIES,
        needs_independent_sends=False,
        can_share_run=True,
        works_with_sqlite=True,
        begins_as_single_send=True,
    )
    """Send the request, and send it again without the faults if it has failed."""
    CRASH = ProcedureTraits(SendPattern.COPIES, needs_independent_sends=False)
    """Kill the service while a reply is held, restart it, and send the request again."""
    REDELIVER = ProcedureTraits(SendPattern.COPIES, needs_independent_sends=False, can_share_run=True)
    """Send the request twice in sequence."""
    COMMIT_LATE = ProcedureTraits(
        SendPattern.COPIES, needs_independent_sends=False, can_share_run=True, works_with_sqlite=True
    )
    """Hold a commit for as long as the workers need for the request's jobs."""
    CONFLICT = ProcedureTraits(
        SendPattern.COPIES, needs_independent_sends=False, can_share_run=True, begins_as_single_send=True
    )
    """Do the same as `RETRY`, with a fault that invites the service to repeat its transaction by itself."""
    RESTART = ProcedureTraits(SendPattern.BEFORE_FAULT, needs_independent_sends=False)
    """Send the request, restart the service before the client gets the response, and then let the flow go on."""
    LONG_OUTAGE = ProcedureTraits(SendPattern.BEFORE_FAULT, needs_independent_sends=False)
    """Send the request, keep the dependency of its job down for many seconds, and then let the flow go on."""
