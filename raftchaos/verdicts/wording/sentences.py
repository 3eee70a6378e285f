"""The English sentences for the reasons of a verdict. This is the only module that formats a reason.

Each function returns a clause without an initial capital or a final period, so that callers can join clauses. Every
peer calls these functions to log the cluster's events, so they must not raise for any value that the types allow.
Wherever a function has the parameter `plain`, it means the same as in `describe`.
"""

import math
import re
from collections.abc import Iterable
from http import HTTPStatus
from typing import Final, assert_never

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.registry import PROXY_PROCESS_LOST
from raftchaos.common.schema.reason import Abridged, NameSample
from raftchaos.experiments.reasons import assertions, execution, observations, redirect, steady_state
from raftchaos.experiments.reasons.explanation import AnyReason, Explanation
from raftchaos.experiments.reasons.service import ServiceFinding
from raftchaos.experiments.statuses import NODE_DRAINED, NODE_REMOVED, NOT_REQUESTED, InterruptReason, ReasonCategory
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.proxy.catalog import PROXY_FAULTS, proxy_fault_type
from raftchaos.proxy.results.coverage_text import describe_misses
from raftchaos.verdicts.wording.explanations import CATEGORY_HEADINGS, explain_run_reason
from raftchaos.verdicts.wording.service_sentences import describe_finding

_SHORTEST_MENTIONED_MS: Final = 1000
"""The minimum duration of an outage that a summary mentions."""
_CONTROL_CHARACTERS: Final = dict.fromkeys([*range(32), *range(127, 160)], "?")
"""A `str.translate` table that replaces each control character with a question mark."""

_NODE_ABSENCE_TEMPLATES: Final[dict[str, str]] = {
    InterruptReason.RESTART: "the peer on {} was stopped or restarted",
    InterruptReason.NODE_FAILED: "the cluster lost {}",
    InterruptReason.LEASE: "{} lost contact with the cluster",
    NODE_DRAINED: "{} was drained",
    NODE_REMOVED: "{} was removed",
    NOT_REQUESTED: "{} did not start its run in time",
}
_PULSE_WINDOWS: Final = {
    None: "",
    steady_state.PulseWindow.BETWEEN_PULSES: "and between the pulses, ",
    steady_state.PulseWindow.WITHIN_PULSES: "during the pulses of one of these faults, ",
}
_INCOMPLETE_METRICS: Final = {
    "targetLost": "a target could not be scraped; query the metrics of its clients or its load balancer",
    "counterReset": "a target restarted; query the metrics of its clients or its load balancer",
    "newCounter": "a counter appeared, and a rate omits its first value; run the experiment again",
}
_STEP_OUTCOMES: Final = {"failed": "failed", "lost": "was lost", "notRun": "not run"}
_RESOURCES: Final = {
    "cpuTime": "CPU time",
    "diskSpace": "disk space",
    "files": "files",
    "memory": "memory",
    "other": "amount",
}


def describe_explanation(explanation: Explanation, *, plain: bool = False) -> str:
    """Return one line with the explanation's category followed by all of its reasons. See `describe` for `plain`."""
    return _categorized(explanation.category, explanation.reasons, plain)


def describe(reason: AnyReason | None, *, plain: bool = False) -> str:
    """Return the clause for a reason, or an empty string for None.

    Args:
        reason: The reason to describe.
        plain: Whether to replace keywords such as `nodeFailed` with plain English. Logs and the API's `reason` field
            show the keywords.
    """
    if reason is None:
        return ""
    if isinstance(reason, steady_state.SteadyStateReason):
        return _steady_state(reason, plain)
    if isinstance(reason, assertions.AssertionReason):
        return _assertion(reason)
    if isinstance(reason, execution.ExecutionReason):
        return _execution(reason, plain)
    return _redirect(reason, plain)


def _categorized(category: ReasonCategory | None, reasons: Iterable[AnyReason], plain: bool) -> str:
    """Join the clauses for the reasons, and prefix them with the category if there is one."""
    heading = CATEGORY_HEADINGS[category] if plain and category else category
    return ": ".join(filter(None, (heading, _clauses(reasons, plain))))


def _clauses(reasons: Iterable[AnyReason], plain: bool) -> str:
    return "; ".join(describe(reason, plain=plain) for reason in reasons)


# ---- Observations


