"""The background check: subscriptions and periodic calls must come back after a fault.

A dependency of the idle service is briefly down, or answers with errors. It is a weakness if a subscription or a
periodic call then stays away, or if a stable value in a response stays different. A worker that keeps doing jobs
must likewise have its subscriptions again.

Not a finding: a backoff, a ping that ends with its connection, work that a restart does not bring back either, such as
a migration, and a changed number, which may count errors.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import Count, Finite, Text, Texts
from raftchaos.common.text import format_names
from raftchaos.experiments.report.text import count_of, format_duration
from raftchaos.proxy.spec.trials import TrialFault
from raftchaos.scan.checks.framework.check import SERVICE_EXITED, Check, Evidence, JobCheck, Judgment, Plan, Weakness
from raftchaos.scan.history.jobs import WorkerFault, WorkerTrialResult
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.model.trials import Procedure, Stage
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.background import BackgroundCall
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label, without_backticks
from raftchaos.scan.wording.workers import describe_trials, queue_label

_NAME: Final = "background"
_CALL_OF_REQUEST: Final = NotApplicable("call_of_request", "the check tests the calls between requests")
TOO_RARE: Final = NotTested(
    "too_rare", "the service repeats the call too rarely. Shorten its interval, or raise `--timeout` above it"
)


class LastingChange(Evidence, frozen=True, tag="lasting_change"):
    """The differences that remained after a fault of the idle service."""

    waited_seconds: Finite
    was_outage: bool
    """Whether the connections were reset. Otherwise the calls got an error reply."""
    lost_subscriptions: Texts
    stopped_calls: Texts
    changed_request: Text = ""
    outcome: Outcome | None = None
    changed_values: Count = 0


# ---- Services


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    yield _CALL_OF_REQUEST


def plan_background(call: BackgroundCall, knowledge: Knowledge) -> Plan:
    if call.period_seconds == math.inf:
        yield TOO_RARE
        return
    dependency = call.example.proxy
    outage = faults.outage(knowledge.working_profiles[0], [dependency])
    trial = replace(outage, stage=Stage.SLOW, procedure=Procedure.IDLE, only_for=_NAME)
    yield trial
    error = traits_of(call.example.protocol).error_reply
    if error is not None and call.period_seconds is not None:
        fault = TrialFault(error.type, dependency, error.type, {**error.parameters, "call": {"number": 1}})
        yield replace(trial, faults=(fault,))


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    aftermath = history.idle_aftermath
    if aftermath is None or not history.took_effect:
        return None
    if history.recovery.exit_code is not None:
        return SERVICE_EXITED
    if aftermath.is_as_before:
        return None
    change = next(iter(aftermath.changed_responses), None)
    evidence = LastingChange(
        waited_seconds=history.seconds,
        was_outage=history.trial.has_fault("reset_peer"),
        lost_subscriptions=aftermath.lost_subscriptions,
        stopped_calls=aftermath.stopped_calls,
        changed_request=change.request if change else "",
        outcome=change.outcome if change else None,
        changed_values=change.changed_values if change else 0,
    )
    return Weakness(harms.STAYS_DOWN, evidence, "subscription" if aftermath.lost_subscriptions else "poller")


def describe(finding: Finding, dependency: Dependency) -> Description:
    name = without_backticks(dependency.name)
    evidence: LastingChange = finding.evidence
    symptoms = []
    if absent_calls := (*evidence.lost_subscriptions, *evidence.stopped_calls):
        symptoms.append(f"it had not sent {format_names(absent_calls)} again")
    if evidence.outcome is not None:
        request = request_label(evidence.changed_request)
        if evidence.outcome.is_good:
            symptoms.append(f"{request} still had {count_of(evidence.changed_values, 'missing or different value')}")
        else:
            symptoms.append(f"{request} still {describe_outcome(evidence.outcome)}")
    fault = "was briefly down" if evidence.was_outage else "briefly answered with errors"
    text = (
        f"While the service was idle, {name} {fault}. "
        f"After {format_duration(evidence.waited_seconds)}, {', and '.join(symptoms)}."
    )
    if evidence.lost_subscriptions:
        return Description(
            title=f"A subscription at {name} is not renewed",
            text=text,
            fix="When the subscriber's connection ends, connect and subscribe again, with a pause, until it works.",
        )
    return Description(
        title=f"A failed background call to {name} does lasting damage",
        text=text,
        fix="Catch errors inside the background loop, keep the last good result, and try again in the next round.",
    )


CHECK = Check(
    name=_NAME,
    summary="After a fault between requests, subscriptions, background calls and responses are as before.",
    plan=plan,
    plan_background=plan_background,
    judge=judge,
    describe=describe,
    judges_aftermath=True,
    compares_requests=True,
)


# ---- Workers


def judge_worker(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    if history.lost_subscriptions is None:
        return NotApplicable("no_subscription", "the worker had no subscription there, or did not go on by itself")
    if history.lost_subscriptions:
        return Weakness(harms.STAYS_DEGRADED, history, "worker_subscription")
    if history.trial.fault is WorkerFault.HALF_OPEN:
        return NotTested("freed_by_revert", "ending this fault resets the connections, which wakes a silent subscriber")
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
