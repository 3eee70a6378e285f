"""The events that a workload reports to the engine while it runs a batch, or checks the target's health.

These are facts. The engine decides what they mean: it lets the checks judge each run, and chooses the suspects.
"""

from __future__ import annotations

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
    """A trial has a history."""

    history: AnyHistory
    awaits_recovery: bool = False
    """Whether its request has not been sent since. Until `Recovered`, no check of the recovery can pass the trial."""
    is_reused: bool = False
    """Whether nothing was sent, because an earlier trial was the same experiment."""


@dataclass(frozen=True)
class Discarded:
    """A run does not decide its trial, as when chance may explain it. What it shows against the target still counts."""

    history: AnyHistory


@dataclass(frozen=True)
class Recovered:
    """The request of some trials has worked again."""

    trials: tuple[AnyTrial, ...]


@dataclass(frozen=True)
class NoticedLater:
    """Something has come to light after a trial: damage, or for a worker, further jobs that are done.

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
    """What was disturbed, such as the name of a request. Only the workload interprets it."""


@dataclass(frozen=True)
class Interfered:
    """Some trials got no history because of the others in their batch, and must not run beside those again."""

    trials: tuple[AnyTrial, ...]


@dataclass(frozen=True)
class FollowUp:
    """A check asks for a trial that can decide what another one has only suggested."""

    trial: AnyTrial
    source: AnyTrial
    """The trial that has suggested it."""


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
    """Whether it has had the same status as the trial, and has lacked the same writes."""
