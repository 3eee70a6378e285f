"""Diagnose why a service failed an experiment, from the evidence in its report.

The evidence is how each client (a probe, a load or observed traffic) failed, and what the proxies measured at the
dependencies. The type of the fault is never consulted: the same latency can end in a timeout, a 500 or a crash, and
each needs another fix. Evidence that fits no rule yields no diagnosis, and neither do failures that the experiment
allows.
"""

from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.schema.reason import code_of
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.observations import JobsNotFinishing
from raftchaos.experiments.reasons.steady_state import NotRecovered, NotRecoveredUnderFault
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.measurements import probe_failures as failures
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.proxy.results.effects import PROXY_TARGET_PREFIX
from raftchaos.verdicts.report.broken_requirements import (
    BrokenRecovery,
    BrokenRequirement,
    BrokenUnderFaults,
    broken_requirements,
    probes_judged_in,
)
from raftchaos.verdicts.results import diagnosis as diagnoses
from raftchaos.verdicts.results.diagnosis import Diagnosis
from raftchaos.verdicts.results.report import (
    SERVER_ERROR_CLASS,
    ClientKind,
    PeriodTotals,
    ReportedClient,
    ReportedDependency,
    TaskPeriod,
    TaskReport,
)
from raftchaos.verdicts.results.tasks import DependencyCalls

_MAX_DIAGNOSES: Final = 4
"""More would bury the first one, which belongs to the client that decided the verdict."""
_MIN_KIND_SHARE: Final = 0.25
"""The share of a client's failures that one kind of failure needs in order to be diagnosed."""
_MIN_FAILED_SHARE: Final = 0.5
"""The share of its requests that a client must lose to be diagnosed even if the verdict does not name it."""
_MIN_AMPLIFICATION: Final = 1.8
"""The factor by which a request's delay must exceed that of one call: two calls, less the error of measurement."""
_MIN_CALL_DELAY_MS: Final = 5.0
"""A smaller increase in the latency of a call may be noise."""
_MAX_DELAY_SPREAD: Final = 3.0
"""If the 95th percentile exceeds the median by more than this factor, the median call is taken to be undelayed.

That happens if a fault matches only some calls, or if a backlog of calls completes in the second in which it ends.
"""
_SEQUENCE_TOLERANCE: Final = 1.5
"""The factor by which a request's delay may differ from the sum of its calls' delays, and still be explained by it."""
_MIN_BASELINE_CALLS: Final = 5
"""The number of calls before the faults that shows that the service uses a dependency regularly."""
_MAX_CALLS_PER_FAILURE: Final = 0.1
"""Below this many calls per failed request, a service is not using a dependency.

It is not 0, because calls that began under the fault may complete just after it.
"""
_RETRY_LATER_STATUSES: Final = (HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.TOO_MANY_REQUESTS)
_NO_REQUESTS: Final = PeriodTotals(requests=0, failed=0, p50=None, p95=None, p99=None)


class _Evidence(NamedTuple):
    """The facts about one client that failed."""

    client: ReportedClient
    faulted_names: tuple[str, ...]
    """The names of the proxies and external hosts that had the fault."""
    faulted: tuple[ReportedDependency, ...]
    """The measurements at those of them that had traffic."""
    calls: tuple[DependencyCalls, ...]
    """The calls that one request of the client made to each dependency before the faults."""
    requirement: BrokenRequirement
    is_complete: bool
    """Whether all nodes contributed, so that a lack of recorded calls means that there were none."""

    @property
    def subject(self) -> tuple[str, tuple[str, ...]]:
        """The first two fields of every diagnosis."""
        return self.client.request or self.client.name, self.faulted_names


