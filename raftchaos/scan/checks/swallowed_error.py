"""The swallowed error check: a request must not report success if the effect that it stands for is missing.

Most differences between a trial's effect and the usual one are harmless, because services ignore many failed writes on
purpose. The check therefore reports only these:

- *Lost writes.* All essential writes are missing, or all that carry the request's own data. Or the write that has
  failed is the request's first INSERT, or an HTTP call whose error status goes unnoticed although its reset does not. A
  write is also lost if its COMMIT fails or is answered with ROLLBACK.
- *A skipped outside write.* A mail, a job or a call to another service is missing because a different call failed.
- *Abandoned work.* After status 202, a later call fails, and the work ends without a further write.
- *A lost write of a job.* A worker counts a job as done, although an essential write has failed. That write is the
  job's first INSERT, or the job has stored nothing else that is essential.

A request's own data is known only if a value in its body, or `${unique}`, differs from send to send, and reaches the
dependency unencoded.

Not a finding: a successful retry. Any other missing write counts as not tested: that of a cache, a counter, a log or a
column such as `last_login`, and one that reading requests make too. So does a trial in which the service may have
recorded the failure, or has left a stored row unmarked, as in an outbox. A flag or a text that only the fault causes
may report the error, except to the sender of a webhook, which reads only the status.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Finite, Text, Texts
from raftchaos.common.text import format_names
from raftchaos.experiments.report import fixes
from raftchaos.experiments.report.text import format_duration
from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.checks.framework.check import Check, Evidence, JobCheck, Judgment, Plan, Weakness
from raftchaos.scan.history.claims import Claim, claim_of
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.history.effects import Effects, count_calls, names_of, usual_counts
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.history.jobs import WorkerTrialResult
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import Transaction, may_write
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, commit_points, resource_of
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import CallKey, DistinctCall, RequestProfile, UsualWrite, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.model.trials import Stage
from raftchaos.scan.planning import interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, paragraph, request_label, without_backticks
from raftchaos.scan.wording.workers import queue_label

MAY_BE_BEST_EFFORT: Final = NotTested(
    "may_be_best_effort",
    "the request succeeded although the call failed, which is right for a cache, a log or a query. Make sure that "
    "it is one",
)
_MAY_REPORT_ERROR: Final = NotTested(
    "may_report_error",
    "a write was lost, and the response was a success with other content. Make sure that it reports the error or, if "
    "its sender reads only the status, name the request with `--webhook`",
)
_NO_FAILED_WRITE: Final = NotApplicable("no_failed_write", "the trial does not reject a write of a job")
_JOB_MAY_BE_BEST_EFFORT: Final = NotTested(
    "may_be_best_effort",
    "the job was done although the call failed, which is right for a log, a query or an acknowledgment. Make sure "
    "that it is one",
)


class FailedWriteConfirmed(Evidence, frozen=True, tag="failed_write_confirmed"):
    """A write never reached the dependency, yet the request succeeded."""

    outcome: Outcome


class FailedCommitConfirmed(Evidence, frozen=True, tag="failed_commit_confirmed"):
    """A transaction was not committed, yet the request succeeded."""

    outcome: Outcome
    is_rolled_back: bool = False
    """Whether the server answered COMMIT with ROLLBACK, because of an earlier error. Otherwise COMMIT itself failed."""


class SkippedWritesConfirmed(Evidence, frozen=True, tag="skipped_writes_confirmed"):
    """After another call had failed, the writes of the request were left out or changed no row, yet it succeeded."""

    outcome: Outcome
    writes: Texts


class OutsideWriteSkipped(Evidence, frozen=True, tag="outside_write_skipped"):
    """After a call to one dependency had failed, the request left out its write to another."""

    outcome: Outcome
    dependency: Text
    write: Text
    waited_seconds: Finite


class WorkAbandoned(Evidence, frozen=True, tag="work_abandoned"):
    """A call failed after status 202, and no write followed it."""

    writes: Texts
    """The usual writes that were missing."""
    waited_seconds: Finite


_Evidence = FailedWriteConfirmed | FailedCommitConfirmed | SkippedWritesConfirmed | OutsideWriteSkipped | WorkAbandoned


# ---- Requests


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    points = commit_points(profile, call)
    if not isinstance(points, list):
        is_needed_read = call.kind is CallKind.READ and essential_writes(profile, knowledge.classifier)
        yield from interruptions.failed_reads(profile, call) if is_needed_read else [points]
    else:
        for point in points:
            yield from interruptions.lasting_failures(profile, call, **(point.selector if point.call == call else {}))


@dataclass(frozen=True)
class _Comparison:
    """The effect of a trial beside the usual one."""

    history: History
    profile: RequestProfile
    effects: Effects
    failure: Call
    """The first call that has met the fault."""
    essential: Sequence[UsualWrite]
    missing: Sequence[UsualWrite]
    """The essential writes that were made less often than usual."""

    @property
    def absent(self) -> list[UsualWrite]:
        """The essential writes that were not made at all."""
        counts = self.effects.missing(self.profile)
        return [write for write in self.missing if counts[write.key] >= write.count]

    @property
    def failed_commits(self) -> list[Transaction]:
        return [
            transaction
            for transaction in self.effects.failed
            if transaction.commit and transaction.is_explicit and any(call.fault_ids for call in transaction.calls)
        ]

    @property
    def failed_keys(self) -> set[CallKey]:
        """The writes that have met the fault, themselves or by their COMMIT."""
        writes = [write for transaction in self.failed_commits for write in transaction.attempted_writes]
        return {call_key(call) for call in (*self.history.affected_calls, *writes) if may_write(call)}

    @property
    def later_writes(self) -> list[Call]:
        """The permanent writes that follow the failure."""
        return [write for write in self.effects.stored if write.id > self.failure.id]

    @property
    def is_accepted(self) -> bool:
        return self.profile.outcome.status == HTTPStatus.ACCEPTED

    @property
    def waited_seconds(self) -> float:
        return max(0.0, self.history.watched_until - self.history.responded_at)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    claim = claim_of(history, profile, knowledge.settings)
    is_single_send = history.trial.sends_once or history.trial.stage is Stage.LASTING_FAILURE
    if claim is Claim.NO_SUCCESS or not is_single_send or not history.affected_calls:
        return None
    effects = Effects.of(history)
    missing_counts = effects.missing(profile)
    essential = essential_writes(profile, knowledge.classifier)
    comparison = _Comparison(
        history=history,
        profile=profile,
        effects=effects,
        failure=history.affected_calls[0],
        essential=essential,
        missing=[write for write in essential if write.key in missing_counts],
    )
    if not comparison.missing:
        unknown_keys = {call_key(write) for transaction in effects.unknown for write in transaction.writes}
        unconfirmed_keys = unknown_keys & (usual_counts(profile) - count_calls(effects.stored)).keys()
        return MAY_BE_BEST_EFFORT if missing_counts or unconfirmed_keys else None
    evidence = _abandoned_work(comparison) or _lost_writes(comparison, knowledge) or _skipped_outside_write(comparison)
    if evidence is None and history.trial.stage is Stage.SINGLE_FAILURE and _has_lost_only_failed_write(comparison):
        return None  # The lasting failure of the same write decides about its loss.
    if evidence is None or _has_written_elsewhere(comparison):
        return MAY_BE_BEST_EFFORT
    if claim is Claim.UNCLEAR:
        return _MAY_REPORT_ERROR
    # Work that normally follows the response may be retried after a pause, which no normal run reveals.
    may_follow = comparison.is_accepted or any(write.seconds_after_response for write in comparison.missing)
    grace_seconds = knowledge.settings.recovery_seconds if may_follow else BACKGROUND_WORK_SECONDS
    if isinstance(evidence, OutsideWriteSkipped):
        return Weakness(harms.SIDE_EFFECT_WRONG, evidence, f"{profile.name} skips {evidence.write}", grace_seconds)
    return Weakness(harms.DATA_LOST, evidence, profile.name, grace_seconds)


def _has_lost_only_failed_write(comparison: _Comparison) -> bool:
    missing_keys = [write.key for write in comparison.missing]
    return missing_keys == [call_key(comparison.failure)] and not comparison.failed_commits


def _has_written_elsewhere(comparison: _Comparison) -> bool:
    """Return whether the request has made an unusual write, perhaps to a queue of retries."""
    profile = comparison.profile
    usual_keys = {*usual_counts(profile), *(call.key for call in profile.calls), *profile.occasional_calls}
    return not usual_keys.issuperset(count_calls(comparison.effects.stored))


def _abandoned_work(comparison: _Comparison) -> WorkAbandoned | None:
    """Return the evidence, unless a write follows the failure. That may record it, or schedule a retry."""
    history = comparison.history
    usual_calls = [call for call in comparison.profile.last_calls if call_key(call) == call_key(comparison.failure)]
    # The work may begin just before the client has its response, so the normal run counts too.
    is_later_call = comparison.failure.started_at > history.responded_at or all(
        call.started_at > comparison.profile.last_responded_at for call in usual_calls
    )
    if not comparison.is_accepted or not is_later_call or not history.trial.call or comparison.later_writes:
        return None
    return WorkAbandoned(names_of(write.example for write in comparison.missing), comparison.waited_seconds)


def _lost_writes(comparison: _Comparison, knowledge: Knowledge) -> _Evidence | None:
    """Return the evidence if the missing writes are those that the request stands for, and otherwise None."""
    history = comparison.history
    trial = history.trial
    # A single failed write is judged once it fails for good. Outages and new connections add nothing to that.
    is_decisive = comparison.failure.kind is CallKind.READ or bool(comparison.failed_commits)
    if trial.stage is not Stage.LASTING_FAILURE and not (trial.stage is Stage.SINGLE_FAILURE and is_decisive):
        return None
    failed = [write for write in comparison.absent if write.key in comparison.failed_keys]
    is_lost = comparison.absent == comparison.essential
    # A batch job has many independent writes, none of which is its main one.
    if not comparison.is_accepted and not comparison.profile.is_batch_job:
        is_lost = is_lost or _lacks_request_data(comparison) or _has_lost_main_write(comparison, failed, knowledge)
    # Only status 202 promises the work that follows a response, unless that very write has failed.
    is_promised = comparison.is_accepted or any(write.seconds_after_response is None for write in comparison.absent)
    if not is_lost or not (failed or is_promised):
        return None
    if comparison.is_accepted and comparison.later_writes:
        return None
    if not failed:
        is_skipped = comparison.failure.kind is CallKind.READ or may_write(comparison.failure)
        skipped_names = names_of(write.example for write in comparison.absent)
        return SkippedWritesConfirmed(history.outcome, skipped_names) if is_skipped else None
    if comparison.failed_commits:
        return FailedCommitConfirmed(history.outcome, comparison.failed_commits[-1].is_aborted)
    return FailedWriteConfirmed(history.outcome)


def _lacks_request_data(comparison: _Comparison) -> bool:
    """Return whether a value that only this request has is normally stored, and now is not."""
    carriers = [write for write in comparison.essential if write.has_request_data]
    is_stored = any(write.has_request_data and _is_essential(write, comparison) for write in comparison.effects.stored)
    return bool(carriers) and not is_stored and all(write in comparison.absent for write in carriers)


def _is_essential(write: Call, comparison: _Comparison) -> bool:
    return any(call_key(write) == usual.key for usual in comparison.essential)


def _has_lost_main_write(comparison: _Comparison, failed: Sequence[UsualWrite], knowledge: Knowledge) -> bool:
    """Return whether the first INSERT has failed, or an HTTP call without whose reply the request fails."""
    trial = comparison.history.trial
    first_insert = next((write for write in comparison.essential if _is_insert(write.example)), None)
    ignores_status = trial.has_fault("http_error", "grpc") and any(
        past.trial.call == trial.call and past.trial.has_fault("reset_peer") and not past.outcome.is_good
        for past in knowledge.past_trials(trial.request, trial.dependency)
    )
    is_before_response = first_insert is not None and first_insert.seconds_after_response is None
    return (first_insert in failed and is_before_response) or (bool(failed) and ignores_status)


def _is_insert(write: Call) -> bool:
    is_insert = traits_of(write.protocol).is_database and write.name.upper().startswith("INSERT")
    return is_insert and not write.is_idempotent


def _skipped_outside_write(comparison: _Comparison) -> OutsideWriteSkipped | None:
    """Return the evidence, unless a row that the request has stored shows that the work is still to be done."""
    history = comparison.history
    if comparison.profile.is_batch_job or _has_record_of_open_work(comparison):
        return None
    attempted_keys = {call_key(call) for call in history.calls}
    for write in comparison.absent:
        call = write.example
        is_outside = call.is_message or (traits_of(call.protocol).is_http and not call.is_idempotent)
        if is_outside and call.proxy not in history.trial.dependencies and write.key not in attempted_keys:
            return OutsideWriteSkipped(history.outcome, call.proxy, call.name, comparison.waited_seconds)
    return None


def _has_record_of_open_work(comparison: _Comparison) -> bool:
    """Return whether a row from before the failure was marked as failed, or was not marked as done, as in an outbox."""
    earlier_tables = {resource_of(write) for write in comparison.effects.stored if write.id < comparison.failure.id}
    marks = [write for write in comparison.later_writes if write.name.upper().startswith("UPDATE")]
    marks += (each.example for each in comparison.missing if each.example.name.upper().startswith(("UPDATE", "DELETE")))
    return not earlier_tables.isdisjoint(map(resource_of, marks))


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    subject = without_backticks(finding.site.request)
    name = without_backticks(dependency.name)
    failure = f"When {finding.site.call or 'a call'} failed at {name}"
    evidence: _Evidence = finding.evidence
    match evidence:
        case FailedCommitConfirmed():
            return _describe_failed_commit(finding, name, evidence)
        case FailedWriteConfirmed():
            return Description(
                title=f"Swallowed error from {name}: {subject}",
                text=f"{failure}, {request} still {describe_outcome(evidence.outcome)}.",
                fix=paragraph(fixes.report_failure(name), "If this write may be lost, accept the finding."),
                problem=Problem.IGNORED_WRITE_ERROR,
            )
        case SkippedWritesConfirmed():
            return Description(
                title=f"Swallowed error from {name}: {subject}",
                text=f"{failure}, {request} did not store {format_names(evidence.writes)}, but still "
                f"{describe_outcome(evidence.outcome)}.",
                fix="Let the request fail, with a 5xx status or an exit code other than 0, so that its sender tries "
                "again. The sender of a webhook reads only the status.",
            )
        case OutsideWriteSkipped():
            return Description(
                title=f"A failure of {name} loses {without_backticks(evidence.write)}: {subject}",
                text=f"{failure}, {request} {describe_outcome(evidence.outcome)}, but {evidence.write} did not reach "
                f"{evidence.dependency}{_within(evidence.waited_seconds)}.",
                fix="Retry the call that has failed, or store what is to be sent in the request's own transaction, and "
                "send it from there (an outbox). If it may be lost, accept the finding.",
            )
        case WorkAbandoned():
            return Description(
                title=f"A failure of {name} abandons accepted work: {subject}",
                text=f"{request} got 202. {failure} afterwards, {format_names(evidence.writes)} did not follow as "
                f"usual{_within(evidence.waited_seconds)}, and no write recorded the failure.",
                fix="Retry the failed call or the whole job, or mark the work as failed. If another program resumes it "
                "later, accept the finding.",
            )


def _within(seconds: float) -> str:
    """Return the limit of a wait, if it was long enough to be one for work in the background."""
    return f" within {format_duration(seconds)}" if seconds >= 1 else ""


def _describe_failed_commit(finding: Finding, name: str, evidence: FailedCommitConfirmed) -> Description:
    request = request_label(finding.site.request)
    result = "the transaction was not committed"
    fix = "Let the request fail if COMMIT does."
    if evidence.is_rolled_back:
        result = "COMMIT was answered with ROLLBACK"
        fix = "Any error aborts a PostgreSQL transaction. Let it fail the request, or roll back to a savepoint."
    return Description(
        title=f"Success without a commit to {name}: {without_backticks(finding.site.request)}",
        text=f"When {finding.site.call} failed, {result}, but {request} {describe_outcome(evidence.outcome)}.",
        fix=fix,
        problem=None if evidence.is_rolled_back else Problem.IGNORED_COMMIT_ERROR,
    )


CHECK = Check(
    name="swallowed_error",
    summary="A request does not report success if the writes, the mails or the jobs that it stands for are lost.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_requests=True,
    compares_trials=True,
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
        return _JOB_MAY_BE_BEST_EFFORT
    first_insert = next((other for other in essential_names if other.upper().startswith("INSERT")), None)
    if name != first_insert and any(map(classifier.may_be_essential, write.stored_writes)):
        return _JOB_MAY_BE_BEST_EFFORT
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