def _observation(reason: observations.Observation) -> str:  # noqa: C901 - one flat case for each reason
    if isinstance(reason, observations.MetricObservation):
        return _metric_observation(reason)
    if isinstance(reason, observations.JobObservation):
        return _job_observation(reason)
    match reason:
        case observations.TooManyErrors(observations.LowThroughput() as errors):
            return f"{_errors(errors)}, expected more than {_number(errors.promised_per_second)}"
        case observations.TooManyErrors(errors, allowed_share, too_close_to_tell):
            caveat = ", too close to tell" if too_close_to_tell else ""
            return f"{_errors(errors)}, the limit is {_percent(allowed_share)}{caveat}"
        case observations.OutageTooLong(errors, duration_ms):
            counts = _errors(errors, name_probe=False)
            return f"{_quoted(errors.probe)} was failing for {_seconds(duration_ms)}: {counts}"
        case observations.OutageMaybeTooLong(probe, at_least_ms, at_most_ms, limit_ms):
            duration = f"{_seconds(at_least_ms)} to {_seconds(at_most_ms)}"
            return f"{_quoted(probe)} was failing for {duration}, the limit is {limit_ms / 1000:g} s"
        case observations.NoResponseInTime(probe):
            return f"{_quoted(probe)} got no response in time"
        case observations.NoSuccessfulCheck(errors):
            return f"{_errors(errors)}; a longer step would show whether the failures last"
        case observations.SeenTooBriefly(probe, healthy_ms, total_ms):
            return f"{_quoted(probe)} was observed healthy for only {_seconds(healthy_ms)} of {_seconds(total_ms)}"
        case observations.StatusesMayHaveChanged(probe, total, additional, status_class):
            return (
                f"{_grouped(additional)} more of {_grouped(total)} requests of {_quoted(probe)} got a {status_class} "
                "status than before the faults; more traffic would show whether the faults are the cause"
            )
        case observations.ResultsMissing(probe, gap_ms):
            if reason.errors is None:
                return f"the results of {_quoted(probe)} are missing for {_seconds(gap_ms)}"
            return f"{_errors(reason.errors)}, and results are missing for {_seconds(gap_ms)}"
        case observations.TooFewSuccessfulChecks(probe, count):
            checks = f"only {_count(count, 'check')}" if count else "no checks"
            return f"{_quoted(probe)} has passed {checks} in a row so far"
        case observations.NotProbedYet(probe):
            return f"{_quoted(probe)} has not run yet"
        case observations.RequestsHanging(probe, seconds):
            return f"no request to {_quoted(probe)} got a response for {seconds} s"
        case observations.LatestRequestsFailed(probe):
            return f"the latest requests to {_quoted(probe)} failed"
        case observations.NoNodeCanProbe(probe):
            return f"{_quoted(probe)}: no active node can run this probe"
        case observations.ProbeCouldNotRun(probe, node, attempts, last_failure):
            repeats = f", {attempts} times in a row" if attempts > 1 else ""
            cause = describe_failure(last_failure) if last_failure else "the probe could not run"
            return f"{_quoted(probe)} on {node}: {cause}{repeats}"
        case observations.ProbeNotReported():
            return f"{_quoted(reason.probe)}: {reason.node} has not reported a result for {reason.seconds:.0f} s"
        case observations.NoTrafficToObserve():
            source = "was sent" if reason.from_load else "came through the proxies"
            return f"{_quoted(reason.probe)}: no request {source} for {reason.seconds:.0f} s"
        case observations.TooFewBaselineRequests():
            expected = f"expected at least {reason.required_requests} in {reason.required_seconds} s"
            return f"{reason.requests or 'no'} requests reached {reason.proxy} in {reason.seconds} s, {expected}"
        case observations.NoWriteConfirmed(load, node, failure):
            detail = f"on {node}: {describe_failure(failure)}" if failure else "yet"
            return f"no write of {_quoted(load)} has been confirmed {detail}"
        case ServiceFinding():
            return describe_finding(reason)
        case observations.NoResponseBaseline(load, good, last_failure):
            example = f" ({describe_failure(last_failure)})" if last_failure else ""
            amount = f"only {good} of its requests" if good else "none of its requests"
            return f"the load {_quoted(load)} has no baseline, because {amount} succeeded{example}"
        case _:
            assert_never(reason)


def _job_observation(reason: observations.JobObservation) -> str:
    match reason:
        case observations.JobsNeverSeen(load, waiting, seconds, status, failure):
            unseen = f"{_quoted(load)} has not read back any of {_count(waiting, 'accepted job')} in {seconds} s"
            if failure:
                return f"{unseen}: the audit's read URL does not work ({describe_failure(failure)})"
            if not status:
                return unseen
            if HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES:
                return (
                    f"{unseen}: the audit's read URL answers {status} without the job's name; the response must "
                    "contain the name once the job is done"
                )
            return f"{unseen}: the audit's read URL answers {status}, so either it is wrong or no job gets done"
        case observations.JobsNotFinishing(_, waiting, seconds, failure):
            backlog = f"{_grouped(waiting)} were waiting, including any from before the test"
            period = f"in {seconds} s, while {'one was waiting' if waiting == 1 else backlog}"
            if failure:
                return f"no job was read back {period} ({describe_failure(failure)})"
            return f"no job was finished {period}"
        case observations.TooFewJobsFinished(load):
            return f"too few jobs of {_quoted(load)} have finished since the fault"
        case observations.JobsRefused(load):
            return f"the jobs of {_quoted(load)} are no longer accepted"
        case _:
            assert_never(reason)