def diagnose(report: TaskReport) -> tuple[Diagnosis, ...]:
    """Return the diagnoses of a failed task, the most important first."""
    task = report.task
    if task.verdict is not Verdict.FAILED or task.status is TaskStatus.REVERT_FAILED:
        return ()
    observed = task.service.observed if task.service else None
    if observed is not None and observed.is_failure:
        # The probe has seen the cause itself. What a page saw of it from outside would only add guesses.
        return (diagnoses.ObservedFailure(observed.probe, _faulted_names(report), observed),)
    all_diagnoses = (
        diagnosis
        for requirement in broken_requirements(report)
        for client in _failed_clients(report, requirement)
        for diagnosis in _diagnose(_gather_evidence(report, client, requirement))
    )
    # A probe and a load often send the same request, and fail in the same way.
    by_request_and_kind: dict[tuple[str, type[Diagnosis]], Diagnosis] = {}
    for diagnosis in all_diagnoses:
        by_request_and_kind.setdefault((diagnosis.request, type(diagnosis)), diagnosis)
    return (*_stopped_jobs(report), *by_request_and_kind.values())[:_MAX_DIAGNOSES]


def _stopped_jobs(report: TaskReport) -> Iterator[diagnoses.JobsStopped]:
    """Yield the audits whose jobs have decided that the service did not recover. Unreadable jobs may be done."""
    for reason in report.task.reasons:
        observation = reason.facts.get("observation", {}) if reason.is_of(NotRecovered, NotRecoveredUnderFault) else {}
        if observation.get("code") == code_of(JobsNotFinishing) and not observation.get("failure"):
            yield diagnoses.JobsStopped(
                observation["load"], _faulted_names(report), observation["waiting"], observation["seconds"]
            )


def _failed_clients(report: TaskReport, requirement: BrokenRequirement) -> list[ReportedClient]:
    """Return the clients that the verdict names, followed by others that were bound by the same requirement."""
    named = _clients_of(report, requirement.probes)
    if requirement.is_assertion:
        return named
    period: TaskPeriod
    if isinstance(requirement, BrokenUnderFaults) and requirement.recovery_limit_seconds is not None:
        return named
    if isinstance(requirement, BrokenRecovery):
        period = "after"
        candidates = _clients_of(report, probes_judged_in(report, ProbePhase.AFTER))
    else:
        period = "faults"
        candidates = _clients_of(report, probes_judged_in(report, ProbePhase.CHAOS))
        if not named:
            candidates += _unjudged_loads(report)  # Their requests are what a probe of metrics has measured.
    others = [
        client
        for client in candidates
        if client not in named
        and _mostly_failed(client.periods.get(period))
        and not _mostly_failed(client.periods.get("before"))
    ]
    return named + others


def _clients_of(report: TaskReport, probe_names: Sequence[str]) -> list[ReportedClient]:
    """Return the clients that these probes judge."""
    probes = report.experiment.steady_state if report.experiment else ()
    load_names = {probe.parameters.get("load") for probe in probes if probe.name in probe_names}
    return [
        client
        for client in filter(_sends_requests, report.clients)
        if client.name in (load_names if client.kind is ClientKind.LOAD else probe_names)
    ]


def _unjudged_loads(report: TaskReport) -> list[ReportedClient]:
    """Return the loads of which the experiment does not say when they may fail."""
    probes = report.experiment.steady_state if report.experiment else ()
    judged = _clients_of(report, [probe.name for probe in probes if not probe.is_recovery_check])
    loads = [client for client in report.clients if client.kind is ClientKind.LOAD]
    return [load for load in loads if _sends_requests(load) and load not in judged]


def _sends_requests(client: ReportedClient) -> bool:
    """Return whether the rules apply. They do not to checks of files or metrics, nor to the sum of all proxies."""
    return bool(client.via_proxy if client.kind is ClientKind.TRAFFIC else client.request)


def _mostly_failed(totals: PeriodTotals | None) -> bool:
    return totals is not None and totals.failed > 0 and totals.failed >= _MIN_FAILED_SHARE * totals.requests


