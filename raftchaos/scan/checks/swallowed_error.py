"""The swallowed error check: a request must not report success if the effect that it stands for is missing.

After any trial, the effect of a usual success is compared with that of a normal run. Most differences are harmless,
because services ignore many failed writes on purpose. The check therefore reports only these:

- *Lost writes.* All essential writes are missing, or all that carry the request's own data. Or the write that has
  failed is the first INSERT, if the status is 201 or no stored data precedes it. Or it is an outside write whose reset
  does make the request fail. A write is also lost if its dependency is down, or if its COMMIT fails or is answered with
  ROLLBACK.
- *A skipped outside write.* A mail, a job or a call to another service is missing because a different call failed.
- *Abandoned work.* After status 202, a later call fails, and the work ends without a further write.
- *A lost write of a job.* A worker counts a job as done, although an essential write has failed. That write is the
  job's first INSERT, or the job has stored nothing else that is essential.

A request's own data is known only if a value in its body, or `${unique}`, differs from send to send, and reaches the
dependency unencoded.

A lost main write is reported whichever trial has seen it, and with any `--check`. If a trial that repeats the request
shows it, the same fault is tried with a single send, in which a flow can react to the response.

Not a finding: a successful retry. Any other missing write counts as not tested: that of a cache, a counter, a log or a
column such as `last_login`, and one that reading requests make too. So does a trial in which the service may have
recorded the failure, or has left its rows to an outbox or to the next run of a task. A replay passes if stored data
then carries the work. The failure of later work may also be kept in memory, where a reading request shows it. A flag or
a text that only the fault causes may report the error, except to the sender of a webhook, which reads only the status.
That is suspicious, unless a send without faults does the same.

Some job queues do all their work in Redis scripts, which look the same whether they end a job or schedule its next
attempt. If such a script follows the failure of a job, only `background.long_outage` can tell, by reading the queue.
"""

import itertools
from dataclasses import replace
from enum import StrEnum
from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Finite, Texts
from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import Check, Evidence, JobCheck, Judgment, Plan, Weakness
from raftchaos.scan.history.claims import Claim, claim_of
from raftchaos.scan.history.classifier import Classifier, tables_written_by
from raftchaos.scan.history.deviations import CallOrigin
from raftchaos.scan.history.effect_comparison import EffectComparison
from raftchaos.scan.history.effects import count_calls, names_of
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.history.faulted_calls import ignored_conflict
from raftchaos.scan.history.jobs import WorkerTrialResult
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import (
    BACKGROUND_WORK_SECONDS,
    commit_points,
    is_job,
    is_outside_write,
    is_script,
    resource_of,
    stored_writes,
)
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.names import has_verb
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import faults, interruptions, repetitions
from raftchaos.scan.planning.deployments import is_health_check
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Damage, Dependency, Description, Finding, Flaw, FlawKind, Problem
from raftchaos.scan.wording.sentences import call_label, describe_outcome, request_label
from raftchaos.scan.wording.workers import queue_label

MAY_BE_BEST_EFFORT: Final = NotTested(
    "may_be_best_effort",
    "the failure of the call was ignored, which is right for a cache, a log or a query",
    GapKind.NOTE,
    remedy="Make sure that it is one",
)
_MAY_REPORT_ERROR: Final = NotTested(
    "may_report_error",
    "a write was lost, and the response was a success with other content",
    GapKind.SUSPICIOUS,
    has_control=True,
    remedy="Make sure that it reports the error or, if its sender reads only the status, name the request with "
    "`--webhook`",
)
MAY_BE_SHOWN_LATER: Final = NotTested(
    "may_be_shown_later",
    "the work after the response failed, and no call recorded that",
    GapKind.NOTE,
    remedy="Make sure that a later response shows the failure",
)
MAY_BE_QUEUED_AGAIN: Final = NotTested(
    "may_be_queued_again",
    "a job failed, and its worker then ran a script in Redis, which may have scheduled another attempt",
    GapKind.NOTE,
    remedy="Make sure that the queue retries the job",
)
_NO_FAILED_WRITE: Final = NotApplicable("no_failed_write", "the trial does not reject a write of a job")


