"""The sentences in events. The state machine emits reasons as data, and logs and event streams show them as text."""

from msgspec.structs import replace

from raftchaos.common.events import Event
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.verdicts.wording.sentences import describe_explanation


def with_reason_text(event: Event) -> Event:
    """Return the event with its `reason`, if it has one, as text."""
    reason = event.data.get("reason")
    if isinstance(reason, Explanation):
        text = describe_explanation(reason)
    elif isinstance(reason, ProbeFailure):
        text = describe_failure(reason)
    else:
        return event
    return replace(event, data={**event.data, "reason": text})
