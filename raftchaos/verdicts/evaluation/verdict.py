"""Derive the final status of a task, and its verdict, from its runs and the evaluation of its service.

The status says whether the experiment was carried out. The verdict says what the experiment showed about the service:
*failed* if an expectation or assertion was breached, *passed* if all were met under faults that had an effect,
*observed* if nothing was checked, and otherwise *inconclusive*.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import astuple

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress, SlotState, may_have_happened, slot_of
from raftchaos.cluster.state.runs import ANY_NODE, Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.assertions import JobsNotDone
from raftchaos.experiments.reasons.execution import (
    AmountNotReached,
    ClientHabit,
    ContinuedWithoutNodes,
    DependencyStayedDown,
    ErrorsDoNotApply,
    FaultAffectedNothing,
    FaultFellShort,
    FaultMissedService,
    FaultNotReverted,
    InstanceMayBeNeeded,
    MissingEvidence,
    NoConditionHeld,
    NoNodeMatched,
    NoOpenConnection,
    RequestsNotReached,
    RestartFailed,
    StepCutShort,
    StepFailed,
    StepIncomplete,
    StepOutcome,
    TargetPartlyMissed,
)
from raftchaos.experiments.reasons.explanation import AnyReason, Explanation
from raftchaos.experiments.reasons.observations import JobsNotFinishing
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult, Suspect
from raftchaos.experiments.reasons.steady_state import NotRecovered, NotRecoveredUnderFault, RecoveryUnknown, TargetLost
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.faults.results.counters import CLOSED_OTHERS_COUNTER
from raftchaos.faults.spec.redirect_steps import selection_of
from raftchaos.faults.spec.registry import traits_of
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.proxy.results.coverage import CAUSES_WITH_SOURCES, Coverage, MissCause
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, EXIT_CODE_COUNTER, STILL_DOWN_COUNTER
from raftchaos.verdicts.evaluation import bisection
from raftchaos.verdicts.evaluation.exposure import (
    affected_pods,
    errors_outside_faults,
    first_lost_target,
    first_unreplaced_target,
    may_be_restart,
)
from raftchaos.verdicts.evaluation.fault_coverage import shortfall
from raftchaos.verdicts.evaluation.redirects import (
    first_failed_redirect,
    first_repeated_redirect,
    verdict_with_switches,
    were_intact_at,
)

_SUCCESS_STATUSES: Final = (RunStatus.SUCCEEDED, RunStatus.DONE)
_SELF_ENDED_STATUSES: Final = (*_SUCCESS_STATUSES, RunStatus.FAILED)
"""The statuses of runs that ended without being interrupted.

If the faults of such a run had no effect, the run's `reason` says why.
"""
_CUT_SHORT_REASONS: Final = (run_reasons.PAUSED, run_reasons.NODE_DRAINED)
"""The reasons for which a run of a one-shot fault ends without waiting until its target is serving again."""
_EARLY_END_REASONS: Final = (*_CUT_SHORT_REASONS, run_reasons.STAGE_BROKE_SERVICE, run_reasons.STEP_JUDGED)
"""The reasons with which the cluster ends a run early but successfully. They replace the node's own description."""
_NODE_LOST_REASONS: Final = (run_reasons.NODE_FAILED, run_reasons.NODE_REMOVED, run_reasons.NOT_REQUESTED)
"""The reasons that a run records if its node was lost or never started the run."""


class Conclusion(NamedTuple):
    """The final status, the verdict and the explanation of a task."""

    status: TaskStatus
    verdict: Verdict
    explanation: Explanation


