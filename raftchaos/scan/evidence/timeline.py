"""The calls and the other events of a trial, shortened to what a reader needs."""

import itertools
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol
from raftchaos.reports.text import count_of
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.names import subject_of_call
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import SendPattern
from raftchaos.scan.model.profiles import RequestProfile, call_key
from raftchaos.scan.model.trace import fault_type_in
from raftchaos.scan.model.transactions import returns_data, split_transactions
from raftchaos.scan.results.finding_details import EventKind, TimelineEvent

_MAX_CALLS: Final = 12
_MAX_WRITES: Final = 40
"""Writes and commits matter even far from the fault. A trial that keeps sending its request has hundreds of them."""
_MAX_BYSTANDERS: Final = 3
_TRANSACTION_BOUNDARIES: Final = (CallKind.BEGIN, CallKind.COMMIT, CallKind.ROLLBACK)
_RESOLUTION_SECONDS: Final = 0.001
_FAULT_LABELS: Final = {
    "reset_peer": "connection reset",
    "lose_reply": "reply lost",
    "blackhole": "no reply",
    "half_open": "no reply",
    "latency": "delayed",
    "connection_refused": "refused",
    "redis_error": "cache miss",
}
_CALL_RESULTS: Final = {
    CallOutcome.ERROR: "error",
    CallOutcome.CLIENT_CLOSED: "abandoned",
    CallOutcome.CONNECTION_LOST: "connection lost",
}
_RESPONSES: Final = {
    OutcomeKind.GOOD: "success",
    OutcomeKind.NO_RESPONSE: "still waiting",
    OutcomeKind.NO_CONNECTION: "connection closed",
}


class Milestone(NamedTuple):
    """An event that is not a call, such as a response or a signal. Its time is on the clock of the calls."""

    at: float
    text: str
    is_fault: bool = False


def response_text(outcome: Outcome, request: str = "") -> str:
    """Return the text of a response's milestone, or a batch job's. It names the request if a trial has several."""
    if outcome.exit_code is not None:
        return f"exit code {outcome.exit_code}"
    result = outcome.status or _RESPONSES.get(outcome.kind, "failure")
    return f"response to {request}: {result}" if request else f"response: {result}"


def timeline(
    calls: Sequence[Call], milestones: Sequence[Milestone], started_at: float, focus: Call | None = None
) -> tuple[TimelineEvent, ...]:
    """Return the events around the call `focus`, or else the first fault, with their times since `started_at`."""
    events = [call_event(call, started_at) for call in calls if call.fault_ids or call.kind is not CallKind.HANDSHAKE]
    events += [
        TimelineEvent(round(1000 * (at - started_at)), "", text, "by the scan" if is_fault else "")
        for at, text, is_fault in milestones
    ]
    events = with_counts(sorted(events, key=lambda event: event.offset_ms))
    if focus is None:
        return _shortened(events, next((index for index, event in enumerate(events) if event.fault), 0))
    focused = call_event(focus, started_at)
    indexes = (
        index
        for index, event in enumerate(events)
        if event.text == focused.text and event.offset_ms <= focused.offset_ms
    )
    return _shortened(events, max(indexes, default=0))


def normal_timeline(profile: RequestProfile, history: History | None = None) -> tuple[TimelineEvent, ...]:
    """Return the events of a request without faults. Of a long one, that is the part in which a trial had its fault."""
    response = Milestone(profile.last_responded_at, response_text(profile.outcome))
    focus = None if history is None else _counterpart_of_fault(history, profile)
    return timeline(profile.last_calls, [response], profile.last_sent_at, focus)


def _counterpart_of_fault(history: History, profile: RequestProfile) -> Call | None:
    """Return the call of a normal send up to which the trial's request had come when it met its first fault."""
    calls = history.calls or history.reported_calls
    end = next((index + 1 for index, call in enumerate(calls) if call.fault_ids), 0)
    keys = [call_key(call) for call in calls[:end] if profile.distinct_call(call)]
    if not keys:
        return None
    namesakes = [call for call in profile.last_calls if call_key(call) == keys[-1]]
    return namesakes[: keys.count(keys[-1])][-1]


