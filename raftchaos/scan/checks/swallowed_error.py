"""The swallowed error check: a request must not report success if the write that it stands for has failed.

Services ignore many failed writes on purpose: to caches, counters, logs and "last seen" columns. The check therefore
reports a lost write only with a sign that it is the purpose of the request:

- the request stored nothing else of substance, or
- it is the request's first INSERT, or
- it is an HTTP call whose reset fails the request, so that only its error status goes unnoticed.

A write is also lost if its COMMIT fails or is answered with ROLLBACK, which is reported as a success without a commit.

The signs are guesses, so a write that is lost without any of them counts as not tested.
"""

from __future__ import annotations

import re
from collections import Counter
from http import HTTPStatus
from typing import Final

from raftchaos.experiments.report import fixes
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.outcomes import Outcome, OutcomeKind
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import Transaction, may_write
from raftchaos.scan.history.writes import (
    BACKGROUND_WORK_SECONDS,
    BOOKKEEPING_WORDS,
    commit_points,
    stored_writes,
    surely_writes,
    transactions,
    words_of,
)
from raftchaos.scan.planning import interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.learning import DistinctCall, RequestProfile, call_key
from raftchaos.scan.planning.trials import Stage
from raftchaos.scan.protocols import traits_of
from raftchaos.scan.results import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, paragraph, request_label, without_backticks

_REDIS_STORING_COMMANDS: Final = frozenset({"HSET", "HMSET", "LPUSH", "RPUSH", "SADD", "ZADD", "XADD"})
"""The commands that add to a collection. The others, such as SET, DEL and INCR, mostly serve caches and rate limits."""
_ASSIGNMENTS: Final = re.compile(r"UPDATE .+? SET (.+?) WHERE ", re.IGNORECASE)
_ASSIGNED_COLUMN: Final = re.compile(r"""(\w+)["`]? ?=""")
_LAST_USE_COLUMN: Final = re.compile(r"last_?(seen|login|sign_?in|used|activ|access|visit)", re.IGNORECASE)
_ROW_TIMESTAMP_COLUMN: Final = re.compile(r"updated_?at", re.IGNORECASE)
"""The column that ORMs add to every UPDATE."""

MAY_BE_BEST_EFFORT: Final = NotTested(
    "may_be_best_effort",
    "the request succeeded although the call failed, which is right for a cache, a log or a query. Make sure that "
    "it is one",
)
_MAY_REPORT_ERROR: Final = NotTested(
    "may_report_error", "the response kept its status, but had another body. Make sure that it reports the error"
)
_ONLY_PROMISED: Final = NotApplicable("only_promised", "status 202 does not confirm a write")


class FailedWriteConfirmed(Evidence, frozen=True, tag="failed_write_confirmed"):
    """A write never reached the dependency, yet the request succeeded."""

    outcome: Outcome


class FailedCommitConfirmed(Evidence, frozen=True, tag="failed_commit_confirmed"):
    """A transaction was not committed, yet the request succeeded."""

    outcome: Outcome
    is_rolled_back: bool = False
    """Whether the server answered COMMIT with ROLLBACK, because of an earlier error. Otherwise COMMIT itself failed."""


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    points = commit_points(profile, call)
    if not isinstance(points, list):
        yield points
    elif profile.is_command:
        yield Gap.NOT_CONCURRENT
    elif profile.outcome.status == HTTPStatus.ACCEPTED:
        yield _ONLY_PROMISED
    else:
        for point in points:
            yield from interruptions.lasting_failures(profile, call, **(point.selector if point.call == call else {}))


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    trial = history.trial
    if history.outcome.kind is OutcomeKind.NO_RESPONSE:
        return Gap.NO_OUTCOME
    if not history.outcome.is_good and history.outcome.status != HTTPStatus.CREATED:
        return _MAY_REPORT_ERROR if history.outcome.kind is OutcomeKind.BAD_CONTENT else None
    effects = Effects.of(history)
    failed_commits = [
        transaction
        for transaction in effects.failed
        if transaction.commit and transaction.is_explicit and any(call.fault_ids for call in transaction.calls)
    ]
    is_single_failure = trial.stage is Stage.SINGLE_FAILURE and not profile.is_command and not effects.unknown
    if trial.stage is not Stage.LASTING_FAILURE and not (is_single_failure and failed_commits):
        return None
    if HTTPStatus.ACCEPTED in (profile.outcome.status, history.outcome.status):
        return None
    normal_writes = stored_writes(profile.last_calls)
    stored = stored_writes(history.calls)
    stored_keys = set(map(call_key, stored))
    essential_writes = [write for write in normal_writes if _may_be_essential(write, profile, knowledge)]
    failed_keys = {call_key(call) for call in history.affected_calls}
    for final_call, writes in transactions(history.calls):
        if final_call.fault_ids:
            failed_keys.update(map(call_key, writes))
    failed_keys.update(call_key(write) for transaction in failed_commits for write in transaction.attempted_writes)
    missing_writes = Counter(map(call_key, normal_writes)) - Counter(map(call_key, stored))
    complete_keys = stored_keys - missing_writes.keys()
    if failed_keys <= complete_keys | {call_key(call) for call in history.calls if not may_write(call)}:
        return None  # A retry has succeeded.
    if not stored_keys <= set(map(call_key, normal_writes)) | profile.occasional_calls:
        return MAY_BE_BEST_EFFORT  # The service may have written somewhere else instead, such as a queue of retries.
    lost_writes = [write for write in essential_writes if call_key(write) in failed_keys - stored_keys]
    if not lost_writes:
        return MAY_BE_BEST_EFFORT

    stored_nothing = not any(call_key(write) in stored_keys for write in essential_writes)
    first_insert = next((write for write in essential_writes if _is_insert(write)), None)
    ignores_status = trial.has_fault("http_error", "grpc") and any(
        past.trial.call == trial.call and past.trial.has_fault("reset_peer") and not past.outcome.is_good
        for past in knowledge.past_trials(trial.request, trial.dependency)
    )
    if not (stored_nothing or first_insert in lost_writes or ignores_status):
        return MAY_BE_BEST_EFFORT
    return _judge_response(history, profile, failed_commits)


