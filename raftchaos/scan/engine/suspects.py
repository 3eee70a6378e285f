"""Chooses what must run again. A workload only reports facts, such as the damage that it has found after some trial.

A batch only *screens*: its trials share their runs, so what it shows may be chance, or the doing of another trial. Each
suspect therefore runs alone afterward. In the order of their urgency, the suspects are:

1. A trial in which a check has seen a weakness that is no finding yet. It gets a control and a repetition.
2. A trial that has shown something suspicious which a control may explain.
3. A trial whose request was not seen to work after it, one that a check has asked for, or one of the last few before a
   temporary malfunction.
4. After lasting damage, each trial since the target last worked, until a finding explains that damage.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.scan.engine.trial_log import (
    Cleared,
    Confirmed,
    Examined,
    FollowUpEntry,
    NeedsOwnRun,
    RanAlone,
    Seen,
    Suspected,
)
from raftchaos.scan.model.cases import AnyTrial
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.procedures.events import Malfunction, MalfunctionKind

_RECENT_TRIALS: Final = 3
"""The number of trials that run again if the target has deviated, but has then recovered by itself."""
_MAX_TRIALS_BEFORE_DAMAGE: Final = 60
"""The number of trials that run again at most, in search of the one that has done lasting damage."""
_MAX_TRIALS_BEFORE_STOP: Final = 12
"""The number of trials that run again at most, in search of the one that has stopped a background call.

Each of these trials is followed by a wait for that call.
"""


@dataclass(frozen=True)
class UnconfirmedWeaknesses:
    """The weaknesses that checks have seen in one history, the worst first. They share their repetitions."""

    occurrences: tuple[Seen, ...]


@dataclass(frozen=True)
class UnexplainedSuspicion:
    """A suspicious history, for which a control is due."""

    entry: Suspected


@dataclass(frozen=True)
class PossibleCause:
    """A trial that must run alone, in order to see what it leaves behind."""

    trial: AnyTrial
    malfunction: Malfunction | None = None
    """The lasting damage to look for after that run, if there is any."""


Suspect = UnconfirmedWeaknesses | UnexplainedSuspicion | PossibleCause


def choose_suspect(entries: Sequence[FollowUpEntry], *, includes_minor: bool = True) -> Suspect | None:
    """Return the most urgent suspect that the entries of a log name, or None if all have been examined.

    Args:
        includes_minor: Whether weaknesses below high severity are due, and trials that can only add to a weakness.
            In a flow's first round, worse ones may still come.
    """
    return (
        _unconfirmed_weaknesses(entries, includes_minor=includes_minor)
        or _unexplained_suspicion(entries)
        or next(trials_to_run_alone(entries, includes_minor=includes_minor), None)
    )


def trials_to_run_alone(entries: Sequence[FollowUpEntry], *, includes_minor: bool = True) -> Iterator[PossibleCause]:
    """Yield the trials that are suspected of leaving something behind, and have not run alone since, in order."""
    damage = _unexplained_damage(entries)
    runs = [entry for entry in entries if isinstance(entry, RanAlone)]
    have_run_alone = {run.trial.key for run in runs}
    for entry in reversed(entries):
        for trial in _trials_in_doubt(entry, includes_minor=includes_minor):
            if trial.key not in have_run_alone:
                yield PossibleCause(trial, damage)
    if damage is not None:
        ruled_out = {run.trial.key for run in runs if run.subject == damage.subject}
        for trial in possible_causes(damage):
            if trial.key not in ruled_out:
                yield PossibleCause(trial, damage)


def possible_causes(malfunction: Malfunction) -> Sequence[AnyTrial]:
    """Return the trials that may have caused a malfunction, the most likely first."""
    trials = malfunction.trials
    match malfunction.kind:
        case MalfunctionKind.TEMPORARY:
            return trials[-_RECENT_TRIALS:][::-1]
        case MalfunctionKind.LASTING:
            return trials[-_MAX_TRIALS_BEFORE_DAMAGE:][::-1]
        case MalfunctionKind.STOPPED_BACKGROUND_CALL:
            # The earliest trials are the likeliest causes, since the call was already missing during the later ones.
            return trials[:_MAX_TRIALS_BEFORE_STOP]


def _unconfirmed_weaknesses(entries: Sequence[FollowUpEntry], *, includes_minor: bool) -> UnconfirmedWeaknesses | None:
    examined = {id(entry.subject) for entry in entries if isinstance(entry, Examined)}
    occurrences = [entry for entry in entries if isinstance(entry, Seen) and id(entry) not in examined]
    if not includes_minor:
        occurrences = [occurrence for occurrence in occurrences if not _is_minor(occurrence)]
    if not occurrences:
        return None
    # Damage comes first, because it cannot be reproduced after the restart that any other confirmation would need.
    occurrences.sort(key=lambda occurrence: (not occurrence.history.has_damage, occurrence.rank))
    history = occurrences[0].history
    return UnconfirmedWeaknesses(tuple(occurrence for occurrence in occurrences if occurrence.history is history))


def _is_minor(occurrence: Seen) -> bool:
    return occurrence.weakness.severity is not Severity.HIGH and not occurrence.check.judges_recovery


def _unexplained_suspicion(entries: Sequence[FollowUpEntry]) -> UnexplainedSuspicion | None:
    """Return the first suspicion that still needs a control run, or None.

    One is skipped if a control has already failed to explain a suspicion with the same code in the same request.
    """
    examined = set()
    unexplained = set()
    for entry in entries:
        if isinstance(entry, Examined) and isinstance(entry.subject, Suspected):
            examined.add(id(entry.subject))
            unexplained.add((entry.subject.reason.code, entry.subject.trial.site.request))
        elif isinstance(entry, Cleared):
            unexplained.discard((entry.name, entry.trial.site.request))
    for entry in entries:
        if not isinstance(entry, Suspected) or entry.history is None or id(entry) in examined:
            continue
        if (entry.reason.code, entry.trial.site.request) not in unexplained:
            return UnexplainedSuspicion(entry)
    return None


def _trials_in_doubt(entry: FollowUpEntry, *, includes_minor: bool) -> Sequence[AnyTrial]:
    if isinstance(entry, NeedsOwnRun) and (includes_minor or not entry.is_minor):
        return [entry.trial]
    if isinstance(entry, Malfunction) and entry.kind is MalfunctionKind.TEMPORARY:
        return possible_causes(entry)
    return ()


def _unexplained_damage(entries: Sequence[FollowUpEntry]) -> Malfunction | None:
    """Return the latest lasting malfunction, unless a finding about damage has followed it."""
    for entry in reversed(entries):
        if isinstance(entry, Confirmed) and entry.explains_damage:
            return None
        if isinstance(entry, Malfunction) and entry.kind is not MalfunctionKind.TEMPORARY:
            return entry
    return None