def conclude(progress: Progress, evaluation: Evaluation) -> Conclusion:
    """Return the conclusion of a task, once all its runs have ended and the leader has evaluated its service.

    The verdict is *failed* if the service broke in any fault window, *passed* if it survived all of them, and otherwise
    *inconclusive*. Whatever the verdict is, its explanation mentions if a fault has lost its target.
    """
    conclusion = _with_redirects(progress, _conclude(progress, evaluation))
    if stayed_down := _first_dependency_still_down(progress):
        conclusion = _without_recovery(conclusion, stayed_down)
    elif evaluation.service_finding is not None:
        conclusion = _with_service_finding(progress, conclusion, evaluation.service_finding)
    if needed := _find_needed_instance(progress, evaluation, conclusion):
        conclusion = Conclusion(
            conclusion.status, Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.NO_EVIDENCE, needed)
        )
    waiting_jobs = next((each.reason for each in evaluation.assertions if isinstance(each.reason, JobsNotDone)), None)
    facts = (fact for reason in conclusion.explanation.reasons for fact in (reason, *astuple(reason)))
    if waiting_jobs and not any(isinstance(fact, JobsNotDone | JobsNotFinishing) for fact in facts):
        conclusion = conclusion._replace(explanation=conclusion.explanation.extended(waiting_jobs))
    if failed_restart := _first_failed_restart(progress):
        conclusion = conclusion._replace(explanation=conclusion.explanation.extended(failed_restart))
    if any(isinstance(reason, TargetLost) for reason in conclusion.explanation.reasons):
        return conclusion
    lost_target = first_lost_target(progress.task, progress.runs)
    return conclusion._replace(explanation=conclusion.explanation.extended(lost_target))


def _with_service_finding(progress: Progress, conclusion: Conclusion, finding: ServiceFinding) -> Conclusion:
    """Add what the `service` probes found. Their proof of a failure stands, even if the faults then fell short."""
    status, verdict, explanation = conclusion
    others = tuple(reason for reason in explanation.reasons if reason != finding)
    if verdict is Verdict.PASSED and finding.result is ServiceResult.UNKNOWN:
        return Conclusion(status, Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.NO_EVIDENCE, finding, *others))
    if verdict is Verdict.PASSED and not finding.is_failure:
        return conclusion._replace(explanation=Explanation.of(explanation.category, finding, *others))
    main_reason = next(iter(explanation.reasons), None)
    if finding.cause is ServiceCause.SERVER_SLOW and isinstance(main_reason, NotRecovered | RecoveryUnknown):
        # That server also explains why the other probes still fail.
        return Conclusion(status, Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.UNKNOWN, finding))
    if not (finding.is_failure or finding.restarts):
        return conclusion
    if verdict is Verdict.FAILED or not finding.is_failure:
        is_stated = any(_cause_in(reason) is finding.cause for reason in explanation.reasons)
        return conclusion if is_stated else conclusion._replace(explanation=explanation.extended(finding))
    # A redirect ends with the process of its client. Any other trouble with it may be what the service suffers from.
    redirect = progress.task.redirect
    has_bad_redirect = redirect is not None and (redirect.broke_at_start or first_failed_redirect(progress.redirects))
    if has_bad_redirect and finding.cause not in (ServiceCause.EXITED, ServiceCause.CRASHED):
        return conclusion
    return Conclusion(status, Verdict.FAILED, Explanation.of(ReasonCategory.STEADY_STATE, finding))


def _find_needed_instance(
    progress: Progress, evaluation: Evaluation, conclusion: Conclusion
) -> InstanceMayBeNeeded | None:
    """Return the doubt about a service whose only failure is that it needed an instance which may be a shard."""
    if conclusion.verdict is not Verdict.FAILED or evaluation.recovery_failure:
        return None
    match conclusion.explanation.reasons:
        case [NotRecoveredUnderFault(step=name) | ServiceFinding(cause=ServiceCause.WORK_STOPPED, step=name), *_]:
            steps = (step for step in progress.task.orchestration.steps if step.name == name)
            doubts = (
                InstanceMayBeNeeded(str(fault.common.called), step.name)
                for step in steps
                for fault in step.faults
                if step.until_recovered and fault.parameters.get("mayBeNeeded")
            )
            return next(doubts, None)
        case _:
            return None