def _gather_evidence(report: TaskReport, client: ReportedClient, requirement: BrokenRequirement) -> _Evidence:
    service = report.task.service
    faulted_names = _faulted_names(report)
    is_load = client.kind is ClientKind.LOAD
    all_calls = service.dependency_calls if service else ()
    return _Evidence(
        client=client,
        faulted_names=faulted_names,
        faulted=tuple(dependency for dependency in report.dependencies if dependency.proxy in faulted_names),
        calls=tuple(calls for calls in all_calls if calls.source == client.name and calls.is_load == is_load),
        requirement=requirement,
        is_complete=not report.missing_nodes,
    )


def _faulted_names(report: TaskReport) -> tuple[str, ...]:
    """Return the proxies and external hosts of the step that broke the service or, if none did, of all steps."""
    task = report.task
    steps = [step for step in task.steps if any(run.active_ms for run in step.runs)]
    runs_in_parallel = report.experiment is not None and report.experiment.steps_in_parallel
    if task.breach and not runs_in_parallel:
        steps = [step for step in steps if step.index == task.breach.step]
    names: list[str] = []
    for step in steps:
        stated_names = [
            name
            for fault in step.faults
            for name in ((fault.common.called,) if fault.common.called else fault.common.proxies)
        ]
        targets = (target for run in step.runs for target in run.targets if target.startswith(PROXY_TARGET_PREFIX))
        names += stated_names or [target.removeprefix(PROXY_TARGET_PREFIX) for target in targets]
    return tuple(dict.fromkeys(names))


def _diagnose(evidence: _Evidence) -> Iterator[Diagnosis]:
    if isinstance(evidence.requirement, BrokenRecovery):
        return _diagnose_recovery(evidence, evidence.requirement)
    return _diagnose_under_faults(evidence, evidence.requirement)


def _diagnose_recovery(evidence: _Evidence, recovery: BrokenRecovery) -> Iterator[Diagnosis]:
    """Yield the cause of a client's failures after the faults or, if they decided the verdict, at least their kind."""
    afterward = evidence.client.periods.get("after", _NO_REQUESTS)
    main_failures = _main_failures(afterward)
    is_still_failing = not recovery.has_recovered and _mostly_failed(afterward)
    causes: list[Diagnosis] = []
    # Behind a proxy that had the fault, neither a refusal nor a lack of calls says anything about the service.
    if evidence.client.via_proxy not in evidence.faulted_names:
        if any(map(_is_refusal, main_failures)):
            causes = [diagnoses.ProcessExited(*evidence.subject, came_back=not is_still_failing)]
        elif is_still_failing:
            causes = list(_dependencies_without_calls(evidence, afterward))
    yield from causes
    if not causes and afterward.failed and recovery.is_main_reason:
        request, dependencies = evidence.subject
        yield diagnoses.SlowRecovery(
            request=request,
            dependencies=dependencies,
            failed_requests=afterward.failed,
            failure=main_failures[0] if main_failures else None,
            limit_seconds=recovery.limit_seconds,
            is_assertion=recovery.is_assertion,
        )


def _diagnose_under_faults(evidence: _Evidence, requirement: BrokenUnderFaults) -> Iterator[Diagnosis]:
    if requirement.recovery_limit_seconds is not None:
        yield diagnoses.NoRecoveryUnderFault(*evidence.subject, requirement.recovery_limit_seconds)
        return
    client = evidence.client
    under_faults = client.periods.get("faults", _NO_REQUESTS)
    afterward = client.periods.get("after", _NO_REQUESTS)
    if requirement.is_one_shot and afterward.failed > under_faults.failed:
        under_faults = afterward
    if client.via_proxy in evidence.faulted_names:
        if under_faults.failed:
            request, _ = evidence.subject
            yield diagnoses.FaultInFront(request, (), client.via_proxy)
        return

    main_failures = _main_failures(under_faults)
    yield from filter(None, (_diagnose_failure(evidence, failure, under_faults) for failure in main_failures))
    for status_class, count in under_faults.failed_by_status_class.items():
        if count < _MIN_KIND_SHARE * under_faults.failed:
            continue
        if status_class == SERVER_ERROR_CLASS:
            yield diagnoses.UnhandledError(*evidence.subject, status_class)
        else:
            yield diagnoses.WrongStatus(*evidence.subject, status_class, None)
    if not main_failures and (diagnosis := _diagnose_response_times(evidence, under_faults)):
        yield diagnosis