class Loss(StrEnum):
    """The way in which a request has lost its effect."""

    IGNORED_ERROR = "ignored_error"
    FAILED_COMMIT = "failed_commit"
    ROLLED_BACK = "rolled_back"
    SKIPPED_OUTSIDE_WRITE = "skipped_outside_write"
    ABANDONED_WORK = "abandoned_work"


_LOSSES_OF_MAIN_WRITE: Final = (Loss.IGNORED_ERROR, Loss.FAILED_COMMIT, Loss.ROLLED_BACK)


class EffectMissing(Evidence, frozen=True, tag="effect_missing"):
    """A request had its usual success without some of its essential writes."""

    loss: Loss
    outcome: Outcome
    writes: Texts
    waited_seconds: Finite = 0.0
    follows_response: bool = False
    """Whether the response does not wait for any of these writes, and so cannot report their loss."""


# ---- Requests


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    points = commit_points(profile, call)
    essential = essential_writes(profile, knowledge.classifier)
    if not isinstance(points, list):
        yield from interruptions.failed_reads(profile, call) if call.kind is CallKind.READ and essential else [points]
        return
    for point in points:
        yield from interruptions.lasting_failures(profile, call, **(point.selector if point.call == call else {}))
    if any(write.key == call.key for write in essential):
        yield faults.outage(profile, [call.dependency])


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    trial = history.trial
    claim = claim_of(history, profile, knowledge.settings)
    # Each usual dependency has an outage of its own, which shows what is lost without it.
    if claim is Claim.NO_SUCCESS or (len(trial.faults) > 1 and trial.dependency in profile.dependencies):
        return None
    comparison = EffectComparison(history, profile, essential_writes(profile, knowledge.classifier))
    unconfirmed = replace(comparison.effects, unknown=()).missing(profile)
    if not comparison.is_comparable or not unconfirmed:
        return None
    loss, writes = _loss_of(comparison, knowledge)
    if not writes or comparison.has_reaction_among(comparison.effects.stored) or comparison.is_made_up_later():
        return None if knowledge.is_replay and _shows_fix(comparison, writes, knowledge) else MAY_BE_BEST_EFFORT
    follows_response = _follow_response(writes, profile)
    if follows_response and _may_be_queued_again(history, knowledge):
        return MAY_BE_QUEUED_AGAIN
    if claim is Claim.UNCLEAR:
        return _MAY_REPORT_ERROR
    if loss is not Loss.SKIPPED_OUTSIDE_WRITE and _may_be_shown_later(comparison, knowledge):
        return MAY_BE_SHOWN_LATER
    # Later work may be retried after a pause, and a client may keep its writes until it has reconnected.
    may_follow = _is_accepted(profile) or any(write.seconds_after_response for write in comparison.missing)
    may_reconnect = not trial.call or not trial.traces_one_send
    grace_seconds = knowledge.settings.recovery_seconds if may_follow or may_reconnect else BACKGROUND_WORK_SECONDS
    waited_seconds = max(0.0, history.watched_until - history.responded_at)
    evidence = EffectMissing(loss, history.outcome, names_of(writes), waited_seconds, follows_response)
    if loss is Loss.SKIPPED_OUTSIDE_WRITE:
        return Weakness(harms.SIDE_EFFECT_WRONG, evidence, f"{profile.name} skips {writes[0].name}", grace_seconds)
    is_only_mail = all(write.is_message and not is_job(write) for write in writes)
    harm = harms.SIDE_EFFECT_WRONG if is_only_mail else harms.DATA_LOST
    stopped_work = (check_names.RECOVERY,) if history.recovery.deviations.lacks(CallOrigin.LATER_WORK) else ()
    rows = knowledge.rows_of_send(history).evidence(writes)
    damage = Damage(flaws=_flaws_of(history, loss, writes))
    return Weakness(harm, evidence, profile.name, grace_seconds, symptom_of=stopped_work, damage=damage, rows=rows)


