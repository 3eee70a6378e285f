"""The background check: subscriptions and periodic calls must come back after a fault, and jobs must survive it.

A dependency of the idle service is briefly down, or answers with errors. It is a weakness if a stable value in a
response then stays different. So is a subscription or a periodic call that stays away until a restart, after this or
any other trial. A worker that keeps doing jobs must likewise have its subscriptions again.

Not a finding: a backoff, a ping that ends with its connection, work that a restart does not bring back either, such as
a migration, and a changed number, which may count errors.

The part `background.long_outage` keeps a dependency down from a job's first call to it, for `--outage-duration` or
until the attempts stop. It is a weakness if the flow then fails and data has turned wrong, or if the job has vanished.
A job that gives up and leaves a record is none, whatever its words are. The case is not tested if another attempt is
still queued.
"""

import math
from dataclasses import replace
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework import later_damage
from raftchaos.scan.checks.framework.check import Check, JobCheck, Judgment, Plan, Weakness
from raftchaos.scan.checks.framework.lasting_change import describe_lasting_change, judge_deviations
from raftchaos.scan.checks.framework.later_damage import LaterDamage, describe_damage
from raftchaos.scan.history.deviations import CallOrigin
from raftchaos.scan.history.jobs import WorkerFault, WorkerTrialResult
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import JobCall, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.planning import after_response, faults
from raftchaos.scan.planning.background import BackgroundCall
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import paragraph, request_label
from raftchaos.scan.wording.workers import describe_trials, queue_label

_SUBSCRIPTION_CAUSE: Final = "subscription"
_CALL_OF_REQUEST: Final = NotApplicable("call_of_request", "the check tests the calls between requests")
_NO_JOB: Final = NotApplicable("no_job", "the check tests the calls that the response does not wait for")
TOO_RARE: Final = NotTested(
    "too_rare",
    "the service repeats the call too rarely for a fault to meet it",
    GapKind.UNTESTED,
    remedy="That is normal for a job queue's own calls",
    remark="To test a poller of yours, shorten its interval, or raise `--timeout` above it",
)


# ---- Services


def plan_background(call: BackgroundCall, knowledge: Knowledge) -> Plan:
    if call.period_seconds == math.inf:
        yield TOO_RARE
        return
    dependency = call.example.proxy
    trial = faults.idle_outage(knowledge.working_profiles[0], dependency)
    yield trial
    error = traits_of(call.example.protocol).error_reply
    if error is not None and call.period_seconds is not None:
        fault = TrialFault(error.type, dependency, error.type, {**error.parameters, "call": {"number": 1}})
        yield replace(trial, faults=(fault,))


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    deviations = history.recovery.deviations
    is_own_trial = history.trial.procedure is ProcedureName.IDLE and history.took_effect
    if is_own_trial and history.recovery.exit_code is not None:
        return Gap.SERVICE_EXITED
    if deviations.lacks(CallOrigin.SUBSCRIPTION):
        return judge_deviations(history, knowledge.settings, _SUBSCRIPTION_CAUSE)
    if deviations.lacks(CallOrigin.PERIODIC) or (is_own_trial and not deviations.missing_calls and deviations):
        return judge_deviations(history, knowledge.settings, "poller")
    return None


def describe(finding: Finding, dependency: Dependency) -> Description:
    title = f"A failed background call to {dependency.name} does lasting damage"
    fix = "Catch errors inside the background loop, keep the last good result, and try again in the next round."
    if finding.cause == _SUBSCRIPTION_CAUSE:
        title = f"A subscription at {dependency.name} is not renewed"
        fix = "When the subscriber's connection ends, connect and subscribe again, with a pause, until it works."
    return Description(title=title, text=describe_lasting_change(finding), fix=fix)


CHECK = Check(
    name=check_names.BACKGROUND,
    summary="After a fault, subscriptions, background calls and responses are as before.",
    plan=lambda profile, call, knowledge: [_CALL_OF_REQUEST],
    plan_background=plan_background,
    judge=judge,
    describe=describe,
    needs_exploration=False,
    judges_recovery=True,
    explains_restarts=True,
    compares_requests=True,
)


# ---- A long outage for a job


def plan_long_outage(profile: RequestProfile, job: JobCall | None, knowledge: Knowledge) -> Plan:
    return [_NO_JOB if job is None else after_response.long_outage(profile, job)]


def describe_long_outage(finding: Finding, dependency: Dependency) -> Description:
    evidence: LaterDamage = finding.evidence
    fault = (
        f"After {request_label(finding.site.request)} had succeeded, {dependency.name} was down for "
        f"{format_duration(round(evidence.fault_seconds))}, beginning at the job's {evidence.job_call}."
    )
    text = paragraph(fault, describe_damage(evidence))
    if evidence.has_vanished:
        return Description(
            title=f"An outage of {dependency.name} loses the job of {finding.cause}",
            text=text,
            fix="Keep the job until its work has succeeded: try it again with growing pauses, and store it as failed "
            "when you give up. If another attempt or a periodic task comes later, accept the finding.",
        )
    return Description(
        title=f"An outage of {dependency.name} damages data: {finding.cause}",
        text=text,
        fix="Tell a failed call from a response that says no, or that is empty, and change nothing after a failure. If "
        "the value is meant to record the outage, accept the finding.",
    )


LONG_OUTAGE_CHECK = Check(
    name=check_names.BACKGROUND_LONG_OUTAGE,
    summary="A job neither vanishes nor damages data if its dependency is down for long.",
    plan_after_response=plan_long_outage,
    judge=later_damage.judge,
    describe=describe_long_outage,
    needs_service=True,
    needs_exploration=False,
    compares_requests=True,
)


# ---- Workers


def judge_worker(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    if history.lost_subscriptions is None:
        return NotApplicable("no_subscription", "the worker had no subscription there, or did not go on by itself")
    if history.lost_subscriptions:
        return Weakness(harms.STAYS_DEGRADED, history, "worker_subscription")
    if history.trial.fault is WorkerFault.HALF_OPEN:
        return NotTested(
            "freed_by_revert",
            "ending this fault resets the connections, which wakes a silent subscriber",
            GapKind.OUT_OF_SCOPE,
        )
    return None


def describe_worker(finding: Finding, dependency: Dependency) -> Description:
    return describe_trials(
        finding,
        "The worker does not subscribe again",
        lambda result: f"the worker did jobs, but did not repeat {format_names(result.lost_subscriptions or ())}",
        f"A subscription ends with its connection. After an error from {queue_label(dependency)}, reconnect and "
        "subscribe again.",
    )


WORKER_CHECK = JobCheck(
    name=CHECK.name,
    summary="A worker that keeps working after a fault has its subscriptions again.",
    judge=judge_worker,
    describe=describe_worker,
)