def trial_timeline(history: History) -> tuple[TimelineEvent, ...]:
    """Return the events of a request's trial, or none if its calls are not known."""
    calls = history.calls or history.reported_calls
    if not calls and history.later_state is None:
        return ()
    sent_at = history.sent_at or calls[0].started_at
    response = response_text(history.outcome)
    if history.trial.traits.sends is SendPattern.SERIES:
        response = f"last {response}"
    milestones = [Milestone(sent_at + history.seconds, response)]
    if history.trial.traits.sends is SendPattern.NONE:
        milestones = []
    elif history.bystanders:
        milestones = [
            Milestone(other.sent_at + other.seconds, response_text(other.outcome, other.request))
            for other in history.bystanders
            if not other.outcome.is_good
        ][:_MAX_BYSTANDERS]
    if (state := history.later_state) is not None:
        milestones.append(Milestone(state.fault_began_at, state.stop or "outage begins", is_fault=True))
        milestones.append(Milestone(state.fault_ended_at, "started again" if state.stop else "outage ends"))
    if history.trial.sends_once:
        calls = _without_idle_transactions(calls, since=sent_at + history.seconds)
    if later_calls := _later_calls_in_transaction(history):
        milestones.append(Milestone(later_calls[0].started_at - _RESOLUTION_SECONDS, "next user of the connection"))
    return timeline([*calls, *later_calls], milestones, sent_at)


def _without_idle_transactions(calls: Sequence[Call], since: float) -> tuple[Call, ...]:
    """Leave out the BEGIN and the COMMIT of each later transaction that has neither a write nor a fault.

    While a trial waits for missing work, it meets pollers that are too rare to be known. Their COMMIT would look as if
    the work had been stored.
    """
    hidden_ids: set[int] = set()
    for transaction in split_transactions(calls):
        has_fault = any(call.fault_ids for call in transaction.calls)
        is_idle = not (transaction.is_open or transaction.attempted_writes or has_fault)
        if is_idle and transaction.calls[0].started_at >= since:
            hidden_ids.update(call.id for call in transaction.calls if call.kind in _TRANSACTION_BOUNDARIES)
    return tuple(call for call in calls if call.id not in hidden_ids)


def _later_calls_in_transaction(history: History) -> list[Call]:
    """Return the calls after the trial that belong to a transaction which its request had begun."""
    own_ids = {call.id for call in history.calls}
    later_ids = {call.id for call in history.later_calls}
    later_calls = []
    for transaction in split_transactions((*history.trace, *history.later_calls)):
        if any(call.id in own_ids for call in transaction.calls):
            later_calls += [call for call in transaction.calls if call.id in later_ids]
    return later_calls


def call_event(call: Call, sent_at: float) -> TimelineEvent:
    """Return a call with its fault and its result."""
    fault = ""
    if call.fault_ids:
        fault_type = fault_type_in(call.fault_ids[0])
        fault = "error reply" if call.outcome is CallOutcome.ERROR else _FAULT_LABELS.get(fault_type, "changed reply")
        if fault_type == "blackhole" and call.outcome is CallOutcome.ANSWERED:
            fault = "late reply"
        if call.protocol is CallProtocol.SQLITE and call.outcome is CallOutcome.ERROR:
            fault = "disk full"
    statement = call.statement or call.name
    text = statement
    if result := call.status or (None if fault else _CALL_RESULTS.get(call.outcome)):
        text += f" -> {result}"
    offset_ms = max(0, round(1000 * (call.started_at - sent_at)))
    return TimelineEvent(
        offset_ms, call.proxy, text, fault, kind=_event_kind(call), call=statement, subject=subject_of_call(call.name)
    )


def _event_kind(call: Call) -> EventKind:
    if call.kind in (CallKind.COMMIT, CallKind.ROLLBACK):
        return EventKind.TRANSACTION_END
    may_write = call.kind in (CallKind.WRITE, CallKind.UNKNOWN) and not returns_data(call)
    return EventKind.WRITE if may_write else EventKind.OTHER_CALL


def with_counts(events: Sequence[TimelineEvent]) -> list[TimelineEvent]:
    """Replace each series of equal events by one that has their number."""
    runs = (list(run) for _, run in itertools.groupby(events, lambda event: replace(event, offset_ms=0)))
    return [replace(run[0], count=len(run)) for run in runs]


def _shortened(events: Sequence[TimelineEvent], focus_index: int) -> tuple[TimelineEvent, ...]:
    """Keep the milestones, the writes and the calls around one event, and count the others."""
    closest_first = sorted(range(len(events)), key=lambda index: abs(index - focus_index))
    writes = [index for index in closest_first if events[index].kind in (EventKind.WRITE, EventKind.TRANSACTION_END)]
    kept_indexes = {
        *closest_first[:_MAX_CALLS],
        *writes[:_MAX_WRITES],
        *(index for index, event in enumerate(events) if not event.dependency),
    }
    result = []
    for is_kept, indexes in itertools.groupby(range(len(events)), kept_indexes.__contains__):
        run = [events[index] for index in indexes]
        if is_kept:
            result += run
        else:
            text = f"({count_of(sum(event.count for event in run), 'other call')})"
            result.append(TimelineEvent(run[0].offset_ms, "", text, kind=EventKind.OMISSION))
    return tuple(result)
