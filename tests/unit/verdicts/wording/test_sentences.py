"""Tests of the wording of every reason. Other tests assert codes and facts."""

from typing import get_args

import pytest

from raftchaos.common.records.record import pack, unpack
from raftchaos.common.schema.reason import Abridged, NameSample
from raftchaos.experiments.reasons import assertions, execution, observations, redirect, service, steady_state
from raftchaos.experiments.reasons.explanation import AnyReason, Explanation
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.probes.results.pod_incidents import IncidentKind, PodIncident
from raftchaos.proxy.results.coverage import Miss, MissCause
from raftchaos.verdicts.wording.sentences import describe, describe_explanation
from tests.support.probe_results import STATUS_503

FAILURE = describe_failure(STATUS_503)
WRONG_ANSWERS = observations.FailedChecks("shop", 20, 7, STATUS_503)
NO_ANSWER = observations.NoResponseInTime("shop")
NO_ANSWER_TEXT = "'shop' got no response in time"
DB = NameSample.from_names(["db"])
NODES = NameSample.from_names(["n1", "n2", "n3"])
LATENCY_EXPOSURE = steady_state.ProxyFaultExposure("latency", DB, 10_000)
SHORTAGE = observations.TooFewBaselineRequests("db", 0, 3, 20, 5)
SHORTAGE_TEXT = "no requests reached db in 3 s, expected at least 20 in 5 s"
UNVERIFIED_WRITES_TEXT = "could not verify the writes of 'orders'"

