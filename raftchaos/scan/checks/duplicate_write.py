"""The duplicate write check: after a failure, a write that has taken effect must not be made a second time.

After any trial, the writes of the request and its jobs are compared with those of a normal run. Two kinds count:

- *A write without a reply.* The dependency has carried it out, but the reply is lost, or comes after the timeout. No
  sender of a mail or a job can avoid that, so its severity is low, unless a worker then stores something twice.
- *An acknowledged outside write*, such as a mail or a charge. Another call fails, and the work starts over. An outbox
  delivers at least once by design, so its severity is low. A call to another service is high only if its status 201 or
  its idempotency key shows that it creates something. If a job is not retried within about two seconds, it is not
  tested.

Not a finding: a write that its protocol makes idempotent, an upsert of the same key, the same idempotency key, a
repetition that the dependency rejects or that changes nothing, a first attempt that was never committed, and a job that
its worker queues again. A call that may only read, such as a POST whose name suggests a query, is not tested. Neither
is a write of unknown idempotence, such as `REPLACE`, nor an upsert with new values and an unknown key, nor a skipped
number, nor a second call with other content, which may report the failure, unless the failed call follows it again.
Where the rows are read, they decide for a database: they show what an upsert, a procedure or a trigger has repeated.
"""

from functools import partial
from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Count, Text
from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.checks.framework.repetition_wording import unknown_receiver
from raftchaos.scan.history.effect_comparison import EffectComparison, may_add_row
from raftchaos.scan.history.effects import count_calls, count_distinct_writes, normal_transactions
from raftchaos.scan.history.essential_writes import essential_writes, is_live_notification
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.row_effects import has_indirect_changes, rows_show
from raftchaos.scan.history.serializability.single_send import SingleSendRows
from raftchaos.scan.history.writes import commit_points, is_job, is_outside_write, resource_of, surely_writes
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.names import has_verb
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import Basis, Classification, Role
from raftchaos.scan.model.transactions import DATA_KINDS
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import call_label, format_times, paragraph, request_label

MAY_BE_REPEATABLE: Final = NotTested(
    "may_be_repeatable",
    "a call was sent again after a failure, and does not show whether it repeats a write",
    GapKind.UNTESTED,
    needs_verification=True,
    remedy="Let `--verify` check that",
)
IDEMPOTENCE_UNKNOWN: Final = NotTested(
    "idempotence_unknown",
    "the write does not show whether a repetition is harmless",
    GapKind.UNTESTED,
    needs_verification=True,
    remedy="Check your data with `--verify`",
)
RETRY_NOT_SEEN: Final = NotTested(
    "retry_not_seen",
    "a job failed after a write to another service",
    GapKind.NOTE,
    remedy="Make sure that its retry does not repeat that",
)
_IDEMPOTENT: Final = NotApplicable("idempotent", "a repetition of the write changes nothing")


class WriteRepeated(Evidence, frozen=True, tag="write_repeated"):
    """After a failure, a write was sent again, and the dependency accepted it again."""

    times_sent: Count
    has_changed_key: bool = False
    """Whether the repetition had a different idempotency key. Otherwise it had none."""
    is_guarded: bool = False
    """Whether the write is part of a transaction after WATCH."""
    acknowledged_write: Text | None = None
    """The name of the write, if it was not its own reply that was lost."""
    is_delivery: bool = False
    """Whether the write without a reply is a message, or comes from an outbox."""
    doubled_write: Text | None = None
    """The name of the write by which a worker has then stored something twice."""


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    if _follows_outside_write(call, profile):
        yield from faults.resets(profile, call)
    yield from _late_replies(profile, call, knowledge, is_commit_point=False)
    namesakes = (other for other in (call.example, *profile.last_calls) if call_key(other) == call.key)
    is_idempotent = call.kind is CallKind.WRITE and all(_is_idempotent(other, profile) for other in namesakes)
    points = _IDEMPOTENT if is_idempotent else commit_points(profile, call)
    if not isinstance(points, list):
        yield points
        return
    for point in points:
        unknown_writes = [write for write in point.writes if _is_unknown(write) and not rows_show(write, profile)]
        if any(call.key in (call_key(write), point.call.key) for write in unknown_writes):
            yield IDEMPOTENCE_UNKNOWN
        if all(_is_idempotent(write, profile) for write in point.writes):
            yield _IDEMPOTENT
        else:
            lost_reply = partial(faults.single_failure, profile, point.call, "lose_reply", {}, **point.selector)
            yield from [lost_reply()] if point.selector else faults.at_each_position(point.call, lost_reply)
            yield from _late_replies(profile, point.call, knowledge, is_commit_point=True)