def _cause_in(reason: AnyReason) -> ServiceCause | None:
    """Return the cause of a reason that is a finding of a `service` probe, or that has one as its evidence."""
    return next((fact.cause for fact in (reason, *astuple(reason)) if isinstance(fact, ServiceFinding)), None)


def _without_recovery(conclusion: Conclusion, stayed_down: DependencyStayedDown) -> Conclusion:
    """Withdraw what was concluded about a service's recovery, because a restarted dependency had not come back."""
    status, verdict, _ = conclusion
    has_own_reason = verdict is Verdict.INCONCLUSIVE and status is not TaskStatus.COMPLETED
    if has_own_reason or status is TaskStatus.REVERT_FAILED:
        return conclusion
    return Conclusion(status, Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.NO_EVIDENCE, stayed_down))


def _first_dependency_still_down(progress: Progress) -> DependencyStayedDown | None:
    for run in progress.runs:
        step = progress.task.orchestration.steps[run.id.step]
        for fault, effect in zip(step.faults, run.effects, strict=False):
            if fault.restarted_name is not None and effect.get(STILL_DOWN_COUNTER):
                return DependencyStayedDown(fault.restarted_name, step.name)
    return None


def _first_failed_restart(progress: Progress) -> RestartFailed | None:
    for run in progress.runs:
        step = progress.task.orchestration.steps[run.id.step]
        for fault, effect in zip(step.faults, run.effects, strict=False):
            # The command may only report that the service's first start has failed, which is the service's own result.
            has_restarted_service = fault.restarted_service is not None and effect.get(AFFECTED_COUNTER)
            if fault.restarted_name is not None and effect.get(EXIT_CODE_COUNTER) and not has_restarted_service:
                return RestartFailed(fault.restarted_name, step.name, effect[EXIT_CODE_COUNTER])
    return None


def _with_redirects(progress: Progress, conclusion: Conclusion) -> Conclusion:
    """Add what the task's redirects did. One that fails breaks connections, so later errors prove nothing."""
    task = progress.task
    if task.redirect is None or conclusion.status is TaskStatus.REVERT_FAILED:
        return conclusion
    if failure := first_failed_redirect(progress.redirects):
        has_failed = conclusion.verdict is Verdict.FAILED and not task.redirect.broke_at_start
        if has_failed and were_intact_at(progress.redirects, task.redirect.ending_since_ms):
            return conclusion._replace(explanation=conclusion.explanation.extended(failure))
        if (
            has_failed
            and aborted_for_steady_state(task)
            and were_intact_at(progress.redirects, task.recovering_since_ms)
        ):
            # The breach is proven, but what was seen of the recovery is not.
            return conclusion._replace(explanation=task.explanation.extended(failure))
        status = TaskStatus.FAILED if conclusion.status is TaskStatus.COMPLETED else conclusion.status
        was_stopped = status in (TaskStatus.CANCELLED, TaskStatus.HALTED)
        explanation = conclusion.explanation if was_stopped else Explanation(ReasonCategory.STEP_FAILED)
        observations = conclusion.explanation.reasons if has_failed and not was_stopped else ()
        if not was_stopped and failure in task.explanation.reasons:
            # The failure has ended the task, and the planner may have added what the service suffered from it.
            observations += tuple(reason for reason in task.explanation.reasons if reason != failure)
        return Conclusion(status, Verdict.INCONCLUSIVE, explanation.extended(failure, *observations))
    verdict, explanation = verdict_with_switches(task, task.redirect, conclusion.verdict, conclusion.explanation)
    return Conclusion(conclusion.status, verdict, explanation.extended(first_repeated_redirect(progress.redirects)))