def _metric_observation(reason: observations.MetricObservation) -> str:
    match reason:
        case observations.WindowOutOfRange(errors, window_ms):
            detail = f" ({describe_failure(errors.last_failure)})" if errors.last_failure else ""
            return f"{_quoted(errors.probe)} was out of range over its window of {window_ms / 1000:g} s{detail}"
        case observations.OutOfRangeNearFault(probe, failure, began_earlier, interval_ms):
            detail = f" ({describe_failure(failure)})" if failure else ""
            if began_earlier:
                return f"{_quoted(probe)} was out of range{detail}, but the cause may lie before the faults"
            return (
                f"{_quoted(probe)} was out of range in the first sample after the faults{detail}, which also covers "
                f"later requests; make the step at least {interval_ms / 1000:g} s longer"
            )
        case observations.MetricsTooSparse(probe, interval_ms, unobserved_ms, tolerated_outage_seconds):
            return (
                f"{_quoted(probe)} has a sample only every {interval_ms / 1000:g} s, and can miss an outage of "
                f"{unobserved_ms / 1000:g} s, the limit is {tolerated_outage_seconds:g} s; query the rate of a counter "
                f"over several samples, or set maxOutageSeconds to {math.ceil(unobserved_ms / 1000)}"
            )
        case observations.WindowTooLong(probe, window_ms, faults_ms, min_faults_ms):
            return (
                f"{_quoted(probe)} has a window of {window_ms / 1000:g} s, in which even an outage of "
                f"{faults_ms / 1000:.0f} s may not show; use a shorter range in the query, or faults that last at "
                f"least {min_faults_ms / 1000:g} s"
            )
        case observations.MetricsIncomplete(probe, cause):
            return f"{_quoted(probe)} may have missed failures, because {_INCOMPLETE_METRICS[cause]}"
        case observations.MetricsBehind(probe, interval_ms, window_ms, failure):
            window = f", and a window of {window_ms / 1000:g} s" if window_ms else ""
            state = f"is out of range ({describe_failure(failure)}) and " if failure else ""
            return f"{_quoted(probe)} {state}needs newer samples: it has one every {interval_ms / 1000:g} s{window}"
        case observations.AlertFiredAfterFault(probe, failure):
            detail = f" ({describe_failure(failure)})" if failure else ""
            return (
                f"{_quoted(probe)} failed just after the faults{detail}; alerts lag, so make the step longer to see "
                "whether the faults are the cause"
            )
        case observations.AlertMayStillFire(probe):
            return (
                f"an alert of {_quoted(probe)} may still fire: after the faults, it stayed pending or could not be "
                "checked; see its state in Prometheus"
            )
        case observations.MetricsNotUpdated(probe, seconds, interval_ms):
            return (
                f"a series of {_quoted(probe)} has had no new sample for {seconds:.0f} s, expected one every "
                f"{interval_ms / 1000:g} s"
            )
        case _:
            assert_never(reason)


def _errors(errors: observations.ErrorCount, *, name_probe: bool = True) -> str:
    """Describe error counts, such as "3 of 20 checks of 'web' failed". `name_probe` adds the probe's name."""
    of_probe = f" of {_quoted(errors.probe)}" if name_probe else ""
    match errors:
        case observations.FailedChecks(_, total, wrong, last_failure):
            example = f" ({describe_failure(last_failure)})" if last_failure else ""
            return f"{wrong:.0f} of {_grouped(total)} checks{of_probe} failed{example}"
        case observations.FailedRequests(_, total, failed, changed_status, last_failure):
            if not failed:
                return f"the requests{of_probe} got no response"
            detail = f" (with a {changed_status} status that they did not get before)" if changed_status else ""
            if last_failure:
                detail = f" ({describe_failure(last_failure)})"
            return f"{_grouped(failed)} of {_grouped(total)} requests{of_probe} failed{detail}"
        case observations.SlowRequests(_, total, slow, limit_ms):
            return f"{_grouped(slow)} of {_grouped(total)} requests{of_probe} took longer than {_number(limit_ms)} ms"
        case observations.LowThroughput(_, per_second):
            return f"{_number(per_second)} requests{of_probe} succeeded per second"
        case _:
            assert_never(errors)


# ---- Steady state


def _steady_state(reason: steady_state.SteadyStateReason, plain: bool) -> str:
    if isinstance(reason, observations.Observation):
        return _observation(reason)
    if isinstance(reason, steady_state.Confounder):
        return _confounder(reason)
    if isinstance(reason, steady_state.FaultSummary):
        return f"{_exposure(reason.exposure)}, {_fault_summary(reason)}"
    if isinstance(reason, steady_state.RecoveryFinding):
        return _recovery(reason)
    if isinstance(reason, steady_state.ClientSummary):
        return _clients(reason)
    match reason:
        case steady_state.DuringFaults(exposures, observation, window):
            faults = " and ".join(_exposure(exposure) for exposure in exposures)
            return f"{faults}, {_PULSE_WINDOWS[window]}{describe(observation)}"
        case steady_state.StepNeverActive(step, run_reason):
            return f"the step {_quoted(step)} did not run: {_run_reason(run_reason, plain)}"
        case steady_state.TargetLost(step, node, cause, after_ms, planned_ms):
            duration = f"{_seconds(after_ms)} of {_seconds(planned_ms)}"
            return f"the step {_quoted(step)} lost a target on {node} after {duration}: {cause}"
        case steady_state.FaultsStillActive():
            return "the task's faults are active"
        case steady_state.Confounded(finding, interference):
            return _clauses((finding, interference), plain)
        case Abridged():
            subject = f" about '{reason.probes[0]}'" if reason.probes else ""
            return f"a reason{subject} was too large to store (its code is {reason.original_code})"
        case _:
            assert_never(reason)