def _is_refusal(failure: ProbeFailure) -> bool:
    cause = failure.cause if isinstance(failure, failures.SequenceFailed) else failure
    return isinstance(cause, failures.ConnectRefused)


def _main_failures(totals: PeriodTotals) -> list[ProbeFailure]:
    return [kind.failure for kind in totals.most_frequent_failures if kind.count >= _MIN_KIND_SHARE * totals.failed]


def _dependencies_without_calls(evidence: _Evidence, afterward: PeriodTotals) -> Iterator[Diagnosis]:
    """Yield a diagnosis for each faulted dependency that the service used before the faults, but not afterward."""
    if not evidence.is_complete:
        return
    request, _ = evidence.subject
    for dependency in evidence.faulted:
        if dependency.unit is CallUnit.CONNECTIONS:
            continue  # Calls on an encrypted connection are invisible.
        calls_before = dependency.periods.get("before", _NO_REQUESTS)
        calls_after = dependency.periods.get("after", _NO_REQUESTS)
        # Calls that arrive and fail point to the dependency itself, not to the service's connection.
        is_silent = calls_after.requests <= _MAX_CALLS_PER_FAILURE * afterward.failed
        if calls_before.requests >= _MIN_BASELINE_CALLS and is_silent:
            yield diagnoses.NoReconnect(
                request, (dependency.proxy,), afterward.failed, calls_after.requests, dependency.unit
            )


def _diagnose_failure(evidence: _Evidence, failure: ProbeFailure, totals: PeriodTotals) -> Diagnosis | None:
    match failure:
        case failures.ResponseTimeout(timeout_seconds):
            return _diagnose_wait(evidence, 1000 * timeout_seconds, was_answered=False)
        case failures.SlowResponse(elapsed_ms, limit_ms):
            # The median is the typical slow response only if most responses were slow.
            is_typical = totals.p50 is not None and totals.p50 >= limit_ms and len(totals.most_frequent_failures) == 1
            return _diagnose_wait(evidence, totals.p50 if totals.p50 and is_typical else elapsed_ms, was_answered=True)
        case failures.SequenceFailed():
            return _diagnose_sequence(evidence, failure)
        case failures.UnexpectedStatus(status, _, redirect) | failures.RedirectChanged(status, redirect):
            return _diagnose_status(evidence, status, redirect)
        case failures.ClosedWithoutResponse():
            return diagnoses.UnhandledError(*evidence.subject, None)
        case failures.ConnectRefused():
            # Refusals that outlasted the faults have been diagnosed already. Later failures have another cause.
            return diagnoses.ProcessExited(*evidence.subject, came_back=True)
        case _ if isinstance(failure, failures.ResponseFailure | failures.CaptureFailed):
            return diagnoses.IncompleteResponse(*evidence.subject, failure)
        case _:
            return None


def _diagnose_sequence(evidence: _Evidence, failure: failures.SequenceFailed) -> Diagnosis | None:
    """Diagnose the request of a sequence that failed. A timeout or an exit concerns the sequence as a whole."""
    if not isinstance(failure.cause, failures.ResponseTimeout | failures.ConnectRefused):
        # The response times and the calls were measured for the whole sequence, so they say nothing about one request.
        evidence = evidence._replace(client=replace(evidence.client, request=failure.request, periods={}), calls=())
    return _diagnose_failure(evidence, failure.cause, _NO_REQUESTS)


def _diagnose_status(evidence: _Evidence, status: int, redirect: str | None) -> Diagnosis:
    if status in _RETRY_LATER_STATUSES:
        return diagnoses.NoFallback(*evidence.subject, status, evidence.requirement.is_assertion)
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return diagnoses.UnhandledError(*evidence.subject, str(status))
    return diagnoses.WrongStatus(*evidence.subject, str(status), redirect)


