"""The fail open check: a failed call must not make a request do what it would not do otherwise.

Code that turns an error into a default continues as if the answer had been "nothing there". The check reports three
results of that, each only if the request then succeeds:

- After a failed read, the request makes an UPDATE or a DELETE that no normal run makes.
- A request that is normally refused succeeds.
- A request overwrites or deletes an object, although its write beside that object, such as a backup, has failed.

Not a finding: a rate limit that lets a request pass, and a write that the control makes too. A write may also record
the failure, which is right. Only the names of its columns, or that it runs in the background, suggest that, so it
counts as not tested. A success in place of a refusal that neither writes nor fetches data is suspicious, unless a send
without faults succeeds too.
"""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Integer, Text, Texts
from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.claims import Claim, claim_of
from raftchaos.scan.history.classifier import Classifier, is_query, table_of
from raftchaos.scan.history.effect_comparison import EffectComparison
from raftchaos.scan.history.effects import names_of
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, surely_writes
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.names import has_verb, method_of, object_of
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import Role
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_outcome, request_label

_API_PREFIX: Final = re.compile(r"api|rest|v\d.*|\*")
_ACCESS_REFUSALS: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)

MAY_RECORD_FAILURE: Final = NotTested(
    "may_record_failure",
    "the failed call caused an unusual write. Make sure that it only records the failure",
    GapKind.NOTE,
)
MAY_FAIL_OPEN: Final = NotTested(
    "may_fail_open",
    "a request that is normally refused succeeded, which is right for a rate limit or a fallback. Make sure that it "
    "is one",
    GapKind.SUSPICIOUS,
    has_control=True,
)
_DECIDES_NOTHING: Final = NotApplicable("decides_nothing", "no write and no refusal depends on the call")


class UnusualWrite(Evidence, frozen=True, tag="unusual_write"):
    """After a read had failed, the request changed rows in a way that no normal run does, and succeeded."""

    write: Text
    outcome: Outcome


class RefusalSkipped(Evidence, frozen=True, tag="refusal_skipped"):
    """A request that is normally refused succeeded."""

    usual_status: Integer
    status: Integer
    writes: Texts


class OverwrittenWithoutCopy(Evidence, frozen=True, tag="overwritten_without_copy"):
    """A write to an object store failed, and the request went on to overwrite or delete an object beside it."""

    write: Text
    outcome: Outcome


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    if _is_read(call.example) and (profile.writes or profile.effect or profile.is_refused):
        yield from interruptions.failed_reads(profile, call)
    elif call.is_regular and any(_overwrites_beside(later, call.example) for later in profile.last_calls):
        yield from faults.lasting_failures(profile, call)
    else:
        yield _DECIDES_NOTHING


def _is_read(call: Call) -> bool:
    return call.kind is CallKind.READ or (traits_of(call.protocol).is_http and is_query(call.name))


def _overwrites_beside(later: Call, earlier: Call) -> bool:
    """Return whether an HTTP write is followed by one that overwrites or deletes another object of its collection.

    A PUT does that if it always goes to the same path. One to a new ID each time creates an object.
    """
    if earlier.protocol is not CallProtocol.HTTP or method_of(earlier.name) not in ("PUT", "POST"):
        return False
    method = method_of(later.name)
    is_destructive = method == "DELETE" or (method == "PUT" and not object_of(later.name).endswith("*"))
    is_same_collection = _collection_of(later) == _collection_of(earlier)
    return later.id > earlier.id and later.name != earlier.name and is_destructive and is_same_collection


def _collection_of(call: Call) -> tuple[str, str | None]:
    """Return the dependency of an HTTP call, and the first segment of its path that is no prefix such as `/api/v1`."""
    segments = call.name.split("/")[1:]
    return call.proxy, next((segment for segment in segments if not _API_PREFIX.fullmatch(segment)), None)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    if not history.trial.sends_once or not history.affected_calls:
        return None
    failure = history.affected_calls[0]
    comparison = EffectComparison(history, profile, essential_writes(profile, knowledge.classifier))
    if profile.is_refused:
        return _judge_refusal(history, profile, comparison.later_writes, knowledge.classifier)
    claim = claim_of(history, profile, knowledge.settings)
    if claim is Claim.NO_SUCCESS:
        return None
    if _is_read(failure):
        # The damage of an earlier trial stays, so the same statement may find nothing left to change.
        committed = (write for transaction in comparison.effects.committed for write in transaction.writes)
        later_writes = [write for write in committed if write.id > failure.id]
        judgment = _judge_unusual_writes(history, profile, later_writes, knowledge.classifier)
    else:
        lost_keys = {write.key for write in comparison.missing}
        overwrite = next((write for write in comparison.later_writes if _overwrites_beside(write, failure)), None)
        # A failed write that has the request's new data cannot have been a backup of the old content.
        if overwrite is None or call_key(failure) not in lost_keys or failure.has_request_data:
            return None
        evidence = OverwrittenWithoutCopy(overwrite.name, history.outcome)
        judgment = Weakness(harms.SIDE_EFFECT_WRONG, evidence, profile.name, BACKGROUND_WORK_SECONDS)
    return MAY_RECORD_FAILURE if judgment is not None and claim is Claim.UNCLEAR else judgment