def _conclude(progress: Progress, evaluation: Evaluation) -> Conclusion:
    for run in progress.all_runs:
        if run.status is RunStatus.REVERT_FAILED:
            return Conclusion(TaskStatus.REVERT_FAILED, Verdict.FAILED, Explanation.of(None, not_reverted(run)))
    early_end_status = progress.task.final_status
    if early_end_status is not None:
        return Conclusion(early_end_status, *_verdict_after_early_end(progress, evaluation))
    if failure := first_failure(progress):
        explanation = Explanation.of(
            None, failure, late_attempt_harm(progress.task, failure), progress.rollout_position
        )
        return Conclusion(TaskStatus.FAILED, Verdict.INCONCLUSIVE, explanation)
    return Conclusion(TaskStatus.COMPLETED, *_verdict(progress, evaluation))


def aborted_for_steady_state(task: Task) -> bool:
    """Return whether the task was ended early because its service lost the steady state."""
    return task.final_status is TaskStatus.ABORTED and task.explanation.category is ReasonCategory.STEADY_STATE


def first_assertion(evaluation: Evaluation, *, passed: bool | None) -> AnyReason | None:
    """Return the reason of the first assertion whose result equals `passed`, or None if there is no such assertion.

    `passed` is True for an assertion that was met, False for one that was violated, and None for an undecided one.
    """
    return next((assertion.reason for assertion in evaluation.assertions if assertion.passed is passed), None)


def _verdict_after_early_end(progress: Progress, evaluation: Evaluation) -> tuple[Verdict, Explanation]:
    task = progress.task
    if not aborted_for_steady_state(task):
        if evaluation.recovery_failure:
            return Verdict.FAILED, Explanation.of(
                ReasonCategory.STEADY_STATE, evaluation.recovery_failure, progress.rollout_position
            )
        return Verdict.INCONCLUSIVE, task.explanation
    if evaluation.alternative_cause:
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.UNKNOWN, evaluation.alternative_cause)
    if task.evaluation.breach is None:
        # The task ended between two steps because the service did not recover, as the explanation already says.
        return Verdict.FAILED, task.explanation
    return Verdict.FAILED, task.explanation.extended(
        evaluation.recovery_failure or errors_outside_faults(evaluation.probes)
    )


def _verdict(progress: Progress, evaluation: Evaluation) -> tuple[Verdict, Explanation]:
    """Return the verdict of a task that ran to its end. The order of the checks is their precedence."""
    orchestration = progress.task.orchestration
    if not progress.task.targets:
        return Verdict.INCONCLUSIVE, Explanation.of(None, NoNodeMatched())
    # A bisection tries a fault at several strengths (stages) to find the one at which the service breaks.
    bisection_results = list(bisection.breaking_points(progress))
    breaking_points = [point for point, _ in bisection_results]
    rollout_position = progress.rollout_position

    if evaluation.recovery_failure:
        return Verdict.FAILED, Explanation.of(
            ReasonCategory.STEADY_STATE, evaluation.recovery_failure, evaluation.fault_summary, rollout_position
        )
    if violation_reason := first_assertion(evaluation, passed=False):
        return Verdict.FAILED, Explanation.of(ReasonCategory.ASSERTION, violation_reason, evaluation.fault_summary)
    # The task fails if even the weakest stage, which has the index 0, broke the service.
    if any(bracket.weakest_breaking == 0 for _, bracket in bisection_results):
        return Verdict.FAILED, Explanation.of(None, *breaking_points, evaluation.fault_summary)

    if evidence_gap := missing_evidence(
        progress,
        evaluation.service_finding,
        connects_for_each_call=evaluation.connects_for_each_call,
        is_link_idle=evaluation.service_suspect is Suspect.IDLE_LINK,
    ):
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.NO_EVIDENCE, evidence_gap)
    if evaluation.inconclusive_reason:
        return Verdict.INCONCLUSIVE, Explanation.of(
            ReasonCategory.UNKNOWN, *breaking_points, evaluation.inconclusive_reason, rollout_position
        )
    if undecided_reason := first_assertion(evaluation, passed=None):
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.UNDECIDED, undecided_reason)

    if all(probe.is_recovery_check or probe.during == (ProbePhase.BEFORE,) for probe in orchestration.steady_state):
        return _verdict_without_probes(progress, evaluation)
    if breaking_points:
        explanation = Explanation.of(None, *breaking_points, evaluation.fault_summary)
    else:
        summary = evaluation.fault_summary or _write_audit_result(progress, evaluation)
        explanation = Explanation.of(None, summary, errors_outside_faults(evaluation.probes))
    left_out = inapplicable_steps(progress, evaluation.service_finding).values()
    return _pass_if_reached(evaluation, explanation.extended(_tolerated_losses(progress), *left_out))