def _exposure(exposure: steady_state.Exposure) -> str:
    duration = "" if exposure.duration_ms is None else f" for {_seconds(exposure.duration_ms)}"
    match exposure:
        case steady_state.ProxyFaultExposure(fault, proxies):
            return _proxy_fault(fault, proxies) + duration
        case steady_state.PodFaultExposure(faults, pods):
            return f"under {_names(faults)} on {_pods(pods)}{duration}"
        case steady_state.NodeFaultExposure(faults, nodes):
            return f"under {_names(faults)} on {_names(nodes)}{duration}"
        case steady_state.MultiStepExposure(steps):
            return f"under {steps} faults{duration}"
        case _:
            assert_never(exposure)


def _proxy_fault(fault: str, proxies: NameSample) -> str:
    """Describe a proxy fault with the `activity_phrase` of its type, substituting the proxies' names for the pronoun.

    For example, "while it was slowed" becomes "while web was slowed", and "its connections" becomes "the connections of
    web".
    """
    names = _names(proxies)
    if fault not in PROXY_FAULTS:
        return f"under {fault} on {names}"
    phrase = f"{proxy_fault_type(fault).activity_phrase} "
    if proxies.total > 1:
        phrase = phrase.replace(" it was ", " it were ")
    phrase = phrase.replace(" it ", f" {names} ")
    return re.sub(r" its (\w+) ", lambda noun_match: f" the {noun_match[1]} of {names} ", phrase).strip()


def _confounder(reason: steady_state.Confounder) -> str:
    match reason:
        case steady_state.NodeAbsent(node, run_reason, after_ms):
            return _NODE_ABSENCE_TEMPLATES.get(run_reason, "{} was absent").format(node) + _after_fault_began(after_ms)
        case steady_state.MachineOverloaded(node, slowdown, loop_lag_ms):
            signs = f"programs took about {slowdown:g} times as long as usual, and timers were {loop_lag_ms} ms late"
            return f"the cause may be that the machine of {node} was overloaded ({signs}); try again when it is idle"
        case steady_state.SlowBeforeFaults(probe, total, slow):
            counts = f"{_grouped(slow)} of {_grouped(total)} requests of {_quoted(probe)}"
            return f"{counts} were already too slow before the first fault"
        case steady_state.FailingBeforeFaults(probe, total, failed):
            counts = f"{_grouped(failed)} of {_grouped(total)} requests of {_quoted(probe)}"
            return f"{counts} had already failed before the first fault"
        case steady_state.NodeUnhealthy(node, problem, after_ms) if problem == PROXY_PROCESS_LOST:
            return f"raftchaos's own proxy on {node} had exited or hung, and was replaced{_after_fault_began(after_ms)}"
        case steady_state.NodeUnhealthy(node, problem, after_ms):
            return f"{node} was not healthy ({problem}){_after_fault_began(after_ms)}"
        case steady_state.KubeletProbesHit(not_ready_ms, restarts):
            effects = []
            if not_ready_ms >= _SHORTEST_MENTIONED_MS:
                effects.append(f"pods were not ready for {not_ready_ms / 1000:.0f} s")
            if restarts:
                effects.append(f"containers restarted {_count(restarts, 'time')}")
            cause = "the fault also hit the kubelet's probes, because the proxy cannot recognize probes that use TLS"
            return f"{', and '.join(effects)}: {cause}"
        case steady_state.OtherTasksActive(tasks):
            quoted_tasks = NameSample(tuple(map(_quoted, tasks.first)), tasks.total)
            unnamed_tasks = f"{_count(tasks.total, 'experiment')} outside this namespace"
            owners = _names(quoted_tasks) if tasks.first else unnamed_tasks
            return f"faults of {owners} were active at that time or just before"
        case _:
            assert_never(reason)


def _after_fault_began(after_ms: int | None) -> str:
    return "" if after_ms is None else f" {after_ms / 1000:.0f} s after the fault began"


def _fault_summary(reason: steady_state.FaultSummary) -> str:
    if isinstance(reason, steady_state.NoProbeRanDuringFaults):
        return "no probe ran"
    if isinstance(reason, steady_state.NotCheckedDuringFaults):
        return "the service was not required to work"
    failed_count = _grouped(reason.wrong) if reason.wrong else "none"
    noun = "requests" if reason.is_traffic else "checks"
    text = f"{failed_count} of {_grouped(reason.total)} {noun} of {_quoted(reason.probe)} failed"
    if reason.longest_outage_ms >= _SHORTEST_MENTIONED_MS:
        text += f"; the longest outage lasted {_seconds(reason.longest_outage_ms)}"
        if reason.longest_outage_ms <= 1000 * reason.tolerated_outage_seconds:
            text += f", within the limit of {reason.tolerated_outage_seconds:g} s"
    return text


