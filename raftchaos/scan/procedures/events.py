"""The events that a workload reports to the engine while it runs a batch, or checks the target's health.

These are facts. The engine decides what they mean: it lets the checks judge each run, and chooses the suspects.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Protocol

from raftchaos.scan.model.cases import AnyHistory, AnyTrial


@dataclass(frozen=True)
class Started:
    """A trial, or a run that it needs first, is about to begin. There are several if their held calls overlap."""

    trials: tuple[AnyTrial, ...]


@dataclass(frozen=True)
class Ran:
    """A trial has run, or has reused an earlier result, and its history can be judged."""

    history: AnyHistory
    awaits_recovery: bool = False
    """Whether the trial's request has not been sent since the trial.

    No check of the recovery can pass the trial until `Recovered` is reported.
    """
    is_reused: bool = False
    """Whether nothing was sent, because an earlier trial was the same experiment."""


@dataclass(frozen=True)
class Discarded:
    """A run does not decide its trial, as when chance may explain its result.

    Any weakness that it shows still counts.
    """

    history: AnyHistory


@dataclass(frozen=True)
class Recovered:
    """The request of some trials has worked again."""

    trials: tuple[AnyTrial, ...]


@dataclass(frozen=True)
class NoticedLater:
    """New facts about a trial were noticed after its end: damage or, for a worker, further jobs that are done.

    The history is that of the trial, with the new facts in it. Only the checks of the recovery judge it.
    """

    history: AnyHistory
    can_be_repeated: bool = True
    """False if the target stays down, so that no control and no repetition is possible."""


class MalfunctionKind(Enum):
    """The ways in which a target can behave differently although no fault is active."""

    TEMPORARY = auto()
    """A request has failed or has made other calls than usual, but needs no restart."""
    LASTING = auto()
    """The service has exited, a request stays broken, or the work after its response has stopped."""
    STOPPED_BACKGROUND_CALL = auto()
    """A subscription or a periodic call has stayed away until a restart."""


@dataclass(frozen=True)
class Malfunction:
    """The target has not behaved as in a normal run, and any of several trials may be the cause."""

    kind: MalfunctionKind
    trials: tuple[AnyTrial, ...]
    """The trials that have run since the subject was last seen to be normal, in order."""
    subject: Hashable
    """The part that has malfunctioned: the name of a request, or the missing calls. Only the workload interprets it."""


@dataclass(frozen=True)
class Interfered:
    """Some trials got no history because of the others in their batch, and must not run beside those again."""

    trials: tuple[AnyTrial, ...]


@dataclass(frozen=True)
class FollowUp:
    """A check asks for a trial that can decide what another one has only suggested."""

    trial: AnyTrial
    source: AnyTrial
    """The trial whose result has prompted the follow-up."""


BatchEvent = Started | Ran | Discarded | Recovered | NoticedLater | Malfunction | Interfered | FollowUp


class BatchListener(Protocol):
    """The engine, as a workload sees it."""

    async def report(self, event: BatchEvent) -> None:
        """Take note of an event. Raises `ScanStopped` if a failure of raftchaos itself may explain it."""

    def needs_run(self, trial: AnyTrial) -> bool:
        """Return whether a trial of the batch is still undecided, and worth its time."""

    def should_end_batch(self) -> bool:
        """Return whether something is more urgent than the rest of the batch, such as a weakness to confirm."""


@dataclass(frozen=True)
class Control:
    """The result of running a trial without its faults."""

    has_passed: bool
    """Whether the run has gone well, and has left none of the damage that the trial has shown."""
    does_the_same: bool = False
    """Whether the control has had the same status as the trial, and has lacked the same writes."""