def _pass_if_reached(evaluation: Evaluation, explanation: Explanation) -> tuple[Verdict, Explanation]:
    """Return *passed* with this explanation, unless a fault on a dependency reached no judged request."""
    if isinstance(evaluation.reach, RequestsNotReached):
        return Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.NO_EVIDENCE, evaluation.reach)
    return Verdict.PASSED, explanation.extended(evaluation.reach)


def _verdict_without_probes(progress: Progress, evaluation: Evaluation) -> tuple[Verdict, Explanation]:
    """Return the verdict of a task whose assertions all hold, but that expects nothing during or after its faults.

    Such a task passes only if it has a write audit (`AssertionKind.AUDIT`): the service has then kept the confirmed
    writes, and the recovery check of the load has seen it accept writes again. The other assertions prove nothing,
    because a dead service would satisfy them too.
    """
    if audit_result := _write_audit_result(progress, evaluation):
        return _pass_if_reached(evaluation, Explanation.of(None, audit_result))
    return Verdict.OBSERVED, Explanation.of(None, first_assertion(evaluation, passed=True) or evaluation.client_summary)


def _write_audit_result(progress: Progress, evaluation: Evaluation) -> AnyReason | None:
    """Return the result of the task's first write audit, or None if it has none."""
    results = zip(progress.task.orchestration.assertions, evaluation.assertions, strict=False)
    return next((result.reason for assertion, result in results if assertion.kind is AssertionKind.AUDIT), None)


def _tolerated_losses(progress: Progress) -> ContinuedWithoutNodes | None:
    """Return the nodes that were lost during steps with `continue_on_failure`, or None if there are none."""
    steps = progress.task.orchestration.steps
    nodes = {
        run.node for run in progress.runs if run.reason in _NODE_LOST_REASONS and steps[run.id.step].continue_on_failure
    }
    return ContinuedWithoutNodes(NameSample.from_names(sorted(nodes))) if nodes else None


def first_failure(progress: Progress) -> StepFailed | None:
    """Return the failure of the first step that had to succeed and did not, or None."""
    if progress.first_failed_slot is None:
        return None
    index, slot = progress.first_failed_slot
    return step_failure(progress, index, slot, progress.state(index, slot))


def step_failure(progress: Progress, index: int, slot: str, state: SlotState) -> StepFailed:
    """Return the failure of a step, taken from the last attempt in the given slot."""
    step = progress.task.orchestration.steps[index]
    run = progress.attempts(index, slot)[-1]
    outcome: StepOutcome = "notRun"
    if state is SlotState.FAILED:
        outcome = "failed"
    elif run.status is RunStatus.INTERRUPTED:
        outcome = "lost"
    node = "" if run.node == ANY_NODE else run.node
    return StepFailed(step.name, node, outcome, run.reason or str(run.status), may_have_happened(step, run))


def late_attempt_harm(task: Task, failure: StepFailed) -> AnyReason | None:
    """Return the task's recorded evidence of harm if a late step got no second attempt, and otherwise None."""
    return task.evaluation.inconclusive_reason if failure.run_reason == run_reasons.FIRST_ATTEMPT_LATE else None