def _flaws_of(history: History, loss: Loss, lost_writes: list[Call]) -> tuple[Flaw, ...]:
    """Return the failures that the request has ignored. Other requests may ignore them in the same code."""
    trial = history.trial
    flaws = []
    if (aborted_write := ignored_conflict(history)) is not None:
        flaws.append(Flaw(FlawKind.IGNORED_DEADLOCK, aborted_write, is_observed=True))
    if loss is Loss.FAILED_COMMIT:
        flaws.append(Flaw(FlawKind.IGNORED_ERROR, (trial.dependency, "COMMIT"), is_observed=True))
    elif loss in _LOSSES_OF_MAIN_WRITE:
        # The trial of an outage names no call. The flaw includes the tables, since a name such as SET says little.
        failed = (write for write in lost_writes if write.proxy == trial.dependency and trial.call in ("", write.name))
        if (write := next(failed, None)) is not None:
            place = (*call_key(write), *tables_written_by(write))
            flaws.append(Flaw(FlawKind.IGNORED_ERROR, place, is_observed=True))
    return tuple(flaws)


def follow_up(history: History, profile: RequestProfile, knowledge: Knowledge) -> Trial | None:
    """Return a trial that sends the request once with the same faults, or None if there is no need for one.

    It is needed if a request in a retry trial has succeeded at once, although it has lost its main write.
    """
    trial = history.trial
    if not trial.traits.begins_as_single_send or len(history.copies) != 1:
        return None
    comparison = EffectComparison(history, profile, essential_writes(profile, knowledge.classifier))
    is_lost = history.outcome.is_good and bool(comparison.absent) and _lacks_purpose(comparison, knowledge)
    return repetitions.as_single_send(trial) if is_lost else None


def _is_lost_main_write(weakness: Weakness) -> bool:
    evidence = weakness.evidence
    return isinstance(evidence, EffectMissing) and evidence.loss in _LOSSES_OF_MAIN_WRITE


def _shows_fix(comparison: EffectComparison, lost_writes: list[Call], knowledge: Knowledge) -> bool:
    """Return whether a trial shows that no work is lost: it is done, kept in stored data, or made up for later.

    An alert or a log entry does not count as keeping the work.
    """
    own_writes = (write for write in comparison.effects.stored if is_job(write) or not is_outside_write(write))
    data = [write for write in own_writes if not knowledge.classifier.is_record(write, comparison.profile)]
    is_kept = comparison.has_reaction_among(data) if lost_writes else bool(data) or not comparison.missing
    return not comparison.effects.unknown and (is_kept or comparison.is_made_up_later())


def _is_accepted(profile: RequestProfile) -> bool:
    return profile.outcome.status == HTTPStatus.ACCEPTED


def _loss_of(comparison: EffectComparison, knowledge: Knowledge) -> tuple[Loss, list[Call]]:
    """Return how the request has lost writes that it stands for, and those writes. There may be none."""
    history = comparison.history
    profile = comparison.profile
    is_later_work = any(call.started_at > history.responded_at for call in history.affected_calls[:1])
    # The work may begin just before the client has its response, so the normal run counts too.
    is_later_work = is_later_work or not any(map(comparison.has_failed, profile.calls_until_response))
    if _is_accepted(profile) and is_later_work and not comparison.later_writes:
        return Loss.ABANDONED_WORK, [write.example for write in comparison.missing]
    if not _lacks_purpose(comparison, knowledge):
        return Loss.SKIPPED_OUTSIDE_WRITE, _skipped_outside_writes(comparison)[:1]
    absent = [write.example for write in comparison.absent]
    if commits := [each for each in comparison.failed_transactions if each.commit and each.is_explicit]:
        return Loss.ROLLED_BACK if commits[-1].is_aborted else Loss.FAILED_COMMIT, absent
    return Loss.IGNORED_ERROR, absent