EXAMPLES: list[tuple[AnyReason, str]] = [
    (observations.TooManyErrors(WRONG_ANSWERS, 0.05), f"7 of 20 checks of 'shop' failed ({FAILURE}), the limit is 5 %"),
    (
        observations.TooManyErrors(observations.FailedRequests("shop", 5600, 55), 0.01, too_close_to_tell=True),
        "55 of 5 600 requests of 'shop' failed, the limit is 1 %, too close to tell",
    ),
    (
        observations.TooManyErrors(observations.SlowRequests("shop", 5600, 800, 400), 0.05),
        "800 of 5 600 requests of 'shop' took longer than 400 ms, the limit is 5 %",
    ),
    (
        observations.TooManyErrors(observations.LowThroughput("shop", 48, 80), 0.1),
        "48 requests of 'shop' succeeded per second, expected more than 80",
    ),
    (
        observations.OutageTooLong(WRONG_ANSWERS, 7000),
        f"'shop' was failing for 7 s: 7 of 20 checks failed ({FAILURE})",
    ),
    (
        observations.NoResponseBaseline("editors", 0, STATUS_503),
        "the load 'editors' has no baseline, because none of its requests succeeded (got status 503, expected 2xx)",
    ),
    (
        observations.OutageTooLong(observations.FailedRequests("shop", 0, 0), 12_400),
        "'shop' was failing for 12 s: the requests got no response",
    ),
    (
        observations.OutageMaybeTooLong("shop", 0, 3000, 1000),
        "'shop' was failing for 0 s to 3 s, the limit is 1 s",
    ),
    (NO_ANSWER, NO_ANSWER_TEXT),
    (
        steady_state.NotRecoveredUnderFault("failover", 130, NO_ANSWER),
        f"the service had not recovered after 130 s of the step 'failover': {NO_ANSWER_TEXT}",
    ),
    (
        service.ServiceFinding(
            "shop", service.ServiceResult.NOT_RECOVERED, service.ServiceCause.EXITED, subject="node", exit_status=1
        ),
        "the process node exited with status 1, and stayed dead",
    ),
    (
        service.WatcherFinding(
            "caller", service.ServiceResult.UNKNOWN, service.ServiceCause.NOT_RUNNING, service="web"
        ),
        "at the caller web, the service has no process",
    ),
    (
        service.PodFinding(
            "shop",
            service.ServiceResult.NOT_RECOVERED,
            service.ServiceCause.EXITED,
            incident=PodIncident(IncidentKind.EVICTED, "web-0"),
        ),
        "the kubelet evicted the pod web-0, and the service stayed down",
    ),
    (
        execution.InstanceMayBeNeeded("redis", "down"),
        "the service did not go on without one instance of redis in the step 'down': if another could have replaced "
        "it, that is a defect, and otherwise skip this event",
    ),
    (
        observations.WindowOutOfRange(WRONG_ANSWERS, 60_000),
        f"'shop' was out of range over its window of 60 s ({FAILURE})",
    ),
    (
        observations.OutOfRangeNearFault("shop", STATUS_503, began_earlier=True, interval_ms=15_000),
        f"'shop' was out of range ({FAILURE}), but the cause may lie before the faults",
    ),
    (
        observations.OutOfRangeNearFault("shop", None, began_earlier=False, interval_ms=60_000),
        "'shop' was out of range in the first sample after the faults, which also covers later requests; make the "
        "step at least 60 s longer",
    ),
    (
        observations.MetricsTooSparse("shop", 15_000, 15_000, 5),
        "'shop' has a sample only every 15 s, and can miss an outage of 15 s, the limit is 5 s; query the rate of a "
        "counter over several samples, or set maxOutageSeconds to 15",
    ),
    (
        observations.WindowTooLong("shop", 300_000, 20_000, 30_000),
        "'shop' has a window of 300 s, in which even an outage of 20 s may not show; use a shorter range in the "
        "query, or faults that last at least 30 s",
    ),
    (
        observations.MetricsIncomplete("shop", "counterReset"),
        "'shop' may have missed failures, because a target restarted; query the metrics of its clients or its load "
        "balancer",
    ),
    (
        observations.MetricsBehind("shop", 15_000, 60_000, STATUS_503),
        f"'shop' is out of range ({FAILURE}) and needs newer samples: it has one every 15 s, and a window of 60 s",
    ),
    (
        observations.AlertFiredAfterFault("shop", STATUS_503),
        f"'shop' failed just after the faults ({FAILURE}); alerts lag, so make the step longer to see whether the "
        "faults are the cause",
    ),
    (
        observations.AlertMayStillFire("shop"),
        "an alert of 'shop' may still fire: after the faults, it stayed pending or could not be checked; see its state "
        "in Prometheus",
    ),
    (
        observations.MetricsNotUpdated("shop", 56, 15_000),
        "a series of 'shop' has had no new sample for 56 s, expected one every 15 s",
    ),
    (assertions.SuccessRateUnknown("shop", NO_ANSWER), f"the success rate is unknown: {NO_ANSWER_TEXT}"),
    (
        observations.NoSuccessfulCheck(observations.FailedChecks("shop", 4, 4)),
        "4 of 4 checks of 'shop' failed; a longer step would show whether the failures last",
    ),
    (observations.SeenTooBriefly("shop", 2400, 20_000), "'shop' was observed healthy for only 2.4 s of 20 s"),
    (
        observations.OutageTooLong(observations.FailedRequests("shop", 60, 50, "4xx"), 12_400),
        "'shop' was failing for 12 s: 50 of 60 requests failed (with a 4xx status that they did not get before)",
    ),
    (
        observations.StatusesMayHaveChanged("shop", 100, 12, "3xx"),
        "12 more of 100 requests of 'shop' got a 3xx status than before the faults; more traffic would show whether "
        "the faults are the cause",
    ),
    (observations.ResultsMissing("shop", 5000), "the results of 'shop' are missing for 5 s"),
    (
        observations.ResultsMissing("shop", 5000, WRONG_ANSWERS),
        f"7 of 20 checks of 'shop' failed ({FAILURE}), and results are missing for 5 s",
    ),
    (observations.TooFewSuccessfulChecks("shop", 2), "'shop' has passed only 2 checks in a row so far"),
    (observations.NotProbedYet("sh\nop"), "'sh?op' has not run yet"),
    (observations.RequestsHanging("shop", 4), "no request to 'shop' got a response for 4 s"),
    (observations.LatestRequestsFailed("shop"), "the latest requests to 'shop' failed"),
    (observations.NoNodeCanProbe("shop"), "'shop': no active node can run this probe"),
    (observations.ProbeCouldNotRun("shop", "n2", 3, STATUS_503), f"'shop' on n2: {FAILURE}, 3 times in a row"),
    (observations.ProbeNotReported("shop", "n2", 9.2), "'shop': n2 has not reported a result for 9 s"),
    (
        observations.NoTrafficToObserve("shop", 60, from_load=False),
        "'shop': no request came through the proxies for 60 s",
    ),
    (SHORTAGE, SHORTAGE_TEXT),
    (observations.NoWriteConfirmed("orders"), "no write of 'orders' has been confirmed yet"),
    (
        observations.NoWriteConfirmed("orders", "n1", STATUS_503),
        f"no write of 'orders' has been confirmed on n1: {FAILURE}",
    ),
    (
        steady_state.NodeAbsent("n2", "peerRestarted", 13_000),
        "the peer on n2 was stopped or restarted 13 s after the fault began",
    ),
    (
        steady_state.MachineOverloaded("n1", 4.5, 30),
        "the cause may be that the machine of n1 was overloaded (programs took about 4.5 times as long as usual, and "
        "timers were 30 ms late); try again when it is idle",
    ),
    (
        steady_state.SlowBeforeFaults("web", 20, 3),
        "3 of 20 requests of 'web' were already too slow before the first fault",
    ),
    (
        steady_state.FailingBeforeFaults("web", 20, 9),
        "9 of 20 requests of 'web' had already failed before the first fault",
    ),
    (steady_state.NodeUnhealthy("n1", "its event loop is late", None), "n1 was not healthy (its event loop is late)"),
    (
        steady_state.KubeletProbesHit(24_400, 2),
        "pods were not ready for 24 s, and containers restarted 2 times: the fault also hit the kubelet's probes, "
        "because the proxy cannot recognize probes that use TLS",
    ),
    (
        steady_state.OtherTasksActive(NameSample.from_names(["other"])),
        "faults of 'other' were active at that time or just before",
    ),
    (
        steady_state.OtherTasksActive(NameSample((), 2)),
        "faults of 2 experiments outside this namespace were active at that time or just before",
    ),
    (
        steady_state.DuringFaults(
            (LATENCY_EXPOSURE, steady_state.NodeFaultExposure(NameSample.from_names(["process_kill"]), NODES, None)),
            NO_ANSWER,
        ),
        f"while db was slowed for 10 s and under process_kill on n1, n2 and 1 more, {NO_ANSWER_TEXT}",
    ),
    (
        steady_state.DuringFaults(
            (steady_state.ProxyFaultExposure("reset_peer", DB, 5000),),
            NO_ANSWER,
            steady_state.PulseWindow.BETWEEN_PULSES,
        ),
        f"while the connections of db were reset for 5 s, and between the pulses, {NO_ANSWER_TEXT}",
    ),
    (
        steady_state.NoProbeRanDuringFaults(
            steady_state.PodFaultExposure(NameSample(("pod_kill",), 1), NameSample(("shop/a", "shop/b"), 3), None)
        ),
        "under pod_kill on the pods shop/a, shop/b and 1 more, no probe ran",
    ),
    (
        steady_state.TargetLost("slow", "n1", "the pod shop/web was deleted", 2500, 30_000),
        "the step 'slow' lost a target on n1 after 2.5 s of 30 s: the pod shop/web was deleted",
    ),
    (steady_state.StepNeverActive("one", ""), "the step 'one' did not run: unknown reason"),
    (steady_state.FaultsStillActive(), "the task's faults are active"),
    (
        steady_state.FaultsSurvived(LATENCY_EXPOSURE, "shop", False, 19, 0, 0, 5),
        "while db was slowed for 10 s, none of 19 checks of 'shop' failed",
    ),
    (
        steady_state.FaultsSurvived(steady_state.MultiStepExposure(2, 90_000), "shop", True, 1060, 1, 2500, 5),
        "under 2 faults for 90 s, 1 of 1 060 requests of 'shop' failed; the longest outage lasted 2.5 s, "
        "within the limit of 5 s",
    ),
    (
        steady_state.NoProbeRanDuringFaults(steady_state.MultiStepExposure(2, 60_000)),
        "under 2 faults for 60 s, no probe ran",
    ),
    (
        steady_state.NotCheckedDuringFaults(
            steady_state.ProxyFaultExposure("latency", NameSample.from_names(["a", "b"]), 1000)
        ),
        "while a, b were slowed for 1 s, the service was not required to work",
    ),
    (
        steady_state.NotRecovered(60, NO_ANSWER),
        f"the service had not recovered 60 s after the last fault: {NO_ANSWER_TEXT}",
    ),
    (steady_state.RecoveryUnknown(60, NO_ANSWER), f"60 s after the last fault: {NO_ANSWER_TEXT}"),
    (steady_state.RecoveredLate(12_340, 10), "the service recovered only 12.3 s after the last fault, expected 10 s"),
    (
        steady_state.FirstSeenHealthyLate(12_340, 10),
        "the service was first seen healthy only 12.3 s after the last fault, expected 10 s",
    ),
    (
        steady_state.AfterOneShotFault("kill", NO_ANSWER, overlaps_later_step=True),
        f"after the step 'kill', {NO_ANSWER_TEXT}; the cause may also be a step that ended later",
    ),
    (
        steady_state.TargetNotBack("kill", NO_ANSWER),
        f"the step 'kill' ended before its target had recovered; until the last error, {NO_ANSWER_TEXT}; "
        "give the step a longer durationSeconds",
    ),
    (
        steady_state.PeriodicOutage("shop", 30_000),
        "'shop' sees an outage about every 30 s, even without faults; to see whether the outages began with "
        "the faults, "
        "give the first step a longer delayBeforeSeconds",
    ),
    (
        steady_state.ErrorsOutsideFaults("shop", 60, 20, 3500),
        "from the first fault to the end, 'shop' failed 20 of 60 times, and its longest outage lasted 3.5 s",
    ),
    (steady_state.ClientsUnanswered(9, 10), "in 9 of 10 s no request got a response"),
    (steady_state.ClientsAllFailed(58, 60), "in 58 of 60 s every request failed"),
    (steady_state.ClientRequestCount(0, 0), "no requests came through a proxy, and others cannot be seen"),
    (steady_state.ClientRequestCount(1, 0), "the only request succeeded"),
    (steady_state.ClientRequestCount(1200, 0), "none of 1 200 requests failed"),
    (
        steady_state.Confounded(
            steady_state.ClientRequestCount(1200, 600), steady_state.NodeAbsent("n2", "nodeDrained", None)
        ),
        "50 % of 1 200 requests failed; n2 was drained",
    ),
    (Abridged("stepFailed", ("shop",)), "a reason about 'shop' was too large to store (its code is stepFailed)"),
    (
        assertions.SuccessRate("shop", 60, 0.5, 0.9),
        "'shop' passed 50 % of 60 checks during the faults, expected at least 90 %",
    ),
    (assertions.NoResultsDuringFaults("shop"), "'shop' has no results from the time of the faults"),
    (assertions.ProbeRecovered("shop", 2.5, 5), "'shop' recovered 2.5 s after the last fault, expected within 5 s"),
    (
        assertions.ProbeHealthyAtOnce("shop", 5),
        "'shop' was healthy at its first check after the last fault, expected within 5 s",
    ),
    (assertions.ProbeStillFailing("shop", 5), "'shop' has not recovered since the last fault, expected within 5 s"),
    (assertions.RecoveryTimeUnknown("shop"), "it is unknown when 'shop' recovered after the last fault"),
    (assertions.FaultDetected("pager", 3, 10), "'pager' detected the first fault after 3.0 s, expected within 10 s"),
    (
        assertions.FaultDetected("pager", 15, 10),
        "'pager' detected the first fault only after 15.0 s, expected within 10 s",
    ),
    (assertions.FaultNotDetected("pager", 10), "'pager' did not detect the faults, expected within 10 s"),
    (assertions.AlarmBeforeFaults("pager"), "'pager' was already failing before the first fault"),
    (assertions.DetectorCouldNotRun("pager"), "'pager' could not run while faults were active"),
    (
        assertions.FaultsTooShortToDetect("pager", 4),
        "'pager' did not detect the faults, but they were active for only 4 s",
    ),
    (assertions.NoBaselineRate(SHORTAGE), f"{SHORTAGE_TEXT} before the first fault"),
    (
        assertions.NoRateDuringFaults("db"),
        "no traffic data for db during the faults: the proxy was removed, or refused connections",
    ),
    (assertions.RequestsNotCountable("db"), "db does not relay HTTP, so its requests cannot be counted"),
    (
        assertions.RetryAmplification("db", 3, 20, 60, 2),
        "3 times as many requests reached db while faults were active as before (60 per second, 20 before), "
        "expected less than 2 times",
    ),
    (
        assertions.BaselineRateTooLow("db", 0.5),
        "only 0.5 requests per second reached db before the first fault: too few to detect an open circuit breaker",
    ),
    (
        assertions.RequestsStopped("db", 14, 10),
        "requests to db stopped only 14 s after the first fault, expected within 10 s",
    ),
    (
        assertions.RequestsContinued("db", 20, 10),
        "requests to db did not stop (20 per second) while faults were active, expected within 10 s",
    ),
    (
        assertions.FaultsTooShortForBreaker("db", 20, 8),
        "requests to db did not stop (20 per second), but faults were active for only 8 s",
    ),
    (assertions.UnexplainedAnomalies(0, 0), "no anomaly that no fault explains"),
    (
        assertions.UnexplainedAnomalies(2, 0, STATUS_503, "n1"),
        f"2 anomalies that no fault explains: {FAILURE} on n1; expected at most 0",
    ),
    (assertions.AnomaliesNotReported("n3"), "n3 has not reported its anomalies"),
    (
        assertions.WritesVerified("orders", 100, 0, 0, complete=True),
        "all 100 confirmed writes of 'orders' were read back",
    ),
    (
        assertions.WritesVerified("orders", 100, 3, 1, True, assertions.DefectiveWrites(4, ((7, 9),), 2300, 3200)),
        "of 100 confirmed writes of 'orders', 4 lost (#7-9, … at +2.3 to +3.2 s); of 3 that failed, 1 stored anyway",
    ),
    (
        assertions.AuditNotFinished("orders", "n1"),
        f"{UNVERIFIED_WRITES_TEXT}: the task ended before n1 read them back, or its record of them was lost",
    ),
    (assertions.AuditReadFailed("orders", "n1", STATUS_503), f"{UNVERIFIED_WRITES_TEXT}: {FAILURE} (n1)"),
    (
        assertions.AuditStateLost("orders"),
        f"{UNVERIFIED_WRITES_TEXT}: a node that sent them was lost, along with its record of them",
    ),
    (
        assertions.JobsNotDone("orders", 7),
        f"{UNVERIFIED_WRITES_TEXT}: 7 of these jobs are not done, and may still be waiting in a queue",
    ),
    (assertions.JobsFinishAgain("orders"), "the jobs of 'orders' are being finished again"),
    (
        observations.JobsNotFinishing("orders", 63, 90),
        "no job was finished in 90 s, while 63 were waiting, including any from before the test",
    ),
    (
        observations.JobsNeverSeen("orders", 45, 45, 404),
        (
            "'orders' has not read back any of 45 accepted jobs in 45 s: the audit's read URL answers 404, so either "
            "it is wrong or no job gets done"
        ),
    ),
    (
        observations.JobsNeverSeen("orders", 45, 45, 200),
        (
            "'orders' has not read back any of 45 accepted jobs in 45 s: the audit's read URL answers 200 without the "
            "job's name; the response must contain the name once the job is done"
        ),
    ),
    (observations.TooFewJobsFinished("orders"), "too few jobs of 'orders' have finished since the fault"),
    (observations.JobsRefused("orders"), "the jobs of 'orders' are no longer accepted"),
    (execution.StepFailed("one", "", "notRun", "skipped"), "the step 'one' not run: skipped"),
    (
        execution.StepFailed("one", "n2", "lost", "nodeFailed", may_have_happened=True),
        "the step 'one' was lost on n2: nodeFailed (it may have happened, and is not repeated)",
    ),
    (
        execution.FaultNotReverted("t/1/0/n1/1", "n1", "stuck"),
        "the fault of t/1/0/n1/1 on n1 could not be reverted: stuck",
    ),
    (execution.ConditionNotEvaluated("then", "no value"), "it is unknown whether the step 'then' should run: no value"),
    (
        execution.EvaluationFailed(),
        "a bug in raftchaos stopped the evaluation; please report it with the leader's log",
    ),
    (execution.StartHookFailed("warm", STATUS_503), f"'warm' failed, so no fault was injected: {FAILURE}"),
    (execution.EndHookFailed("mark", STATUS_503), f"the end hook 'mark' failed: {FAILURE}"),
    (execution.NoNodeMatched(), "no node matched"),
    (execution.NoConditionHeld(), "no step ran, because no condition was met"),
    (
        execution.StepIncomplete("one", "n1", False, "nodeDrained"),
        "the step 'one' did not run on n1: nodeDrained",
    ),
    (
        execution.DependencyStayedDown("redis", "one"),
        "redis was not back when the step 'one' ended, so the service's recovery was not judged: check that it runs, "
        "and give the step more time if it starts slowly",
    ),
    (
        execution.RestartFailed("redis", "one", 3),
        "the command that restarts redis in the step 'one' ended with exit code 3: try it by hand",
    ),
    (execution.StepCutShort("one", "paused"), "the step 'one' was cut short: paused"),
    (
        execution.FaultFellShort("disk_fill", "one", "n1", execution.AmountNotReached("diskSpace", 0.004)),
        "disk_fill of the step 'one' reached 0.4 % of the requested disk space on n1",
    ),
    (
        execution.FaultFellShort(
            "redis_error", "one", "n1", execution.TargetPartlyMissed((Miss(MissCause.COMPRESSION, 2),))
        ),
        "redis_error of the step 'one' could not affect 2 connections with compression (turn it off in the client) "
        "on n1",
    ),
    (
        execution.FaultFellShort(
            "node_drain",
            "one",
            "n1",
            execution.TargetPartlyMissed((Miss(MissCause.DISRUPTION_BUDGET, 1),)),
            "blocked by the disruption budget shop/web",
        ),
        "node_drain of the step 'one' could not affect 1 pod that a disruption budget kept in place on n1: "
        "blocked by the disruption budget shop/web",
    ),
    (
        execution.NoOpenConnection("dead_connections", "one"),
        "dead_connections of the step 'one' does not apply, because no connection was open at its start",
    ),
    (
        execution.ErrorsDoNotApply("redis_error", "one", "encrypts"),
        "redis_error of the step 'one' affected nothing, because the service encrypts its calls",
    ),
    (
        execution.ErrorsDoNotApply("redis_error", "one", "onlyListens"),
        "redis_error of the step 'one' does not apply, because the service only listens to the dependency",
    ),
    (
        execution.FaultMissedService("dns_failure", "one", "looksUpNothing"),
        "dns_failure of the step 'one' affected nothing, because the service itself sent no query to a name server "
        "meanwhile",
    ),
    (execution.FaultAffectedNothing("latency", "one", "idle"), "latency of the step 'one' affected nothing: idle"),
    (
        execution.DependencyNotUsed("latency", "one", DB, NameSample(("GET /",), 1)),
        "GET / does not use db, so latency of the step 'one' proved nothing",
    ),
    (
        execution.DependencyUseNotShown("reset_peer", "one", DB, NameSample(("GET /",), 1)),
        "GET / showed no sign of using db, so reset_peer of the step 'one' may have affected only background calls",
    ),
    (
        execution.OnlyOtherCallsMatched("redis_error", "one", DB, NameSample(("GET /",), 1)),
        "redis_error of the step 'one' affected only background calls to db, and no call of GET /",
    ),
    (execution.DependencyUsedBySome(DB, NameSample(("GET /", "'cart'"), 2)), "GET /, 'cart' do not use db"),
    (
        execution.DependencyUseUnknown(DB, NameSample(("GET /",), 1)),
        "it could not be measured whether db is used by GET /",
    ),
    (execution.DeadlinePassed(60), "the task did not end within 60 s"),
    (
        execution.HealthNeverEstablished(NO_ANSWER),
        f"the task did not start because the service is not yet known to be healthy ({NO_ANSWER_TEXT})",
    ),
    (execution.NeverApproved(), "it was not approved"),
    (execution.RunUnfinished("t/1/0/n1/1", "planned", "limit"), "t/1/0/n1/1 was planned (limit)"),
    (execution.CancelRequested(), "cancelled"),
    (execution.CancelRequested("enough"), "enough"),
    (execution.HaltRequested("smoke"), "halted: smoke"),
    (execution.SubmitterTokenRevoked("ci"), "the token of ci, who submitted the task, was revoked"),
    (execution.ReplacedBySchedule(), "replaced"),
    (execution.RestoredFromBackup(), "halted: the cluster was restored from a backup"),
    (redirect.RedirectFailed("n1", True, "leaseEnded"), "the interception on n1 ended before the verdict: leaseEnded"),
    (
        redirect.NotRecoveredFromRedirect(False, 60.0),
        "the service did not recover within 60 s after the start of the interception closed its connections; "
        "make its client replace connections that are closed",
    ),
    (
        redirect.RedirectRecoveryUnknown(True),
        "it is unknown whether the service recovers from the end of the interception",
    ),
    (
        redirect.HealthyOnlyWithoutRedirect(),
        "the service failed while it was intercepted and recovered afterward, so no fault was injected; "
        "its client may require TLS, and network_delay and packet_reject need no interception",
    ),
    (
        redirect.RedirectErrorsIgnored(4, 1),
        "4 errors at the start of the interception and 1 error at the end of the interception did not count",
    ),
    (execution.RolloutPosition(2, 3, 2), "in stage 2 of 3 (2 nodes)"),
    (execution.ContinuedWithoutNodes(NODES), "the task continued without n1, n2 and 1 more (continueOnFailure)"),
    (execution.BreakingPoint("slow", "latencyMs", survives=60, breaks=70), "slow: survives latencyMs 60, breaks at 70"),
    (execution.BreakingPoint("slow", "latencyMs", survives=140), "slow: survives latencyMs up to 140"),
    (execution.BreakingPoint("slow", "latencyMs", breaks=50), "slow: already breaks at latencyMs 50"),
    (execution.BreakingPoint("slow", "latencyMs", unclear=50), "slow: nothing is known; at 50 the result is unclear"),
]