def not_reverted(run: Run) -> FaultNotReverted:
    """Return the description of a run's failure to revert its fault."""
    return FaultNotReverted(str(run.id), run.node, run.reason)


def effect_count(runs: list[Run], fault_index: int) -> int:
    """Return how many requests, processes or resources one fault of a step affected, summed over the runs."""
    return sum(run.effects[fault_index].get(AFFECTED_COUNTER, 0) for run in runs if fault_index < len(run.effects))


def has_found_no_connection(progress: Progress, step_index: int) -> bool:
    """Return whether a step acts only on open connections, and has ended on all of its nodes without finding one."""
    faults = progress.task.orchestration.steps[step_index].faults
    runs = [run for run in progress.counted_runs if run.id.step == step_index]
    has_succeeded = all(state is SlotState.SUCCEEDED for state in progress.states(step_index).values())
    return (bool(runs) and has_succeeded) and all(
        traits_of(fault.type).counts_open_connections and not effect_count(runs, index)
        for index, fault in enumerate(faults)
    )


def inapplicable_steps(progress: Progress, finding: ServiceFinding | None) -> dict[int, ErrorsDoNotApply]:
    """Return by index the steps whose errors did not reach an observed service. A lack of traffic is no such case."""
    if finding is None:
        return {}
    inapplicable = {}
    for index, step in enumerate(progress.task.orchestration.steps):
        fault, *other_faults = step.faults
        effects = [run.effects[0] for run in progress.counted_runs if run.id.step == index and run.effects]
        coverages = [Coverage.from_effect(effect) for effect in effects]
        if other_faults or not coverages or any(each.affected for each in coverages):
            continue
        if traits_of(fault.type).breaks_lookups and finding.result is not ServiceResult.UNKNOWN:
            inapplicable[index] = ErrorsDoNotApply(fault.type, step.name, "looksUpNothing")
        if not fault.is_redirected:
            continue
        causes = {miss.cause for coverage in coverages for miss in coverage.could_not_be_affected}
        has_calls = any(each.not_matched for each in coverages)
        if causes == {MissCause.TLS}:
            has_refused_plaintext = Consent.DISABLE_TLS in progress.task.orchestration.consents
            habit: ClientHabit = "requiresTls" if has_refused_plaintext else "encrypts"
            inapplicable[index] = ErrorsDoNotApply(fault.type, step.name, habit)
        elif finding.only_listens and not (causes or has_calls):
            inapplicable[index] = ErrorsDoNotApply(fault.type, step.name, "onlyListens")
        elif has_calls and not causes and step.until_recovered and fault.parameters.get("onlyOpenConnections"):
            inapplicable[index] = ErrorsDoNotApply(fault.type, step.name, "onlyReads")
    return inapplicable


def _unreached_event(
    progress: Progress, inapplicable: Mapping[int, ErrorsDoNotApply]
) -> ErrorsDoNotApply | FaultMissedService | None:
    """Return the first of these steps that the task cannot do without.

    A failover can lack its read-only step, and a cache may outlast the loss of one name server. An event does not apply
    to a service that makes no calls, or that insists on TLS whatever the user allows. A cache or an option for TLS only
    keeps the fault away.
    """
    for index, reason in inapplicable.items():
        (fault,) = progress.task.orchestration.steps[index].faults
        is_read_only_step = index > 0 and fault.parameters.get("onlyOpenConnections")
        is_first_server_step = len(progress.task.orchestration.steps) > len(inapplicable) and fault.spares_others
        if is_read_only_step or is_first_server_step:
            continue
        if reason.habit == "onlyListens" or reason.habit == "requiresTls" or reason.habit == "needsNoLink":
            return reason
        return FaultMissedService(reason.fault, reason.step, reason.habit)
    return None


