"""Judges what a task's redirects did to its service, and what follows for the verdict.

A switch closes connections, so the same rule applies as after a fault: errors do not count, but the service must
recover within `recoveryTimeoutSeconds`.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.redirects import RedirectState, SwitchOutcome
from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.redirect import (
    HealthyOnlyWithoutRedirect,
    NotRecoveredFromRedirect,
    RedirectErrorsIgnored,
    RedirectFailed,
    RedirectRecoveryUnknown,
)
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.faults.results.early_end_reasons import TARGET_REPLACED
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.verdicts.evaluation.expectations import worst_status
from raftchaos.verdicts.evaluation.probe_series import ProbeSeries
from raftchaos.verdicts.evaluation.recovery import confirmation_seconds, evaluate_recovery

_INTENDED_ENDS: Final = (run_reasons.REDIRECT_ENDED, run_reasons.HALTED, TARGET_REPLACED)
_DETECTION_SECONDS: Final = limits.NODE_FAILURE_TIMEOUT + limits.FAULT_MONITOR_INTERVAL
"""The time for which a redirect may have been broken before the cluster ends its run."""


class Switch(NamedTuple):
    """A switch that all nodes have made, and whose outcome is not recorded yet."""

    began_ms: int
    completed_ms: int
    judged_by: ProbePhase | None
    """The phase whose probes must hold again, or None if the service was not known to be healthy before."""


def current_switch(task: Task, redirects: Sequence[Run]) -> Switch | None:
    """Return the switch from which a task's service has to recover now, or None. `redirects` are the task's runs."""
    state = task.redirect
    if state is None or not redirects:
        return None
    if state.is_starting and all(run.active_ms or run.ended for run in redirects):
        began_ms = min(run.granted_ms or run.ended_ms for run in redirects)
        return Switch(began_ms, max(run.active_ms or run.ended_ms for run in redirects), ProbePhase.BEFORE)
    if not state.ending_since_ms or not all(run.ended for run in redirects):
        return None
    judged_by = None
    if state.broke_at_start:
        judged_by = ProbePhase.BEFORE
    elif task.evaluation.time_to_recovery_ms is not None:
        judged_by = ProbePhase.AFTER
    return Switch(state.ending_since_ms, max(state.ending_since_ms, *(run.ended_ms for run in redirects)), judged_by)


def evaluate_switch(
    now_ms: int, task: Task, switch: Switch, probe_series: Sequence[ProbeSeries]
) -> SwitchOutcome | None:
    """Return the outcome of a switch, or None while the service has to be observed for longer.

    The current health of each series must begin at `switch.completed_ms`.
    """
    if now_ms - switch.completed_ms < 1000 * confirmation_seconds(task):
        return None
    judging_series = [series for series in probe_series if switch.judged_by in series.probe.during]
    if not judging_series:
        return SwitchOutcome()
    statuses = [series.status(now_ms) for series in judging_series]
    recovery = evaluate_recovery(now_ms, task, switch.completed_ms, statuses)
    if not recovery.is_decided:
        return None
    survival = Survival.SURVIVED
    if recovery.breach:
        survival = Survival.BROKE
    elif recovery.inconclusive:
        survival = Survival.UNCLEAR
    # Two probes may judge the same requests, so their errors are not added up.
    errors = max(series.count_errors(switch.began_ms, now_ms) for series in judging_series)
    return SwitchOutcome(survival, errors, worst_status(statuses).observation)


def first_failed_redirect(redirects: Sequence[Run]) -> RedirectFailed | None:
    """Return the first of these runs that has ended although its task still needed it, or None."""
    for run in redirects:
        if run.ended and run.reason not in _INTENDED_ENDS and not _is_superseded(run, redirects):
            return redirect_failure(run)
    return None


def first_repeated_redirect(redirects: Sequence[Run]) -> RedirectFailed | None:
    """Return the first of these runs that was late and got a second attempt, or None."""
    return next((redirect_failure(run) for run in redirects if _is_superseded(run, redirects)), None)


def redirect_failure(run: Run) -> RedirectFailed:
    """Return the reason that describes a redirect's failed run."""
    return RedirectFailed(run.node, was_active=bool(run.active_ms), run_reason=run.reason or str(run.status))


def _is_superseded(run: Run, redirects: Sequence[Run]) -> bool:
    next_id = run.id._replace(attempt=run.id.attempt + 1)
    return run.reason == run_reasons.FIRST_ATTEMPT_LATE and any(other.id == next_id for other in redirects)


def were_intact_at(redirects: Sequence[Run], at_ms: int) -> bool:
    """Return whether none of these runs can have failed by this time. The time 0 stands for an unknown one."""
    counted_runs = [run for run in redirects if not _is_superseded(run, redirects)]
    ended_by_then = [run for run in counted_runs if run.ended_ms <= at_ms + 1000 * _DETECTION_SECONDS]
    return at_ms > 0 and first_failed_redirect(ended_by_then) is None


def explain_switch(task: Task, outcome: SwitchOutcome | None, *, at_end: bool) -> Explanation | None:
    """Return why the outcome of a switch keeps a task from passing, or None if it does not."""
    if outcome is None or outcome.survival in (None, Survival.SURVIVED):
        return None
    if outcome.survival is Survival.UNCLEAR:
        return Explanation.of(ReasonCategory.UNKNOWN, RedirectRecoveryUnknown(at_end, outcome.evidence))
    reason = NotRecoveredFromRedirect(at_end, task.orchestration.recovery_timeout_seconds, outcome.evidence)
    return Explanation.of(ReasonCategory.STEADY_STATE, reason)


def verdict_with_switches(
    task: Task, state: RedirectState, verdict: Verdict, explanation: Explanation
) -> tuple[Verdict, Explanation]:
    """Combine the verdict about a task's faults with the outcomes of its two switches."""
    start = state.start or SwitchOutcome()
    end = state.end or SwitchOutcome()
    if state.broke_at_start:
        # The proxy itself is ruled out only if the service recovered with it, or stayed broken without it.
        if start.evidence is None or end.survival is Survival.BROKE:
            return verdict, explanation
        if end.survival is Survival.SURVIVED:
            return Verdict.INCONCLUSIVE, Explanation.of(
                ReasonCategory.UNKNOWN, HealthyOnlyWithoutRedirect(), start.evidence
            )
        return Verdict.INCONCLUSIVE, Explanation.of(
            ReasonCategory.UNKNOWN, RedirectRecoveryUnknown(at_end=False, evidence=start.evidence)
        )
    if problem := explain_switch(task, end, at_end=True):
        if end.survival is Survival.BROKE:
            return Verdict.FAILED, problem.extended(*explanation.reasons)
        if verdict is Verdict.FAILED:
            return verdict, explanation.extended(*problem.reasons)
        return Verdict.INCONCLUSIVE, problem.extended(*explanation.reasons)
    if start.survival is not Survival.UNCLEAR and (start.errors or end.errors):
        return verdict, explanation.extended(RedirectErrorsIgnored(start.errors, end.errors))
    return verdict, explanation
