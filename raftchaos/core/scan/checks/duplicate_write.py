"""The duplicate write check: a write whose reply was lost must not take effect a second time.

A repetition is harmless if the protocol makes it idempotent, if it carries the same idempotency key, if the dependency
rejects it or changes nothing, or if the first attempt was never committed.
"""

from __future__ import annotations

from raftchaos.core.scan import faults
from raftchaos.core.scan.checks.base import Check, Plan, Weakness
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile, call_key
from raftchaos.core.scan.trials import Observation
from raftchaos.core.scan.writes import (
    commit_points,
    is_query,
    is_unreadable,
    stored_writes,
    transactions,
)
from raftchaos.model.scan.calls import Call
from raftchaos.model.scan.results import (
    CheckName,
    NotReachedReason,
    Severity,
    WriteRepeated,
)


def plan(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> Plan:
    if is_unreadable(profile, dependency) and _may_write(profile):
        yield NotReachedReason.UNREADABLE_PROTOCOL
    for call, selector, writes in commit_points(profile, dependency):
        if any(_must_happen_once(write, profile) for write in writes):
            yield faults.single_failure(profile, call, "lose_reply", {}, **selector)


def judge(observation: Observation, profile: RequestProfile, knowledge: Knowledge) -> Weakness | None:
    if not observation.trial.has_fault("lose_reply"):
        return None
    confirmed_writes = stored_writes(observation.calls)
    unconfirmed_writes = [
        write for final_call, writes in transactions(observation.calls) if final_call.fault_ids for write in writes
    ]
    for write in unconfirmed_writes:
        normal = profile.distinct_call(write)
        if normal is None or write.rows_changed == 0 or not _must_happen_once(write, profile):
            continue
        others = [other for other in confirmed_writes if call_key(other) == call_key(write)]
        if write.idempotency_key_digest:
            others = [other for other in others if other.idempotency_key_digest != write.idempotency_key_digest]
        # A repetition may have new content, such as a fresh ID. It then shows only in the number of writes.
        times_sent = 1 + sum(other.digest == write.digest for other in others)
        surplus = max(times_sent - normal.max_repetitions, 1 + len(others) - normal.max_count)
        if surplus > 0 and any(other.id > write.id for other in others):
            evidence = WriteRepeated(1 + surplus, has_changed_key=bool(write.idempotency_key_digest))
            # What a reading request writes is usually a counter or a log.
            return Weakness(Severity.HIGH if _may_write(profile) else Severity.LOW, evidence, write.name)
    return None


def _may_write(profile: RequestProfile) -> bool:
    return not profile.is_concurrent or (profile.writes and not is_query(profile.name))


def _must_happen_once(write: Call, profile: RequestProfile) -> bool:
    """Return whether repeating a write does harm. A POST on behalf of a reading request is taken to be a query."""
    return not write.is_idempotent and (_may_write(profile) or write.protocol not in faults.HTTP_PROTOCOLS)


CHECK = Check(CheckName.DUPLICATE_WRITE, plan, judge)
