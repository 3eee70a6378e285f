"""The effect without commit check: a charge, a mail or a job must not go out if the database keeps no record of it.

This is the dual-write problem. An outbox sends nothing unless the commit succeeds. A pending record and a compensating
call both show as a further write. A call may also be a query or a metric, so a finding needs evidence that it is not:

- It precedes the failure, the request fails without it, and its protocol shows that it creates something.
- Or it follows a failed COMMIT, but not a failed statement. So it is meant to announce a success.

Not a finding: a request that has committed any record, or that makes any unusual write after the failure.
"""

from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Text
from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.effect_comparison import EffectComparison
from raftchaos.scan.history.effects import Effects, names_of
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, commit_points, is_outside_write, surely_writes
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import call_label, request_label

MAY_BE_HARMLESS: Final = NotTested(
    "may_be_harmless",
    "a call to another dependency went out although nothing was committed, which is right for a query or a metric",
    GapKind.NOTE,
    remedy="Make sure that it is one",
)
_MAY_BE_UNRELATED: Final = NotTested(
    "may_be_unrelated", "the writes of a batch job need not belong together", GapKind.NOTE
)
_NO_DUAL_WRITE: Final = NotApplicable("no_dual_write", "the call is no database write beside an effect elsewhere")


class EffectNotRecorded(Evidence, frozen=True, tag="effect_not_recorded"):
    """Another dependency accepted a call, and the request neither stored anything nor tried to take the call back."""

    dependency: Text
    call: Text
    follows_commit: bool


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    points = commit_points(profile, call)
    external_calls = [other for other in profile.calls if _may_be_effect(other.example)]
    if not isinstance(points, list):
        yield points
    elif not traits_of(call.protocol).is_database or not external_calls:
        yield _NO_DUAL_WRITE
    elif profile.is_batch_job:
        yield _MAY_BE_UNRELATED
    else:
        for point in points:
            # The trials at `call` are judged by how the request reacts to the failures of these other calls.
            for other in (*external_calls, profile.all_calls[call_key(point.writes[0])]):
                yield faults.lasting_failures(profile, other)[0]
            yield from interruptions.lasting_failures(profile, call, **(point.selector if point.call == call else {}))


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    comparison = EffectComparison(history, profile)
    if history.trial.impact is not Impact.LASTING_FAILURE or not comparison.is_meaningful or profile.is_batch_job:
        return None
    writes = (call for call in history.affected_calls if may_write(call) or call.kind is CallKind.COMMIT)
    failure = next((call for call in writes if call.name == history.trial.call), None)
    if failure is None or not traits_of(failure.protocol).is_database or not comparison.shortfall:
        return None
    sent = [write for write in comparison.effects.stored if _may_be_effect(write) and profile.distinct_call(write)]
    compensates = comparison.has_reaction_among(list(filter(may_write, history.calls)))
    if not sent or compensates or _has_record(comparison.effects, profile, knowledge):
        return None
    for effect in sent:
        follows_commit = effect.id > failure.id
        if follows_commit:
            is_proven = failure.kind is CallKind.COMMIT and _announces_success(effect, history.trial, knowledge)
        else:
            is_proven = history.has_failed and _creates(effect) and knowledge.needs(profile.name, effect)
        if is_proven and _is_sure_effect(effect, profile):
            evidence = EffectNotRecorded(effect.proxy, effect.name, follows_commit)
            blamed = None if follows_commit else effect
            return Weakness(harms.of_unfounded(effect), evidence, profile.name, BACKGROUND_WORK_SECONDS, call=blamed)
    return MAY_BE_HARMLESS


def _may_be_effect(call: Call) -> bool:
    """Return whether a call may write outside of the databases. In Redis, only a message or a script counts."""
    if traits_of(call.protocol).is_database or not may_write(call):
        return False
    return call.protocol is not CallProtocol.REDIS or call.kind is CallKind.UNKNOWN or call.is_message


def _is_sure_effect(call: Call, profile: RequestProfile) -> bool:
    """Return whether a call has a new effect. The object of a PUT is harmless as long as nothing refers to it."""
    key = call.idempotency_key_digest
    has_usual_key = bool(key) and any(key == earlier.idempotency_key_digest for earlier in profile.last_calls)
    return profile.writes and surely_writes(call, profile) and is_outside_write(call) and not has_usual_key


def _creates(call: Call) -> bool:
    """Return whether the protocol or the status of a call suggests that it has created something."""
    has_created = call.status in (HTTPStatus.CREATED, HTTPStatus.ACCEPTED)
    return has_created or bool(call.idempotency_key_digest) or call.is_message or call.protocol is CallProtocol.GRPC


def _has_record(effects: Effects, profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether the request may have stored something from which the effect can be completed or undone."""
    # A write that has changed nothing counts too, since the record then exists already.
    writes = (write for transaction in (*effects.committed, *effects.unknown) for write in transaction.writes)
    # A write that reading requests make too, such as the time of the last visit, does not record the effect.
    return any(
        traits_of(write.protocol).is_database or (write.is_idempotent and knowledge.needs(profile.name, write))
        for write in writes
        if not knowledge.classifier.is_write_of_readers(write)
    )


def _announces_success(effect: Call, trial: Trial, knowledge: Knowledge) -> bool:
    """Return whether the effect only announces a success: in a trial in which a write kept failing, it was not sent."""
    write_names = names_of(filter(may_write, knowledge.profiles[trial.request].last_calls))
    return any(
        past.trial.impact is Impact.LASTING_FAILURE
        and past.trial.call in write_names
        and effect.proxy not in past.reached_dependencies
        for past in knowledge.past_trials(trial.request, trial.dependency)
    )


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    evidence: EffectNotRecorded = finding.evidence
    verb = "had already sent"
    fix = (
        "Commit a pending record before the call. Or write the call to an outbox table in the same transaction, and "
        "let a worker send it."
    )
    if evidence.follows_commit:
        verb = "still sent"
        fix = "Make the call only once COMMIT has succeeded."
    return Description(
        title=f"Effect without a commit to {dependency.name}: {finding.cause}",
        text=f"When {call_label(finding)} failed at {dependency.name}, {request} {verb} {evidence.call} to "
        f"{evidence.dependency}. It stored no record of that call, and did not undo it.",
        fix=fix,
        problem=Problem.EFFECT_AFTER_FAILED_COMMIT if evidence.follows_commit else None,
    )


CHECK = Check(
    name=check_names.EFFECT_WITHOUT_COMMIT,
    summary="A charge, a mail or a job does not go out without a record in the database.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_exploration=False,
    compares_requests=True,
    compares_trials=True,
    applies_to_sqlite=True,
)