def _follows_outside_write(call: DistinctCall, profile: RequestProfile) -> bool:
    """Return whether a failure of a call may make the service repeat a mail or a call to another service."""
    sent = (write.example for write in profile.effect if is_outside_write(write.example) and not is_job(write.example))
    first = next((write for write in sent if surely_writes(write, profile)), None)
    later_calls = (other for other in profile.last_calls if first is not None and other.id > first.id)
    return call.kind in (*DATA_KINDS, CallKind.COMMIT) and call.key in map(call_key, later_calls)


def _late_replies(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge, *, is_commit_point: bool) -> Plan:
    """Yield a trial that delays the reply to a call, if the writing request has succeeded despite a held call.

    The request may have retried after a timeout, which no other fault provokes.
    """
    holds = [past for past in knowledge.past_at_call(call.dependency, call.name) if past.trial.request == profile.name]
    if is_commit_point and not profile.is_concurrent:
        # The client library of such a request is tested with only one held call, which may be another call.
        holds = holds or [past for past in knowledge.held_call_trials if past.trial.dependency == call.dependency]
    if profile.writes and any(past.trial.procedure is ProcedureName.HOLD and past.outcome.is_good for past in holds):
        yield from [
            interruptions.late_reply(profile, each) for each in profile.last_calls if call_key(each) == call.key
        ][:1]


def _is_idempotent(write: Call, profile: RequestProfile) -> bool:
    """Return whether no retry of a write can change anything.

    A retry may have a new key or, after WATCH, a newly computed value, so such writes do not qualify.

    A trigger runs again even for a write that changes nothing.
    """
    if not write.is_idempotent or may_add_row(write) or _is_guarded(write, profile):
        return False
    return not has_indirect_changes(profile, write.proxy)


def _is_unknown(write: Call) -> bool:
    """Return whether a call certainly writes, without evidence for or against its idempotence."""
    return write.kind is CallKind.WRITE and write.is_idempotent is None


