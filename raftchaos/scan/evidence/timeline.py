"""The calls and the response of one send, shortened to what a reader needs."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.model.api.finding_details import TimelineEvent
from raftchaos.model.calls import Call, CallKind, CallOutcome
from raftchaos.scan.history.outcomes import Outcome, OutcomeKind

_MAX_CALLS: Final = 12
_FAULT_LABELS: Final = {
    "reset_peer": "connection reset",
    "lose_reply": "reply lost",
    "blackhole": "no reply",
    "half_open": "no reply",
    "latency": "delayed",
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


def timeline(calls: Sequence[Call], sent_at: float, outcome: Outcome, seconds: float) -> tuple[TimelineEvent, ...]:
    """Return the events of a send in order, or none if its calls are not known. `seconds` is its duration."""
    listed_calls = [call for call in calls if call.fault_ids or call.kind is not CallKind.HANDSHAKE]
    if not listed_calls:
        return ()
    result = outcome.status or _RESPONSES.get(outcome.kind, "failure")
    response = TimelineEvent(round(1000 * seconds), "", f"response: {result}")
    events = sorted([*(_event(call, sent_at) for call in listed_calls), response], key=lambda event: event.offset_ms)
    return _shortened(_with_counts(events), response)


def _event(call: Call, sent_at: float) -> TimelineEvent:
    fault = ""
    if call.fault_ids:
        fault_type = call.fault_ids[0].rpartition("-")[0]
        fault = _FAULT_LABELS.get(fault_type, "error reply" if call.outcome is CallOutcome.ERROR else "changed reply")
    text = call.statement or call.name
    if result := call.status or (None if fault else _CALL_RESULTS.get(call.outcome)):
        text += f" -> {result}"
    return TimelineEvent(max(0, round(1000 * (call.started_at - sent_at))), call.proxy, text, fault)


def _with_counts(events: Sequence[TimelineEvent]) -> list[TimelineEvent]:
    runs = (list(run) for _, run in itertools.groupby(events, lambda event: replace(event, offset_ms=0)))
    return [replace(run[0], count=len(run)) for run in runs]


def _shortened(events: Sequence[TimelineEvent], response: TimelineEvent) -> tuple[TimelineEvent, ...]:
    """Keep the response and the calls around the first fault, and count the others."""
    fault_index = next((index for index, event in enumerate(events) if event.fault), 0)
    kept_indexes = {
        *sorted(range(len(events)), key=lambda index: abs(index - fault_index))[:_MAX_CALLS],
        events.index(response),
    }
    result = []
    for is_kept, indexes in itertools.groupby(range(len(events)), kept_indexes.__contains__):
        run = [events[index] for index in indexes]
        if is_kept or len(run) == 1:
            result += run
        else:
            result.append(TimelineEvent(run[0].offset_ms, "", f"({sum(event.count for event in run)} other calls)"))
    return tuple(result)
