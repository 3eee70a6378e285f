"""The fail open check: a failed call must not make a request do what it would not do otherwise.

Code that turns an error into a default continues as if the answer had been "nothing there". The invariant: *a request
that succeeds after a failed call destroys and grants nothing that it would not without the failure.* The check knows
three violations:

- After a failed read, the request makes an UPDATE or a DELETE that no normal run makes.
- A request that is normally refused succeeds.
- A request overwrites or deletes an object, although its write beside that object, such as a backup, has failed.

A finding needs evidence for each of three premises, and every exception is the lack of one:

- *The failure has made the difference.* A write that a normal run or the control makes too is no finding, and neither
  is a success that a send without faults has too.
- *Data is at stake.* Logs and timestamps do not count. A success in place of a refusal is only suspicious if it neither
  writes nor fetches data, or if the refusal was a rate limit, which may rightly let a request pass.
- *The service has ignored the failure.* It has not if the request fails. A write may also record the failure, which is
  right. If its columns, an unclear response or work in the background suggest that, it counts as not tested.
"""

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
from raftchaos.scan.model.profiles import DistinctCall, KnownWrite, RequestProfile, call_key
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
    "the failed call caused an unusual write",
    GapKind.NOTE,
    remedy="Make sure that it only records the failure",
)
MAY_FAIL_OPEN: Final = NotTested(
    "may_fail_open",
    "a request that is normally refused succeeded, which is right for a rate limit or a fallback",
    GapKind.SUSPICIOUS,
    has_control=True,
    remedy="Make sure that it is one",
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
        judgment = _judge_failed_read(failure, comparison, knowledge.classifier)
    else:
        judgment = _judge_failed_write(failure, comparison)
    return MAY_RECORD_FAILURE if judgment is not None and claim is Claim.UNCLEAR else judgment


# ---- A success in place of a refusal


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


# ---- An overwrite after a failed write


def _judge_failed_write(failure: Call, comparison: EffectComparison) -> Weakness | None:
    """Judge whether the request has destroyed an object whose backup the failed write may have been."""
    lost_keys = {write.key for write in comparison.missing}
    overwrite = next((write for write in comparison.later_writes if _overwrites_beside(write, failure)), None)
    # A failed write that has the request's new data cannot have been a backup of the old content.
    if overwrite is None or call_key(failure) not in lost_keys or failure.has_request_data:
        return None
    evidence = OverwrittenWithoutCopy(overwrite.name, comparison.history.outcome)
    return Weakness(harms.SIDE_EFFECT_WRONG, evidence, comparison.profile.name, BACKGROUND_WORK_SECONDS)


# ---- An update or a deletion after a failed read


def _judge_failed_read(failure: Call, comparison: EffectComparison, classifier: Classifier) -> Judgment:
    """Judge the writes that have followed a failed read. The first one that meets all three premises is the finding."""
    history = comparison.history
    profile = comparison.profile
    # A write counts even if it has changed nothing, since the damage of an earlier trial may have left nothing for it.
    committed = (write for transaction in comparison.effects.committed for write in transaction.writes)
    violations = [
        write
        for write in committed
        if write.id > failure.id
        and _is_unusual(write, profile, classifier)
        and _destroys_data(write, profile, classifier)
    ]
    for write in violations:
        if not _may_record_failure(write, history, profile, classifier):
            return Weakness(harms.DATA_LOST, UnusualWrite(write.name, history.outcome), profile.name)
    return MAY_RECORD_FAILURE if violations else None


def _is_unusual(write: Call, profile: RequestProfile, classifier: Classifier) -> bool:
    """Return whether no normal run does what a write has done: make its statement, set its columns, or delete rows."""
    normal_writes = _normal_writes_like(write, profile)
    if not normal_writes or _roles_of_new_columns(write, profile, classifier) - {Role.BOOKKEEPING}:
        return True
    # A statement such as `DELETE ... WHERE id NOT IN (...)` is made in every run, but normally finds no row.
    has_deleted_rows = has_verb(write.name, "DELETE") and bool(write.rows_changed)
    return has_deleted_rows and not any(normal.has_changed_data for normal in normal_writes)


def _destroys_data(write: Call, profile: RequestProfile, classifier: Classifier) -> bool:
    """Return whether a write replaces or removes rows that must not be lost."""
    changes_rows = traits_of(write.protocol).is_database and has_verb(write.name, ("UPDATE", "DELETE"))
    return changes_rows and not classifier.classify(write, profile).role.may_be_lost


def _may_record_failure(write: Call, history: History, profile: RequestProfile, classifier: Classifier) -> bool:
    """Return whether a write may be the service's way to report the failure."""
    # Work in the background has no response in which to report a failure, so it must record that.
    is_background = write.started_at > history.responded_at or profile.outcome.status == HTTPStatus.ACCEPTED
    return is_background or bool(_roles_of_new_columns(write, profile, classifier) & {Role.FAILURE, Role.ATTEMPTS})


def _normal_writes_like(write: Call, profile: RequestProfile) -> list[KnownWrite]:
    """Return the writes of the runs without faults that have the same dependency and name."""
    return [normal for normal in profile.known_writes if normal.key == call_key(write)]


def _roles_of_new_columns(write: Call, profile: RequestProfile, classifier: Classifier) -> set[Role]:
    """Return the roles of the columns that a write sets, and that its statement sets in no normal run."""
    new_columns = write.updated_columns.difference(*(normal.columns for normal in _normal_writes_like(write, profile)))
    return {classifier.classify_column(table_of(write), column).role for column in new_columns}


# ---- Wording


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
                fix="Tell an error from the response that nothing was found, and change nothing after an error. If the "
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