def _is_guarded(write: Call, profile: RequestProfile) -> bool:
    """Return whether a write belongs to a Redis transaction that normally follows WATCH."""
    guarded_writes = (each for group in normal_transactions(profile) if group.is_guarded for each in group.writes)
    return write.in_transaction and call_key(write) in map(call_key, guarded_writes)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    comparison = EffectComparison(history, profile)
    if not comparison.is_comparable:
        return None
    judgment: Judgment = None if history.has_response else Gap.NO_OUTCOME
    if any(surely_writes(write, profile) for write in comparison.writes_of_failed_job()):
        judgment = RETRY_NOT_SEEN
    is_record = partial(knowledge.classifier.is_record, request=profile)
    # An acknowledged write is also repeated after a reset, so a lost reply must show its own damage.
    # Of the writes of one transaction, data comes before its log and its job.
    repetitions = sorted(
        comparison.repetitions(),
        key=lambda each: (each.is_acknowledged, is_record(each.write), _is_delivery(each.write, profile, knowledge)),
    )
    rows = knowledge.rows_of_send(history)
    for write, times_sent, is_acknowledged, is_certain in repetitions:
        if _is_idempotent(write, profile) or rows.is_as_usual(write):
            continue
        # A notification may only announce what its transaction stores, and a POST may be a query or a metric.
        may_notify = is_live_notification(write) and (write.in_transaction or is_acknowledged)
        may_query = is_acknowledged or (traits_of(write.protocol).is_http and not write.idempotency_key_digest)
        classification = knowledge.classifier.classify(write, profile)
        if classification == Classification(Role.BOOKKEEPING, Basis.OPTION):
            continue
        is_minor = may_notify or (may_query and classification.role.may_be_lost)
        is_minor = is_minor or comparison.is_surplus_deleted(write, times_sent - 1)
        is_proven = is_certain and surely_writes(write, profile) and not _is_unknown(write)
        if is_minor or knowledge.classifier.only_takes_number(write, profile) or not is_proven:
            judgment = MAY_BE_REPEATABLE
            continue
        severity = harms.RECORD_WRONG if is_record(write) else harms.DATA_DOUBLED
        has_key = bool(write.idempotency_key_digest)
        is_relayed = _comes_from_outbox(write, comparison, knowledge)
        if not is_acknowledged and (_is_delivery(write, profile, knowledge) or is_relayed):
            doubled = _stored_twice(comparison, write, knowledge)
            evidence = WriteRepeated(times_sent, has_key, is_delivery=True, doubled_write=doubled)
            return Weakness(harms.DATA_DOUBLED if doubled else harms.UNAVOIDABLE_DUPLICATE, evidence, write.name)
        if not is_acknowledged:
            evidence = WriteRepeated(times_sent, has_key, _is_guarded(write, profile))
            return Weakness(severity, evidence, write.name, rows=rows.evidence([write]))
        if is_relayed:
            severity = harms.UNAVOIDABLE_DUPLICATE
        elif write.is_message or not (has_key or write.status == HTTPStatus.CREATED):
            severity = harms.SIDE_EFFECT_WRONG
        return Weakness(
            severity=severity,
            evidence=WriteRepeated(times_sent, has_key, acknowledged_write=write.name),
            cause=f"{write.proxy}:{write.name}:resent",
            call=write,
            # The fix, an idempotency key, also prevents the duplicate after a lost reply. A message has no such key.
            symptom_of=(check_names.TRANSACTION_CONFLICT,)
            if write.is_message
            else (check_names.TRANSACTION_CONFLICT, CHECK.name),
            spans_dependencies=True,
        )
    return _duplicate_in_rows(comparison, rows, knowledge) or judgment


def _duplicate_in_rows(comparison: EffectComparison, rows: SingleSendRows, knowledge: Knowledge) -> Judgment:
    """Judge a write that was sent again after a lost reply, if only the rows can show its harm."""
    profile = comparison.profile
    if not profile.row_changes:
        return None
    stored = comparison.effects.stored
    unconfirmed = (write for each in comparison.effects.committed if each.calls[-1].fault_ids for write in each.writes)
    for write in unconfirmed:
        times_sent = count_calls(stored)[call_key(write)] - count_calls(profile.last_calls)[call_key(write)] + 1
        if times_sent <= 1:
            continue
        roles = {knowledge.classifier.classify_table(each.quantity.name).role for each in rows.duplicates(write.proxy)}
        if roles & {Role.DATA, Role.HISTORY}:
            severity = harms.DATA_DOUBLED if Role.DATA in roles else harms.RECORD_WRONG
            return Weakness(severity, WriteRepeated(times_sent), write.name, rows=rows.evidence([write]))
        if has_indirect_changes(profile, write.proxy) and not rows.is_read(write):
            return MAY_BE_REPEATABLE
    return None