def _recovery(reason: steady_state.RecoveryFinding) -> str:
    match reason:
        case steady_state.NotRecovered(limit_seconds, observation):
            return (
                f"the service had not recovered {limit_seconds:g} s after the last fault: {_observation(observation)}"
            )
        case steady_state.NotRecoveredUnderFault(step, limit_seconds, observation):
            # A finding of a `service` probe names its step itself.
            where = "the fault" if isinstance(observation, ServiceFinding) else f"the step {_quoted(step)}"
            return f"the service had not recovered after {limit_seconds:g} s of {where}: {_observation(observation)}"
        case steady_state.RecoveryUnknown(limit_seconds, observation):
            return f"{limit_seconds:g} s after the last fault: {_observation(observation)}"
        case steady_state.RecoveredLate(after_ms, limit_seconds):
            return (
                f"the service recovered only {after_ms / 1000:.1f} s after the last fault, expected {limit_seconds:g} s"
            )
        case steady_state.FirstSeenHealthyLate(after_ms, limit_seconds):
            delay = f"{after_ms / 1000:.1f} s after the last fault"
            return f"the service was first seen healthy only {delay}, expected {limit_seconds:g} s"
        case steady_state.AfterOneShotFault(step, observation, overlaps_later_step):
            caveat = "; the cause may also be a step that ended later" if overlaps_later_step else ""
            return f"after the step {_quoted(step)}, {_observation(observation)}{caveat}"
        case steady_state.TargetNotBack(step, observation):
            return (
                f"the step {_quoted(step)} ended before its target had recovered; until the last error, "
                f"{_observation(observation)}; give the step a longer durationSeconds"
            )
        case steady_state.PeriodicOutage(probe, period_ms):
            return (
                f"{_quoted(probe)} sees an outage about every {_seconds(period_ms)}, even without faults; to see "
                "whether the outages began with the faults, give the first step a longer delayBeforeSeconds"
            )
        case steady_state.ErrorsOutsideFaults(probe, total, wrong, longest_outage_ms):
            text = (
                f"from the first fault to the end, {_quoted(probe)} failed {_grouped(wrong)} of {_grouped(total)} times"
            )
            if longest_outage_ms >= _SHORTEST_MENTIONED_MS:
                text += f", and its longest outage lasted {_seconds(longest_outage_ms)}"
            return text
        case _:
            assert_never(reason)


def _clients(reason: steady_state.ClientSummary) -> str:
    match reason:
        case steady_state.ClientsUnanswered(seconds, total_seconds):
            return f"in {seconds} of {total_seconds} s no request got a response"
        case steady_state.ClientsAllFailed(seconds, total_seconds):
            return f"in {seconds} of {total_seconds} s every request failed"
        case steady_state.ClientRequestCount(total=0):
            return "no requests came through a proxy, and others cannot be seen"
        case steady_state.ClientRequestCount(total=1, failed=0):
            return "the only request succeeded"
        case steady_state.ClientRequestCount(total, failed):
            share = _percent(failed / total) if failed else "none"
            return f"{share} of {_grouped(total)} requests failed"
        case _:
            assert_never(reason)


# ---- Assertions


def _assertion(reason: assertions.AssertionReason) -> str:
    if isinstance(reason, assertions.ProbeAssertionReason):
        return _probe_assertion(reason)
    if isinstance(reason, assertions.ProxyAssertionReason):
        return _proxy_assertion(reason)
    if isinstance(reason, assertions.WriteAuditGap):
        return f"could not verify the writes of {_quoted(reason.load)}: {_write_audit_gap(reason)}"
    match reason:
        case assertions.UnexplainedAnomalies(count, limit, example, example_node):
            noun = "anomaly" if count <= 1 else "anomalies"
            text = f"{count or 'no'} {noun} that no fault explains"
            if example:
                text += f": {describe_failure(example)} on {example_node}"
            if count > limit:
                text += f"; expected at most {limit:g}"
            return text
        case assertions.AnomaliesNotReported(node):
            return f"{node} has not reported its anomalies"
        case assertions.WritesVerified():
            return _verified_writes(reason)
        case assertions.JobsFinishAgain(load):
            return f"the jobs of {_quoted(load)} are being finished again"
        case _:
            assert_never(reason)


def _probe_assertion(reason: assertions.ProbeAssertionReason) -> str:  # noqa: C901 - one flat case for each reason
    probe = _quoted(reason.probe)
    match reason:
        case assertions.SuccessRate(_, total, share, required_share):
            expected = f"expected at least {100 * required_share:.4g} %"
            return f"{probe} passed {100 * share:.4g} % of {total} checks during the faults, {expected}"
        case assertions.NoResultsDuringFaults():
            return f"{probe} has no results from the time of the faults"
        case assertions.ProbeRecovered(_, after_seconds, limit_seconds):
            return f"{probe} recovered {after_seconds:.1f} s after the last fault, {_within(limit_seconds)}"
        case assertions.ProbeHealthyAtOnce(_, limit_seconds):
            return f"{probe} was healthy at its first check after the last fault, {_within(limit_seconds)}"
        case assertions.ProbeStillFailing(_, limit_seconds):
            return f"{probe} has not recovered since the last fault, {_within(limit_seconds)}"
        case assertions.SuccessRateUnknown(_, cause):
            return f"the success rate is unknown: {_observation(cause)}"
        case assertions.RecoveryTimeUnknown():
            return f"it is unknown when {probe} recovered after the last fault"
        case assertions.FaultDetected(_, after_seconds, limit_seconds):
            only = "only " if after_seconds > limit_seconds else ""
            return f"{probe} detected the first fault {only}after {after_seconds:.1f} s, {_within(limit_seconds)}"
        case assertions.FaultNotDetected(_, limit_seconds):
            return f"{probe} did not detect the faults, {_within(limit_seconds)}"
        case assertions.AlarmBeforeFaults():
            return f"{probe} was already failing before the first fault"
        case assertions.DetectorCouldNotRun():
            return f"{probe} could not run while faults were active"
        case assertions.FaultsTooShortToDetect(_, active_seconds):
            return f"{probe} did not detect the faults, but they were active for only {active_seconds:.0f} s"
        case _:
            assert_never(reason)


