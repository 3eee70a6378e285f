"""Derives the effect of a restart, and amends the result of the cell that it has followed.

A cell is judged as soon as its task ends, and each restart then *amends* that result in the command that records the
restart. So the state is complete after every command, wherever a stop or a new leader interrupts the restarts.
"""

from msgspec.structs import replace

from raftchaos.cluster.state.cells import CellAmendment
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import short_name
from raftchaos.cluster.state.suite_runs import MAX_RESULT_BYTES, EntryResult, RestartOutcome, SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.common.records.record import pack
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cells import CellFinding, CellJudgment, CellOutcome, RestartEffect
from raftchaos.experiments.reasons.execution import DependencyStayedDown
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.experiments.reasons.steady_state import Confounded, FirstSeenHealthyLate, RecoveredLate
from raftchaos.experiments.statuses import TaskStatus, exit_code
from raftchaos.suites.judging.compact import encode_judgment
from raftchaos.suites.judging.history import amend_result
from raftchaos.suites.judging.judged_cell import JudgedCell, decode_cell, encode_cell
from raftchaos.suites.runs.restarts import marks_in
from raftchaos.suites.runs.start import stored_cell


def restart_outcome(state: ClusterState, run: SuiteRun) -> RestartOutcome | None:
    """Return the outcome of a run's current task, which has finished, or None if that is no restart."""
    assert run.current is not None
    entry = run.entry(run.current.experiment)
    service = run.current.service
    if service is None or entry is None or entry.result is None:
        return None
    summary = _summary(state, run.current.task_id(run.id))
    if summary is None or not summary.started_ms:  # A run that resumes this one can still restart the service.
        return RestartOutcome(RestartEffect.UNKNOWN, entry.result, cell=None)
    is_suspicion = entry.result.broken_service is None
    effect = _effect(summary, is_suspicion=is_suspicion)
    result = _amended_result(entry.result, service, effect)
    if is_suspicion:  # The work of another suspect may have returned meanwhile.
        marked = {stored.damage.service for stored in marks_in(state, entry.environment)}
        result = replace(
            result, restart_order=tuple(each for each in result.restart_order if short_name(each) in marked)
        )
    if is_suspicion and not effect.are_users_well:
        is_left_broken = (entry.environment, short_name(service)) in state.broken_services
        if effect is RestartEffect.STILL_HARMED or is_left_broken:  # The restart itself has done harm.
            result = replace(result, broken_service=service)
    judged = decode_cell(state.judged_cells.get(result.task))
    if judged is None or judged.grounds is None:
        return RestartOutcome(effect, result, cell=None)
    # Since the result that a resumed run has kept, anybody may have repaired the system.
    judgment = _amended_judgment(judged.judgment, service, effect, can_blame=entry.attempts > 0)
    result = replace(result, is_conclusive=judgment.is_conclusive)
    with_cell = replace(result, judged_cell=encode_judgment(judgment))
    amendment = _amendment(state, entry, result.task, replace(judged, judgment=judgment), summary)
    return RestartOutcome(effect, with_cell if len(pack(with_cell)) <= MAX_RESULT_BYTES else result, amendment)


def _summary(state: ClusterState, task: str) -> FinishedTask | None:
    return decode_summary(state.finished_tasks[task]) if task in state.finished_tasks else None


def _effect(restart: FinishedTask, *, is_suspicion: bool) -> RestartEffect:
    if restart.status is not TaskStatus.COMPLETED:
        return RestartEffect.UNKNOWN
    if any(isinstance(reason, DependencyStayedDown) for reason in restart.explanation.reasons):
        return RestartEffect.UNKNOWN  # No restart of a caller can help while the service is down.
    if not _are_users_well(restart):
        return RestartEffect.STILL_HARMED
    finding = restart.evaluation.service_finding
    cause = None if finding is None else finding.cause
    if is_suspicion:
        return RestartEffect.WORK_RETURNED if cause is ServiceCause.WORK_RESUMED else RestartEffect.WORK_NOT_BACK
    return RestartEffect.WORK_NOT_BACK if cause is ServiceCause.WORK_NOT_SEEN else RestartEffect.CURED


def _are_users_well(restart: FinishedTask) -> bool:
    """Return whether all probes passed at the end of a restart. If they were late, no further restart is needed."""
    evaluation = restart.evaluation
    if evaluation.time_to_recovery_ms is not None or exit_code(restart.status, restart.verdict) == 0:
        return True
    reason = evaluation.recovery_failure or evaluation.inconclusive_reason
    finding = reason.finding if isinstance(reason, Confounded) else reason
    return isinstance(finding, RecoveredLate | FirstSeenHealthyLate)


def _amended_result(result: EntryResult, service: str, effect: RestartEffect) -> EntryResult:
    """Return a result with the restarts that remain. Harm ends with the first that helps, and so do suspicions."""
    is_suspicion = result.broken_service is None
    goes_on = effect is (RestartEffect.WORK_NOT_BACK if is_suspicion else RestartEffect.STILL_HARMED)
    remaining = tuple(other for other in result.restart_order if other != service and goes_on)
    result = replace(result, may_restart=False, restart_order=remaining)
    if effect is RestartEffect.WORK_RETURNED:
        return replace(result, exit_code=EXIT_CODES[Verdict.FAILED], should_repeat=False, broken_service=service)
    if is_suspicion and effect is RestartEffect.WORK_NOT_BACK:
        return replace(result, should_repeat=result.should_repeat or not result.is_conclusive)
    return replace(result, broken_service=service) if effect is RestartEffect.CURED else result


def _amended_judgment(judgment: CellJudgment, service: str, effect: RestartEffect, *, can_blame: bool) -> CellJudgment:
    amended = replace(judgment, restart_effect=effect)
    if effect is RestartEffect.WORK_RETURNED:
        amended = replace(
            amended, verdict=Verdict.FAILED, outcome=CellOutcome.NOT_RECOVERED, finding=CellFinding.STAYED_BROKEN
        )
    if can_blame and effect.are_users_well:
        return replace(amended, blamed_instead=None if service == judgment.position.service else service)
    # That the service which the cell blames has been restarted stays true, whatever the restarts of others show.
    return amended if service == judgment.blamed_service else judgment


def _amendment(
    state: ClusterState, entry: SuiteEntry, task: str, judged: JudgedCell, restart: FinishedTask
) -> CellAmendment | None:
    encoded = encode_cell(judged)
    if encoded is None:
        return None
    stored = stored_cell(state, entry)
    if stored is None or stored.task != task or stored.awaits_result:
        return CellAmendment(task, encoded, history=None)
    return CellAmendment(task, encoded, amend_result(stored, _summary(state, task), judged, restart))