def _comes_from_outbox(write: Call, comparison: EffectComparison, knowledge: Knowledge) -> bool:
    """Return whether a failure has kept a stored row from being marked as delivered.

    The pending record of a charge looks the same. So unless the write is a message, that row must be deleted or polled.
    """
    polled = {resource_of(call) for call in knowledge.background.calls}
    profile = comparison.profile
    marks = [call for call in profile.last_calls if comparison.has_failed(call)]
    if write.fault_ids:
        # A relay that gets no reply never marks the row as delivered. Only work after the response can be a relay.
        later_keys = {usual.key for usual in profile.effect if usual.seconds_after_response is not None}
        is_later = is_outside_write(write) and call_key(write) in later_keys
        marks = [call for call in profile.last_calls if is_later and call.started_at > profile.last_responded_at]
    if not write.is_message:
        marks = [mark for mark in marks if has_verb(mark.name, "DELETE") or resource_of(mark) in polled]
    return comparison.has_mark_among(marks)


def _is_delivery(write: Call, profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether a write is a message, or goes to a queue in a database."""
    return write.is_message or knowledge.classifier.classify(write, profile).role is Role.QUEUE


def _stored_twice(comparison: EffectComparison, delivery: Call, knowledge: Knowledge) -> str | None:
    """Return the name of a write of data that has taken effect more often than usual after a repeated delivery."""
    profile = comparison.profile
    writes = (each for each in comparison.effects.stored if each.is_idempotent is False and not each.is_message)
    counts = count_distinct_writes(writes)
    for usual in essential_writes(profile, knowledge.classifier):
        is_data = knowledge.classifier.classify(usual.example, profile).role is Role.DATA
        takes_number = knowledge.classifier.only_takes_number(usual.example, profile)
        is_work = resource_of(usual.example) != resource_of(delivery) and not takes_number
        if is_data and is_work and counts[usual.key] > profile.all_calls[usual.key].max_count:
            return usual.example.name
    return None


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    evidence: WriteRepeated = finding.evidence
    if evidence.acknowledged_write is not None:
        failure = f"{call_label(finding)} failed at {name}" if finding.site.call else f"{name} was unavailable"
        return Description(
            title=f"A failure of {name} repeats {evidence.acknowledged_write}: {finding.site.request}",
            text=f"When {failure}, {request} or its job sent {evidence.acknowledged_write} "
            f"{format_times(evidence.times_sent)}, although the first one had been acknowledged.",
            fix=f"Retry only the call that has failed, or send {evidence.acknowledged_write} after all other calls. If "
            "its receiver drops duplicates, accept the finding.",
            caveat=unknown_receiver("the receiver"),
        )
    detail = "with a different idempotency key" if evidence.has_changed_key else "without an idempotency key"
    if dependency.protocol != CallProtocol.HTTP:
        detail = f"and {name} accepted it each time"
    title = f"Duplicate write to {name}: {finding.cause}"
    repetition = f"{finding.site.call} {format_times(evidence.times_sent)}"
    text = f"After a lost reply from {name}, {request} sent {repetition}, {detail}."
    if evidence.is_delivery:
        result = "The scan saw nothing stored twice."
        if evidence.doubled_write is not None:
            result = f"The worker then repeated {evidence.doubled_write}."
        fix = (
            "Without a reply, the sender must risk either a loss or a duplicate. Let the receiver store the ID of each "
            "message together with its work, and skip known IDs. If a duplicate does no harm, accept the finding."
        )
        return Description(title, paragraph(text, result), fix)
    if traits_of(dependency.protocol).is_http:
        fix = (
            f"Find out whether {name} drops a repeated call, as by an ID in its content. If so, accept the finding. "
            "Otherwise create an idempotency key once, and send it in every attempt."
        )
        return Description(title, text, fix, Problem.DUPLICATE_WRITE, caveat=unknown_receiver(name))
    return Description(
        title=title,
        text=text,
        fix=paragraph(
            "Do not retry a write that may have succeeded, unless an idempotency key makes repeating it harmless.",
            "Create that key once, and use it in every attempt.",
        ),
        problem=Problem.DUPLICATE_TRANSACTION if evidence.is_guarded else Problem.DUPLICATE_WRITE,
    )


CHECK = Check(
    name=check_names.DUPLICATE_WRITE,
    summary="After a lost reply or another failure, a write does not take effect a second time.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_exploration=False,
    compares_requests=True,
    judges_all_trials=True,
)