def _lacks_purpose(comparison: EffectComparison, knowledge: Knowledge) -> bool:
    """Return whether the missing writes are the purpose of the request, and not merely a side effect."""
    essential = comparison.essential
    absent = comparison.absent
    failed = [write for write in absent if comparison.has_failed(write.example)]
    if _is_accepted(comparison.profile):
        return absent == essential and not comparison.later_writes
    # Only status 202 promises the work that follows a response, unless that very write has failed.
    if not failed and all(write.seconds_after_response is not None for write in absent):
        return False
    if absent == essential or comparison.profile.is_batch_job:  # No write of a batch job is its main one.
        return absent == essential
    carriers = [write for write in essential if write.has_request_data]
    keys_with_data = {call_key(write) for write in comparison.effects.stored if write.has_request_data}
    is_data_stored = any(write.key in keys_with_data for write in essential)
    lacks_data = bool(carriers) and not is_data_stored and all(write in absent for write in carriers)
    # Unless the status promises a new row, an INSERT that follows stored data may only announce it.
    is_creation = comparison.profile.outcome.status == HTTPStatus.CREATED
    candidates = itertools.takewhile(lambda write: is_creation or write in absent, essential)
    first_inserts = [write for write in candidates if _always_adds_row(write.example)][:1]
    needed = [write for write in first_inserts if write.seconds_after_response is None]
    outside = (write for write in failed if is_outside_write(write.example))
    needed += (write for write in outside if knowledge.needs(comparison.profile.name, write.example, "reset_peer"))
    return lacks_data or any(write in failed for write in needed)


def _always_adds_row(write: Call) -> bool:
    is_insert = traits_of(write.protocol).is_database and has_verb(write.name, "INSERT")
    return is_insert and write.is_idempotent is False and not any(change.is_conditional for change in write.changes)


def _skipped_outside_writes(comparison: EffectComparison) -> list[Call]:
    """Return the outside writes that were not even tried, unless a row was marked as failed, or not marked as done."""
    history = comparison.history
    marks = [write for write in comparison.later_writes if has_verb(write.name, "UPDATE")]
    marks += (write.example for write in comparison.missing)
    if comparison.profile.is_batch_job or comparison.has_mark_among(marks):
        return []
    untried = (write.example for write in comparison.absent if write.key not in count_calls(history.calls))
    return [write for write in untried if is_outside_write(write) and write.proxy not in history.trial.dependencies]


def _follow_response(writes: list[Call], profile: RequestProfile) -> bool:
    """Return whether each of some usual writes has become permanent only after the response in a normal send."""
    later_keys = {write.key for write in profile.effect if write.seconds_after_response is not None}
    return not profile.is_batch_job and all(call_key(write) in later_keys for write in writes)


def _may_be_queued_again(history: History, knowledge: Knowledge) -> bool:
    """Return whether a script may have handed over a job, and another one may have put it back after its failure.

    This reads the whole trace. Such scripts have the name of the idle worker's polls, and may count as background.
    """
    failure = next((call for call in history.trace if call.fault_ids), None)
    scripts = [
        write
        for write in stored_writes(history.trace)
        if is_script(write) and write.digest not in knowledge.background.digests
    ]
    return failure is not None and bool(scripts) and scripts[0].id < failure.id < scripts[-1].id