def _diagnose_response_times(evidence: _Evidence, totals: PeriodTotals) -> Diagnosis | None:
    """Diagnose a client that stalled or missed a latency expectation, neither of which is a recorded failure."""
    if totals.stalled_seconds:
        return diagnoses.NoTimeout(*evidence.subject, 1000 * totals.stalled_seconds, was_answered=False)
    limit_ms = evidence.client.max_latency_ms
    for latency_ms in (totals.p50, totals.p95):
        if limit_ms and latency_ms and latency_ms > limit_ms:
            return _diagnose_wait(evidence, latency_ms, was_answered=True)
    return None


def _diagnose_wait(evidence: _Evidence, waited_ms: float, *, was_answered: bool) -> Diagnosis:
    """Tell a request that adds up the delays of many calls from one that waits for a single call."""
    added_ms = waited_ms - (evidence.client.periods.get("before", _NO_REQUESTS).p50 or 0.0)
    if len(evidence.faulted_names) == 1 and evidence.faulted:
        dependency = evidence.faulted[0]
        delay_ms = _delay_per_call_ms(dependency)
        if delay_ms is not None and _is_sum_of_delays(added_ms, delay_ms, dependency.periods["faults"]):
            calls = _sequential_calls(evidence, dependency.proxy, added_ms / delay_ms, was_answered=was_answered)
            request, dependencies = evidence.subject
            return diagnoses.LatencyAmplified(
                request=request,
                dependencies=dependencies,
                delay_per_call_ms=delay_ms,
                waited_ms=waited_ms,
                was_answered=was_answered,
                unit=dependency.unit,
                calls_per_request=calls,
            )
    return diagnoses.NoTimeout(*evidence.subject, waited_ms, was_answered)


def _is_sum_of_delays(added_ms: float, delay_ms: float, calls: PeriodTotals) -> bool:
    """Return whether it takes the delays of several calls to explain a request's extra time, and they suffice.

    A dependency that hangs holds only a few calls, one for each connection. The backlog that follows them is a little
    slower than usual, which looks like a small delay of every call.
    """
    if calls.p99 is not None and calls.p99 >= added_ms:
        return False
    return _MIN_AMPLIFICATION * delay_ms <= added_ms <= _SEQUENCE_TOLERANCE * calls.requests * delay_ms


def _delay_per_call_ms(dependency: ReportedDependency) -> float | None:
    """Return by how much the faults slowed an affected call, or None unless calls were slower but succeeded."""
    before = dependency.periods.get("before", _NO_REQUESTS)
    under_faults = dependency.periods.get("faults", _NO_REQUESTS)
    if under_faults.p50 is None or _mostly_failed(under_faults) or dependency.unit is CallUnit.CONNECTIONS:
        return None
    delay_ms = under_faults.p50 - (before.p50 or 0.0)
    if under_faults.p95 is not None and under_faults.p95 > _MAX_DELAY_SPREAD * under_faults.p50:
        delay_ms = under_faults.p95 - (before.p95 or 0.0)
    return delay_ms if delay_ms >= _MIN_CALL_DELAY_MS else None


def _sequential_calls(evidence: _Evidence, proxy: str, amplification: float, *, was_answered: bool) -> float | None:
    """Return the calls per request if, made in sequence, they explain a delay of `amplification` times one call's."""
    calls = next((calls for calls in evidence.calls if calls.proxy == proxy), None)
    if calls is None or calls.calls_per_request is None or calls.is_sequential is False:
        return None
    if calls.calls_per_request < max(_MIN_AMPLIFICATION, amplification / _SEQUENCE_TOLERANCE):
        return None
    if was_answered:
        fits = calls.calls_per_request <= amplification * _SEQUENCE_TOLERANCE
    else:
        # The full delay is unknown, so only the measurement before the faults can show that the calls are sequential.
        fits = bool(calls.is_sequential)
    return calls.calls_per_request if fits else None