def _proxy_assertion(reason: assertions.ProxyAssertionReason) -> str:
    match reason:
        case assertions.NoBaselineRate(shortage):
            return f"{_observation(shortage)} before the first fault"
        case assertions.NoRateDuringFaults(proxy):
            return f"no traffic data for {proxy} during the faults: the proxy was removed, or refused connections"
        case assertions.RequestsNotCountable(proxy):
            return f"{proxy} does not relay HTTP, so its requests cannot be counted"
        case assertions.RetryAmplification(proxy, factor, rate_before, rate_during, limit):
            return (
                f"{factor:.2g} times as many requests reached {proxy} while faults were active as before "
                f"({rate_during:.3g} per second, {rate_before:.3g} before), expected less than {limit:g} times"
            )
        case assertions.BaselineRateTooLow(proxy, rate_before):
            return (
                f"only {rate_before:.2g} requests per second reached {proxy} before the first fault: too few to "
                "detect an open circuit breaker"
            )
        case assertions.RequestsStopped(proxy, after_seconds, limit_seconds):
            delay = f"only {after_seconds} s" if after_seconds > limit_seconds else f"{after_seconds} s"
            return f"requests to {proxy} stopped {delay} after the first fault, {_within(limit_seconds)}"
        case assertions.RequestsContinued(proxy, rate_during, limit_seconds):
            return f"{_did_not_stop(proxy, rate_during)} while faults were active, {_within(limit_seconds)}"
        case assertions.FaultsTooShortForBreaker(proxy, rate_during, active_seconds):
            return f"{_did_not_stop(proxy, rate_during)}, but faults were active for only {active_seconds:.0f} s"
        case _:
            assert_never(reason)


def _within(limit_seconds: float) -> str:
    return f"expected within {limit_seconds:g} s"


def _did_not_stop(proxy: str, rate: float) -> str:
    return f"requests to {proxy} did not stop ({rate:.2g} per second)"


def _write_audit_gap(reason: assertions.WriteAuditGap) -> str:
    match reason:
        case assertions.AuditNotFinished(_, node):
            return f"the task ended before {node} read them back, or its record of them was lost"
        case assertions.AuditReadFailed(_, node, failure):
            return f"{describe_failure(failure)} ({node})"
        case assertions.JobsNotDone(_, count):
            return f"{count or 'some'} of these jobs are not done, and may still be waiting in a queue"
        case assertions.AuditStateLost():
            return "a node that sent them was lost, along with its record of them"
        case _:
            assert_never(reason)


def _verified_writes(reason: assertions.WritesVerified) -> str:
    confirmed = f"{reason.confirmed} confirmed writes of {_quoted(reason.load)}"
    writes_by_defect = {"lost": reason.lost, "duplicated": reason.duplicated, "out of order": reason.out_of_order}
    defects = ", ".join(_defective_writes(defect, writes) for defect, writes in writes_by_defect.items() if writes)
    if defects:
        text = f"of {confirmed}, {'' if reason.complete else 'at least '}{defects}"
    else:
        text = f"all {confirmed} were read back"
    if reason.failed:
        text += f"; of {reason.failed} that failed, {reason.failed_but_stored or 'none'} stored anyway"
    return text


def _defective_writes(defect: str, writes: assertions.DefectiveWrites) -> str:
    """Return a phrase such as `4 lost (#7-9, #12 at +0.3 to +1.2 s)`.

    It gives the writes' sequence numbers, and their send times relative to the start of the first fault.
    """
    numbers = [f"#{first}" if first == last else f"#{first}-{last}" for first, last in writes.number_ranges]
    if sum(last + 1 - first for first, last in writes.number_ranges) < writes.count:
        numbers.append("…")
    times = dict.fromkeys(f"{sent_ms / 1000:+.1f}" for sent_ms in (writes.first_sent_ms, writes.last_sent_ms))
    return f"{writes.count} {defect} ({', '.join(numbers)} at {' to '.join(times)} s)"


# ---- Redirects


