"""The events of a trial with several copies of a request, each assigned to its copy.

No judgment depends on that assignment. It follows from the times and, while both copies run, from the connections.
"""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos.experiments.results.finding_details import TimelineEvent
from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.evidence.timeline import call_event, response_text, with_counts
from raftchaos.scan.history.copies import SecondCopy
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.transactions import returns_data, split_transactions
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.trials import Procedure


def copies_timeline(history: History, profile: RequestProfile) -> tuple[TimelineEvent, ...]:
    """Return the writes, the ends of their transactions and the responses of the first and the last copy."""
    events: list[tuple[float, TimelineEvent]] = []
    for call in _shown_calls(history, profile):
        at = call.started_at
        event = call_event(replace(call, statement="", status=None), history.sent_at)
        if call.fault_ids and history.hold is not None:
            at = history.hold.released_at
            event = replace(event, fault="held until now" if event.fault == "delayed" else "held, then rejected")
        elif call.fault_ids and history.trial.procedure is Procedure.CRASH:
            event = replace(event, fault="service killed")
        elif call.rows_changed == 0:
            event = replace(event, text=f"{event.text} (no change)")
        events.append((at, replace(event, copy=_copy_of(call, history))))
    for number, copy in enumerate(history.copies, start=1):
        events.append((copy.sent_at + copy.seconds, TimelineEvent(0, "", response_text(copy.outcome), copy=number)))
    events.sort(key=lambda pair: pair[0])
    timed = (replace(event, offset_ms=round(1000 * (at - history.sent_at))) for at, event in events)
    return tuple(with_counts([event for event in timed if event.copy in (1, len(history.copies))]))


def _shown_calls(history: History, profile: RequestProfile) -> list[Call]:
    """Return the calls that change data and, for each copy, the first read of each table that the request writes."""
    written = {resource_of(write.example) for write in profile.effect if not returns_data(write.example)}
    shown_calls = {call for call in history.trace if call.fault_ids or call.takes_lock}
    for transaction in split_transactions(history.trace):
        writes = [write for write in transaction.attempted_writes if write.kind is not CallKind.BLOCKING]
        writes = [write for write in writes if not returns_data(write)]
        if any(resource_of(write) in written for write in writes):
            ends = (call for call in transaction.calls if call.kind in (CallKind.COMMIT, CallKind.ROLLBACK))
            shown_calls.update(writes, ends)
    reads = (call for call in reversed(history.trace) if returns_data(call) and resource_of(call) in written)
    shown_calls.update({(_copy_of(call, history), call.name): call for call in reads}.values())
    return sorted(shown_calls, key=lambda call: call.id)


def _copy_of(call: Call, history: History) -> int:
    hold = history.hold
    if hold is None or call.started_at < hold.released_at:
        return sum(copy.sent_at <= call.started_at for copy in history.copies)
    if hold.second_copy is SecondCopy.ENDED:
        return 1
    second_calls = (
        other for other in history.trace if history.copies[1].sent_at <= other.started_at < hold.released_at
    )
    is_second = call.started_at > history.responded_at or any(
        call.connection == other.connection for other in second_calls
    )
    return 2 if is_second else 1
