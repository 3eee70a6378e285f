"""Whether a service has recovered after the last fault."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from raftchaos.core.judging.parts import Part, since
from raftchaos.core.judging.promises import Standing
from raftchaos.core.judging.watching import ProbeWatch
from raftchaos.model.reasons.steady_state import (
    AfterOneShotFault,
    Confounded,
    FirstSeenHealthyLate,
    NotRecovered,
    PeriodicOutage,
    RecoveredLate,
    RecoveryFinding,
    RecoveryUnknown,
    TargetNotBack,
)
from raftchaos.model.runs import Run, Survival
from raftchaos.model.tasks import Task

WATCHED: Final = 10.0
"""Seconds for which a service is watched after it has recovered: connection pools and load balancers often fail once
more, when they use a connection or a server that they had given up."""

_LONG: Final = 180.0  # seconds for which more answers are waited for, if they may still tell
_NOTED: Final = 400  # ms by which the log may have a run shorter than it was


class Recovery(NamedTuple):
    """Whether the service has recovered after the faults."""

    over: bool
    broken: RecoveryFinding | None = None
    unknown: RecoveryFinding | Confounded | None = None
    recovered_ms: int | None = None
    broke: tuple[int, int] = (0, 0)
    """When it was decided that it is broken."""
    anyway: PeriodicOutage | None = None
    """Why the faults may not be what broke it."""


def recovery(now_ms: int, task: Task, off_ms: int, found: list[Standing]) -> Recovery:
    """Whether the service has recovered: in time, and for long enough to believe it."""
    within = task.orchestration.recover_within_seconds
    if not found:
        return Recovery(True)
    open_ = [one for one in found if not one.holds]
    late = [one for one in found if one.ill_ms - off_ms > within * 1000]
    if open_:
        worst = next((one for one in open_ if one.holds is False and one in late), open_[0])
        broken = worst.holds is False and worst in late
        if now_ms - off_ms <= (within + WATCHED + (slowest(task) if broken else patience(task, open_))) * 1000:
            return Recovery(False)
        assert worst.observation is not None  # Only a standing that holds has none.
        if broken:
            return Recovery(True, NotRecovered(within, worst.observation), broke=worst.broke)
        return Recovery(True, unknown=RecoveryUnknown(within, worst.observation))
    recovered_ms = max([off_ms, *(one.since_ms for one in found)]) - off_ms
    if now_ms - off_ms - recovered_ms < WATCHED * 1000:
        return Recovery(False)
    if late:
        return Recovery(True, RecoveredLate(recovered_ms, within), broke=(off_ms, off_ms + recovered_ms))
    if recovered_ms >= within * 1000:
        return Recovery(True, unknown=FirstSeenHealthyLate(recovered_ms, within))
    return Recovery(True, recovered_ms=max([off_ms, *(one.since_ms for one in found if one.ill_ms)]) - off_ms)


def after_one_shot(now_ms: int, task: Task, runs: list[Run], probes: list[ProbeWatch], part: Part) -> Recovery | None:
    """What is wrong in `part`, if the last fault of these runs was a one-shot fault; of steps side by side, one that is
    still felt. An outage after it is its doing, however soon the service has recovered. If its run ended before its
    target was back, nobody knows when the fault did: it may have lasted until the last wrong answer."""
    steps, felt_ms = task.orchestration.steps, 1000 * WATCHED * task.orchestration.steps_in_parallel
    run = max(runs, key=lambda one: one.ended_ms + felt_ms * (not steps[one.id.step].lasts), default=None)
    if run is None or steps[run.id.step].lasts or run.survival is Survival.BROKE:
        return None
    step = steps[run.id.step].name
    promises = [one for probe in probes for one in probe.of(part)]
    outlasted = any(other.ended_ms > run.ended_ms and steps[other.id.step].lasts for other in runs)
    for one in promises:
        away = one.away(now_ms)
        if away and outlasted:
            return Recovery(True, unknown=AfterOneShotFault(step, away, overlaps_later_step=True))
        if away:
            return Recovery(True, AfterOneShotFault(step, away), broke=one.broke(now_ms))
    if task.judged.unknown:  # one more doubt changes nothing, and later steps may still break it
        return None
    for promise in promises:
        if doubt := promise.maybe_away(now_ms):
            return Recovery(True, unknown=AfterOneShotFault(step, doubt))
    ill_ms = max((one.seen.bad_ms for one in promises), default=0)
    if ill_ms >= run.ended_ms and run.ended_ms - run.active_ms >= 1000 * run.duration_seconds - _NOTED:
        away_for = [one for probe in probes for one in probe.again(since(run.active_ms, ill_ms + 1))]
        for promise in away_for:
            if doubt := promise.maybe_too_many():
                return Recovery(True, unknown=TargetNotBack(step, doubt))
    return None


def patience(task: Task, found: Iterable[Standing]) -> float:
    """Seconds until it is known how a service is, or nobody will know."""
    return _LONG if any(one.few for one in found) else slowest(task)


def slowest(task: Task) -> float:
    """Seconds until every probe has had some answers and knows how a service is, be it that it never answers."""
    probes = task.orchestration.steady_state
    return max(
        (max(5, one.success_threshold) * one.interval_seconds + 2 * one.timeout_seconds for one in probes), default=0.0
    )