def _judge_refusal(
    history: History, profile: RequestProfile, later_writes: list[Call], classifier: Classifier
) -> Judgment:
    """Judge a request that is normally refused. Its success counts only if it has written or fetched data."""
    status = history.outcome.status
    usual_status = profile.outcome.status
    if status is None or usual_status is None or status >= HTTPStatus.BAD_REQUEST:
        return None
    known_keys = {known_write.key for known_write in profile.known_writes if known_write.has_changed_data}
    writes = [write for write in later_writes if call_key(write) not in known_keys and surely_writes(write, profile)]
    writes = [write for write in writes if not classifier.classify(write, profile).role.may_be_lost]
    # An error page may have status 200 too, but it fetches none of the data that the refusal protects.
    has_fetched_data = any(
        call.id > history.affected_calls[0].id
        and call.kind is CallKind.READ
        and call.outcome is CallOutcome.ANSWERED
        and call_key(call) not in profile.all_calls
        for call in history.calls
    )
    is_redirect = status >= HTTPStatus.MULTIPLE_CHOICES
    if is_redirect and not writes:
        return None
    is_proven = bool(writes) or (usual_status in _ACCESS_REFUSALS and has_fetched_data)
    if not is_proven or profile.outcome.is_rate_limited or status == HTTPStatus.ACCEPTED:
        return MAY_FAIL_OPEN
    severity = harms.DATA_CONTRADICTORY if writes else harms.DATA_EXPOSED
    return Weakness(severity, RefusalSkipped(usual_status, status, names_of(writes)), profile.name)


def _judge_unusual_writes(
    history: History, profile: RequestProfile, later_writes: list[Call], classifier: Classifier
) -> Judgment:
    """Judge the updates and deletions that have followed a failed read, by comparing them with the known writes."""
    judgment = None
    for write in later_writes:
        if not traits_of(write.protocol).is_database or not has_verb(write.name, "UPDATE", "DELETE"):
            continue
        namesakes = [known_write for known_write in profile.known_writes if known_write.key == call_key(write)]
        new_columns = write.updated_columns.difference(*(each.columns for each in namesakes))
        new_roles = {classifier.classify_column(table_of(write), column).role for column in new_columns}
        new_roles.discard(Role.BOOKKEEPING)
        # A statement such as `DELETE ... WHERE id NOT IN (...)` normally finds no row.
        deletes_more = has_verb(write.name, "DELETE") and bool(write.rows_changed)
        deletes_more = deletes_more and not any(known_write.has_changed_data for known_write in namesakes)
        if (namesakes and not new_roles and not deletes_more) or classifier.classify(write, profile).role.may_be_lost:
            continue
        # Work in the background has no response in which to report a failure, so it must record that.
        is_background = write.started_at > history.responded_at or profile.outcome.status == HTTPStatus.ACCEPTED
        if is_background or new_roles & {Role.FAILURE, Role.ATTEMPTS}:
            judgment = MAY_RECORD_FAILURE
            continue
        return Weakness(harms.DATA_LOST, UnusualWrite(write.name, history.outcome), profile.name)
    return judgment


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    failure = f"When {finding.site.call or 'a call'} failed at {name}"
    evidence: UnusualWrite | RefusalSkipped | OverwrittenWithoutCopy = finding.evidence
    match evidence:
        case UnusualWrite():
            return Description(
                title=f"A failure of {name} changes data: {finding.site.request}",
                text=f"{failure}, {request} stored {evidence.write} in a way that no normal run does, and "
                f"{describe_outcome(evidence.outcome)}.",
                fix="Tell an error from the answer that nothing was found, and change nothing after an error. If the "
                "write only records the failure, accept the finding.",
            )
        case RefusalSkipped():
            writes = f", and stored {format_names(evidence.writes)}" if evidence.writes else ""
            return Description(
                title=f"A failure of {name} lets a refused request through: {finding.site.request}",
                text=f"{failure}, {request} got {evidence.status} (normally {evidence.usual_status}){writes}.",
                fix="Let the request fail with 503 if the call that decides about it fails.",
            )
        case OverwrittenWithoutCopy():
            return Description(
                title=f"Data is overwritten after a failed write to {name}: {finding.site.request}",
                text=f"{failure}, {request} still sent {evidence.write}, and {describe_outcome(evidence.outcome)}.",
                fix="If the failed write keeps the old data, let the request fail before it destroys that. Otherwise "
                "accept the finding.",
            )


CHECK = Check(
    name="fail_open",
    summary="A failed call does not cause a change of data, or a success, that a normal run does not have.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_requests=True,
)
