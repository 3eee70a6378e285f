"""Determines which requirements of an experiment the service broke, so that advice concerns only those.

Probes also run in phases in which they may fail, and a verdict also names probes that held. Neither calls for advice.
"""

from typing import Final, NamedTuple

from raftchaos.experiments.reasons.execution import (
    BreakingPoint,
)
from raftchaos.experiments.reasons.redirect import NotRecoveredFromRedirect
from raftchaos.experiments.reasons.steady_state import (
    AfterOneShotFault,
    NotRecovered,
    NotRecoveredUnderFault,
    RecoveredLate,
)
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.probes.catalog import service
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.tasks import ReasonView
from raftchaos.verdicts.results.timeline import ProbeState

_RECOVERY_REASONS: Final = (NotRecovered, RecoveredLate, NotRecoveredFromRedirect)


class BrokenUnderFaults(NamedTuple):
    """The service did not keep working while faults were active."""

    probes: tuple[str, ...]
    """The probes that showed this. It is empty if the verdict does not name them."""
    is_assertion: bool = False
    """Whether `minSuccessRate` was broken, and not the steady state."""
    is_one_shot: bool = False
    """Whether the fault was over at once, so that the failures may have followed it."""
    recovery_limit_seconds: float | None = None
    """The time that the service got, if it only had to recover under a step with `until: recovered`."""


class BrokenRecovery(NamedTuple):
    """The service did not recover in time."""

    probes: tuple[str, ...]
    """The probes that showed this. It is empty if the verdict does not name them."""
    limit_seconds: float
    is_assertion: bool = False
    """Whether the limit is `maxRecoverySeconds`, and not `recoveryTimeoutSeconds`."""
    has_recovered: bool = True
    """Whether the service was healthy again when the task ended."""
    is_main_reason: bool = True
    """Whether this decided the verdict. Otherwise, the service had already failed under the faults."""


BrokenRequirement = BrokenUnderFaults | BrokenRecovery


def broken_requirements(report: TaskReport) -> list[BrokenRequirement]:
    """Return what the service of a failed task broke according to its probes, the most serious first."""
    task = report.task
    broken: list[BrokenRequirement] = []
    if recovery := _broken_recovery(report):
        broken.append(recovery)
    main_reason = task.reasons[0] if task.reasons else None
    is_after_one_shot = any(reason.stands_for(AfterOneShotFault) for reason in task.reasons)
    if main_reason and main_reason.stands_for(NotRecoveredUnderFault):
        limit_seconds = main_reason.facts.get("limitSeconds", 0)
        broken.insert(0, BrokenUnderFaults(main_reason.probes, recovery_limit_seconds=limit_seconds))
    elif task.breach or is_after_one_shot or (main_reason and main_reason.stands_for(BreakingPoint)):
        probes = next((reason.probes for reason in task.reasons if not reason.stands_for(*_RECOVERY_REASONS)), ())
        broken.append(BrokenUnderFaults(probes, is_one_shot=is_after_one_shot and not task.breach))
    for assertion in task.service.assertions if task.service else ():
        if assertion.passed is not False or assertion.reason is None:
            continue
        if assertion.kind == AssertionKind.MIN_SUCCESS_RATE:
            broken.append(BrokenUnderFaults(assertion.reason.probes, is_assertion=True))
        elif assertion.kind == AssertionKind.MAX_RECOVERY_SECONDS and recovery is None:
            limit_seconds = assertion.reason.facts.get("limitSeconds", 0)
            broken.append(
                BrokenRecovery(
                    assertion.reason.probes, limit_seconds, is_assertion=True, is_main_reason=not task.breach
                )
            )
    return broken


def _broken_recovery(report: TaskReport) -> BrokenRecovery | None:
    task = report.task
    reason = next((reason for reason in task.reasons if reason.stands_for(*_RECOVERY_REASONS)), None)
    if reason is None or report.experiment is None:
        return None
    limit_seconds = report.experiment.recovery_timeout_seconds
    deadline_ms = report.faults_ended_ms + int(1000 * limit_seconds)
    return BrokenRecovery(
        probes=reason.probes or _probes_failing_after(report, deadline_ms),
        limit_seconds=limit_seconds,
        has_recovered=_has_recovered(report, reason),
        is_main_reason=reason is task.reasons[0],
    )


def _has_recovered(report: TaskReport, reason: ReasonView) -> bool:
    if reason.stands_for(NotRecoveredFromRedirect):
        return reason.is_of(NotRecoveredFromRedirect) and not reason.facts.get("evidence")
    service = report.task.service
    return not reason.stands_for(NotRecovered) or (service is not None and service.time_to_recovery_ms is not None)


def _probes_failing_after(report: TaskReport, deadline_ms: int) -> tuple[str, ...]:
    """Return the probes that must pass after the faults, and that failed at or after this time."""
    judged_names = probes_judged_in(report, ProbePhase.AFTER)
    first_interval = max(0, deadline_ms - report.start_ms) // report.interval_ms
    return tuple(
        probe.name
        for probe in report.probes
        if probe.name in judged_names
        and ProbeState.BAD in probe.states[first_interval:]
        and probe.type != service.PROBE.type  # One bad second does not fail a service.
    )


def probes_judged_in(report: TaskReport, phase: ProbePhase) -> tuple[str, ...]:
    """Return the names of the probes that must pass in a phase."""
    probes = report.experiment.steady_state if report.experiment else ()
    return tuple(probe.name for probe in probes if phase in probe.during)