def _judge_response(history: History, profile: RequestProfile, failed_commits: list[Transaction]) -> Judgment:
    """Judge the response of a request that has lost an essential write."""
    if history.outcome.status != HTTPStatus.CREATED and _has_other_message(history, profile):
        return _MAY_REPORT_ERROR
    evidence: Evidence = FailedWriteConfirmed(history.outcome)
    if failed_commits:
        evidence = FailedCommitConfirmed(history.outcome, failed_commits[-1].is_aborted)
    return Weakness(Severity.HIGH, evidence, profile.name, BACKGROUND_WORK_SECONDS)


def _has_other_message(history: History, profile: RequestProfile) -> bool:
    """Return whether the response has a flag or a text that it had neither before nor after the fault."""
    usual = profile.content
    during = history.outcome.content
    after = history.recovery.content
    unusual_paths = {*usual.changed_in(during), *usual.added_in(during)} - during.number_paths
    return bool(unusual_paths.difference(usual.changed_in(after), usual.added_in(after)))


def _only_records_use(write: Call) -> bool:
    """Return whether a statement updates nothing but columns such as `last_login`."""
    assignments = _ASSIGNMENTS.match(write.statement)
    if assignments is None:
        return False
    columns = [name for name in _ASSIGNED_COLUMN.findall(assignments[1]) if not _ROW_TIMESTAMP_COLUMN.fullmatch(name)]
    return bool(columns) and all(map(_LAST_USE_COLUMN.match, columns))


def _may_be_essential(write: Call, profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether a write could be the purpose of the request, rather than a side effect."""
    if not profile.writes or not surely_writes(write, profile) or _only_records_use(write):
        return False
    if write.protocol is CallProtocol.REDIS:
        # Beside any other store, Redis is taken to be a cache.
        sure_writes = (other for other in stored_writes(profile.last_calls) if surely_writes(other, profile))
        if any(other.protocol is not CallProtocol.REDIS for other in sure_writes):
            return False
        return write.name.upper() in _REDIS_STORING_COMMANDS or profile.outcome.status == HTTPStatus.CREATED
    # The words of the request's own name are its purpose: `POST /sessions` must store a session.
    if not (BOOKKEEPING_WORDS - set(words_of(profile.name))).isdisjoint(words_of(write.name)):
        return False
    return not any(other.distinct_call(write) for other in knowledge.working_profiles if not other.writes)


def _is_insert(write: Call) -> bool:
    is_insert = traits_of(write.protocol).is_database and write.name.upper().startswith("INSERT")
    return is_insert and not write.is_idempotent


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: FailedWriteConfirmed | FailedCommitConfirmed = finding.evidence
    if isinstance(evidence, FailedCommitConfirmed):
        result = "the transaction was not committed"
        fix = "Let the request fail if COMMIT does."
        if evidence.is_rolled_back:
            result = "COMMIT was answered with ROLLBACK"
            fix = "Any error aborts a PostgreSQL transaction. Let it fail the request, or roll back to a savepoint."
        return Description(
            title=f"Success without a commit to {name}: {without_backticks(finding.cause)}",
            text=f"When {finding.site.call} failed, {result}, but {request} {describe_outcome(evidence.outcome)}.",
            fix=fix,
            problem=None if evidence.is_rolled_back else Problem.IGNORED_COMMIT_ERROR,
        )
    return Description(
        title=f"Swallowed error from {name}: {without_backticks(finding.cause)}",
        text=f"When {finding.site.call} never reached {name}, {request} still {describe_outcome(evidence.outcome)}.",
        fix=paragraph(fixes.report_failure(name), "If this write may be lost, accept the finding."),
        problem=Problem.IGNORED_WRITE_ERROR,
    )


CHECK = Check(
    name="swallowed_error",
    summary="A request does not report success if the write that it stands for has failed.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_requests=True,
    compares_trials=True,
)