def _may_be_shown_later(comparison: EffectComparison, knowledge: Knowledge) -> bool:
    """Return whether a reading request may show that later work has failed, from a state that no call reveals.

    That is ruled out if the work's state is in the trace: as a job, or in a table that lacks a write.
    """
    missing = comparison.missing
    has_result = all(write.seconds_after_response is not None and not write.example.is_message for write in missing)
    readers = [other for other in knowledge.working_profiles if not other.writes and not is_health_check(other)]
    if not readers or not (_is_accepted(comparison.profile) or has_result):
        return False
    calls = [*comparison.effects.stored, *(call for reader in readers for call in reader.last_calls)]
    tables = {resource_of(call) for call in calls if not is_outside_write(call)}
    return not any(map(is_job, calls)) and tables.isdisjoint(resource_of(write.example) for write in missing)


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: EffectMissing = finding.evidence
    name = dependency.name
    title = f"Swallowed error from {name}"
    result = f"{format_names(evidence.writes)} did not take effect"
    if evidence.waited_seconds >= 1:
        # A shorter wait is not worth naming, since background work may normally take that long.
        result += f" within {format_duration(evidence.waited_seconds)}"
    problem = None
    reaction = _reaction_to_error(evidence)
    tolerance = "If this write may be lost, accept the finding."
    if evidence.follows_response:
        tolerance = "If a retry comes later, or this write may be lost, accept the finding."
    match evidence.loss:
        case Loss.IGNORED_ERROR:
            fix = f"Find where the code ignores the error from {name}. {reaction} {tolerance}"
            problem = Problem.IGNORED_WRITE_ERROR
        case Loss.FAILED_COMMIT:
            title = f"Success without a commit to {name}"
            result = "the transaction was not committed"
            fix = f"Do not ignore the error of COMMIT. {reaction}"
            problem = Problem.IGNORED_COMMIT_ERROR
        case Loss.ROLLED_BACK:
            title = f"Success without a commit to {name}"
            result = "the response to COMMIT was ROLLBACK"
            fix = (
                f"Any error aborts a PostgreSQL transaction. {reaction} If the failed call is optional, roll back to a "
                "savepoint instead."
            )
        case Loss.SKIPPED_OUTSIDE_WRITE:
            title = f"A failure of {name} loses {evidence.writes[0]}"
            fix = (
                "Retry the call that has failed, or store what is to be sent in the request's own transaction, and "
                "send it from there (an outbox). If it may be lost, accept the finding."
            )
        case Loss.ABANDONED_WORK:
            title = f"A failure of {name} abandons accepted work"
            result += ", and no write recorded the failure"
            fix = (
                "Retry the failed call or the whole job, or mark the work as failed. If another program resumes it "
                "later, accept the finding."
            )
    site = finding.site
    failure = f"When {call_label(finding)} failed at {name}" if site.call else f"When {name} was unavailable"
    return Description(
        title=f"{title}: {site.request}",
        generic_title=title,
        text=f"{failure}, {request_label(site.request)} still {describe_outcome(evidence.outcome)}, but {result}.",
        fix=fix,
        problem=problem,
    )


def _reaction_to_error(evidence: EffectMissing) -> str:
    """Return what the code can do about a failed write, which depends on who is still waiting for it."""
    if evidence.follows_response:
        return "The response does not wait for this work, so try it again, or store that it has failed."
    if evidence.outcome.status is None:
        return "Exit with a code other than 0."
    return "Respond with a 5xx status."


CHECK = Check(
    name=check_names.SWALLOWED_ERROR,
    summary="A request does not report success if the writes, the mails or the jobs that it stands for are lost.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_requests=True,
    compares_trials=True,
    judges_all_trials=True,
    observes=_is_lost_main_write,
    follow_up=follow_up,
    applies_to_sqlite=True,
)


# ---- Workers


def judge_worker(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    write = history.failed_write
    if write is None:
        return _NO_FAILED_WRITE
    if write.was_repeated or not write.is_job_done:
        return None
    name = history.trial.call
    classifier = Classifier(settings.tables, frozenset(write.used_tables))
    essential_names = list(filter(classifier.may_be_essential, write.normal_writes))
    if not write.is_awaited or write.has_written_elsewhere or name not in essential_names:
        return MAY_BE_BEST_EFFORT
    first_insert = next((other for other in essential_names if other.upper().startswith("INSERT")), None)
    if name != first_insert and any(map(classifier.may_be_essential, write.stored_writes)):
        return MAY_BE_BEST_EFFORT
    return Weakness(harms.DATA_LOST, history)


def describe_worker(finding: Finding, dependency: Dependency) -> Description:
    name = queue_label(dependency)
    waited = format_duration(finding.evidence.failed_write.waited_seconds)
    return Description(
        title=f"A job counts as done although its write to {name} failed",
        text=f"When {name} rejected {finding.site.call}, the job was still recorded as done, and the write was not "
        f"made again within {waited}.",
        fix="Let the error fail the job, and let the queue retry it. If this write may be lost, accept the finding.",
    )


WORKER_CHECK = JobCheck(
    name=CHECK.name,
    summary="A job does not count as done if the write that it stands for has failed.",
    judge=judge_worker,
    describe=describe_worker,
)
