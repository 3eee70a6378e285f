"""The duplicate write check: a write whose reply was lost must not take effect a second time.

The dependency carries out a write, but its reply is lost, or comes after the client's timeout. It is a weakness if the
write then takes effect more often than it normally does.

Not a finding: a write that its protocol makes idempotent, the same idempotency key, a repetition that the dependency
rejects or that changes nothing, and a first attempt that was never committed. A call that may only read, such as a POST
whose name suggests a query, is not tested.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from raftchaos.common.records.record import Count
from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.essential_writes import is_live_notification
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import commit_points, stored_writes, surely_writes, transactions
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Procedure
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import format_times, paragraph, request_label, without_backticks

MAY_BE_REPEATABLE: Final = NotTested(
    "may_be_repeatable",
    "the call was sent again after a lost reply, and does not show whether it writes. If it does, that is a "
    "duplicate write",
)
_MAY_ONLY_NOTIFY: Final = NotTested(
    "may_only_notify",
    "a message was published twice, which is harmless if it only announces what its transaction stores. Make sure "
    "that it does",
)
_IDEMPOTENT: Final = NotApplicable("idempotent", "a repetition of the write changes nothing")


class WriteRepeated(Evidence, frozen=True, tag="write_repeated"):
    """After its reply was lost, a write was sent again, and the dependency accepted it again."""

    times_sent: Count
    has_changed_key: bool = False
    """Whether the repetition had a different idempotency key. Otherwise it had none."""
    is_guarded: bool = False
    """Whether the write is part of a transaction after WATCH."""


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    points = (
        _IDEMPOTENT
        if call.kind is CallKind.WRITE and _is_always_idempotent(call, profile)
        else commit_points(profile, call)
    )
    if not isinstance(points, list):
        yield points
        return
    for point in points:
        if all(_is_idempotent(write, profile) for write in point.writes):
            yield _IDEMPOTENT
        else:
            lost_reply = partial(faults.single_failure, profile, point.call, "lose_reply", {}, **point.selector)
            yield from [lost_reply()] if point.selector else faults.at_each_position(point.call, lost_reply)
            if _succeeds_without_reply(profile, point.call, knowledge):
                first = next(each for each in profile.last_calls if call_key(each) == point.call.key)
                yield interruptions.late_reply(profile, first)


def _succeeds_without_reply(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> bool:
    """Return whether the request has got over a held call, perhaps by a retry that only a timeout causes."""
    return profile.writes and any(
        past.trial.procedure is Procedure.HOLD and past.trial.call == call.name and past.outcome.is_good
        for past in knowledge.past_trials(profile.name, call.dependency)
    )


def _is_idempotent(write: Call, profile: RequestProfile) -> bool:
    """Return whether a retry changes nothing. After WATCH, it computes even a SET from the first attempt's result."""
    return write.is_idempotent and not _is_guarded(write, profile)


def _is_guarded(write: Call, profile: RequestProfile) -> bool:
    """Return whether a write belongs to a Redis transaction that normally follows WATCH."""
    guarded_writes = (each for group in normal_transactions(profile) if group.is_guarded for each in group.writes)
    return write.in_transaction and call_key(write) in map(call_key, guarded_writes)


def _is_always_idempotent(call: DistinctCall, profile: RequestProfile) -> bool:
    """Return whether all of the request's writes with the name of a call are idempotent."""
    return all(
        _is_idempotent(other, profile) for other in (call.example, *profile.last_calls) if call_key(other) == call.key
    )


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.trial.has_fault("lose_reply") and history.trial.procedure is not Procedure.REPLY_LATE:
        return None
    unconfirmed_writes = [
        write for final_call, writes in transactions(history.calls) if final_call.fault_ids for write in writes
    ]
    confirmed_writes = [write for write in stored_writes(history.calls) if write not in unconfirmed_writes]
    judgment: Judgment = Gap.NO_OUTCOME if history.outcome.kind is OutcomeKind.NO_RESPONSE else None
    for write in unconfirmed_writes:
        normal = profile.distinct_call(write)
        if normal is None or write.rows_changed == 0 or _is_idempotent(write, profile):
            continue
        if not any(attempt in confirmed_writes for attempt in _further_attempts(write, history)):
            continue
        others = [other for other in confirmed_writes if call_key(other) == call_key(write)]
        # The script that adds a job has the same name as those of a worker.
        others = [other for other in others if other.is_message == write.is_message]
        if write.idempotency_key_digest:
            others = [other for other in others if other.idempotency_key_digest != write.idempotency_key_digest]
        # A repetition may have new content, such as a fresh ID. It then shows only in the number of writes.
        times_sent = 1 + sum(other.digest == write.digest for other in others)
        surplus = max(times_sent - normal.max_repetitions, 1 + len(others) - normal.max_count)
        if surplus > 0 and any(other.id > write.id for other in others):
            if not surely_writes(write, profile) or _is_query_of_readers(write, knowledge):
                judgment = MAY_BE_REPEATABLE
                continue
            if write.in_transaction and is_live_notification(write):
                judgment = _MAY_ONLY_NOTIFY
                continue
            evidence = WriteRepeated(
                1 + surplus, has_changed_key=bool(write.idempotency_key_digest), is_guarded=_is_guarded(write, profile)
            )
            # What a reading request writes is usually a counter or a log.
            return Weakness(harms.DATA_DOUBLED if profile.writes else harms.RECORD_WRONG, evidence, write.name)
    return judgment


def _is_query_of_readers(write: Call, knowledge: Knowledge) -> bool:
    """Return whether a request that only reads makes the same HTTP call, which suggests that the call only reads."""
    readers = (other for other in knowledge.working_profiles if not other.writes)
    may_be_query = traits_of(write.protocol).is_http and not write.idempotency_key_digest
    return may_be_query and any(reader.distinct_call(write) for reader in readers)


def _further_attempts(write: Call, history: History) -> list[Call]:
    """Return the later calls with the content of a write or, without any, the next one of its name.

    Other calls of that name do other work, such as claiming the next job once the first is found to be taken.
    """
    interrupted_id = max(call.id for call in (write, *history.affected_calls))
    namesakes = [
        call
        for call in history.calls
        if call.id > interrupted_id
        and call_key(call) == call_key(write)
        and call.outcome in (CallOutcome.ANSWERED, CallOutcome.ERROR)
    ]
    if identical := [call for call in namesakes if call.digest == write.digest]:
        return [] if write.is_idempotent else identical
    return namesakes[:1]


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: WriteRepeated = finding.evidence
    detail = "with a different idempotency key" if evidence.has_changed_key else "without an idempotency key"
    if dependency.protocol != CallProtocol.HTTP:
        detail = f"and {name} accepted it each time"
    return Description(
        title=f"Duplicate write to {name}: {without_backticks(finding.cause)}",
        text=f"After a lost reply from {name}, {request} sent {finding.site.call} "
        f"{format_times(evidence.times_sent)}, {detail}.",
        fix=paragraph(
            "Do not retry a write that may have succeeded, unless an idempotency key makes repeating it harmless.",
            "Create that key once, and use it in every attempt.",
        ),
        problem=Problem.DUPLICATE_TRANSACTION if evidence.is_guarded else Problem.DUPLICATE_WRITE,
    )


CHECK = Check(
    name="duplicate_write",
    summary="A write whose reply was lost does not take effect a second time.",
    plan=plan,
    judge=judge,
    describe=describe,
)
