"""Chooses what must run again. A workload only reports facts, such as the damage that it has found after some trial.

A batch only *screens*: its trials share their runs, so what it shows may be chance, or the doing of another trial.
Each *suspect* therefore runs alone afterward. In the order of their urgency, the suspects are:

1. A trial in which a check has seen a weakness that is no finding yet. It gets a control and a repetition.
2. A trial that has shown something suspicious which a control may explain.
3. A trial whose request was not seen to work after it, one that a check has asked for, or one of the last few before a
   temporary disturbance.
4. After lasting damage, each trial since the target last worked, until a finding explains that damage.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.scan.engine.trial_log import Cleared, Confirmed, Examined, Lead, NeedsOwnRun, RanAlone, Seen, Suspected
from raftchaos.scan.model.cases import AnyTrial
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.procedures.events import Disturbance, DisturbanceKind

_RECENT_TRIALS: Final = 3
"""The number of trials that run again if the target has deviated, but has then recovered by itself."""
_MAX_TRIALS_BEFORE_DAMAGE: Final = 60
"""The number of trials that run again at most, in search of the one that has done lasting damage."""
_MAX_TRIALS_BEFORE_STOP: Final = 12
"""The same for a background call that has stopped. Each of these trials is followed by a wait for that call."""


@dataclass(frozen=True)
class UnconfirmedWeaknesses:
    """The weaknesses that checks have seen in one history, the worst first. They share their repetitions."""

    sightings: tuple[Seen, ...]


@dataclass(frozen=True)
class UnexplainedSuspicion:
    """A suspicious history, for which a control is due."""

    entry: Suspected


@dataclass(frozen=True)
class PossibleCause:
    """A trial that must run alone, in order to see what it leaves behind."""

    trial: AnyTrial
    disturbance: Disturbance | None = None
    """The lasting damage to look for after that run, if there is any."""


Suspect = UnconfirmedWeaknesses | UnexplainedSuspicion | PossibleCause


def choose_suspect(leads: Sequence[Lead], *, includes_minor: bool = True) -> Suspect | None:
    """Return the most urgent suspect that the leads of a log name, or None if all have been examined.

    Args:
        includes_minor: Whether weaknesses below high severity are due, and trials that can only add to a weakness.
            In a flow's first round, worse ones may still come.
    """
    return (
        _unconfirmed_weaknesses(leads, includes_minor=includes_minor)
        or _unexplained_suspicion(leads)
        or next(trials_to_run_alone(leads, includes_minor=includes_minor), None)
    )


def trials_to_run_alone(leads: Sequence[Lead], *, includes_minor: bool = True) -> Iterator[PossibleCause]:
    """Yield the trials that are suspected of leaving something behind, and have not run alone since, in order."""
    damage = _unexplained_damage(leads)
    runs = [lead for lead in leads if isinstance(lead, RanAlone)]
    have_run_alone = {run.trial.key for run in runs}
    for lead in reversed(leads):
        for trial in _trials_in_doubt(lead, includes_minor=includes_minor):
            if trial.key not in have_run_alone:
                yield PossibleCause(trial, damage)
    if damage is not None:
        ruled_out = {run.trial.key for run in runs if run.subject == damage.subject}
        for trial in possible_causes(damage):
            if trial.key not in ruled_out:
                yield PossibleCause(trial, damage)


def possible_causes(disturbance: Disturbance) -> Sequence[AnyTrial]:
    """Return the trials that may have caused a disturbance, the most likely first."""
    trials = disturbance.trials
    match disturbance.kind:
        case DisturbanceKind.TEMPORARY:
            return trials[-_RECENT_TRIALS:][::-1]
        case DisturbanceKind.LASTING:
            return trials[-_MAX_TRIALS_BEFORE_DAMAGE:][::-1]
        case DisturbanceKind.STOPPED_BACKGROUND_CALL:  # The call would have come during the later ones.
            return trials[:_MAX_TRIALS_BEFORE_STOP]


def _unconfirmed_weaknesses(leads: Sequence[Lead], *, includes_minor: bool) -> UnconfirmedWeaknesses | None:
    examined = {id(lead.entry) for lead in leads if isinstance(lead, Examined)}
    sightings = [lead for lead in leads if isinstance(lead, Seen) and id(lead) not in examined]
    if not includes_minor:
        sightings = [sighting for sighting in sightings if not _is_minor(sighting)]
    if not sightings:
        return None
    # Damage comes first, because it cannot be reproduced after the restart that any other confirmation would need.
    sightings.sort(key=lambda sighting: (not sighting.history.has_damage, sighting.rank))
    history = sightings[0].history
    return UnconfirmedWeaknesses(tuple(sighting for sighting in sightings if sighting.history is history))


def _is_minor(sighting: Seen) -> bool:
    return sighting.weakness.severity is not Severity.HIGH and not sighting.check.judges_aftermath


def _unexplained_suspicion(leads: Sequence[Lead]) -> UnexplainedSuspicion | None:
    """Return a suspicion that has had no control, unless a control has failed to explain the same in its request."""
    examined = set()
    unexplained = set()
    for lead in leads:
        if isinstance(lead, Examined) and isinstance(lead.entry, Suspected):
            examined.add(id(lead.entry))
            unexplained.add((lead.entry.reason.code, lead.entry.trial.site.request))
        elif isinstance(lead, Cleared):
            unexplained.discard((lead.name, lead.trial.site.request))
    for lead in leads:
        if not isinstance(lead, Suspected) or lead.history is None or id(lead) in examined:
            continue
        if (lead.reason.code, lead.trial.site.request) not in unexplained:
            return UnexplainedSuspicion(lead)
    return None


def _trials_in_doubt(lead: Lead, *, includes_minor: bool) -> Sequence[AnyTrial]:
    if isinstance(lead, NeedsOwnRun) and (includes_minor or not lead.is_minor):
        return [lead.trial]
    if isinstance(lead, Disturbance) and lead.kind is DisturbanceKind.TEMPORARY:
        return possible_causes(lead)
    return ()


def _unexplained_damage(leads: Sequence[Lead]) -> Disturbance | None:
    """Return the latest lasting disturbance, unless a finding about damage has followed it."""
    for lead in reversed(leads):
        if isinstance(lead, Confirmed) and lead.explains_damage:
            return None
        if isinstance(lead, Disturbance) and lead.kind is not DisturbanceKind.TEMPORARY:
            return lead
    return None
