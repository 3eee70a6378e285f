"""The health of a finished task's services: which it has left broken, and which are well."""

from collections.abc import Iterable

from raftchaos.cluster.state.damage import Certainty, TaskDamage, short_name
from raftchaos.cluster.state.problems import MAX_SERVICES_OF_TASK, ServiceHealth
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.identity.impersonation import restricting
from raftchaos.common.schema.reason import Abridged, BaseReason, code_of
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.reasons.execution import DependencyStayedDown
from raftchaos.experiments.reasons.redirect import NotRecoveredFromRedirect
from raftchaos.experiments.reasons.service import ServiceResult
from raftchaos.experiments.reasons.steady_state import NotRecovered, NotRecoveredUnderFault
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import exit_code
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.suites.judging.blame import breakable_dependency
from raftchaos.suites.runs.ladder import by_blame, way_to_users


def service_health(progress: Progress, summary: FinishedTask, damage: TaskDamage) -> ServiceHealth:
    """Return the health of a task's services at its end. Whether a failure is accepted makes no difference."""
    if not summary.started_ms:
        return ServiceHealth()
    experiment = progress.task.orchestration
    has_succeeded = exit_code(summary.status, summary.verdict) == EXIT_CODES[Verdict.PASSED]
    broken = set() if has_succeeded else _broken_services(experiment, summary, damage)
    seen_well: set[str] = set()
    has_baseline = any(ProbePhase.BEFORE in probe.during for probe in experiment.steady_state)
    has_injected = any(run.granted_ms for run in progress.runs)  # A redirect begins before the baseline.
    if has_injected and (has_baseline or summary.evaluation.time_to_recovery_ms is not None):
        seen_well |= {_stand_in_name(experiment), *_tested_services(experiment)}
    restarted: set[str] = set()
    if has_succeeded:
        faults = (fault for step in experiment.steps for fault in step.faults)
        restarted = {fault.restarted_name for fault in faults if fault.restarted_name}
        dependency = None if experiment.cell is None else experiment.cell.dependency
        if dependency is not None and _may_vouch_for(experiment, dependency):
            seen_well.add(dependency)
    return ServiceHealth(broken=_stored(broken), seen_well=_stored(seen_well - broken), restarted=_stored(restarted))


def _stand_in_name(experiment: ResolvedOrchestration) -> str:
    """Return the name for the service of an experiment that names none. A Kubernetes user's has its namespace."""
    return f"{experiment.namespace}/{experiment.name}" if restricting(experiment.impersonation) else experiment.name


def _may_vouch_for(experiment: ResolvedOrchestration, dependency: str) -> bool:
    """Return whether a task speaks for a dependency. A Kubernetes user could name any in the cell's annotation."""
    namespaces = {experiment.namespace, *(rule.namespace for step in experiment.steps for rule in step.pod_rules)}
    namespace, separator, _ = dependency.partition("/")
    return restricting(experiment.impersonation) is None or (bool(separator) and namespace in namespaces)


def _broken_services(experiment: ResolvedOrchestration, summary: FinishedTask, damage: TaskDamage) -> set[str]:
    """Return the services that the evidence points to. Neither a suspicion nor a broken service's callers count."""
    reasons = summary.explanation.reasons
    proven = {instance.service for instance in damage if instance.certainty is Certainty.PROVEN}
    is_healthy_again = summary.evaluation.time_to_recovery_ms is not None
    finding = summary.evaluation.service_finding
    if finding is not None and finding.result is ServiceResult.NOT_RECOVERED and not is_healthy_again:
        probes = (probe for probe in experiment.steady_state if probe.name == finding.probe)
        proven |= {short_name(probe.watched_service) for probe in probes if probe.watched_service}
    callers = {probe.watched_service for probe in experiment.steady_state if probe.watch_role == "caller"}
    broken = proven - {short_name(caller) for caller in callers if caller}
    has_lasting_failure = any(_shows_lasting_failure(reason, is_healthy_again=is_healthy_again) for reason in reasons)
    dependency = breakable_dependency(experiment.cell) if summary.evaluation.is_dependency_failing else None
    if dependency is not None and (proven or has_lasting_failure) and _may_vouch_for(experiment, dependency):
        broken = {dependency}
    elif not broken and (proven or has_lasting_failure):
        way = way_to_users(experiment)
        has_one_tested_service = len(set(way) - callers) == 1
        broken = {by_blame(way, damage)[0] if has_one_tested_service else _stand_in_name(experiment)}
    return broken | {reason.dependency for reason in reasons if isinstance(reason, DependencyStayedDown)}


def _shows_lasting_failure(reason: BaseReason, *, is_healthy_again: bool) -> bool:
    """Return whether a reason says that probes still failed at the end. A redirect ends after the recovery."""
    if isinstance(reason, NotRecoveredFromRedirect):
        return reason.evidence is not None
    code = reason.original_code if isinstance(reason, Abridged) else reason.code
    if code == code_of(NotRecoveredFromRedirect):
        return True
    return not is_healthy_again and code in (code_of(NotRecovered), code_of(NotRecoveredUnderFault))


def _tested_services(experiment: ResolvedOrchestration) -> set[str]:
    watched = {probe.watched_service for probe in experiment.tested_probes if probe.watched_service}
    return watched if experiment.cell is None else {experiment.cell.service, *watched}


def _stored(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(map(short_name, names))))[:MAX_SERVICES_OF_TASK]
