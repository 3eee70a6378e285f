"""The events of a trial with several copies of a request, each assigned to its copy.

No judgment depends on that assignment. It follows from the times and, while both copies run, from the connections.
The calls of a worker, and any other work after a response, belong to no copy, although their job may.
"""

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.evidence.timeline import call_event, response_text, with_counts
from raftchaos.scan.history.essential_writes import is_live_notification
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History, SecondCopy
from raftchaos.scan.history.stale_reads import statement_of
from raftchaos.scan.history.writes import is_job, resource_of
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestProfile, call_key
from raftchaos.scan.model.transactions import returns_data, split_transactions
from raftchaos.scan.results.finding_details import TimelineEvent


def copies_timeline(
    history: History, profiles: Sequence[RequestProfile], stale_reads: Collection[Call]
) -> tuple[TimelineEvent, ...]:
    """Return the writes, the ends of transactions and the responses, without the copies between first and last.

    Args:
        profiles: That of the request, or those of both requests of a pair.
        stale_reads: The reads of a race that are shown too.
    """
    if history.is_simultaneous:  # Nothing shows which copy has made a call.
        return ()
    background_calls = _background_calls(history, profiles)
    copies = {call: None if call in background_calls else _copy_of(call, history) for call in history.trace}
    events: list[tuple[float, TimelineEvent]] = []
    for call in _shown_calls(history, profiles, copies, stale_reads):
        at = call.started_at
        event = call_event(replace(call, statement="", status=None), history.sent_at)
        if call.fault_ids and history.hold is not None:
            at = history.hold.released_at
            event = replace(event, fault="held until now" if event.fault == "delayed" else "held, then rejected")
        elif call.fault_ids and history.trial.procedure is ProcedureName.CRASH:
            event = replace(event, fault="service killed")
        elif call.rows_changed == 0:
            event = replace(event, text=f"{event.text} (no change)")
        job_of_copy = _only_enqueuing_copy(call, copies) if copies[call] is None else None
        events.append((at, replace(event, copy=copies[call], job_of_copy=job_of_copy)))
    for number, copy in enumerate(history.copies, start=1):
        events.append((copy.sent_at + copy.seconds, TimelineEvent(0, "", response_text(copy.outcome), copy=number)))
    events.sort(key=lambda pair: pair[0])
    timed = (replace(event, offset_ms=round(1000 * (at - history.sent_at))) for at, event in events)
    return tuple(with_counts([event for event in timed if event.copy in (None, 1, len(history.copies))]))


def _only_enqueuing_copy(call: Call, copies: Mapping[Call, int | None]) -> int | None:
    """Return the copy that has enqueued a job before a call, or None unless there is exactly one."""
    jobs = (other for other in copies if other.id < call.id and is_job(other) and not is_live_notification(other))
    numbers = {copies[job] for job in jobs} - {None}
    return numbers.pop() if len(numbers) == 1 else None


def _shown_calls(
    history: History,
    profiles: Sequence[RequestProfile],
    copies: Mapping[Call, int | None],
    stale_reads: Collection[Call],
) -> list[Call]:
    """Return the calls that change data, and each copy's first read of a written table, or a race's stale one."""
    written = {
        resource_of(write.example)
        for profile in profiles
        for write in profile.effect
        if not returns_data(write.example)
    }
    shown_calls = {call for call in history.trace if call.fault_ids or call.takes_lock}
    for transaction in split_transactions(history.trace):
        writes = [write for write in transaction.attempted_writes if write.kind is not CallKind.BLOCKING]
        writes = [write for write in writes if not returns_data(write)]
        if any(resource_of(write) in written for write in writes):
            ends = (call for call in transaction.calls if call.kind in (CallKind.COMMIT, CallKind.ROLLBACK))
            shown_calls.update(writes, ends)
    reads = (call for call in reversed(history.trace) if returns_data(call) and resource_of(call) in written)
    if history.hold is not None:
        statements = set(map(statement_of, stale_reads))
        reads = (call for call in reversed(history.trace) if statement_of(call) in statements)
    shown_calls.update({(copies[call], call.name): call for call in reads if copies[call] is not None}.values())
    return sorted(shown_calls, key=lambda call: call.id)


def _background_calls(history: History, profiles: Sequence[RequestProfile]) -> set[Call]:
    """Return the transactions and single calls that normally follow the response, or that no copy can have begun."""
    early_statements = {statement_of(call) for profile in profiles for call in profile.calls_until_response}
    later_statements = {statement_of(call) for profile in profiles for call in profile.last_calls} - early_statements
    # In the last normal send, a quick worker may have made these before the response.
    later_keys = {key for profile in profiles for key, count in LaterWork.of(profile).writes.items() if count == 1}

    def is_background(call: Call) -> bool:
        is_later_work = statement_of(call) in later_statements or call_key(call) in later_keys
        return is_later_work or not _is_any_copy_running(history, call.started_at)

    calls = set(filter(is_background, history.trace))
    for transaction in split_transactions(history.trace):
        if not calls.isdisjoint(transaction.attempted_writes[:1]):
            calls.update(transaction.calls)
    return calls.difference(history.affected_calls)


def _is_any_copy_running(history: History, time: float) -> bool:
    """Return whether a copy is in progress at some time, other than one that the scan holds."""
    is_first_held = history.hold is not None and history.copies[1].sent_at <= time < history.hold.released_at
    copies = history.copies[1:] if is_first_held else history.copies
    return any(copy.sent_at <= time <= copy.sent_at + copy.seconds for copy in copies)


def _copy_of(call: Call, history: History) -> int:
    hold = history.hold
    if hold is None or call.started_at < hold.released_at:
        return sum(copy.sent_at <= call.started_at for copy in history.copies)
    if call.started_at > history.copies[1].sent_at + history.copies[1].seconds or hold.second_copy is SecondCopy.ENDED:
        return 1
    second_calls = (
        other for other in history.trace if history.copies[1].sent_at <= other.started_at < hold.released_at
    )
    is_second = call.started_at > history.responded_at or any(
        call.connection == other.connection for other in second_calls
    )
    return 2 if is_second else 1
