"""The background check: subscriptions and periodic calls must come back after a fault.

A dependency of the idle service is briefly down, or answers with errors. It is a weakness if a stable value in a
response then stays different. So is a subscription or a periodic call that stays away until a restart, after this or
any other trial. A worker that keeps doing jobs must likewise have its subscriptions again.

Not a finding: a backoff, a ping that ends with its connection, work that a restart does not bring back either, such as
a migration, and a changed number, which may count errors.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.proxy.spec.trials import TrialFault
from raftchaos.scan.checks.framework.check import Check, JobCheck, Judgment, Plan, Weakness
from raftchaos.scan.checks.framework.lasting_change import describe_lasting_change, judge_deviations
from raftchaos.scan.history.aftermath import CallOrigin
from raftchaos.scan.history.jobs import WorkerFault, WorkerTrialResult
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.model.trials import ProcedureName
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.background import BackgroundCall
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.workers import describe_trials, queue_label

_CALL_OF_REQUEST: Final = NotApplicable("call_of_request", "the check tests the calls between requests")
TOO_RARE: Final = NotTested(
    "too_rare",
    "the service repeats the call too rarely for a fault to meet it. That is normal for a job queue's own calls. To "
    "test a poller of yours, shorten its interval, or raise `--timeout` above it",
    GapKind.UNTESTED,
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
        return judge_deviations(history, knowledge.settings, "subscription")
    if deviations.lacks(CallOrigin.PERIODIC) or (is_own_trial and not deviations.missing_calls and deviations):
        return judge_deviations(history, knowledge.settings, "poller")
    return None


def describe(finding: Finding, dependency: Dependency) -> Description:
    title = f"A failed background call to {dependency.name} does lasting damage"
    fix = "Catch errors inside the background loop, keep the last good result, and try again in the next round."
    if finding.cause == "subscription":
        title = f"A subscription at {dependency.name} is not renewed"
        fix = "When the subscriber's connection ends, connect and subscribe again, with a pause, until it works."
    return Description(title=title, text=describe_lasting_change(finding), fix=fix)


CHECK = Check(
    name="background",
    summary="After a fault, subscriptions, background calls and responses are as before.",
    plan=lambda profile, call, knowledge: [_CALL_OF_REQUEST],
    plan_background=plan_background,
    judge=judge,
    describe=describe,
    needs_exploration=False,
    judges_aftermath=True,
    explains_restarts=True,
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