def _redirect(reason: redirect.RedirectReason, plain: bool) -> str:
    match reason:
        case redirect.RedirectFailed(node, run_reason=run_reasons.FIRST_ATTEMPT_LATE):
            return f"the interception on {node} was not active in time at the first attempt"
        case redirect.RedirectFailed(node, was_active, run_reason):
            outcome = "ended before the verdict" if was_active else "could not begin"
            return f"the interception on {node} {outcome}: {_run_reason(run_reason, plain)}"
        case redirect.NotRecoveredFromRedirect(at_end, limit_seconds, evidence):
            detail = f": {describe(evidence, plain=plain)}" if evidence else ""
            return (
                f"the service did not recover within {limit_seconds:g} s after {_switch(at_end)} closed its "
                f"connections{detail}; make its client replace connections that are closed"
            )
        case redirect.RedirectRecoveryUnknown(at_end, evidence):
            detail = f": {describe(evidence, plain=plain)}" if evidence else ""
            return f"it is unknown whether the service recovers from {_switch(at_end)}{detail}"
        case redirect.HealthyOnlyWithoutRedirect():
            return (
                "the service failed while it was intercepted and recovered afterward, so no fault was injected; "
                "its client may require TLS, and network_delay and packet_reject need no interception"
            )
        case redirect.RedirectErrorsIgnored(at_start, at_end):
            counts = {_switch(at_end=False): at_start, _switch(at_end=True): at_end}
            errors = [f"{_count(count, 'error')} at {switch}" for switch, count in counts.items() if count]
            return f"{' and '.join(errors)} did not count"
        case _:
            assert_never(reason)


def _switch(at_end: bool) -> str:
    return "the end of the interception" if at_end else "the start of the interception"


# ---- Execution


def _execution(reason: execution.ExecutionReason, plain: bool) -> str:
    if isinstance(reason, execution.ExecutionFailure):
        return _execution_failure(reason, plain)
    if isinstance(reason, execution.MissingEvidence):
        return _missing_evidence(reason, plain)
    if isinstance(reason, execution.EarlyEnd):
        return _early_end(reason)
    match reason:
        case execution.RolloutPosition(stage, stages, nodes):
            return f"in stage {stage} of {stages} ({_count(nodes, 'node')})"
        case execution.ContinuedWithoutNodes():
            return f"the task continued without {_names(reason.nodes)} (continueOnFailure)"
        case execution.DependencyUsedBySome(proxies, requests):
            return _dependency_not_used(requests, proxies)
        case execution.DependencyUseUnknown(proxies, requests):
            return f"it could not be measured whether {_names(proxies)} is used by {_names(requests)}"
        case execution.BreakingPoint():
            return f"{reason.step}: {_breaking_point(reason)}"
        case _:
            assert_never(reason)


def _execution_failure(reason: execution.ExecutionFailure, plain: bool) -> str:
    match reason:
        case execution.StepFailed(step, node, outcome, run_reason, may_have_happened):
            location = f" on {node}" if node else ""
            caveat = " (it may have happened, and is not repeated)" if may_have_happened else ""
            cause = _run_reason(run_reason, plain)
            return f"the step {_quoted(step)} {_STEP_OUTCOMES[outcome]}{location}: {cause}{caveat}"
        case execution.FaultNotReverted(run, node, run_reason):
            return f"the fault of {run} on {node} could not be reverted: {_run_reason(run_reason, plain)}"
        case execution.ConditionNotEvaluated(step, error):
            return f"it is unknown whether the step {_quoted(step)} should run: {error}"
        case execution.EvaluationFailed():
            return "a bug in raftchaos stopped the evaluation; please report it with the leader's log"
        case execution.StartHookFailed(hook, failure):
            return f"{_quoted(hook)} failed, so no fault was injected: {describe_failure(failure)}"
        case execution.EndHookFailed(hook, failure):
            return f"the end hook {_quoted(hook)} failed: {describe_failure(failure)}"
        case _:
            assert_never(reason)


def _missing_evidence(reason: execution.MissingEvidence, plain: bool) -> str:  # noqa: C901 - one flat case for each reason
    match reason:
        case execution.NoNodeMatched():
            return "no node matched"
        case execution.NoConditionHeld():
            return "no step ran, because no condition was met"
        case execution.StepIncomplete(step, node, failed, run_reason):
            outcome = "failed" if failed else "did not run"
            return f"the step {_quoted(step)} {outcome} on {node}: {_run_reason(run_reason, plain)}"
        case execution.StepCutShort(step, run_reason):
            return f"the step {_quoted(step)} was cut short: {_run_reason(run_reason, plain)}"
        case execution.DependencyNotUsed(fault, step, proxies, requests):
            return f"{_dependency_not_used(requests, proxies)}, so {fault} of the step {_quoted(step)} proved nothing"
        case execution.DependencyUseNotShown(fault, step, proxies, requests):
            doubt = f"{fault} of the step {_quoted(step)} may have affected only background calls"
            return f"{_names(requests)} showed no sign of using {_names(proxies)}, so {doubt}"
        case execution.OnlyOtherCallsMatched(fault, step, proxies, requests):
            other_calls = f"only background calls to {_names(proxies)}, and no call of {_names(requests)}"
            return f"{fault} of the step {_quoted(step)} affected {other_calls}"
        case execution.FaultFellShort(fault, step, node, shortfall, sources, pods):
            detail = f": {sources}" if sources else ""
            place = _pods(pods) if pods else node
            return f"{fault} of the step {_quoted(step)} {_shortfall(shortfall)} on {place}{detail}"
        case execution.NoOpenConnection(fault, step):
            return f"{fault} of the step {_quoted(step)} does not apply, because no connection was open at its start"
        case execution.ErrorsDoNotApply(fault, step, habit) | execution.FaultMissedService(fault, step, habit):
            behavior = {
                "encrypts": "encrypts its calls",
                "onlyListens": "only listens to the dependency",
                "onlyReads": "wrote nothing on its old connections meanwhile",
                "looksUpNothing": "itself sent no query to a name server meanwhile",
                "hasNoConnection": "had no connection open at its start",
                "requiresTls": "accepts no unencrypted connection, so its handling of errors is untested",
                "needsNoLink": "did not call the dependency, even when its other connections were closed",
            }[habit]
            result = "does not apply" if habit in ("onlyListens", "requiresTls", "needsNoLink") else "affected nothing"
            return f"{fault} of the step {_quoted(step)} {result}, because the service {behavior}"
        case execution.InstanceMayBeNeeded(dependency, step):
            return (
                f"the service did not go on without one instance of {dependency} in the step {_quoted(step)}: "
                "if another could have replaced it, that is a defect, and otherwise skip this event"
            )
        case execution.DependencyStayedDown(dependency, step):
            return (
                f"{dependency} was not back when the step {_quoted(step)} ended, so the service's recovery was not "
                "judged: check that it runs, and give the step more time if it starts slowly"
            )
        case execution.RestartFailed(dependency, step, exit_code):
            return (
                f"the command that restarts {dependency} in the step {_quoted(step)} ended with exit code {exit_code}: "
                "try it by hand"
            )
        case execution.FaultAffectedNothing(fault, step, run_reason):
            cause = f": {_run_reason(run_reason, plain)}" if run_reason else ""
            return f"{fault} of the step {_quoted(step)} affected nothing{cause}"
        case _:
            assert_never(reason)