def _find_needless_link(progress: Progress, *, is_link_idle: bool) -> ErrorsDoNotApply | None:
    """Return the evidence that a service does not call a dependency even when it has to reconnect to its others.

    The first step may count an idle connection that it has closed, so the last one decides.
    """
    steps = progress.task.orchestration.steps
    effects_by_step: dict[int, list[Mapping[str, int]]] = {}
    for run in progress.counted_runs:
        effects_by_step.setdefault(run.id.step, []).extend(run.effects[:1])
    fault = steps[-1].faults[0]
    # Another instance may be in use, so all steps count for a fault on one.
    indexes = range(len(steps)) if fault.spares_others else [len(steps) - 1]
    effects = [effect for index in indexes for effect in effects_by_step.get(index, ())]
    if not effects or not all(effect.get(CLOSED_OTHERS_COUNTER) for effect in effects):
        return None
    counter = "packets_out" if traits_of(fault.type).counts_open_connections else AFFECTED_COUNTER
    if is_link_idle or not any(effect.get(counter) for effect in effects):
        return ErrorsDoNotApply(fault.type, steps[-1].name, "needsNoLink")
    return None


def _is_instance_unused(progress: Progress, step: ResolvedStep) -> bool:
    """Return whether a step concerns one instance, and the service has met the same fault at another."""
    fault = step.faults[0]
    if fault.common.instance is None:
        return False
    steps = progress.task.orchestration.steps
    alike = [run for run in progress.counted_runs if steps[run.id.step].faults[0].type == fault.type]
    # A service that was given a single address has left that for good.
    has_one_address = all(each.faults[0].common.instance == 1 for each in steps)
    return effect_count(list(progress.counted_runs) if has_one_address else alike, 0) > 0


def missing_evidence(
    progress: Progress,
    finding: ServiceFinding | None = None,
    *,
    connects_for_each_call: bool = False,
    is_link_idle: bool = False,
) -> MissingEvidence | TargetLost | None:
    """Return the first reason why the faults did not really test the service, or None if they did.

    A task cannot pass if a step did not take place on some node, or if a fault had no effect, was too weak, missed a
    part of its target, or ended early with its target. `finding` is that of the task's `service` probes.
    """
    inapplicable = inapplicable_steps(progress, finding)
    steps = progress.task.orchestration.steps
    if progress.runs and all(run.reason == run_reasons.CONDITION_FALSE for run in progress.runs):
        return NoConditionHeld()
    needless_link = _find_needless_link(progress, is_link_idle=is_link_idle)
    runs_by_step: dict[tuple[int, int], list[Run]] = {}
    for run in progress.counted_runs:
        if run.reason != run_reasons.CONDITION_FALSE and not bisection.is_superseded_stage(progress, run.id.step):
            runs_by_step.setdefault((run.id.iteration, run.id.step), []).append(run)
    for (iteration, index), runs in runs_by_step.items():
        step_name = steps[index].name
        for slot, state in progress.for_iteration(iteration).states(index).items():
            last_run = next((run for run in reversed(runs) if slot_of(progress.task, run.id) == slot), None)
            if state in (SlotState.SKIPPED, SlotState.FAILED) and last_run is not None:
                return StepIncomplete(step_name, last_run.node, state is SlotState.FAILED, last_run.reason)
        # A service that broke in a stage of a bisection needed no more time to show it.
        unbroken_runs = [run for run in runs if run.reason != run_reasons.STAGE_BROKE_SERVICE]
        lost_target = first_unreplaced_target(progress.task, unbroken_runs)
        if lost_target and not _was_restarting(lost_target, finding):
            return lost_target
        if not steps[index].runs_full_duration and (
            cut_reason := next((run.reason for run in runs if run.reason in _CUT_SHORT_REASONS), "")
        ):
            return StepCutShort(step_name, cut_reason)
        weak_fault = None if index in inapplicable else _first_weak_fault(progress.task, steps[index], runs)
        has_no_effect = isinstance(weak_fault, FaultAffectedNothing | NoOpenConnection)
        if has_no_effect and (needless_link or _is_instance_unused(progress, steps[index])):
            continue
        if isinstance(weak_fault, NoOpenConnection) and not connects_for_each_call:
            return FaultMissedService(weak_fault.fault, weak_fault.step, "hasNoConnection")
        # A service that has reacted to the first fault by avoiding its dependency cannot meet the later ones.
        is_avoided = index > 0 and finding is not None and finding.cause is ServiceCause.DEPENDENCY_AVOIDED
        if weak_fault and not (is_avoided and isinstance(weak_fault, FaultAffectedNothing)):
            return weak_fault
    return needless_link or _unreached_event(progress, inapplicable)