@pytest.mark.parametrize(("reason", "sentence"), EXAMPLES, ids=[reason.code for reason, _ in EXAMPLES])
def test_a_reason_has_its_sentence_and_survives_storage(reason: AnyReason, sentence: str) -> None:
    assert describe(reason) == sentence
    explanation = Explanation.of(None, reason)
    assert unpack(pack(explanation), Explanation) == explanation


def test_every_reason_has_an_example() -> None:
    assert {type(reason) for reason, _ in EXAMPLES} == set(get_args(AnyReason))


def test_an_explanation_has_a_form_with_keywords_and_a_plain_one() -> None:
    failure = execution.StepFailed("one", "n2", "lost", "peerRestarted")
    explanation = Explanation.of(ReasonCategory.STEP_FAILED, failure, None, execution.RolloutPosition(1, 2, 1))
    assert describe_explanation(explanation) == (
        "stepFailed: the step 'one' was lost on n2: peerRestarted; in stage 1 of 2 (1 node)"
    )
    assert describe_explanation(explanation, plain=True) == (
        "a step failed: the step 'one' was lost on n2: the node's peer was stopped or restarted; "
        "in stage 1 of 2 (1 node)"
    )


@pytest.mark.parametrize("category", ReasonCategory)
def test_every_category_can_be_put_in_plain_words(category: ReasonCategory) -> None:
    assert describe_explanation(Explanation.of(category, NO_ANSWER), plain=True).endswith(NO_ANSWER_TEXT)


def test_the_facts_of_nested_reasons_are_named_and_carry_their_codes() -> None:
    reason = steady_state.DuringFaults((LATENCY_EXPOSURE,), NO_ANSWER)
    exposure = {"code": "proxyFaultExposure", "fault": "latency", "proxies": {"first": ["db"], "total": 1}}
    assert reason.facts() == {
        "exposures": [exposure | {"durationMs": 10_000}],
        "observation": {"code": "noResponseInTime", "probe": "shop"},
        "window": None,
    }
    assert (reason.code, reason.probe_names()) == ("duringFaults", ("shop",))