def _shortfall(shortfall: execution.AmountNotReached | execution.TargetPartlyMissed) -> str:
    if isinstance(shortfall, execution.TargetPartlyMissed):
        return describe_misses(shortfall.misses)
    return f"reached {_percent(shortfall.share)} of the requested {_RESOURCES[shortfall.resource]}"


def _dependency_not_used(requests: NameSample, proxies: NameSample) -> str:
    verb = "does" if requests.total == 1 else "do"
    return f"{_names(requests)} {verb} not use {_names(proxies)}"


def _early_end(reason: execution.EarlyEnd) -> str:
    match reason:
        case execution.DeadlinePassed(deadline_seconds):
            return f"the task did not end within {deadline_seconds:g} s"
        case execution.HealthNeverEstablished(obstacle):
            return f"the task did not start because the service is not yet known to be healthy ({describe(obstacle)})"
        case execution.NeverApproved():
            return "it was not approved"
        case execution.RunUnfinished(run, status, run_reason):
            return f"{run} was {status} ({run_reason})" if run_reason else f"{run} was {status}"
        case execution.CancelRequested(message):
            return message or "cancelled"
        case execution.HaltRequested(message):
            return f"halted: {message}" if message else "halted"
        case execution.SubmitterTokenRevoked(submitter):
            return f"the token of {submitter}, who submitted the task, was revoked"
        case execution.ReplacedBySchedule():
            return "replaced"
        case execution.RestoredFromBackup():
            return "halted: the cluster was restored from a backup"
        case _:
            assert_never(reason)


def _breaking_point(reason: execution.BreakingPoint) -> str:
    """Describe the values of a fault parameter that the service survived, and the value that broke it."""
    survives = "" if reason.survives is None else f"survives {reason.parameter} up to {reason.survives:g}"
    if reason.unclear is not None:
        return f"{survives or 'nothing is known'}; at {reason.unclear:g} the result is unclear"
    if reason.breaks is None:
        return survives or "was not tried"
    if reason.survives is None:
        return f"already breaks at {reason.parameter} {reason.breaks:g}"
    return f"survives {reason.parameter} {reason.survives:g}, breaks at {reason.breaks:g}"


def _run_reason(run_reason: str, plain: bool) -> str:
    """Describe why a run ended. `run_reason` is a keyword such as `nodeFailed`, or an error message."""
    if not run_reason:
        return "unknown reason"
    return explain_run_reason(run_reason) if plain else run_reason


# ---- Names and numbers


def _quoted(name: str) -> str:
    """Quote a name, and replace its control characters.

    `repr` is not used, because its result can differ between versions of Python.
    """
    return f"'{name.translate(_CONTROL_CHARACTERS)}'"


def _names(names: NameSample) -> str:
    text = ", ".join(names.first)
    omitted = names.total - len(names.first)
    return f"{text} and {omitted} more" if omitted > 0 else text


def _pods(pods: NameSample) -> str:
    return f"the pod {_names(pods)}" if pods.total == 1 else f"the pods {_names(pods)}"


def _count(count: int, noun: str) -> str:
    """Format a count with its noun, such as "1 node" or "3 nodes"."""
    return f"1 {noun}" if count == 1 else f"{_grouped(count)} {noun}s"


def _grouped(count: float) -> str:
    """Format a whole number with a space as the thousands separator."""
    return f"{count:,.0f}".replace(",", " ")


def _number(value: float) -> str:
    """Format a number with two significant digits, or without decimals if it rounds to 10 or more."""
    return f"{value:.0f}" if value >= 9.95 else f"{value:.2g}"


def _percent(share: float) -> str:
    return f"{_number(100 * share)} %"


def _seconds(milliseconds: float) -> str:
    return f"{_number(milliseconds / 1000)} s"