def _was_restarting(loss: TargetLost, finding: ServiceFinding | None) -> bool:
    """Return whether a step has merely ended between the exit of an observed service and its restart."""
    if finding is None or finding.result in (ServiceResult.NOT_RECOVERED, ServiceResult.UNKNOWN):
        return False
    return finding.restarts > 0 and may_be_restart(loss)


def _first_weak_fault(
    task: Task, step: ResolvedStep, runs: list[Run]
) -> FaultFellShort | FaultAffectedNothing | NoOpenConnection | None:
    """Return the first fault of a step that had no effect, was too weak, or missed a part of its target, or None."""
    for fault_index, fault in enumerate(step.faults):
        for run in runs:
            if len(run.effects) > fault_index and (deficit := shortfall(fault.type, run.effects[fault_index])):
                pods = affected_pods(step, [run.node])
                return FaultFellShort(
                    fault=fault.type,
                    step=step.name,
                    node=run.node,
                    shortfall=deficit,
                    sources=_miss_sources(run, deficit),
                    pods=pods,
                )
        needs_effect = not _had_no_connection_to_end(step, runs, fault_index)
        if needs_effect and effect_count(runs, fault_index) <= 0:
            if traits_of(fault.type).counts_open_connections:
                return NoOpenConnection(fault.type, step.name)
            run_reason = next((run.reason for run in runs if run.status in _SELF_ENDED_STATUSES and run.reason), "")
            is_from_node = run_reason not in (run_reasons.STAGE_BROKE_SERVICE, run_reasons.STEP_JUDGED)
            return FaultAffectedNothing(fault.type, step.name, run_reason if is_from_node else "")
    return None


def _had_no_connection_to_end(step: ResolvedStep, runs: list[Run], fault_index: int) -> bool:
    """Return whether a fault that ends connections found none, because the step refused all that clients attempted.

    The two faults together imitate a server that is gone. A client that connects for each request experiences that
    outage in full, although it meets only one of them.
    """
    fault = step.faults[fault_index]
    if not traits_of(fault.type).parameters.ends_connections(fault.parameters):
        return False
    # A fault that saw a connection and left it alone reports that in a counter.
    if any(any(run.effects[fault_index].values()) for run in runs if fault_index < len(run.effects)):
        return False
    for other_index, other in enumerate(step.faults):
        refuses_same_clients = (
            traits_of(other.type).refuses_connections and other.common.proxies == fault.common.proxies
        )
        if fault.is_redirected or other.is_redirected:
            refuses_same_clients = refuses_same_clients and selection_of(other) == selection_of(fault)
        if refuses_same_clients and effect_count(runs, other_index) > 0:
            return True
    return False


def _miss_sources(run: Run, deficit: AmountNotReached | TargetPartlyMissed) -> str:
    """Return the node's description of what caused the misses of a run's first fault that has any, or ""."""
    has_sources = isinstance(deficit, TargetPartlyMissed) and any(
        miss.cause in CAUSES_WITH_SOURCES for miss in deficit.misses
    )
    is_described_by_node = run.status in _SUCCESS_STATUSES and run.reason not in _EARLY_END_REASONS
    return run.reason if has_sources and is_described_by_node else ""
